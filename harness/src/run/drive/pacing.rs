//! Slows stepped time down while the cluster is not serving.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use evidence::history::NodeId;
use nemesis::cluster::Processes;
use sandbox::time::stepper;
use systems::error::Result;

use super::Driver;
use crate::os::periodic::Periodic;

/// An outage counts as long after this many election timeouts, which are enough for a normal election.
pub(super) const OUTAGE_TIMEOUTS: usize = 4;

/// A counter that rises while the cluster serves: that of one node, or with `None`, that of all writes.
type Progress = (Option<NodeId>, u64);

impl Driver {
    /// Limits stepped time to the pace of real time during a long outage. A node may be waiting for a clock
    /// that the stepper does not control, such as `/proc/uptime` or a TCP timer of the kernel. If stepped
    /// time raced ahead, a correct node would appear stuck.
    pub(super) fn pace_outages(self: &Arc<Self>) -> Result<Periodic> {
        let driver = Arc::clone(self);
        let mut watch = OutagePacer::default();
        let period = Duration::from_millis(self.plan.election_ms());
        Periodic::start("monitor", period, Box::new(move |is_last| watch.examine(&driver, is_last)))
    }

    /// Reads the counters that must keep rising.
    fn sample_progress(&self, running: &[NodeId]) -> Vec<Progress> {
        let counts = self.cluster.observer.counts();
        let mut progress = vec![(None, counts.last_write_request)];
        // Without a fault, each node that has a client must answer too. Nodes that are down are ignored: no
        // timer can revive them.
        if self.recorder.in_force().is_empty() {
            for node in self.cluster.specs.servers().into_iter().take(self.plan.concurrency as usize) {
                if running.contains(&node) {
                    progress.push((Some(node), counts.get("answers", Some(node))));
                }
            }
        }
        progress
    }

    /// Whether a correct cluster would serve now.
    fn should_serve(&self, running: &[NodeId]) -> bool {
        let voters = self.plan.topology().voters();
        let running_voters = voters.iter().filter(|node| running.contains(node)).count();
        self.cluster.observer.has_majority()
            && 2 * running_voters > voters.len()
            && !self.cluster.states.are_being_compared()
    }
}

#[derive(Default)]
struct OutagePacer {
    /// One sample for each of the last [`OUTAGE_TIMEOUTS`] election timeouts, the oldest first.
    samples: VecDeque<Vec<Progress>>,
    /// How long the current outage has been paced.
    paced_ms: u64,
}

impl OutagePacer {
    /// Takes a sample, and sets the pace until the next one.
    fn examine(&mut self, driver: &Driver, is_last: bool) {
        let mut running = driver.cluster.specs.ids();
        running.retain(|&node| driver.cluster.nodes.pid(node).is_some());
        let progress = driver.sample_progress(&running);
        if is_last || !driver.should_serve(&running) {
            self.samples.clear();
        }

        // An outage is any counter that has not changed over the whole window.
        let mut is_outage = false;
        if self.samples.len() >= OUTAGE_TIMEOUTS
            && let Some(oldest) = self.samples.pop_front()
        {
            is_outage = oldest.iter().any(|then| progress.contains(then));
        }
        self.samples.push_back(progress);

        self.paced_ms = if is_outage { self.paced_ms + driver.plan.election_ms() } else { 0 };
        // After the recovery limit, stop waiting: a timer that is longer would also be too late in a run in
        // real time.
        stepper::limit_to_real_time(is_outage && self.paced_ms <= driver.plan.recovery_limit_ms);
    }
}
