//! Small random histories. Each history depends only on its seed. So if two checkers disagree on a history,
//! the seed is sufficient to reproduce the disagreement.
//!
//! The histories contain unique and repeated values, equal times, wrong replies, and operations of each kind
//! that never return. They also contain refused compare-and-sets with and without the current value in the
//! reply.

use checkers::linearizable::ModelCall;
use checkers::model::Register;
use evidence::history::{Op, Reply};

use super::load::{Load, perform};
use super::rng::SeededRng;

/// Generates the history for a seed.
pub fn draw(seed: u64) -> Vec<ModelCall<Register>> {
    // Scramble the seed first, so that consecutive seeds give independent sequences of random numbers.
    let mut rng = SeededRng::new(SeededRng::new(seed).roll());
    let mut calls = perform(Load {
        operations: 4 + rng.below(14) as usize,
        clients: 2 + rng.below(4) as usize,
        cas: rng.percent(60),
        values: rng.percent(60).then(|| 2 + rng.below(3)),
        reports_seen: rng.percent(50),
        never_return_percent: [0, 10, 30][rng.below(3) as usize],
        violation: false,
        seed: rng.roll(),
    });
    if rng.percent(67) {
        for _ in 0..=rng.below(2) {
            falsify(&mut calls, &mut rng);
        }
    }
    if rng.percent(25) {
        // Round the times, so that some neighboring times become equal. The rounding can make more operations
        // concurrent, but never fewer.
        let grain = 2 + rng.below(3);
        for call in &mut calls {
            call.invoked /= grain;
            call.returned = call.returned.map(|returned| returned / grain);
        }
    }
    calls
}

/// Changes the reply of a read to another value of the history, or inverts the outcome of a compare-and-set.
fn falsify(calls: &mut [ModelCall<Register>], rng: &mut SeededRng) {
    let source = rng.below(calls.len() as u64) as usize;
    let other = match calls[source].op {
        Op::Write { value, .. } | Op::Cas { to: value, .. } => Some(value),
        _ => None,
    };
    let call = rng.below(calls.len() as u64) as usize;
    let call = &mut calls[call];
    call.ret = match call.ret.take() {
        Some(Reply::Read { .. }) => Some(Reply::Read { value: other }),
        Some(Reply::Swapped) if rng.percent(50) => Some(Reply::Mismatch),
        Some(Reply::Swapped) => Some(Reply::NotSwapped { seen: other }),
        Some(Reply::NotSwapped { .. } | Reply::Mismatch) if rng.percent(50) => Some(Reply::Swapped),
        same => same,
    };
}
