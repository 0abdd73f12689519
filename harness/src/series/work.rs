//! Performs a unit of work, and compares each of its runs with the expectation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Instant;

use checkers::history::Phase;
use checkers::{Evidence, Expectations, Summary, TraceCoverage, UnknownReason, Verdict};
use journal::SeriesJournal;
use parking_lot::Mutex;

use super::covered::{Covered, Dimension};
use super::finds::known_find;
use super::journal::{self, JournalLine, Record};
use super::suite::PACKETS;
use super::tally::{Sample, Tally};
use super::tracker::{Observation, Occurrence, Source};
use super::{Prepared, examples};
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

/// The directory of a series in which each failure has the runs that shrink or test it, in `NAME/runs`.
pub(super) const TRIAGE_RUNS: &str = "runs/triage";

/// One run of a case.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Unit {
    pub case: usize,
    /// `None` if the unit is a trial.
    pub number: Option<u64>,
    pub seed: u64,
}

/// What the threads that perform units share.
pub(super) struct Worker<'a> {
    pub cases: &'a [Prepared],
    pub journal: &'a SeriesJournal,
    pub options: &'a SeriesOptions,
    /// The signatures for which some thread has begun to save an example.
    examples: Mutex<BTreeSet<Signature>>,
    /// The interrupted runs that have been judged.
    collected: Mutex<BTreeSet<PathBuf>>,
}

/// A judged run.
struct FinishedRun<'a> {
    plan: &'a Plan,
    evidence: &'a Evidence,
    found: &'a SavedFindings,
    run: &'a RunDir,
}

impl<'a> Worker<'a> {
    pub(super) fn new(cases: &'a [Prepared], journal: &'a SeriesJournal, options: &'a SeriesOptions) -> Self {
        Self { cases, journal, options, examples: Mutex::default(), collected: Mutex::default() }
    }

    pub(super) fn entry(&self, case: usize) -> &'a SuiteEntry {
        &self.journal.header.entries[self.cases[case].case.entry]
    }

    /// The positions of the cases of an entry.
    pub(super) fn cases_of(&self, entry: usize) -> Range<usize> {
        self.cases.partition_point(|known| known.case.entry < entry)
            ..self.cases.partition_point(|known| known.case.entry <= entry)
    }

    /// Draws the plan of a unit.
    pub(super) fn plan(&self, unit: &Unit, queue: Option<&Queue>) -> Result<Admitted<Plan>> {
        let prepared = &self.cases[unit.case];
        let all = &self.cases[self.cases_of(prepared.case.entry)];
        prepared.planner()?.base.admit(prepared.plan(self.entry(unit.case), all, unit.seed, queue)?)
    }

    pub(super) fn runner(&self) -> child::Runner {
        let runner = child::Runner::new(self.journal.directory.join("runs"), None);
        child::Runner { keep_files: self.options.keeps_runs, watches_programs: true, ..runner }
    }

    /// Returns the failures of a run that its case does not tolerate.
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
            failure.signature.like = group(failure.lead()).and_then(|group| group.signature.like.clone());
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

    /// Performs a unit. Its run is cut short when `is_over` holds.
    pub(super) fn perform(
        &self,
        unit: &Unit,
        plan: Result<Admitted<Plan>>,
        is_over: &dyn Fn() -> bool,
    ) -> Record {
        let prepared = &self.cases[unit.case];
        let mut runner = self.runner();
        // A known or allowed violation must not hide what the rest of the run would show.
        runner.keep_going = self.entry(unit.case).is_measured() || !prepared.case.expect.allows_all();
        let began = Instant::now();
        let planned = plan.as_ref().map(|plan| plan.search.clone()).unwrap_or_default();
        let mut record = self.record(unit, plan.and_then(|plan| runner.run_until(&plan, is_over)));
        record.tally.seconds = began.elapsed().as_secs_f64();
        // A run that fails before its first script would fail again, so the search must go on to other scripts.
        if record.tally.search.is_empty() && record.tally.cut_short == 0 {
            record.tally.search = Coverage::of_prevented(&planned);
        }
        record
    }

    /// Returns the line of the journal for the result of a unit.
    pub(super) fn record(&self, unit: &Unit, ran: Result<Option<child::RunResult>>) -> Record {
        let &Unit { case, number, seed } = unit;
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
            // A higher budget repeats it.
            record.unit = None;
        } else if number.is_none() {
            // This run is no random sample, so it does not change the counts from which rates are computed.
            let Tally { mut failures, errors, .. } = record.tally;
            for runs in failures.iter_mut().flat_map(|group| group.cases.values_mut()) {
                *runs = 0;
            }
            record.tally = Tally { failures, errors, ..Tally::default() };
        }
        record
    }

    /// Adds a run, saves examples of it, and removes its directory if it has no failure and is not needed.
    fn add_run(&self, result: child::RunResult, record: &mut Record) -> Result<()> {
        let child::RunResult { found, run, cpu_s, is_cut_short } = result;
        let has_failure = found.has_failure();
        // The run has added to its plan what the nodes have missed.
        let plan = &run.read_plan()?;
        let directory = &self.journal.directory;
        // One example of what is tolerated is enough: that of the expected violation, or else of the likely cause.
        let expected = &self.cases[record.case].case.expect.violations;
        let typical = problems(&found.findings)
            .into_iter()
            .map(|(problem, _)| problem)
            .min_by_key(|problem| !problem.is_of_kind(expected));
        let evidence = &read_evidence(&run)?.0;
        let judged = FinishedRun { plan, evidence, found: &found, run: &run };
        let mut tally = self.tally(record.case, &judged);
        // These are written at once. If the series is interrupted, the unit is repeated, but a failure may not recur.
        let source = if record.unit.is_some() { Source::Search } else { Source::Trial };
        self.write(self.occurrences_in(record.case, &tally, &judged, &source)?)?;
        if is_cut_short && !has_failure {
            // Its doubts say only that it has not ended.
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

    /// Adds the failures of the runs that no line of a journal has, because they were killed. After a signal from outside, only
    /// violations count: a scheduler signals the nodes too, which explains their deaths. The end of the budget does not.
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
            // The triage has seen each of its runs that has findings.
            let tests = folders(attempt.join(TRIAGE_RUNS)).flat_map(|failure| folders(failure.join("runs")));
            uncounted.extend(tests.flat_map(folders).filter(|run| !run.join("findings.json").exists()));
        }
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
            // No report could find the run of a replaced attempt.
            for Occurrence { failure, .. } in occurrences.iter().filter(|_| self.relative(&run).is_none()) {
                warn(examples::copy(&run, &failure.signature, directory, &failure.name));
            }
            self.write(occurrences)?;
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

    /// Returns the case of a run, and its files; `None` if it was killed before it had a history.
    fn judge_interrupted(&self, path: &Path) -> Option<(usize, RunDir, SavedFindings, Plan, Evidence)> {
        let run = RunDir::open(path).ok()?;
        let (plan, history, _) = read_plan_and_history(&run).ok()?;
        // The suite may have changed since, so take the most similar case.
        let similarity = |case: &usize| {
            self.cases[*case].config().map(|own| {
                (own.system == plan.system, own.settings.bug == plan.settings.bug, own.spec == plan.spec)
            })
        };
        let case = (0..self.cases.len()).max_by_key(similarity)?;
        if read_findings(path).is_err() {
            // The run was killed before its verdict, and so perhaps before the user's checker has seen its history.
            if let Some(admitted) = self.cases[case].config().and_then(|own| own.admit(plan.clone()).ok()) {
                warn(own_checker::check(&admitted, &run, &history));
            }
            judge_run(&run).ok()?;
        }
        let found = read_findings(path).ok()?;
        let (evidence, _) = read_evidence(&run).ok()?;
        Some((case, run, found, plan, evidence))
    }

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
            client_hits: (plan.described.is_some() && plan.settings.bug.is_some() && expect.is_flaw())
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
                    && doubts.all(|doubt| doubt.reason != UnknownReason::MissedAim),
                run: None,
                values,
                schedule: super::encode::digest(&plan.schedule),
            };
            tally.samples.insert(plan.seed, sample);
        }

        tally
    }
}

/// An error after a verdict must not discard it.
fn warn(result: Result<()>) {
    if let Err(error) = result {
        print_progress(&format!("warning   {}", error.message));
    }
}

/// What one run has covered. Its faults count only if the evidence shows them.
fn covered(plan: &Plan, summary: &Summary, values: &BTreeMap<String, f64>) -> Covered {
    let mut covered = Covered::default();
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

/// The counters of a run, in the time of its nodes.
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

/// Whether the history alone has a violation, without any log or status.
fn is_seen_by_clients(evidence: &Evidence) -> bool {
    let trace_coverage = TraceCoverage::Nothing;
    let observables = Default::default();
    let expectations = Expectations { trace_coverage, observables, ..evidence.expectations.clone() };
    let blind = Evidence { traces: Vec::new(), expectations, ..evidence.clone() };
    checkers::verdict(&checkers::check(checkers::CHECKERS, &blind, checkers::Budget::default()))
        == Verdict::Invalid
}
