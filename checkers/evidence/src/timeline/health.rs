//! When each node and each link was healthy. All checkers of liveness and timers share this definition.
//!
//! A late timer or an outage is a bug only if no fault explains it. Ignoring everything during any fault
//! would hide the interesting bugs, so a fault explains only what it can cause: a node or a link is
//! **healthy** while no fault acts on *it*. [`Impact`] says what a fault acts on, and [`Health`] says when.
//! The effects of a fault outlast its heal:
//!
//! ```text
//!          inject           heal
//! fault    |=================|
//! nodes    |=================|- backlog -|- settling -|
//! links    |=================|- backlog -|- settling -|---- backoff ----|
//! ```
//!
//! The *backlog* consists of the packets and syncs that the fault has delayed; most faults have none. While a
//! node *settles*, it handles the messages that have queued up for it. *Backoff* is the wait until the next
//! retransmission or reconnection: it keeps a connection silent, but makes no timer late.
//!
//! The rules about timers have tight limits, so they wait for all of this. The limits on service are long
//! enough to include settling and reconnecting, so their [periods](Health::periods) begin at the heal.

use std::collections::BTreeSet;

use crate::disturbance::{Disturbance, disturbances};
use crate::history::{FaultEffect, MILLISECOND, NodeId, Time};
use crate::{Evidence, Expectations, MajorityService, Quirk, Tolerance, overload};

/// The time after a heal or a boot within which a node has handled the messages that waited for it.
pub const SETTLING: Time = 1000 * MILLISECOND;

/// The backlog that is assumed for a link that loses or queues packets, and the longest one that is assumed
/// for a slow disk.
const BACKLOG_MAX: Time = 10_000 * MILLISECOND;

/// A period on the clock of the history, including both ends.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// The start.
    pub from: Time,
    /// The end; [`Time::MAX`] if there is none.
    pub until: Time,
}

impl Window {
    /// Returns the window of this length that ends at `until`.
    pub fn ending(until: Time, length: Time) -> Self {
        Self { from: until.saturating_sub(length), until }
    }

    /// Whether the windows have a point in time in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.from <= other.until && other.from <= self.until
    }

    fn extended(self, length: Time) -> Self {
        Self { until: self.until.saturating_add(length), ..self }
    }
}

/// The nodes and links that one fault makes unhealthy. A link is a pair of sender and receiver.
#[derive(Clone, Debug, Default)]
pub struct Impact {
    /// Nodes that are down or paused.
    pub halted: BTreeSet<NodeId>,
    /// Nodes with skewed timers, a faulty disk, lost data or too little CPU time.
    pub degraded: BTreeSet<NodeId>,
    /// Nodes that were asked to give up their membership or their leadership.
    pub dismissed: BTreeSet<NodeId>,
    /// Links that carry no packets.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Links that delay or lose packets. The nodes at their ends stay healthy.
    pub slow: BTreeSet<(NodeId, NodeId)>,
    /// A delay that is too short to make anything unhealthy.
    pub slight_delay: Time,
}

impl Impact {
    /// Classifies the effect of a fault. `slight_delays` is the sum of the slight delays that are already in
    /// force, and `election` is the election timeout.
    pub(super) fn new(effect: &FaultEffect, slight_delays: Time, election: Time) -> Self {
        // Raft works if a round trip takes an order of magnitude less than the election timeout (Raft paper,
        // §5.6). That is a twentieth for each direction. Delays add up, so several slight ones can exceed it
        // together.
        if let Some(delay) = effect.delay()
            && slight_delays.saturating_add(delay) <= election / 20
        {
            return Self { slight_delay: delay, ..Self::default() };
        }

        let mut degraded = BTreeSet::new();
        for nodes in [&effect.faulty_disk, &effect.lost_unsynced, &effect.wiped] {
            degraded.extend(nodes);
        }
        // Timers belong on the monotonic clock, so a wrong time of day leaves a node healthy.
        if !effect.only_time_of_day {
            degraded.extend(&effect.skewed);
        }
        // A fault on packets lists the nodes of its links as impaired too. Their timers and disks still work,
        // so they stay healthy.
        if effect.impaired_links.is_empty() {
            degraded.extend(&effect.impaired);
        }

        Self {
            halted: &effect.down | &effect.stopped,
            degraded,
            dismissed: &effect.removed | &effect.arrived,
            cut: effect.cut.clone(),
            slow: effect.impaired_links.clone(),
            slight_delay: 0,
        }
    }

    /// Whether the node may miss a timer, or act without one.
    pub fn affects_node(&self, node: NodeId) -> bool {
        [&self.halted, &self.degraded, &self.dismissed].iter().any(|nodes| nodes.contains(&node))
    }

    /// Whether the network may lose or delay a message between two nodes. TCP needs both directions for
    /// either of them.
    pub fn affects_packets(&self, one: NodeId, other: NodeId) -> bool {
        [(one, other), (other, one)].iter().any(|link| self.cut.contains(link) || self.slow.contains(link))
    }

    /// Whether the network or one of the two nodes may lose or delay a message between them.
    pub fn affects_link(&self, one: NodeId, other: NodeId) -> bool {
        self.affects_packets(one, other) || self.affects_node(one) || self.affects_node(other)
    }
}

/// A period in which a fault acts. Most faults have one, from their injection to their heal.
#[derive(Clone, Debug)]
pub struct FaultPeriod {
    /// The fault, or an unexpected exit of a node.
    pub fault: Disturbance,
    /// What it acts on.
    pub impact: Impact,
    /// When it acts, without the backlog, the settling and the backoff that follow.
    pub window: Window,
    /// The same period, until the backlog has arrived and the nodes have settled.
    until_settled: Window,
}

/// When each node and each link of a run was healthy.
#[derive(Debug)]
pub struct Health<'a> {
    pub(super) evidence: &'a Evidence,
    pub(super) fault_periods: Vec<FaultPeriod>,
}

impl<'a> Health<'a> {
    /// Derives the health from the recorded effects of the faults, and never from their names. So a new fault
    /// needs no change here.
    pub fn from_evidence(evidence: &'a Evidence) -> Self {
        let expected = &evidence.expectations;
        let election_ms = match &expected.majority_service {
            MajorityService::Required(times) => times.answer_ms,
            MajorityService::NotJudged(_) => expected.raft.map_or(0, |raft| raft.election_ms),
        };
        let faults = disturbances(evidence);

        // The faults are ordered by their start, so all that can be in force at the start of one have been
        // classified before it.
        let mut fault_periods: Vec<FaultPeriod> = Vec::new();
        for fault in &faults {
            let earlier = fault_periods.iter().filter(|acting| acting.window.until >= fault.began);
            let slight_delays = earlier.map(|acting| acting.impact.slight_delay).sum();
            let mut impact =
                Impact::new(&fault.effect, slight_delays, election_ms.saturating_mul(MILLISECOND));

            // A request without a lasting effect, such as a transfer, acts on the nodes that receive it.
            if fault.effect.is_empty() {
                impact.dismissed.extend(&fault.nodes);
            }
            if expected.declares(Quirk::TimeOfDay) {
                impact.degraded.extend(&fault.effect.skewed);
            }

            let backlog = backlog(fault, &faults);
            for window in windows(fault, expected) {
                let until = overload::after(&evidence.history, window.extended(backlog).until, SETTLING);
                fault_periods.push(FaultPeriod {
                    fault: fault.clone(),
                    impact: impact.clone(),
                    window,
                    until_settled: Window { until, ..window },
                });
            }
        }

        Self { evidence, fault_periods }
    }

    /// Returns the faults that act at some time in the window. Backlog, settling and backoff are not
    /// included.
    pub fn in_force(&self, window: Window) -> impl Iterator<Item = &FaultPeriod> + Clone {
        self.fault_periods.iter().filter(move |acting| acting.window.overlaps(window))
    }

    /// Like [`Self::in_force`], but until the backlog has arrived and the nodes have settled.
    pub fn acting(&self, window: Window) -> impl Iterator<Item = &FaultPeriod> {
        self.fault_periods.iter().filter(move |acting| acting.until_settled.overlaps(window))
    }

    /// Like [`Self::acting`], but until the connections work again. TCP and programs double the time between
    /// their attempts. So if a fault ends just after an attempt, the next one comes about as long after the
    /// heal as the fault has lasted. The network of the simulation has no backoff.
    pub fn acting_on_connections(&self, window: Window) -> impl Iterator<Item = &FaultPeriod> {
        let has_backoff = self.evidence.expectations.tolerance >= Tolerance::Backoff;
        self.fault_periods.iter().filter(move |acting| {
            let backoff =
                if has_backoff { acting.window.until.saturating_sub(acting.window.from) } else { 0 };
            acting.until_settled.extended(backoff).overlaps(window)
        })
    }

    /// Whether no fault acted on the process, the clocks or the disk of the node.
    pub fn is_node_healthy(&self, node: NodeId, window: Window) -> bool {
        !self.acting(window).any(|acting| acting.impact.affects_node(node))
    }

    /// Whether no fault can have lost or delayed a message between two nodes.
    pub fn is_link_healthy(&self, one: NodeId, other: NodeId, window: Window) -> bool {
        !self.acting_on_connections(window).any(|acting| acting.impact.affects_link(one, other))
    }

    /// Whether a timer of the node may have expired early.
    pub fn is_skewed(&self, node: NodeId, window: Window) -> bool {
        self.acting(window).any(|FaultPeriod { fault, impact, .. }| {
            fault.effect.skewed.contains(&node) && impact.degraded.contains(&node)
        })
    }
}

/// Returns when a fault acts: from its injection to its heal, except for a clock step.
///
/// A stepped clock is set once and then runs at its normal rate, and the heal is the opposite step. In
/// between, timers work normally, unless the system relies on its clocks. A step forward fires the pending
/// timers at once. Only the time of day can step back. That delays timers by the size of the step, but is an
/// excuse only if the system declares that its timers use the time of day:
///
/// ```text
///                inject                 heal
/// step forward   |=|                    |=|-- size of the step --|
/// step back      |=|-- size --|         |=|
/// ```
fn windows(fault: &Disturbance, expected: &Expectations) -> Vec<Window> {
    let whole = Window { from: fault.began, until: fault.ended.unwrap_or(Time::MAX) };
    if expected.relies_on_clocks {
        return vec![whole];
    }
    let Some(step_ms) = fault.effect.clock_step_ms else { return vec![whole] };
    let step_ms = if expected.declares(Quirk::TimeOfDay) { step_ms } else { 0 };
    let delay = |back_ms: i64| back_ms.max(0).unsigned_abs().saturating_mul(MILLISECOND);
    let step = Window { until: fault.injected, ..whole }.extended(delay(step_ms.saturating_neg()));
    let heal = Window { from: fault.healing.map_or(whole.until, |(began, _)| began), ..whole }
        .extended(delay(step_ms));
    // If the fault is healed before the first step has worn off, the two periods merge.
    if step.until < heal.from { vec![step, heal] } else { vec![Window { from: step.from, ..heal }] }
}

/// Returns for how long after its heal a packet or a sync that the fault has delayed may still be on its way.
fn backlog(fault: &Disturbance, all: &[Disturbance]) -> Time {
    let links = &fault.effect.impaired_links;
    // A slow disk may just have begun a sync. Other faults without slow links have no delay.
    if links.is_empty() {
        return fault.effect.delay().unwrap_or(0).min(BACKLOG_MAX);
    }
    // The delays of overlapping faults on one link add up. A fault that loses or queues packets states no
    // delay, so the maximum is assumed for it.
    let sharing = all.iter().filter(|other| {
        !other.effect.impaired_links.is_disjoint(links)
            && other.touches(fault.began, fault.ended.unwrap_or(Time::MAX))
    });
    sharing.map(|other| other.effect.delay().unwrap_or(BACKLOG_MAX)).fold(0, Time::saturating_add)
}
