//! The faults. Each fault can be injected and healed, and collects evidence that it took effect.
//!
//! A system call that returns without an error is not evidence that the fault took effect. Evidence comes
//! from an independent source, such as the process state in `/proc`, the counters of the switch, or datagrams
//! that arrive or do not arrive. Without evidence, the outcome of the injection is indeterminate. A run does
//! not pass if one of its faults may have had no effect.
//!
//! To add a fault, write a [`Fault`] constant in the folder of its group and add a line to [`FAULTS`].

mod clock;
mod connections;
mod context;
mod disk;
mod error;
pub mod heal;
mod hold;
mod maintenance;
mod members;
mod model;
mod packets;
mod params;
mod partitions;
mod port;
mod process;
pub mod selection;

pub(crate) use clock::skews::level as clock_level;
use std::collections::BTreeSet;
use std::time::Duration;

use evidence::history::{NodeId, Outcome, Receipt};
use evidence::text::wording::Wording;
use rand::RngExt;
use sandbox::net::{self, Link};
use sandbox::time::{Clock, ClockChange};

use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::targets::{Target, TargetError};
pub use clock::skews::CLOCK_RATE;
use context::FaultContext;
pub use disk::broken::LOST_WRITE;
pub use disk::power::POWER_LOSS;
use disk::power::PowerCut;
pub use error::FaultError;
use error::FaultResult;
pub use maintenance::CHANGE_VERSION;
pub(crate) use members::changes::APPLIED_WITHIN;
pub use model::FaultModel;
pub(crate) use params::check_range;
pub use params::{Param, ParamError, Params, Range};
use partitions::{Cuts, ExpectedService, nodes_outside_core};
pub use process::crash_at::failpoint;
pub use process::kill::{BEFORE, KILL};
pub use process::named::NAMED_PROCESS;
pub use process::new_address::NEW_ADDRESS;
pub use process::pause::PAUSE;
pub use process::pause_writes::PAUSE_WRITES;
pub use process::rollback::ROLLBACK;

/// All faults, in the order in which `harness list` shows them.
pub const FAULTS: &[&Fault] = &[
    &process::kill::KILL,
    &process::kill::STOP,
    &process::pause::PAUSE,
    &process::pause_thread::PAUSE_THREAD,
    &process::pause_clients::PAUSE_CLIENTS,
    &PAUSE_WRITES,
    &process::kill::RESTART_STORM,
    &process::slow::SLOW,
    &process::crash_at::CRASH_AT,
    &process::new_address::NEW_ADDRESS,
    &process::rollback::ROLLBACK,
    &members::WIPE,
    &partitions::shapes::PARTITION,
    &partitions::shapes::PARTITION_ONE_WAY,
    &partitions::shapes::PARTITION_DEAF,
    &partitions::shapes::PARTITION_RING,
    &partitions::shapes::PARTITION_BRIDGE,
    &partitions::shapes::PARTITION_CHAIN,
    &partitions::shapes::PARTITION_HUB,
    &partitions::shapes::PARTITION_STAR,
    &partitions::shapes::PARTITION_NO_MAJORITY,
    &partitions::shapes::PARTITION_ISLAND,
    &partitions::shapes::PARTITION_CLIENTS,
    &partitions::constrained_election::CONSTRAINED_ELECTION,
    &connections::PARTITION_REFUSE,
    &connections::RESET_CONNECTIONS,
    &packets::impairments::DELAY,
    &packets::impairments::LOSS,
    &packets::impairments::DUPLICATE,
    &packets::impairments::REORDER,
    &packets::impairments::CORRUPT,
    &packets::impairments::CORRUPT_DATA,
    &packets::impairments::BANDWIDTH,
    &packets::impairments::FLAP,
    &hold::HOLD,
    &clock::skews::CLOCK_STEP,
    &CLOCK_RATE,
    &clock::skews::CLOCK_FREEZE,
    &clock::skews::CLOCK_STROBE,
    &members::REMOVE_MEMBER,
    &members::replace::REPLACE_MEMBERS,
    &members::transfer::TRANSFER_LEADERSHIP,
    &disk::power::POWER_LOSS,
    &disk::power::TORN_WRITE,
    &disk::power::DISK_CRASH,
    &disk::rules::DISK_EIO,
    &disk::rules::FSYNC_ERROR,
    &disk::rules::DISK_FULL,
    &disk::rules::SLOW_FSYNC,
    &disk::rules::DISK_HANG,
    &disk::broken::LOST_WRITE,
    &disk::broken::BIT_FLIP,
    &maintenance::COMPACT,
    &maintenance::DEFRAGMENT,
    &maintenance::BACKUP,
    &maintenance::CHANGE_VERSION,
];

/// The faults that expose most bugs.
pub const BASIC_FAULTS: [&str; 3] = ["kill", "pause", "partition"];

/// A fault that can be injected into a cluster. [`heal::changes`] heals any fault.
#[derive(Clone, Copy)]
pub struct Fault {
    /// The name of the fault on the command line, in plans and in histories.
    pub name: &'static str,
    /// What reports call it. The noun must fit into "the failure needs a …".
    pub noun: &'static str,
    /// What the fault does, as one line for `harness list`.
    pub about: &'static str,
    /// How the story of a run describes the fault.
    pub wording: Wording,
    /// The simpler fault that this one includes, as a power loss includes a kill. Shrinking tries that
    /// instead, and a search that leaves out the simpler fault leaves out this one too. Both only choose
    /// which runs to try, so no verdict depends on it.
    pub simpler: Option<&'static Fault>,
    /// The part of the cluster that this fault changes. If the cluster does not provide this part, the
    /// harness refuses the fault before the run.
    pub needs: Needs,
    /// The group to which the fault belongs. On the command line, the name of a group selects all faults of
    /// the group.
    pub group: &'static str,
    /// The useful targets for this fault. The first target in this list exposes the most bugs.
    pub targets: &'static [Target],
    /// Whether the target may be a list of links, such as `n1->n2`.
    pub takes_links: bool,
    /// The smallest cluster size at which this fault has an effect.
    pub nodes_min: u16,
    /// The parameters of the fault.
    pub params: &'static [Param],
    /// Whether the targets may be down while the fault is in force. Clock and disk faults have no effect on a
    /// node that is down.
    pub takes_down: bool,
    /// Whether the fault waits until its targets write to disk. A node that is not a member of the cluster
    /// may never write.
    pub waits_for_writes: bool,
    /// The reason why even a correct system may fail under this fault; `None` if a correct system must not
    /// fail. A fault with such a reason is opt-in, which means that it is injected only if the user selects
    /// it by name.
    pub opt_in_reason: Option<&'static str>,
    /// The maximum number of nodes that cannot be part of a quorum while the fault is in force, from the
    /// number of nodes in the cluster and the number of targets. For partitions, the number results from the
    /// links that are cut.
    affected_nodes: fn(usize, usize) -> usize,
    mechanism: Mechanism,
    /// An action that is repeated every `period_ms`. Its evidence is reported in the receipt of the heal.
    repeat: Option<fn(&mut FaultContext<'_>) -> FaultResult>,
}

impl PartialEq for Fault {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl std::fmt::Debug for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

/// How a fault acts, on real processes and in the simulation.
#[derive(Clone, Copy)]
enum Mechanism {
    /// Cuts links.
    Cut(ExpectedService, Cuts),
    /// Adds this rule to the links of the targets.
    Impair(fn(&Params) -> net::Rule),
    /// Changes these clocks of the targets.
    Skew(fn(&Params) -> Vec<(Clock, ClockChange)>),
    /// Arms this rule on the disks of the targets.
    DiskRule(fn(&Params) -> sandbox::disk::DiskRule),
    /// Kills the targets, and may discard their unsynced data.
    CutPower(fn(&Params) -> PowerCut),
    /// The fault has its own code, and its own model if the simulation supports it.
    Custom(Inject, Option<Simulate>),
}

/// Describes the changes of a fault for the simulation. The first argument contains all nodes.
type Simulate = fn(&[NodeId], &InjectionParams<'_>, &mut Rng) -> FaultModel;

/// Makes the changes of a fault and verifies that they took effect.
type Inject = fn(&mut FaultContext<'_>, &InjectionParams<'_>, &mut Rng) -> FaultResult;

impl Fault {
    /// The defaults of a fault on this part of the cluster.
    const fn on(needs: Needs) -> Self {
        Self {
            name: "",
            noun: "",
            about: "",
            wording: Wording::OF_EFFECT,
            simpler: None,
            needs,
            group: needs.group(),
            targets: &[],
            takes_links: false,
            nodes_min: 1,
            params: &[],
            takes_down: false,
            waits_for_writes: false,
            opt_in_reason: None,
            affected_nodes: usize::min,
            mechanism: Mechanism::Custom(|_, _, _| Ok(()), None),
            repeat: None,
        }
    }

    /// The maximum number of nodes that cannot be part of a quorum while the fault is in force. `size` is the
    /// number of nodes in the cluster, and `targets` is the number of targets.
    pub fn max_affected_nodes(&self, size: usize, targets: usize) -> usize {
        if let Mechanism::Cut(_, cuts) = self.mechanism {
            return nodes_outside_core(cuts, size, targets);
        }
        (self.affected_nodes)(size, targets)
    }

    /// Whether the fault removes its targets from the members.
    pub fn removes_members(&self) -> bool {
        [members::REMOVE_MEMBER.name, members::WIPE.name].contains(&self.name) || self.replaces_members()
    }

    /// Whether other nodes take the place of the targets.
    pub fn replaces_members(&self) -> bool {
        self.name == members::replace::REPLACE_MEMBERS.name
    }

    /// Parses a target.
    ///
    /// # Errors
    ///
    /// The text is not a target, or this fault does not accept it.
    pub fn parse_target(&self, text: &str) -> Result<Target, TargetError> {
        let target = text.parse()?;
        // The clients can lose any nodes, and the targets of a hub are its centre.
        let takes_any = [partitions::shapes::PARTITION_CLIENTS.name, partitions::shapes::PARTITION_HUB.name];
        match target {
            Target::Links(_) if !self.takes_links => Err(TargetError::Links(target)),
            _ if takes_any.contains(&self.name) => Ok(target),
            // Other partitions cut the links between the targets and the other nodes.
            Target::All if self.group == "partitions" && !self.targets.contains(&target) => {
                Err(TargetError::NoOtherNode)
            }
            _ if self.targets == [Target::All] && !matches!(target, Target::All | Target::Role(_)) => {
                Err(TargetError::OnlyAll)
            }
            _ => Ok(target),
        }
    }

    /// Whether the simulation can inject this fault, which requires a [`model`](Self::model).
    pub fn is_simulated(&self) -> bool {
        !matches!(self.mechanism, Mechanism::Custom(_, None))
    }

    /// What an injection into a cluster of these nodes does; `None` if the simulation does not support the
    /// fault.
    pub fn model(
        &self,
        nodes: &[NodeId],
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
    ) -> Option<FaultModel> {
        let params = injection.params;
        Some(match self.mechanism {
            Mechanism::Cut(_, cuts) => FaultModel::Links(injection.cuts(cuts, nodes, rng), net::Rule::BLOCK),
            Mechanism::Impair(rule) => packets::model(nodes, injection, rule(params)),
            Mechanism::Skew(changes) => FaultModel::Clocks(changes(params)),
            Mechanism::DiskRule(rule) => {
                FaultModel::Disk(sandbox::disk::DiskRule { seed: rng.random(), ..rule(params) })
            }
            Mechanism::CutPower(cut) => {
                let PowerCut { freeze, mode, unsynced } = cut(params);
                FaultModel::PowerLoss { after: freeze.map(|rule| (rule, 1)), mode, unsynced }
            }
            Mechanism::Custom(_, model) => model?(nodes, injection, rng),
        })
    }

    /// Injects the fault into the targets and verifies that it took effect. If the fault has changed nothing,
    /// the injection is skipped, and the evidence in the receipt explains why.
    ///
    /// # Errors
    ///
    /// The cluster refused a change. `active` contains the changes that were made before the refusal.
    pub fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> FaultResult<Receipt> {
        let params = injection.params;
        let mut cx = FaultContext::new(cluster, active);
        match self.mechanism {
            Mechanism::Cut(service, shape) => {
                let topology = cx.cluster.topology();
                let cuts = injection
                    .links_or(|| partitions::cuts_in(&topology, self, shape, injection.targets, rng));
                partitions::inject(&mut cx, injection, service, &cuts)
            }
            Mechanism::Impair(rule) => packets::inject(&mut cx, injection, rule(params)),
            Mechanism::Skew(changes) => clock::skew(&mut cx, injection, &changes(params)),
            Mechanism::DiskRule(rule) => disk::rules::inject(&mut cx, injection.targets, &rule(params), rng),
            Mechanism::CutPower(cut) => disk::power::inject(&mut cx, injection.targets, &cut(params), rng),
            Mechanism::Custom(inject, _) => inject(&mut cx, injection, rng),
        }?;

        partitions::require_clients(&mut cx);
        if let Some(port) = params.port()
            && !cx.active.is_empty()
        {
            port::require_used(&mut cx, port, injection.targets)?;
        }

        if self.needs == Needs::Disks {
            // A node that was stopped before an operation of its own uses its disk, even if that was its
            // first one.
            let has_frozen =
                matches!(self.mechanism, Mechanism::CutPower(cut) if cut(params).freeze.is_some());
            let mut unproven = injection.targets.to_vec();
            unproven.retain(|node| !(has_frozen && cx.active.killed.contains_key(node)));
            disk::require_used(&mut cx, &unproven)?;
        }

        let has_acted = !cx.active.is_empty() || cx.active.acts_from.is_some();
        Ok(cx.proof.receipt(if has_acted { Outcome::Installed } else { Outcome::Skipped }))
    }

    /// The interval at which [`repeat_fault`](Self::repeat_fault) is called while the fault is in force;
    /// `None` if the fault acts only once.
    pub(crate) fn period(&self, params: &Params) -> Option<Duration> {
        self.repeat.map(|_| params.millis("period_ms"))
    }

    /// Repeats the action of the fault.
    ///
    /// # Errors
    ///
    /// The cluster refused the action.
    pub fn repeat_fault(&self, cluster: &mut dyn Cluster, active: &mut ActiveFault) -> FaultResult {
        self.repeat.map_or(Ok(()), |repeat| repeat(&mut FaultContext::new(cluster, active)))
    }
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

impl InjectionParams<'_> {
    /// The links that the target names, or else the links that the shape cuts.
    fn cuts(&self, shape: Cuts, nodes: &[NodeId], rng: &mut Rng) -> BTreeSet<Link> {
        self.links_or(|| shape(nodes, self.targets, rng))
    }

    /// The links that the target names, or else the `usual` ones of the fault; each on the port of the
    /// settings.
    fn links_or(&self, usual: impl FnOnce() -> BTreeSet<Link>) -> BTreeSet<Link> {
        let links = self.links.cloned().unwrap_or_else(usual);
        links.into_iter().map(|link| link.on(self.params.port())).collect()
    }
}

/// The part of a cluster that a fault changes, and that the cluster must therefore provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The processes of the nodes, which every cluster provides.
    Processes,
    /// The links between the nodes. They can be cut, delayed and reset.
    Links,
    /// The single packets on the links, and the TCP stacks of the nodes. Only a sandbox with namespaces has
    /// them.
    Packets,
    /// The clocks of the nodes. Clocks can be changed only if processes can be traced.
    Clocks,
    /// Failpoints: points in the code of a node at which the node can be made to crash. Only some systems
    /// provide failpoints.
    Failpoints,
    /// The membership and the leadership of the cluster, which the system must be able to change through an
    /// API.
    Membership,
    /// The disks that contain the nodes' data directories. Disk faults require FUSE.
    Disks,
    /// The old revisions of the keys, which the system must be able to discard on request.
    Compaction,
    /// The files of a node, which the system must be able to rewrite on request.
    Defragmentation,
    /// The state of a node, which the system must be able to copy while it serves.
    Backups,
    /// The programs of the nodes. The run must have a second version of the system.
    Versions,
    /// The messages and clocks of a stepped run.
    Steps,
    /// The single threads of the nodes, which the tracer of a stepped run can stop on x86-64.
    Threads,
}

impl Needs {
    /// Whether only members have this part: the actions, failpoints and versions of a description are theirs.
    pub fn is_of_members(self) -> bool {
        self == Self::Failpoints || ["members", "maintenance"].contains(&self.group())
    }

    /// Returns the default group of the faults that change this part of the cluster.
    const fn group(self) -> &'static str {
        match self {
            Self::Processes | Self::Failpoints | Self::Threads => "process",
            Self::Links => "partitions",
            Self::Packets | Self::Steps => "packets",
            Self::Clocks => "clock",
            Self::Membership => "members",
            Self::Disks => "disk",
            Self::Compaction | Self::Defragmentation | Self::Versions | Self::Backups => "maintenance",
        }
    }
}

impl std::fmt::Display for Needs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// Returns the fault with this name.
///
/// # Errors
///
/// There is no fault with this name. The error contains the most similar name.
pub fn find(name: &str) -> Result<&'static Fault, Unknown> {
    FAULTS.iter().copied().find(|fault| fault.name == name).ok_or_else(|| {
        let names =
            FAULTS.iter().map(|fault| fault.name).chain(selection::GROUPS.iter().map(|(group, _)| *group));
        Unknown { name: name.to_owned(), suggestion: suggestion(name, names) }
    })
}

/// Returns the wording of a recorded fault, which this version may not know.
pub fn wording(name: &str) -> Wording {
    find(name).map_or(Wording::OF_EFFECT, |fault| fault.wording)
}

/// There is no fault with this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no fault `{name}`{suggestion} (`harness list faults` shows all)")]
pub struct Unknown {
    name: String,
    suggestion: String,
}

/// Returns the end of a message about a mistyped name; empty if no name is similar.
pub(crate) fn suggestion<'a>(wanted: &str, names: impl Iterator<Item = &'a str>) -> String {
    nearest(wanted, &names.into_iter().collect::<Vec<_>>(), SYNONYMS)
        .map(|near| format!(", did you mean `{near}`?"))
        .unwrap_or_default()
}

/// What Jepsen and other tools call our faults and groups.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("clock", &["skew", "clock-skew", "time"]),
    ("clock-rate", &["drift", "clock-drift"]),
    ("clock-step", &["bump", "bump-clock", "clock-bump"]),
    ("clock-strobe", &["strobe-clock"]),
    ("delay", &["latency"]),
    ("kill", &["crash"]),
    ("maintenance", &["admin"]),
    ("members", &["membership"]),
    ("partition", &["isolate", "netsplit", "split-brain", "partition-halves", "partition-random-halves"]),
    ("partition-ring", &["majorities-ring", "partition-majorities-ring"]),
    ("pause", &["hammer-time"]),
    ("power-loss", &["lazyfs"]),
];

/// Returns the name that the user has probably meant: one that has `wanted` among its `synonyms`, one that
/// differs by a typing error, or the only one that contains it at the beginning of a word. A wrong suggestion
/// is worse than none.
pub fn nearest<'a>(wanted: &str, names: &[&'a str], synonyms: &[(&str, &[&str])]) -> Option<&'a str> {
    let wanted = wanted.to_lowercase();
    let names = names.iter().copied();
    let is_synonym =
        |name: &&str| synonyms.iter().any(|(ours, others)| ours == name && others.contains(&&*wanted));
    if let Some(name) = names.clone().find(is_synonym) {
        return Some(name);
    }
    let word = wanted.trim_start_matches('-');
    let (errors, closest) = names.clone().map(|name| (strsim::osa_distance(&wanted, name), name)).min()?;
    // One error is accepted from three letters on, and two from eight.
    if errors <= ((word.len() + 2) / 5).min(2) {
        return Some(closest);
    }
    let longer: Vec<_> = names.filter(|name| format!("-{name}").contains(&format!("-{word}"))).collect();
    (word.len() >= 3 && longer.len() == 1).then(|| longer[0])
}

/// Returns the [noun](Fault::noun) of a fault, or its name if a record has a fault that this build lacks.
pub fn noun(name: &str) -> &str {
    FAULTS.iter().find(|fault| fault.name == name).map_or(name, |fault| fault.noun)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_fault_is_found_by_its_name_and_described() {
        for fault in FAULTS {
            assert_eq!(find(fault.name).expect("it is in the list").name, fault.name);
            assert!(!fault.about.is_empty() && !fault.about.ends_with('.'), "{}", fault.name);
            assert!(!fault.noun.is_empty(), "{} has no noun", fault.name);
            assert!(!fault.targets.is_empty(), "{} has no targets", fault.name);
        }
        let names = FAULTS.iter().map(|fault| fault.name).collect::<BTreeSet<_>>();
        assert_eq!(names.len(), FAULTS.len(), "two faults have the same name");
    }

    #[test]
    fn the_most_similar_name_is_suggested() {
        let unknown = find("partiton").expect_err("mistyped");
        assert_eq!(
            unknown.to_string(),
            "there is no fault `partiton`, did you mean `partition`? (`harness list faults` shows all)"
        );
        assert!(!find("xyzzy").expect_err("noise").to_string().contains("did you mean"));
    }
}
