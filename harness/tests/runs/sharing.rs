//! Tests share a cluster, but neither their evidence nor their failures.

use nix::sys::signal::Signal;
use serde_json::Value as Json;

use crate::support::{Checkout, assert_contains, column, require_exactness, send, wait_for, with_subclass};

const RULE: &str =
    "rule = 'a rule'\nchecks = ['linearizable']\nnodes = [3]\nprefers = 'workload=fresh-register'\nruns = 1";

fn states(summary: &Json) -> Vec<Json> {
    column(&summary["cases"], "tests").iter().map(|rules| rules[0]["state"].clone()).collect()
}

#[apply(case)]
fn a_failure_is_repeated_alone_is_told_at_once_and_comes_first_next_time() {
    require_exactness();
    let checkout = Checkout::new();
    let suite = "suite raft one-vote shorter-log own-vote deposed-read --bug short-log-vote --jobs 1";
    let text = checkout.run(1, suite);
    assert_contains(&text, &["1 test failed, 3 passed", "in shorter-log; the other tests go on"]);
    let plans = checkout.plans("results/latest/runs");
    assert!(plans.iter().all(|plan| plan.test.as_deref() == Some("raft/shorter-log")) && !plans.is_empty());

    let again = checkout.run(1, suite);
    assert!(again.find("shorter-log, seed 1") < again.find("one-vote, seed 1"), "{again}");
}

#[apply(case)]
fn a_violation_that_needs_two_tests_is_reported_with_their_shared_run() {
    require_exactness();
    let checkout = with_subclass(
        "def __init__(self, address, members, data, election_ms):
    print(file=open(f'{data}/starts', 'a'), flush=True)
    assert os.path.getsize(f'{data}/starts') < 3, 'the second restart'
    super().__init__(address, members, data, election_ms)",
    );
    for name in ["a", "b"] {
        checkout.write_test(name, RULE, "opening; restart n2; heal; until served");
    }

    // Neither the advice nor the next series lets the failed test pass alone.
    for seed in 1..=2 {
        let text = checkout.run(1, &format!("suite ./mine --system kv.toml --jobs 1 --seed {seed}"));
        assert!(text.contains("  rerun ") && !text.contains("  retest "), "{text}");
    }

    checkout.write("nightly.toml", "include = ['./mine']\ndefaults.run.system = './kv.toml'");
    let night = "nightly --jobs 1 --allow-programs --shrink-budget 0 --night 2027-01-01";
    let summary = checkout.json(1, night);
    assert_eq!(states(&summary), ["passed", "failed"]);
    for name in column(&summary["failures"], "name") {
        checkout.run(0, &format!("accept {} later", name.as_str().expect("a name")));
    }
    assert_contains(&checkout.run(0, night), &["KNOWN"]);
}

#[apply(case)]
#[each(["SIGTERM", "SIGKILL"])]
fn an_interruption_opens_no_accepted_failure(signal: &str) {
    require_exactness();
    let checkout = Checkout::new();
    let rule = format!("{RULE}\nrequires = 'rate=20'");
    checkout.write_test("a", &rule, "pause follower; wait 1; heal; until served");
    checkout.write_test("b", &rule, "partition leader; until successor; heal; until served");
    checkout.write("nightly.toml", "include = ['./mine']\ndefaults.run.bug = 'ack-before-commit'");
    for test in ["a", "b"] {
        let acceptance = format!(
            "[[accept]]\nsystem = 'raft-kv with ack-before-commit'\nsettings = ['test=mine/{test}']\n\
             kinds = ['lost-write', 'lost-update', 'stale-read', 'stale-read-or-lost-write']\nreason = 'known'"
        );
        checkout.write(&format!("results/saved/{test}.toml"), &acceptance);
    }
    let night = |day| format!("nightly --jobs 1 --shrink-budget 0 --allow-programs --night 2027-01-0{day}");

    let mut first = checkout.start(&night(1));
    let stored =
        || std::fs::read_dir(checkout.path("results/nightly/history/failures")).map_or(0, Iterator::count);
    wait_for("the failure of the shared run", || stored() > 0);
    send(signal.parse::<Signal>().expect("a signal"), &first);
    first.wait().expect("it ends");

    // A cancelled job is continued, and a killed one is followed by the next night.
    for day in if signal == "SIGTERM" { 1..=2 } else { 2..=3 } {
        assert_contains(&checkout.run(0, &night(day)), &["KNOWN"]);
    }
}

#[apply(case)]
fn the_story_of_a_failed_test_is_shrunk() {
    require_exactness();
    let checkout = with_subclass(
        "def __init__(self, address, members, data, election_ms):
    assert not os.path.exists(f'{data}/journal'), 'any restart'
    super().__init__(address, members, data, election_ms)",
    );
    let suite = "suite ./mine --system kv.toml --jobs 1 --election-timeout 300ms --shrink-budget 10m";
    checkout.write_test(
        "a",
        RULE,
        "opening; elect n2; deliver all; elect n3; restart n1; heal; until served",
    );
    let text = checkout.run(1, suite);
    let (_, story) = text.split_once("a smaller scenario that fails like the test a").expect(&text);
    assert!(story.contains("was restarted") && !story.contains("was made to ask"), "{story}");
}
