//! The pool of threads on which all runs are performed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread;

use parking_lot::Mutex;

/// Calls `work` for each item, on `jobs` threads. Items are started in order. The iterator may wait before it returns one.
///
/// Each item is processed by a single thread from start to end. So `work` may start a child process that gets a signal
/// when its parent thread ends (`PR_SET_PDEATHSIG`).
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
