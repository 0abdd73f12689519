//! Judges the runs of a [control](crate::spec::test_file::Control), and says when it needs another.

use checkers::Finding;
use evidence::history::{Event, FaultAction, NodeId, Source};
use evidence::{Evidence, script};
use nemesis::faults::{LOST_WRITE, ROLLBACK};

use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::{ControlOutcome, ControlTally};
use crate::series::suite::Test;
use crate::spec::test_file::Control;

/// A test has no power on a store if its control has run in vain with this number of seeds.
pub(super) const SEEDS: u64 = 3;
/// The limit on all its runs, including those whose script a timeout has spoiled by chance.
const RUNS_MAX: u64 = 12;

impl Test {
    /// The seed of the next run of its control; `None` if it needs none. The first is that of the pass,
    /// because that seed is known to stage the test.
    pub(super) fn control_seed(&self, tally: &Tally) -> Option<u64> {
        let (seed, _) = tally.first_pass.filter(|_| self.control.is_some() && tally.failures.is_empty())?;
        (tally.control.outcome.is_none() && !is_exhausted(&tally.control))
            .then_some(seed + tally.control.runs)
    }

    /// Returns what one run of its control has shown.
    pub(crate) fn judge_control(&self, evidence: &Evidence, findings: &[Finding]) -> ControlTally {
        let is_caught = self.rules[0].targets().any(|target| {
            let own =
                findings.iter().filter(|finding| target.checker.is_none_or(|it| it.name == finding.checker));
            own.flat_map(Finding::proven_violations)
                .any(|found| target.kind.is_none_or(|kind| kind == found.kind))
        });
        let outcome = if is_caught {
            Some(ControlOutcome::Caught)
        } else {
            is_defended(evidence, findings).then_some(ControlOutcome::Defended)
        };

        let is_chance =
            script::first_failure(&evidence.history).is_some_and(|(_, failure)| failure.by_chance);
        ControlTally { runs: 1, in_vain: u64::from(outcome.is_none() && !is_chance), outcome }
    }

    /// Why the passes of this test do not count; `None` if they do.
    pub(super) fn why_powerless(&self, tally: &ControlTally) -> Option<&'static str> {
        Some(match self.control.as_ref().filter(|_| tally.outcome.is_none())? {
            _ if !is_exhausted(tally) => "it has passed, but its control has not ended",
            Control::ForgetsAt(_) => {
                "it also passes if the harness takes back what a crashed node has stored, so it could not have failed; \
                 keep the term, the vote and the log in {data}, and sync them"
            }
            Control::ClockSlowsAt(_) => {
                "it also passes if the harness slows the leader's clock far beyond any margin, so it could not have \
                 failed; it needs a lease that heartbeats renew, on the monotonic clock"
            }
        })
    }
}

pub(super) fn is_exhausted(tally: &ControlTally) -> bool {
    tally.in_vain >= SEEDS || tally.runs >= RUNS_MAX
}

/// Whether a node is proven to have lost files, and has then refused to run, or has shown the loss to another
/// checker without doing harm. Silence is no defence, because the state may just be elsewhere.
fn is_defended(evidence: &Evidence, findings: &[Finding]) -> bool {
    let mut is_planted = false;
    let mut damaged = Vec::<NodeId>::new();
    for (_, event) in evidence.history.incidents() {
        match event {
            Event::Fault { fault, action, receipt, .. } => {
                is_planted |=
                    *action == FaultAction::Inject && [LOST_WRITE.name, ROLLBACK.name].contains(&&**fault);
                damaged.extend(receipt.nodes_of(Source::DiskLoss).filter(|_| is_planted));
            }
            Event::UnexpectedExit { node, .. } if damaged.contains(node) => return true,
            _ => {}
        }
    }

    let mut extents =
        findings.iter().flat_map(Finding::proven_violations).filter_map(|found| found.extent.as_ref());
    extents.any(|extent| extent.nodes.iter().any(|node| damaged.contains(node)))
}
