//! Checkers of whether the cluster works at all: nodes keep running, a connected majority serves its clients, and all
//! nodes recover after the faults.

pub(crate) mod availability;
pub(crate) mod bounds;
pub(crate) mod crashes;
mod exemption;

mod outage;
pub(crate) mod recovery;
mod service;
mod unanswered;

pub use crashes::STOP_LIMIT_NS;
