//! Pauses clients. This simulates a long garbage collection in a client.
//!
//! All clients are tasks of the harness process, so a signal cannot stop only the clients of one node.
//! Instead, the future of a client is not polled while the clients of its node are paused. Responses that
//! arrive during the pause wait in the kernel's socket buffer.

use std::collections::BTreeSet;
use std::future::Future;

use evidence::history::NodeId;
use nemesis::cluster::Clients;
use tokio::sync::watch;

use super::RunningCluster;

#[derive(Default)]
pub(super) struct PausedClients(watch::Sender<BTreeSet<NodeId>>);

impl PausedClients {
    /// Polls `work` only while the clients of this node are not paused.
    async fn run<T>(&self, node: NodeId, work: impl Future<Output = T>) -> T {
        let mut paused = self.0.subscribe();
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

impl Clients for RunningCluster {
    fn pause(&mut self, node: NodeId) {
        self.shared.paused_clients.0.send_if_modified(|paused| paused.insert(node));
    }

    fn resume(&mut self, node: NodeId) {
        self.shared.paused_clients.0.send_if_modified(|paused| paused.remove(&node));
    }
}

impl RunningCluster {
    /// Runs `work` as a client of this node. While the clients of this node are paused, `work` makes no
    /// progress.
    pub(crate) async fn as_client<T>(&self, node: NodeId, work: impl Future<Output = T>) -> T {
        self.shared.paused_clients.run(node, work).await
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_paused_client_makes_no_progress() {
        let (paused, done) = (PausedClients::default(), Cell::new(0));
        let client = async {
            for _ in 0..3 {
                done.set(done.get() + 1);
                tokio::task::yield_now().await;
            }
        };
        let others = async {
            assert_eq!(done.get(), 1, "the second step has not run yet");
            paused.0.send_modify(|paused| *paused = [NodeId(1)].into());
            paused.run(NodeId(2), tokio::task::yield_now()).await;
            assert_eq!(done.get(), 1);
            paused.0.send_modify(BTreeSet::clear);
        };
        tokio::join!(biased; paused.run(NodeId(1), client), others);
        assert_eq!(done.get(), 3);
    }
}
