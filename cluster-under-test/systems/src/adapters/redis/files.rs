//! The initial configuration files of a Redis node. While the node runs, Redis saves the current master and the votes
//! of the sentinel in these files, so that a restart does not lose them.

use checkers::history::NodeId;

use super::PARAMETERS;
use crate::NodeSpec;
use crate::node::settings::Settings;
use crate::protocol::redis::{MASTER_NAME, SENTINEL_PORT, SERVER_PORT};

pub(super) const SERVER: &str = "server.conf";
pub(super) const SENTINEL: &str = "sentinel.conf";

/// The epoch in which the first node is master. The first epoch is 1, because the harness reports epochs as terms, and
/// terms start at 1.
pub(super) const FIRST_EPOCH: u64 = 1;

/// Returns the ID of a node's sentinel, which consists of 40 hexadecimal digits. The first eight digits are the number
/// of the node, so that the log shows which node an ID belongs to. By default, Redis generates a random ID for each
/// sentinel.
fn sentinel_id(node: NodeId) -> String {
    format!("{:08x}{:032x}", node.0, node.0)
}

/// Returns the node of the sentinel with this ID.
pub(super) fn node_of(sentinel_id: &str) -> Option<NodeId> {
    u16::from_str_radix(sentinel_id.get(..8)?, 16).ok().map(NodeId)
}

/// Returns the initial configuration of the node's server. The server of the first node is the master, and the servers
/// of the other nodes replicate the master.
pub(super) fn server(node: &NodeSpec, settings: &Settings) -> String {
    let (_, master) = node.members[0];
    let majority = node.members.len() / 2 + 1;
    let mut text = format!(
        "port {SERVER_PORT}\n\
         protected-mode no\n\
         dir \"{}\"\n\
         replica-announce-ip {}\n\
         repl-diskless-sync-delay 0\n\
         save \"\"\n\
         appendfsync {}\n",
        node.data_dir.display(),
        node.address,
        if settings.unsafe_no_fsync { "no" } else { "always" },
    );
    let is_logged = settings.parameters.resolve(&PARAMETERS, "appendonly", node.members.len());
    text += &format!("appendonly {}\n", is_logged.expect("the plan was checked"));
    if settings.has_check_quorum() && majority > 1 {
        let lag_s = settings.election_ms.div_ceil(1000);
        text += &format!("min-replicas-to-write {}\n", majority - 1);
        text += &format!("min-replicas-max-lag {lag_s}\n");
    }
    if node.address != master {
        text += &format!("replicaof {master} {SERVER_PORT}\n");
    }
    text
}

/// Returns the initial configuration of the node's sentinel, which lists all replicas and all other sentinels. Without
/// this list, the sentinels would discover the replicas and each other through the master, which takes several seconds.
pub(super) fn sentinel(node: &NodeSpec, settings: &Settings) -> String {
    let (_, master) = node.members[0];
    let quorum = if settings.has_pre_vote() { node.members.len() / 2 + 1 } else { 1 };
    let mut text = format!(
        "port {SENTINEL_PORT}\n\
         protected-mode no\n\
         dir \"{}\"\n\
         sentinel announce-ip {}\n\
         sentinel myid {}\n\
         sentinel monitor {MASTER_NAME} {master} {SERVER_PORT} {quorum}\n\
         sentinel down-after-milliseconds {MASTER_NAME} {}\n\
         sentinel failover-timeout {MASTER_NAME} {}\n\
         sentinel config-epoch {MASTER_NAME} {FIRST_EPOCH}\n\
         sentinel current-epoch {FIRST_EPOCH}\n",
        node.data_dir.display(),
        node.address,
        sentinel_id(node.id),
        settings.election_ms,
        3 * settings.election_ms,
    );
    for &(other, address) in &node.members {
        if address != master {
            text += &format!("sentinel known-replica {MASTER_NAME} {address} {SERVER_PORT}\n");
        }
        if other != node.id {
            let id = sentinel_id(other);
            text += &format!("sentinel known-sentinel {MASTER_NAME} {address} {SENTINEL_PORT} {id}\n");
        }
    }
    text
}
