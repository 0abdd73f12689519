//! Situations: named states that a run may pass through, derived from its history and traces.
//!
//! A run without a violation proves little if nothing difficult happened during the run. For each situation, the result
//! shows how often and when the run reached the situation, and which events prove this. A situation is not a violation:
//! every situation can occur in a correct run. If a run does not reach an intended situation, the checker `coverage` sets
//! the verdict of the run to unknown.
//!
//! ```text
//!   history, traces ─▶ moments, in order of time ─▶ the detector of each situation ─▶ Observed
//!                                  └─▶ cluster: which nodes run, which nodes lead, and which entries each node holds
//! ```
//!
//! All situations are detected in one pass over the events of the run, in time linear in the size of the evidence.
//! Timestamps of different nodes are comparable because all nodes run on one machine and read the same clock.
//!
//! To add a situation, define it in a file of this directory, add it to [`SITUATIONS`], and require it in a scenario.

use evidence::history::{EventRef, Phase, Recorded, Time};
use evidence::{Evidence, Expectations, Observable, TraceCoverage};

mod campaigns;
mod cluster;
mod elections;
mod environment;
mod leaders;
mod logs;
mod moment;
mod reads;

use cluster::ClusterState;
use moment::{RunEvent, What, moments};

/// Every situation, in the order shown by `harness list`.
pub const SITUATIONS: &[&Situation] = &[
    &leaders::TWO_LEADERS,
    &leaders::ISOLATED_LEADER_WITH_UNCOMMITTED_TAIL,
    &leaders::ISOLATED_LEADER_RETURNS,
    &leaders::PAUSED_LEADER_RETURNS,
    &leaders::LEADER_KILLED_WITH_UNACKNOWLEDGED_WRITES,
    &leaders::LEADER_STEPPED_DOWN,
    &elections::PRE_VOTE_REFUSED,
    &elections::CONSTRAINED_ELECTION,
    &elections::CAMPAIGN_UNDER_SKEWED_CLOCK,
    &campaigns::CAMPAIGN_AGAINST_WORKING_LEADER,
    &campaigns::REMOVED_SERVER_CAMPAIGNS,
    &campaigns::CANDIDATE_KILLED,
    &logs::TAIL_TRUNCATED,
    &logs::CHANGE_DURING_PARTITION,
    &environment::DIED_AT_FAILPOINT,
    &logs::SNAPSHOT_INSTALLED,
    &logs::SNAPSHOT_DURING_PARTITION,
    &reads::READ_AT_DEPOSED_LEADER,
    &elections::TRANSFER_COMPLETED,
    &environment::QUORUM_LOST,
    &environment::OVERLAPPING_FAULTS,
];

/// A named state that a run may pass through.
pub struct Situation {
    /// The name, in kebab case.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// The publication that describes the situation.
    pub source: &'static str,
    /// The events that traces must contain for the situation to be detected.
    needs: TraceCoverage,
    /// What a system without a trace must show in addition.
    observables: &'static [Observable],
    /// The steps that lead to the situation, in order. The last step completes the situation. If a run does not reach
    /// the situation, the report shows which steps were observed and which step is missing.
    pub steps: &'static [&'static str],
    detector: fn() -> Box<dyn Detector>,
}

impl Situation {
    /// Returns what the description of a system must add, so that its runs can show this situation.
    pub fn lacks(&self, expected: &Expectations) -> Option<String> {
        expected.lacks(self.needs, self.observables)
    }
}

/// A detector for one situation in one run.
trait Detector {
    /// Handles an event, except those of the last two methods. `cluster` is the state of the cluster before the event.
    fn before(&mut self, _now: &RunEvent<'_>, _cluster: &ClusterState<'_>, _seen: &mut Sightings) {}
    /// Handles the same events. `cluster` is the state of the cluster after the event.
    fn after(&mut self, _now: &RunEvent<'_>, _cluster: &ClusterState<'_>, _seen: &mut Sightings) {}
    /// Handles an event of normal replication. These are separate, because they are frequent and few detectors need them.
    fn replicated(&mut self, _now: &RunEvent<'_>, _cluster: &ClusterState<'_>, _seen: &mut Sightings) {}
    /// Handles the invocation or the completion of an operation.
    fn client(
        &mut self,
        _event: Recorded<'_>,
        _now: &RunEvent<'_>,
        _cluster: &ClusterState<'_>,
        _seen: &mut Sightings,
    ) {
    }
}

/// A detector that needs only an event and the state of the cluster before it.
struct Stateless(fn(&RunEvent<'_>, &ClusterState<'_>, &mut Sightings));

impl Detector for Stateless {
    fn before(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        self.0(now, cluster, seen);
    }
}

/// The maximum number of occurrences that are kept per situation. A run can have thousands of occurrences.
const SIGHTINGS_MAX: usize = 10;

/// One occurrence of a situation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The time of the last step of the situation, on the clock of the history.
    pub time: Time,
    /// What happened, on which nodes, in one line.
    pub text: String,
    /// The events that prove the occurrence.
    pub events: Vec<EventRef>,
}

/// What a run shows about one situation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The name of the situation.
    pub name: &'static str,
    /// The number of occurrences.
    pub times: u64,
    /// The first occurrences.
    pub sightings: Vec<Sighting>,
    /// The steps of the situation, and how often each step was observed.
    pub steps: Vec<(&'static str, u64)>,
}

impl Observed {
    /// Returns whether the run reached the situation.
    pub fn reached(&self) -> bool {
        self.times > 0
    }

    /// Describes which steps were observed and which step is missing. Returns `None` if the run reached the situation.
    pub fn missing(&self) -> Option<String> {
        if self.reached() {
            return None;
        }
        let seen: Vec<_> = self.steps.iter().take_while(|(_, times)| *times > 0).collect();
        let (never, _) =
            self.steps[seen.len()..].first().expect("the last step is not seen if it is not reached");
        let never = format!("never seen: {never}");
        let seen: Vec<String> = seen.iter().map(|(step, times)| format!("{step} ({times})")).collect();
        Some(if seen.is_empty() { never } else { format!("seen: {}; {never}", seen.join(", ")) })
    }
}

/// What a [`Detector`] has detected so far.
#[derive(Default)]
struct Sightings {
    times: u64,
    sightings: Vec<Sighting>,
    steps: Vec<u64>,
}

impl Sightings {
    /// Counts an intermediate step, given by its position. [`Sightings::reached`] counts the last step.
    fn step(&mut self, step: usize) {
        self.steps[step] += 1;
    }

    /// Counts an occurrence of the whole situation, which the `earlier` events and the current one prove.
    fn reached(&mut self, now: &RunEvent<'_>, text: String, earlier: &[EventRef]) {
        self.times += 1;
        *self.steps.last_mut().expect("every situation has a last step") = self.times;
        if self.sightings.len() < SIGHTINGS_MAX {
            let mut events = earlier.to_vec();
            events.extend(Some(now.locate()).filter(|now| !earlier.contains(now)));
            self.sightings.push(Sighting { time: now.time, text, events });
        }
    }
}

/// Returns the situation called `name`.
pub fn find(name: &str) -> Option<&'static Situation> {
    SITUATIONS.iter().copied().find(|situation| situation.name == name)
}

/// Detects the situations in a run, in the order of [`SITUATIONS`]. Leaves out the situations that the traces of the
/// system cannot show.
pub fn observe(evidence: &Evidence) -> Vec<Observed> {
    let mut cluster = ClusterState::of(evidence);
    let situations: Vec<_> =
        SITUATIONS.iter().filter(|situation| situation.lacks(&evidence.expectations).is_none()).collect();
    let start = |situation: &&&Situation| {
        ((situation.detector)(), Sightings { steps: vec![0; situation.steps.len()], ..Sightings::default() })
    };
    let mut detectors: Vec<_> = situations.iter().map(start).collect();
    // After the last event of a recorded run, the harness stops the nodes. Their ends and the resulting elections are not
    // situations of the run.
    let history = &evidence.history;
    let end = history.phase_start(Phase::Drive).map_or(Time::MAX, |_| history.last_time());
    for moment in moments(evidence).take_while(|moment| moment.time <= end) {
        if let What::Recorded(_, event @ (Recorded::Invoke(_) | Recorded::Complete(..))) = moment.what {
            detectors.iter_mut().for_each(|(detector, seen)| detector.client(event, &moment, &cluster, seen));
        } else if moment.is_replication() {
            cluster.follow(&moment);
            detectors.iter_mut().for_each(|(detector, seen)| detector.replicated(&moment, &cluster, seen));
        } else {
            detectors.iter_mut().for_each(|(detector, seen)| detector.before(&moment, &cluster, seen));
            cluster.follow(&moment);
            detectors.iter_mut().for_each(|(detector, seen)| detector.after(&moment, &cluster, seen));
        }
    }
    let finish = |(situation, (_, seen)): (&&Situation, (_, Sightings))| {
        let steps = situation.steps.iter().copied().zip(seen.steps).collect();
        Observed { name: situation.name, times: seen.times, sightings: seen.sightings, steps }
    };
    situations.into_iter().zip(detectors).map(finish).collect()
}
