//! Linearizability for the caller's own model.
//!
//! The search works on a [`ModelCall`], whose fields could contradict each other. A [`Call`] cannot.

use std::fmt::{self, Debug};
use std::hash::Hash;

use stateright::semantics::SequentialSpec;

use crate::finding::Budget;
use crate::linearizable::judge;
use crate::model::{ModelCall, ObjectJudgement, SpecModel};

/// One operation on an object with the specification `S`.
///
/// Times may have any unit, but must come from one clock. Calls with equal times are concurrent. Leave out a
/// call that has certainly had no effect.
pub struct Call<S: SequentialSpec> {
    op: S::Op,
    invoked: u64,
    /// The reply, and the time at which it arrived.
    response: Option<(S::Ret, u64)>,
}

impl<S: SequentialSpec> Call<S> {
    /// A call that was `invoked` at one time, and `returned` its reply at another.
    ///
    /// # Errors
    ///
    /// Fails if it returned before it was invoked.
    pub fn answered(op: S::Op, invoked: u64, reply: S::Ret, returned: u64) -> Result<Self, ReversedTimes> {
        if returned < invoked {
            return Err(ReversedTimes { invoked, returned });
        }
        Ok(Self { op, invoked, response: Some((reply, returned)) })
    }

    /// A call without a reply, such as one that timed out. It may take effect at any later time, or never.
    pub fn unanswered(op: S::Op, invoked: u64) -> Self {
        Self { op, invoked, response: None }
    }
}

impl<S: SequentialSpec<Op: Debug, Ret: Debug>> Debug for Call<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.op, self.invoked)?;
        match &self.response {
            Some((reply, returned)) => write!(f, " returned {reply:?} at {returned}"),
            None => write!(f, " never returned"),
        }
    }
}

/// The error for a call that returned before it was invoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReversedTimes {
    invoked: u64,
    returned: u64,
}

impl fmt::Display for ReversedTimes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the call that was invoked at {} cannot have returned at {}", self.invoked, self.returned)
    }
}

impl std::error::Error for ReversedTimes {}

/// The result of [`check_calls`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Linearizability {
    /// Some order of the calls agrees with their times and with the specification.
    Holds,
    /// No order does.
    Violated {
        /// The positions of a few calls that prove it.
        proof: Vec<usize>,
    },
    /// The search has used up its budget.
    Unknown,
}

/// Checks whether the calls on one object, which begins in the state `initial`, are linearizable.
///
/// # Panics
///
/// May panic if the specification is not deterministic, or if equal states have different hashes.
pub fn check_calls<S>(initial: &S, calls: &[Call<S>], budget: Budget) -> Linearizability
where
    S: SequentialSpec<Op: Clone + Debug + Sync, Ret: Clone + Debug + Sync> + Clone + PartialEq + Hash,
{
    // Only the order of the times matters, and the search reserves the largest one for "never".
    let mut times = Vec::new();
    for call in calls {
        times.push(call.invoked);
        times.extend(call.response.as_ref().map(|(_, returned)| *returned));
    }
    times.sort_unstable();
    let rank = |time: u64| times.partition_point(|&other| other < time) as u64;

    let mut converted = Vec::new();
    for (id, Call { op, invoked, response }) in calls.iter().enumerate() {
        let (ret, returned) = response.clone().unzip();
        converted.push(ModelCall {
            id,
            op: op.clone(),
            ret,
            invoked: rank(*invoked),
            returned: returned.map(rank),
        });
    }
    match judge(&SpecModel(initial.clone()), &converted, budget) {
        ObjectJudgement::Linearizable => Linearizability::Holds,
        ObjectJudgement::NotLinearizable(core) => {
            Linearizability::Violated { proof: core.iter().map(|call| call.id).collect() }
        }
        ObjectJudgement::Unknown { .. } => Linearizability::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use stateright::semantics::register::{Register, RegisterOp, RegisterRet};

    use super::*;

    fn read(invoked: u64, value: u8, returned: u64) -> Result<Call<Register<u8>>, ReversedTimes> {
        Call::answered(RegisterOp::Read, invoked, RegisterRet::ReadOk(value), returned)
    }

    #[test]
    fn a_write_that_timed_out_may_or_may_not_take_effect() {
        for (value, holds) in [(0, true), (1, true), (99, false)] {
            let calls =
                [Call::unanswered(RegisterOp::Write(1), 1), read(3, value, 4).expect("it is ordered")];
            assert_eq!(check_calls(&Register(0), &calls, Budget::default()) == Linearizability::Holds, holds);
        }
    }

    #[test]
    fn an_answer_at_the_last_possible_time_counts() {
        let calls = [read(1, 99, u64::MAX).expect("it is ordered")];
        assert_eq!(
            check_calls(&Register(0), &calls, Budget::default()),
            Linearizability::Violated { proof: vec![0] }
        );
    }

    #[test]
    fn reversed_times_are_refused() {
        let error = read(5, 0, 2).expect_err("it is reversed");
        assert_eq!(error.to_string(), "the call that was invoked at 5 cannot have returned at 2");
    }
}
