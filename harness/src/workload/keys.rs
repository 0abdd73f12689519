//! The keys of a workload. A few keys are in use at any time. After some operations, a key is replaced by a
//! new one.
//!
//! Keys are replaced for two reasons. First, the time to check a key grows with the number of its concurrent
//! operations. Second, a key may become unusable, for example a lock whose owner is unknown.

use evidence::history::Op;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

/// The keys of a run. Each key in use has a state of type `S`.
pub(super) struct Keys<S> {
    prefix: &'static str,
    in_use_max: usize,
    operations_max: u32,
    in_use: Vec<KeyInUse<S>>,
    made: u32,
}

pub(super) struct KeyInUse<S> {
    pub(super) name: String,
    pub(super) state: S,
    operations: u32,
}

impl<S: Default> Keys<S> {
    /// Creates the keys `x1`, `x2`, … for the prefix `x`. `in_use_max` keys are in use at the same time, each
    /// for `operations_max` operations.
    pub(super) fn new(prefix: &'static str, in_use_max: usize, operations_max: u32) -> Self {
        Self { prefix, in_use_max, operations_max, in_use: Vec::new(), made: 0 }
    }

    /// Like [`Keys::new`], with the numbers that suit most workloads.
    pub(super) fn usual(prefix: &'static str) -> Self {
        Self::new(prefix, 5, 120)
    }

    /// Selects a random key for the next operation.
    pub(super) fn draw(&mut self, rng: &mut Pcg64Mcg) -> &mut KeyInUse<S> {
        let slot = rng.random_range(0..self.in_use_max);
        while self.in_use.len() < self.in_use_max {
            let key = self.fresh();
            self.in_use.push(key);
        }
        if self.in_use[slot].operations == self.operations_max {
            self.in_use[slot] = self.fresh();
        }
        let key = &mut self.in_use[slot];
        key.operations += 1;
        key
    }

    /// The state of a key, if it is still in use.
    pub(super) fn state(&mut self, name: &str) -> Option<&mut S> {
        self.in_use.iter_mut().find(|key| key.name == name).map(|key| &mut key.state)
    }

    /// Replaces a key before it has reached its number of operations.
    pub(super) fn replace(&mut self, name: &str) {
        if let Some(slot) = self.in_use.iter().position(|key| key.name == name) {
            self.in_use[slot] = self.fresh();
        }
    }

    /// All keys that had at least one operation.
    pub(super) fn used(&self) -> Vec<String> {
        let is_unused =
            |name: &String| self.in_use.iter().any(|key| key.name == *name && key.operations == 0);
        let names = (1..=self.made).map(|number| format!("{}{number}", self.prefix));
        names.filter(|name| !is_unused(name)).collect()
    }

    /// One read of each key that had an operation.
    pub(super) fn reads(&self) -> Vec<Op> {
        self.used().into_iter().map(|key| Op::Read { key }).collect()
    }

    fn fresh(&mut self) -> KeyInUse<S> {
        self.made += 1;
        KeyInUse { name: format!("{}{}", self.prefix, self.made), state: S::default(), operations: 0 }
    }
}
