//! Tracks which client processes believe that they are the leader of an election. The belief of a process begins with
//! the reply that the process was elected. The belief ends when the process resigns, even if the service has elected
//! another process in the meantime.

use crate::history::{Completion, EventIndex, Op, Operation, ProcessId, Recorded, Reply, Time, Value};

/// A process that received the reply that it was elected.
#[derive(Clone, Debug)]
pub(crate) struct Elected {
    pub(crate) process: ProcessId,
    pub(crate) token: Value,
    pub(crate) time: Time,
    pub(crate) event: EventIndex,
}

/// The period in which a process believed that it led.
#[derive(Debug)]
pub(crate) struct Belief {
    /// The key of the election.
    pub(crate) key: String,
    pub(crate) elected: Elected,
    /// The processes that were elected while the process `elected` believed that it led.
    pub(crate) others: Vec<Elected>,
}

/// The current beliefs of all processes, updated with each event of a history.
#[derive(Default)]
pub(crate) struct Believers {
    beliefs: Vec<Belief>,
}

impl Believers {
    /// Handles the next event of the history. If a process resigns, its belief ends, and the function returns this
    /// belief. The belief of a process that never resigns is never returned, because the end of the belief is unknown.
    pub(crate) fn follow(&mut self, index: EventIndex, event: Recorded<'_>) -> Option<Belief> {
        match event {
            Recorded::Invoke(&Operation { process, op: Op::Campaign { ref key }, .. }) => {
                // A process that campaigns again no longer believes that it leads.
                self.beliefs.retain(|belief| belief.elected.process != process || belief.key != *key);
                None
            }
            Recorded::Invoke(&Operation { process, op: Op::Resign { ref key }, .. }) => {
                let ends = |belief: &Belief| belief.elected.process == process && belief.key == *key;
                let position = self.beliefs.iter().position(ends)?;
                Some(self.beliefs.swap_remove(position))
            }
            Recorded::Complete(operation, &Completion::Ok(Reply::Elected { token })) => {
                let (process, key) = (operation.process, operation.op.key()?.to_owned());
                let elected = Elected { process, token, time: event.time(), event: index };
                for belief in self.beliefs.iter_mut().filter(|belief| belief.key == key) {
                    belief.others.push(elected.clone());
                }
                self.beliefs.push(Belief { key, elected, others: Vec::new() });
                None
            }
            Recorded::Invoke(_) | Recorded::Complete(..) | Recorded::Incident(_) => None,
        }
    }
}
