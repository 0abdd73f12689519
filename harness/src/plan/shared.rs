//! Joins the plans of several tests into one, so that they need only one boot and one recovery.
//!
//! Each test keeps the scripts that its own seed has drawn. The joint plan expects nothing of these scripts,
//! because a step that fails must spoil only its own test.

use evidence::history::script::ScriptEvent;
use evidence::history::{History, Time};
use evidence::text::joined;
use nemesis::faults::Needs;
use nemesis::script::Schedule;
use serde::{Deserialize, Serialize};

use super::endings::{self, BETWEEN_TESTS};
use super::{FaultSource, Plan, Planner, expectations};
use crate::spec::left_out::LeftOut;

/// What precedes the name of a test in the failures of a shared run. So the acceptance of a failure that the
/// test has alone does not cover them.
pub(crate) const SHARED_TEST: &str = "shared/";

/// One of the tests of a shared run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sharer {
    /// The name of the test's case.
    pub case: String,
    /// The name that the test has in any suite, such as `raft/one-vote`.
    pub test: String,
}

/// What tests must have in common to share a cluster. The series has further conditions, in
/// `with_companions`: only first runs share one, so all have the usual election timeout.
#[derive(PartialEq)]
pub(crate) struct SharedOptions {
    /// A plan with only the options.
    options: Plan,
    has_faulty_disks: bool,
}

impl SharedOptions {
    /// Returns the options of the planner's test; `None` if that test needs a run of its own.
    pub(crate) fn new(planner: &Planner) -> Option<Self> {
        let FaultSource::Named(scenarios) = &planner.source else { return None };
        // A part of a run shows only what its counters have at least gained.
        let mut lines = scenarios.iter().flat_map(|scenario| &scenario.expectations);
        let is_about_whole_run = lines.any(|line| line.bound.is_asserted || line.bound.is_upper);
        if is_about_whole_run || !planner.base.stepped || planner.given.time_limit.is_some() {
            return None;
        }

        Some(Self {
            options: Plan { spec: None, date: 0, left_out: LeftOut::default(), ..Plan::clone(&planner.base) },
            has_faulty_disks: scenarios.iter().any(|scenario| scenario.needs(Needs::Disks)),
        })
    }
}

/// Joins the plans of tests with the same [`SharedOptions`]. `planner` is that of the first. Returns `None`
/// if a later test must begin its run.
pub(crate) fn join(planner: &Planner, plans: &[Plan]) -> Option<Plan> {
    let first = plans.first()?;
    let between_tests = endings::between_tests(&planner.context(first));

    let mut schedule = Schedule::default();
    let mut sharers = Vec::new();
    for (position, plan) in plans.iter().enumerate() {
        assert_eq!(plan.settings, first.settings, "the tests of one cluster have the same settings");
        if position > 0 {
            // Only the first script can keep a node from the boot.
            if plan.schedule.late_founder().is_some() {
                return None;
            }
            schedule.0.push(between_tests.clone());
        }
        schedule.0.extend(plan.schedule.0.iter().cloned());
        sharers.push(Sharer { case: plan.case.clone()?, test: plan.test.clone()? });
    }
    // The counters of the run would stop at the first ending.
    for script in &mut schedule.0 {
        script.is_ending = false;
    }

    let scenarios: Vec<_> = plans.iter().flat_map(|plan| &plan.scenario).collect();
    let joint = Plan {
        test: None,
        sharers,
        scenario: Some(joined(&scenarios, ",")),
        time_limit_ms: schedule.length_ms(0).max(1),
        schedule,
        ..first.clone()
    };
    Some(Plan { expectations: expectations::of_shared_run(&joint), ..joint })
}

/// The tests of a shared run that had begun by this time. The first counts even if the boot has failed.
pub(crate) fn begun_until<'a>(plan: &'a Plan, history: &History, time: Time) -> &'a [Sharer] {
    // The script between two tests belongs to the earlier one, so the later one begins with the next script.
    let mut begun = 1;
    let mut is_between = false;
    for entry in history.script().iter().filter(|entry| entry.time <= time) {
        if let ScriptEvent::Script(start) = &entry.event {
            begun += usize::from(is_between);
            is_between = start.name == BETWEEN_TESTS;
        }
    }
    &plan.sharers[..plan.sharers.len().min(begun)]
}
