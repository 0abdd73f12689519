//! Computes the result of a series from the journals of its shards. All reports are made from it, and it is saved as
//! `summary.json`.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, a *shard* is one machine's part of a
//! series, a *case* is one variation of a test in a suite, and a *night* is the nightly series of one date. Some words are
//! easily confused:
//!
//! - A violation is *allowed* (`tolerated`) if the suite permits it. A failure is *accepted* if a person has decided so.
//! - The `problems` of a series are errors of the harness. The `problem` of a signature is what a checker has reported.
//! - A run is *unknown* by its verdict. It is also *unjudged* unless a node has exited unexpectedly, which does say something
//!   about the system. The *doubts* are the reasons for unknown verdicts.
//! - A case is *unfinished* if it has not got all its runs, *untested* if too few have a result, and *missed* if none has shown
//!   the expected violation. The last two make it *incomplete*. The word `INCOMPLETE` in a report means `problems` instead.
//! - `history` is the state directory that earlier nights have left, and not the history of operations in a run.
//!
//! The tallies of each case are added up and compared with its expectation, and the tracker supplies the failures. The verdict
//! is the worst outcome of any case.
//!
//! The invariant: missing evidence never passes. A missing or interrupted shard, a case with too few results, a lost failure
//! record, or a fault that the machine can no longer inject each make the exit status nonzero.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checkers::Verdict;
use checkers::text::joined;
use serde::Serialize;

use super::compare::{self, PairCounts};
use super::discovery::DiscoveryTimes;
use super::journal::{self, JournalLine, SeriesHeader, Shard};
use super::nightly_state::{self, Night, NightlyState};
use super::rules::{self, RuleResult, RuleState};
use super::suite::{SuiteCase, cases};
use super::tally::Tally;
use super::tracker::{State, TrackedFailure, Tracker};
use crate::error::{Error, Result};
use crate::reproduce::failure::FaultNames;
use crate::reproduce::record::SimilarRun;
use crate::search::{Coverage, Grid};
use crate::series::HistoryOptions;

/// The result of a series, from best to worst, so that `max` combines results. The exit status is 0 for `Valid` and `Known`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum SeriesVerdict {
    Valid,
    /// There are failures, but a person has accepted all of them. This is unrelated to the *known bugs* of released systems.
    Known,
    Unknown,
    Invalid,
}

/// What the runs of a case say about its expectation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum CaseOutcome {
    AsExpected,
    /// The case has only accepted failures.
    Known,
    /// A run has a violation that the case does not allow.
    Violated,
    /// A run is unknown.
    Unknown,
    /// No run has shown the expected violation.
    Missed,
    /// The case has too few runs with a result.
    Untested,
    /// Not an error: the expected violation is optional, or this is one shard and the others may show it.
    Undecided,
    /// Not an error: the system lacks a switch or an action that the case needs.
    DoesNotApply,
}

impl CaseOutcome {
    pub(super) fn verdict(self) -> SeriesVerdict {
        match self {
            Self::AsExpected | Self::Undecided | Self::DoesNotApply => SeriesVerdict::Valid,
            Self::Known => SeriesVerdict::Known,
            Self::Unknown | Self::Missed | Self::Untested => SeriesVerdict::Unknown,
            Self::Violated => SeriesVerdict::Invalid,
        }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct CaseResult {
    #[serde(skip)]
    pub case: SuiteCase,
    pub name: String,
    pub options: String,
    pub outcome: CaseOutcome,
    /// Whether the expected violation was missed or the results are too few. It stays set if a failure overrides `outcome`.
    pub is_incomplete: bool,
    /// Why the case has not got all its runs.
    pub unfinished: Option<String>,
    /// The properties of checkers that none of its runs has checked.
    pub not_checked: Vec<String>,
    /// The pairs of its entry, if that is a comparison.
    pub pairs: Option<PairCounts>,
    /// What its runs say about the rules of the protocol that its entry lists.
    pub rules: Vec<RuleResult>,
    /// When its runs began and ended, and when they first showed each violation.
    pub discovery_times: DiscoveryTimes,
    /// For a search: its possible combinations of phase and fault, and what earlier nights have covered.
    #[serde(skip)]
    pub grid: Option<(Grid, Coverage)>,
    /// For a search: the number of covered combinations, and that of all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combinations: Option<(u64, u64)>,
    /// The indexes of its failures in [`SeriesSummary::failures`].
    #[serde(skip)]
    pub failures: Vec<usize>,
    #[serde(flatten)]
    pub tally: Tally,
}

#[derive(Debug, Serialize)]
pub(super) struct SeriesSummary {
    pub format: u32,
    /// The worst outcome of a case; at least unknown if there are `problems`.
    pub verdict: SeriesVerdict,
    /// The exit status: 1 if a violation is neither allowed nor accepted, otherwise 255 if there are `problems`, otherwise 2 if
    /// something is unknown, otherwise 0.
    pub status: u8,
    #[serde(flatten)]
    pub header: SeriesHeader,
    /// What the harness could not do, and the shards that are missing.
    pub problems: Vec<String>,
    pub cases: Vec<CaseResult>,
    pub failures: Vec<TrackedFailure>,
    /// The rows of each entry that is a comparison.
    pub comparisons: BTreeMap<String, Vec<compare::CounterRow>>,
    /// The faults that earlier nights could inject, but some machine of this one cannot.
    pub lost_faults: FaultNames,
    #[serde(skip)]
    pub tracker: Tracker,
    /// The state that earlier nights have left.
    #[serde(skip)]
    pub history: NightlyState,
    /// What this series adds to that state.
    #[serde(skip)]
    pub night: Night,
}

/// The sum of the journals of a series.
#[derive(Default)]
struct Journals {
    headers: Vec<SeriesHeader>,
    problems: Vec<String>,
    tracker: Tracker,
    /// This map and the following ones are keyed by the index of the case.
    unfinished: BTreeMap<usize, String>,
    tallies: BTreeMap<usize, Tally>,
    discovery_times: BTreeMap<usize, DiscoveryTimes>,
    grids: BTreeMap<usize, Grid>,
}

impl Journals {
    fn add(&mut self, directory: &Path) -> Result<()> {
        if !directory.join(journal::FILE).metadata().is_ok_and(|file| file.len() > 0) {
            self.problems.push(format!("{} contains no journal", directory.display()));
            return Ok(());
        }
        let (header, lines, _) = journal::read(directory)?;
        for other in &self.headers {
            check_same_series(directory, &header, other)?;
        }
        match lines.last() {
            Some(JournalLine::End(end)) if !end.is_interrupted => {
                self.problems.extend(end.problems.clone());
                self.unfinished.extend(end.unfinished.clone());
            }
            _ if header.shard == Shard::WHOLE => {
                self.problems.push("the series was interrupted; the same command continues it".to_owned());
            }
            _ => self.problems.push(format!(
                "shard {} has not ended: it was interrupted or killed, or still runs",
                header.shard
            )),
        }
        for line in lines {
            match line {
                JournalLine::Work(mut record) => {
                    for run in record.tally.samples.values_mut().flat_map(|sample| &mut sample.run) {
                        *run = directory.join(&run);
                    }
                    self.discovery_times.entry(record.case).or_default().add(&record);
                    self.tallies.entry(record.case).or_default().add(record.tally);
                }
                JournalLine::Grid(case, grid) => {
                    // Shards on different machines may have different grids. Use the largest, so that no gap in the coverage is
                    // hidden.
                    let size = |grid: &Grid| grid.count(&Coverage::default()).1;
                    if self.grids.get(&case).is_none_or(|known| size(known) < size(&grid)) {
                        self.grids.insert(case, grid);
                    }
                }
                JournalLine::Failures(observation) => self.tracker.add(observation),
                JournalLine::Header(_) | JournalLine::End(_) => (),
            }
        }
        self.headers.push(header);
        Ok(())
    }
}

impl SeriesSummary {
    /// Reads the journals and derives the result. With `is_merged`, any shard of the series that is not among them is reported
    /// as missing.
    pub(super) fn of(
        directories: &[PathBuf],
        is_merged: bool,
        results: &Path,
        history_options: &HistoryOptions,
    ) -> Result<Self> {
        let mut journals = Journals::default();
        for directory in directories {
            journals.add(directory)?;
        }
        let Journals {
            headers,
            mut problems,
            tracker,
            unfinished,
            mut tallies,
            mut discovery_times,
            mut grids,
        } = journals;
        let Some(mut header) = headers.first().cloned() else {
            return Err(Error::usage(problems.join("\n")).help("name the directories of the shards"));
        };
        if is_merged {
            for number in 1..=header.shard.of {
                if headers.iter().all(|known| known.shard.number != number) {
                    problems.push(format!("shard {} is missing", Shard { number, ..header.shard }));
                }
            }
            header.shard = Shard::WHOLE;
        }
        let cases = cases(&header.entries)?;
        let mut tallies: Vec<_> =
            (0..cases.len()).map(|case| tallies.remove(&case).unwrap_or_default()).collect();
        history_options.check("for a series that is not nightly", header.night().is_some())?;
        let mut history = NightlyState::default();
        if header.night().is_some() {
            history = history_options.history(results, &header.suite)?;
            // Among the hundreds of seeds of a night, some do not reach the situation that their scenario tests, and that must
            // not fail it. `outcome` still requires enough runs with a result.
            for Tally { failures, tolerated, .. } in &mut tallies {
                tolerated.extend(failures.extract_if(.., |group| group.signature.problem.is_not_exercised()));
            }
        }
        let mut summary = Self {
            format: 2,
            night: Night { night: header.label.clone(), ..Night::default() },
            verdict: SeriesVerdict::Valid,
            status: 0,
            header,
            problems,
            cases: Vec::new(),
            failures: Vec::new(),
            comparisons: BTreeMap::new(),
            lost_faults: FaultNames::new(),
            tracker,
            history,
        };
        summary.add_cases(cases, &tallies, unfinished);
        for (position, case) in summary.cases.iter_mut().enumerate() {
            case.discovery_times = discovery_times.remove(&position).unwrap_or_default();
            if let Some(grid) = grids.remove(&position) {
                case.combinations = Some(grid.count(&case.tally.search));
                case.grid = Some((grid, summary.history.coverage_before(&summary.night.night, &case.name)));
                summary.night.coverage.insert(case.name.clone(), case.tally.search.clone());
            }
        }
        summary.add_history();
        summary.add_failures();
        summary.decide();
        Ok(summary)
    }

    /// Compares each case with its expectation.
    fn add_cases(
        &mut self,
        cases: Vec<SuiteCase>,
        tallies: &[Tally],
        mut unfinished: BTreeMap<usize, String>,
    ) {
        let mut pairs = PairCounts::default();
        for (position, (case, tally)) in cases.into_iter().zip(tallies).enumerate() {
            let entry = &self.header.entries[case.entry];
            let inapplicable = self.header.inapplicable.get(&case.name);
            if !entry.compare.is_empty()
                && inapplicable.is_none()
                && !self.comparisons.contains_key(&entry.name)
            {
                // A comparison has exactly two cases, which are adjacent. This is the first.
                let sides = &tallies[position..position + 2];
                self.comparisons.insert(entry.name.clone(), compare::rows(entry, sides));
                pairs = PairCounts::of(sides);
            }
            // Whether some counter is significantly higher on the second side, which `expect.higher` asks for.
            let is_higher =
                self.comparisons.get(&entry.name).is_some_and(|rows| rows.iter().any(|row| row.is_higher(1)));
            let unfinished = unfinished.remove(&position);
            let pairs = entry.replaces_pairs().then_some(pairs);
            let mut outcome = outcome(
                &case,
                tally,
                pairs,
                is_higher,
                unfinished.is_some(),
                self.header.shard == Shard::WHOLE,
            );
            if inapplicable.is_some() {
                outcome = CaseOutcome::DoesNotApply;
            }
            let mut rules = rules::judge(entry, tally, inapplicable);
            if self.header.entries.iter().any(|entry| !entry.rules.is_empty()) {
                rules.extend(rules::broken_promises(entry, tally));
            }
            let is_unchecked = rules.iter().any(|rule| rule.state == RuleState::NotChecked);
            // In a single shard, an unchecked rule is no gap yet, because another shard may check it.
            if is_unchecked && outcome == CaseOutcome::AsExpected && self.header.shard == Shard::WHOLE {
                outcome = CaseOutcome::Untested;
            }
            // A run in which the harness itself failed has no verdict, not even unknown, and is an error of the series. The
            // exception is a planted bug, which can keep a cluster from booting, as long as some run of the case has a verdict.
            if case.spec.cluster.bug.is_none() || !case.expect.is_violation_expected() || tally.runs == 0 {
                self.problems.extend(tally.errors.iter().map(|error| format!("{}: {error}", case.name)));
            }
            self.night.runs.insert(case.name.clone(), tally.runs.saturating_sub(tally.unjudged));
            self.cases.push(CaseResult {
                name: case.name.clone(),
                options: case.spec.to_options(),
                case,
                outcome,
                is_incomplete: matches!(outcome, CaseOutcome::Missed | CaseOutcome::Untested),
                unfinished,
                not_checked: tally.not_checked(),
                pairs,
                rules,
                discovery_times: DiscoveryTimes::default(),
                grid: None,
                combinations: None,
                failures: Vec::new(),
                tally: tally.clone(),
            });
        }
    }

    /// Adds the records of the local state directory, which shards on other machines may have lacked. Also reports what has
    /// been lost since earlier nights: faults that can no longer be injected, and records of unresolved failures.
    fn add_history(&mut self) {
        let Self { tracker, history, night, .. } = self;
        tracker.has_history |= history.nights.iter().any(|earlier| earlier.night < night.night);
        for record in &history.records {
            // The report of a night can be made more than once. After the first time, the stored record already includes its
            // observations. Loading it would count them twice.
            let name = &record.failure.name;
            let is_own = tracker.history.contains_key(name)
                || tracker.occurrences.iter().any(|own| own.failure.name == *name);
            if record.nights.updated < night.night || !is_own {
                tracker.remember(record.clone());
            }
        }
        for faults in &tracker.injectable_faults {
            self.lost_faults.extend(&history.faults - faults);
        }
        // This set only grows, and later nights must be able to inject all of it. So add only the faults that every machine of
        // this night could inject.
        history.faults.extend(
            tracker.injectable_faults.iter().cloned().reduce(|all, own| &all & &own).unwrap_or_default(),
        );
        if !self.lost_faults.is_empty() {
            self.problems.push(format!(
                "earlier nights injected faults that this machine no longer supports: {}\n`harness doctor` says why; to do without them, delete {}",
                joined(&Vec::from_iter(&self.lost_faults), ", "),
                history.directory.join(nightly_state::FAULTS).display()
            ));
        }
        for name in history
            .nights
            .iter()
            .rfind(|earlier| earlier.night < night.night)
            .iter()
            .flat_map(|last| &last.failures)
        {
            if !tracker.history.contains_key(name)
                && history.records.iter().all(|record| record.failure.name != *name)
            {
                self.problems.push(format!(
                    "the --history directory has lost the record of the open failure {name}\nrestore it, or remove the name from {}",
                    history.directory.join(format!("{}.json", night.night)).display()
                ));
                // Keep the name in the list of this night, so that the next night reports the loss too.
                night.failures.push(name.clone());
            }
        }
    }

    /// Gets the failures from the tracker, and assigns the unresolved and accepted ones to their cases.
    fn add_failures(&mut self) {
        self.failures = self.tracker.failures(&self.night.night, &self.night.runs);
        if self.header.shard != Shard::WHOLE {
            // One shard reports only the failures of which it has an occurrence (`members`), a replay or a remark. The replays
            // of known failures are divided among the shards, so another may just have proven that the rest are fixed.
            self.failures.retain(|tracked| {
                tracked.members.len() + tracked.replays.0.len() + tracked.remarks.len() > 0
            });
        }
        for tracked in self.failures.iter().filter(|tracked| !tracked.state.fails_series()) {
            // A similar run was grouped with this failure only by resemblance, so it may have hit a second bug. Now that the
            // failure is resolved, that run is repeated, and the night cannot pass until the repetitions have. Only one shard
            // makes them, so only the whole night can tell.
            if self.header.shard == Shard::WHOLE && tracked.record.similar.iter().any(SimilarRun::is_pending)
            {
                self.problems.push(format!(
                    "a run that resembled {0} may show a second bug, and has not passed yet; if no night can repeat it, remove it from `similar` in failures/{0}.toml of the --history directory",
                    tracked.name()
                ));
            }
        }
        // The states up to `Accepted` are those in which the bug is taken to be still present.
        for (position, tracked) in
            self.failures.iter().enumerate().filter(|(_, tracked)| tracked.state <= State::Accepted)
        {
            self.night.failures.extend(tracked.state.fails_series().then(|| tracked.name().clone()));
            // If its cases have been renamed or removed, it counts against the first case, so that it still affects the
            // verdict.
            let has = |case: &CaseResult| tracked.record.nights.cases.contains(&case.name);
            let is_orphan = !self.cases.iter().any(has);
            for (_, case) in
                self.cases.iter_mut().enumerate().filter(|(nth, case)| has(case) || (is_orphan && *nth == 0))
            {
                case.failures.push(position);
            }
        }
    }

    /// Derives the verdict and the exit status.
    fn decide(&mut self) {
        if !self.problems.is_empty() {
            self.verdict = SeriesVerdict::Unknown;
        }
        for case in &mut self.cases {
            let of_failures = case.failures.iter().map(|&position| match &self.failures[position] {
                tracked if !tracked.state.fails_series() => CaseOutcome::Known,
                tracked if tracked.verdict() == Verdict::Invalid => CaseOutcome::Violated,
                _ => CaseOutcome::Unknown,
            });
            let doubts = case.tally.doubts().count() + case.tally.search.broken_actions().len();
            for outcome in of_failures.chain((doubts > 0).then_some(CaseOutcome::Unknown)) {
                if outcome.verdict() > case.outcome.verdict() {
                    case.outcome = outcome;
                }
            }
            self.verdict = self.verdict.max(case.outcome.verdict());
        }
        self.status = match self.verdict {
            SeriesVerdict::Invalid => 1,
            SeriesVerdict::Unknown if !self.problems.is_empty() => 255,
            SeriesVerdict::Unknown => 2,
            SeriesVerdict::Valid | SeriesVerdict::Known => 0,
        };
    }

    pub(super) fn cases_of(&self, entry: usize) -> Vec<&CaseResult> {
        self.cases.iter().filter(|result| result.case.entry == entry).collect()
    }
}

/// Fails unless two headers are those of different shards of one series. A case that one machine cannot run is no difference.
fn check_same_series(directory: &Path, header: &SeriesHeader, other: &SeriesHeader) -> Result<()> {
    let has_other_programs = header
        .programs
        .iter()
        .zip(&other.programs)
        .any(|(one, other)| one.is_some() && other.is_some() && one != other);
    let shard = Shard { number: other.shard.number, ..header.shard };
    let reason = if has_other_programs
        || (SeriesHeader { shard, programs: other.programs.clone(), ..header.clone() }) != *other
    {
        format!("this shard differs from the others in {}", header.difference(other))
    } else if header.shard == other.shard {
        format!("shard {} is named twice", header.shard)
    } else {
        return Ok(());
    };
    let help = if has_other_programs {
        "build the system once, and give all shards the same files"
    } else {
        "name each shard of one series once"
    };
    Err(Error::usage(format!("{}: {reason}", directory.display())).help(help))
}

/// Compares the runs of a case with its expectation. Failures are not considered here; `SeriesSummary::decide` adds them.
///
/// `is_higher` says that a compared counter is significantly higher in the second case of its entry, and `is_whole` that the
/// tally covers all shards.
fn outcome(
    case: &SuiteCase,
    tally: &Tally,
    pairs: Option<PairCounts>,
    is_higher: bool,
    is_unfinished: bool,
    is_whole: bool,
) -> CaseOutcome {
    let expect = &case.expect;
    // Normally, most runs must have a result. One is enough if the runs of the case may miss the situation that their scenario
    // tests. An example is the control of a planted bug (the same case without the bug): it gets only as many runs as the bug
    // needs to show, which may be very few. A search may miss situations too, but still needs a majority.
    let is_enough = match pairs {
        Some(pairs) => pairs.are_enough(),
        None if case.may_be_unexercised && !case.is_guided => tally.unjudged < tally.runs,
        None => 2 * tally.unjudged < tally.runs,
    };
    if tally.hits > 0 || (expect.higher && is_higher) {
        return CaseOutcome::AsExpected;
    }
    let is_left_to_others = !is_whole && (expect.is_violation_expected() || tally.runs == 0);
    if !is_unfinished && (is_left_to_others || (expect.optional && tally.runs > 0)) {
        return CaseOutcome::Undecided;
    }
    // A case with an optional violation gets here only if it is unfinished or has no runs.
    if tally.runs == 0 || expect.optional {
        return CaseOutcome::Untested;
    }
    if expect.is_violation_expected() {
        return CaseOutcome::Missed;
    }
    if is_unfinished || !is_enough { CaseOutcome::Untested } else { CaseOutcome::AsExpected }
}
