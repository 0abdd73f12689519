//! `harness replay`: tests whether a failure recurs, or repeats any recorded run.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use checkers::Verdict;
use evidence::text::{count, names, seconds};
use sandbox::time::stepper::check_exactness;
use serde_json::json;
use systems::error::{Error, Result};

use super::locations::Locations;
use super::single_run::{SingleRun, with_derived_expectations};
use crate::exit::Exit;
use crate::failures::Occurrence;
use crate::plan::{fallback_notice, overrides};
use crate::report::{self, labelled, print_labelled, print_progress};
use crate::reproduce::failure::RunOccurrence;
use crate::reproduce::local::LocalSystem;
use crate::reproduce::named::Named;
use crate::reproduce::plans::Plans;
use crate::reproduce::recurrence::{Caveat, Conclusion, RecurrenceTest, ReplaySample, TestResult};
use crate::reproduce::replay::{ReplayOutcome, Replays};
use crate::reproduce::settings;
use crate::reproduce::until::Until;
use crate::results::argument::Record;
use crate::results::run_dir::RunDir;
use crate::run::RunOptions;
use crate::run::child::{Runner, cancel_on_signals, is_interrupted};
use crate::run::freeze::FreezeRequest;
use crate::spec::{Mode, RunSpec, Span};

#[derive(clap::Args)]
#[command(mut_args = as_recorded)]
pub(super) struct ReplayArgs {
    /// Name or file of a failure, a run or its history, a series (for its first failure), or a regression
    /// scenario [default: the last test or series]
    #[arg(value_name = "RUN")]
    run: Option<PathBuf>,
    /// Number of runs, of which all but the first have new randomness [default: until the failure recurs, or
    /// enough have passed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    runs: Option<u32>,
    /// Number of runs at the same time [default: number of cores]
    #[arg(long, value_name = "N", value_parser = super::jobs())]
    jobs: Option<u32>,
    /// Time for all runs; if it ends before the failure has recurred, the result is inconclusive
    #[arg(long, value_name = "TIME")]
    budget: Option<Span>,
    /// Freeze a stepped run for a debugger: after a step (412), at a time (8.633s), or just before the
    /// `violation`
    #[arg(long, value_name = "WHEN", conflicts_with_all = ["runs", "jobs", "budget", "mode", "json", "keep_going"])]
    until: Option<Until>,
    /// Continue until the time limit when a violation has been found
    #[arg(long)]
    keep_going: bool,
    /// Allow this plan to start programs that you have not run before
    #[arg(long)]
    allow_programs: bool,
    #[command(flatten)]
    locations: Locations,
    /// Print the result as one JSON object on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    options: RunSpec,
}

/// Adapts the help for the options of `test`, whose defaults are those of the record here.
fn as_recorded(argument: clap::Arg) -> clap::Arg {
    let id = argument.get_id().as_str();
    if !RunSpec::names().iter().any(|name| *name == id.replace('_', "-")) {
        return argument;
    }
    let is_refused = ["faults", "scenario", "time_limit"].contains(&id);
    let text = match id {
        "bug" => "Planted bug of raft-kv, or `none`".to_owned(),
        "mode" => "real-time or stepped".to_owned(),
        _ => argument.get_help().map(ToString::to_string).unwrap_or_default(),
    };
    let text = text.split(" [default").next().unwrap_or_default().to_owned();
    argument.help(text).long_help(None).hide(is_refused).help_heading("In place of the recorded options")
}

impl ReplayArgs {
    /// The arguments with which another command opens the same failure.
    fn subject(&self) -> String {
        let results = &self.locations.results;
        let mut words = super::path_argument(self.run.as_ref().unwrap_or(&results.join("latest")));
        if results != "results" {
            words += &format!(" --results {}", super::path_argument(results));
        }
        words
    }
}

pub(super) fn run(args: &ReplayArgs) -> Result<ExitCode> {
    let (replacements, settings) = settings::divide(&args.options)?;
    let path = args.locations.or_latest(args.run.as_ref())?;
    let mut named =
        if args.until.is_some() { Named::open(&path)? } else { args.locations.open_shrunk(&path)? };
    let recorded_plan = named.record.as_ref().and_then(|record| record.plan.as_ref());
    let was_stepped = recorded_plan.is_some_and(|plan| plan.stepped);
    // A run in real time cannot be frozen.
    let mode = if args.until.is_some() && was_stepped { Some(Mode::Stepped) } else { args.options.mode };
    let mut plans =
        Plans::new(&named, &path, &replacements, mode, args.allow_programs, &args.locations.results)?;
    let stays_stepped = was_stepped && plans.recorded.stepped;
    if !stays_stepped && mode.is_none() && (was_stepped || plans.sought.has_other_mode) {
        print_labelled("mode", &fallback_notice("it was stepped, but is replayed", &plans.targeted)?);
    }
    let changes = overrides::differing(&plans.recorded, &settings);
    if changes != settings {
        print_progress("the record already has some of these options");
    }
    let unchanged = if changes == RunSpec::default() { None } else { Some(plans.change(&changes)?) };
    if args.allow_programs {
        plans.recorded.commands().iter().for_each(|command| print_progress(command));
    }
    // Real time never repeats the order of events, and other settings are meant to give another run.
    let record = if stays_stepped && unchanged.is_none() { named.record.take() } else { None };
    // Not even root can repeat a record that is not exact itself.
    if record
        .as_ref()
        .is_some_and(|record| record.stepping().is_none_or(|stepping| stepping.inexact.is_none()))
    {
        warn_if_inexact();
    }
    if let Some(until) = args.until {
        return freeze(until, record, named.failures.first(), &plans, &args.locations);
    }

    let mut runner = Runner::new(args.locations.prepared().join("replay"), args.jobs);
    runner.keep_going = args.keep_going || !named.failures.first().is_some_and(|failure| failure.ends_early);
    let test = RecurrenceTest {
        failure: named.occurrence(),
        plans: &plans,
        unchanged: unchanged.as_ref(),
        // Where no run is exact, a difference from the record would say nothing.
        record: if record.is_some() && check_exactness().is_ok() { record.as_ref() } else { None },
        runner,
        keep_going: args.keep_going,
        runs: args.runs,
        deadline: args.budget.map(|budget| Instant::now() + Duration::from(budget)),
    };
    cancel_on_signals()?;
    let result = test.run()?;
    print_result(&result, test.failure, &plans, &changes.to_options(), args)
}

/// Says, before any run, that this machine will not repeat a stepped record, and what would help.
fn warn_if_inexact() {
    let Err(missing) = check_exactness() else { return };
    print_labelled("warning", &format!("this replay cannot be exact: {}", missing.reason));
    let Some(command) = crate::os::sudo_command() else {
        return print_labelled("", &missing.help);
    };
    print_labelled("", "for the same run as the record, use");
    // A command must not be wrapped. As with all progress, a closed standard error is ignored.
    systems::terminal::eprint(&labelled("", 9, &[command]));
}

/// Repeats a stepped run in this process, and freezes it. Returns only if the run ends before that.
fn freeze(
    until: Until,
    record: Option<Record>,
    failure: Option<&RunOccurrence>,
    plans: &Plans,
    locations: &Locations,
) -> Result<ExitCode> {
    if !plans.recorded.stepped {
        return Err(Error::usage("--until needs a stepped run, and this one was in real time")
            .help("`harness replay --mode stepped` or `harness shrink` may find one with the same failure"));
    }
    let point = until.resolve(record.as_ref(), failure)?;
    super::print_wrapped(&plans.local.as_ref().map(LocalSystem::to_text).unwrap_or_default())?;
    if let (Until::Violation, Some(RunOccurrence { occurrence, proven: Some(time), .. })) = (until, failure) {
        let violation = occurrence.lead();
        let place = if violation.nodes.is_empty() {
            String::new()
        } else {
            format!(" on {}", names(&violation.nodes))
        };
        print_labelled("until", &format!("just before {}: {}{place}", seconds(*time), violation.title));
    }
    let watched = record.as_ref().and_then(crate::run::Until::from_record);
    let keep_going = record.as_ref().and_then(Record::stepping).is_none_or(|stepping| stepping.keep_going);
    let request = FreezeRequest { point, record: record.map(Arc::new) };

    let plan = with_derived_expectations(&plans.recorded)?;
    let run = SingleRun::enter(&plan, &Locations { results: locations.prepared().join("replay") })?;
    run.perform(RunOptions { keep_going, until: watched.as_ref(), freeze: Some(&request) }, true)?;
    if crate::os::stop::was_signalled() {
        return Err(Error::harness("interrupted before the replay was frozen"));
    }
    Err(Error::harness("the replay has ended before the moment that --until names").help(
        "choose an earlier one; without --until, `harness replay` shows whether it is still the same run",
    ))
}

/// `changes` are the options that differ from the recorded ones.
fn print_result(
    result: &TestResult,
    failure: Option<&Occurrence>,
    plans: &Plans,
    changes: &str,
    args: &ReplayArgs,
) -> Result<ExitCode> {
    let TestResult { conclusion, caveat, sample, unchanged, in_real_time } = result;
    let ReplaySample { replays, planned, failed, exactness, .. } = sample;
    let verdict = conclusion.verdict();
    let warning = caveat.as_ref().map(warning);

    let mut text = plans.local.as_ref().map(LocalSystem::to_text).unwrap_or_default();
    let mut add = |label: &str, lines: &[String]| text.push_str(&labelled(label, 9, lines));
    add("failure", failure.map(Occurrence::title).as_slice());
    // The verdict of the run may have named one of these instead, because it names the worst harm.
    for later in failure.iter().flat_map(|failure| failure.violations.iter().skip(1)) {
        add("", &[format!("followed by: {}", later.title)]);
    }
    add("replays", &replays.lines());
    for (label, line) in exactness.iter().flat_map(report::replay::comparison) {
        add(&label, &[line]);
    }
    if let Some(replay) = in_real_time {
        add("control", &[format!("in real time, {}", replay.to_text())]);
    }
    for line in unchanged.iter().flat_map(Replays::lines) {
        add("control", &[format!("with the recorded settings, and {line}")]);
    }
    add(&verdict.to_string().to_uppercase(), &[sentence(result, changes)]);
    add("warning", warning.as_slice());
    if *conclusion == Conclusion::AbsentInOtherMode {
        match (args.options.mode, crate::os::sudo_command()) {
            (Some(_), _) => add("next", &["replay it without --mode".to_owned()]),
            (None, Some(command)) => add("as root", &[command]),
            (None, None) => add(
                "next",
                &["replay it where it can be stepped, as with `docker run --privileged`".to_owned()],
            ),
        }
    }
    let recurred: Vec<_> =
        replays.0.iter().filter(|replay| replay.outcome == ReplayOutcome::Recurred).collect();
    let first = recurred.first().and_then(|replay| replay.run.as_deref());
    if let Some(run) = first.or(failed.as_ref().map(RunDir::path)) {
        // `replay` and `close` find a shrunk scenario by its failure, and the new run would be another one.
        let is_same_failure = *conclusion == Conclusion::Recurred && args.options == RunSpec::default();
        let subject = if is_same_failure { args.subject() } else { super::path_argument(run) };
        add("explain", &[format!("{} explain {}", super::program(), super::path_argument(run))]);
        add("shrink", &[format!("{} shrink {subject}", super::program())]);
    }

    let object = json!({
        "format": 2, "verdict": verdict, "conclusion": conclusion, "reproduced": recurred.len(),
        "rate": replays.rate(), "planned": planned, "runs": replays, "exact": exactness,
        "in_real_time": in_real_time, "ran": plans.local, "warning": warning, "changes": changes,
        "unchanged": unchanged, "left_out": plans.recorded.left_out,
    });
    let printed = if args.json { super::print(&format!("{object}\n")) } else { super::print_wrapped(&text) };
    if verdict == Verdict::Unknown && failure.is_some() {
        return printed.map(|()| Exit::Inconclusive.into());
    }
    super::conclude(verdict, printed)
}

fn sentence(TestResult { conclusion, sample, unchanged, .. }: &TestResult, changes: &str) -> String {
    let with = if changes.is_empty() { String::new() } else { format!(" with {changes}") };
    let absent = format!("did not recur in {}{with}", count(sample.replays.passes() as usize, "replay"));
    let stopped = if is_interrupted() { "interrupted" } else { "the budget has ended" };

    match conclusion {
        Conclusion::Recurred if changes.is_empty() => "the failure has recurred".to_owned(),
        Conclusion::Recurred => format!("the failure has recurred{with}, so that change does not prevent it"),
        Conclusion::DidNotRecur => absent,
        Conclusion::DependsOnSettings => {
            format!("{absent}, but did with the recorded settings, so it depends on them")
        }
        Conclusion::RareWithRecordedSettings => format!(
            "{absent}; but with the recorded settings, it recurred too rarely in these runs to rule out \
             chance. Shrink it, or raise --runs"
        ),
        Conclusion::AbsentWithRecordedSettings => format!("{absent}, nor with the recorded settings"),
        Conclusion::Inconclusive => format!("it has not recurred{with}, but some replays were inconclusive"),
        Conclusion::AbsentInOtherMode => format!(
            "inconclusive: it has not recurred{with}, but these runs had a mode in which it was never seen"
        ),
        Conclusion::StoppedEarly if unchanged.is_some() => {
            format!("inconclusive: {absent}; {stopped} during the control")
        }
        Conclusion::StoppedEarly => {
            let planned = count(sample.planned as usize, "run");
            format!("inconclusive: {stopped} after {} of {planned}", sample.replays.0.len())
        }
        Conclusion::NoRecordedFailure(Verdict::Valid) => format!("no replay has failed{with}"),
        Conclusion::NoRecordedFailure(Verdict::Unknown) => format!("a replay could not be judged{with}"),
        Conclusion::NoRecordedFailure(Verdict::Invalid) => {
            format!("the record has no failure, but a replay has failed{with}")
        }
    }
}

fn warning(caveat: &Caveat) -> String {
    match caveat {
        Caveat::RateUnknown => "its failure rate was never measured, so this may be chance; \
            `harness shrink` measures it on a build that fails"
            .to_owned(),
        Caveat::TooFewRuns { rate, needed } => {
            format!("it failed in {rate} runs before, so fewer than {needed} replays may pass by chance")
        }
        Caveat::CrashPoints { points, needed } => format!(
            "these runs were divided among {points} neighbouring crash points; --runs {} tests each in full",
            1 + needed
        ),
    }
}
