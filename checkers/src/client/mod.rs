//! Checkers of what clients observed, except linearizability: lost writes, weaker guarantees, transactions,
//! watches and elections among clients.

mod delivery;
mod eventual_set;
pub(crate) mod exclusion;
mod graph;
pub(crate) mod leases;
pub(crate) mod logged_once;
pub(crate) mod lost_writes;
mod observation;
pub(crate) mod one_response;
pub mod sequential;
pub(crate) mod staleness;
pub mod transactions;
pub(crate) mod watch;
pub(crate) mod workload;

pub use delivery::{CHECKER as DELIVERY, unordered_queue};
pub use eventual_set::eventual_set;
pub(crate) use observation::observable_writes;
pub use observation::unless_unobserved;
