//! What users publish has no secret of their description, and what a night leaves on the disk stays small.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, run_command};

const NIGHT: &str = "nightly --night 2027-01-01 --shrink-budget 0 --jobs 1 --allow-programs";
const SEARCH: &str = "--recursive --exclude-dir=runs --exclude-dir=calibration SECRET results";
const CUT: &str = "scenario = 'steps.toml', mode = 'stepped', rate = 10, concurrency = 6";

/// raft-kv with a planted bug. Each word that begins with SECRET stands for one.
const DESCRIPTION: &str = r#"
name = "mykv"
about = "a store with a licence"
library = "etcd-raft"
client.etcd-v3.port = 2379
values.licence = "SECRET-value"

[node]
command = [
  "/proc/self/exe", "raft-kv", "--id={id}", "--peers={members}", "--listen-client={address}:2379",
  "--data-dir={data}", "--election-ms={election_ms}", "--seed={seed}", "--bug=ack-before-commit",
]
member = "{id}={address}:2380"
env = { LICENCE = "{licence}", PASSWORD = "SECRET-env" }
files."server.key" = "SECRET-file"

[[steps]]
command = ["sh", "-c", "echo token=SECRET-saved", "SECRET-argument"]
save = { token = 'token=(\S+)' }

[actions]
status = { request = "POST /v3/maintenance/status", body = '{"token": "{token}"}', save.commit = "/raftIndex" }
"#;

fn with_short_partition() -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition leader; until successor; wait 1");
    checkout
}

#[apply(case)]
fn no_published_file_has_a_secret_and_a_replay_takes_the_description_from_the_checkout() {
    let ci = with_short_partition();
    ci.write("mykv.toml", DESCRIPTION);
    ci.write_suite(&format!("system = './mykv.toml', {CUT}"));
    ci.run(1, &format!("{NIGHT} --runs 1"));

    let history = ci.find("results/nightly/2027-01-01-1of1/runs", "history.jsonl").remove(0);
    let run = history.trim_end_matches("/history.jsonl");
    ci.run(0, &format!("report {run} --save lost"));
    assert_contains(&ci.read(&format!("{run}/plan.json")), &["SECRET-env"]);
    run_command(1, ci.program("grep", SEARCH).arg(&history));

    // Without the description, a history is still judged and settled like its run.
    let laptop = Checkout::new();
    laptop.write("bug.jsonl", &ci.read(&history));
    ci.run(0, &format!("close {run} fixed --saved closed --results none"));
    laptop.run(0, "close bug.jsonl fixed --saved closed");
    let closed = |checkout: &Checkout| run_command(0, &mut checkout.program("grep", "-rv ^programs closed"));
    assert_eq!(closed(&laptop), closed(&ci));
    drop(ci);
    laptop.run(1, "explain bug.jsonl");
    assert_contains(&laptop.run(254, "replay bug.jsonl --allow-programs"), &["has no copy", "--system"]);

    laptop.write("mykv.toml", &DESCRIPTION.replace("SECRET-env", "another"));
    let text = laptop.run(1, "replay bug.jsonl --allow-programs --jobs 1");
    assert_eq!(text.matches("in the description has changed").count(), 1, "{text}");
    assert_contains(&text, &["`node` in the description has changed"]);
}

#[apply(case)]
fn a_night_keeps_about_ten_runs_of_a_failure_and_counts_all() {
    let checkout = with_short_partition();
    checkout.write_suite(&format!("bug = 'ack-before-commit', {CUT}"));
    checkout.append("nightly.toml", "expect = 'valid'");

    let summary = checkout.json(1, &format!("{NIGHT} --runs 14"));
    let failures = summary["failures"].as_array().expect("a list");
    let hits: u64 = failures.iter().filter_map(|failure| failure["hits"].as_u64()).sum();
    assert!(hits >= summary["cases"][0]["invalid"].as_u64().expect("a number") && hits >= 13, "{summary}");
    let kept = checkout.find("results/nightly/2027-01-01-1of1/runs", "plan.json").len();
    // A run with a new symptom is kept too.
    assert!((10..=12).contains(&kept), "{kept} runs");
}

#[apply(case)]
fn the_command_of_a_failed_boot_reaches_neither_the_terminal_nor_a_report() {
    let checkout = with_short_partition();
    checkout.write(
        "mykv.toml",
        &DESCRIPTION.replace(r#""/proc/self/exe", "raft-kv""#, r#""false", "SECRET-flag""#),
    );
    // Beside a system that works, the night gets a report.
    checkout.write_suite(&format!("system = './mykv.toml', {CUT}"));
    checkout.append("nightly.toml", &format!("[[entries]]\nname = 'b'\nrun = {{ {CUT} }}"));

    let text = checkout.run(255, &format!("{NIGHT} --runs 1"));
    assert!(text.contains("the command of n") && !text.contains("SECRET"), "{text}");
    assert_contains(&checkout.read("results/latest/summary.md"), &["while booting"]);
    run_command(1, &mut checkout.program("grep", SEARCH));
}
