//! Checks Raft's safety properties (Raft paper, Figure 3), and the rules that these properties depend on, in
//! the traces of the nodes.
//!
//! Every checker covers all nodes and all their restarts: a property must hold for the whole run, not only
//! between two restarts.
//!
//! Each property has one checker, which declares the least evidence that it needs. It applies every clause
//! whose events the run has, and names what it could not check. A log is weaker evidence than a trace: a node
//! may log an action before it is durable or after it is over, and the time of a line is the time at which
//! the harness read it.

pub(crate) mod at_most_once;
mod campaigns;
mod catch_up;
pub(crate) mod check_quorum;
mod conditions;
pub(crate) mod durable_commit;
pub(crate) mod durable_votes;
pub mod election_safety;
pub(crate) mod elections;
mod events;
pub(crate) mod lasting_members;
pub(crate) mod leader_append_only;
pub(crate) mod leader_completeness;
mod leader_logs;
pub mod log_matching;
pub(crate) mod log_view;
pub(crate) mod logged_terms;
pub(crate) mod membership;
pub mod monotone;
pub(crate) mod pre_vote;
pub(crate) mod read_quorum;
pub(crate) mod reads;
mod repeated;
pub(crate) mod replication;
pub(crate) mod returning_node;
pub(crate) mod same_configuration;
pub(crate) mod same_states;
pub(crate) mod snapshot_matches_log;
pub(crate) mod stable_leader;
pub(crate) mod state_machine_safety;
mod status;
pub(crate) mod transfers;
pub(crate) mod unreliable_logs;
mod voters;

use crate::finding::{
    Finding, Opportunities, Stall, UnknownReason, VIOLATIONS_MAX, Violation, ViolationKind, listed,
};
use evidence::history::trace::Place;
use evidence::history::{Event, NodeId, Outcome, Time};
use evidence::text::joined;
use evidence::{Evidence, Exception};
use rustc_hash::FxBuildHasher;
use rustc_hash::FxHashMap;

/// Returns a map that holds an item for each log entry of a short run without growing.
fn entry_map<K, V>() -> FxHashMap<K, V> {
    FxHashMap::with_capacity_and_hasher(200, FxBuildHasher)
}

/// Returns the nodes without trace events. Such a node may have violated a rule, even if the traces of the
/// other nodes show no violation.
fn silent_nodes(evidence: &Evidence) -> Vec<NodeId> {
    let has_events =
        |node: &NodeId| evidence.traces.iter().any(|t| t.node() == *node && !t.lines().is_empty());
    evidence.expectations.nodes.iter().filter(|node| !has_events(node)).copied().collect()
}

/// The time by which a line of a log may follow its event.
const LOGGED_WITHIN: Time = 1_000_000_000;

const POLLED: &str = "a status may lag behind the state of its node";
const NO_ENTRIES: &str = "a log does not show the entries of a node";
const NO_TRUNCATION: &str = "no log shows a truncation";
const NO_VOTES: &str = "no log shows a vote of another node; is the log level too low?";
const NO_EXACT_TIMES: &str = "only a stepped or simulated run has exact times";

/// Returns the finding of a checker of timers and messages for a run that has no [`conditions::Conditions`].
fn without_settings(evidence: &Evidence) -> Finding {
    let missing = match evidence.expectations.raft {
        Some(raft) if raft.is_timeout_guessed => "it needs `settings.election_ms` in a description",
        Some(_) if !conditions::has_all_faults(evidence) => "the run ended early",
        Some(_) | None => "the system's exact timers are unknown",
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
    evidence::text::seconds(evidence.time(place))
}

/// Returns whether this boot is the first one after a fault wiped the disk of the node. The loss of durable
/// data then violates no rule.
fn is_wiped(evidence: &Evidence, boot: Place<'_>) -> bool {
    let last = boot.previous().map_or(0, |last| evidence.time(last));
    let now = evidence.time(boot);
    evidence.history.incidents().iter().any(|(_, event)| {
        let Event::Fault { time, began, receipt, effect, .. } = event else { return false };
        let is_between = *began <= now && *time >= last;
        is_between && receipt.outcome != Outcome::Skipped && effect.wiped.contains(&boot.node())
    })
}

/// The violations of one checker, up to the maximum number that a finding lists.
struct Violations<'a> {
    evidence: &'a Evidence,
    /// The earliest violations in order of time, each with the time of the violation.
    listed: Vec<(Time, Violation)>,
    found: usize,
    /// The exceptions that kept something from being a violation, each with the number of its uses.
    excused: Vec<(Exception, usize)>,
}

impl<'a> Violations<'a> {
    fn new(evidence: &'a Evidence) -> Self {
        Violations { evidence, listed: Vec::new(), found: 0, excused: Vec::new() }
    }

    fn excuse(&mut self, exception: Exception, times: usize) {
        self.excused.push((exception, times));
    }

    /// Adds a violation with one line for the wrong action of a node, and one for each event that proves it
    /// wrong. Each text continues a sentence that [`when`] begins.
    #[cold]
    fn add(&mut self, kind: ViolationKind, wrong: Place<'_>, what: &str, proof: &[(Place<'_>, String)]) {
        self.add_of(None, kind, wrong, what, proof);
    }

    /// Like [`add`](Self::add), if the events may be those of other nodes than the `culprit`.
    #[cold]
    fn add_of(
        &mut self,
        culprit: Option<NodeId>,
        kind: ViolationKind,
        wrong: Place<'_>,
        what: &str,
        proof: &[(Place<'_>, String)],
    ) {
        let lines = [(wrong, what)].into_iter().chain(proof.iter().map(|(place, what)| (*place, &**what)));
        let (places, text): (Vec<_>, _) =
            lines.map(|(place, what)| (place, format!("{} {what}", when(self.evidence, place)))).unzip();
        let at = self.evidence.time(wrong);
        if let Some(violation) = self.add_text(kind, None, &places, text) {
            violation.at = Some(at);
            violation.culprit = culprit;
        }
    }

    /// Adds the violation of a member that stays behind.
    fn add_stall(&mut self, stall: Stall, places: &[Place<'_>], text: Vec<String>) {
        if let Some(violation) =
            self.add_text(ViolationKind::FollowerDoesNotCatchUp, Some(stall.until), places, text)
        {
            violation.stall = Some(stall);
        }
    }

    /// Adds a violation of two events that contradict each other, each with its own version.
    #[cold]
    fn add_difference(&mut self, kind: ViolationKind, headline: String, sides: [(Place<'_>, String); 2]) {
        let places = [sides[0].0, sides[1].0];
        let [one, other] = sides.map(|(place, side)| format!("{}: {side}", label(self.evidence, place)));
        self.add_text(kind, None, &places, vec![headline, one, other]);
    }

    /// Adds a violation with any text, and returns it if it is listed. `at` is the time of the violation; by
    /// default, that of the latest event.
    #[cold]
    fn add_text(
        &mut self,
        kind: ViolationKind,
        at: Option<Time>,
        places: &[Place<'_>],
        mut text: Vec<String>,
    ) -> Option<&mut Violation> {
        text.extend(places.iter().filter_map(Place::quote));
        let at = at.or(places.iter().map(|&place| self.evidence.time(place)).max()).unwrap_or(0);
        let position = self.listed.partition_point(|(listed, _)| *listed <= at);
        self.found += 1;
        self.listed
            .insert(position, (at, Violation::new(kind, text, places.iter().map(Place::locate).collect())));
        let earlier = &self.listed[..position];
        let is_listed =
            position < VIOLATIONS_MAX || earlier.iter().all(|(_, violation)| violation.kind != kind);
        self.listed = listed(self.listed.drain(..), |(_, violation)| violation.kind).collect();
        is_listed.then(|| &mut self.listed[position].1)
    }

    fn finding(self, opportunities: Opportunities<'_>, valid: String) -> Finding {
        let silent = silent_nodes(self.evidence);
        if self.found == 0 && !silent.is_empty() {
            return Finding::unknown(
                UnknownReason::MissingEvidence,
                format!("{} left no trace; the other nodes: {valid}", joined(&silent, " and ")),
            );
        }
        let listed = self.listed.into_iter().map(|(_, violation)| violation).collect();
        let mut finding = Finding::new(opportunities, listed, valid).of_total(self.found);
        for (exception, times) in self.excused {
            finding = finding.excusing(exception, times);
        }
        finding
    }
}
