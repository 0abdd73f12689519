//! Situations: named states that a run may pass through, derived from its history and traces.
//!
//! A run without a violation proves little if nothing difficult happened during the run. For each situation, the result
//! shows how often and when the run reached the situation, and which events prove this. A situation is not a violation:
//! every situation can occur in a correct run. If a run does not reach an intended situation, [`crate::Coverage`] sets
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
//! To add a situation, define it in a file of the directory `situations`, and add it to [`SITUATIONS`].

mod campaigns;
mod cluster;
mod elections;
mod environment;
mod leaders;
mod logs;
mod membership;
mod moment;
mod operations;
mod reads;
mod restarts;
mod sessions;

use crate::evidence::{Evidence, TraceCoverage};
use crate::history::{EventRef, Phase, Recorded, Time};

use cluster::Cluster;
use moment::{Frequent, Moment, What, moments};

/// Every situation, in the order shown by `harness list`.
pub const SITUATIONS: &[&Situation] = &[
    &leaders::TWO_LEADERS,
    &leaders::ISOLATED_LEADER_WITH_UNCOMMITTED_TAIL,
    &leaders::ISOLATED_LEADER_RETURNS,
    &leaders::PAUSED_LEADER_RETURNS,
    &leaders::LEADER_KILLED_WITH_UNACKNOWLEDGED_WRITES,
    &leaders::LEADER_STEPPED_DOWN,
    &elections::SPLIT_VOTE,
    &elections::LEADERLESS_TERM,
    &elections::TERM_JUMP,
    &elections::PRE_VOTE_REFUSED,
    &elections::CONSTRAINED_ELECTION,
    &elections::CANDIDATE_KILLED,
    &elections::RESTART_AFTER_VOTE,
    &elections::CAMPAIGN_UNDER_BENT_CLOCK,
    &campaigns::CAMPAIGN_AGAINST_WORKING_LEADER,
    &campaigns::LEADER_LOST_AND_FOUND,
    &campaigns::REMOVED_SERVER_CAMPAIGNS,
    &logs::DIVERGENT_LOGS,
    &logs::TAIL_TRUNCATED,
    &logs::TAIL_SURVIVES,
    &logs::FIGURE_8_WINDOW,
    &logs::FIGURE_8_OVERWRITABLE,
    &restarts::CRASH_BETWEEN_APPEND_AND_ACK,
    &restarts::RESTART_WITH_TORN_TAIL,
    &restarts::RESTART_LOST_ENTRIES,
    &restarts::DIED_AT_FAILPOINT,
    &restarts::SNAPSHOT_INSTALLED,
    &restarts::SNAPSHOT_DURING_PARTITION,
    &operations::READ_DURING_LEADER_CHANGE,
    &operations::ANSWERED_BY_OLD_LEADER,
    &reads::READ_AT_DEPOSED_LEADER,
    &operations::LEASE_UNDER_BENT_CLOCK,
    &operations::INFO_OPERATION_TOOK_EFFECT,
    &sessions::SESSION_EXPIRED,
    &sessions::CLIENT_DEPOSED,
    &sessions::TWO_BELIEVERS,
    &membership::LEADER_REMOVED_ITSELF,
    &membership::CHANGE_DURING_PARTITION,
    &membership::CONFIGURATION_ROLLED_BACK,
    &membership::TRANSFER_COMPLETED,
    &environment::QUORUM_LOST,
    &environment::ALL_NODES_DOWN,
    &environment::OVERLAPPING_FAULTS,
    &environment::COMMIT_INDEXES_DIFFER,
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
    pub needs: TraceCoverage,
    /// The steps that lead to the situation, in order. The last step completes the situation. If a run does not reach
    /// the situation, the report shows which steps were observed and which step is missing.
    pub steps: &'static [&'static str],
    watch: fn() -> Box<dyn Watch>,
}

/// A detector for one situation in one run.
trait Watch {
    /// Returns the frequent trace events that the detector needs. Every detector receives all other trace events.
    fn frequent(&self) -> &'static [Frequent] {
        &[]
    }

    /// Returns `self` if the detector also needs the operations of clients.
    fn of_clients(&mut self) -> Option<&mut dyn WatchClients> {
        None
    }

    /// Handles an event. `cluster` is the state of the cluster before the event.
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let _ = (now, cluster, seen);
    }

    /// Handles an event. `cluster` is the state of the cluster after the event.
    fn after(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let _ = (now, cluster, seen);
    }

    /// Handles the end of the run. This function reports the situations that are defined by the absence of an event.
    fn end(&mut self, cluster: &Cluster<'_>, seen: &mut Seen) {
        let _ = (cluster, seen);
    }
}

/// The part of a detector that handles the operations of clients. Most events of a run are operations, so only the
/// detectors that need operations receive them.
trait WatchClients {
    /// Handles the invocation or the completion of an operation.
    fn client(&mut self, event: Recorded<'_>, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen);
}

/// The maximum number of occurrences that are kept per situation. A run can have thousands of occurrences.
const SIGHTINGS_MAX: usize = 10;

/// One occurrence of a situation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occurrence {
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
    pub sightings: Vec<Occurrence>,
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

/// What a [`Watch`] has detected so far.
#[derive(Default)]
struct Seen {
    times: u64,
    sightings: Vec<Occurrence>,
    steps: Vec<u64>,
}

impl Seen {
    /// Counts an intermediate step, given by its position. [`Seen::reached`] counts the last step.
    fn step(&mut self, step: usize) {
        self.steps[step] += 1;
    }

    /// Counts an occurrence of the whole situation. `describe` is called only if the occurrence is kept.
    fn reached(&mut self, time: Time, describe: impl FnOnce() -> (String, Vec<EventRef>)) {
        self.times += 1;
        *self.steps.last_mut().expect("every situation has a last step") = self.times;
        if self.sightings.len() < SIGHTINGS_MAX {
            let (text, events) = describe();
            self.sightings.push(Occurrence { time, text, events });
        }
    }
}

/// Returns the situation called `name`.
pub fn find(name: &str) -> Option<&'static Situation> {
    // Plans of older versions contain situation names with `bent-clock` instead of `skewed-clock`.
    let name = name.replace("-bent-clock", "-skewed-clock");
    SITUATIONS.iter().copied().find(|situation| situation.name == name)
}

/// Detects the situations in a run, in the order of [`SITUATIONS`]. Leaves out the situations that the traces of the
/// system cannot show.
pub fn observe(evidence: &Evidence) -> Vec<Observed> {
    let mut cluster = Cluster::of(evidence);
    let coverage = evidence.expectations.trace_coverage;
    let situations: Vec<_> = SITUATIONS.iter().filter(|situation| coverage.covers(situation.needs)).collect();
    let mut watches: Vec<(Box<dyn Watch>, Seen)> = situations
        .iter()
        .map(|situation| {
            let steps = vec![0; situation.steps.len()];
            assert!(!steps.is_empty(), "{} has steps", situation.name);
            ((situation.watch)(), Seen { steps, ..Seen::default() })
        })
        .collect();
    let needs_clients = |(watch, _): &mut (Box<dyn Watch>, Seen)| watch.of_clients().is_some();
    let client_watches: Vec<usize> =
        (0..watches.len()).filter(|&index| needs_clients(&mut watches[index])).collect();
    let all_watches: Vec<usize> = (0..watches.len()).collect();
    let mut frequent_watches: [Vec<usize>; Frequent::COUNT] = Default::default();
    for (index, (watch, _)) in watches.iter().enumerate() {
        for &kind in watch.frequent() {
            frequent_watches[kind as usize].push(index);
        }
    }
    // After the last event of a recorded run, the harness stops the nodes. Their ends and the resulting elections are not
    // situations of the run.
    let history = &evidence.history;
    let end = history.phase_start(Phase::Drive).map_or(Time::MAX, |_| history.last_time());
    for moment in moments(evidence).take_while(|moment| moment.time <= end) {
        if let What::Recorded(_, event @ (Recorded::Invoke(_) | Recorded::Complete(..))) = moment.what {
            for &index in &client_watches {
                let (watch, seen) = &mut watches[index];
                let watch = watch.of_clients().expect("only watches of clients are listed");
                watch.client(event, &moment, &cluster, seen);
            }
            continue;
        }
        let receivers = moment.frequent().map_or(&all_watches, |kind| &frequent_watches[kind as usize]);
        for &index in receivers {
            let (watch, seen) = &mut watches[index];
            watch.before(&moment, &cluster, seen);
        }
        cluster.follow(&moment);
        for &index in receivers {
            let (watch, seen) = &mut watches[index];
            watch.after(&moment, &cluster, seen);
        }
    }
    let finish = |(situation, (mut watch, mut seen)): (&&Situation, (Box<dyn Watch>, Seen))| {
        watch.end(&cluster, &mut seen);
        let steps = situation.steps.iter().copied().zip(seen.steps).collect();
        Observed { name: situation.name, times: seen.times, sightings: seen.sightings, steps }
    };
    situations.into_iter().zip(watches).map(finish).collect()
}
