//! Compares a replay with its record.
//!
//! A stepped run should repeat exactly, but a node can read things that the harness does not control. So
//! exactness is never assumed. Two runs are *identical* if their histories have the same events at the same
//! nanoseconds. If both have their directories, they must also have the same steps, with the same lengths and
//! the same output of the nodes.
//!
//! A run that was stopped early is compared only up to that moment, unless the other ended then too.

use std::fmt;

use evidence::history::{Event, Stepping, Time, write_line};
use evidence::text::log_lines::printable;
use evidence::text::{count, joined};
use serde::Serialize;
use systems::error::Result;

use super::argument::Record;
use super::steps::{self, StepRecord};
use super::symptom::Symptom;

/// A difference is quoted with this many characters before and after its first one.
const CONTEXT_CHARS: usize = 50;

/// The result of comparing a replay with its record.
#[derive(Debug, Serialize)]
pub(crate) struct Exactness {
    /// The numbers of equal events and steps at the beginning.
    pub events: usize,
    pub steps: usize,
    /// The time up to which the runs were compared, if one of them ended early.
    pub until: Option<Time>,
    /// The earliest difference; `None` if the runs are identical.
    pub difference: Option<Difference>,
    /// What is known to differ between the circumstances of the runs.
    pub changes: Vec<Change>,
}

/// A line that differs between the files of two runs.
#[derive(Debug, Serialize)]
pub(crate) struct Difference {
    file: &'static str,
    /// Its number in that file.
    line: usize,
    time: Time,
    /// The line in the record and in the replay; `None` if that file has ended.
    recorded: Option<String>,
    replayed: Option<String>,
}

/// A reason why a replay may differ.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Change {
    RecordIsInexact(String),
    ReplayIsInexact(String),
    /// The contents of a program or of a script beside it.
    Program,
    /// Where the program or the description is.
    Path,
    Description,
    Settings,
    Harness,
    /// The variable `PATH`, which the nodes get.
    SearchPath,
    Kernel,
    Cpu,
}

/// The lines of a file, each with its time.
type Lines = Vec<(Time, String)>;

impl Record {
    /// What a stepped run has recorded about itself; `None` for a run in real time, and for one that was
    /// killed.
    pub(crate) fn stepping(&self) -> Option<&Stepping> {
        self.evidence.history.incidents().iter().find_map(|(_, event)| match event {
            Event::Stepped { stepping, .. } => Some(&**stepping),
            _ => None,
        })
    }

    /// The violation that the run was watching for. The watch takes part in the run, so an exact replay needs
    /// it too.
    pub(crate) fn watched(&self) -> Option<Symptom> {
        serde_json::from_str(self.stepping()?.watched.as_ref()?).ok()
    }

    /// The time from which the run has not followed its plan.
    fn early_end(&self) -> Option<Time> {
        self.stepping().map_or(Some(self.evidence.history.last_time()), |stepping| stepping.stopped)
    }

    fn event_lines(&self, until: Time) -> Lines {
        let mut lines = Lines::new();
        for event in self.evidence.history.to_events() {
            if event.time() < until && !matches!(event, Event::Stepped { .. }) {
                lines.push((event.time(), write_line(&event)));
            }
        }
        lines
    }

    /// Returns `None` unless the record has all steps of its run.
    fn step_lines(&self, until: Time) -> Result<Option<Lines>> {
        let Some(run) = self.run.as_ref().filter(|run| run.steps().exists() && self.stepping().is_some())
        else {
            return Ok(None);
        };
        let mut lines = step_lines(&steps::read(run)?, self.evidence.history.header().origin_ns);
        lines.retain(|&(time, _)| time < until);
        Ok(Some(lines))
    }
}

fn step_lines(steps: &[StepRecord], origin_ns: u64) -> Lines {
    let line = |step: &StepRecord| serde_json::to_string(step).expect("all keys are strings");
    steps.iter().map(|step| (step.at_ns.saturating_sub(origin_ns), line(step))).collect()
}

impl Exactness {
    /// Compares two stepped runs.
    ///
    /// # Errors
    ///
    /// A file with steps is damaged.
    pub(crate) fn of(recorded: &Record, replayed: &Record) -> Result<Self> {
        let ends = [recorded.early_end(), replayed.early_end()];
        let until = ends.into_iter().flatten().min().filter(|_| ends[0] != ends[1]);
        let end = until.unwrap_or(Time::MAX);

        // The first line of a history is its header.
        let (events, in_history) =
            compare("history.jsonl", 2, &recorded.event_lines(end), &replayed.event_lines(end));
        let (steps, in_steps) = match (recorded.step_lines(end)?, replayed.step_lines(end)?) {
            (Some(one), Some(other)) => compare("steps.jsonl", 1, &one, &other),
            _ => (0, None),
        };
        let difference = in_steps.into_iter().chain(in_history).min_by_key(|difference| difference.time);
        Ok(Self { events, steps, until, difference, changes: changes(recorded, replayed) })
    }

    /// Compares the steps of a frozen replay with as many recorded ones. The freeze may have held back other
    /// steps of its last millisecond, so the nanoseconds that order the events within a millisecond are
    /// ignored.
    pub(crate) fn of_steps(recorded: &[StepRecord], replayed: &[StepRecord], origin_ns: u64) -> Self {
        let length = recorded.len().min(replayed.len());
        let [recorded, replayed] = [recorded, replayed].map(|steps| {
            let rounded =
                |step: &StepRecord| StepRecord { at_ns: step.at_ns / 1_000_000 * 1_000_000, ..step.clone() };
            step_lines(&Vec::from_iter(steps[..length].iter().map(rounded)), origin_ns)
        });
        let (steps, difference) = compare("steps.jsonl", 1, &recorded, &replayed);
        Self { events: 0, steps, until: None, difference, changes: Vec::new() }
    }

    /// The result in one line, followed by the details of a difference.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = vec![self.to_string()];
        let Some(Difference { recorded, replayed, .. }) = &self.difference else { return lines };
        let [one, other] = [recorded, replayed].map(|line| line.as_deref().unwrap_or_default());
        let equal = one.chars().zip(other.chars()).take_while(|(one, other)| one == other).count();
        let skipped = equal.saturating_sub(CONTEXT_CHARS);
        for (name, line) in [("record:", one), ("replay:", other)] {
            let excerpt = printable(&String::from_iter(line.chars().skip(skipped)), 2 * CONTEXT_CHARS);
            let excerpt = if line.is_empty() { "(its end)" } else { &excerpt };
            lines.push(format!("{name} {}{excerpt}", if skipped > 0 { "…" } else { "" }));
        }
        lines.push(self.cause());
        lines
    }

    /// What explains a difference.
    pub(crate) fn cause(&self) -> String {
        if self.changes.is_empty() {
            return "nothing is known to have changed; a node may have read something that the harness does not control, or waited for the host's disk"
                .to_owned();
        }
        joined(&self.changes, "; ")
    }
}

/// Returns the number of equal lines at the beginning, and the first that differs.
fn compare(
    file: &'static str,
    first: usize,
    recorded: &Lines,
    replayed: &Lines,
) -> (usize, Option<Difference>) {
    let equal = recorded.iter().zip(replayed).take_while(|(one, other)| one == other).count();
    let next = [recorded.get(equal), replayed.get(equal)];
    let time = next.iter().flatten().map(|(time, _)| *time).min();
    let [recorded, replayed] = next.map(|line| line.map(|(_, text)| text.clone()));
    (equal, time.map(|time| Difference { file, line: first + equal, time, recorded, replayed }))
}

fn changes(recorded: &Record, replayed: &Record) -> Vec<Change> {
    let mut changes = Vec::new();
    let inexact = |record: &Record| record.stepping()?.inexact.clone();
    changes.extend(inexact(recorded).map(Change::RecordIsInexact));
    changes.extend(inexact(replayed).map(Change::ReplayIsInexact));
    let mut add = |change, has_changed: bool| changes.extend(has_changed.then_some(change));

    if let (Some(one), Some(other)) = (&recorded.plan, &replayed.plan) {
        let [one, other] = [one, other].map(|plan| {
            let (mut hashes, mut paths) =
                (Vec::new(), Vec::from_iter(plan.described.iter().map(|file| &file.path)));
            for program in plan.program.iter().chain(&plan.other_program) {
                hashes.extend(program.others.values().chain([&program.sha256]));
                paths.push(&program.path);
            }
            (hashes, paths, plan.described.as_ref().map(|file| &file.description), &plan.settings)
        });
        add(Change::Program, one.0 != other.0);
        add(Change::Path, one.1 != other.1);
        add(Change::Description, one.2 != other.2);
        add(Change::Settings, one.3 != other.3);
    }
    if let (Some(one), Some(other)) = (recorded.stepping(), replayed.stepping()) {
        add(Change::Harness, one.harness != other.harness);
        add(Change::SearchPath, one.path != other.path);
        add(Change::Kernel, one.kernel != other.kernel);
        add(Change::Cpu, one.cpu != other.cpu);
    }
    changes
}

impl fmt::Display for Exactness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |time: Time| time as f64 / 1e9;
        if let Some(Difference { file, line, time, .. }) = &self.difference {
            return write!(f, "differs from the record at {:.3} s, in line {line} of {file}", seconds(*time));
        }
        let mut compared = Vec::new();
        for (number, noun) in [(self.events, "event"), (self.steps, "step")] {
            compared.extend((number > 0).then(|| count(number, noun)));
        }
        if compared.is_empty() {
            return write!(f, "not compared, because a run ended before its first event");
        }
        write!(f, "identical to the record ({})", compared.join(", "))?;
        match self.until {
            Some(time) => write!(f, " until {:.3} s, when one of the two runs was ended", seconds(time)),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RecordIsInexact(reason) => write!(f, "the record is not exact: {}", printable(reason, 200)),
            Self::ReplayIsInexact(reason) => write!(f, "the replay is not exact: {reason}"),
            Self::Program => f.write_str("the program has changed"),
            Self::Path => f.write_str("the program or its description has another path"),
            Self::Description => f.write_str("the description has changed"),
            Self::Settings => f.write_str("the settings have changed"),
            Self::Harness => f.write_str("the harness is another build"),
            Self::SearchPath => f.write_str("PATH has changed"),
            Self::Kernel => f.write_str("the kernel is another release"),
            Self::Cpu => f.write_str("the CPU is another model"),
        }
    }
}
