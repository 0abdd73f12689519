//! Each of the basic faults has its effect on the nodes, and the run stays valid.

use evidence::history::Time;
use evidence::trace::TraceEvent;
use nemesis::faults::Needs;
use test_runner::require;

use crate::play;

#[apply(case)]
fn a_partition_stops_the_writes_of_the_minority_only() {
    let record = play("partition @away; until 10 answers within 60; until served within 60", "");
    let partition = record.injections().remove(0);
    let writers = record.writers(&partition.period, partition.period.start);
    assert!(!writers.is_empty(), "the majority acknowledged a write");
    assert!(!writers.contains(&partition.nodes[0]), "the isolated node acknowledged none");
}

#[apply(case)]
fn a_killed_node_restarts_from_its_disk_and_serves_again() {
    let record = play("kill @away; until served within 60; heal; until 15 answers by @away within 60", "");
    let kill = record.injections().remove(0);
    let killed = kill.nodes[0];
    let has_restarted = record.events().into_iter().any(|(time, node, event)| {
        node == killed && time > kill.began && matches!(event, TraceEvent::Boot { term: 1.., .. })
    });
    assert!(has_restarted, "{killed} booted again, and knew its term");
    assert!(record.writers(&(kill.period.end..Time::MAX), 0).contains(&killed), "{killed} served again");
}

#[apply(case)]
fn a_fast_clock_makes_a_follower_campaign_between_two_heartbeats() {
    require(Needs::Clocks);
    // Without requests, only heartbeats reset the election timer, and this clock makes them seem too rare.
    let steps = "partition-clients all; clock-rate:clock=both:rate_percent=1500 @away; \
        until campaign by @away within 60; heal; until 20 answers within 60";
    let record = play(steps, "--pre-vote off");
    let skew = record.injections().remove(1);
    let terms = record.terms(skew.nodes[0], skew.began..skew.period.end);
    assert!(!terms.is_empty(), "the follower began a new term, although it was connected with its leader");
}
