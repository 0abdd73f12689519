//! The leader is lost, the others elect a successor, and the old leader returns.

use evidence::history::Time;
use evidence::trace::TraceEvent;
use nemesis::faults::Needs;
use test_runner::has;

use crate::play;
use crate::support::recorded_run::{Injection, RecordedRun};

#[apply(case)]
fn the_old_leader_returns_after_a_partition() {
    let record = old_leader_returns(uncommitted_entries(), "partition");
    assert!(has_truncated(&record), "its uncommitted entries were removed");
}

#[apply(case)]
fn the_old_leader_returns_after_a_kill() {
    assert!(
        has_truncated(&old_leader_returns(
            &format!("{}; wait 0.1; kill @old", uncommitted_entries()),
            "kill"
        )),
        "its uncommitted entries were removed"
    );
}

#[apply(case)]
fn the_old_leader_returns_after_a_pause() {
    old_leader_returns("pause @old", "pause");
}

/// Cuts off the leader, and gives it entries that no other node has.
fn uncommitted_entries() -> &'static str {
    if has(Needs::Steps) {
        "partition @old; held = hold all; write 3 at @old; heal held"
    } else {
        // Only a stepped run can send writes of its own, so wait for those of the clients. An append before
        // the election could be a late log line about an entry that the others have.
        "partition @old; until leader within 60; until 2 appends by @old within 60"
    }
}

/// Runs steps whose first `fault` affects the leader, and follows the old leader and its successor through
/// the record.
fn old_leader_returns(steps: &str, fault: &str) -> RecordedRun {
    let steps =
        format!("wait 1; {steps}; until 20 answers within 60; heal; until 15 answers by @old within 60");
    // With CheckQuorum, the old leader could step down before a client has written to it.
    let record = play(&steps, if has(Needs::Steps) { "" } else { "--check-quorum off" });
    let injections = record.injections();
    let Injection { nodes, period, .. } = injections.iter().find(|known| known.fault == fault).expect(fault);
    let &(old, old_term) = record.leaders(0..injections[0].began).last().expect("there was a leader");
    assert!(nodes.contains(&old), "{fault} affected {nodes:?}, but {old} was the leader");

    let &(successor, term) =
        record.leaders(injections[0].began..period.end).first().expect("a successor was elected");
    assert!(successor != old && term > old_term, "{successor} in term {term} after {old} in term {old_term}");
    // A node may keep a write until there is a new leader, so the only write in the period can be an old
    // request.
    assert!(record.writers(period, 0).iter().any(|node| *node != old), "the others acknowledged a write");
    assert!(!record.writers(period, period.start).contains(&old), "{old} acknowledged no new write");

    let returned = period.end..Time::MAX;
    assert!(
        record.terms(old, returned.clone()).iter().any(|entered| *entered >= term),
        "{old} learned the new term"
    );
    assert!(record.writers(&returned, 0).contains(&old), "{old} served again");
    record
}

fn has_truncated(record: &RecordedRun) -> bool {
    record.events().iter().any(|(.., event)| matches!(event, TraceEvent::Truncate { .. }))
}
