//! Each line of a script is an event with the evidence of its effect, and a failed one has a cause.

use serde_json::json;

use crate::support::{Checkout, assert_contains, require_exactness, with_ordinary};

const TEST: &str = "test --scenario ./steps.toml --mode stepped --rate 5 --seed 1";
const RULE: &str = "rule = 'a rule'\nchecks = ['linearizable']\nnodes = [3]";

#[apply(case)]
fn a_wait_that_times_out_is_named_by_its_line_and_told_in_the_story() {
    require_exactness();
    let checkout = Checkout::new();
    checkout
        .write_steps(3, "restart n3; until answer by n1; partition-clients n1; wait 1; until answer by n1");
    let text = checkout.run(2, TEST);
    assert_eq!(text.matches("the step `until answer by n1` in line 7 timed out").count(), 2, "{text}");

    let steps = checkout.events("step");
    assert_eq!(steps.len(), 5);
    assert_eq!(
        (&steps[0]["step"]["text"], &steps[0]["step"]["outcome"]),
        (&json!("restart n3"), &json!("done"))
    );
    assert_eq!(steps[4]["step"]["outcome"]["failed"]["cause"], "timed-out");
}

#[apply(case)]
fn a_write_ends_only_when_its_large_value_has_arrived() {
    require_exactness();
    let checkout = Checkout::new();
    // At this rate, all values are large, but there are too few operations for a verdict.
    checkout.write_steps(3, "opening");
    checkout.run(2, &TEST.replace("--rate 5", "--rate 1 --value-bytes 800000"));

    let opening = &checkout.events("step")[0]["step"];
    assert!(opening["effect"]["delivered"][0][2].as_u64() > Some(800_000), "{opening}");
}

#[apply(case)]
fn what_is_lost_on_a_cut_link_does_not_arrive_after_the_heal() {
    require_exactness();
    let checkout = Checkout::new();
    let loss =
        "opening; write 1 at n1; cut = partition n1; until injected; lose n1->n2; heal cut; until healed";
    checkout.write_steps(3, &format!("{loss}; optional deliver 1 n1->n2+n3"));
    checkout.run(0, &TEST.replace("--rate 5", "--rate 1"));

    let steps = checkout.events("step");
    let links = |step: usize, kind: &str| -> Vec<_> {
        let all = steps[step]["step"]["effect"][kind].as_array().expect(kind);
        all.iter().map(|link| link[1].clone()).collect()
    };
    assert_eq!((links(4, "lost"), links(7, "delivered")), (vec![json!("n2")], vec![json!("n3")]));
}

#[apply(case)]
fn the_writes_of_other_clients_do_not_stand_in_for_the_scripted_one() {
    require_exactness();
    let checkout = Checkout::new();
    let fields =
        format!("{RULE}\nneeds = ['surviving writes']\nprefers = 'workload=fresh-register,rate=100'");
    let succession = "lose n1->all; elect n2 by n3; deliver n2+n3; lose n1->all; heal; until served; partition follower; wait 0.3";
    checkout.write_test("lost", &fields, &format!("opening; write 1 at n1; {succession}"));
    checkout.write_test("kept", &fields, &format!("opening; write 1 at n1; deliver n1->n2; {succession}"));
    let text = checkout.run(2, "suite ./mine --runs 1 --jobs 1");
    assert_contains(&text, &["1 test passed, 1 not staged", "lost: no read returned the write"]);
}

#[apply(case)]
fn a_restart_does_not_wait_for_another_fault() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_steps(
        3,
        "opening; remove-member:ask=blindly n3; wait 30ms; restart n2; deliver all; until injected",
    );
    checkout.run(0, TEST);
}

#[apply(case)]
fn a_wait_that_always_fails_ends_its_test_after_three_runs() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_test("never", &format!("{RULE}\nruns = 6"), "opening; until installed_snapshot within 1");
    assert_contains(&checkout.run(2, "suite ./mine --jobs 1"), &["no failure in 3 runs"]);
}

#[apply(case)]
fn a_search_does_not_count_a_script_whose_last_wait_has_failed() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_steps(3, "opening; heal; until healed; until installed_snapshot within 1; until served");
    let entry = "name = 'a'\nsearch = true\nruns = 1\nrun = { scenario = './steps.toml', mode = 'stepped', nodes = 3 }";
    checkout.write("search.toml", &format!("[[entries]]\n{entry}"));
    let text = checkout.output("suite ./search.toml --jobs 1 --verbose");
    assert_contains(&text, &["0 of 1 combination"]);
}

#[apply(case)]
fn followers_that_refuse_writes_skip_the_tests_of_forwarding() {
    require_exactness();
    let checkout = with_ordinary("correct");
    let text = checkout.run(2, "suite raft in-flight/forwarded+majority+stays+appends --system kv.toml");
    assert_contains(&text, &["in 0 runs", "followers redirect writes"]);

    checkout.write_test("own", RULE, "held = hold all; deliver all; write 1 at follower");
    assert_contains(
        &checkout.run(2, "suite ./mine --system kv.toml"),
        &["in 1 run", "followers redirect writes"],
    );
}
