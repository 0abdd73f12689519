//! Counters, which clients increment and read.

use evidence::history::{Completion, Object, Op, OpKind, Value};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use systems::Guard;

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Part, Workload};

/// Number of uncertain increments at which a counter is replaced. An increment is *uncertain* while it is in
/// progress, and forever if its outcome is unknown. Each can double the work of the checker.
const UNCERTAIN_MAX: u32 = 6;

/// Counters with two operations: increment by a unique amount, and read.
///
/// All increments of a counter have different amounts. So an increment whose outcome is unknown cannot hide
/// the loss of another increment, because the sum would differ.
pub(super) const COUNTER: Workload = Workload {
    name: "counter",
    object: Object::Counter,
    about: "independent counters: increment by a unique amount (guarded by the revision), read",
    operation_kinds: &[OpKind::Add, OpKind::Read],
    generator: || Box::new(Counters { keys: Keys::usual("c"), is_guarded: true }),
    ..DEFAULTS
};

/// Counters with two operations: increment by 1 without a condition, and read.
///
/// If a system applies an increment twice, the counter exceeds the number of increments. Each uncertain
/// increment can hide one repetition.
pub(super) const UNGUARDED_COUNTER: Workload = Workload {
    name: "unguarded-counter",
    object: Object::Counter,
    about: "independent counters: increment by 1 without a guard, read; shows requests that are applied twice",
    operation_kinds: &[OpKind::Add, OpKind::Read],
    guard: Guard::Unguarded,
    generator: || Box::new(Counters { keys: Keys::usual("uc"), is_guarded: false }),
    ..DEFAULTS
};

/// The numbers of increments that clients have sent to one counter.
#[derive(Default)]
struct Increments {
    all: Value,
    uncertain: u32,
}

struct Counters {
    keys: Keys<Increments>,
    is_guarded: bool,
}

impl Generator for Counters {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        let is_read = slot.part == Part::Reader || rng.random_ratio(1, 3);
        let drawn = self.keys.draw(rng);
        let key = drawn.name.clone();
        if is_read {
            return Op::Read { key };
        }
        drawn.state.all += 1;
        drawn.state.uncertain += 1;
        let value = if self.is_guarded { drawn.state.all } else { 1 };
        if drawn.state.uncertain == UNCERTAIN_MAX {
            self.keys.replace(&key);
        }
        Op::Add { key, value }
    }

    fn completed(&mut self, _slot: ClientSlot, op: &Op, completion: &Completion) {
        if let (Op::Add { key, .. }, Completion::Ok(_) | Completion::Fail { .. }) = (op, completion)
            && let Some(increments) = self.keys.state(key)
        {
            increments.uncertain -= 1;
        }
    }

    fn final_reads(&self) -> Vec<Op> {
        self.keys.reads()
    }
}
