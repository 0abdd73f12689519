//! Adds evidence to the traces at the end of a run: further responses that clients received to requests which were already
//! answered, the operations in the system's own log, and the timers that the accelerated clocks did not affect.

use std::fs::File;
use std::io::Write;

use checkers::history::NodeId;
use checkers::trace::{SecondResponse, TraceEvent, TraceLine};
use nemesis::cluster::Processes;

use super::RunningCluster;
use crate::error::{Error, Result};
use crate::os::clock::monotonic_ns;
use crate::run::event;

impl RunningCluster {
    /// Keeps the second responses that a client of this node received, until the end of the run.
    pub(crate) fn keep_second_responses(&self, node: NodeId, responses: Vec<SecondResponse>) {
        self.states().second_responses.extend(responses.into_iter().map(|response| (node, response)));
    }

    /// Writes the second responses and the logged operations to the traces. A log that cannot be read causes only a
    /// warning, because faults can damage it.
    pub(crate) fn record_requests(&self) -> Result<()> {
        let responses = std::mem::take(&mut self.states().second_responses);
        for (node, response) in responses {
            self.append_to_trace(node, [TraceEvent::SecondResponse(Box::new(response))])?;
        }
        for node in self.node_ids() {
            match self.system_of(node).file.logged(self.spec(node)) {
                Ok(log) => {
                    let events =
                        log.into_iter().map(|(index, op)| TraceEvent::Logged { index, op: Box::new(op) });
                    self.append_to_trace(node, events)?;
                }
                Err(reason) => {
                    event::warn(format!("the log of {node} is not checked: {reason}"));
                }
            }
        }
        Ok(())
    }

    /// Writes to the traces which programs and timers have not followed the speed of the run.
    pub(crate) fn record_real_time(&self) -> Result<()> {
        if self.shared.plan.speed() == 1 {
            return Ok(());
        }
        for (&node, clock) in &self.shared.clocks {
            let unreached = clock.unreached_by_speed(&self.pids(node).map_err(Error::harness)?);
            self.append_to_trace(node, unreached.into_iter().map(|what| TraceEvent::RealTime { what }))?;
        }
        Ok(())
    }

    pub(super) fn append_to_trace(
        &self,
        node: NodeId,
        events: impl IntoIterator<Item = TraceEvent>,
    ) -> Result<()> {
        let line = |event| TraceLine { at_ns: monotonic_ns(), event }.to_json(node);
        let lines = events.into_iter().map(line).collect::<String>();
        if lines.is_empty() {
            return Ok(());
        }
        let trace = &self.shared.specs[&node].trace;
        // Append all lines at once, because the node may write to the same file at the same time.
        let file = File::options().append(true).create(true).open(trace);
        file.and_then(|mut file| file.write_all(lines.as_bytes()))
            .map_err(|error| Error::io("write", trace, &error))
    }
}
