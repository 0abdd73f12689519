//! Converts the types of the protocol to those of the [trace](crate::trace), which the crate `evidence`
//! defines.

use evidence::trace::{Digest, Members as MemberIds};

use super::{Entry, Member, NodeId, Payload, RequestId, Suffrage};
use crate::hash::Hasher;

/// Returns the digest of bytes, such as an encoded state.
pub(crate) fn bytes_digest(bytes: &[u8]) -> Digest {
    Digest(Hasher::default().field(bytes).finish())
}

/// Returns the digest of the id of a request.
pub(crate) fn request_digest(request: RequestId) -> Digest {
    Digest(with_request(Hasher::default(), request).finish())
}

/// Returns the digest of an entry: its index, term and payload.
pub(crate) fn entry_digest(entry: &Entry) -> Digest {
    let hasher = Hasher::default().number(entry.index).number(entry.term);
    Digest(match &entry.payload {
        Payload::Noop => hasher.number(0).finish(),
        Payload::Command { request, command } => {
            with_request(hasher.number(1), *request).field(command).finish()
        }
        Payload::Members { request, members } => {
            let hasher = with_request(hasher.number(2), *request);
            let add = |hasher: Hasher, (node, member): (&NodeId, &Member)| {
                let voter = u64::from(member.suffrage == Suffrage::Voter);
                hasher.number(*node).number(voter).field(member.address.as_bytes())
            };
            members.0.iter().fold(hasher, add).finish()
        }
    })
}

/// Converts the id of a node to the id that traces use, which has 16 bits.
pub(crate) fn traced(node: NodeId) -> evidence::history::NodeId {
    evidence::history::NodeId(u16::try_from(node).unwrap_or(u16::MAX))
}

/// Returns the voters and the learners of a configuration.
pub(crate) fn member_ids(members: &super::Members) -> MemberIds {
    let ids = |nodes: Vec<NodeId>| nodes.into_iter().map(traced).collect();
    MemberIds { voters: ids(members.voters()), learners: ids(members.learners()) }
}

fn with_request(hasher: Hasher, request: RequestId) -> Hasher {
    hasher.number(request.node).number(request.incarnation).number(request.sequence)
}
