//! Performs one run of a case, and turns its findings into lines of the journal.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, a *case* is one variation of a test
//! in a suite, and the *journal* is the log from which the series resumes and is reported.
//!
//! Each problem of the run is compared with the expectation of the case. The counts go into a [`Tally`], and each violation or
//! unexpected exit that is not allowed becomes an [`Occurrence`] for the tracker.
//!
//! The invariant: a violation that a run has recorded is never lost, because a rare bug may not recur. Occurrences are
//! journaled before their run counts as finished, and the directories of killed runs are checked afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Instant;

use checkers::explain::narrative;
use checkers::history::Phase;
use checkers::{Evidence, Expectations, Summary, TraceCoverage, UnknownReason, Verdict};
use journal::SeriesJournal;
use parking_lot::Mutex;

use super::covered::{CoverageCounts, Dimension};
use super::finds::known_find;
use super::journal::{self, JournalLine, Record};
use super::suite::PACKETS;
use super::tally::{Sample, Tally};
use super::tracker::{Observation, Occurrence, Source};
use super::{PreparedCase, examples};
use crate::error::Result;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::files::judge_run;
use crate::report::print_progress;
use crate::reproduce::failure::{Failure, injected};
use crate::results::evidence::{read_evidence, read_plan_and_history};
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::run_dir::RunDir;
use crate::results::signature::{Problem, Signature, problems};
use crate::run::{child, own_checker};
use crate::search::{Coverage, Queue};
use crate::series::SeriesOptions;
use crate::series::suite::SuiteEntry;

/// The subdirectory of a series for the runs that shrink or test a failure. Those of one failure are in `NAME/runs`.
pub(super) const TRIAGE_RUNS: &str = "runs/triage";

/// A run to be performed.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RunJob {
    /// The index of the case.
    pub case: usize,
    /// The number of the run within its case, from 0. `None` for a calibration run.
    pub number: Option<u64>,
    pub seed: u64,
}

/// Performs runs. It is shared by all threads of a series.
pub(super) struct Worker<'a> {
    pub cases: &'a [PreparedCase],
    pub journal: &'a SeriesJournal,
    pub options: &'a SeriesOptions,
    /// The signatures for which some thread has begun to save an example.
    examples: Mutex<BTreeSet<Signature>>,
    /// The directories of the interrupted runs that have been checked already.
    collected: Mutex<BTreeSet<PathBuf>>,
}

/// The files of a run that has been checked.
struct FinishedRun<'a> {
    plan: &'a Plan,
    evidence: &'a Evidence,
    found: &'a SavedFindings,
    run: &'a RunDir,
}

impl<'a> Worker<'a> {
    pub(super) fn new(
        cases: &'a [PreparedCase],
        journal: &'a SeriesJournal,
        options: &'a SeriesOptions,
    ) -> Self {
        Self { cases, journal, options, examples: Mutex::default(), collected: Mutex::default() }
    }

    /// The suite entry of a case.
    pub(super) fn entry(&self, case: usize) -> &'a SuiteEntry {
        &self.journal.header.entries[self.cases[case].case.entry]
    }

    /// The indexes of the cases of a suite entry, which are adjacent.
    pub(super) fn cases_of(&self, entry: usize) -> Range<usize> {
        self.cases.partition_point(|known| known.case.entry < entry)
            ..self.cases.partition_point(|known| known.case.entry <= entry)
    }

    /// Draws the plan of a run.
    pub(super) fn plan(&self, job: &RunJob, queue: Option<&Queue>) -> Result<Admitted<Plan>> {
        let prepared = &self.cases[job.case];
        let all = &self.cases[self.cases_of(prepared.case.entry)];
        prepared.planner()?.base.admit(prepared.plan(self.entry(job.case), all, job.seed, queue)?)
    }

    pub(super) fn runner(&self) -> child::Runner {
        let runner = child::Runner::new(self.journal.directory.join("runs"), None);
        child::Runner { keep_files: self.options.keeps_runs, watches_programs: true, ..runner }
    }

    /// Returns the failures of a run that its case does not allow.
    pub(super) fn occurrences(
        &self,
        case: usize,
        run: &RunDir,
        found: &SavedFindings,
        source: &Source,
    ) -> Result<Vec<Occurrence>> {
        if !found.has_failure() {
            return Ok(Vec::new());
        }
        let judged = FinishedRun { plan: &run.read_plan()?, evidence: &read_evidence(run)?.0, found, run };
        self.occurrences_in(case, &self.tally(case, &judged), &judged, source)
    }

    /// Groups the symptoms of a run into occurrences. A group counts only if one of its symptoms is in `tally.failures`.
    fn occurrences_in(
        &self,
        case: usize,
        tally: &Tally,
        judged: &FinishedRun<'_>,
        source: &Source,
    ) -> Result<Vec<Occurrence>> {
        let group =
            |problem: &Problem| tally.failures.iter().find(|group| group.signature.problem == *problem);
        let failures = Failure::all(judged.run, &judged.found.findings, &|problem| group(problem).is_some())?;
        let occurrence = |mut failure: Failure| {
            failure.signature.like =
                group(failure.first_symptom()).and_then(|group| group.signature.like.clone());
            let run = self.relative(judged.run).unwrap_or_default();
            Occurrence {
                failure,
                case: self.cases[case].case.name.clone(),
                run,
                source: source.clone(),
                injected: injected(judged.evidence).into_iter().map(|fault| fault.name).collect(),
                needs: None,
            }
        };
        Ok(failures.into_iter().map(occurrence).collect())
    }

    /// Writes the [`occurrences`](Self::occurrences) of a run into the journal.
    pub(super) fn observe(
        &self,
        case: usize,
        run: &RunDir,
        found: &SavedFindings,
        source: &Source,
    ) -> Result<()> {
        self.write(self.occurrences(case, run, found, source)?)
    }

    pub(super) fn write(&self, occurrences: Vec<Occurrence>) -> Result<()> {
        occurrences
            .into_iter()
            .try_for_each(|occurrence| self.journal.observe(Observation::Occurred(occurrence.into())))
    }

    /// The path of a run within the directory of the series.
    pub(super) fn relative(&self, run: &RunDir) -> Option<PathBuf> {
        run.path().strip_prefix(self.journal.directory.canonicalize().ok()?).ok().map(Path::to_owned)
    }

    /// Performs a run, and stops it early when `is_over` returns `true`.
    pub(super) fn perform(
        &self,
        job: &RunJob,
        plan: Result<Admitted<Plan>>,
        is_over: &dyn Fn() -> bool,
    ) -> Record {
        let prepared = &self.cases[job.case];
        let mut runner = self.runner();
        // A run normally continues after a violation, so that a known or allowed one does not hide a later one. It may stop
        // only if every violation is allowed and no counters are measured.
        runner.keep_going = self.entry(job.case).is_measured() || !prepared.case.expect.allows_all();
        let began = Instant::now();
        let planned = plan.as_ref().map(|plan| plan.search.clone()).unwrap_or_default();
        let mut record = self.record(job, plan.and_then(|plan| runner.run_until(&plan, is_over)));
        record.tally.seconds = began.elapsed().as_secs_f64();
        // The run has failed before its first script. Count its scripts as attempted, or the search would choose them forever.
        if record.tally.search.is_empty() && record.tally.cut_short == 0 {
            record.tally.search = Coverage::of_prevented(&planned);
        }
        record
    }

    /// Converts the result of a run into its line of the journal. `Ok(None)` is a run that was stopped before it had a verdict.
    pub(super) fn record(&self, job: &RunJob, ran: Result<Option<child::RunResult>>) -> Record {
        let &RunJob { case, number, seed } = job;
        let mut record =
            Record { case, unit: number, seed, run: None, ended_s: 0.0, tally: Tally::default() };
        match ran.transpose().map(|ran| self.add_run(ran?, &mut record)) {
            Some(Ok(())) => {}
            Some(Err(error)) => {
                let text = format!("seed {seed}: {}", error.to_string().trim_start_matches("error: "));
                record.tally.errors.insert(text);
            }
            None => record.tally.cut_short = 1,
        }
        if record.tally.cut_short > 0 {
            // Without a number, the run does not count as done, so a series that is resumed with a higher budget repeats it.
            record.unit = None;
        } else if number.is_none() {
            // A calibration run is no random sample of its case. Keep its failures and errors, but not the counts from which
            // rates are computed.
            let Tally { mut failures, errors, .. } = record.tally;
            for runs in failures.iter_mut().flat_map(|group| group.cases.values_mut()) {
                *runs = 0;
            }
            record.tally = Tally { failures, errors, ..Tally::default() };
        }
        record
    }

    /// Adds the result of a run to `record`, journals its occurrences, and saves examples. Deletes the run directory unless it
    /// has a failure or is needed later.
    fn add_run(&self, result: child::RunResult, record: &mut Record) -> Result<()> {
        let child::RunResult { found, run, cpu_s, is_cut_short } = result;
        let has_failure = found.has_failure();
        // Read the plan back from the run, which has added what it had to leave out.
        let plan = &run.read_plan()?;
        let directory = &self.journal.directory;
        // Of the allowed problems of a run, only one gets an example: the expected violation, or else the first in causal
        // order.
        let expected = &self.cases[record.case].case.expect.violations;
        // `false` sorts first, so `min_by_key` prefers an expected violation.
        let typical = problems(&found.findings)
            .into_iter()
            .map(|(problem, _)| problem)
            .min_by_key(|problem| !problem.is_of_kind(expected));
        let evidence = &read_evidence(&run)?.0;
        let judged = FinishedRun { plan, evidence, found: &found, run: &run };
        let mut tally = self.tally(record.case, &judged);
        // Journal the occurrences now. After an interruption the run is repeated, but its failure may not recur.
        let source = if record.unit.is_some() { Source::Ordinary } else { Source::Calibration };
        self.write(self.occurrences_in(record.case, &tally, &judged, &source)?)?;
        if is_cut_short && !has_failure {
            // The run is unknown only because it was stopped. It counts as no run, but what it has exercised is kept.
            tally =
                Tally { cut_short: 1, covered: tally.covered, left_out: tally.left_out, ..Tally::default() };
        }
        tally.cpu_s = cpu_s;
        tally.nodes_cpu_s = run.read_traffic("nodes_cpu_s").unwrap_or(0.0);
        tally.search = Coverage::of_run(&plan.search, &plan.schedule, &plan.workload, evidence, cpu_s);
        let is_kept = has_failure
            || !tally.failures.is_empty()
            || self.options.keeps_runs
            || !self.entry(record.case).counters.is_empty();
        let tolerated =
            tally.tolerated.iter().filter(|group| typical.as_ref() == Some(&group.signature.problem));
        for group in tally.doubts().chain(tolerated) {
            if self.needs_example(&group.signature) {
                warn(examples::copy(&run, &group.signature, directory, &group.signature.directory_name()));
            }
        }
        if !is_kept {
            warn(run.remove());
        } else {
            record.run = self.relative(&run);
        }
        for sample in tally.samples.values_mut() {
            sample.run.clone_from(&record.run);
        }
        record.tally.add(tally);
        Ok(())
    }

    /// Returns `true` once for each signature that has no example.
    fn needs_example(&self, signature: &Signature) -> bool {
        self.examples.lock().insert(signature.clone())
            && !examples::exists(&self.journal.directory, &signature.directory_name())
    }

    /// Finds the run directories that no journal mentions, because their runs were killed, and journals their failures.
    ///
    /// If the harness `was_signalled`, only violations count: a job scheduler signals the nodes too, which explains their
    /// exits. If the harness has stopped the runs itself, as at the end of the budget, unexpected exits count as well.
    pub(super) fn collect_interrupted(&self, was_signalled: bool) -> Result<()> {
        let directory = &self.journal.directory;
        let folders = |path: PathBuf| {
            std::fs::read_dir(path)
                .into_iter()
                .flatten()
                .flatten()
                .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                .map(|entry| entry.path())
        };
        let mut uncounted = Vec::new();
        for attempt in self.journal.replaced.iter().chain([directory]) {
            let lines = journal::read(attempt).map(|(_, lines, _)| lines).unwrap_or_default();
            let kept = |line| match line {
                JournalLine::Work(record) => record.run,
                JournalLine::Failures(Observation::Occurred(occurrence)) => Some(occurrence.run),
                _ => None,
            };
            let counted = Vec::from_iter(lines.into_iter().filter_map(kept).map(|run| attempt.join(run)));
            uncounted
                .extend(folders(attempt.join("runs")).flat_map(folders).filter(|run| !counted.contains(run)));
            // The triage has already handled each of its runs that got as far as writing findings.
            let tests = folders(attempt.join(TRIAGE_RUNS)).flat_map(|failure| folders(failure.join("runs")));
            uncounted.extend(tests.flat_map(folders).filter(|run| !run.join("findings.json").exists()));
        }
        // This function is called several times per attempt, but must count each run once.
        uncounted.retain(|path| self.collected.lock().insert(path.clone()));
        for path in uncounted {
            let Some((case, run, found, plan, evidence)) = self.judge_interrupted(&path) else { continue };
            let judged = FinishedRun { plan: &plan, evidence: &evidence, found: &found, run: &run };
            let mut failures = self.tally(case, &judged).failures;
            failures.retain(|group| {
                group.is_violation() || (!was_signalled && group.signature.problem.always_counts())
            });
            let tally = Tally { failures, ..Tally::default() };
            let occurrences = self.occurrences_in(case, &tally, &judged, &Source::Other)?;
            // A run of a replaced attempt is outside the directory of the series, where no report looks. Copy it now.
            for Occurrence { failure, .. } in occurrences.iter().filter(|_| self.relative(&run).is_none()) {
                warn(examples::copy(&run, &failure.signature, directory, &failure.name));
            }
            self.write(occurrences)?;
            // Problems that are not the system's, such as a crashed checker, are not tracked as failures. They reach the report
            // through a tally.
            if tally.doubts().next().is_some() {
                let record = Record {
                    case,
                    unit: None,
                    seed: plan.seed,
                    run: self.relative(&run),
                    ended_s: 0.0,
                    tally,
                };
                self.journal.append(&JournalLine::Work(record.into()))?;
            }
        }
        Ok(())
    }

    /// Checks a killed run, and returns its case and its files; `None` if it was killed before it had a history.
    fn judge_interrupted(&self, path: &Path) -> Option<(usize, RunDir, SavedFindings, Plan, Evidence)> {
        let run = RunDir::open(path).ok()?;
        let (plan, history, _) = read_plan_and_history(&run).ok()?;
        // A run does not record its case, and the suite may have changed since. Take the case with the most similar options.
        // The system matters most, then the planted bug, then the other options.
        let similarity = |case: &usize| {
            self.cases[*case].config().map(|own| {
                (own.system == plan.system, own.settings.bug == plan.settings.bug, own.spec == plan.spec)
            })
        };
        let case = (0..self.cases.len()).max_by_key(similarity)?;
        if read_findings(path).is_err() {
            // The run was killed before its verdict, and so perhaps before the user's checker has seen its history.
            if let Some(admitted) = self.cases[case].config().and_then(|own| own.admit(plan.clone()).ok()) {
                warn(own_checker::check(&admitted, Some(&run), &history).map(drop));
            }
            judge_run(&run).ok()?;
        }
        let found = read_findings(path).ok()?;
        let (evidence, _) = read_evidence(&run).ok()?;
        Some((case, run, found, plan, evidence))
    }

    /// Compares one run with the expectation of its case, and counts what it has exercised.
    fn tally(&self, case: usize, judged: &FinishedRun<'_>) -> Tally {
        let entry = self.entry(case);
        let known = &self.cases[case].case;
        let expect = &known.expect;
        let values = counters(judged);
        let FinishedRun { plan, evidence, found, run } = *judged;

        let sign = |problem: Problem| Signature {
            like: known_find(plan, &problem, &found.findings, evidence, run).map(str::to_owned),
            ..Signature::of(plan, problem)
        };
        let summary = Summary::of(evidence);
        let is_hit = found.shows(&expect.violations) && expect.fits(&found.findings, evidence, run);
        let mut tally = Tally {
            hits: is_hit.into(),
            leader_changes: summary.leader_changes,
            covered: covered(plan, &summary, &values),
            client_hits: (plan.described.is_some()
                && plan.settings.bug.is_some()
                && expect.is_violation_expected())
            .then(|| (is_hit && is_seen_by_clients(evidence)).into()),
            left_out: Some(plan.left_out.clone()),
            ..Tally::default()
        };
        tally.add(Tally::of_run(known, plan.seed, found, is_hit, &sign));
        if entry.is_measured() {
            let verdict = checkers::verdict(&found.findings);
            let mut doubts = found.findings.iter().flat_map(|finding| &finding.doubts);
            let sample = Sample {
                verdict,
                is_usable: verdict != Verdict::Unknown
                    && doubts.all(|doubt| doubt.reason != UnknownReason::NotExercised),
                run: None,
                values,
                schedule: super::encode::digest(&plan.schedule),
                story: if entry.compare.is_empty() { Vec::new() } else { narrative::short(evidence, None) },
            };
            tally.samples.insert(plan.seed, sample);
        }

        tally
    }
}

/// Prints an error and continues. A failure to copy or delete files must not discard the verdict of a run.
fn warn(result: Result<()>) {
    if let Err(error) = result {
        print_progress(&format!("warning   {}", error.message));
    }
}

/// Counts what one run has exercised. A fault counts only if there is evidence that it took effect.
fn covered(plan: &Plan, summary: &Summary, values: &BTreeMap<String, f64>) -> CoverageCounts {
    let mut covered = CoverageCounts::default();
    // List each planned fault with 0, so that the report can name those that never took effect.
    for injection in plan.schedule.injections() {
        covered.add(Dimension::Faults, injection.fault.name, 0);
    }
    for fault in &summary.faults {
        covered.add(Dimension::Faults, &fault.name, fault.installed);
    }
    for counter in checkers::COUNTERS.iter().filter(|counter| counter.is_live()) {
        if let Some(&times) = values.get(counter.name) {
            covered.add(Dimension::Counters, counter.name, times as u64);
        }
    }
    covered.add(Dimension::Sizes, &plan.nodes.to_string(), 1);
    covered.add(Dimension::Workloads, &plan.workload, 1);
    if plan.stepped {
        covered.add(Dimension::Speeds, "stepped", 1);
    } else {
        covered.add(Dimension::Speeds, &plan.speed().to_string(), 1);
    }
    covered
}

/// The counters of a run. Durations and rates are converted to the clocks of the nodes, which may run faster than real time.
fn counters(&FinishedRun { plan, evidence, run, .. }: &FinishedRun<'_>) -> BTreeMap<String, f64> {
    let speed = f64::from(plan.speed());
    let phase = |phase| evidence.history.phase_start(phase).unwrap_or_else(|| evidence.history.last_time());
    let driven_ns = phase(Phase::Recovery).saturating_sub(phase(Phase::Drive)).max(1);
    let packets = run
        .read_traffic("packets")
        .map(|packets| (PACKETS.to_owned(), packets * 1e9 / driven_ns as f64 / speed));
    checkers::counters(evidence)
        .into_iter()
        .map(|(name, value)| {
            let factor = if name.ends_with("_ms") { speed } else { 1.0 };
            (name, value as f64 * factor)
        })
        .chain(packets)
        .collect()
}

/// Whether the operations of the clients alone prove a violation, without any trace, log or status of the nodes.
fn is_seen_by_clients(evidence: &Evidence) -> bool {
    let trace_coverage = TraceCoverage::Nothing;
    let observables = Default::default();
    let expectations = Expectations { trace_coverage, observables, ..evidence.expectations.clone() };
    let blind = Evidence { traces: Vec::new(), expectations, ..evidence.clone() };
    checkers::verdict(&checkers::check(checkers::CHECKERS, &blind, checkers::Budget::default()))
        == Verdict::Invalid
}
