//! The rules of a protocol that an entry tests, and the row that a report has for each: held, broken, or not checked.
//!
//! The [parent module](super) defines the terms. An *entry* is one test of a suite, and a *case* is that entry with one
//! variation. A *rule* is a statement about the protocol that the entry names, and is judged separately for each case. A
//! *promise*, in contrast, is the property that a checker tests in any run.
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

    /// Judges the rule by the runs of one case, whose sum is `tally`.
    pub(super) fn judge(&self, tally: &Tally) -> RuleResult {
        let result = |state, evidence| RuleResult { about: self.about.clone(), state, evidence };
        // A violation breaks the rule even if the case expects or allows it (`tolerated`).
        let mut groups = tally.failures.iter().chain(&tally.tolerated);
        if let Some(group) = groups.find(|group| group.signature.problem.is_of_kind(&self.broken_by)) {
            return result(RuleState::Broken, group.signature.problem.to_string());
        }
        // A kind has the form `CHECKER` or `CHECKER: KIND`. The checker of the first one must supply the evidence that the rule
        // holds; the other kinds can only break it.
        let checker = self.broken_by[0].split(':').next().unwrap_or_default();
        // How often a needed situation has occurred: as that checker has counted it, or else by the counter with that name.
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
            // The tally does not say which checker has used the exception, so any use leaves every rule unchecked.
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
