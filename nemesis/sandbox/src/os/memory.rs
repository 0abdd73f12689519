//! Detects that the kernel's out-of-memory killer has ended a process. Its SIGKILL looks like any other.

use std::fs;
use std::io::{self, Write};
use std::sync::LazyLock;

static KILLS_AT_START: LazyLock<u64> = LazyLock::new(kills);

/// Notes how many processes the kernel has killed before this one began. Call it before any fork.
pub fn watch() {
    LazyLock::force(&KILLS_AT_START);
}

/// Makes the kernel kill this process and its descendants before their supervisor, which must survive to name
/// the reason. See proc_pid_oom_score_adj(5).
pub(crate) fn volunteer() {
    // Where this file is missing, the kernel chooses by size alone.
    let _ = fs::write("/proc/self/oom_score_adj", "1000");
}

/// The likely reason for a SIGKILL that the harness has not sent; `None` if the kernel has killed nothing
/// since [`watch`].
pub fn lack() -> Option<String> {
    let of = limit().unwrap_or_else(|| "this machine".to_owned());
    (kills() > *KILLS_AT_START).then(|| format!("for lack of memory within {of}"))
}

/// Names the limit of a container. Before the kernel kills a process for it, it evicts program code, which
/// makes everything crawl.
pub fn limit() -> Option<String> {
    super::resources::memory_limit().map(|bytes| format!("the limit of {} MiB", bytes >> 20))
}

/// The exit status that passes on the end of a run by this signal. After a lack of memory, it also prints an
/// error.
pub(crate) fn status_after(signal: i32) -> i32 {
    let reason = match lack() {
        Some(reason) if signal == libc::SIGKILL => reason,
        _ => return 128 + signal,
    };
    // A closed pipe must not change the status.
    let _ = writeln!(
        io::stderr(),
        "error: the kernel has killed the run {reason}; that is not a bug in the system under test"
    );
    let _ = writeln!(
        io::stderr(),
        "help: raise the limit, or lower --jobs, --nodes or --value-bytes; faulty disks are in memory too"
    );
    255
}

/// The count is that of the whole machine, also in a container.
fn kills() -> u64 {
    let counts = fs::read_to_string("/proc/vmstat").unwrap_or_default();
    counts.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok()).unwrap_or(0)
}
