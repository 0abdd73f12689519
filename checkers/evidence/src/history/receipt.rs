//! The receipt of an injection or a heal: its outcome, and the observations that show the outcome.

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use super::format_2::FormerSource;
use super::{Event, EventIndex, FaultAction, NodeId};

/// The outcome of an injection or heal, with evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// Whether the injection or heal worked.
    pub outcome: Outcome,
    /// Observations that show the outcome, from sources other than the code that injected the fault.
    pub evidence: Vec<Observation>,
}

impl Receipt {
    /// Whether it has an observation from this source.
    pub fn has(&self, source: Source) -> bool {
        self.evidence.iter().any(|seen| seen.source == source)
    }

    /// Whether the fault was in force on a disk, but has met no operation of the node.
    pub fn is_idle(&self) -> bool {
        self.has(Source::IdleDisk)
    }

    /// Returns the nodes about which it has an observation from this source.
    pub fn nodes_of(&self, source: Source) -> impl Iterator<Item = NodeId> {
        self.evidence.iter().filter(move |seen| seen.source == source).filter_map(|seen| seen.node)
    }
}

/// Revises the receipt of an injection if `event` is its heal, and shows that it had no effect. The file
/// cannot say so, because the receipt of the injection was written long before.
pub(super) fn revise_injection(event: &Event, earlier: &mut [(EventIndex, Event)]) {
    let Event::Fault { injection: healed, action: FaultAction::Heal, receipt, .. } = event else { return };
    let is_disproof = |seen: &&Observation| matches!(seen.source, Source::UnusedPath | Source::IdleDisk);
    let Some(disproof) = receipt.evidence.iter().find(is_disproof) else { return };

    for (_, earlier) in earlier {
        if let Event::Fault { injection, action: FaultAction::Inject, receipt, .. } = earlier
            && injection == healed
            && receipt.outcome == Outcome::Installed
        {
            if disproof.source == Source::UnusedPath {
                receipt.outcome = Outcome::Indeterminate;
            }
            receipt.evidence.push(disproof.clone());
        }
    }
}

/// Whether an injection or heal worked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The evidence shows that the injection or heal worked.
    Installed,
    /// The injection or heal was not attempted. The evidence contains the reason (no such target, node
    /// already down, …).
    Skipped,
    /// The injection or heal was attempted, but the evidence does not show that it worked.
    Indeterminate,
}

/// One observation about the outcome of an injection or heal. No decision may depend on its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// Where the observation comes from.
    pub source: Source,
    /// The part of the source that was observed, such as `/proc/1234/stat` or `n1→n2`; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// The observed node, if the observation concerns only one node.
    pub node: Option<NodeId>,
    /// The observed value.
    pub seen: String,
    /// Only format 2 has this: how long before the end of this receipt a step began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ns: Option<u64>,
    /// Only format 2 has this: the term or the time that a step has seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<u64>,
}

/// Where an observation comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The target of the fault, and the nodes to which it was resolved.
    Target,
    /// The settings of the fault.
    Params,
    /// The fault is a pause by which `until rejoined` makes a write need the other nodes.
    RejoinTest,
    /// A remark of the nemesis, such as the reason why it skipped a node.
    Nemesis,
    /// The reason why an earlier attempt had no effect.
    Retry,
    /// Whether a correct system can serve clients during a partition.
    Shape,
    /// The error that ended the injection or heal.
    Error,
    /// The harness's list of the processes of a node.
    Processes,
    /// The wait status of a process.
    Waitid,
    /// A file, usually in `/proc`.
    File,
    /// The packet counters of the switch.
    SwitchCounters,
    /// The rules of the switch.
    SwitchRules,
    /// Datagrams that the harness sent over a link.
    LinkProbe,
    /// A process of the harness that has the clocks of the node.
    ClockProbe,
    /// A process of the harness that uses the disk of the node.
    DiskProbe,
    /// The state that the kernel reports for a new connection.
    TcpInfo,
    /// The files of the node, as a process of the harness reads them.
    Mount,
    /// The journal of the faulty disk.
    DiskJournal,
    /// What the faulty disk discarded in a power loss. The subject is the path of the file.
    DiskLoss,
    /// A power loss has kept some of the unsynced data of a file, but not all.
    TornFile,
    /// A faulty disk on which the node has never stored anything. Without a node: no disk has changed except
    /// during a boot.
    UnusedDisk,
    /// A heal has found that the fault met no operation on the files that its `path` selects.
    UnusedPath,
    /// A heal has found that a fault on all files has met no operation.
    IdleDisk,
    /// A faulty disk that has no space left after a heal, because its node has filled it.
    FilledDisk,
    /// The members that the nodes report.
    MemberList,
    /// Like `MemberList`, if the system has refused the last request to make this node a voter again.
    RefusedReturn,
    /// Like `MemberList`, if one leader has kept this node in a joint configuration despite all requests.
    StillJoint,
    /// The leader and a majority have reported this node as a voter before a heal asked for anything.
    FoundVoter,
    /// The same, if they have not reported it as a member.
    FoundRemoved,
    /// The response of a node to a request of the nemesis.
    Response,
    /// The traces of the nodes.
    Traces,
    /// The simulated cluster.
    Simulation,
    /// A line of a script, in a history of format 2.
    #[serde(untagged)]
    Former(FormerSource),
}

impl Source {
    /// Returns an observation from this source.
    pub fn saw(self, seen: impl Into<String>) -> Observation {
        let seen = seen.into();
        Observation { source: self, subject: String::new(), node: None, seen, age_ns: None, value: None }
    }

    /// Whether the source is a probe, whose result does not depend on the system under test.
    pub(crate) fn is_probe(self) -> bool {
        matches!(self, Self::LinkProbe | Self::ClockProbe | Self::DiskProbe)
    }
}

impl Observation {
    /// Sets the subject.
    #[must_use]
    pub fn about(self, subject: impl Display) -> Self {
        Self { subject: subject.to_string(), ..self }
    }

    /// Sets the node.
    #[must_use]
    pub fn on(self, node: NodeId) -> Self {
        Self { node: Some(node), ..self }
    }

    /// The source and the subject as text: `switch counters n1→n2`.
    pub fn label(&self) -> String {
        let source = match self.source {
            Source::Target => "target",
            Source::Params => "params",
            Source::Former(_) => "script",
            Source::RejoinTest => "rejoined",
            Source::Nemesis | Source::Retry => "nemesis",
            Source::Shape => "shape",
            Source::Error => "error",
            Source::Processes => "processes",
            Source::Waitid => "waitid",
            Source::File => "",
            Source::SwitchCounters => "switch counters",
            Source::SwitchRules => "link settings",
            Source::LinkProbe | Source::ClockProbe => "probe",
            Source::DiskProbe | Source::FilledDisk => "probe on the disk",
            Source::TcpInfo => "TCP_INFO of a new connection",
            Source::Mount => "files through the mount",
            Source::DiskJournal
            | Source::DiskLoss
            | Source::TornFile
            | Source::UnusedDisk
            | Source::IdleDisk
            | Source::UnusedPath => "disk journal",
            Source::MemberList
            | Source::RefusedReturn
            | Source::StillJoint
            | Source::FoundVoter
            | Source::FoundRemoved => "members",
            Source::Response => "response",
            Source::Traces => "traces",
            Source::Simulation => "simulation",
        };
        format!("{source} {}", self.subject).trim().to_owned()
    }
}
