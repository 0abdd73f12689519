//! Performs the runs of a series: prepares its cases, opens its journal, and starts runs until no case needs
//! another, the budget ends, or a signal arrives.
//!
//! ```text
//! prepare ─▶ runner ─┬─▶ draw ─▶ worker ─▶ count, occurrences ─┬─▶ journal
//!                    └─▶ triage ───────────────────────────────┘
//! ```
//!
//! The engine does not know the kinds of entries. It asks each its [questions](super::kinds::Questions).

mod count;
pub(crate) mod draw;
mod killed;
mod occurrences;
mod options;
mod policy;
mod prepare;
mod programs;
mod runner;
mod set_up;
mod shared;
mod triage;
mod worker;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checkers::Finding;
use evidence::text::count;
pub(crate) use options::{NightlyOptions, SeriesOptions};
pub(crate) use policy::{Policy, SINGLE};
use prepare::{PreparedCase, mistakes, require_a_system};
use runner::SeriesRunner;
use systems::checkout::CodeVersion;
use systems::error::{Error, ErrorOrigin, Result};
use systems::program::sha256;
use triage::Triage;
use worker::{RunJob, Worker, without_prefix};

use crate::plan::{Calibration, Timeout};
use crate::report::{print_labelled, print_progress};
use crate::results::locate::{ignore_in_git, make_latest};
use crate::run::calibrate::Calibrator;
use crate::run::child::{RunResult, cancel_on_signals, is_interrupted};
use crate::search::{Coverage, Queue};
use crate::series::journal::missing_faults::MissingFaults;
use crate::series::journal::{JournalLine, RunEntry, SeriesEnd, SeriesHeader, SeriesJournal, Shard};
use crate::series::kinds::{Pairing, PromiseResult, Readiness, promises, verdict};
use crate::series::suite::{Entry, Suite, selection};
use crate::spec::faults::machine;

/// The default time budget, which applies if some suite entry has no number of runs.
const BUDGET: Duration = Duration::from_secs(3600);
/// The maximum number of restarts of a series whose programs under test change on disk while it runs.
const RESTARTS_MAX: u32 = 3;

/// What lasts from one attempt of this process to the next.
pub(crate) struct Series<'a> {
    suite: &'a Suite,
    options: &'a SeriesOptions,
    policy: &'a Policy,
    /// The entries of the suite, each with its first seed.
    entries: Vec<Entry>,
    label: String,
    directory: PathBuf,
    /// The SHA-256 of this program.
    harness: String,
    /// The moment from which the budget counts.
    began: Instant,
    restarts: u32,
}

/// A calibration run that has failed, as a run of the case that needed it.
type FailedTrial = (RunJob, Result<RunResult>);

/// One start or resumption of a series, with one build of its programs.
pub(crate) struct Attempt<'s, 'a> {
    series: &'s mut Series<'a>,
    cases: Vec<PreparedCase>,
    pub journal: SeriesJournal,
    /// The runs that earlier attempts have finished.
    done: Vec<RunEntry>,
    budget: Option<Duration>,
}

impl<'a> Series<'a> {
    /// The `label` names the directory of the series among those of its suite.
    pub(crate) fn new(
        suite: &'a Suite,
        options: &'a SeriesOptions,
        policy: &'a Policy,
        entries: Vec<Entry>,
        label: String,
    ) -> Result<Self> {
        let began = Instant::now();
        let directory = options.results.join(&suite.name).join(format!("{label}-{}", options.shard));
        let harness = sha256(Path::new("/proc/self/exe"))?;
        Ok(Self { suite, options, policy, entries, label, directory, harness, began, restarts: 0 })
    }

    /// Repeats `attempt` while it returns `None`, which means that a program under test has changed on disk.
    ///
    /// Results of different builds must not be mixed. The next attempt has another header, so opening its
    /// journal moves the earlier results away.
    pub(crate) fn with_restarts<T>(mut self, attempt: impl Fn(&mut Self) -> Result<Option<T>>) -> Result<T> {
        while self.restarts <= RESTARTS_MAX {
            if let Some(output) = attempt(&mut self)? {
                return Ok(output);
            }
            print_progress("a program under test has changed");
            self.restarts += 1;
        }
        Err(Error::harness("the programs under test keep changing").help("test a copy of them"))
    }

    /// Finds the programs of each case. The first call probes the capabilities of the machine, which is only
    /// possible while the process has a single thread.
    pub(crate) fn prepare_cases(&self) -> Result<Vec<PreparedCase>> {
        let shard = if self.policy.replays_failures { Shard::WHOLE } else { self.options.shard };
        PreparedCase::all(self.suite, &self.entries, self.options, shard)
    }

    /// Opens the journal for these cases, and resumes it if it has the same header.
    pub(crate) fn begin_attempt(&mut self, cases: Vec<PreparedCase>) -> Result<Attempt<'_, 'a>> {
        ignore_in_git(&self.options.results);
        let header = SeriesHeader {
            format: crate::formats::SERIES.number,
            suite: self.suite.name.clone(),
            label: self.label.clone(),
            shard: self.options.shard,
            harness: self.harness.clone(),
            programs: cases.iter().map(|case| case.programs.digests(case.planner().ok()?)).collect(),
            entries: self.entries.clone(),
            code: code_version(&cases, &self.options.results),
            inapplicable: cases.iter().filter_map(PreparedCase::inapplicable).collect(),
            systems: cases.iter().filter_map(PreparedCase::system_name).collect(),
            saved: self.suite.saved.clone(),
            command: self.suite.command.clone(),
            selection: selection::of(self.suite)?,
        };
        let budget = self.budget();
        let (journal, done) = SeriesJournal::open(&self.directory, header, budget, self.policy.inheritance)?;
        crate::run::warn(make_latest(&self.options.results, &self.directory));
        if let Some(missing) = MissingFaults::new(machine()?) {
            print_labelled("left out", &missing.to_string());
            journal.append(&JournalLine::MissingFaults(missing))?;
        }
        Ok(Attempt { series: self, cases, journal, done, budget })
    }

    /// The budget of the next attempt. After a restart, that is only the rest.
    fn budget(&self) -> Option<Duration> {
        let has_unbounded_entry = self.entries.iter().any(|entry| entry.runs.is_none());
        let whole = self.options.budget.or(has_unbounded_entry.then_some(BUDGET))?;
        Some(if self.restarts == 0 { whole } else { whole.saturating_sub(self.began.elapsed()) })
    }
}

impl Attempt<'_, '_> {
    /// Calibrates the cases, performs their runs, and shrinks the failures. A search continues from the
    /// coverage that `earlier` gives for the name of its case. Returns `None` if a program under test has
    /// changed.
    pub(crate) fn perform(&mut self, earlier: &dyn Fn(&str) -> Coverage) -> Result<Option<SeriesEnd>> {
        if self.series.restarts == 0 {
            cancel_on_signals()?;
        }
        let began = Instant::now();
        let (failed_trials, was_cut_short) = self.calibrate(began)?;
        // A node that has crashed in the first boot is a violation, and so needs a report.
        if failed_trials.is_empty() {
            require_a_system(&self.cases, self.series.suite)?;
        }
        let mistakes = mistakes(&self.cases);
        for mistake in &mistakes {
            print_labelled("error", mistake.message.lines().next().unwrap_or_default());
        }
        let errors: Vec<_> = mistakes.iter().map(|mistake| without_prefix(mistake)).collect();
        let has_usage_error = mistakes.iter().any(|mistake| mistake.origin == ErrorOrigin::Usage);

        let done = std::mem::take(&mut self.done);
        let Self { cases, journal, .. } = &*self;
        let worker = Worker::new(cases, journal, self.series.options, self.series.policy);
        let runner = SeriesRunner::new(&worker, queues(cases, journal, earlier)?, done, self.budget, began);
        for (job, ran) in failed_trials {
            runner.finish(&job, &[], worker.record(&job, ran.map(Some))?)?;
        }
        // An earlier attempt may have been killed in the middle of runs that had already recorded a
        // violation.
        killed::collect_interrupted(&worker, true)?;
        journal.note_replaced_as_checked()?;

        print_progress(&format!(
            "{}; results are in {}",
            count(cases.len(), "case"),
            journal.directory.display()
        ));
        let triage = Triage::new(&worker, self.budget, runner.left(), self.shrink_time())?;
        let Some(mut end) = runner.run(&triage)? else { return Ok(None) };
        if was_cut_short && !end.is_interrupted {
            // Whatever else seems to rule out a case may only not have been measured yet.
            for reason in end.unfinished.values_mut() {
                "the budget ended during the calibration; raise --budget".clone_into(reason);
            }
        }

        // The end of the budget stops runs early, and so does shrinking. Those may have recorded failures
        // too.
        killed::collect_interrupted(&worker, is_interrupted())?;
        triage.shrink_open()?;
        killed::collect_interrupted(&worker, is_interrupted())?;
        shared::remove_explained_runs(&worker);
        end.is_interrupted |= is_interrupted();
        Ok(Some(SeriesEnd { errors, has_usage_error, ..end }))
    }

    /// Completes the journal with these further errors.
    pub(crate) fn end(&self, mut end: SeriesEnd, errors: &[String]) -> Result<()> {
        end.errors.extend_from_slice(errors);
        self.journal.append(&JournalLine::End(end))
    }

    /// Calibrates the cases within the budget, which counts from `began`. Also returns whether the
    /// calibration was cut short.
    fn calibrate(&mut self, began: Instant) -> Result<(Vec<FailedTrial>, bool)> {
        let Series { directory, entries, options, .. } = &*self.series;
        // A night repeats its regression scenarios whatever its budget is, and these need the calibration. A
        // budget of zero asks for just such work.
        let budget = self.budget.filter(|budget| !budget.is_zero() && !self.journal.header.is_night());
        let is_over = move || is_interrupted() || budget.is_some_and(|budget| began.elapsed() >= budget);
        let calibrator = Calibrator::new(&options.results, &is_over).within(directory);
        let failed =
            calibrate(&mut self.cases, entries, &calibrator, options, self.journal.header.is_night())?;
        for (position, PreparedCase { case, skipped, .. }) in self.cases.iter().enumerate() {
            // Another shard may have a machine that can run the test, and so may the command that continues
            // an interrupted calibration.
            if !skipped.is_empty() && !calibrator.was_cut_short() && options.shard.has_whole(case.entry) {
                self.journal.append(&JournalLine::Skipped(position, skipped.clone()))?;
            }
        }
        Ok((failed, calibrator.was_cut_short()))
    }

    /// Returns the time limit for shrinking one failure. By default, a series shrinks if it looks for new
    /// bugs: if it has a budget or a search.
    fn shrink_time(&self) -> Duration {
        if let Some(chosen) = self.series.options.shrink_budget {
            chosen
        } else if let Some(budget) = self.budget {
            (budget / 2).clamp(Duration::from_mins(1), Duration::from_mins(10))
        } else if self.cases.iter().any(|prepared| prepared.search.is_some()) {
            Duration::from_mins(2)
        } else {
            self.series.policy.shrink_time
        }
    }
}

/// Returns the options of each case as TOML, with all defaults. It starts no cluster, and so uses only stored
/// calibrations.
pub(crate) fn specifications(suite: &Suite, options: &SeriesOptions) -> Result<String> {
    let mut cases = PreparedCase::all(suite, &suite.entries, options, Shard::WHOLE)?;
    let calibrator = Calibrator::new(&options.results, &|| true);
    calibrate(&mut cases, &suite.entries, &calibrator, options, false)?;
    let text =
        |prepared: &PreparedCase| Ok(format!("# {}\n{}", prepared.case.name, prepared.planner()?.to_toml()));
    Ok(cases.iter().map(text).collect::<Result<Vec<_>>>()?.join("\n"))
}

/// Returns the promises of a suite as they would be if each test passed that this calibration allows.
pub(crate) fn possible_promises(
    suite: &Suite,
    options: &SeriesOptions,
    calibration: &Calibration,
) -> Result<Vec<PromiseResult>> {
    let mut tests = Vec::new();
    for PreparedCase { case, mut readiness, .. } in
        PreparedCase::all(suite, &suite.entries, options, Shard::WHOLE)?
    {
        if let Readiness::Ready(planner) = &mut readiness {
            planner.calibrate(calibration.clone())?;
            planner.prefer(&planner.stepping())?;
        }
        let entry = &suite.entries[case.entry];
        let skipped = entry.kind.questions().can_run_calibrated(entry, &case, &mut readiness, true);
        tests.extend(entry.test().map(|test| (case, verdict::results_at_best(test, &skipped))));
    }
    let tests: Vec<_> = tests.iter().map(|(case, rules)| (case, rules.clone())).collect();
    Ok(promises(&tests, &[], &|_| None))
}

/// Calibrates all cases, so that their plans no longer depend on measurements of the machine. Returns the
/// calibration runs that failed, which are reported as failures or errors of their cases.
fn calibrate(
    cases: &mut [PreparedCase],
    entries: &[Entry],
    calibrator: &Calibrator<'_>,
    options: &SeriesOptions,
    is_night: bool,
) -> Result<Vec<FailedTrial>> {
    // The demand of a run only decides how many run in parallel, so it is not measured for a single run or
    // with `--jobs`.
    let is_single = cases.len() == 1 && entries[0].runs == Some(1);
    let measures_demand = options.jobs.is_none() && !is_single;

    let mut failed = Vec::new();
    let mut first_boots = BTreeMap::new();
    for (case, prepared) in cases.iter_mut().enumerate() {
        let entry = &entries[prepared.case.entry];
        let key = prepared.set_up.key();
        let mut failures = Vec::new();

        // A single run reports its error only once anyway, and a planted bug may well prevent a boot.
        let needs_boot = !is_single || prepared.may_choose_stepping(entry);
        let can_boot = prepared.config().is_some() && !prepared.case.expects_planted_bug();
        if needs_boot && can_boot && !first_boots.contains_key(&key) {
            let boot = set_up::boot(prepared.planner()?, prepared.may_choose_stepping(entry), calibrator)?;
            first_boots.insert(key.clone(), boot.mistake);
            failures = boot.failures;
        }
        if let Some(Some(mistake)) = first_boots.get(&key) {
            prepared.readiness = Readiness::Broken(mistake.clone());
        }

        failures.extend(prepared.calibrate(entry, calibrator, measures_demand)?);
        for ran in failures {
            // The rest of the calibration and the runs can take minutes.
            for violation in
                ran.iter().flat_map(|ran| &ran.found.findings).flat_map(Finding::proven_violations).take(1)
            {
                print_labelled("so far", &format!("in the calibration: {}", violation.headline()));
            }
            failed.push((
                RunJob {
                    case,
                    number: None,
                    seed: 0,
                    timeout: Timeout::Usual,
                    is_control: false,
                    replay: None,
                },
                ran,
            ));
        }
    }

    // A case without a planner may precede the one whose boot has failed.
    for prepared in cases.iter_mut() {
        if let Some(Some(mistake)) = first_boots.get(&prepared.set_up.key()) {
            prepared.readiness = Readiness::Broken(mistake.clone());
        }
        let entry = &entries[prepared.case.entry];
        prepared.skipped = entry.kind.questions().can_run_calibrated(
            entry,
            &prepared.case,
            &mut prepared.readiness,
            is_night,
        );
    }
    for sides in cases.chunk_by_mut(|one, other| one.case.entry == other.case.entry) {
        if sides[0].conduct.pairing == Pairing::Strict {
            PreparedCase::align(sides)?;
        }
    }
    Ok(failed)
}

/// Returns the queue of scripts for each case that is a search, and journals its grid of possible
/// combinations of phase and fault. In a night, the queue starts from the coverage of the earlier nights.
fn queues(
    cases: &[PreparedCase],
    journal: &SeriesJournal,
    earlier: &dyn Fn(&str) -> Coverage,
) -> Result<Vec<Option<Queue>>> {
    let shard = journal.header.shard;
    let mut queues = Vec::new();
    for (position, prepared) in cases.iter().enumerate() {
        let Some(search) = &prepared.search else {
            queues.push(None);
            continue;
        };
        journal.append(&JournalLine::Grid(position, search.grid()))?;
        queues.push(Some(search.queue(
            &earlier(&prepared.case.name),
            shard.number as usize - 1,
            shard.of as usize,
            journal.header.entries[prepared.case.entry].seed.unwrap_or_default(),
        )));
    }
    Ok(queues)
}

/// The version of the code of all these systems. Many cases have the same one.
fn code_version(cases: &[PreparedCase], results: &Path) -> Option<CodeVersion> {
    let mut plans: Vec<_> = cases.iter().filter_map(PreparedCase::config).collect();
    plans.dedup_by(|one, other| (&one.described, &one.program) == (&other.described, &other.program));
    CodeVersion::new(&plans.iter().flat_map(|plan| plan.code_files(results)).collect())
}
