//! Sends the writes of a script.

use evidence::history::NodeId;
use evidence::history::script::FailureCause;
use evidence::history::trace::Role;

use super::{Miss, SETTLING_HEARTBEATS, StepDriver, TRIES};
use crate::cluster::Request;

impl StepDriver<'_> {
    /// Sends `times` writes to each node. Fails if one of them takes none, because its log then lacks the
    /// entries that the script is about. Some leaders refuse writes until a majority has answered them.
    pub(in crate::actor) fn write(&self, nodes: &[NodeId], times: u64, write: Request) -> Result<(), Miss> {
        for &node in nodes {
            let mut has_taken_one = false;
            for _ in 0..times {
                has_taken_one |= self.request(node, write);
            }
            // A request also fails if it is the first on a connection that has ended, as after a restart.
            if !has_taken_one && !(1..TRIES).any(|_| self.request(node, write)) {
                return Err(self.why_refused(node));
            }
        }
        Ok(())
    }

    fn why_refused(&self, node: NodeId) -> Miss {
        let (cause, seen) = match self.steps.state(node).role {
            None => (FailureCause::NodeDown, format!("{node} was down, and took no write")),
            Some(Role::Leader) => {
                (FailureCause::WritesRefused, format!("{node} refused every write at once"))
            }
            Some(_) => (
                FailureCause::NotForwarded,
                format!("{node} did not lead, and refused or redirected every write"),
            ),
        };
        Miss { node: Some(node), ..Miss::new(cause, seen) }
    }

    /// Whether `leader` acknowledges a write although nothing is delivered. In a correct store, Raft's
    /// messages then travel past the queues. Also returns `true` if the leader takes no write.
    pub(in crate::actor) fn commits_without_deliveries(&self, leader: NodeId, members: &[NodeId]) -> bool {
        if self.write(&[leader], 1, Request::Write).is_err() {
            return true;
        }
        // Some nodes send and receive only at their ticks.
        self.advance(members, (SETTLING_HEARTBEATS * self.heartbeat_ms).min(self.timers.shortest_ms / 3));
        !self.steps.owes_write(leader)
    }
}
