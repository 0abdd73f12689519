//! Locks with leases, as in etcd and Consul: if the owner of a lock stops renewing its lease, the lock is
//! released after some seconds.
//!
//! The checkers verify that at most one process at a time believes that it holds a lock. Leases cannot
//! guarantee this rule, because the owner uses its own clock, but the lease expires by the clock of the
//! cluster. Either clock may stop or run fast. So a run is valid if its faults affect neither clients nor
//! clocks. With faults that affect clients or clocks, two processes may believe that they hold the same lock.
//!
//! A process releases only a lock that it holds. After the release, the process no longer believes that it
//! holds the lock, whatever the outcome of the release is.

use std::collections::HashMap;
use std::time::Duration;

use evidence::history::{Completion, Object, Op, OpKind};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use systems::Lease;

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Load, Workload};

/// Number of locks in use at the same time. There are fewer locks than clients by default, so that another
/// client already waits for a lock when the owner loses the lock.
const KEYS_IN_USE: usize = 5;
/// Number of attempts to acquire a lock before a new lock replaces it.
const OPERATIONS_PER_KEY: u32 = 80;
/// Time for which a client holds a lock, in milliseconds. This time can be longer than the lease, so that the
/// client must renew the lease, even while the cluster elects a new leader.
const HOLDS_MS: std::ops::Range<u64> = 100..4000;

pub(super) const LEASED_LOCK: Workload = Workload {
    name: "leased-lock",
    object: Object::Lock,
    about: "independent locks with a lease that the owner renews: acquire, release",
    operation_kinds: &[OpKind::Acquire, OpKind::Release],
    // The owner of a lock sends no requests, and the other clients wait for the lock, so the default rate of
    // operations is low.
    load: Some(Load { concurrency: 10, rate: 10, time_limit_s: 30 }),
    lease: Some(Lease::Bare),
    generator: || {
        Box::new(LeasedLocks {
            keys: Keys::new("ll", KEYS_IN_USE, OPERATIONS_PER_KEY),
            slots: HashMap::new(),
        })
    },
    ..DEFAULTS
};

struct LeasedLocks {
    keys: Keys<()>,
    /// The lock that the client of each slot holds or has requested.
    slots: HashMap<u32, RequestedLock>,
}

struct RequestedLock {
    key: String,
    holds: Duration,
    is_held: bool,
}

impl Generator for LeasedLocks {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        if let Some(lock) = self.slots.get(&slot.number).filter(|lock| lock.is_held) {
            return Op::Release { key: lock.key.clone() };
        }
        let key = self.keys.draw(rng).name.clone();
        let holds = Duration::from_millis(rng.random_range(HOLDS_MS));
        self.slots.insert(slot.number, RequestedLock { key: key.clone(), holds, is_held: false });
        Op::Acquire { key }
    }

    fn completed(&mut self, slot: ClientSlot, op: &Op, completion: &Completion) {
        let lock = self.slots.get_mut(&slot.number).expect("the client has requested a lock");
        lock.is_held = matches!((op, completion), (Op::Acquire { .. }, Completion::Ok(_)));
    }

    fn holds(&self, slot: ClientSlot) -> Option<Duration> {
        self.slots.get(&slot.number).filter(|lock| lock.is_held).map(|lock| lock.holds)
    }
}
