//! The input of the checkers: the history of a run, the traces of its nodes, and what the run was expected to
//! exercise.

pub mod disturbance;
mod exception;
pub mod gaps;
pub mod level;
mod limit;
mod observable;
pub mod overload;
pub mod receipts;
pub mod script;
pub mod summary;
mod tolerance;
mod topology;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::history::trace::{Place, Trace, TraceEvent};
use crate::history::{History, MILLISECOND, NodeId, OpKind, Time};
use crate::text::ParseError;
pub use exception::{Exception, Quirk};
use level::Level;
pub use limit::TimeLimit;
pub use observable::{Observable, Observables};
pub use tolerance::Tolerance;
pub use topology::{MAIN_GROUP, NodeGroup, Topology};

/// Everything that a checker may read about a run.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The operations of the clients with their results, and the faults injected into the cluster.
    pub history: History,
    /// The events that the nodes recorded; empty for a system without traces.
    pub traces: Vec<Trace>,
    /// What the run was expected to exercise.
    pub expectations: Expectations,
    /// What the user's own checker has said about the history, in a run with their own workload.
    pub checker_output: Option<CheckerOutput>,
}

/// The record of one execution of the program `workload.check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckerOutput {
    /// The number of operations that it was given.
    pub operations: usize,
    /// What went wrong, if it has not ended in order: `ended with exit status: 1`.
    pub failure: Option<String>,
    /// Its standard output.
    pub stdout: String,
    /// Its standard error.
    pub stderr: String,
}

impl Evidence {
    /// Combines the records of a run with the expectations of its plan.
    pub fn from_run(history: History, traces: Vec<Trace>, expectations: Expectations) -> Evidence {
        Evidence { history, traces, expectations, checker_output: None }
    }

    /// Returns the evidence of a history that was separated from its run. Of the traces, it has only the
    /// events in its [appendix](crate::history::Appendix), so no checker may conclude anything from the
    /// absence of another event.
    pub fn from_lone_history(history: History, mut expectations: Expectations) -> Evidence {
        use Observable::{Candidate, DurableTerm, Leader, Role, StepDown, Term};
        let traces = history.appendix().map(|appendix| appendix.traces.clone()).unwrap_or_default();
        let is_copied =
            |shown: &Observable| matches!(shown, Leader | StepDown | Term | Role | DurableTerm | Candidate);
        expectations.shown.0.retain(|shown| !traces.is_empty() && is_copied(shown));
        expectations.lacks_logs = true;
        Evidence::from_run(history, traces, expectations)
    }

    /// Returns the evidence of each workload, the main one first.
    pub fn by_workload(&self) -> Cow<'_, [Evidence]> {
        if self.history.header().workloads().count() == 1 {
            return Cow::Borrowed(std::slice::from_ref(self));
        }
        self.history.by_workload().into_iter().map(|history| self.with_history(history)).collect()
    }

    /// Returns the same run with a part of its history.
    #[must_use]
    pub fn with_history(&self, history: History) -> Evidence {
        Evidence {
            history,
            traces: self.traces.clone(),
            expectations: self.expectations.clone(),
            checker_output: None,
        }
    }

    /// Returns the number of events in each file of the run, by which an incomplete copy is recognized.
    pub fn sizes(&self) -> BTreeMap<String, usize> {
        let operations = self.history.operations();
        let completions = operations.iter().filter(|operation| operation.complete_event.is_some()).count();
        let events = operations.len() + completions + self.history.incidents().len();
        let mut sizes = BTreeMap::from([("history.jsonl".to_owned(), events)]);
        for trace in &self.traces {
            sizes.insert(format!("nodes/{}/trace.jsonl", trace.node()), trace.lines().len());
        }
        sizes
    }

    /// Returns the traces of the members. The rules of Raft do not apply to other nodes.
    pub fn member_traces(&self) -> impl Iterator<Item = &Trace> {
        let Expectations { nodes, groups, .. } = &self.expectations;
        self.traces.iter().filter(|trace| groups.is_empty() || nodes.contains(&trace.node()))
    }

    /// Returns the trace events of all nodes, grouped by node.
    pub fn events(&self) -> impl Iterator<Item = (Place<'_>, &TraceEvent)> {
        self.traces.iter().flat_map(Trace::events)
    }

    /// Returns the events of one trace with their times on the clock of the history.
    pub fn timed<'a>(&self, trace: &'a Trace) -> impl Iterator<Item = (Time, &'a TraceEvent)> {
        trace.events().map(|(place, event)| (self.time(place), event))
    }

    /// Returns the trace events of one node with their times on the clock of the history.
    pub fn of_node(&self, node: NodeId) -> impl Iterator<Item = (Time, &TraceEvent)> {
        self.traces.iter().filter(move |trace| trace.node() == node).flat_map(|trace| self.timed(trace))
    }

    /// Returns the times at which a node voted for itself. Role changes would not show all campaigns, because
    /// a candidate that times out campaigns again in the same role.
    pub fn campaigns(&self, node: NodeId) -> Vec<Time> {
        let is_own =
            |event: &TraceEvent| matches!(event, TraceEvent::Vote { candidate, .. } if *candidate == node);
        self.of_node(node).filter(|(_, event)| is_own(event)).map(|(at, _)| at).collect()
    }

    /// Returns whether an event of this kind would have been recorded.
    pub fn shows(&self, observable: Observable) -> bool {
        self.expectations.shown.contains(observable)
    }

    /// Returns whether the nodes write complete traces, and not only logs.
    pub fn is_traced(&self) -> bool {
        self.shows(Observable::Entry)
    }

    /// Returns the responses of the nodes to status requests.
    pub fn progress(&self) -> impl Iterator<Item = (Place<'_>, crate::trace::Progress)> {
        self.events().filter_map(|(place, event)| match *event {
            TraceEvent::Progress(progress) => Some((place, progress)),
            _ => None,
        })
    }

    /// Returns whether there are traces that show which nodes led.
    pub fn shows_leaders(&self) -> bool {
        self.shows(Observable::Leader) && !self.traces.is_empty()
    }

    /// Returns the time of a trace event on the clock of the history.
    pub fn time(&self, place: Place<'_>) -> Time {
        self.history.time_of(place.at_ns())
    }
}

/// Creates the evidence of a history without traces and without a plan.
impl From<History> for Evidence {
    fn from(history: History) -> Evidence {
        Evidence { history, traces: Vec::new(), expectations: Expectations::default(), checker_output: None }
    }
}

/// What a run must have exercised for its verdict to be meaningful. The plan of the run contains these
/// expectations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expectations {
    /// The members of the cluster. Without `groups`, they are all its nodes.
    pub nodes: Vec<NodeId>,
    /// The groups, if the description has any; see [`topology`](Self::topology).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<NodeGroup>,
    /// The kinds of operation of which at least one operation must have succeeded.
    pub operation_kinds: Vec<OpKind>,
    /// The minimum number of successful operations.
    pub ok_operations_min: u64,
    /// The faults that must have been installed.
    pub faults: Vec<ExpectedFault>,
    /// What the scenario does, if the run has just one. Its story begins with this.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// The scenarios in their order, if the run has several. Its story has their names as headings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Part>,
    /// Whether the run is a demonstration, whose story is never shortened.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_told_in_full: bool,
    /// The number of the first injection of the last scenario. The run must get that far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_scenario: Option<usize>,
    /// The number of the first injection of the ending, in which each node leads and is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ending: Option<usize>,
    /// Whether each wait and step command that is not marked as optional must succeed, as in a named
    /// scenario.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub every_step: bool,

    /// Whether faults that take the leader away must lead to a successor that acknowledges a write, at least
    /// once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub successor: bool,

    /// Whether the system may break its promises if its clocks drift apart, as one with leases does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub relies_on_clocks: bool,
    /// The time limit for recovery, in milliseconds. After all faults are healed, each node must complete a
    /// write within this time.
    pub recovery_limit_ms: u64,
    /// Whether the history must contain the end of the run.
    pub complete: bool,
    /// The consistency that the system guarantees to its clients.
    #[serde(default)]
    pub consistency: Consistency,
    /// The maximum time for which a node may fail to serve one kind of operation while a connected majority
    /// exists, in milliseconds. `None` if a single node without service does not affect the verdict.
    #[serde(default)]
    pub unavailable_max_ms: Option<u64>,
    /// Whether a connected majority must serve clients, and within what time.
    pub majority_service: MajorityService,
    /// The quirks that the description or the preset of its library declares, each with its reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exceptions: BTreeMap<Quirk, String>,
    /// The kinds of events that the traces, the logs and the responses of the nodes can show.
    #[serde(default)]
    pub shown: Observables,
    /// How late a correct node may be without a fault.
    #[serde(default)]
    pub tolerance: Tolerance,
    /// The limits that the scenario sets on the counters of the run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bounds: Vec<Bound>,
    /// The Raft settings of the nodes; `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftSettings>,
    /// Why stepping is to blame if the cluster does not boot. An experiment has shown that it boots in real
    /// time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_obstacle: Option<String>,
    /// Whether the history was separated from the logs and traces of its run: see
    /// [`Evidence::from_lone_history`].
    #[serde(skip)]
    pub lacks_logs: bool,
}

/// One of the scenarios of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The name of the scenario.
    pub name: String,
    /// The number of injections in the parts before it.
    pub first_injection: usize,
}

/// The minimum [slack](Expectations::slack) in real time.
const LOAD_SLACK_MIN: Time = 10_000_000_000;

/// The slowest clock that a read lease must tolerate, in percent of the rate of any other clock. A lease of
/// nine tenths of the election timeout, which is common, has twice the margin that this needs.
pub const LEASE_RATE_PERCENT: i64 = 95;

/// Why a promise is not checked if the run [lacks its logs](Expectations::lacks_logs).
pub const NO_LOGS: &str = "the history came without the logs of its run";

impl Expectations {
    /// Returns all nodes with their jobs.
    pub fn topology(&self) -> Topology {
        if self.groups.is_empty() { Topology::alike(&self.nodes) } else { Topology(self.groups.clone()) }
    }

    /// Returns the time by which a timer and a few messages and syncs together can be late without a fault or
    /// an overload. `election` is the election timeout.
    pub fn slack(&self, election: Time) -> Time {
        match self.tolerance {
            Tolerance::Latency | Tolerance::Backoff if self.shown.contains(Observable::ExactTimers) => {
                election / 2
            }
            // Another library may look at a timer only once per election timeout, which can be twice the
            // minimum.
            Tolerance::Latency | Tolerance::Backoff => 2 * election,
            // Many libraries count ticks, and a node that waits for a CPU misses some.
            Tolerance::Load => LOAD_SLACK_MIN.max(10 * election),
        }
    }

    /// Returns for how long reads may still be stale once all faults are healed and the clients have stopped
    /// writing, in milliseconds.
    pub fn settling_ms(&self) -> u64 {
        match self.consistency {
            Consistency::Linearizable | Consistency::Exclusive | Consistency::AtLeastOnce => 0,
            Consistency::StaleWithinMs(bound_ms) => bound_ms.min(self.recovery_limit_ms),
            Consistency::Stale | Consistency::Sequential | Consistency::Isolation(_) => {
                self.recovery_limit_ms
            }
        }
    }

    /// Whether the system declares this quirk.
    pub fn declares(&self, quirk: Quirk) -> bool {
        self.exceptions.contains_key(&quirk)
    }
}

/// The settings that determine when a Raft node must campaign, step down or send messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RaftSettings {
    /// The interval between two heartbeats.
    pub heartbeat_ms: u64,
    /// The minimum election timeout.
    pub election_ms: u64,
    /// The maximum, if the timers were measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_election_ms: Option<u64>,
    /// Whether the minimum is only the harness's default, because it was neither stated nor measured.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_timeout_guessed: bool,
    /// Whether nodes request PreVotes before a campaign.
    pub pre_vote: bool,
    /// Whether a leader without a majority steps down.
    pub check_quorum: bool,
    /// The time within which it does so, if that can be longer than two election timeouts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_down_ms: Option<u64>,
}

impl RaftSettings {
    /// Returns the time within which an election timer fires. It is at least twice the minimum, as usual.
    pub fn timeout_limit_ms(self) -> u64 {
        self.election_ms.saturating_mul(2).max(self.longest_election_ms.unwrap_or(0))
    }

    /// Returns the time within which a leader without a majority steps down, if its timers are punctual.
    pub fn step_down_limit_ms(self) -> u64 {
        self.timeout_limit_ms().max(self.step_down_ms.unwrap_or(0))
    }
}

/// Whether a connected majority of nodes must serve its clients, whatever happens to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MajorityService {
    /// A connected majority must serve its clients within the given time limits.
    Required(ServiceTimes),
    /// Service by a connected majority is not checked, for the given reason.
    NotJudged(String),
}

/// The time limits for the service to clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceTimes {
    /// The maximum time for a connected majority to serve clients after each change of nodes, links or
    /// members.
    pub limit: TimeLimit,
    /// A shorter limit for a failover after a single fault. Only some stored plans have one, whose runs keep
    /// their verdicts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain_limit: Option<TimeLimit>,
    /// The most time that elections without a winner may add to the limit, in milliseconds.
    #[serde(default)]
    pub failed_elections_ms: u64,
    /// The time within which a request must be answered to count as served promptly, in milliseconds.
    pub answer_ms: u64,
    /// The time after which clients stop waiting for a reply, in milliseconds.
    pub operation_timeout_ms: u64,
}

impl ServiceTimes {
    /// The limit if elections keep failing, in nanoseconds.
    pub fn limit_with_failed_elections(&self) -> Time {
        self.limit.total().saturating_add(self.failed_elections_ms.saturating_mul(MILLISECOND))
    }
}

impl Default for MajorityService {
    fn default() -> Self {
        Self::NotJudged("the plan sets no limit".to_owned())
    }
}

/// The consistency that a system guarantees to its clients. The guaranteed consistency determines which
/// checker checks the operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    /// Operations and transactions take effect one at a time, in real-time order.
    #[default]
    Linearizable,
    /// Operations take effect one at a time. The operations of each process take effect in the order in which
    /// the process invoked them.
    Sequential,
    /// Updates are linearizable. A read may return a value that was overwritten at most the given number of
    /// milliseconds before the read.
    StaleWithinMs(u64),
    /// Updates are linearizable. A read may return any earlier value, until the cluster has settled.
    Stale,
    /// Operations are linearizable. In addition, at most one process at a time believes that it is the leader
    /// of a given election.
    Exclusive,
    /// A queue returns every acknowledged element at least once, in any order.
    AtLeastOnce,
    /// Transactions, and single operations on registers and lists, satisfy a level that is weaker than strict
    /// serializability.
    Isolation(Level),
}

impl From<Level> for Consistency {
    fn from(level: Level) -> Consistency {
        if level == Level::STRICT_SERIALIZABLE {
            Consistency::Linearizable
        } else {
            Consistency::Isolation(level)
        }
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Consistency::Linearizable => f.write_str("linearizable"),
            Consistency::Sequential => f.write_str("sequential"),
            Consistency::StaleWithinMs(bound_ms) => write!(f, "stale-ms={bound_ms}"),
            Consistency::Stale => f.write_str("stale"),
            Consistency::Exclusive => f.write_str("exclusive"),
            Consistency::AtLeastOnce => f.write_str("at-least-once"),
            Consistency::Isolation(level) => level.fmt(f),
        }
    }
}

impl FromStr for Consistency {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Consistency, ParseError> {
        if let Some(bound) = text.strip_prefix("stale-ms=") {
            let bound_ms = bound
                .parse()
                .map_err(|_| ParseError(format!("`{bound}` is not a whole number of milliseconds")));
            return bound_ms.map(Consistency::StaleWithinMs);
        }
        let named = [Self::Linearizable, Self::Sequential, Self::Stale, Self::Exclusive, Self::AtLeastOnce];
        let found = named.into_iter().find(|named| named.to_string() == text);
        found.or_else(|| text.parse::<Level>().ok().map(Consistency::from)).ok_or_else(|| {
            ParseError("choose linearizable, sequential, stale, stale-ms=N, exclusive, at-least-once, or an isolation level such as \
             snapshot-isolation"
                .to_owned())
        })
    }
}

/// A fault that must have been installed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectedFault {
    /// The name of the fault in the history.
    pub name: String,
    /// The minimum number of installed injections.
    pub times: u64,
}

/// A bound on one counter: a line `expect` or `assert` of a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bound {
    /// The name of the counter.
    pub counter: String,
    /// The highest value if `is_upper`, and otherwise the lowest one.
    pub value: u64,
    /// Whether the counter must stay at or below the value.
    pub is_upper: bool,
    /// Whether a run outside of the bound is invalid. Otherwise it has not exercised its scenario, and is
    /// unknown.
    pub is_asserted: bool,
    /// Whether only the elections count that follow the last one that a step command has brought about.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_after_elect: bool,
    /// The reason for this bound; may be empty.
    pub because: String,
}
