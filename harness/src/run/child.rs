//! Runs a plan in a child process: the harness starts itself with a hidden command (`cli/child.rs`).
//!
//! All commands that execute many runs use this module. Each run needs its own process, because a run enters
//! Linux namespaces. A process can enter namespaces only once, and only before it starts threads. Separate
//! processes also prevent an error in one run from affecting the next run.
//!
//! The child writes its [events](super::event) to standard output. The last one has its directory or its
//! error.
//!
//! Runs share no state: each run has its own sandbox and run directory. A run waits most of the time, so
//! several runs can proceed in parallel.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use checkers::Budget;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use systems::error::{Error, ErrorOrigin, Result};

use crate::os::pool;
use crate::os::stop::StopRequest;
use crate::plan::consent::Admitted;
use crate::plan::{Plan, plan_file};
use crate::results::argument::Record;
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::run_dir::RunDir;
use crate::run::Until;
use crate::run::event::{self, RunEvent, Stage};

/// The time that a cancelled run gets to check what it has recorded, before a second signal ends it.
const GRACE: Duration = Duration::from_secs(8);

/// The runs that this process has in progress.
static ALL: ChildProcesses = ChildProcesses::new();

/// The outcome of a run in a child process.
#[derive(Debug)]
pub(crate) struct RunResult {
    /// The verdict and the findings.
    pub found: SavedFindings,
    /// The run directory.
    pub run: RunDir,
    /// The CPU time of the run and its nodes, in seconds.
    pub cpu_s: f64,
    /// Whether the caller has ended the run early.
    pub is_cut_short: bool,
}

impl RunResult {
    /// The run that has ended with this error, if it has recorded a violation.
    fn invalid_despite(error: &Error) -> Option<Self> {
        let run = RunDir::open(error.run.as_ref()?).ok()?;
        let found =
            read_findings(run.path()).ok().filter(|found| found.verdict == checkers::Verdict::Invalid)?;
        Some(Self { found, run, cpu_s: 0.0, is_cut_short: true })
    }

    /// Removes the record, unless it has a failure.
    pub(crate) fn prune(self) -> Result<()> {
        if self.found.has_failure() { Ok(()) } else { self.run.remove() }
    }
}

/// Runs plans in child processes with these options.
#[derive(Clone, Debug)]
pub(crate) struct Runner {
    /// The directory in which run directories are created.
    pub results: PathBuf,
    /// What the live display calls the runs.
    pub name: String,
    /// Whether a run continues until its time limit even after a violation, so that all runs have the same
    /// length.
    pub keep_going: bool,
    /// The violations that end a run nevertheless.
    pub until: Option<Until>,
    /// Whether a valid run keeps its packets and its long logs.
    pub keep_files: bool,
    /// Whether the caller notices a change of the programs, so that no run needs to hash them.
    pub watches_programs: bool,
    /// The maximum number of repetitions of a plan at the same time.
    pub jobs: u32,
}

impl Runner {
    /// A runner that ends a run at its first violation. By default, it performs one run per CPU at a time.
    pub(crate) fn new(results: PathBuf, jobs: Option<u32>) -> Self {
        Self {
            results,
            name: "run".to_owned(),
            keep_going: false,
            until: None,
            keep_files: false,
            watches_programs: false,
            jobs: jobs.unwrap_or(pool::cores() as u32),
        }
    }

    /// Returns this runner with the options of a stepped record, which an exact replay must share.
    pub(crate) fn like(&self, record: &Record) -> Option<Self> {
        Some(Self {
            keep_going: record.stepping()?.keep_going,
            until: Until::from_record(record),
            ..self.clone()
        })
    }

    /// Runs the plan and waits for its verdict.
    ///
    /// # Errors
    ///
    /// Fails if the run is interrupted, or ends without a verdict.
    pub(crate) fn run(&self, plan: &Admitted<Plan>) -> Result<RunResult> {
        self.run_child(&ChildProcesses::new(), plan)
    }

    /// Like [`run`](Self::run), but ends the run as soon as `is_over` holds. Returns `None` if that leaves it
    /// without a verdict, as during its boot. Its record stays.
    pub(crate) fn run_until(
        &self,
        plan: &Admitted<Plan>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Option<RunResult>> {
        let children = ChildProcesses::new();
        let ran = std::thread::scope(|scope| {
            let run = scope.spawn(|| self.run_child(&children, plan));
            let mut signalled_at = None::<Instant>;
            while !run.is_finished() {
                // A second signal ends a run at once.
                if signalled_at.map_or_else(is_over, |at| at.elapsed() > GRACE) {
                    signalled_at = Some(Instant::now());
                    children.cancel();
                }
                std::thread::sleep(Duration::from_millis(20));
            }
            run.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        match ran {
            Err(error) if children.is_cancelled() && error.origin == ErrorOrigin::Machine => Ok(None),
            ran => ran.map(Some),
        }
    }

    /// Runs plans that have the programs of `admitted`, several at a time. `judge` receives the label and the
    /// result of each, and returns whether further ones start. When `is_over` holds, the runs in progress are
    /// cut short, and `judge` receives only those that have failed.
    ///
    /// # Errors
    ///
    /// Returns the first error of `judge`.
    pub(crate) fn run_each<T>(
        &self,
        admitted: &Admitted<Plan>,
        plans: impl Iterator<Item = (T, Plan)> + Send,
        is_over: &(dyn Fn() -> bool + Sync),
        judge: &mut (dyn FnMut(T, Result<RunResult>) -> Result<bool> + Send),
    ) -> Result<()> {
        let state = Mutex::new((judge, Ok(true)));
        let goes_on = || matches!(state.lock().1, Ok(true)) && !is_over() && !is_interrupted();
        pool::work_on(plans.take_while(|_| goes_on()), self.jobs as usize, |(label, plan)| {
            let ran = match admitted.admit(plan).and_then(|plan| self.run_until(&plan, is_over)).transpose() {
                Some(Ok(ran)) if ran.is_cut_short && !ran.found.has_failure() => return drop(ran.prune()),
                // An interruption can cause unexpected exits and an unknown verdict, but not a violation, so
                // that still counts.
                Some(Err(error)) if is_interrupted() => match RunResult::invalid_despite(&error) {
                    Some(ran) => Ok(ran),
                    None => return,
                },
                Some(ran) => ran,
                None => return,
            };

            let (judge, result) = &mut *state.lock();
            if result.is_ok() {
                *result = judge(label, ran);
            }
        });
        state.into_inner().1.map(drop)
    }

    fn run_child(&self, children: &ChildProcesses, plan: &Admitted<Plan>) -> Result<RunResult> {
        let mut command = this_program();
        command.args(["child", "--results"]).arg(&self.results);
        command
            .args(self.keep_going.then_some("--keep-going"))
            .args(self.until.as_ref().map(|sought| format!("--until={}", serde_json::json!(sought))))
            .args(self.keep_files.then_some("--keep-files"))
            .args(self.watches_programs.then_some("--watches-programs"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // SAFETY: prctl is async-signal-safe and allocates no memory. The kernel sends SIGTERM to the child
        // process when the thread that started the child process ends. This thread waits for the child
        // process, so the thread ends earlier only if the whole harness process dies.
        unsafe { command.pre_exec(|| set_pdeathsig(Signal::SIGTERM).map_err(Into::into)) };

        let mut child = command.spawn().map_err(|error| Error {
            origin: ErrorOrigin::Exhausted,
            ..Error::harness(format!("failed to start a run: {error}"))
        })?;
        let pid = Pid::from_raw(child.id().cast_signed());
        [children, &ALL].iter().for_each(|group| group.add(pid));

        // If the child ends before it has read its plan, its exit status reports the error.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(plan_file::to_json(plan).as_bytes()));
        let (ended, stderr) = self.follow(&mut child, plan.seed);
        let waited = reap(pid);
        [children, &ALL].iter().for_each(|group| group.remove(pid));
        let (status, cpu_s) =
            waited.map_err(|error| Error::harness(format!("failed to wait for a run: {error}")))?;

        let ended = ended.unwrap_or_else(|| {
            // The child has panicked, or was killed.
            let error = Error::harness(format!("the run ended without a verdict: {status}"));
            Err(error.help(String::from_utf8_lossy(&stderr).trim()))
        });
        let run = RunDir::open(&ended.map_err(|mut error| {
            // The kernel sends SIGKILL when it has no memory left. On a full disk, a run can fail in any way.
            if status.signal() == Some(libc::SIGKILL) || crate::os::is_disk_full(&self.results) {
                error.origin = ErrorOrigin::Exhausted;
            } else if let Some(help) = too_few_open_files(plan) {
                error.origin = ErrorOrigin::Exhausted;
                error.help = Some(help + &error.help.unwrap_or_default());
            }
            error
        })?)?;

        if is_interrupted() {
            // A job scheduler sends its signal to the nodes too, so their exits say nothing about the system.
            // Violations still count: the callers collect them from the directories of interrupted runs.
            return Err(Error { run: Some(run.path().to_owned()), ..Error::harness("interrupted") });
        }

        // A full disk must not hide the verdict, so the run is judged again if it could not write that.
        let judge = |_| Record::from_run(&run).map(|record| record.judge(Budget::default()).findings.into());
        let found = read_findings(run.path()).or_else(judge)?;
        let is_cut_short = children.is_cancelled() && found.verdict != checkers::Verdict::Valid;
        Ok(RunResult { found, run, cpu_s, is_cut_short })
    }

    /// Passes the events of a run on. Returns how it has ended, if it could still say so, and its standard
    /// error.
    fn follow(&self, child: &mut Child, seed: u64) -> (Option<Result<PathBuf>>, Vec<u8>) {
        let errors = BufReader::new(child.stderr.take().expect("the stream is a pipe"));
        let events = BufReader::new(child.stdout.take().expect("the stream is a pipe"));
        let pid = child.id();
        let show = |stage| event::emit(RunEvent::Child { pid, name: self.name.clone(), seed, stage });
        std::thread::scope(|scope| {
            let stderr = scope.spawn(|| errors.bytes().map_while(io::Result::ok).collect());
            let mut ended = None;
            show(Some(Stage::Starting));
            for line in events.split(b'\n').map_while(io::Result::ok) {
                match serde_json::from_slice(&line) {
                    Ok(RunEvent::Stage(stage)) => show(Some(stage)),
                    Ok(RunEvent::Ended(result)) => ended = Some(result),
                    Ok(other) => event::emit(other),
                    // A child that is killed can leave half a line.
                    Err(_) => {}
                }
            }
            show(None);
            (ended, stderr.join().expect("reading does not panic"))
        })
    }
}

/// Returns a line of advice if the limit of open files may be too low for a run. Any call can then fail, and
/// the run has closed its files before it could measure them.
fn too_few_open_files(plan: &Plan) -> Option<String> {
    /// The share of one node, or of the harness itself, with which a run of 15 nodes works.
    const FILES_PER_NODE: u64 = 64;
    let needed = FILES_PER_NODE * (plan.node_ids().len() as u64 + 1);
    let (_, limit) = getrlimit(Resource::RLIMIT_NOFILE).ok()?;
    (limit < needed)
        .then(|| format!("only {limit} files can be open; raise `ulimit -n` to {needed} or more\n"))
}

/// The listener of a child process. If its parent is gone, it gets a signal anyway.
#[expect(clippy::needless_pass_by_value, reason = "all listeners have this type")]
pub(crate) fn tell_parent(event: RunEvent) {
    let _ = writeln!(io::stdout(), "{}", serde_json::json!(event));
}

/// A command that starts this build of the harness, even if its file has been replaced since.
pub(crate) fn this_program() -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(std::env::args_os().next().unwrap_or_default());
    command
}

/// Waits for a child. Returns its status, and the CPU seconds of it and its descendants.
///
/// Only wait4(2) separates these from those of other children, such as the compiler that has just built the
/// system.
fn reap(child: Pid) -> io::Result<(ExitStatus, f64)> {
    let mut status = 0;
    // SAFETY: the struct consists of numbers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers refer to local variables of the right types.
    while unsafe { libc::wait4(child.as_raw(), &raw mut status, 0, &raw mut usage) } < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    Ok((ExitStatus::from_raw(status), seconds(usage.ru_utime) + seconds(usage.ru_stime)))
}

/// The child processes of the runs in progress, recorded so that the harness can terminate them.
struct ChildProcesses(Mutex<ChildPids>);

struct ChildPids {
    pids: BTreeSet<Pid>,
    is_cancelled: bool,
}

impl ChildProcesses {
    const fn new() -> Self {
        Self(Mutex::new(ChildPids { pids: BTreeSet::new(), is_cancelled: false }))
    }

    fn add(&self, pid: Pid) {
        let mut running = self.0.lock();
        running.pids.insert(pid);
        if running.is_cancelled {
            terminate(pid);
        }
    }

    /// Removes the pid of a child process that has been reaped. The kernel may give this pid to another
    /// process, which the harness must not terminate.
    fn remove(&self, pid: Pid) {
        self.0.lock().pids.remove(&pid);
    }

    /// Terminates all runs in progress, and all runs that are added later.
    fn cancel(&self) {
        let mut running = self.0.lock();
        running.is_cancelled = true;
        running.pids.iter().copied().for_each(terminate);
    }

    fn is_cancelled(&self) -> bool {
        self.0.lock().is_cancelled
    }
}

/// Whether a signal has ended the runs; see [`cancel_on_signals`].
pub(crate) fn is_interrupted() -> bool {
    ALL.is_cancelled()
}

/// Terminates the runs in progress after Ctrl-C or SIGTERM, so that the command can report the runs that have
/// ended.
pub(crate) fn cancel_on_signals() -> Result<()> {
    let runtime = crate::os::runtime()?;
    let stop = StopRequest::on_signals(&runtime)?;
    // This thread ends with the process.
    std::thread::spawn(move || {
        runtime.block_on(stop.wait());
        ALL.cancel();
        // A second signal ends the process at once.
        runtime.block_on(std::future::pending::<()>());
    });
    Ok(())
}

fn terminate(pid: Pid) {
    // An error means that the child process has just ended by itself.
    let _ = kill(pid, Signal::SIGTERM);
}
