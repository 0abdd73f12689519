//! Notices logs that are late or silent.
//!
//! A log event is timestamped when the harness reads it, and a missing line looks like a node that did
//! nothing. So buffering or log rotation can both invent and hide a violation. The history shows what a log
//! must contain: a write needs a leader, an isolated follower tries to get elected, and a replaced leader
//! steps down.

use super::disturbance::disturbances;
use super::overload::counted_between;
use super::{Evidence, MajorityService, Observable};
use crate::connectivity::StablePeriod;
use crate::history::trace::TraceEvent;
use crate::history::{MILLISECOND, NodeId, Operation, Time, is_write};
use crate::text::seconds;
use crate::timeline::{Health, LeadershipInterval, leadership_intervals};

/// Why the times of logged events are not checked in a run with a gap.
pub const LATE_OR_SILENT: &str = "a log is late or silent";

/// The time within which a logger without a buffer passes on a line.
const WRITTEN_WITHIN: Time = 250 * MILLISECOND;
/// Raft needs two election timeouts, but some libraries wait for a lease first, or check their timers only
/// now and then.
const REACTS_WITHIN_TIMEOUTS: u64 = 6;

/// Describes the first sign that a log is late or silent.
pub fn in_logs(evidence: &Evidence) -> Option<String> {
    // Only in Raft does every write need the leader that the log shows. A lone history lacks the events to
    // tell.
    if evidence.is_traced() || !evidence.shows(Observable::DurableTerm) || evidence.expectations.lacks_logs {
        return None;
    }
    let leaders = leadership_intervals(evidence);
    if leaders.is_empty() {
        return None;
    }

    let faults = disturbances(evidence);
    let are_all_silent = faults.first().is_some_and(|first| {
        !evidence
            .events()
            .any(|(place, event)| is_about_election(event) && evidence.time(place) > first.began)
    });

    for period in &Health::from_evidence(evidence).periods(0) {
        let is_uncertain = faults
            .iter()
            .any(|fault| !fault.is_known_until(period.until) && fault.touches(period.from, period.until));
        if !period.settled || is_uncertain {
            continue;
        }

        let logs = LogsInPeriod { evidence, leaders: &leaders, period, are_all_silent };
        let gap =
            logs.missing_leader().or_else(|| logs.missing_campaign()).or_else(|| logs.missing_step_down());
        if gap.is_some() {
            return gap;
        }
    }
    None
}

fn is_about_election(event: &TraceEvent) -> bool {
    event.entered_term().is_some() || matches!(event, TraceEvent::PreVote { .. })
}

struct LogsInPeriod<'a> {
    evidence: &'a Evidence,
    leaders: &'a [LeadershipInterval],
    period: &'a StablePeriod,
    /// Whether no log has a role or a round after the first fault.
    are_all_silent: bool,
}

impl LogsInPeriod<'_> {
    /// Returns the node, the start and the end of each write through a node with a majority. A write through
    /// another node speaks against the system rather than against its log.
    fn writes(&self) -> impl Iterator<Item = (NodeId, Time, Time)> {
        let all = self.evidence.history.operations();
        let later = &all[all.partition_point(|operation| operation.invoked_at < self.period.from)..];
        let mut with_majority = self.period.topology.servers();
        with_majority.retain(|&node| self.period.reaches_majority(node));
        let ends = |write: &Operation| Some((write.node?, write.invoked_at, write.completed_at?));
        later
            .iter()
            .take_while(|operation| operation.invoked_at < self.period.until)
            .filter(|operation| is_write(operation))
            .filter_map(ends)
            .filter(move |(node, _, completed)| {
                *completed < self.period.until && with_majority.contains(node)
            })
    }

    fn missing_leader(&self) -> Option<String> {
        let with_majority: Vec<NodeId> = self.period.possible_leaders().collect();
        // Before an election timeout has passed, the logs cannot be hiding a successor. A write that early
        // went to the old leader, which a client may reach although its node cannot.
        let election_ms = self.evidence.expectations.raft.map_or(0, |raft| raft.election_ms);
        let earliest_election = self.period.from.saturating_add(election_ms.saturating_mul(MILLISECOND));
        let (node, _, completed) = self.writes().find(|&(node, invoked, completed)| {
            !self.leaders.iter().any(|leader| {
                let is_reachable = with_majority.contains(&leader.node)
                    || self.period.connected(node, leader.node)
                    || completed < earliest_election;
                leader.until.saturating_add(WRITTEN_WITHIN) >= invoked
                    && is_reachable
                    && (leader.from <= completed || !self.exceeds(completed, self.absent_at(leader), 0))
            })
        })?;

        let has_other_leaders = self
            .evidence
            .events()
            .any(|(_, event)| matches!(event, TraceEvent::GroupRole { .. } | TraceEvent::LeaderWithoutTerm));
        if has_other_leaders {
            return None;
        }

        Some(format!(
            "{node} acknowledged a write at {}, when no log showed a leader that it could reach",
            seconds(completed)
        ))
    }

    fn missing_campaign(&self) -> Option<String> {
        let expected = &self.evidence.expectations;
        let raft = expected.raft?;
        let shows_rounds = self.evidence.shows(Observable::PreCandidate);
        let shows_campaigns = self.evidence.shows(Observable::Candidate) && !raft.pre_vote;

        let StablePeriod { from, until, running, .. } = self.period;
        let is_overdue = if !expected.bounds.is_empty() && (shows_rounds || shows_campaigns) {
            // A scenario counts on the timers of Raft. Even if the node is only slow or overloaded, the
            // bounds hold for no reason.
            (until - from).saturating_sub(WRITTEN_WITHIN)
                > raft.timeout_limit_ms().saturating_mul(MILLISECOND)
        } else {
            // If no log has reacted to any fault of the run, a slow timer is the less likely explanation.
            let limit = self.reaction_limit()?;
            shows_rounds
                && self.exceeds(
                    *from,
                    *until,
                    if self.are_all_silent { limit / REACTS_WITHIN_TIMEOUTS * 2 } else { limit },
                )
        };
        if !is_overdue {
            return None;
        }

        let node = running.iter().copied().find(|&node| {
            let hears = |other: NodeId| self.period.receives_from(node, other);
            let has_leader = self.period.possible_leaders().any(hears)
                || self.leaders.iter().any(|leader| leader.touches(*from, *until) && hears(leader.node));
            !has_leader && self.is_silent_since(node, *from)
        })?;
        Some(format!(
            "{node} had no leader from {} to {}, but its log shows no campaign, and no later event",
            seconds(*from),
            seconds(*until)
        ))
    }

    fn missing_step_down(&self) -> Option<String> {
        let limit = self.reaction_limit()?;
        let current = || {
            self.leaders
                .iter()
                .filter(|leader| leader.from <= self.period.from && leader.until >= self.period.until)
        };
        let new = current().max_by_key(|leader| leader.term)?;
        let old = current().find(|old| old.term < new.term && self.period.connected(old.node, new.node))?;
        let serves = self
            .writes()
            .any(|(node, invoked, _)| node == old.node && self.exceeds(self.period.from, invoked, limit));
        if !serves || !self.is_silent_since(old.node, old.from.max(self.period.from)) {
            return None;
        }
        Some(format!(
            "{} served clients under {}, the leader of term {}, but its log still shows it as the leader of term {}",
            old.node, new.node, new.term, old.term
        ))
    }

    /// Returns the time within which a node notices that it has no leader, or another one; `None` if its
    /// timers are unknown.
    fn reaction_limit(&self) -> Option<Time> {
        let expected = &self.evidence.expectations;
        let MajorityService::Required(_) = expected.majority_service else { return None };
        Some((expected.raft?.timeout_limit_ms() / 2).saturating_mul(REACTS_WITHIN_TIMEOUTS * MILLISECOND))
    }

    /// Whether a voter without a fault of its own logs no role and no round from this time until its process
    /// ends.
    fn is_silent_since(&self, node: NodeId, since: Time) -> bool {
        let later = self.evidence.of_node(node).filter(|(at, _)| *at > since).map(|(_, event)| event);
        let mut of_process = later.take_while(|event| !event.ends_process());
        // A node that has served since its start is past its boot, and knows that it is a member.
        let boots = self.evidence.of_node(node).filter(|(at, event)| *at <= since && event.ends_process());
        let since_boot = boots.last().map_or(0, |(at, _)| at)..since;
        let has_served = |write: &Operation| {
            write.first_node == Some(node) && since_boot.contains(&write.invoked_at) && is_write(write)
        };
        self.period.is_voter(node)
            && !self.period.faulty.contains(&node)
            && !of_process.any(is_about_election)
            && self.evidence.history.operations().iter().any(has_served)
    }

    fn exceeds(&self, from: Time, until: Time, limit: Time) -> bool {
        counted_between(&self.evidence.history, from, until) > limit.saturating_add(WRITTEN_WITHIN)
    }

    /// Returns the last time at which the log lacked this election. It is not the fault of a log if the
    /// harness reads it late.
    fn absent_at(&self, leader: &LeadershipInterval) -> Time {
        let mut places = self.evidence.events().map(|(place, _)| place);
        let elected =
            places.find(|place| place.node() == leader.node && self.evidence.time(*place) == leader.from);
        let absent_ns = elected.and_then(|place| Some(place.source()?.absent_at));
        absent_ns.map_or(leader.from, |ns| self.evidence.history.time_of(ns))
    }
}
