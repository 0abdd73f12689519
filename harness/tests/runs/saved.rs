//! Judges the failed runs that earlier builds have saved. This build must find the same violations.

use std::path::{Path, PathBuf};

use checkers::explain::explain;
use harness::report::files::judge_run;
use harness::reproduce::saved;
use harness::results::evidence::read_evidence;
use harness::results::findings::{SavedFindings, read_findings};
use harness::results::run_dir::RunDir;

use crate::common::{Scratch, copy};

fn records() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/records")
}

#[apply(case)]
fn saved_failures_have_the_same_findings_as_when_they_were_saved() {
    let places = saved::all(&records()).expect("the saved failures can be read");
    assert!(!places.is_empty(), "without saved failures, this test checks nothing");
    // Judging writes files into the directory of a run.
    let scratch = Scratch::new("saved");
    for place in &places {
        let name = place.file_name().expect("a directory has a name");
        let copied = scratch.path().join(name);
        copy(place, &copied);
        let original = read_findings(place).expect("findings are saved with the failure");
        let judgement =
            judge_run(&RunDir::open(&copied).expect("it has a history")).expect("it can be judged");
        let current = SavedFindings::from(judgement.findings);
        assert_eq!(current.verdict, original.verdict, "{}", place.display());
        assert_eq!(current.anomalies(), original.anomalies(), "{}", place.display());
    }
}

/// The explanation must contain the active faults, the leaders, the values that were read, and the violated rule.
#[apply(case)]
fn a_saved_stale_read_is_explained() {
    let place = records().join("stale-read-of-a-cut-off-leader");
    let found = read_findings(&place).expect("findings are saved with the failure");
    let run = RunDir::open(&place).expect("it has a history");
    let (evidence, _) = read_evidence(&run).expect("it can be read");
    let text = explain(checkers::CHECKERS, &evidence, &found.findings, 0);
    for expected in [
        "Symptom: stale read (failed check: linearizable)",
        "the others elected ",
        "which had been overwritten before the read began",
        "Evidence (linearizable",
        "State of the cluster when the violation was complete",
        "was in force since",
        "although it had been replaced",
        "What happened",
        "Events around the violation, ",
        "Leaders\n  term ",
        "Violated rule\n  linearizable: ",
        "it still considered itself leader of term",
    ] {
        assert!(text.contains(expected), "`{expected}` is missing from\n{text}");
    }
    let lines = text.lines().collect::<Vec<_>>();
    let marked = lines.iter().filter(|line| line.contains("◀")).collect::<Vec<_>>();
    assert!(marked.len() >= 2, "the events that prove the violation are marked:\n{text}");
}
