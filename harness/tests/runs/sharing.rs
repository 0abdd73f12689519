//! Tests share a cluster, but neither their evidence nor their failures.

use serde_json::Value as Json;

use crate::support::{Checkout, assert_contains, column, require_exactness, with_subclass};

const RULE: &str =
    "rule = 'a rule'\nchecks = ['linearizable']\nnodes = [3]\nprefers = 'workload=fresh-register'\nruns = 1";
const CALM: &str = "opening; heal; until served";
const ELECTION: &str = "opening; elect n2; heal; until served";

fn states(summary: &Json) -> Vec<Json> {
    column(&summary["cases"], "tests").iter().map(|rules| rules[0]["state"].clone()).collect()
}

#[apply(case)]
fn a_test_passes_only_by_its_own_part_of_a_shared_run() {
    require_exactness();
    let checkout = Checkout::new();
    let needs_kill = format!("{RULE}\nneeds = ['exits']");
    checkout.write_test("a", &needs_kill, "opening; restart n2; heal; until served");
    checkout.write_test("b", &needs_kill, CALM);
    checkout.write_test("c", RULE, "opening; deliver n2->n3; heal; until served");
    checkout.write_test("d", RULE, &format!("{CALM}; expect exits"));
    checkout.write_test("e", RULE, ELECTION);

    // The three that do not pass are repeated alone.
    assert_contains(&checkout.run(2, "suite ./mine --jobs 1"), &["no failure in 4 runs"]);
    let summary = checkout.read_json("results/latest/summary.json");
    assert_eq!(states(&summary), ["passed", "not-staged", "not-staged", "not-staged", "passed"]);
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
