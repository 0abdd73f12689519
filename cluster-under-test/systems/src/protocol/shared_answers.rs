//! Lets clients that read the same key at the same time share the answers of the nodes.
//!
//! After a run, each key is read through each node. Where followers refuse or redirect, all of these reads
//! end at the leader, which would commit an entry for each. With shared answers, every node is still asked
//! for every key, but only once.
//!
//! A shared answer must not make a correct read look stale. So a client takes only an answer that was
//! requested after its own operation began: the node has then produced it within that operation.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hyper::body::Bytes;
use hyper::http::response::Parts;

use super::RequestError;

/// The answers that a group of clients shares. A clone belongs to the same group.
#[derive(Clone, Default)]
pub struct SharedAnswers {
    /// The number of operations that have begun. It orders events that a stepped clock shows at one instant.
    operations: Arc<AtomicU64>,
    answers: Arc<parking_lot::Mutex<HashMap<Question, LatestAnswer>>>,
}

/// The client that holds this lock is asking the question, and the others wait for its answer.
type LatestAnswer = Arc<tokio::sync::Mutex<Option<Answer>>>;

/// A request to one node.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct Question {
    pub(crate) node: SocketAddr,
    pub(crate) path: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Bytes,
}

struct Answer {
    /// The number of operations that had begun when the request was sent.
    operations: u64,
    response: (Parts, Bytes),
}

/// The access of one operation to the shared answers.
pub(crate) struct Share {
    shared: SharedAnswers,
    /// The number of operations that began before this one.
    operation: u64,
}

impl SharedAnswers {
    /// Notes that an operation has begun. Its invocation must be in the history already.
    pub(crate) async fn begin(self) -> Share {
        let operation = self.operations.fetch_add(1, Ordering::SeqCst);
        // The other clients of the group can now begin as well, before the first request is sent.
        tokio::task::yield_now().await;
        Share { shared: self, operation }
    }
}

impl Share {
    /// Returns an answer to the question that is recent enough, or else awaits `ask` and shares its answer.
    /// An error concerns the connection of one client, and is not shared.
    pub(crate) async fn answer(
        &self,
        question: Question,
        ask: impl Future<Output = Result<(Parts, Bytes), RequestError>>,
    ) -> Result<(Parts, Bytes), RequestError> {
        let latest = Arc::clone(self.shared.answers.lock().entry(question).or_default());
        let mut latest = latest.lock().await;
        if let Some(answer) = latest.as_ref().filter(|answer| answer.operations > self.operation) {
            return Ok(answer.response.clone());
        }

        let operations = self.shared.operations.load(Ordering::SeqCst);
        let response = ask.await?;
        *latest = Some(Answer { operations, response: response.clone() });
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks the node at this port, which would now answer with `text`. Returns the answer that arrives.
    async fn read(share: &Share, port: u16, text: &'static str) -> Bytes {
        let node = ([127, 0, 0, 1], port).into();
        let question = Question { node, path: "/x".into(), headers: BTreeMap::new(), body: Bytes::new() };
        let response = hyper::Response::new(Bytes::from(text)).into_parts();
        share.answer(question, async { Ok(response) }).await.unwrap().1
    }

    #[tokio::test]
    async fn an_answer_is_shared_only_with_reads_of_the_same_node_that_had_begun() {
        let shared = SharedAnswers::default();
        let (first, second) = tokio::join!(shared.clone().begin(), shared.clone().begin());
        assert_eq!(read(&first, 1, "old").await, "old");
        assert_eq!(read(&second, 1, "new").await, "old");
        assert_eq!(read(&second, 2, "other").await, "other");

        let later = shared.begin().await;
        assert_eq!(read(&later, 1, "new").await, "new");
    }
}
