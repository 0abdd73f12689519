//! The files of a run, and their verdict. Nothing here starts a node or formats a report.

pub mod appendix;
pub(crate) mod argument;
pub(crate) mod disk_use;
pub(crate) mod earlier;
pub mod evidence;
pub(crate) mod exact;
pub mod findings;
mod history_file;
pub(crate) mod history_source;
pub(crate) mod judgement;
pub mod locate;
pub mod run_dir;
pub mod steps;
pub(crate) mod symptom;
