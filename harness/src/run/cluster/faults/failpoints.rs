//! Failpoints: named places in the code of a node at which the harness can make the node exit. Each node
//! reads its armed failpoints from a file.

use std::sync::Arc;

use evidence::history::NodeId;
use nemesis::cluster::{ClusterError, Failpoints};

use crate::run::cluster::health::exits::Exits;
use crate::run::cluster::nodes::processes::Nodes;
use crate::run::cluster::nodes::specs::NodeSpecs;

#[derive(Clone)]
pub(crate) struct FailpointFiles {
    specs: Arc<NodeSpecs>,
    nodes: Nodes,
    exits: Arc<Exits>,
}

impl Failpoints for FailpointFiles {
    fn points(&self) -> Vec<&'static str> {
        self.specs.system().failpoints.iter().flat_map(|points| &points.usual).map(String::as_str).collect()
    }

    fn arm(&mut self, node: NodeId, points: &[&str], nth: u64) -> Result<(), ClusterError> {
        self.exits.expect_failpoint_exit(node);
        let lines = points.iter().map(|point| format!("{point}=crash@{nth}\n"));
        self.write_failpoints(node, &lines.collect::<String>())
    }

    fn disarm(&mut self, node: NodeId) -> Result<(), ClusterError> {
        // An exit stays expected. The node polls its failpoint file, so it may still exit at the failpoint
        // before it reads the change.
        self.write_failpoints(node, "")
    }

    fn ended(&mut self, node: NodeId) -> Option<String> {
        self.nodes.reap();
        self.exits.take_failpoint_exit(node)
    }
}

impl FailpointFiles {
    pub(crate) fn new(specs: &Arc<NodeSpecs>, nodes: &Nodes, exits: &Arc<Exits>) -> Self {
        Self { specs: Arc::clone(specs), nodes: nodes.clone(), exits: Arc::clone(exits) }
    }

    fn write_failpoints(&self, node: NodeId, text: &str) -> Result<(), ClusterError> {
        // If the node has no failpoint file, it was started without failpoints.
        let Some(path) = &self.specs.for_node(node).failpoints else { return Ok(()) };
        // The file is replaced atomically. Otherwise, the node could read a partly written line as a complete
        // line.
        systems::file::replace(path, text.as_bytes()).map_err(|source| ClusterError::Os {
            action: "write the failpoints of",
            node,
            source,
        })
    }
}
