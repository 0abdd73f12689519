//! Finds the files that receive the output of this process: after `> log`, and also after `| tee log`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Returns the files that the output goes to now, or has gone to in an earlier call with the same `results`.
/// The log of yesterday's command is still there today, so a file in `results` lists them.
pub(crate) fn including_earlier(results: &Path) -> BTreeSet<PathBuf> {
    let list = results.join(".output-files");
    let earlier = fs::read_to_string(&list).unwrap_or_default();
    let mut files: BTreeSet<_> = earlier.lines().map(PathBuf::from).filter(|file| file.exists()).collect();
    let known = files.len();
    files.extend(current());
    if files.len() > known {
        let lines: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
        // Without the list, a later series only starts over.
        let _ = super::write(&list, &lines.join("\n"));
    }
    files
}

/// Follows standard output and standard error through pipes, to all that their readers write.
fn current() -> Vec<PathBuf> {
    // The link of a descriptor leads to a path, or to a name such as `pipe:[4711]`.
    let own = ["/proc/self/fd/1", "/proc/self/fd/2"];
    let mut pending: Vec<_> = own.iter().filter_map(|link| fs::read_link(link).ok()).collect();
    let mut targets = BTreeSet::new();
    while let Some(target) = pending.pop() {
        if !targets.insert(target.clone()) || target.is_absolute() {
            continue;
        }
        for process in entries(Path::new("/proc")) {
            if fs::read_link(process.join("fd/0")).is_ok_and(|input| input == target) {
                pending.extend(written_by(&process));
            }
        }
    }
    targets.into_iter().filter(|target| target.is_file()).collect()
}

/// What a process has open for writing. The permissions of each link show that: see proc_pid_fd(5).
fn written_by(process: &Path) -> impl Iterator<Item = PathBuf> {
    let is_writable =
        |link: &PathBuf| link.symlink_metadata().is_ok_and(|status| status.permissions().mode() & 0o200 != 0);
    entries(&process.join("fd")).filter(is_writable).filter_map(|link| fs::read_link(link).ok())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}
