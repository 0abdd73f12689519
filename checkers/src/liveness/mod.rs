//! Checkers of whether the cluster works at all: nodes keep running, a connected majority serves its clients, and all
//! nodes recover after the faults.

mod availability;
mod bounds;
mod crashes;
mod exemption;
pub mod measures;
mod outage;
mod recovery;
mod service;

pub(crate) use availability::Availability;
pub(crate) use bounds::Bounds;
pub(crate) use crashes::Crashes;
pub use crashes::STOP_AFTER_DISK_ERROR_NS;
pub(crate) use recovery::Recovery;
