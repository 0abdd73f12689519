//! `harness shrink`: finds the smallest scenario that still fails.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::json;
use systems::program::sha256_of;

use super::locations::Locations;
use crate::error::{Error, Result};
use crate::report::{labelled, print_progress};
use crate::reproduce::failure::Failure;
use crate::reproduce::local::{Replacements, build_of, localize};
use crate::reproduce::rate::Rate;
use crate::reproduce::record::{self, FailureRecord};
use crate::reproduce::replay::{REPLAYS, varied};
use crate::reproduce::shrink::{self, ShrinkOptions};
use crate::results::signature::ProblemKind::Violation;
use crate::run::child::{Runner, cancel_on_signals, is_interrupted};
use crate::spec::Span;

#[derive(clap::Args)]
pub(super) struct ShrinkArgs {
    /// Directory or history.jsonl of the failed run, or the file of a failure [default: the latest run]
    #[arg(value_name = "RUN")]
    run: Option<PathBuf>,
    /// Number of runs at the same time [default: as many as fit on the CPUs]
    #[arg(long, value_name = "N", value_parser = super::jobs())]
    jobs: Option<u32>,
    /// Time for shrinking; the same command continues it
    #[arg(long, default_value = "10m", value_name = "TIME")]
    budget: Span,
    #[command(flatten)]
    replacements: Replacements,
    /// Allow this plan to start programs that you have not run before
    #[arg(long)]
    allow_programs: bool,
    #[command(flatten)]
    locations: Locations,
}

pub(super) fn run(args: &ShrinkArgs) -> Result<ExitCode> {
    let path = args.locations.or_latest(args.run.as_ref());
    let mut record = failure_in(&path, args)?;
    let failure = &record.failure;
    let (plan, local) = localize(&failure.plan.read()?, &path, &args.replacements, args.allow_programs)?;
    super::print_wrapped(&local.to_text())?;
    plan.check_machine()?;
    plan.commands().iter().for_each(|command| print_progress(command));
    // What an earlier search has learned holds only for its build, and for its plan: the file may have been replaced since.
    let inputs = sha256_of(json!([build_of(&plan), failure.plan]).to_string().as_bytes());
    let directory = args.locations.results.join(format!("shrink/{}-{inputs:.6}", failure.name));
    print_progress(&format!("shrinking {}", failure.signature));
    cancel_on_signals()?;
    let others = Mutex::new(Vec::new());
    let shrinking = ShrinkOptions {
        failure,
        plan: &plan,
        directory: &directory,
        jobs: args.jobs,
        budget: args.budget.into(),
        known: &[],
        on_other: &|ran| {
            let failures = Failure::all(&ran.run, &ran.found.findings, &|_| true)?;
            others.lock().extend(failures.into_iter().map(|other| (other, ran.run.path().to_owned())));
            Ok(())
        },
    };
    let smallest = shrinking.run()?;
    let others =
        other_violations(smallest.as_ref().map_or(failure, |smallest| &smallest.failure), &others.lock());
    let Some(smallest) = smallest else {
        let reason = if is_interrupted() {
            "interrupted before the failure had recurred"
        } else {
            "no run has reproduced the failure"
        };
        let lines = [
            format!("{reason}, so the recorded run is still the smallest that has failed"),
            "The same command continues, and `harness replay` repeats that run.".to_owned(),
        ];
        super::print(&checkers::plain::lines(&(others + &labelled("UNKNOWN", 9, &lines))))?;
        return Ok(ExitCode::from(2));
    };
    record.failure = smallest.failure;
    let scenario = record.failure.shrunk.clone().unwrap_or_default().scenario;
    crate::os::write(&directory.join(shrink::FILE), &scenario)?;
    record.write(&directory.join(record::FILE))?;
    let command = |name, path| format!("{} {name} {}", super::program(), super::path_argument(path));
    let file = directory.join(shrink::FILE);
    let rate = match record.failure.rate {
        Rate { hits: 0, .. } => "once so far; its rate is not measured".to_owned(),
        rate => format!("in {rate} runs with new randomness"),
    };
    let sections = [
        ("failure", vec![record.failure.signature.to_string(), record.failure.cause()]),
        ("smallest", scenario.lines().skip(1).map(str::to_owned).collect()),
        ("fails", vec![rate]),
        ("search", vec![smallest.end]),
        ("run", vec![format!("{} {}", command("test --scenario", &file), smallest.options)]),
        ("explain", vec![command("explain", &smallest.run)]),
        ("fixed?", vec![command("replay", &directory)]),
    ];
    let text: String = sections.iter().map(|(label, lines)| labelled(label, 9, lines)).collect();
    super::print(&checkers::plain::lines(&(text + &others))).map(|()| ExitCode::SUCCESS)
}

/// Describes the violations that the runs of the shrinker have had instead of the sought one, each with a run.
fn other_violations(shrunk: &Failure, found: &[(Failure, PathBuf)]) -> String {
    let mut known = BTreeSet::from_iter(shrunk.symptoms());
    for (same, _) in found.iter().filter(|(other, _)| shrunk.occurs_in(other)) {
        known.extend(same.symptoms());
    }
    let mut text = String::new();
    for (other, run) in found {
        let symptom = other.first_symptom();
        if !known.insert(symptom) {
            continue;
        }
        let (label, doubt) = match (symptom.kind, shrunk.first_symptom().kind) {
            (Violation(rule), Violation(harm)) if rule.breaks_rule_against(harm) => ("origin", "perhaps "),
            _ => ("also", ""),
        };
        text += &labelled(label, 9, &[format!("{doubt}{symptom}, as in {}", super::short_path(run))]);
    }
    text
}

/// Returns the failure to shrink. A history that shows none may have had one in its logs. Its plan then runs until it fails, and
/// that run takes the place of the history.
fn failure_in(path: &Path, args: &ShrinkArgs) -> Result<FailureRecord> {
    let (history, failures) = FailureRecord::named(path)?;
    if let Some(first) = failures.into_iter().next() {
        return Ok(first);
    }
    let Some(history) = history.filter(|history| history.evidence.expectations.lacks_logs) else {
        return Err(record::no_failure(path));
    };
    let (plan, _) = localize(history.plan_to_run()?, path, &args.replacements, args.allow_programs)?;
    plan.check_machine()?;
    print_progress("the history shows no failure without its logs, so its plan runs again");
    let deadline = Instant::now() + Duration::from(args.budget);
    let plans = (0..=REPLAYS).map(|nth| ((), varied(&plan, nth)));
    let (mut failed, mut runs) = (None, 0);
    let runner = Runner::new(args.locations.results.join("replay"), args.jobs);
    runner.run_each(&plan, plans, &|| Instant::now() > deadline, &mut |(), ran| {
        runs += 1;
        let ran = ran?;
        if ran.found.has_failure() {
            failed.get_or_insert(ran.run);
        }
        Ok(failed.is_none())
    })?;
    let Some(run) = failed else {
        let runs = checkers::text::count(runs, "run");
        return Err(Error::usage(format!(
            "{} shows no failure, and neither did {runs} of its plan",
            path.display()
        ))
        .help("ask for the whole directory of the run, which has its logs"));
    };
    let run = run.path();
    print_progress(&format!("it failed; to continue later, shrink {}", super::path_argument(run)));
    FailureRecord::first_of(run)
}
