//! `harness simulate`: simulates raft-kv in virtual time with many seeds. Starts no nodes and needs no privileges.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use checkers::finding::count;
use checkers::situations::{self, Observed};
use checkers::{Finding, SITUATIONS, Verdict, verdict};
use nix::time::{ClockId, clock_gettime};
use serde_json::json;
use sha2::{Digest, Sha256};
use systems::error::{Error, Result};

use crate::child::print_progress;
use crate::left_out::LeftOut;
use crate::report::Many;
use crate::self_check::test_checkers;
use crate::simulation::{Planner, SimulationSpec, save, simulate, simulate_with_files, sweep};

/// Number of runs between two updates of the progress. Situations are counted only in the first of these batches,
/// because they do not affect the verdict.
const BATCH: u64 = 1000;
/// Maximum number of seeds whose findings are printed. Further seeds usually fail in the same way.
const PRINTED_SEEDS_MAX: usize = 5;

#[derive(clap::Args)]
pub(super) struct Args {
    /// First seed
    #[arg(long, default_value_t = 1, value_name = "N")]
    seed: u64,
    /// Number of runs; each has the next seed
    #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    runs: u64,
    #[command(flatten)]
    spec: SimulationSpec,
    /// Print the SHA-256 of all histories and traces, which is the same for the same seeds in every build of this version
    #[arg(long)]
    hash: bool,
    /// Save a run that is not valid as a run directory for `explain`, `replay` and `shrink`: the one that shows the cause best;
    /// the directory must not exist
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    /// Print the result as one JSON object on standard output
    #[arg(long)]
    json: bool,
}

/// The result of one seed.
struct Run {
    /// The findings that are not valid.
    findings: Vec<Finding>,
    reached: Vec<bool>,
    hash: Option<Sha256>,
    duration: Duration,
    operations: usize,
    left_out: LeftOut,
}

/// The results of all seeds.
#[derive(Default)]
struct Totals {
    runs: usize,
    failed: Vec<(u64, Vec<Finding>)>,
    /// The number of runs that reached each situation, which shows how much the valid runs have tested.
    reached: Vec<usize>,
    hash: Option<Sha256>,
    duration: Duration,
    operations: usize,
    cpu: Duration,
    left_out: LeftOut,
}

pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let planner = Planner::new(args.spec.clone())?;
    let seeds = super::seeds(args.seed, args.runs)?;
    if args.write.as_ref().is_some_and(|directory| directory.exists()) {
        return Err(Error::usage("--write: the directory exists").help("choose a new directory"));
    }
    test_checkers()?;
    let cpu = || clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).map(Duration::from).unwrap_or_default();
    let (progress, cpu_before) = (Many::new("simulate", args.runs as u32), cpu());
    let mut totals = Totals { reached: vec![0; SITUATIONS.len()], ..Totals::default() };
    for first in seeds.clone().step_by(BATCH as usize) {
        let batch = first..seeds.end.min(first.saturating_add(BATCH));
        for (seed, run) in sweep(batch, |seed| run_seed(&planner, seed, args)) {
            totals.add(seed, run?);
        }
        progress.at(totals.runs as u64, &format!("{} not valid", totals.failed.len()));
    }
    progress.clear();
    totals.cpu = cpu().saturating_sub(cpu_before);
    // The speed goes to standard error, so that the same seeds always give the same standard output.
    print_progress(&totals.speed());
    let mut result = super::print_report(args.json, totals.to_json(), &totals.to_text(), &totals.left_out);
    let clearest = totals.failed.iter().min_by_key(|(_, findings)| distance_from_cause(findings));
    if let (Some(directory), Some((seed, _))) = (&args.write, clearest) {
        result = result.and(save(directory, &planner.plan(*seed)?).map(drop));
    }
    super::conclude(totals.verdict(), result)
}

fn run_seed(planner: &Planner, seed: u64, args: &Args) -> Result<Run> {
    let plan = planner.plan(seed)?;
    let recording = if args.hash { simulate_with_files } else { simulate }(&plan)?;
    let observed =
        if seed - args.seed < BATCH { situations::observe(&recording.evidence) } else { Vec::new() };
    let findings = recording.judge().into_iter().filter(|finding| finding.verdict != Verdict::Valid);
    Ok(Run {
        findings: findings.map(|finding| Finding { anomalies: Vec::new(), ..finding }).collect(),
        reached: observed.iter().map(Observed::reached).collect(),
        hash: args
            .hash
            .then(|| recording.files.iter().fold(Sha256::new(), |hash, (_, text)| hash.chain_update(text))),
        duration: recording.duration,
        operations: recording.evidence.history.operations().len(),
        left_out: plan.left_out,
    })
}

impl Totals {
    fn add(&mut self, seed: u64, run: Run) {
        self.left_out =
            if self.runs == 0 { run.left_out } else { run.left_out.common(self.left_out.clone()) };
        self.runs += 1;
        self.duration += run.duration;
        self.operations += run.operations;
        self.reached.iter_mut().zip(run.reached).for_each(|(runs, reached)| *runs += usize::from(reached));
        if let Some(hash) = run.hash {
            self.hash.get_or_insert_default().update(hash.finalize());
        }
        if !run.findings.is_empty() {
            self.failed.push((seed, run.findings));
        }
    }

    fn verdict(&self) -> Verdict {
        self.failed.iter().map(|(_, findings)| verdict(findings)).max().unwrap_or(Verdict::Valid)
    }

    fn hash(&self) -> Option<String> {
        self.hash.clone().map(|hash| format!("{:x}", hash.finalize()))
    }

    /// The seeds in which each checker had each verdict.
    fn by_checker(&self) -> BTreeMap<(&str, Verdict), Vec<u64>> {
        let mut seeds = BTreeMap::<_, Vec<u64>>::new();
        for (seed, findings) in &self.failed {
            findings.iter().for_each(|finding| {
                seeds.entry((&*finding.checker, finding.verdict)).or_default().push(*seed);
            });
        }
        seeds
    }

    fn to_json(&self) -> serde_json::Value {
        let checkers = self.by_checker().into_iter().map(|((checker, verdict), seeds)| json!({ "checker": checker, "verdict": verdict, "runs": seeds.len() }));
        let situations = SITUATIONS.iter().zip(&self.reached);
        let situations = situations
            .map(|(situation, runs)| json!({ "name": situation.name, "reached": *runs > 0, "runs": runs }));
        json!({
            "format": 1,
            "verdict": self.verdict(),
            "runs": self.runs,
            "not_valid": self.failed.iter().map(|(seed, _)| seed).collect::<Vec<_>>(),
            "checkers": checkers.collect::<Vec<_>>(),
            "situations": situations.collect::<Vec<_>>(),
            "operations": self.operations,
            "virtual_s": self.duration.as_secs(),
            "hash": self.hash(),
        })
    }

    fn to_text(&self) -> String {
        let mut lines = Vec::new();
        for (seed, findings) in self.failed.iter().take(PRINTED_SEEDS_MAX) {
            let line = |Finding { verdict, checker, summary, .. }: &Finding| {
                format!("seed {seed}: {verdict} {checker}: {summary}")
            };
            lines.extend(findings.iter().map(line));
        }
        lines.push(format!("{}, {} not valid", count(self.runs, "run"), self.failed.len()));
        for ((checker, verdict), seeds) in self.by_checker() {
            lines.push(format!(
                "{checker}: {verdict} in {}, first with seed {}",
                count(seeds.len(), "run"),
                seeds[0]
            ));
        }
        let sample = if self.runs as u64 > BATCH { format!(" of the first {BATCH}") } else { String::new() };
        for (situation, runs) in SITUATIONS.iter().zip(&self.reached).filter(|(_, runs)| **runs > 0) {
            lines.push(format!("{}: reached in {}{sample}", situation.name, count(*runs, "run")));
        }
        lines.extend(self.hash().map(|hash| format!("hash {hash}")));
        lines.iter().map(|line| format!("  {line}\n")).collect()
    }

    fn speed(&self) -> String {
        let (operations, seconds) = (self.operations, self.duration.as_secs());
        let speed = self.duration.div_duration_f64(self.cpu);
        format!(
            "{operations} operations in {seconds} virtual seconds, {speed:.0} virtual seconds per CPU second"
        )
    }
}

/// How far the first violation of a run is from its cause. A run in which a rule of Raft was broken shows more than one in
/// which only clients noticed, and that shows more than one in which a node merely did not recover.
fn distance_from_cause(findings: &[Finding]) -> u8 {
    let violated = findings.iter().find(|finding| finding.verdict == Verdict::Invalid);
    match violated.map(|finding| finding.checker.as_str()) {
        None => 3,
        Some("crashes" | "recovery" | "availability" | "bounds" | "coverage") => 2,
        Some("lost-writes" | "exclusion" | "linearizable" | "sequential" | "staleness" | "append") => 1,
        Some(_) => 0,
    }
}
