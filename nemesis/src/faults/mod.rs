//! The faults. Each fault can be injected and healed, and collects evidence that it took effect.
//!
//! A system call that returns without an error is not evidence that the fault took effect. Evidence comes from an
//! independent source, such as the process state in `/proc`, the counters of the switch, or datagrams that arrive or do
//! not arrive. Without evidence, the outcome of the injection is indeterminate. A run does not pass if one of its
//! faults may have had no effect.
//!
//! To add a fault, create a file in this directory and add a line to [`FAULTS`].

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use checkers::history::{NodeId, Receipt};

use crate::Rng;
use crate::clock::{Clock, Level};
use crate::cluster::{ActiveFault, Cluster, ClusterError, Maintenance};
use crate::net::Link;
use crate::schedule::{Schedule, Step};
use crate::target::Target;

mod bandwidth;
mod change_version;
mod clock;
mod clock_freeze;
mod clock_rate;
mod clock_step;
mod clock_strobe;
mod compact;
mod constrained_election;
mod corrupt;
mod corrupt_data;
mod crash_at;
mod delay;
mod disk;
mod duplicate;
mod flap;
pub mod heal;
mod impairment;
mod kill;
mod links;
mod lose_majority;
mod loss;
mod measure;
mod members;
mod model;
mod params;
mod partition;
mod partition_bridge;
mod partition_chain;
mod partition_clients;
mod partition_deaf;
mod partition_halves;
mod partition_hub;
mod partition_island;
mod partition_one_way;
mod partition_ring;
mod partition_star;
mod pause;
mod pause_clients;
mod process;
mod proof;
mod remove_member;
mod reorder;
mod restart_storm;
pub mod selection;
mod shape;
mod slow;
mod slow_tcp;
mod transfer_leadership;
mod wait;
mod wipe;

pub use crash_at::failpoint;
pub use model::Model;
pub use params::{Param, Params, Range};

/// All faults, in the order in which `harness list` shows them.
pub const FAULTS: &[&dyn Fault] = &[
    &kill::Kill,
    &pause::Pause,
    &pause_clients::PauseClients,
    &restart_storm::RestartStorm,
    &slow::Slow,
    &crash_at::CrashAt,
    &wipe::Wipe,
    &partition::PARTITION,
    &partition_one_way::PARTITION_ONE_WAY,
    &partition_deaf::PARTITION_DEAF,
    &partition_ring::PARTITION_RING,
    &partition_bridge::PARTITION_BRIDGE,
    &partition_chain::PARTITION_CHAIN,
    &partition_hub::PARTITION_HUB,
    &partition_star::PARTITION_STAR,
    &partition_halves::PARTITION_HALVES,
    &partition_island::PARTITION_ISLAND,
    &partition_clients::PARTITION_CLIENTS,
    &constrained_election::ConstrainedElection,
    &delay::DELAY,
    &loss::LOSS,
    &duplicate::DUPLICATE,
    &reorder::REORDER,
    &corrupt::CORRUPT,
    &corrupt_data::CORRUPT_DATA,
    &bandwidth::BANDWIDTH,
    &flap::FLAP,
    &slow_tcp::SlowTcp,
    &clock_step::ClockStep,
    &clock_rate::ClockRate,
    &clock_freeze::ClockFreeze,
    &clock_strobe::ClockStrobe,
    &remove_member::RemoveMember,
    &transfer_leadership::TransferLeadership,
    &disk::POWER_LOSS,
    &disk::TORN_WRITE,
    &disk::DISK_CRASH,
    &disk::DISK_EIO,
    &disk::FSYNC_ERROR,
    &disk::DISK_FULL,
    &disk::SLOW_FSYNC,
    &disk::LOST_WRITE,
    &disk::BIT_FLIP,
    &compact::Compact,
    &change_version::ChangeVersion,
    &lose_majority::LoseMajority,
];

/// A fault that can be injected into a cluster and healed.
pub trait Fault: Sync {
    /// The name of the fault on the command line, in plans and in histories.
    fn name(&self) -> &'static str;

    /// What the fault does, as one line for `harness list`.
    fn about(&self) -> &'static str;

    /// The part of the cluster that this fault changes. If the cluster does not provide this part, the harness refuses
    /// the fault before the run.
    fn needs(&self) -> Needs;

    /// The useful targets for this fault. The first target in this list exposes the most bugs.
    fn targets(&self) -> &'static [Target];

    /// Whether the target may be a list of links, such as `n1->n2`.
    fn takes_links(&self) -> bool {
        false
    }

    /// Checks that the target names links only if the fault accepts links.
    fn check_target(&self, target: &Target) -> Result<(), String> {
        if matches!(target, Target::Links(_)) && !self.takes_links() {
            return Err(format!(
                "target `{target}` names links; name nodes, or use a fault such as partition, delay or loss"
            ));
        }
        Ok(())
    }

    /// The smallest cluster size at which this fault has an effect.
    fn nodes_min(&self) -> u16 {
        1
    }

    /// The group to which the fault belongs. On the command line, the name of a group selects all faults of the group.
    fn group(&self) -> &'static str {
        self.needs().group()
    }

    /// The parameters of the fault.
    fn params(&self) -> &'static [Param] {
        &[]
    }

    /// The maximum number of nodes that cannot be part of a quorum while the fault is in force. `size` is the number of
    /// nodes in the cluster, and `targets` is the number of targets.
    fn max_affected_nodes(&self, size: usize, targets: usize) -> usize {
        targets.min(size)
    }

    /// Whether the targets may be down while the fault is in force. Clock and disk faults have no effect on a node that
    /// is down.
    fn takes_down(&self) -> bool {
        false
    }

    /// Whether the fault waits until its targets write to disk. A node that is not a member of the cluster may never
    /// write.
    fn waits_for_writes(&self) -> bool {
        false
    }

    /// Whether the targets may lose data that they wrote but did not sync.
    fn loses_unsynced(&self) -> bool {
        false
    }

    /// The reason why even a correct system may fail under this fault; `None` if a correct system must not fail. A
    /// fault with such a reason is opt-in, which means that it is injected only if the user selects it by name.
    fn opt_in_reason(&self) -> Option<&'static str> {
        None
    }

    /// The interval at which [`pulse`](Self::pulse) is called while the fault is in force; `None` if the fault acts
    /// only once.
    fn period(&self, _params: &Params) -> Option<Duration> {
        None
    }

    /// Repeats the action of the fault. The evidence is stored in `active` and reported in the receipt of the heal.
    ///
    /// # Errors
    ///
    /// The cluster refused the action.
    fn pulse(&self, _cluster: &mut dyn Cluster, _active: &mut ActiveFault) -> Result<(), FaultError> {
        Ok(())
    }

    /// Whether the simulation can inject this fault, which requires a [`model`](Self::model).
    fn is_simulated(&self) -> bool {
        true
    }

    /// What an injection into a cluster of these nodes does; `None` if the simulation does not support the fault.
    fn model(&self, _nodes: &[NodeId], _injection: &InjectionParams<'_>, _rng: &mut Rng) -> Option<Model> {
        None
    }

    /// Injects the fault into the targets and verifies that it took effect.
    ///
    /// Each change is recorded in `active` before it is made, so that an injection that fails halfway can be healed.
    ///
    /// # Errors
    ///
    /// The cluster refused a change. `active` contains the changes that were made before the refusal.
    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError>;

    /// Undoes the changes in `active`. `others` contains the changes of all other faults in force. A change that is in
    /// both `active` and `others` is not undone.
    ///
    /// Changes that have been undone are removed from `active`. If `active` is empty, this method changes nothing.
    ///
    /// # Errors
    ///
    /// The cluster refused to undo a change. `active` then contains only the changes that could not be undone.
    fn heal(
        &self,
        cluster: &mut dyn Cluster,
        active: &mut ActiveFault,
        others: &ActiveFault,
    ) -> Result<Receipt, FaultError>;
}

/// The targets and settings of one injection.
#[derive(Clone, Copy, Debug)]
pub struct InjectionParams<'a> {
    /// The nodes to which the target was resolved.
    pub targets: &'a [NodeId],
    /// The links to which the target was resolved, if it names links. `targets` then contains their ends.
    pub links: Option<&'a BTreeSet<Link>>,
    /// A value for each parameter of the fault.
    pub params: &'a Params,
}

/// The part of a cluster that a fault changes, and that the cluster must therefore provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The processes of the nodes, which every cluster provides.
    Processes,
    /// The links between the nodes. Links can be changed only in a sandbox with a switch.
    Links,
    /// The clocks of the nodes. Clocks can be changed only if processes can be traced.
    Clocks,
    /// Failpoints: points in the code of a node at which the node can be made to crash. Only some systems provide
    /// failpoints.
    Failpoints,
    /// The membership and the leadership of the cluster, which the system must be able to change through an API.
    Membership,
    /// The disks that contain the nodes' data directories. Disk faults require FUSE.
    Disks,
    /// The old revisions of the keys, which the system must be able to discard on request.
    Compaction,
    /// The programs of the nodes. The run must have a second version of the system.
    Versions,
    /// The data of all nodes, which the system must be able to restore from a backup.
    Backups,
}

impl Needs {
    /// Returns the default group of the faults that change this part of the cluster.
    fn group(self) -> &'static str {
        match self {
            Self::Processes | Self::Failpoints => "process",
            Self::Links => "partitions",
            Self::Clocks => "clock",
            Self::Membership => "members",
            Self::Disks => "disk",
            Self::Compaction | Self::Versions | Self::Backups => "maintenance",
        }
    }

    /// Whether the cluster provides the part that a fault needs.
    pub fn are_met_by(self, cluster: &mut dyn Cluster) -> bool {
        match self {
            Self::Processes => true,
            Self::Links => cluster.links().is_some(),
            Self::Clocks => cluster.clocks().is_some(),
            Self::Failpoints => cluster.failpoints().is_some(),
            Self::Membership => cluster.membership().is_some(),
            Self::Disks => cluster.disks().is_some(),
            Self::Compaction | Self::Versions | Self::Backups => cluster.maintenance().is_some(),
        }
    }
}

impl std::fmt::Display for Needs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Processes => "processes",
            Self::Links => "links",
            Self::Clocks => "clocks",
            Self::Failpoints => "failpoints",
            Self::Membership => "membership",
            Self::Disks => "disks",
            Self::Compaction => "compaction",
            Self::Versions => "versions",
            Self::Backups => "backups",
        })
    }
}

/// Why a fault could not be injected or healed.
#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    /// The cluster has no links that can be changed.
    #[error(
        "this cluster has no switch between its nodes; run `harness doctor`, or remove the network faults"
    )]
    NoSwitch,
    /// The nodes were started without the hooks that skew their clocks.
    #[error("the clocks of this cluster cannot be skewed; run `harness doctor`, or remove the clock faults")]
    NoClocks,
    /// A probe of a node's clocks failed.
    #[error("failed to probe the clocks of {node}: {source}")]
    ClockProbe {
        /// The node.
        node: NodeId,
        /// The error.
        source: io::Error,
    },
    /// The nodes' data directories are not on disks that can inject faults.
    #[error(
        "the nodes' data is not on a fault-injecting disk; run `harness doctor`, or remove the disk faults"
    )]
    NoDisks,
    /// The files on the disk of a node could not be examined.
    #[error("failed to examine the disk of {node}: {source}")]
    Disk {
        /// The node.
        node: NodeId,
        /// The error.
        source: io::Error,
    },
    /// The system has no failpoints.
    #[error("this system has no failpoints; remove the faults that need them")]
    NoFailpoints,
    /// The system has no API that changes its membership.
    #[error("the membership of this system cannot be changed; remove the membership faults")]
    NoMembership,
    /// The cluster has no procedures for compaction, changes of version or backups.
    #[error("this cluster has no maintenance procedures; remove the maintenance faults")]
    NoMaintenance,
    /// The cluster refused the action.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The state of a process could not be read from `/proc`.
    #[error("failed to read the process state of {node}: {source}")]
    Proc {
        /// The node.
        node: NodeId,
        /// The error, which contains the path of the file.
        source: io::Error,
    },
}

impl FaultError {
    /// Returns true if the harness or the machine caused the error. Returns false if, for instance, the node crashed by
    /// itself just before the injection.
    pub fn is_trouble(&self) -> bool {
        match self {
            Self::NoSwitch
            | Self::NoClocks
            | Self::ClockProbe { .. }
            | Self::NoDisks
            | Self::Disk { .. }
            | Self::NoFailpoints
            | Self::NoMembership
            | Self::NoMaintenance
            | Self::Proc { .. }
            | Self::Cluster(ClusterError::Os { .. } | ClusterError::Link { .. }) => true,
            Self::Cluster(ClusterError::Down(_) | ClusterError::Up(_) | ClusterError::Refused { .. }) => {
                false
            }
        }
    }
}

fn maintenance(cluster: &mut dyn Cluster) -> Result<&mut dyn Maintenance, FaultError> {
    cluster.maintenance().ok_or(FaultError::NoMaintenance)
}

/// Returns the fault with this name.
///
/// # Errors
///
/// There is no fault with this name. The error contains the most similar name.
pub fn find(name: &str) -> Result<&'static dyn Fault, Unknown> {
    FAULTS.iter().copied().find(|fault| fault.name() == name).ok_or_else(|| Unknown {
        name: name.to_owned(),
        nearest: nearest(
            name,
            FAULTS.iter().map(|fault| fault.name()).chain(selection::GROUPS.iter().map(|(group, _)| *group)),
        ),
    })
}

/// The level of clock control that a schedule requires; `None` if it contains no clock faults.
pub fn clocks_needed_by(schedule: &Schedule) -> Option<Level> {
    let skews_clocks = |step: &&Step| find(&step.fault).is_ok_and(|fault| fault.needs() == Needs::Clocks);
    let level = |step: &Step| {
        let clock = |word: &str| step.params.has_word(clock::CLOCK.name, word);
        // If the plan does not specify the clock, the clock is drawn when the step begins, and the choice may be
        // MONOTONIC.
        let is_realtime = step.fault == clock_strobe::ClockStrobe.name() || clock("realtime");
        Level::needed_by(if is_realtime { Clock::Realtime } else { Clock::Monotonic })
    };
    schedule.steps.iter().filter(skews_clocks).map(level).max()
}

/// There is no fault with this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no fault `{name}`{} (`harness list faults` shows all)", .nearest.map(|near| format!(", did you mean `{near}`?")).unwrap_or_default())]
pub struct Unknown {
    /// The unknown name.
    pub name: String,
    /// The most similar name of a fault or group, if one is similar enough.
    pub nearest: Option<&'static str>,
}

fn nearest(wanted: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    // Typing errors are rarely in the first letters, and the Jaro-Winkler similarity is higher for names with a common
    // prefix. A similarity below 0.7 is accidental.
    names
        .map(|name| (strsim::jaro_winkler(wanted, name), name))
        .filter(|(similarity, _)| *similarity > 0.7)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_fault_is_found_by_its_name_and_described() {
        for fault in FAULTS {
            assert_eq!(find(fault.name()).expect("it is in the list").name(), fault.name());
            assert!(!fault.about().is_empty() && !fault.about().ends_with('.'), "{}", fault.name());
            assert!(!fault.targets().is_empty(), "{} has no targets", fault.name());
        }
        let names = FAULTS.iter().map(|fault| fault.name()).collect::<BTreeSet<_>>();
        assert_eq!(names.len(), FAULTS.len(), "two faults have the same name");
    }

    #[test]
    fn the_most_similar_name_is_suggested() {
        let unknown = find("partiton").err().expect("mistyped");
        assert_eq!(
            unknown.to_string(),
            "there is no fault `partiton`, did you mean `partition`? (`harness list faults` shows all)"
        );
        assert_eq!(find("xyzzy").err().expect("noise").nearest, None);
    }
}
