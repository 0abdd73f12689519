//! Conformance: compares the verdicts of harness for known systems with the documented behavior of these systems.
//!
//! A test tool can be wrong in two ways: it reports a violation in a correct system, or it misses a violation. So
//! `expectations.toml` lists systems and settings whose behavior is documented, and `harness conformance` runs each row
//! of this file. A correct system must be valid with every seed. A known flaw must be found with at least one seed, and
//! only by the checkers that the row lists. If a known flaw is not found, the row fails, and the report shows how many
//! operations, faults and leader changes the runs had.
//!
//! To add a row, add an entry to `expectations.toml` or to your own file.

mod expect;
mod published;
mod table;

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::SystemTime;

use checkers::measures::measure;
use checkers::{Summary, Verdict};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use systems::error::{Error, Result};

pub(crate) use expect::{Expect, Observed};
pub(crate) use published::Published;

use crate::child::{FindingSummary, Runner};
use crate::judge::read_evidence;
use crate::left_out::LeftOut;
use crate::plan::Plan;
use crate::queue;
use crate::report::Many;
use crate::run_dir::date;
use crate::spec::RunSpec;

/// The version of the JSON output format.
const FORMAT: u32 = 1;

/// A row: a system with its settings, and its documented behavior.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "RawRow")]
pub(crate) struct Row {
    /// Name of the row.
    pub name: String,
    /// The specification of the runs.
    pub run: RunSpec,
    /// The expected result of the runs.
    pub expect: Expect,
    /// The reason for the expected result, and where it is documented.
    pub because: String,
    /// Maximum number of runs, each with a different seed. After a run has shown a known flaw, no further run is
    /// started.
    pub seeds: u64,
}

/// A row as it is written in the TOML file. Files of earlier versions have the options of the run in the string
/// `options`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRow {
    name: String,
    run: Option<Map<String, Json>>,
    system: Option<String>,
    options: Option<String>,
    expect: Expect,
    because: String,
    seeds: u64,
}

impl TryFrom<RawRow> for Row {
    type Error = String;

    fn try_from(raw: RawRow) -> std::result::Result<Self, String> {
        let RawRow { name, run, system, options, expect, because, seeds } = raw;
        let run = match run {
            Some(fields) => RunSpec::from_table(fields),
            None => RunSpec::from_words(options.as_deref().unwrap_or_default()),
        };
        let mut run = run.map_err(|error| format!("{name}: {}", error.message))?;
        run.cluster.system = system.or(run.cluster.system);
        Ok(Self { name, run, expect, because, seeds })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    rows: Vec<Row>,
}

/// The built-in rows.
pub(crate) fn built_in() -> Vec<Row> {
    read(include_str!("expectations.toml"), "expectations.toml").expect("a test parses the built-in rows")
}

/// Maximum number of runs of a row. A row with more runs would take longer than a day.
const SEEDS_MAX: u64 = 1000;

/// Parses a list of rows. Error messages contain `file_name`.
///
/// # Errors
///
/// Fails if the text is not a list of rows, if two rows have the same name, or if a row refers to an unknown checker.
pub(crate) fn read(text: &str, file_name: &str) -> Result<Vec<Row>> {
    let refuse = |reason: String| Error::usage(format!("{file_name}: {reason}"));
    let file: File = toml::from_str(text).map_err(|error| refuse(format!("not a list of rows: {error}")))?;
    let mut names = BTreeSet::new();
    for row in &file.rows {
        if !names.insert(&row.name) {
            return Err(refuse(format!("two rows have the name {}", row.name)));
        }
        if !(1..=SEEDS_MAX).contains(&row.seeds) {
            return Err(refuse(format!("{}: seeds must be 1 to {SEEDS_MAX}", row.name)));
        }
        row.expect.check().map_err(|error| refuse(format!("{}: {}", row.name, error.message)))?;
    }
    Ok(file.rows)
}

/// A row with the plans of its runs.
pub(crate) struct Task {
    /// The row to test.
    pub row: Row,
    /// One plan per seed, or the reason why this machine cannot run the row.
    pub plans: Result<Vec<Plan>>,
}

/// The results of all rows.
pub(crate) struct Conformance {
    /// The worst verdict of all rows.
    pub verdict: Verdict,
    /// The results of the rows, in the order of the file.
    rows: Vec<Done>,
    /// The date of the runs, for example `2026-11-24`.
    date: String,
}

/// A row with its result.
struct Done {
    row: Row,
    /// The system with its version.
    system: String,
    outcome: Outcome,
    tries: Vec<Tried>,
    left_out: LeftOut,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Outcome {
    /// The system behaved as documented.
    AsExpected,
    /// The verdict contradicts the documentation: a false alarm, or an unknown flaw.
    Disagrees(String),
    /// A known flaw was not found.
    Missed,
    /// The runs do not show whether the system behaves as documented.
    Unclear(String),
    /// This machine cannot run the row.
    NotRun(String),
}

impl Outcome {
    fn verdict(&self) -> Verdict {
        match self {
            Self::AsExpected => Verdict::Valid,
            Self::Disagrees(_) | Self::Missed => Verdict::Invalid,
            Self::Unclear(_) | Self::NotRun(_) => Verdict::Unknown,
        }
    }
}

/// One run of a row.
struct Tried {
    seed: u64,
    verdict: Verdict,
    run: PathBuf,
    found: Vec<FindingSummary>,
    summary: Summary,
}

/// Runs all rows, up to `jobs` of them at the same time. If a run ends without a verdict, the outcome of its row is
/// [`Outcome::Unclear`], and the remaining rows are still run.
pub(crate) fn run(tasks: Vec<Task>, jobs: NonZeroUsize, runner: &Runner) -> Conformance {
    let count = tasks.len();
    let progress = Many::new("conform", u32::try_from(count).unwrap_or(u32::MAX));
    let begin = |nth, task: Task| {
        progress.line(&format!("started    {}", task.row.name));
        (nth, run_row(task, runner))
    };
    let mut rows = Vec::new();
    queue::work_on(tasks, jobs, begin, |_, row: (usize, Done)| {
        progress.line(&table::line(&row.1));
        rows.push(row);
        progress.at(rows.len() as u64, &format!("{}/{count} rows", rows.len()));
        ControlFlow::Continue(())
    });
    progress.clear();
    rows.sort_by_key(|(nth, _)| *nth);
    let rows = rows.into_iter().map(|(_, row)| row).collect::<Vec<_>>();
    let verdict = rows.iter().map(|row| row.outcome.verdict()).max().unwrap_or(Verdict::Unknown);
    Conformance { verdict, rows, date: date(SystemTime::now()) }
}

fn run_row(task: Task, runner: &Runner) -> Done {
    let Task { row, plans } = task;
    let plans = match plans {
        Ok(plans) => plans,
        Err(error) => {
            let system = row.run.cluster.system.clone().unwrap_or_default();
            return Done {
                row,
                system,
                outcome: Outcome::NotRun(error.message),
                tries: Vec::new(),
                left_out: LeftOut::default(),
            };
        }
    };
    let system = plans.first().map(Plan::system_label).unwrap_or_default();
    let mut tries = Vec::new();
    let mut outcome = None;
    for plan in &plans {
        let (tried, observed) = match run_plan(runner, plan, &row.expect) {
            Ok(result) => result,
            Err(error) => {
                outcome = Some(Outcome::Unclear(error.message));
                break;
            }
        };
        tries.push(tried);
        outcome = match observed {
            Observed::Contradicted(finding) => {
                Some(Outcome::Disagrees(format!("seed {}: {finding}", plan.seed)))
            }
            Observed::AsExpected if row.expect.is_flaw() => Some(Outcome::AsExpected),
            Observed::Inconclusive(reason) if !row.expect.is_flaw() => {
                Some(Outcome::Unclear(format!("seed {}: {reason}", plan.seed)))
            }
            Observed::AsExpected | Observed::Inconclusive(_) => None,
        };
        if outcome.is_some() {
            break;
        }
    }
    let after_all_seeds = if row.expect.is_flaw() { Outcome::Missed } else { Outcome::AsExpected };
    let mut left_out = LeftOut::default();
    left_out.add_part(&row.name, plans.iter().take(tries.len().max(1)));
    Done { row, system, outcome: outcome.unwrap_or(after_all_seeds), tries, left_out }
}

fn run_plan(runner: &Runner, plan: &Plan, expect: &Expect) -> Result<(Tried, Observed)> {
    let ran = runner.run(plan)?;
    let (evidence, _) = read_evidence(&ran.run)?;
    let write_gap = measure(&evidence).into_iter().find(|measured| measured.measure == "write_gap_ms");
    let write_gap_ms = write_gap.and_then(|measured| measured.value).unwrap_or(0.0);
    let observed = expect.compare(ran.verdict, &ran.found, write_gap_ms);
    let (run, summary) = (ran.run.path().to_owned(), Summary::of(&evidence));
    Ok((Tried { seed: plan.seed, verdict: ran.verdict, run, found: ran.found, summary }, observed))
}

impl Conformance {
    /// What the runs of the rows have left out.
    pub(crate) fn left_out(&self) -> LeftOut {
        let mut left_out = LeftOut::default();
        self.rows.iter().for_each(|done| left_out.extend(&done.left_out));
        left_out
    }

    /// The results as text: a table, and the details of rows whose result is not as expected.
    pub(crate) fn to_text(&self) -> String {
        table::text(self)
    }

    pub(crate) fn to_json(&self) -> Json {
        let rows = self.rows.iter().map(|done| {
            let runs = done.tries.iter().map(|tried| {
                json!({
                    "seed": tried.seed,
                    "verdict": tried.verdict,
                    "run": tried.run,
                    "operations": tried.summary.operations,
                    "leader_changes": tried.summary.leader_changes,
                    "faults": tried.summary.faults,
                    "findings": tried.found,
                })
            });
            json!({
                "name": done.row.name,
                "system": done.system,
                "options": done.row.run.to_options(),
                "expect": done.row.expect.to_string(),
                "because": done.row.because,
                "verdict": done.outcome.verdict(),
                "outcome": table::outcome(&done.outcome),
                "says": table::result(done),
                "runs": runs.collect::<Vec<_>>(),
            })
        });
        json!({
            "format": FORMAT,
            "verdict": self.verdict,
            "harness": env!("CARGO_PKG_VERSION"),
            "date": self.date,
            "rows": rows.collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_file_and_the_row() {
        let row = |name: &str, by: &str| {
            format!(
                "[[rows]]\nname = \"{name}\"\nsystem = \"raft-kv\"\nbecause = \"\"\nseeds = 1\nexpect.invalid = {{ by = [\"{by}\"] }}\n"
            )
        };
        let refused = |text: &str| read(text, "mine.toml").expect_err("it is refused").message;
        assert!(read(&row("a", "linearizable"), "mine.toml").is_ok());
        assert!(refused("rows = 1").contains("mine.toml"));
        assert!(refused(&row("a", "linearisable")).contains("a: there is no checker `linearisable`"));
        let old = |options| {
            row("a", "linearizable").replace("because", &format!("options = \"{options}\"\nbecause"))
        };
        assert_eq!(read(&old("--nodes 3"), "mine.toml").expect("it is read")[0].run.cluster.nodes, Some(3));
        assert!(refused(&old("--nods 3")).contains("a: there is no option `--nods`"));
        let twice = row("a", "linearizable").repeat(2);
        assert!(refused(&twice).contains("two rows have the name a"));
    }
}
