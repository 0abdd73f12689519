//! Tests unmodified Redis with Sentinel on real processes. The tests download Redis if it is not in the cache, so they
//! run only with `cargo test --workspace --test runs -- --ignored`.

use serde_json::Value as Json;

use crate::common::{Scratch, fetch, harness, object, shown};

const REDIS: &str = "redis";

/// Runs a test with three nodes. Returns the exit status and the JSON object.
fn run(name: &str, args: &[&str]) -> (Option<i32>, Json) {
    let scratch = Scratch::new(name);
    let base = ["test", "--system", REDIS, "--nodes", "3", "--workload", "set", "--seed", "1", "--json"];
    let output = harness(scratch.path(), &[&base, args].concat()).output().expect("the harness starts");
    (output.status.code(), object(&output))
}

fn finding<'a>(object: &'a Json, checker: &str) -> &'a Json {
    let findings = object["findings"].as_array().expect("a list");
    let finding = findings.iter().find(|finding| finding["checker"] == checker);
    finding.unwrap_or_else(|| panic!("no finding of {checker} in {object}"))
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn redis_is_valid_without_faults() {
    fetch(REDIS);
    let (status, object) = run("redis-calm", &["--faults", "none", "--time-limit", "4"]);
    assert_eq!(status, Some(0), "{object}");
    for name in ["linearizable", "lost-writes"] {
        assert_eq!(finding(&object, name)["verdict"], "valid", "{object}");
    }
}

/// The master is isolated together with its sentinel and a third of the clients. The isolated master remains master
/// while another master is elected.
#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn redis_loses_acknowledged_writes_of_an_isolated_master() {
    fetch(REDIS);
    let (status, object) = run("redis-cut", &["--faults", "partition:leader", "--time-limit", "15"]);
    assert_eq!(status, Some(1), "{object}");
    let lost = finding(&object, "lost-writes");
    assert_eq!(lost["verdict"], "invalid", "{object}");
    assert!(
        lost["summary"].as_str().is_some_and(|text| text.contains("acknowledged writes were lost")),
        "{object}"
    );
    assert!(object["counters"]["two_leaders"].as_u64() > Some(0), "{object}");
    // Each epoch has one elected sentinel, so the elections are correct. Redis loses the writes by design.
    assert_eq!(finding(&object, "election-safety")["verdict"], "valid", "{object}");
}

#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn options_that_redis_does_not_support_are_rejected_before_any_process_starts() {
    fetch(REDIS);
    let scratch = Scratch::new("redis-refused");
    let rejection = |args: &[&str]| {
        let args = [&["test", "--system", REDIS], args].concat();
        let output = harness(scratch.path(), &args).output().expect("the harness starts");
        assert_eq!(output.status.code(), Some(254), "{}", shown(&output));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(rejection(&["--workload", "txn"]).contains("--workload txn"));
    assert!(rejection(&["--heartbeat", "50ms"]).contains("does not pass this setting"));
}

/// Without its log on disk, a node returns empty from a change of version.
#[apply(case)]
#[ignore = "downloads a system; runs every night"]
fn a_rolling_change_of_version_loses_writes_only_without_the_append_only_file() {
    let scratch = Scratch::new("redis-rolling");
    for scenario in crate::scenarios::WITH_TWO_VERSIONS {
        for (parameter, verdict) in [("", "valid"), ("--param appendonly=no", "invalid")] {
            let words = format!(
                "test --system redis@7.2.8 --other-version 7.2.11 --workload set --rate 60 --seed 1 --keep-going --json --scenario {scenario} {parameter}"
            );
            let output = harness(scratch.path(), &Vec::from_iter(words.split_whitespace()))
                .output()
                .expect("the harness starts");
            assert_eq!(finding(&object(&output), "lost-writes")["verdict"], verdict, "{}", shown(&output));
        }
    }
}
