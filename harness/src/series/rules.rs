//! The rules of a protocol that an entry tests, and the row that a report has for each: held, broken, or not checked.
//!
//! The [parent module](super) defines the terms. An *entry* is one test of a suite. A *rule* is a statement about the protocol
//! that the suite names, whereas a *promise* is the property that a checker tests in any run.
//!
//! A valid run does not show that a rule holds. The situation of the rule must have occurred, and its checker must have had the
//! evidence to judge it.

use checkers::Exception;
use serde::Serialize;

use super::covered::Dimension;
use super::expect::Rule;
use super::tally::Tally;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum RuleState {
    Held,
    Broken,
    #[strum(to_string = "not checked")]
    NotChecked,
}

#[derive(Debug, Serialize)]
pub(super) struct RuleResult {
    pub about: String,
    pub state: RuleState,
    /// The events that were judged, the violation, or what is missing.
    pub evidence: String,
}

impl Rule {
    /// Whether it needs no further runs: it is held or broken, or the case has a failure anyway.
    pub(super) fn is_decided(&self, tally: &Tally) -> bool {
        !tally.failures.is_empty() || self.judge(tally).state != RuleState::NotChecked
    }

    /// Judges the rule by the runs of one case.
    pub(super) fn judge(&self, tally: &Tally) -> RuleResult {
        let result = |state, evidence| RuleResult { about: self.about.clone(), state, evidence };
        let mut groups = tally.failures.iter().chain(&tally.tolerated);
        if let Some(group) = groups.find(|group| group.signature.problem.is_of_kind(&self.broken_by)) {
            return result(RuleState::Broken, group.signature.problem.to_string());
        }
        let checker = self.broken_by[0].split(':').next().unwrap_or_default();
        let times = |what: &String| {
            let checked = tally.checkers.get(checker).and_then(|judged| judged.checked.get(what));
            checked.copied().unwrap_or_else(|| tally.covered.times(Dimension::Counters, what))
        };
        // Nothing has broken the rule. It holds only if none of the following gaps in the evidence applies.
        let evidence = if tally.runs <= tally.invalid + tally.unknown {
            "no run was valid".to_owned()
        } else if tally.checkers.get(checker).is_none_or(|judged| judged.runs == 0) {
            format!("the checker {checker} lacked evidence")
        } else if tally.covered.times(Dimension::Exceptions, &Exception::Load.to_string()) > 0 {
            "a violation was ignored, because load can cause it in real time".to_owned()
        } else if let Some(counter) = self.needs.iter().find(|counter| times(counter) == 0) {
            format!("the logs show no {counter}")
        } else {
            let events = self.needs.iter().map(|counter| format!("{counter}: {}", times(counter)));
            return result(RuleState::Held, Vec::from_iter(events).join(", "));
        };
        result(RuleState::NotChecked, evidence)
    }
}
