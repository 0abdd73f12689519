//! Finds the nodes that no longer answer a *query*, which is an action that changes nothing.
//!
//! A query may need a leader, or its description may be wrong. So it counts only if all members have answered
//! it after the boot, and if another member still does. The checker `recovery` reports the result.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use evidence::trace::TraceEvent;
use nemesis::cluster::Processes;
use systems::Action;
use systems::error::Result;

use super::RunningCluster;
use crate::os::stop::StopRequest;
use crate::run::overload;

const QUERIES: [Action; 4] = [Action::Status, Action::Digest, Action::Members, Action::Settings];
const RETRY_PERIOD: Duration = Duration::from_millis(250);

impl RunningCluster {
    /// Returns the queries that all running members answer.
    pub(crate) fn working_queries(&self) -> Vec<Action> {
        let file = &self.system().file;
        let mut nodes = self.member_ids();
        nodes.retain(|&node| self.pid(node).is_some());
        let is_answered = |query| nodes.iter().all(|&node| file.query(query, self.spec(node)).is_ok());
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
        let limit = Duration::from_millis(self.shared.plan.recovery_limit_ms);
        let nodes = self.member_ids();
        for &query in queries {
            let began = Instant::now();
            let mut silent = BTreeMap::from_iter(nodes.iter().map(|&node| (node, String::new())));
            loop {
                let is_last = overload::elapsed(began) >= limit;
                silent.retain(|&node, reason| match self.system().file.query(query, self.spec(node)) {
                    Ok(()) => false,
                    Err(error) => {
                        *reason = error.to_string();
                        true
                    }
                });
                // An exit has its own report, and may keep the other nodes from answering.
                if stop.requested() || nodes.iter().any(|&node| self.pid(node).is_none()) {
                    return Ok(false);
                }
                if silent.is_empty() || is_last {
                    break;
                }
                std::thread::sleep(RETRY_PERIOD);
            }
            if silent.is_empty() || silent.len() == nodes.len() {
                continue;
            }
            let waited_ms = began.elapsed().as_millis() as u64;
            for (node, reason) in silent {
                let event = TraceEvent::Unanswered { action: query.to_string(), waited_ms, reason };
                self.append_to_trace(node, [event])?;
            }
            return Ok(true);
        }
        Ok(false)
    }
}
