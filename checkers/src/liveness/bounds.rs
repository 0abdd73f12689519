//! Bounds: limits that a scenario sets on the measures of its runs. Example: with PreVote, a follower that returns
//! after a partition must not raise the term. Without PreVote, a returning follower is expected to raise the term. If
//! the term does not rise in a run without PreVote, the run proves nothing.

use evidence::history::{Event, FaultPhase, Outcome, Phase};
use evidence::{Bound, Evidence, overload};

use crate::finding::{
    Anomaly, AnomalyKind, Budget, Checker, Doubt, Finding, Opportunities, Symptom, UnknownReason,
};
use crate::liveness::measures::measure;

pub(crate) const CHECKER: Checker = Checker {
    name: "bounds",
    about: "the run stays within the limits of its scenario, such as the rise of the term or the number of leader changes",
    applies: |evidence| !evidence.expectations.bounds.is_empty(),
    symptom: Symptom::OutOfBounds,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let measured = measure(evidence);
    let is_carried_out = is_carried_out(evidence);
    let history = &evidence.history;
    let (from, until) = (history.phase_start(Phase::Drive).unwrap_or(0), history.last_time());
    let speed = overload::counted_between(history, from, until) as f64 / (until - from).max(1) as f64;
    let (mut broken, mut missed, mut kept) = (Vec::new(), Vec::new(), Vec::new());
    for bound in &evidence.expectations.bounds {
        let name = &bound.measure;
        let value =
            measured.iter().find(|measured| measured.measure == *name).and_then(|measured| measured.value);
        let Some(value) = value else {
            missed.push(Doubt::new(UnknownReason::MissingEvidence, format!("{name} could not be measured")));
            continue;
        };
        let mut out_of_bounds = |line| {
            let title = format!("{name} out of bounds");
            broken.push(Anomaly {
                title,
                identity: name.clone(),
                ..Anomaly::new(AnomalyKind::OutOfBounds, vec![line], Vec::new())
            });
        };
        // An overload makes durations longer, and reduces the number of operations. It explains no other event.
        let is_late = match (bound.at_most.map(f64::from), bound.at_least.map(f64::from)) {
            (Some(most), _) if value > most => name.ends_with("_ms") && value * speed <= most,
            (_, Some(least)) if value < least => name == "ok_operations" && value >= least * speed,
            _ => false,
        };
        match bound {
            _ if is_late && from < until => {
                let text = format!(
                    "{name} was {value}, but the machine was overloaded; replay the run with less load"
                );
                missed.push(Doubt::new(UnknownReason::Overload, text));
            }
            Bound { at_most: Some(most), because, .. } if value > f64::from(*most) => {
                out_of_bounds(format!("{name} was {value}, but at most {most} is allowed: {because}"));
            }
            Bound { at_least: Some(least), because, required: true, .. }
                if value < f64::from(*least) && is_carried_out =>
            {
                out_of_bounds(format!("{name} was {value}, but at least {least} is required: {because}"));
            }
            Bound { at_least: Some(least), because, .. } if value < f64::from(*least) => {
                let text = format!("{name} was {value}, but at least {least} was expected: {because}");
                missed.push(Doubt::new(UnknownReason::MissedAim, text));
            }
            Bound { .. } => kept.push(format!("{name} {value}")),
        }
    }
    let bounds = evidence.expectations.bounds.len();

    Finding::new(
        Opportunities::new(bounds, "the scenario sets no bounds"),
        broken,
        format!("within bounds: {}", kept.join(", ")),
    )
    .doubting(missed)
    .with_checked("bounds", bounds)
}

/// Returns whether the scenario took place: every fault was installed, and the run lasted until the last fault was
/// healed. In an incomplete scenario, the system had no opportunity to reach the required minimum.
fn is_carried_out(evidence: &Evidence) -> bool {
    let history = &evidence.history;
    let injections = history.incidents().iter().filter_map(|(_, event)| match event {
        Event::Fault { phase: FaultPhase::Inject, fault, receipt, .. } => Some((fault, receipt.outcome)),
        _ => None,
    });
    let injections = injections.collect::<Vec<_>>();
    let expected = &evidence.expectations.faults;
    history.phase_start(Phase::Recovery).is_some()
        && injections.iter().all(|(_, outcome)| *outcome == Outcome::Installed)
        && expected.iter().all(|known| injections.iter().any(|(fault, _)| **fault == known.name))
}
