//! Groups the operations of a history by key, and processes the keys in parallel on all cores.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};

use crate::history::Operation;

/// The key of the only object in a history that another tool recorded without keys.
pub const ONLY_KEY: &str = "x";

/// The minimum number of operations for which threads save more time than their start takes.
const PARALLEL_OPERATIONS_MIN: usize = 2000;

/// Returns the operations of each key. Transactions are left out, because a transaction can access several
/// keys.
pub fn by_key<'h>(
    operations: impl IntoIterator<Item = &'h Operation>,
) -> BTreeMap<&'h str, Vec<&'h Operation>> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        if let Some(key) = operation.op.key() {
            keys.entry(key).or_default().push(operation);
        }
    }
    keys
}

/// Applies `work` to each key, in parallel on all cores. Returns the results in the order of the keys.
pub fn for_each_key<R: Send + Sync>(
    keys: &BTreeMap<&str, Vec<&Operation>>,
    work: impl Fn(&str, &[&Operation]) -> R + Sync,
) -> Vec<R> {
    if keys.values().map(Vec::len).sum::<usize>() < PARALLEL_OPERATIONS_MIN {
        return keys.iter().map(|(key, operations)| work(key, operations)).collect();
    }
    let jobs = Mutex::new(keys.iter().enumerate());
    let next = || jobs.lock().expect("no thread panics while it takes a key").next();
    let results: Vec<OnceLock<R>> = keys.iter().map(|_| OnceLock::new()).collect();
    in_threads(&|| {
        while let Some((index, (key, operations))) = next() {
            results[index].get_or_init(|| work(key, operations));
        }
    });
    results.into_iter().map(|slot| slot.into_inner().expect("every key was taken by one thread")).collect()
}

/// Runs `work` once on each core.
fn in_threads(work: &(dyn Fn() + Sync)) {
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
}
