//! The changes that a fault in force has made to the cluster.
//!
//! Faults may overlap, and the heal of one fault must not undo the effect of another fault. For instance, if
//! two partitions have cut the same link, the link is opened only when both partitions are healed. So each
//! injection has its own [`ActiveFault`], and a heal undoes only those changes that no other fault in force
//! has made as well.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use evidence::history::{FaultEffect, NodeId};
use parking_lot::Mutex;
use sandbox::disk::{FileId, Pattern, ProbeResults, RuleId};
use sandbox::net::{Endpoint, Link, LinkCounters, Rule};
use sandbox::os::Throttle;
use sandbox::os::proc::Identity;
use sandbox::time::probe::ClockReading;
use sandbox::time::{Clock, ClockChange, rate_percent, step_ms};

use crate::cluster::{Answer, VersionChange};

/// The changes of one injection, and the data with which the heal verifies that the fault stayed in force.
#[derive(Clone, Debug, Default)]
pub struct ActiveFault {
    /// Nodes that were killed, each with its former main process.
    pub killed: BTreeMap<NodeId, Identity>,
    /// The time until which other nodes may have cached the former addresses of the killed ones.
    pub(crate) cached_until: Option<Duration>,
    /// Nodes whose data was copied, and is to be replaced by that copy; with `true`, only if they are down.
    pub(crate) copied: BTreeMap<NodeId, bool>,
    /// Nodes that are paused.
    pub paused: BTreeMap<NodeId, Paused>,
    /// Nodes that have a breakpoint, or a thread that is paused at one.
    pub(crate) paused_threads: BTreeSet<NodeId>,
    /// Named processes that were killed or paused without the rest of their node.
    pub(crate) processes: BTreeSet<(NodeId, String)>,
    /// Nodes that are restarted repeatedly.
    pub(crate) storms: BTreeMap<NodeId, Storm>,
    /// Nodes whose CPU time is limited.
    pub slowed: BTreeMap<NodeId, Slowed>,
    /// Nodes on which a failpoint may be armed.
    pub(crate) armed: BTreeSet<NodeId>,
    /// Nodes that were removed from the cluster.
    pub removed: BTreeSet<NodeId>,
    /// Those of them that a majority has reported as learners.
    pub(crate) learners: BTreeSet<NodeId>,
    /// Nodes that take the place of the removed ones.
    pub(crate) arrived: BTreeSet<NodeId>,
    /// Whether a node reports a joint configuration while the change is open. The copies of this value share
    /// it, so the schedule sees each report at once.
    pub(crate) is_joint: Arc<AtomicBool>,
    /// Whether the removal is meant not to commit.
    pub(crate) abandoned: bool,
    /// Whether a change of members was requested from a leader that did not apply it.
    pub(crate) stale_request: bool,
    /// Nodes whose clients are paused.
    pub(crate) clients: BTreeSet<NodeId>,
    /// Whether all clients only read.
    pub(crate) pauses_writes: bool,
    /// Links that are cut, each with its switch counters immediately after the cut.
    pub cut: BTreeMap<Link, LinkCounters>,
    /// Whether a receipt of this fault has reported traffic that bypasses the relay.
    pub(crate) is_bypassed: bool,
    /// Whether these links are cut on the only port that the nodes use among themselves.
    pub(crate) is_only_port: bool,
    /// Whether the links to the clients are cut only on a port that these do not use.
    pub(crate) spares_clients: bool,
    /// The cut links that refuse connections.
    pub(crate) refused: BTreeSet<Link>,
    /// The links whose messages wait for the script.
    pub(crate) held: BTreeSet<Link>,
    /// The links on which only the busy connections are held.
    pub(crate) stalled: BTreeSet<Link>,
    /// The nodes whose clocks and messages the script may control during a `hold`.
    pub(crate) controlled: BTreeSet<NodeId>,
    /// Links whose connections are reset repeatedly.
    pub(crate) reset: BTreeSet<Link>,
    /// The connections that were reset so far, and those that stayed open.
    pub(crate) resets: (usize, usize),
    /// The probes that wait for a disk that hangs.
    pub(crate) hanging: BTreeMap<NodeId, Arc<Mutex<Answer<io::Result<ProbeResults>>>>>,
    /// The fault rules that are armed on the nodes' disks, each with its pattern for the paths of the
    /// affected files.
    pub disk_rules: BTreeMap<(NodeId, RuleId), Pattern>,
    /// The time by which these rules delay each sync, in milliseconds.
    pub(crate) sync_delay_ms: Option<u64>,
    /// Bits that were flipped on the nodes' disks.
    pub flips: BTreeSet<Flip>,
    /// Links that are impaired, each with the rule that this injection has added. After a
    /// [`union`](Self::union), each link has the rules of all combined injections.
    pub impairment: BTreeMap<Link, Vec<Rule>>,
    /// Clocks that are skewed.
    pub(crate) skewed: BTreeMap<(NodeId, Clock), SkewedClock>,
    /// Nodes that lost data that they had written but not synced.
    pub(crate) lost_unsynced: BTreeSet<NodeId>,
    /// Nodes that lost file names only because of the setting `mode=strict`.
    pub(crate) lost_by_strict_mode: BTreeSet<NodeId>,
    /// Nodes whose data was deleted.
    pub(crate) wiped: BTreeSet<NodeId>,
    /// Nodes that receive requests for compactions.
    pub(crate) compacting: BTreeSet<NodeId>,
    /// Killed nodes that will start as another version.
    pub(crate) versions: BTreeMap<NodeId, VersionChange>,
    /// The time at which the fault began to act; `None` if this was the start of the injection.
    pub(crate) acts_from: Option<Duration>,
}

/// A skewed clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SkewedClock {
    /// How the clock was changed.
    pub(crate) change: ClockChange,
    /// What a probe read from the clock after the change; `None` if the injection failed before this reading.
    pub(crate) seen: Option<ClockReading>,
}

/// A paused node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Paused {
    /// The main process of the node.
    pub identity: Identity,
    /// The total CPU time of all processes of the node when they were stopped, in clock ticks.
    pub cpu_ticks: u64,
}

/// A bit that was flipped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flip {
    /// The node whose disk contains the bit.
    pub(crate) node: NodeId,
    /// The file that contains the bit.
    pub(crate) file: FileId,
    /// The path of the file when the bit was flipped, relative to the root of the disk.
    pub(crate) path: String,
    /// The offset of the byte in the file.
    pub offset: u64,
    /// The number of the bit in the byte, from 0 for the least significant bit.
    pub bit: u8,
    /// The value of the byte after the flip.
    pub turned: u8,
}

/// A node that is restarted repeatedly.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Storm {
    /// The number of restarts since the start of the injection.
    pub(crate) restarts: u64,
    /// The number of restarts that `/proc` and the wait status did not confirm.
    pub(crate) unconfirmed: u64,
}

/// A slowed node.
#[derive(Clone, Debug)]
pub struct Slowed {
    /// The main process of the node.
    pub(crate) identity: Identity,
    /// The percentage of the time for which the node may run.
    pub(crate) percent: u32,
    /// The throttle that limits the time for which the node runs.
    pub throttle: Arc<Throttle>,
}

impl ActiveFault {
    /// True if the fault has made no changes that must be healed. Lost and deleted data cannot be healed, so
    /// it is ignored here.
    pub fn is_empty(&self) -> bool {
        self.killed.is_empty()
            && self.copied.is_empty()
            && self.paused.is_empty()
            && self.paused_threads.is_empty()
            && self.processes.is_empty()
            && self.storms.is_empty()
            && self.slowed.is_empty()
            && self.armed.is_empty()
            && self.removed.is_empty()
            && self.arrived.is_empty()
            && self.clients.is_empty()
            && !self.pauses_writes
            && self.cut.is_empty()
            && self.held.is_empty()
            && self.stalled.is_empty()
            && self.reset.is_empty()
            && self.impairment.is_empty()
            && self.skewed.is_empty()
            && self.disk_rules.is_empty()
            && self.flips.is_empty()
            && self.compacting.is_empty()
    }

    /// The effect of the fault on the cluster, as recorded in the history.
    pub fn effect(&self) -> FaultEffect {
        let mut effect = FaultEffect {
            down: self.killed.keys().copied().collect(),
            stopped: self.paused.keys().copied().collect(),
            unreachable: self.clients.clone(),
            skewed: self.skewed.keys().map(|&(node, _)| node).collect(),
            only_time_of_day: !self.skewed.is_empty()
                && self.skewed.keys().all(|&(_, clock)| clock == Clock::Realtime),
            clock_step_ms: step_ms(self.skewed.iter().map(|(&(_, clock), skewed)| (clock, skewed.change))),
            clock_rate_percent: rate_percent(self.skewed.values().map(|skewed| skewed.change)),
            faulty_disk: self.disk_rules.keys().map(|&(node, _)| node).collect(),
            sync_delay_ms: if self.disk_rules.is_empty() { None } else { self.sync_delay_ms },
            driven: self.controlled.clone(),
            corrupted: self.flips.iter().map(|flip| flip.node).collect(),
            lost_unsynced: self.lost_unsynced.clone(),
            lost_by_strict_mode: self.lost_by_strict_mode.clone(),
            wiped: self.wiped.clone(),
            compacting: self.compacting.clone(),
            removed: self.removed.clone(),
            arrived: self.arrived.clone(),
            learners: &self.learners & &self.removed,
            abandoned: self.abandoned && !self.removed.is_empty(),
            stale_request: self.stale_request && !self.removed.is_empty(),
            // One fault has the same rule on all of its links.
            packet_delay_ms: self.impairment.values().flatten().next().and_then(Rule::delay_ms),
            impaired: self.storms.keys().chain(self.slowed.keys()).chain(&self.armed).copied().collect(),
            ..FaultEffect::default()
        };

        effect.faulty_disk.extend(&effect.corrupted);
        effect.impaired.extend(self.processes.iter().map(|(node, _)| node));
        effect.skewed.extend(&self.controlled);
        effect.impaired.extend(self.controlled.iter().chain(&self.paused_threads));
        self.add_links_to(&mut effect);
        effect
    }

    fn add_links_to(&self, effect: &mut FaultEffect) {
        for link in self.cut.keys().chain(self.impairment.keys()).chain(&self.reset) {
            let is_cut = self.cut.contains_key(link);
            match (link.from, link.to) {
                (Endpoint::Node(from), Endpoint::Node(to)) => {
                    // Checkers conclude from a cut that no message has arrived. If other ports are in use,
                    // only some are lost.
                    if is_cut && (link.port.is_none() || self.is_only_port) {
                        effect.cut.insert((from, to));
                        continue;
                    }
                    effect.impaired.extend([from, to]);
                    if !self.reset.contains(link) {
                        effect.impaired_links.insert((from, to));
                    }
                }
                _ if is_cut && self.spares_clients => (),
                (Endpoint::Node(node), Endpoint::Harness) | (Endpoint::Harness, Endpoint::Node(node)) => {
                    let nodes = if is_cut { &mut effect.unreachable } else { &mut effect.impaired_clients };
                    nodes.insert(node);
                }
                (Endpoint::Harness, Endpoint::Harness) => (),
            }
        }
    }

    /// Combines the changes of these faults that a heal must respect: those that two faults can make to the
    /// same node or link.
    pub fn union<'a>(faults: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut union = Self::default();
        for active in faults {
            union.killed.extend(&active.killed);
            union.paused.extend(&active.paused);
            union.processes.extend(active.processes.iter().cloned());
            union.storms.extend(active.storms.clone());
            union.slowed.extend(active.slowed.clone());
            union.armed.extend(&active.armed);
            union.removed.extend(&active.removed);
            union.clients.extend(&active.clients);
            union.pauses_writes |= active.pauses_writes;
            union.cut.extend(&active.cut);
            union.held.extend(&active.held);
            union.stalled.extend(&active.stalled);
            union.refused.extend(&active.refused);
            union.disk_rules.extend(active.disk_rules.clone());
            union.flips.extend(active.flips.iter().cloned());
            for (&link, rules) in &active.impairment {
                union.impairment.entry(link).or_default().extend(rules);
            }
            union.skewed.extend(&active.skewed);
        }
        union
    }
}
