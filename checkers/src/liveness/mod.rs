//! Liveness: does the cluster work at all?
//!
//! A cluster that answers no request violates no safety property, so the other checkers would pass it. But a
//! finite history cannot refute "the cluster *eventually* serves". These checkers therefore test bounded
//! liveness: the cluster serves within a time limit, in the periods in which the recorded faults allow it to.
//!
//! | checker | property |
//! |---|---|
//! | [`availability`] | a connected majority serves during faults, and a healthy cluster always answers |
//! | [`recovery`] | after a heal, every node serves clients again |
//! | [`crashes`] | no node panics, exits by itself or spins |
//! | [`bounds`] | the counters of the run satisfy the `expect` and `assert` lines of its scenario |
//!
//! [`stuck`] is a part of `recovery`. The other modules are parts of `availability`: [`outage`] measures a
//! gap in the service, [`exceptions`] decides whether a correct cluster could have had it, [`service`]
//! applies both to each period, and [`unanswered`] finds dropped requests.
//!
//! Lateness can also come from a fault or from the test machine. So it is a violation only if neither the
//! faults in force ([`evidence::timeline::Health`]) nor a measured overload ([`evidence::overload`]) explains
//! it. What a checker ignores for one of these reasons is counted as an [`evidence::Exception`], or makes the
//! verdict unknown.

pub(crate) mod availability;
pub(crate) mod bounds;
pub(crate) mod crashes;
mod exceptions;
mod outage;
pub(crate) mod recovery;
pub(crate) mod refused_return;
mod rejoined;
mod service;
pub(crate) mod shortage;
mod stuck;
mod unanswered;
pub(crate) mod unreadable;

pub use crashes::STOP_LIMIT;
