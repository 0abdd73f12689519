//! Finds the restarts of nodes whose disks a fault has wiped. If a fault wiped the disk of a node, the loss of durable
//! data violates no rule. But a second vote of the node in the same term is still a violation, even though Raft does
//! not tolerate the loss of a disk.

use crate::evidence::Evidence;
use crate::history::trace::{Place, TraceEvent};
use crate::history::{Event, History, NodeId, Outcome, Time};

/// A fault that wiped the disk of a node at some time between `from` and `until`.
struct Wipe {
    node: NodeId,
    from: Time,
    until: Time,
}

/// The wipes of all disks, used to find the restarts of one node that follow a wipe.
pub(super) struct Wipes {
    wipes: Vec<Wipe>,
    origin_ns: u64,
    /// The time of the previous event.
    last: Time,
}

impl Wipes {
    pub(super) fn new(evidence: &Evidence) -> Self {
        Self { wipes: wipes(&evidence.history), origin_ns: evidence.history.header().origin_ns, last: 0 }
    }

    /// Returns whether the event is the first boot of the node after a wipe of its disk. The caller must pass all
    /// events of the node in order.
    pub(super) fn precede(&mut self, place: Place<'_>, event: &TraceEvent) -> bool {
        let now = place.at_ns().saturating_sub(self.origin_ns);
        let last = std::mem::replace(&mut self.last, now);
        let since = |wipe: &Wipe| wipe.node == place.node() && wipe.from <= now && wipe.until >= last;
        matches!(event, TraceEvent::Boot { .. }) && self.wipes.iter().any(since)
    }
}

/// Returns all faults that wiped a disk.
fn wipes(history: &History) -> Vec<Wipe> {
    let mut wipes = Vec::new();
    for (_, event) in history.incidents() {
        let Event::Fault { time, began, receipt, effect, .. } = event else { continue };
        if receipt.outcome != Outcome::Skipped {
            let wiped = effect.wiped.iter();
            wipes.extend(wiped.map(|&node| Wipe { node, from: *began, until: *time }));
        }
    }
    wipes
}
