//! Which failures a series has, and which of them are red.
//!
//! A night observes two things: *occurrences*, which are the failures of single runs, and replays of the records of earlier
//! nights. This module sorts the occurrences into one *entry* per failure, and derives the state of each. It is a pure function
//! of these observations, so a night in progress, a resumed one and merged shards agree.
//!
//! Two rules keep a green night honest:
//!
//! - Each occurrence is in exactly one entry. Resemblance is enough to join a red entry, because a mistake there makes no night green.
//!   To join an accepted one, a test must have shown that the occurrence needs the accepted faults. If it joins with other
//!   faults, its plan is kept as a [`SimilarRun`], so that it does not vanish when the entry stops being red.
//! - Only passed replays make a failure fixed. Its absence from other runs counts for nothing.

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
    /// What a night knew when it began. `faults` are those that its machine can inject.
    Start {
        has_history: bool,
        history: Vec<FailureRecord>,
        saved: Vec<FailureRecord>,
        faults: FaultNames,
    },
    /// It replaces an earlier line with the same name, such as the one from before shrinking.
    Occurred(Box<Occurrence>),
    Replayed {
        name: String,
        build: String,
        replay: Replay,
    },
    /// The [`SimilarRun`] with this name has run again. If it has failed, that is an occurrence of its own.
    Repeated {
        name: String,
        outcome: ReplayOutcome,
    },
    /// A line for the entry that has this name or this occurrence.
    Remark {
        name: String,
        text: String,
    },
}

/// One failure of one run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Occurrence {
    pub failure: Failure,
    pub case: String,
    /// The run, relative to the directory of its series.
    pub run: PathBuf,
    pub source: Source,
    /// All faults of its run. A later one may have caused the same symptom again, through another bug.
    pub injected: FaultNames,
    /// Accepted faults without any one of which its plan has passed.
    pub needs: Option<FaultNames>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Source {
    /// An ordinary run of its case, which counts for the rate.
    Search,
    /// A replay of the failure with this name.
    Replay(String),
    /// A trial of the calibration.
    Trial,
    /// A run of the shrinker, or one that was interrupted.
    Other,
}

/// The state of a failure. The first four are red.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum State {
    New,
    /// It was fixed or closed, and has occurred again.
    Returned,
    /// It was accepted, and its rate has jumped.
    Worse,
    Open,
    Accepted,
    Closed,
    Fixed,
}

impl State {
    pub(super) fn is_red(self) -> bool {
        self <= Self::Open
    }
}

/// The sum of some observations.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    pub has_history: bool,
    /// The records from before tonight, and the files that people have saved, by name.
    pub history: BTreeMap<String, FailureRecord>,
    saved: Vec<FailureRecord>,
    /// The faults that each attempt and shard could inject.
    pub machines: Vec<FaultNames>,
    pub occurrences: Vec<Occurrence>,
    /// By the name of the failure: the build, and its replays.
    replays: BTreeMap<String, (String, Replays)>,
    /// The repetitions of similar runs, by their names.
    repeated: BTreeMap<String, Vec<ReplayOutcome>>,
    remarks: Vec<(String, String)>,
}

/// A failure, with all that a series has observed of it.
#[derive(Debug)]
pub(super) struct Entry {
    pub state: State,
    /// Its record after this series. It has a decision only while that holds.
    pub record: FailureRecord,
    /// Its occurrences, as positions in [`Tracker::occurrences`]. The first is its example.
    pub members: Vec<usize>,
    pub replays: Replays,
    /// Whether the replays had another build than its last occurrence.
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
                self.machines.push(faults);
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

    /// Adds a record, unless a newer one is known. A shard may have had an old copy of the history.
    pub(super) fn remember(&mut self, record: FailureRecord) {
        let age = |record: &FailureRecord| (record.nights.updated.clone(), record.nights.episode);
        if self.history.get(&record.failure.name).is_none_or(|known| age(known) < age(&record)) {
            self.history.insert(record.failure.name.clone(), record);
        }
    }

    /// The records from before tonight, each with the decision that still holds for it.
    fn known(&self) -> impl Iterator<Item = FailureRecord> {
        let mut records = self.history.clone();
        for saved in &self.saved {
            let record = records.entry(saved.failure.name.clone()).or_insert_with(|| saved.clone());
            // A person may have shrunk it further, or the history may be older than the file.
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

    /// Returns the entries after the night of this `date`, red ones first. `runs` has the number of ordinary runs of each case.
    pub(super) fn entries(&self, date: &str, runs: &BTreeMap<String, u64>) -> Vec<Entry> {
        // The replays come first, because they decide whether an occurrence can belong to an old failure at all.
        let mut entries = Vec::from_iter(self.known().map(|record| self.after_replays(record, date)));

        // The best understood occurrences found the new entries, and the others join them.
        let mut order = Vec::from_iter(self.occurrences.iter().enumerate());
        order.sort_by_key(|(_, Occurrence { failure, source, .. })| {
            (failure.uncertainty(), failure.needed().len(), !matches!(source, Source::Replay(_)))
        });
        for (position, occurrence) in order {
            let fits =
                entries.iter().enumerate().filter_map(|(nth, entry)| Some((entry.fit(occurrence)?, nth)));
            let (fit, nth) = fits.min().unwrap_or((Fit::OwnPlan, entries.len()));
            if nth == entries.len() {
                entries.push(Entry::new(State::New, FailureRecord::new(occurrence.failure.clone(), date)));
            }
            entries[nth].join(position, occurrence, date);
            if fit > Fit::Covered {
                entries[nth].keep_similar(occurrence);
            }
        }

        // Entries learn symptoms from their members. A run with the symptoms of two new entries may have come after both began.
        for nth in (0..entries.len()).rev() {
            let Entry { state: State::New, record, members, .. } = &entries[nth] else { break };
            let whole =
                Occurrence { failure: record.failure.clone(), ..self.occurrences[members[0]].clone() };
            if let Some(earlier) =
                entries[..nth].iter().position(|entry| entry.fit(&whole) > Some(Fit::Covered))
            {
                for position in entries.remove(nth).members {
                    entries[earlier].join(position, &self.occurrences[position], date);
                    entries[earlier].keep_similar(&self.occurrences[position]);
                }
            }
        }

        for entry in &mut entries {
            let has = |name: &String| {
                entry.name() == name
                    || entry.members.iter().any(|&nth| self.occurrences[nth].failure.name == *name)
            };
            let mut remarks = Vec::from_iter(
                self.remarks.iter().filter(|(name, _)| has(name)).map(|(_, text)| text.clone()),
            );
            remarks.sort();
            remarks.dedup();
            entry.remarks = remarks;
            entry.compare_rates(runs);
            entry.record.nights.updated = entry.record.nights.updated.as_str().max(date).to_owned();
        }
        entries.sort_by_key(|entry| entry.state);
        entries
    }

    fn after_replays(&self, mut record: FailureRecord, date: &str) -> Entry {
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
        let mut entry = Entry::new(state, record);
        let Some((build, replays)) = self.replays.get(entry.name()) else { return entry };
        entry.replays = replays.clone();
        entry.has_changed = *build != entry.record.failure.build;
        let FailureRecord { failure, nights, similar, .. } = &mut entry.record;
        let replays = &mut entry.replays;
        // The recorded plan has further faults, and a test may since have shown that it failed through one of those.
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
        if replays.has_recurred() || !entry.has_changed {
            // This build has the bug, so its replays measure the rate.
            failure.rate.add(replays.rate());
            failure.build.clone_from(build);
            nights.passes = 0;
            if state == State::Fixed || (state == State::Closed && replays.has_recurred()) {
                entry.begin_episode(State::Returned, None);
            }
            return entry;
        }
        nights.passes += replays.rate().runs;
        let is_proven = replays.have_both_kinds()
            && !similar.iter().any(SimilarRun::is_pending)
            && failure.rate.passes_for_fix().is_some_and(|needed| nights.passes >= needed);
        if is_proven && self.has_history && matches!(state, State::Open | State::Accepted) {
            entry.begin_episode(State::Fixed, Some(date));
        }
        entry
    }
}

/// Why an occurrence belongs to an entry, the best reason first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    OwnPlan,
    Covered,
    SameFaults,
    Similar,
}

impl Entry {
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

    /// Invalid, unless it has only deaths.
    pub(super) fn verdict(&self) -> Verdict {
        self.record.failure.symptoms().map(Problem::verdict).max().expect("a symptom leads")
    }

    /// Changes the state in a way that ends the decision of a person.
    fn begin_episode(&mut self, state: State, fixed: Option<&str>) {
        self.state = state;
        self.record.decision = None;
        self.record.nights.fixed = fixed.map(str::to_owned);
        self.record.nights.episode += 1;
    }

    pub(super) fn is_replayed_by(&self, occurrence: &Occurrence) -> bool {
        matches!(&occurrence.source, Source::Replay(name) if name == self.name())
    }

    /// Returns its acceptance, if that covers the occurrence provided that it needs the accepted faults.
    pub(super) fn acceptance_for(&self, occurrence: &Occurrence) -> Option<&Decision> {
        let Occurrence { failure, case, .. } = occurrence;
        self.record.decision.as_ref().filter(|decision| {
            self.state == State::Accepted
                && failure.signature.system == self.record.failure.signature.system
                && (decision.cases.is_empty()
                    || decision.cases.contains(case)
                    || self.is_replayed_by(occurrence))
                && failure.symptoms().all(|symptom| {
                    // Any damage may follow from an accepted one, but an unknown message of a crash is news.
                    (symptom != failure.lead() && symptom.identity.is_empty())
                        || decision.symptoms.contains(&symptom.key())
                        || decision.symptoms.contains(&symptom.checker)
                })
        })
    }

    fn fit(&self, occurrence: &Occurrence) -> Option<Fit> {
        let (own, other) = (&self.record.failure, &occurrence.failure);
        if own.signature.system != other.signature.system && own.name != other.name {
            return None;
        }
        let is_alike = own.may_explain(other);
        // The symptoms of a known plan are known. But with a new build, an accepted plan may fail for a new reason.
        let is_own_plan = is_alike && self.is_replayed_by(occurrence) && self.replays.has_recurred();
        if own.name == other.name || (is_own_plan && (self.state.is_red() || !self.has_changed)) {
            return Some(Fit::OwnPlan);
        }
        if let Some(Decision { faults, .. }) = self.acceptance_for(occurrence) {
            let is_tested = (other.preceding == *faults && occurrence.injected == *faults)
                || faults.is_empty()
                || occurrence.needs.as_ref() == Some(faults);
            return is_tested.then_some(Fit::Covered);
        }
        // If the plan of this failure has begun to pass, the occurrence needs its own record. It would vanish with the fix.
        // So would that of another branch, which no replay tests.
        let has_same_programs =
            own.selector == other.selector || self.record.nights.cases.contains(&occurrence.case);
        // A message and its place say more about a crash than the faults do, because many faults can bring about the same state.
        let is_same_crash = own.lead().is_crash() && own.lead() == other.lead();
        let is_related = is_alike || is_same_crash || own.may_share_damage(other);
        if !is_related || !has_same_programs || !self.state.is_red() || self.is_passing() {
            return None;
        }
        // If only the occurrence has a tested cause, this failure must have had it too.
        let is_possible = own.uncertainty() == 0 || has_all(&own.preceding, &other.needed());
        is_possible.then(|| if has_all(&other.faults, &own.faults) { Fit::SameFaults } else { Fit::Similar })
    }

    fn join(&mut self, position: usize, occurrence: &Occurrence, date: &str) {
        let Occurrence { failure: other, case, source, .. } = occurrence;
        let FailureRecord { failure, nights, .. } = &mut self.record;
        // An old failure takes the scenario of an occurrence that is better understood.
        if self.state.is_red()
            && other.uncertainty() < failure.uncertainty()
            && has_all(&failure.preceding, &other.faults)
        {
            let old = std::mem::replace(failure, other.clone());
            failure.add_symptoms(&old);
            (failure.name, failure.recorded) = (old.name, old.recorded);
        }
        // A person who accepts the failure accepts these. What only may share its damage stays with its similar run.
        if failure.resembles(other) || !self.state.is_red() {
            failure.add_symptoms(other);
        }
        if !nights.cases.contains(case) {
            nights.cases.push(case.clone());
        }
        if nights.cases[0] == *case && !self.replays.has_recurred() {
            failure.build.clone_from(&other.build);
        }
        date.clone_into(&mut nights.last);
        nights.passes = 0;
        self.search.hits += u32::from(*source == Source::Search);
        self.members.push(position);
    }

    /// Keeps the plan of an occurrence, unless it has the leading symptom and the faults of this failure, or another plan has its own.
    fn keep_similar(&mut self, Occurrence { failure: other, case, .. }: &Occurrence) {
        let FailureRecord { failure, similar, .. } = &mut self.record;
        let is_own = failure.lead().forms().contains(other.lead())
            && (other.faults.is_subset(&failure.needed()) || other.faults == failure.faults);
        let alike = Vec::from_iter(similar.iter().filter(|run| run.symptoms.first() == Some(other.lead())));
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

    /// Whether a new build has passed all replays so far, of a plan that is known to show the failure.
    pub(super) fn is_passing(&self) -> bool {
        self.has_changed
            && self.record.failure.rate.hits > 0
            && self.replays.rate().runs > 0
            && !self.replays.has_recurred()
    }

    /// Ends an acceptance if tonight's rate has jumped, in the replays or in the ordinary runs.
    fn compare_rates(&mut self, runs: &BTreeMap<String, u64>) {
        let FailureRecord { failure, nights, decision, .. } = &mut self.record;
        self.search.runs = nights.cases.iter().filter_map(|case| runs.get(case)).sum::<u64>() as u32;
        self.search.hits = self.search.hits.min(self.search.runs);
        let has_jumped = |accepted: &Decision| {
            // A failure that was accepted from a single run has only the rate of the nights since.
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

    /// Whether a new build passes the smallest scenario, so that a failure of the recorded plan may be another bug.
    pub(super) fn may_be_another(&self) -> bool {
        self.has_changed && self.replays.rate().hits == 0
    }

    /// Whether a further replay can change what the night says about it.
    pub(super) fn needs_replay(&self) -> bool {
        let FailureRecord { failure, nights, decision, .. } = &self.record;
        let tonight = self.replays.rate();
        if self.replays.are_futile() {
            return false;
        }
        if self.replays.has_recurred() {
            let may_be_worse =
                decision.as_ref().is_some_and(|accepted| tonight.is_far_above(accepted.replays));
            return tonight.runs == 0
                || (self.may_be_another() && tonight.runs < REPLAYS)
                || (tonight.runs < 2 * REPLAYS && (may_be_worse || failure.rate.hits < HITS_FOR_RATE));
        }
        match failure.rate.passes_for_fix().filter(|_| self.has_changed) {
            // The passes that prove a fix add up over nights. A regression test needs all of its own every night.
            Some(needed) if self.state <= State::Accepted => nights.passes < needed || tonight.runs == 0,
            Some(needed) => tonight.runs < needed,
            None => tonight.runs < REPLAYS,
        }
    }
}

/// The entry in `summary.json`, without its plans.
impl Serialize for Entry {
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
