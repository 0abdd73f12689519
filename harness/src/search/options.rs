//! The options that a search draws for each run, unless the user or the scripts of the run have set them.
//!
//! Each run gets only some of the workloads and of the small limits. A feature can hide a bug as well as
//! expose it, so runs with few features reach states that runs with all of them never do (Groce and others,
//! "Swarm Testing", 2012).
//!
//! Only values that a correct system must tolerate are drawn, so that every failure is a bug. The planner
//! drops each value that the system or a fault of the run does not allow.

use evidence::history::Object;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;
use systems::parameters::Assignments;
use systems::{Lease, System};

use crate::spec::RunSpec;
use crate::workload::{CUSTOM, WORKLOADS, WRITES, Workload};

/// The share of the runs that use real time although they could be stepped. That costs two to four times as
/// much, but exposes races between threads and the behaviour of TCP.
pub(crate) const REAL_TIME: f64 = 1.0 / 7.0;
/// The share of the runs with four or five nodes, which cost twice as much as three.
const LARGER: f64 = 0.25;
/// The share of the runs in which PreVote differs from the default of the system.
const OTHER_PRE_VOTE: f64 = 0.2;

/// Returns a random one of `values` with this probability, and otherwise `None`.
fn sometimes<T: Clone>(rng: &mut Pcg64Mcg, probability: f64, values: &[T]) -> Option<T> {
    let value = values.choose(rng)?;
    if rng.random_bool(probability) { Some(value.clone()) } else { None }
}

/// The workloads that a search may use. Two kinds are excluded: a bare lease is unsafe under any fault that
/// delays its owner, so its violations are not bugs; and the write-only workload checks less than any other.
pub(crate) fn workloads() -> impl Iterator<Item = &'static Workload> {
    WORKLOADS
        .iter()
        .copied()
        .filter(|workload| workload.lease != Some(Lease::Bare) && workload.name != WRITES.name)
}

/// Whether a workload needs more of a server than updates of keys, so that its description must list it.
pub(crate) fn is_special(name: &str) -> bool {
    WORKLOADS
        .iter()
        .any(|workload| workload.name == name && (!workload.is_plain() || workload.object == Object::Queue))
}

/// Draws the size of the cluster and PreVote, as one specification each.
pub(crate) fn draw_cluster(system: &System, rng: &mut Pcg64Mcg) -> [RunSpec; 2] {
    let other = match system.default_settings.pre_vote {
        Some(is_on) if rng.random_bool(OTHER_PRE_VOTE) => Some((!is_on).into()),
        _ => None,
    };
    [
        RunSpec::with(|spec| spec.cluster.nodes = sometimes(rng, LARGER, &[4, 5])),
        RunSpec::with(|spec| spec.cluster.pre_vote = other),
    ]
}

/// Draws small limits, as FoundationDB does with its knobs: the snapshot interval, and the parameters that
/// have values to try.
pub(crate) fn draw_limits(system: &System, rng: &mut Pcg64Mcg) -> Vec<RunSpec> {
    let mut limits =
        vec![RunSpec::with(|spec| spec.cluster.snapshot_entries = sometimes(rng, 0.5, &[20, 50]))];
    for (name, parameter) in &system.parameters {
        if let Some(value) = sometimes(rng, 0.5, &parameter.tries) {
            limits.push(RunSpec::with(|spec| {
                spec.cluster.param = Some(Assignments([(name.clone(), value)].into()));
            }));
        }
    }
    limits
}

/// Draws candidates for the main workload. The last one that the system supports wins, and without one, the
/// default stays.
pub(crate) fn draw_main_workload(rng: &mut Pcg64Mcg) -> [RunSpec; 4] {
    [
        // This one updates each key only a few times, so that later writes do not hide a damaged replica.
        sometimes(rng, 0.75, &["fresh-register"]),
        sometimes(rng, 0.17, &["set", "set", "txn", "append", "counter"]),
        // These have no guard that would reject a repetition, and so show a request that is applied twice.
        sometimes(rng, 0.19, &["unguarded-counter", "unguarded-append"]),
        sometimes(rng, 0.5, &[CUSTOM.name]),
    ]
    .map(|name| RunSpec::with(|spec| spec.workload = name.map(str::to_owned)))
}

/// Draws the workloads that run beside the main one, in random order. A special one runs only this way, and
/// so is drawn more often.
pub(crate) fn draw_further_workloads(rng: &mut Pcg64Mcg) -> Vec<&'static str> {
    let mut names: Vec<_> = workloads().map(|workload| workload.name).collect();
    names.retain(|name| rng.random_bool(if is_special(name) { 0.3 } else { 0.1 }));
    names.shuffle(rng);
    names
}
