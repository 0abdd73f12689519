//! Groups the failures of single runs into one failure per bug, and derives the state of each: new, open, accepted, fixed and
//! so on.
//!
//! The [parent module](super) defines the terms, and has a diagram of the states. A *series* is many runs with one report, a
//! *shard* is one machine's part of a series, a *night* is the nightly series of one date, and a *case* is one variation of a
//! test in a suite. The *state directory* carries the record of each failure from night to night.
//!
//! One bug fails many runs with varying *symptoms* (kinds of violations, or unexpected exits), and different bugs share
//! symptoms, so any grouping is a guess. The tracker guesses freely where a mistake is harmless. Where a mistake would let a
//! night pass, it requires *attribution*: the plan runs again without each suspected fault, and the failure must vanish each
//! time.
//!
//! Its inputs are [`Observation`]s: the records from earlier nights, the results of their replays, and *occurrences*, which are
//! the failures of single runs. Its output is a pure function of these, so a night in progress, a resumed one and merged shards
//! are judged alike. It starts no runs; `triage` does.
//!
//! Two invariants keep a bug from being hidden:
//!
//! - Each occurrence belongs to exactly one failure. Resemblance is enough to join an unresolved failure, because the night
//!   fails either way. To join an accepted one, the occurrence must need the accepted faults. An occurrence that joins by
//!   resemblance but differs in its faults or its first symptom leaves its plan as a [`SimilarRun`]. That plan runs again once
//!   the failure passes its replays, or is accepted or closed. It must pass twice before the failure can be fixed.
//! - A failure is fixed only by replays that pass. Its absence from ordinary runs proves nothing.
//!
//! # The two kinds of replay
//!
//! - A *recorded* replay (`is_varied` is false) runs `Failure::recorded`, the unchanged plan of the run that failed, with its
//!   original seed. If the record has no such plan, it runs `Failure::plan` with that plan's own seed.
//! - A *varied* replay runs `Failure::plan` with a new seed. That plan has the shrunk scenario or, until the failure is shrunk,
//!   the recorded schedule adjusted to make the failure more likely.
//!
//! `Replays::has_recurred` considers both kinds. `Replays::rate` counts only the conclusive varied replays, because only they
//! are independent samples. A fix needs `has_recorded_and_varied`: a recorded replay, and at least one conclusive varied one. It also
//! needs a changed *build*, which is the digest of the programs under test and their description.
//!
//! # The sets of faults
//!
//! For one occurrence, each of the first four includes the next. Shrinking replaces `preceding` and `faults` by the faults of
//! the smallest scenario.
//!
//! - `Occurrence::injected`: all faults of the run that were not skipped.
//! - `Failure::preceding`: those that began before the history proved the failure. Any of them may be a cause.
//! - `Failure::faults`: the likely causes, which are those of the scripts during which the failure happened.
//! - `Failure::needed()`: those without which the failure vanished during shrinking; empty until it is shrunk. `untested_fault_count()`
//!   counts the rest of `faults`, so 0 means that the cause is fully tested. It is `usize::MAX` until the failure is shrunk.
//! - `Decision::faults`: the *accepted* faults. `Occurrence::needs` is a copy of them, set when attribution has succeeded.
//!
//! `has_all(a, b)` tests whether `a` includes `b`, where a stronger variant counts as the plain fault, as `power-loss` for
//! `kill`.
//!
//! # The kinds of likeness
//!
//! - `Problem::forms` compares single symptoms. It lists the ways in which checkers can report one event, such as a lost write.
//! - `a.resembles(b)`: the symptoms of two failures overlap. It ignores their faults.
//! - `a.may_explain(b)`: they resemble each other, and the faults that `a` needs have preceded `b`.
//! - `a.may_share_damage(b)`: their symptoms need not overlap, but the same corrupted data can cause both. This is the weakest
//!   evidence, so the cause of `a` must be fully tested, and must have preceded `b`.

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
    /// What a night knew when it began: the records of the state directory (`history`), the files that people have `saved` to
    /// accept or close a failure, and the `faults` that its machine can inject.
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
    /// The faults of an acceptance, once attribution has shown that the failure vanishes if any one of them is removed from its
    /// plan.
    pub needs: Option<FaultNames>,
}

/// The kind of run in which a failure has occurred.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Source {
    /// An ordinary run of its case, whether a search or the seed alone has chosen its faults. Only these count for the rate of
    /// a failure in the series.
    Ordinary,
    /// A replay of the failure with this name.
    Replay(String),
    /// A calibration run: a short run without faults that measures what the system supports, such as faster clocks.
    Calibration,
    /// A run that shrinks or attributes another failure, the repetition of a similar run, an interrupted run, or a run from a
    /// journal that was replaced when its series started anew.
    Other,
}

/// The state of a failure. The order matters: a failure is unresolved if `state <= Open`, and its bug is taken to be still
/// present if `state <= Accepted`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum State {
    /// No earlier night and no saved file has it.
    New,
    /// It was fixed or closed, and a replay has failed. A fixed failure also returns if its replays ran on the build that last
    /// showed it, even if they passed, because that build is known to have the bug.
    Returned,
    /// It was accepted, and its rate has jumped.
    Worse,
    /// It is known from before, and is neither fixed, accepted nor closed.
    Open,
    /// A person has decided that it may occur.
    Accepted,
    /// A person has declared it gone. Without earlier nights in the state directory, a saved file that has a decision and a
    /// date of fix also gives this state instead of `Fixed`.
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
    /// For each attempt (start or resumption) of each shard: the faults that its machine could inject.
    pub injectable_faults: Vec<FaultNames>,
    /// The latest version of each occurrence, in the order of their first appearance.
    pub occurrences: Vec<Occurrence>,
    /// By the name of the failure: the digest of the programs that were replayed, and the results.
    replays: BTreeMap<String, (String, Replays)>,
    /// The repetitions of similar runs, by their names.
    repeated: BTreeMap<String, Vec<ReplayOutcome>>,
    /// The name of a failure or an occurrence, and a note about it.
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
    /// Its replays in this series, of both kinds.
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
        // Despite its name, a greater `age` is a newer record: first by the night of the last update, then by episode.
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
            // An episode ends when the failure is fixed, returns or becomes worse. A decision holds only in the episode in
            // which it was made, so a file from an earlier episode is ignored. One from a later episode means that the state
            // directory is out of date. In the same episode, the file supplies the decision. It also supplies the failure
            // itself if that is shrunk in the file but not in the state directory.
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
            (failure.untested_fault_count(), failure.needed().len(), !matches!(source, Source::Replay(_)))
        });
        for (position, occurrence) in order {
            let candidates = failures
                .iter()
                .enumerate()
                .filter_map(|(nth, tracked)| Some((tracked.match_reason(occurrence)?, nth)));
            // The least reason is the strongest, and the earlier failure wins a tie. Without a match, the occurrence defines a
            // new failure at the end of the list, so its plan is that failure's own.
            let (reason, nth) = candidates.min().unwrap_or((MatchReason::OwnPlan, failures.len()));
            if nth == failures.len() {
                failures.push(TrackedFailure::new(
                    State::New,
                    FailureRecord::new(occurrence.failure.clone(), date),
                ));
            }
            failures[nth].join(position, occurrence, date);
            // `SameFaults` and `Similar` rest on resemblance alone, so this may be a second bug.
            if reason > MatchReason::Covered {
                failures[nth].keep_similar(occurrence);
            }
        }

        // Stage 3: merge new failures. A failure gains symptoms from its occurrences, so two that began apart may resemble each
        // other by now. The new failures are at the end of the list.
        for nth in (0..failures.len()).rev() {
            let TrackedFailure { state: State::New, record, members, .. } = &failures[nth] else { break };
            // Treat the failure, with all symptoms that it has gained, as one occurrence. It merges into the first earlier
            // failure that it matches by resemblance (`SameFaults` or `Similar`); `None` is less than any reason.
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
        // Stage 1: count the repetitions of its similar runs. One is dropped after enough passes, or when it fails again, which
        // has produced an occurrence of its own.
        record.similar.retain_mut(|similar| {
            let outcomes = self.repeated.get(&similar.name).map_or(&[][..], Vec::as_slice);
            similar.runs += outcomes.len() as u32;
            similar.passes +=
                outcomes.iter().filter(|outcome| **outcome == ReplayOutcome::Passed).count() as u32;
            similar.passes < REPLAYS && !outcomes.contains(&ReplayOutcome::Recurred)
        });
        // Stage 2: derive the state before tonight's replays. Without `has_history`, a recorded fix is not trusted: the failure
        // is then closed if its saved file has a decision, and otherwise open.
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
        let FailureRecord { failure, nights, similar, decision, .. } = &mut tracked.record;
        let replays = &mut tracked.replays;
        // Stage 3: discount a recorded replay that has hit another bug, which is possible because the recorded plan has more
        // faults than the shrunk one. `own` are the occurrences in the replays of this failure. If none of them came after all
        // faults that it needs, the recorded replays (`!is_varied`) that failed say nothing about it.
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
        // Stage 4: decide whether the bug is still there, has returned, has become worse, or is fixed.
        nights.replays += replays.0.len() as u32;
        if replays.has_recurred() || !tracked.has_changed {
            // This build has the bug: a replay has failed, or the build is the one that showed it. So the replays measure its
            // rate, and those that passed are no evidence of a fix.
            failure.rate.add(replays.rate());
            failure.build.clone_from(build);
            nights.passes = 0;
            if state == State::Fixed || (state == State::Closed && replays.has_recurred()) {
                tracked.begin_episode(State::Returned, None);
            } else if state == State::Accepted
                && decision.as_ref().is_some_and(|accepted| replays.rate().has_jumped(accepted.replays))
            {
                // End the acceptance before the occurrences are assigned. `triage` attributes nothing to a failure that has
                // become worse, so they must be able to join it by resemblance.
                tracked.begin_episode(State::Worse, None);
            }
            return tracked;
        }
        // The build has changed and no replay has failed. The passes add up over nights, until they are too many to be luck at
        // the measured rate.
        nights.passes += replays.rate().runs;
        let is_proven = replays.has_recorded_and_varied()
            && !similar.iter().any(SimilarRun::is_pending)
            && failure.rate.passes_for_fix().is_some_and(|needed| nights.passes >= needed);
        if is_proven && self.has_history && matches!(state, State::Open | State::Accepted) {
            tracked.begin_episode(State::Fixed, Some(date));
        }
        tracked
    }
}

/// Why an occurrence belongs to a failure. The strongest reason comes first, and so compares as the least. The reasons after
/// `Covered` rest on resemblance alone.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum MatchReason {
    /// It is the occurrence that defines the failure, or comes from a replay of it.
    OwnPlan,
    /// The failure is accepted, and the occurrence is shown to need the accepted faults, or the acceptance names none. If
    /// the accepted faults were never shown to be needed, it suffices that its run had exactly those.
    Covered,
    /// The symptoms are related, and the `faults` of the occurrence include those of the failure.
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
        // `symptoms` is never empty: it yields the first symptom, and then those in `followed`.
        self.record.failure.symptoms().map(Problem::verdict).max().expect("a symptom leads")
    }

    /// Changes the state and starts a new episode, which ends any acceptance or closure. `fixed` is the date of a fix.
    fn begin_episode(&mut self, state: State, fixed: Option<&str>) {
        self.state = state;
        self.record.decision = None;
        self.record.nights.fixed = fixed.map(str::to_owned);
        self.record.nights.episode += 1;
    }

    /// Whether the occurrence comes from a replay of this failure, of either kind.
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
        // The signature names the system without its version. A failure of another system is another bug.
        if own.signature.system != other.signature.system && own.name != other.name {
            return None;
        }
        let is_alike = own.may_explain(other);
        // Stage 1: the occurrence has defined this failure and given it its name, or comes from a replay that has failed alike.
        // But on a new build, the plan of an accepted failure may fail for a new reason, so such a replay must pass stage 2
        // like any other occurrence.
        let is_own_plan = is_alike && self.is_replayed_by(occurrence) && self.replays.has_recurred();
        if own.name == other.name || (is_own_plan && (self.state.fails_series() || !self.has_changed)) {
            return Some(MatchReason::OwnPlan);
        }
        // Stage 2: an acceptance matches the symptoms. It covers the occurrence only if the accepted faults are the cause.
        if let Some(Decision { faults, .. }) = self.acceptance_for(occurrence) {
            // If the run had exactly the accepted faults, all before the failure, no other fault can be the cause. But a second
            // bug may need only some of them, or none, so even this run needs attribution. It is skipped only if shrinking has
            // not shown that the accepted failure needs all these faults, because that failure could then fail the test too.
            let has_only_accepted = other.preceding == *faults && occurrence.injected == *faults;
            let is_covered = faults.is_empty()
                || occurrence.needs.as_ref() == Some(faults)
                || (has_only_accepted && !faults.is_subset(&own.needed()));
            return is_covered.then_some(MatchReason::Covered);
        }
        // Stage 3: resemblance, which only an unresolved failure may use. If its replays have begun to pass, the occurrence
        // needs its own record, or it would vanish when this one is declared fixed. The same holds for an occurrence with other
        // programs, such as another branch of the system, which the replays of this failure do not run. The programs count as
        // the same if `--system` and `--binary` are equal (`selector`), or if this failure has already occurred in that case.
        let has_same_programs =
            own.selector == other.selector || self.record.nights.cases.contains(&occurrence.case);
        // A message and its place say more about a crash than the faults do, because many faults can bring about the same state.
        let is_same_crash = own.first_symptom().is_crash() && own.first_symptom() == other.first_symptom();
        let is_related = is_alike || is_same_crash || own.may_share_damage(other);
        if !is_related || !has_same_programs || !self.state.fails_series() || self.is_passing() {
            return None;
        }
        // If the cause of this failure is not fully tested, it must at least have come after the faults that the occurrence
        // needs. Otherwise it happened without them, and the two cannot have the same cause.
        let is_possible = own.untested_fault_count() == 0 || has_all(&own.preceding, &other.needed());
        is_possible.then(|| {
            if has_all(&other.faults, &own.faults) { MatchReason::SameFaults } else { MatchReason::Similar }
        })
    }

    /// Adds the occurrence with the index `position` to this failure.
    fn join(&mut self, position: usize, occurrence: &Occurrence, date: &str) {
        let Occurrence { failure: other, case, source, .. } = occurrence;
        let FailureRecord { failure, nights, .. } = &mut self.record;
        // If the cause of the occurrence is better tested, and its faults have also preceded this failure, it replaces the
        // failure, including the plan for varied replays. The name and the recorded plan stay, so that the failure keeps its
        // identity across nights.
        if self.state.fails_series()
            && other.untested_fault_count() < failure.untested_fault_count()
            && has_all(&failure.preceding, &other.faults)
        {
            let old = std::mem::replace(failure, other.clone());
            failure.add_symptoms(&old);
            (failure.name, failure.recorded) = (old.name, old.recorded);
            // The replays keep running the programs of the first case. With the build of other programs stored here, they would
            // seem to run on a changed build, and their passes would count towards a fix.
            if failure.selector != old.selector {
                (failure.selector, failure.build) = (old.selector, old.build);
            }
        }
        // If a person later accepts this failure, the acceptance is derived from the symptoms that are added here. An
        // occurrence that merely may share its damage is too weak a match for that, so its symptoms stay with its similar run.
        // A resolved failure needs no such check, because no occurrence joins it by resemblance alone.
        if failure.resembles(other) || !self.state.fails_series() {
            failure.add_symptoms(other);
        }
        if !nights.cases.contains(case) {
            nights.cases.push(case.clone());
        }
        // Note the build that has last shown the bug. Replays use the programs of the case in which the failure first occurred
        // (`cases[0]`), so only that build can later be compared with theirs. If a replay has failed tonight, `after_replays`
        // has already stored the build of the replays.
        if nights.cases[0] == *case && !self.replays.has_recurred() {
            failure.build.clone_from(&other.build);
        }
        date.clone_into(&mut nights.last);
        nights.passes = 0;
        self.search.hits += u32::from(*source == Source::Ordinary);
        self.members.push(position);
    }

    /// Keeps the plan of an occurrence as a [`SimilarRun`], unless it adds nothing: it has the first symptom and the faults of
    /// this failure, or of a similar run that is already kept.
    fn keep_similar(&mut self, Occurrence { failure: other, case, .. }: &Occurrence) {
        let FailureRecord { failure, similar, .. } = &mut self.record;
        // The replays of the failure already test an occurrence that has the same first symptom, in any form, and either the
        // same faults or only faults that the failure needs.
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
        // The occurrence is news if no similar run begins with its first symptom, or if one of its symptoms is not listed yet.
        let has_news = alike.is_empty() || !other.symptoms().all(is_listed);
        let is_repetition =
            is_own || (!has_news && alike.iter().any(|run| run.case == *case && run.faults == other.faults));
        let is_new = |fault| !similar.iter().any(|run| run.faults.contains(fault));
        if !is_repetition && (similar.len() < SIMILAR_MAX || has_news || other.faults.iter().any(is_new)) {
            // Keep the shrunk plan if there is one, and otherwise the recorded plan. `other.plan` always exists, so it is also
            // the fallback.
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

    /// Whether the failure seems to be fixed: its plan has reproduced it with a new seed before, and on a changed build, at
    /// least one varied replay has passed and no replay has failed.
    pub(super) fn is_passing(&self) -> bool {
        self.has_changed
            && self.record.failure.rate.hits > 0
            && self.replays.rate().runs > 0
            && !self.replays.has_recurred()
    }

    /// Updates the rate in ordinary runs, and ends an acceptance if that rate has jumped tonight.
    fn compare_rates(&mut self, runs: &BTreeMap<String, u64>) {
        let FailureRecord { nights, decision, .. } = &self.record;
        self.search.runs = nights.cases.iter().filter_map(|case| runs.get(case)).sum::<u64>() as u32;
        self.search.hits = self.search.hits.min(self.search.runs);
        let has_jumped = |accepted: &Decision| {
            // A failure that was accepted from the directory of a run, and not from the record of a series, has no accepted
            // rate in ordinary runs. Use the rate that the earlier nights have measured.
            let search = if accepted.search.runs > 0 { accepted.search } else { nights.search };
            self.search.has_jumped(search)
        };
        if self.state == State::Accepted && decision.as_ref().is_some_and(has_jumped) {
            self.begin_episode(State::Worse, None);
        }
        let FailureRecord { failure, nights, .. } = &mut self.record;
        if self.state == State::Worse {
            // If a person accepts it again, they accept the new rates.
            nights.search = self.search;
            if self.replays.rate().hits > 0 {
                failure.rate = self.replays.rate();
            }
        } else if self.state <= State::Accepted {
            nights.search.add(self.search);
        }
    }

    /// Whether the build has changed and no varied replay has failed on it. If the recorded replay still fails, that may be
    /// another bug.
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
            // The bug is still there. `tonight` counts only varied replays, so it has no runs if only the recorded one has
            // ended. Further replays are useful to get one conclusive varied replay, to find out whether the recorded plan has
            // hit another bug, to confirm a jump of the rate, or to measure a rate with few hits.
            let may_be_worse =
                decision.as_ref().is_some_and(|accepted| tonight.is_far_above(accepted.replays));
            return tonight.runs == 0
                || (self.may_be_another() && tonight.runs < REPLAYS)
                || (tonight.runs < 2 * REPLAYS && (may_be_worse || failure.rate.hits < HITS_FOR_RATE));
        }
        match failure.rate.passes_for_fix().filter(|_| self.has_changed) {
            // While the bug is taken to be present, the passes that prove a fix add up over nights. For a fixed or closed
            // failure, the replays are a regression test, which needs the full number every night.
            Some(needed) if self.state <= State::Accepted => nights.passes < needed || tonight.runs == 0,
            Some(needed) => tonight.runs < needed,
            // No number of passes can prove a fix, because the build is unchanged or the rate has no hit. Replays only measure
            // the rate.
            None => tonight.runs < REPLAYS,
        }
    }
}

/// The failure as it appears in `summary.json`, without its plans. `followed` has the symptoms after the first.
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
