//! A system under test: its description, and what follows from it without a running node.

mod lookup;
mod nodes;
mod options;

use crate::description::Description;
use crate::{Action, DescriptionFile, NodeSpec, Settings};
use evidence::{NodeGroup, Observable, Observables};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

pub use lookup::{all, find, find_version, resolve};

/// The default time for a failover, in election timeouts: six for the election, and six for the nodes to
/// reconnect.
const FAILOVER_TIMEOUTS: u64 = 12;

/// A system under test. It dereferences to its description.
#[derive(Debug)]
pub struct System {
    /// The description with its path.
    pub file: DescriptionFile,
    /// Whether the nodes are part of this build of the harness. A plan then contains neither description nor
    /// program.
    pub is_built_in: bool,
    /// The kinds of events that the traces, the logs and the responses of the nodes can show.
    pub shown: Observables,
    /// Whether the harness can observe which node leads, so that faults can target the leader.
    pub shows_leader: bool,
    /// The settings of the nodes, unless options change them.
    pub default_settings: Settings,
    /// The placeholders that the description uses.
    placeholders: BTreeSet<String>,
    /// Each extra group as a system of its own.
    further: BTreeMap<String, System>,
}

impl Deref for System {
    type Target = Description;

    fn deref(&self) -> &Description {
        &self.file.description
    }
}

impl System {
    fn new(file: DescriptionFile, is_built_in: bool) -> Self {
        let description = &file.description;
        let leader = description.leader_table();
        let placeholders = description.placeholders();
        let is_traced = placeholders.contains("trace");
        Self {
            is_built_in,
            further: file.groups().map(|(name, group)| (name.clone(), Self::new(group, false))).collect(),
            shown: description.observables(is_traced),
            shows_leader: leader.is_some() || is_traced,
            default_settings: description.default_settings(),
            placeholders,
            file,
        }
    }

    /// Returns the system as the group of this node has it.
    pub fn of_node(&self, node: &NodeSpec) -> &Self {
        self.of_group(node.topology.group_of(node.id))
    }

    /// Returns the system as this group has it.
    pub fn of_group(&self, group: Option<&NodeGroup>) -> &Self {
        group.and_then(|group| self.further.get(&group.name)).unwrap_or(self)
    }

    /// Returns the system as each group has it, beginning with the main one.
    pub fn of_each_group(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.further.values())
    }

    /// Whether the leaders have terms. If not, the harness numbers them for itself.
    pub fn has_terms(&self) -> bool {
        self.shown.contains(Observable::Term)
    }

    /// Returns the description that a plan must contain.
    pub fn recorded(&self) -> Option<&DescriptionFile> {
        (!self.is_built_in).then_some(&self.file)
    }

    /// Returns whether a command, a file or a request contains this placeholder.
    pub fn passes(&self, placeholder: &str) -> bool {
        self.placeholders.contains(placeholder)
    }

    /// Returns the description, if it has this action.
    pub fn action(&self, action: Action) -> Option<&DescriptionFile> {
        self.file.has(action).then_some(&self.file)
    }

    /// Returns whether the description states the election timeout, or passes it to the nodes.
    pub fn knows_election_timeout(&self) -> bool {
        self.settings.election_ms.is_some() || self.passes("election_ms")
    }

    /// Returns the number of election timeouts within which a connected majority serves again; 0 if the
    /// description promises none.
    pub fn failover_timeouts(&self) -> u64 {
        self.settings.failover_timeouts.unwrap_or(FAILOVER_TIMEOUTS)
    }
}
