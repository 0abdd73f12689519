//! Measures how much disk space and memory, and how many threads and open files, are left for the nodes.
//!
//! Several limits can apply to one resource: the machine's own, those of the control groups around this
//! process (cgroups(7), in either version), and those of `ulimit`. The tightest one counts. A limit that
//! cannot be read counts as no limit, so a failed measurement never looks like a shortage.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use nix::sys::resource::{Resource, getrlimit};
use nix::sys::statvfs::statvfs;
use nix::unistd::{Pid, getuid};
use procfs_core::ProcessCGroups;
use procfs_core::process::{Stat, Status};

use crate::os::proc;

/// The bytes that a new file in this directory could take.
pub fn free_disk_space(directory: &Path) -> u64 {
    // Some file systems have no fixed number of blocks or inodes, and report a total of 0.
    match statvfs(directory) {
        Ok(disk) if disk.blocks() > 0 => disk.blocks_available() * disk.fragment_size(),
        _ => u64::MAX,
    }
}

/// The number of files that can still be created in this directory.
pub fn free_inodes(directory: &Path) -> u64 {
    statvfs(directory).ok().filter(|disk| disk.files() > 0).map_or(u64::MAX, |disk| disk.files_available())
}

/// The bytes of memory that a new process could take, including the page cache that the kernel can drop.
pub fn free_memory() -> u64 {
    let mut free = ulimit(Resource::RLIMIT_AS);
    // `procfs_core` would refuse the whole file if a container's emulation lacks any other field.
    if let Some(kib) = field(&read("/proc/meminfo"), "MemAvailable:") {
        free = free.min(kib << 10);
    }
    for (group, limit) in &*MEMORY_LIMITS {
        let used = number(group, &["memory.current", "memory.usage_in_bytes"]).unwrap_or(0);
        let stat = read(group.join("memory.stat"));
        let pages = |name| field(&stat, &format!("total_{name}")).or(field(&stat, name)).unwrap_or(0);
        free = free.min((limit + pages("active_file") + pages("inactive_file")).saturating_sub(used));
    }
    free
}

/// The memory limit of the container in bytes, if there is one.
pub(crate) fn memory_limit() -> Option<u64> {
    MEMORY_LIMITS.iter().map(|&(_, limit)| limit).min()
}

/// The number of threads or processes that can still be started.
pub fn free_threads() -> u64 {
    /// Counting the user's threads is slow, so it is skipped if `ulimit -u` is as high as its usual default.
    const AMPLE: u64 = 8192;
    let mut free = ulimit(Resource::RLIMIT_NPROC);
    if free < AMPLE {
        // A run asks this regularly, and may see every process of the machine, so only two fields are parsed.
        for number in proc::numbers().unwrap_or_default() {
            let status = read(format!("/proc/{number}/status"));
            if field(&status, "Uid:") == Some(getuid().as_raw().into()) {
                free = free.saturating_sub(field(&status, "Threads:").unwrap_or(0));
            }
        }
    }
    for (group, limit) in &*THREAD_LIMITS {
        free = free.min(limit.saturating_sub(number(group, &["pids.current"]).unwrap_or(0)));
    }
    free
}

/// The number of files that a new process could open.
pub fn free_files() -> u64 {
    let own = ulimit(Resource::RLIMIT_NOFILE);
    let counts: Vec<_> =
        read("/proc/sys/fs/file-nr").split_whitespace().flat_map(str::parse::<u64>).collect();
    match counts[..] {
        [open, _, limit] if limit > 0 => own.min(limit.saturating_sub(open)),
        _ => own,
    }
}

/// The bytes that each file below a directory occupies, except for those below `skipped`.
pub fn file_sizes(directory: &Path, skipped: &Path) -> Vec<u64> {
    let mut sizes = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path() != skipped
            && let Ok(file) = entry.metadata()
        {
            sizes.push(file.blocks() * 512);
            if file.is_dir() {
                sizes.extend(file_sizes(&entry.path(), skipped));
            }
        }
    }
    sizes
}

/// Like [`file_sizes`], for the deleted files that a process keeps open.
pub fn deleted_file_sizes(pid: Pid, directory: &Path, skipped: &Path) -> Vec<u64> {
    let Ok(resolved) = directory.canonicalize() else { return Vec::new() };
    let skipped = resolved.join(skipped.strip_prefix(directory).unwrap_or(skipped));
    let Some(status) = proc::status(pid) else { return Vec::new() };
    let descriptors = fs::read_dir(format!("/proc/{}/fd", status.pid));
    let mut sizes = Vec::new();
    for link in descriptors.into_iter().flatten().flatten().map(|entry| entry.path()) {
        if fs::read_link(&link).is_ok_and(|path| path.starts_with(&resolved) && !path.starts_with(&skipped))
            && let Ok(file) = fs::metadata(&link)
            && file.nlink() == 0
        {
            sizes.push(file.blocks() * 512);
        }
    }
    sizes
}

/// The resident memory of a process in bytes; 0 if it has ended.
pub fn used_memory(pid: Pid) -> u64 {
    proc::status(pid).and_then(|status| status.vmrss).unwrap_or(0) << 10
}

/// The number of threads in a process, plus its children that have ended but still occupy a pid.
pub fn used_threads(pid: Pid) -> u64 {
    let Some(status) = proc::status(pid) else { return 0 };
    let zombies = all_processes().filter(|other| other.ppid == status.pid && other.state == 'Z');
    status.threads + zombies.count() as u64
}

/// The resident bytes of all running descendants of this process.
pub fn bytes_of_descendants() -> u64 {
    let Ok(Some(own)) = proc::parse::<Stat>("/proc/self/stat") else { return 0 };
    let mut others: Vec<_> = all_processes().collect();
    let mut parents = vec![own.pid];
    let mut kib = 0;
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |other| other.ppid == parent) {
            if let Ok(Some(status)) = proc::parse::<Status>(format!("/proc/{}/status", child.pid)) {
                kib += status.vmrss.unwrap_or(0);
            }
            parents.push(child.pid);
        }
    }
    kib << 10
}

static MEMORY_LIMITS: LazyLock<Vec<(PathBuf, u64)>> =
    LazyLock::new(|| limits("memory", &["memory.max", "memory.limit_in_bytes"]));
static THREAD_LIMITS: LazyLock<Vec<(PathBuf, u64)>> = LazyLock::new(|| limits("pids", &["pids.max"]));

/// The control groups around this process that have a limit in one of these files, each with that limit.
fn limits(controller: &str, files: &[&str]) -> Vec<(PathBuf, u64)> {
    /// Version 1 writes a huge number for "no limit".
    const UNLIMITED: u64 = 1 << 60;
    let Ok(Some(own_groups)) = proc::parse::<ProcessCGroups>("/proc/self/cgroup") else { return Vec::new() };
    let mut limits = Vec::new();
    for own in own_groups {
        let hierarchy = own.controllers.join(",");
        // Version 2 has one hierarchy, without a name.
        if !hierarchy.is_empty() && hierarchy != controller {
            continue;
        }
        // A container sees its own group at the root, whatever its path is.
        for ancestor in Path::new(&own.pathname).ancestors() {
            let group = PathBuf::from(format!("/sys/fs/cgroup/{hierarchy}{}", ancestor.display()));
            if let Some(limit) = number(&group, files).filter(|&limit| limit < UNLIMITED) {
                limits.push((group, limit));
            }
        }
    }
    limits
}

fn ulimit(resource: Resource) -> u64 {
    getrlimit(resource).map_or(u64::MAX, |(soft, _)| soft)
}

fn all_processes() -> impl Iterator<Item = Stat> {
    let numbers = proc::numbers().unwrap_or_default();
    numbers.into_iter().filter_map(|number| proc::parse(format!("/proc/{number}/stat")).ok()?)
}

/// The number in the first of these files that has one.
fn number(group: &Path, files: &[&str]) -> Option<u64> {
    files.iter().find_map(|file| read(group.join(file)).trim().parse().ok())
}

/// The first number in the line that begins with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}
