//! Adds evidence to the traces at the end of a run: further responses that clients received to requests which
//! were already answered, and the operations in the system's own log.

use evidence::history::NodeId;
use evidence::trace::{SecondResponse, TraceEvent};
use parking_lot::Mutex;
use systems::error::Result;

use crate::run::cluster::nodes::specs::NodeSpecs;
use crate::run::event;

#[derive(Default)]
pub(crate) struct Audit {
    second_responses: Mutex<Vec<(NodeId, SecondResponse)>>,
}

impl Audit {
    /// Keeps the second responses that a client of this node received, until the end of the run.
    pub(crate) fn keep_second_responses(&self, node: NodeId, responses: Vec<SecondResponse>) {
        self.second_responses.lock().extend(responses.into_iter().map(|response| (node, response)));
    }

    /// Writes the second responses and the logged operations to the traces. A log that cannot be read causes
    /// only a warning, because faults can damage it.
    pub(crate) fn record(&self, specs: &NodeSpecs) -> Result<()> {
        let responses = std::mem::take(&mut *self.second_responses.lock());
        for (node, response) in responses {
            specs.append_to_trace(node, [TraceEvent::SecondResponse(Box::new(response))])?;
        }
        for node in specs.ids() {
            match specs.system_of(node).file.logged(specs.for_node(node)) {
                Ok(log) => {
                    let events =
                        log.into_iter().map(|(index, op)| TraceEvent::Logged { index, op: Box::new(op) });
                    specs.append_to_trace(node, events)?;
                }
                Err(reason) => {
                    event::warn(format!("the log of {node} is not checked: {reason}"));
                }
            }
        }
        Ok(())
    }
}
