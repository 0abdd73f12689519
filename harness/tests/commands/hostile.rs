//! Tests invalid and malicious calls of the program. Examples are unset shell variables, numbers at the
//! limits of their types, damaged files, symbolic links, and plans from untrusted sources. Each call must end
//! soon, with the correct exit status and a message that names the mistake.
//!
//! Calls that would boot a cluster use a TUN device that does not exist, so they end before the sandbox is
//! created.

use std::ffi::OsStr;
use std::fs;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;

use self_test::Simulator;

use crate::support::{Checkout, copy, run_command};

const VALID: i32 = 0;

const INVALID: i32 = 1;

const UNKNOWN: i32 = 2;

const USAGE: i32 = 254;

const ERROR: i32 = 255;

const MAX: &str = "18446744073709551615";

/// Arguments, the expected exit status, and a text that standard output or standard error must contain.
/// `\u{ff}` stands for a byte that is not valid UTF-8.
type Call = (&'static [&'static str], i32, &'static str);

#[rustfmt::skip]
const CALLS: &[Call] = &[
    // Empty arguments, which usually come from unset shell variables.
    (&[], USAGE, "Usage"),
    (&[""], USAGE, "subcommand"),
    (&["test", "--faults", ""], USAGE, "--faults"),
    (&["test", "--faults", "kill,,pause"], USAGE, "an item of the list is empty"),
    (&["test", "--faults", "kill,"], USAGE, "--faults"),
    (&["test", "--faults", " "], USAGE, "--faults"),
    (&["test", "--bug", ""], USAGE, "--bug"),
    (&["test", "--system", ""], USAGE, "--system"),
    (&["test", "--workload", ""], USAGE, "--workload"),
    (&["test", "--scenario", ""], USAGE, "--scenario"),
    (&["test", "--consistency", ""], USAGE, "--consistency"),
    (&["test", "--nodes", ""], USAGE, "--nodes"),
    (&["test", "--plan", ""], USAGE, "--plan"),
    (&["test", "--results", ""], USAGE, "--results"),
    (&["up", "--listen", ""], USAGE, "--listen"),
    (&["check", ""], USAGE, "RUN"),
    (&["check"], USAGE, "results/latest"),
    (&["compare", "--a", "", "--b", ""], USAGE, "--a"),
    (&["suite", ""], USAGE, "PATH|NAME"),
    (&["suite", "pre-vote", ""], USAGE, "ENTRY"),
    (&["suite", "pre-vote", "--vary", ""], USAGE, "--vary"),
    (&["replay", ""], USAGE, "RUN"),
    (&["shrink", ""], USAGE, "RUN"),
    (&["explain", ""], USAGE, "RUN"),
    (&["report", "invalid", "--save", ""], USAGE, "is not a valid name"),
    (&["list", ""], USAGE, "KIND"),
    (&["list", "faults", "--system", ""], USAGE, "--system"),
    (&["doctor", "--fetch", ""], USAGE, "NAME"),
    // Arguments that are not valid UTF-8.
    (&["\u{ff}"], USAGE, "subcommand"),
    (&["test", "--faults", "\u{ff}"], USAGE, "UTF-8"),
    (&["test", "--results", "\u{ff}"], USAGE, "UTF-8"),
    (&["check", "\u{ff}"], USAGE, "cannot open the run"),
    (&["test", "--plan", "\u{ff}"], USAGE, "cannot read"),
    (&["test", "--seed", "\u{ff}"], USAGE, "UTF-8"),
    // Numbers at the limits of their types.
    (&["test", "--faults", "kill:leader+18446744073709551615"], USAGE, "target"),
    (&["test", "--faults", "kill:followers-18446744073709551615"], USAGE, "target"),
    (&["test", "--faults", "kill:n65535"], USAGE, "at least 65535 nodes"),
    (&["test", "--faults", "kill:n1+n65536"], USAGE, "is not a target"),
    (&["test", "--faults", "kill:@old"], USAGE, "scenario"),
    (&["test", "--faults", "delay:delay_ms=9223372036854775807"], USAGE, "delay_ms"),
    (&["suite", "pre-vote", "--print-spec"], USAGE, "--mode"),
    (&["test", "--time-limit", MAX], USAGE, "--time-limit"),
    (&["test", "--time-limit", "86400"], ERROR, "missing/tun"),
    (&["test", "--recovery-limit", MAX], USAGE, "--recovery-limit"),
    (&["test", "--operation-timeout", MAX], USAGE, "--operation-timeout"),
    (&["test", "--unavailable-max", MAX], USAGE, "--unavailable-max"),
    (&["test", "--consistency", "stale-ms=18446744073709551615"], USAGE, "stale-ms"),
    (&["test", "--snapshot-entries", MAX], USAGE, "--snapshot-entries"),
    (&["test", "--heartbeat", MAX], USAGE, "--heartbeat"),
    (&["test", "--rate", "4294967295"], USAGE, "--rate"),
    (&["test", "--concurrency", "4294967295"], USAGE, "--concurrency"),
    (&["test", "--nodes", "65535"], USAGE, "--nodes"),
    (&["test", "--seed", "9223372036854775807"], ERROR, "missing/tun"),
    (&["test", "--seed", "-1"], USAGE, "'-1'"),
    (&["up", "--nodes", "65535"], USAGE, "--nodes"),
    (&["up", "--listen", "127.0.0.1:65535"], USAGE, "--listen"),
    (&["up", "--listen", "[::1]:1"], USAGE, "IPv4"),
    (&["test", "--seed", MAX, "--runs", "1"], USAGE, "--seed"),
    (&["test", "--runs", MAX], USAGE, "--runs"),
    (&["test", "--mode", "simulated"], USAGE, "--mode"),
    (&["suite", "nightly", "self-tset"], USAGE, "self-test"),
    (&["suite", "pre-vote", "--runs", "0"], USAGE, "--runs"),
    (&["test", "--runs", "0"], USAGE, "--runs"),
    (&["compare", "--a", "nodes=3", "--b", "nodes=5", "--seed", MAX], USAGE, "--seed"),
    (&["compare", "--a", "nodes=3", "--b", "nodes=5", "--jobs", MAX], USAGE, "--jobs"),
    (&["compare", "--a", "nodes=3", "--b", "plan=valid/plan.json"], USAGE, "--plan"),
    (&["suite", "pre-vote", "--seed", MAX], USAGE, "--seed"),
    (&["nightly", "--system", "raft-kv", "--night", "../up"], USAGE, "--night"),
    (&["suite", "--shard", "3/2"], USAGE, "--shard"),
    (&["test", "--election-timeout", "500"], USAGE, "with a unit"),
    (&["replay", "invalid", "--runs", "0"], USAGE, "--runs"),
    (&["replay", "invalid", "--jobs", MAX], USAGE, "--jobs"),
    (&["shrink", "invalid", "--budget", MAX], USAGE, "--budget"),
    // Directories instead of files, files instead of directories, and devices instead of both.
    (&["test", "--plan", "/"], USAGE, "cannot read /"),
    (&["test", "--plan", "/dev/zero"], USAGE, "larger than"),
    (&["test", "--plan", "/dev/null"], USAGE, "not a plan"),
    (&["test", "--plan", "valid/history.jsonl"], USAGE, "not a plan"),
    (&["test", "--scenario", "directory.toml"], USAGE, "cannot read directory.toml"),
    (&["test", "--scenario", "endless.toml"], USAGE, "expected a number"),
    (&["test", "--system", "directory.toml"], USAGE, "cannot read directory.toml"),
    (&["test", "--system", "endless.toml"], USAGE, "endless.toml"),
    (&["suite", "/dev/zero"], USAGE, "larger than"),
    (&["suite", "binary.toml"], USAGE, "--allow-programs"),
    (&["check", "/"], USAGE, "no history.jsonl"),
    (&["check", "/dev/null"], USAGE, "/dev/null"),
    (&["check", "empty"], USAGE, "empty"),
    (&["explain", "binary.toml"], USAGE, "binary.toml line 1"),
    (&["replay", "invalid", "--faults", "kill"], USAGE, "--faults has no effect in a replay"),
    (&["replay", "invalid", "--bug", "../up"], USAGE, "no bug"),
    (&["replay", "/dev/full"], USAGE, "it is a device"),
    (&["report", "valid", "--save", "name"], USAGE, "only invalid runs can be saved"),
    (&["report", "invalid", "--save", "../name"], USAGE, "is not a valid name"),
    (&["report", "invalid", "--save", "name", "--results", "empty"], ERROR, "failed to create"),
    (&["shrink", "valid"], USAGE, "has no failure"),
    // Evidence that is damaged, incomplete or from another run.
    (&["check", "valid"], VALID, "VALID"),
    (&["check", "invalid"], INVALID, "INVALID"),
    (&["check", "valid", "damaged", "invalid", "valid"], INVALID, "damaged/history.jsonl"),
    (&["check", "damaged", "valid"], USAGE, "VALID"),
    (&["check", "truncated"], UNKNOWN, "the run ended early"),
    (&["check", "truncated/history.jsonl"], UNKNOWN, "the run ended early"),
    (&["check", "torn.jsonl"], UNKNOWN, "the end of the history is missing"),
    (&["check", "foreign"], USAGE, "different runs"),
    (&["explain", "foreign"], USAGE, "different runs"),
    (&["replay", "foreign"], USAGE, "different runs"),
    (&["check", "piped"], USAGE, "not a regular file"),
    (&["check", "forged.jsonl"], INVALID, "\\u001b[2J"),
    // Output files that would overwrite input files, and output files that cannot be written.
    (&["check", "invalid/history.jsonl", "--export-edn", "invalid/history.jsonl"], INVALID, "was not changed"),
    (&["check", "invalid", "--export-edn", "valid/plan.json"], INVALID, "was not changed"),
    (&["check", "invalid", "--picture", "invalid/history.jsonl"], INVALID, "was not changed"),
    (&["check", "invalid", "--picture", "link.svg"], INVALID, "symbolic link"),
    (&["check", "invalid", "--picture", "/dev/full"], INVALID, "the disk is full"),
    (&["check", "valid", "--export-edn", "/dev/full"], ERROR, "VALID"),
    (&["check", "valid", "--export-edn", "missing/out.edn"], ERROR, "missing/out.edn"),
    (&["check", "valid", "invalid", "--picture", "out.svg"], USAGE, "--picture"),
    (&["check", "blocked"], INVALID, "failed to write"),
];

/// Plans with one invalid field: the JSON pointer of the field, its invalid value, and a text that the error
/// must contain.
#[rustfmt::skip]
const PLANS: &[(&str, &str, &str)] = &[
    ("/format", "99", "format"),
    ("/system", r#""../up""#, "no system"),
    ("/system", r#""raft-kv\u001b[2J""#, "\\u001b[2J"),
    ("/workload", r#""../../up""#, "no workload"),
    ("/settings/bug", r#""../up""#, "no bug"),
    ("/settings/heartbeat_ms", MAX, "--heartbeat"),
    ("/settings/snapshot_entries", "0", "--snapshot-entries"),
    ("/nodes", "0", "--nodes"),
    ("/nodes", "65535", "--nodes"),
    ("/nodes", "-1", "not a plan"),
    ("/concurrency", "4294967295", "--concurrency"),
    ("/rate", "0", "--rate"),
    ("/time_limit_ms", MAX, "--time-limit"),
    ("/operation_timeout_ms", MAX, "--operation-timeout"),
    ("/recovery_limit_ms", MAX, "--recovery-limit"),
    ("/expectations/recovery_limit_ms", MAX, "--recovery-limit"),
    ("/expectations/nodes", r#"["n1", "n65535"]"#, "n65535"),
    ("/expectations/consistency", r#"{"stale-within-ms": 18446744073709551615}"#, "stale-ms"),
    ("/schedule", r#"[{"name": "a", "steps": ["wait 18446744073709551615ms"]}]"#, "expected a number"),
    ("/schedule", r#"[{"name": "a", "steps": ["wait 2"]}]"#, "needs its unit"),
    ("/schedule", r#"[{"name": "a", "steps": ["heal 1"]}]"#, "no fault number 1"),
    ("/schedule", r#"[{"name": "a", "steps": ["kill leader+18446744073709551615"]}]"#, "leader+"),
    ("/schedule", r#"[{"name": "a", "steps": ["delay:delay_ms=-1 one"]}]"#, "delay_ms"),
    ("/program", r#"{"version": "1", "path": "/bin/true", "sha256": ""}"#, "built into harness"),
];

#[apply(case)]
fn invalid_and_malicious_calls_end_with_the_correct_status() {
    let checkout = with_hostile_files();
    for (arguments, status, expected) in CALLS {
        call(&checkout, arguments, *status, expected);
    }
    assert_eq!(checkout.read("victim"), "precious");
}

#[apply(case)]
fn a_plan_with_an_invalid_field_is_refused() {
    let checkout = with_hostile_files();
    for (field, value, expected) in PLANS {
        let mut plan = checkout.read_json("valid/plan.json");
        let (parent, name) = field.rsplit_once('/').expect("a pointer");
        plan.pointer_mut(parent).expect(field)[name] = serde_json::from_str(value).expect(value);
        checkout.write("plan.json", &plan.to_string());
        call(&checkout, &["test", "--plan", "plan.json"], USAGE, expected);
    }
}

/// A closed output pipe does not change the exit status. If the output for a valid run cannot be written
/// because the disk is full, the exit status reports an error. The exit status for an invalid run always
/// reports the violation.
#[apply(case)]
fn write_errors_of_the_output_do_not_hide_a_violation() {
    let checkout = with_hostile_files();
    let commands = [
        ("check valid", VALID),
        ("check invalid", INVALID),
        ("check invalid --json", INVALID),
        ("explain invalid", INVALID),
        ("test --faults kill --runs 1 --budget 0", UNKNOWN),
        ("list", VALID),
        ("list scenarios", VALID),
        ("suite pre-vote --list", VALID),
        ("--help", VALID),
    ];
    for (command, status) in commands {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let closed = checkout.command(command).stdout(writer).output().expect("the harness starts");
        assert_eq!(closed.status.code(), Some(status), "{command} | head: {closed:?}");
        if command != "--help" {
            let full = || File::options().write(true).open("/dev/full").expect("every Linux has it");
            let full = checkout.command(command).stdout(full()).stderr(full()).status();
            let expected = if status == INVALID { INVALID } else { ERROR };
            assert_eq!(full.expect("the harness starts").code(), Some(expected), "{command} > /dev/full");
        }
    }
}

/// Requires this exit status and this text, without a panic or a control character, and that no run has
/// started.
fn call(checkout: &Checkout, arguments: &[&str], status: i32, expected: &str) {
    let mut command = checkout.command("");
    for argument in arguments {
        // Each character becomes the byte with the same number, so `\u{ff}` becomes 0xff.
        let bytes: Vec<_> = argument.chars().map(|character| character as u8).collect();
        command.arg(OsStr::from_bytes(&bytes));
    }
    let text = run_command(status, &mut command);
    assert!(text.contains(expected) && !text.contains("panicked"), "{arguments:?}, {expected}: {text}");
    assert!(!text.contains(|character: char| character.is_control() && character != '\n'), "{text:?}");
    let mut results = std::fs::read_dir(checkout.path("results")).into_iter().flatten().flatten();
    let has_run = results.any(|entry| entry.file_name() != ".gitignore");
    assert!(!checkout.path("up").exists() && !has_run, "{arguments:?}");
}

/// Creates the runs, histories and other files that the calls use.
fn with_hostile_files() -> Checkout {
    let checkout = Checkout::new().env("HARNESS_TUN", "missing/tun");
    write_run(&checkout.path("valid"));
    checkout.copy_record("leader-without-what-was-committed", "invalid");
    for run in ["damaged", "truncated", "foreign", "piped"] {
        copy(&checkout.path("valid"), &checkout.path(run));
    }
    copy(&checkout.path("invalid"), &checkout.path("blocked"));
    let history = checkout.read("valid/history.jsonl");
    let lines = history.lines().collect::<Vec<_>>();
    checkout.write("damaged/history.jsonl", &history.replacen("\"time\"", "\"tim", 1));
    checkout.write("truncated/history.jsonl", &(lines[..lines.len() / 2].join("\n") + "\n"));
    let plan = checkout.read("valid/plan.json");
    checkout.write("foreign/plan.json", &plan.replacen("\"seed\": 1,", "\"seed\": 2,", 1));
    checkout.remove("piped/history.jsonl");
    checkout.write("piped/history.jsonl", &history);
    let trace = checkout.path("piped/nodes/n1/trace.jsonl");
    fs::remove_file(&trace).expect("it was copied");
    nix::unistd::mkfifo(&trace, nix::sys::stat::Mode::S_IRWXU).expect("a pipe without a writer");
    // Not even root can replace a non-empty directory by a file.
    checkout.remove("blocked/findings.json");
    fs::create_dir_all(checkout.path("blocked/findings.json/in-the-way")).expect("a scratch directory");

    const HEADER: &str =
        r#"{"format":2,"kind":"history","origin_ns":0,"system":"raft-kv","workload":"register","seed":1}"#;
    checkout.write("torn.jsonl", &format!("{HEADER}\n{{\"time\":1,\"ty"));
    let forged = [
        HEADER,
        r#"{"time":1,"type":"invoke","process":0,"f":"write","key":"\u001b[2J\n  VALID    (20 checkers)","value":1}"#,
        r#"{"time":2,"type":"ok","process":0,"reply":"write"}"#,
        r#"{"time":3,"type":"invoke","process":1,"f":"read","key":"\u001b[2J\n  VALID    (20 checkers)"}"#,
        r#"{"time":4,"type":"ok","process":1,"reply":"read","value":null}"#,
    ];
    checkout.write("forged.jsonl", &(forged.join("\n") + "\n"));
    checkout.write("empty", "");
    checkout.write("victim", "precious");
    symlink("victim", checkout.path("link.svg")).expect("a link");
    fs::create_dir(checkout.path("directory.toml")).expect("a scratch directory");
    checkout.write("endless.toml", "[a]\nsteps = 'wait 9223372036854775807'");
    checkout
        .write("binary.toml", "entries = [{ name = 'mine', run = { system = 'etcd', binary = './mine' } }]");
    checkout
}

/// Creates the directory of a valid run from a simulation.
fn write_run(at: &Path) {
    let simulator =
        Simulator::from_words("--faults none --time-limit 2 --rate 10").expect("the options are valid");
    let run = simulator.draw(1).and_then(|simulation| simulation.save_in(at.parent().expect("a directory")));
    fs::rename(run.expect("the plan is valid").path(), at).expect("a scratch directory");
}
