//! The options that a search varies from run to run: the workload, the snapshot interval and the size of the cluster.
//!
//! The [parent module](super) describes the search. A *script* is the sequence of faults and waits that tries one fault in one
//! situation of the cluster.
//!
//! The seed of a run chooses these options, unless the user or the scripts of the run have set them. Only values that a correct
//! system must tolerate are listed here, so that every failure is a bug. The planner also drops each value that the system does
//! not support.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;

use crate::spec::RunSpec;

/// Returns a random one of `values` with this probability, and otherwise `None`.
fn sometimes<T: Copy>(rng: &mut Pcg64Mcg, probability: f64, values: &[T]) -> Option<T> {
    values.choose(rng).copied().filter(|_| rng.random_bool(probability))
}

/// Returns partial specifications that each set at most one option: the snapshot interval, and then three candidates for the
/// workload. The planner overlays them in order, so the last drawn workload that the system supports wins. Without one, the
/// default stays.
pub(crate) fn draw(rng: &mut Pcg64Mcg) -> Vec<RunSpec> {
    // Queue workloads are excluded. Faults leave many operations with an unknown outcome, and checking such a history of a
    // queue takes longer than ten runs.
    //
    // The draws are independent. If the system supports all, the three lines get about 50 %, 14 % and 19 % of the runs.
    // - `fresh-register` updates each key only a few times, so that later writes do not hide a damaged replica.
    // - The `unguarded` workloads update without a guard that would reject a repetition, and so show a request that is applied
    //   twice. They are possible only if the client of the system has such updates.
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

/// Draws the number of nodes for a run whose scripts work with any size.
pub(crate) fn draw_size(rng: &mut Pcg64Mcg) -> u16 {
    sometimes(rng, 0.3, &[4, 5]).unwrap_or(3)
}
