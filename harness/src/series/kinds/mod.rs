//! What each [`Kind`] of entry does. It answers four [`Questions`], and the engine and the reports ask
//! nothing else:
//!
//! 1. Can I run, and how?
//! 2. Do I need another run?
//! 3. What is my outcome?
//! 4. What do I report?
//!
//! To add a kind, give it a variant in `suite/kind.rs`, the field that selects it in `suite/entry.rs`, a file
//! here, and a line in [`Kind::questions`].

mod comparison;
mod expectation;
mod medians;
mod outcome;
mod skip;
mod test;

use std::collections::BTreeMap;

pub(crate) use comparison::{CounterRow, DECISIVE, PairCounts};
use evidence::Evidence;
pub(crate) use medians::{MEDIANS, interval};
pub(crate) use outcome::CaseOutcome;
use serde::Serialize;
pub(crate) use skip::Skip;
use systems::error::Error;
pub(crate) use test::{
    CheckedRun, PromiseResult, PromiseState, PromiseTest, RuleResult, complete_samples, control, judge_parts,
    promises, test_evidence, verdict,
};

use crate::plan::{Plan, Planner, SchedulePurpose, Timeout};
use crate::report::series::{Section, Table};
use crate::results::findings::SavedFindings;
use crate::results::run_dir::RunDir;
use crate::series::journal::SeriesHeader;
use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::TestResults;
use crate::series::suite::{Case, Entry, Kind};
use crate::spec::RunSpec;

impl Kind {
    pub(crate) fn questions(&self) -> &dyn Questions {
        match self {
            Self::Test(test) => &**test,
            Self::Expectation(expectation) => expectation,
            Self::Comparison(comparison) => comparison,
        }
    }
}

/// A `side` is the position of a case among those of its entry.
pub(crate) trait Questions {
    // 1. Can I run, and how?

    /// How the engine performs the runs of an entry.
    fn conduct(&self, entry: &Entry) -> Conduct;

    /// Returns the options from which the runs of a case are planned, or why it gets none. No program has run
    /// yet. `is_for_any_system` says that the user has not chosen the entry's options for this system.
    fn can_run(&self, cases: &[Case], side: usize, _is_for_any_system: bool) -> Result<RunSpec, Skip> {
        Ok(cases[side].spec.clone())
    }

    /// Asked again after the calibration, which may rule out what a case needs. Updates its `readiness`, and
    /// returns the rules that its runs cannot pass.
    fn can_run_calibrated(&self, _: &Entry, _: &Case, _: &mut Readiness, _is_night: bool) -> TestResults {
        TestResults::new()
    }

    // 2. Do I need another run?

    /// Asked for each case of an entry whenever one of its runs has ended.
    fn need(&self, runs: &EntryRuns<'_>, side: usize, progress: &Progress<'_>) -> Need;

    // 3. What is my outcome?

    /// Adds to the tally of one run what only this kind knows.
    fn judge_run(&self, _: &JudgedRun<'_>, _: &mut Tally) {}

    /// Judges all runs of a case. Its failures are added later, and can only make the outcome worse.
    fn outcome(&self, runs: &EntryRuns<'_>, side: usize, is_unfinished: bool) -> CaseOutcome;

    // 4. What do I report?

    fn report(&self, _: &EntryRuns<'_>) -> EntryReport {
        EntryReport::default()
    }
}

/// How the engine performs the runs of an entry. The default suits runs that only look for violations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conduct {
    pub priority: Priority,
    /// What the plans of the runs expect.
    pub purpose: SchedulePurpose,
    /// The name that the test has in records.
    pub test: Option<String>,
    /// Whether the entry is worth a report even if none of the series' cases can run.
    pub reports_skips: bool,
    /// True if an option that the system refuses only disables the case. Otherwise the option is the user's
    /// mistake.
    pub tolerates_refusal: bool,
    /// Whether the timers are measured even if the user has chosen stepped time.
    pub measures_timers: bool,
    /// Whether kills may replace power losses on a machine without faulty disks.
    pub allows_kills: bool,
    /// True if the first run usually decides a case, so that the others are retries or controls. Each of
    /// these waits for the previous run, and stays in the same shard.
    pub retries: bool,
    /// True if the first run of a case may share a cluster with those of other such cases.
    pub shares_cluster: bool,
    pub pairing: Pairing,
    /// Whether the counters of the runs matter. Each run then lasts until its time limit, and no run starts
    /// beside it without a reservation.
    pub is_measured: bool,
    /// Whether the report needs the directories of valid runs.
    pub keeps_runs: bool,
}

/// What proves the most in the least time runs first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// The first run of the case precedes all others. Further runs are ordinary.
    OneRunFirst,
    /// The runs of the case precede the ordinary ones, shrinking, and optional replays.
    High,
    #[default]
    Ordinary,
}

/// What the runs of an entry's cases have in common, besides their seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pairing {
    #[default]
    None,
    /// Cases of one system get the same schedule. A shared schedule has only the faults that all support, so
    /// different systems would lose some.
    WithinSystem,
    /// All cases get the same schedule, mode and rate.
    Strict,
}

/// Whether a case can run.
pub(crate) enum Readiness {
    Ready(Box<Planner>),
    /// The case does not apply to its system or its options.
    Skipped(Skip),
    /// The planner refuses the case, for example because the machine lacks a fault.
    Refused(Error),
    /// No case of its system can run, because of this mistake in the set-up.
    Broken(Error),
    /// All runs of the case belong to another shard, so the case was not planned.
    Elsewhere,
}

/// The cases of one entry, with the sums of their runs.
pub(crate) struct EntryRuns<'a> {
    pub header: &'a SeriesHeader,
    pub cases: &'a [Case],
    pub tallies: &'a [Tally],
}

impl<'a> EntryRuns<'a> {
    pub(crate) fn entry(&self) -> &'a Entry {
        &self.header.entries[self.cases[0].entry]
    }

    fn applies(&self, side: usize) -> bool {
        !self.header.inapplicable.contains_key(&self.cases[side].name)
    }
}

/// What the engine knows about an entry while the series runs.
pub(crate) struct Progress<'a> {
    /// For each case, the rules that its runs cannot pass; `None` if it cannot run at all.
    pub skipped: Vec<Option<&'a TestResults>>,
    /// The lowest seed of a run in progress.
    pub running_seed: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Need {
    pub next_run: NextRun,
    /// The runs that the case gets beyond the `runs` of its entry.
    pub extra_runs: u64,
    /// The election timeout of the case's next run.
    pub timeout: Timeout,
    /// The seed of that run, if it is one of a control.
    pub control_seed: Option<u64>,
}

/// Whether a case needs another run. `--runs` overrides that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NextRun {
    #[default]
    Needed,
    /// The entry has its answer. The case gets only the seeds that another of its cases has started, so that
    /// each run has its control.
    EndsRound,
    /// The case has its answer, and its runs in progress may stop.
    Unneeded,
}

/// The files of a run that has been checked.
pub(crate) struct JudgedRun<'a> {
    pub plan: &'a Plan,
    pub evidence: &'a Evidence,
    pub found: &'a SavedFindings,
    pub run: &'a RunDir,
    pub counters: &'a BTreeMap<String, f64>,
    /// How the run's election timeout compares to the usual one of the case.
    pub timeout: Timeout,
}

/// What a report says about an entry, beyond the outcomes and the failures of its cases.
#[derive(Debug, Default)]
pub(crate) struct EntryReport {
    /// One for each case, or none at all.
    pub cases: Vec<CaseReport>,
    /// The entry's result in one sentence, which is the headline if the suite has no other entry.
    pub answer: Option<String>,
    /// A caveat about that answer.
    pub note: Option<&'static str>,
    /// The table that goes with that headline.
    pub table: Option<Table>,
    pub details: Option<Section>,
    /// The counters whose medians the table of cases shows.
    pub columns: Vec<String>,
    /// Whether the table of cases belongs on the first screen.
    pub leads_with_cases: bool,
    /// Whether the page draws the typical run of each case.
    pub has_timelines: bool,
    /// Whether the entry asks a question of its own, to which the untested faults and promises do not matter.
    pub hides_gaps: bool,
    /// The statistics for `summary.json`.
    pub rows: Option<Vec<CounterRow>>,
}

/// What a report says about one case. `summary.json` has it too.
#[derive(Debug, Default, Serialize)]
pub(crate) struct CaseReport {
    pub pairs: Option<PairCounts>,
    /// The rules of the case's test. Empty if another shard performs the test.
    pub tests: Vec<RuleResult>,
    /// The seed of the run that stands for the others.
    #[serde(skip)]
    pub typical: Option<u64>,
    /// Whether inconclusive runs are normal for the case, and so no part of a night's noise.
    #[serde(skip)]
    pub is_exempt_from_noise: bool,
}
