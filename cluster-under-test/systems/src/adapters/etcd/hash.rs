//! Gets etcd's hash of all keys, values and revisions from every node, at the same revision.
//!
//! The JSON gateway of etcd 3.4 does not provide the hash of the keys. So the harness requests the hash with the
//! program `etcdctl`, which is in the same package as etcd.

use std::thread;
use std::time::{Duration, Instant};

use checkers::trace::Digest;

use super::admin::{run, tool};
use crate::{NodeSpec, StateDigest};
use serde_json::Value as Json;

/// The time within which a node must return its hash. This time limit is long, because a node may reject requests for a
/// while after the last fault has ended.
const TIMEOUT: Duration = Duration::from_secs(10);
const PERIOD: Duration = Duration::from_millis(100);

/// Gets the hash of every node at the newest revision that all nodes have. A newer revision is not suitable: a node
/// that has lost a write has lower revisions than the other nodes, and may never reach the newer revision.
///
/// # Errors
///
/// Fails if there is no `etcdctl` in the directory of the program, or if a node does not respond.
pub(super) fn states(nodes: &[&NodeSpec], port: u16) -> Result<Vec<StateDigest>, String> {
    let deadline = Instant::now() + TIMEOUT;
    let ask_until_deadline = |node: &NodeSpec, revision: u64| loop {
        match ask(node, port, revision) {
            Err(_) if Instant::now() < deadline => thread::sleep(PERIOD),
            Err(reason) => return Err(format!("{}: {reason}", node.id)),
            Ok(response) => return Ok(response),
        }
    };
    // Revision 0 stands for the current revision of the node.
    let newest = nodes.iter().map(|node| ask_until_deadline(node, 0)).collect::<Result<Vec<_>, _>>()?;
    let common = newest.iter().map(|hash| hash.revision).min().unwrap_or(0);
    loop {
        let hashes =
            nodes.iter().map(|node| ask_until_deadline(node, common)).collect::<Result<Vec<_>, _>>()?;
        if hashes.iter().all(|hash| hash.compacted == hashes[0].compacted) {
            let state = |(node, hash): (&&NodeSpec, Hash)| StateDigest {
                node: node.id,
                index: common,
                digest: hash.digest,
            };
            return Ok(nodes.iter().zip(hashes).map(state).collect());
        }
        if Instant::now() >= deadline {
            return Err("the nodes have compacted different revisions".to_owned());
        }
        thread::sleep(PERIOD);
    }
}

/// The response of a node.
#[derive(Debug, PartialEq, Eq)]
struct Hash {
    /// The current revision of the node.
    revision: u64,
    /// The revision of the last compaction, or 0. Hashes are comparable only after the same compaction.
    compacted: u64,
    /// The hash of the keys at the requested revision.
    digest: Digest,
}

fn ask(node: &NodeSpec, port: u16, revision: u64) -> Result<Hash, String> {
    let response = run(tool(node, "etcdctl")
        .arg(format!("--endpoints=http://{}:{port}", node.address))
        .args(["--command-timeout=3s", "--write-out=json", "endpoint", "hashkv"])
        .arg(format!("--rev={revision}")))?;
    read(&response).ok_or_else(|| format!("invalid response: {}", String::from_utf8_lossy(&response)))
}

fn read(response: &[u8]) -> Option<Hash> {
    let response: Json = serde_json::from_slice(response).ok()?;
    let response = &response.get(0)?["HashKV"];
    Some(Hash {
        revision: response["header"]["revision"].as_u64()?,
        compacted: response["compact_revision"].as_u64().unwrap_or(0),
        digest: Digest(response["hash"].as_u64()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_parsed() {
        let response = br#"[{"Endpoint":"http://10.77.0.1:2379","HashKV":{"header":{"cluster_id":17509911803693533445,"member_id":713597457408339182,"revision":121,"raft_term":2},"hash":3241706133,"compact_revision":-1}}]"#;
        assert_eq!(read(response), Some(Hash { revision: 121, compacted: 0, digest: Digest(3_241_706_133) }));
        assert_eq!(read(b"[]"), None);
    }
}
