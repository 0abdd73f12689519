//! Tests the command line. Errors must name the mistake and the solution, and no input file may be changed.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use crate::common::{Scratch, harness, shown};
use checkers::timeline::COUNTERS;
use regex::Regex;

fn run(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_harness")).args(args).output().expect("the harness starts")
}

/// Asserts that the command ended with this status and that its standard error contains these texts.
fn assert_error(output: &Output, status: i32, expected: &[&str]) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(status), "{}", shown(output));
    for text in expected {
        assert!(stderr.contains(text), "missing `{text}` in {}", shown(output));
    }
    assert!(output.stdout.is_empty(), "{}", shown(output));
}

#[apply(case)]
fn a_mistyped_fault_is_corrected() {
    assert_error(&run(&["test", "--faults", "kil"]), 254, &["no fault `kil`", "`kill`"]);
}

#[apply(case)]
fn hints_know_the_words_of_jepsen() {
    assert!(run(&["help"]).status.success() && shown(&run(&["help", "test"])).contains("--faults"));
    for (command, hint) in [
        ("run", "'test'"),
        ("nigthly", "'nightly'"),
        ("list scenario", "exists: 'scenarios'"),
        ("test --nemesis partition", "'--faults'"),
        ("test --duration=10", "'--time-limit'"),
        ("test --test-count 3", "'--runs'"),
        ("up --node-count 3", "'--nodes'"),
        ("test --faults skew", "`clock`"),
        ("test --faults bridge", "`partition-bridge`"),
        ("test --bug two-leaders", "`half-quorum`"),
    ] {
        assert_error(&run(&Vec::from_iter(command.split(' '))), 254, &[hint]);
    }
}

#[apply(case)]
fn nothing_unrelated_is_suggested() {
    for command in
        ["status", "test --ratio 1", "clean --nemesis", "test --faults dns", "test --bug slow-leader"]
    {
        let text = shown(&run(&Vec::from_iter(command.split(' '))));
        assert!(["similar", "did you mean", "--rate"].iter().all(|hint| !text.contains(hint)), "{text}");
    }
}

#[apply(case)]
fn usage_errors_come_before_downloads() {
    let scratch = Scratch::new("no-download");
    for (options, error) in [
        ("--bug stale-read --print-spec", "no planted bugs"),
        ("--nodes 0", "choose 1 to 99"),
        ("--workload nonsense", "no workload"),
        ("--param nonsense=1", "no parameter"),
        ("--faults kill:n9", "n9"),
        ("--scenario half-split --time-limit 2", "--time-limit"),
        ("--other-version 1.2.3", "cannot be downloaded"),
    ] {
        let mut command = harness(scratch.path(), &["test", "--system", "etcd"]);
        // Without its tools, a download fails with another error.
        command.args(options.split(' ')).env("HARNESS_CACHE", scratch.path()).env("PATH", "");
        assert_error(&command.output().expect("the harness starts"), 254, &[error]);
    }
}

#[apply(case)]
fn a_disk_fault_names_both_devices_that_it_needs() {
    let scratch = Scratch::new("devices");
    let mut command = harness(scratch.path(), &["test", "--faults", "power-loss"]);
    let output = command.env("HARNESS_TUN", "/nonexistent").output().expect("the harness starts");
    assert!(shown(&output).contains("/dev/fuse"), "{}", shown(&output));
}

#[apply(case)]
fn a_mistyped_bug_is_corrected() {
    assert_error(
        &run(&["test", "--bug", "stale-raed"]),
        254,
        &["there is no bug `stale-raed`", "did you mean `stale-read`?"],
    );
}

#[apply(case)]
fn a_mistyped_system_is_corrected() {
    assert_error(
        &run(&["test", "--system", "raftkv"]),
        254,
        &["there is no system `raftkv`", "did you mean `raft-kv`?"],
    );
}

#[apply(case)]
fn a_mistyped_workload_is_corrected() {
    assert_error(&run(&["test", "--workload", "registers"]), 254, &["did you mean `register`?"]);
}

#[apply(case)]
fn scenarios_of_all_files_are_listed_by_topic() {
    let text = shown(&run(&["list", "scenarios"]));
    for part in ["old leaders:\n  tour ", "lease-outlives-pause", "slow-rejoin", "leader-hands-over"] {
        assert!(text.contains(part), "missing {part} in {text}");
    }
}

#[apply(case)]
fn every_counter_is_listed() {
    let text = shown(&run(&["list", "counters"]));
    for counter in COUNTERS {
        assert!(text.contains(counter.name), "{text}");
    }
}

#[apply(case)]
fn the_help_of_test_has_at_most_forty_options() {
    let text = shown(&run(&["test", "--help"]));
    let options = Regex::new(r"(?m)^  (-\w,|   ) --").expect("a pattern").find_iter(&text).count();
    assert!((30..=40).contains(&options), "{options} in {text}");
}

#[apply(case)]
fn an_unknown_option_is_a_usage_error() {
    assert_error(&run(&["test", "--fault", "kill"]), 254, &["--faults"]);
}

#[apply(case)]
fn invalid_settings_are_rejected_before_any_process_starts() {
    assert_error(&run(&["test", "--nodes", "0"]), 254, &["choose 1 to 99 nodes"]);
    assert_error(&run(&["test", "--election-timeout", "100ms"]), 254, &["too short for --heartbeat"]);
    assert_error(&run(&["test", "--time-limit", "1"]), 254, &["time limit"]);
    assert_error(&run(&["test", "--time-limit", "18446744073709551615"]), 254, &["--time-limit"]);
    assert_error(&run(&["test", "--nodes", "1"]), 254, &["partition", "at least 2 nodes", "--faults"]);
}

#[apply(case)]
fn an_unwritable_results_directory_is_an_error() {
    let scratch = Scratch::new("unwritable");
    let file = scratch.path().join("file");
    fs::write(&file, "not a directory").expect("a scratch file");
    let output = harness(&file, &["test"]).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(255), "{}", shown(&output));
    assert!(String::from_utf8_lossy(&output.stderr).contains("failed to create"), "{}", shown(&output));
}

#[apply(case)]
fn list_without_an_argument_prints_all_kinds() {
    let output = run(&["list"]);
    let text = String::from_utf8_lossy(&output.stdout);
    for name in ["kill", "partition-ring", "leader", "linearizable", "raft-kv", "register", "forget-vote"] {
        assert!(text.contains(&format!("  {name} ")), "missing {name} in\n{text}");
    }
}

#[apply(case)]
fn faults_that_a_system_is_known_not_to_survive_are_opt_in() {
    let left_out = |system: &str| {
        let list = run(&["list", "faults", "--system", system]);
        String::from_utf8_lossy(&list.stdout).matches("in no group: ").count()
    };
    assert_eq!(left_out("zookeeper"), left_out("raft-kv") + 3, "what forgets unsynced names is left out");
    assert_eq!(left_out("etcd"), left_out("raft-kv") + 1, "a failed fsync is left out");
}

#[apply(case)]
fn list_and_doctor_agree_on_the_supported_faults() {
    let list = run(&["list", "faults"]);
    let list = String::from_utf8_lossy(&list.stdout).into_owned();
    let doctor = run(&["doctor"]);
    let doctor = String::from_utf8_lossy(&doctor.stdout).into_owned();
    assert!(list.contains("period_ms: the time between two restarts"), "{list}");
    assert!(list.contains("in no group: "), "{list}");
    for fault in nemesis::faults::FAULTS {
        assert!(list.contains(&format!("  {} ", fault.name)), "{} in\n{list}", fault.name);
        let item = list.split(&format!("\n  {} ", fault.name)).nth(1).expect("it is listed");
        let is_unsupported = item
            .lines()
            .skip(1)
            .take_while(|line| line.starts_with("    "))
            // `doctor` examines the machine, and does not know what a system lacks.
            .any(|line| line.contains("NOT SUPPORTED") && !line.contains("raft-kv has"));
        let refused =
            |line: &str| line.contains(&format!("faults on {} ", fault.needs)) && line.contains("NO ");
        assert_eq!(is_unsupported, doctor.lines().any(refused), "{}\n{list}\n{doctor}", fault.name);
    }
}

#[apply(case)]
fn a_missing_run_is_a_usage_error() {
    assert_error(&run(&["check", "/nonexistent/run"]), 254, &["/nonexistent/run", "results/latest"]);
}

const HEADER: &str =
    r#"{"format":1,"kind":"history","origin_ns":0,"system":"raft-kv","workload":"register","seed":1}"#;

fn check(name: &str, text: &str) -> (Output, Scratch) {
    let scratch = Scratch::new(name);
    let path = scratch.path().join("history.jsonl");
    fs::write(&path, text).expect("a scratch file");
    (run(&["check", &path.display().to_string()]), scratch)
}

fn assert_unchanged(scratch: &Scratch, text: &str) {
    assert_eq!(fs::read_to_string(scratch.path().join("history.jsonl")).expect("it is still there"), text);
    assert_eq!(
        fs::read_dir(scratch.path()).expect("the scratch directory").count(),
        1,
        "no file was created"
    );
}

#[apply(case)]
fn a_history_without_a_run_directory_is_judged() {
    let text = [
        HEADER,
        r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"x","value":1}"#,
        r#"{"time":2,"type":"ok","process":0,"reply":"write"}"#,
        r#"{"time":3,"type":"invoke","process":1,"f":"read","key":"x"}"#,
        r#"{"time":4,"type":"ok","process":1,"reply":"read","value":null}"#,
    ];
    let (output, _scratch) = check("lost", &(text.join("\n") + "\n"));
    assert_eq!(output.status.code(), Some(1), "{}", shown(&output));
    assert!(String::from_utf8_lossy(&output.stdout).contains("INVALID"), "{}", shown(&output));
}

#[apply(case)]
fn a_damaged_line_is_reported_and_the_file_is_not_changed() {
    let text =
        [HEADER, r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"x"}"#, HEADER].join("\n") + "\n";
    let (output, scratch) = check("damaged", &text);
    assert_error(&output, 254, &["line 2", "`value`"]);
    assert_unchanged(&scratch, &text);
}

#[apply(case)]
fn an_incomplete_last_line_makes_the_verdict_unknown() {
    let text = [
        HEADER,
        r#"{"time":1,"type":"invoke","process":0,"f":"read","key":"x"}"#,
        r#"{"time":2,"type":"ok","process":0,"reply":"read","value":null}"#,
        r#"{"time":3,"ty"#,
    ]
    .join("\n");
    let (output, scratch) = check("torn", &text);
    assert_eq!(output.status.code(), Some(2), "{}", shown(&output));
    assert!(String::from_utf8_lossy(&output.stdout).contains("warning"), "{}", shown(&output));
    assert_unchanged(&scratch, &text);
}

#[apply(case)]
fn workspace_members_have_only_allowed_dependencies() {
    let members = [
        ("evidence", "checkers/evidence", &[][..]),
        ("checkers", "checkers", &["evidence"]),
        ("history-import", "checkers/import", &["checkers"]),
        ("raft-kv", "cluster-under-test/raft-kv", &["evidence"]),
        ("nemesis", "nemesis", &["evidence"]),
        ("systems", "cluster-under-test/systems", &["evidence", "nemesis", "raft-kv"]),
        ("harness", "harness", &["checkers", "history-import", "nemesis", "raft-kv", "systems"]),
        ("self-test", "harness/self-test", &["checkers", "harness", "nemesis", "raft-kv", "systems"]),
    ];
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    for (member, directory, allowed) in members {
        let manifest = workspace.join(directory).join("Cargo.toml");
        let text = fs::read_to_string(manifest).expect("every member has a manifest");
        let depends = |other: &str| {
            // Match only dependencies. Benchmarks without libtest have the line `harness = false`, which is no
            // dependency.
            let line = |line: &str| {
                line.starts_with(&format!("{other}.workspace")) || line.starts_with(&format!("{other} = {{"))
            };
            text.lines().take_while(|line| *line != "[dev-dependencies]").any(line)
        };
        let others = members.map(|(name, ..)| name).into_iter().filter(|other| *other != member);
        for other in others.filter(|other| depends(other)) {
            assert!(allowed.contains(&other), "{member} must not depend on {other}");
        }
    }
}

#[apply(case)]
fn test_suite_and_compare_print_the_same_specification() {
    let printed = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_harness"))
            .args(args)
            .arg("--print-spec")
            .output()
            .expect("the harness starts");
        assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
        String::from_utf8(output.stdout).expect("text")
    };
    let scenario = printed(&["test", "--scenario", "half-split"]);
    assert!(scenario.contains("nodes = 4\n"), "{scenario}");
    assert_eq!(
        printed(&["suite", "conformance", "raft-kv-half-split"]),
        format!("# raft-kv-half-split\n{scenario}")
    );
    let sides = printed(&["compare", "--scenario", "half-split", "--a", "nodes=4", "--b", "nodes=5"]);
    assert!(sides.starts_with(&format!("# compare, nodes=4\n{scenario}\n# compare, nodes=5\n")), "{sides}");
}

#[apply(case)]
fn there_are_thirteen_commands_and_the_help_of_test_fits_on_one_screen() {
    let help = |args: &[&str]| String::from_utf8(run(args).stdout).expect("text");
    let commands = help(&["--help"]);
    assert_eq!(
        commands
            .lines()
            .filter(|line| line.starts_with("  ") && line.chars().nth(2).is_some_and(char::is_alphabetic))
            .filter(|line| !line.starts_with("  help "))
            .count(),
        13,
        "{commands}"
    );
    let short = help(&["test", "-h"]);
    assert!(short.lines().count() <= 24 && short.lines().all(|line| line.len() <= 80), "{short}");
}

#[apply(case)]
fn a_closed_output_pipe_is_not_an_error() {
    let mut child = Command::new(env!("CARGO_BIN_EXE_harness"))
        .arg("list")
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .expect("the harness starts");
    drop(child.stdout.take());
    let output = child.wait_with_output().expect("it is our child");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    assert!(output.stderr.is_empty(), "{}", shown(&output));
}

/// A node with fast clocks ends a lease early by the clock of the history, which would look like a violation.
#[apply(case)]
fn leases_cannot_have_fast_clocks() {
    for workload in ["lease", "leased-lock"] {
        let output = run(&["test", "--system", "black-box", "--workload", workload, "--speed", "2"]);
        assert_error(&output, 254, &["renew leases in real time"]);
    }
}

#[apply(case)]
fn an_option_without_effect_is_refused() {
    for words in [
        "test --plan plan.json --nodes 3",
        "test --jobs 3",
        "test --mode stepped --speed 2",
        "test --param lease_margin=50",
        "suite finds --night 2026-12-05",
    ] {
        assert_error(&run(&Vec::from_iter(words.split(' '))), 254, &["has no effect"]);
    }
}

#[apply(case)]
fn the_completions_and_the_manual_page_name_the_commands() {
    for args in [&["completions", "bash"][..], &["man"]] {
        let output = run(args);
        assert!(output.status.success() && shown(&output).contains("shrink"), "{}", shown(&output));
    }
}

#[apply(case)]
fn init_writes_a_description_and_a_suite_and_overwrites_nothing() {
    let scratch = Scratch::new("init-files");
    std::env::set_current_dir(scratch.path()).expect("it exists");
    assert!(run(&["init"]).status.success());
    assert!(shown(&run(&["nightly", "--list"])).contains("--system mykv.toml"));
    assert_error(&run(&["init"]), 254, &["nightly.toml"]);
}
