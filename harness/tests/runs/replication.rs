//! Tests the modes of replication on real processes.

use crate::support::Checkout;

/// Checks that the mode `lossy` loses writes, and that the mode `safe` does not.
fn check_losses(lossy: &str, safe: &str) {
    let summary = Checkout::new()
        .with_file("suites/replication.toml")
        .json(0, &format!("suite suites/replication.toml {lossy} {safe} --runs 1 --seed 1"));
    let lost = |name: &str| {
        let mut cases = summary["cases"].as_array()?.iter();
        cases.find(|case| case["name"].as_str().and_then(|text| text.split(',').next()) == Some(name))?["samples"]["1"]["values"]["lost_writes"].as_f64()
    };
    assert_eq!(
        [lossy, safe].map(|name| lost(name).map(|lost| lost > 0.0)),
        [Some(true), Some(false)],
        "{summary}"
    );
}

#[apply(case)]
#[ignore = "downloads a system"]
fn semi_synchronous_replication_loses_rows_after_its_timeout() {
    check_losses("mysql-semi-sync-1s", "mysql-semi-sync");
}

#[apply(case)]
#[ignore = "downloads a system"]
fn an_unclean_election_loses_committed_records() {
    check_losses("kafka-two-unclean", "kafka-two-clean");
}
