//! Queues of unique elements.
//!
//! A queue cannot be read without removing an element. So clients of type [`Part::Reader`] only dequeue.
//! About as many clients are of type [`Part::Mixed`] and mostly enqueue, so queues stay short. A node with
//! old data may report that a queue is empty although it contains an element. The checkers detect this
//! violation.

use evidence::history::{Completion, Object, Op, OpKind, Reply, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Part, Workload};

pub(super) const QUEUE: Workload = Workload {
    name: "queue",
    object: Object::Queue,
    about: "independent queues: enqueue a unique element, dequeue (both guarded by the revision)",
    operation_kinds: &[OpKind::Enqueue, OpKind::Dequeue],
    generator: || Box::new(Queues { keys: Keys::usual("q"), next_element: 0, waiting: Vec::new() }),
    ..DEFAULTS
};

struct Queues {
    keys: Keys<()>,
    next_element: Value,
    /// The elements that may still be in a queue, each with the key of its queue.
    waiting: Vec<(Value, String)>,
}

impl Generator for Queues {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        let is_dequeue = slot.part == Part::Reader || rng.random_ratio(1, 4);
        let key = self.keys.draw(rng).name.clone();
        if is_dequeue {
            return Op::Dequeue { key };
        }
        self.next_element += 1;
        let value = self.next_element;
        self.waiting.push((value, key.clone()));
        Op::Enqueue { key, value }
    }

    fn completed(&mut self, _slot: ClientSlot, op: &Op, completion: &Completion) {
        let removed = match (op, completion) {
            (Op::Dequeue { .. }, Completion::Ok(Reply::Dequeue { value: Some(value) })) => value,
            (Op::Enqueue { value, .. }, Completion::Fail { .. }) => value,
            _ => return,
        };
        self.waiting.retain(|(value, _)| value != removed);
    }

    /// Empties every queue: one dequeue for each element that may still be in the queue, and one dequeue that
    /// must find the queue empty.
    fn final_reads(&self) -> Vec<Op> {
        let mut dequeues = Vec::new();
        for key in self.keys.used() {
            let waiting = self.waiting.iter().filter(|(_, queue)| *queue == key).count();
            dequeues.extend(std::iter::repeat_n(Op::Dequeue { key }, waiting + 1));
        }
        dequeues
    }
}
