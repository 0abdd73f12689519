//! What the tracer and the stepper assume about Linux and about the Go runtime, beyond their documented
//! interfaces.
//!
//! A new release of either can break these assumptions without any error: a stepped run would only become
//! slow, or hang. So each one is stated here, with the consequence of its failure and with its test. Check
//! them first on a new kernel.
//!
//! Two binary formats are parsed and tested in their own files: the vDSO (`vdso.rs`) and Go's function table
//! (`stepper/symbols.rs`).

/// What can wake a thread that is blocked in the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WokenBy {
    /// Only its timeout, a signal, or another thread of the same node. We assume that nodes share no futexes.
    OwnMachine,
    /// Any process of the run, for instance by a write to a socket.
    AnyProcess,
    /// The reply of a FUSE server. We assume that this server is a faulty disk of the harness, which may
    /// delay the reply.
    FaultyDisk,
}

/// Parts of the names of the kernel functions in which threads block, as `/proc/PID/wchan` shows them. The
/// full names change between releases, for instance from `pipe_read` to `anon_pipe_read`.
///
/// For a name that is missing here, the stepper also reads the thread's state, which is slower. It then takes
/// an uninterruptible sleep for I/O on a real disk, and holds the time for up to a minute.
///
/// Tests: `blocked_threads_show_the_expected_kernel_functions` below, and for FUSE
/// `a_slow_sync_shows_the_names_that_the_stepper_assumes` in `nemesis/tests/sandbox/disk/mounted.rs`.
const WAIT_FUNCTIONS: [(&str, WokenBy); 11] = [
    ("futex", WokenBy::OwnMachine),
    ("nanosleep", WokenBy::OwnMachine),
    ("signalfd", WokenBy::OwnMachine),
    ("poll", WokenBy::AnyProcess),
    ("ptrace_stop", WokenBy::AnyProcess),
    // A FUSE server waits for a request.
    ("fuse_dev", WokenBy::AnyProcess),
    ("pipe_read", WokenBy::AnyProcess),
    ("pipe_write", WokenBy::AnyProcess),
    // A thread waits for a datagram.
    ("more_packets", WokenBy::AnyProcess),
    // The caller of vfork(2) waits for its child. This sleep is uninterruptible, but involves no disk.
    ("kernel_clone", WokenBy::AnyProcess),
    ("request_wait_answer", WokenBy::FaultyDisk),
];

/// Classifies the content of `/proc/PID/wchan`. Returns `None` for an unknown function, and for a thread that
/// is not blocked.
pub(crate) fn woken_by(wchan: &str) -> Option<WokenBy> {
    WAIT_FUNCTIONS.iter().find(|(name, _)| wchan.contains(name)).map(|&(_, cause)| cause)
}

/// The prefixes of the names of the threads that serve a faulty disk. The crate `fuser` chooses the first,
/// and `disk/` the second. With a wrong name, stepped time could pass while such a thread waits for the
/// host's disk.
///
/// Test: `a_slow_sync_shows_the_names_that_the_stepper_assumes` in `nemesis/tests/sandbox/disk/mounted.rs`.
pub(crate) const DISK_THREADS: [&str; 2] = ["fuser-", "disk-delay"];

// The next three values are results of interrupted system calls, from the kernel's internal
// `include/linux/errno.h`. A tracer sees them in a register, but the kernel replaces them before the program
// continues. With a wrong value, a wait would keep its old deadline, or fail with an unknown error.
//
// Tests: `current_waits_are_adjusted_after_a_change` and `ignored_signals_neither_restart_nor_end_a_wait` in
// `nemesis/tests/sandbox/clock/hooked.rs`; for stepped time,
// `probes_see_the_same_natively_and_stepped_on_any_date` in the harness.

/// The highest of the results that make the kernel restart a system call. All errors that programs can see
/// lie above it.
pub(crate) const ERESTARTSYS: i64 = -512;
/// The kernel will repeat the call with the arguments in the registers, unless a signal handler runs first.
pub(crate) const ERESTARTNOHAND: i64 = -514;
/// The kernel will continue the call with restart_syscall(2), until the deadline that it has saved.
pub(crate) const ERESTART_RESTARTBLOCK: i64 = -516;

/// The system call and the duration in nanoseconds with which Go's `sysmon` thread sleeps after the runtime
/// has woken it: see `sysmon` in `runtime/proc.go`. The stepper postpones these sleeps while the runtime is
/// idle. If Go changes them, stepped runs of Go programs only become slower.
///
/// Test: `an_idle_go_program_makes_the_expected_calls` in `nemesis/tests/sandbox/clock/programs.rs`.
pub(crate) const GO_SYSMON_SLEEP: (i64, i64) = (libc::SYS_nanosleep, 20_000);

/// The system call in which Go's scheduler waits for the network and for its next timer when it has no
/// goroutine to run. It has the same purpose and the same test as [`GO_SYSMON_SLEEP`].
pub(crate) const GO_IDLE_CALL: i64 = libc::SYS_epoll_pwait;

#[cfg(test)]
mod tests {
    use std::io::{self, Read, Write};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixDatagram;
    use std::sync::mpsc;
    use std::time::{Duration, Instant};
    use std::{fs, thread};

    use nix::poll::{PollTimeout, poll};
    use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent};
    use nix::sys::signal::SigSet;
    use nix::sys::signalfd::SignalFd;

    use super::*;

    /// Long enough even on a busy machine.
    const LIMIT: Duration = Duration::from_secs(30);

    /// Runs `block` in a new thread, and waits until its `wchan` has the expected class. The thread is left
    /// blocked.
    #[track_caller]
    fn assert_woken_by<T: Send + 'static>(expected: WokenBy, block: impl FnOnce() -> T + Send + 'static) {
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            sender.send(nix::unistd::gettid()).expect("the test waits for the id");
            block()
        });
        let path = format!("/proc/self/task/{}/wchan", receiver.recv().expect("the thread sends its id"));
        let began = Instant::now();
        loop {
            let wchan = fs::read_to_string(&path).expect("the thread stays blocked");
            if woken_by(&wchan) == Some(expected) {
                return;
            }
            assert!(began.elapsed() < LIMIT, "the thread is blocked in `{wchan}`");
            thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn blocked_threads_show_the_expected_kernel_functions() {
        let (_sender, receiver) = mpsc::channel::<()>();
        assert_woken_by(WokenBy::OwnMachine, move || receiver.recv());
        assert_woken_by(WokenBy::OwnMachine, || thread::sleep(2 * LIMIT));
        let signals = SignalFd::new(&SigSet::empty()).expect("a signalfd");
        assert_woken_by(WokenBy::OwnMachine, move || signals.read_signal().is_ok());

        assert_woken_by(WokenBy::AnyProcess, || poll(&mut [], PollTimeout::NONE));
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).expect("an epoll instance");
        assert_woken_by(WokenBy::AnyProcess, move || {
            epoll.wait(&mut [EpollEvent::empty()], PollTimeout::NONE)
        });
        let (mut reader, _writer) = io::pipe().expect("a pipe");
        assert_woken_by(WokenBy::AnyProcess, move || reader.read_exact(&mut [0]));
        let (_reader, mut writer) = io::pipe().expect("a pipe");
        assert_woken_by(WokenBy::AnyProcess, move || writer.write_all(&vec![0; 2 << 20]));
        let (socket, _peer) = UnixDatagram::pair().expect("sockets");
        assert_woken_by(WokenBy::AnyProcess, move || socket.recv(&mut [0]));

        // The child of this vfork shares the descriptors of the test, and exits when the test closes the
        // pipe.
        let (reader, _writer) = io::pipe().expect("a pipe");
        assert_woken_by(WokenBy::AnyProcess, move || {
            let mut input = libc::pollfd { fd: reader.as_raw_fd(), events: libc::POLLIN, revents: 0 };
            let flags = (libc::CLONE_VFORK | libc::CLONE_FILES) as u64;
            // SAFETY: without `CLONE_VM`, the child has its own copy of the memory. It makes only these two
            // system calls.
            unsafe {
                if libc::syscall(libc::SYS_clone, flags, 0_u64, 0_u64, 0_u64, 0_u64) == 0 {
                    libc::poll(&raw mut input, 1, 60_000);
                    libc::_exit(0);
                }
            }
        });
    }
}
