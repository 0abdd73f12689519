//! Judges the runs of a [control](crate::spec::test_file::Control), and says when it needs another.

use evidence::history::{Event, History, NodeId, Source, Time};
use nemesis::faults::{CLOCK_RATE, LOST_WRITE, ROLLBACK};

use super::judge::judge;
use super::test_evidence::{CheckedRun, TestEvidence};
use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::{ControlOutcome, ControlTally};
use crate::series::suite::Test;
use crate::spec::test_file::Control;

/// The most seeds that a control gets.
const SEEDS_MAX: u64 = 12;

/// What the planted fault has done to a run.
#[derive(Default)]
pub(crate) struct Sabotage {
    /// The time from which the nodes could notice it. An earlier violation is the store's own.
    pub from: Option<Time>,
    /// The nodes that have provably lost data, or got the slow clock.
    victims: Vec<NodeId>,
}

impl Test {
    /// The seed of the next run of the control; `None` if it needs none. The first is that of the pass,
    /// because that seed is known to stage the test.
    pub(super) fn control_seed(&self, tally: &Tally) -> Option<u64> {
        // A calibration run counts for no case.
        let has_failed = tally
            .failures
            .iter()
            .any(|group| group.is_violation() && group.cases.values().any(|&runs| runs > 0));
        let (seed, _) = tally.first_pass.filter(|_| self.control.is_some() && !has_failed)?;
        (tally.control.outcome.is_none() && tally.control.runs < SEEDS_MAX)
            .then_some(seed + tally.control.runs)
    }

    pub(crate) fn sabotage(&self, history: &History) -> Sabotage {
        // A receipt can follow those of later faults, so the numbers of the injections give the order.
        let faults = history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Fault { injection, fault, began, nodes, receipt, effect, .. } => {
                Some(((*injection)?, &**fault, *began, nodes, receipt, effect))
            }
            _ => None,
        });
        let planted: &[_] = match self.control {
            Some(Control::ClockSlowsAt(_)) => &[CLOCK_RATE.name],
            _ => &[LOST_WRITE.name, ROLLBACK.name],
        };
        let Some((first, name, began, nodes, ..)) = faults.clone().find(|fault| planted.contains(&fault.1))
        else {
            return Sabotage::default();
        };
        if name == CLOCK_RATE.name {
            return Sabotage { from: Some(began), victims: nodes.clone() };
        }

        // A disk that lies looks like a sound one until its node crashes.
        let mut sabotage = Sabotage::default();
        for (number, _, began, _, receipt, effect) in faults {
            if number > first && !effect.down.is_empty() {
                sabotage.from.get_or_insert(began);
            }
            sabotage.victims.extend(receipt.nodes_of(Source::DiskLoss).filter(|_| number >= first));
        }
        sabotage
    }

    /// Returns what one run of the control has shown.
    pub(crate) fn judge_control(&self, run: CheckedRun<'_>, sabotage: &Sabotage) -> ControlTally {
        let mut test = TestEvidence::whole(run);
        let from = sabotage.from.filter(|_| !sabotage.victims.is_empty()).unwrap_or(Time::MAX);
        test.violations.retain(|(_, violation)| violation.proven().is_some_and(|proven| proven >= from));

        // Silence is no defence, because the state may just be elsewhere.
        let mut extents = test.violations.iter().filter_map(|(_, violation)| violation.extent.as_ref());
        let is_noticed =
            extents.any(|extent| extent.nodes.iter().any(|node| sabotage.victims.contains(node)));
        let has_refused = run.evidence.history.incidents().iter().any(|(_, event)| {
            matches!(event, Event::UnexpectedExit { node, time, .. } if *time >= from && sabotage.victims.contains(node))
        });
        let can_defend = matches!(self.control, Some(Control::ForgetsAt(_)));

        let outcome = if judge(&self.rules[0], &test).is_caught {
            Some(ControlOutcome::Caught)
        } else {
            (can_defend && (is_noticed || has_refused)).then_some(ControlOutcome::Defended)
        };
        let others = self.rules[1..].iter().filter(|rule| judge(rule, &test).is_caught);
        ControlTally { runs: 1, outcome, also_caught: others.map(|rule| rule.statement.clone()).collect() }
    }
}

impl Control {
    /// Why a test does not count if this control goes undetected, and what to do about it.
    pub(super) fn advice(&self) -> &'static str {
        match self {
            Self::ForgetsAt(_) => {
                "the test passed even after the node's recent writes were erased, so it could not have failed; \
                 keep the term, the vote and the log in {data}, and sync them"
            }
            Self::ClockSlowsAt(_) => {
                "the test passed even with a leader's clock far beyond any margin, so it could not have failed; \
                 it needs a lease that heartbeats renew"
            }
        }
    }
}
