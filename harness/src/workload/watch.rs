//! Registers that clients write, delete and read, while other clients watch all of them.
//!
//! The readers are the watchers. A watcher normally continues after its last event, or at the revision of a
//! reported compaction. Sometimes it starts again at another revision, because a store has separate code for
//! each case:
//!
//! - At an older revision, the node reads the events from its storage, or reports a compaction.
//! - After the newest revision that any watcher has seen, the watcher acts like a client that comes from
//!   another node. This revision may be in the future of its own node.

use std::collections::BTreeMap;

use evidence::history::{Completion, Op, OpKind, Reply, Revision, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Part, Workload};

/// Number of registers in use at the same time.
const KEYS_IN_USE: usize = 5;
/// Number of operations on a register before it is replaced. Deletes make long histories hard to check.
const OPERATIONS_PER_KEY: u32 = 40;
/// Maximum number of revisions by which a watcher goes back.
const REWIND_MAX: Revision = 100;

pub(super) const WATCH: Workload = Workload {
    name: "watch",
    about: "registers that are written and deleted, and watchers that follow all updates and resume at a revision",
    operation_kinds: &[OpKind::Watch, OpKind::Write, OpKind::Delete, OpKind::Read],
    generator: || {
        // The client watches the keys with this prefix.
        let keys = Keys::new("w", KEYS_IN_USE, OPERATIONS_PER_KEY);
        Box::new(Watchers { keys, last_value: 0, next: BTreeMap::new() })
    },
    ..DEFAULTS
};

struct Watchers {
    keys: Keys<()>,
    last_value: Value,
    /// The revision at which the watcher in each slot continues.
    next: BTreeMap<u32, Revision>,
}

impl Generator for Watchers {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        if slot.part == Part::Reader {
            let next = self.next.get(&slot.number).copied().unwrap_or(1);
            let from = match rng.random_range(0..20) {
                0 => next.saturating_sub(rng.random_range(1..=REWIND_MAX)).max(1),
                1 => self.next.values().copied().max().unwrap_or(next),
                _ => next,
            };
            return Op::Watch { from };
        }
        let key = self.keys.draw(rng).name.clone();
        match rng.random_range(0..6) {
            0 => Op::Read { key },
            1 | 2 => Op::Delete { key },
            _ => {
                self.last_value += 1;
                Op::Write { key, value: self.last_value }
            }
        }
    }

    fn completed(&mut self, slot: ClientSlot, op: &Op, completion: &Completion) {
        let &Op::Watch { from } = op else { return };
        let next = match completion {
            Completion::Ok(Reply::Events { events }) => {
                events.last().map_or(from, |last| last.revision.saturating_add(1))
            }
            Completion::Ok(Reply::Compacted { revision }) => *revision,
            Completion::Ok(_) | Completion::Fail { .. } | Completion::Info { .. } => from,
        };
        self.next.insert(slot.number, next);
    }

    fn final_reads(&self) -> Vec<Op> {
        self.keys.reads()
    }
}
