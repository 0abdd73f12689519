//! The options that a search varies from run to run.
//!
//! The seed draws the options that the scripts of its run leave open. The search uses only what a correct system must tolerate.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use crate::spec::RunSpec;

/// Draws one of the values with this probability.
fn sometimes<T: Copy>(rng: &mut Pcg64Mcg, probability: f64, values: &[T]) -> Option<T> {
    values.choose(rng).copied().filter(|_| rng.random_bool(probability))
}

/// Draws options. Later ones replace earlier ones, if the system allows them.
pub(crate) fn draw(rng: &mut Pcg64Mcg) -> Vec<RunSpec> {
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

/// Draws the number of nodes for scenarios that name no sizes.
pub(crate) fn draw_size(rng: &mut Pcg64Mcg) -> u16 {
    sometimes(rng, 0.3, &[4, 5]).unwrap_or(3)
}
