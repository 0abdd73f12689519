//! Bounds: the limits that the `assert` and `expect` lines of a scenario set on the counters of a run.
//!
//! A *scenario* is a script of faults, waits and expectations. A *counter* is a named number about a run,
//! such as `leader_changes`.
//!
//! An `assert` states a property of the system, so a run outside of its bound is invalid. An `expect` states
//! what the scenario must provoke, so a run outside of its bound has tested too little, and is unknown.
//!
//! For example, with PreVote, a follower that returns after a partition must not raise the term: that is an
//! assertion. Without PreVote, the same scenario is expected to raise the term. If it does not, it could not
//! have shown a broken PreVote either.

use evidence::history::trace::Term;
use evidence::history::{Event, EventRef, FaultAction, Outcome, RunStage};
use evidence::timeline::{ANSWERS, Counter, Timeline, leadership_intervals};
use evidence::{Bound, Evidence, Exception, NO_LOGS, gaps, overload, script};
use std::collections::{BTreeMap, BTreeSet};

use crate::client::lost_writes;
use crate::finding::{
    Budget, Checker, Doubt, Finding, Opportunities, UnknownReason, Violation, ViolationForm, ViolationKind,
};
use crate::raft::transfers;

/// Checks the assertions of a scenario.
pub const CHECKER: Checker = Checker {
    name: "bounds",
    about: "the run stays within the limits of its scenario, such as the rise of the term or the number of leader changes",
    applies: |evidence| !evidence.expectations.bounds.is_empty(),
    violation_form: ViolationForm::OutOfBounds,
    ..Checker::new(check)
};

/// Returns the counters of a run by name, without those that its evidence cannot show.
pub fn counters(evidence: &Evidence) -> BTreeMap<String, u64> {
    let mut counted = Timeline::from_evidence(evidence).totals(evidence);
    // The timeline cannot count lost writes: that needs a comparison of the acknowledged writes with the
    // final reads.
    let main = &evidence.by_workload()[0];
    if (lost_writes::CHECKER.applies)(main) {
        let checked = lost_writes::CHECKER.check(main, Budget::default()).checked;
        for (counter, kind) in [("checked_writes", "acknowledged writes"), ("lost_writes", "lost writes")] {
            counted.extend(checked.get(kind).map(|&value| (counter.to_owned(), value)));
        }
    }
    counted
}

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    // The bounds assume the order of messages that the script asks for.
    if let Some(reason) = script::unheld_messages(evidence) {
        return Finding::skipped(reason);
    }
    let counted = counters(evidence);
    let was_scenario_completed = was_scenario_completed(evidence);
    let history = &evidence.history;
    // After a failed step command, even a correct store may hold more elections than the scenario allows.
    let has_left_script =
        script::steps(history.script()).any(|(_, step)| step.is_command() && step.has_left_script());
    let (from, until) = (history.stage_start(RunStage::Drive).unwrap_or(0), history.last_time());
    // The share of the run that counts towards time limits: 1 without overload, and 1/5 if all of it was
    // overloaded.
    let counted_share = overload::counted_between(history, from, until) as f64 / (until - from).max(1) as f64;
    // A gap makes the run unknown by itself. A doubt for each counter would only hide that cause.
    let without_logs = if evidence.expectations.lacks_logs {
        Some(NO_LOGS)
    } else {
        gaps::in_logs(evidence).map(|_| gaps::LATE_OR_SILENT)
    };

    let mut broken = Vec::new();
    let mut missed = Vec::new();
    let mut kept = Vec::new();
    let mut uncounted = Vec::new();
    for bound in &evidence.expectations.bounds {
        let name = &bound.counter;
        let Some(&value) = counted.get(name) else {
            if let Some(reason) = without_logs {
                uncounted.push((name, reason));
                continue;
            }
            let lacking = Counter::find(name).and_then(|counter| counter.lacks(&evidence.expectations));
            let reason = match lacking {
                Some(fields) => format!(": it needs {fields}"),
                None => "; see `harness list counters`".to_owned(),
            };
            missed.push(Doubt::new(
                UnknownReason::MissingEvidence,
                format!("{name} could not be counted{reason}"),
            ));
            continue;
        };
        let Some((first_term, earlier)) = uncounted_elections(evidence, bound) else {
            let text = format!("{name} could not be counted, because no step has elected a leader");
            missed.push(Doubt::new(UnknownReason::NotExercised, text));
            continue;
        };
        let value = value.saturating_sub(earlier);
        if value == bound.value || (value < bound.value) == bound.is_upper {
            kept.push(format!("{name} {value}"));
            continue;
        }
        let side = if bound.is_upper { "most" } else { "least" };
        let since = if bound.is_after_elect { format!(" after term {first_term}") } else { String::new() };
        let mut text = format!("{name} was {value}{since}, but must be at {side} {}", bound.value);
        if !bound.because.is_empty() {
            text += &format!(": {}", bound.because);
        }
        // An overload makes durations longer and reduces the number of answers. If the bound holds once it is
        // scaled by the overload, the machine may be the cause. Other counters, such as elections, get no
        // such allowance.
        let is_late = if bound.is_upper {
            name.ends_with("_ms") && value as f64 * counted_share <= bound.value as f64
        } else {
            name == ANSWERS && value as f64 >= bound.value as f64 * counted_share
        };
        if is_late && from < until {
            let text =
                format!("{name} was {value}, but the machine was overloaded; replay the run with less load");
            missed.push(Doubt::new(UnknownReason::Overload, text).excused_by(Exception::Overload));
        } else if has_left_script {
            missed.push(Doubt::new(UnknownReason::NotExercised, format!("a step has failed, and {text}")));
        } else if bound.is_upper && value <= bound.value + own_transfers(evidence, name, first_term) {
            missed.push(Doubt::new(
                UnknownReason::NotExercised,
                format!("a leader may have handed over, and {text}"),
            ));
        } else if bound.is_asserted && (bound.is_upper || was_scenario_completed) {
            // An incomplete scenario can explain that something happened too rarely, but not that it happened
            // too often.
            let events = exceeding_events(evidence, bound, earlier);
            broken.push(Violation {
                title: title(bound),
                identity: name.clone(),
                ..Violation::new(ViolationKind::OutOfBounds, vec![text], events)
            });
        } else if bound.is_asserted {
            missed.push(Doubt::new(UnknownReason::NotExercised, text).excused_by(Exception::UnfinishedRun));
        } else {
            missed.push(Doubt::new(UnknownReason::NotExercised, text));
        }
    }
    let bounds = evidence.expectations.bounds.len() - uncounted.len();

    let mut finding = Finding::new(
        Opportunities::new(
            bounds,
            uncounted.first().map_or("the scenario sets no bounds", |&(_, reason)| reason),
        ),
        broken,
        format!("within bounds: {}", kept.join(", ")),
    )
    .doubting(missed)
    .with_checked("bounds", bounds);
    for (name, reason) in uncounted {
        finding = finding.without(&format!("the bound on {name}"), reason);
    }
    finding
}

/// Says what has happened if a run is outside of this bound.
fn title(bound: &Bound) -> String {
    let words = bound.counter.replace('_', " ");
    match (&*bound.counter, bound.is_upper) {
        ("term_rise" | "terms_ahead", true) => "needless rise of the term".to_owned(),
        ("quorumless_terms", true) => "term begun without a majority".to_owned(),
        ("leader_changes", true) => "needless election".to_owned(),
        ("leader_changes", false) => "missing election".to_owned(),
        ("successor_writes", false) => "no write by a new leader".to_owned(),
        (_, is_upper) => match (words.strip_suffix(" ms"), is_upper) {
            (Some(state), true) => format!("{state} for too long"),
            (Some(state), false) => format!("{state} too briefly"),
            (None, true) => format!("too many {words}"),
            (None, false) => format!("too few {words}"),
        },
    }
}

/// For a bound that begins after the election that a step command has brought about, returns the term of that
/// election, and the number of leader changes up to it; `None` if there is no such election.
fn uncounted_elections(evidence: &Evidence, bound: &Bound) -> Option<(Term, u64)> {
    if !bound.is_after_elect {
        return Some((0, 0));
    }
    let history = &evidence.history;
    let (_, term) = script::staged_elections(history).last()?;

    let booted = history.stage_start(RunStage::Drive).unwrap_or(0);
    let mut leaders = leadership_intervals(evidence);
    leaders.retain(|leader| leader.from > booted && leader.term <= term);
    let terms: BTreeSet<_> = leaders.iter().map(|leader| leader.term).collect();
    Some((term, terms.len() as u64))
}

/// Returns how much of a counter is due to transfers that no scenario has asked for. A store that prefers one
/// of its nodes hands over by itself, which costs one term and one election.
fn own_transfers(evidence: &Evidence, counter: &str, first_term: Term) -> u64 {
    let counts_elections = matches!(counter, "leader_changes" | "term_rise");
    let is_requested = evidence.expectations.faults.iter().any(|fault| fault.name == "transfer-leadership");
    if counts_elections && !is_requested { transfers::count(evidence, first_term) } else { 0 }
}

/// Returns the line of a trace or a log that took a counter above its bound, which dates the violation.
/// The `earlier` events do not count for the bound.
fn exceeding_events(evidence: &Evidence, bound: &Bound, earlier: u64) -> Vec<EventRef> {
    let (true, Some(counter)) = (bound.is_upper, Counter::find(&bound.counter)) else { return Vec::new() };
    let time = Timeline::first_above(evidence, counter, bound.value.saturating_add(earlier));
    let event = evidence.events().find(|(place, _)| Some(evidence.time(*place)) == time);
    event.map(|(place, _)| place.locate()).into_iter().collect()
}

/// Returns whether the whole scenario took place: every planned fault was injected, every injection took
/// effect, and the run reached its recovery stage.
fn was_scenario_completed(evidence: &Evidence) -> bool {
    let history = &evidence.history;
    let injections = history.incidents().iter().filter_map(|(_, event)| match event {
        Event::Fault { action: FaultAction::Inject, fault, receipt, .. } => Some((fault, receipt.outcome)),
        _ => None,
    });
    let injections = injections.collect::<Vec<_>>();
    let expected = &evidence.expectations.faults;
    history.stage_start(RunStage::Recovery).is_some()
        && injections.iter().all(|(_, outcome)| *outcome == Outcome::Installed)
        && expected.iter().all(|known| injections.iter().any(|(fault, _)| **fault == known.name))
}
