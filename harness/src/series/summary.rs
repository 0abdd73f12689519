//! The result of a series as data, from the journals of its shards. It is saved as `summary.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checkers::sort::OrderBy;
use serde::Serialize;

use super::compare::{self, PairCounts};
use super::history::{self, Night, Recurrence, TrackedFailure};
use super::journal::{self, JournalLine, SeriesHeader, Shard};
use super::suite::{SuiteCase, cases};
use super::tally::{FailureGroup, Tally, add_group};
use crate::error::{Error, Result};
use crate::results::signature::Signature;

/// Which failures determine the exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FailOn {
    /// Failures that earlier nights did not have
    New,
    /// All failures
    Any,
}

/// How the failures of a night are compared with earlier nights.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Judging {
    /// Directory with one small file per night, which shows whether a failure is new [default: RESULTS/SUITE/history]
    #[arg(long, value_name = "DIR")]
    pub history: Option<PathBuf>,
    /// Failures that determine the exit status of a night [default: new]
    #[arg(long, value_name = "new|any", hide_possible_values = true)]
    pub fail_on: Option<FailOn>,
}

impl Judging {
    /// Refuses the options that need earlier nights, unless the series `is_night`. `case` describes any other series.
    pub(crate) fn check(&self, case: &str, is_night: bool) -> Result<()> {
        let options =
            [("--history", self.history.is_some()), ("--fail-on new", self.fail_on == Some(FailOn::New))];
        crate::spec::refuse_unused(case, if is_night { &[] } else { &options })
    }

    pub(super) fn history(&self, results: &Path, suite: &str) -> PathBuf {
        self.history.clone().unwrap_or_else(|| results.join(suite).join("history"))
    }

    /// The nights before this one, oldest first. A series that is no night has none.
    pub(super) fn earlier(&self, results: &Path, suite: &str, night: Option<&str>) -> Result<Vec<Night>> {
        night.map_or(Ok(Vec::new()), |night| history::read(&self.history(results, suite), night))
    }
}

/// The result of a series. It determines the exit status, which is 0 for the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub(super) enum SeriesVerdict {
    Valid,
    /// There are failures, but earlier nights had all of them.
    Known,
    Unknown,
    Invalid,
}

/// What the runs of a case say about its expectation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum CaseOutcome {
    AsExpected,
    /// The case has only failures that earlier nights had.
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
    pub failures: Vec<TrackedFailure>,
    /// The rows of each entry that is a comparison.
    pub comparisons: BTreeMap<String, Vec<compare::MeasureRow>>,
    /// What the repetitions of examples have shown.
    pub remarks: Vec<(Signature, String)>,
    /// The history, which ends with this series.
    #[serde(skip)]
    pub nights: Vec<Night>,
}

impl SeriesSummary {
    /// Reads the journals. If they are `merged`, they must be all shards of their series.
    pub(super) fn of(
        directories: &[PathBuf],
        is_merged: bool,
        results: &Path,
        judging: &Judging,
    ) -> Result<Self> {
        let (mut problems, mut remarks, mut unfinished) = (Vec::new(), Vec::new(), BTreeMap::new());
        let (mut headers, mut tallies) = (Vec::<SeriesHeader>::new(), BTreeMap::<usize, Tally>::new());
        let mut carried = Vec::new();
        for directory in directories {
            if !directory.join(journal::FILE).metadata().is_ok_and(|file| file.len() > 0) {
                problems.push(format!("{} contains no journal", directory.display()));
                continue;
            }
            let (header, lines, _) = journal::read(directory)?;
            headers.iter().try_for_each(|other| check_same_series(directory, &header, other))?;
            match lines.last() {
                Some(JournalLine::End(end)) if !end.is_interrupted => {
                    problems.extend(end.problems.clone());
                    unfinished.extend(end.unfinished.clone());
                }
                _ if header.shard == Shard::WHOLE => {
                    problems.push("the series was interrupted; the same command continues it".to_owned());
                }
                _ => problems.push(format!(
                    "shard {} has not ended: it was interrupted or killed, or still runs",
                    header.shard
                )),
            }
            for line in lines {
                match line {
                    JournalLine::Work(mut record) => {
                        let runs = record.tally.samples.values_mut().flat_map(|sample| &mut sample.run);
                        runs.for_each(|run| *run = directory.join(&run));
                        tallies.entry(record.case).or_default().add(record.tally);
                    }
                    JournalLine::Carried(group) => carried.push(*group),
                    JournalLine::Example(signature, remark) => remarks.push((signature, remark)),
                    JournalLine::Header(_) | JournalLine::End(_) => (),
                }
            }
            headers.push(header);
        }
        let mut header = headers
            .first()
            .cloned()
            .ok_or_else(|| Error::usage(problems.join("\n")).help("name the directories of the shards"))?;
        if is_merged {
            let all = (1..=header.shard.of).map(|number| Shard { number, ..header.shard });
            let missing = all.filter(|shard| headers.iter().all(|known| known.shard != *shard));
            problems.extend(missing.map(|shard| format!("shard {shard} is missing")));
            header.shard = Shard::WHOLE;
        }
        let cases = cases(&header.entries)?;
        for group in carried {
            // The case may have been renamed since.
            let case = cases.iter().position(|case| group.cases.contains_key(&case.name)).unwrap_or(0);
            add_group(&mut tallies.entry(case).or_default().failures, group);
        }
        let tallies =
            (0..cases.len()).map(|case| tallies.remove(&case).unwrap_or_default()).collect::<Vec<_>>();
        let mut night = Night { night: header.label.clone(), ..Night::default() };
        let (mut comparisons, mut all) = (BTreeMap::new(), Vec::new());
        let mut pairs = BTreeMap::new();
        for (position, (case, tally)) in cases.into_iter().zip(tallies.iter().cloned()).enumerate() {
            let entry = &header.entries[case.entry];
            if !entry.compare.is_empty() && !comparisons.contains_key(&entry.name) {
                comparisons
                    .insert(entry.name.clone(), compare::rows(entry, &tallies[position..position + 2]));
                pairs.insert(case.entry, PairCounts::of(&tallies[position..position + 2]));
            }
            let is_higher =
                comparisons.get(&entry.name).is_some_and(|rows| rows.iter().any(|row| row.is_higher(1)));
            let unfinished = unfinished.remove(&position);
            let pairs = pairs.get(&case.entry).copied().filter(|_| entry.replaces_pairs());
            let outcome =
                outcome(&case, &tally, pairs, is_higher, unfinished.is_some(), header.shard == Shard::WHOLE);
            let is_incomplete = matches!(outcome, CaseOutcome::Missed | CaseOutcome::Untested);

            // With some planted bugs, a cluster does not even boot.
            if case.spec.cluster.bug.is_none() || !case.expect.is_flaw() || tally.runs == 0 {
                problems.extend(tally.errors.iter().map(|error| format!("{}: {error}", case.name)));
            }
            night.runs.insert(case.name.clone(), tally.runs.saturating_sub(tally.unjudged));
            tally.failures.iter().for_each(|group| add_group(&mut night.failures, group.clone()));
            let (name, options) = (case.name.clone(), case.spec.to_options());
            all.push(CaseResult {
                name,
                options,
                case,
                outcome,
                is_incomplete,
                unfinished,
                not_checked: tally.not_checked(),
                pairs,
                tally,
            });
        }
        judging.check("for a series that is no night", header.night().is_some())?;
        let mut nights = judging.earlier(results, &header.suite, header.night())?;
        nights.push(night);
        let failures = history::rows(&nights);
        let is_known = |group: &FailureGroup| {
            let has_it = |row: &TrackedFailure| {
                row.state == Recurrence::Known && row.group.signature == group.signature
            };
            judging.fail_on != Some(FailOn::Any) && failures.iter().any(has_it)
        };
        let mut verdict = if problems.is_empty() { SeriesVerdict::Valid } else { SeriesVerdict::Unknown };
        for case in &mut all {
            // The failure that decides comes first in all reports.
            case.tally.failures.order_by(|group| (is_known(group), !group.is_violation()));
            let of_failures = match case.tally.failures.first() {
                None => case.outcome,
                Some(group) if is_known(group) => CaseOutcome::Known,
                Some(group) if group.is_violation() => CaseOutcome::Violated,
                Some(_) => CaseOutcome::Unknown,
            };
            if of_failures.verdict() > case.outcome.verdict() {
                case.outcome = of_failures;
            }
            verdict = verdict.max(case.outcome.verdict());
        }
        let status = match verdict {
            SeriesVerdict::Invalid => 1,
            SeriesVerdict::Unknown if !problems.is_empty() => 255,
            SeriesVerdict::Unknown => 2,
            SeriesVerdict::Valid | SeriesVerdict::Known => 0,
        };
        Ok(Self {
            format: 1,
            verdict,
            status,
            header,
            problems,
            cases: all,
            failures,
            comparisons,
            remarks,
            nights,
        })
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
    Err(Error::usage(format!("{}: {reason}", directory.display())).help("name each shard of one series once"))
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
    match () {
        _ if tally.hits > 0 || expect.higher && is_higher => CaseOutcome::AsExpected,
        _ if !is_whole && !is_unfinished && (expect.is_flaw() || tally.runs == 0) => CaseOutcome::Open,
        _ if tally.runs == 0 => CaseOutcome::Untested,
        _ if expect.optional && !is_unfinished => CaseOutcome::Open,
        _ if expect.optional => CaseOutcome::Untested,
        _ if expect.is_flaw() => CaseOutcome::Missed,
        _ if is_unfinished || !is_enough => CaseOutcome::Untested,
        _ => CaseOutcome::AsExpected,
    }
}
