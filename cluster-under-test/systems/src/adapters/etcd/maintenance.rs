//! Compaction, backup and restoration as etcd's operations guide describes them, and the settings that a node reports.

use std::collections::BTreeMap;
use std::path::Path;

use checkers::history::Revision;
use serde_json::{Value as Json, json};

use super::admin::{get, post, run, tool};
use super::{CLIENT_PORT, Etcd, PEER_PORT, initial_cluster};
use crate::node::version::release;
use crate::protocol::etcd::revision;
use crate::{Backups, Compaction, NodeSpec};

/// The amount by which a restoration increases the revision. It exceeds the number of updates in any run.
const REVISION_BUMP: u64 = 1_000_000_000;

impl Compaction for Etcd {
    fn compact(&self, asked: &NodeSpec) -> Result<Revision, String> {
        // An empty store has revision 1.
        let current = revision(&read_at(asked, 0)?["header"]["revision"]).filter(|current| *current > 1);
        let current = current.ok_or("there is no old revision yet")?;
        post(asked, CLIENT_PORT, "/v3/kv/compaction", &json!({ "revision": current }))?;
        Ok(current)
    }

    fn is_compacted(&self, asked: &NodeSpec, revision: Revision) -> Result<bool, String> {
        match read_at(asked, revision) {
            Err(reason) if reason.contains("revision has been compacted") => Ok(true),
            read => read.map(|_| false),
        }
    }
}

impl Backups for Etcd {
    fn save(&self, asked: &NodeSpec, file: &Path) -> Result<(), String> {
        // `snapshot save` copies the local state of a node, which may be behind. After a linearizable read, the node has
        // applied every acknowledged update.
        read_at(asked, 0)?;
        let endpoint = format!("--endpoints=http://{}:{CLIENT_PORT}", asked.address);
        run(tool(asked, "etcdctl").args([&endpoint, "--command-timeout=30s", "snapshot", "save"]).arg(file))
            .map(drop)
    }

    fn restore(&self, node: &NodeSpec, file: &Path) -> Result<(), String> {
        let release = node.program.as_ref().and_then(|program| release(&program.version)).unwrap_or_default();
        let mut command = tool(node, if release >= [3, 5, 0] { "etcdutl" } else { "etcdctl" });
        command
            .args(["snapshot", "restore"])
            .arg(file)
            .args(["--name", &node.id.to_string(), "--initial-cluster", &initial_cluster(node)])
            .arg(format!("--initial-advertise-peer-urls=http://{}:{PEER_PORT}", node.address))
            // The token determines the IDs of the new cluster and its members.
            .arg("--initial-cluster-token")
            .arg(file)
            .arg("--data-dir")
            .arg(&node.data_dir);
        // With these options, no revision is used twice, and the watches of the old cluster see a compaction.
        if release >= [3, 5, 10] {
            command.args([&format!("--bump-revision={REVISION_BUMP}"), "--mark-compacted"]);
        }
        run(&mut command).map(drop)
    }
}

/// Sends a linearizable read of an unused key. Revision 0 stands for the current revision.
fn read_at(asked: &NodeSpec, revision: Revision) -> Result<Json, String> {
    post(asked, CLIENT_PORT, "/v3/kv/range", &json!({ "key": "AA==", "revision": revision }))
}

/// Returns the settings that etcd replicates to all nodes.
pub(super) fn settings(asked: &NodeSpec) -> Result<BTreeMap<String, String>, String> {
    let text = |value: &Json| value.as_str().unwrap_or("none").to_owned();
    let list = post(asked, CLIENT_PORT, "/v3/cluster/member/list", &json!({}))?;
    let mut settings = BTreeMap::from([
        ("cluster ID".to_owned(), text(&list["header"]["cluster_id"])),
        ("cluster version".to_owned(), text(&get(asked, CLIENT_PORT, "/version")?["etcdcluster"])),
    ]);
    for member in list["members"].as_array().into_iter().flatten() {
        let attributes = [&member["name"], &member["peerURLs"][0], &member["clientURLs"][0]].map(text);
        settings.insert(format!("member {}", text(&member["ID"])), attributes.join(" "));
    }
    Ok(settings)
}
