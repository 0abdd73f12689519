//! Unmodified Redis with Sentinel.

use crate::support::{Checkout, WITH_TWO_VERSIONS};

/// The master is isolated together with its sentinel and a third of the clients. The isolated master remains
/// master while another master is elected.
#[apply(case)]
fn redis_loses_acknowledged_writes_only_if_its_master_is_isolated() {
    let checkout = Checkout::new().with_downloads();
    let test = "test --system redis --nodes 3 --workload set --seed 1";
    checkout.run(0, &format!("{test} --faults none --time-limit 4"));
    checkout.assert_verdicts("valid", &["linearizable", "lost-writes"]);

    let report = checkout.json(1, &format!("{test} --faults partition:leader --time-limit 15"));
    checkout.assert_verdicts("invalid", &["lost-writes"]);
    assert!(report["counters"]["two_leaders"].as_u64() > Some(0), "{report}");
    // Each epoch has one elected sentinel, so the elections are correct. Redis loses the writes by design.
    checkout.assert_verdicts("valid", &["election-safety"]);
}

/// Without its log on disk, a node returns empty from a change of version.
#[apply(case)]
fn a_rolling_change_of_version_loses_writes_only_without_the_append_only_file() {
    let checkout = Checkout::new().with_downloads();
    for scenario in WITH_TWO_VERSIONS {
        for (parameter, verdict) in [("", "valid"), ("--param appendonly=no", "invalid")] {
            let words = format!(
                "test --system redis@7.2.8 --other-version 7.2.11 --workload set --rate 60 --seed 1 --keep-going --scenario {scenario} {parameter}"
            );
            println!("{}", checkout.output(&words));
            checkout.assert_verdicts(verdict, &["lost-writes"]);
        }
    }
}
