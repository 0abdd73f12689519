//! Functions with which faults wait for conditions and measurements. Other steps of the schedule can run during such a
//! wait.

use std::cell::RefCell;
use std::thread;
use std::time::Duration;

use super::FaultError;
use crate::cluster::{ActiveFault, Answer, Cluster, ClusterError, Links};
use crate::net::{Burst, BurstResult, Link, LinkCounters, Rule};

/// Calls `look` at intervals of `poll` until it returns a value. When `limit` has passed or the fault must end, calls
/// `look` one last time.
///
/// # Errors
///
/// `look` returned this error.
pub(super) fn wait_for<T>(
    cluster: &mut dyn Cluster,
    active: &ActiveFault,
    limit: Duration,
    poll: Duration,
    mut look: impl FnMut(&mut dyn Cluster) -> Result<Option<T>, FaultError>,
) -> Result<Option<T>, FaultError> {
    let deadline = cluster.now() + limit;
    let mut is_last = false;
    loop {
        if let Some(seen) = look(cluster)? {
            return Ok(Some(seen));
        }
        if is_last {
            return Ok(None);
        }
        is_last = !cluster.wait(poll, active) || cluster.now() >= deadline;
    }
}

/// Waits for the answer to a request that has its own time limit. The error explains why there is no positive answer.
pub(super) fn answered<T: Send + 'static>(
    cluster: &mut dyn Cluster,
    active: &ActiveFault,
    mut answer: Answer<T>,
) -> Result<T, String> {
    const POLL: Duration = Duration::from_millis(5);
    loop {
        if let Some(result) = answer.take() {
            return result.map_err(|error| error.to_string());
        }
        if !cluster.wait(POLL, active) {
            return Err("no answer before the end of the step".to_owned());
        }
    }
}

/// Runs a blocking function on its own thread and waits for its result; `None` if the fault must end before that.
pub(super) fn on_own_thread<T: Send + 'static>(
    cluster: &mut dyn Cluster,
    active: &ActiveFault,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    const POLL: Duration = Duration::from_millis(1);
    let worker = thread::spawn(work);
    while !worker.is_finished() {
        if !cluster.wait(POLL, active) {
            return None;
        }
    }
    Some(worker.join().expect("a probe does not panic"))
}

/// Access to the links for measurements. A long measurement does not block the other steps of the schedule. A short
/// measurement blocks the other steps, because a fault that begins during a measurement may falsify the result.
pub(super) struct Measured<'a> {
    cluster: RefCell<&'a mut dyn Cluster>,
    active: &'a ActiveFault,
}

/// The minimum duration of a long measurement.
const LONG: Duration = Duration::from_millis(500);

impl<'a> Measured<'a> {
    /// Gives a fault access to the links of the cluster. `active` contains the changes that this fault has made so far.
    pub(super) fn new(cluster: &'a mut dyn Cluster, active: &'a ActiveFault) -> Result<Self, FaultError> {
        cluster.links().ok_or(FaultError::NoSwitch)?;
        Ok(Self { cluster: RefCell::new(cluster), active })
    }

    fn with<T>(&self, work: impl FnOnce(&mut dyn Links) -> T) -> T {
        work(self.cluster.borrow_mut().links().expect("`new` has checked that there is a switch"))
    }
}

impl Links for Measured<'_> {
    fn set(&mut self, link: Link, rule: Rule) {
        self.with(|links| links.set(link, rule));
    }

    fn rule(&self, link: Link) -> Rule {
        self.with(|links| links.rule(link))
    }

    fn counters(&self, link: Link) -> LinkCounters {
        self.with(|links| links.counters(link))
    }

    fn probe(&self, link: Link, wait: Duration) -> Result<bool, ClusterError> {
        self.with(|links| links.probe(link, wait))
    }

    fn burst(&self, links: &[Link], burst: &Burst) -> Result<Vec<BurstResult>, ClusterError> {
        const POLL: Duration = Duration::from_millis(5);
        if burst.gap * burst.count + burst.delay + burst.quiet < LONG {
            return self.with(|own| own.burst(links, burst));
        }
        let mut answer = self.with(|own| own.begin_burst(links, burst));
        loop {
            if let Some(seen) = answer.take() {
                return seen;
            }
            if !self.cluster.borrow_mut().wait(POLL, self.active) {
                return answer.wait();
            }
        }
    }
}
