//! The situations that a test can need, and that only the steps of a stepped run show.
//!
//! A script can succeed at every step, and still give a bug no chance: the read comes after any lease has
//! ended, or the power loss hits a disk that does not hold the log.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::script::ScriptedWrite;
use evidence::history::{
    Event, FaultAction, MILLISECOND, NodeId, Op, Operation, Reply, RunStage, Time, is_write,
};
use evidence::timeline::{LeadershipInterval, leadership_intervals};
use evidence::{LEASE_RATE_PERCENT, script};
use nemesis::faults::CLOCK_RATE;

use super::test_evidence::TestEvidence;
use crate::results::steps::{Cause, StepRecord};
use crate::series::suite::Situation;

/// A lease begins when its heartbeat is sent, which is up to this time before the heartbeat arrives.
const LATENCY: Time = sandbox::net::LATENCY_MAX.as_nanos() as Time;

/// A change of the leader.
struct Takeover {
    old: NodeId,
    /// When the last lease of the old leader began.
    lease_from: Time,
    elected_at: Time,
}

pub(super) fn has_occurred(situation: Situation, test: &TestEvidence<'_>) -> bool {
    match situation {
        Situation::StoredWrites => !test.plan.has_faulty_disks() || has_stored_write(test),
        Situation::StoredVotes => !test.plan.has_faulty_disks() || has_stored_vote(test),
        Situation::ReadsWithinAWholeLease => {
            let promise_ms = test.plan.measured().and_then(|measured| measured.promise_ms);
            let whole = promise_ms.unwrap_or(u64::MAX).min(test.plan.election_ms()) * MILLISECOND;
            let on_slow_clock = whole * 100 / LEASE_RATE_PERCENT.unsigned_abs();
            has_read_within(test, on_slow_clock.saturating_sub(LATENCY), |old, step| {
                sender(step) == Some(old)
            })
        }
        Situation::ReadsSoonAfterAnAnswer => {
            has_read_within(test, lease(test), |old, step| step.node == old && sender(step).is_some())
        }
        Situation::RivalsWithinALease => has_rival_within_lease(test, 0),
        Situation::RivalsLateInALease => has_rival_within_lease(test, lease(test) / 2),
        Situation::TimeoutsDespiteRequests => has_timeout_despite_requests(test),
        Situation::SurvivingWrites => has_surviving_write(test),
    }
}

fn time_of(test: &TestEvidence<'_>, step: &StepRecord) -> Time {
    test.evidence.history.time_of(step.at_ns)
}

/// Whether a majority has written to its disks during an acknowledged write, and no election or restart
/// explains that. Nor does the probe with which the final heal tests the disks.
fn has_stored_write(test: &TestEvidence<'_>) -> bool {
    let history = &test.evidence.history;
    let healed = history.stage_start(RunStage::Recovery).unwrap_or(Time::MAX);
    for write in history.operations().iter().filter(|operation| is_write(operation)) {
        let Some(completed_at) = write.completed_at.filter(|&at| at < healed) else { continue };
        let period = write.invoked_at..=completed_at;

        let mut terms = BTreeMap::new();
        let mut writers = BTreeSet::new();
        let mut is_calm = true;
        for step in test.steps.iter().filter(|step| period.contains(&time_of(test, step))) {
            let first_term = *terms.entry(step.node).or_insert(step.term);
            is_calm &= step.term == first_term && step.cause != Cause::Start;
            if step.writes > 0 {
                writers.insert(step.node);
            }
        }
        if is_calm && 2 * writers.len() > test.evidence.expectations.nodes.len() {
            return true;
        }
    }
    false
}

/// Whether a node has written to its disk while it began a new term. It may log that term a step before
/// or after it stores it.
fn has_stored_vote(test: &TestEvidence<'_>) -> bool {
    let mut highest_term = 0;
    for (position, step) in test.steps.iter().enumerate() {
        if step.term <= highest_term {
            continue;
        }
        highest_term = step.term;

        let is_own = |other: &&StepRecord| other.node == step.node;
        let previous = test.steps[..position].iter().rfind(is_own);
        let next = test.steps[position + 1..].iter().find(is_own);
        // A start rewrites files, and a delivery may bring entries or make the node the leader.
        let is_timer = |other: &&StepRecord| other.cause == Cause::Timer && other.role == step.role;
        let mut around = previous.into_iter().chain(next).filter(is_timer).chain([step]);
        let has_risen = previous.is_some() && step.cause != Cause::Start;
        if has_risen && around.any(|step| step.writes > 0) {
            return true;
        }
    }
    false
}

/// For how long at least a leader answers reads by itself, or else the longest lease that is valid.
fn lease(test: &TestEvidence<'_>) -> Time {
    let longest_ms = test.plan.election_ms() * LEASE_RATE_PERCENT.unsigned_abs() / 100;
    test.plan.measured().and_then(|measured| measured.lease_ms).unwrap_or(longest_ms) * MILLISECOND
}

/// The leaders before the ending, whose elections show nothing about the test.
fn leaders(test: &TestEvidence<'_>) -> Vec<LeadershipInterval> {
    leadership_intervals(test.evidence).into_iter().filter(|leader| leader.from < test.period.end).collect()
}

/// The changes of the leader. The lease of the old one counts from the last step that `begins` it.
fn takeovers(test: &TestEvidence<'_>, begins: fn(NodeId, &StepRecord) -> bool) -> Vec<Takeover> {
    let mut takeovers = Vec::new();
    for [old, new] in leaders(test).array_windows().filter(|[old, new]| old.node != new.node) {
        let before_election = test.steps.iter().take_while(|step| time_of(test, step) < new.from);
        if let Some(start) = before_election.filter(|step| begins(old.node, step)).last() {
            takeovers.push(Takeover {
                old: old.node,
                lease_from: time_of(test, start),
                elected_at: new.from,
            });
        }
    }
    takeovers
}

/// Whether a deposed leader was read within this time of the last step that `begins` its lease.
fn has_read_within(test: &TestEvidence<'_>, lease: Time, begins: fn(NodeId, &StepRecord) -> bool) -> bool {
    takeovers(test, begins).iter().any(|takeover| was_read_within(test, lease, takeover))
}

/// Whether the old leader was asked, during its lease, for a key that its successor had written.
fn was_read_within(test: &TestEvidence<'_>, lease: Time, takeover: &Takeover) -> bool {
    let history = &test.evidence.history;
    let healed = history.stage_start(RunStage::Recovery).unwrap_or(Time::MAX);
    let period = takeover.elected_at..healed.min(takeover.lease_from + lease);
    history.operations().iter().any(|read| {
        read.op.is_read_only()
            && read.first_node == Some(takeover.old)
            && period.contains(&read.invoked_at)
            && follows_write(test, read, takeover.elected_at)
    })
}

/// Whether one follower has reached another during a lease, and at least this time `after` its start.
///
/// A rival that wins during a lease has found the bug. If the read then comes too late to prove the harm,
/// the run must not pass.
fn has_rival_within_lease(test: &TestEvidence<'_>, after: Time) -> bool {
    let lease = lease(test);
    let takeovers = takeovers(test, |old, step| sender(step) == Some(old));
    let has_rival = |&Takeover { old, lease_from, .. }: &Takeover| {
        let period = lease_from + after..lease_from + lease;
        test.steps.iter().any(|step| {
            let is_between_followers = step.node != old && sender(step).is_some_and(|from| from != old);
            is_between_followers && period.contains(&time_of(test, step))
        })
    };
    let is_decided = |takeover: &Takeover| {
        takeover.elected_at >= takeover.lease_from + lease || was_read_within(test, lease, takeover)
    };
    takeovers.iter().any(has_rival) && takeovers.iter().all(is_decided)
}

/// Whether a node has won less than the shortest timeout after a message from a node with a fast clock,
/// which proves that the message has not restarted its timer. The last fifth of that time does not count,
/// because the timer may have fired by then.
fn has_timeout_despite_requests(test: &TestEvidence<'_>) -> bool {
    let timeout = test.plan.election_ms() * MILLISECOND;
    for (_, event) in test.evidence.history.incidents() {
        let Event::Fault { fault, action: FaultAction::Inject, nodes: fast, began, .. } = event else {
            continue;
        };
        if fault != CLOCK_RATE.name {
            continue;
        }

        for winner in leaders(test) {
            let period =
                winner.from.saturating_sub(timeout).max(*began)..winner.from.saturating_sub(timeout / 5);
            let is_request = |step: &&StepRecord| {
                step.node == winner.node && sender(step).is_some_and(|from| fast.contains(&from))
            };
            if test.steps.iter().filter(is_request).any(|step| period.contains(&time_of(test, step))) {
                return true;
            }
        }
    }
    false
}

/// Whether a read has returned the value of the last write that the script requires, although no node had
/// acknowledged it when its step ended.
fn has_surviving_write(test: &TestEvidence<'_>) -> bool {
    let history = &test.evidence.history;
    let mut steps = script::steps(test.script);
    let Some((entry, step)) = steps.rfind(|(_, step)| !step.is_optional && !step.effect.written.is_empty())
    else {
        return false;
    };

    step.effect.written.iter().any(|ScriptedWrite { key, value }| {
        let mut on_key = history.operations().iter().filter(|operation| operation.op.key() == Some(key));
        let was_waiting = on_key.clone().any(|write| {
            matches!(write.op, Op::Write { value: own, .. } if Some(own) == *value)
                && write.returned().is_none_or(|at| at > entry.time)
        });
        was_waiting && on_key.any(|read| read.reply() == Some(&Reply::Read { value: *value }))
    })
}

fn follows_write(test: &TestEvidence<'_>, read: &Operation, elected_at: Time) -> bool {
    test.evidence.history.operations().iter().any(|write| {
        is_write(write)
            && write.op.written_key() == read.op.key()
            && write.completed_at.is_some_and(|at| (elected_at..=read.invoked_at).contains(&at))
    })
}

/// The node whose message this step has delivered.
fn sender(step: &StepRecord) -> Option<NodeId> {
    match step.cause {
        Cause::Delivery { from, bytes: 1.. } => from,
        _ => None,
    }
}
