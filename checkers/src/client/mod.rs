//! Checkers of what clients observed, except linearizability: lost writes, weaker guarantees, transactions, watches and
//! elections.

mod delivery;
mod exclusion;
mod graph;
mod logged_once;
pub(crate) mod lost_writes;
mod one_response;
mod restoration;
mod sequential;
mod staleness;
pub mod transactions;
mod watch;
mod words;

pub(crate) use delivery::Delivery;
pub(crate) use exclusion::Exclusion;
pub(crate) use logged_once::LoggedOnce;
pub(crate) use lost_writes::LostWrites;
pub(crate) use one_response::OneResponse;
pub(crate) use restoration::Restoration;
pub use sequential::Sequential;
pub use staleness::Staleness;
pub use transactions::Append;
pub(crate) use watch::Watch;
