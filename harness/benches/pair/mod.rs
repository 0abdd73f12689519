//! Measures two clusters alternately with the same requests, and prints their ratios.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use harness::report::statistics::{Estimate, median};
use harness::results::run_dir::{Purpose, RunDir};
use harness::search::planner_from_words;
use systems::program::Program;
use tokio::time::sleep;

mod load;

use load::{Figures, Kind};

use crate::loopback::Loopback;

const NODES: u16 = 3;
/// The minimum number of rounds for which the median has a 95 % confidence interval.
const ROUNDS: usize = 6;
const KINDS: [Kind; 2] = [Kind::Put, Kind::Read];
/// Maximum time to wait for a leader. It is sufficient even on a busy machine.
const LEADER_LIMIT: Duration = Duration::from_secs(60);

pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Prints a Markdown table with rows for each number of clients.
pub(crate) fn compare(
    clusters: &[TestCluster; 2],
    [first, second]: [&str; 2],
    clients: &[usize],
) -> Result<(), Failure> {
    // Use one thread, so that the other CPUs are free for the nodes.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        for cluster in clusters {
            load::fill(cluster.leader_first().await?[0]).await?;
        }
        println!("| figure | clients | {first} | {second} | {first} / {second} |\n|---|---|---|---|---|");
        for kind in KINDS {
            for &clients in clients {
                let mut figures = [Vec::new(), Vec::new()];
                for round in 0..ROUNDS {
                    for turn in [round % 2, (round + 1) % 2] {
                        let nodes = clusters[turn].leader_first().await?;
                        figures[turn].push(load::measure(&nodes, clients, kind).await?);
                    }
                }
                report(kind, clients, &figures);
            }
        }
        Ok(())
    })
}

fn report(kind: Kind, clients: usize, figures: &[Vec<Figures>; 2]) {
    let name = match kind {
        Kind::Put => "put",
        Kind::Read => "linearizable read",
    };
    let row = |figure: String, of: fn(&Figures) -> f64, format_value: fn(f64) -> String| {
        let median_of = |values: &[f64]| median(values).expect("there are rounds");
        let [ours, theirs] = figures.each_ref().map(|cluster| cluster.iter().map(of).collect::<Vec<_>>());
        let ratios = ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs).collect::<Vec<_>>();
        let Estimate { value, low, high } = median_of(&ratios);
        let ours = format_value(median_of(&ours).value);
        let theirs = format_value(median_of(&theirs).value);
        println!("| {figure} | {clients} | {ours} | {theirs} | {value:.2} ({low:.2} to {high:.2}) |");
    };
    row(format!("{name}s per second"), |figures| figures.rate, |rate| format!("{rate:.0}"));
    row(format!("{name}, p99"), |figures| figures.p99, |p99| format!("{:.1} ms", p99 * 1e3));
    let failed =
        figures.each_ref().map(|cluster| cluster.iter().map(|figures| figures.failed).sum::<usize>());
    if failed != [0, 0] {
        eprintln!("{name}s, {clients} clients: {} and {} failed", failed[0], failed[1]);
    }
}

/// A running cluster of one system.
pub(crate) struct TestCluster {
    nodes: Loopback,
    port: u16,
}

impl TestCluster {
    /// Starts the nodes on `127.0.SUBNET.*`.
    pub(crate) fn start(
        name: &str,
        program: Option<Program>,
        directory: &Path,
        subnet: u8,
    ) -> Result<Self, Failure> {
        let system = systems::find(name)?;
        let mut plan = planner_from_words(&format!("--nodes {NODES} --faults none"))?.plan(1)?;
        plan.system = name.to_owned();
        plan.program = program;
        let run = RunDir::create(directory, &plan, Purpose::Up)?;
        let nodes = Loopback::start(&plan, &run, subnet).map_err(|error| error.to_string())?;
        let port = system.client.port().expect("both systems have a port for clients");
        Ok(Self { nodes, port })
    }

    /// Waits for a leader and returns the addresses of all nodes, the leader first.
    async fn leader_first(&self) -> Result<Vec<SocketAddr>, Failure> {
        let began = Instant::now();
        let mut nodes =
            self.nodes.specs.iter().map(|spec| (spec.address, self.port).into()).collect::<Vec<SocketAddr>>();
        loop {
            for index in 0..nodes.len() {
                // A node that does not respond yet is not the leader.
                if load::leads(nodes[index]).await.unwrap_or(false) {
                    nodes.rotate_left(index);
                    return Ok(nodes);
                }
            }
            if began.elapsed() > LEADER_LIMIT {
                return Err(format!("{} has no leader", nodes[0]).into());
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}
