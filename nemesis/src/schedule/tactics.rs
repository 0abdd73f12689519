//! Schedules that consist of tactics: short sequences of faults, each of which begins on a cluster that serves.
//!
//! A tactic needs its events in order, but does not know how long an election or a restart takes. So it has [`Wait`]s
//! between its events. Its steps name their nodes by roles, never by the numbers of steps, so that tactics can be removed
//! and repeated. In a schedule, the role `old` of the third tactic is called `old.3`.

use serde::{Deserialize, Serialize};

use super::trigger::Condition;
use super::{Schedule, TIME_MAX_MS};
use crate::target::{Roles, Target};

/// A point at which no step begins or ends until a condition holds. Counting begins at the last injection, heal
/// or wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// The planned time.
    pub at_ms: u64,
    /// The condition.
    pub when: Condition,
    /// The longest wait, in milliseconds.
    pub within_ms: u64,
    /// The tactic that begins here. If its condition does not hold in time, the schedule ends: a further fault could
    /// repair the node that does not serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tactic: Option<String>,
}

impl Wait {
    pub(super) fn check(&self, size: usize, roles: &Roles) -> Result<(), String> {
        if self.at_ms.max(self.within_ms) > TIME_MAX_MS {
            return Err(format!("its times must be at most {TIME_MAX_MS} ms, which is one day"));
        }
        self.when.check(0, 0, size, roles)
    }
}

impl Schedule {
    /// The name and the planned start of each tactic.
    pub fn tactic_starts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.waits.iter().filter_map(|wait| Some((wait.tactic.as_deref()?, wait.at_ms)))
    }

    /// Returns each tactic as a schedule of its own. This is the reverse of [`join`](Self::join).
    pub fn tactics(&self) -> Vec<Self> {
        let starts = Vec::from_iter(self.tactic_starts().map(|(_, at_ms)| at_ms).chain([u64::MAX]));
        let tactic = |(nth, times): (usize, &[u64])| {
            let (mut part, suffix) = (self.clone(), format!(".{}", nth + 1));
            part.steps.retain(|step| (times[0]..times[1]).contains(&step.at_ms));
            part.waits.retain(|wait| (times[0]..times[1]).contains(&wait.at_ms));
            part.roles.retain(|name, _| name.ends_with(&suffix));
            part.moved(&|at_ms| at_ms - times[0], &|name| name.trim_end_matches(&suffix).to_owned())
        };
        starts.windows(2).enumerate().map(tactic).collect()
    }

    /// Returns the schedule in which these tactics follow each other.
    pub fn join(tactics: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for (nth, tactic) in tactics.into_iter().enumerate() {
            let start_ms = all.end_ms() + 1;
            let tactic = tactic.moved(&|at_ms| at_ms + start_ms, &|name| format!("{name}.{}", nth + 1));
            all.roles.extend(tactic.roles);
            all.steps.extend(tactic.steps);
            all.waits.extend(tactic.waits);
        }
        all
    }

    /// Changes all planned times and the names of all roles.
    fn moved(mut self, time: &dyn Fn(u64) -> u64, rename: &dyn Fn(&str) -> String) -> Self {
        let mut targets = Vec::new();
        for step in &mut self.steps {
            step.at_ms = time(step.at_ms);
            targets.extend(step.target.ends_mut());
        }
        for wait in &mut self.waits {
            wait.at_ms = time(wait.at_ms);
            if let Condition::Serves(target) | Condition::Traced { by: Some(target), .. } = &mut wait.when {
                targets.push(target);
            }
        }
        for target in targets {
            if let Target::Role(name) = target {
                *name = rename(name);
            }
        }
        Self { roles: self.roles.into_iter().map(|(name, target)| (rename(&name), target)).collect(), ..self }
    }
}
