//! Requests to change the membership or transfer the leadership, and their replies, in the JSON format of
//! etcd's gateway.
//!
//! etcd generates the id of a new member. A raft-kv node gets its id from its command line, so a request to
//! add a node must contain this id in the field `ID`. The client can omit the field `ID` if the option
//! `--peers` lists the address of the new node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::Value;

use super::answer::{JsonObject, header};
use super::fields::{Fields, Invalid};
use super::{HeaderIds, KnownMembers};
use crate::raft::{Member, MemberChange, NodeId, Suffrage};

/// Parses a request to `/v3/cluster/member/add`.
pub(super) fn add(
    mut fields: Fields,
    addresses: &BTreeMap<NodeId, SocketAddr>,
) -> Result<MemberChange, Invalid> {
    let urls = fields.strings("peerURLs")?;
    let suffrage = if fields.flag("is_learner")? { Suffrage::Learner } else { Suffrage::Voter };
    let id = fields.number("ID")?;
    fields.finish()?;

    let [url] = urls.as_slice() else {
        return Err(Invalid("peerURLs: expected one URL such as http://10.0.0.4:2380".into()));
    };
    let address: SocketAddr = url
        .strip_prefix("http://")
        .and_then(|address| address.trim_end_matches('/').parse().ok())
        .ok_or_else(|| Invalid(format!("peerURLs: expected http://IP:PORT, found {url:?}")))?;

    // Without an ID, the address identifies the node.
    let known = addresses.iter().find(|(_, known)| **known == address).map(|(&node, _)| node);
    let node = match (id, known) {
        (0, Some(node)) => node,
        (0, None) => {
            return Err(Invalid(format!(
                "ID: required, because no node in --peers has the address {address}"
            )));
        }
        (id, _) => node_id("ID", id)?,
    };

    Ok(MemberChange::Add { node, member: Member { suffrage, address: address.to_string() } })
}

/// Reads a request whose only field is the id of a node.
pub(super) fn id(mut fields: Fields, name: &str) -> Result<NodeId, Invalid> {
    let id = fields.number(name)?;
    fields.finish()?;
    node_id(name, id)
}

fn node_id(name: &str, id: i64) -> Result<NodeId, Invalid> {
    NodeId::try_from(id)
        .ok()
        .filter(|&id| id > 0)
        .ok_or_else(|| Invalid(format!("{name}: expected the id of a node, at least 1")))
}

fn member(id: NodeId, member: &Member) -> Value {
    let object = JsonObject::default().number("ID", id).value("name", format!("n{id}"));
    let object = match member.address.as_str() {
        "" => object,
        address => object.value("peerURLs", vec![format!("http://{address}")]),
    };
    object.flag("isLearner", member.suffrage == Suffrage::Learner).0.into()
}

fn members(object: JsonObject, cluster: &KnownMembers) -> Value {
    let members: Vec<Value> = cluster.members.0.iter().map(|(&id, node)| member(id, node)).collect();
    object.value("members", members).0.into()
}

/// Returns a reply that contains all members.
pub(super) fn list(identity: HeaderIds, cluster: &KnownMembers) -> Value {
    members(header(identity, cluster.revision, cluster.term), cluster)
}

/// Returns the reply to `/v3/cluster/member/add`, which contains the new member and all members.
pub(super) fn added(identity: HeaderIds, cluster: &KnownMembers, node: NodeId, new: &Member) -> Value {
    members(header(identity, cluster.revision, cluster.term).value("member", member(node, new)), cluster)
}
