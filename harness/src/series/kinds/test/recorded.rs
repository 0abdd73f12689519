//! Tests the judge on stored runs. `harness/tests/judged` has the tests, their runs and the expected text.
//! `UPDATE_DOCS=1` rewrites that text.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs::{self, File};
use std::path::Path;

use evidence::Evidence;
use flate2::read::GzDecoder;

use super::control;
use super::judge::judge;
use super::test_evidence::{CheckedRun, TestEvidence};
use crate::plan::Plan;
use crate::results::evidence::read_evidence;
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::locate::folders;
use crate::results::run_dir::RunDir;
use crate::results::steps::{self, StepRecord};
use crate::series::suite::{Suite, Test};

struct StoredRun {
    plan: Plan,
    evidence: Evidence,
    found: SavedFindings,
    steps: Vec<StepRecord>,
    counters: BTreeMap<String, f64>,
}

impl StoredRun {
    fn read(path: &Path) -> Self {
        let run = RunDir::open(path).expect("a run");
        let (evidence, _) = read_evidence(&run).expect("its evidence");
        Self {
            plan: run.read_plan().expect("its plan"),
            found: read_findings(path).expect("its findings"),
            steps: steps::read(&run).expect("its steps"),
            counters: checkers::counters(&evidence).into_iter().map(|(name, n)| (name, n as f64)).collect(),
            evidence,
        }
    }

    fn checked(&self) -> CheckedRun<'_> {
        let Self { plan, evidence, found, steps, counters } = self;
        CheckedRun { plan, evidence, findings: &found.findings, steps, counters }
    }
}

fn results(test: &Test, evidence: Option<TestEvidence<'_>>) -> String {
    let Some(evidence) = evidence else { return format!("  {}: has left its script\n", test.test) };
    let mut text = String::new();
    for rule in &test.rules {
        let result = judge(rule, &evidence).result;
        writeln!(text, "  {}: {}: {}", test.test, result.state, result.reason).expect("a string");
    }
    text
}

#[test]
fn recorded_runs_get_the_expected_results() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/judged");
    let suite = Suite::find(&directory.join("tests").to_string_lossy()).expect("the tests");
    let test = |name: &str| {
        let mut tests = suite.entries.iter().filter_map(|entry| entry.test());
        tests.find(|test| test.test == name).expect("a test of the folder")
    };

    let unpacked = tempfile::tempdir().expect("a directory");
    let archive = GzDecoder::new(File::open(directory.join("runs.tar.gz")).expect("the archive"));
    tar::Archive::new(archive).unpack(unpacked.path()).expect("its runs");
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let runs: BTreeMap<_, _> =
        folders(unpacked.path().to_owned()).map(|path| (name(&path), StoredRun::read(&path))).collect();

    let mut text = String::new();
    for (name, run) in &runs {
        text += &format!("{name}\n");
        let Some(own) = run.plan.test.as_deref().map(test) else {
            let sharers = &run.plan.sharers;
            let alone: Vec<_> =
                sharers.iter().map(|own| runs[&format!("alone-{}", own.case)].plan.clone()).collect();
            for (sharer, part) in sharers.iter().zip(TestEvidence::parts(run.checked(), &alone)) {
                text += &results(test(&sharer.test), part);
            }
            continue;
        };

        if run.plan.is_control {
            let tally =
                control::judge_run(own, run.checked(), &control::sabotage(own, &run.evidence.history));
            text += &format!("  {:?}, and also caught for {:?}\n", tally.outcome, tally.also_caught);
        } else {
            text += &results(own, Some(TestEvidence::whole(run.checked())));
        }
    }

    let expected = directory.join("expected.txt");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&expected, &text).expect("the expected text");
    }
    assert_eq!(text, fs::read_to_string(expected).expect("the expected text"));
}
