//! Implements [`Maintenance`] for the nemesis, with the actions of the system's description. Also records the members and
//! settings that the nodes report after these procedures.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use checkers::history::{Backup, NodeId};
use checkers::trace::{Members, ReportedSettings, TraceEvent};
use nemesis::cluster::{Answer, ClusterError, Compacted, Maintenance, Processes, Suffrage, VersionChange};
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

    fn copy(&mut self, asked: NodeId) -> Answer<()> {
        let path = self.backup_file(monotonic_ns());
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

    fn back_up(&mut self, asked: NodeId) -> Answer<Backup> {
        let began_ns = monotonic_ns();
        let file = self.backup_file(began_ns);
        self.request("take a backup through", asked, move |api, spec| {
            api.maintain(Action::Backup, spec, Some(&file))
                .map(|()| Backup { began_ns, ended_ns: monotonic_ns() })
        })
    }

    fn destroy(&mut self, node: NodeId) -> Result<PathBuf, ClusterError> {
        self.states().destroyed.insert(node);
        // The node may have ended by itself since the last check.
        self.reap();
        self.wipe(node)?;
        // A restored node is an initial member of a new cluster, and does not join an existing one.
        self.states().wiped.remove(&node);
        Ok(self.spec(node).data_dir.clone())
    }

    fn restore(&mut self, node: NodeId, backup: Backup) -> Answer<()> {
        self.observer().forget_cluster();
        let (cluster, file) = (self.clone(), self.backup_file(backup.began_ns));
        self.request("restore", node, move |api, spec| {
            api.maintain(Action::Restore, spec, Some(&file))?;
            cluster.states().destroyed.remove(&node);
            Ok(())
        })
    }
}

impl RunningCluster {
    /// Appends the members and settings that each node reports to its trace. Waits until all nodes agree, but at most for
    /// the recovery limit.
    ///
    /// # Errors
    ///
    /// Fails if a trace cannot be written. A node that does not respond causes no error, and its trace contains no report.
    pub(crate) fn record_configurations(&self) -> crate::error::Result<()> {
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

    fn backup_file(&self, began_ns: u64) -> PathBuf {
        self.shared.run.path().join(format!("backup-{began_ns}"))
    }

    /// Performs an action in its own thread. It always uses the tools of the first version, so that all nodes are restored
    /// in the same way.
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
