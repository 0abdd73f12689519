//! What a run records: its [`history`], the [traces](trace) of its nodes, and what it was expected to
//! exercise.
//!
//! This crate is internal to the program `harness`, and its interface may change in any release.
//!
//! Nodes, clients and the nemesis write these types, and the crate `checkers` judges them. This crate
//! also derives facts from them, such as the [`connectivity`] of the nodes, but it leaves verdicts to the
//! checkers.
//!
//! ```
//! use evidence::{Evidence, history::History, timeline::Timeline};
//!
//! let text = r#"{"format":2,"kind":"history","origin_ns":0,"system":"mykv","workload":"register","seed":1}
//! {"time":1,"type":"invoke","process":0,"node":"n1","f":"write","key":"x","value":7}
//! {"time":2,"type":"ok","process":0,"reply":"write"}
//! "#;
//! let (history, _warnings) = History::parse(text, "history.jsonl")?;
//! // An invocation and its completion are one operation.
//! assert_eq!(history.operations().len(), 1);
//!
//! let timeline = Timeline::from_evidence(&Evidence::from(history));
//! assert_eq!(timeline.counts().get("answers", None), 1);
//! # Ok::<(), evidence::history::json::Malformed>(())
//! ```

pub mod history;
mod run;
pub mod text;
pub mod timeline;

pub use history::trace;
pub use run::{
    Bound, CheckerOutput, Consistency, Evidence, Exception, Expectations, ExpectedFault, LEASE_RATE_PERCENT,
    MAIN_GROUP, MajorityService, NO_LOGS, NodeGroup, Observable, Observables, Part, Quirk, RaftSettings,
    ServiceTimes, TimeLimit, Tolerance, Topology, disturbance, gaps, level, overload, receipts, script,
    summary,
};
pub use timeline::connectivity;
