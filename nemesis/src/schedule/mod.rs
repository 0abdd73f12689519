//! The schedule specifies which faults are injected into which nodes, when, and for how long. The schedule is part of
//! the plan, which the harness draws from the seed before the run.
//!
//! In `plan.json`, a schedule has the following format. All times are in milliseconds, and `at_ms` is counted from the
//! start of the clients and the nemesis.
//!
//! ```json
//! {"steps": [{"at_ms": 1830, "duration_ms": 4210, "fault": "pause", "target": "leader",
//!             "trigger": {"when": "leader-known", "within_ms": 3000}}]}
//! ```
//!
//! The module [`trigger`] describes the format of conditions. Steps are numbered from 1. The target
//! `step-3` consists of the nodes that the third step of the schedule affected. The module [`draw`](crate::draw)
//! generates random schedules. The schedules of scenarios are written by hand.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::ClockLevel;
use crate::faults::{self, Fault, Needs, Params, Unknown};
use crate::target::{Roles, Target, roles};
use trigger::{Condition, Otherwise, Trigger, Until};

mod tactics;
pub mod trigger;

pub use tactics::Wait;

/// The faults that expose most bugs. If they are selected, every mix contains them, as far as its time limit allows.
pub const BASIC_FAULTS: [&str; 3] = ["kill", "pause", "partition"];

/// The maximum number of steps in a schedule. This maximum suffices for a run of one day with an election timeout of 1
/// s and up to four overlapping faults.
pub(crate) const STEPS_MAX: usize = 100_000;
/// The maximum value of every time and duration in a schedule: one day.
const TIME_MAX_MS: u64 = 86_400_000;

/// The faults of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The roles to which targets can refer.
    #[serde(default, skip_serializing_if = "Roles::is_empty")]
    pub roles: Roles,
    /// The steps, in the order of their start.
    pub steps: Vec<Step>,
    /// The points at which the time of the schedule stands still, in order. If there are any, all steps begin and end in
    /// their planned order, however long the schedule then takes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Wait>,
}

impl From<Vec<Step>> for Schedule {
    fn from(steps: Vec<Step>) -> Self {
        Self { steps, ..Self::default() }
    }
}

impl Schedule {
    /// Whether a step or a role requires a known leader.
    pub fn needs_leader(&self) -> bool {
        self.steps.iter().map(|step| &step.target).chain(self.roles.values()).any(Target::needs_leader)
    }

    /// Whether any fault of the schedule changes this part of the cluster. Unknown faults are ignored here;
    /// [`check`](Self::check) rejects them.
    pub fn needs(&self, needs: Needs) -> bool {
        self.steps.iter().any(|step| faults::find(&step.fault).is_ok_and(|fault| fault.needs == needs))
    }

    /// The level of clock control that the schedule requires; `None` if it contains no clock faults.
    pub fn clock_level(&self) -> Option<ClockLevel> {
        self.steps
            .iter()
            .filter_map(|step| faults::clock_level(faults::find(&step.fault).ok()?, &step.params))
            .max()
    }

    /// The planned end of the last step or wait.
    pub fn end_ms(&self) -> u64 {
        self.steps.iter().map(Step::end_ms).chain(self.waits.iter().map(|wait| wait.at_ms)).max().unwrap_or(0)
    }

    /// The same as a duration.
    pub(crate) fn ends_at(&self) -> Duration {
        Duration::from_millis(self.end_ms())
    }

    /// Checks that every step ends within the time limit of the run.
    ///
    /// # Errors
    ///
    /// A step ends after the time limit. The error describes the first step that ends too late.
    pub fn check_fits(&self, time_limit: Duration) -> Result<(), ScheduleError> {
        let too_long = |step: &&Step| Duration::from_millis(step.end_ms()) > time_limit;
        let Some(step) = self.steps.iter().find(too_long) else { return Ok(()) };
        let (end_s, limit_s) = (step.end_ms() as f64 / 1000.0, time_limit.as_secs_f64());
        let reason = format!(
            "it ends at {end_s} s, after the time limit of {limit_s} s; shorten it or raise the limit"
        );
        Err(ScheduleError::Step { fault: faults::find(&step.fault)?.name, at_ms: step.at_ms, reason })
    }

    /// Checks that the schedule is valid for a cluster of `size` nodes.
    ///
    /// # Errors
    ///
    /// The schedule has too many steps, or a step is invalid: its fault does not exist, or its target, settings or
    /// conditions are not possible. The error describes the first invalid step.
    pub fn check(&self, size: usize) -> Result<(), ScheduleError> {
        for (step, fault) in self.checked(size)? {
            let refused = |reason| ScheduleError::Step { fault: fault.name, at_ms: step.at_ms, reason };
            step.target.check(size).map_err(refused)?;
        }
        Ok(())
    }

    /// Returns a schedule that contains only the steps for which `stays` returns true. `stays` receives the index of
    /// the step, counted from 0. Conditions that refer to a removed step are removed as well. If a step has the target
    /// `step-N` and step N is removed, the step gets the target of step N.
    #[must_use]
    pub fn only(&self, stays: impl Fn(usize) -> bool) -> Self {
        let mut left = 0;
        let numbers = (0..self.steps.len()).map(|index| {
            left += usize::from(stays(index));
            stays(index).then_some(left)
        });
        let numbers = numbers.collect::<Vec<_>>();
        let number = |old: usize| numbers.get(old - 1).copied().flatten();
        let renumbered = |step: &Step| {
            let mut step = step.clone();
            for end in step.target.ends_mut() {
                while let Target::Step(old) = *end
                    && number(old).is_none()
                {
                    // Links cannot replace nodes, so their first end does.
                    *end = self.steps[old - 1].target.ends()[0].clone();
                }
                // If step N was removed, the target `beside-step-N` is replaced by `follower`.
                *end = end.renumbered(&number).unwrap_or(Target::Follower);
            }
            step.trigger = step
                .trigger
                .take()
                .and_then(|trigger| trigger.when.renumbered(&number).map(|when| Trigger { when, ..trigger }));
            step.until = step
                .until
                .take()
                .and_then(|until| until.when.renumbered(&number).map(|when| Until { when, ..until }));
            step
        };
        let kept = self.steps.iter().enumerate().filter(|(index, _)| stays(*index));
        Self { steps: kept.map(|(_, step)| renumbered(step)).collect(), ..self.clone() }
    }

    /// Returns a schedule in which each fault waits until every node serves clients again. A fault that overlaps with
    /// an earlier fault does not wait. A fault that would have to wait for longer than `within_ms` is skipped.
    #[must_use]
    pub fn between_service(mut self, within_ms: u64) -> Self {
        let mut last_end_ms = 0;
        for step in &mut self.steps {
            if last_end_ms > 0 && step.at_ms >= last_end_ms {
                let serves = Condition::Serves(Target::All);
                let when = match step.trigger.take() {
                    Some(Trigger { when, .. }) => Condition::All(vec![serves, when]),
                    None => serves,
                };
                step.trigger = Some(Trigger { when, within_ms, otherwise: Otherwise::Skip });
            }
            last_end_ms = last_end_ms.max(step.end_ms());
        }
        self
    }

    /// Returns a schedule in which each fault that silences the leader lasts until a successor has acknowledged a write and
    /// the old leader has been asked for the same key, but at most `within_ms` longer than planned. Of overlapping faults,
    /// only the first one waits.
    #[must_use]
    pub fn with_successor(mut self, within_ms: u64) -> Self {
        const SILENCING: [&str; 6] =
            ["kill", "pause", "partition", "partition-one-way", "partition-island", "partition-refuse"];
        let mut last_end_ms = 0;
        for step in &mut self.steps {
            if step.at_ms >= last_end_ms
                && step.target == Target::Leader
                && SILENCING.contains(&step.fault.as_str())
            {
                step.until = Some(Until { when: Condition::OldLeaderAsked, within_ms });
            }
            last_end_ms = last_end_ms.max(step.end_ms());
        }
        self
    }

    /// Validates the schedule for a cluster of `size` nodes, and returns each step with its fault. Validation is
    /// necessary because a plan may have been edited by hand.
    ///
    /// # Errors
    ///
    /// The schedule has too many steps, or a step is invalid: its fault does not exist, or its target, settings or
    /// conditions are not possible. The error describes the first invalid step.
    pub(crate) fn checked(&self, size: usize) -> Result<Vec<(&Step, &'static Fault)>, ScheduleError> {
        if self.steps.len() > STEPS_MAX {
            return Err(ScheduleError::TooLong(self.steps.len()));
        }
        for (name, target) in &self.roles {
            roles::check_definition(target, size)
                .map_err(|reason| ScheduleError::Role(name.clone(), reason))?;
        }
        for wait in &self.waits {
            wait.check(size, &self.roles).map_err(|reason| ScheduleError::Wait(wait.at_ms, reason))?;
        }
        let mut begins_ms = self.steps.iter().map(|step| step.at_ms).collect::<Vec<_>>();
        begins_ms.sort_unstable();
        let steps = self.steps.iter().enumerate().map(|(index, step)| {
            let fault = faults::find(&step.fault)?;
            let check = || {
                step.check_times()?;
                step.params.check(fault.params)?;
                fault.check_target(&step.target)?;
                for end in step.target.ends() {
                    roles::check_defined(end, &self.roles)?;
                    if let Target::Step(number) | Target::Beside(number) = *end
                        && number > index
                    {
                        return Err(format!("target `{end}` does not refer to an earlier step"));
                    }
                }
                if let Some(trigger) = &step.trigger {
                    trigger.when.check(index, self.steps.len(), size, &self.roles)?;
                }
                // The `until` condition may also refer to steps that begin before the planned end of this step.
                let begun = begins_ms.partition_point(|&at_ms| at_ms < step.end_ms()).max(index + 1);
                step.until
                    .iter()
                    .try_for_each(|until| until.when.check(begun, self.steps.len(), size, &self.roles))
            };
            let refused = |reason| ScheduleError::Step { fault: fault.name, at_ms: step.at_ms, reason };
            check().map_err(refused)?;
            Ok((step, fault))
        });
        steps.collect()
    }
}

/// One fault, from its injection to its heal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// The planned start of the step.
    pub at_ms: u64,
    /// The time for which the fault stays in force.
    pub duration_ms: u64,
    /// The fault's name.
    pub fault: String,
    /// The target, which is resolved to nodes when the step begins.
    pub target: Target,
    /// The settings of the fault. If a parameter is not set here, its value is drawn when the step begins.
    #[serde(default, skip_serializing_if = "Params::is_empty")]
    pub params: Params,
    /// The step does not begin before this condition holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trigger: Option<Trigger>,
    /// After the duration of the step is over, the fault stays in force until this condition holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Until>,
}

impl Step {
    /// The planned end of the step.
    pub fn end_ms(&self) -> u64 {
        self.at_ms.saturating_add(self.duration_ms)
    }

    fn check_times(&self) -> Result<(), String> {
        let limits = [
            ("at_ms", Some(self.at_ms)),
            ("duration_ms", Some(self.duration_ms)),
            ("trigger.within_ms", self.trigger.as_ref().map(|trigger| trigger.within_ms)),
            ("until.within_ms", self.until.as_ref().map(|until| until.within_ms)),
        ];
        let beyond = limits.into_iter().find(|(_, time_ms)| time_ms.is_some_and(|ms| ms > TIME_MAX_MS));
        beyond.map_or(Ok(()), |(field, _)| {
            Err(format!("{field} must be at most {TIME_MAX_MS} ms, which is one day"))
        })
    }
}

/// Why a schedule is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// The schedule names a fault that does not exist.
    #[error(transparent)]
    Unknown(#[from] Unknown),
    /// A step of the schedule is invalid.
    #[error("the step of {fault} at {at_ms} ms: {reason}")]
    Step {
        /// The name of the fault.
        fault: &'static str,
        /// The planned start of the step.
        at_ms: u64,
        /// Why the step is invalid.
        reason: String,
    },
    /// The definition of the role with this name is invalid.
    #[error("roles.{0}: {1}")]
    Role(String, String),
    /// The wait at this time is invalid.
    #[error("the wait at {0} ms: {1}")]
    Wait(u64, String),
    /// The schedule has more than `STEPS_MAX` steps.
    #[error("the schedule has {0} steps; the maximum is {STEPS_MAX}")]
    TooLong(usize),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(until: &str) -> Result<(), ScheduleError> {
        let plan = format!(
            r#"{{"steps": [
              {{"at_ms": 100, "duration_ms": 300, "fault": "partition", "target": "leader",
                "until": {{"when": {until}, "within_ms": 900}}}},
              {{"at_ms": 200, "duration_ms": 500, "fault": "kill", "target": "step-1"}},
              {{"at_ms": 400, "duration_ms": 500, "fault": "kill", "target": "one"}}]}}"#
        );
        serde_json::from_str::<Schedule>(&plan).expect("this is the format").check(3)
    }

    #[test]
    fn an_until_condition_may_refer_to_a_step_that_begins_during_its_own() {
        assert!(check(r#"{"in-force": 2}"#).is_ok());
        let error = check(r#"{"in-force": 3}"#).expect_err("step 3 begins after the end of the first step");
        assert!(error.to_string().contains("refers to step 3, which has not begun by then"), "{error}");
    }

    #[test]
    fn conditions_on_a_removed_step_are_removed_and_other_steps_are_renumbered() {
        let text = r#"{"steps": [
            {"at_ms": 1, "duration_ms": 9, "fault": "kill", "target": "n3"},
            {"at_ms": 2, "duration_ms": 9, "fault": "pause", "target": "leader"},
            {"at_ms": 3, "duration_ms": 9, "fault": "partition", "target": "step-2",
             "trigger": {"when": {"all": ["leader-known", {"healed": 1}]}, "within_ms": 5},
             "until": {"when": {"in-force": 3}, "within_ms": 5}}]}"#;
        let schedule = serde_json::from_str::<Schedule>(text).expect("a schedule");
        let later = schedule.only(|index| index > 0);
        assert_eq!(later.steps[1].target, Target::Step(1));
        let trigger = later.steps[1].trigger.as_ref().expect("`leader-known` is left of it");
        assert_eq!(trigger.when, Condition::All(vec![Condition::LeaderKnown]));
        assert_eq!(
            later.steps[1].until.as_ref().expect("it refers to its own step").when,
            Condition::InForce(2)
        );
        let last = schedule.only(|index| index == 2);
        assert_eq!(last.steps[0].target, Target::Leader, "the target of step 2");
        assert!(last.checked(5).is_ok());
    }

    #[test]
    fn a_fault_waits_until_all_nodes_serve_unless_it_overlaps_with_an_earlier_one() {
        let text = r#"{"steps": [
            {"at_ms": 1, "duration_ms": 9, "fault": "kill", "target": "n3"},
            {"at_ms": 2, "duration_ms": 20, "fault": "pause", "target": "n3"},
            {"at_ms": 30, "duration_ms": 9, "fault": "partition", "target": "leader",
             "trigger": {"when": "leader-known", "within_ms": 5}}]}"#;
        let schedule = serde_json::from_str::<Schedule>(text).expect("a schedule").between_service(700);
        let triggers = schedule.steps.iter().map(|step| step.trigger.clone()).collect::<Vec<_>>();
        let when = Condition::All(vec![Condition::Serves(Target::All), Condition::LeaderKnown]);
        let waits = Trigger { when, within_ms: 700, otherwise: Otherwise::Skip };
        assert_eq!(triggers, [None, None, Some(waits)]);
        assert!(schedule.check(3).is_ok());
    }
}
