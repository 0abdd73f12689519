//! Formats the outcome of a run as one JSON object. All commands that judge a run use the same format.

use checkers::{Finding, Verdict};
use serde_json::{Value as Json, json};

use crate::plan::Plan;
use crate::results::judgement::Judgement;
use crate::results::symptom::symptoms;

/// The version of the format of the JSON object.
const FORMAT: u32 = 2;

/// The run of a judgement, for the JSON object.
pub(crate) struct JudgedRun<'a> {
    /// The path of the run directory or the history, as the user would type it.
    pub path: &'a str,
    /// The plan of the run.
    pub plan: &'a Plan,
}

/// The object that `--json` prints. The fields of the run are null for a history without a plan.
pub(crate) fn object(judgement: &Judgement, run: Option<&JudgedRun<'_>>) -> Json {
    let finding = |finding: &Finding| {
        let violation = if finding.verdict() == Verdict::Invalid { finding.violations.first() } else { None };
        let (kind, title) = violation.map(|violation| (violation.kind, &violation.title)).unzip();
        json!({ "checker": finding.checker, "verdict": finding.verdict(), "kind": kind, "title": title, "summary": finding.summary })
    };

    let file = |name: &str, exists: bool| if exists { Some(format!("{}/{name}", run?.path)) } else { None };
    json!({
        "format": FORMAT,
        "verdict": judgement.verdict,
        "judged_as": judgement.judged_as.as_ref().map(|(judged_as, _)| judged_as),
        "levels": judgement.levels.as_ref().map(ToString::to_string),
        "reported": judgement.reported,
        "title": judgement.diagnosis().map(|diagnosis| &diagnosis.title),
        "failures": judgement.failures,
        "story": judgement.narrative.iter().map(|line| line.to_string().trim_start().to_owned()).collect::<Vec<_>>(),
        "run": run.map(|run| run.path),
        "seed": run.map(|run| run.plan.seed),
        "system": run.map(|run| &run.plan.system),
        "version": run.and_then(|run| run.plan.program.as_ref()).map(|program| &program.version).filter(|version| !version.is_empty()),
        "harness": run.map(|run| &run.plan.harness),
        "report": file("report.html", judgement.has_report),
        "picture": file("counterexample.svg", judgement.picture.is_some() && !judgement.lacks_logs),
        "operations": judgement.summary.operations,
        "leader_changes": judgement.summary.leader_changes,
        "terms": judgement.summary.terms,
        "faults": judgement.summary.faults,
        "left_out": run.map(|run| &run.plan.left_out),
        "counters": judgement.counters,
        "not_checked": checkers::finding::not_checked(&judgement.findings),
        "exceptions": checkers::finding::exceptions(&judgement.findings),
        "symptoms": symptoms(&judgement.findings).into_iter().map(|(symptom, _)| symptom).collect::<Vec<_>>(),
        "findings": judgement.findings.iter().map(finding).collect::<Vec<_>>(),
    })
}
