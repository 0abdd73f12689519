//! Counts the available CPUs, and runs work on them in parallel.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sandbox::os::cpus;

/// Calls `work` for each item, on `jobs` threads. Items are started in order. The iterator may wait before it
/// returns one.
///
/// Each item is processed by a single thread from start to end. So `work` may start a child process that gets
/// a signal when its parent thread ends (`PR_SET_PDEATHSIG`).
pub(crate) fn work_on<T>(items: impl Iterator<Item = T> + Send, jobs: usize, work: impl Fn(T) + Sync) {
    let items = Mutex::new(items.fuse());
    let next = || items.lock().next();
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| std::iter::from_fn(next).for_each(&work));
        }
    });
}

/// The number of CPUs that this process may use.
pub(crate) fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Returns a function that counts how many of these CPUs have been idle since this call, on average. Under
/// the quota of a container, all work of the host counts against them.
pub(crate) fn measure_idle_cores() -> impl FnOnce() -> f64 {
    let allowed = cpus::allowed();
    let beyond_quota = allowed.len().saturating_sub(cores());
    let idle_time = move || {
        let times = cpus::idle_times();
        allowed.iter().filter_map(|cpu| times.get(cpu)).sum::<Duration>()
    };
    let began = Instant::now();
    let before = idle_time();
    move || idle_time().saturating_sub(before).div_duration_f64(began.elapsed()) - beyond_quota as f64
}

/// Runs each seed once, on all CPUs, and returns the results by seed.
pub fn sweep<T: Send>(seeds: Range<u64>, run: impl Fn(u64) -> T + Sync) -> BTreeMap<u64, T> {
    let results = Mutex::new(BTreeMap::new());
    work_on(seeds, cores(), |seed| {
        let result = run(seed);
        results.lock().insert(seed, result);
    });
    results.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_can_include_the_highest_seeds() {
        let results = sweep(u64::MAX - 3..u64::MAX, |seed| seed);
        assert_eq!(results.into_keys().collect::<Vec<_>>(), [u64::MAX - 3, u64::MAX - 2, u64::MAX - 1]);
    }
}
