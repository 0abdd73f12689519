//! Groups the failures of single runs into one failure per bug, and derives the state of each: new, open, accepted, fixed and
//! so on.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, a *shard* is one machine's part of a
//! series, and a *night* is the nightly series of one date. It also has a diagram of the states.
//!
//! One bug fails many runs with varying symptoms, and different bugs share symptoms, so any grouping is a guess. The tracker
//! guesses freely where a mistake is harmless, and demands a test where a mistake would let a night pass.
//!
//! Its inputs are [`Observation`]s: the records from earlier nights, the results of their replays, and *occurrences*, which are
//! the failures of single runs. Its output is a pure function of these, so a night in progress, a resumed one and merged shards
//! are judged alike. It starts no runs; `triage` does.
//!
//! Two invariants keep a bug from being hidden:
//!
//! - Each occurrence belongs to exactly one failure. Resemblance is enough to join an unresolved failure, because the night
//!   fails either way. To join an accepted one, a test must have shown that the occurrence needs the accepted faults. An
//!   occurrence that joins by resemblance but differs in its faults or its first symptom leaves its plan as a [`SimilarRun`],
//!   which is repeated when the failure is resolved.
//! - A failure is fixed only by replays that pass. Its absence from ordinary runs proves nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;

use checkers::Verdict;
use serde::{Deserialize, Serialize};

use crate::reproduce::failure::{Failure, FaultNames, has_all};
use crate::reproduce::rate::Rate;
use crate::reproduce::record::{Decision, FailureRecord, SimilarRun, Status};
use crate::reproduce::replay::{HITS_FOR_RATE, REPLAYS, Replay, ReplayOutcome, Replays};
use crate::results::signature::Problem;

/// A record keeps this number of similar runs, and further ones only for a new symptom or kind of fault.
const SIMILAR_MAX: usize = 16;

/// A line of the journal about failures.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Observation {
    /// What a night knew when it began: the records of the state directory (`history`), those that people have `saved`, and the
    /// `faults` that its machine can inject.
    Start { has_history: bool, history: Vec<FailureRecord>, saved: Vec<FailureRecord>, faults: FaultNames },
    /// A run has failed. This replaces any earlier occurrence with the same name, which is how shrinking and attribution update
    /// one.
    Occurred(Box<Occurrence>),
    /// The failure with this name was replayed on the programs with the digest `build`.
    Replayed { name: String, build: String, replay: Replay },
    /// The [`SimilarRun`] with this name has run again. If it has failed, that is an occurrence of its own.
    Repeated { name: String, outcome: ReplayOutcome },
    /// A note for the report, about the failure or the occurrence with this name.
    Remark { name: String, text: String },
}

/// One failure of one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Occurrence {
    pub failure: Failure,
    pub case: String,
    /// The run, relative to the directory of its series.
    pub run: PathBuf,
    pub source: Source,
    /// All faults of its run, including those after the failure. A later one may have caused the same symptom through another
    /// bug.
    pub injected: FaultNames,
    /// The faults of an acceptance, once tests have shown that the failure vanishes if any one of them is removed from its
    /// plan.
    pub needs: Option<FaultNames>,
}

/// The kind of run in which a failure has occurred.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Source {
    /// An ordinary run of its case, guided or not. Only these count for the rate of a failure in the series.
    Search,
    /// A replay of the failure with this name.
    Replay(String),
    /// A calibration run.
    Trial,
    /// A run that shrinks or tests another failure, an interrupted run, or a run of a replaced attempt.
    Other,
}

/// The state of a failure. The order matters: the first four are unresolved, and the first five are taken to be still present.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum State {
    /// No earlier night and no saved file has it.
    New,
    /// It was fixed or closed, and a replay has failed. A fixed failure also returns with the build that last showed it.
    Returned,
    /// It was accepted, and its rate has jumped.
    Worse,
    /// It is known from before, and is neither fixed, accepted nor closed.
    Open,
    /// A person has decided that it may occur.
    Accepted,
    /// A person has declared it gone, or it is recorded as fixed but the state directory is missing.
    Closed,
    /// Enough replays have passed on a changed build.
    Fixed,
}

impl State {
    /// Whether the failure is unresolved, which makes the exit status nonzero.
    pub(super) fn fails_series(self) -> bool {
        self <= Self::Open
    }
}

/// The observations of one or more journals.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// Whether the state directory had an earlier night. Without one, no failure is called fixed.
    pub has_history: bool,
    /// The records from the state directory, by the name of the failure.
    pub history: BTreeMap<String, FailureRecord>,
    saved: Vec<FailureRecord>,
    /// For each attempt of each shard: the faults that its machine could inject.
    pub injectable_faults: Vec<FaultNames>,
    pub occurrences: Vec<Occurrence>,
    /// By the name of the failure: the digest of the programs that were replayed, and the results.
    replays: BTreeMap<String, (String, Replays)>,
    /// The repetitions of similar runs, by their names.
    repeated: BTreeMap<String, Vec<ReplayOutcome>>,
    remarks: Vec<(String, String)>,
}

/// A failure, with all that a series has observed of it.
#[derive(Debug)]
pub(super) struct TrackedFailure {
    pub state: State,
    /// Its record after this series. A decision that no longer holds has been removed.
    pub record: FailureRecord,
    /// Its occurrences, as indexes into [`Tracker::occurrences`]. The first supplies its example.
    pub members: Vec<usize>,
    pub replays: Replays,
    /// Whether the replays ran on another build than the one that last showed the failure.
    pub has_changed: bool,
    /// Its rate in the ordinary runs of this series.
    pub search: Rate,
    pub remarks: Vec<String>,
}

impl Tracker {
    pub(super) fn add(&mut self, observation: Observation) {
        match observation {
            Observation::Start { has_history, history, saved, faults } => {
                self.has_history |= has_history;
                history.into_iter().for_each(|record| self.remember(record));
                self.saved = saved;
                self.injectable_faults.push(faults);
            }
            Observation::Occurred(new) => {
                match self.occurrences.iter_mut().find(|old| old.failure.name == new.failure.name) {
                    Some(old) => *old = *new,
                    None => self.occurrences.push(*new),
                }
            }
            Observation::Replayed { name, build, replay } => {
                self.replays.entry(name).or_insert((build, Replays::default())).1.0.push(replay);
            }
            Observation::Repeated { name, outcome } => self.repeated.entry(name).or_default().push(outcome),
            Observation::Remark { name, text } => self.remarks.push((name, text)),
        }
    }

    /// Adds a record, unless a newer one is known. A shard may have had an old copy of the state directory.
    pub(super) fn remember(&mut self, record: FailureRecord) {
        let age = |record: &FailureRecord| (record.nights.updated.clone(), record.nights.episode);
        if self.history.get(&record.failure.name).is_none_or(|known| age(known) < age(&record)) {
            self.history.insert(record.failure.name.clone(), record);
        }
    }

    /// Merges the state directory with the saved files. Returns the records from before tonight, each with the decision that
    /// still holds for it.
    fn known(&self) -> impl Iterator<Item = FailureRecord> {
        let mut records = self.history.clone();
        for saved in &self.saved {
            let record = records.entry(saved.failure.name.clone()).or_insert_with(|| saved.clone());
            // A decision holds only in the episode in which it was made, so a file from an earlier episode is ignored. One from
            // a later episode means that the state directory is out of date. In the same episode, the file supplies the
            // decision, and also its scenario if only the person has shrunk the failure.
            if saved.nights.episode > record.nights.episode {
                record.clone_from(saved);
            } else if saved.nights.episode == record.nights.episode {
                record.decision.clone_from(&saved.decision);
                if record.failure.shrunk.is_none() && saved.failure.shrunk.is_some() {
                    record.failure.clone_from(&saved.failure);
                }
            }
        }
        records.into_values()
    }

    /// Returns all failures as of the night with this `date`, unresolved ones first. `runs` has the number of ordinary runs of
    /// each case, from which rates are computed.
    pub(super) fn failures(&self, date: &str, runs: &BTreeMap<String, u64>) -> Vec<TrackedFailure> {
        // Stage 1: apply the replays to the known failures. Their results decide whether an occurrence can belong to one at
        // all.
        let mut failures = Vec::from_iter(self.known().map(|record| self.after_replays(record, date)));

        // Stage 2: assign each occurrence to the failure that it matches best, or start a new failure. Occurrences with a
        // tested cause and few faults go first, so that they define the new failures and the less understood ones join them.
        let mut order = Vec::from_iter(self.occurrences.iter().enumerate());
        order.sort_by_key(|(_, Occurrence { failure, source, .. })| {
            (failure.uncertainty(), failure.needed().len(), !matches!(source, Source::Replay(_)))
        });
        for (position, occurrence) in order {
            let candidates = failures
                .iter()
                .enumerate()
                .filter_map(|(nth, tracked)| Some((tracked.match_reason(occurrence)?, nth)));
            let (reason, nth) = candidates.min().unwrap_or((MatchReason::OwnPlan, failures.len()));
            if nth == failures.len() {
                failures.push(TrackedFailure::new(
                    State::New,
                    FailureRecord::new(occurrence.failure.clone(), date),
                ));
            }
            failures[nth].join(position, occurrence, date);
            // The match rests on resemblance alone, so this may be a second bug.
            if reason > MatchReason::Covered {
                failures[nth].keep_similar(occurrence);
            }
        }

        // Stage 3: merge new failures. A failure gains symptoms from its occurrences, so two that began apart may resemble each
        // other by now. The new failures are at the end of the list.
        for nth in (0..failures.len()).rev() {
            let TrackedFailure { state: State::New, record, members, .. } = &failures[nth] else { break };
            let whole =
                Occurrence { failure: record.failure.clone(), ..self.occurrences[members[0]].clone() };
            if let Some(earlier) = failures[..nth]
                .iter()
                .position(|tracked| tracked.match_reason(&whole) > Some(MatchReason::Covered))
            {
                for position in failures.remove(nth).members {
                    failures[earlier].join(position, &self.occurrences[position], date);
                    failures[earlier].keep_similar(&self.occurrences[position]);
                }
            }
        }

        // Stage 4: attach the remarks, and update the rates, which may end an acceptance.
        for tracked in &mut failures {
            let has = |name: &String| {
                tracked.name() == name
                    || tracked.members.iter().any(|&nth| self.occurrences[nth].failure.name == *name)
            };
            let mut remarks = Vec::from_iter(
                self.remarks.iter().filter(|(name, _)| has(name)).map(|(_, text)| text.clone()),
            );
            remarks.sort();
            remarks.dedup();
            tracked.remarks = remarks;
            tracked.compare_rates(runs);
            tracked.record.nights.updated = tracked.record.nights.updated.as_str().max(date).to_owned();
        }
        failures.sort_by_key(|tracked| tracked.state);
        failures
    }

    /// Derives the state of a known failure from its record and from tonight's replays.
    fn after_replays(&self, mut record: FailureRecord, date: &str) -> TrackedFailure {
        // A similar run is dropped after enough passes, or when it fails again, which has produced an occurrence of its own.
        record.similar.retain_mut(|similar| {
            let outcomes = self.repeated.get(&similar.name).map_or(&[][..], Vec::as_slice);
            similar.runs += outcomes.len() as u32;
            similar.passes +=
                outcomes.iter().filter(|outcome| **outcome == ReplayOutcome::Passed).count() as u32;
            similar.passes < REPLAYS && !outcomes.contains(&ReplayOutcome::Recurred)
        });
        let state = match record.decision.as_ref().map(|decision| decision.status) {
            _ if record.nights.fixed.is_some() && self.has_history => State::Fixed,
            Some(Status::Accepted) if record.nights.fixed.is_none() => State::Accepted,
            Some(_) => State::Closed,
            None => State::Open,
        };
        let mut tracked = TrackedFailure::new(state, record);
        let Some((build, replays)) = self.replays.get(tracked.name()) else { return tracked };
        tracked.replays = replays.clone();
        tracked.has_changed = *build != tracked.record.failure.build;
        let FailureRecord { failure, nights, similar, .. } = &mut tracked.record;
        let replays = &mut tracked.replays;
        // The recorded plan has more faults than the shrunk one. If all failures in the replays came without the faults that
        // this failure needs, the recorded plan has hit another bug, and says nothing about this one.
        let source = Source::Replay(failure.name.clone());
        let mut own = self.occurrences.iter().filter(|occurrence| occurrence.source == source).peekable();
        if own.peek().is_some()
            && own.all(|occurrence| !has_all(&occurrence.failure.preceding, &failure.needed()))
        {
            for replay in replays
                .0
                .iter_mut()
                .filter(|replay| !replay.is_varied && replay.outcome == ReplayOutcome::Recurred)
            {
                replay.outcome = ReplayOutcome::Inconclusive("it has failed with another cause".to_owned());
            }
        }
        nights.replays += replays.0.len() as u32;
        if replays.has_recurred() || !tracked.has_changed {
            // This build has the bug: a replay has failed, or the build is the one that showed it. So the replays measure its
            // rate, and those that passed are no evidence of a fix.
            failure.rate.add(replays.rate());
            failure.build.clone_from(build);
            nights.passes = 0;
            if state == State::Fixed || (state == State::Closed && replays.has_recurred()) {
                tracked.begin_episode(State::Returned, None);
            }
            return tracked;
        }
        // The build has changed and no replay has failed. The passes add up over nights, until they are too many to be luck at
        // the measured rate.
        nights.passes += replays.rate().runs;
        let is_proven = replays.have_both_kinds()
            && !similar.iter().any(SimilarRun::is_pending)
            && failure.rate.passes_for_fix().is_some_and(|needed| nights.passes >= needed);
        if is_proven && self.has_history && matches!(state, State::Open | State::Accepted) {
            tracked.begin_episode(State::Fixed, Some(date));
        }
        tracked
    }
}

/// Why an occurrence belongs to a failure, the strongest reason first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum MatchReason {
    /// It is the occurrence that defines the failure, or comes from a replay of it.
    OwnPlan,
    /// The failure is accepted, and the occurrence is shown to need the accepted faults.
    Covered,
    /// The symptoms are related, and the occurrence has all faults of the failure.
    SameFaults,
    /// The symptoms are related, but the faults differ.
    Similar,
}

impl TrackedFailure {
    fn new(state: State, record: FailureRecord) -> Self {
        Self {
            state,
            record,
            members: Vec::new(),
            replays: Replays::default(),
            has_changed: false,
            search: Rate::default(),
            remarks: Vec::new(),
        }
    }

    pub(super) fn name(&self) -> &String {
        &self.record.failure.name
    }

    /// Invalid if any symptom is a violation; unknown if it has only unexpected exits.
    pub(super) fn verdict(&self) -> Verdict {
        self.record.failure.symptoms().map(Problem::verdict).max().expect("a symptom leads")
    }

    /// Changes the state and starts a new episode, which ends any acceptance or closure.
    fn begin_episode(&mut self, state: State, fixed: Option<&str>) {
        self.state = state;
        self.record.decision = None;
        self.record.nights.fixed = fixed.map(str::to_owned);
        self.record.nights.episode += 1;
    }

    pub(super) fn is_replayed_by(&self, occurrence: &Occurrence) -> bool {
        matches!(&occurrence.source, Source::Replay(name) if name == self.name())
    }

    /// Returns the acceptance of this failure if it matches the system, the case and the symptoms of the occurrence. The caller
    /// must still show that the occurrence needs the accepted faults.
    pub(super) fn acceptance_for(&self, occurrence: &Occurrence) -> Option<&Decision> {
        let Occurrence { failure, case, .. } = occurrence;
        self.record.decision.as_ref().filter(|decision| {
            self.state == State::Accepted
                && failure.signature.system == self.record.failure.signature.system
                && (decision.cases.is_empty()
                    || decision.cases.contains(case)
                    || self.is_replayed_by(occurrence))
                && failure.symptoms().all(|symptom| {
                    // The first symptom must be listed. Later ones may be its consequences and need not be, unless they have an
                    // identity, such as the message of a crash: an unlisted one suggests another bug.
                    (symptom != failure.first_symptom() && symptom.identity.is_empty())
                        || decision.symptoms.contains(&symptom.key())
                        || decision.symptoms.contains(&symptom.checker)
                })
        })
    }

    /// Returns why the occurrence belongs to this failure, or `None` if it does not.
    fn match_reason(&self, occurrence: &Occurrence) -> Option<MatchReason> {
        let (own, other) = (&self.record.failure, &occurrence.failure);
        if own.signature.system != other.signature.system && own.name != other.name {
            return None;
        }
        let is_alike = own.may_explain(other);
        // A replay that fails alike is this failure. But on a new build, the plan of an accepted failure may fail for a new
        // reason, so that case must pass the test below like any other occurrence.
        let is_own_plan = is_alike && self.is_replayed_by(occurrence) && self.replays.has_recurred();
        if own.name == other.name || (is_own_plan && (self.state.fails_series() || !self.has_changed)) {
            return Some(MatchReason::OwnPlan);
        }
        if let Some(Decision { faults, .. }) = self.acceptance_for(occurrence) {
            // No test is needed if the run had exactly the accepted faults, or if the acceptance names none.
            let is_tested = (other.preceding == *faults && occurrence.injected == *faults)
                || faults.is_empty()
                || occurrence.needs.as_ref() == Some(faults);
            return is_tested.then_some(MatchReason::Covered);
        }
        // What remains is resemblance, which only an unresolved failure may use. If its replays have begun to pass, the
        // occurrence needs its own record, or it would vanish when this one is declared fixed. The same holds for an occurrence
        // with other programs, such as another branch of the system, which the replays of this failure do not run.
        let has_same_programs =
            own.selector == other.selector || self.record.nights.cases.contains(&occurrence.case);
        // A message and its place say more about a crash than the faults do, because many faults can bring about the same state.
        let is_same_crash = own.first_symptom().is_crash() && own.first_symptom() == other.first_symptom();
        let is_related = is_alike || is_same_crash || own.may_share_damage(other);
        if !is_related || !has_same_programs || !self.state.fails_series() || self.is_passing() {
            return None;
        }
        // If the cause of this failure is not fully tested, its run must at least have had the faults that the occurrence
        // needs.
        let is_possible = own.uncertainty() == 0 || has_all(&own.preceding, &other.needed());
        is_possible.then(|| {
            if has_all(&other.faults, &own.faults) { MatchReason::SameFaults } else { MatchReason::Similar }
        })
    }

    /// Adds the occurrence with the index `position` to this failure.
    fn join(&mut self, position: usize, occurrence: &Occurrence, date: &str) {
        let Occurrence { failure: other, case, source, .. } = occurrence;
        let FailureRecord { failure, nights, .. } = &mut self.record;
        // If the cause of the occurrence is better tested, its scenario becomes that of the failure. The name and the recorded
        // plan stay, so that the failure keeps its identity across nights.
        if self.state.fails_series()
            && other.uncertainty() < failure.uncertainty()
            && has_all(&failure.preceding, &other.faults)
        {
            let old = std::mem::replace(failure, other.clone());
            failure.add_symptoms(&old);
            (failure.name, failure.recorded) = (old.name, old.recorded);
        }
        // An acceptance will cover the symptoms that are added here. An occurrence that merely may share the damage of this
        // failure is too weak a match for that, so its symptoms stay with its similar run.
        if failure.resembles(other) || !self.state.fails_series() {
            failure.add_symptoms(other);
        }
        if !nights.cases.contains(case) {
            nights.cases.push(case.clone());
        }
        // Replays use the programs of the first case, so only its build can later be compared with theirs.
        if nights.cases[0] == *case && !self.replays.has_recurred() {
            failure.build.clone_from(&other.build);
        }
        date.clone_into(&mut nights.last);
        nights.passes = 0;
        self.search.hits += u32::from(*source == Source::Search);
        self.members.push(position);
    }

    /// Keeps the plan of an occurrence as a [`SimilarRun`], unless it adds nothing: it has the first symptom and the faults of
    /// this failure, or of a similar run that is already kept.
    fn keep_similar(&mut self, Occurrence { failure: other, case, .. }: &Occurrence) {
        let FailureRecord { failure, similar, .. } = &mut self.record;
        let is_own = failure.first_symptom().forms().contains(other.first_symptom())
            && (other.faults.is_subset(&failure.needed()) || other.faults == failure.faults);
        let alike =
            Vec::from_iter(similar.iter().filter(|run| run.symptoms.first() == Some(other.first_symptom())));
        let is_listed = |symptom| {
            failure
                .symptoms()
                .chain(similar.iter().flat_map(|run| &run.symptoms))
                .any(|known| known == symptom)
        };
        let has_news = alike.is_empty() || !other.symptoms().all(is_listed);
        let is_repetition =
            is_own || (!has_news && alike.iter().any(|run| run.case == *case && run.faults == other.faults));
        let is_new = |fault| !similar.iter().any(|run| run.faults.contains(fault));
        if !is_repetition && (similar.len() < SIMILAR_MAX || has_news || other.faults.iter().any(is_new)) {
            let plan = other.recorded.as_ref().filter(|_| other.shrunk.is_none()).unwrap_or(&other.plan);
            similar.push(SimilarRun {
                name: other.name.clone(),
                case: case.clone(),
                symptoms: other.symptoms().cloned().collect(),
                faults: other.faults.clone(),
                plan: plan.clone(),
                runs: 0,
                passes: 0,
            });
        }
    }

    /// Whether the failure seems to be fixed: its plan is known to reproduce it, and a changed build has passed all conclusive
    /// replays so far.
    pub(super) fn is_passing(&self) -> bool {
        self.has_changed
            && self.record.failure.rate.hits > 0
            && self.replays.rate().runs > 0
            && !self.replays.has_recurred()
    }

    /// Updates the rate in ordinary runs, and ends an acceptance if tonight's rate has jumped, in those or in the replays.
    fn compare_rates(&mut self, runs: &BTreeMap<String, u64>) {
        let FailureRecord { failure, nights, decision, .. } = &mut self.record;
        self.search.runs = nights.cases.iter().filter_map(|case| runs.get(case)).sum::<u64>() as u32;
        self.search.hits = self.search.hits.min(self.search.runs);
        let has_jumped = |accepted: &Decision| {
            // A failure that was accepted from a single run has no accepted rate in ordinary runs. Use that of the nights
            // since.
            let search = if accepted.search.runs > 0 { accepted.search } else { nights.search };
            self.replays.rate().has_jumped(accepted.replays) || self.search.has_jumped(search)
        };
        if self.state == State::Accepted && decision.as_ref().is_some_and(has_jumped) {
            // If a person accepts it again, they accept the new rates.
            nights.search = self.search;
            if self.replays.rate().hits > 0 {
                failure.rate = self.replays.rate();
            }
            self.begin_episode(State::Worse, None);
        } else if self.state <= State::Accepted {
            nights.search.add(self.search);
        }
    }

    /// Whether the build has changed and the shrunk scenario has not failed on it. If the recorded plan still fails, that may
    /// be another bug.
    pub(super) fn may_be_another(&self) -> bool {
        self.has_changed && self.replays.rate().hits == 0
    }

    /// Whether a further replay could change the state or improve the rate of this failure.
    pub(super) fn needs_replay(&self) -> bool {
        let FailureRecord { failure, nights, decision, .. } = &self.record;
        let tonight = self.replays.rate();
        if self.replays.are_mostly_inconclusive() {
            return false;
        }
        if self.replays.has_recurred() {
            // The bug is still there. Further replays are useful to run the shrunk scenario at least once, to tell whether the
            // recorded plan has hit another bug, to confirm a jump of the rate, or to measure a rate with few hits.
            let may_be_worse =
                decision.as_ref().is_some_and(|accepted| tonight.is_far_above(accepted.replays));
            return tonight.runs == 0
                || (self.may_be_another() && tonight.runs < REPLAYS)
                || (tonight.runs < 2 * REPLAYS && (may_be_worse || failure.rate.hits < HITS_FOR_RATE));
        }
        match failure.rate.passes_for_fix().filter(|_| self.has_changed) {
            // The passes that prove a fix add up over nights. For a fixed or closed failure, the replays are a regression test,
            // which needs the full number every night.
            Some(needed) if self.state <= State::Accepted => nights.passes < needed || tonight.runs == 0,
            Some(needed) => tonight.runs < needed,
            None => tonight.runs < REPLAYS,
        }
    }
}

/// The failure as it appears in `summary.json`, without its plans.
impl Serialize for TrackedFailure {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self {
            state,
            record: FailureRecord { failure, nights, decision, similar, .. },
            replays,
            search,
            remarks,
            ..
        } = self;
        let Failure { name, signature, summary, nodes, followed, faults, shrunk, rate, seed, .. } = failure;
        let similar = Vec::from_iter(similar.iter().map(|run| &run.symptoms));
        let object = serde_json::json!({
            "state": state, "name": name, "signature": signature, "summary": summary, "nodes": nodes, "followed": followed,
            "faults": faults, "shrunk": shrunk, "rate": rate, "seed": seed, "nights": nights, "decision": decision,
            "replays": replays, "search": search, "remarks": remarks, "similar": similar,
        });
        object.serialize(serializer)
    }
}
