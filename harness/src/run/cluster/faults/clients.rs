//! What the nemesis asks of the clients: extra requests, and pauses, which simulate a long garbage
//! collection.
//!
//! All clients are tasks of the harness process, so a signal cannot stop only the clients of one node.
//! Instead, the future of a client is not polled while the clients of its node are paused. Responses that
//! arrive during the pause wait in the kernel's socket buffer.

use std::collections::BTreeSet;
use std::future::Future;

use evidence::history::NodeId;
use nemesis::cluster::{Clients, ReadBack};
use tokio::sync::{Notify, watch};

/// The requests that the nemesis wants the clients to send.
#[derive(Default)]
pub(crate) struct WantedRequests {
    /// Gets a notification just before a fault hits.
    fault_is_near: Notify,
    /// Gets a notification when a script waits for a write.
    write_is_awaited: Notify,
    /// The nodes for whose answers a script waits.
    awaited_nodes: watch::Sender<BTreeSet<NodeId>>,
    /// The state of each read-back that the nemesis has asked for.
    read_backs: watch::Sender<Vec<ReadBack>>,
}

impl WantedRequests {
    pub(crate) fn announce_fault(&self) {
        self.fault_is_near.notify_one();
    }

    pub(crate) fn request_write(&self) {
        self.write_is_awaited.notify_one();
    }

    pub(crate) fn request_read(&self, node: NodeId) {
        self.awaited_nodes.send_modify(|nodes| _ = nodes.insert(node));
    }

    pub(crate) fn request_read_back(&self) {
        self.read_backs.send_modify(|all| all.push(ReadBack::Running));
    }

    pub(crate) fn last_read_back(&self) -> ReadBack {
        self.read_backs.borrow().last().copied().unwrap_or(ReadBack::Failed)
    }

    /// Waits until a fault is about to hit.
    pub(crate) async fn next_fault(&self) {
        self.fault_is_near.notified().await;
    }

    /// Waits until a script wants the leader to get a write.
    pub(crate) async fn next_write(&self) {
        self.write_is_awaited.notified().await;
    }

    /// Waits until a script wants some nodes to get a read, and returns these.
    pub(crate) async fn next_reads(&self) -> BTreeSet<NodeId> {
        let mut awaited = self.awaited_nodes.subscribe();
        awaited.wait_for(|nodes| !nodes.is_empty()).await.expect("`self` owns the sender");
        self.awaited_nodes.send_replace(BTreeSet::new())
    }

    /// Waits until the nemesis has asked for the read-back with this number, counted from 0.
    pub(crate) async fn await_read_back(&self, number: usize) {
        let mut wanted = self.read_backs.subscribe();
        wanted.wait_for(|all| all.len() > number).await.expect("`self` owns the sender");
    }

    /// Passes the result of a read-back to the nemesis.
    pub(crate) fn finish_read_back(&self, number: usize, result: ReadBack) {
        self.read_backs.send_modify(|all| all[number] = result);
    }
}

/// What faults have paused. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct PausedClients {
    /// The nodes whose clients are paused.
    nodes: watch::Sender<BTreeSet<NodeId>>,
    only_reads: watch::Sender<bool>,
}

impl PausedClients {
    /// Whether the updates of all workloads are paused.
    pub(crate) fn only_reads(&self) -> bool {
        *self.only_reads.borrow()
    }

    /// Polls `work` only while the clients of this node are not paused.
    pub(crate) async fn run<T>(&self, node: NodeId, work: impl Future<Output = T>) -> T {
        let mut paused = self.nodes.subscribe();
        let mut work = std::pin::pin!(work);
        loop {
            let resumed = paused.wait_for(|paused| !paused.contains(&node)).await.map(drop);
            resumed.expect("the sender outlives this future");
            tokio::select! {
                biased;
                _ = paused.wait_for(|paused| paused.contains(&node)) => (),
                done = &mut work => return done,
            }
        }
    }
}

impl Clients for PausedClients {
    fn pause(&mut self, node: NodeId) {
        self.nodes.send_if_modified(|paused| paused.insert(node));
    }

    fn resume(&mut self, node: NodeId) {
        self.nodes.send_if_modified(|paused| paused.remove(&node));
    }

    fn set_only_reads(&mut self, only_reads: bool) {
        self.only_reads.send_replace(only_reads);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_paused_client_makes_no_progress() {
        let paused = PausedClients::default();
        let done = Cell::new(0);
        let client = async {
            for _ in 0..3 {
                done.set(done.get() + 1);
                tokio::task::yield_now().await;
            }
        };
        let others = async {
            assert_eq!(done.get(), 1, "the second step has not run yet");
            paused.nodes.send_modify(|paused| *paused = [NodeId(1)].into());
            paused.run(NodeId(2), tokio::task::yield_now()).await;
            assert_eq!(done.get(), 1);
            paused.nodes.send_modify(BTreeSet::clear);
        };
        tokio::join!(biased; paused.run(NodeId(1), client), others);
        assert_eq!(done.get(), 3);
    }
}
