//! Checks the service to clients, period by period.
//!
//! This is a part of [`super::availability`], which defines *service* and says when a cluster owes it. The
//! *limit* is the longest time without service that is not yet a violation.
//!
//! Which nodes must serve depends on the faults in force. So the run is cut into [`StablePeriod`]s, in which
//! no fault, node or membership changes. In each, [`super::outage`] measures the longest gap in the service,
//! and [`super::exceptions`] decides whether a correct cluster could have had it.
//!
//! A gap never spans two periods. Each change may force a new election, so the cluster gets the whole limit
//! again.

use std::collections::{BTreeMap, BTreeSet};

use evidence::connectivity::StablePeriod;
use evidence::disturbance::{Disturbance, disturbances, until_healed};
use evidence::history::trace::{SnapshotOrigin, TraceEvent};
use evidence::history::{MILLISECOND, NodeId, OpKind, Operation, RunStage, Time, is_update, is_write};
use evidence::overload::{counted, counted_between, was_severe};
use evidence::text::{joined, seconds};
use evidence::timeline::{Health, LeadershipInterval, Window, leadership_intervals};
use evidence::{Evidence, Exception, MajorityService, Observable, TimeLimit};

use crate::finding::{Doubt, Stall, UnknownReason, Violation, ViolationKind};
use crate::liveness::exceptions::{Outage, OutageException};
use crate::liveness::outage::{ClientTimes, ServiceGap};

/// The default timeouts of elections and clients, for plans without time limits.
const USUAL_TIMES: ClientTimes = ClientTimes { answer: 1000 * MILLISECOND, timeout: 2000 * MILLISECOND };

/// The inputs of the checks of majorities and of single nodes, and the results that they collect.
pub(crate) struct Service<'a> {
    evidence: &'a Evidence,
    health: Health<'a>,
    faults: Vec<Disturbance>,
    leaders: Vec<LeadershipInterval>,
    times: ClientTimes,
    /// Requests that were not served promptly, in the order of their invocation.
    late: Vec<&'a Operation>,
    /// The outages that are violations.
    pub(crate) violations: Vec<Violation>,
    /// An outage above the limit that need not be a violation, for example because the machine was
    /// overloaded.
    pub(crate) doubt: Option<Doubt>,
    /// The lengths of the outages above the limit, for each exception that applied.
    pub(crate) ignored: BTreeMap<OutageException, Vec<Time>>,
    /// For each outage that exceeded the planned limit but not the extended limit of its period: the reason
    /// for the extension.
    pub(crate) extended: Vec<Exception>,
}

impl<'a> Service<'a> {
    pub(crate) fn from_evidence(evidence: &'a Evidence) -> Self {
        let times = match &evidence.expectations.majority_service {
            MajorityService::Required(times) => ClientTimes {
                answer: times.answer_ms.saturating_mul(MILLISECOND),
                timeout: times.operation_timeout_ms.saturating_mul(MILLISECOND),
            },
            MajorityService::NotJudged(_) => USUAL_TIMES,
        };
        let operations = evidence.history.operations().iter();
        let late = operations.filter(|operation| !times.is_served(operation)).collect();
        Self {
            evidence,
            health: Health::from_evidence(evidence),
            faults: disturbances(evidence),
            leaders: leadership_intervals(evidence),
            times,
            late,
            violations: Vec::new(),
            doubt: None,
            ignored: BTreeMap::new(),
            extended: Vec::new(),
        }
    }

    /// Returns the completion times of the successful operations that `counts` accepts, in order.
    fn served(&self, counts: impl Fn(&Operation) -> bool) -> Vec<Time> {
        let operations = self.evidence.history.operations().iter();
        let succeeded = operations.filter(|operation| operation.reply().is_some() && counts(operation));
        let mut served: Vec<Time> = succeeded.filter_map(|operation| operation.completed_at).collect();
        served.sort_unstable();
        served
    }

    /// Checks whether a connected majority served clients while faults were injected. The checker `recovery`
    /// checks the service after the heal. Returns the start of each period in which an outage would have
    /// been a violation.
    pub(crate) fn judge_majority(&mut self, planned: &TimeLimit) -> Vec<Time> {
        let history = &self.evidence.history;
        let began = history.stage_start(RunStage::Drive).unwrap_or(0);
        let healed = history.stage_start(RunStage::Recovery).unwrap_or(Time::MAX);
        let written = self.served(|operation| is_update(operation) && is_write(operation));

        let plain = match &self.evidence.expectations.majority_service {
            MajorityService::Required(times) => times.plain_limit.as_ref(),
            MajorityService::NotJudged(_) => None,
        };

        let mut opportunities = Vec::new();
        // A period that is no longer than the planned limit cannot contain a violation.
        for period in &self.health.periods(plain.unwrap_or(planned).total()) {
            // While a fault is being injected or healed, the state of nodes and links is uncertain.
            if !period.settled || period.from < began || period.until > healed {
                continue;
            }

            // Only updates that were sent to a node that must serve can show a gap, but a write on any node
            // ends it. Without a majority, the gap is still measured, so that an exception can be counted.
            let demand = Demand::in_period(period);
            let updates = self.late.iter().copied().filter(|operation| demand.includes(operation));
            let gap = self.times.longest_gap(updates, &written, (period.from, period.until));
            let gap = gap.into_iter().chain(self.gap_in_reads(&demand)).max_by_key(ServiceGap::length);

            // After an election without a winner, a node may back off for any time.
            let failed_elections = gap.as_ref().map_or(0, |gap| self.failed_elections(&demand, gap));
            let is_plain = failed_elections == 0 && self.is_plain(period);
            let planned = plain.filter(|_| is_plain).unwrap_or(planned);
            if period.until - period.from <= planned.total() {
                continue;
            }

            let mut limit = self.extended_limit(planned, &demand);
            let without_elections = limit.total();
            limit.add("elections that no node won", failed_elections);

            match gap {
                Some(gap) if gap.length() > limit.total() => {
                    self.judge_outage(&demand, &gap, &limit);
                    continue;
                }
                Some(gap) if gap.length() > without_elections && demand.majority.is_some() => {
                    self.extended.push(Exception::FailedElections);
                }
                Some(gap) if gap.length() > planned.total() && demand.majority.is_some() => {
                    self.extended.push(Exception::UnhealthyPeriod);
                }
                _ => {}
            }

            if period.until - period.from > limit.total() && self.could_have_failed(&demand, &written) {
                opportunities.push(period.from);
            }
        }
        opportunities
    }

    /// Returns the longest time in a period for which the clients only read, and got no answer.
    fn gap_in_reads(&self, demand: &Demand<'_>) -> Option<ServiceGap> {
        let reads = self.late.iter().copied().filter(|it| it.op.is_read() && demand.is_addressed(it));
        let span = (demand.period.from, demand.period.until);
        let gap = self.times.longest_gap(reads.clone(), &self.served(|_| true), span)?;

        // A node that was not asked might have answered.
        let in_gap = reads.filter(|read| (gap.from..gap.until).contains(&read.invoked_at));
        let asked: BTreeSet<_> = in_gap.filter_map(|read| read.first_node).collect();
        let is_majority_asked = asked.len() > demand.voters.len() / 2;
        (is_majority_asked && self.has_only_reads(&gap)).then_some(gap)
    }

    /// The update that ends a gap does not count, because it may be what has cured the cluster.
    fn has_only_reads(&self, gap: &ServiceGap) -> bool {
        let before_its_end = gap.from..gap.until.saturating_sub(self.times.answer);
        let mut operations = self.evidence.history.operations().iter();
        !operations.any(|operation| is_update(operation) && before_its_end.contains(&operation.invoked_at))
    }

    /// Extends the planned limit by what a period adds, such as the boot of a restarted node.
    fn extended_limit(&self, planned: &TimeLimit, demand: &Demand<'_>) -> TimeLimit {
        let history = &self.evidence.history;
        let boot = history.stage_start(RunStage::Drive).unwrap_or(0);
        let mut limit = planned.in_period(demand.period, demand.majority.as_ref(), &self.faults, boot);
        limit.add("the transfer of a snapshot", self.snapshot_transfer(demand));
        limit
    }

    /// Whether the first fault of the run has stopped or isolated one node, and no other fault has followed.
    /// No node then waits for the back-off of a connection, or has to catch up first.
    fn is_plain(&self, period: &StablePeriod) -> bool {
        let mut so_far = self.faults.iter().filter(|fault| fault.began < period.until);
        let (Some(fault), None) = (so_far.next(), so_far.next()) else { return false };
        let effect = &fault.effect;
        let stops_a_node = !effect.down.is_empty() || !effect.stopped.is_empty() || !effect.cut.is_empty();
        let others = period.connected_majority().map_or(0, |nodes| nodes.len());

        stops_a_node
            && fault.ended.is_none_or(|ended| ended >= period.until)
            && others + 1 == period.topology.all().len()
            && !period.is_partially_partitioned()
    }

    /// Returns the time for the elections of an outage that no node has won, as far as the plan allows for
    /// them: the longest election timeout for each.
    ///
    /// Many logs show no candidates, but all show the terms of leaders. So these elections are the terms
    /// without a leader, up to that of the leader who ends the outage. The election that succeeds adds
    /// nothing, or a late campaign would excuse its own lateness.
    fn failed_elections(&self, demand: &Demand<'_>, gap: &ServiceGap) -> Time {
        let MajorityService::Required(times) = &self.evidence.expectations.majority_service else { return 0 };
        let Some(majority) = &demand.majority else { return 0 };
        let period = demand.period;
        let highest_term = |nodes: &BTreeSet<NodeId>, until: Time| {
            let events = nodes.iter().flat_map(|&node| self.evidence.of_node(node));
            events
                .filter(|(at, _)| *at <= until)
                .filter_map(|(_, event)| event.entered_term())
                .max()
                .unwrap_or(0)
        };
        // A node that returns brings terms along, which have passed before this outage.
        let mut heard = period.running.clone();
        heard
            .retain(|&node| majority.iter().any(|&other| other == node || period.receives_from(other, node)));
        let first = highest_term(&heard, period.from.max(gap.from));
        let reached = highest_term(majority, gap.until);

        let won: BTreeSet<_> = self.leaders.iter().map(|leader| leader.term).collect();
        let ending_leader = self.leaders.iter().find(|leader| {
            leader.term >= reached && leader.until >= gap.until && majority.contains(&leader.node)
        });
        let last = ending_leader.map_or(reached, |leader| leader.term);
        let won_meanwhile = won.iter().filter(|&&term| first < term && term <= last).count() as u64;
        let failed = last.saturating_sub(first) - won_meanwhile;
        let longest_ms = self.evidence.expectations.raft.and_then(|raft| raft.longest_election_ms);
        let election_ms = times.answer_ms.saturating_mul(2).max(longest_ms.unwrap_or(0));
        failed.saturating_mul(election_ms).min(times.failed_elections_ms).saturating_mul(MILLISECOND)
    }

    /// Whether elections without a winner could explain a gap, but the run shows no terms to count them.
    fn may_have_unseen_elections(&self, gap: &ServiceGap, limit: &TimeLimit) -> bool {
        let MajorityService::Required(times) = &self.evidence.expectations.majority_service else {
            return false;
        };
        let allowed = times.failed_elections_ms.saturating_mul(MILLISECOND);
        !self.evidence.shows(Observable::Term) && gap.length() <= limit.total().saturating_add(allowed)
    }

    /// Returns the longest time for which a node of the majority received a snapshot that it then installed.
    /// A bare majority commits nothing meanwhile, and the time grows with the data. An attempt that had to
    /// begin again does not count.
    fn snapshot_transfer(&self, demand: &Demand<'_>) -> Time {
        let is_needed = |node| demand.majority.as_ref().is_some_and(|nodes| nodes.contains(&node));
        let mut longest = 0;
        for trace in self.evidence.traces.iter().filter(|trace| is_needed(trace.node())) {
            let mut began = None;
            for (at, event) in self.evidence.timed(trace).take_while(|(at, _)| *at <= demand.period.until) {
                match event {
                    TraceEvent::SnapshotChunk { offset: 0, .. } => began = Some(at.max(demand.period.from)),
                    TraceEvent::Snapshot { origin: SnapshotOrigin::Installed, .. } => {
                        longest = longest.max(at.saturating_sub(began.take().unwrap_or(at)));
                    }
                    _ => {}
                }
            }
        }
        longest
    }

    /// A gap above the limit is a violation, unless an exception applies.
    fn judge_outage(&mut self, demand: &Demand<'_>, gap: &ServiceGap, limit: &TimeLimit) {
        let outage = self.outage(demand, gap.from, gap.until);
        if let Some(exception) = outage.exception() {
            self.ignored.entry(exception).or_default().push(gap.length());
            return;
        }

        let mut what = demand.describe();
        if self.may_have_unseen_elections(gap, limit) {
            let text = format!(
                "{what}, but no update succeeded for {}; `leader.term` would show whether failed elections explain that",
                seconds(gap.length())
            );
            let doubt = Doubt::new(UnknownReason::MissingEvidence, text);
            self.doubt = Some(doubt.excused_by(Exception::AmbiguousEvidence));
            return;
        }

        let mut causes = outage.cause();
        if let nodes @ [_, ..] = &outage.stepped_back()[..] {
            what += &format!(", and the time of day has stepped back on {}", joined(nodes, ", "));
            causes
                .push("timers must use the monotonic clock, or need the exception `time-of-day`".to_owned());
        }
        what +=
            if self.has_only_reads(gap) { ", but no read succeeded" } else { ", but no update succeeded" };
        causes.push(format!("the limit consists of {limit}"));
        self.add(ViolationKind::NoServiceByAConnectedMajority, &what, causes, gap, limit.total());
    }

    /// Returns whether an outage during a whole period would have been noticed, and would have been a
    /// violation.
    fn could_have_failed(&self, demand: &Demand<'_>, written: &[Time]) -> bool {
        let StablePeriod { from, until, disturbed, .. } = *demand.period;
        // In a run with faults, service between them shows no fault tolerance.
        if !disturbed && !self.faults.is_empty() {
            return false;
        }
        // If requests are rare, there may be neither a gap nor a success. Such a period shows nothing.
        let mut operations = self.evidence.history.operations().iter();
        let is_requested =
            operations.any(|update| (from..until).contains(&update.invoked_at) && demand.includes(update));
        let is_served = written.iter().any(|at| (from..=until).contains(at));
        is_requested && is_served && self.outage(demand, from, until).exception().is_none()
    }

    fn outage<'s>(&'s self, demand: &Demand<'s>, from: Time, until: Time) -> Outage<'s> {
        Outage {
            evidence: self.evidence,
            health: &self.health,
            period: demand.period,
            majority: demand.majority.clone(),
            from,
            until,
            election: self.times.answer,
        }
    }

    /// Reports a gap that is longer than `limit`, with its causes and the faults in force, unless an overload
    /// may explain it.
    fn add(&mut self, kind: ViolationKind, what: &str, causes: Vec<String>, gap: &ServiceGap, limit: Time) {
        let history = &self.evidence.history;
        let length = gap.length();
        let headline = format!("{what} for {}, the limit is {}", seconds(length), seconds(limit));

        // After the heal, the harness can wait longer for an overloaded cluster. A gap under a fault ends
        // with the fault, so a real outage may be only slightly longer than the limit, and a short overload
        // would hide it. Therefore an overload must both bring the gap within the limit and cover at least
        // half of it, unless it is severe.
        if counted_between(history, gap.from, gap.until) <= limit.min(counted(length, length / 2))
            || was_severe(history, gap.from, gap.until)
        {
            let text = format!("{headline}, but the machine was overloaded; replay the run with less load");
            self.doubt = Some(Doubt::new(UnknownReason::Overload, text).excused_by(Exception::Overload));
            return;
        }

        let requests = format!("clients sent requests from {} to {}", seconds(gap.from), seconds(gap.until));
        let mut text = [vec![headline, requests], causes].concat();
        for fault in
            until_healed(self.evidence).iter().filter(|fault| fault.touches(gap.from, gap.until)).take(5)
        {
            let until = fault.ended.map_or_else(|| "the end".to_owned(), seconds);
            text.push(format!("{} from {} to {until}", fault.label(), seconds(fault.began)));
        }

        let stall = Some(Stall { node: None, from: gap.from, until: gap.until });
        self.violations
            .push(Violation { stall, ..Violation::new(kind, text, vec![history.locate(gap.event)]) });
    }

    /// Returns the longest time in a window for which a node served no request at all.
    pub(crate) fn longest_gap_of(&self, node: NodeId, window: Window) -> Option<ServiceGap> {
        // Other operations may wait for another client, and so can fail on a node that serves.
        let requests = self.late.iter().copied().filter(|operation| {
            operation.first_node == Some(node) && (operation.op.is_read() || is_update(operation))
        });
        let served = self.served(|operation| operation.first_node == Some(node));
        self.times.longest_gap(requests, &served, (window.from, window.until))
    }

    /// Returns the longest time in a window for which a node acknowledged no write.
    pub(crate) fn longest_gap_in_writes(&self, node: NodeId, window: Window) -> Option<ServiceGap> {
        let is_own = |operation: &Operation| operation.first_node == Some(node) && is_update(operation);
        let updates = self.late.iter().copied().filter(|operation| is_own(operation));
        let written = self.served(|operation| is_own(operation) && is_write(operation));
        self.times.longest_gap(updates, &written, (window.from, window.until))
    }

    /// For each node and kind of operation, compares the longest time without service with the limit that the
    /// run sets.
    pub(crate) fn judge_nodes(&mut self, limit: Time) {
        let mut groups: BTreeMap<(OpKind, NodeId), Vec<&Operation>> = BTreeMap::new();
        for &operation in &self.late {
            // A watch waits for the updates of other clients, so it can time out on a node that serves.
            if operation.op.kind() != OpKind::Watch
                && let Some(node) = operation.first_node
            {
                groups.entry((operation.op.kind(), node)).or_default().push(operation);
            }
        }

        let connectivity = self.health.periods(limit);
        for ((kind, node), requests) in groups {
            let served =
                self.served(|operation| operation.first_node == Some(node) && operation.op.kind() == kind);

            // Unlike for a majority, only a success of the same kind on the same node ends a gap.
            let periods = connectivity.iter().filter(|period| period.must_serve(node));
            let longest = periods.filter_map(|period| {
                let span = (period.from, period.until);
                self.times.longest_gap(requests.iter().copied(), &served, span)
            });
            let Some(gap) = longest.max_by_key(ServiceGap::length).filter(|known| known.length() > limit)
            else {
                continue;
            };

            let what = format!("{node} served no {kind}");
            self.add(ViolationKind::UnavailableForTooLong, &what, Vec::new(), &gap, limit);
        }
    }
}

/// Which nodes must serve in one period.
struct Demand<'a> {
    period: &'a StablePeriod,
    /// A connected majority, or all nodes of a star, with the nodes of other groups that they use. `None` if
    /// there is neither.
    majority: Option<BTreeSet<NodeId>>,
    /// The nodes that vote unless a fault removes them.
    voters: Vec<NodeId>,
}

impl<'a> Demand<'a> {
    fn in_period(period: &'a StablePeriod) -> Self {
        Self {
            period,
            majority: period.serving_majority().or_else(|| period.star()),
            voters: period.topology.voters(),
        }
    }

    /// Returns whether the operation is an update that was sent to one of these nodes.
    fn includes(&self, operation: &Operation) -> bool {
        is_update(operation) && self.is_addressed(operation)
    }

    fn is_addressed(&self, operation: &Operation) -> bool {
        let Some(node) = operation.first_node else { return false };
        self.period.serves(node)
            && (self.period.is_voter(node) || !self.voters.contains(&node))
            && self.majority.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    /// Says why these nodes must serve.
    fn describe(&self) -> String {
        if self.period.connected_majority().is_none()
            && let Some(centre) = self.period.centre()
        {
            return format!("{centre} is connected with all nodes");
        }
        let (voters, others): (Vec<NodeId>, Vec<NodeId>) =
            self.majority.iter().flatten().partition(|node| self.voters.contains(node));
        let mut text = format!("{} are a connected majority", joined(&voters, ", "));
        if !others.is_empty() {
            text += &format!(", and reach {}", joined(&others, ", "));
        }
        text
    }
}
