//! The kill matrix: which planted bugs the harness finds, under which faults, and how soon.
//!
//! Each bug runs under its exposing faults and under all faults. A run finds a bug only if a checker of the broken rule
//! reports a violation. Every plan also runs without the bug, and a violation in such a *control run* is a false alarm.

mod disturbance;
pub(crate) mod real;
pub(crate) mod report;
pub(crate) mod simulated;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checkers::Verdict;
use raft_kv::bugs::Bug;
use raft_kv::hash::Hasher;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::file;

use crate::child::FindingSummary;
use crate::left_out::LeftOut;
use crate::plan::Plan;

/// Where the bugs run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Simulated,
    Real,
}

/// Under which faults a bug runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Faults {
    /// The faults and settings of [`Bug::exposed_by`].
    Exposing,
    /// Random faults, chosen without knowledge of the bug.
    All,
}

/// The results of one mode, as saved in `bugs/simulated.json` or `bugs/real.json` of the results directory.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Matrix {
    /// The SHA-256 of the program and the `--seed` that gave these results.
    pub(crate) origin: (String, u64),
    pub(crate) bugs: BTreeMap<String, Row>,
    /// What the options of the runs request, but no run contains.
    #[serde(default)]
    pub(crate) left_out: LeftOut,
}

pub(crate) type Row = BTreeMap<Faults, Cell>;

/// The runs of one bug under one kind of faults, and the same number of control runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cell {
    pub(crate) runs: u64,
    /// The number of runs that found the bug.
    pub(crate) hits: u64,
    /// The time of the runs with the bug.
    pub(crate) seconds: f64,
    pub(crate) first: Option<Hit>,
    /// The first finding of each checker that does not count, because it is unknown or names another rule.
    pub(crate) other_findings: BTreeMap<String, String>,
    /// The violations in control runs.
    pub(crate) false_alarms: Vec<Hit>,
    /// The number of control runs with an unknown verdict.
    pub(crate) unknown_controls: u64,
}

/// A violation in one of the runs of a cell.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hit {
    pub(crate) checker: String,
    pub(crate) summary: String,
    pub(crate) after_runs: u64,
    pub(crate) after_seconds: f64,
    /// The arguments of `harness` that show the violation.
    pub(crate) command: String,
}

/// The result of one run.
struct Outcome {
    /// The findings that are not valid.
    findings: Vec<FindingSummary>,
    seconds: f64,
    /// The arguments of `harness` that show the run.
    command: String,
}

impl Mode {
    pub(crate) const BOTH: [Self; 2] = [Self::Simulated, Self::Real];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Simulated => "simulated",
            Self::Real => "real",
        }
    }

    fn file(self, results: &Path) -> PathBuf {
        results.join("bugs").join(format!("{}.json", self.name()))
    }
}

impl Faults {
    pub(crate) const BOTH: [Self; 2] = [Self::Exposing, Self::All];

    /// The options of `harness test` or `harness simulate` for the control runs of a bug.
    fn options(self, bug: &Bug, mode: Mode) -> String {
        match (self, mode) {
            (Self::All, Mode::Simulated) => String::new(),
            (Self::All, Mode::Real) => {
                "--faults all --time-limit 20 --rate 60 --snapshot-entries 100".to_owned()
            }
            (Self::Exposing, _) => {
                // Short runs with little load, so that many fit on one machine. A scenario has its own values.
                let is_open = |(option, _): &(&str, _)| {
                    !bug.exposed_by.contains(option) && !bug.exposed_by.contains("--scenario")
                };
                let defaults = [("--time-limit", 10), ("--rate", 100)].into_iter().filter(is_open);
                defaults.fold(bug.exposed_by.to_owned(), |options, (option, value)| {
                    format!("{options} {option} {value}")
                })
            }
        }
    }
}

/// The seed of the first run of a bug. Each bug has its own seeds, so that no control run repeats another.
fn first_seed(bug: &Bug, seed: u64) -> u64 {
    Hasher::default().field(bug.name.as_bytes()).finish() % 1_000_000 * 10_000 + seed
}

fn with_bug(control: &Plan, bug: &Bug) -> Plan {
    let mut plan = control.clone();
    plan.settings.bug = Some(bug.name.to_owned());
    plan.spec.iter_mut().for_each(|spec| spec.cluster.bug = Some(bug.name.to_owned()));
    plan
}

impl Matrix {
    /// Reads the saved results; `None` if there are none.
    pub(crate) fn read(results: &Path, mode: Mode) -> Result<Option<Self>> {
        let path = mode.file(results);
        let damaged = |error| {
            Error::usage(format!("{}: {error}", path.display())).help("delete the file to start again")
        };
        path.exists().then(|| serde_json::from_str(&file::read(&path)?).map_err(damaged)).transpose()
    }

    pub(crate) fn write(&self, results: &Path, mode: Mode) -> Result<()> {
        let (path, text) =
            (mode.file(results), serde_json::to_vec_pretty(self).expect("all keys are strings"));
        let written =
            std::fs::create_dir_all(results.join("bugs")).and_then(|()| file::replace(&path, &text));
        written.map_err(|error| Error::io("write", &path, &error))
    }

    fn cell(&mut self, bug: &Bug, faults: Faults) -> &mut Cell {
        self.bugs.entry(bug.name.to_owned()).or_default().entry(faults).or_default()
    }
}

impl Cell {
    /// Adds a run with the bug and its control run.
    fn add(&mut self, bug: &Bug, run: &Outcome, control: &Outcome) {
        self.runs += 1;
        self.seconds += run.seconds;
        let is_violation = |finding: &&FindingSummary| finding.verdict == Verdict::Invalid;
        match control.findings.iter().find(is_violation) {
            // If the correct system fails too, the run proves nothing about the bug.
            Some(alarm) => return self.false_alarms.push(self.hit(alarm, control)),
            None => self.unknown_controls += u64::from(!control.findings.is_empty()),
        }
        self.judge(bug, run);
    }

    fn judge(&mut self, bug: &Bug, run: &Outcome) {
        let counts = |finding: &&FindingSummary| {
            finding.verdict == Verdict::Invalid && bug.breaks.contains(&&*finding.checker)
        };
        if let Some(finding) = run.findings.iter().find(counts) {
            self.hits += 1;
            self.first = self.first.take().or_else(|| Some(self.hit(finding, run)));
        } else {
            for FindingSummary { checker, verdict, summary } in &run.findings {
                self.other_findings
                    .entry(format!("{checker} ({verdict})"))
                    .or_insert_with(|| summary.clone());
            }
        }
    }

    fn hit(&self, finding: &FindingSummary, run: &Outcome) -> Hit {
        let FindingSummary { checker, summary, .. } = finding.clone();
        Hit {
            checker,
            summary,
            after_runs: self.runs,
            after_seconds: self.seconds,
            command: run.command.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(run: &[&str], control: &[&str]) -> Cell {
        let finding = |checker: &&str| FindingSummary {
            checker: (*checker).to_owned(),
            verdict: Verdict::Invalid,
            summary: String::new(),
        };
        let outcome = |checkers: &[&str]| Outcome {
            findings: checkers.iter().map(finding).collect(),
            seconds: 1.0,
            command: String::new(),
        };
        let mut cell = Cell::default();
        cell.add(raft_kv::bugs::find("forget-vote").expect("it exists"), &outcome(run), &outcome(control));
        cell
    }

    #[test]
    fn only_a_checker_of_the_broken_rule_finds_a_bug() {
        assert_eq!(cell(&["crashes", "durable-votes"], &[]).hits, 1);
        assert_eq!(cell(&["crashes"], &[]).hits, 0);
    }

    #[test]
    fn a_violation_in_the_control_run_is_a_false_alarm_and_no_hit() {
        let cell = cell(&["durable-votes"], &["durable-votes"]);
        assert_eq!((cell.hits, cell.false_alarms.len()), (0, 1));
    }

    #[test]
    fn every_bug_names_existing_checkers() {
        for name in raft_kv::bugs::BUGS.iter().flat_map(|bug| bug.breaks) {
            assert!(checkers::CHECKERS.iter().any(|checker| checker.name() == *name), "{name}");
        }
    }
}
