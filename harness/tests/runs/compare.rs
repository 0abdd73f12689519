//! Tests `harness compare` on real processes. The command executes pairs of runs in parallel and reports their
//! differences.

use std::fs;

use crate::common::{Scratch, harness, object, shown};

#[test]
fn parallel_pairs_are_reported_in_the_order_of_their_seeds() {
    let scratch = Scratch::new("compare");
    let common =
        ["--nodes", "3", "--faults", "none", "--time-limit", "2", "--runs", "3", "--seed", "5", "--json"];
    let args =
        [&["compare", "--a", "pre-vote=off", "--b", "pre-vote=on", "--jobs", "2"], &common[..]].concat();
    let output = harness(scratch.path(), &args).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let object = object(&output);
    assert_eq!(object["what"], "no faults on raft-kv, 3 nodes");
    assert_eq!(object["decided"], false, "three pairs decide nothing");
    let pairs = object["pairs"].as_array().expect("a list");
    let seeds = pairs.iter().map(|pair| pair["seed"].as_u64().expect("a number")).collect::<Vec<_>>();
    assert_eq!(seeds, [5, 6, 7]);
    for pair in pairs {
        let plan = |side: &str| {
            let run = pair[side]["run"].as_str().expect("a path");
            fs::read_to_string(format!("{run}/plan.json")).expect("every run has a plan")
        };
        assert_eq!(
            plan("a")
                .replace("\"pre_vote\": false", "\"pre_vote\": true")
                .replace("\"pre-vote\": \"off\"", "\"pre-vote\": \"on\""),
            plan("b"),
            "the plans differ only in one setting"
        );
    }
    let rise =
        object["measures"].as_array().expect("a list").iter().find(|row| row["measure"] == "term_rise");
    assert_eq!(rise.expect("it is measured")["pairs"], 3);
    let picture = fs::read_to_string(object["picture"].as_str().expect("a path")).expect("it was drawn");
    assert!(picture.contains("A: pre-vote=off") && picture.contains("a typical pair of 3"), "{picture}");
}
