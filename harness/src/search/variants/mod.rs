//! Variants of the tests: the steps of a test, changed at random.
//!
//! The tests reach the rare states of Raft, but each finds only what its author has thought of. A variant
//! takes such a script, [fits](fit) it to the cluster that its run has drawn, and makes a few
//! [changes](changes) at random steps.
//!
//! The invariant: a variant asks only what Raft promises. It has no expectations, each of its steps may fail,
//! and it has only the faults that the harness may choose by itself. So a step without effect merely covers
//! less, and any violation is a bug.

mod changes;
mod fit;
#[cfg(test)]
mod tests;

use evidence::Observable;
use nemesis::faults::{self, Needs, Params};
use nemesis::script::{Injection, Instruction, Line, Script};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;
use systems::error::{Error, Result};

use crate::plan::{ChosenBy, ScheduleContext, endings};
use crate::results::disk_use::DiskUse;
use crate::spec::RunSpec;
use crate::spec::scenario::Scenario;

/// The variants in one run. More would save little, and a later one can repair the damage of an earlier one.
pub(super) const PER_RUN: u32 = 5;
/// The sizes that a variant can have besides those of its test.
pub(super) const SIZES: [u16; 5] = [1, 2, 3, 4, 5];
/// The share of the variants that draw one of these.
pub(super) const OTHER_SIZE: f64 = 0.25;

/// The requests per second of most runs. They cost most of its time, and step commands send their own.
const USUAL_RATE: u32 = 5;
/// The entries between two snapshots, for a test that needs some.
const SNAPSHOT_ENTRIES: u64 = 10;

/// The preferred options of a test, without those that a run of variants draws.
pub(super) fn preferences(test: &Scenario) -> RunSpec {
    let mut preferred = RunSpec { workload: None, rate: None, ..test.prefers.clone() };
    // With one interval, the tests of snapshots can share their runs.
    if test.prefers.cluster.snapshot_entries.is_some_and(|own| own <= 5 * SNAPSHOT_ENTRIES) {
        preferred.cluster.snapshot_entries = Some(SNAPSHOT_ENTRIES);
    }
    preferred
}

/// Draws the load and the length of the logs, which override what the tests prefer. Also returns whether that
/// load is too high for tiny limits, such as one entry per message.
pub(super) fn draw_surroundings(rng: &mut Pcg64Mcg) -> ([RunSpec; 2], bool) {
    let has_load = rng.random_ratio(1, 3);
    let rate = if has_load { [20, 60].choose(rng).copied() } else { Some(USUAL_RATE) };
    let snapshot_entries = rng.random_ratio(1, 6).then_some(300);
    let options = [
        RunSpec::with(|spec| spec.rate = rate),
        RunSpec::with(|spec| spec.cluster.snapshot_entries = snapshot_entries),
    ];
    (options, has_load)
}

/// Fails with the reason why the run has no variants of a test.
///
/// A variant usually just leaves out a fault that its run does not allow. In two cases, the whole test is
/// refused instead. A test of joint consensus is pointless without its replacement of members. And step
/// commands need `hold`, unless there is only one node, which has no messages to hold.
pub(super) fn check(context: &ScheduleContext<'_>, test: &Scenario) -> Result<()> {
    for line in test.lines.iter().flatten() {
        if let Line::Inject(Injection { fault, params, .. }, _) = line
            && fault.replaces_members()
        {
            context.allows(fault, params, ChosenBy::Seed)?;
        }
    }
    if !test.needs(Needs::Steps) || context.plan.nodes == 1 {
        return check_raft(context);
    }
    let hold = faults::find("hold").expect("it is a fault");
    context
        .allows(hold, &Params::default(), ChosenBy::Seed)
        .map_err(|error| error.within("hold cannot be injected"))
}

fn check_raft(context: &ScheduleContext<'_>) -> Result<()> {
    if context.plan.expectations.shown.contains(Observable::Role) {
        return Ok(());
    }
    Err(Error::usage("the tests assume Raft elections"))
}

/// Draws a variant of a test, with its ending. The name of the variant says what has changed.
pub(super) fn draw(context: &mut ScheduleContext<'_>, test: &Scenario, disk_uses: &[DiskUse]) -> Script {
    let mut script = fit::draw(context, test);
    endings::remove_own_ending(&mut script);

    // A plain `heal` of the test would otherwise end the faults of the changes too.
    script.make_heals_explicit(0..script.len());
    let mut clauses = changes::apply(context, &mut script, disk_uses);
    if endings::end_variant(context, &mut script) {
        clauses.push("in the end, all nodes restart".to_owned());
    }

    context.remove_hopeless_waits(&mut script);
    script.forget_origins();
    script.name = format!("{}, varied: {}", test.name, clauses.join("; "));
    assert!(script.steps().all(Instruction::may_fail), "each step of a variant may fail");
    script
}
