//! The CPUs that this process may use, and how busy they are.

use std::collections::BTreeMap;
use std::time::Duration;

use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

/// The unit of the times in `/proc/stat` on x86-64 and ARM, `1 / USER_HZ` seconds.
const PROC_STAT_UNIT: Duration = Duration::from_millis(10);

/// The numbers of the CPUs on which this process may run.
pub fn allowed() -> Vec<usize> {
    let set = sched_getaffinity(Pid::this()).unwrap_or_default();
    (0..CpuSet::count()).filter(|&processor| set.is_set(processor) == Ok(true)).collect()
}

/// Returns the idle time of each CPU since the boot. It is the fourth number of each line `cpuN`: see
/// proc_stat(5).
pub fn idle_times() -> BTreeMap<usize, Duration> {
    // `procfs_core::KernelStats` drops the CPU numbers, which have gaps if a CPU is offline.
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let parse = |line: &str| {
        let mut words = line.split(' ');
        let processor = words.next()?.strip_prefix("cpu")?.parse().ok()?;
        Some((processor, PROC_STAT_UNIT * words.nth(3)?.parse().ok()?))
    };
    text.lines().filter_map(parse).collect()
}
