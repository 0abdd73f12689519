//! An election from the point of view of the service: one process at a time is the leader, until it resigns
//! or its session expires.
//!
//! The history does not show when a session expires. So a process may be elected while, according to the
//! history, another process is still the leader. Such an election is a violation only if the service later
//! informs the previous leader that it led *until it resigned*.
//!
//! Each new leader gets a higher token than all earlier leaders. Other clients use the tokens to recognize an
//! old leader that does not know yet that it was deposed.
//!
//! ```text
//! p1  elected 7 ──────────────────── deposed       right: its session expired before p2 was elected
//! p2              elected 8 ── resigned
//!
//! p1  elected 7 ──────────────────── resigned      wrong: both led when p2 was elected
//! p2              elected 8 ── resigned
//! ```

use evidence::history::{Op, Operation, ProcessId, Reply, Value, Values};
use stateright::semantics::SequentialSpec;

use super::{Model, ObjectModel, unsupported};

/// One election.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Election {
    /// The token of the newest leader, even after this leader has resigned.
    pub newest: Option<Value>,
    /// The newest leader; `None` after this leader has resigned.
    pub leader: Option<ProcessId>,
}

/// The result of a campaign or a resignation, as the service reported it to the client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ElectionStep {
    /// The process was elected.
    Elected {
        /// The new leader.
        process: ProcessId,
        /// A number that distinguishes this leader from earlier leaders.
        token: Value,
    },
    /// The process was the leader until it resigned.
    Resigned {
        /// The previous leader.
        process: ProcessId,
    },
    /// A result that does not change the state of the election: the process had been deposed before it
    /// resigned, or the client received no reply.
    Nothing,
}

impl Election {
    /// Applies a reported result to the election if the result is possible in the current state. Returns
    /// whether the result is possible.
    fn step(&mut self, step: &ElectionStep) -> bool {
        match *step {
            ElectionStep::Elected { process, token } => {
                let possible = self.newest.is_none_or(|newest| newest < token);
                if possible {
                    *self = Self { newest: Some(token), leader: Some(process) };
                }
                possible
            }
            ElectionStep::Resigned { process } => {
                let possible = self.leader == Some(process);
                if possible {
                    self.leader = None;
                }
                possible
            }
            ElectionStep::Nothing => true,
        }
    }
}

impl SequentialSpec for Election {
    type Op = ElectionStep;
    type Ret = Reply;

    /// Returns the reply of the service. If the step is impossible in the current state, the reply does not
    /// match the step, because no correct reply exists.
    fn invoke(&mut self, step: &ElectionStep) -> Reply {
        match (self.step(step), step) {
            (true, &ElectionStep::Elected { token, .. }) => Reply::Elected { token },
            (true, ElectionStep::Resigned { .. }) => Reply::Resigned,
            (true, ElectionStep::Nothing) | (false, _) => Reply::Deposed,
        }
    }

    fn is_valid_step(&mut self, step: &ElectionStep, _ret: &Reply) -> bool {
        self.step(step)
    }
}

impl Model for Election {
    fn is_pure(step: &ElectionStep, _ret: Option<&Reply>) -> bool {
        *step == ElectionStep::Nothing
    }

    fn explain(&self, step: &ElectionStep, _ret: &Reply, values: &Values) -> String {
        match (step, self.leader, self.newest) {
            (ElectionStep::Elected { .. }, _, Some(newest)) => {
                format!("an earlier leader has token {}, and tokens must increase", values.show(newest))
            }
            (_, Some(leader), _) => format!("p{} leads", leader.0),
            (_, None, _) => "no process leads".to_owned(),
        }
    }
}

impl ObjectModel for Election {
    fn op(operation: &Operation) -> ElectionStep {
        let process = operation.process;
        match (&operation.op, operation.reply()) {
            (Op::Campaign { .. }, Some(&Reply::Elected { token })) => {
                ElectionStep::Elected { process, token }
            }
            (Op::Resign { .. }, Some(Reply::Resigned)) => ElectionStep::Resigned { process },
            (Op::Campaign { .. } | Op::Resign { .. }, _) => ElectionStep::Nothing,
            (other, _) => unsupported(other, "election"),
        }
    }
}
