//! The harness's part in making a stepped run repeat exactly. [`sandbox::time::stepper`] does the rest.

use std::path::Path;

use evidence::history::{Stepping, Time};
use sandbox::machine::mount_at;
use sandbox::net::Sandbox;
use sandbox::time::stepper;
use systems::error::Error;
use systems::program::{sha256, sha256_of};

use super::RunOptions;
use crate::results::run_dir::RunDir;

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

/// Returns the directory of a stepped run at the path at which its nodes see it, or why it has no such path.
/// The mere length of a path can change when a program collects its garbage, so the path depends only on the
/// plan.
pub(super) fn at_fixed_path(run: &RunDir, sandbox: &Sandbox, seed: u64) -> Result<RunDir, String> {
    if !sandbox.kind().has_namespaces() {
        return Err("the machine refuses namespaces".to_owned());
    }
    let fixed = RunDir::at(Path::new(&format!("/run/harness-{seed}")));
    match mount_at(run.path(), fixed.path()) {
        Ok(()) => Ok(fixed),
        Err(error) => Err(format!("failed to mount {}: {error}", fixed.path().display())),
    }
}

/// Lets an error name the files of the run by the paths that they have outside of it.
pub(super) fn with_outer_paths(mut error: Error, seen_by_nodes: &RunDir, run: &RunDir) -> Error {
    let [inner, outer] = [seen_by_nodes, run].map(|run| run.path().to_string_lossy());
    for text in error.help.iter_mut().chain([&mut error.message]) {
        *text = text.replace(&*inner, &outer);
    }
    error
}

/// Ends the fixed order of the threads, and returns what the history must say about the run. `inexact` is a
/// reason that the stepper cannot know.
pub(super) fn finish(inexact: Option<String>, stopped: Option<Time>, options: RunOptions<'_>) -> Stepping {
    let circumstances = circumstances();
    Stepping {
        inexact: circumstances.inexact.or(inexact),
        stopped,
        keep_going: options.keep_going,
        watched: options.until.map(|symptom| serde_json::json!(symptom).to_string()),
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
