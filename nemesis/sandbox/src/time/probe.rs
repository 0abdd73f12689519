//! The clock probe: a small program that runs with the same clocks as a node and reports their readings. The
//! readings of the probe prove whether a clock fault has an effect.
//!
//! The probe is the binary of the harness, started with [`ARGUMENT`]. The probe reads the time like any other
//! program, without direct access to the hook or the control page. The harness compares the readings of the
//! probe with the machine's clock. The probe reads its clock at an unknown time between the request and the
//! response. So the harness knows only a lower and an upper bound of the difference between the two clocks.
//! On a busy machine, these bounds are far apart. The harness draws only conclusions that are valid for every
//! difference within the bounds.
//!
//! ```text
//! ping                 → done
//! realtime, monotonic  → NS      the reading of that clock
//! wait NS              → done    after this time: half in a sleep, half in a futex wait with a deadline
//! ```

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{ChildStdin, ChildStdout, Command, ExitCode, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use super::{Child, Clock, ClockChange, ClockLevel, NodeClock, stepper};
use crate::os::{Defect, MissingCapability, ProbeError};

/// The first command-line argument that makes the binary of the harness run as a probe.
pub const ARGUMENT: &str = "clock-probe";

/// The step of REALTIME in a self-test: one hour. Delays on a slow machine cannot cause such a large
/// difference.
const STEP_NS: i64 = 3_600_000_000_000;
/// The rate of MONOTONIC in a self-test, in percent of the normal rate.
const RATE_PERCENT: i64 = 1_000;
/// The duration of a wait in a self-test, measured on the skewed MONOTONIC clock.
const WAIT: Duration = Duration::from_millis(400);
/// The maximum number of waits in a self-test. On a busy machine a wait may end late, but rarely in every
/// attempt.
const ATTEMPTS: usize = 3;

/// Runs the probe, which responds to requests until the standard input ends. Alternatively, runs the
/// self-test that [`test()`] or [`test_stepping`] requests.
pub fn main() -> ExitCode {
    if let Some(argument) = std::env::args().nth(2) {
        let level = if argument == "reads" { ClockLevel::Reads } else { ClockLevel::Waits };
        let result = if argument == "steps" {
            stepped_self_test().map_err(|error| cannot_step(&error))
        } else {
            self_test(level).map_err(|error| {
                error.downcast().map_or_else(|error| missing(level, &error), ProbeError::Defect)
            })
        };
        let result = postcard::to_vec(&result).expect("a result encodes into memory");
        return ExitCode::from(u8::from(io::stdout().write_all(&result).is_err()));
    }
    match respond(io::stdin().lock(), io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        // The harness has ended or has sent an invalid request. After an invalid request, the harness notices
        // that the output of the probe ends.
        Err(_) => ExitCode::FAILURE,
    }
}

fn respond(requests: impl BufRead, mut responses: impl Write) -> io::Result<()> {
    for request in requests.lines() {
        let request = request?;
        let clock = Clock::ALL.into_iter().find(|clock| clock.to_string() == request);
        match (clock, request.split_once(' ')) {
            (Some(clock), _) => writeln!(responses, "{}", clock.now_ns()?)?,
            (None, Some(("wait", ns))) => {
                let length = Duration::from_nanos(ns.parse().map_err(io::Error::other)?);
                thread::sleep(length / 2);
                let deadline = Instant::now() + length / 2;
                // `park_timeout` may return early, even though no other thread unparks this thread.
                while let Some(left) =
                    deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())
                {
                    thread::park_timeout(left);
                }
                writeln!(responses, "done")?;
            }
            _ if request == "ping" => writeln!(responses, "done")?,
            _ => return Err(io::Error::other(format!("unknown request `{request}`"))),
        }
        responses.flush()?;
    }
    Ok(())
}

/// A running probe.
#[derive(Debug)]
pub struct ProbeProcess {
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
    /// In a stepped run, the machine with whose unskewed clocks the readings are compared.
    machine: usize,
}

/// A clock reading of the probe, with readings of the machine's clock before and after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    /// The reading of the probe.
    pub fake_ns: i64,
    /// The reading of the machine's clock before the request.
    pub(crate) after_ns: i64,
    /// The reading of the machine's clock after the response.
    pub(crate) before_ns: i64,
}

impl ProbeProcess {
    /// Starts a probe with the clocks of a node.
    ///
    /// # Errors
    ///
    /// The probe cannot be started.
    pub fn start(clock: &NodeClock) -> io::Result<Self> {
        let mut child = clock.spawn_with_same_clocks(Self::command())?;
        let (Some(requests), Some(responses)) = (child.stdin.take(), child.stdout.take()) else {
            unreachable!("both are pipes")
        };
        let mut probe =
            Self { child, requests, responses: BufReader::new(responses), machine: clock.machine() };
        // Otherwise the bounds of the first reading would include the start of the program, which can be
        // longer than a step.
        probe.query("ping")?;
        Ok(probe)
    }

    /// The command that starts a probe. `/proc/self/exe` refers to the running binary, even if a build has
    /// replaced the file on disk.
    fn command() -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(ARGUMENT).arg(ARGUMENT);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).process_group(0);
        command
    }

    /// Makes the probe read a clock.
    ///
    /// # Errors
    ///
    /// The probe has ended.
    pub fn read(&mut self, clock: Clock) -> io::Result<ClockReading> {
        let after_ns = self.unskewed_ns(clock)?;
        let response = self.query(&clock.to_string())?;
        let before_ns = self.unskewed_ns(clock)?;
        let fake_ns = response.parse();
        let fake_ns = fake_ns
            .map_err(|_| io::Error::other(format!("unexpected response of the clock probe: `{response}`")))?;
        Ok(ClockReading { fake_ns, after_ns, before_ns })
    }

    fn unskewed_ns(&self, clock: Clock) -> io::Result<i64> {
        stepper::reading_ns(self.machine, clock.id()).map_or_else(|| clock.now_ns(), Ok)
    }

    /// Makes the probe wait for this duration on its clock. Returns the real duration.
    ///
    /// # Errors
    ///
    /// The probe has ended.
    pub fn wait(&mut self, length: Duration) -> io::Result<Duration> {
        let began = Instant::now();
        match self.query(&format!("wait {}", length.as_nanos()))?.as_str() {
            "done" => Ok(began.elapsed()),
            other => Err(io::Error::other(format!("unexpected response of the clock probe: `{other}`"))),
        }
    }

    /// Makes the probe wait for `length` on its clock. Returns whether the probe still waits when the real
    /// time `after` has passed. The probe cannot be used again.
    ///
    /// # Errors
    ///
    /// The probe has ended.
    pub fn still_waits(mut self, length: Duration, after: Duration) -> io::Result<bool> {
        use std::os::fd::AsFd;

        use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

        writeln!(self.requests, "wait {}", length.as_nanos())?;
        let timeout = PollTimeout::try_from(after).map_err(io::Error::other)?;
        let mut responses = [PollFd::new(self.responses.get_ref().as_fd(), PollFlags::POLLIN)];
        Ok(poll(&mut responses, timeout)? == 0)
    }

    fn query(&mut self, request: &str) -> io::Result<String> {
        writeln!(self.requests, "{request}")?;
        let mut response = String::new();
        if self.responses.read_line(&mut response)? == 0 {
            return Err(io::Error::other("the clock probe has ended"));
        }
        Ok(response.trim_end().to_owned())
    }
}

impl Drop for ProbeProcess {
    fn drop(&mut self) {
        // Kill the probe, because it may be in a wait that never ends on its clock.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl ClockReading {
    /// The lower and upper bound of the difference between the probe's clock and the machine's clock.
    pub fn offset_ns(self) -> (i64, i64) {
        (self.fake_ns - self.before_ns, self.fake_ns - self.after_ns)
    }

    /// The uncertainty of the reading: the time between the request and the response, in nanoseconds.
    pub fn width_ns(self) -> i64 {
        self.before_ns - self.after_ns
    }

    /// The lower and upper bound of the rate of the probe's clock between this reading and a later one, in
    /// percent.
    pub fn rate_percent(self, later: Self) -> (f64, f64) {
        let fake = (later.fake_ns - self.fake_ns) as f64;
        // The probe took each reading at an unknown time between the request and the response.
        let longest = (later.before_ns - self.after_ns) as f64;
        let shortest = (later.after_ns - self.before_ns).max(1) as f64;
        (fake / longest * 100.0, fake / shortest * 100.0)
    }
}

/// Tests whether this machine can skew the clocks of a process at this level. The test starts a probe, skews
/// its clocks and reads them.
///
/// The test runs in a separate process, so it leaves no threads or child processes in the caller. The `main`
/// function of the calling program must call [`main`] if the first command-line argument is [`ARGUMENT`].
///
/// # Errors
///
/// The machine cannot skew the clocks of a process at this level, or the clock hook has a defect.
pub fn test(level: ClockLevel) -> Result<(), ProbeError> {
    let argument = if level == ClockLevel::Waits { "waits" } else { "reads" };
    run_self_test(argument).map_err(|error| missing(level, &error))?
}

/// Like [`test()`], but steps the time of the probe.
///
/// # Errors
///
/// The machine does not allow stepping.
pub fn test_stepping() -> Result<(), ProbeError> {
    run_self_test("steps").map_err(|error| cannot_step(&error))?
}

fn run_self_test(argument: &str) -> io::Result<Result<(), ProbeError>> {
    let output = ProbeProcess::command().arg(argument).stdin(Stdio::null()).output()?;
    postcard::from_bytes(&output.stdout)
        .map_err(|_| io::Error::other(format!("the self-test ended without a result: {}", output.status)))
}

fn cannot_step(what: &dyn std::fmt::Display) -> ProbeError {
    MissingCapability::new(&format!("failed to step a process: {what}"), crate::os::remedy()).into()
}

/// Returns in the stepped child. A wait of ten seconds must take just that on the clocks of the harness, and
/// much less in real time. Clock faults must work as well.
fn stepped_self_test() -> io::Result<()> {
    const LONG_WAIT: Duration = Duration::from_secs(10);
    stepper::enter(1, 1, 1, false, &|status| status)?;
    let clock = NodeClock::new(ClockLevel::Waits)?;

    let mut probe = ProbeProcess::start(&clock)?;
    let began = SystemTime::now();
    let stepped = probe.wait(LONG_WAIT)?;
    let real = began.elapsed().unwrap_or_default();
    if stepped.abs_diff(LONG_WAIT) > WAIT || real >= LONG_WAIT {
        let text =
            format!("a wait of {LONG_WAIT:?} took {stepped:?} of stepped time, and {real:?} of real time");
        return Err(io::Error::other(text));
    }
    test_skews(&clock, &mut probe, ClockLevel::Waits)
}

fn missing(level: ClockLevel, what: &dyn std::fmt::Display) -> ProbeError {
    MissingCapability::new(&format!("failed to skew {level} with ptrace: {what}"), crate::os::remedy()).into()
}

fn self_test(level: ClockLevel) -> io::Result<()> {
    let clock = NodeClock::new(level)?;
    test_skews(&clock, &mut ProbeProcess::start(&clock)?, level)
}

fn test_skews(clock: &NodeClock, probe: &mut ProbeProcess, level: ClockLevel) -> io::Result<()> {
    // A step of the time of day must show in a reading of the clock.
    clock.skew(Clock::Realtime, ClockChange::Step { offset_ns: STEP_NS })?;
    let seen = probe.read(Clock::Realtime)?.offset_ns();
    if !(seen.0..=seen.1).contains(&STEP_NS) {
        let text = format!(
            "the clock hook of the harness moved a clock by {} s in a step of {} s",
            seen.0 / 1_000_000_000,
            STEP_NS / 1_000_000_000
        );
        return Err(io::Error::other(Defect(text)));
    }

    if level == ClockLevel::Reads {
        return Ok(());
    }

    // On a fast clock, a wait must end early in real time. One such wait is enough.
    clock.skew(Clock::Monotonic, ClockChange::Rate { percent: RATE_PERCENT })?;
    let mut took = Duration::MAX;
    for _ in 0..ATTEMPTS {
        took = took.min(probe.wait(WAIT)?);
        if took < WAIT {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("a wait of {WAIT:?} took {took:?} on a clock at ten times the normal rate")))
}
