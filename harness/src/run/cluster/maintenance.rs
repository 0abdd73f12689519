//! Implements [`Maintenance`] for the nemesis, with the actions of the system's description. Also records the
//! members and settings that the nodes report after these procedures.

use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use evidence::trace::{Members, ReportedSettings, TraceEvent};
use nemesis::cluster::{Answer, ClusterError, Compacted, Maintenance, Suffrage, VersionChange};
use systems::program::Program;
use systems::{Action, ActionError, DescriptionFile, NodeSpec};

use super::RunningCluster;
use crate::os::clock::monotonic_ns;
use crate::run::overload;

/// Time between two comparisons of the configurations.
const COMPARE_PERIOD: Duration = Duration::from_millis(200);

impl Maintenance for RunningCluster {
    fn compact(&mut self, asked: NodeId) -> Answer<Compacted> {
        self.request("compact through", asked, DescriptionFile::compact)
    }

    fn defragment(&mut self, asked: NodeId) -> Answer<()> {
        self.request("defragment", asked, |api, spec| api.maintain(Action::Defragment, spec, None))
    }

    fn back_up(&mut self, asked: NodeId) -> Answer<()> {
        let path = self.shared.run.path().join(format!("backup-{}", monotonic_ns()));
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
        let [Some(from), Some(to)] = self.programs(node) else {
            return Err(refused("the plan has only one version"));
        };
        if let Some(reason) = self.system().version_changes.refusal(&from.version, &to.version) {
            return Err(refused(reason));
        }
        let changed = &mut self.states().changed;
        if !changed.remove(&node) {
            changed.insert(node);
        }
        // A node may use any file of a downloaded package. Each version has its own directory in the cache.
        let own = to.path.ancestors().take_while(|path| {
            to.package.is_some() && from.package.is_some() && !from.path.starts_with(path)
        });
        let location = own.last().unwrap_or(&to.path).to_owned();
        Ok(VersionChange { from: from.version.clone(), to: to.version.clone(), location })
    }
}

impl RunningCluster {
    /// Appends the members and settings that each node reports to its trace. Waits until all nodes agree, but
    /// at most for the recovery limit.
    ///
    /// # Errors
    ///
    /// Fails if a trace cannot be written. A node that does not respond causes no error, and its trace
    /// contains no report.
    pub(crate) fn record_configurations(&self) -> systems::error::Result<()> {
        let began = Instant::now();
        let limit = Duration::from_millis(self.shared.plan.recovery_limit_ms);
        let reports = loop {
            let reports = self
                .member_ids()
                .into_iter()
                .map(|node| self.configuration(node).ok().map(Box::new))
                .collect::<Vec<_>>();
            let is_complete = |report: &ReportedSettings| report.members.voters == self.member_ids();
            if reports
                .iter()
                .all(|report| report.as_deref().is_some_and(is_complete) && *report == reports[0])
                || overload::elapsed(began) >= limit
                || !self.exited().is_empty()
            {
                break reports;
            }
            thread::sleep(COMPARE_PERIOD);
        };
        for (node, report) in self.member_ids().into_iter().zip(reports) {
            self.append_to_trace(node, report.map(TraceEvent::Configuration))?;
        }
        Ok(())
    }

    /// Returns the members and the settings that a node reports.
    pub(crate) fn configuration(&self, node: NodeId) -> Result<ReportedSettings, ActionError> {
        let api = &self.system_of(node).file;
        let all = api.members(self.spec(node))?;
        let (voters, learners) = all.keys().partition(|node| all[*node].0 == Suffrage::Voter);
        Ok(ReportedSettings {
            members: Members { voters, learners },
            settings: api.settings(self.spec(node))?,
        })
    }

    /// Returns the program that the node runs, and the program that it does not run.
    pub(super) fn programs(&self, node: NodeId) -> [Option<&Program>; 2] {
        let plan = &self.shared.plan;
        let first = self.spec(node).program.as_ref();
        // A group with its own image has no other version.
        let other = plan.other_program.as_ref().filter(|_| first == plan.program.as_ref());
        if self.states().changed.contains(&node) { [other, first] } else { [first, other] }
    }

    /// Performs an action in its own thread. It always uses the tools of the first version.
    fn request<T: Send + 'static>(
        &self,
        action: &'static str,
        node: NodeId,
        procedure: impl FnOnce(&DescriptionFile, &NodeSpec) -> Result<T, ActionError> + Send + 'static,
    ) -> Answer<T> {
        let api = &self.system_of(node).file;
        let spec = self.spec(node).clone();
        Answer::of(move || {
            procedure(api, &spec).map_err(|error| ClusterError::Refused {
                action,
                node,
                reason: error.to_string(),
            })
        })
    }
}
