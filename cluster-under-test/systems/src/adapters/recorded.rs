//! Test helpers for logs that were recorded from real nodes.

use std::net::Ipv4Addr;

use checkers::history::NodeId;

use crate::{NodeSpec, Translator};

/// Returns the specification of one node in a cluster of three nodes.
pub(crate) fn node(id: u16) -> NodeSpec {
    let address = |id: u16| Ipv4Addr::new(10, 77, 0, id as u8);
    NodeSpec {
        id: NodeId(id),
        address: address(id),
        members: (1..=3).map(|id| (NodeId(id), address(id))).collect(),
        data_dir: "data".into(),
        trace: "trace.jsonl".into(),
        failpoints: None,
        joins: false,
        program: None,
        seed: 0,
    }
}

/// Translates all lines of a log into trace events, and returns these events as text.
pub(crate) fn events_of(mut log: impl Translator, text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| log.read(line));
    lines.flat_map(|line| line.events).map(|event| format!("{event:?}")).collect()
}
