//! The sources of data about leaders, terms and states of nodes.

use std::path::PathBuf;

use evidence::history::NodeId;
use evidence::trace::{Digest, LogFlaw, LogIndex, Role, Term, TraceEvent};

/// The digest of a node's state, as the node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// The node.
    pub node: NodeId,
    /// The index at which the node had this state. Each system numbers its states differently.
    pub index: LogIndex,
    /// The digest of the state at this index.
    pub digest: Digest,
}

/// Where the harness reads the roles and terms of a node.
pub enum Observe {
    /// A trace file that the node writes in the format of this project.
    Trace(PathBuf),
    /// A log in the format of the system under test. While the node writes its log, the harness translates
    /// each line and stores the resulting events as the trace of the node.
    Log {
        /// The paths of the logs, which cover all restarts of the node.
        logs: Vec<PathBuf>,
        /// The translator for the lines of the log.
        translator: Box<dyn Translator>,
    },
}

/// Translates the log of one node, including its restarts, into trace events.
pub trait Translator: Send {
    /// Returns the events of a start of the node. With `is_empty`, its data was deleted.
    fn start(&mut self, is_empty: bool) -> Vec<TraceEvent>;

    /// Returns whether a line without a newline can be translated. A fault may have stopped the node in the
    /// middle of it.
    fn is_whole(&self, line: &str) -> bool;

    /// Returns what a line shows by itself, before its place in the log is known; `None` if it has no events.
    fn inspect(&mut self, line: &str) -> Option<Meaning>;

    /// Translates the next line of the log. The result contains no events if the line reports no event or
    /// cannot be parsed.
    fn read(&mut self, line: &str) -> LogLine;
}

/// What the patterns find in one line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meaning {
    /// The hash of all matches. Copies of a line have the same, even if a logger formats them differently.
    pub digest: u64,
    /// The field of the pattern that has the flaw, or else of the first one that matches.
    pub field: String,
    /// The node's term, if the line itself has it.
    pub term: Option<Term>,
    /// The role that the node takes.
    pub role: Option<Role>,
    /// Why the line must not be translated.
    pub flaw: Option<LogFlaw>,
}

/// The data in one line of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogLine {
    /// The timestamp of the line, in nanoseconds since 1970. The timestamp comes from the node's clock, which
    /// a fault may have skewed.
    pub stamp_ns: Option<u64>,
    /// The events that the line reports, in order.
    pub events: Vec<TraceEvent>,
    /// The patterns that match a line with events, as a description writes them.
    pub patterns: Vec<String>,
}
