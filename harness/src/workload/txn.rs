//! Transactions over several lists. Each transaction appends unique elements and reads whole lists.
//!
//! The lists show the order in which transactions took effect, so the checker can find cycles of
//! dependencies, as Elle does. A transaction that appends fails if another client changes one of its lists at
//! the same time. A failed transaction has no effect, so no read may return its elements.

use evidence::history::{MicroOp, Object, Op, OpKind, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Part, Workload};

/// Maximum number of reads and appends in a transaction. In longer transactions, conflicts with other
/// transactions are more frequent.
const STEPS_MAX: u32 = 4;
/// Number of lists that each transaction reads at the end of the run.
const FINAL_READS: usize = 8;

pub(super) const TXN: Workload = Workload {
    name: "txn",
    object: Object::List,
    about: "transactions that append to and read several lists (guarded by the revision of each list)",
    operation_kinds: &[OpKind::Txn],
    generator: || Box::new(ListTransactions { keys: Keys::usual("t"), next_element: 0 }),
    ..DEFAULTS
};

struct ListTransactions {
    keys: Keys<()>,
    next_element: Value,
}

impl Generator for ListTransactions {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        let mut step = |rng: &mut Pcg64Mcg| {
            let key = self.keys.draw(rng).name.clone();
            if slot.part == Part::Reader || !rng.random_ratio(1, 2) {
                return MicroOp::Read { key, values: None };
            }
            self.next_element += 1;
            MicroOp::Append { key, value: self.next_element }
        };
        let steps = rng.random_range(1..=STEPS_MAX);
        Op::Txn { ops: (0..steps).map(|_| step(rng)).collect() }
    }

    fn final_reads(&self) -> Vec<Op> {
        let used = self.keys.used();
        let read = |key: &String| MicroOp::Read { key: key.clone(), values: None };
        used.chunks(FINAL_READS).map(|keys| Op::Txn { ops: keys.iter().map(read).collect() }).collect()
    }
}
