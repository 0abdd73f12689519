//! Joins the plans of several tests into one, so that they need only one boot and one recovery.
//!
//! Each test keeps the scripts that its own seed has drawn. The joint plan expects nothing of them, because a
//! step that fails must spoil only its own test.

use evidence::history::script::ScriptEvent;
use evidence::history::{History, Time};
use evidence::text::joined;
use nemesis::faults::Needs;
use nemesis::script::{Condition, Instruction, Script};
use serde::{Deserialize, Serialize};

use super::{FaultSource, Plan, Planner};
use crate::spec::left_out::LeftOut;

/// The name of the script between two tests.
const BETWEEN_TESTS: &str = "between-tests";

/// What precedes the name of a test in the failures of a shared run. So the acceptance of a failure that the
/// test has alone does not cover them.
pub(crate) const SHARED_TEST: &str = "shared/";

/// One of the tests of a shared run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sharer {
    /// The name of its case.
    pub case: String,
    /// Its name in any suite, such as `raft/one-vote`.
    pub test: String,
}

impl Plan {
    /// Whether it [joins](Planner::join) several tests, or reproduces the failure of such a run.
    pub(crate) fn is_shared(&self) -> bool {
        !self.sharers.is_empty() || self.test.as_ref().is_some_and(|test| test.starts_with(SHARED_TEST))
    }

    /// The tests of a shared run that had begun by this time. The first counts even if the boot has failed.
    pub(crate) fn sharers_until(&self, history: &History, time: Time) -> &[Sharer] {
        let until_then = history.script().iter().filter(|entry| entry.time <= time);
        let names = until_then.filter_map(|entry| match &entry.event {
            ScriptEvent::Script(start) => Some(&start.name),
            _ => None,
        });
        // The script between two tests belongs to the earlier one.
        let ended = names.rev().skip(1).filter(|name| *name == BETWEEN_TESTS).count();
        &self.sharers[..self.sharers.len().min(ended + 1)]
    }
}

impl Planner {
    /// What its runs must have in common with those of another planner to share a cluster: all options, and
    /// whether the disks are faulty. `None` if its scenarios are about a whole run.
    pub(crate) fn setup(&self) -> Option<(Plan, bool)> {
        let FaultSource::Named(scenarios) = &self.source else { return None };
        // A part of a run shows only what its counters have at least gained.
        let mut bounds = scenarios.iter().flat_map(|scenario| &scenario.expectations).map(|it| &it.bound);
        if !self.base.stepped
            || self.given.time_limit.is_some()
            || bounds.any(|it| it.is_asserted || it.is_upper)
        {
            return None;
        }
        let options = Plan { spec: None, date: 0, left_out: LeftOut::default(), ..Plan::clone(&self.base) };
        Some((options, scenarios.iter().any(|scenario| scenario.needs(Needs::Disks))))
    }

    /// Joins plans with the [setup](Self::setup) of this planner. After the scripts of each but the last, one
    /// more does what the end of a run would: it needs a write, and reads every key.
    pub(crate) fn join(&self, plans: &[Plan]) -> Option<Plan> {
        let mut joint = Plan { test: None, time_limit_ms: 0, ..plans.first()?.clone() };
        let context = self.context(&plans[0]);
        let mut steps = vec![context.until(Condition::Served)];
        if joint.main_workload().can_be_read_back() {
            steps.push(Instruction::clone(context.read_back().unmarked()));
        }

        joint.schedule.0.clear();
        for (position, plan) in plans.iter().enumerate() {
            joint.sharers.push(Sharer { case: plan.case.clone()?, test: plan.test.clone()? });
            if position > 0 {
                // Only the first script can keep a node from the boot.
                if plan.schedule.late_founder().is_some() {
                    return None;
                }
                let name = BETWEEN_TESTS.to_owned();
                joint.schedule.0.push(Script { name, steps: steps.clone(), ..Script::default() });
            }
            // The counters of a run stop at an ending.
            joint
                .schedule
                .0
                .extend(plan.schedule.0.iter().map(|script| Script { is_ending: false, ..script.clone() }));
        }

        joint.schedule.0.iter_mut().for_each(Script::fit_origins);
        joint.scenario = Some(joined(&plans.iter().flat_map(|plan| &plan.scenario).collect::<Vec<_>>(), ","));
        joint.expect_scripts(|_, _| 0);
        joint.time_limit_ms = joint.schedule.length_ms(0).max(1);
        let expected = &mut joint.expectations;
        expected.bounds.clear();
        expected.every_step = false;
        expected.last_scenario = None;
        expected.about = "several tests follow each other in one cluster".to_owned();
        Some(joint)
    }
}
