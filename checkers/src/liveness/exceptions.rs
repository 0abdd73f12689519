//! Decides whether a correct Raft cluster could have had an outage.
//!
//! This is a part of [`super::availability`], which defines *connected majority* and *star*. An *outage* is a
//! gap in the service to clients, and an *exception* is a stated condition under which it is not a violation.
//! A *trace* is the Raft events of one node.
//!
//! Raft is live only if a majority can communicate and its timing assumptions hold (Raft paper, §5.6). Faults
//! break these assumptions on purpose, so a long outage is not always a bug. Each [`OutageException`] is one
//! way in which they can be broken. It applies only if the recorded faults, and the traces as far as they
//! exist, show its conditions.
//!
//! A setting that prevents a connected majority from electing a leader is not an exception, but the cause of
//! a violation. [`Outage::cause`] reports such settings, for example PreVote without CheckQuorum.

use std::collections::{BTreeMap, BTreeSet};

use evidence::connectivity::StablePeriod;
use evidence::disturbance::disturbances;
use evidence::history::trace::{PreVoteAnswer, TraceEvent};
use evidence::history::{MILLISECOND, NodeId, Time};
use evidence::timeline::{FaultPeriod, Health, LeadershipInterval, Window, leadership_intervals};
use evidence::{Evidence, Exception, Expectations, Observable, Quirk};

use crate::raft::log_view::LogView;

/// A disk counts as hanging if a sync takes at least this number of election timeouts. A leader with such a
/// disk cannot store entries, so the cluster must replace it like a leader that has stopped.
const HANG_TIMEOUTS: u64 = 3;
/// For this number of election timeouts after a fault, a node whose log is not traced is assumed to lack
/// entries.
const CATCH_UP_TIMEOUTS: u64 = 5;

/// A reason why a correct cluster may fail to serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OutageException {
    /// Every node that is connected with a majority lacks entries, so none of these nodes may be elected
    /// (Raft paper, section 5.4.1; OmniPaxos, EuroSys 2023, section 2.2).
    ConstrainedElection,
    /// There is neither a connected majority nor a star (Raft paper, section 2).
    NoMajority,
    /// A connected majority reaches no healthy server, or too few healthy nodes of a group that it needs.
    MissingGroup,
    /// A node may be connected with a majority, but every such majority contains a faulty node or link, or
    /// depends on a removal whose outcome is unknown (Raft thesis, section 4.1).
    NoHealthyMajority,
    /// A node with a skewed clock, a slow disk, a slow CPU or bad links led or campaigned, and the connected
    /// majority received its messages (Raft paper, section 5.6). A disk that hangs or fails does not excuse
    /// an outage.
    FaultyLeader,
    /// The description of the system declares the outage.
    Known(Quirk),
}

impl OutageException {
    /// Returns the category under which reports count the outage. Without a majority, Raft promises no
    /// service, so that outage is not counted.
    pub(crate) fn counted_as(self) -> Option<Exception> {
        match self {
            Self::NoMajority => None,
            Self::MissingGroup | Self::NoHealthyMajority | Self::ConstrainedElection | Self::FaultyLeader => {
                Some(Exception::UnhealthyPeriod)
            }
            Self::Known(_) => Some(Exception::Quirk),
        }
    }

    /// Returns the reason as a clause for reports.
    pub(crate) fn reason(self, expected: &Expectations) -> String {
        match self {
            Self::ConstrainedElection => {
                "only nodes whose logs may be outdated reached a majority".to_owned()
            }
            Self::MissingGroup => "the majority reached too few healthy nodes of another group".to_owned(),
            Self::NoMajority => "there was no connected majority".to_owned(),
            Self::NoHealthyMajority => {
                "every majority had a faulty node or link, or an uncertain member".to_owned()
            }
            Self::FaultyLeader => "a slow or skewed node may have led or campaigned".to_owned(),
            Self::Known(limit) => format!("a known limit of the system: {}", expected.exceptions[&limit]),
        }
    }
}

/// A period in which the cluster did not serve clients, with its context.
pub(crate) struct Outage<'a> {
    pub(crate) evidence: &'a Evidence,
    pub(crate) health: &'a Health<'a>,
    /// The period without a change of faults or members that contains the outage.
    pub(crate) period: &'a StablePeriod,
    /// The nodes that must serve: a connected majority, or all nodes of a star. `None` if there is neither.
    pub(crate) majority: Option<BTreeSet<NodeId>>,
    pub(crate) from: Time,
    pub(crate) until: Time,
    /// The election timeout.
    pub(crate) election: Time,
}

impl Outage<'_> {
    /// Returns the first exception that applies; `None` if a correct cluster would have served.
    pub(crate) fn exception(&self) -> Option<OutageException> {
        let period = self.period;

        if self.majority.is_none() && period.connected_majority().is_some() {
            return Some(OutageException::MissingGroup);
        }
        // 1. Without a connected majority, only a node such as the centre of a star can win an election. If
        //    the logs of all such nodes are outdated, the voters must reject them, and Raft has no leader
        //    although it is correct.
        let mut could_lead = period.could_lead().peekable();
        if period.connected_majority().is_none()
            && could_lead.peek().is_some()
            && could_lead.all(|node| self.lacks_committed(node) || self.may_be_behind(node))
        {
            return Some(OutageException::ConstrainedElection);
        }

        // 2. No set of nodes is required to serve. Reports count the outage if a node is connected with a
        //    majority while some node is faulty or some link is slow or lossy. They also count it if a node
        //    has a majority in only some of the configurations of a membership change (`possible_leaders`),
        //    and no node has one in all (`could_lead`). Otherwise stopped nodes and cut links alone leave no
        //    connected majority, even if one node still reaches a majority.
        let Some(majority) = &self.majority else {
            let is_impaired = period
                .running
                .iter()
                .any(|node| period.faulty.contains(node) || period.has_impaired_link(*node));
            let is_unhealthy = match period.could_lead().next() {
                Some(_) => is_impaired,
                None => period.possible_leaders().next().is_some(),
            };
            return Some(if is_unhealthy {
                OutageException::NoHealthyMajority
            } else {
                OutageException::NoMajority
            });
        };

        // 3. A healthy majority exists, but a faulty node can still disturb it: a slow leader sends enough
        //    heartbeats to prevent an election, and a node with a fast clock campaigns again and again. Its
        //    messages must have reached the majority. A node whose only fault is a failing or hanging disk
        //    excuses nothing: the cluster must do without it.
        let hangs = |delay_ms: u64| {
            delay_ms.saturating_mul(MILLISECOND) >= self.election.saturating_mul(HANG_TIMEOUTS)
        };
        let cannot_store = |node| period.has_only_faulty_disk(node) && period.disks[&node].is_none_or(hangs);
        let received = |node: NodeId| majority.iter().any(|&other| period.receives_from(other, node));
        let faulty = period.running.intersection(&period.faulty).copied();
        if faulty
            .filter(|&node| received(node) && !cannot_store(node))
            .any(|node| self.led_or_campaigned(node))
        {
            return Some(OutageException::FaultyLeader);
        }

        // 4. The same for a node outside of the majority whose links are bad. Its campaigns are an exception.
        //    Its leadership is one only if it may still reach a majority, because otherwise it must step
        //    down, however bad its links.
        for &node in period.running.difference(majority) {
            if period.has_impaired_link(node) && received(node) {
                let could_lead = period.possible_leaders().any(|other| other == node);
                if self.campaigned(node) || (could_lead && self.led_or_campaigned(node)) {
                    return Some(OutageException::FaultyLeader);
                }
            }
        }

        // 5. Raft would have served. Only an exception that the description declares for this kind of fault
        //    is left.
        let applies = |limit: &&Quirk| match limit {
            Quirk::PartialPartition => period.is_partially_partitioned(),
            // A majority never needs the disk of a follower outside of it.
            Quirk::FaultyDisk => period
                .disks
                .keys()
                .any(|&node| period.running.contains(&node) && self.led_or_campaigned(node)),
            _ => false,
        };
        self.evidence.expectations.exceptions.keys().find(applies).map(|&limit| OutageException::Known(limit))
    }

    /// Returns the trace events of all nodes until the end of the outage.
    fn events(&self) -> impl Iterator<Item = (NodeId, Time, &TraceEvent)> {
        self.evidence.traces.iter().flat_map(|trace| {
            let events = self.evidence.timed(trace).take_while(|(at, _)| *at <= self.until);
            events.map(|(at, event)| (trace.node(), at, event))
        })
    }

    /// Returns the voter and the candidate of each PreVote that got this answer during the outage.
    fn answers(&self, wanted: PreVoteAnswer) -> Vec<(NodeId, Option<NodeId>)> {
        let answers = self.events().filter_map(|(voter, at, event)| match *event {
            TraceEvent::PreVoteAnswer { candidate, answer, .. } if at >= self.from && answer == wanted => {
                Some((voter, candidate))
            }
            _ => None,
        });
        answers.collect()
    }

    /// Returns whether the log of the node lacked a committed entry, or another node rejected its PreVote
    /// because of its log.
    fn lacks_committed(&self, node: NodeId) -> bool {
        // Replay the node's log until the end of the outage, and look in it for the highest entry that any
        // node has committed.
        let mut log = LogView::default();
        self.events().filter(|(of, ..)| *of == node).for_each(|(.., event)| log.follow(event));
        let committed = self.events().filter_map(|(.., event)| match event {
            TraceEvent::Commit { index, entry_term, .. } => Some((*index, *entry_term)),
            _ => None,
        });
        let is_behind = committed.max().is_some_and(|(index, term)| {
            log.last().is_some_and(|last| last < index) || log.term(index).is_some_and(|held| held != term)
        });
        is_behind
            || self.answers(PreVoteAnswer::LogBehind).iter().any(|(_, candidate)| *candidate == Some(node))
    }

    /// Returns whether the node may lack entries although no trace can show it: the system has no full trace,
    /// and a fault acted on the node or its links shortly before the period.
    fn may_be_behind(&self, node: NodeId) -> bool {
        let recently = Window::ending(self.period.from, self.election.saturating_mul(CATCH_UP_TIMEOUTS));
        let hinders = |FaultPeriod { impact, .. }: &FaultPeriod| {
            impact.affects_node(node)
                || self.evidence.expectations.nodes.iter().any(|&other| impact.affects_packets(node, other))
        };
        !self.evidence.is_traced() && self.health.in_force(recently).any(hinders)
    }

    /// Returns the leaderships that overlap the outage.
    fn leaders(&self) -> Vec<LeadershipInterval> {
        let mut leaders = leadership_intervals(self.evidence);
        leaders.retain(|interval| interval.touches(self.from, self.until));
        leaders
    }

    /// Returns the number of campaigns of each node during the outage.
    fn campaigns(&self) -> BTreeMap<NodeId, usize> {
        let within = |node| {
            self.evidence.campaigns(node).iter().filter(|at| (self.from..=self.until).contains(at)).count()
        };
        let all = self.evidence.traces.iter().map(|trace| (trace.node(), within(trace.node())));
        all.filter(|(_, times)| *times > 0).collect()
    }

    /// Returns whether the node may have campaigned during the outage. If the traces do not show campaigns,
    /// it is assumed to have, unless PreVote rules that out.
    fn campaigned(&self, node: NodeId) -> bool {
        if let Some(group) = self.period.topology.group_of(node).filter(|group| !group.is_member) {
            // A group that the cluster needs may have a leader of its own. A mere gateway disturbs nobody.
            return group.votes || group.spare.is_some();
        }
        if self.evidence.shows(Observable::Candidate) && !self.evidence.traces.is_empty() {
            return self.campaigns().contains_key(&node);
        }
        let has_pre_vote = self.evidence.expectations.raft.is_some_and(|raft| raft.pre_vote);
        !(has_pre_vote && self.period.lacks_majority(node))
    }

    fn led_or_campaigned(&self, node: NodeId) -> bool {
        let may_have_led = match self.evidence.shows_leaders() {
            true => self.leaders().iter().any(|interval| interval.node == node),
            false => self.period.topology.members().contains(&node),
        };
        may_have_led || self.campaigned(node)
    }

    /// Returns the nodes whose time of day was still behind a value that it had shown before. A timer on that
    /// clock stands still meanwhile. The heal of a step forward is a step back too.
    pub(crate) fn stepped_back(&self) -> Vec<NodeId> {
        let mut nodes = BTreeSet::new();
        for fault in disturbances(self.evidence) {
            let step_ms = fault.effect.clock_step_ms.unwrap_or(0);
            let Some(at) = (if step_ms < 0 { Some(fault.began) } else { fault.ended }) else { continue };
            let size = step_ms.unsigned_abs().saturating_mul(MILLISECOND);
            if size > 0 && at <= self.until && self.from <= at.saturating_add(size) {
                nodes.extend(fault.effect.skewed);
            }
        }
        nodes.into_iter().collect()
    }

    /// Describes what prevented the connected majority from serving clients, as far as the traces show the
    /// reason.
    pub(crate) fn cause(&self) -> Vec<String> {
        let mut refusals: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (voter, _) in self.answers(PreVoteAnswer::LeaderAlive) {
            *refusals.entry(voter).or_default() += 1;
        }

        let could_lead: BTreeSet<NodeId> = self.period.could_lead().collect();
        let mut text = Vec::new();
        for LeadershipInterval { node: leader, term, .. } in self.leaders() {
            if could_lead.contains(&leader) {
                text.push(format!(
                    "{leader} led term {term} during this time and was connected with a majority"
                ));
                continue;
            }

            // This leader cannot commit. But followers that still receive its heartbeats reject PreVotes, so
            // no other node can win.
            let refusing = refusals
                .iter()
                .filter(|(node, _)| **node != leader && self.period.receives_from(**node, leader));
            let refusing: Vec<String> =
                refusing.map(|(node, times)| format!("{node} rejected {times} PreVotes")).collect();
            if !refusing.is_empty() {
                text.push(format!(
                    "{} because of heartbeats from {leader}, which led term {term} without reaching a majority; \
                     with CheckQuorum, such a leader steps down (Raft thesis, section 6.2)",
                    refusing.join(", ")
                ));
            }
        }

        let campaigns: Vec<String> =
            self.campaigns().iter().map(|(node, times)| format!("{node} {times}")).collect();
        if !campaigns.is_empty() {
            text.push(format!("campaigns during this time: {}", campaigns.join(", ")));
        }

        text
    }
}
