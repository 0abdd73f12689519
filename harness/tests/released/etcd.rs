//! Unmodified etcd.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, assert_workloads, with_bundled};

#[apply(case)]
fn etcd_survives_the_loss_of_its_leader() {
    let checkout = Checkout::new().with_downloads();
    let report = checkout
        .json(0, "test --system etcd --nodes 3 --faults kill:leader --time-limit 8 --seed 1 --rate 100");
    checkout.assert_verdicts("valid", &["linearizable", "election-safety", "monotone", "same-states"]);
    // The traces of etcd contain no log entries.
    assert_contains(&report["not_checked"].to_string(), &["log-matching"]);
    assert!(checkout.finding("log-matching").is_null());
    assert!(report["leader_changes"].as_u64() >= Some(1), "{report}");
}

#[apply(case)]
fn etcd_survives_compactions_and_changes_of_version() {
    let checkout = Checkout::new().with_downloads();
    for (options, checker) in [
        ("--workload watch --faults compact,kill", "watch"),
        ("--scenario rolling-downgrade --other-version 3.5.16", "same-configuration"),
    ] {
        checkout.run(0, &format!("test --system etcd@3.5.30 --nodes 3 --rate 80 --seed 1 {options}"));
        checkout.assert_verdicts("valid", &[checker]);
    }
}

#[apply(case)]
fn etcd_with_host_names_survives_new_addresses() {
    require(Needs::Packets);
    let checkout = with_bundled("etcd").with_downloads();
    checkout.edit(
        "etcd.toml",
        r#"advertise-peer-urls", "http://{address}"#,
        r#"advertise-peer-urls", "http://{node}"#,
    );
    checkout.edit("etcd.toml", "{node}=http://{address}", "{node}=http://{node}");
    let mut steps = Vec::new();
    for fault in ["new-address leader", "new-address followers", "new-address all"] {
        steps.extend(["wait 1", fault, "heal", "until healed", "until caught-up within 30"]);
    }
    checkout.write_steps(3, &steps.join("; "));
    checkout.run(0, "test --system ./etcd.toml --mode real-time --seed 1 --rate 20 --scenario ./steps.toml");
    checkout.proven_effects();
}

#[apply(case)]
fn the_stale_read_of_etcd_is_found_through_grpc() {
    let text = with_bundled("etcd")
        .with_downloads()
        .with_file("docs/finds/etcd-stale-read.toml")
        .output("test --system ./grpc.toml --scenario docs/finds/etcd-stale-read.toml --runs 5");
    assert_contains(&text, &["INVALID", "stale read"]);
}

#[apply(case)]
#[each(["etcd", "./grpc.toml"])]
fn each_workload_is_refused_or_valid(system: &str) {
    require(Needs::Steps);
    let further = match system {
        "etcd" => {
            "append txn set counter queue work-queue lock unguarded-append unguarded-counter guarded-txn lease \
             fenced-append watch"
        }
        _ => "",
    };
    let options = format!("--system {system} --nodes 3 --time-limit 10 --rate 50");
    assert_workloads(
        &with_bundled("etcd").with_downloads(),
        &options,
        &format!("register fresh-register {further}"),
    );
}
