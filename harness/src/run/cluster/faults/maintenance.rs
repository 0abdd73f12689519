//! Implements [`Maintenance`] for the nemesis, with the actions of the system's description.

use std::sync::Arc;

use evidence::history::NodeId;
use nemesis::cluster::{Answer, ClusterError, Compacted, Maintenance, VersionChange};
use systems::program::Program;
use systems::{Action, ActionError, DescriptionFile, NodeSpec};

use crate::os::clock::monotonic_ns;
use crate::results::run_dir::RunDir;
use crate::run::cluster::nodes::next_start::NextStarts;
use crate::run::cluster::nodes::specs::NodeSpecs;

#[derive(Clone)]
pub(crate) struct MaintenanceRequests {
    specs: Arc<NodeSpecs>,
    next_starts: Arc<NextStarts>,
    run: RunDir,
}

impl Maintenance for MaintenanceRequests {
    fn compact(&mut self, asked: NodeId) -> Answer<Compacted> {
        self.request("compact through", asked, DescriptionFile::compact)
    }

    fn defragment(&mut self, asked: NodeId) -> Answer<()> {
        self.request("defragment", asked, |api, spec| api.maintain(Action::Defragment, spec, None))
    }

    fn back_up(&mut self, asked: NodeId) -> Answer<()> {
        let path = self.run.path().join(format!("backup-{}", monotonic_ns()));
        self.request("take a backup through", asked, move |api, spec| {
            let taken = api.maintain(Action::Backup, spec, Some(&path));
            // A failed backup may have left nothing to remove.
            let _ = std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path));
            taken
        })
    }

    fn change_version(&mut self, node: NodeId) -> Result<VersionChange, ClusterError> {
        let action = "change the version of";
        let refused = |reason: &str| ClusterError::Refused { action, node, reason: reason.to_owned() };
        let [Some(from), Some(to)] = self.next_starts.programs(node) else {
            return Err(refused("the plan has only one version"));
        };
        if let Some(reason) = self.specs.system().version_changes.refusal(&from.version, &to.version) {
            return Err(refused(reason));
        }
        self.next_starts.swap_programs(node);
        // A node may use any file of a downloaded package. Each version has its own directory in the cache.
        let own = to.path.ancestors().take_while(|path| {
            to.package.is_some() && from.package.is_some() && !from.path.starts_with(path)
        });
        let location = own.last().unwrap_or(&to.path).to_owned();
        let name = |program: &Program| match &*program.version {
            "" => program.path.display().to_string(),
            version => version.to_owned(),
        };
        Ok(VersionChange { from: name(from), to: name(to), location })
    }
}

impl MaintenanceRequests {
    pub(crate) fn new(specs: &Arc<NodeSpecs>, next_starts: &Arc<NextStarts>, run: &RunDir) -> Self {
        Self { specs: Arc::clone(specs), next_starts: Arc::clone(next_starts), run: run.clone() }
    }

    /// Performs an action in its own thread. It always uses the tools of the first version.
    fn request<T: Send + 'static>(
        &self,
        action: &'static str,
        node: NodeId,
        procedure: impl FnOnce(&DescriptionFile, &NodeSpec) -> Result<T, ActionError> + Send + 'static,
    ) -> Answer<T> {
        let api = &self.specs.system_of(node).file;
        let spec = self.specs.for_node(node).clone();
        Answer::from_request(move || {
            procedure(api, &spec).map_err(|error| ClusterError::Refused {
                action,
                node,
                reason: error.to_string(),
            })
        })
    }
}
