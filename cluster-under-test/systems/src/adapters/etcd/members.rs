//! Changes the members and the leader of a cluster through etcd's v3 JSON gateway.
//!
//! etcd generates a new member ID each time a node is added, whereas raft-kv uses the number of the node as member ID.
//! So the member that belongs to a node is found by its name or its peer address.

use std::collections::BTreeMap;

use checkers::history::NodeId;
use nemesis::cluster::Suffrage;
use serde_json::{Value as Json, json};

use super::admin::post;
use crate::{MemberAdmin, NodeSpec, OperatorChange, Removed};

/// The ports of the nodes, and what a node does after it was removed from the cluster.
pub(crate) struct EtcdMembers {
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    pub(crate) removed: Removed,
}

impl MemberAdmin for EtcdMembers {
    fn removed(&self) -> Removed {
        self.removed
    }

    fn list(&self, asked: &NodeSpec) -> Result<BTreeMap<NodeId, Suffrage>, String> {
        let members = self.members(asked)?;
        Ok(members.into_iter().map(|member| (member.node, member.suffrage)).collect())
    }

    fn change(&self, asked: &NodeSpec, change: OperatorChange, node: &NodeSpec) -> Result<(), String> {
        let id = || {
            let member = self.members(asked)?.into_iter().find(|member| member.node == node.id);
            member.map(|member| member.id).ok_or_else(|| format!("{} is not a member", node.id))
        };
        let (path, body) = match change {
            OperatorChange::Add => {
                let urls = [format!("http://{}:{}", node.address, self.peer_port)];
                // etcd ignores the ID in a request to add a member, but raft-kv uses it as member ID.
                let id = node.id.0.to_string();
                ("/v3/cluster/member/add", json!({ "ID": id, "peerURLs": urls, "isLearner": true }))
            }
            OperatorChange::Promote => ("/v3/cluster/member/promote", json!({ "ID": id()? })),
            OperatorChange::Remove => ("/v3/cluster/member/remove", json!({ "ID": id()? })),
            OperatorChange::Transfer => ("/v3/maintenance/transfer-leadership", json!({ "targetID": id()? })),
        };
        post(asked, self.client_port, path, &body).map(drop)
    }
}

impl EtcdMembers {
    fn members(&self, asked: &NodeSpec) -> Result<Vec<EtcdMember>, String> {
        let response = post(asked, self.client_port, "/v3/cluster/member/list", &json!({}))?;
        let members = response["members"].as_array().ok_or("the response contains no members")?;
        let read = |member| {
            read_member(member, asked).ok_or_else(|| format!("unknown member in the response: {member}"))
        };
        members.iter().map(read).collect()
    }
}

/// A member of the cluster, as the gateway reports it.
#[derive(Debug, PartialEq, Eq)]
struct EtcdMember {
    node: NodeId,
    /// The member ID, as text.
    id: String,
    suffrage: Suffrage,
}

/// Finds the node of a member by the name or the address of the member. A member that was added but has not started yet
/// has no name. A founding member of raft-kv may have no address.
fn read_member(member: &Json, asked: &NodeSpec) -> Option<EtcdMember> {
    let (name, url) = (&member["name"], &member["peerURLs"][0]);
    let is_meant = |&&(id, address): &&(NodeId, std::net::Ipv4Addr)| {
        *name == id.to_string() || url.as_str().is_some_and(|url| url.contains(&format!("//{address}:")))
    };
    let (node, _) = asked.members.iter().find(is_meant)?;
    let suffrage = if member["isLearner"] == true { Suffrage::Learner } else { Suffrage::Voter };
    Some(EtcdMember { node: *node, id: member["ID"].as_str()?.to_owned(), suffrage })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapters::recorded;

    #[test]
    fn members_are_identified_by_name_or_address() {
        let asked = recorded::node(1);
        let read = |text: &str| {
            let member = read_member(&serde_json::from_str(text).expect("JSON"), &asked)?;
            Some((member.node, member.id, member.suffrage))
        };
        let member = |node, id: &str, suffrage| Some((NodeId(node), id.to_owned(), suffrage));
        assert_eq!(read(r#"{"ID":"3","name":"n3"}"#), member(3, "3", Suffrage::Voter));
        let added = r#"{"ID":"13734716567181612791","peerURLs":["http://10.77.0.2:2380"],"isLearner":true}"#;
        assert_eq!(read(added), member(2, "13734716567181612791", Suffrage::Learner));
        assert_eq!(read(r#"{"ID":"3","peerURLs":["http://10.77.0.30:2380"]}"#), None);
        assert_eq!(read(r#"{"name":"n3"}"#), None);
    }
}
