//! Tests the commands that show many runs: the index of a results directory and `clean`. Also tests that the text of a
//! run never becomes markup.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::common::{Scratch, decompress_history, shown};

fn harness(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_harness")).args(args).output().expect("the harness starts")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

/// Copies a saved failure to `results` as a run with this date.
fn add_run(results: &Path, saved: &str, date: &str) -> PathBuf {
    let from = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/records").join(saved);
    let run = results.join("raft-kv-register").join(format!("{date}-1"));
    fs::create_dir_all(run.join("nodes")).expect("a new directory");
    for file in ["plan.json", "history.jsonl.gz", "findings.json"] {
        fs::copy(from.join(file), run.join(file)).expect("a saved failure has these files");
    }
    run
}

#[apply(case)]
fn the_index_lists_the_newest_runs_first() {
    let scratch = Scratch::new("index");
    add_run(scratch.path(), "forget-vote", "20261201T080000");
    add_run(scratch.path(), "stale-read-of-a-cut-off-leader", "20261202T080000");
    let written = harness(&["report", text(scratch.path())]);
    assert!(written.status.success(), "{}", shown(&written));
    let page = fs::read_to_string(scratch.path().join("index.html")).expect("it was written");
    let newest = page.find("2026-12-02 08:00").expect("the newest run is listed");
    let oldest = page.find("2026-12-01 08:00").expect("the oldest run is listed");
    assert!(newest < oldest);
    assert!(page.contains("stale read") && page.contains("vote lost at a restart"), "{page}");
}

#[apply(case)]
fn clean_keeps_the_newest_runs_and_those_without_a_verdict() {
    let scratch = Scratch::new("clean");
    let old = add_run(scratch.path(), "forget-vote", "20261201T080000");
    let new = add_run(scratch.path(), "forget-vote", "20261203T080000");
    let not_judged = add_run(scratch.path(), "forget-vote", "20261202T080000");
    fs::remove_file(not_judged.join("findings.json")).expect("it was copied");
    let clean = |options: &[&str]| {
        let cleaned =
            harness(&[&["clean", "--keep", "1", "--results", text(scratch.path())], options].concat());
        assert!(cleaned.status.success(), "{}", shown(&cleaned));
        String::from_utf8_lossy(&cleaned.stdout).into_owned()
    };
    assert!(clean(&["--dry-run"]).contains("1 run would be deleted"));
    assert!(old.exists());
    assert!(clean(&[]).contains("1 run deleted"));
    assert_eq!([&old, &new, &not_judged].map(|run| run.exists()), [false, true, true]);
}

/// Keys and log lines come from the tested system. They must appear as text in the report, the picture and the terminal.
#[apply(case)]
fn hostile_text_is_never_markup() {
    let scratch = Scratch::new("markup");
    let run = add_run(scratch.path(), "stale-read-of-a-cut-off-leader", "20261201T080000");
    decompress_history(&run);
    let key = format!("<script>alert('1')</script>\"&\u{202e}\n\u{1b}[31m{}", "x".repeat(1 << 15));
    let key = serde_json::to_string(&key).expect("a string is JSON");
    let history = fs::read_to_string(run.join("history.jsonl")).expect("it was copied");
    fs::write(run.join("history.jsonl"), history.replace("\"r10\"", &key)).expect("the copy is ours");
    fs::create_dir_all(run.join("nodes/n3")).expect("the copy is ours");
    fs::write(run.join("nodes/n3/stderr.log"), "</script><img src=x onerror=alert(2)>\n")
        .expect("the copy is ours");

    for command in ["report", "explain", "check"] {
        let output = harness(&[command, text(&run)]);
        let printed =
            String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(!printed.contains(['\u{202e}', '\u{1b}']), "{command} prints control characters");
    }
    let report = fs::read_to_string(run.join("report.html")).expect("it was written");
    let picture = fs::read_to_string(run.join("counterexample.svg")).expect("it was written");
    assert!(report.len() <= 1_000_000, "{} bytes", report.len());
    assert!(!report.contains(&"x".repeat(1 << 14)), "the key is shortened");
    assert_eq!(report.matches("<script").count(), 2, "only the data and the script of the page");
    for page in [&report, &picture] {
        assert!(page.contains("alert("), "the key is shown as text");
        assert!(
            !page.contains("<script>alert") && !page.contains("<img src=x") && !page.contains('\u{202e}')
        );
    }
}
