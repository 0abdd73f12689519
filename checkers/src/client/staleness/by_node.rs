//! Counts the stale reads of each node. A client process uses only one node, so all its stale reads come from
//! this node.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use evidence::history::{MILLISECOND, NodeId, Operation, Time};

/// The number and the maximum age of the reads from each node.
#[derive(Default)]
pub(super) struct ByNode {
    of: BTreeMap<NodeId, NodeReads>,
}

#[derive(Default)]
struct NodeReads {
    all: usize,
    stale: usize,
    oldest: Time,
}

impl ByNode {
    pub(super) fn add(&mut self, read: &Operation, age: Time) {
        let Some(node) = read.node else { return };
        let reads = self.of.entry(node).or_default();
        reads.all += 1;
        reads.stale += usize::from(age > 0);
        reads.oldest = reads.oldest.max(age);
    }

    /// Lists the nodes with stale reads, for example ` (n3 41 of 400, n1 2 of 390)`. The node with the most
    /// stale reads comes first.
    pub(super) fn summary(&self) -> String {
        let mut stale_nodes: Vec<_> = self.of.iter().filter(|(_, reads)| reads.stale > 0).collect();
        stale_nodes.sort_by_key(|(node, reads)| (Reverse(reads.stale), **node));
        let parts =
            stale_nodes.iter().map(|(node, reads)| format!("{node} {} of {}", reads.stale, reads.all));
        let parts: Vec<String> = parts.collect();
        if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) }
    }

    /// Returns the counters for the report, with their names.
    pub(super) fn checked(&self) -> Vec<(String, usize)> {
        let of_node = |(node, reads): (&NodeId, &NodeReads)| {
            [
                (format!("{node} stale reads"), reads.stale),
                (format!("{node} oldest read ms"), (reads.oldest / MILLISECOND) as usize),
            ]
        };
        self.of.iter().flat_map(of_node).collect()
    }
}
