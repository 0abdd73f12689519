//! Notices that a system cannot be stepped. The stepper only reports that; the harness ends the run.

use std::time::Duration;

use super::HARNESS;
use super::idle::ThreadTable;
use super::timers::SteppedTimers;
use crate::time::Notice;
use crate::time::skew::tracer::Tracer;

/// A run is hopeless if it needs more than this many CPU seconds per second of its time, and does so in each
/// of [`PERIODS_MAX`] periods in a row. In real time, such nodes would keep as many CPUs busy. A boot or any
/// other long computation makes only a few periods expensive, however much it costs.
const CPU_PER_SECOND_MAX: u32 = 10;
const PERIOD: Duration = Duration::from_millis(10);
const PERIODS_MAX: u32 = 100;
/// The stepped time between two searches for timers that run in real time.
const CHECK_PERIOD: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct ObstacleWatch {
    /// The stepped time of the last search for timers that run in real time.
    checked_at: Duration,
    /// The stepped time at which the current period began.
    period_began: Duration,
    /// The expensive periods in a row before it.
    expensive_periods: u32,
}

impl ObstacleWatch {
    /// Reports a run whose nodes are hardly ever idle, and from time to time [checks the
    /// timers](check_timers).
    pub(super) fn check(&mut self, timers: &SteppedTimers, table: &mut ThreadTable, tracers: &mut [Tracer]) {
        let stepped = timers.time_of_all_clocks();
        if stepped >= self.period_began + PERIOD {
            let length = stepped - std::mem::replace(&mut self.period_began, stepped);
            let is_expensive = std::mem::take(&mut table.used) > length * CPU_PER_SECOND_MAX;
            self.expensive_periods = if is_expensive { self.expensive_periods + 1 } else { 0 };
            if self.expensive_periods == PERIODS_MAX {
                let reason = format!(
                    "the nodes are hardly ever idle: they would keep more than {CPU_PER_SECOND_MAX} CPUs busy"
                );
                report(tracers, reason);
            }
        }
        if stepped >= self.checked_at + CHECK_PERIOD {
            self.checked_at = stepped;
            check_timers(table, tracers);
        }
    }
}

/// Reports a node with a timer that runs in real time. Stepped time can pass much faster than such a timer,
/// so a correct node could look stuck, and a bug that needs the timer would not show.
pub(super) fn check_timers(table: &ThreadTable, tracers: &mut [Tracer]) {
    for tracer in tracers.iter_mut().skip(HARNESS + 1).filter(|tracer| !tracer.sockets.is_unused()) {
        tracer.give_up_on_strays();
    }
    for (machine, tracer) in tracers.iter().enumerate().skip(HARNESS + 1) {
        let processes = table.processes.iter().filter(|(_, process)| process.machine == machine);
        let pids: Vec<_> = processes.map(|(&pid, _)| pid).collect();
        // A timer that clock faults cannot reach is not stepped either.
        if let Some(reason) = tracer.page.unhooked.by_faults(&pids).pop_first() {
            report(tracers, reason);
        }
    }
}

/// Reports to the harness why it should end the run. The reason concerns the whole run, so any node's
/// notices can carry it.
pub(super) fn report(tracers: &[Tracer], reason: String) {
    tracing::debug!(%reason, "the run cannot be stepped");
    tracers[HARNESS + 1].page.notify(&Notice::NotSteppable(reason));
}
