//! Workloads, and the verdicts for the same cluster under different consistency requirements.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, assert_workloads, with_subclass};

#[apply(case)]
fn all_workloads_of_raft_kv_run_together_and_each_is_checked() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let list = "register+append+txn+set+counter+queue+lock+unguarded-append+unguarded-counter+fresh-register";
    let test = "test --mode stepped --nodes 1 --seed 1 --faults none --time-limit 3 --rate 200";
    let report = checkout.json(0, &format!("{test} --workload {list}")).to_string();
    for name in list.split('+').filter(|name| *name != "txn") {
        assert_contains(&report, &[&format!("{name}: found a valid order")]);
    }
    checkout.assert_verdicts("valid", &["transactions"]);
}

/// `released/etcd.rs` does the same for gRPC, and for the leases and watches of etcd.
#[apply(case)]
#[each(["http", "http-with-add", "etcd-v3", "redis", "lines"])]
fn each_workload_is_refused_or_valid(client: &str) {
    let checkout = with_subclass(
        "def apply(self, entry):
    if entry.method == 'POST':
        total = int(self.values.get(entry.key, 0)) + int(entry.value)
        entry = entry._replace(method='PUT', value=str(total))
    return super().apply(entry)",
    )
    .with_file("examples/lines.toml")
    .with_file("examples/client.py");

    let (system, further) = match client {
        "http" => ("kv.toml", ""),
        "http-with-add" => {
            checkout.edit("kv.toml", "\nnot_leader", "\nadd = 'POST /{key}/{value}'\nnot_leader");
            ("kv.toml", "counter unguarded-counter")
        }
        "etcd-v3" => {
            ("raft-kv", "append txn set counter queue work-queue lock unguarded-append unguarded-counter")
        }
        "redis" => ("quorum", "set"),
        _ => ("examples/lines.toml", ""),
    };
    // The timers of `quorum` are fixed.
    let timers = if system == "quorum" { "" } else { "--election-timeout 300ms" };
    let options = format!("--system {system} --nodes 3 {timers} --time-limit 2 --rate 50");
    assert_workloads(&checkout, &options, &format!("register fresh-register {further}"));
}

#[apply(case)]
fn replies_that_do_not_fit_their_object_prove_no_lost_write() {
    let checkout = Checkout::new();
    checkout.simulate(0, "--system black-box --workload counter --faults none --time-limit 2 --rate 50");
    for file in ["plan.json", "history.jsonl"].map(|name| format!("results/latest/{name}")) {
        checkout.edit(&file, "\"counter\"", "\"set\"");
    }
    assert_contains(&checkout.run(2, "check results/latest"), &["a set does not support this read"]);
}

#[apply(case)]
fn the_counter_workload_is_valid_and_finds_early_acknowledgements() {
    let checkout = Checkout::new();
    // Without the delay, a read falls between an acknowledgement and its commit only by chance.
    checkout.write_steps(3, "delay:delay_ms=100 leader; wait 3");
    let options = "--workload counter --rate 50 --scenario ./steps.toml";
    checkout.simulate(0, options);
    checkout.simulate(1, &format!("{options} --bug ack-before-commit"));
    checkout.assert_verdicts("invalid", &["linearizable"]);
}

/// An isolated leader does not receive the entries that the other nodes commit under the next leader, so its
/// reads are stale. But the state of the isolated leader never goes back, so the reads are sequentially
/// consistent.
#[apply(case)]
fn serializable_reads_are_sequential_and_not_linearizable() {
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition leader; until successor; wait 2");
    let options = "--reads serializable --rate 50 --scenario ./steps.toml";
    checkout.simulate(1, options);
    checkout.assert_verdicts("invalid", &["linearizable"]);
    checkout.simulate(0, &format!("{options} --consistency sequential"));
    checkout.assert_verdicts("valid", &["sequential"]);
}
