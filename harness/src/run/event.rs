//! The progress events of a run. They are data; the command decides how to show them.
//!
//! A process has one listener, as it has one subscriber for `tracing`. In a command that a person has
//! started, the listener is the live display. In a [child process](super::child), it writes each event to the
//! parent as a line of JSON. Either way, the log of the run gets its stages too.

use std::path::PathBuf;
use std::time::Duration;

use evidence::history::{NodeId, Time};
use parking_lot::Mutex;
use sandbox::time::stepper::HostProcess;
use serde::{Deserialize, Serialize};
use systems::error::Result;

use crate::results::exact::Exactness;

static LISTENER: Mutex<fn(RunEvent)> = Mutex::new(drop);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RunEvent {
    Stage(Stage),
    /// Something has gone wrong that does not prevent a verdict.
    Warning(String),
    /// A calibration run begins, which tests whether the system works with this feature.
    Calibrating {
        system: String,
        feature: String,
    },
    /// A run in a child process is at this stage. `None`: it has ended.
    Child {
        pid: u32,
        name: String,
        seed: u64,
        stage: Option<Stage>,
    },
    /// About a second has passed. The display cannot have a thread of its own, because a process with threads
    /// cannot enter namespaces.
    Tick,
    /// The last event of a child process, with the directory of its judged run.
    Ended(Result<PathBuf>),
}

/// What a run is doing, in the usual order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Stage {
    Starting,
    /// `obstacle` says why the node does not count as serving yet.
    Booting {
        node: NodeId,
        obstacle: Option<String>,
    },
    Booted {
        serving: usize,
        nodes: usize,
        after: Duration,
        leader: Option<Leader>,
    },
    Driving(DriveState),
    /// Only a run in the user's own process is frozen.
    #[serde(skip)]
    Frozen(Box<FrozenRun>),
    Recovering {
        had_faults: bool,
    },
    Reading,
    /// `violated_key` is the key whose operations have ended the run early.
    Checking {
        violated_key: Option<String>,
    },
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Leader {
    pub node: NodeId,
    /// `None` if the system has no terms.
    pub term: Option<u64>,
}

/// The state of a run while its clients and its nemesis work.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DriveState {
    pub elapsed: Duration,
    pub time_limit: Duration,
    /// The number of operations that have succeeded.
    pub ok: u64,
    pub leader: Option<Leader>,
    pub has_terms: bool,
    pub leader_changes: u64,
    /// The faults in force, each with its nodes.
    pub in_force: Vec<(String, Vec<NodeId>)>,
    /// The role and the term of each node. `None` if the node is down or its role is unknown.
    pub roles: Vec<(NodeId, Option<(String, u64)>)>,
}

/// A run that `replay --until` has stopped.
#[derive(Clone, Debug)]
pub(crate) struct FrozenRun {
    pub time: Time,
    /// The number of its last step.
    pub step: usize,
    /// Whether it has been the recorded run so far.
    pub exactness: Option<Exactness>,
    pub nodes: Vec<FrozenNode>,
}

#[derive(Clone, Debug)]
pub(crate) struct FrozenNode {
    pub node: NodeId,
    /// Empty if the node is down.
    pub processes: Vec<HostProcess>,
    /// Where its logs and its data are.
    pub directory: PathBuf,
}

/// Replaces the listener of this process. At first, events are dropped.
pub(crate) fn listen(listener: fn(RunEvent)) {
    *LISTENER.lock() = listener;
}

pub(crate) fn emit(event: RunEvent) {
    let listener = *LISTENER.lock();
    // What the listener prints, and whether it must wait for its reader, must not change a stepped run.
    sandbox::time::stepper::alone(|| {
        log(&event);
        listener(event);
    });
}

/// Writes the stages and warnings to `harness.log`. Those that only repeat are left out.
fn log(event: &RunEvent) {
    match event {
        RunEvent::Stage(Stage::Booting { node, obstacle: None }) => {
            tracing::info!(%node, "waiting until it serves");
        }
        RunEvent::Stage(Stage::Booting { node, obstacle: Some(obstacle) }) => {
            tracing::debug!(%node, obstacle, "not serving yet");
        }
        RunEvent::Stage(Stage::Booted { serving, nodes, after, leader }) => {
            let leader = leader.map(|leader| tracing::field::display(leader.node));
            tracing::info!(serving, nodes, ?after, leader, "booted; clients and faults begin");
        }
        RunEvent::Stage(Stage::Frozen(frozen)) => tracing::info!(step = frozen.step, "frozen"),
        RunEvent::Stage(Stage::Recovering { had_faults }) => tracing::info!(had_faults, "recovering"),
        RunEvent::Stage(Stage::Reading) => tracing::info!("reading every key"),
        RunEvent::Stage(Stage::Checking { violated_key }) => tracing::info!(violated_key, "checking"),
        RunEvent::Warning(text) => tracing::warn!("{}", evidence::text::plain::one_line(text)),
        _ => {}
    }
}

pub(super) fn enter(stage: Stage) {
    emit(RunEvent::Stage(stage));
}

pub(crate) fn warn(text: impl Into<String>) {
    emit(RunEvent::Warning(text.into()));
}

/// Emits ticks, and never returns.
pub(super) async fn tick<T>() -> T {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        emit(RunEvent::Tick);
    }
}
