//! How a stepped run differs from one in real time. [`sandbox::time::stepper`] does the stepping itself.
//!
//! The stages of a run call [`TimeMode`], and do not ask which kind of run they are in. The other differences
//! are settings: the [network](super::network) and the parts of the cluster choose theirs when they are
//! created, and [`drive`](super::drive) chooses the pace of the clients and of outages.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use evidence::history::{Stepping, Time};
use sandbox::machine::{mount_at, mount_with_ancestors};
use sandbox::net::Sandbox;
use sandbox::time::stepper;
use systems::checkout;
use systems::error::Error;
use systems::program::{sha256, sha256_of};

use super::cluster::Supervisor;
use super::history_writer::Recorder;
use super::{RunOptions, overload};
use crate::os::periodic::Periodic;
use crate::plan::Plan;
use crate::results::run_dir::RunDir;

/// The time between two checks whether the booting nodes can be stepped.
const OBSTACLE_PERIOD: Duration = Duration::from_millis(250);

/// The time in which a run takes place.
pub(super) enum TimeMode {
    Real,
    Stepped {
        /// The run directory as the nodes see it, or why it has no fixed path, which makes the run inexact.
        fixed: Result<RunDir, String>,
        /// The date at which the clocks begin, in seconds since 1970.
        date: u64,
    },
}

impl TimeMode {
    /// For a stepped plan, mounts the run directory and the checkout at their fixed paths.
    pub(super) fn prepare(plan: &Plan, run: &RunDir, sandbox: &Sandbox) -> Self {
        if plan.stepped {
            Self::Stepped { fixed: at_fixed_paths(plan, run, sandbox), date: plan.date }
        } else {
            Self::Real
        }
    }

    /// The run directory at the path that the nodes get.
    pub(super) fn seen_by_nodes<'a>(&'a self, run: &'a RunDir) -> &'a RunDir {
        match self {
            Self::Stepped { fixed: Ok(fixed), .. } => fixed,
            Self::Stepped { fixed: Err(_), .. } | Self::Real => run,
        }
    }

    /// Records overloads until the returned value is dropped. They delay nothing in stepped time.
    pub(super) fn monitor_overload(
        &self,
        recorder: &Arc<Recorder>,
        run: &RunDir,
    ) -> Result<Option<Periodic>, Error> {
        match self {
            Self::Real => overload::monitor(Arc::clone(recorder), &run.history()).map(Some),
            Self::Stepped { .. } => Ok(None),
        }
    }

    /// Waits until the nodes turn out not to be steppable. In real time, it never returns.
    pub(super) async fn obstacle_to_stepping(&self, supervisor: &Supervisor) {
        if let Self::Real = self {
            return std::future::pending().await;
        }
        while !supervisor.cannot_be_stepped() {
            tokio::time::sleep(OBSTACLE_PERIOD).await;
        }
    }

    /// Adds the date of a stepped run, because a certificate or a licence may not be valid on that day.
    pub(super) fn explain_failed_boot(&self, mut error: Error) -> Error {
        if let Self::Stepped { date, .. } = *self {
            let date = UNIX_EPOCH + Duration::from_secs(date.min(u32::MAX.into()));
            let date = humantime::format_rfc3339_seconds(date);
            error.message += &format!(" (the run was stepped, and its clocks began at {date})");
            if error.help.iter().chain([&error.message]).any(|text| text.contains("../../..")) {
                error.message += "; in a stepped run, `..` leads at most two levels above the checkout";
            }
        }
        error
    }

    /// Lets an error name the files of the run by the paths that they have outside of it.
    pub(super) fn with_outer_paths(&self, mut error: Error, run: &RunDir) -> Error {
        let [inner, outer] = [self.seen_by_nodes(run), run].map(|run| run.path().to_string_lossy());
        let translate = |text: &str| checkout::with_real_paths(&text.replace(&*inner, &outer));
        error.message = translate(&error.message);
        error.help = error.help.map(|help| translate(&help));
        error
    }

    /// Ends the exact part of a stepped run, and records what a replay must know about it.
    pub(super) fn finish(&self, recorder: &Recorder, options: RunOptions<'_>) {
        if let Self::Stepped { fixed, .. } = self {
            let inexact = fixed.as_ref().err().cloned();
            recorder.stepping(end_stepping(inexact, recorder.stopped_at(), options));
        }
    }
}

/// Reads the programs into the page cache. A thread that waits for a page of its code lets others overtake
/// it, so the first replay after a break would be another run. Libraries and the files of images are not
/// covered.
pub(crate) fn preload_programs(plan: &Plan) {
    if plan.system().file.description.node.image.is_some() {
        return;
    }
    for program in plan.program.iter().chain(&plan.other_program) {
        // If it cannot be read, the run only loses this help.
        if let Ok(mut file) = std::fs::File::open(&program.path) {
            let _ = std::io::copy(&mut file, &mut std::io::sink());
        }
    }
}

/// Does the work of a run on a new thread if it is stepped. The calling thread has drawn the keys of its hash
/// tables before the stepper could choose them, and tokio's `select!` would draw its order from those.
pub(crate) fn on_seeded_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    /// The usual stack of a main thread.
    const STACK_BYTES: usize = 8 << 20;
    if !stepper::is_on() {
        return work();
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
        thread
            .expect("a run can start threads")
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Mounts the run directory and the checkout where the nodes see them, and returns the former, or why that
/// has failed. The mere length of a path can change when a program collects its garbage, or which random
/// numbers it draws, so these paths depend only on the plan.
fn at_fixed_paths(plan: &Plan, run: &RunDir, sandbox: &Sandbox) -> Result<RunDir, String> {
    if !sandbox.kind().has_namespaces() {
        return Err("the machine refuses namespaces".to_owned());
    }
    if plan.described.as_ref().is_some_and(|file| !file.fits_fixed_path()) {
        return Err("the description names a path that is more than two levels above the checkout".to_owned());
    }
    let failed = |path: &Path, error| format!("failed to mount {}: {error}", path.display());
    let root = Path::new("/run");
    let fixed = RunDir::at(&root.join(format!("harness-{}", plan.seed)));
    mount_at(run.path(), fixed.path()).map_err(|error| failed(fixed.path(), error))?;
    if let Some(real) = plan.described.as_ref().and_then(systems::DescriptionFile::checkout) {
        let path = Path::new(checkout::FIXED_PATH);
        mount_with_ancestors(&real, path, root).map_err(|error| failed(path, error))?;
        checkout::note_mounted(real);
    }
    Ok(fixed)
}

/// Ends the fixed order of the threads, and returns what the history must say about the run. `inexact` is a
/// reason that the stepper cannot know.
fn end_stepping(inexact: Option<String>, stopped: Option<Time>, options: RunOptions<'_>) -> Stepping {
    let circumstances = circumstances();
    Stepping {
        inexact: circumstances.inexact.or(inexact),
        stopped,
        keep_going: options.keep_going,
        watched: options.until.map(|until| serde_json::json!(until).to_string()),
        ..circumstances
    }
}

/// Ends the fixed order, and returns what may differ between two machines.
pub(super) fn circumstances() -> Stepping {
    let inexact = stepper::end_fixed_order().map(|reason| reason.to_string());
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let cpus = read("/proc/cpuinfo");
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    let mut harness = sha256(Path::new("/proc/self/exe")).unwrap_or_default();
    harness.truncate(16);
    Stepping {
        inexact,
        path: sha256_of(std::env::var_os("PATH").unwrap_or_default().as_encoded_bytes())[..16].to_owned(),
        harness,
        kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
        cpu: model.map_or("", |(_, name)| name.trim()).to_owned(),
        ..Stepping::default()
    }
}
