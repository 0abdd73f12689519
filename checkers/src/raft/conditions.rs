//! What the faults of a run allow a checker to assume about the timers of nodes and about their messages.
//!
//! [`Health`] says when a fault *may* have acted. This file adds what the traces show, and when a fault has
//! *certainly* acted: from the end of its injection to the start of its heal. Every answer errs on the side
//! of the system under test.

use std::cell::OnceCell;

use evidence::disturbance::Disturbance;
use evidence::history::trace::{Trace, TraceEvent, TraceLine};
use evidence::history::{Event, FINAL_HEAL, FaultAction, MILLISECOND, NodeId, Operation, RunStage, Time};
use evidence::timeline::{FaultPeriod, Health, SETTLING, Window};
use evidence::{Evidence, Observable, RaftSettings, Tolerance, overload};

use super::events::{ClusterEvents, ElectionEvent, NodeEvent, Tenure};

pub(super) const SECOND: Time = 1000 * MILLISECOND;

/// A history that ends before the final heal may lack the fault that explains a later line of a trace. A run
/// that is cut short still records that heal, although it has no recovery stage.
pub(super) fn has_all_faults(evidence: &Evidence) -> bool {
    let has = |stage| evidence.history.stage_start(stage).is_some();
    let is_final_heal = |event: &Event| matches!(event, Event::Fault { fault, .. } if fault == FINAL_HEAL);
    has(RunStage::Recovery)
        || !has(RunStage::Drive)
        || evidence.history.incidents().iter().any(|(_, event)| is_final_heal(event))
}

/// The timing and the faults of a run. The events are computed when they are first needed.
pub(super) struct Conditions<'a> {
    pub(super) evidence: &'a Evidence,
    pub(super) settings: RaftSettings,
    pub(super) heartbeat: Time,
    /// The minimum election timeout.
    pub(super) election: Time,
    /// The time by which a timer and a few messages and syncs together can be late without a fault.
    pub(super) slack: Time,
    events: OnceCell<ClusterEvents<'a>>,
    pub(super) health: Health<'a>,
}

impl<'a> Conditions<'a> {
    /// Returns `None` if the settings are unknown, or the history may lack a fault.
    pub(super) fn new(evidence: &'a Evidence) -> Option<Self> {
        let settings = evidence.expectations.raft?;
        if settings.is_timeout_guessed || !has_all_faults(evidence) {
            return None;
        }
        let duration = |ms: u64| ms.clamp(1, u32::MAX.into()) * MILLISECOND;
        let heartbeat = duration(settings.heartbeat_ms);
        let election = duration(settings.election_ms);
        let mut slack = evidence.expectations.slack(duration(settings.timeout_limit_ms() / 2));
        if evidence.expectations.tolerance == Tolerance::Load {
            slack = overload::extended(&evidence.history, slack);
        }
        Some(Self {
            evidence,
            settings,
            heartbeat,
            election,
            slack,
            events: OnceCell::new(),
            health: Health::from_evidence(evidence),
        })
    }

    /// Whether timers are exact and never late, as in a simulated or stepped run of raft-kv.
    pub(super) fn is_exact(&self) -> bool {
        self.is_punctual() && self.evidence.shows(Observable::ExactTimers)
    }

    /// Whether nothing is later than the slack unless a fault explains it, so that one late timer is a proof.
    pub(super) fn is_punctual(&self) -> bool {
        self.evidence.expectations.tolerance < Tolerance::Load
    }

    /// Returns the times at which faults separated a leader without other faults from the majority for
    /// longer than `length`.
    pub(super) fn isolations_of_leaders(&self, length: Time) -> Vec<Time> {
        let mut periods = self.health.periods(length);
        periods.retain(|period| {
            // The injection of a fault ends shortly after it has begun to act.
            let from = period.from.saturating_sub(self.election);
            let until = period.from;
            let led =
                self.events().tenures.iter().filter(|led| led.elected.at <= until && led.until() >= from);
            // The aftermath of an earlier fault must not cover the time in which a violation would show.
            let end = Window::ending(period.until - 1, length);
            let mut running = led.map(Tenure::leader).filter(|&leader| {
                self.health.is_node_healthy(leader, end)
                    && !self
                        .health
                        .acting(end)
                        .any(|acting| acting.impact.slow.iter().any(|&(_, to)| to == leader))
            });
            running.any(|leader| period.lacks_majority(leader))
        });
        periods.iter().map(|period| period.from).collect()
    }

    /// Returns how many leaders kept their role for longer than `length` of a period in which they had no
    /// majority.
    pub(super) fn leaders_that_stay(&self, length: Time) -> usize {
        let periods = self.health.periods(length);
        let stays = |tenure: &&Tenure<'_>| {
            let leader = tenure.leader();
            periods.iter().any(|period| {
                let led = period.until.min(tenure.until()).saturating_sub(period.from.max(tenure.elected.at));
                led > length
                    && period.running.contains(&leader)
                    && period.could_lead().all(|node| node != leader)
            })
        };
        self.events().tenures.iter().filter(stays).count()
    }

    pub(super) fn events(&self) -> &ClusterEvents<'a> {
        self.events.get_or_init(|| ClusterEvents::new(self.evidence))
    }

    /// Returns the time of a trace line on the clock of the history.
    pub(super) fn time(&self, line: &TraceLine) -> Time {
        self.evidence.history.time_of(line.at_ns)
    }

    pub(super) fn lines(&self, trace: &'a Trace, period: Window) -> &'a [TraceLine] {
        let lines = trace.lines();
        let lines = &lines[..lines.partition_point(|line| self.time(line) <= period.until)];
        &lines[lines.partition_point(|line| self.time(line) < period.from)..]
    }

    /// Returns the operations that clients invoked in the period.
    pub(super) fn operations(&self, period: Window) -> &'a [Operation] {
        let all = self.evidence.history.operations();
        let all = &all[..all.partition_point(|operation| operation.invoked_at <= period.until)];
        &all[all.partition_point(|operation| operation.invoked_at < period.from)..]
    }

    /// Returns the faults that may act at some time in the period.
    pub(super) fn faults(&self, period: Window) -> impl Iterator<Item = &Disturbance> {
        self.health.acting(period).map(|acting| &acting.fault)
    }

    /// Returns whether the node ran during the whole period, with timers and a disk that were on time.
    pub(super) fn is_steady(&self, node: NodeId, period: Window) -> bool {
        let Some(events) = self.events().node(node) else { return false };
        let from = overload::before(&self.evidence.history, period.from, SETTLING);
        let restarts =
            |event: &NodeEvent<'_>| matches!(event.kind, ElectionEvent::Boot { .. } | ElectionEvent::Exit);
        events.before(from).is_some_and(|event| event.kind != ElectionEvent::Exit)
            && !events.between(from, period.until).iter().any(restarts)
            && self.health.is_node_healthy(node, period)
            && !self.may_have_stalled(period)
    }

    /// Returns whether the whole machine may have stood still, because no client invoked an operation for a
    /// long time.
    fn may_have_stalled(&self, period: Window) -> bool {
        let mut last = period.from;
        let mut times =
            self.operations(period).iter().map(|operation| operation.invoked_at).chain([period.until]);
        !self.is_punctual()
            && times.any(|at| at.saturating_sub(std::mem::replace(&mut last, at)) > self.slack / 3)
    }

    /// Returns whether two steady nodes could exchange messages during the whole period. Each must have the
    /// other among its voters, because a node may lack the address of a node that is not a member.
    pub(super) fn are_connected(&self, one: NodeId, other: NodeId, period: Window) -> bool {
        let knows = |node: NodeId, peer: NodeId| {
            self.events().node(node).is_some_and(|node| {
                let mut events =
                    node.before(period.from).into_iter().chain(node.between(period.from, period.until));
                events.all(|event| event.voters.contains(&peer))
            })
        };
        self.health.is_link_healthy(one, other, period)
            && [(one, other), (other, one)]
                .into_iter()
                .all(|(node, peer)| knows(node, peer) && self.is_steady(node, period))
    }

    /// Returns whether no fault has affected two nodes or the link between them since an election timeout
    /// before the period. A connection may still be late, so one such period proves nothing.
    pub(super) fn seem_connected(&self, one: NodeId, other: NodeId, period: Window) -> bool {
        let recently = Window { from: period.from.saturating_sub(self.election), ..period };
        !self.health.in_force(recently).any(|acting| acting.impact.affects_link(one, other))
    }

    /// Returns whether a message that `from` sent long before may arrive at the steady node `to` in the
    /// period.
    pub(super) fn may_arrive_late(&self, from: NodeId, to: NodeId, period: Window) -> bool {
        self.health.acting_on_connections(period).any(|FaultPeriod { fault, impact, .. }| {
            let resumes =
                fault.effect.stopped.contains(&from) && fault.ended.is_some_and(|end| end <= period.until);
            let is_slow = fault.effect.impaired.contains(&from) && impact.affects_node(from);
            resumes || is_slow || impact.affects_packets(from, to)
        })
    }

    /// Returns whether the steady node `to` certainly received nothing from `from` in the period, except for
    /// messages that were about to arrive at its start.
    pub(super) fn is_silenced(&self, from: NodeId, to: NodeId, period: Window) -> bool {
        let is_cut = |fault: &Disturbance| {
            fault.effect.cut.contains(&(from, to)) && self.certain_since(fault, period).is_some()
        };
        if self.faults(period).any(is_cut) {
            // A cut does not stop the packets that are already on their way.
            return !self.health.acting(period).any(|acting| acting.impact.slow.contains(&(from, to)));
        }
        self.is_halted(from, period) && !self.may_arrive_late(from, to, period)
    }

    /// Returns whether the node was certainly down or paused during the whole period.
    fn is_halted(&self, node: NodeId, period: Window) -> bool {
        let Some(events) = self.events().node(node) else { return false };
        // Another fault may have restarted the node, so its trace must agree.
        let is_idle_after = |since: Time| {
            let lines = self.lines(events.trace, Window { from: since + 1, ..period });
            lines.iter().all(|line| matches!(line.event, TraceEvent::Exit))
        };
        let halts = |fault: &&Disturbance| {
            (fault.effect.down.contains(&node) || fault.effect.stopped.contains(&node))
                && !events
                    .between(fault.began, period.until)
                    .iter()
                    .any(|event| matches!(event.kind, ElectionEvent::Boot { .. }))
        };
        let exit = events
            .before(period.from)
            .filter(|event| event.kind == ElectionEvent::Exit)
            .map(|event| event.at);
        let faults = self.faults(period).filter(halts).filter_map(|fault| self.certain_since(fault, period));
        faults.chain(exit).any(is_idle_after)
    }

    /// Returns the end of the injection if the fault certainly acted during the whole period.
    fn certain_since(&self, fault: &Disturbance, period: Window) -> Option<Time> {
        let incidents = self.evidence.history.incidents();
        let mut later = incidents.iter().skip_while(|(index, _)| *index != fault.event);
        let since = later.next()?.1.time();
        // If the fault has no heal of its own, any heal may have ended it.
        let healed = later.find_map(|(index, event)| match event {
            Event::Fault { action: FaultAction::Heal, began, .. }
                if fault.heal.is_none_or(|heal| heal == *index) =>
            {
                Some(*began)
            }
            _ => None,
        });
        let lasts = healed.into_iter().chain(fault.ended).all(|end| period.until < end);
        (fault.shown && since <= period.from && lasts).then_some(since)
    }
}
