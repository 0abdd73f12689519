//! The input and the result of a check of one object.

use super::Model;

/// One operation of an object, in the form that the search engines use.
#[derive(Debug)]
pub struct ModelCall<M: Model> {
    /// An identifier that the caller chooses. The search does not interpret this identifier.
    pub id: usize,
    /// The request.
    pub op: M::Op,
    /// The reply; `None` if the operation never returned. An operation that never returned may have taken
    /// effect at any time after its invocation, or never.
    pub ret: Option<M::Ret>,
    /// The time at which the operation was invoked.
    pub invoked: u64,
    /// The time at which the operation returned; `None` if it never returned. Operations with equal times are
    /// concurrent.
    pub returned: Option<u64>,
}

impl<M: Model> Clone for ModelCall<M> {
    fn clone(&self) -> Self {
        ModelCall {
            id: self.id,
            op: self.op.clone(),
            ret: self.ret.clone(),
            invoked: self.invoked,
            returned: self.returned,
        }
    }
}

/// The judgement of one object.
#[derive(Clone, Debug)]
pub enum ObjectJudgement<M: Model> {
    /// The calls have a valid order, which was replayed against the model.
    Linearizable,
    /// The calls have no valid order. The variant contains the core: a small set of calls that proves this.
    /// The replies in the core of a list contain only the elements that the violation concerns.
    NotLinearizable(Vec<ModelCall<M>>),
    /// The search used up its budget before it had a result.
    Unknown {
        /// The number of configurations that the search tried.
        configurations: u64,
        /// The ids of the calls in the longest valid order that the search found for a part of the calls.
        ordered: Vec<usize>,
    },
}
