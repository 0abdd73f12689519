//! Notices that a system cannot be stepped. The stepper only reports that; the harness ends the run.

use std::time::Duration;

use super::HARNESS;
use super::idle::ThreadTable;
use super::timers::SteppedTimers;
use crate::time::Notice;
use crate::time::skew::arguments::SECOND_NS;
use crate::time::skew::tracer::Tracer;

/// The CPU time that a run may use in addition to [`CPU_PER_SECOND_MAX`], mostly for the start of its nodes.
const BOOT_CPU_MAX: Duration = Duration::from_secs(90);
/// The CPU seconds that a run may use per stepped second. A slower run would seem to hang, so it is reported
/// as not steppable.
const CPU_PER_SECOND_MAX: u32 = 10;
/// The stepped time between two searches for timers that run in real time.
const CHECK_PERIOD_NS: i64 = 2 * SECOND_NS;

#[derive(Default)]
pub(super) struct ObstacleWatch {
    /// The stepped time of the last search for timers that run in real time.
    checked_ns: i64,
}

impl ObstacleWatch {
    /// Reports a run that is too slow to be stepped, and a node with a timer that runs in real time. Stepped
    /// time can pass much faster than such a timer, so a correct node could look stuck.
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
        if timers.elapsed_ns() < self.checked_ns + CHECK_PERIOD_NS {
            return;
        }
        self.checked_ns = timers.elapsed_ns();
        for (machine, tracer) in tracers.iter().enumerate().skip(HARNESS + 1) {
            let processes = table.processes.iter().filter(|(_, process)| process.machine == machine);
            // A timer that clock faults cannot reach is not stepped either.
            if let Some(reason) =
                tracer.page.unhooked.by_faults(&Vec::from_iter(processes.map(|(&pid, _)| pid))).pop_first()
            {
                report(tracers, reason);
            }
        }
    }
}

/// Reports to the harness why it should end the run. The reason concerns the whole run, so any node's
/// notices can carry it.
pub(super) fn report(tracers: &[Tracer], reason: String) {
    tracing::debug!(%reason, "the run cannot be stepped");
    tracers[HARNESS + 1].page.notify(&Notice::NotSteppable(reason));
}
