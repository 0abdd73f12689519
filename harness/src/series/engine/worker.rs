//! Performs one run of a case, turns it into a line of the journal, and decides whether its directory stays.
//!
//! Other modules do parts of that work for the [`Worker`]: `draw` plans a run, `count` compares it with the
//! expectation of its case, `occurrences` journals its failures, and `killed` does that for runs without a
//! verdict.
//!
//! The invariant: a violation that a run has recorded is never lost, because a rare bug may not recur.
//! Occurrences are journaled before their run counts as finished, and the directories of killed runs are
//! checked afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use checkers::{UnknownReason, Verdict};
use parking_lot::Mutex;
use systems::error::{Error, Result};

use super::count::FinishedRun;
use super::occurrences::survives_early_end;
use super::options::SeriesOptions;
use super::policy::Policy;
use super::prepare::PreparedCase;
use super::{count, killed, occurrences};
use crate::failures::RunPurpose;
use crate::os::is_disk_full;
use crate::plan::consent::Admitted;
use crate::plan::{Plan, Timeout};
use crate::reproduce::replay::Sought;
use crate::results::evidence::read_evidence;
use crate::results::symptom::{GroupKey, SymptomKind, symptoms, system_of};
use crate::run::calibrate::Calibrator;
use crate::run::{Until, cached_timers, child, warn};
use crate::search::Coverage;
use crate::series::journal::tally::Tally;
use crate::series::journal::test_result::TestState;
use crate::series::journal::{RunEntry, SeriesJournal, examples};
use crate::series::suite::Entry;

/// The subdirectory of a series for the runs that shrink a failure. Those of one failure are in `NAME/runs`.
pub(crate) const TRIAGE_RUNS: &str = "runs/triage";

/// A run to be performed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RunJob {
    /// The index of the case.
    pub case: usize,
    /// The number of the run within its case, from 0. `None` for a calibration run or a replay.
    pub number: Option<u64>,
    pub seed: u64,
    pub timeout: Timeout,
    /// Whether the run is the control of a test.
    pub is_control: bool,
    /// For a replay, the index of its subject and its number.
    pub replay: Option<(usize, u32)>,
}

/// Performs runs. It is shared by all threads of a series.
pub(crate) struct Worker<'a> {
    pub cases: &'a [PreparedCase],
    pub journal: &'a SeriesJournal,
    pub options: &'a SeriesOptions,
    pub policy: &'a Policy,
    /// The symptoms for which some thread has begun to save an example.
    examples: Mutex<BTreeSet<GroupKey>>,
    /// The directories of the interrupted runs that have been checked already.
    pub(super) collected: Mutex<BTreeSet<PathBuf>>,
    quota: RunQuota,
    /// Measures the timers at another timeout, when a test first needs it.
    pub(super) calibrator: Mutex<Calibrator<'a>>,
    /// Whether the cases were prepared with timers that no longer hold.
    pub(super) has_outdated_timers: AtomicBool,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(
        cases: &'a [PreparedCase],
        journal: &'a SeriesJournal,
        options: &'a SeriesOptions,
        policy: &'a Policy,
    ) -> Self {
        let quota = RunQuota::new(policy.runs_per_symptom);
        let calibrator =
            Calibrator::new(&options.results, &child::is_interrupted).within(&journal.directory).into();
        Self {
            cases,
            journal,
            options,
            policy,
            examples: Mutex::default(),
            collected: Mutex::default(),
            quota,
            calibrator,
            has_outdated_timers: AtomicBool::new(false),
        }
    }

    /// The suite entry of a case.
    pub(crate) fn entry(&self, case: usize) -> &'a Entry {
        &self.journal.header.entries[self.cases[case].case.entry]
    }

    /// The indexes of the cases of a suite entry, which are adjacent.
    pub(crate) fn cases_of(&self, entry: usize) -> Range<usize> {
        self.cases.partition_point(|known| known.case.entry < entry)
            ..self.cases.partition_point(|known| known.case.entry <= entry)
    }

    pub(crate) fn runner(&self) -> child::Runner {
        let runner = child::Runner::new(self.journal.directory.join("runs"), None);
        child::Runner {
            name: "replay".to_owned(),
            keep_going: true,
            keep_files: self.options.keeps_runs,
            watches_programs: true,
            ..runner
        }
    }

    /// The path of a run within the directory of the series.
    pub(crate) fn relative(&self, run: &Path) -> Option<PathBuf> {
        run.strip_prefix(self.journal.directory.canonicalize().ok()?).ok().map(Path::to_owned)
    }

    /// Performs a run, and stops it early when `is_over` returns `true`.
    pub(crate) fn perform(
        &self,
        job: &RunJob,
        plan: Result<Admitted<Plan>>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<RunEntry> {
        let began = Instant::now();
        let goals = plan.as_ref().map(|plan| plan.search.clone()).unwrap_or_default();
        let ran = plan.and_then(|plan| self.run(job, &plan, is_over));
        let mut record = self.record(job, ran)?;
        record.tally.seconds = began.elapsed().as_secs_f64();

        // If the run has failed before its first script, count its scripts as attempted. Otherwise the search
        // would choose them forever.
        if record.tally.search.is_empty() && record.tally.cut_short == 0 {
            record.tally.search = Coverage::from_prevented(&goals);
        }
        Ok(record)
    }

    /// Returns `None` if the run was stopped before it had a verdict, or if its verdict does not count.
    fn run(
        &self,
        job: &RunJob,
        plan: &Admitted<Plan>,
        is_over: &dyn Fn() -> bool,
    ) -> Result<Option<child::RunResult>> {
        let ended = self.runner_of(job, plan).run_until(plan, is_over)?;
        let Some(ran) = ended.or_else(|| killed::failure_of_killed(self, plan)) else { return Ok(None) };

        // The slow clock of a control must not be mistaken for outdated timers.
        let is_discarded = !job.is_control && self.discards_for_timers(plan, &ran);
        Ok((!is_discarded).then_some(ran))
    }

    /// Returns a runner that knows which violations end the run of a job.
    fn runner_of(&self, job: &RunJob, plan: &Plan) -> child::Runner {
        let PreparedCase { case, conduct, .. } = &self.cases[job.case];
        let complete = child::Runner { name: case.name.clone(), ..self.runner() };
        match self.entry(job.case).test() {
            // A control goes on until the checker of its test has seen the harm, whichever checker is first.
            Some(test) if job.is_control => child::Runner {
                until: Some(Until::Planted { kinds: test.rules[0].checks.clone() }),
                ..complete
            },
            // Counters are comparable only if all runs are complete.
            _ if conduct.is_measured => complete,
            _ if case.expect.allows_all() => child::Runner { keep_going: false, until: None, ..complete },
            _ => child::Runner { until: Some(self.unexpected(job.case, plan)), ..complete },
        }
    }

    /// Removes a run whose violations are due to outdated timers. The series then starts over with new ones.
    pub(super) fn discards_for_timers(&self, plan: &Plan, ran: &child::RunResult) -> bool {
        let is_due_to_timers =
            cached_timers::explain(&ran.found.findings, plan, &self.options.results, &self.journal.directory);
        if is_due_to_timers {
            self.has_outdated_timers.store(true, Ordering::Relaxed);
            warn(ran.run.clone().remove());
        }
        is_due_to_timers
    }

    /// The violations that fail a case for certain. A run continues after any other, so that a known bug does
    /// not hide a new one.
    pub(super) fn unexpected(&self, case: usize, plan: &Plan) -> Until {
        let expect = &self.cases[case].case.expect;
        let acceptances = &self.journal.observations().saved.acceptances;
        let of_system = acceptances
            .iter()
            .map(|(_, acceptance)| acceptance)
            .filter(|acceptance| acceptance.system == system_of(plan));
        Until::Unexpected {
            allowed: [&expect.violations[..], &expect.allowed].concat(),
            accepted: of_system.flat_map(|acceptance| acceptance.kinds.clone()).collect(),
        }
    }

    /// Converts the result of a run into its line of the journal. `Ok(None)` is a run that was stopped before
    /// it had a verdict.
    pub(crate) fn record(&self, job: &RunJob, ran: Result<Option<child::RunResult>>) -> Result<RunEntry> {
        let &RunJob { case, number, seed, .. } = job;
        let source = if number.is_some() { RunPurpose::Ordinary } else { RunPurpose::Calibration };
        let mut record =
            RunEntry { case, unit: number, seed, run: None, ended_s: 0.0, tally: Tally::default() };

        match ran.transpose().map(|ran| self.add_run(ran?, source, &mut record)) {
            Some(Ok(())) => {}
            // The record of a control has the planted bug, so only the error itself counts.
            Some(Err(error)) if job.is_control => {
                record.tally.errors.insert(format!("its control, seed {seed}: {}", without_prefix(&error)));
                if let Some(base) = self.cases[case].config() {
                    occurrences::observe_error(
                        self,
                        case,
                        &Error { run: None, ..error },
                        base,
                        source,
                        &Sought::default(),
                    )?;
                }
            }
            Some(Err(error)) => {
                let text = format!("seed {seed}: {}", without_prefix(&error));
                record.tally.errors.insert(text);
                if let Some(base) = self.cases[case].config() {
                    occurrences::observe_error(self, case, &error, base, source, &Sought::default())?;
                }
                if self.policy.errors_are_failures {
                    record.tally.add(Tally { runs: 1, unknown: 1, inconclusive: 1, ..Tally::default() });
                }
            }
            None => record.tally.cut_short = 1,
        }

        let shortage = SymptomKind::Unknown(UnknownReason::Shortage);
        let was_short = record.tally.doubts().any(|group| group.id.symptom.kind == shortage)
            || is_disk_full(&self.journal.directory);
        record.tally.has_met_shortage = was_short && record.tally.invalid == 0;

        if record.tally.cut_short > 0 {
            // Without a number, the run does not count as done, so a series that is resumed with a higher
            // budget repeats it.
            record.unit = None;
        } else if number.is_none() {
            // A calibration run is not a random sample of its case. Keep its failures and errors, but not the
            // counts from which rates are computed.
            let Tally { mut failures, errors, .. } = record.tally;
            for runs in failures.iter_mut().flat_map(|group| group.cases.values_mut()) {
                *runs = 0;
            }
            record.tally = Tally { failures, errors, ..Tally::default() };
        }
        Ok(record)
    }

    /// Adds the result of a run to `record`, journals its occurrences, and saves examples. Deletes the run
    /// directory unless it is needed later.
    fn add_run(&self, result: child::RunResult, source: RunPurpose, record: &mut RunEntry) -> Result<()> {
        let child::RunResult { found, run, cpu_s, is_cut_short } = result;
        let has_failure = found.has_failure();
        // Read the plan back from the run, which has added what it had to leave out.
        let plan = &run.read_plan()?;
        let directory = &self.journal.directory;

        // Of the allowed symptoms of a run, only one gets an example: the expected violation, or else the
        // first in causal order.
        let expected = &self.cases[record.case].case.expect.violations;
        // `false` sorts first, so `min_by_key` prefers an expected violation.
        let typical = symptoms(&found.findings)
            .into_iter()
            .map(|(symptom, _)| symptom)
            .min_by_key(|symptom| !symptom.is_of_kind(expected));

        let evidence = &read_evidence(&run)?.0;
        let judged = FinishedRun { plan, evidence, found: &found, run: &run, is_cut_short };
        let mut tally = count::tally(self, record.case, &judged);
        // Journal the occurrences now. After an interruption the run is repeated, but its failure may not
        // recur.
        tally.failures.retain(|group| !is_cut_short || survives_early_end(group));
        let has_needed_failure = occurrences::observe_groups(
            self,
            record.case,
            &tally.failures,
            &judged,
            source,
            &Sought::default(),
        )?;

        if is_cut_short && !has_failure {
            // The run is unknown only because it was stopped. Its scripts stay due.
            tally = Tally { cut_short: 1, left_out: tally.left_out, ..Tally::default() };
        } else {
            tally.search = Coverage::from_run(&plan.search, &plan.schedule, evidence, cpu_s);
            if !plan.search.is_empty() {
                tally.search.disk_uses = run.read_traffic("disk_uses").unwrap_or_default();
            }
        }
        if tally.inconclusive > 0 {
            tally.search.discount();
        }
        tally.cpu_s = cpu_s;
        tally.nodes_cpu_s = run.read_traffic("nodes_cpu_s").unwrap_or(0.0);

        let is_notable = has_failure
            || (found.verdict != Verdict::Valid && self.policy.keeps_unknown_runs)
            || !tally.failures.is_empty();
        let other_symptoms: Vec<_> = tally.doubts().chain(&tally.allowed).map(|group| &group.id).collect();
        let is_kept = (is_notable && self.quota.admits(record.case, &other_symptoms))
            || has_needed_failure
            // The report names the plan of a run that has not staged its test.
            || !tally.attempts.is_empty()
            || (plan.is_control && tally.control.outcome.is_none())
            || self.options.keeps_runs
            || self.cases[record.case].conduct.keeps_runs;

        let allowed = tally.allowed.iter().filter(|group| typical.as_ref() == Some(&group.id.symptom));
        for group in tally.doubts().chain(allowed) {
            let place = directory.join(examples::path(&group.id.directory_name()));
            if self.examples.lock().insert(group.id.clone()) && !examples::has_run(&place) {
                warn(examples::copy(&run, &group.symptom_key(), &place));
            }
        }

        if !is_kept {
            warn(run.remove());
        } else {
            record.run = self.relative(run.path());
        }

        for sample in tally.samples.values_mut() {
            sample.run.clone_from(&record.run);
        }
        for result in tally.test_results.values_mut().filter(|result| result.state == TestState::NotStaged) {
            result.run.clone_from(&record.run);
        }
        record.tally.add(tally);
        Ok(())
    }
}

/// The text of an error with its advice, for a report that labels it.
pub(crate) fn without_prefix(error: &Error) -> String {
    error.to_string().trim_start_matches("error: ").to_owned()
}

/// Counts the runs that are kept for a symptom that is no failure: noise, or a violation that its case
/// allows.
struct RunQuota {
    runs_max: usize,
    kept: Mutex<BTreeMap<(usize, GroupKey), usize>>,
}

impl RunQuota {
    fn new(runs_max: usize) -> Self {
        Self { runs_max, kept: Mutex::default() }
    }

    /// Counts a run of this case. Returns whether it is among the first with one of its symptoms.
    fn admits(&self, case: usize, symptoms: &[&GroupKey]) -> bool {
        let mut kept = self.kept.lock();
        let mut is_admitted = false;
        for &symptom in symptoms {
            let runs = kept.entry((case, symptom.clone())).or_default();
            *runs += 1;
            is_admitted |= *runs <= self.runs_max;
        }
        is_admitted
    }
}
