//! Checks recorded histories and traces.
//!
//! A checker is a function from [`Evidence`] to a [`Finding`]. A checker reads no clock and does no I/O, so the same
//! evidence and the same [`Budget`] always give the same finding. `HISTORY.md` specifies the formats of histories and
//! traces.
//!
//! ```
//! use history_checker::{Budget, CHECKERS, Evidence, History, Verdict, check, verdict};
//!
//! // The write of 7 is acknowledged, and a later read does not see it.
//! let text = r#"{"format":2,"kind":"history","origin_ns":0,"system":"example","workload":"register","seed":1}
//! {"time":1,"type":"invoke","process":0,"node":"n1","f":"write","key":"x","value":7}
//! {"time":2,"type":"ok","process":0,"reply":"write"}
//! {"time":3,"type":"invoke","process":1,"node":"n2","f":"read","key":"x"}
//! {"time":4,"type":"ok","process":1,"reply":"read","value":null}
//! "#;
//! let (history, _warnings) = History::parse(text, "history.jsonl")?;
//! let findings = check(CHECKERS, &Evidence::from(history), Budget::default());
//! assert_eq!(verdict(&findings), Verdict::Invalid);
//! # Ok::<(), history_checker::Malformed>(())
//! ```
//!
//! # Your own model
//!
//! To check the linearizability of another kind of object, describe how it behaves with a single client: implement stateright's
//! [`SequentialSpec`](model::SequentialSpec), and wrap it in [`SpecModel`](model::SpecModel). This service hands out consecutive IDs:
//!
//! ```
//! use history_checker::Budget;
//! use history_checker::linearizable::{Call, ObjectJudgement, judge};
//! use history_checker::model::{SequentialSpec, SpecModel};
//!
//! #[derive(Clone, PartialEq, Hash)]
//! struct IdService {
//!     last: u64,
//! }
//!
//! impl SequentialSpec for IdService {
//!     type Op = ();
//!     type Ret = u64;
//!
//!     fn invoke(&mut self, _op: &()) -> u64 {
//!         self.last += 1;
//!         self.last
//!     }
//! }
//!
//! fn call(id: usize, invoked: u64, returned: u64, reply: u64) -> Call<SpecModel<IdService>> {
//!     Call { id, op: (), ret: Some(reply), invoked, returned: Some(returned) }
//! }
//!
//! let model = SpecModel(IdService { last: 0 });
//!
//! // Calls that overlap may take effect in either order.
//! let overlapping = [call(0, 10, 40, 2), call(1, 20, 30, 1)];
//! assert!(matches!(judge(&model, &overlapping, Budget::default()), ObjectJudgement::Linearizable));
//!
//! // Here, the ID 2 was returned before the ID 1 was requested.
//! let consecutive = [call(0, 10, 20, 2), call(1, 30, 40, 1)];
//! assert!(matches!(judge(&model, &consecutive, Budget::default()), ObjectJudgement::NotLinearizable(_)));
//! ```

mod check;
pub mod client;
mod coverage;
#[doc(hidden)]
pub mod explain;
pub mod finding;
pub mod linearizable;
mod liveness;
pub mod model;
pub mod raft;

pub use check::{CHECKERS, check, completed, survive};
pub use client::sequential::CHECKER as SEQUENTIAL;
pub use client::staleness::CHECKER as STALENESS;
pub use client::transactions::{self, CHECKER as TRANSACTIONS};
pub use coverage::CHECKER as COVERAGE;
pub use evidence::summary::Summary;
pub use evidence::timeline::{self, COUNTERS, Counter, Timeline};
pub use evidence::{
    Bound, CheckerOutput, Consistency, Evidence, Exception, Expectations, ExpectedFault, MajorityService,
    NO_LOGS, NodeGroup, Observable, Observables, Quirk, RaftSettings, ServiceTimes, TimeLimit, Tolerance,
    Topology, disturbance, history, overload,
};
pub use finding::{Budget, Checker, Finding, NotChecked, UnknownReason, Verdict, verdict};
pub use history::History;
pub use history::json::{Malformed, Warning};
pub use history::trace::{self, Trace};
pub use linearizable::CHECKER as LINEARIZABLE;
pub use liveness::STOP_LIMIT;
pub use liveness::bounds::counters;

// For the reports of the harness. Like the module `explain`, these are not part of the stable interface.
#[doc(hidden)]
pub use client::lost_writes::final_reads_lack_writes;
#[doc(hidden)]
pub use evidence::text::{self, log_lines, plain};
#[doc(hidden)]
pub use explain::{
    counterexample::Counterexample,
    diagnosis::{Diagnosis, completed_at, diagnose, headline},
    picture,
};

/// The number of random cases of a unit test: all of them in the second tier, which sets `THOROUGH`, and otherwise a twentieth.
#[cfg(test)]
fn cases(thorough: u64) -> u64 {
    if std::env::var_os("THOROUGH").is_some() { thorough } else { thorough.div_ceil(20) }
}
