//! Decides whether the machine has room for another run: a free slot of `--jobs`, or else as much CPU and
//! memory as the calibration says that the run needs.

use std::time::Duration;

use parking_lot::{Condvar, MutexGuard};

use super::{RunJob, RunnerState, SeriesRunner};
use crate::os::pool::{cores, measure_idle_cores};
use crate::plan::Plan;

/// A run often uses less than it has reserved: one in real time reserves its peak, and a stepped one sleeps
/// through a long outage. So a search also starts a run if this many CPUs have been idle for this time.
const IDLE_CORES_MIN: f64 = 0.6;
const IDLE_PERIOD: Duration = Duration::from_secs(1);

impl SeriesRunner<'_> {
    /// Returns the job slots or CPUs that a run will occupy; `None` if it must wait. On an idle machine, any
    /// run may start.
    pub(super) fn room_for(&self, state: &RunnerState, job: &RunJob, plan: Option<&Plan>) -> Option<f64> {
        let (needed, capacity) = match self.worker.options.jobs {
            Some(jobs) => (1.0, f64::from(jobs)),
            None => (plan.map_or(1.0, |plan| self.cases[job.case].processors(plan)), cores() as f64),
        };
        let occupied: f64 = state.running.iter().map(|(_, room)| room).sum();
        let runs = state.running.iter().filter(|(_, room)| *room > 0.0).count();
        let fills_idle_core = state.has_idle_core && !self.cases[job.case].conduct.is_measured;
        let has_memory = self.worker.options.jobs.is_some()
            || plan.is_none_or(|plan| runs < self.cases[job.case].runs_max(plan));
        let has_cpu = fills_idle_core || occupied + needed <= capacity;
        (state.running.is_empty() || (has_memory && has_cpu)).then_some(needed)
    }

    /// Waits until a run ends, or until idle cores allow another one.
    pub(super) fn wait_for_room(&self, state: &mut MutexGuard<'_, RunnerState>, has_ended: &Condvar) {
        state.has_idle_core = false;
        let running = state.running.len();
        while state.running.len() == running && !state.has_idle_core {
            let idle_cores = measure_idle_cores();
            let has_waited = has_ended.wait_for(state, IDLE_PERIOD).timed_out();
            state.has_idle_core =
                has_waited && self.may_fill_idle_cores(state) && idle_cores() >= IDLE_CORES_MIN;
        }
    }

    /// Whether runs may start beyond their reservations. Only a search does that, and never beside a run
    /// whose counters are measured.
    fn may_fill_idle_cores(&self, state: &RunnerState) -> bool {
        self.worker.options.jobs.is_none()
            && state.queues.iter().any(Option::is_some)
            && state.running.iter().all(|(job, _)| !self.cases[job.case].conduct.is_measured)
    }
}
