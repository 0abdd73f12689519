//! Situations caused by faults alone, independent of how the nodes react.

use super::cluster::Cluster;
use super::moment::{Moment, What};
use super::{Seen, Situation, Watch};
use crate::evidence::TraceCoverage;
use crate::history::trace::{DiagnosticEvent, TraceEvent};
use crate::history::{Event, FaultEffect, FaultPhase, Outcome};

/// If no running node can exchange messages with a majority of the nodes, Raft guarantees safety, but not progress.
pub(super) const QUORUM_LOST: Situation = Situation {
    name: "quorum-lost",
    about: "faults left no connected majority of running nodes",
    source: "Raft paper, section 5.1 and 5.5",
    needs: TraceCoverage::Nothing,
    steps: &["a fault stopped or disconnected a node", "no connected majority was left"],
    watch: || Box::<QuorumLost>::default(),
};

#[derive(Default)]
struct QuorumLost {
    lost: bool,
}

impl Watch for QuorumLost {
    fn after(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let changes = match now.what {
            What::Recorded(..) => true,
            What::Traced(_, event) => {
                matches!(event, TraceEvent::Boot { .. } | TraceEvent::Diagnostic(DiagnosticEvent::Exit))
            }
        };
        if !changes {
            return;
        }
        let parts = |FaultEffect { down, stopped, cut, .. }: &FaultEffect| {
            !(down.is_empty() && stopped.is_empty() && cut.is_empty())
        };
        let in_force = || cluster.faults().filter(|fault| parts(&fault.effect));
        if in_force().next().is_none() {
            self.lost = false;
            return;
        }
        if now.recorded().is_some() {
            seen.step(0);
        }
        let lost = !cluster.is_majority(cluster.largest_group().into_iter());
        if lost && !self.lost {
            seen.reached(now.time, || {
                let faults: Vec<&str> = in_force().map(|fault| fault.fault.as_str()).collect();
                let text = format!(
                    "{} left at most {} connected",
                    faults.join(" and "),
                    cluster.largest_group().len()
                );
                (text, in_force().map(|fault| fault.at.clone()).collect())
            });
        }
        self.lost = lost;
    }
}

/// If all nodes are down at the same time, no state is left in memory. After the restart, the nodes have only the data
/// on their disks.
pub(super) const ALL_NODES_DOWN: Situation = Situation {
    name: "all-nodes-down",
    about: "all nodes were down at the same time, and one restarted",
    source: "Raft paper, section 5.5",
    needs: TraceCoverage::Leaders,
    steps: &["a node went down", "all nodes were down", "a node restarted"],
    watch: || Box::<AllNodesDown>::default(),
};

#[derive(Default)]
struct AllNodesDown {
    down: bool,
}

impl Watch for AllNodesDown {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        cluster.ended_by(now).iter().for_each(|_| seen.step(0));
    }

    fn after(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let booted = cluster.nodes().all(|(_, node)| node.booted);
        let down = booted && cluster.nodes().all(|(_, node)| !node.alive);
        match (self.down, down) {
            (false, true) => seen.step(1),
            (true, false) => {
                seen.reached(now.time, || {
                    ("a node restarted after all nodes were down".to_owned(), vec![now.locate()])
                });
            }
            (false, false) | (true, true) => {}
        }
        self.down = down;
    }
}

/// In practice, different failures often happen at the same time.
pub(super) const OVERLAPPING_FAULTS: Situation = Situation {
    name: "overlapping-faults",
    about: "faults of two kinds were in force at the same time",
    source: "OmniPaxos, EuroSys 2023, section 2: partial connectivity and crashes together",
    needs: TraceCoverage::Nothing,
    steps: &["a fault was injected", "a fault of another kind was in force"],
    watch: || Box::new(OverlappingFaults),
};

struct OverlappingFaults;

impl Watch for OverlappingFaults {
    fn after(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some(Event::Fault { phase: FaultPhase::Inject, fault, receipt, .. }) = now.recorded() else {
            return;
        };
        if receipt.outcome != Outcome::Installed {
            return;
        }
        seen.step(0);
        if let Some(other) = cluster.faults().find(|other| other.fault != *fault) {
            seen.reached(now.time, || {
                (format!("{fault} while {} was in force", other.fault), vec![other.at.clone(), now.locate()])
            });
        }
    }
}

/// A fault is most likely to reveal a bug if the states of the nodes differ when the fault is injected.
pub(super) const COMMIT_INDEXES_DIFFER: Situation = Situation {
    name: "commit-indexes-differ",
    about: "a fault was injected while two running nodes had different commit indexes",
    source: "CoFI, ASE 2020: faults while states are inconsistent",
    needs: TraceCoverage::Everything,
    steps: &["a fault was injected while two nodes were running", "their commit indexes differed"],
    watch: || Box::new(CommitIndexesDiffer),
};

struct CommitIndexesDiffer;

impl Watch for CommitIndexesDiffer {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some(Event::Fault { phase: FaultPhase::Inject, fault, receipt, .. }) = now.recorded() else {
            return;
        };
        let alive = || cluster.nodes().filter(|(_, node)| node.alive);
        let (low, high) =
            (alive().min_by_key(|(_, node)| node.commit), alive().max_by_key(|(_, node)| node.commit));
        let (Some(low), Some(high)) = (low, high) else { return };
        if receipt.outcome != Outcome::Installed || alive().count() < 2 {
            return;
        }
        seen.step(0);
        if low.1.commit < high.1.commit {
            seen.reached(now.time, || {
                let (low, at_low, high, at_high) = (low.0, low.1.commit, high.0, high.1.commit);
                (
                    format!("{fault} with commit index {at_low} on {low} and {at_high} on {high}"),
                    vec![now.locate()],
                )
            });
        }
    }
}
