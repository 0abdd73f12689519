//! Remembers the step at which a node has lost touch with its leader.
//!
//! A `deliver` among some nodes succeeds even if the leader sends one of them nothing, as it does during the
//! back-off of its transport. The node then lacks an entry, and a later step fails for no visible reason.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::NodeId;
use sandbox::net::Link;

use super::lines::OpenLine;

/// The nodes that have not answered a leader since some step.
#[derive(Default)]
pub(super) struct Stragglers(BTreeMap<NodeId, LeftBehind>);

struct LeftBehind {
    /// The position of the command in its script.
    position: usize,
    /// The line of the command, in words.
    step: String,
    leader: NodeId,
}

impl Stragglers {
    /// Notes a command that should have let these `followers` talk to their `leader`, and has `used` some
    /// links.
    pub(super) fn note(
        &mut self,
        OpenLine { position, step, .. }: &OpenLine<'_>,
        leader: NodeId,
        followers: &[NodeId],
        used: &BTreeSet<Link>,
    ) {
        for &node in followers {
            if used.contains(&Link::new(node, leader)) {
                self.0.remove(&node);
            } else {
                let place = step.line.map_or(format!("step {}", position + 1), |line| format!("line {line}"));
                let step = format!("{place}, `{}`,", step.text);
                self.0.entry(node).or_insert(LeftBehind { position: *position, step, leader });
            }
        }
    }

    /// Names the first such step, if there is one, for a later step that has failed.
    pub(super) fn first(&self) -> Option<String> {
        let (node, LeftBehind { step, leader, .. }) = self.0.iter().min_by_key(|(_, left)| left.position)?;
        Some(format!("{step} left {node} behind: it did not answer the leader {leader}"))
    }
}
