//! The requests that the run sends to the stepper.
//!
//! The [parent module](super) defines the terms. *Stepped time* is a virtual time that passes, in *ticks* of
//! 1 ms, only while all threads of the run are blocked. The *stepper* is the process that traces the run with
//! ptrace and advances that time.
//!
//! The stepper is another process, but it already sees the system calls of the run. So a request is a call of
//! `getppid`, which ignores its arguments and which every container allows. The first argument is [`MARK`],
//! on which the seccomp filter stops the thread, and the next three contain the encoded request. The stepper
//! answers by letting the thread continue. So it can block the caller for as long as it likes, and outside a
//! stepped run every request has no effect.

use serde::{Deserialize, Serialize};

use crate::time::skew::arguments::Arguments;

/// The first argument of a request: "STEP" in ASCII.
pub(super) const MARK: i32 = 0x5354_4550;

/// A request. The functions in [`super`] that send them describe their effects.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum StepperRequest {
    WaitUntilIdle,
    /// The calling process, and all that it starts, belong to this machine from now on.
    Join {
        machine: usize,
    },
    AwaitEndOfTick,
    CheckTimers,
    Freeze,
    /// The stepper writes a `Vec<HostProcess>` into the [`ThreadMessage`](super::ThreadMessage) at `address`.
    ListProcesses {
        machine: usize,
        address: u64,
    },
    /// Changes the number of FUSE replies that frozen disks withhold.
    AddWithheldReplies(i64),
    /// Lets time pass for this machine only: the processes of one node, which share their clocks.
    Advance {
        machine: usize,
        ticks: i64,
    },
    LimitToRealTime(bool),
    AwaitAlarm,
    /// A command of the fault `pause-thread`. `address` points to a [`ThreadMessage`](super::ThreadMessage)
    /// in the memory of the caller, which the stepper overwrites with its report.
    CommandThread {
        machine: usize,
        address: u64,
    },
    RunLast,
    /// Begins or ends a section in which the stepper continues only the caller, and no time passes.
    RunAlone(bool),
    /// The stepper writes an `Option<Inexact>` into the [`ThreadMessage`](super::ThreadMessage) at `address`.
    EndFixedOrder {
        address: u64,
    },
}

impl StepperRequest {
    /// Returns when the stepper has handled the request. It does not allocate, so it may be called between
    /// fork and exec.
    pub(super) fn send(self) {
        let [mark, first, second, third, _] = self.encode();
        // SAFETY: the kernel ignores the arguments. The stepper writes only to the message at the `address`
        // of a request, which the sender owns during the call.
        unsafe { libc::syscall(libc::SYS_getppid, mark, first, second, third) };
    }

    /// Whether the caller stays stopped until a later event.
    pub(super) fn blocks_caller(self) -> bool {
        matches!(self, Self::WaitUntilIdle | Self::AwaitAlarm | Self::AwaitEndOfTick | Self::Advance { .. })
    }

    fn encode(self) -> Arguments {
        let mut words = [[0_u8; 8]; 3];
        postcard::to_slice(&self, words.as_flattened_mut())
            .expect("a tag and two numbers take at most 21 bytes");
        let [first, second, third] = words.map(u64::from_le_bytes);
        [MARK as u64, first, second, third, 0]
    }

    pub(super) fn decode([_mark, first, second, third, _]: Arguments) -> Option<Self> {
        let words = [first, second, third].map(u64::to_le_bytes);
        postcard::from_bytes(words.as_flattened()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_request_fits_into_the_arguments() {
        let request = StepperRequest::CommandThread { machine: usize::MAX, address: u64::MAX };
        assert_eq!(StepperRequest::decode(request.encode()), Some(request));
    }
}
