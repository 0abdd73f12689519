//! Runs the linearizability checker `porcupine-rs` on the same calls as our checker.
//!
//! It does not support operations that never return. As in Porcupine, an operation that never
//! returned gets a return time after the end of the history. Reads that never returned are left out, because
//! they returned no value. The type [`Step`] is small and can be copied, so that our types do not slow
//! it down.

use checkers::linearizable::ModelCall;
use checkers::model::Register;
use evidence::history::{Op, Reply};

/// An operation on a register, with its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Read(Option<u64>),
    Write(u64),
    Swapped {
        from: u64,
        to: u64,
    },
    /// A compare-and-set that was refused without returning the current value.
    Refused {
        from: u64,
    },
    /// A compare-and-set that was refused although the register held the expected value, which is always a
    /// violation.
    Impossible,
    /// A compare-and-set that never returned.
    MaybeSwapped {
        from: u64,
        to: u64,
    },
}

impl Step {
    /// Returns the state after this operation; `None` if the operation is not possible.
    fn apply(self, state: Option<u64>) -> Option<Option<u64>> {
        match self {
            Step::Read(seen) => (state == seen).then_some(state),
            Step::Write(value) => Some(Some(value)),
            Step::Swapped { from, to } => (state == Some(from)).then_some(Some(to)),
            Step::Refused { from } => (state != Some(from)).then_some(state),
            Step::Impossible => None,
            Step::MaybeSwapped { from, to } => Some(if state == Some(from) { Some(to) } else { state }),
        }
    }

    fn from_call(call: &ModelCall<Register>) -> Option<Step> {
        match (&call.op, &call.ret) {
            (Op::Cas { from, .. }, Some(Reply::NotSwapped { seen })) if *seen == Some(*from) => {
                Some(Step::Impossible)
            }
            (_, Some(Reply::Read { value } | Reply::NotSwapped { seen: value })) => Some(Step::Read(*value)),
            (&Op::Write { value, .. }, _) => Some(Step::Write(value)),
            (&Op::Cas { from, to, .. }, Some(Reply::Swapped)) => Some(Step::Swapped { from, to }),
            (&Op::Cas { from, .. }, Some(_)) => Some(Step::Refused { from }),
            (&Op::Cas { from, to, .. }, None) => Some(Step::MaybeSwapped { from, to }),
            _ => None,
        }
    }
}

/// An operation with a return time, possibly after the end of the history.
#[derive(Clone, Copy)]
pub struct Returning {
    invoked: u64,
    returned: u64,
    step: Step,
}

pub fn returning(calls: &[ModelCall<Register>]) -> Vec<Returning> {
    let mut end = calls.iter().map(|call| call.returned.unwrap_or(call.invoked)).max().unwrap_or(0);
    let steps = calls.iter().filter_map(|call| Some((call, Step::from_call(call)?)));
    steps
        .map(|(call, step)| {
            let returned = call.returned.unwrap_or_else(|| {
                end += 1;
                end
            });
            Returning { invoked: call.invoked, returned, step }
        })
        .collect()
}

#[derive(Clone)]
struct PorcupineRegister;

impl porcupine_rs::Model for PorcupineRegister {
    type State = Option<u64>;
    type Op = Step;
    type Metadata = ();

    fn init() -> Option<u64> {
        None
    }

    fn step(state: &Option<u64>, step: &Step) -> (bool, Option<u64>) {
        step.apply(*state).map_or((false, *state), |after| (true, after))
    }
}

/// Returns true if `porcupine-rs` finds the calls linearizable. The check runs on the current thread and has
/// no time limit.
pub fn porcupine(calls: &[Returning]) -> bool {
    let stamp = |time: u64| i64::try_from(time).expect("the times of a generated history are small");
    let operations: Vec<_> = calls
        .iter()
        .map(|call| porcupine_rs::Operation::<PorcupineRegister> {
            client_id: None,
            call_time: stamp(call.invoked),
            return_time: stamp(call.returned),
            op: call.step,
            metadata: None,
        })
        .collect();
    porcupine_rs::check_operations(&operations)
}
