//! Situations caused by faults alone, independent of how the nodes react.

use std::slice::from_ref;

use evidence::TraceCoverage;
use evidence::history::trace::TraceEvent;
use evidence::history::{Event, FaultEffect};

use super::cluster::ClusterState;
use super::moment::RunEvent;
use super::{Detector, Sightings, Situation, Stateless};

/// If no running node can exchange messages with a majority of the nodes, Raft guarantees safety, but not progress.
pub(super) const QUORUM_LOST: Situation = Situation {
    name: "quorum-lost",
    about: "faults left no connected majority of running nodes",
    source: "Raft paper, section 5.1 and 5.5",
    needs: TraceCoverage::Nothing,
    observables: &[],
    steps: &["a fault stopped or disconnected a node", "no connected majority was left"],
    detector: || Box::<QuorumLost>::default(),
};

#[derive(Default)]
struct QuorumLost {
    lost: bool,
}

impl Detector for QuorumLost {
    fn after(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        if now.traced().is_some_and(|(_, event)| !matches!(event, TraceEvent::Boot { .. } | TraceEvent::Exit))
        {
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
            let (faults, events): (Vec<_>, Vec<_>) =
                in_force().map(|fault| (&*fault.fault, fault.at.clone())).unzip();
            let text =
                format!("{} left at most {} connected", faults.join(" and "), cluster.largest_group().len());
            seen.reached(now, text, &events);
        }
        self.lost = lost;
    }
}

/// In practice, different failures often happen at the same time.
pub(super) const OVERLAPPING_FAULTS: Situation = Situation {
    name: "overlapping-faults",
    about: "faults of two kinds were in force at the same time",
    source: "OmniPaxos, EuroSys 2023, section 2: partial connectivity and crashes together",
    needs: TraceCoverage::Nothing,
    observables: &[],
    steps: &["a fault was injected", "a fault of another kind was in force"],
    detector: || Box::new(Stateless(overlapping_faults)),
};

fn overlapping_faults(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    let (Some(Event::Fault { fault, .. }), Some(_)) = (now.recorded(), ClusterState::installed(now)) else {
        return;
    };
    seen.step(0);
    if let Some(other) = cluster.faults().find(|other| other.fault != *fault) {
        seen.reached(now, format!("{fault} while {} was in force", other.fault), from_ref(&other.at));
    }
}

/// A failpoint is a place in the code at which a run makes a node crash.
pub(super) const DIED_AT_FAILPOINT: Situation = Situation {
    name: "died-at-failpoint",
    about: "a node died at an armed failpoint",
    source: "Gunawi and others, NSDI 2011: failures at chosen points",
    needs: TraceCoverage::Everything,
    observables: &[],
    steps: &["a node died at a failpoint"],
    detector: || Box::new(Stateless(died_at_failpoint)),
};

fn died_at_failpoint(now: &RunEvent<'_>, _cluster: &ClusterState<'_>, seen: &mut Sightings) {
    if let Some((id, TraceEvent::Failpoint { name })) = now.traced() {
        seen.reached(now, format!("{id} died at {name}"), &[]);
    }
}
