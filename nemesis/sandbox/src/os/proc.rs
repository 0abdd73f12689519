//! Reads the state of processes from `/proc`. Process faults use this state as evidence.
//!
//! This module is independent of the code that sends signals. So this module also detects signals that were
//! not sent, were not delivered or were ignored.
//!
//! The public functions take and return pids of the harness's own pid namespace. But if the sandbox could not
//! mount its own `/proc`, the mounted `/proc` belongs to an outer pid namespace, in which processes have
//! other pids. So each pid is first translated with a pidfd.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use nix::unistd::Pid;
use procfs_core::FromRead;
use procfs_core::process::{self, MMapPath, MemoryMap, MemoryMaps, Status};

use crate::os::Pidfd;

/// Identifies a process until the machine is rebooted. The pid alone is not sufficient, because another
/// process may reuse the pid later. A process that reuses a pid has a different start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The pid.
    pub pid: Pid,
    /// The start time, in clock ticks since the machine booted.
    pub start_ticks: u64,
}

/// The fields of `/proc/PID/stat` or `/proc/PID/task/TID/stat` that faults use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// The id of the process or thread in the mounted `/proc`.
    pub id: u32,
    /// The state of the process: `R` running, `S` sleeping, `T` stopped by a signal, `t` stopped by its
    /// tracer, `Z` ended but not reaped, ….
    pub state: char,
    /// The start time, in clock ticks since the machine booted.
    pub start_ticks: u64,
    /// The user and system CPU time, in clock ticks. The CPU time of a process is the sum over all its
    /// threads.
    pub cpu_ticks: u64,
}

impl Stat {
    /// The CPU time. Linux reports it in ticks of 10 ms, whatever the frequency of its timer is.
    pub fn cpu(self) -> std::time::Duration {
        std::time::Duration::from_millis(10 * self.cpu_ticks)
    }

    /// Whether the process or thread can still run. A zombie cannot.
    pub fn is_alive(self) -> bool {
        !matches!(self.state, 'Z' | 'X' | 'x')
    }

    /// Whether the process or thread is stopped. A single reading does not prove that a process is paused. If
    /// clock faults are enabled, the harness traces the waits of each process. A stopped thread then has the
    /// state `t` instead of `T`, and a running thread also has the state `t` for an instant at each wait.
    pub fn is_stopped(self) -> bool {
        matches!(self.state, 'T' | 't')
    }
}

/// The numbers of voluntary and other context switches of a thread; `None` unless the thread is stopped.
pub fn switches_if_stopped(thread: u32) -> Option<(u64, u64)> {
    let status: Status = parse(format!("/proc/{thread}/status")).ok()??;
    if !status.state.starts_with(['T', 't']) {
        return None;
    }
    status.voluntary_ctxt_switches.zip(status.nonvoluntary_ctxt_switches)
}

/// Whether a process has been sent a SIGSTOP that none of its threads has taken yet.
pub fn has_pending_stop(pid: Pid) -> bool {
    status(pid).is_some_and(|status| status.shdpnd & (1 << (libc::SIGSTOP - 1)) != 0)
}

/// The file `status` of a process; `None` if it cannot be read. Its pids are those of the mounted `/proc`.
pub(crate) fn status(pid: Pid) -> Option<Status> {
    let number = in_proc(pid).ok()??;
    parse(format!("/proc/{number}/status")).ok()?
}

/// The resident memory of this process, in bytes.
pub fn resident_bytes() -> Option<u64> {
    Some(parse::<Status>("/proc/self/status").ok()??.vmrss? << 10)
}

/// The mappings of a process whose path contains `name`; empty if there is no such process.
///
/// # Errors
///
/// As for [`stat`].
pub(crate) fn mappings(pid: Pid, name: &str) -> io::Result<Vec<MemoryMap>> {
    let Some(number) = in_proc(pid)? else { return Ok(Vec::new()) };
    let all = parse::<MemoryMaps>(format!("/proc/{number}/maps"))?.into_iter().flatten();
    let has_name = |map: &MemoryMap| matches!(&map.pathname, MMapPath::Path(path) if path.to_string_lossy().contains(name));
    Ok(all.filter(has_name).collect())
}

/// The addresses of a process's vDSO; empty if it has none.
pub(crate) fn vdso(pid: Pid) -> io::Result<std::ops::Range<u64>> {
    let Some(number) = in_proc(pid)? else { return Ok(0..0) };
    let mut all = parse::<MemoryMaps>(format!("/proc/{number}/maps"))?.into_iter().flatten();
    Ok(all.find(|map| map.pathname == MMapPath::Vdso).map_or(0..0, |map| map.address.0..map.address.1))
}

/// The inode of the socket behind a descriptor of a process; `None` unless it is an open socket.
pub(crate) fn socket_inode(pid: Pid, descriptor: i32) -> io::Result<Option<u64>> {
    let Some(target) = descriptor_target(pid, descriptor)? else { return Ok(None) };
    Ok(target.to_str().and_then(|text| text.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()))
}

/// What is behind a descriptor of a process: an absolute path, or a name such as `pipe:[12]`.
pub(crate) fn descriptor_target(pid: Pid, descriptor: i32) -> io::Result<Option<PathBuf>> {
    // Following the link could ask a faulty disk, which may hang.
    Ok(in_proc(pid)?.and_then(|number| fs::read_link(format!("/proc/{number}/fd/{descriptor}")).ok()))
}

/// The number and the first argument of the system call in which a thread sleeps. Returns `None` if the
/// thread runs, is stopped, or cannot be examined.
pub(crate) fn blocking_call(process: Pid, thread: Pid) -> Option<(i64, u64)> {
    let directory = thread_directory(process, thread)?;
    // See proc_pid_syscall(5).
    let call = fs::read_to_string(directory.join("syscall")).ok()?;
    let mut words = call.split(' ');
    let number = words.next()?.parse().ok()?;
    let argument = u64::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok()?;
    matches!(read(&directory.join("stat")).ok()??.state, 'S' | 'D').then_some((number, argument))
}

/// The directory of a thread in the mounted `/proc`, which may number the threads differently.
fn thread_directory(process: Pid, thread: Pid) -> Option<PathBuf> {
    let number = in_proc(process).ok()??;
    if number == process {
        return Some(format!("/proc/{process}/task/{thread}").into());
    }
    let is_thread = |directory: &PathBuf| {
        let status = parse::<Status>(directory.join("status")).ok().flatten();
        status.and_then(|status| status.nspid).is_some_and(|ids| ids[1..].contains(&thread.as_raw()))
    };
    fs::read_dir(format!("/proc/{number}/task")).ok()?.flatten().map(|entry| entry.path()).find(is_thread)
}

/// The path of the `stat` file of a process, for receipts and messages.
pub fn stat_path(pid: Pid) -> PathBuf {
    PathBuf::from(format!("/proc/{pid}/stat"))
}

/// The state of the process with this pid; `None` if there is no such process.
///
/// # Errors
///
/// `/proc` cannot be read, or the file `stat` does not have the documented format.
pub fn stat(pid: Pid) -> io::Result<Option<Stat>> {
    in_proc(pid)?.map_or(Ok(None), |number| read(&stat_path(number)))
}

/// The state of every thread of the process; empty if there is no such process.
///
/// # Errors
///
/// As for [`stat`].
pub fn threads(pid: Pid) -> io::Result<Vec<Stat>> {
    let Some(number) = in_proc(pid)? else { return Ok(Vec::new()) };
    let directory = PathBuf::from(format!("/proc/{number}/task"));
    let entries = match fs::read_dir(&directory) {
        Ok(entries) => entries,
        Err(error) if is_not_found(&error) => return Ok(Vec::new()),
        Err(error) => return Err(within(&directory, &error)),
    };
    let mut threads = Vec::new();
    for entry in entries {
        match entry {
            Ok(entry) => threads.extend(read(&entry.path().join("stat"))?),
            // A thread that ends while the directory is read is not counted.
            Err(error) if is_not_found(&error) => (),
            Err(error) => return Err(within(&directory, &error)),
        }
    }
    Ok(threads)
}

/// The content of the file `/proc/PID/NAME`; `None` if the process or the file does not exist.
///
/// # Errors
///
/// The file cannot be read.
pub fn text(pid: Pid, name: &str) -> io::Result<Option<String>> {
    in_proc(pid)?.map_or(Ok(None), |number| read_text(Path::new(&format!("/proc/{number}/{name}"))))
}

/// Opens a file of a process, such as `exe`; `None` if the process has ended, or may not be examined.
pub fn open(pid: Pid, name: &str) -> Option<std::fs::File> {
    std::fs::File::open(format!("/proc/{}/{name}", in_proc(pid).ok()??)).ok()
}

/// The pids of all processes in the mounted `/proc`. These pids may belong to an outer pid namespace, so
/// [`pid_of`] must translate them.
///
/// # Errors
///
/// `/proc` cannot be read.
pub(crate) fn numbers() -> io::Result<Vec<i32>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir("/proc").map_err(|error| within(Path::new("/proc"), &error))? {
        numbers.extend(entry?.file_name().to_str().and_then(|name| name.parse::<i32>().ok()));
    }
    Ok(numbers)
}

/// Translates a pid in the mounted `/proc` to the pid of the same process in the harness's pid namespace;
/// `None` if the process has ended.
///
/// # Errors
///
/// As for [`stat`].
pub(crate) fn pid_of(number: i32) -> io::Result<Option<Pid>> {
    // `NSpid` lists one pid of the process for each nested pid namespace, beginning with the namespace of the
    // mounted `/proc`. The last pid of the harness itself shows which position in `NSpid` belongs to the
    // harness's namespace.
    let pids = |process: &str| -> io::Result<Vec<i32>> {
        let status = parse::<Status>(format!("/proc/{process}/status"))?;
        Ok(status.and_then(|status| status.nspid).unwrap_or_default())
    };
    let our_level = pids("self")?.len().saturating_sub(1);
    Ok(pids(&number.to_string())?.get(our_level).copied().map(Pid::from_raw))
}

/// Translates a pid in the harness's pid namespace to the pid of the same process in the mounted `/proc`;
/// `None` if there is no process with this pid.
fn in_proc(pid: Pid) -> io::Result<Option<Pid>> {
    let pidfd = match Pidfd::open(pid) {
        Ok(pidfd) => pidfd,
        Err(error) if is_not_found(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    let path = PathBuf::from(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()));
    let text = fs::read_to_string(&path).map_err(|error| within(&path, &error))?;
    let field = text.lines().find_map(|line| line.strip_prefix("Pid:")).map(str::trim);
    // The field `Pid` is -1 if the process was reaped, and 0 if the mounted `/proc` does not contain the
    // process.
    let seen = field.and_then(|field| field.parse::<i32>().ok()).filter(|&seen| seen > 0);
    Ok(seen.map(Pid::from_raw))
}

fn read(path: &Path) -> io::Result<Option<Stat>> {
    Ok(parse(path)?.map(|stat: process::Stat| Stat {
        id: stat.pid.cast_unsigned(),
        state: stat.state,
        start_ticks: stat.starttime,
        cpu_ticks: stat.utime + stat.stime,
    }))
}

/// Parses a file of the mounted `/proc`; `None` if its process has ended. Unlike [`FromRead::from_file`],
/// this function accepts names of programs and files that are not UTF-8.
pub(crate) fn parse<T: FromRead>(path: impl AsRef<Path>) -> io::Result<Option<T>> {
    let path = path.as_ref();
    let parsed = read_text(path)?.map(|text| T::from_read(text.as_bytes()));
    parsed.transpose().map_err(|error| within(path, &io::Error::other(error)))
}

/// Reads a file; `None` if its process has ended.
fn read_text(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if is_not_found(&error) => Ok(None),
        Err(error) => Err(within(path, &error)),
    }
}

/// True if the process or file does not exist (ENOENT), or if the process ended between the opening and the
/// reading of the file (ESRCH).
fn is_not_found(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ESRCH)
}

fn within(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("read {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_thread_may_contain_any_bytes() {
        nix::sys::prctl::set_name(c"a) T 1 (b:\xff").expect("a thread may rename itself");
        let stat = read(Path::new("/proc/thread-self/stat")).expect("it is valid").expect("it exists");
        assert_eq!(stat.state, 'R');
        assert!(parse::<Status>("/proc/thread-self/status").expect("it is valid").is_some());
    }

    #[test]
    fn this_process_is_alive_and_its_threads_are_listed() {
        let own = stat(Pid::this()).expect("/proc is readable").expect("this process exists");
        assert!(own.is_alive());
        // The test harness runs each test in its own thread, in addition to the main thread.
        assert!(threads(Pid::this()).expect("/proc is readable").len() > 1);
    }

    #[test]
    fn a_process_that_does_not_exist_is_none() {
        // Linux never assigns a pid above 2^22.
        let unused = Pid::from_raw(1 << 23);
        assert_eq!(stat(unused).expect("a missing process is not an error"), None);
        assert!(threads(unused).expect("a missing process is not an error").is_empty());
    }
}
