//! Judges the runs of a [control](crate::spec::test_file::Control), and says when another run is needed.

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
    /// The time from which the nodes could notice the fault. An earlier violation is the store's own.
    pub from: Option<Time>,
    /// The nodes that have provably lost data, or got the slow clock.
    victims: Vec<NodeId>,
}

/// The seed of the next run of a test's control; `None` if no run is needed. The first seed is that of the
/// pass, because it is known to stage the test.
pub(super) fn next_seed(test: &Test, tally: &Tally) -> Option<u64> {
    let (first_seed, _) = tally.first_pass?;
    // A failure without runs comes from the calibration, and says nothing about this test.
    let mut violations = tally.failures.iter().filter(|group| group.is_violation());
    let has_failed = violations.any(|group| group.cases.values().any(|&runs| runs > 0));
    let is_decided = tally.control.outcome.is_some() || tally.control.runs >= SEEDS_MAX;
    if test.control.is_none() || has_failed || is_decided {
        return None;
    }
    Some(first_seed + tally.control.runs)
}

/// Finds out from the history of a control's run what its planted fault has done.
pub(crate) fn sabotage(test: &Test, history: &History) -> Sabotage {
    let planted_names: &[_] = match test.control {
        Some(Control::ClockSlowsAt(_)) => &[CLOCK_RATE.name],
        _ => &[LOST_WRITE.name, ROLLBACK.name],
    };
    let mut planted = None;
    for (_, event) in history.incidents() {
        if let Event::Fault { injection: Some(number), fault, began, nodes, .. } = event
            && planted_names.contains(&&**fault)
        {
            if fault == CLOCK_RATE.name {
                return Sabotage { from: Some(*began), victims: nodes.clone() };
            }
            planted = Some(*number);
            break;
        }
    }
    let Some(planted) = planted else { return Sabotage::default() };

    // A disk that lies looks like a sound one until its node crashes. A receipt can follow those of later
    // faults, so the numbers of the injections give the order.
    let mut sabotage = Sabotage::default();
    for (_, event) in history.incidents() {
        let Event::Fault { injection: Some(number), began, receipt, effect, .. } = event else { continue };
        if *number > planted && !effect.down.is_empty() {
            sabotage.from.get_or_insert(*began);
        }
        if *number >= planted {
            sabotage.victims.extend(receipt.nodes_of(Source::DiskLoss));
        }
    }
    sabotage
}

/// Returns what one run of a test's control has shown.
pub(crate) fn judge_run(test: &Test, run: CheckedRun<'_>, sabotage: &Sabotage) -> ControlTally {
    // Only a violation that follows a proven loss earns credit.
    let from = sabotage.from.filter(|_| !sabotage.victims.is_empty()).unwrap_or(Time::MAX);
    let mut evidence = TestEvidence::whole(run);
    evidence.violations.retain(|(_, violation)| violation.proven().is_some_and(|proven| proven >= from));

    // A victim defends itself by reporting its loss or by refusing to start. Silence is no defence, because
    // the state may just be elsewhere.
    let mut extents = evidence.violations.iter().filter_map(|(_, violation)| violation.extent.as_ref());
    let is_noticed = extents.any(|extent| extent.nodes.iter().any(|node| sabotage.victims.contains(node)));
    let has_refused = run.evidence.history.incidents().iter().any(|(_, event)| match event {
        Event::UnexpectedExit { node, time, .. } => *time >= from && sabotage.victims.contains(node),
        _ => false,
    });
    let has_defended = matches!(test.control, Some(Control::ForgetsAt(_))) && (is_noticed || has_refused);

    let (own_rule, other_rules) = test.rules.split_first().expect("a test has a rule");
    let outcome = if judge(own_rule, &evidence).is_caught {
        Some(ControlOutcome::Caught)
    } else {
        has_defended.then_some(ControlOutcome::Defended)
    };
    let also_caught = other_rules.iter().filter(|rule| judge(rule, &evidence).is_caught);
    ControlTally { runs: 1, outcome, also_caught: also_caught.map(|rule| rule.statement.clone()).collect() }
}

/// Why a test does not count if this control goes undetected, and what to do about it.
pub(super) fn advice(control: &Control) -> &'static str {
    match control {
        Control::ForgetsAt(_) => {
            "the test passed even after the node's recent writes were erased, so it could not have failed; \
             keep the term, the vote and the log in {data}, and sync them"
        }
        Control::ClockSlowsAt(_) => {
            "the test passed even with a leader's clock far beyond any margin, so it could not have failed; \
             it needs a lease that heartbeats renew"
        }
    }
}
