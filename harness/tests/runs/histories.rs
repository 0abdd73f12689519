//! A history is enough: each command takes that one file, and says what it lacks.

use std::fs;
use std::io::Write;

use checkers::Verdict;
use flate2::Compression;
use flate2::write::GzEncoder;
use harness::results::findings::read_findings;
use nemesis::faults::Needs;
use self_test::Simulator;
use serde_json::json;
use test_runner::require;

use crate::support::{Checkout, assert_contains};

/// Moves the history of the latest run to another checkout, as the compressed file `bug.gz`.
fn sent(from: &Checkout, to: &Checkout) {
    let mut encoder =
        GzEncoder::new(fs::File::create(to.path("bug.gz")).expect("a file"), Compression::fast());
    encoder.write_all(from.read("results/latest/history.jsonl").as_bytes()).expect("a temporary file");
    encoder.finish().expect("a temporary file");
}

#[apply(case)]
fn a_lone_history_is_checked_explained_and_replayed_with_consent() {
    let theirs = Checkout::with_python();
    let ours = Checkout::with_python();
    theirs.write("flaws", "lose-data");
    ours.write("flaws", "lose-data");
    theirs.run(1, "test --system ./store.toml --scenario ./one-kill.toml --seed 1 --rate 100");
    sent(&theirs, &ours);
    drop(theirs);
    assert_contains(
        &ours.run(1, "check bug.gz"),
        &["lost write", "none came with this history", "replay bug.gz"],
    );
    assert_contains(
        &ours.run(1, "explain bug.gz"),
        &["lost write", "kill of n1", "none came with this history"],
    );
    assert_contains(&ours.run(0, "report bug.gz"), &["bug.gz.html"]);
    assert_contains(&ours.read("bug.gz.html"), &["lost write", "harness shrink bug.gz"]);
    for command in ["replay", "shrink"] {
        assert_contains(&ours.run(254, &format!("{command} bug.gz")), &["--allow-programs"]);
    }
    let text = ours.run(1, "replay bug.gz --allow-programs --jobs 1");
    assert!(text.contains("the failure has recurred") && !text.contains("exact"), "{text}");
}

#[apply(case)]
fn two_leaders_in_one_term_are_proven_by_the_history_alone() {
    let checkout = Checkout::new();
    checkout.write_steps(
        3,
        "wait 1; partition clients<->all; wait 0.5; partition n1<->n2, n1<->n3, n2<->n3; wait 4; kill all",
    );
    checkout.simulate(1, "--bug half-quorum --rate 10 --scenario steps.toml");
    let history = checkout.read("results/latest/history.jsonl");
    let (events, verdict) = history.trim_end().rsplit_once('\n').expect("several lines");
    assert_contains(verdict, &[r#""verdict":"invalid""#, "two-leaders-in-one-term"]);

    // Neither the recorded verdict nor an empty line at the end matters.
    let denied = format!(
        "{events}\n{}\n",
        json!({ "time": 0, "type": "verdict", "verdict": "valid", "symptoms": [] })
    );
    for text in [history.clone() + "\n", history.replace('\n', "\r\n") + " \r\n\r\n", denied] {
        checkout.write("sent.jsonl", &text);
        let symptoms = checkout.symptoms("sent.jsonl").concat();
        let found =
            symptoms.iter().find(|symptom| symptom["checker"] == "election-safety").expect("two leaders");
        let line = text.lines().nth(found["event"]["line"].as_u64().expect("a line") as usize - 1);
        assert_contains(line.expect("it exists"), &[r#""role":"leader""#]);
    }

    // A copy that was made before the run had been judged is never valid.
    checkout.simulate(0, "--rate 10 --faults none --time-limit 2");
    let history = checkout.read("results/latest/history.jsonl");
    checkout.write("early.jsonl", history.trim_end().rsplit_once('\n').expect("several lines").0);
    assert_contains(&checkout.run(2, "check early.jsonl"), &["lacks its last lines"]);
}

#[apply(case)]
fn a_violation_that_only_the_logs_prove_is_unknown_and_a_replay_looks_for_it() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.run(1, "test --system coloured.toml --scenario one-kill.toml --mode stepped --seed 1 --rate 20");
    sent(&checkout, &checkout);
    assert_contains(
        &checkout.run(2, "check bug.gz"),
        &["term lost at a restart", "cannot confirm", "replay bug.gz"],
    );
    let explained = checkout.run(2, "explain bug.gz");
    let first_section = explained.split("\n\n").nth(1).unwrap_or_default();
    assert_contains(first_section, &["Recorded violation", "term lost at a restart on n"]);
    assert_contains(&explained, &["s  recorded violation: term lost at a restart"]);
    assert_contains(
        &checkout.run(1, "replay bug.gz --jobs 1"),
        &["term lost at a restart", "the failure has recurred", "explain results/replay/"],
    );
}

#[apply(case)]
fn a_violation_that_only_the_logs_prove_is_shrunk_from_the_history() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.run(1, "test --system coloured.toml --scenario one-kill.toml --mode stepped --seed 1 --rate 20");
    sent(&checkout, &checkout);
    assert_contains(&checkout.run(0, "shrink bug.gz --jobs 1"), &["term lost at a restart", "kill n1"]);
}

#[apply(case)]
fn any_file_of_a_run_means_that_run_and_the_latest_run_is_the_default() {
    let checkout = Checkout::new();
    assert_contains(&checkout.run(254, "explain"), &["results/latest", "harness test"]);
    checkout.simulate(0, "--rate 10 --faults none --time-limit 2");
    for command in ["check", "explain"] {
        let of_run = checkout.run(0, &format!("{command} results/latest"));
        assert_eq!(checkout.run(0, command), of_run);
        for file in ["", "latest/history.jsonl", "latest/plan.json", "latest/nodes/n2/trace.jsonl"] {
            assert_eq!(checkout.run(0, &format!("{command} results/{file}")), of_run, "{file}");
        }
        assert!(of_run.starts_with("results/20"), "it names the run:\n{of_run}");
    }
    checkout.remove("results/latest/findings.json");
    checkout.run(0, "explain");
    assert!(!checkout.path("results/latest/findings.json").exists(), "`explain` has written a file");
    assert_contains(&checkout.run(0, "report results/latest/history.jsonl"), &["report.html"]);
    assert_contains(&checkout.run(254, "shrink"), &["results/latest has no failure"]);
}

#[apply(case)]
fn missing_logs_cause_neither_an_alarm_nor_a_claim() {
    let checkout = Checkout::new();
    for options in [
        "--system black-box --faults kill,partition --time-limit 20",
        "--faults kill,partition,power-loss,remove-member --time-limit 20",
        "--scenario isolated-follower-returns",
    ] {
        checkout.simulate(0, &format!("--rate 10 {options}"));
        sent(&checkout, &checkout);
        assert_contains(
            &checkout.run(0, "check bug.gz --verbose"),
            &[
                "election-safety ✓",
                "recovery ✓",
                "terms never decrease (the history came without the logs of its run)",
            ],
        );
    }

    // Only the logs could show that a correct cluster has this outage too. But it is the failure that other
    // commands look for.
    checkout.simulate(1, "--rate 10 --scenario outage-under-clock-step.toml --check-quorum off");
    sent(&checkout, &checkout);
    assert_contains(
        &checkout.run(2, "check bug.gz --verbose"),
        &["its run reported", "no update succeeded", "a log could excuse that"],
    );
    checkout.run(0, "close bug.gz fixed --saved closed");
    let file = std::fs::read_dir(checkout.path("closed")).into_iter().flatten().flatten().next();
    let file = std::fs::read_to_string(file.expect("a regression scenario").path()).expect("text");
    assert_contains(&file, &["no-service-by-a-connected-majority"]);
}

#[apply(case)]
fn a_lone_history_is_valid_if_and_only_if_its_run_is() {
    let checkout = Checkout::new();
    for options in [
        "--faults all",
        "--faults all --system black-box",
        "--faults partition-bridge,partition-deaf,kill --pre-vote off --check-quorum off",
        "--faults remove-member,transfer-leadership,kill --workload set",
        "--faults partition-no-majority,kill --bug half-quorum",
        "--faults kill,power-loss --bug forget-vote",
    ] {
        let simulator =
            Simulator::from_words(&format!("--rate 10 --time-limit 25 {options}")).expect(options);
        for seed in 1..=6 {
            let simulation = simulator.draw(seed).expect(options);
            let run = simulation.save_in(checkout.root()).expect(options);
            fs::copy(run.history(), checkout.path("sent.jsonl")).expect("our own file");
            let of_run = read_findings(run.path()).expect("it was judged");
            let text = checkout.output("check sent.jsonl");
            let has_two_leaders = of_run.failed_checkers().contains(&"election-safety".to_owned());
            assert_eq!(
                text.contains("  VALID"),
                of_run.verdict == Verdict::Valid,
                "{options}, {seed}:\n{text}"
            );
            assert!(
                !text.contains("  INVALID") || of_run.verdict == Verdict::Invalid,
                "{options}, {seed}:\n{text}"
            );
            assert_eq!(
                text.contains("check: election-safety"),
                has_two_leaders,
                "{options}, {seed}:\n{text}"
            );
        }
    }
}

#[apply(case)]
fn a_history_without_a_usable_plan_is_judged_but_not_run() {
    let checkout = Checkout::new();
    checkout.simulate(0, "--rate 10 --faults none --time-limit 2");
    let ancient =
        checkout.edited("results/latest/history.jsonl", r#""plan":{"format":4"#, r#""plan":{"format":3"#);
    checkout.write("history.jsonl", &ancient);
    assert_contains(&checkout.run(0, "check history.jsonl"), &["in format 3", "judged without a plan"]);
    assert_contains(&checkout.run(254, "replay history.jsonl"), &["has no plan", "plan.json"]);
}

#[apply(case)]
fn the_history_of_another_tool_is_explained_but_not_run() {
    let checkout = Checkout::new();
    for file in ["stale-read.edn", "porcupine-operations.json"] {
        assert_contains(&checkout.run(1, &format!("check {file}")), &["stale read"]);
        assert_contains(&checkout.run(1, &format!("explain {file}")), &["stale read", file]);
        checkout.run(0, &format!("report {file}"));
        assert_contains(&checkout.read(&format!("{file}.html")), &["stale read", "<svg"]);
        for command in ["replay", "shrink"] {
            assert_contains(&checkout.run(254, &format!("{command} {file}")), &["another tool recorded it"]);
        }
    }
}

#[apply(case)]
fn a_set_may_show_an_element_late_unless_the_user_says_otherwise() {
    let checkout = Checkout::new();
    assert_contains(&checkout.run(0, "check set-late-element.edn"), &["set-full", "after stale reads"]);
    checkout.run(1, "check set-late-element.edn --model set");
}

const HEADER: &str =
    r#"{"format":2,"kind":"history","origin_ns":0,"system":"raft-kv","workload":"register","seed":1}"#;

#[apply(case)]
fn a_damaged_line_is_an_error_and_an_incomplete_last_one_makes_the_verdict_unknown() {
    let without_value = r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"x"}"#;
    let invocation = r#"{"time":1,"type":"invoke","process":0,"f":"read","key":"x"}"#;
    let completion = r#"{"time":2,"type":"ok","process":0,"reply":"read","value":null}"#;
    let checkout = Checkout::new();
    for (lines, status, expected) in [
        ([HEADER, without_value, HEADER, ""], 254, &["line 2", "`value`"][..]),
        ([HEADER, invocation, completion, r#"{"time":3,"ty"#], 2, &["warning"]),
        (
            [HEADER, invocation, &completion.replace(":2,", ":18446744073709551000,"), ""],
            254,
            &["line 3", "too large"],
        ),
        (
            [HEADER, r#"{"time":1,"type":"trace","node":"n1","event":"exit"}"#, invocation, ""],
            254,
            &["line 3", "follows"],
        ),
    ] {
        checkout.write("sent/history.jsonl", &lines.join("\n"));
        assert_contains(&checkout.run(status, "check sent/history.jsonl"), expected);
        assert_eq!(checkout.read("sent/history.jsonl"), lines.join("\n"));
        assert_eq!(
            fs::read_dir(checkout.path("sent")).expect("a directory").count(),
            1,
            "no file was created"
        );
    }
}
