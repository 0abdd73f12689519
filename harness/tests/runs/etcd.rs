//! Tests unmodified etcd on real processes. The tests download etcd if it is not in the cache, so they run only with
//! `cargo test --workspace --test runs -- --ignored`.

use crate::common::{Scratch, fetch, harness, object, shown};

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn etcd_survives_the_death_of_its_leader() {
    fetch("etcd");
    let scratch = Scratch::new("etcd");
    let args = ["test", "--system", "etcd", "--nodes", "3", "--faults", "kill:leader"];
    let rest = ["--time-limit", "8", "--seed", "1", "--rate", "100", "--json"];
    let output = harness(scratch.path(), &[&args[..], &rest].concat()).output().expect("the harness starts");
    let object = object(&output);
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let judged = object["findings"].as_array().expect("a list");
    let is_valid = |name: &str| judged.iter().any(|f| f["checker"] == name && f["verdict"] == "valid");
    for name in ["linearizable", "election-safety", "monotone", "same-states"] {
        assert!(is_valid(name), "{name}: {object}");
    }
    // The traces of etcd contain no log entries, so log-matching is not checked.
    let not_covered = object["not_checked"].as_array().expect("a list");
    assert!(not_covered.iter().any(|item| item["checker"] == "log-matching"), "{object}");
    assert!(!judged.iter().any(|finding| finding["checker"] == "log-matching"), "{object}");
    assert!(object["leader_changes"].as_u64() >= Some(1), "{object}");
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn options_that_etcd_does_not_support_are_rejected_before_any_process_starts() {
    fetch("etcd@3.4.23");
    let scratch = Scratch::new("etcd-refused");
    let rejection = |args: &[&str]| {
        let args = [&["test", "--system", "etcd@3.4.23"], args].concat();
        let output = harness(scratch.path(), &args).output().expect("the harness starts");
        assert_eq!(output.status.code(), Some(254), "{}", shown(&output));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(rejection(&["--reads", "lease"]).contains("--reads lease"));
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn etcd_survives_compactions_changes_of_version_and_a_restoration() {
    fetch("etcd@3.5.16");
    fetch("etcd@3.5.30");
    let scratch = Scratch::new("etcd-maintenance");
    for (options, checker) in [
        ("--workload watch --faults compact,kill", "watch"),
        ("--scenario rolling-downgrade --other-version 3.5.16", "same-configuration"),
        ("--faults lose-majority --workload set", "restoration"),
    ] {
        let args = format!("test --system etcd@3.5.30 --nodes 3 --rate 80 --seed 1 --json {options}");
        let args = args.split(' ').collect::<Vec<_>>();
        let output = harness(scratch.path(), &args).output().expect("the harness starts");
        assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
        let object = object(&output);
        assert!(
            object["findings"].as_array().expect("a list").iter().any(|f| f["checker"] == checker),
            "{object}"
        );
    }
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn the_stale_read_of_etcd_is_found_through_grpc() {
    let scratch = Scratch::new("etcd-grpc");
    let system = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster-under-test/systems/bundled/etcd/grpc.toml");
    let args = ["test", "--system", system, "--scenario", "late-responses-to-old-leader", "--runs", "5"];
    let text = shown(&harness(scratch.path(), &args).output().expect("the harness starts"));
    assert!(text.contains("like the known bug etcd-stale-read"), "{text}");
}
