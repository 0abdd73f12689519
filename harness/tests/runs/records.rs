//! The directory of a run. It keeps its verdict in a later build, works in another checkout, and loses
//! nothing as an incomplete copy.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use checkers::explain::explain;
use harness::report::files::judge_run;
use harness::reproduce::saved;
use harness::results::evidence::read_evidence;
use harness::results::findings::{SavedFindings, read_findings};
use harness::results::run_dir::RunDir;
use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, copy, printed, repository};

fn records() -> PathBuf {
    repository().join("harness/tests/records")
}

#[apply(case)]
fn saved_failures_have_the_same_findings_as_when_they_were_saved() {
    let places = saved::all(&records()).expect("the saved failures can be read");
    assert!(!places.is_empty(), "without saved failures, this test checks nothing");
    // Judging writes files into the directory of a run.
    let checkout = Checkout::new();
    for place in &places {
        let name = place.file_name().expect("a directory has a name");
        let copied = checkout.root().join(name);
        copy(place, &copied);
        let original = read_findings(place).expect("findings are saved with the failure");
        let judgement =
            judge_run(&RunDir::open(&copied).expect("it has a history")).expect("it can be judged");
        let current = SavedFindings::from(judgement.findings);
        assert_eq!(current.verdict, original.verdict, "{}", place.display());
        assert_eq!(current.violations(), original.violations(), "{}", place.display());
    }
}

/// The explanation must contain the active faults, the leaders, the values that were read, and the violated
/// rule.
#[apply(case)]
fn a_saved_stale_read_is_explained() {
    let place = records().join("stale-read-of-a-cut-off-leader");
    let found = read_findings(&place).expect("findings are saved with the failure");
    let run = RunDir::open(&place).expect("it has a history");
    let (evidence, _) = read_evidence(&run).expect("it can be read");
    let text = explain(checkers::CHECKERS, nemesis::faults::wording, &evidence, &found.findings, 0);
    for expected in [
        "Symptom: stale read (failed check: linearizable)",
        "the others elected ",
        "which had been overwritten before the read began",
        "Evidence (linearizable",
        "State of the cluster when the violation was proven",
        "was in force since",
        "although it had been replaced",
        "What happened",
        "Events around the violation, ",
        "Leaders\n  term ",
        "Violated promise\n  linearizable: ",
        "it still considered itself leader of term",
    ] {
        assert!(text.contains(expected), "`{expected}` is missing from\n{text}");
    }
    let lines = text.lines().collect::<Vec<_>>();
    let marked = lines.iter().filter(|line| line.contains("◀")).collect::<Vec<_>>();
    assert!(marked.len() >= 2, "the events that prove the violation are marked:\n{text}");
}

/// Returns a checkout with a failure in `results/saved/lost`.
fn with_failure(flaw: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.write("flaws", flaw);
    checkout
        .run(1, "test --system ./store.toml --scenario ./one-kill.toml --seed 1 --mode stepped --rate 30");
    checkout.run(0, "report results/latest --save lost");
    checkout
}

#[apply(case)]
fn a_replay_runs_this_checkout_and_names_the_differences() {
    let ci = with_failure("lose-data");
    let laptop = Checkout::with_python();
    fs::rename(ci.path("results/saved/lost"), laptop.path("lost")).expect("our own files");
    laptop.remove("one-kill.toml");
    ci.write("flaws", "none");
    laptop.write("flaws", "lose-data");
    laptop.write("store.py", &(laptop.read("store.py") + "# A later commit.\n"));

    let replayed = laptop.json(1, "replay lost --runs 1 --allow-programs");
    assert_eq!(replayed["reproduced"], 1, "{replayed}");
    assert_eq!(replayed["ran"]["description"].as_str(), laptop.path("store.toml").to_str());
    assert_eq!(replayed["ran"]["differences"][0]["kind"], "moved");
    assert_eq!(replayed["ran"]["differences"][1]["name"], "store.py");

    drop(ci);
    fs::rename(laptop.path("store.toml"), laptop.path("renamed.toml")).expect("our own file");
    assert!(laptop.run(254, "replay lost --allow-programs").contains("--system FILE.toml"));
    // Without a network, these commands end after they have compared their programs.
    for command in ["shrink lost", "test --plan lost/plan.json"] {
        let mut command = laptop.command(&format!("{command} --system ./renamed.toml"));
        let text = printed(&command.env("HARNESS_TUN", "missing").output().expect("the harness starts"));
        assert!(text.contains("store.py has changed"), "{text}");
    }
}

#[apply(case)]
fn an_incomplete_copy_keeps_its_violations() {
    let checkout = with_failure("forget-term lose-data");
    let files =
        || ["findings.json", "report.html"].map(|name| checkout.read(&format!("results/latest/{name}")));
    let before = files();
    fs::remove_dir_all(checkout.path("results/latest/nodes")).expect("our own files");
    let history = checkout.read("results/latest/history.jsonl");
    let header = history.find('\n').expect("a header");
    for length in [history.len(), header + (history.len() - header) / 10] {
        checkout.write("results/latest/history.jsonl", &history[..length]);
        let text = checkout.run(1, "check results/latest --verbose");
        assert!(
            text.contains("trace.jsonl is incomplete") && text.contains("term lost at a restart"),
            "{text}"
        );
        checkout.run(1, "explain results/latest");
        assert!(files() == before, "a file was changed");
    }
    checkout.run(0, "report results/latest --save cut");
    assert_eq!(checkout.read("results/saved/cut/findings.json"), before[0]);
}

#[apply(case)]
fn links_pipes_and_endless_files_in_a_record_are_refused() {
    let checkout = Checkout::new();
    checkout.simulate(1, "--rate 10 --scenario outage-under-clock-step.toml --check-quorum off");
    let run = checkout.path("results/latest");
    let require_refusal = |reason: &str| {
        let text = checkout.run(254, "report results/latest --save theirs");
        assert!(text.contains(reason) && !checkout.path("results/saved").exists(), "{text}");
    };
    for name in ["steps.jsonl", "nodes/n1/stacks.txt", "nodes/n1/stdout.log.times"] {
        symlink("/proc/self/environ", run.join(name)).expect(name);
        require_refusal("symbolic links");
        fs::remove_file(run.join(name)).expect(name);
        nix::unistd::mkfifo(&run.join(name), nix::sys::stat::Mode::S_IRWXU).expect(name);
        require_refusal("not a regular file");
        fs::remove_file(run.join(name)).expect(name);
    }
    let make_endless = |name: &str| {
        fs::File::create(run.join(name)).and_then(|file| file.set_len(1 << 32)).expect("a sparse file");
    };
    let plan = checkout.read("results/latest/plan.json");
    make_endless("plan.json");
    require_refusal("times its size");
    checkout.write("results/latest/plan.json", &plan);

    fs::rename(run.join("nodes"), checkout.path("private")).expect("our own files");
    symlink(checkout.path("private"), run.join("nodes")).expect("a link");
    require_refusal("symbolic links");
    make_endless("history.jsonl");
    require_refusal("longer than the limit of 32 MiB");
}

#[apply(case)]
fn clean_keeps_the_newest_runs_and_those_without_a_verdict() {
    let checkout = Checkout::new();
    let runs = [1, 2, 3].map(|day| format!("results/raft-kv-register/2026120{day}T080000-1"));
    for run in &runs {
        checkout.copy_record("half-a-quorum", run);
    }
    checkout.remove(&format!("{}/findings.json", runs[1]));
    assert_contains(&checkout.run(0, "clean --keep 1 --dry-run"), &["1 run would be deleted"]);
    assert!(checkout.path(&runs[0]).exists());
    assert_contains(&checkout.run(0, "clean --keep 1"), &["1 run deleted"]);
    assert_eq!(runs.map(|run| checkout.path(&run).exists()), [false, true, true]);
}

#[apply(case)]
fn files_in_an_older_format_are_refused() {
    let checkout = Checkout::new();
    checkout.copy_record("half-a-quorum", "run");
    checkout.write("run/findings.json", r#"{"format":1}"#);
    checkout.write("plan.json", r#"{"format":3}"#);
    checkout.write("history.jsonl", "{\"format\":1,\"kind\":\"history\",\"origin_ns\":0}\n");
    checkout.write("series/journal.jsonl", "{\"header\":{}}\n");
    checkout.write("failure.toml", "[[violations]]\nkey = 'lost-write'");
    for command in
        ["replay run", "test --plan plan.json", "check history.jsonl", "report series", "replay failure.toml"]
    {
        assert_contains(&checkout.run(254, command), &["an older version of harness"]);
    }
}

#[apply(case)]
fn the_log_of_the_harness_tells_the_run() {
    let log = with_failure("lose-data").read("results/latest/harness.log");
    let mut rest = &*log;
    for part in [
        "run{system=\"store\" seed=1}",
        "started node=n1",
        "booted",
        "killed node=n1",
        "fault=kill",
        "verdict=invalid",
    ] {
        rest =
            rest.split_once(part).unwrap_or_else(|| panic!("`{part}` is missing or out of order:\n{log}")).1;
    }
}
