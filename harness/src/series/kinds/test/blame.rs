//! Says which promises a violation breaks.
//!
//! A test shows that harm follows its situation, but not why. Some violations contradict a promise in so many
//! words, whichever run had them. Two of those have causes of their own, so they say nothing against a test
//! that has only met them.

use checkers::finding::ViolationKind;

use crate::failures::{Failure, SavedViolation};
use crate::spec::promise::Promise;
use crate::spec::test_file::Rule;

/// Returns the promise that a violation of this failure contradicts.
pub(super) fn contradicted(violation: &SavedViolation, failure: &Failure) -> Option<Promise> {
    use ViolationKind::*;

    let has = |kind| failure.example.violations.iter().any(|other| other.symptom.kind.parse() == Ok(kind));
    match violation.symptom.kind.parse().ok()? {
        TwoLeadersInOneTerm | ElectedTwiceInOneTerm => Some(Promise::OneLeader),
        StaleRead | ReadTooOld => Some(Promise::FreshReads),
        StaleReadOrLostWrite if has(StaleRead) && !has(LostWrite) => Some(Promise::FreshReads),
        DifferentStatesAfterTheSameIndex
        | DifferentEntriesAppliedAtTheSameIndex
        | EntriesOfDifferentTermsCommittedAtTheSameIndex => Some(Promise::SameLogs),
        LostWrite if violation.faults.contains("kill") => Some(Promise::DurableWrites),
        LostWrite => Some(Promise::KeptWrites),
        _ => None,
    }
}

/// Whether a violation in a run of a test with these `rules` counts against one of them. The promises that
/// have `held` in their own tests explain nothing, because the situation of this test must then be the cause.
pub(super) fn counts_against(
    rule: &Rule,
    rules: &[Rule],
    violation: &SavedViolation,
    failure: &Failure,
    held: &[Promise],
) -> bool {
    // Without a rule that aims at the violation, any of them may be broken.
    let aims_at_it = |rule: &Rule| {
        let Ok(kind) = violation.symptom.kind.parse() else { return false };
        rule.targets().any(|target| target.may_include(kind, &violation.symptom.message))
    };
    if !aims_at_it(rule) && rules.iter().any(aims_at_it) {
        return false;
    }

    let explanation = match contradicted(violation, failure) {
        Some(Promise::OneLeader) if !aims_at_it(rule) => Promise::OneLeader,
        // The ending reads each replica, so an old value there shows a state that the test has damaged.
        Some(Promise::FreshReads) if !violation.is_in_ending => Promise::FreshReads,
        _ => return true,
    };
    held.contains(&explanation) || rule.promise.is_none_or(|own| own == explanation)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failures::tests::occurrence;
    use crate::failures::{Saved, failures};

    #[test]
    fn a_violation_counts_against_a_test_unless_another_promise_explains_it() {
        use Promise::{DurableVotes, DurableWrites, FreshReads, InFlight, OneLeader, Snapshots};
        for (own, check, kind, is_in_ending, expected) in [
            (InFlight, "linearizable", "stale-read", false, (false, Some(FreshReads))),
            (FreshReads, "linearizable", "stale-read", false, (true, Some(FreshReads))),
            (Snapshots, "linearizable", "stale-read", true, (true, Some(FreshReads))),
            (InFlight, "linearizable", "stale-read-or-lost-write", false, (true, None)),
            (InFlight, "linearizable", "lost-write", false, (true, Some(DurableWrites))),
            (InFlight, "linearizable", "two-leaders-in-one-term", false, (false, Some(OneLeader))),
            (DurableVotes, "election-safety", "two-leaders-in-one-term", false, (true, Some(OneLeader))),
        ] {
            let found = [occurrence("", &[kind], &["kill"])];
            let failure = &failures(&Saved::default(), [].iter(), found.iter(), "")[0];
            let violation = &SavedViolation { is_in_ending, ..found[0].lead().clone() };
            let rules = [Rule { promise: Some(own), checks: vec![check.to_owned()], ..Rule::default() }];
            let actual = (
                counts_against(&rules[0], &rules, violation, failure, &[]),
                contradicted(violation, failure),
            );
            assert_eq!(actual, expected, "{kind} in a test of {own:?}");
            assert!(counts_against(&rules[0], &rules, violation, failure, &[FreshReads, OneLeader]));
        }
    }
}
