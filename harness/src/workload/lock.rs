//! Locks without leases. A client acquires a lock by writing its own token if the key does not exist, and
//! releases it by deleting the token.
//!
//! The checkers verify that a lock with a token cannot be acquired, and that only the owner of the token can
//! release the lock. Effects outside the store are not checked. Without leases, a lock is never taken from a
//! silent process. A lock may stay locked forever if the outcome of an acquire or release is unknown. Like
//! every key, a lock is replaced after a number of operations.
//!
//! There is no read operation for locks, so clients of type [`Part::Reader`](super::Part) acquire locks like
//! all other clients.

use std::collections::HashMap;

use evidence::history::{Completion, Object, Op, OpKind};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Workload};

/// Number of locks in use at the same time: one for each client by default, so that most attempts succeed but
/// conflicts are common.
const KEYS_IN_USE: usize = 10;
/// Number of attempts to acquire a lock before a new lock replaces it.
const OPERATIONS_PER_KEY: u32 = 40;
/// Maximum number of failed releases of a lock. After this number, the client stops trying, because the lock
/// evidently does not contain the token of the client. The checkers report the failed releases as a
/// violation.
const RELEASES_MAX: u32 = 50;

pub(super) const LOCK: Workload = Workload {
    name: "lock",
    object: Object::Lock,
    about: "independent locks without leases, each with the token of its owner: acquire, release",
    operation_kinds: &[OpKind::Acquire, OpKind::Release],
    generator: || {
        Box::new(Locks { keys: Keys::new("l", KEYS_IN_USE, OPERATIONS_PER_KEY), held: HashMap::new() })
    },
    ..DEFAULTS
};

struct Locks {
    keys: Keys<()>,
    /// The lock that the client of each slot holds.
    held: HashMap<u32, OwnedLock>,
}

struct OwnedLock {
    key: String,
    failed_releases: u32,
}

impl Generator for Locks {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        if let Some(holding) = self.held.get(&slot.number) {
            let key = holding.key.clone();
            // Sometimes the owner tries to acquire its own lock again. The repeated attempt must fail, and it
            // extends the time for which the owner holds the lock.
            return if rng.random_ratio(1, 5) { Op::Acquire { key } } else { Op::Release { key } };
        }
        Op::Acquire { key: self.keys.draw(rng).name.clone() }
    }

    fn completed(&mut self, slot: ClientSlot, op: &Op, completion: &Completion) {
        match (op, completion) {
            (Op::Acquire { key }, Completion::Ok(_)) => {
                let holding = OwnedLock { key: key.clone(), failed_releases: 0 };
                self.held.insert(slot.number, holding);
            }
            (Op::Release { .. }, Completion::Fail { .. }) => {
                let holding =
                    self.held.get_mut(&slot.number).expect("a client releases only a lock that it holds");
                holding.failed_releases += 1;
                if holding.failed_releases == RELEASES_MAX {
                    self.held.remove(&slot.number);
                }
            }
            (Op::Release { .. }, Completion::Ok(_)) | (_, Completion::Info { .. }) => {
                self.held.remove(&slot.number);
            }
            _ => {}
        }
    }
}
