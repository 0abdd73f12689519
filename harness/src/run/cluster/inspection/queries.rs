//! Sends *queries* to the members, which are actions that change nothing. Records the configurations that the
//! members report at the end of a run, and finds those that no longer answer.
//!
//! A query may need a leader, or its description may be wrong. So it counts only if all members have answered
//! it after the boot, and if another member still does. The checker `recovery` reports the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use evidence::trace::{Members, ReportedSettings, TraceEvent};
use nemesis::cluster::{Processes, Suffrage};
use systems::error::Result;
use systems::{Action, ActionError};

use crate::os::stop::StopRequest;
use crate::run::cluster::health::exits::Exits;
use crate::run::cluster::nodes::processes::Nodes;
use crate::run::cluster::nodes::specs::NodeSpecs;
use crate::run::overload;

const QUERIES: [Action; 4] = [Action::Status, Action::Digest, Action::Members, Action::Settings];
const RETRY_PERIOD: Duration = Duration::from_millis(250);
/// Time between two comparisons of the configurations.
const COMPARE_PERIOD: Duration = Duration::from_millis(200);

pub(crate) struct Queries {
    specs: Arc<NodeSpecs>,
    nodes: Nodes,
    exits: Arc<Exits>,
    recovery_limit: Duration,
}

impl Queries {
    pub(crate) fn new(
        specs: &Arc<NodeSpecs>,
        nodes: &Nodes,
        exits: &Arc<Exits>,
        recovery_limit: Duration,
    ) -> Self {
        Self { specs: Arc::clone(specs), nodes: nodes.clone(), exits: Arc::clone(exits), recovery_limit }
    }

    /// Returns the queries that all running members answer.
    pub(crate) fn working(&self) -> Vec<Action> {
        let file = &self.specs.system().file;
        let mut nodes = self.specs.members();
        nodes.retain(|&node| self.nodes.pid(node).is_some());
        let is_answered =
            |query| nodes.iter().all(|&node| file.query(query, self.specs.for_node(node)).is_ok());
        QUERIES
            .into_iter()
            .filter(|&query| nodes.len() > 1 && file.has(query) && is_answered(query))
            .collect()
    }

    /// Repeats each query until all members have answered it, or the recovery limit has passed. Returns
    /// whether a node is stuck, and records that in its trace.
    ///
    /// # Errors
    ///
    /// Fails if a trace cannot be written.
    pub(crate) fn record_stuck_nodes(&self, queries: &[Action], stop: &StopRequest) -> Result<bool> {
        let nodes = self.specs.members();
        for &query in queries {
            let began = Instant::now();
            let mut silent: BTreeMap<_, _> = nodes.iter().map(|&node| (node, String::new())).collect();
            loop {
                let is_last = overload::elapsed(began) >= self.recovery_limit;
                silent = self.unanswered(query, silent.into_keys());
                // An exit has its own report, and may keep the other nodes from answering.
                if stop.requested() || nodes.iter().any(|&node| self.nodes.pid(node).is_none()) {
                    return Ok(false);
                }
                if silent.is_empty() || is_last {
                    break;
                }
                thread::sleep(RETRY_PERIOD);
            }

            // A node counts as stuck only if another node has answered the same query.
            if silent.is_empty() || silent.len() == nodes.len() {
                continue;
            }

            let waited_ms = began.elapsed().as_millis() as u64;
            for (node, reason) in silent {
                let event = TraceEvent::Unanswered { action: query.to_string(), waited_ms, reason };
                self.specs.append_to_trace(node, [event])?;
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Sends a query to these nodes. Returns those that do not answer, each with the reason.
    fn unanswered(&self, query: Action, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, String> {
        let mut silent = BTreeMap::new();
        for node in nodes {
            if let Err(error) = self.specs.system().file.query(query, self.specs.for_node(node)) {
                silent.insert(node, error.to_string());
            }
        }
        silent
    }

    /// Appends the members and settings that each node reports to its trace. Waits until all nodes agree, but
    /// at most for the recovery limit.
    ///
    /// # Errors
    ///
    /// Fails if a trace cannot be written. A node that does not respond causes no error, and its trace
    /// contains no report.
    pub(crate) fn record_configurations(&self) -> Result<()> {
        let began = Instant::now();
        let members = self.specs.members();
        let reports = loop {
            let mut reports = Vec::new();
            for &node in &members {
                reports.push(self.configuration(node).ok().map(Box::new));
            }
            let is_complete = |report: &ReportedSettings| report.members.voters == members;
            let do_all_agree = reports
                .iter()
                .all(|report| report.as_deref().is_some_and(is_complete) && *report == reports[0]);
            if do_all_agree
                || overload::elapsed(began) >= self.recovery_limit
                || !self.exits.exited().is_empty()
            {
                break reports;
            }
            thread::sleep(COMPARE_PERIOD);
        };
        for (node, report) in members.into_iter().zip(reports) {
            self.specs.append_to_trace(node, report.map(TraceEvent::Configuration))?;
        }
        Ok(())
    }

    /// Returns the members and the settings that a node reports.
    pub(crate) fn configuration(&self, node: NodeId) -> Result<ReportedSettings, ActionError> {
        let api = &self.specs.system_of(node).file;
        let all = api.members(self.specs.for_node(node))?.members;
        let (voters, learners) = all.keys().partition(|node| all[*node].0 == Suffrage::Voter);
        Ok(ReportedSettings {
            members: Members { voters, learners },
            settings: api.settings(self.specs.for_node(node))?,
        })
    }
}
