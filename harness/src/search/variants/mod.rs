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
mod draft;
mod fit;
#[cfg(test)]
mod tests;

use evidence::Observable;
use nemesis::faults::{self, Needs, Params};
use nemesis::script::{Condition, Injection, Instruction, Line, Script};
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_pcg::Pcg64Mcg;
use systems::error::{Error, Result};

use super::endings::MEMBERS_RESTORED_MS;
use crate::plan::{ChosenBy, Plan, ScheduleContext};
use crate::results::disk_use::DiskUse;
use crate::spec::RunSpec;
use crate::spec::scenario::Scenario;
use draft::Draft;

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
/// The share of the variants that end with a restart. It also repairs damage in memory, so most do not.
const RESTARTED: f64 = 0.25;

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

impl Plan {
    /// Demands no effect of any fault or step. The cluster must still recover, and be read.
    pub(super) fn expect_variants(&mut self) {
        let expected = &mut self.expectations;
        expected.faults.clear();
        expected.bounds.clear();
        expected.operation_kinds.clear();
        expected.ok_operations_min = 1;
        expected.last_scenario = None;
    }
}

impl ScheduleContext<'_> {
    /// Fails with the reason why the run has no variants of a test. They do without any fault but `hold`, and
    /// a single node has no messages to hold. But a test of joint consensus is nothing without its change.
    pub(super) fn check_variants(&self, test: &Scenario) -> Result<()> {
        for line in test.lines.iter().flatten() {
            if let Line::Inject(Injection { fault, params, .. }, _) = line
                && fault.replaces_members()
            {
                self.allows(fault, params, ChosenBy::Seed)?;
            }
        }
        if !test.needs(Needs::Steps) || self.plan.nodes == 1 {
            return self.check_raft();
        }
        let hold = faults::find("hold").expect("it is a fault");
        self.allows(hold, &Params::default(), ChosenBy::Seed)
            .map_err(|error| error.within("hold cannot be injected"))
    }

    fn check_raft(&self) -> Result<()> {
        if self.plan.expectations.shown.contains(Observable::Role) {
            return Ok(());
        }
        Err(Error::usage("the tests assume Raft elections"))
    }

    /// Draws a variant of a test, with its ending. Its name says what has changed.
    pub(super) fn variant(&mut self, test: &Scenario, disk_uses: &[DiskUse]) -> Script {
        let script = self.fitted(test);
        let mut draft = Draft::new(&script);
        let mut changes = self.change(&mut draft, disk_uses);
        if self.rng.random_bool(RESTARTED) && self.restart_at_the_end(&mut draft).is_some() {
            changes.push("in the end, all nodes restart".to_owned());
        }

        let mut steps = draft.into_steps();
        steps.extend([
            Instruction::Heal([].into()),
            Instruction::Until(Condition::Healed, MEMBERS_RESTORED_MS).optional(),
            self.until(Condition::Served).optional(),
            // An election would cure a node that is stuck, so this comes before the next script.
            self.until(Condition::Rejoined).optional(),
        ]);
        steps.retain(|step| self.why_wait_cannot_succeed(step.unmarked()).is_none());

        let name = format!("{}, varied: {}", test.name, changes.join("; "));
        Script { name, steps, roles: script.roles, ..Script::default() }
    }

    /// Makes each node start from the files that the script has left it, also one that is no longer a member.
    /// Returns `None` if the run allows no restart.
    fn restart_at_the_end(&mut self, draft: &mut Draft) -> Option<()> {
        let lines = "until healed within 2\nuntil served\nwait 0.4\nrestart all by {kill|power-loss}";
        let steps = self.draw_lines(lines, draft)?;
        let active = draft.active(draft.len()).into_iter();
        let others = active.filter(|(_, injection)| !injection.fault.removes_members());
        let healed = draft.heal(draft.len(), others.map(|(identity, _)| identity).collect());
        draft.insert(healed, &steps);
        Some(())
    }
}
