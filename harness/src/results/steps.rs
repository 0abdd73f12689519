//! The record of a stepped run, `steps.jsonl`. Each line is one step.

use std::fmt;
use std::io::BufReader;

use evidence::history::NodeId;
use evidence::history::trace::Role;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};

use crate::formats;
use crate::os::untrusted;
use crate::results::run_dir::RunDir;

/// One input of a node, and what it has caused there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StepRecord {
    /// Its number, from 1. A timer or a reset whose only effect is a log line has none, so the numbers stay
    /// the same when a program logs more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<usize>,
    /// The time, on the clock of the traces.
    pub at_ns: u64,
    /// The node.
    pub node: NodeId,
    /// The input.
    #[serde(flatten)]
    pub cause: Cause,
    /// The line of the script whose first step this is, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<String>,
    /// The role of the node after the step, if its trace or log has reported one.
    pub role: Option<Role>,
    /// Its term afterwards.
    pub term: u64,
    /// The number of its syncs during the step. They are counted only on a faulty disk of the harness.
    pub syncs: u64,
    /// The same for its writes.
    #[serde(default)]
    pub writes: u64,
    /// The first lines that it has logged, without repetitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<String>,
    /// The first digits of the SHA-256 of all that it has logged, so that a replay notices any other output.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub log_hash: String,
}

/// The input of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "cause", rename_all = "kebab-case")]
pub(crate) enum Cause {
    /// Data arrives.
    Delivery {
        /// The sender; `None` for a client.
        from: Option<NodeId>,
        /// The length of the data.
        bytes: usize,
    },
    /// Connections are reset, and their data is lost.
    Loss {
        /// The sender.
        from: Option<NodeId>,
        /// The length of the data.
        bytes: usize,
    },
    /// The sender of lost data notices the reset.
    Reset,
    /// A timer expires.
    Timer,
    /// The node starts.
    Start,
    /// Its processes end.
    Crash,
}

/// Reads the steps of a run; none if it was not stepped.
///
/// # Errors
///
/// The file is damaged. A last line that an interruption has cut off is ignored.
pub(crate) fn read(run: &RunDir) -> Result<Vec<StepRecord>> {
    let path = run.steps();
    if !path.exists() {
        return Ok(Vec::new());
    }
    require_format(run)?;

    let file = untrusted::open(run.path(), &path).map_err(|error| untrusted::unreadable(&path, &error))?;
    let steps = serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter();
    steps
        .take_while(|step| !step.as_ref().is_err_and(serde_json::Error::is_eof))
        .collect::<Result<_, _>>()
        .map_err(|error| Error::usage(format!("{}: {error}", path.display())))
}

/// Fails if the first line of the steps has a format that this version does not read.
pub(super) fn require_format(run: &RunDir) -> Result<()> {
    let Ok(file) = untrusted::open(run.path(), &run.steps()) else { return Ok(()) };
    let first = serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter().next();
    formats::STEPS.require(&first.and_then(Result::ok).unwrap_or_default(), &run.steps())
}

impl StepRecord {
    /// Its line in the file. The first one also has the number of the format.
    pub(crate) fn to_line(&self, is_first: bool) -> String {
        let line = if is_first {
            serde_json::to_string(&formats::STEPS.stamp(self))
        } else {
            serde_json::to_string(self)
        };
        line.expect("all keys are strings")
    }

    /// The state afterwards, such as `leader in term 3`. The term is left out while it is unknown, which is
    /// recorded as 0.
    pub(crate) fn state(&self) -> Option<String> {
        let role = serde_json::json!(self.role?).as_str()?.replace('_', "-");
        Some(if self.term == 0 { role } else { format!("{role} in term {}", self.term) })
    }

    /// What similar steps have in common, such as the heartbeats on one link. It omits lengths and log lines.
    pub(crate) fn comparison_key(&self) -> impl PartialEq {
        let mut cause = self.cause;
        if let Cause::Delivery { bytes, .. } | Cause::Loss { bytes, .. } = &mut cause {
            *bytes = 0;
        }
        (self.node, cause, self.role, self.term)
    }
}

impl fmt::Display for StepRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sender = |from: Option<NodeId>| from.map_or("a client".to_owned(), |node| node.to_string());
        let node = self.node;
        match self.cause {
            Cause::Delivery { from, .. } => write!(f, "{node} receives from {}", sender(from)),
            Cause::Loss { from, .. } => write!(f, "{node} loses the data of {}", sender(from)),
            Cause::Reset => write!(f, "{node} notices a reset"),
            Cause::Timer => write!(f, "a timer of {node} expires"),
            Cause::Start => write!(f, "{node} starts"),
            Cause::Crash => write!(f, "{node} ends"),
        }?;
        self.state().map_or(Ok(()), |state| write!(f, " ({state})"))
    }
}
