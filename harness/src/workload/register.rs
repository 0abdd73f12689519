//! Registers with read, write, compare-and-set and delete.
//!
//! Every value is written at most once in a run, so the value of a read identifies the write. A
//! compare-and-set expects the last value that any client has read or written, so that many compare-and-set
//! operations succeed.
//!
//! A lost write stays unnoticed if another one replaces its value before a read. So some writes get a key
//! of their own, which the final reads check.
//!
//! A delete makes the empty value repeat, so its key needs the slow search of the checker. So only separate
//! keys with few operations are deleted. About half of them end empty, and show if a deleted value returns.

use std::collections::VecDeque;

use evidence::Consistency;
use evidence::history::{Completion, Object, Op, OpKind, Reply, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use systems::Guard;

use super::keys::Keys;
use super::{ClientSlot, Generator, Part, Workload, has_written};

pub(super) const REGISTER: Workload = Workload {
    name: "register",
    object: Object::Register,
    about: "independent registers: read, write a unique value, compare-and-set, and delete if the clients can",
    operation_kinds: &[OpKind::Read, OpKind::Write, OpKind::Cas],
    generator: || Box::new(CasRegisters::new("r", "rd", "ro")),
    load: None,
    lease: None,
    guard: Guard::Revision,
    consistency: Consistency::Linearizable,
};

/// The operations of [`REGISTER`] on keys that are soon left alone.
///
/// A replica that has skipped an entry, or has applied one that was never committed, is right again after the
/// next write of that key. [`REGISTER`] overwrites about 97 % of all values. Here, the final reads and the
/// digests still show a third of them.
pub(super) const FRESH_REGISTER: Workload = Workload {
    name: "fresh-register",
    about: "like `register`, but each key gets only a few updates, so that later ones do not hide a damaged replica",
    generator: || {
        Box::new(FreshRegisters { registers: CasRegisters::new("f", "fd", "fo"), written: VecDeque::new() })
    },
    ..REGISTER
};

/// One in this number of acknowledged updates is the last one of its key.
const LAST_UPDATE_EVERY: Value = 3;
/// Reads choose among the keys of this number of acknowledged updates.
const RECENT_UPDATES: usize = 4;
/// One in this number of operations uses a key that can be deleted.
const DELETABLE_EVERY: u32 = 10;
/// The number of operations on such a key.
const DELETABLE_OPERATIONS: u32 = 16;
/// One in this number of updates is the only write of its key. Each such key costs a final read per node.
const ONCE_EVERY: Value = 20;

struct CasRegisters {
    /// The state of each key is the last value that a client has read from it or written to it.
    keys: Keys<Option<Value>>,
    /// The state of each key is whether it has been written since its last delete.
    deletable: Keys<bool>,
    once_prefix: &'static str,
    /// The keys that have got their only write.
    written_once: Vec<String>,
    has_deletes: bool,
    next_value: Value,
}

impl CasRegisters {
    fn new(prefix: &'static str, deletable_prefix: &'static str, once_prefix: &'static str) -> Self {
        let deletable = Keys::new(deletable_prefix, 1, DELETABLE_OPERATIONS);
        Self {
            keys: Keys::usual(prefix),
            deletable,
            once_prefix,
            written_once: Vec::new(),
            has_deletes: false,
            next_value: 0,
        }
    }

    fn write_to_new_key(&mut self) -> Op {
        let key = format!("{}{}", self.once_prefix, self.written_once.len() + 1);
        self.written_once.push(key.clone());
        self.next_value += 1;
        Op::Write { key, value: self.next_value }
    }

    /// Many stores refuse to delete a missing key, so writes and deletes alternate.
    fn write_or_delete(&mut self, rng: &mut Pcg64Mcg) -> Op {
        let drawn = self.deletable.draw(rng);
        let key = drawn.name.clone();
        if std::mem::take(&mut drawn.state) {
            return Op::Delete { key };
        }
        self.next_value += 1;
        Op::Write { key, value: self.next_value }
    }
}

impl Generator for CasRegisters {
    fn write_once(&mut self) -> Option<Op> {
        Some(self.write_to_new_key())
    }

    fn write_again(&mut self, key: &str) -> Option<Op> {
        self.next_value += 1;
        Some(Op::Write { key: key.to_owned(), value: self.next_value })
    }

    fn enable_deletes(&mut self) {
        self.has_deletes = true;
    }

    fn next_of(&mut self, kind: OpKind, rng: &mut Pcg64Mcg) -> Option<Op> {
        (kind == OpKind::Delete).then(|| self.write_or_delete(rng))
    }

    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        if self.has_deletes && rng.random_ratio(1, DELETABLE_EVERY) {
            if slot.part == Part::Mixed && rng.random_ratio(2, 3) {
                return self.write_or_delete(rng);
            }
            return Op::Read { key: self.deletable.draw(rng).name.clone() };
        }

        let drawn = self.keys.draw(rng);
        let key = drawn.name.clone();
        let seen = drawn.state;
        let kind = match slot.part {
            Part::Mixed => rng.random_range(0..3),
            Part::Reader => 0,
        };
        if kind != 0 && (self.next_value + 1).is_multiple_of(ONCE_EVERY) {
            return self.write_to_new_key();
        }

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
        if let Some(is_written) = self.deletable.state(key) {
            *is_written |= has_written(op, completion);
        }
    }

    fn final_reads(&self) -> Vec<Op> {
        let written_once = self.written_once.iter().map(|key| Op::Read { key: key.clone() }).collect();
        [written_once, self.deletable.reads(), self.keys.reads()].concat()
    }
}

struct FreshRegisters {
    registers: CasRegisters,
    /// The keys of the last acknowledged updates. A read of any other key could hardly be stale.
    written: VecDeque<String>,
}

impl Generator for FreshRegisters {
    fn write_once(&mut self) -> Option<Op> {
        self.registers.write_once()
    }

    fn write_again(&mut self, key: &str) -> Option<Op> {
        self.registers.write_again(key)
    }

    fn enable_deletes(&mut self) {
        self.registers.enable_deletes();
    }

    fn next_of(&mut self, kind: OpKind, rng: &mut Pcg64Mcg) -> Option<Op> {
        self.registers.next_of(kind, rng)
    }

    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        match self.registers.next(slot, rng) {
            Op::Read { .. } if !self.written.is_empty() => {
                Op::Read { key: self.written[rng.random_range(0..self.written.len())].clone() }
            }
            op => op,
        }
    }

    fn completed(&mut self, slot: ClientSlot, op: &Op, completion: &Completion) {
        self.registers.completed(slot, op, completion);
        let (Op::Write { key, value } | Op::Cas { key, to: value, .. }) = op else { return };
        let is_acknowledged = has_written(op, completion);
        if is_acknowledged {
            self.written.push_front(key.clone());
            self.written.truncate(RECENT_UPDATES);
        }
        // Replicas disagree most often about an update whose outcome is unknown.
        if matches!(completion, Completion::Info { .. })
            || (is_acknowledged && value % LAST_UPDATE_EVERY == 0)
        {
            self.registers.keys.replace(key);
        }
    }

    fn final_reads(&self) -> Vec<Op> {
        self.registers.final_reads()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_compare_and_set_expects_the_last_known_value() {
        let mut registers = (REGISTER.generator)();
        let slot = ClientSlot::new(0, 1);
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
