//! Applies the field `expected_errors` to the client of any protocol.

use evidence::history::{Completion, NodeId, Op};
use evidence::trace::SecondResponse;

use super::pattern::{Pattern, Subject};
use crate::error::Result;
use crate::protocol::shared_answers::SharedAnswers;
use crate::protocol::{BoxFuture, Client};

/// A client whose errors count as declared if they match the pattern.
pub(crate) struct ExpectingErrors(pub Box<dyn Client>, pub &'static Pattern);

impl Client for ExpectingErrors {
    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            let mut completion = self.0.invoke(op).await;
            if let Completion::Fail { reason } | Completion::Info { reason } = &mut completion {
                reason.undeclared &= !self.1.is_match(&Subject::new(&reason.text));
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
