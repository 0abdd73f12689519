//! Performs a unit of work, and compares each of its runs with the expectation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checkers::history::{Event, Phase};
use checkers::measures::measure;
use checkers::{Evidence, Expectations, Summary, TraceCoverage, UnknownReason, Verdict, situations};
use nix::time::{ClockId, clock_gettime};

use super::examples;
use super::expect::known_find;
use super::journal::{self, JournalLine, Record};
use super::runner::{SeriesRunner, Unit};
use super::suite::PACKETS;
use super::tally::{Covered, Dimension, FailureGroup, Sample, Tally};
use crate::error::{Error, ErrorOrigin, Result};
use crate::plan::Plan;
use crate::report::files::judge_run;
use crate::report::print_progress;
use crate::results::evidence::read_evidence;
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::run_dir::RunDir;
use crate::results::signature::{Signature, problems};
use crate::run::child::{self, is_interrupted};
use crate::simulation::{self, simulate};

/// Situations are counted only in this many simulated runs of a case, because that takes longer than the run.
pub(super) const OBSERVED_RUNS: u64 = 1000;

/// A judged run.
struct FinishedRun<'a> {
    plan: &'a Plan,
    evidence: &'a Evidence,
    found: SavedFindings,
    /// `None` in the simulation.
    run: Option<&'a RunDir>,
    /// The packets between nodes, or the simulated messages.
    packets: Option<u64>,
}

impl SeriesRunner<'_> {
    /// Performs a unit.
    pub(super) fn perform(&self, unit: &Unit) -> Record {
        let own_cpu =
            || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default();
        let (began, cpu_before, mut tally, mut run) = (Instant::now(), own_cpu(), Tally::default(), None);
        for seed in unit.seeds.clone().take_while(|_| !is_interrupted()) {
            let mut result = self.attempt(unit.case, seed);
            // No other error is attempted again, because the second attempt could hide a rare crash.
            if let Err(error) = &result
                && error.origin == ErrorOrigin::SlowBoot
            {
                let cause = error.help.iter().flat_map(|help| help.lines()).next().unwrap_or_default();
                let remark = format!("seed {seed}: {}", cause.trim_start_matches("error: "));
                print_progress(&format!("{remark}; attempting it again at a lower speed"));
                tally.slow_boots.insert(remark);
                result = self.attempt(unit.case, seed);
            }
            match result {
                Ok((of_run, kept)) => {
                    tally.add(of_run);
                    run = kept;
                }
                Err(error) => drop(tally.errors.insert(format!("seed {seed}: {error}"))),
            }
        }
        if unit.number.is_none() {
            // A repeated failure is no random sample, so it does not change the counts from which rates are computed.
            tally.failures.iter_mut().flat_map(|group| group.cases.values_mut()).for_each(|runs| *runs = 0);
            tally = Tally { failures: tally.failures, errors: tally.errors, ..Tally::default() };
        }
        tally.seconds = began.elapsed().as_secs_f64();
        tally.cpu_s += own_cpu().saturating_sub(cpu_before).as_secs_f64();
        let (seed, ended_s) = (unit.seeds.start, self.elapsed_s());
        Record { case: unit.case, unit: unit.number, seed, run, ended_s, tally }
    }

    /// Performs one run. Returns its directory too, if that is kept.
    fn attempt(&self, case: usize, seed: u64) -> Result<(Tally, Option<PathBuf>)> {
        let (prepared, entry, directory) = (&self.cases[case], self.entry(case), &self.journal.directory);
        let covered = prepared.case.is_guided.then(|| self.state().tallies[case].covered.clone());
        let all = &self.cases[self.cases_of(prepared.case.entry)];
        let plan = prepared.plan(entry, all, seed, &covered.unwrap_or_default())?;
        let is_first = |group: &&FailureGroup| {
            self.state().examples.insert(group.signature.clone())
                && !examples::exists(directory, &group.signature)
        };
        // An error after the verdict must not discard it.
        let warn = |error: Error| print_progress(&format!("warning  {}", error.message));
        let Some(config) = prepared.config() else {
            let recording = simulate(&plan)?;
            let (evidence, packets) = (&recording.evidence, Some(recording.messages));
            let tally = self.tally(
                case,
                FinishedRun { plan: &plan, evidence, found: recording.judge().into(), run: None, packets },
            );
            for group in tally.failures.iter().filter(is_first) {
                simulation::save(&directory.join(examples::path(&group.signature)), &plan)
                    .map(drop)
                    .unwrap_or_else(warn);
            }
            return Ok((tally, None));
        };
        let mut runner = child::Runner::new(directory.join("runs"), &self.options.tun, None);
        // A known or allowed violation must not hide what the rest of the run would show.
        runner.keep_going = entry.is_measured() || !prepared.case.expect.allows_all();
        let speed = plan.speed().to_string();
        let child::RunResult { found, run, cpu_s } = match runner.run(&config.admit(plan.clone())?) {
            Ok(result) => result,
            Err(error)
                if error.origin == ErrorOrigin::SlowBoot && prepared.case.is_guided && plan.speed() > 1 =>
            {
                // This counts double, so that a cluster that does not even boot gets a lower speed at once.
                self.state().tallies[case].covered.add(Dimension::Strained, &speed, 2);
                return Err(error);
            }
            Err(error) => return Err(Error { origin: ErrorOrigin::Machine, ..error }),
        };
        let first_allowed = problems(&found.findings)
            .into_iter()
            .map(|(problem, _)| problem)
            .min_by_key(|problem| !problem.is_of_kind(&prepared.case.expect.violations));
        let (evidence, packets) = (&read_evidence(&run)?.0, run.read_traffic());
        let mut tally =
            self.tally(case, FinishedRun { plan: &plan, evidence, found, run: Some(&run), packets });
        tally.cpu_s = cpu_s;
        let overloads = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Overload { time, began, .. } => Some(time - began),
            _ => None,
        });
        let is_overloaded = 2 * overloads.sum::<u64>() > evidence.history.last_time();
        if plan.speed() > 1 && (is_overloaded || tally.unjudged > 0) {
            tally.covered.add(Dimension::Strained, &speed, 1);
        }
        let mut is_kept = self.options.keeps_runs || !entry.measures.is_empty();
        // One example of what is tolerated is enough: that of the expected violation, or else of the likely cause.
        let tolerated =
            tally.tolerated.iter().filter(|group| first_allowed.as_ref() == Some(&group.signature.problem));
        for group in tally.failures.iter().chain(tolerated).filter(is_first) {
            examples::copy(&run, directory, &group.signature).unwrap_or_else(warn);
            // Only the complete run has the data of the nodes and the packets.
            is_kept |= tally.failures.contains(group);
        }
        let root = directory.canonicalize().ok().filter(|_| is_kept);
        let kept = root.and_then(|root| Some(run.path().strip_prefix(root).ok()?.to_owned()));
        tally.samples.values_mut().for_each(|sample| sample.run.clone_from(&kept));
        if !is_kept {
            run.remove().unwrap_or_else(warn);
        }
        Ok((tally, kept))
    }

    /// Adds the violations of runs that a signal has ended, in this attempt or in an earlier one. No unit has counted them.
    pub(super) fn collect_interrupted(&self) -> Result<()> {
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
            let kept = |line| if let JournalLine::Work(record) = line { record.run } else { None };
            let counted = Vec::from_iter(lines.into_iter().filter_map(kept).map(|run| attempt.join(run)));
            uncounted
                .extend(folders(attempt.join("runs")).flat_map(folders).filter(|run| !counted.contains(run)));
        }
        for path in uncounted {
            let Some((run, tally)) = self.judge_interrupted(&path) else { continue };
            for group in tally.failures {
                if group.is_violation() && !examples::exists(directory, &group.signature) {
                    let signature = group.signature.clone();
                    self.journal.append(&JournalLine::Carried(group.into()))?;
                    examples::copy(&run, directory, &signature)
                        .unwrap_or_else(|error| print_progress(&format!("warning  {}", error.message)));
                }
            }
        }
        Ok(())
    }

    /// Returns `None` for a run that was killed before it had a history.
    fn judge_interrupted(&self, path: &Path) -> Option<(RunDir, Tally)> {
        let run = RunDir::open(path).ok()?;
        let found =
            read_findings(path).or_else(|_| judge_run(&run).and_then(|_| read_findings(path))).ok()?;

        let (plan, (evidence, _)) = (run.read_plan().ok()?, read_evidence(&run).ok()?);
        // The suite may have changed since, so take the most similar case.
        let similarity = |case: &usize| {
            self.cases[*case].config().map(|own| {
                (own.system == plan.system, own.settings.bug == plan.settings.bug, own.spec == plan.spec)
            })
        };
        let case = (0..self.cases.len()).max_by_key(similarity)?;
        let tally = self.tally(
            case,
            FinishedRun { plan: &plan, evidence: &evidence, found, run: Some(&run), packets: None },
        );
        Some((run, tally))
    }

    fn tally(&self, case: usize, judged: FinishedRun<'_>) -> Tally {
        let entry = self.entry(case);
        let known = &self.cases[case].case;
        let expect = &known.expect;
        let values = if entry.is_measured() || !expect.at_least.is_empty() {
            measures(&judged)
        } else {
            BTreeMap::new()
        };
        let FinishedRun { plan, evidence, mut found, run, .. } = judged;
        if found.verdict == Verdict::Valid {
            found.findings.extend(expect.too_low(&values));
        }
        let label = plan.system_label();
        let bug = plan.settings.bug.as_ref().map(|bug| format!(" with {bug}")).unwrap_or_default();
        let sign = |problem| Signature {
            system: format!("{}{bug}", label.split('@').next().unwrap_or_default()),
            like: run.and_then(|run| known_find(plan, &problem, evidence, run)).map(str::to_owned),
            problem,
        };
        let summary = Summary::of(evidence);
        let is_hit = found.shows(&expect.violations) && expect.fits(evidence, run);
        let mut tally = Tally {
            hits: is_hit.into(),
            leader_changes: summary.leader_changes,
            covered: Covered::of(plan, &summary),
            client_hits: (plan.described.is_some() && plan.settings.bug.is_some())
                .then(|| (is_hit && is_seen_by_clients(evidence)).into()),
            left_out: Some(plan.left_out.clone()),
            ..Tally::default()
        };
        tally.add(Tally::of_run(known, plan.seed, &found, is_hit, &sign));
        if entry.is_measured() {
            let verdict = checkers::verdict(&found.findings);
            let mut doubts = found.findings.iter().flat_map(|finding| &finding.doubts);
            let sample = Sample {
                verdict,
                is_usable: verdict != Verdict::Unknown
                    && doubts.all(|doubt| doubt.reason != UnknownReason::MissedAim),
                run: None,
                values,
                schedule: super::digest(&plan.schedule.steps),
            };
            tally.samples.insert(plan.seed, sample);
        }
        if run.is_some() || plan.seed.wrapping_sub(entry.seed.unwrap_or(0)) < OBSERVED_RUNS {
            let observed = situations::observe(evidence).into_iter().filter(situations::Observed::reached);
            observed.for_each(|situation| tally.covered.add(Dimension::Situations, situation.name, 1));
        }

        tally
    }
}

fn measures(&FinishedRun { evidence, packets, .. }: &FinishedRun<'_>) -> BTreeMap<String, f64> {
    let phase = |phase| evidence.history.phase_start(phase).unwrap_or_else(|| evidence.history.last_time());
    let driven_ns = phase(Phase::Recovery).saturating_sub(phase(Phase::Drive)).max(1);
    let packets = packets.map(|packets| (PACKETS.to_owned(), packets as f64 * 1e9 / driven_ns as f64));
    measure(evidence)
        .into_iter()
        .filter_map(|measured| Some((measured.measure, measured.value?)))
        .chain(packets)
        .collect()
}

/// Whether the history alone has a violation, without any log or status.
fn is_seen_by_clients(evidence: &Evidence) -> bool {
    let (trace_coverage, observables) = (TraceCoverage::Nothing, Default::default());
    let expectations = Expectations { trace_coverage, observables, ..evidence.expectations.clone() };
    let blind = Evidence { history: evidence.history.clone(), traces: Vec::new(), expectations };
    checkers::verdict(&checkers::check(checkers::CHECKERS, &blind, checkers::Budget::default()))
        == Verdict::Invalid
}
