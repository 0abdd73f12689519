//! The options that a search varies from run to run.
//!
//! The [agenda](super::agenda) gives each seed its scenarios, and the seed draws the options that these leave open. The search
//! uses only what a correct system must tolerate.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use crate::spec::{ClientTimeouts, OnOff, RunSpec, Span};

/// Draws one of the values with this probability.
fn sometimes<T: Copy>(rng: &mut Pcg64Mcg, probability: f64, values: &[T]) -> Option<T> {
    values.choose(rng).copied().filter(|_| rng.random_bool(probability))
}

/// Draws options for scenarios. Later ones replace earlier ones, if the system allows them.
pub(super) fn for_scenarios(rng: &mut Pcg64Mcg) -> Vec<RunSpec> {
    // Queues are missing: with as many unknown outcomes as scenarios cause, their check takes longer than ten runs.
    let workloads = [
        sometimes(rng, 0.75, &["fresh-register"]),
        sometimes(rng, 0.17, &["set", "set", "txn", "append", "counter"]),
        sometimes(rng, 0.19, &["unguarded-counter", "unguarded-append"]),
    ];
    let mut options =
        vec![RunSpec::with(|spec| spec.cluster.snapshot_entries = sometimes(rng, 0.5, &[20, 50]))];
    options.extend(workloads.map(|name| RunSpec::with(|spec| spec.workload = name.map(str::to_owned))));
    options
}

/// Draws options for random faults.
pub(super) fn for_faults(rng: &mut Pcg64Mcg) -> Vec<RunSpec> {
    let mut spec = RunSpec::default();
    spec.cluster.nodes = sometimes(rng, 0.4, &[3, 4]);
    // With shorter timeouts, the load of the run itself would change the leader.
    (spec.cluster.heartbeat, spec.cluster.election_timeout) =
        sometimes(rng, 0.3, &[(Span(50), Span(500)), (Span(150), Span(1000))]).unzip();
    spec.cluster.snapshot_entries = sometimes(rng, 0.5, &[20, 100, 500, 5000]);
    spec.cluster.pre_vote = sometimes(rng, 0.25, &[OnOff::Off]);
    spec.cluster.check_quorum = sometimes(rng, 0.25, &[OnOff::Off]);
    spec.rate = sometimes(rng, 0.5, &[75, 150, 450]);
    spec.concurrency = sometimes(rng, 0.4, &[5, 25]);
    // A request with two of the largest values stays below the limits of etcd and ZooKeeper.
    spec.value_bytes = sometimes(rng, 0.4, &[5000, 70_000, 700_000]);
    spec.operation_timeout = sometimes(rng, 0.5, &[1000, 5000, 10_000]).map(|ms| ClientTimeouts(ms, None));
    spec.split()
}

/// Draws the number of nodes for scenarios that name no sizes.
pub(super) fn draw_size(rng: &mut Pcg64Mcg) -> u16 {
    sometimes(rng, 0.3, &[4, 5]).unwrap_or(3)
}
