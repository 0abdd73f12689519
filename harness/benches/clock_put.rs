//! Measures how much the clock hook slows down a put. A cluster of three nodes runs in the sandbox in three
//! variants: without the hook, with the hook, and with the hook and traced waits. No clock is skewed during
//! the measurement.
//!
//! ```text
//! cargo bench --bench clock_put
//! ```
//!
//! Each round measures all variants in order and then in reverse order, so that other load on the machine
//! affects all of them equally.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use evidence::history::{Completion, NodeId, Op};
use harness::os::stop::StopRequest;
use harness::plan::Plan;
use harness::results::run_dir::{Purpose, RunDir};
use harness::search::planner_from_words;
use sandbox::net::{self, Request, Sandbox};
use sandbox::time::probe;

const NODES: u16 = 3;
const ROUNDS: u64 = 2;
const PUTS: u64 = 400;
/// The number of puts before the measurement. They open the connections and create the first log file.
const WARM_UP: u64 = 50;

type Failure = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    // The nodes and the clock probes are processes that run this binary. The first argument selects the role.
    match std::env::args().nth(1).as_deref() {
        Some("raft-kv") => return raft_kv::cli::main_from(std::env::args_os().skip(1)),
        Some(probe::ARGUMENT) => return probe::main(),
        _ => {}
    }
    let done = net::enter(&Request::default()).map_err(Failure::from).and_then(|sandbox| measure(&sandbox));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The name of each variant, and a fault. If the plan contains this fault, the harness starts the nodes with
/// the hook of the variant.
const VARIANTS: [(&str, Option<&str>); 3] =
    [("without hook", None), ("with hook", Some("clock-strobe")), ("traced waits", Some("clock-freeze"))];

fn measure(sandbox: &Sandbox) -> Result<(), Failure> {
    let directory = tempfile::tempdir()?;
    let mut times = all_puts(sandbox, directory.path())?;
    let median = |times: &mut Vec<Duration>| {
        times.sort_unstable();
        times[times.len() / 2].as_secs_f64() * 1e6
    };
    let medians = times.each_mut().map(median);
    println!("a put through one node of {NODES}, median of {}", times[0].len());
    for ((name, _), median) in VARIANTS.iter().zip(medians) {
        println!("  {name:<16} {median:>8.0} µs  ratio {:.2}", median / medians[0]);
    }
    Ok(())
}

fn all_puts(
    sandbox: &Sandbox,
    directory: &std::path::Path,
) -> Result<[Vec<Duration>; VARIANTS.len()], Failure> {
    let mut times = [const { Vec::new() }; VARIANTS.len()];
    for round in 0..ROUNDS {
        for turn in (0..VARIANTS.len()).chain((0..VARIANTS.len()).rev()) {
            times[turn].extend(puts(sandbox, directory, VARIANTS[turn].1, round + 1)?);
        }
    }
    Ok(times)
}

fn idle_plan(fault: Option<&str>, seed: u64) -> Result<Plan, Failure> {
    // The fault is never injected. It only determines how the nodes are started.
    Ok(planner_from_words(&format!("--nodes {NODES} --faults {}", fault.unwrap_or("none")))?.plan(seed)?)
}

fn puts(
    sandbox: &Sandbox,
    directory: &std::path::Path,
    fault: Option<&str>,
    seed: u64,
) -> Result<Vec<Duration>, Failure> {
    let plan = idle_plan(fault, seed)?;
    let run = RunDir::create(directory, &plan, Purpose::Up)?;
    let network = harness::run::network(&plan, sandbox, None)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(async {
        let admitted = harness::plan::consent::Admitted::plan(plan.clone(), false)?;
        let cluster = harness::run::cluster::RunningCluster::new(&admitted, &run, network)?;
        harness::run::boot::boot(&plan, &cluster, &StopRequest::default()).await?;
        let node = cluster.specs.for_node(NodeId(1));
        let mut client = cluster.specs.system().client(node, plan.client_options());
        let mut times = Vec::new();
        for value in 0..WARM_UP + PUTS {
            let began = Instant::now();
            let put = Op::Write { key: "key".to_owned(), value };
            match client.invoke(&put).await {
                Completion::Ok(_) if value >= WARM_UP => times.push(began.elapsed()),
                Completion::Ok(_) => {}
                other => return Err(format!("a put ended as {other:?}").into()),
            }
        }
        cluster.nodes.stop_all();
        Ok(times)
    })
}
