//! The rules of a protocol that an entry tests, and the row that a report has for each: held, broken, not
//! checkable, not staged, or does not apply.
//!
//! A *protocol rule* is a statement that the entry names, and is judged separately for each case. A
//! *promise*, in contrast, is the property that a checker tests in any run.
//!
//! A valid run does not show that a rule holds. The events that test it must have occurred, and its checker
//! must have had the evidence to judge it. Every violation appears in a broken row; if no rule of the entry
//! names it, it gets a row of its own.
//!
//! Some rules are *uncheckable*: it is known before the runs that the description lacks a log pattern for
//! them, or that their scenario cannot run. They cannot hold, but a scenario that can run does, because it
//! may still break them. A suite can pass without an optional rule that is uncheckable, or that [`ATTEMPTS`]
//! runs have failed to stage. But some rule must hold.

use std::collections::BTreeMap;

use checkers::CHECKERS;
use evidence::text::{count, seconds};
use evidence::timeline::Counter;
use evidence::{Exception, Expectations, Observable};
use nemesis::script::Line;
use serde::Serialize;

use super::covered::Dimension;
use super::expect::ProtocolRule;
use super::suite::{SuiteCase, SuiteEntry};
use super::tally::{SymptomTally, Tally};
use crate::spec::faults::check_support;
use crate::spec::scenario;

/// The runs after which an optional rule is given up. Its scenario may need an order of messages that the
/// system's way of connecting rules out.
const ATTEMPTS: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum RuleState {
    Held,
    Broken,
    /// The description or the machine cannot show that it holds.
    #[strum(to_string = "not checkable")]
    NotCheckable,
    /// No valid run has brought about the situation that tests it.
    #[strum(to_string = "not staged")]
    NotStaged,
    /// The system lacks a switch or an action that the scenario of the rule needs.
    #[strum(to_string = "does not apply")]
    DoesNotApply,
}

#[derive(Debug, Serialize)]
pub(super) struct RuleResult {
    pub about: String,
    pub source: String,
    pub state: RuleState,
    /// The events that were judged, the violation, or what is missing.
    pub evidence: String,
    /// Whether it is optional and could not be checked, which does not keep the suite from passing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_waived: bool,
}

impl RuleResult {
    /// Whether the suite cannot pass, because the rule was not checked.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self.state, RuleState::NotCheckable | RuleState::NotStaged) && !self.is_waived
    }
}

/// The uncheckable rules of a case, each with the reason.
pub(super) type Uncheckable = BTreeMap<String, String>;

/// Returns why a case does not apply to its system; `None` if it does. `all` are the cases of the suite.
///
/// Only rules, entries with `if-supported` and the comparisons of a built-in suite are written for any
/// system. Elsewhere, an option that the system lacks is a mistake of the user.
pub(super) fn why_inapplicable(
    case: &SuiteCase,
    all: &[SuiteCase],
    entries: &[SuiteEntry],
    is_built_in: bool,
) -> Option<String> {
    let entry = &entries[case.entry];
    if is_built_in && !entry.compare.is_empty() {
        // One side is of no use without the other.
        return all
            .iter()
            .filter(|side| side.entry == case.entry)
            .find_map(|side| lacking_feature(side, entry));
    }
    if entry.rules.is_empty() && !entry.if_supported { None } else { lacking_feature(case, entry) }
}

/// Describes a switch that the case sets, or a fault that it injects, but that its system does not have. Any
/// other mistake in the options is left to the planner.
fn lacking_feature(case: &SuiteCase, entry: &SuiteEntry) -> Option<String> {
    let (system, _) = case.spec.cluster.system().ok()?;
    let wanted = case.spec.cluster.settings(system);
    let fixed = &system.default_settings;
    let switches = [
        ("PreVote", "pre_vote", wanted.pre_vote, fixed.pre_vote),
        ("CheckQuorum", "check_quorum", wanted.check_quorum, fixed.check_quorum),
    ];
    for (name, field, wanted, fixed) in switches {
        // A rule may well apply to a system whose description is silent about the setting, so it is not
        // checked.
        if wanted != fixed && !system.passes(field) && (fixed.is_some() || entry.rules.is_empty()) {
            return Some(match fixed {
                Some(true) => format!("{name} is always on"),
                Some(false) => format!("{name} is always off"),
                None => format!("the description has neither {{{field}}} nor settings.{field}"),
            });
        }
    }
    for scenario in scenario::select(case.spec.scenario.as_ref()?).ok()? {
        for alternatives in &scenario.lines {
            if let [Line::Inject(injection, _)] = &alternatives[..]
                && let Err(error) = check_support(injection.fault, system)
            {
                return Some(error.message);
            }
        }
    }
    None
}

/// Returns a row for each rule of an entry, by the runs of one case. `inapplicable` is the reason why it has
/// none.
pub(super) fn judge(
    entry: &SuiteEntry,
    tally: &Tally,
    inapplicable: Option<&String>,
    uncheckable: &Uncheckable,
) -> Vec<RuleResult> {
    let mut rows = Vec::new();
    for rule in &entry.rules {
        let judged = rule.judge(tally);
        rows.push(match (inapplicable, uncheckable.get(&rule.about)) {
            (Some(reason), _) => rule.result(RuleState::DoesNotApply, reason.clone()),
            (None, Some(reason)) if judged.state != RuleState::Broken => RuleResult {
                is_waived: rule.optional,
                ..rule.result(RuleState::NotCheckable, reason.clone())
            },
            (None, _) => judged,
        });
    }
    rows
}

/// Returns a broken row for each checker that has found a violation which no rule of the entry names.
///
/// A bug rarely shows only where a rule expects it. But to call the rules of the entry broken would be a
/// guess, so the row states the promise of the checker.
pub(super) fn broken_promises(entry: &SuiteEntry, tally: &Tally) -> Vec<RuleResult> {
    let mut rows = Vec::<RuleResult>::new();
    for group in tally.failures.iter().filter(|group| group.is_violation()) {
        let symptom = &group.id.symptom;
        let checker = CHECKERS.iter().find(|checker| checker.name == symptom.checker);
        let about = checker.map_or(&*symptom.checker, |checker| checker.promise());
        let is_named = entry.rules.iter().any(|rule| symptom.is_of_kind(&rule.broken_by));
        if !is_named && rows.iter().all(|row| row.about != about) {
            rows.push(RuleResult {
                about: about.to_owned(),
                source: format!("the checker {}", symptom.checker),
                state: RuleState::Broken,
                evidence: format!("{symptom}, in {}", entry.name),
                is_waived: false,
            });
        }
    }
    rows
}

impl ProtocolRule {
    fn result(&self, state: RuleState, evidence: String) -> RuleResult {
        RuleResult {
            about: self.about.clone(),
            source: self.source.clone(),
            state,
            evidence,
            is_waived: false,
        }
    }

    /// The name of the checker that must supply the evidence that the rule holds. It is that of the first
    /// kind, which has the form `CHECKER` or `CHECKER: KIND`; the other kinds can only break the rule.
    fn checker(&self) -> &str {
        self.broken_by[0].split(':').next().unwrap_or_default()
    }

    /// Says why no run with these expectations can check the rule; `None` if one can.
    pub(super) fn why_uncheckable(&self, expected: &Expectations) -> Option<String> {
        let checker = CHECKERS.iter().find(|checker| checker.name == self.checker())?;
        let counters = self.needs.iter().chain(expected.bounds.iter().map(|bound| &bound.counter));
        let mut needed = self.shows.clone();
        needed.extend(
            counters.filter_map(|name| Counter::find(name)).flat_map(|counter| counter.needs_in(expected)),
        );
        // A trace shows all that a status would.
        needed.retain(|&kind| kind != Observable::Status || !expected.shown.contains(Observable::Entry));
        needed.sort();
        needed.dedup();
        let Some(fields) = expected.shown.lacks(&needed).or_else(|| checker.lacks(expected)) else {
            let promise = checker.promise();
            return (!checker.may_apply(expected))
                .then(|| format!("the system does not promise that {promise}"));
        };
        // No further pattern helps as long as the roles come from a status.
        Some(format!("it needs {}", expected.shown.lacks(&[Observable::StepDown]).unwrap_or(fields)))
    }

    /// Whether it needs no further runs: it is held, broken or waived, or the case has a failure anyway. No
    /// run shows whether an uncheckable rule was staged, so that gets all its attempts.
    pub(super) fn is_decided(&self, tally: &Tally, uncheckable: &Uncheckable) -> bool {
        if !tally.failures.is_empty() {
            return true;
        }
        if uncheckable.contains_key(&self.about) {
            tally.runs >= ATTEMPTS
        } else {
            !self.judge(tally).is_missing()
        }
    }

    /// Judges the rule by the runs of one case, whose sum is `tally`.
    fn judge(&self, tally: &Tally) -> RuleResult {
        // A violation breaks the rule even if the case expects or allows it.
        let mut groups = tally.failures.iter().chain(&tally.allowed);
        if let Some(group) = groups.find(|group| group.id.symptom.is_of_kind(&self.broken_by)) {
            return self.result(RuleState::Broken, group.id.symptom.to_string());
        }
        let checker = self.checker();
        // How often a needed event has occurred: by the counter with that name, or else as a checker has
        // counted it.
        let times = |what: &String| {
            if Counter::find(what).is_some() {
                return tally.covered.times(Dimension::Counters, what);
            }
            tally.checkers.values().filter_map(|judged| judged.checked.get(what)).sum()
        };
        // Nothing has broken the rule. It holds only if none of the following gaps in the evidence applies.
        let evidence = if tally.failures.iter().any(SymptomTally::is_violation) {
            "its scenario has broken another rule".to_owned()
        } else if tally.runs == 0 {
            "its scenario has not run".to_owned()
        } else if tally.runs <= tally.invalid + tally.unknown {
            match tally.failures.iter().chain(&tally.allowed).next() {
                Some(doubt) => format!("no run was valid: {}", doubt.summary),
                None => "no run was valid".to_owned(),
            }
        } else if tally.checkers.get(checker).is_none_or(|judged| judged.runs == 0) {
            format!("the checker {checker} lacked evidence")
        } else if tally.covered.times(Dimension::Exceptions, &Exception::Load.to_string()) > 0 {
            // The tally does not say which checker has used the exception, so any use leaves every rule
            // unchecked.
            "a violation was ignored, because load can cause it in real time".to_owned()
        } else if let Some(counter) = self.needs.iter().find(|counter| times(counter) == 0) {
            format!("no run has shown {counter}")
        } else {
            let mut evidence =
                vec![count((tally.runs - tally.invalid - tally.unknown) as usize, "valid run")];
            evidence.extend(self.needs.iter().map(|counter| format!("{counter}: {}", times(counter))));
            evidence
                .extend(tally.checkers[checker].limit_ns.map(|limit| format!("limit: {}", seconds(limit))));
            return self.result(RuleState::Held, evidence.join(", "));
        };
        let is_waived = self.optional && tally.runs >= ATTEMPTS && tally.failures.is_empty();
        RuleResult { is_waived, ..self.result(RuleState::NotStaged, evidence) }
    }
}

#[cfg(test)]
mod tests {
    use checkers::Verdict;
    use checkers::finding::ViolationKind;

    use super::*;
    use crate::results::symptom::{Symptom, SymptomKind, SystemSymptom};
    use crate::series::suite::Suite;

    fn entries() -> Vec<SuiteEntry> {
        Suite::find("pre-vote").expect("it is built in").entries
    }

    #[test]
    fn every_built_in_rule_has_a_source() {
        for rule in entries().iter().flat_map(|entry| &entry.rules) {
            assert!(!rule.source.is_empty(), "{}", rule.about);
        }
    }

    #[test]
    fn every_violation_has_a_broken_row() {
        for checker in CHECKERS {
            let symptom = Symptom {
                checker: checker.name.to_owned(),
                kind: SymptomKind::Violation(ViolationKind::TermWithoutACandidate),
                identity: String::new(),
            };
            let group = SymptomTally {
                id: SystemSymptom { system: "mykv".to_owned(), symptom },
                verdict: Verdict::Invalid,
                cases: [].into(),
                seeds: [].into(),
                summary: String::new(),
            };
            let tally = Tally { runs: 1, invalid: 1, failures: vec![group], ..Tally::default() };
            for entry in entries() {
                let mut rows = judge(&entry, &tally, None, &Uncheckable::new());
                rows.extend(broken_promises(&entry, &tally));
                let has = |state| rows.iter().any(|row| row.state == state);
                assert!(has(RuleState::Broken) && !has(RuleState::Held), "{}: {rows:?}", checker.name);
            }
        }
    }
}
