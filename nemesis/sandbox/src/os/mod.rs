//! Finds, observes and signals OS processes. The network, the disks, the clocks and the faults use this
//! module.

pub mod cpus;
pub mod go_functions;
mod mark;
pub mod memory;
mod node_processes;
mod pidfd;
mod privileges;
pub mod proc;
pub mod resources;
pub(crate) mod seccomp;
mod throttle;
mod trial;

pub(crate) use mark::ProcessMark;
pub use node_processes::{NodeProcess, NodeProcesses};
pub(crate) use pidfd::Pidfd;
pub use pidfd::check_kernel;
pub use privileges::is_root;
pub(crate) use privileges::{remedy, with_profile};
pub use throttle::{ListPids, Throttle};
pub use trial::{DEFECT_HELP, Defect, MissingCapability, ProbeError, may_fork};
pub(crate) use trial::{in_child, read_to_end, thread_count};
