//! Checks Raft's safety properties (Raft paper, Figure 3), and the rules that these properties depend on, in the traces
//! of the nodes.
//!
//! Every checker covers all nodes and all their restarts: a property must hold for the whole run, not only between
//! two restarts.

pub(crate) mod at_most_once;
pub(crate) mod check_quorum;
mod conditions;
pub(crate) mod durable_commit;
pub(crate) mod durable_votes;
pub mod election_safety;
pub(crate) mod elections;
pub(crate) mod leader_append_only;
pub(crate) mod leader_completeness;
mod lineage;
pub mod log_matching;
pub(crate) mod log_view;
pub(crate) mod membership;
pub(crate) mod message_storm;
pub mod monotone;
pub(crate) mod pre_vote;
pub(crate) mod read_quorum;
pub(crate) mod reads;
pub(crate) mod replication;
pub(crate) mod same_configuration;
pub(crate) mod same_states;
pub(crate) mod snapshot_matches_log;
pub(crate) mod stable_leader;
pub(crate) mod state_machine_safety;
mod steps;
mod wipes;

use self::wipes::Wipes;
use crate::evidence::Evidence;
use crate::finding::{ANOMALIES_MAX, Anomaly, AnomalyKind, Finding, NO_TRACE};
use crate::history::NodeId;
use crate::history::trace::Place;
use rustc_hash::FxBuildHasher;
use rustc_hash::FxHashMap;

/// Returns a map that holds an item for each log entry of a short run without growing.
fn entry_map<K, V>() -> FxHashMap<K, V> {
    FxHashMap::with_capacity_and_hasher(200, FxBuildHasher)
}

/// Returns the nodes without trace events. Such a node may have violated a rule, even if the traces of the other nodes
/// show no violation.
fn silent_nodes(evidence: &Evidence) -> Vec<String> {
    let has_events =
        |node: &NodeId| evidence.traces.iter().any(|t| t.node() == *node && !t.lines().is_empty());
    evidence.expectations.nodes.iter().filter(|node| !has_events(node)).map(NodeId::to_string).collect()
}

const NOT_SIMULATED: &str = "only a simulated run has exact times";

/// Returns the finding of a checker of timers and messages for a run that has no [`conditions::Conditions`].
fn without_settings(evidence: &Evidence) -> Finding {
    let missing = match evidence.expectations.raft {
        _ if !evidence.expectations.trace_coverage.is_everything() => NO_TRACE,
        Some(settings) if !settings.approximate => "the run ended early",
        Some(_) | None => "the exact timers of the system are unknown",
    };
    Finding::skipped(missing)
}

/// Returns the time and the node of an event, as the beginning of a sentence: `at 1.204 s, n2`.
fn when(evidence: &Evidence, place: Place<'_>) -> String {
    format!("at {}, {}", time(evidence, place), place.node())
}

/// Returns the node and the time of an event, as the label of a line: `n1 at 3.250 s`.
fn label(evidence: &Evidence, place: Place<'_>) -> String {
    format!("{} at {}", place.node(), time(evidence, place))
}

fn time(evidence: &Evidence, place: Place<'_>) -> String {
    crate::text::seconds(place.at_ns().saturating_sub(evidence.history.header().origin_ns))
}

/// The anomalies of one checker, up to the maximum number that a finding lists.
struct Anomalies {
    /// The earliest anomalies in order of time, each with the time of the violation.
    listed: Vec<(u64, Anomaly)>,
    found: usize,
}

impl Anomalies {
    fn new() -> Self {
        Anomalies { listed: Vec::new(), found: 0 }
    }

    /// Adds an anomaly. The time of the latest event in `places` counts as the time of the violation.
    fn add(&mut self, kind: AnomalyKind, places: &[Place<'_>], text: impl FnOnce() -> Vec<String>) {
        self.add_at(places.iter().map(Place::at_ns).max().unwrap_or(0), kind, places, text);
    }

    /// Adds an anomaly. `at_ns` is the time of the violation. `text` is called only if the anomaly is listed, because a
    /// broken log can have one anomaly per entry.
    fn add_at(
        &mut self,
        at_ns: u64,
        kind: AnomalyKind,
        places: &[Place<'_>],
        text: impl FnOnce() -> Vec<String>,
    ) {
        self.found += 1;
        let position = self.listed.partition_point(|(listed, _)| *listed <= at_ns);
        if position < ANOMALIES_MAX {
            let events = places.iter().map(Place::locate).collect();
            self.listed.insert(position, (at_ns, Anomaly::new(kind, text(), events)));
            self.listed.truncate(ANOMALIES_MAX);
        }
    }

    /// Adds an anomaly with one line for the wrong step of a node, and one for each event that proves it wrong. Each
    /// text continues a sentence that [`when`] begins.
    fn add_step<'a>(
        &mut self,
        evidence: &Evidence,
        kind: AnomalyKind,
        wrong: (Place<'a>, String),
        proof: impl IntoIterator<Item = (Place<'a>, String)>,
    ) {
        let line = |(place, what)| (place, format!("{} {what}", when(evidence, place)));
        let (places, text): (Vec<_>, Vec<_>) = [wrong].into_iter().chain(proof).map(line).unzip();
        let at = Some(places[0].at_ns());
        self.add(kind, &places, || text);
        // The first line mentions the time of the wrong step, which need not be the latest event.
        let added = |(_, anomaly): &&mut (u64, Anomaly)| {
            anomaly.kind == kind && anomaly.events[0] == places[0].locate()
        };
        self.listed.iter_mut().filter(added).for_each(|(_, anomaly)| anomaly.at = at);
    }

    fn finding(self, evidence: &Evidence, valid: String) -> Finding {
        let silent = silent_nodes(evidence);
        if self.found == 0 && !silent.is_empty() {
            let summary = format!("{} left no trace; the other nodes: {valid}", silent.join(" and "));
            return Finding::unknown(summary);
        }
        let origin_ns = evidence.history.header().origin_ns;
        let on_history_clock =
            |anomaly: Anomaly| Anomaly { at: anomaly.at.map(|at| at.saturating_sub(origin_ns)), ..anomaly };
        let listed = self.listed.into_iter().map(|(_, anomaly)| on_history_clock(anomaly)).collect();
        Finding::from_anomalies(listed, self.found, valid)
    }
}
