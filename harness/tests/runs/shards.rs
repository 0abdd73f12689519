//! A series that is divided into shards, interrupted, resumed and merged has the result of an undivided one.

use nemesis::faults::Needs;
use nix::sys::signal::Signal;
use serde_json::{Value as Json, json};
use test_runner::require;

use super::series::{FAILING, NIGHT, PASSING};
use crate::support::{Checkout, assert_contains, column, copy, finish, repository, send, wait_for};

/// Interrupts one of two shards, continues it, and merges both. Each of the `cases` must have got its four
/// seeds once.
fn interrupt_resume_shard_and_merge(checkout: &Checkout, command: &str, cases: usize) -> Json {
    let shard = |number| format!("{command} --runs 4 --jobs 1 --shard {number}/2");
    let first = checkout.start(&shard(1));
    wait_for("a finished run", || !checkout.finished_runs().is_empty());
    send(Signal::SIGINT, &first);
    assert_contains(&finish(255, first), &["interrupted; so far no failure"]);
    let done = checkout.finished_runs();
    assert_contains(&checkout.run(0, &shard(2)), &["  VALID"]);
    let journals = checkout.find("results", "journal.jsonl");
    let shards: Vec<_> = journals.iter().map(|path| path.trim_end_matches("/journal.jsonl")).collect();
    let merge = format!("report {} --results merged", shards.join(" "));
    assert_contains(&checkout.run(255, &merge), &["shard 1of2 has not ended"]);

    // A killed process can leave an incomplete last line.
    checkout.write(&journals[0], &(checkout.read(&journals[0]) + "{\"run\":{\"ca"));
    assert_contains(&checkout.run(0, &shard(1)), &["continuing after"]);
    assert!(checkout.finished_runs().starts_with(&done), "finished runs are not repeated");
    let summary = checkout.json(0, &merge);
    assert_eq!(column(&summary["cases"], "runs"), vec![4; cases]);
    let mut runs = checkout
        .finished_runs()
        .iter()
        .map(|run| (run["case"].as_u64(), run["seed"].as_u64()))
        .collect::<Vec<_>>();
    runs.sort_unstable();
    assert!(runs.windows(2).all(|pair| pair[0] != pair[1]), "{runs:?}");
    let merged = format!(
        "merged/{}/{}",
        summary["suite"].as_str().expect("a name"),
        summary["label"].as_str().expect("a name")
    );
    for file in ["index.html", "junit.xml", "summary.md"] {
        assert!(checkout.read(&format!("{merged}/{file}")).contains("runs by checker"), "{file}");
    }
    summary
}

#[apply(case)]
fn a_night_is_interrupted_resumed_sharded_and_merged() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_suite(PASSING);
    checkout.append("nightly.toml", &format!("[[entries]]\nname = 'b'\nrun = {{ {PASSING} }}"));
    interrupt_resume_shard_and_merge(&checkout, "nightly --night 2026-12-05", 2);
    assert!(checkout.path("merged/nightly/history/2026-12-05.json").exists());
}

#[apply(case)]
fn a_comparison_is_interrupted_resumed_sharded_and_merged_and_its_runs_are_cleaned() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let summary = interrupt_resume_shard_and_merge(
        &checkout,
        "compare --a pre-vote=off --b pre-vote=on --mode stepped --faults none --nodes 1 --time-limit 2 --workload set --rate 10",
        2,
    );
    let rise = summary["comparisons"]["compare"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|row| row["counter"] == "term_rise");
    assert_eq!(rise.map(|row| (&row["pairs"], &row["differs"])), Some((&json!(4), &json!(false))));
    let merged = format!("merged/compare/{}", summary["label"].as_str().expect("a name"));
    let plan = |side: usize| {
        let run = summary["cases"][side]["samples"]["3"]["run"].as_str().expect("a path");
        let mut plan = checkout.read_json(&format!("{run}/plan.json"));
        // The limits of the checkers depend on PreVote.
        plan["expectations"].take();
        assert_eq!(plan["case"].take(), summary["cases"][side]["name"]);
        format!("{plan:#}")
    };
    assert_eq!(
        plan(0)
            .replace("\"pre_vote\": false", "\"pre_vote\": true")
            .replace("\"pre-vote\": \"off\"", "\"pre-vote\": \"on\""),
        plan(1)
    );
    assert!(checkout.read(&format!("{merged}/index.html")).contains("pre-vote=off: a typical run"));
    assert_contains(&checkout.run(0, "clean --keep 1"), &["8 runs deleted", "/calibration/"]);
}

#[apply(case)]
fn shards_have_the_result_of_the_whole_night_and_the_next_night_knows_its_failures() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_suite(FAILING);
    checkout.append("nightly.toml", "expect = 'valid'");
    let result = |summary: Json| {
        let failures = summary["failures"].as_array().expect("a list").iter();
        (
            column(&summary["cases"], "invalid"),
            failures
                .map(|failure| json!([failure["violations"][0]["symptom"], failure["hits"]]))
                .collect::<Vec<_>>(),
        )
    };
    let whole = result(checkout.json(1, &format!("{NIGHT} --results whole")));
    for shard in 1..=3 {
        checkout.run(1, &format!("{NIGHT} --shard {shard}/3"));
    }
    let shards = [3, 1, 2].map(|shard| format!("results/nightly/2026-12-05-{shard}of3")).join(" ");
    assert_eq!(result(checkout.json(1, &format!("report {shards}"))), whole);
    let page = &checkout.find("results/nightly/2026-12-05/examples", "report.html")[0];
    let example = page.trim_end_matches("/report.html");
    assert_contains(&checkout.run(1, &format!("replay {example} --jobs 1")), &["has recurred"]);
    assert_contains(
        &checkout.run(1, "nightly --night 2026-12-06 --runs 1 --shrink-budget 0"),
        &["open since 2026-12-05"],
    );
    // Neither a night without any run nor the repetition of a date forgets it.
    assert_contains(&checkout.run(1, "nightly --night 2026-12-06 --budget 0"), &["no time left"]);
}

#[apply(case)]
fn a_shard_that_was_killed_before_its_end_is_continued_and_merged() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_suite(PASSING);
    for shard in 1..=2 {
        checkout.run(0, &format!("{NIGHT} --shard {shard}/2"));
    }
    let [first, second] = ["results/nightly/2026-12-05-1of2", "results/nightly/2026-12-05-2of2"];
    let file = format!("{second}/journal.jsonl");
    checkout.write(&file, without_end(&checkout.read(&file)));
    assert_contains(&checkout.run(0, &format!("{NIGHT} --shard 2/2")), &["continuing after"]);
    assert_contains(&checkout.run(0, &format!("report {first} {second}")), &["no failure in 3 runs"]);
}

fn without_end(journal: &str) -> &str {
    &journal[..journal.find("{\"end\"").expect("it has ended")]
}

#[apply(case)]
fn a_missing_repeated_foreign_or_killed_shard_is_never_green() {
    let checkout = Checkout::new();
    let [first, second] = ["results/nightly/2026-12-31-1of2", "results/nightly/2026-12-31-2of2"];
    // Each shard is a copy of a recorded night with five runs.
    for (number, shard) in [(1, first), (2, second)] {
        copy(&repository().join("harness/tests/series/green-night"), &checkout.path(shard));
        let header = format!(r#""number":{number},"of":2"#);
        checkout.edit(&format!("{shard}/journal.jsonl"), r#""number":1,"of":1"#, &header);
    }
    let both = format!("report {first} {second} --results merged");
    assert_contains(&checkout.run(0, &both), &["no failure in 10 runs"]);
    assert_contains(
        &checkout.run(255, &format!("report {first} --results merged")),
        &["shard 2of2 is missing"],
    );
    assert!(checkout.read("merged/nightly/2026-12-31/junit.xml").contains("<error"));
    assert_contains(&checkout.run(254, &format!("report {first} {second} {first}")), &["named twice"]);

    let file = format!("{second}/journal.jsonl");
    let original = checkout.read(&file);
    for (from, to, reason) in [
        (r#""label":"2026-12-31""#, r#""label":"../../../x""#, "is not a shard"),
        (r#""suite":"nightly""#, r#""suite":"../../x""#, "is not a shard"),
        (r#""case":0"#, r#""case":77"#, "is not a shard"),
        (r#""case":0"#, r#""case":"#, "line 4 is damaged"),
        ("2026-12-31", "2026-12-06", "in the night"),
        (r#""of":2"#, r#""of":3"#, "number of shards"),
        (r#""name":""#, r#""name":"another-"#, "in the entries"),
        (r#""harness":""#, r#""harness":"0"#, "build of the harness"),
        (r#""the description":""#, r#""the description":"0"#, "in the description"),
    ] {
        checkout.write(&file, &original.replacen(from, to, 1));
        assert_contains(&checkout.run(254, &both), &[reason]);
    }
    checkout.write(&file, without_end(&original));
    assert_contains(&checkout.run(255, &both), &["shard 2of2 has not ended"]);
    checkout.remove(&file);
    assert_contains(&checkout.run(255, &both), &["contains no journal"]);
    assert_contains(&checkout.run(255, &format!("report {second}")), &["contains no journal"]);
}
