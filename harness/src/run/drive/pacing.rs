//! Slows stepped time down while the cluster is not serving.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use nemesis::cluster::Processes;
use sandbox::time::stepper;
use systems::error::Result;

use super::Driver;
use crate::os::periodic::Periodic;

/// An outage counts as long after this many election timeouts, which are enough for a normal election.
const OUTAGE_TIMEOUTS: usize = 4;

impl Driver {
    /// Limits stepped time to the pace of real time during a long outage. A node may be waiting for a clock
    /// that the stepper does not control, such as `/proc/uptime` or a TCP timer of the kernel. If stepped
    /// time raced ahead, a correct node would appear stuck.
    pub(super) fn pace_outages(self: &Arc<Self>) -> Result<Periodic> {
        let driver = Arc::clone(self);
        let mut samples = VecDeque::new();
        let mut paced_ms = 0;
        let servers = self.cluster.specs.servers();
        let voters = self.plan.topology().voters();
        let examine = move |is_last: bool| {
            let observer = &driver.cluster.observer;
            let counts = observer.counts();
            let mut progress = vec![(None, counts.last_write_request)];
            let mut running = driver.cluster.specs.ids();
            running.retain(|&node| driver.cluster.nodes.pid(node).is_some());
            // Without a fault, each node that has a client must answer too. Nodes that are down are ignored:
            // no timer can revive them.
            if driver.recorder.in_force().is_empty() {
                let asked = servers
                    .iter()
                    .take(driver.plan.concurrency as usize)
                    .filter(|node| running.contains(node));
                progress.extend(asked.map(|&node| (Some(node), counts.get("answers", Some(node)))));
            }
            let has_majority = observer.has_majority()
                && 2 * voters.iter().filter(|node| running.contains(node)).count() > voters.len();
            if is_last || !has_majority || driver.cluster.states.are_being_compared() {
                samples.clear();
            }
            // There is one sample per election timeout. An outage is any counter that has not changed over
            // the whole window.
            let earlier: Vec<_> =
                if samples.len() < OUTAGE_TIMEOUTS { None } else { samples.pop_front() }.unwrap_or_default();
            let is_outage = earlier.iter().any(|then| progress.contains(then));
            paced_ms = if is_outage { paced_ms + driver.plan.settings.election_ms } else { 0 };
            // After the recovery limit, stop waiting: a timer that is longer would also be too late in a run
            // in real time.
            stepper::limit_to_real_time(is_outage && paced_ms <= driver.plan.recovery_limit_ms);
            samples.push_back(progress);
        };
        Periodic::start("monitor", Duration::from_millis(self.plan.settings.election_ms), Box::new(examine))
    }
}
