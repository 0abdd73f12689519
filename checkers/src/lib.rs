//! Checks recorded histories and traces.
//!
//! A checker is a function from [`Evidence`] to a [`Finding`]. A checker reads no clock and does no I/O, so the same
//! evidence and the same [`Budget`] always give the same finding. `HISTORY.md` specifies the formats of histories and
//! traces.

/// Tests the examples of the file `README.md`.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

mod availability;
mod believers;
mod bounds;
mod cause;
mod connectivity;
mod consistency;
mod counterexample;
mod coverage;
mod crashes;
mod delivery;
mod diagnosis;
mod disturbance;
mod event_ref;
mod evidence;
mod exclusion;
mod excuse;
pub mod explain;
pub mod finding;
mod hash;
pub mod history;
mod json;
pub mod judge;
mod keys;
mod leadership;
pub mod linearizable;
mod liveness;
pub mod log_lines;
mod logged_once;
mod lost_writes;
pub mod measures;
pub mod model;
mod one_response;
pub mod overload;
pub mod picture;
pub mod plain;
pub mod raft;
mod restoration;
mod same_configuration;
mod same_states;
mod service;
pub mod situations;
#[doc(hidden)]
pub mod story;
mod summary;
pub mod timeline;
pub mod trace;
pub mod transactions;
mod unproven;
mod unserved;
mod watch;

use availability::Availability;
pub use bounds::Bound;
use bounds::Bounds;
pub use consistency::{Sequential, Staleness};
pub use counterexample::Counterexample;
use coverage::Coverage;
use crashes::Crashes;
pub use crashes::STOP_AFTER_DISK_ERROR_NS;
use delivery::Delivery;
pub use diagnosis::Diagnosis;
use event_ref::EventRef;
pub use evidence::{
    Consistency, Evidence, Expectations, ExpectedFault, KnownLimit, MajorityService, RaftSettings,
    ServiceTimes, TraceCoverage,
};
use exclusion::Exclusion;
pub use finding::{Budget, Checker, Finding, NotChecked, Verdict, check, verdict};
pub use history::History;
pub use json::{Malformed, Warning};
pub use linearizable::Linearizable;
use liveness::Recovery;
use logged_once::LoggedOnce;
use lost_writes::LostWrites;
use one_response::OneResponse;
use restoration::Restoration;
use same_configuration::SameConfiguration;
use same_states::SameStates;
pub use situations::SITUATIONS;
pub use summary::Summary;
pub use timeline::Timeline;
pub use trace::Trace;
pub use transactions::Append;
use watch::Watch;

/// All checkers, in causal order. The violation of a rule can cause violations of rules later in the list, but rarely
/// of rules earlier in the list. The findings have the same order as the checkers, so the first invalid finding shows
/// the likely cause.
pub const CHECKERS: &[&dyn Checker] = &[
    // Data that nodes lose at restarts, and unsafe membership changes.
    &raft::DurableVotes,
    &raft::Monotone,
    &raft::Membership,
    // Elections and commits.
    &raft::Elections,
    &raft::ElectionSafety,
    &raft::DurableCommit,
    &raft::LeaderAppendOnly,
    &raft::LeaderCompleteness,
    // Differences between the logs or the states of nodes.
    &raft::LogMatching,
    &raft::StateMachineSafety,
    &raft::SnapshotMatchesLog,
    &SameConfiguration,
    &SameStates,
    // How nodes execute requests.
    &raft::AtMostOnce,
    &LoggedOnce,
    &OneResponse,
    &raft::Reads,
    // Results that clients observe.
    &Restoration,
    &LostWrites,
    &Delivery,
    &Exclusion,
    &Linearizable,
    &Sequential,
    &Staleness,
    &Append,
    &Watch,
    // Needless or missing elections and messages, which can interrupt the service.
    &raft::ReadQuorum,
    &raft::PreVote,
    &raft::CheckQuorum,
    &raft::MessageStorm,
    &raft::StableLeader,
    &raft::Replication,
    // Crashes, service to clients, and what the run exercised.
    &Crashes,
    &Recovery,
    &Availability,
    &Bounds,
    &Coverage,
];
