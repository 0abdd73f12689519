//! Applies the field `expected_errors` to the client of any protocol.

use evidence::history::{Completion, NodeId, Op};
use evidence::trace::SecondResponse;

use super::pattern::{Pattern, Subject};
use crate::error::Result;
use crate::protocol::shared_answers::SharedAnswers;
use crate::protocol::{BoxFuture, Client, may_change_state};

/// A client whose errors count as declared if they match the pattern. An update may take effect despite such
/// an error, even if the protocol says otherwise.
pub(crate) struct ExpectingErrors(pub Box<dyn Client>, pub &'static Pattern);

pub(crate) fn is_expected(expected_errors: &Pattern, error: &str) -> bool {
    expected_errors.is_match(&Subject::new(error))
}

impl Client for ExpectingErrors {
    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            let mut completion = self.0.invoke(op).await;
            if let Completion::Fail { reason } | Completion::Info { reason } = &mut completion
                && is_expected(self.1, &reason.text)
            {
                reason.undeclared = false;
                if may_change_state(op) {
                    return Completion::Info { reason: reason.clone() };
                }
            }
            completion
        })
    }

    fn last_node(&self) -> Option<NodeId> {
        self.0.last_node()
    }

    fn share_next_read(&mut self, answers: SharedAnswers) {
        self.0.share_next_read(answers);
    }

    fn prepare(&mut self) -> BoxFuture<'_, Result<()>> {
        self.0.prepare()
    }

    fn ready(&mut self) -> BoxFuture<'_, ()> {
        self.0.ready()
    }

    fn idle(&mut self) -> BoxFuture<'_, ()> {
        self.0.idle()
    }

    fn take_second_responses(&mut self) -> Vec<SecondResponse> {
        self.0.take_second_responses()
    }
}
