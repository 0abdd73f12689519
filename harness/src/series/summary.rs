//! The result of a series as data, from the journals of its shards. It is saved as `summary.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checkers::Verdict;
use checkers::text::joined;
use serde::Serialize;

use super::compare::{self, PairCounts};
use super::growth::Growth;
use super::history::{self, History, Night};
use super::journal::{self, JournalLine, SeriesHeader, Shard};
use super::rules::{RuleResult, RuleState};
use super::suite::{SuiteCase, cases};
use super::tally::Tally;
use super::tracker::{Entry, State, Tracker};
use crate::error::{Error, Result};
use crate::reproduce::failure::FaultNames;
use crate::reproduce::record::SimilarRun;
use crate::search::{Coverage, Grid};
use crate::series::Judging;

/// The result of a series. It determines the exit status, which is 0 for the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum SeriesVerdict {
    Valid,
    /// There are failures, but a person has accepted all of them.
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
    /// No run has shown the expected flaw.
    Missed,
    /// The case has too few runs with a result.
    Untested,
    /// The flaw was not shown, but it is optional, or other shards decide.
    Open,
}

impl CaseOutcome {
    pub(super) fn verdict(self) -> SeriesVerdict {
        match self {
            Self::AsExpected | Self::Open => SeriesVerdict::Valid,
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
    /// Whether the runs fall short of what the case asks for, also if they have a violation.
    pub is_incomplete: bool,
    /// Why the case has not got all its runs.
    pub unfinished: Option<String>,
    /// The promises that none of its runs has checked.
    pub not_checked: Vec<String>,
    /// The pairs of its entry, if that is a comparison.
    pub pairs: Option<PairCounts>,
    /// What its runs say about the rules of its entry.
    pub rules: Vec<RuleResult>,
    pub growth: Growth,
    /// For a search: its possible combinations, and what earlier nights have covered.
    #[serde(skip)]
    pub grid: Option<(Grid, Coverage)>,
    /// For a search: the number of covered combinations, and that of all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combinations: Option<(u64, u64)>,
    /// The positions of its failures among those of the series.
    #[serde(skip)]
    pub entries: Vec<usize>,
    #[serde(flatten)]
    pub tally: Tally,
}

#[derive(Debug, Serialize)]
pub(super) struct SeriesSummary {
    pub format: u32,
    /// The worst outcome of a case; at least unknown if there are `problems`.
    pub verdict: SeriesVerdict,
    /// 1 after a violation, otherwise 255 after an error of the harness, otherwise 2 if something is unknown.
    pub status: u8,
    #[serde(flatten)]
    pub header: SeriesHeader,
    /// What the harness could not do, and the shards that are missing.
    pub problems: Vec<String>,
    pub cases: Vec<CaseResult>,
    pub failures: Vec<Entry>,
    /// The rows of each entry that is a comparison.
    pub comparisons: BTreeMap<String, Vec<compare::CounterRow>>,
    /// The faults that earlier nights could inject, but some machine of this one cannot.
    pub lost_faults: FaultNames,
    #[serde(skip)]
    pub tracker: Tracker,
    /// The earlier nights, and this series as one of them.
    #[serde(skip)]
    pub history: History,
    #[serde(skip)]
    pub night: Night,
}

/// The sum of the journals of a series.
#[derive(Default)]
struct Journals {
    headers: Vec<SeriesHeader>,
    problems: Vec<String>,
    tracker: Tracker,
    /// By the position of the case.
    unfinished: BTreeMap<usize, String>,
    tallies: BTreeMap<usize, Tally>,
    growths: BTreeMap<usize, Growth>,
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
                    self.growths.entry(record.case).or_default().add(&record);
                    self.tallies.entry(record.case).or_default().add(record.tally);
                }
                JournalLine::Grid(case, grid) => {
                    // If machines differ, the series is measured against the one that can do most.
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
    /// Reads the journals. If they are `merged`, they must be all shards of their series.
    pub(super) fn of(
        directories: &[PathBuf],
        is_merged: bool,
        results: &Path,
        judging: &Judging,
    ) -> Result<Self> {
        let mut journals = Journals::default();
        for directory in directories {
            journals.add(directory)?;
        }
        let Journals { headers, mut problems, tracker, unfinished, mut tallies, mut growths, mut grids } =
            journals;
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
        judging.check("for a series that is no night", header.night().is_some())?;
        let mut history = History::default();
        if header.night().is_some() {
            history = judging.history(results, &header.suite)?;
            // Among hundreds of seeds, some miss their aim. The case still needs a result in most of its runs.
            for Tally { failures, tolerated, .. } in &mut tallies {
                tolerated.extend(failures.extract_if(.., |group| group.signature.problem.is_missed_aim()));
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
            case.growth = growths.remove(&position).unwrap_or_default();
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
            if !entry.compare.is_empty() && !self.comparisons.contains_key(&entry.name) {
                let sides = &tallies[position..position + 2];
                self.comparisons.insert(entry.name.clone(), compare::rows(entry, sides));
                pairs = PairCounts::of(sides);
            }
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
            let rules = Vec::from_iter(entry.rules.iter().map(|rule| rule.judge(tally)));
            let is_unchecked = rules.iter().any(|rule| rule.state == RuleState::NotChecked);
            if is_unchecked && outcome == CaseOutcome::AsExpected && self.header.shard == Shard::WHOLE {
                outcome = CaseOutcome::Untested;
            }
            // With some planted bugs, a cluster does not even boot.
            if case.spec.cluster.bug.is_none() || !case.expect.is_flaw() || tally.runs == 0 {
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
                growth: Growth::default(),
                grid: None,
                combinations: None,
                entries: Vec::new(),
                tally: tally.clone(),
            });
        }
    }

    /// Adds what the history of this machine has, and the shards may have lacked.
    fn add_history(&mut self) {
        let Self { tracker, history, night, .. } = self;
        tracker.has_history |= history.nights.iter().any(|earlier| earlier.night < night.night);
        for record in &history.records {
            // If these shards were reported before, the history has their observations already.
            let name = &record.failure.name;
            let is_own = tracker.history.contains_key(name)
                || tracker.occurrences.iter().any(|own| own.failure.name == *name);
            if record.nights.updated < night.night || !is_own {
                tracker.remember(record.clone());
            }
        }
        for faults in &tracker.machines {
            self.lost_faults.extend(&history.faults - faults);
        }
        // Where machines differ, a night can count only on what all of them have.
        history
            .faults
            .extend(tracker.machines.iter().cloned().reduce(|all, own| &all & &own).unwrap_or_default());
        if !self.lost_faults.is_empty() {
            self.problems.push(format!(
                "earlier nights had faults that this machine has lost: {}\n`harness doctor` says why; to do without them, delete {}",
                joined(&Vec::from_iter(&self.lost_faults), ", "),
                history.directory.join(history::FAULTS).display()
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
                    "the history has lost the record of the open failure {name}\nrestore it, or remove the name from {}",
                    history.directory.join(format!("{}.json", night.night)).display()
                ));
                // The next night must miss it too.
                night.failures.push(name.clone());
            }
        }
    }

    fn add_failures(&mut self) {
        self.failures = self.tracker.entries(&self.night.night, &self.night.runs);
        if self.header.shard != Shard::WHOLE {
            // Another shard may just have proven their fixes.
            self.failures
                .retain(|entry| entry.members.len() + entry.replays.0.len() + entry.remarks.len() > 0);
        }
        for entry in self.failures.iter().filter(|entry| !entry.state.is_red()) {
            // Only one shard repeats it.
            if self.header.shard == Shard::WHOLE && entry.record.similar.iter().any(SimilarRun::is_pending) {
                self.problems.push(format!(
                    "a run that resembled {0} may show a second bug, and has not passed yet; if no night can repeat it, remove it from `similar` in failures/{0}.toml of the history",
                    entry.name()
                ));
            }
        }
        for (position, entry) in
            self.failures.iter().enumerate().filter(|(_, entry)| entry.state <= State::Accepted)
        {
            self.night.failures.extend(entry.state.is_red().then(|| entry.name().clone()));
            // If its cases have been renamed or removed, it counts against the first.
            let has = |case: &CaseResult| entry.record.nights.cases.contains(&case.name);
            let is_orphan = !self.cases.iter().any(has);
            for (_, case) in
                self.cases.iter_mut().enumerate().filter(|(nth, case)| has(case) || (is_orphan && *nth == 0))
            {
                case.entries.push(position);
            }
        }
    }

    /// Derives the verdict and the exit status.
    fn decide(&mut self) {
        if !self.problems.is_empty() {
            self.verdict = SeriesVerdict::Unknown;
        }
        for case in &mut self.cases {
            let of_entries = case.entries.iter().map(|&position| match &self.failures[position] {
                entry if !entry.state.is_red() => CaseOutcome::Known,
                entry if entry.verdict() == Verdict::Invalid => CaseOutcome::Violated,
                _ => CaseOutcome::Unknown,
            });
            let doubts = case.tally.doubts().count() + case.tally.search.broken_actions().len();
            for outcome in of_entries.chain((doubts > 0).then_some(CaseOutcome::Unknown)) {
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

/// The outcome, apart from failures.
fn outcome(
    case: &SuiteCase,
    tally: &Tally,
    pairs: Option<PairCounts>,
    is_higher: bool,
    is_unfinished: bool,
    is_whole: bool,
) -> CaseOutcome {
    let expect = &case.expect;
    // The control of a planted bug has as few runs as the bug needs to show, so one with a result must do.
    let is_enough = match pairs {
        Some(pairs) => pairs.are_enough(),
        None if case.may_miss_aim && !case.is_guided => tally.unjudged < tally.runs,
        None => 2 * tally.unjudged < tally.runs,
    };
    if tally.hits > 0 || (expect.higher && is_higher) {
        return CaseOutcome::AsExpected;
    }
    let is_left_to_others = !is_whole && (expect.is_flaw() || tally.runs == 0);
    if !is_unfinished && (is_left_to_others || (expect.optional && tally.runs > 0)) {
        return CaseOutcome::Open;
    }
    if tally.runs == 0 || expect.optional {
        return CaseOutcome::Untested;
    }
    if expect.is_flaw() {
        return CaseOutcome::Missed;
    }
    if is_unfinished || !is_enough { CaseOutcome::Untested } else { CaseOutcome::AsExpected }
}
