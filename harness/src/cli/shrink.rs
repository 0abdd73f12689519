//! `harness shrink`: finds the smallest scenario that still fails.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::json;
use systems::checkout::CodeVersion;
use systems::error::{Error, Result};
use systems::program::sha256_of;

use super::locations::Locations;
use crate::exit::Exit;
use crate::failures::{Occurrence, SymptomKey};
use crate::plan::{fallback_notice, machine};
use crate::report::{labelled, print_labelled, print_progress};
use crate::reproduce::failure::RunOccurrence;
use crate::reproduce::local::{Replacements, build_of, calibrated_here, localize, programs_for};
use crate::reproduce::named::{self, Named};
use crate::reproduce::replay::{REPLAYS, nth_replay};
use crate::reproduce::shrink::ShrinkOptions;
use crate::reproduce::{scenario, shrunk};
use crate::results::symptom::Symptom;
use crate::results::symptom::SymptomKind::Violation;
use crate::run::child::{Runner, cancel_on_signals, is_interrupted};
use crate::spec::Span;

const NOT_ADOPTED: &str =
    "it may fail much more rarely than an earlier scenario, which `replay` and `close` therefore still use";

#[derive(clap::Args)]
pub(super) struct ShrinkArgs {
    /// Name or file of a failure, a failed run or its history, or a series (for its first failure) [default:
    /// the last test or series]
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
    let path = args.locations.or_latest(args.run.as_ref())?;
    let named = Named::open(&path)?;
    let failure = &failure_in(&named, &path, args)?;
    let mut occurrence = named.stored.unwrap_or_else(|| failure.occurrence.clone());

    // Adapt the plan to this machine and its programs.
    let runnable = machine::adapt(failure.plan.clone())?;
    let (mut plan, local) = localize(&runnable, &path, &args.replacements, args.allow_programs)?;
    super::print_wrapped(&local.to_text())?;
    if plan.stepped {
        plan = calibrated_here(&plan, &args.locations.results)?;
    }
    machine::check(&plan)?;
    if failure.plan.stepped && !plan.stepped {
        print_labelled("mode", &fallback_notice("it was stepped, but is shrunk", &plan)?);
    }
    if args.allow_programs {
        plan.commands().iter().for_each(|command| print_progress(command));
    }

    // What an earlier search has learned holds only for its build, and for its plan: the file may have been
    // replaced since.
    let inputs = sha256_of(
        json!([build_of(&plan), CodeVersion::new(&plan.code_files(args.locations.prepared())), failure.plan])
            .to_string()
            .as_bytes(),
    );
    let directory = shrunk::directory(args.locations.prepared(), &occurrence, &inputs);
    print_progress(&format!("shrinking {}", occurrence.title()));
    cancel_on_signals()?;

    // A smaller scenario may not be measured yet, so it need not be better than that of an earlier command.
    let file = directory.join(named::FILE);
    let earlier = file.exists().then(|| named::read(&file)).transpose()?;
    let save = |occurrence: &Occurrence| {
        let is_better = earlier
            .as_ref()
            .is_none_or(|earlier| shrunk::may_replace(&occurrence.reproduction, &earlier.reproduction));
        if is_better { named::write(&file, occurrence).map(|()| true) } else { Ok(false) }
    };

    let others = Mutex::new(Vec::new());
    let shrinking = ShrinkOptions {
        failure,
        plan: &plan,
        directory: &directory,
        jobs: args.jobs,
        budget: args.budget.into(),
        on_failure: &|ran| {
            let failures = RunOccurrence::all(&ran.run, &ran.found.findings, &Symptom::is_of_system)?;
            others.lock().extend(failures.into_iter().map(|other| (other, ran.run.path().to_owned())));
            Ok(())
        },
        on_smaller: &|reproduction| save(&Occurrence { reproduction, ..occurrence.clone() }).map(drop),
    };
    let smallest = shrinking.run()?;
    let others = other_violations(failure, &others.lock());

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
        super::print(&evidence::text::plain::lines(&(others + &labelled("UNKNOWN", 9, &lines))))?;
        return Ok(Exit::Unknown.into());
    };

    let original = occurrence.reproduction.clone();
    smallest.apply(&mut occurrence);
    let is_kept = save(&occurrence)? && shrunk::may_replace(&occurrence.reproduction, &original);
    let (file, options) = scenario::write(&directory, &occurrence.reproduction)?;

    let command = |name, path| format!("{} {name} {}", super::program(), super::path_argument(path));
    let rate = match occurrence.reproduction.rate {
        None => "once so far; its rate is not measured".to_owned(),
        Some(rate) => format!("in {rate} runs with new randomness"),
    };
    let exact = if smallest.is_stepped {
        command("replay", &smallest.run)
    } else if failure.plan.stepped && !plan.stepped {
        "only a stepped run repeats exactly, and this scenario is for real time".to_owned()
    } else {
        "the failure has not occurred in a stepped run, so it cannot be replayed exactly".to_owned()
    };

    let sections = [
        ("failure", vec![occurrence.title(), occurrence.cause()]),
        ("smallest", occurrence.reproduction.scenario.lines().map(str::to_owned).collect()),
        ("fails", vec![rate]),
        ("warning", (!is_kept).then(|| NOT_ADOPTED.to_owned()).into_iter().collect()),
        ("search", vec![smallest.end]),
        ("run", vec![format!("{} {options}", command("test --scenario", &file))]),
        ("explain", vec![command("explain", &smallest.run)]),
        ("exact", vec![exact]),
        ("replay", vec![command("replay", &directory)]),
    ];
    let text: String = sections.iter().map(|(label, lines)| labelled(label, 9, lines)).collect();
    super::print(&evidence::text::plain::lines(&(text + &others))).map(|()| ExitCode::SUCCESS)
}

/// Describes the violations that the runs of the shrinker have had instead of the sought one, each with a
/// run.
fn other_violations(shrunk: &RunOccurrence, found: &[(RunOccurrence, PathBuf)]) -> String {
    let mut known = shrunk.occurrence.symptoms();
    let forms = shrunk.occurrence.lead().symptom.forms();
    for symptoms in found.iter().map(|(other, _)| other.occurrence.symptoms()) {
        if forms.iter().any(|form| symptoms.contains(form)) {
            known.extend(symptoms);
        }
    }
    let mut text = String::new();
    for (other, run) in found {
        let symptom = &other.symptom;
        if !known.insert(other.occurrence.lead().symptom.clone()) {
            continue;
        }
        let (label, doubt) = match (symptom.kind, shrunk.symptom.kind) {
            (Violation(rule), Violation(harm)) if rule.breaks_rule_against(harm) => ("origin", "perhaps "),
            _ => ("also", ""),
        };
        text += &labelled(label, 9, &[format!("{doubt}{symptom}, as in {}", super::short_path(run))]);
    }
    text
}

/// Returns the failure to shrink. That needs a failed run, so a scenario first runs until it fails.
fn failure_in(named: &Named, path: &Path, args: &ShrinkArgs) -> Result<RunOccurrence> {
    if let Some(first) = named.failures.iter().find(|failure| failure.symptom.is_of_system()) {
        return Ok(first.clone());
    }
    if let Some(doubt) = named.failures.first() {
        let message = format!(
            "{} is an unknown result, and only violations and exits can be shrunk",
            doubt.occurrence.title()
        );
        return Err(Error::usage(message).help("`replay` and `close` use its scenario as it was recorded"));
    }

    let (Some(stored), None) = (&named.stored, &named.record) else { return Err(named::no_failure(path)) };
    print_progress("the file has no run, so its scenario runs until it fails");
    let mut programs = programs_for(stored, &args.replacements, args.allow_programs)?;
    if scenario::is_stepped(&stored.reproduction) {
        programs = calibrated_here(&programs, &args.locations.results)?;
    }
    let plan = scenario::plan(&stored.reproduction, &programs)?;
    if scenario::is_stepped(&stored.reproduction) && !plan.stepped {
        print_labelled("mode", &fallback_notice("it was stepped, but runs", &plan)?);
    }

    let is_meant = |symptom: &Symptom| {
        symptom.is_of_system() && stored.symptoms().contains(&SymptomKey::from_symptom(symptom))
    };
    let deadline = Instant::now() + Duration::from(args.budget);
    let plans = (0..=REPLAYS).map(|nth| ((), nth_replay(&plan, nth)));
    let mut failed = None;
    let mut runs = 0;
    let runner = Runner::new(args.locations.prepared().join("replay"), args.jobs);
    runner.run_each(&plan, plans, &|| Instant::now() > deadline, &mut |(), ran| {
        runs += 1;
        let ran = ran?;
        if let Some(first) = RunOccurrence::all(&ran.run, &ran.found.findings, &is_meant)?.into_iter().next()
        {
            failed.get_or_insert((first, ran.run));
        }
        Ok(failed.is_none())
    })?;

    let Some((failure, run)) = failed else {
        let runs = evidence::text::count(runs, "run");
        return Err(Error::usage(format!(
            "{} has no failed run, and its plan did not fail in {runs}",
            path.display()
        ))
        .help("name the run that failed, or its history"));
    };

    print_progress(&format!("it failed; to continue later, shrink {}", super::path_argument(run.path())));
    Ok(failure)
}
