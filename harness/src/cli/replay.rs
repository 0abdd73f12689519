//! `harness replay`: tests whether a failure recurs, or repeats any recorded run.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checkers::Verdict;
use checkers::text::count;
use serde_json::json;

use super::locations::Locations;
use crate::error::{Error, Result};
use crate::failures::Occurrence;
use crate::os::stop::StopRequest;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::{Task, files, labelled, print_progress};
use crate::reproduce::local::{LocalSystem, Replacements, localize, programs_for, with_programs};
use crate::reproduce::named::Named;
use crate::reproduce::replay::{
    REPLAYS, ReplayOutcome, Replays, Sought, in_normal_time, neighbours, nth_replay,
};
use crate::reproduce::scenario;
use crate::results::run_dir::Purpose;
use crate::results::steps::{self, ReplayMatch, StepRecord};
use crate::run::RunOptions;
use crate::run::child::{Runner, cancel_on_signals, is_interrupted};
use crate::spec::Mode;

/// The exit status if the replays say nothing about the failure. `git bisect run` then skips the commit.
const INCONCLUSIVE: u8 = 125;
/// By default, replays continue until a failure with the measured rate would have passed all of them with this probability.
const CHANCE: f64 = 0.01;
/// Even if a failure occurred in every run, a change may only have made it rarer.
const PASSES_MIN: u32 = 4;

#[derive(clap::Args)]
pub(super) struct ReplayArgs {
    /// Run directory, history.jsonl of a run, the file of a failure, or a regression scenario [default: the latest run]
    #[arg(value_name = "RUN")]
    run: Option<PathBuf>,
    /// Number of runs, of which all but the first have new randomness [default: until the failure recurs, or enough have passed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    runs: Option<u32>,
    /// Number of runs at the same time [default: number of cores]
    #[arg(long, value_name = "N", value_parser = super::jobs())]
    jobs: Option<u32>,
    /// Run the clocks of all nodes N times faster [default: as recorded; a failure is also replayed once at speed 1]
    #[arg(long, value_name = "N")]
    speed: Option<u32>,
    /// Run the plan in this mode [default: as recorded]
    #[arg(long)]
    mode: Option<Mode>,
    /// Stop the time of a stepped run after this step, and keep the cluster frozen until Ctrl-C
    #[arg(long, value_name = "STEP", conflicts_with_all = ["runs", "jobs", "speed", "mode", "json", "keep_going"])]
    until: Option<usize>,
    /// Continue until the time limit when a violation has been found
    #[arg(long)]
    keep_going: bool,
    #[command(flatten)]
    replacements: Replacements,
    /// Allow this plan to start programs that you have not run before
    #[arg(long)]
    allow_programs: bool,
    #[command(flatten)]
    locations: Locations,
    /// Print the result as one JSON object on standard output
    #[arg(long)]
    json: bool,
}

impl ReplayArgs {
    /// Returns the plan in the mode and at the speed that the user has chosen.
    fn adapted(&self, mut plan: Plan) -> Result<Plan> {
        if let Some(mode) = self.mode.filter(|mode| *mode != plan.mode()) {
            plan = plan.in_mode(mode);
        }
        super::refuse_unused("except in real time", &[("--speed", self.speed.is_some() && plan.stepped)])?;
        if let Some(speed) = self.speed {
            plan = plan.at_speed(speed);
        }
        Ok(plan)
    }

    /// Returns the plans for a record, for the file of a failure, or for an example that has both.
    fn plans(&self, named: &Named, path: &Path) -> Result<Plans> {
        let (programs, local) = match (&named.record, &named.stored) {
            (Some(record), _) => {
                let recorded = self.adapted(record.plan_to_run()?.clone())?;
                let (plan, local) = localize(&recorded, path, &self.replacements, self.allow_programs)?;
                (plan, Some(local))
            }
            (None, Some(stored)) => (programs_for(stored, &self.replacements, self.allow_programs)?, None),
            (None, None) => unreachable!("a path without a run or a history is the file of a failure"),
        };
        let (targeted, sought) = match (&named.stored, named.failures.first()) {
            (Some(stored), _) => {
                let plan = scenario::plan(&stored.reproduction, &programs)?;
                (Plan::clone(&plan), Sought::in_scenario(stored.keys(), &plan))
            }
            (None, Some(first)) => {
                let keys = named.failures.iter().flat_map(|failure| failure.occurrence.keys()).collect();
                (first.plan.clone(), Sought { keys, faults: first.occurrence.faults.clone() })
            }
            (None, None) => (Plan::clone(&programs), Sought::default()),
        };
        let targeted = with_programs(&self.adapted(targeted)?, &programs)?;
        let recorded = if named.record.is_some() { programs } else { targeted.clone() };
        recorded.check_machine()?;
        Ok(Plans { recorded, targeted, sought, local })
    }
}

struct Plans {
    /// The plan of the first replay, and that of the further ones, which aims at the failure.
    recorded: Admitted<Plan>,
    targeted: Admitted<Plan>,
    sought: Sought,
    /// How the programs differ from those of the record, if there is one.
    local: Option<LocalSystem>,
}

pub(super) fn run(args: &ReplayArgs) -> Result<ExitCode> {
    let path = args.locations.or_latest(args.run.as_ref());
    let named = Named::open(&path)?;
    let (record, failure) = (named.record.as_ref(), named.occurrence());
    // A history that shows no failure may have had one in its logs, and a single run may miss that.
    let may_hide_failure =
        failure.is_none() && record.is_some_and(|record| record.evidence.expectations.lacks_logs);
    let recorded_steps = record.and_then(|record| record.run.as_ref()).map_or(Ok(Vec::new()), steps::read)?;
    let Plans { recorded, targeted, sought, local } = args.plans(&named, &path)?;
    super::refuse_unused(
        "unless the run was stepped",
        &[("--until", args.until.is_some() && !recorded.stepped)],
    )?;
    recorded.commands().iter().for_each(|command| print_progress(command));
    if let Some(step) = args.until {
        return freeze_time(&recorded_steps, &recorded, step, &args.locations);
    }
    let mut runner = Runner::new(args.locations.results.join("replay"), args.jobs);
    runner.keep_going = args.keep_going || !named.failures.first().is_some_and(|failure| failure.ends_early);

    // Only one of the neighbouring crash points may be the right one, so each needs the whole number of replays.
    let measured = failure.and_then(|failure| failure.reproduction.rate?.passes_needed(CHANCE));
    let needed = measured.unwrap_or(REPLAYS).max(PASSES_MIN) * neighbours(&targeted);
    let runs = args.runs.unwrap_or(match failure {
        Some(_) => u32::MAX,
        None if may_hide_failure => 1 + REPLAYS,
        None => 1,
    });
    let plans = (0..runs).map(|nth| (nth > 0, nth_replay(if nth > 0 { &targeted } else { &recorded }, nth)));
    let mut replays = Replays::default();
    let mut verdict = Verdict::Valid;
    let mut failed = None;
    let mut agreement = None;
    print_progress(&recorded.summary());
    cancel_on_signals()?;
    let task = Task::begin("replay", Some(args.runs.unwrap_or(runs.min(needed + 1)).into()), None);
    runner.run_each(&recorded, plans, &|| false, &mut |is_varied, ran| {
        let replay = sought.replay(&targeted, is_varied, &ran);
        print_progress(&format!("run {} · {}", replays.0.len() + 1, replay.to_text()));
        replays.0.push(replay);
        task.count(ran.as_ref().is_ok_and(|ran| ran.found.has_failure()));
        if let Ok(ran) = &ran
            && ran.found.has_failure()
        {
            failed.get_or_insert_with(|| ran.run.clone());
        }
        verdict = verdict.max(ran.as_ref().map_or(Verdict::Unknown, |ran| ran.found.verdict));
        if let Ok(ran) = ran
            && !is_varied
            && recorded.stepped
            && !recorded_steps.is_empty()
        {
            agreement = Some(ReplayMatch::of(&recorded_steps, &steps::read(&ran.run)?));
        }
        let is_answered = match failure {
            Some(_) => replays.has_recurred() || replays.rate().runs >= needed,
            None => failed.is_some(),
        };
        Ok(args.runs.is_some() || !(is_answered || replays.are_mostly_inconclusive()))
    })?;
    drop(task);
    if is_interrupted() {
        verdict = verdict.max(Verdict::Unknown);
    }
    let mut normal = None;
    if let Some(plan) = failure
        .filter(|_| replays.has_recurred() && !is_interrupted())
        .and_then(|failure| in_normal_time(&failure.lead().key, &targeted))
    {
        print_progress("once more, in real time at normal speed");
        normal = Some(sought.replay(&targeted, false, &runner.run(&targeted.admit(plan)?)));
    }

    // Real time never repeats the order of events, so only a stepped run can be exact.
    let exactness = agreement.as_ref().map(|steps| match steps.difference {
        None => format!("the replay with the recorded randomness: {steps}"),
        Some(_) => format!("no: {steps}"),
    });
    // Without a recorded failure, the run of a new one is what the user can examine.
    let new = failed.as_ref().filter(|_| failure.is_none()).map(|run| super::path_argument(run.path()));
    let command = |name| Vec::from_iter(new.iter().map(|run| format!("{} {name} {run}", super::program())));
    let (status, word, answer) = match (failure, verdict) {
        _ if is_interrupted() && failed.is_none() && !replays.has_recurred() => (
            255,
            "UNKNOWN",
            format!("interrupted; no failure in {} so far", count(replays.0.len(), "replay")),
        ),
        (Some(_), _) => answer(&replays, failed.is_some(), args.runs.is_none().then_some(needed)),
        (None, Verdict::Valid) => (0, "VALID", "no replay has failed".to_owned()),
        (None, Verdict::Invalid) if may_hide_failure => (
            1,
            "INVALID",
            "a replay has failed; the history alone does not show whether its run failed in the same way"
                .to_owned(),
        ),
        (None, Verdict::Invalid) => {
            (1, "INVALID", "a replay has failed, although the recorded run had not".to_owned())
        }
        (None, Verdict::Unknown) => (2, "UNKNOWN", "a replay could not be judged".to_owned()),
    };
    let warning = match failure.filter(|_| status == 0).map(|failure| failure.reproduction.rate) {
        Some(None) => Some("its failure rate was never measured, so this may be chance; `harness shrink` measures it on a build that fails".to_owned()),
        Some(Some(rate)) if replays.rate().runs < needed => Some(format!("it failed in {rate} runs before, so fewer than {needed} replays may pass by chance")),
        _ => None,
    };
    let sections = [
        ("failure", Vec::from_iter(failure.map(Occurrence::title))),
        ("replays", replays.lines()),
        ("exact", Vec::from_iter(exactness)),
        (
            "speed 1",
            Vec::from_iter(normal.iter().map(|replay| format!("in real time, {}", replay.to_text()))),
        ),
        (word, vec![answer]),
        ("warning", Vec::from_iter(warning.clone())),
        ("explain", command("explain")),
        ("shrink", command("shrink")),
    ];
    let text: String = sections.iter().map(|(label, lines)| labelled(label, 9, lines)).collect();
    let reproduced = replays.0.iter().filter(|replay| replay.outcome == ReplayOutcome::Recurred).count();
    let object = json!({
        "format": 2, "verdict": verdict, "reproduced": reproduced, "rate": replays.rate(), "runs": replays, "steps": agreement,
        "speed": recorded.speed(), "at_normal_speed": normal, "ran": local, "warning": warning,
    });
    match super::print_report(
        args.json,
        object,
        &(local.as_ref().map(LocalSystem::to_text).unwrap_or_default() + &checkers::plain::lines(&text)),
        &recorded.left_out,
    ) {
        Err(error) if status != 1 => Err(error),
        _ => Ok(ExitCode::from(status)),
    }
}

/// Returns the exit status, with a word and a sentence. `needed` replays with new randomness must have passed, unless the user
/// has chosen their number.
fn answer(replays: &Replays, has_other_failure: bool, needed: Option<u32>) -> (u8, &'static str, String) {
    if replays.has_recurred() {
        return (1, "INVALID", "the failure has recurred".to_owned());
    }
    if replays.passes() == 0 || needed > Some(replays.rate().runs) || has_other_failure {
        return (
            INCONCLUSIVE,
            "UNKNOWN",
            "it has not recurred, but some replays were inconclusive".to_owned(),
        );
    }
    (0, "VALID", format!("did not recur in {}", count(replays.passes() as usize, "replay")))
}

/// Repeats a stepped run in this process, up to a step.
fn freeze_time(
    steps: &[StepRecord],
    plan: &Admitted<Plan>,
    step: usize,
    locations: &Locations,
) -> Result<ExitCode> {
    if steps.is_empty() {
        return Err(Error::usage("--until needs the recorded steps, which only a run directory has")
            .help("replay without --until, and then use the directory of that run"));
    }
    let Some(until) = steps.get(..step).filter(|_| step > 0) else {
        return Err(Error::usage(format!("--until {step}: the run has the steps 1 to {}", steps.len())));
    };
    let listeners = vec![SocketAddr::from(([127, 0, 0, 1], 0)); plan.servers().into()];
    let (sandbox, run) =
        Locations { results: locations.results.join("replay") }.enter(plan, Purpose::Test, listeners)?;
    let runtime = crate::os::runtime()?;
    let stop = StopRequest::on_signals(&runtime)?;
    let options = RunOptions { keep_going: true, until: None, until_step: Some(until) };
    let ended = runtime.block_on(crate::run::run(plan, &run, &sandbox, options, &stop))?;
    files::judge_record(&ended.record, true);
    ended.error.map_or(Ok(()), Err)?;
    if !stop.requested() {
        return Err(Error::harness(format!("the replay has ended before step {step}"))
            .help("`harness replay` shows where it differs"));
    }
    Ok(ExitCode::SUCCESS)
}
