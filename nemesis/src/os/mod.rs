//! Finds, observes and signals OS processes. The sandbox, the disks, the clocks and the faults use this module.

mod node_processes;
mod pidfd;
pub mod proc;
mod throttle;
mod trial;

pub use node_processes::{NodeProcess, NodeProcesses};
pub(crate) use pidfd::Pidfd;
pub use throttle::{ListPids, Throttle};
pub use trial::{DEFECT_HELP, Defect, MissingCapability, TrialError};
pub(crate) use trial::{in_child, may_fork, read_to_end, thread_count};
