//! What earlier builds have stored opens whole. `tests/corpora/record` has frozen one corpus for each set of
//! formats.
//!
//! If one of these tests fails, users' files would no longer open: restore the old name, or migrate it where
//! the file is read (`src/formats.rs`). No corpus is ever recorded again.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use nemesis::faults::Needs;
use serde_json::{Value as Json, json};
use test_runner::require;

use crate::support::{Checkout, assert_contains, repository, run_command};
use harness::plan::plan_file;

/// The corpora, by the format of their journals.
const JOURNAL_5: &str = "76f5c101";
const JOURNAL_6: &str = "45f5f576";
const JOURNAL_7: &str = "97dedfba";
const JOURNAL_8: &str = "b39ccc11";
const CORPORA: [&str; 4] = [JOURNAL_5, JOURNAL_6, JOURNAL_7, JOURNAL_8];
/// This corpus has journal 8 too, and only what the other one lacks. `parts/promises.sh` describes its
/// checkouts.
const PROMISES: &str = "30f730ef";
const SHARDS: &str = "results/nightly/2027-01-02-1of2 results/nightly/2027-01-02-2of2";
/// A night in which nothing fails.
const QUIET: &str =
    "system = './mykv.toml', faults = 'none', mode = 'stepped', nodes = 3, rate = 10, time-limit = 2";
/// Without a budget, a night performs only the required replays of the closed failures.
const NIGHT: &str = "nightly --night 2027-01-03 --jobs 1 --budget 0 --allow-programs";

fn unpack(revision: &str) -> Checkout {
    let checkout = Checkout::new();
    let archive = repository().join(format!("harness/tests/corpora/{revision}.tar.gz"));
    run_command(0, checkout.program("tar", "--extract --no-same-owner --file").arg(archive));
    checkout
}

/// Requires that `now` has every field of `stored`, and with `compares_values` also the same values. A field
/// with a default would otherwise vanish unnoticed when it is renamed.
#[track_caller]
fn require_fields(stored: &Json, now: &Json, compares_values: bool, place: &str) {
    match (stored, now) {
        (Json::Object(fields), _) => {
            for (name, field) in fields.iter().filter(|(_, field)| !field.is_null()) {
                let place = format!("{place}/{name}");
                let kept = now.get(name).unwrap_or_else(|| panic!("{place} is lost"));
                require_fields(field, kept, compares_values, &place);
            }
        }
        (Json::Array(items), Json::Array(kept)) => {
            assert!(!compares_values || items.len() == kept.len(), "{place}");
            for (item, kept) in items.iter().zip(kept) {
                require_fields(item, kept, compares_values, place);
            }
        }
        _ => assert!(!compares_values || stored == now, "{place} was {stored}, and is now {now}"),
    }
}

/// The state of each failure in a report, by its name.
fn states(summary: &Json) -> BTreeMap<String, Json> {
    let failures = summary["failures"].as_array().expect("a list").iter();
    failures
        .map(|failure| (failure["name"].as_str().expect("a name").to_owned(), failure["state"].clone()))
        .collect()
}

fn name_in_state(summary: &Json, state: &str) -> String {
    states(summary).into_iter().find(|(_, found)| found == state).expect(state).0
}

/// The content of all files below a directory.
fn contents(directory: &Path) -> BTreeMap<std::path::PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(directory).expect("a directory").flatten().map(|entry| entry.path()) {
        if path.is_dir() && !path.is_symlink() {
            all.extend(contents(&path));
        } else {
            all.insert(path.clone(), fs::read(&path).unwrap_or_default());
        }
    }
    all
}

#[apply(case)]
#[each(CORPORA)]
fn runs_and_histories_keep_their_verdicts_and_names(revision: &str) {
    let checkout = unpack(revision);
    for file in checkout.find(".", "plan.json") {
        let plan = plan_file::read(&checkout.path(&file)).expect("it can still run");
        require_fields(&checkout.read_json(&file), &json!(plan), true, &file);
    }

    let saved = contents(&checkout.path("results/saved"));
    let findings = checkout.read_json("failure/findings.json");
    for record in ["failure", "bug.jsonl", "results/saved/lost-write"] {
        assert_contains(&checkout.run(1, &format!("check {record}")), &["write was lost"]);
        assert_contains(
            &checkout.run(1, &format!("explain {record}")),
            &["was cut off from the other nodes"],
        );
        checkout.run(0, &format!("report {record}"));
    }
    // The wording may change, and so may what valid findings count.
    let invalid = |file: &Json| -> Json {
        let findings = file["findings"].as_array().expect("a list").iter();
        findings.filter(|finding| finding["verdict"] == "invalid").cloned().collect()
    };
    require_fields(
        &invalid(&findings),
        &invalid(&checkout.read_json("failure/findings.json")),
        false,
        "findings",
    );
    checkout.remove("results/saved/lost-write/report.html");
    assert!(contents(&checkout.path("results/saved")) == saved, "a committed file was changed");

    let name = match revision {
        JOURNAL_5 => "lost-write-c93409",
        JOURNAL_6 => "lost-write-62c448",
        JOURNAL_7 => "lost-write-ec6911",
        _ => "lost-write-08a3c8",
    };
    assert_contains(&checkout.run(0, "close bug.jsonl fixed"), &[&format!("closed-{name}.toml")]);
}

#[apply(case)]
#[each([JOURNAL_5, JOURNAL_6])]
fn a_history_that_has_its_description_replays_from_the_file_alone(revision: &str) {
    require(Needs::Steps);
    let alone = Checkout::new();
    alone.write("bug.jsonl", &unpack(revision).read("bug.jsonl"));
    alone.run(1, "replay bug.jsonl --binary /proc/self/exe --allow-programs --jobs 1");
}

#[apply(case)]
#[each(CORPORA)]
fn each_series_gives_its_report_again(revision: &str) {
    let checkout = unpack(revision);
    let mut series = vec![(SHARDS.to_owned(), "results/nightly/2027-01-02".to_owned())];
    for journal in checkout.find("results", "journal.jsonl").iter().filter(|path| !path.contains("nightly")) {
        let directory = journal.trim_end_matches("/journal.jsonl");
        series.push((directory.to_owned(), directory.to_owned()));
    }

    let examples = checkout.find("results/nightly/2027-01-02", "failure.toml");
    let read = |file: &String| toml::from_str::<Json>(&checkout.read(file)).expect(file);
    let stored_examples: Vec<_> = examples.iter().map(read).collect();

    for (shards, directory) in series {
        let stored = checkout.read_json(&format!("{directory}/summary.json"));
        let status = stored["status"].as_i64().expect("a number") as i32;
        let now = checkout.json(status, &format!("report {shards}"));
        assert_eq!(states(&now), states(&stored));
        // Of several failed tests, the older build has chosen another one as the example.
        if revision != JOURNAL_5 || shards == SHARDS {
            for field in ["failures", "acceptances", "regressions"] {
                require_fields(&stored[field], &now[field], true, field);
            }
        }
        for (stored, now) in
            stored["cases"].as_array().expect("a list").iter().zip(now["cases"].as_array().expect("a list"))
        {
            for field in ["runs", "covered", "checkers", "left_out", "failures", "allowed"] {
                require_fields(&stored[field], &now[field], true, field);
            }
        }
    }

    // The report has written these files again, and only they have the logs.
    for (file, stored) in examples.iter().zip(&stored_examples) {
        require_fields(stored, &read(file), true, file);
    }
}

#[apply(case)]
#[each(CORPORA)]
fn the_next_night_knows_what_is_open_accepted_and_closed(revision: &str) {
    require(Needs::Steps);
    let checkout = unpack(revision);
    let last = checkout.read_json("results/nightly/2027-01-02/summary.json");
    // Only the history and the committed files reach the next job.
    for report in checkout.find("results/nightly", "summary.json") {
        fs::remove_dir_all(checkout.path(&report).with_file_name("")).expect("our own files");
    }
    checkout.write_suite(QUIET);

    let tonight = checkout.json(1, NIGHT);
    assert_eq!(states(&tonight).get(&name_in_state(&last, "open")), Some(&json!("open")));
    assert_eq!(name_in_state(&tonight, "accepted"), name_in_state(&last, "accepted"));
    assert_eq!((&tonight["overlooked"], &tonight["errors"]), (&json!([]), &json!([])));
}

#[apply(case)]
#[each(CORPORA)]
fn closing_the_shrunk_file_of_one_failure_leaves_another_with_its_symptom_open(revision: &str) {
    let checkout = unpack(revision);
    let report = format!("report {SHARDS}");
    let open = name_in_state(&checkout.json(1, &report), "open");

    // The result of `shrink` for a single run has no name from a report.
    let first = checkout.read_json("results/nightly/2027-01-01/summary.json");
    let mut failures = first["failures"].as_array().expect("a list").iter();
    let other = failures.find(|failure| failure["system"] == "mykv").expect("it was closed later");
    let name = other["name"].as_str().expect("a name");
    let path = format!("results/nightly/2027-01-01/examples/{name}/failure.toml");
    checkout.write("shrunk/failure.toml", &checkout.edited(&path, &format!("failure = \"{name}\"\n"), ""));
    checkout.remove(&format!("results/saved/closed-{name}.toml"));

    assert_contains(&checkout.run(0, "close shrunk fixed"), &[&format!("closed-{name}.toml")]);
    assert_ne!(name, open);
}

#[apply(case)]
fn a_folder_of_tests_still_runs_and_its_failures_keep_their_names() {
    require(Needs::Steps);
    let checkout = unpack(JOURNAL_7);
    let listed = checkout.run(0, "suite ./my-tests --system ./mykv.toml --list");
    assert_contains(&listed, &["only-copy", "lonely-write/leader+returns", "lonely-write/follower+restarts"]);

    let stored = checkout.read_json("own-tests/results/nightly/2027-01-01-1of1/summary.json");
    let mut night =
        checkout.command("nightly --night 2027-01-02 --jobs 1 --shrink-budget 0 --allow-programs");
    run_command(1, night.current_dir(checkout.path("own-tests")));
    let tonight = states(&checkout.read_json("own-tests/results/nightly/2027-01-02-1of1/summary.json"));
    assert!(!states(&stored).is_empty());
    for name in states(&stored).keys() {
        assert_eq!(tonight.get(name), Some(&json!("open")), "{name}");
    }
}

#[apply(case)]
#[each(["controls", "sharing", "variants", "untested"])]
fn promises_controls_and_their_failures_are_reported_again(project: &str) {
    let checkout = unpack(PROMISES);
    for file in checkout.find(project, "plan.json") {
        let plan = plan_file::read(&checkout.path(&file)).expect("it can still run");
        require_fields(&checkout.read_json(&file), &json!(plan), true, &file);
    }

    let summaries = checkout.find(project, "summary.json");
    assert!(!summaries.is_empty());
    for file in summaries {
        let stored = checkout.read_json(&file);
        let directory = Path::new(&file).with_file_name("");
        let mut report = checkout.command("report --json");
        report.arg(directory.strip_prefix(project).expect("its project")).current_dir(checkout.path(project));
        let output = report.output().expect("the harness starts");
        let now: Json = serde_json::from_slice(&output.stdout).expect(&file);

        for field in ["status", "failures", "acceptances", "promises"] {
            require_fields(&stored[field], &now[field], true, &format!("{file}: {field}"));
        }
    }
}

#[apply(case)]
fn the_next_night_still_accepts_an_untested_promise() {
    require(Needs::Steps);
    let checkout = unpack(PROMISES);
    let mut night = checkout.command("nightly nightly.toml one-vote calm --night 2027-01-03 --jobs 1");
    assert_contains(&run_command(0, night.current_dir(checkout.path("untested"))), &["KNOWN"]);
}

#[apply(case)]
fn the_file_of_init_runs_after_the_steps_in_the_changelog() {
    const LIST: &str = "nightly init/nightly.toml --list";
    unpack(JOURNAL_6).run(0, LIST);
    unpack(JOURNAL_7).run(0, LIST);

    let checkout = unpack(JOURNAL_5);
    assert_contains(&checkout.run(254, LIST), &["`if-supported`", "\"Upgrading\"", "CHANGELOG.md"]);
    let changelog = fs::read_to_string(repository().join("CHANGELOG.md")).expect("a committed file");
    assert_contains(changelog.split_once("# Upgrading").expect("it has that section").1, &["`if-supported`"]);
    checkout.edit("init/nightly.toml", "if-supported = true", "");
    checkout.run(0, LIST);
}

#[apply(case)]
fn a_record_is_judged_even_if_this_version_cannot_run_its_plan() {
    let checkout = unpack(JOURNAL_6);
    let files = ["failure/plan.json", "bug.jsonl"].map(|file| (file, checkout.read(file)));
    for (known, renamed) in
        [("partition @old", "split @old"), ("\"boot_limit_s\"", "\"start_s\""), ("\"rate\"", "\"hertz\"")]
    {
        for (file, text) in &files {
            assert!(text.contains(known), "{file}: {known}");
            checkout.write(file, &text.replace(known, renamed));
        }
        for record in ["failure", "bug.jsonl"] {
            let text = checkout.run(1, &format!("check {record} --verbose"));
            assert!(text.contains("election-safety ✓") && !text.contains("without a plan"), "{text}");
            checkout.run(1, &format!("explain {record}"));
            assert_contains(&checkout.run(254, &format!("replay {record}")), &["cannot run the plan again"]);
        }
    }
}

#[apply(case)]
fn a_file_of_a_newer_version_is_refused_and_nothing_changes() {
    let checkout = unpack(JOURNAL_6);
    let open = name_in_state(&checkout.read_json("results/nightly/2027-01-02/summary.json"), "open");
    let example = format!("results/nightly/2027-01-02/examples/{open}");
    let first_in = |directory: &str, prefix: &str| {
        let mut paths = contents(&checkout.path(directory)).into_keys();
        let found = paths
            .find(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix)));
        found.expect(prefix).display().to_string()
    };
    let [explain, close, report] =
        [format!("explain {open}"), format!("close {open} fixed"), format!("report {SHARDS}")];
    let repeat = "nightly --night 2027-01-02 --shard 1/2 --budget 0 --allow-programs";
    checkout.write_suite(QUIET);

    for (file, present, newer, command) in [
        ("bug.jsonl", r#"{"format":2"#, r#"{"format":99"#, "check bug.jsonl"),
        ("bug.jsonl", r#"{"format":4"#, r#"{"format":99"#, "check bug.jsonl"),
        ("failure/findings.json", r#""format": 2"#, r#""format": 99"#, "check failure"),
        ("failure/steps.jsonl", "{", r#"{"format":99,"#, "check failure"),
        (&format!("{example}/symptom.json"), "{", r#"{"format":99,"#, &explain),
        (&format!("{example}/failure.toml"), "format = 1", "format = 99", &close),
        ("results/nightly/2027-01-02/summary.json", r#""format":"#, r#""format":9"#, &close),
        ("results/nightly/2027-01-02-1of2/journal.jsonl", r#""format":6"#, r#""format":99"#, &report),
        ("results/nightly/2027-01-02-1of2/journal.jsonl", r#""format":6"#, r#""format":99"#, repeat),
        ("results/nightly/history/2027-01-01.json", "{", r#"{"format":99,"#, NIGHT),
        (&first_in("results/nightly/history/failures", ""), "format = 1", "format = 99", NIGHT),
        (&first_in("results/saved", "accepted"), "[[accept]]", "[[accept]]\nnew = 1\nformat = 99", NIGHT),
        (&first_in("results/saved", "closed"), "[regression]", "[regression]\nformat = 99", NIGHT),
        ("results/saved/lost-write/plan.json", r#""format": 4"#, r#""format": 99"#, NIGHT),
    ] {
        let original = checkout.read(file);
        checkout.write(file, &original.replacen(present, newer, 1));
        let stored = || ["results", "failure"].map(|directory| contents(&checkout.path(directory)));
        let before = stored();
        assert_contains(&checkout.run(254, command), &["a newer version of harness"]);
        assert!(stored() == before, "`{command}` has changed a file, although {file} is newer");
        checkout.write(file, &original);
    }
}
