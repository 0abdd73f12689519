//! The step commands reach their situations on stores with the habits of production systems.
//! `.ci/nightly/designs` tries each test of the suite `raft` on a store that has all of them.

use crate::support::container::require_relay;
use crate::support::{Checkout, assert_contains, require_exactness, with_ordinary};

const SUITE: &str =
    "suite raft --system kv.toml --mode stepped --election-timeout 500ms --jobs 1 --shrink-budget 0";
const TEST: &str = "test --system kv.toml --scenario ./steps.toml --rate 1 --seed 1";
const OPENING: &str = "hold all; wait 0.1; deliver all; elect n1; deliver all; write 1 at n1; deliver all";

/// Returns a checkout with a variant of the ordinary store, whose runs use the `switch` or the `relay`.
fn on_network(network: &str, variant: &str) -> Checkout {
    if network == "relay" {
        require_relay();
    } else {
        require_exactness();
    }
    with_ordinary(variant)
}

#[apply(case)]
#[each(["switch", "relay"])]
fn gossip_skips_no_test(network: &str) {
    let checkout = on_network(network, "gossip");
    assert_contains(&checkout.run(0, &format!("{SUITE} shorter-log")), &["1 test passed"]);
}

#[apply(case)]
fn other_traffic_over_tcp_does_not_let_raft_over_udp_pass() {
    require_exactness();
    let text = with_ordinary("udp-with-keepalives").run(2, &format!("{SUITE} shorter-log"));
    assert_contains(&text, &["1 test skipped", "UDP"]);
}

#[apply(case)]
fn a_script_waits_for_the_startup_commands_of_a_restarted_node() {
    require_exactness();
    let checkout = with_ordinary("locked");
    checkout.append("kv.toml", "[[steps]]\neach_start = true\nrequest = 'GET /unlock'");
    let restart = "kill n2; until injected; heal 2; until healed";
    checkout.write_steps(3, &format!("{OPENING}; {restart}; write 1 at n1; deliver n1<->n2 until commit"));
    checkout.run(0, TEST);
}

#[apply(case)]
#[each(["switch", "relay"])]
fn a_held_connection_keeps_no_server_waiting(network: &str) {
    let checkout = on_network(network, "one-at-a-time");
    // n2 dials n3 first, but the script delivers that message last.
    let steps = "advance 2.1 at n2; write 1 at n1; deliver n1<->n3 until commit; deliver n2->n3";
    checkout.write_steps(3, &format!("{OPENING}; {steps}"));
    checkout.run(0, TEST);
}

#[apply(case)]
#[each(["switch", "relay"])]
fn a_stuck_step_loses_only_messages_that_no_later_step_delivers(network: &str) {
    let checkout = on_network(network, "waits-for-all-votes");
    let election = format!("{OPENING}; advance 1 at n3; campaign n2 by n3; deliver n2<->n3 until leader");

    checkout.write_steps(3, &election);
    checkout.run(0, TEST);
    assert_contains(
        &checkout.read("results/latest/history.jsonl"),
        &["until a node won, with messages lost on n2→n1"],
    );

    checkout.write_steps(3, &format!("{election}; deliver n1+n2"));
    assert_contains(&checkout.run(2, TEST), &["no node won"]);
}

#[apply(case)]
fn a_request_outlasts_the_restart_of_its_voter_also_in_the_relay() {
    let checkout = on_network("relay", "correct");
    checkout.edit("kv.py", "self.storage.save_term(self.term, peer)", "self.storage.vote = peer");
    assert_contains(&checkout.run(1, &format!("{SUITE} durable-vote")), &["two leaders in one term"]);
}

#[apply(case)]
fn a_leader_that_has_stepped_down_passes_no_test_of_its_reads() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let suite = format!("{SUITE} deposed-read --runs 1");
    assert_contains(&checkout.run(0, &suite), &["1 test passed"]);

    // The leader now steps down during the `advance` of the scenario, or just after it.
    checkout.edit("kv.py", "< 2 * self.timeout", "< 0.28 * self.timeout");
    assert_contains(&checkout.run(2, &suite), &["1 test not staged", "no deposed reads"]);
}

#[apply(case)]
fn a_step_can_name_several_roles() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let steps = "hold all\nread at @old\nelect @a by @b\nsame-term @a+@b\ndeliver @a<->@b+@old\nheal";
    let roles = "{ old = 'leader', a = 'follower', b = 'follower' }";
    checkout.write("steps.toml", &format!("[roles]\nnodes = [3]\nroles = {roles}\nsteps = '''\n{steps}'''"));
    checkout.run(0, TEST);
    assert_contains(
        &checkout.read("results/latest/history.jsonl"),
        &["same-term @a+@b", "deliver @a<->@b+@old"],
    );
}
