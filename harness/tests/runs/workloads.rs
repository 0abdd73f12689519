//! Tests workloads on real processes, and the verdicts for the same cluster with different consistency requirements.

use serde_json::Value as Json;

use crate::common::{Scratch, harness, object, shown};

/// Runs a test with three nodes, without faults unless `args` contains `--faults`. Returns the exit status and the JSON
/// object.
fn run(name: &str, args: &[&str]) -> (i32, Json) {
    let scratch = Scratch::new(name);
    let base = ["test", "--nodes", "3", "--seed", "1", "--json"];
    let no_faults = ["--faults", "none", "--time-limit", "2"];
    let no_faults = if args.contains(&"--faults") { &[][..] } else { &no_faults };
    let output =
        harness(scratch.path(), &[&base, no_faults, args].concat()).output().expect("the harness starts");
    let status = output.status.code().unwrap_or_else(|| panic!("it was killed: {}", shown(&output)));
    assert!(status < 254, "{}", shown(&output));
    (status, object(&output))
}

fn verdict<'a>(object: &'a Json, checker: &str) -> &'a Json {
    let findings = object["findings"].as_array().expect("a list");
    let finding = findings.iter().find(|finding| finding["checker"] == checker);
    &finding.unwrap_or_else(|| panic!("no finding of {checker} in {object}"))["verdict"]
}

fn assert_valid(workload: &str, checkers: &[&str]) {
    let (status, object) = run(workload, &["--workload", workload]);
    assert_eq!(status, 0, "{object}");
    for checker in checkers {
        assert_eq!(verdict(&object, checker), "valid", "{object}");
    }
}

#[apply(case)]
fn all_workloads_of_raft_kv_run_together_and_each_is_checked() {
    let list = "register+append+txn+set+counter+queue+lock+unguarded-append+unguarded-counter+fresh-register";
    let (status, object) = run("together", &["--workload", list, "--faults", "none", "--time-limit", "6"]);
    assert_eq!(status, 0, "{object}");
    for name in list.split('+').filter(|name| *name != "txn") {
        assert!(object.to_string().contains(&format!("{name}: found a valid order")), "{name}: {object}");
    }
    assert_eq!(verdict(&object, "transactions"), "valid");
}

#[apply(case)]
#[ignore = "second tier"]
fn the_counter_workload_is_valid_and_finds_early_acknowledgements() {
    assert_valid("counter", &["linearizable"]);
    // Without the delay, a read falls between an acknowledgement and its commit only by chance.
    let args = "--workload counter --bug ack-before-commit --faults delay:leader:delay_ms=100 --time-limit 8";
    let (status, object) = run("counter-bug", &args.split(' ').collect::<Vec<_>>());
    assert_eq!((status, verdict(&object, "linearizable")), (1, &Json::from("invalid")), "{object}");
}

/// An isolated leader does not receive the entries that the other nodes commit under the next leader, so its reads are
/// stale. But the state of the isolated leader never goes back, so the reads are sequentially consistent.
#[apply(case)]
#[ignore = "second tier"]
fn serializable_reads_are_sequential_and_not_linearizable() {
    // Use short timeouts, so that a new leader is elected long before the partition ends.
    let reads = ["--reads", "serializable", "--heartbeat", "30ms", "--election-timeout", "300ms"];
    let reads = [&reads[..], &["--faults", "partition:leader", "--time-limit", "5"]].concat();
    let (status, object) = run("serializable", &reads);
    assert_eq!((status, verdict(&object, "linearizable")), (1, &Json::from("invalid")), "{object}");
    let (status, object) = run("sequential", &[&reads[..], &["--consistency", "sequential"]].concat());
    assert_eq!((status, verdict(&object, "sequential")), (0, &Json::from("valid")), "{object}");
}

#[apply(case)]
fn a_staleness_bound_is_rejected_for_workloads_other_than_registers() {
    let scratch = Scratch::new("aged");
    let args = ["test", "--workload", "set", "--consistency", "stale-ms=100"];
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(254), "{}", shown(&output));
    assert!(shown(&output).contains("only for registers"), "{}", shown(&output));
}
