//! The control over the messages and clocks of a stepped run.

use std::time::Duration;

use evidence::history::NodeId;
use evidence::timeline::NodeState;

use crate::clock::stepped::{ThreadCommand, ThreadReport};
use crate::net::Link;

/// What a script lets a client send.
#[derive(Clone, Copy, Debug)]
pub enum Request {
    /// A write of the workload.
    Write,
    /// A read of the key of the last such write.
    Read,
}

/// Each method that acts returns when the cluster is idle again, and its logs have been read.
pub trait Steps {
    /// Names the move to which the next step belongs.
    fn announce(&self, line: String);

    /// Stops or resumes the automatic delivery on a link. Returns the number of segments that wait.
    fn hold(&self, link: Link, is_held: bool) -> usize;

    /// Like [`hold`](Self::hold) for only the busy connections of a link, which no move delivers either.
    fn stall(&self, link: Link, is_stalled: bool) -> usize;

    /// The number of segments that could be delivered.
    fn waiting(&self, link: Link) -> usize;

    /// Delivers the first segment, or all that are due at once.
    fn deliver(&self, link: Link, all: bool);

    /// Resets the connections whose segments wait.
    fn lose(&self, link: Link);

    /// Lets time pass for one node only; for all, if the promises of the system rely on the rates of clocks, or
    /// if a fault skews this one. Returns whether it has passed for all.
    fn advance(&self, node: NodeId, time: Duration) -> bool;

    /// Lets a new client send a request to the node, and does not wait for the answer.
    fn request(&self, node: NodeId, request: Request);

    /// Pauses a thread of the node or continues it, and returns the state of that thread.
    fn command_thread(&self, node: NodeId, command: &ThreadCommand) -> ThreadReport;

    /// The role and the term that the node has last shown.
    fn state(&self, node: NodeId) -> NodeState;

    /// The number of times that the node has sought election.
    fn timeouts(&self, node: NodeId) -> u64;

    /// A number that rises when the node commits; `None` if the node does not answer.
    fn committed(&self, node: NodeId) -> Option<u64>;
}
