//! Performs a unit of work, and compares each of its runs with the expectation.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use checkers::history::{Event, Phase};
use checkers::measures::measure;
use checkers::{Evidence, Expectations, Finding, Summary, TraceCoverage, Verdict, situations};
use nix::time::{ClockId, clock_gettime};

use super::examples;
use super::expect::known_find;
use super::journal::Record;
use super::runner::{SeriesRunner, Unit};
use super::suite::PACKETS;
use super::tally::{Covered, Dimension, FailureGroup, Sample, Tally, add_group};
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::report::print_progress;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use crate::results::signature::{Signature, is_of_kind};
use crate::run::child::{self, is_interrupted};
use crate::simulation::{self, simulate};

/// Situations are counted only in this many simulated runs of a case, because that takes longer than the run.
pub(super) const OBSERVED_RUNS: u64 = 1000;

/// A judged run.
struct FinishedRun<'a> {
    plan: &'a Plan,
    evidence: &'a Evidence,
    findings: &'a [Finding],
    /// `None` in the simulation.
    run: Option<&'a RunDir>,
    /// The packets between nodes, or the simulated messages.
    packets: Option<u64>,
}

impl SeriesRunner<'_> {
    /// Performs a unit. A run that ends without a verdict is attempted once more.
    pub(super) fn perform(&self, unit: &Unit) -> Record {
        let own_cpu =
            || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default();
        let (began, cpu_before, mut tally, mut run) = (Instant::now(), own_cpu(), Tally::default(), None);
        for seed in unit.seeds.clone().take_while(|_| !is_interrupted()) {
            let attempts = self.attempt(unit.case, seed).or_else(|error| {
                tally.first_errors.insert(format!("seed {seed}: {error}"));
                if is_interrupted() { Err(error) } else { self.attempt(unit.case, seed) }
            });
            match attempts {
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
        let first = &self.cases[self.cases_of(prepared.case.entry).start];
        let plan = prepared.plan(entry, first, seed, &covered.unwrap_or_default())?;
        let is_first = |group: &&FailureGroup| {
            self.state().examples.insert(group.signature.clone())
                && !examples::exists(directory, &group.signature)
        };
        // An error after the verdict must not discard it: the second attempt could be valid.
        let warn = |error: Error| print_progress(&format!("warning  {}", error.message));
        let Some(config) = prepared.config() else {
            let recording = simulate(&plan)?;
            let (evidence, packets) = (&recording.evidence, Some(recording.messages));
            let tally = self.tally(
                case,
                &FinishedRun { plan: &plan, evidence, findings: &recording.judge(), run: None, packets },
            );
            for group in tally.failures.iter().filter(is_first) {
                simulation::save(&directory.join(examples::path(&group.signature)), &plan)
                    .map(drop)
                    .unwrap_or_else(warn);
            }
            return Ok((tally, None));
        };
        let mut runner = child::Runner::new(directory.join("runs"), &self.options.tun, None);
        runner.keep_going = entry.is_measured();
        let strain = |covered: &mut Covered| covered.add(Dimension::Strained, &plan.speed().to_string(), 1);
        let ran = runner.run(&config.admit(plan.clone())?);
        // A cluster that does not even boot gets a lower speed at once.
        let child::RunResult { found, run, cpu_s } =
            ran.inspect_err(|_| (0..2).for_each(|_| strain(&mut self.state().tallies[case].covered)))?;
        let (evidence, packets) = (&read_evidence(&run)?.0, run.read_traffic());
        let mut tally = self.tally(
            case,
            &FinishedRun { plan: &plan, evidence, findings: &found.findings, run: Some(&run), packets },
        );
        tally.cpu_s = cpu_s;
        let overloads = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Overload { time, began, .. } => Some(time - began),
            _ => None,
        });
        let is_overloaded = 2 * overloads.sum::<u64>() > evidence.history.last_time();
        if plan.speed() > 1 && (is_overloaded || found.verdict == Verdict::Unknown) {
            strain(&mut tally.covered);
        }
        let mut is_kept = self.options.keeps_runs || !entry.measures.is_empty();
        for group in tally.failures.iter().chain(&tally.tolerated).filter(is_first) {
            examples::copy(&run, &directory.join(examples::path(&group.signature))).unwrap_or_else(warn);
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

    fn tally(&self, case: usize, judged: &FinishedRun<'_>) -> Tally {
        let &FinishedRun { plan, evidence, findings, run, .. } = judged;
        let (entry, known) = (self.entry(case), &self.cases[case].case);
        let (expect, summary) = (&known.expect, Summary::of(evidence));
        let values = if entry.is_measured() || !expect.at_least.is_empty() {
            measures(judged)
        } else {
            BTreeMap::new()
        };
        let mut verdict = checkers::verdict(findings);
        let too_low = expect.too_low(&values).filter(|_| verdict == Verdict::Valid);
        verdict = too_low.as_ref().map_or(verdict, |finding| finding.verdict());
        let hit = findings
            .iter()
            .find(|finding| is_of_kind(finding, &expect.violations))
            .filter(|_| expect.fits(evidence, run));
        let mut tally = Tally {
            runs: 1,
            invalid: (verdict == Verdict::Invalid).into(),
            unknown: (verdict == Verdict::Unknown).into(),
            hits: hit.is_some().into(),
            leader_changes: summary.leader_changes,
            covered: Covered::of(plan, &summary),
            client_hits: (plan.described.is_some() && plan.settings.bug.is_some())
                .then(|| (hit.is_some() && is_seen_by_clients(evidence)).into()),
            left_out: Some(plan.left_out.clone()),
            ..Tally::default()
        };
        if entry.is_measured() {
            tally.samples.insert(plan.seed, Sample { verdict, run: None, values });
        }
        if run.is_some() || plan.seed.wrapping_sub(entry.seed.unwrap_or(0)) < OBSERVED_RUNS {
            let observed = situations::observe(evidence).into_iter().filter(situations::Observed::reached);
            observed.for_each(|situation| tally.covered.add(Dimension::Situations, situation.name, 1));
        }
        for item in checkers::finding::not_checked(findings) {
            tally.covered.add(Dimension::NotChecked, &format!("{}: {}", item.checker, item.promise), 1);
        }
        let label = plan.system_label();
        let bug = plan.settings.bug.as_ref().map(|bug| format!(" with {bug}")).unwrap_or_default();
        let system = format!("{}{bug}", label.split('@').next().unwrap_or_default());
        let group = |finding: &Finding| {
            let mut signature = Signature::of(&system, finding, evidence);
            // A known find must not hide another failure that has the same signature.
            if let Some(find) = run.and_then(|run| known_find(plan, finding, evidence, run)) {
                signature.shape = format!("like {find}");
            }
            let (cases, seeds) = ([(known.name.clone(), 1)].into(), [(known.name.clone(), plan.seed)].into());
            FailureGroup { signature, verdict, cases, seeds, summary: finding.summary.clone() }
        };
        // Unknown runs are normal in a search for a flaw, in a guided search, and in the control of a planted bug.
        let is_control = entry.run.cluster.bug.is_some() && known.spec.cluster.bug.is_none();
        let allows_unknown =
            verdict == Verdict::Unknown && (expect.is_flaw() || known.is_guided || is_control);
        let is_tolerated = |finding: &&Finding| allows_unknown || expect.allows(finding);
        let deciding = findings
            .iter()
            .chain(&too_low)
            .filter(|finding| finding.verdict() == verdict && verdict != Verdict::Valid);
        let (tolerated, failures): (Vec<_>, Vec<_>) = deciding.partition(is_tolerated);
        // The findings are in causal order, so later ones are often consequences of the first. A crash can have its own cause.
        let failures =
            failures.iter().enumerate().filter(|(nth, finding)| *nth == 0 || finding.checker == "crashes");
        failures.for_each(|(_, finding)| add_group(&mut tally.failures, group(finding)));
        tally.tolerated.extend(hit.or(tolerated.first().copied()).map(group));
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
