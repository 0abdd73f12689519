//! How a node starts and ends: its files, its host and its processes.

mod data_copy;
pub(super) mod hosts;
pub(super) mod launcher;
pub(super) mod machine;
pub(super) mod next_start;
pub(super) mod processes;
pub(super) mod specs;
