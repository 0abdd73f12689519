//! One queue of a message broker, which promises only at-least-once delivery.
//!
//! The queue is never replaced: brokers create queues slowly, and the checker needs no search. Clients of
//! type [`Part::Reader`] only dequeue. A consumer that was disconnected keeps its element until the broker
//! notices this, so the final reads wait for acknowledged elements even if the queue appears empty.

use std::collections::BTreeMap;

use evidence::Consistency;
use evidence::history::{Completion, Object, Op, OpKind, Reply, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::{ClientSlot, DEFAULTS, Generator, Part, Workload};

const KEY: &str = "work";
/// Clients of type [`Part::Mixed`] enqueue, but one operation in this number is a dequeue.
const DEQUEUE_EVERY: u32 = 20;

pub(super) const WORK_QUEUE: Workload = Workload {
    name: "work-queue",
    object: Object::Queue,
    about: "one queue of a message broker: every acknowledged element is dequeued at least once, in any order",
    operation_kinds: &[OpKind::Enqueue, OpKind::Dequeue],
    consistency: Consistency::AtLeastOnce,
    generator: || Box::new(WorkItems::default()),
    ..DEFAULTS
};

#[derive(Default)]
struct WorkItems {
    last: Value,
    /// The elements that may still be in the queue, each with whether its enqueue was acknowledged.
    waiting: BTreeMap<Value, bool>,
}

fn dequeue() -> Op {
    Op::Dequeue { key: KEY.to_owned() }
}

impl Generator for WorkItems {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        if slot.part == Part::Reader || rng.random_ratio(1, DEQUEUE_EVERY) {
            return dequeue();
        }
        self.last += 1;
        let value = self.last;
        self.waiting.insert(value, false);
        Op::Enqueue { key: KEY.to_owned(), value }
    }

    fn completed(&mut self, _slot: ClientSlot, op: &Op, completion: &Completion) {
        match (op, completion) {
            (Op::Enqueue { value, .. }, Completion::Ok(_)) => {
                self.waiting.entry(*value).and_modify(|is_acknowledged| *is_acknowledged = true);
            }
            (Op::Enqueue { value, .. }, Completion::Fail { .. })
            | (_, Completion::Ok(Reply::Dequeue { value: Some(value) })) => {
                self.waiting.remove(value);
            }
            _ => (),
        }
    }

    fn final_reads(&self) -> Vec<Op> {
        vec![dequeue(); self.waiting.len() + 1]
    }

    fn pending_read(&self) -> Option<Op> {
        self.waiting.values().any(|&is_acknowledged| is_acknowledged).then(dequeue)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn final_reads_continue_until_every_acknowledged_element_was_dequeued() {
        let mut generator = (WORK_QUEUE.generator)();
        let slot = ClientSlot::new(0, 3);
        let enqueue = generator.next(slot, &mut Pcg64Mcg::seed_from_u64(1));
        assert_eq!(generator.pending_read(), None);
        generator.completed(slot, &enqueue, &Completion::Ok(Reply::Enqueue));
        for value in [None, Some(1)] {
            assert_eq!(generator.pending_read(), Some(dequeue()));
            generator.completed(slot, &dequeue(), &Completion::Ok(Reply::Dequeue { value }));
        }
        assert_eq!(generator.pending_read(), None);
    }
}
