//! The situations that a test can need, and that only the steps of a stepped run show.
//!
//! A script can succeed at every step, and still give a bug no chance: the read comes after any lease has
//! ended, or the power loss hits a disk that does not hold the log.

use std::collections::BTreeSet;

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

impl Situation {
    /// Whether no other seed can bring it about.
    pub(super) fn is_lasting(self) -> bool {
        matches!(self, Self::StoredWrites | Self::StoredVotes)
    }

    /// Whether the test's own steps and script show it, whatever other tests have done in the cluster.
    pub(super) fn survives_sharing(self) -> bool {
        self.is_lasting() || matches!(self, Self::SurvivingWrites)
    }

    pub(super) fn has_occurred(self, run: &TestEvidence<'_>) -> bool {
        match self {
            Self::StoredWrites => !run.plan.has_faulty_disks() || run.has_stored_write(),
            Self::StoredVotes => !run.plan.has_faulty_disks() || run.has_stored_vote(),
            Self::ReadsWithinAWholeLease => {
                let promise_ms = run.plan.measured().and_then(|measured| measured.promise_ms);
                let whole = promise_ms.unwrap_or(u64::MAX).min(run.plan.election_ms()) * MILLISECOND;
                let on_slow_clock = whole * 100 / LEASE_RATE_PERCENT.unsigned_abs();
                run.has_read_within(on_slow_clock.saturating_sub(LATENCY), |old, step| {
                    sender(step) == Some(old)
                })
            }
            Self::ReadsSoonAfterAnAnswer => {
                run.has_read_within(run.lease(), |old, step| step.node == old && sender(step).is_some())
            }
            Self::RivalsWithinALease => run.has_rival_within_lease(0),
            Self::RivalsLateInALease => run.has_rival_within_lease(run.lease() / 2),
            Self::TimeoutsDespiteRequests => run.has_timeout_despite_requests(),
            Self::SurvivingWrites => run.has_surviving_write(),
        }
    }

    /// Why a run without it has not tested its rule.
    pub(super) fn if_absent(self) -> &'static str {
        match self {
            Self::StoredWrites => {
                "no majority wrote to {data} between a write and its acknowledgement, and disk faults reach no \
                    other directory; keep the log there"
            }
            Self::StoredVotes => {
                "no candidate wrote to {data} when it began its term, and disk faults reach no other directory; \
                    keep the term and the vote there"
            }
            Self::ReadsWithinAWholeLease => {
                "the old leader was read only after a lease without any margin would have ended; pass \
                    {election_ms} to the nodes, or give them an election timeout of at least 500 ms"
            }
            Self::ReadsSoonAfterAnAnswer => {
                "the old leader was read only when a whole lease had passed since its last answer from a follower"
            }
            Self::RivalsWithinALease => {
                "no rival reached its voter during the lease, or the old leader was read only after it"
            }
            Self::RivalsLateInALease => {
                "no rival reached its voter in the second half of the lease, or the old leader was read only \
                    after it"
            }
            Self::TimeoutsDespiteRequests => {
                "no request of the node with the fast clock reached the winner within an election timeout \
                    before its election"
            }
            Self::SurvivingWrites => {
                "no read returned the write that the script had left waiting, so its entry may have reached no follower"
            }
        }
    }
}

impl TestEvidence<'_> {
    fn time(&self, step: &StepRecord) -> Time {
        self.evidence.history.time_of(step.at_ns)
    }

    /// Whether a majority has written to its disks during an acknowledged write, and no election or restart
    /// explains that. Nor does the probe with which the final heal tests the disks.
    fn has_stored_write(&self) -> bool {
        let writes = self.evidence.history.operations().iter().filter(|operation| is_write(operation));
        let healed = self.evidence.history.stage_start(RunStage::Recovery).unwrap_or(Time::MAX);
        writes.filter(|write| write.completed_at < Some(healed)).any(|write| {
            let period = write.invoked_at..=write.completed_at.unwrap_or(0);
            let steps: Vec<_> = self.steps.iter().filter(|step| period.contains(&self.time(step))).collect();
            let states: BTreeSet<_> = steps.iter().map(|step| (step.node, step.term)).collect();
            let nodes: BTreeSet<_> = steps.iter().map(|step| step.node).collect();
            let writers: BTreeSet<_> =
                steps.iter().filter(|step| step.writes > 0).map(|step| step.node).collect();

            let is_calm = states.len() == nodes.len() && steps.iter().all(|step| step.cause != Cause::Start);
            is_calm && 2 * writers.len() > self.evidence.expectations.nodes.len()
        })
    }

    /// Whether a node has written to its disk while it began a new term. It may log that term a step before
    /// or after it stores it.
    fn has_stored_vote(&self) -> bool {
        let mut highest_term = 0;
        for (position, step) in self.steps.iter().enumerate() {
            if step.term <= highest_term {
                continue;
            }
            highest_term = step.term;

            let is_own = |other: &&StepRecord| other.node == step.node;
            let previous = self.steps[..position].iter().rfind(is_own);
            let next = self.steps[position + 1..].iter().find(is_own);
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
    fn lease(&self) -> Time {
        let longest_ms = self.plan.election_ms() * LEASE_RATE_PERCENT.unsigned_abs() / 100;
        self.plan.measured().and_then(|measured| measured.lease_ms).unwrap_or(longest_ms) * MILLISECOND
    }

    /// The leaders before the ending, whose elections show nothing about the test.
    fn leaders(&self) -> Vec<LeadershipInterval> {
        leadership_intervals(self.evidence)
            .into_iter()
            .filter(|leader| leader.from < self.period.end)
            .collect()
    }

    /// The changes of the leader. The lease of the old one counts from the last step that `begins` it.
    fn takeovers(&self, begins: fn(NodeId, &StepRecord) -> bool) -> Vec<Takeover> {
        let leaders = self.leaders();
        let changes = leaders.iter().zip(leaders.iter().skip(1)).filter(|(old, new)| old.node != new.node);
        changes
            .filter_map(|(old, new)| {
                let before_election = self.steps.iter().take_while(|step| self.time(step) < new.from);
                let start = before_election.filter(|step| begins(old.node, step)).last()?;
                Some(Takeover { old: old.node, lease_from: self.time(start), elected_at: new.from })
            })
            .collect()
    }

    /// Whether a deposed leader was read within this time of the last step that `begins` its lease.
    fn has_read_within(&self, lease: Time, begins: fn(NodeId, &StepRecord) -> bool) -> bool {
        self.takeovers(begins).iter().any(|takeover| self.was_read_within(lease, takeover))
    }

    /// Whether the old leader was asked, during its lease, for a key that its successor had written.
    fn was_read_within(&self, lease: Time, takeover: &Takeover) -> bool {
        let history = &self.evidence.history;
        let healed = history.stage_start(RunStage::Recovery).unwrap_or(Time::MAX);
        let period = takeover.elected_at..healed.min(takeover.lease_from + lease);
        history.operations().iter().any(|read| {
            read.op.is_read_only()
                && read.first_node == Some(takeover.old)
                && period.contains(&read.invoked_at)
                && self.follows_write(read, takeover.elected_at)
        })
    }

    /// Whether one follower has reached another during a lease, and at least this time `after` its start.
    ///
    /// A rival that wins during a lease has found the bug. If the read then comes too late to prove the harm,
    /// the run must not pass.
    fn has_rival_within_lease(&self, after: Time) -> bool {
        let lease = self.lease();
        let takeovers = self.takeovers(|old, step| sender(step) == Some(old));
        let has_rival = |&Takeover { old, lease_from, .. }: &Takeover| {
            let period = lease_from + after..lease_from + lease;
            self.steps.iter().any(|step| {
                let is_between_followers = step.node != old && sender(step).is_some_and(|from| from != old);
                is_between_followers && period.contains(&self.time(step))
            })
        };
        let is_decided = |takeover: &Takeover| {
            takeover.elected_at >= takeover.lease_from + lease || self.was_read_within(lease, takeover)
        };
        takeovers.iter().any(has_rival) && takeovers.iter().all(is_decided)
    }

    /// Whether a node has won less than the shortest timeout after a message from a node with a fast clock,
    /// which proves that the message has not restarted its timer. The last fifth of that time does not count,
    /// because the timer may have fired by then.
    fn has_timeout_despite_requests(&self) -> bool {
        let mut fast = self.evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Fault { fault, action: FaultAction::Inject, nodes, began, .. }
                if fault == CLOCK_RATE.name =>
            {
                Some((nodes, *began))
            }
            _ => None,
        });
        let timeout = self.plan.election_ms() * MILLISECOND;

        fast.any(|(askers, since)| {
            self.leaders().iter().any(|winner| {
                let period =
                    since.max(winner.from.saturating_sub(timeout))..winner.from.saturating_sub(timeout / 5);
                self.steps.iter().any(|step| {
                    step.node == winner.node
                        && sender(step).is_some_and(|from| askers.contains(&from))
                        && period.contains(&self.time(step))
                })
            })
        })
    }

    /// Whether a read has returned the value of the last write that the script requires, although no node had
    /// acknowledged it when its step ended.
    fn has_surviving_write(&self) -> bool {
        let history = &self.evidence.history;
        let mut steps = script::steps(self.script);
        let Some((entry, step)) =
            steps.rfind(|(_, step)| !step.is_optional && !step.effect.written.is_empty())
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

    fn follows_write(&self, read: &Operation, elected_at: Time) -> bool {
        self.evidence.history.operations().iter().any(|write| {
            is_write(write)
                && write.op.written_key() == read.op.key()
                && write.completed_at.is_some_and(|at| (elected_at..=read.invoked_at).contains(&at))
        })
    }
}

/// The node whose message this step has delivered.
fn sender(step: &StepRecord) -> Option<NodeId> {
    match step.cause {
        Cause::Delivery { from, bytes: 1.. } => from,
        _ => None,
    }
}
