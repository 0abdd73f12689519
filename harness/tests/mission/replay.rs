//! A failure is reproduced from its run directory, or in another checkout from its history alone.

use evidence::history::{NodeId, Time};
use evidence::trace::TraceEvent;

use crate::support::recorded_run::{RecordedRun, run_of};
use crate::support::{Checkout, assert_contains, require_exactness};
use crate::{INVALID, run_scenario, with_scenario};

/// With the bug `forget-vote`, the restarted leader has forgotten its vote for itself. So the failure needs
/// the kill, but no lucky timing.
pub(crate) const LEADER_RESTARTS: &str =
    "kill @old; until served within 60; heal; until 5 answers by @old within 60";

#[apply(case)]
fn the_replay_of_a_failure_injects_its_fault_again_and_finds_the_same_violation() {
    let checkout = with_scenario(LEADER_RESTARTS);
    let failed = checkout.json(INVALID, "test --bug forget-vote --rate 30 --scenario ./steps.toml");
    assert_vote_was_forgotten(&checkout, run_of(&failed));

    let replayed = checkout.json(INVALID, "replay --jobs 1");
    assert_eq!(replayed["reproduced"], 1, "{replayed}");
    assert_ne!(run_of(&failed), run_of(&replayed["runs"][0]));
    assert_vote_was_forgotten(&checkout, run_of(&replayed["runs"][0]));
}

#[apply(case)]
fn a_history_is_enough_for_a_replay() {
    let maintainer = with_bug_report();
    let replayed = maintainer.json(INVALID, "replay bug.jsonl --jobs 1");
    assert_vote_was_forgotten(&maintainer, run_of(&replayed["runs"][0]));
}

#[apply(case)]
fn a_stepped_failure_repeats_exactly() {
    require_exactness();
    let maintainer = with_bug_report();
    assert_contains(&maintainer.run(INVALID, "replay bug.jsonl"), &["the same run as the record"]);

    let replayed = maintainer.find("results", "history.jsonl").remove(0);
    // The first line is the header, which says where the run took place.
    assert_eq!(maintainer.read_json_lines(&replayed)[1..], maintainer.read_json_lines("bug.jsonl")[1..]);
}

/// Returns a checkout with `bug.jsonl`, the history of a run that has failed in another checkout.
fn with_bug_report() -> Checkout {
    let reporter = with_scenario(LEADER_RESTARTS);
    run_scenario(&reporter, INVALID, "--bug forget-vote");
    let maintainer = Checkout::new();
    maintainer.write("bug.jsonl", &reporter.read("results/latest/history.jsonl"));
    maintainer
}

/// Requires that the run has killed the leader, that it returned without its vote, and that this was
/// reported.
fn assert_vote_was_forgotten(checkout: &Checkout, run: &str) {
    let record = RecordedRun::read(&checkout.path(run));
    let [kill] = &record.injections()[..] else { panic!("{run} has not exactly one fault") };
    let &(leader, term) = record.leaders(0..kill.began).last().expect("there was a leader");
    assert_eq!((kill.fault.as_str(), &kill.nodes[..]), ("kill", &[leader][..]));
    let has_forgotten = |(_, node, event): &(Time, NodeId, &TraceEvent)| {
        *node == leader
            && matches!(event, TraceEvent::Boot { term: booted, vote: None, .. } if *booted == term)
    };
    assert!(record.events().iter().any(has_forgotten), "{leader} restarted without its vote");
    assert!(checkout.symptoms(run).iter().flatten().any(|symptom| symptom["checker"] == "durable-votes"));
}
