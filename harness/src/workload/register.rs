//! Registers with read, write and compare-and-set.
//!
//! Every value is written at most once in a run, so the value of a read identifies the write. A compare-and-set expects
//! the last value that any client has read or written, so that many compare-and-set operations succeed.

use checkers::Consistency;
use checkers::history::{Completion, Object, Op, OpKind, Reply, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use systems::Guard;

use super::keys::Keys;
use super::{ClientSlot, Generator, Part, Workload};

pub(super) const REGISTER: Workload = Workload {
    name: "register",
    object: Object::Register,
    about: "independent registers: read, write a unique value, compare-and-set",
    operation_kinds: &[OpKind::Read, OpKind::Write, OpKind::Cas],
    generator: || Box::new(CasRegisters { keys: Keys::usual("r"), next_value: 0 }),
    load: None,
    lease: None,
    guard: Guard::Revision,
    consistency: Consistency::Linearizable,
};

struct CasRegisters {
    /// The state of each key is the last value that a client has read from it or written to it.
    keys: Keys<Option<Value>>,
    next_value: Value,
}

impl Generator for CasRegisters {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        let drawn = self.keys.draw(rng);
        let (key, seen) = (drawn.name.clone(), drawn.state);
        let kind = match slot.part {
            Part::Mixed => rng.random_range(0..3),
            Part::Reader => 0,
        };
        let mut unique = || {
            self.next_value += 1;
            self.next_value
        };
        match (kind, seen) {
            (0, _) => Op::Read { key },
            // Without a known value, a compare-and-set is not possible.
            (1, _) | (_, None) => Op::Write { key, value: unique() },
            (_, Some(from)) => Op::Cas { key, from, to: unique() },
        }
    }

    fn completed(&mut self, _slot: ClientSlot, op: &Op, completion: &Completion) {
        let (key, seen) = match (op, completion) {
            (Op::Read { key }, Completion::Ok(Reply::Read { value })) => (key, *value),
            (Op::Write { key, value }, Completion::Ok(Reply::Write)) => (key, Some(*value)),
            (Op::Cas { key, to, .. }, Completion::Ok(Reply::Swapped)) => (key, Some(*to)),
            (Op::Cas { key, .. }, Completion::Ok(Reply::NotSwapped { seen })) => (key, *seen),
            _ => return,
        };
        if let Some(last_seen) = self.keys.state(key) {
            *last_seen = seen.or(*last_seen);
        }
    }

    fn final_reads(&self) -> Vec<Op> {
        self.keys.reads()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_compare_and_set_expects_the_last_known_value() {
        let mut registers = (REGISTER.generator)();
        let slot = ClientSlot::of(0, 1);
        let mut rng = Pcg64Mcg::seed_from_u64(3);
        let first = loop {
            match registers.next(slot, &mut rng) {
                op @ Op::Write { .. } => break op,
                _ => continue,
            }
        };
        registers.completed(slot, &first, &Completion::Ok(Reply::Write));
        let Op::Write { key: written, value } = first else { unreachable!("it is a write") };
        let swap = loop {
            match registers.next(slot, &mut rng) {
                Op::Cas { key, from, .. } if key == written => break from,
                _ => continue,
            }
        };
        assert_eq!(swap, value);
    }
}
