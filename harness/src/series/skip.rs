//! Finds out before the runs which cases and tests cannot give a result, and why.
//!
//! A suite passes only if half of its tests do. A test of a feature that the description lacks does not count
//! for that, unless most of the tests need this one feature. A test that an option or the machine rules out
//! counts, or a store could pass almost untested.

use evidence::timeline::Counter;
use evidence::{Expectations, Observable};
use nemesis::faults::{CLOCK_RATE, Needs};
use nemesis::script::{Injection, Line};
use systems::Reads;

use super::rules::{Test, TestResult, TestState};
use super::suite::{Suite, SuiteCase, SuiteEntry};
use crate::plan::{Plan, Trial};
use crate::spec::faults::{check_learners, check_support, machine};
use crate::spec::{RunSpec, scenario};

/// Returns why a case gets no runs; `None` if nothing speaks against them. `all` are the cases of the suite.
///
/// Only tests and the comparisons of a built-in suite are written for any system. Elsewhere, an option that
/// the system lacks is a mistake of the user.
pub(super) fn before_planning(case: &SuiteCase, all: &[SuiteCase], suite: &Suite) -> Option<TestResult> {
    let entry = &suite.entries[case.entry];
    if suite.is_built_in && !entry.compare.is_empty() {
        // One side is of no use without the other.
        let mut sides = all.iter().filter(|side| side.entry == case.entry);
        return sides.find_map(|side| lacking_feature(side, entry));
    }
    if !entry.has_tests() {
        return None;
    }
    let written = suite.written.get(&entry.name).unwrap_or(&entry.run);
    contradiction(case, written).or_else(|| lacking_feature(case, entry))
}

fn for_feature(reason: String) -> TestResult {
    TestResult { lacks_feature: true, ..TestState::Skipped.because(reason) }
}

/// Finds an option that overrides a setting or the size for which the entry or its scenario is `written`.
fn contradiction(case: &SuiteCase, written: &RunSpec) -> Option<TestResult> {
    let skip = |needed: String| {
        Some(TestState::Skipped.because(format!("needs {needed}, but an option sets another value")))
    };
    let given = &case.spec.cluster;
    let mut premises = written.clone();
    for scenario in case.spec.scenario.iter().flat_map(|names| scenario::select(names)).flatten() {
        premises = premises.over(&scenario.prefers);
        if !given.nodes.is_some_and(|nodes| scenario.nodes.contains(&nodes)) {
            premises.cluster.nodes = premises.cluster.nodes.or(scenario.nodes.first().copied());
        }
    }
    // The user may still choose the system, its parameters and its timers.
    let premises = RunSpec::with(|spec| {
        spec.cluster.nodes = premises.cluster.nodes;
        spec.cluster.pre_vote = premises.cluster.pre_vote;
        spec.cluster.check_quorum = premises.cluster.check_quorum;
        spec.cluster.snapshot_entries = premises.cluster.snapshot_entries;
        spec.cluster.reads = premises.cluster.reads;
    });
    let actual = case.spec.over(&premises).to_settings();
    skip(premises.to_settings().into_iter().find(|setting| !actual.contains(setting))?)
}

/// Finds a switch that the case sets or prefers, or a fault that it injects, but that its system does not
/// have. Any other mistake in the options is left to the planner.
fn lacking_feature(case: &SuiteCase, entry: &SuiteEntry) -> Option<TestResult> {
    let (system, _) = case.spec.cluster.system().ok()?;
    let scenarios = case.spec.scenario.iter().flat_map(|names| scenario::select(names)).flatten();
    let with_preferences = scenarios.fold(case.spec.clone(), |spec, scenario| spec.over(&scenario.prefers));

    let required = case.spec.cluster.settings(system);
    let preferred = with_preferences.cluster.settings(system);
    let fixed = &system.default_settings;
    let switches = [
        ("PreVote", "pre_vote", required.pre_vote, preferred.pre_vote, fixed.pre_vote),
        ("CheckQuorum", "check_quorum", required.check_quorum, preferred.check_quorum, fixed.check_quorum),
    ];
    for (name, field, required, preferred, fixed) in switches {
        if preferred == fixed || system.passes(field) {
            continue;
        }
        match fixed {
            Some(true) => return Some(for_feature(format!("{name} is always on"))),
            Some(false) => return Some(for_feature(format!("{name} is always off"))),
            // The system may well have the feature.
            None if required.is_some() => {
                let reason = format!("the description has neither {{{field}}} nor `settings.{field}`");
                return Some(TestState::Skipped.because(reason));
            }
            // A scenario that only prefers a setting finds out by itself whether it can be staged.
            None => {}
        }
    }

    if entry.is_test_of_lease() && system.opt_in_faults.contains_key(CLOCK_RATE.name) {
        return Some(for_feature("the description lists `clock-rate` under [opt_in_faults]".to_owned()));
    }

    let needs_snapshots =
        entry.tests.iter().any(|test| test.needs.iter().any(|name| name == "installed_snapshots"));
    // Without the pattern, the test cannot pass, but it runs: a store that never sends a snapshot has no such
    // line either.
    if needs_snapshots && !system.passes("snapshot_entries") {
        let reason = "the description needs {snapshot_entries} and `leader.snapshot_installed`";
        return Some(for_feature(reason.to_owned()));
    }

    // A line of a scenario rules out the case only if the system supports none of its alternatives.
    let refusal = |line: &Line| match line {
        Line::Inject(Injection { fault, params, .. }, _) => {
            check_support(fault, system).and(check_learners(params, system)).err()
        }
        _ => None,
    };
    for scenario in scenario::select(case.spec.scenario.as_ref()?).ok()? {
        for alternatives in &scenario.lines {
            if alternatives.iter().all(|line| refusal(line).is_some()) {
                return Some(for_feature(refusal(&alternatives[0])?.message));
            }
        }
    }

    None
}

impl SuiteEntry {
    /// Whether its tests apply only to reads under a lease.
    pub(super) fn is_test_of_lease(&self) -> bool {
        self.has_tests() && self.run.cluster.reads == Some(Reads::Lease)
    }
}

/// Returns why the tests of an entry get no run with the timers of this plan, which has been calibrated.
pub(super) fn for_timers(entry: &SuiteEntry, base: &Plan) -> Option<TestResult> {
    if entry.is_test_of_lease() && !base.has_lease() {
        let reason = match base.measured() {
            Some(_) => "reads use no lease",
            None => "the description states no `settings.lease_reads`",
        };
        return Some(for_feature(reason.to_owned()));
    }

    // The faults of a scenario last for a number of election timeouts. With a guess, no timer may fire.
    let reason =
        "the election timeout was not measured, and the description does not state `settings.election_ms`";
    (!base.knows_election_timeout()).then(|| TestState::Skipped.because(reason))
}

/// Skips the tests that need a faulty disk on a machine without one. The planner would name only the deeper
/// cause, such as a missing device.
pub(super) fn for_missing_disk(case: &SuiteCase, entry: &SuiteEntry) -> Option<TestResult> {
    let has_disks = machine().ok()?.missing(Needs::Disks).is_none();
    if has_disks || entry.allows_kills() {
        return None;
    }

    let scenarios = scenario::select(case.spec.scenario.as_ref()?).ok()?;
    scenarios
        .iter()
        .any(|scenario| scenario.needs(Needs::Disks))
        .then(|| TestState::Skipped.because("a faulty disk is needed, and this machine or user has none"))
}

/// Returns why a night gives the built-in tests no run on the system of this plan.
///
/// `harness suite` still runs what it can there, for a person who reads the reasons. But those tests assume
/// Raft's rules and timers, so a night would spend its time on them only to risk a false alarm.
pub(super) fn for_night(base: &Plan) -> Option<TestResult> {
    if let Some(fields) = base.expectations.shown.lacks(&[Observable::Role]) {
        let reason = format!("the logs show no Raft elections; for Raft, the description needs {fields}");
        return Some(TestState::Skipped.because(reason));
    }
    if base.stepped {
        return None;
    }
    let obstacle = base.calibration.obstacle(Trial::Stepping).unwrap_or("an option selects real time");
    Some(TestState::Skipped.because(format!("a night runs its tests only in stepped time: {obstacle}")))
}

/// Returns why no run of this plan can pass a test. It still runs once, because it can fail.
pub(super) fn for_evidence(test: &Test, plan: &Plan) -> Option<TestResult> {
    // A whole lease passes for a deposed leader before it is asked, so a wrong answer is unlikely.
    if plan.longest_lease().is_some() && test.needs.iter().any(|name| name == "deposed_reads") {
        return Some(for_feature("reads use a lease, which has tests of its own".to_owned()));
    }

    let expected = &plan.expectations;
    let reason = missing_events(test, expected).or_else(|| missing_check(test, expected))?;
    // Leaders and terms are no optional feature.
    let is_optional = expected.shown.lacks(&[Observable::Leader, Observable::Term]).is_none();
    Some(TestResult { lacks_feature: is_optional, ..TestState::Skipped.because(reason) })
}

fn missing_events(test: &Test, expected: &Expectations) -> Option<String> {
    let counters = test.needs.iter().chain(expected.bounds.iter().map(|bound| &bound.counter));
    let mut needed = test.shows.clone();
    needed.extend(
        counters.filter_map(|name| Counter::find(name)).flat_map(|counter| counter.needs_in(expected)),
    );
    // A trace shows all that a status would.
    needed.retain(|&kind| kind != Observable::Status || !expected.shown.contains(Observable::Entry));
    needed.sort();
    needed.dedup();
    expected.shown.lacks(&needed).map(|fields| ask_for(&fields, expected))
}

/// Returns what the first check of a test lacks, if none of them can run.
fn missing_check(test: &Test, expected: &Expectations) -> Option<String> {
    let mut first = None;
    for checker in test.targets().filter_map(|target| target.checker) {
        let reason = match checker.lacks(expected) {
            Some(fields) => ask_for(&fields, expected),
            None if checker.may_apply(expected) => return None,
            None => format!("the system does not make the promise of the check {}", checker.name),
        };
        first.get_or_insert(reason);
    }
    first
}

fn ask_for(fields: &str, expected: &Expectations) -> String {
    // No further pattern helps as long as the roles come from a status.
    let has_status = expected.shown.contains(Observable::Leader);
    match expected.shown.lacks(&[Observable::StepDown]) {
        Some(patterns) if has_status => format!("the description needs {patterns}"),
        _ => format!("the description needs {fields}"),
    }
}
