//! Tests `harness nightly` with simulated runs: a night can be interrupted, and split among several machines.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value as Json;

use crate::common::{Scratch, shown};

/// Leases are unsafe if clocks are skewed, so the first entry fails with most seeds.
const MATRIX: &str = r#"
[[entries]]
name = "leases"
simulate = { reads = "lease", scenario = "slow-leader-is-cut-off", nodes = 3, rate = 5 }

[[entries]]
name = "self-test"
simulate = { bug = "ack-before-sync", faults = "kill", nodes = 3, time-limit = 5, rate = 10 }
"#;

fn harness(scratch: &Path, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_harness"))
        .args(args)
        .current_dir(scratch)
        .output()
        .expect("the harness starts")
}

fn night(scratch: &Path, args: &[&str]) -> Output {
    let common = ["nightly", "--night", "2026-12-05", "--runs", "3", "--jobs", "1", "--budget", "1h"];
    harness(scratch, &[&common, args].concat())
}

/// The parts of a night that do not depend on time or place.
fn result(directory: &Path) -> Json {
    let text = fs::read_to_string(directory.join("night.json")).expect("the night has a result");
    let night: Json = serde_json::from_str(&text).expect("it is JSON");
    let entries = night["entries"].as_object().expect("entries by name");
    let counts = entries
        .iter()
        .map(|(name, counts)| (name.clone(), serde_json::json!([counts["runs"], counts["invalid"]])));
    let failures = night["failures"].as_array().expect("a list").iter();
    let failures = failures.map(|group| {
        serde_json::json!([group["signature"], group["entries"], group["seeds"], group["summary"]])
    });
    serde_json::json!([counts.collect::<serde_json::Map<_, _>>(), failures.collect::<Vec<_>>()])
}

#[test]
fn shards_and_interrupted_nights_have_the_result_of_a_whole_night() {
    let scratch = Scratch::new("nightly");
    fs::write(scratch.path().join("nightly.toml"), MATRIX).expect("the directory is ours");
    let whole = night(scratch.path(), &["--results", "whole"]);
    assert_eq!(whole.status.code(), Some(1), "a new violation: {}", shown(&whole));
    let whole = scratch.path().join("whole/nightly/2026-12-05-1of1");
    let expected = result(&whole);
    assert_eq!(expected[0]["leases"][0], 150, "{expected}");
    for file in ["index.html", "junit.xml", "summary.md"] {
        assert!(fs::metadata(whole.join(file)).is_ok_and(|file| file.len() > 300), "{file}");
    }
    let example =
        fs::read_dir(whole.join("examples")).expect("it has examples").next().expect("one at least");
    assert!(example.expect("it can be read").path().join("report.html").exists());

    // An interruption can leave an incomplete last line.
    let log = whole.join("runs.jsonl");
    let lines = fs::read_to_string(&log).expect("the log");
    let half = lines.lines().take(2).map(|line| format!("{line}\n")).collect::<String>();
    fs::write(&log, half + "{\"entry\":\"lea").expect("the log is ours");
    let resumed = night(scratch.path(), &["--results", "whole"]);
    assert_eq!(resumed.status.code(), Some(1), "{}", shown(&resumed));
    assert_eq!(result(&whole), expected);

    let shards = ["1/3", "2/3", "3/3"];
    for shard in shards {
        night(scratch.path(), &["--results", "shards", "--shard", shard]);
    }
    let directories = [3, 1, 2].map(|shard| format!("shards/nightly/2026-12-05-{shard}of3"));
    let directories = directories.iter().map(String::as_str).collect::<Vec<_>>();
    let merged = harness(scratch.path(), &[&["merge", "--results", "merged"], &directories[..]].concat());
    assert_eq!(merged.status.code(), Some(1), "{}", shown(&merged));
    assert_eq!(result(&scratch.path().join("merged/nightly/2026-12-05")), expected);
}

/// A file with one small entry, whose runs are valid.
fn write_entry(scratch: &Path, fault: &str) {
    let text = format!(
        "[[entries]]\nname = 'a'\nsimulate = {{ faults = '{fault}', nodes = 3, time-limit = 5, rate = 10 }}"
    );
    fs::write(scratch.join("nightly.toml"), text).expect("the directory is ours");
}

#[track_caller]
fn assert_ends(output: &Output, status: i32, text: &str) {
    assert!(output.status.code() == Some(status) && shown(output).contains(text), "{}", shown(output));
}

#[test]
fn a_missing_repeated_foreign_or_unfinished_shard_is_never_green() {
    let scratch = Scratch::new("nightly-shards");
    let scratch = scratch.path();
    write_entry(scratch, "kill");
    for shard in ["1/2", "2/2"] {
        assert_ends(&night(scratch, &["--shard", shard]), 0, "no failure");
    }
    let [first, second] = ["results/nightly/2026-12-05-1of2", "results/nightly/2026-12-05-2of2"];
    let merge = |shards: &[&str]| harness(scratch, &[&["merge", "--results", "merged"], shards].concat());
    assert_ends(&merge(&[first, second]), 0, "no failure in 150 runs");
    assert_ends(&merge(&[first]), 255, "shard 2of2 is missing");
    assert!(
        fs::read_to_string(scratch.join("merged/nightly/2026-12-05/junit.xml"))
            .is_ok_and(|xml| xml.contains("<error"))
    );
    assert_ends(&merge(&[first, second, first]), 254, "named twice");

    let file = scratch.join(second).join("night.json");
    let original: Json =
        serde_json::from_str(&fs::read_to_string(&file).expect("it has ended")).expect("it is JSON");
    for (field, value, reason) in [
        ("night", "../../../x", "is not a shard"),
        ("shard", "../../x", "is not a shard"),
        ("night", "2026-12-06", "the night of 2026-12-06"),
        ("shard", "2of3", "one of 3 shards"),
        ("matrix", "0", "other entries"),
    ] {
        let mut foreign = original.clone();
        foreign[field] = value.into();
        fs::write(&file, foreign.to_string()).expect("the file is ours");
        assert_ends(&merge(&[first, second]), 254, reason);
    }
    fs::remove_file(&file).expect("the file is ours");
    assert_ends(&merge(&[first, second]), 255, "no night that has ended");
}

#[test]
fn a_night_with_other_entries_starts_again() {
    let scratch = Scratch::new("nightly-again");
    for fault in ["kill", "pause"] {
        write_entry(scratch.path(), &format!("{fault}:follower"));
        assert_ends(&night(scratch.path(), &[]), 0, &format!("Installed faults: {fault} "));
    }
    assert!(scratch.path().join("results/nightly/replaced/2026-12-05-1of1/summary.md").exists());
}

#[test]
fn an_entry_without_a_run_is_not_green() {
    let scratch = Scratch::new("nightly-no-run");
    let long = "[[entries]]\nname = 'long'\nrun = { time-limit = 600 }";
    let broken = "[[entries]]\nname = 'broken'\nrun = { time-limit = 20 }";
    fs::write(scratch.path().join("nightly.toml"), format!("{long}\n{broken}"))
        .expect("the directory is ours");
    let output = harness(scratch.path(), &["nightly", "--budget", "1m", "--tun", "/nonexistent/tun"]);
    for text in ["INCOMPLETE", "the entry long has tested nothing", "Attempted twice: seed"] {
        assert_ends(&output, 255, text);
    }
}

#[test]
fn a_mistake_in_the_file_ends_the_night_at_once() {
    let scratch = Scratch::new("nightly-mistake");
    let matrix = format!("{MATRIX}\n[[entries]]\nname = 'mine'\nrun = {{ faults = 'kil' }}\n");
    fs::write(scratch.path().join("nightly.toml"), matrix).expect("the directory is ours");
    let refused = night(scratch.path(), &[]);
    assert_eq!(refused.status.code(), Some(254), "{}", shown(&refused));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("entry mine: "), "{}", shown(&refused));
    assert!(!scratch.path().join("results/nightly/2026-12-05-1of1/runs.jsonl").exists());
}
