//! Decides whether a replay was the same run as its record.
//!
//! A stepped run should repeat exactly, but a node can read things that the harness does not control. So that
//! is never assumed. Two runs are *the same* if they have the same [course]: the same operations, faults,
//! steps, elections and violations, in the same order and the same milliseconds.
//!
//! Text is not part of the course, and neither are the nanoseconds that order the events of one millisecond.
//! Both change when a person adds a log line, or when a program logs its own path. The [logs] are compared
//! separately. Other files of the nodes, and the contents of their messages, are not compared at all.
//!
//! A run that was stopped early is compared only up to that moment, unless the other ended then too.

mod changes;
mod course;
mod logs;

use evidence::history::{Event, Stepping, Time};
use serde::Serialize;
use systems::error::Result;

use super::argument::Record;
use super::steps::{self, StepRecord};
use changes::Change;
pub(crate) use course::CourseEntry;
use course::whole_ms;
pub(crate) use logs::{LogLine, Logs};

/// The result of comparing a replay with its record.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Exactness {
    /// The numbers of recorded operations and steps that were compared. A lone history has no steps.
    pub operations: usize,
    pub steps: usize,
    /// The time up to which the runs were compared, if one of them ended early.
    pub until: Option<Time>,
    /// The earliest difference; `None` if it is the same run.
    pub divergence: Option<Divergence>,
    pub logs: Logs,
    /// What is known to differ between the circumstances of the runs.
    pub changes: Vec<Change>,
}

/// Where two runs part.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Divergence {
    pub time: Time,
    /// What comes next in the record and in the replay; `None` if nothing of that kind does.
    pub recorded: Option<CourseEntry>,
    pub replayed: Option<CourseEntry>,
}

/// The times from which the record and the replay are no longer compared.
#[derive(Clone, Copy)]
struct Ends {
    recorded: Time,
    replayed: Time,
}

impl Record {
    /// What a stepped run has recorded about itself; `None` for a run in real time, and for one that was
    /// killed.
    pub(crate) fn stepping(&self) -> Option<&Stepping> {
        self.evidence.history.incidents().iter().find_map(|(_, event)| match event {
            Event::Stepped { stepping, .. } => Some(&**stepping),
            _ => None,
        })
    }

    /// The time from which the run has not followed its plan.
    fn early_end(&self) -> Option<Time> {
        self.stepping().map_or(Some(self.evidence.history.last_time()), |stepping| stepping.stopped)
    }

    /// Its steps; `None` for a lone history.
    pub(crate) fn steps(&self) -> Result<Option<Vec<StepRecord>>> {
        match &self.run {
            Some(run) if run.steps().exists() => steps::read(run).map(Some),
            _ => Ok(None),
        }
    }
}

impl Exactness {
    /// Compares two stepped runs.
    ///
    /// # Errors
    ///
    /// A file with steps is damaged.
    pub(crate) fn from_records(recorded: &Record, replayed: &Record) -> Result<Self> {
        let recorded_end = recorded.early_end();
        let replayed_end = replayed.early_end();
        let ends = if recorded_end.map(whole_ms) == replayed_end.map(whole_ms) {
            Ends::new(None, None)
        } else {
            Ends::new(recorded_end, replayed_end)
        };
        Self::compare(recorded, replayed, replayed.stepping(), ends)
    }

    /// Compares a replay that is frozen at this time. A freeze after a step holds back the rest of its
    /// millisecond, so that one is left out.
    pub(crate) fn from_frozen(
        recorded: &Record,
        replayed: &Record,
        stepping: &Stepping,
        time: Time,
    ) -> Result<Self> {
        Self::compare(
            recorded,
            replayed,
            Some(stepping),
            Ends::new(recorded.early_end(), Some(whole_ms(time))),
        )
    }

    fn compare(
        recorded: &Record,
        replayed: &Record,
        stepping: Option<&Stepping>,
        ends: Ends,
    ) -> Result<Self> {
        let end = ends.recorded.max(ends.replayed);
        let history = &recorded.evidence.history;
        let mut exactness = Self {
            operations: history.operations().partition_point(|operation| operation.invoked_at < end),
            steps: 0,
            until: (end < whole_ms(Time::MAX)).then_some(end),
            divergence: None,
            logs: Logs::NotCompared,
            changes: changes::between(recorded, replayed, stepping),
        };

        // A run that was killed has not written its last steps.
        if recorded.stepping().is_some()
            && let (Some(one), Some(other)) = (recorded.steps()?, replayed.steps()?)
        {
            let steps = course::steps(recorded, &one);
            exactness.steps = steps.partition_point(|step| step.time < end);
            exactness.note(ends.divergence(&steps, &course::steps(replayed, &other)));
            exactness.logs = logs::compare((recorded, &one), (replayed, &other), whole_ms(end));
        }

        exactness.note(ends.divergence(&course::events(recorded), &course::events(replayed)));

        // The elections and violations are known only once a run has been judged.
        if history.appendix().is_some() {
            for node in recorded.plan_to_run()?.node_ids() {
                let elections = course::elections(recorded, node);
                exactness.note(ends.divergence(&elections, &course::elections(replayed, node)));
            }
            // Later events can give a violation another name, such as lost write instead of stale read.
            if exactness.until.is_none() {
                exactness.note(ends.divergence(&course::violations(recorded), &course::violations(replayed)));
            }
        }

        Ok(exactness)
    }

    /// Keeps the earliest divergence. Within a millisecond, that is the first one noted: a step is the cause
    /// of the others.
    fn note(&mut self, found: Option<Divergence>) {
        self.divergence =
            self.divergence.take().into_iter().chain(found).min_by_key(|divergence| divergence.time);
    }
}

impl Ends {
    /// Takes the times at which the runs were stopped. The earlier one counts to its last event, which is
    /// often the violation. Nanoseconds cannot be compared between runs, so the other counts to the
    /// millisecond before.
    fn new(recorded: Option<Time>, replayed: Option<Time>) -> Self {
        let recorded = recorded.unwrap_or(Time::MAX);
        let replayed = replayed.unwrap_or(Time::MAX);
        if recorded < replayed {
            Self { recorded, replayed: whole_ms(recorded) }
        } else {
            Self { recorded: whole_ms(replayed), replayed }
        }
    }

    /// Returns the first entries that differ, unless both lie beyond their ends.
    fn divergence(self, recorded: &[CourseEntry], replayed: &[CourseEntry]) -> Option<Divergence> {
        let equal = recorded.iter().zip(replayed).take_while(|(one, other)| one.is_same_as(other)).count();
        let recorded = recorded.get(equal);
        let replayed = replayed.get(equal);
        let in_record = recorded.filter(|entry| entry.time < self.recorded);
        let in_replay = replayed.filter(|entry| entry.time < self.replayed);
        let time = in_record.into_iter().chain(in_replay).map(|entry| whole_ms(entry.time)).min()?;
        Some(Divergence { time, recorded: recorded.cloned(), replayed: replayed.cloned() })
    }
}
