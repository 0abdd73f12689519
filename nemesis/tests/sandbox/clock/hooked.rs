//! Tests of processes with hooked clocks: clock readings, waits, signals and exits. The tests change the
//! clocks directly, without a fault.

use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use nix::sys::signal::Signal;
use sandbox::os::proc;
use sandbox::time::probe::ProbeProcess;
use sandbox::time::{Clock, ClockChange, ClockLevel, NodeClock, test};
use test_runner::tests;

use super::waiter::{self, FAST, LENGTH, WAYS, Waiter};
use crate::common::eventually;

tests!(
    Clocks, OnHost:
    this_machine_can_skew_reads_and_waits,
    a_step_is_visible_until_the_heal,
    each_clock_is_skewed_independently,
    monotonic_time_never_goes_back,
    waits_last_as_long_as_on_the_skewed_clock,
    current_waits_are_adjusted_after_a_change,
    ignored_signals_neither_restart_nor_end_a_wait,
    a_handler_or_a_pause_ends_a_wait_as_without_a_tracer,
    a_wait_on_a_stopped_clock_ends_after_a_change_of_its_rate,
    monotonic_cannot_be_skewed_if_waits_are_not_traced,
    a_program_that_is_executed_by_another_is_hooked,
    a_program_without_inherited_descriptors_is_hooked,
    an_exec_removes_a_hook_without_traced_waits,
    a_traced_process_can_be_stopped_and_continued,
    no_thread_starves_while_others_keep_the_tracer_busy,
    exit_statuses_are_reported,
    a_new_process_starts_with_the_current_clock,
    many_processes_start_and_end,
);

const HOUR_NS: i64 = 3_600_000_000_000;

fn require_adjustable_timers() {
    // SAFETY: the call takes only integers, and fails because the descriptor is invalid.
    let result = unsafe { libc::syscall(libc::SYS_pidfd_getfd, -1, 0, 0) };
    if nix::errno::Errno::result(result) != Err(nix::errno::Errno::EBADF) {
        test_runner::ignore("this machine forbids pidfd_getfd, so a timerfd follows no clock fault");
    }
}

fn clock(level: ClockLevel) -> NodeClock {
    NodeClock::new(level).expect("a memfd can be made")
}

#[track_caller]
fn assert_offset(probe: &mut ProbeProcess, clock: Clock, offset_ns: i64) {
    let (least, most) = probe.read(clock).expect("it is running").offset_ns();
    assert!(
        (least..=most).contains(&offset_ns),
        "{clock}: offset {least} to {most} ns, expected {offset_ns} ns"
    );
}

fn this_machine_can_skew_reads_and_waits() {
    for level in [ClockLevel::Reads, ClockLevel::Waits] {
        test(level).expect("the runner has tested it");
    }
}

fn a_step_is_visible_until_the_heal() {
    for level in [ClockLevel::Reads, ClockLevel::Waits] {
        let clock = clock(level);
        let mut probe = ProbeProcess::start(&clock).expect("the program can be hooked");
        assert_offset(&mut probe, Clock::Realtime, 0);
        for offset_ns in [HOUR_NS, -24 * HOUR_NS] {
            clock.skew(Clock::Realtime, ClockChange::Step { offset_ns }).expect("the clock can be skewed");
        }
        assert_offset(&mut probe, Clock::Realtime, -23 * HOUR_NS);
        clock.restore(Clock::Realtime).expect("healed");
        assert_offset(&mut probe, Clock::Realtime, 0);
    }
}

fn each_clock_is_skewed_independently() {
    let clock = clock(ClockLevel::Waits);
    let mut probe = ProbeProcess::start(&clock).expect("the program can be hooked");
    clock.skew(Clock::Monotonic, ClockChange::Step { offset_ns: HOUR_NS }).expect("the clock can be skewed");
    assert_offset(&mut probe, Clock::Realtime, 0);
    assert_offset(&mut probe, Clock::Monotonic, HOUR_NS);
}

fn monotonic_time_never_goes_back() {
    let clock = clock(ClockLevel::Waits);
    let mut probe = ProbeProcess::start(&clock).expect("the program can be hooked");
    let mut last_ns = 0;
    for turn in 0..200 {
        match turn % 4 {
            0 => clock
                .skew(Clock::Monotonic, ClockChange::Rate { percent: 1_500 })
                .expect("the clock can be skewed"),
            1 => clock
                .skew(Clock::Monotonic, ClockChange::Rate { percent: 10 })
                .expect("the clock can be skewed"),
            2 => clock
                .skew(Clock::Monotonic, ClockChange::Rate { percent: 0 })
                .expect("the clock can be skewed"),
            _ => clock.restore(Clock::Monotonic).expect("healed"),
        }
        let now_ns = probe.read(Clock::Monotonic).expect("it is running").fake_ns;
        assert!(now_ns >= last_ns, "{now_ns} after {last_ns}");
        last_ns = now_ns;
    }
}

fn waits_last_as_long_as_on_the_skewed_clock() {
    require_adjustable_timers();
    let clock = clock(ClockLevel::Waits);
    clock.skew(Clock::Monotonic, FAST).expect("the clock can be skewed");
    for way in WAYS {
        let fake = Waiter::start(&clock, way).end();
        assert!(fake >= LENGTH, "{way}: ended early on its own clock: {fake:?}");
    }
    clock.skew(Clock::Monotonic, ClockChange::Rate { percent: 10 }).expect("the clock can be skewed");
    let mut probe = ProbeProcess::start(&clock).expect("the program can be hooked");
    let took = probe.wait(Duration::from_millis(40)).expect("it is running");
    assert!(took >= Duration::from_millis(400), "too short for a tenth of the rate: {took:?}");
    clock.restore(Clock::Monotonic).expect("healed");
    let took = probe.wait(Duration::from_millis(200)).expect("it is running");
    assert!(took >= Duration::from_millis(200), "too short after the heal: {took:?}");
}

fn current_waits_are_adjusted_after_a_change() {
    require_adjustable_timers();
    for way in WAYS {
        let clock = clock(ClockLevel::Waits);
        let mut waiter = Waiter::waiting(&clock, way);
        clock.skew(Clock::Monotonic, FAST).expect("the clock can be skewed");
        let fake = waiter.end();
        assert!(fake >= LENGTH, "{way}: ended early on its own clock: {fake:?}");
    }
}

fn ignored_signals_neither_restart_nor_end_a_wait() {
    require_adjustable_timers();
    for way in WAYS {
        let clock = clock(ClockLevel::Waits);
        // The wait takes 180 ms, so it would never end if each signal restarted it.
        clock
            .skew(Clock::Monotonic, ClockChange::Rate { percent: 2_000_000 })
            .expect("the clock can be skewed");
        let mut waiter = Waiter::start(&clock, way);
        eventually(way, || waiter.child.signal(Signal::SIGCHLD).is_err());
        assert!(waiter.end() >= LENGTH, "{way}: ended early");
    }
}

/// signal(7) lists the calls that fail with EINTR after a pause.
fn a_handler_or_a_pause_ends_a_wait_as_without_a_tracer() {
    for is_skewed in [false, true] {
        let clock = clock(ClockLevel::Waits);
        if is_skewed {
            clock.skew(Clock::Monotonic, ClockChange::Rate { percent: 50 }).expect("the clock can be skewed");
        }
        for way in ["nanosleep", "epoll", "sigtimedwait"] {
            let mut waiter = Waiter::waiting(&clock, way);
            waiter.child.signal(Signal::SIGUSR1).expect("it is our child");
            assert!(waiter.end() < LENGTH, "{way}");
        }
        let mut waiter = Waiter::waiting(&clock, "epoll");
        let pid = waiter.child.pid();
        waiter.child.signal(Signal::SIGSTOP).expect("it is our child");
        // SIGCONT would discard a SIGSTOP that is still pending.
        eventually("it takes the signal", || {
            let status = proc::text(pid, "status").expect("readable").expect("it is running");
            status.contains("ShdPnd:\t0000000000000000")
        });
        waiter.child.signal(Signal::SIGCONT).expect("it is our child");
        assert!(waiter.end() < LENGTH);
    }
}

fn a_wait_on_a_stopped_clock_ends_after_a_change_of_its_rate() {
    require_adjustable_timers();
    for way in WAYS {
        let clock = clock(ClockLevel::Waits);
        clock.skew(Clock::Monotonic, ClockChange::Rate { percent: 0 }).expect("the clock can be skewed");
        let mut waiter = Waiter::waiting(&clock, way);
        clock.skew(Clock::Monotonic, FAST).expect("the clock can be skewed");
        waiter.end();
    }
}

fn monotonic_cannot_be_skewed_if_waits_are_not_traced() {
    let refused = clock(ClockLevel::Reads).skew(Clock::Monotonic, ClockChange::Rate { percent: 200 });
    let text = refused.expect_err("its waits would not match its clock").to_string();
    assert_eq!(
        text,
        "cannot skew the monotonic clock: the node was started with support for clock reads only"
    );
}

/// The command of a shell that replaces itself with the waiter by exec.
fn through_a_shell(way: &str) -> Command {
    let mut command = Command::new("sh");
    let waiter = waiter::command(way);
    command.args(["-c", "exec \"$@\"", "sh"]).arg(waiter.get_program()).args(waiter.get_args());
    command
}

fn a_program_that_is_executed_by_another_is_hooked() {
    let clock = clock(ClockLevel::Waits);
    let mut waiter = Waiter::new(&clock, through_a_shell("park"));
    assert!(clock.is_mapped_by(waiter.child.pid()).expect("readable"));
    clock.skew(Clock::Monotonic, FAST).expect("the clock can be skewed");
    assert!(waiter.end() >= LENGTH);
}

fn a_program_without_inherited_descriptors_is_hooked() {
    let clock = clock(ClockLevel::Waits);
    let waiter = waiter::command("read");
    let script =
        r#"for path in /proc/self/fd/*; do fd=${path##*/}; ((fd > 2)) && exec {fd}>&-; done; exec "$@""#;
    let mut command = Command::new("bash");
    command.args(["-c", script, "bash"]).arg(waiter.get_program()).args(waiter.get_args());
    let waiter = Waiter::new(&clock, command);
    assert!(clock.is_mapped_by(waiter.child.pid()).expect("readable"));
}

fn an_exec_removes_a_hook_without_traced_waits() {
    let clock = clock(ClockLevel::Reads);
    let direct = Waiter::start(&clock, "read");
    assert!(clock.is_mapped_by(direct.child.pid()).expect("readable"));
    let executed = Waiter::new(&clock, through_a_shell("read"));
    assert!(!clock.is_mapped_by(executed.child.pid()).expect("readable"), "the missing mapping is visible");
}

fn a_traced_process_can_be_stopped_and_continued() {
    let clock = clock(ClockLevel::Waits);
    let waiter = Waiter::start(&clock, "spin");
    let pid = waiter.child.pid();
    let state = || proc::stat(pid).expect("readable").expect("it is running");
    for _ in 0..3 {
        waiter.child.signal(Signal::SIGSTOP).expect("it is our child");
        eventually("it stops", || state().state == 't');
        let before = state().cpu_ticks;
        thread::sleep(Duration::from_millis(50));
        // A change of the clock must not resume the stopped process.
        clock.skew(Clock::Monotonic, ClockChange::Rate { percent: 50 }).expect("the clock can be skewed");
        thread::sleep(Duration::from_millis(50));
        assert_eq!((state().state, state().cpu_ticks), ('t', before), "it stays stopped");
        waiter.child.signal(Signal::SIGCONT).expect("it is our child");
        eventually("it continues", || state().cpu_ticks > before);
    }
    waiter.child.signal(Signal::SIGSTOP).expect("it is our child");
    // Dropping the waiter kills the stopped process with SIGKILL.
}

fn no_thread_starves_while_others_keep_the_tracer_busy() {
    let mut waiter = Waiter::start(&clock(ClockLevel::Waits), "crowd");
    eventually("each thread has its turns", || waiter.child.try_wait().expect("it is our child").is_some());
}

fn exit_statuses_are_reported() {
    let clock = clock(ClockLevel::Waits);
    let shell = |script: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdout(Stdio::null());
        clock.spawn(command).expect("the program can be hooked")
    };
    assert_eq!(shell("exit 7").wait().expect("it is our child").code(), Some(7));
    assert_eq!(
        shell("kill -ABRT $$").wait().expect("it is our child").signal(),
        Some(Signal::SIGABRT as i32)
    );
    let mut child = shell("sleep 60");
    assert_eq!(child.try_wait().expect("it is our child"), None);
    child.kill().expect("it is our child");
    assert_eq!(child.wait().expect("it is our child").signal(), Some(Signal::SIGKILL as i32));
    child.kill().expect("killing twice is no error");
    assert!(proc::stat(child.pid()).expect("readable").is_none(), "it is reaped");
    let empty = tempfile::tempdir().expect("a temporary directory");
    let missing =
        clock.spawn(Command::new(empty.path().join("program"))).expect_err("there is no such program");
    assert_eq!(missing.kind(), std::io::ErrorKind::NotFound);
}

fn a_new_process_starts_with_the_current_clock() {
    let clock = clock(ClockLevel::Waits);
    let offset = |probe: &mut ProbeProcess| probe.read(Clock::Monotonic).expect("it is running").offset_ns();
    clock.skew(Clock::Monotonic, ClockChange::Step { offset_ns: HOUR_NS }).expect("the clock can be skewed");
    drop(Waiter::start(&clock, "read"));
    assert!(
        offset(&mut ProbeProcess::start(&clock).expect("the program can be hooked")).1 >= HOUR_NS,
        "a restart heals nothing"
    );
    clock.restore(Clock::Monotonic).expect("healed");
    assert!(
        offset(&mut ProbeProcess::start(&clock).expect("the program can be hooked")).1 >= HOUR_NS,
        "it never goes back"
    );
    drop(Waiter::start(&clock, "read"));
    assert_offset(&mut ProbeProcess::start(&clock).expect("the program can be hooked"), Clock::Monotonic, 0);
}

fn many_processes_start_and_end() {
    let clock = clock(ClockLevel::Waits);
    for _ in 0..40 {
        let mut waiter = Waiter::start(&clock, "sleep");
        waiter.child.kill().expect("it is our child");
        let status = waiter.child.wait().expect("it is our child");
        assert_eq!(status.signal(), Some(Signal::SIGKILL as i32));
    }
}
