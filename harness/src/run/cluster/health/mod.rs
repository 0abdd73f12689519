//! What goes wrong by itself: errors, crashes, busy loops and a machine that runs out of something.

pub(super) mod crash_report;
pub(super) mod error_logs;
pub(super) mod errors;
pub(super) mod exits;
pub(super) mod shortages;
pub(super) mod spins;
pub(super) mod supervisor;
