//! Measures how much the sandbox slows down the boot of a cluster. The benchmark measures the time until the
//! first acknowledged write, once with the nodes in the sandbox and once without the sandbox, where the nodes
//! are plain processes on loopback.
//!
//! ```text
//! cargo bench --bench boot
//! ```
//!
//! The two variants are measured alternately. They use the same seeds for their election timeouts, because
//! the first election takes most of the boot time. `cargo bench --bench round_trip` measures the overhead of
//! the network switch per round trip.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use evidence::history::{Completion, NodeId, Object, Op};
use harness::plan::Plan;
use harness::plan::consent::Admitted;
use harness::results::run_dir::{Purpose, RunDir};
use harness::run::cluster::RunningCluster;
use harness::search::planner_from_words;
use sandbox::net::{self, Request, Sandbox};
use systems::{ClientOptions, NodeSpec, Reads};

mod loopback;

use loopback::Loopback;

const NODES: u16 = 5;
const BOOTS: u64 = 7;
const TIME_LIMIT: Duration = Duration::from_secs(60);

type Failure = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    // Each node is a process that runs this binary with the argument `raft-kv`.
    if std::env::args().nth(1).as_deref() == Some("raft-kv") {
        return raft_kv::cli::main_from(std::env::args_os().skip(1));
    }
    match net::enter(&Request::default()) {
        Ok(sandbox) => match measure(&sandbox) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("error: {error}");
                ExitCode::FAILURE
            }
        },
        Err(error) => {
            eprintln!("error: {error}\n  help: {}", error.help());
            ExitCode::FAILURE
        }
    }
}

fn measure(sandbox: &Sandbox) -> Result<(), Failure> {
    let directory = tempfile::tempdir()?;
    let mut sandbox_times = Vec::new();
    let mut loopback_times = Vec::new();
    for seed in 1..=BOOTS {
        sandbox_times.push(boot_in_sandbox(sandbox, directory.path(), seed)?);
        loopback_times.push(boot_on_loopback(directory.path(), seed)?);
    }
    report(&mut sandbox_times, &mut loopback_times);
    Ok(())
}

fn report(sandbox_times: &mut [Duration], loopback_times: &mut [Duration]) {
    let median = |times: &mut [Duration]| {
        times.sort_unstable();
        times[times.len() / 2].as_secs_f64()
    };
    let sandbox_s = median(sandbox_times);
    let loopback_s = median(loopback_times);
    println!(
        "boot of {NODES} nodes to the first acknowledged write, median of {BOOTS}: sandbox {:.0} ms, loopback {:.0} ms, ratio {:.2}",
        sandbox_s * 1e3,
        loopback_s * 1e3,
        sandbox_s / loopback_s
    );
}

fn idle_plan(seed: u64) -> Result<Admitted<Plan>, Failure> {
    let planner = planner_from_words(&format!("--nodes {NODES} --faults none"))?;
    Ok(planner.base.admit(planner.plan(seed)?)?)
}

fn boot_in_sandbox(sandbox: &Sandbox, directory: &Path, seed: u64) -> Result<Duration, Failure> {
    let plan = idle_plan(seed)?;
    let run = RunDir::create(directory, &plan, Purpose::Up)?;
    let began = Instant::now();
    let network = harness::run::network(&plan, sandbox, None)?;
    let cluster = RunningCluster::new(&plan, &run, network)?;
    cluster.specs.ids().into_iter().try_for_each(|node| cluster.nodes.start_first(node))?;
    first_write(cluster.specs.for_node(NodeId(1)), began)
}

/// Boots the nodes without the sandbox. Each node is a plain process with its own loopback address.
fn boot_on_loopback(directory: &Path, seed: u64) -> Result<Duration, Failure> {
    let plan = idle_plan(seed)?;
    let run = RunDir::create(directory, &plan, Purpose::Up)?;
    let began = Instant::now();
    let nodes = Loopback::start(&plan, &run, 77)?;
    first_write(&nodes.specs[0], began)
}

fn first_write(node: &NodeSpec, began: Instant) -> Result<Duration, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let options = ClientOptions {
        timeout: Duration::from_secs(2),
        reads: Reads::ReadIndex,
        object: Object::Register,
        guard: systems::Guard::Revision,
        lease: None,
        padding: systems::Padding::default(),
    };
    let mut client = systems::find("raft-kv")?.client(node, options);
    let write = Op::Write { key: "first".to_owned(), value: 1 };
    runtime.block_on(async {
        loop {
            if let Completion::Ok(_) = client.invoke(&write).await {
                return Ok(began.elapsed());
            }
            if began.elapsed() > TIME_LIMIT {
                return Err("no write was acknowledged".into());
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
}
