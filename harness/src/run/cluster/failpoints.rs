//! Failpoints: named places in the code of a node at which the harness can make the node exit. Each node
//! reads its armed failpoints from a file.

use evidence::history::NodeId;
use nemesis::cluster::{ClusterError, Failpoints};

use super::RunningCluster;

impl Failpoints for RunningCluster {
    fn points(&self) -> Vec<&'static str> {
        self.shared.system.failpoints.iter().flat_map(|points| &points.usual).map(String::as_str).collect()
    }

    fn arm(&mut self, node: NodeId, points: &[&str], nth: u64) -> Result<(), ClusterError> {
        self.states().armed.insert(node);
        self.states().at_failpoint.remove(&node);
        let lines = points.iter().map(|point| format!("{point}=crash@{nth}\n"));
        self.write_failpoints(node, &lines.collect::<String>())
    }

    fn disarm(&mut self, node: NodeId) -> Result<(), ClusterError> {
        // Keep the node in `armed`. The node polls its failpoint file, so it may still exit at the failpoint
        // before it reads the change.
        self.write_failpoints(node, "")
    }

    fn ended(&mut self, node: NodeId) -> Option<String> {
        self.reap();
        self.states().at_failpoint.remove(&node)
    }
}

impl RunningCluster {
    fn write_failpoints(&self, node: NodeId, text: &str) -> Result<(), ClusterError> {
        // If the node has no failpoint file, it was started without failpoints.
        let Some(path) = &self.shared.specs[&node].failpoints else { return Ok(()) };
        // The file is replaced atomically. Otherwise, the node could read a partly written line as a complete
        // line.
        systems::file::replace(path, text.as_bytes())
            .map_err(|source| super::environment::os("write the failpoints of", node, source))
    }
}
