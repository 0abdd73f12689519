//! The states of the nodes, as their digests and their statuses show them.

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, assert_contains, with_toy};

const TEST: &str = "test --system mine.toml --seed 1 --rate 10 --scenario ./steps.toml";

/// Returns nodes whose index and digest are the Python expression `answer`. In it, `t` is the number of
/// seconds since the first comparison, and `odd` holds on n2 until its restart. The harness also asks once
/// after the boot, to learn whether the action works.
fn with_digests(saves_index: bool, answer: &str) -> Checkout {
    let script = format!(
        "
marker = f'{{sys.argv[1]}}/started-{{node}}'
odd, asked, get = node == 2 and not os.path.exists(marker), [], toy.Handler.do_GET
open(marker, 'w')
def do_GET(self):
    if self.path != '/digest': return get(self)
    asked.append(time.time())
    t = int(asked[-1] - asked[:2][-1])
    self.wfile.write(b'HTTP/1.1 200 -\\r\\ncontent-length: 7\\r\\n\\r\\n%3d %3d' % ({answer}))
toy.Handler.do_GET = do_GET"
    );
    let index = if saves_index { r"index = '(\d+) +\d+$'," } else { "" };
    let save = format!(r"{{ {index} digest = '(\d+)$' }}");
    with_toy(&format!("actions.digest = {{ request = 'GET /digest', save = {save} }}"), &script)
}

#[apply(case)]
fn a_different_state_counts_although_a_restart_repairs_it_unless_the_digest_only_lags() {
    require(Needs::Steps);
    let calm = "[first]\nnodes = [3]\nsteps = 'wait 1'";
    let restart = &*format!("{calm}\n[second]\nsteps = 'kill n2'");
    for (scenarios, saves_index, answer, status) in [
        (restart, true, "7, odd", 1),
        (restart, true, "7, odd and t < 8", 0),
        (calm, true, "7, odd and t < 8", 0),
        // Without an index, n2 may only be behind.
        (restart, false, "7, odd", 0),
        // Entries of the system itself must neither hide a difference, nor make one of a lag.
        (calm, true, "7 if odd else 7 + t, odd", 1),
        (calm, true, "7 + t, 7 + t - odd", 2),
        // n2 never reports a digest.
        (calm, true, "7, 1 // (not odd)", 2),
        // The request fails from the third second on.
        (restart, true, "7, odd and 1 // (t < 3)", 2),
    ] {
        let checkout = with_digests(saves_index, answer);
        checkout.write("steps.toml", scenarios);
        let text = checkout.run(status, &format!("{TEST} --mode stepped"));
        assert_eq!(text.contains("state of n2 at position 7"), status == 1, "{text}");
        assert_eq!(
            checkout.finding("same-states")["verdict"],
            ["valid", "invalid", "unknown"][status as usize]
        );
    }
}

#[apply(case)]
fn digests_without_an_index_are_compared_only_if_all_nodes_have_recovered() {
    require(Needs::Steps);
    let checkout = with_digests(false, "7, node == 2");
    checkout.write_steps(3, "kill n2");
    let test = format!("{TEST} --mode stepped --recovery-limit 3");
    checkout.run(1, &test);
    assert_eq!(checkout.finding("same-states")["verdict"], "invalid");
    let refusing = "toy.refuses = lambda: node == 2 and not odd\ntoy.serve()";
    checkout.edit("mine.py", "toy.serve()", refusing);
    checkout.run(1, &test);
    assert_eq!(checkout.finding("recovery")["verdict"], "invalid");
    assert_ne!(checkout.finding("same-states")["verdict"], "invalid");
}

#[apply(case)]
fn digests_that_never_become_comparable_are_not_valid() {
    require(Needs::Steps);
    let checkout = with_digests(true, "node, 0");
    checkout.write_steps(3, "wait 1");
    assert_contains(
        &checkout.run(2, &format!("{TEST} --mode stepped")),
        &["n1: index 1; n2: index 2; n3: index 3"],
    );
}

#[apply(case)]
fn a_voter_that_forwards_requests_but_never_catches_up_is_invalid() {
    require(Needs::Steps);
    // The other indexes must rise, because a status that stands still everywhere counts as wrong.
    let status = r"actions.status.command = ['sh', '-c', '[ {id} = 3 ] && echo 1 || date +%s%3N']
        actions.status.save.applied = '(\d+)'";
    let checkout = with_toy(status, "");
    checkout.write_steps(3, "wait 3");
    assert_contains(
        &checkout.run(1, &format!("{TEST} --mode stepped --recovery-limit 12")),
        &["n3 was still at index 1"],
    );
}

#[apply(case)]
fn every_node_must_reach_the_last_write() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write_steps(3, "partition follower; wait 1; heal");
    checkout.run(0, "test --system black-box --seed 2 --rate 20 --scenario ./steps.toml --mode stepped");
    let trace = checkout.read("results/latest/nodes/n1/trace.jsonl");
    let applied = |line| serde_json::from_str::<Json>(line).expect("JSON")["applied"].as_u64();
    let last = trace.lines().filter_map(applied).max().expect("a status");
    assert_eq!(checkout.finding("replication")["summary"], format!("3 nodes reached index {last}"));
}

#[apply(case)]
fn a_node_that_no_longer_reports_its_digest_is_stuck() {
    require(Needs::Steps);
    let checkout = with_digests(true, "7, 1 // (node != 2 or len(asked) == 1)");
    checkout.write_steps(3, "wait 2");
    let text = checkout.run(1, &format!("{TEST} --mode stepped --recovery-limit 2"));
    assert_eq!(checkout.violations("recovery"), ["node-is-stuck"]);
    assert_contains(&text, &["stuck on n2", "`actions.digest`"]);
}
