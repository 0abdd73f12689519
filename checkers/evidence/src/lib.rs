//! What a run records: its [`history`], the [traces](trace) of its nodes, and what it was expected to exercise.
//!
//! Nodes, clients and the nemesis write these types, and the crate `history-checker` judges them. This crate also derives
//! facts from them, such as the [`connectivity`] of the nodes, but it makes no verdict.

pub mod history;
mod run;
pub mod text;
pub mod timeline;

pub use history::trace;
pub use run::{
    Bound, CheckerOutput, Consistency, Evidence, Exception, Expectations, ExpectedFault, MajorityService,
    Observable, Quirk, RaftSettings, ServiceTimes, TimeLimit, TraceCoverage, disturbance, gaps, level,
    overload, receipts, restorations, summary,
};
pub use timeline::connectivity;
