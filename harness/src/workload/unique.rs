//! Workloads whose clients either read a key or update it with a value that is unique in the run. So a read
//! identifies the updates that it shows.

use evidence::history::{Object, Op, OpKind, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use systems::{Guard, Lease};

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Load, Part, Workload};

/// Lists with two operations: append a unique element, and read the whole list.
///
/// A read returns the order of all earlier appends, so each read checks many operations.
pub(super) const APPEND: Workload = Workload {
    name: "append",
    object: Object::List,
    about: "independent lists: append a unique element (guarded by the revision), read the whole list",
    operation_kinds: &[OpKind::Append, OpKind::Read],
    generator: || appends("a"),
    ..DEFAULTS
};

/// The operations of [`APPEND`], sent as requests without a condition.
///
/// If a system applies a guarded append twice, the guard rejects the repetition, and no client notices it.
/// Without the guard, every later read contains the element twice.
pub(super) const UNGUARDED_APPEND: Workload = Workload {
    name: "unguarded-append",
    about: "independent lists: append a unique element without a guard, read; shows requests that are applied twice",
    guard: Guard::Unguarded,
    generator: || appends("ua"),
    ..APPEND
};

/// Lists that are read, changed and written back while the client holds a leased lock. This workload shows a
/// typical use of locks.
///
/// If two clients believe that they hold the lock, an acknowledged append can be lost. A **fence** prevents
/// this loss: each write compares the revision at which the lock was acquired. So the write of a client that
/// has lost the lock fails.
pub(super) const LOCKED_APPEND: Workload = Workload {
    name: "locked-append",
    about: "lists that a client reads, changes and writes back while it holds their leased lock",
    lease: Some(Lease::Bare),
    generator: || appends("la"),
    ..APPEND
};

pub(super) const FENCED_APPEND: Workload = Workload {
    name: "fenced-append",
    about: "like `locked-append`, but each write compares the revision at which the lock was acquired",
    lease: Some(Lease::Fenced),
    generator: || appends("fa"),
    ..APPEND
};

/// Sets with two operations: add a unique element, and read the whole set.
///
/// Each element is a separate key, so clients that add elements to the same set do not conflict with each
/// other. A read is a range request. Elements are never removed, so every read after the loss of an element
/// shows the loss.
pub(super) const SET: Workload = Workload {
    name: "set",
    object: Object::Set,
    about: "independent sets: add a unique element as a separate key, read all elements as one range",
    operation_kinds: &[OpKind::Add, OpKind::Read],
    generator: || updates(Keys::usual("s"), 3, |key, value| Op::Add { key, value }),
    ..DEFAULTS
};

/// Registers with reads and writes. Each write is a transaction that first compares a range of 1000 other
/// keys.
///
/// The comparison takes some time. If a node is killed during the comparison, its disk may show the log entry
/// as applied, but without the writes of this entry (etcd issue 13766). Each key is written only a few times,
/// so that the final reads, which go through every node, can still detect a lost write.
pub(super) const GUARDED_TXN: Workload = Workload {
    name: "guarded-txn",
    about: "independent registers: read, and write a unique value in a transaction that compares a range of 1000 keys",
    operation_kinds: &[OpKind::Read, OpKind::Write],
    // The default rate of operations is high, because a node must be busy when it is killed, and half of the
    // processes only read. The time limit allows several kills.
    load: Some(Load { concurrency: 48, rate: 600, time_limit_s: 60 }),
    guard: Guard::Range,
    generator: || updates(Keys::new("g", 16, 8), 6, |key, value| Op::Write { key, value }),
    ..DEFAULTS
};

struct UniqueUpdates {
    keys: Keys<()>,
    /// A client that also writes sends one read in this number of operations.
    read_every: u32,
    update: fn(String, Value) -> Op,
    last_value: Value,
}

fn appends(prefix: &'static str) -> Box<dyn Generator> {
    updates(Keys::usual(prefix), 3, |key, value| Op::Append { key, value })
}

fn updates(keys: Keys<()>, read_every: u32, update: fn(String, Value) -> Op) -> Box<dyn Generator> {
    Box::new(UniqueUpdates { keys, read_every, update, last_value: 0 })
}

impl Generator for UniqueUpdates {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        let is_read = slot.part == Part::Reader || rng.random_ratio(1, self.read_every);
        let key = self.keys.draw(rng).name.clone();
        if is_read {
            return Op::Read { key };
        }
        self.last_value += 1;
        (self.update)(key, self.last_value)
    }

    fn final_reads(&self) -> Vec<Op> {
        self.keys.reads()
    }
}
