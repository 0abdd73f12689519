//! Writes a generated history of a long run to standard output, in the format of `harness test`. Use the
//! history to measure the time and memory that the checkers need:
//! `cargo run --workspace --example long_history -- --operations 5000000 --keys 1000 > history.jsonl`.
//!
//! Every key is a correct register. An operation takes effect when it completes. Half of the operations that
//! never return take effect when their client times out.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

use checkers::model::{Register, SequentialSpec};
use evidence::history::{Completion, Event, Header, NodeId, Op, ProcessId, RunStage, write_line};

/// The parameters of the history.
struct Run {
    operations: u64,
    keys: u64,
    clients: u64,
    /// The share of operations that never return, per thousand.
    info_permille: u64,
    seed: u64,
}

/// The time between two events, in nanoseconds.
const PACE: u64 = 10_000;
const NODES: u64 = 5;

fn main() -> ExitCode {
    let mut run = Run { operations: 1_000_000, keys: 1_000, clients: 20, info_permille: 0, seed: 1 };
    let mut arguments = std::env::args().skip(1);
    while let Some(name) = arguments.next() {
        let number = arguments.next().and_then(|text| text.parse().ok());
        match (name.as_str(), number) {
            ("--operations", Some(number)) => run.operations = number,
            ("--keys", Some(number @ 1..)) => run.keys = number,
            ("--clients", Some(number @ 1..)) => run.clients = number,
            ("--info-permille", Some(number @ 0..=1000)) => run.info_permille = number,
            ("--seed", Some(number)) => run.seed = number,
            _ => {
                eprintln!(
                    "usage: long_history [--operations N] [--keys N] [--clients N] [--info-permille N] [--seed N]"
                );
                return ExitCode::from(254);
            }
        }
    }
    match run.write(&mut BufWriter::with_capacity(1 << 20, io::stdout().lock())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("failed to write the history: {error}");
            ExitCode::FAILURE
        }
    }
}

/// A client and its open operation.
struct Client {
    process: u64,
    open: Option<(usize, Op)>,
}

impl Run {
    fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let header =
            Header { origin_ns: 0, system: "raft-kv".into(), workload: "register".into(), seed: self.seed };
        writeln!(out, "{}", header.to_line())?;
        let mut rng = SeededRng(self.seed);
        let mut registers =
            vec![Register::default(); usize::try_from(self.keys).expect("the keys fit in memory")];
        let mut clients: Vec<Client> =
            (0..self.clients).map(|process| Client { process, open: None }).collect();
        let mut time = 0;
        let mut processes = self.clients;
        let mut invoked = 0;
        let mut write = |event: &Event| writeln!(out, "{}", write_line(event));
        write(&Event::Stage { time, stage: RunStage::Drive })?;
        while invoked < self.operations || clients.iter().any(|client| client.open.is_some()) {
            let client = &mut clients[rng.below(self.clients)];
            let process =
                ProcessId(u32::try_from(client.process).expect("the number of processes fits in 32 bits"));
            time += PACE;
            let Some((key, op)) = client.open.take() else {
                if invoked < self.operations {
                    invoked += 1;
                    let node =
                        u16::try_from(1 + client.process % NODES).expect("the node number is at most 5");
                    let (key, op) = draw(&mut rng, &registers, invoked);
                    write(&Event::Invoke { time, process, node: Some(NodeId(node)), op: op.clone() })?;
                    client.open = Some((key, op));
                }
                continue;
            };
            let is_lost = rng.below(1_000) < self.info_permille as usize;
            let completion = if is_lost {
                client.process = processes;
                processes += 1;
                if rng.below(2) == 0 {
                    registers[key].invoke(&op);
                }
                Completion::Info { reason: "timeout".into() }
            } else {
                Completion::Ok(registers[key].invoke(&op))
            };
            write(&Event::Complete { time, process, node: None, completion })?;
        }
        for stage in [RunStage::Recovery, RunStage::FinalReads, RunStage::End] {
            time += PACE;
            write(&Event::Stage { time, stage })?;
        }
        out.flush()
    }
}

/// Draws the next operation and its key. Half of the operations are reads, and a fifth of the updates are
/// compare-and-sets. Each value is written once.
fn draw(rng: &mut SeededRng, registers: &[Register], value: u64) -> (usize, Op) {
    let number = rng.below(registers.len() as u64);
    let key = format!("r{number}");
    let op = match (rng.below(10), registers[number].value) {
        (0..5, _) => Op::Read { key },
        (5, Some(from)) => Op::Cas { key, from, to: value },
        _ => Op::Write { key, value },
    };
    (number, op)
}

/// The random number generator SplitMix64.
struct SeededRng(u64);

impl SeededRng {
    fn below(&mut self, limit: u64) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % limit).expect("the limits are small")
    }
}
