//! Runs the plans of finds, and reports how often each find recurred.

use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::path::PathBuf;

use checkers::Verdict;
use checkers::plain::one_line;
use serde::Serialize;
use serde_json::{Value as Json, json};
use systems::error::Result;

use super::Find;
use super::signature::Symptoms;
use crate::child::Runner;
use crate::left_out::LeftOut;
use crate::plan::Plan;
use crate::queue;
use crate::report::Many;

/// The version of the JSON output format.
const FORMAT: u32 = 1;

/// The runs of one find on one version.
pub(crate) struct Case {
    find: &'static Find,
    version: String,
    /// The plans that have not run yet.
    plans: Vec<Plan>,
    runs: Vec<Run>,
    /// The reasons why runs could not be planned or ended without a verdict.
    errors: Vec<String>,
}

#[derive(Serialize)]
struct Run {
    seed: u64,
    verdict: Verdict,
    /// Whether the run has the signature of the find.
    reproduced: bool,
    /// The summary of the first finding that determines the verdict, unless the run is valid.
    summary: Option<String>,
    #[serde(rename = "run")]
    directory: PathBuf,
}

impl Run {
    fn of(find: &Find, plan: &Plan, runner: &Runner) -> Result<Self> {
        let ran = runner.run(plan)?;
        let reproduced = ran.verdict == Verdict::Invalid && find.signature.matches(&Symptoms::of(&ran.run)?);
        let summary =
            ran.found.into_iter().find(|found| found.verdict == ran.verdict).map(|found| found.summary);
        Ok(Self {
            seed: plan.seed,
            verdict: ran.verdict,
            reproduced,
            summary,
            directory: ran.run.path().to_owned(),
        })
    }

    fn outcome(&self) -> &'static str {
        match self.verdict {
            Verdict::Invalid if self.reproduced => "reproduced",
            Verdict::Invalid => "another violation",
            Verdict::Unknown => "unknown",
            Verdict::Valid => "valid",
        }
    }
}

impl Case {
    pub(crate) fn new(find: &'static Find, version: &str, plans: Result<Vec<Plan>>) -> Self {
        let errors = plans.as_ref().err().map(|error| error.message.clone()).into_iter().collect();
        Self { find, version: version.to_owned(), plans: plans.unwrap_or_default(), runs: Vec::new(), errors }
    }

    fn label(&self) -> String {
        format!("{} on {}", self.find.name, self.version)
    }

    fn expected(&self) -> &'static str {
        if self.find.is_fixed_in(&self.version) {
            "fixed"
        } else if self.find.affected.contains(&self.version) {
            "affected"
        } else {
            "not listed"
        }
    }

    fn reproduced(&self) -> usize {
        self.runs.iter().filter(|run| run.reproduced).count()
    }

    /// Returns whether the runs agree with the catalogue. A miss on an affected version refutes nothing, because the
    /// bugs depend on timing.
    fn verdict(&self) -> Verdict {
        if self.find.affected.contains(&self.version) {
            return if self.reproduced() > 0 { Verdict::Valid } else { Verdict::Unknown };
        }
        let errors = self.errors.iter().map(|_| Verdict::Unknown);
        self.runs.iter().map(|run| run.verdict).chain(errors).max().unwrap_or(Verdict::Unknown)
    }

    fn result(&self) -> String {
        let noun = if self.runs.len() == 1 { "run" } else { "runs" };
        match (self.reproduced(), self.runs.len()) {
            (_, 0) => "not run".to_owned(),
            (0, runs) => format!("not reproduced in {runs} {noun}"),
            (reproduced, runs) => format!("reproduced in {reproduced} of {runs} {noun}"),
        }
    }

    /// Returns the result, the first reproduction, and each run that was neither valid nor a reproduction.
    fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("  {} ({}): {}", self.label(), self.expected(), self.result())];
        let others = self.runs.iter().filter(|run| !run.reproduced && run.verdict != Verdict::Valid);
        for run in self.runs.iter().find(|run| run.reproduced).into_iter().chain(others) {
            let summary = one_line(run.summary.as_deref().unwrap_or_default());
            lines.push(format!("    seed {}, {}: {summary}", run.seed, run.outcome()));
            lines.push(format!("      {}", run.directory.display()));
        }
        lines.extend(self.errors.iter().map(|error| format!("    error: {}", one_line(error))));
        lines
    }
}

/// What the plans of the cases leave out.
pub(crate) fn left_out(cases: &[Case]) -> LeftOut {
    let mut left_out = LeftOut::default();
    cases.iter().for_each(|case| left_out.add_part(&case.label(), &case.plans));
    left_out
}

/// Runs the plans of all cases, up to `jobs` at the same time.
pub(crate) fn run(cases: &mut [Case], jobs: NonZeroUsize, runner: &Runner) {
    let mut plans = Vec::new();
    for (nth, case) in cases.iter_mut().enumerate() {
        plans.extend(case.plans.drain(..).map(|plan| (nth, case.find, plan)));
    }
    let (count, mut done) = (plans.len(), 0);
    let progress = Many::new("finds", u32::try_from(count).unwrap_or(u32::MAX));
    progress.at(0, &format!("0/{count} runs"));
    let work = |_, (nth, find, plan): (usize, &Find, Plan)| (nth, plan.seed, Run::of(find, &plan, runner));
    queue::work_on(plans, jobs, work, |_, (nth, seed, run)| {
        let case = &mut cases[nth];
        done += 1;
        let outcome = run.as_ref().map_or("error", Run::outcome);
        progress.line(&format!("{done}/{count} {}, seed {seed}: {outcome}", case.label()));
        progress.at(done, &format!("{done}/{count} runs"));
        match run {
            Ok(run) => case.runs.insert(case.runs.partition_point(|other| other.seed < seed), run),
            Err(error) => case.errors.push(format!("seed {seed}: {}", error.message)),
        }
        ControlFlow::Continue(())
    });
    progress.clear();
}

/// Returns the worst verdict of the cases.
pub(crate) fn verdict(cases: &[Case]) -> Verdict {
    cases.iter().map(Case::verdict).max().unwrap_or(Verdict::Unknown)
}

/// Formats the results for the terminal.
pub(crate) fn to_text(cases: &[Case]) -> String {
    let conclusion = match verdict(cases) {
        Verdict::Valid => "VALID    all results agree with the catalogue",
        Verdict::Unknown => {
            "UNKNOWN  a find was not reproduced on an affected version, or a run had no result; try more --runs"
        }
        Verdict::Invalid => "INVALID  a version that is not listed as affected has a violation",
    };
    format!("\n{}\n\n  {conclusion}\n", cases.iter().flat_map(Case::lines).collect::<Vec<_>>().join("\n"))
}

/// Formats the results as one JSON object.
pub(crate) fn to_json(cases: &[Case]) -> Json {
    let case = |case: &Case| {
        json!({
            "name": case.find.name,
            "system": case.find.system,
            "version": case.version,
            "expected": case.expected(),
            "verdict": case.verdict(),
            "reproduced": case.reproduced(),
            "runs": case.runs,
            "errors": case.errors,
        })
    };
    json!({ "format": FORMAT, "verdict": verdict(cases), "finds": cases.iter().map(case).collect::<Vec<_>>() })
}

#[cfg(test)]
mod tests {
    use Verdict::{Invalid, Unknown, Valid};

    use super::*;

    #[test]
    fn only_runs_with_the_signature_count() {
        let find = crate::finds::named("etcd-lost-write").expect("the catalogue contains it");
        let check = |version: &str, runs: &[(Verdict, bool)], verdict, result: &str| {
            let run = |&(verdict, reproduced)| Run {
                seed: 1,
                verdict,
                reproduced,
                summary: None,
                directory: PathBuf::new(),
            };
            let case =
                Case { runs: runs.iter().map(run).collect(), ..Case::new(find, version, Ok(Vec::new())) };
            assert_eq!((case.verdict(), case.result().as_str()), (verdict, result));
        };
        let (affected, fixed) = (&find.affected[0], &find.fixed[0]);
        check(affected, &[(Invalid, true), (Invalid, false)], Valid, "reproduced in 1 of 2 runs");
        check(affected, &[(Valid, false), (Invalid, false)], Unknown, "not reproduced in 2 runs");
        check(fixed, &[(Valid, false)], Valid, "not reproduced in 1 run");
        check(fixed, &[(Unknown, false)], Unknown, "not reproduced in 1 run");
        check(fixed, &[(Invalid, true)], Invalid, "reproduced in 1 of 1 run");
        check(fixed, &[], Unknown, "not run");
    }
}
