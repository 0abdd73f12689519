//! The stages that every series has: prepare the cases, open the journal, perform the runs, and report.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use evidence::text::count;
use systems::checkout::CodeVersion;
use systems::error::{Error, ErrorOrigin, Result};
use systems::program::sha256;

use super::case::{PreparedCase, mistakes, require_a_system};
use super::journal::{JournalLine, RunEntry, SeriesEnd, SeriesHeader, SeriesJournal};
use super::missing_faults::MissingFaults;
use super::nightly_state::NightlyState;
use super::options::SeriesOptions;
use super::policy::Policy;
use super::report::{self, SeriesOutput};
use super::runner::SeriesRunner;
use super::set_up;
use super::suite::{Suite, SuiteEntry};
use super::triage::Triage;
use super::work::{RunJob, Worker, without_prefix};
use crate::report::{print_labelled, print_progress};
use crate::reproduce::saved;
use crate::results::locate::{ignore_in_git, make_latest};
use crate::run::calibrate::Calibrator;
use crate::run::child::{RunResult, cancel_on_signals, is_interrupted};
use crate::search::Queue;
use crate::spec::faults::machine;

/// The default time budget, which applies if some suite entry has no number of runs.
const BUDGET: Duration = Duration::from_secs(3600);
/// The maximum number of restarts of a series whose programs under test change on disk while it runs.
const RESTARTS_MAX: u32 = 3;

/// What lasts from one attempt of this process to the next.
pub(super) struct Series<'a> {
    suite: &'a Suite,
    options: &'a SeriesOptions,
    policy: &'a Policy,
    /// The entries of the suite, each with its first seed.
    entries: Vec<SuiteEntry>,
    label: String,
    directory: PathBuf,
    /// The SHA-256 of this program.
    harness: String,
    /// The moment from which the budget counts.
    began: Instant,
    restarts: u32,
}

/// One start or resumption of a series, with one build of its programs.
pub(super) struct Attempt<'s, 'a> {
    series: &'s mut Series<'a>,
    cases: Vec<PreparedCase>,
    pub journal: SeriesJournal,
    /// The runs that earlier attempts have finished.
    done: Vec<RunEntry>,
    budget: Option<Duration>,
}

/// Returns the entries of a suite. Those without a seed of their own begin with this one.
pub(super) fn with_first_seed(suite: &Suite, seed: u64) -> Vec<SuiteEntry> {
    let mut entries = suite.entries.clone();
    for entry in &mut entries {
        entry.seed.get_or_insert(seed);
    }
    entries
}

/// Checks the saved runs in a directory again, and returns the errors for the report. Only the run of a newer
/// version keeps the series from starting.
pub(super) fn check_saved_runs(directory: &Path) -> Result<Vec<String>> {
    match saved::check_all(directory) {
        Err(error) if error.origin != ErrorOrigin::NewerVersion => Ok(vec![error.message]),
        checked => checked,
    }
}

impl<'a> Series<'a> {
    /// The `label` names the directory of the series among those of its suite.
    pub(super) fn new(
        suite: &'a Suite,
        options: &'a SeriesOptions,
        policy: &'a Policy,
        entries: Vec<SuiteEntry>,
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
    pub(super) fn with_restarts(
        mut self,
        attempt: impl Fn(&mut Self) -> Result<Option<SeriesOutput>>,
    ) -> Result<SeriesOutput> {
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
    pub(super) fn prepare_cases(&self) -> Result<Vec<PreparedCase>> {
        PreparedCase::all(self.suite, &self.entries, self.options)
    }

    /// Opens the journal for these cases, and resumes it if it has the same header.
    pub(super) fn begin_attempt(&mut self, cases: Vec<PreparedCase>) -> Result<Attempt<'_, 'a>> {
        ignore_in_git(&self.options.results);
        let header = SeriesHeader {
            format: crate::formats::SERIES.number,
            suite: self.suite.name.clone(),
            label: self.label.clone(),
            shard: self.options.shard,
            harness: self.harness.clone(),
            programs: cases.iter().map(PreparedCase::digest).collect(),
            entries: self.entries.clone(),
            code: code_version(&cases, &self.options.results),
            inapplicable: cases.iter().filter_map(PreparedCase::inapplicable).collect(),
            saved: self.suite.saved.clone(),
            command: self.suite.command.clone(),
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
    /// coverage in `earlier`. Returns `None` if a program under test has changed.
    pub(super) fn perform(&mut self, earlier: &NightlyState) -> Result<Option<SeriesEnd>> {
        if self.series.restarts == 0 {
            cancel_on_signals()?;
        }
        let failed_trials = self.calibrate()?;
        // A node that has crashed in the first boot is a violation, and so needs a report.
        if failed_trials.is_empty() {
            require_a_system(&self.cases, &self.series.entries)?;
        }
        let mistakes = mistakes(&self.cases);
        for mistake in &mistakes {
            print_labelled("error", mistake.message.lines().next().unwrap_or_default());
            mistake.confidential.iter().for_each(|line| print_labelled("", line));
        }
        let errors: Vec<_> = mistakes.iter().map(|mistake| without_prefix(mistake)).collect();
        let has_usage_error = mistakes.iter().any(|mistake| mistake.origin == ErrorOrigin::Usage);

        let began = Instant::now();
        let done = std::mem::take(&mut self.done);
        let Self { cases, journal, .. } = &*self;
        let worker = Worker::new(cases, journal, self.series.options, self.series.policy);
        let runner = SeriesRunner::new(&worker, queues(cases, journal, earlier)?, done, self.budget, began);
        for (job, ran) in failed_trials {
            runner.finish(&job, &[], worker.record(&job, ran.map(Some))?)?;
        }
        // An earlier attempt may have been killed in the middle of runs that had already recorded a
        // violation.
        worker.collect_interrupted(true)?;
        journal.note_replaced_as_checked()?;

        print_progress(&format!(
            "{}; results are in {}",
            count(cases.len(), "case"),
            journal.directory.display()
        ));
        let triage = Triage::new(&worker, self.budget, runner.left(), self.shrink_time())?;
        let Some(mut end) = runner.run(&triage)? else { return Ok(None) };

        // The end of the budget stops runs early, and so does shrinking. Those may have recorded failures
        // too.
        worker.collect_interrupted(is_interrupted())?;
        triage.shrink_open()?;
        worker.collect_interrupted(is_interrupted())?;
        end.is_interrupted |= is_interrupted();
        Ok(Some(SeriesEnd { errors, has_usage_error, ..end }))
    }

    /// Completes the journal with these further errors, and writes the reports from it.
    pub(super) fn report(&self, mut end: SeriesEnd, errors: &[String]) -> Result<SeriesOutput> {
        end.errors.extend_from_slice(errors);
        self.journal.append(&JournalLine::End(end))?;
        let Series { directory, options, .. } = &*self.series;
        report::write(std::slice::from_ref(directory), Some(directory), &options.results, &options.nightly)
    }

    fn calibrate(&mut self) -> Result<Vec<(RunJob, Result<RunResult>)>> {
        let began = Instant::now();
        let Series { directory, entries, options, policy, .. } = &*self.series;
        let calibrator = Calibrator::new(directory, &is_interrupted);
        let failed = calibrate(&mut self.cases, entries, &calibrator, options, policy)?;
        for (position, PreparedCase { case, skipped, .. }) in self.cases.iter().enumerate() {
            // Another shard may have a machine that can run the test.
            if !skipped.is_empty() && options.shard.has_test(case.entry) {
                self.journal.append(&JournalLine::Skipped(position, skipped.clone()))?;
            }
        }
        // This does not count against the budget, or a short first search of a slow system would have no run.
        self.series.began += began.elapsed();
        Ok(failed)
    }

    /// Returns the time limit for shrinking one failure. By default, a series shrinks if it looks for new
    /// bugs: if it has a budget or a search.
    fn shrink_time(&self) -> Duration {
        if let Some(chosen) = self.series.options.shrink_budget {
            chosen
        } else if let Some(budget) = self.budget {
            (budget / 2).clamp(Duration::from_mins(1), Duration::from_mins(10))
        } else if self.cases.iter().any(|prepared| prepared.case.is_search()) {
            Duration::from_mins(2)
        } else {
            self.series.policy.shrink_time
        }
    }
}

/// Calibrates all cases, so that their plans no longer depend on measurements of the machine. Returns the
/// calibration runs that failed, which are reported as failures or errors of their cases.
pub(super) fn calibrate(
    cases: &mut [PreparedCase],
    entries: &[SuiteEntry],
    calibrator: &Calibrator<'_>,
    options: &SeriesOptions,
    policy: &Policy,
) -> Result<Vec<(RunJob, Result<RunResult>)>> {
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
        let can_boot = prepared.planner.is_ok() && !prepared.case.expects_planted_bug();
        if needs_boot && can_boot && !first_boots.contains_key(&key) {
            let boot = set_up::boot(prepared.planner()?, prepared.may_choose_stepping(entry), calibrator)?;
            first_boots.insert(key.clone(), boot.mistake);
            failures = boot.failures;
        }
        if let Some(Some(mistake)) = first_boots.get(&key) {
            prepared.disable(mistake.clone());
        }

        failures.extend(prepared.calibrate(entry, calibrator, measures_demand)?);
        for ran in failures {
            failed.push((RunJob { case, number: None, seed: 0, replay: None }, ran));
        }
    }

    // A case without a planner may precede the one whose boot has failed.
    for prepared in cases.iter_mut() {
        if let Some(Some(mistake)) = first_boots.get(&prepared.set_up.key()) {
            prepared.disable(mistake.clone());
        }
        prepared.find_skipped(&entries[prepared.case.entry], policy);
    }
    for sides in cases.chunk_by_mut(|one, other| one.case.entry == other.case.entry) {
        if !entries[sides[0].case.entry].compare.is_empty() {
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
    nightly_state: &NightlyState,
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
            &nightly_state.coverage(&prepared.case.name),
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
