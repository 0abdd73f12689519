//! Adds evidence to the traces at the end of a run: further responses that clients received to requests which
//! were already answered, and the operations in the system's own log.

use std::fs::File;
use std::io::Write;

use evidence::history::NodeId;
use evidence::trace::{SecondResponse, TraceEvent, TraceLine};
use systems::error::{Error, Result};

use super::RunningCluster;
use crate::os::clock::monotonic_ns;
use crate::run::event;

impl RunningCluster {
    /// Keeps the second responses that a client of this node received, until the end of the run.
    pub(crate) fn keep_second_responses(&self, node: NodeId, responses: Vec<SecondResponse>) {
        self.states().second_responses.extend(responses.into_iter().map(|response| (node, response)));
    }

    /// Writes the second responses and the logged operations to the traces. A log that cannot be read causes
    /// only a warning, because faults can damage it.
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
