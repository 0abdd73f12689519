//! Records the programs and timers of a node that do not follow its clocks.
//!
//! Such a timer expires at the wrong time, which can make a correct node look faulty, or leave a clock fault
//! without effect. The [probe](crate::time::probe) cannot show this, because it is another program. So the
//! tracers record what they fail to adjust, and the harness asks for that before it trusts the clocks of a
//! node.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use nix::unistd::Pid;

use super::tracee::Tracee;
use crate::os::proc;

/// The offset at which a process maps the requests of an io_uring, as `/proc/PID/maps` shows it.
const RING_REQUESTS_OFFSET: u64 = 0x1000_0000;
const RING_REQUEST_BYTES: usize = 64;
/// `IORING_OP_TIMEOUT` and `IORING_OP_LINK_TIMEOUT`. The operation is the first byte of a request.
const RING_TIMEOUTS: [u8; 2] = [11, 15];

/// What the tracers of a node have noticed.
#[derive(Debug, Default)]
pub(crate) struct UnhookedClocks {
    /// Descriptions of the programs and timers that have run in real time, including those of processes that
    /// have ended.
    real_time: Mutex<BTreeSet<String>>,
    /// The processes that have set a [fixed timer](super::fixed_timers), each with the name of the call.
    fixed_timers: Mutex<BTreeSet<(Pid, &'static str)>>,
}

impl UnhookedClocks {
    /// Records a failure of the tracer, unless the cause is that the thread was killed meanwhile.
    pub(crate) fn add(&self, thread: Tracee, process: Pid, what: &str) {
        if thread.registers().is_ok() {
            self.real_time
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(format!("{} {what}", name(process)));
        }
    }

    pub(crate) fn add_fixed_timer(&self, process: Pid, call: &'static str) {
        self.fixed_timers.lock().unwrap_or_else(PoisonError::into_inner).insert((process, call));
    }

    /// Describes what does not follow a clock fault or stepped time. `processes` are those of the node.
    pub(crate) fn by_faults(&self, processes: &[Pid]) -> BTreeSet<String> {
        let mut found = self.real_time.lock().unwrap_or_else(PoisonError::into_inner);
        for &process in processes {
            if has_ring_timeouts(process) {
                found.insert(format!("{} submits timeouts to io_uring", name(process)));
            }
        }
        // A fixed timer matters only while its process runs.
        let mut found = found.clone();
        for (process, call) in self.fixed_timers.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            if processes.contains(process) {
                found.insert(format!("{} uses {call}", name(*process)));
            }
        }
        found
    }
}

/// The name of a process for messages, in backticks.
pub(crate) fn name(process: Pid) -> String {
    format!("`{}`", proc::text(process, "comm").ok().flatten().unwrap_or_default().trim())
}

/// Whether a process has recently submitted a timeout to an io_uring. Requests reach the kernel through
/// shared memory, so no filter sees them, but the latest ones remain there. If that memory cannot be read, we
/// assume that it contains a timeout.
fn has_ring_timeouts(process: Pid) -> bool {
    let rings = proc::mappings(process, "[io_uring]").unwrap_or_default();
    for ring in rings.iter().filter(|ring| ring.offset == RING_REQUESTS_OFFSET) {
        let (start, end) = ring.address;
        let mut requests = vec![0; (end - start) as usize];
        if let Err(error) = Tracee(process).read(start, &mut requests) {
            return error.raw_os_error() != Some(libc::ESRCH);
        }
        if requests.iter().step_by(RING_REQUEST_BYTES).any(|operation| RING_TIMEOUTS.contains(operation)) {
            return true;
        }
    }
    false
}
