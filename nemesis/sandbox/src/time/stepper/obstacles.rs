//! Notices that a system cannot be stepped. The stepper only reports that; the harness ends the run.

use std::time::Duration;

use super::HARNESS;
use super::idle::ThreadTable;
use super::timers::SteppedTimers;
use crate::time::Notice;
use crate::time::skew::tracer::Tracer;

/// The CPU time that a run may use in addition to [`CPU_PER_SECOND_MAX`], mostly for the start of its nodes.
const BOOT_CPU_MAX: Duration = Duration::from_secs(90);
/// The CPU seconds that a run may use per stepped second. A slower run would seem to hang, so it is reported
/// as not steppable.
const CPU_PER_SECOND_MAX: u32 = 10;
/// The stepped time between two searches for timers that run in real time.
const CHECK_PERIOD: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct ObstacleWatch {
    /// The stepped time of the last search for timers that run in real time.
    checked_at: Duration,
}

impl ObstacleWatch {
    /// Reports a run that is too slow to be stepped, and from time to time [checks the timers](check_timers).
    pub(super) fn check(&mut self, timers: &SteppedTimers, table: &mut ThreadTable, tracers: &[Tracer]) {
        let stepped = timers.time_of_all_clocks();
        if table.used > BOOT_CPU_MAX + stepped * CPU_PER_SECOND_MAX {
            // Reset the sum, so that the report is not repeated in every round.
            let used = std::mem::take(&mut table.used);
            report(
                tracers,
                format!(
                    "the nodes are hardly ever idle: {:.0} s of their time took {:.0} s of CPU time",
                    stepped.as_secs_f64(),
                    used.as_secs_f64()
                ),
            );
        }
        if stepped >= self.checked_at + CHECK_PERIOD {
            self.checked_at = stepped;
            check_timers(table, tracers);
        }
    }
}

/// Reports a node with a timer that runs in real time. Stepped time can pass much faster than such a timer,
/// so a correct node could look stuck, and a bug that needs the timer would not show.
pub(super) fn check_timers(table: &ThreadTable, tracers: &[Tracer]) {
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
