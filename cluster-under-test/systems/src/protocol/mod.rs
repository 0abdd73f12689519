//! The interface of the clients that send operations to a system under test, and a client for each protocol.

use std::collections::HashMap;
use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

use evidence::history::FailureReason;
use evidence::history::Object;
use evidence::history::{Completion, MicroOp, NodeId, Op, Value};
use evidence::trace::SecondResponse;

use self::shared_answers::SharedAnswers;
use crate::error::Result;
use crate::node::settings::Reads;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

pub(crate) mod etcd;
pub(crate) mod grpc;
pub(crate) mod http;
#[cfg(test)]
pub(crate) mod http_stub;
pub(crate) mod operations;
pub(crate) mod redis;
pub(crate) mod shared_answers;

/// The maximum size of a response without large values. All clients of a run can hold one at the same time.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// A logical client that performs one operation at a time. The client reports a failed operation as a
/// completion, never as a Rust error.
///
/// The completion `fail` guarantees that the operation had no effect and never will. If the outcome of an
/// operation is unknown, the client must return `info`. A client must not retry an operation, because the
/// operation could then take effect twice.
pub trait Client: Send {
    /// Creates the data that the workload needs, before the first operation.
    fn prepare(&mut self) -> BoxFuture<'_, crate::error::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Waits until the client can send an operation at once, so that its own start does not count as latency
    /// of the system. If the start fails, the next operation reports the reason.
    fn ready(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Does the work of the client between two operations, such as keeping a lease alive. The caller drops
    /// the future of `idle` when the next operation is due. This future completes only if the process must
    /// react immediately, for example because the client has lost its lease.
    fn idle(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    /// Returns the second responses to earlier requests that the client has received since the last call.
    /// Most protocols cannot deliver a second response.
    fn take_second_responses(&mut self) -> Vec<SecondResponse> {
        Vec::new()
    }

    /// The node to which the last operation went in the end, after refusals and redirects. `None` stands for
    /// the client's own node.
    fn last_node(&self) -> Option<NodeId> {
        None
    }

    /// Lets the next operation, if it is a read, use the answers that other clients get from the same nodes.
    /// Only a client that follows redirects gains from this.
    fn share_next_read(&mut self, _answers: SharedAnswers) {}

    /// Performs the operation and returns its completion.
    fn invoke<'a>(&'a mut self, op: &'a Op) -> BoxFuture<'a, Completion>;
}

/// The options of a client, in addition to the address of its node.
#[derive(Clone, Copy, Debug)]
pub struct ClientOptions {
    /// The timeout of an operation, which includes all requests of the operation.
    pub timeout: Duration,
    /// The consistency of the client's reads.
    pub reads: Reads,
    /// The type of the objects that the client accesses. For example, an `add` to a set needs a different
    /// request than an `add` to a counter.
    pub object: Object,
    /// The condition of updates. Only the client for etcd's gateway uses this option.
    pub guard: Guard,
    /// How updates depend on a lease. `None` if the client uses no leases.
    pub lease: Option<Lease>,
    /// Which values of registers are large.
    pub padding: Padding,
}

/// Makes some values of registers large. The size depends only on the value, so a compare-and-set can repeat
/// the text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Padding {
    /// The size of a large value; 0 if there are none.
    pub bytes: usize,
    /// One of this many values is large.
    pub one_in: u64,
}

impl Padding {
    /// The maximum size of a response, which may contain a large value in Base64.
    pub(crate) fn response_bytes_max(self) -> usize {
        RESPONSE_BYTES_MAX + 2 * self.bytes
    }

    /// The decimal digits of a value, after as many zeros as its size requires.
    pub(crate) fn text(self, key: &str, value: Value) -> String {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((key, value));
        let digits = value.to_string();
        let bytes = if hash.is_multiple_of(self.one_in) { self.bytes } else { 0 };
        "0".repeat(bytes.saturating_sub(digits.len())) + &digits
    }
}

/// The condition under which an update takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// An update of a list or a counter requires that the key still has the revision that the client has
    /// read.
    Revision,
    /// Each write of a register is a transaction whose condition applies to a range of keys.
    Range,
    /// An update of a list or a counter has no condition. If the system applies it twice, it takes effect
    /// twice.
    Unguarded,
}

/// How updates depend on a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lease {
    /// The client holds a lock that expires with the lease. Writes do not check the lock.
    Bare,
    /// The client holds a lock as with `Bare`, and each write contains the fencing token of the lock. So a
    /// write takes effect only while the client still holds the lock.
    Fenced,
}

/// A future that a trait object returns.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The reply of a successful operation, or the completion of a failed operation.
pub(crate) type OpResult<T> = Result<T, Completion>;

pub(crate) fn fail<T>(reason: impl Into<FailureReason>) -> OpResult<T> {
    Err(Completion::Fail { reason: reason.into() })
}

pub(crate) fn info<T>(reason: impl Into<FailureReason>) -> OpResult<T> {
    Err(Completion::Info { reason: reason.into() })
}

/// Whether an operation without a response has an unknown outcome. A read or a watch has simply failed.
pub(crate) fn may_change_state(op: &Op) -> bool {
    !op.is_read_only() && !matches!(op, Op::Watch { .. })
}

/// Applies one operation of a transaction to the lists that the transaction has read.
fn apply(op: &MicroOp, lists: &mut HashMap<&str, Vec<Value>>) -> MicroOp {
    let list = lists.get_mut(op.key()).expect("every key of the transaction was read");
    match op {
        MicroOp::Append { value, .. } => {
            list.push(*value);
            op.clone()
        }
        read @ MicroOp::Read { .. } => {
            MicroOp::Read { key: read.key().to_owned(), values: Some(list.clone()) }
        }
    }
}

/// The reason why a request failed.
#[derive(Debug)]
pub struct RequestError {
    /// Whether the request may have taken effect, or may still take effect.
    pub may_have_effect: bool,
    /// The cause, for the history.
    pub reason: FailureReason,
}

impl RequestError {
    pub(crate) fn unsent(reason: impl Display) -> Self {
        Self { may_have_effect: false, reason: reason.to_string().into() }
    }

    /// The node has answered, but the answer cannot be decoded.
    pub(crate) fn undecodable(reason: impl Display) -> Self {
        Self { may_have_effect: true, reason: FailureReason::invalid_response(&reason.to_string()) }
    }

    /// The answer is longer than this limit.
    pub(crate) fn too_large(bytes_max: usize) -> Self {
        Self::undecodable(format_args!("it is larger than the limit of {} MiB", bytes_max >> 20))
    }

    pub(crate) fn sent(reason: impl Display) -> Self {
        Self { may_have_effect: true, reason: reason.to_string().into() }
    }
}

/// Opens a connection to a node, and never to another server of this machine.
async fn connect(address: impl Into<std::net::SocketAddr>) -> std::io::Result<tokio::net::TcpStream> {
    let address = address.into();
    sandbox::net::foreign::check_port(address)?;
    tokio::net::TcpStream::connect(address).await.inspect(sandbox::net::send_without_delay)
}
