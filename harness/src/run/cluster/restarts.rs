//! Restarts nodes that ended by themselves, for systems that are normally run under a service manager.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use checkers::history::NodeId;

/// Time between the end of a node and its restart. This delay limits the restart rate of a node that ends as soon as it
/// starts.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The nodes that will be restarted, each with the time of its restart.
#[derive(Default)]
pub(super) struct Restarts(Mutex<BTreeMap<NodeId, Instant>>);

impl Restarts {
    /// Schedules the restart of a node that has ended.
    pub(super) fn ended(&self, node: NodeId) {
        self.0
            .lock()
            .expect("no thread panics while holding this lock")
            .insert(node, Instant::now() + RESTART_DELAY);
    }

    /// Removes and returns the nodes whose restart is due.
    pub(super) fn due(&self) -> Vec<NodeId> {
        let mut due = self.0.lock().expect("no thread panics while holding this lock");
        let now = Instant::now();
        due.extract_if(.., |_, at| *at <= now).map(|(node, _)| node).collect()
    }
}
