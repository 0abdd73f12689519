//! Checkers of what clients observed, except linearizability: lost writes, weaker guarantees, transactions, watches and
//! elections.

mod delivery;
mod eventual_counter;
mod eventual_set;
mod exclusion;
pub mod graph;
mod logged_once;
pub(crate) mod lost_writes;
mod one_response;
mod restoration;
mod sequential;
mod staleness;
pub mod transactions;
mod watch;

pub use delivery::{Delivery, unordered_queue};
pub use eventual_counter::eventual_counter;
pub use eventual_set::eventual_set;
pub(crate) use exclusion::Exclusion;
pub(crate) use logged_once::LoggedOnce;
pub(crate) use lost_writes::LostWrites;
pub(crate) use one_response::OneResponse;
pub(crate) use restoration::Restoration;
pub use sequential::Sequential;
pub use staleness::Staleness;
pub use transactions::Isolated;
pub(crate) use watch::Watch;
