//! How the next start of a node differs from its first: faults change its version, or wipe its data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use evidence::history::NodeId;
use parking_lot::Mutex;
use systems::NodeSpec;
use systems::program::Program;

use super::specs::NodeSpecs;
use crate::plan::Plan;

/// The program and the configuration with which each node starts next.
pub(crate) struct NextStarts {
    specs: Arc<NodeSpecs>,
    other_programs: BTreeMap<NodeId, Program>,
    changes: Mutex<Changes>,
}

#[derive(Default)]
struct Changes {
    /// The nodes whose disk was wiped, each with the members that it finds in its configuration at its next
    /// start.
    wiped: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// The nodes whose data was deleted after their last start.
    emptied: BTreeSet<NodeId>,
    /// The nodes that run the other program of the plan.
    on_other_program: BTreeSet<NodeId>,
}

impl NextStarts {
    pub(crate) fn new(plan: &Plan, specs: &Arc<NodeSpecs>) -> Self {
        let mut other_programs = BTreeMap::new();
        for spec in specs.iter() {
            if let Some(program) = other_program(plan, spec) {
                other_programs.insert(spec.id, program.clone());
            }
        }
        Self { specs: Arc::clone(specs), other_programs, changes: Mutex::default() }
    }

    /// The specification with which the node starts now.
    pub(crate) fn spec(&self, node: NodeId) -> NodeSpec {
        let mut spec =
            NodeSpec { program: self.programs(node)[0].cloned(), ..self.specs.for_node(node).clone() };
        if let Some(others) = self.changes.lock().wiped.get(&node) {
            spec.joins = true;
            let members = self.specs.members();
            spec.members.retain(|(id, _)| others.contains(id) || !members.contains(id));
        }
        spec
    }

    /// Returns the program that the node runs, and the program that it does not run.
    pub(crate) fn programs(&self, node: NodeId) -> [Option<&Program>; 2] {
        let first = self.specs.for_node(node).program.as_ref();
        let other = self.other_programs.get(&node);
        if self.changes.lock().on_other_program.contains(&node) { [other, first] } else { [first, other] }
    }

    pub(crate) fn swap_programs(&self, node: NodeId) {
        let nodes = &mut self.changes.lock().on_other_program;
        if !nodes.remove(&node) {
            nodes.insert(node);
        }
    }

    /// Notes that the data of a node was deleted, so that it must join the other nodes.
    pub(crate) fn note_wipe(&self, node: NodeId) {
        let mut changes = self.changes.lock();
        changes.emptied.insert(node);
        changes.wiped.insert(node, self.specs.ids().into_iter().collect());
    }

    /// Sets the members that a wiped node joins. Any other node has the members in its data.
    pub(crate) fn set_members(&self, node: NodeId, members: &BTreeSet<NodeId>) {
        if let Some(known) = self.changes.lock().wiped.get_mut(&node) {
            known.clone_from(members);
        }
    }

    /// Returns whether the data of a node was deleted since the last call.
    pub(crate) fn take_emptied(&self, node: NodeId) -> bool {
        self.changes.lock().emptied.remove(&node)
    }
}

/// The version to which a node can change. A group with its own image has none.
pub(crate) fn other_program<'a>(plan: &'a Plan, spec: &NodeSpec) -> Option<&'a Program> {
    if spec.program == plan.program { plan.other_program.as_ref() } else { None }
}
