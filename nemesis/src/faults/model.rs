//! What each fault does, as plain data. The simulation applies these models instead of signals, a switch and
//! FUSE.

use std::collections::BTreeSet;
use std::time::Duration;

use evidence::history::NodeId;
use sandbox::disk::{self, Mode, Pattern, Unsynced};
use sandbox::net::{self, Link};
use sandbox::time::{Clock, ClockChange};

/// What one injection does to its targets.
#[derive(Clone, Debug)]
pub enum FaultModel {
    /// The targets are killed.
    Kill,
    /// The targets shut down.
    Stop,
    /// The connections over these links are reset, and again with each
    /// [repetition](super::Fault::repeat_fault).
    Reset(BTreeSet<Link>),
    /// The targets are paused.
    Pause,
    /// The clients of the targets are paused.
    PauseClients,
    /// The targets are killed and restarted, and again with each [repetition](super::Fault::repeat_fault).
    Restart,
    /// The targets run only for this percentage of the time.
    Slow(u64),
    /// The targets crash at a failpoint.
    CrashAt {
        /// The name of the failpoint; `None` for a random one that working nodes reach.
        point: Option<String>,
        /// The node crashes when it reaches the failpoint for the nth time.
        nth: u64,
        /// How long the failpoint stays armed.
        wait: Duration,
    },
    /// These links get this rule.
    Links(BTreeSet<Link>, net::Rule),
    /// These links get this rule, whose delay grows linearly during the given time.
    Ramp(BTreeSet<Link>, net::Rule, Duration),
    /// The first links are cut. After the given time, the second links are cut instead.
    CutInTurn(BTreeSet<Link>, Duration, BTreeSet<Link>),
    /// The messages on these links wait until a step command delivers them.
    Hold(BTreeSet<Link>),
    /// The messages that wait on these links, or else the next ones, arrive only at the heal. Later messages
    /// overtake them. The links must have such a message within the given time.
    Overtake(BTreeSet<Link>, Duration),
    /// These clocks of the targets are changed.
    Clocks(Vec<(Clock, ClockChange)>),
    /// The targets are removed from the cluster.
    Remove,
    /// The leader is asked once to remove the targets, which may succeed or fail.
    AskToRemove,
    /// The targets are removed from the cluster and added as learners.
    Demote,
    /// The targets are removed from the cluster and killed, and their data is deleted.
    Wipe,
    /// The leader transfers its leadership.
    Transfer {
        /// The nodes that must no longer lead.
        from: Vec<NodeId>,
        /// The nodes that may be chosen as the successor.
        to: Vec<NodeId>,
    },
    /// This removal or transfer is requested, and must have no effect until its heal.
    Abandoned(Box<FaultModel>),
    /// The disks of the targets get this rule.
    Disk(disk::DiskRule),
    /// The targets are killed and may lose unsynced data.
    PowerLoss {
        /// A rule that must first affect this number of operations.
        after: Option<(disk::DiskRule, u64)>,
        /// Which names are durable.
        mode: Mode,
        /// What happens to unsynced data; `None` if it is kept.
        unsynced: Option<Unsynced>,
    },
    /// The targets are restarted with a flipped bit in a matching file.
    BitFlip(Pattern, u64),
}
