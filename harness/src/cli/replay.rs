//! `harness replay`: tests whether a failure recurs, or repeats any recorded run.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checkers::Verdict;
use evidence::text::count;
use serde_json::json;
use systems::error::{Error, Result};

use super::locations::Locations;
use crate::failures::{Occurrence, Rate};
use crate::os::stop::StopRequest;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::{Task, files, labelled, print_progress};
use crate::reproduce::local::{LocalSystem, Replacements, localize, programs_for, with_programs};
use crate::reproduce::named::Named;
use crate::reproduce::replay::{
    REPLAYS, Replay, ReplayOutcome, Replays, Sought, neighbours, nth_replay, real_time_control,
};
use crate::reproduce::{scenario, settings};
use crate::results::argument::Record;
use crate::results::exact::Exactness;
use crate::results::run_dir::{Purpose, RunDir};
use crate::results::steps;
use crate::run::RunOptions;
use crate::run::child::{Runner, cancel_on_signals, is_interrupted};
use crate::spec::RunSpec;

/// The exit status if the replays say nothing about the failure. `git bisect run` then skips the commit.
const INCONCLUSIVE: u8 = 125;
/// By default, replays continue until a failure with the measured rate would have passed all of them with
/// this probability.
const CHANCE: f64 = 0.01;
/// The p-value at which a failure is said to depend on a setting. It is below the usual 5 %, because each run
/// tests it.
const SIGNIFICANCE: f64 = 0.02;
/// Even if a failure occurred in every run, a change may only have made it rarer.
const PASSES_MIN: u32 = 4;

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
    /// Stop the time of a stepped run after this step, and keep the cluster frozen until Ctrl-C
    #[arg(long, value_name = "STEP", conflicts_with_all = ["runs", "jobs", "mode", "json", "keep_going"])]
    until: Option<usize>,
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
    /// Returns the plan in the mode that the user has chosen.
    fn adapted(&self, plan: Plan) -> Plan {
        match self.options.mode {
            Some(mode) if mode != plan.mode() => plan.in_mode(mode),
            _ => plan,
        }
    }

    /// Returns the plans for a record, for the file of a failure, or for an example that has both.
    fn plans(&self, named: &Named, path: &Path, replacements: &Replacements) -> Result<Plans> {
        let (programs, local) = match (&named.record, &named.stored) {
            (Some(record), _) => {
                let recorded = self.adapted(record.plan_to_run()?.clone());
                let (plan, local) = localize(&recorded, path, replacements, self.allow_programs)?;
                (plan, Some(local))
            }
            (None, Some(stored)) => (programs_for(stored, replacements, self.allow_programs)?, None),
            (None, None) => unreachable!("a path without a run or a history is the file of a failure"),
        };
        let (targeted, sought) = match (&named.stored, named.failures.first()) {
            (Some(stored), _) => {
                let plan = scenario::plan(&stored.reproduction, &programs)?;
                (Plan::clone(&plan), Sought::in_scenario(stored.symptoms(), &plan))
            }
            (None, Some(first)) => {
                let symptoms =
                    named.failures.iter().flat_map(|failure| failure.occurrence.symptoms()).collect();
                (
                    first.plan.clone(),
                    Sought { symptoms, faults: first.occurrence.faults.clone(), regression: None },
                )
            }
            (None, None) => (Plan::clone(&programs), Sought::default()),
        };
        let targeted = with_programs(&self.adapted(targeted), &programs)?;
        let recorded = if named.record.is_some() { programs } else { targeted.clone() };
        recorded.check_machine()?;
        Ok(Plans { recorded, targeted, sought, local })
    }
}

struct Plans {
    /// The plan of the first replay, and that of the other ones, which aims at the failure.
    recorded: Admitted<Plan>,
    targeted: Admitted<Plan>,
    sought: Sought,
    /// How the programs differ from those of the record, if there is one.
    local: Option<LocalSystem>,
}

impl Plans {
    /// Gives the plans other settings. Returns them as they were, for a control.
    fn change(&mut self, changes: &RunSpec) -> Result<Self> {
        let change = |plan: &mut Admitted<Plan>| -> Result<Admitted<Plan>> {
            let changed = settings::changed(plan, changes, &self.sought)?;
            Ok(std::mem::replace(plan, changed))
        };
        let (recorded, targeted) = (change(&mut self.recorded)?, change(&mut self.targeted)?);
        Ok(Self { recorded, targeted, sought: self.sought.clone(), local: None })
    }
}

pub(super) fn run(args: &ReplayArgs) -> Result<ExitCode> {
    let (replacements, settings) = settings::divide(&args.options)?;
    let path = args.locations.or_latest(args.run.as_ref())?;
    let named = Named::open(&path)?;
    let mut plans = args.plans(&named, &path, &replacements)?;
    let changes = plans.recorded.differing(&settings);
    if changes != settings {
        print_progress("the record already has some of these options");
    }
    let unchanged = (changes != RunSpec::default()).then(|| plans.change(&changes)).transpose()?;
    super::refuse_unused(
        "unless the run was stepped",
        &[("--until", args.until.is_some() && !plans.recorded.stepped)],
    )?;
    for command in plans.recorded.commands() {
        print_progress(&command);
    }
    if let Some(step) = args.until {
        return freeze_time(named.record.as_ref(), &plans.recorded, step, &args.locations);
    }
    let mut runner = Runner::new(args.locations.prepared().join("replay"), args.jobs);
    runner.keep_going = args.keep_going || !named.failures.first().is_some_and(|failure| failure.ends_early);

    let goal = ReplayGoal::new(&named, &plans, args.runs, changes.to_options());
    // With other settings, the first replay is meant to differ.
    let record = named.record.as_ref().filter(|_| unchanged.is_none());
    let mut results = run_replays(&runner, &plans, &goal, record, args.keep_going)?;
    // The failure may also have vanished because of a fix, or by chance.
    if let Some(unchanged) = unchanged.filter(|_| goal.failure.is_some() && goal.conclusion(&results).0 == 0)
    {
        print_progress("once more, with the recorded settings");
        let passes = results.replays.rate().runs;
        let control = ReplayGoal {
            chosen_runs: Some(1 + passes),
            control_of: Some(passes),
            changes: String::new(),
            ..goal
        };
        results.unchanged = Some(run_replays(&runner, &unchanged, &control, None, false)?.replays);
    }
    if let Some(failure) = goal.failure
        && results.replays.has_recurred()
        && !is_interrupted()
        && let Some(plan) = real_time_control(&failure.lead().symptom, &plans.targeted)
    {
        print_progress("once more, in real time");
        let ran = runner.run(&plans.targeted.admit(plan)?);
        results.in_real_time = Some(plans.sought.replay(&plans.targeted, false, &ran));
    }
    print_results(&plans, &goal, &results, args.json)
}

/// What the replays look for, and how many it takes.
struct ReplayGoal<'a> {
    failure: Option<&'a Occurrence>,
    /// The options that differ from the recorded ones; empty if there are none.
    changes: String,
    /// The number of replays that must pass to show that the failure is gone.
    needed: u32,
    /// The value of `--runs`.
    chosen_runs: Option<u32>,
    /// If these replays are a control, the number of replays with new randomness that the changed settings
    /// have passed.
    control_of: Option<u32>,
}

impl<'a> ReplayGoal<'a> {
    fn new(named: &'a Named, plans: &Plans, chosen_runs: Option<u32>, changes: String) -> Self {
        let failure = named.occurrence();
        let measured = failure.and_then(|failure| failure.reproduction.rate?.passes_needed(CHANCE));
        // Only one of the neighbouring crash points may be the right one, so each needs the whole number of
        // replays.
        let needed = measured.unwrap_or(REPLAYS).max(PASSES_MIN) * neighbours(&plans.targeted);
        Self { failure, changes, needed, chosen_runs, control_of: None }
    }

    fn runs_max(&self) -> u32 {
        match self.chosen_runs {
            Some(runs) => runs,
            None if self.failure.is_some() => u32::MAX,
            None => 1,
        }
    }

    /// Whether the replays go on after these results, up to [`Self::runs_max`].
    fn needs_more(&self, ReplayResults { replays, failed, .. }: &ReplayResults) -> bool {
        if let Some(passes) = self.control_of {
            return !is_more_frequent(replays.rate(), passes);
        }
        let is_answered = match self.failure {
            Some(_) => replays.has_recurred() || replays.rate().runs >= self.needed,
            None => failed.is_some(),
        };
        self.chosen_runs.is_some() || !(is_answered || replays.are_mostly_inconclusive())
    }

    /// Returns the exit status, with a word and a sentence.
    fn conclusion(&self, results: &ReplayResults) -> (u8, &'static str, String) {
        let ReplayResults { replays, failed, verdict, .. } = results;
        if is_interrupted() && failed.is_none() && !replays.has_recurred() {
            let done = count(replays.0.len(), "replay");
            return (255, "UNKNOWN", format!("interrupted; no failure in {done} so far"));
        }
        let with = if self.changes.is_empty() { String::new() } else { format!(" with {}", self.changes) };
        if self.failure.is_some() {
            let needed = self.chosen_runs.is_none().then_some(self.needed);
            let (status, word, sentence) = answer(replays, failed.is_some(), needed, &with);
            let Some(unchanged) = &results.unchanged else { return (status, word, sentence) };
            // The recorded seed is known to fail, whereas any change of a setting gives another run. So it
            // does not count.
            let rate = unchanged.rate();
            return if is_more_frequent(rate, replays.rate().runs) {
                (
                    status,
                    word,
                    format!("{sentence}, but did with the recorded settings, so it depends on them"),
                )
            } else if unchanged.has_recurred() {
                let doubt =
                    "with the recorded settings, it recurred too rarely in these runs to rule out chance";
                (INCONCLUSIVE, "UNKNOWN", format!("{sentence}; but {doubt}. Shrink it, or raise --runs"))
            } else {
                (INCONCLUSIVE, "UNKNOWN", format!("{sentence}, nor with the recorded settings"))
            };
        }
        let (status, word, sentence) = match verdict {
            Verdict::Valid => (0, "VALID", "no replay has failed"),
            Verdict::Invalid => (1, "INVALID", "the record has no failure, but a replay has failed"),
            Verdict::Unknown => (2, "UNKNOWN", "a replay could not be judged"),
        };
        (status, word, format!("{sentence}{with}"))
    }

    /// Returns a warning if these replays may have passed by chance.
    fn warning(&self, replays: &Replays) -> Option<String> {
        let Some(rate) = self.failure?.reproduction.rate else {
            let warning = "its failure rate was never measured, so this may be chance; \
                `harness shrink` measures it on a build that fails";
            return Some(warning.to_owned());
        };
        let needed = self.needed;
        if replays.rate().runs >= needed {
            return None;
        }
        Some(format!("it failed in {rate} runs before, so fewer than {needed} replays may pass by chance"))
    }
}

/// Whether a failure with this rate is significantly more frequent than one that has passed this number of
/// runs. By Fisher's exact test, the p-value is the probability that all hits fall among the first runs by
/// chance.
fn is_more_frequent(rate: Rate, passes: u32) -> bool {
    let by_chance =
        (0..rate.hits).map(|hit| f64::from(rate.runs - hit) / f64::from(rate.runs + passes - hit));
    by_chance.product::<f64>() <= SIGNIFICANCE
}

struct ReplayResults {
    replays: Replays,
    /// The worst verdict of the replays.
    verdict: Verdict,
    /// The first replay with any failure.
    failed: Option<RunDir>,
    /// Real time never repeats the order of events, so only a stepped run is compared with its record.
    exactness: Option<Exactness>,
    in_real_time: Option<Replay>,
    /// The replays with the recorded settings, if the failure has not recurred with the changed ones.
    unchanged: Option<Replays>,
}

/// Runs the recorded plan once, and then the targeted one with new randomness.
fn run_replays(
    runner: &Runner,
    plans: &Plans,
    goal: &ReplayGoal<'_>,
    record: Option<&Record>,
    keep_going: bool,
) -> Result<ReplayResults> {
    let Plans { recorded, targeted, sought, .. } = plans;
    let runs = goal.runs_max();
    let mut queue = (0..runs).map(|nth| {
        let is_varied = nth > 0;
        let plan = if is_varied { targeted } else { recorded };
        (is_varied, nth_replay(plan, nth))
    });
    let mut results = ReplayResults {
        replays: Replays::default(),
        verdict: Verdict::Valid,
        failed: None,
        exactness: None,
        in_real_time: None,
        unchanged: None,
    };
    print_progress(&recorded.summary());
    cancel_on_signals()?;
    let expected_runs = goal.chosen_runs.unwrap_or(runs.min(goal.needed + 1));
    let task = Task::begin("replay", Some(expected_runs.into()), None);
    let judge = |results: &mut ReplayResults, is_varied, ran| {
        let replay = sought.replay(targeted, is_varied, &ran);
        print_progress(&format!("run {} · {}", results.replays.0.len() + 1, replay.to_text()));
        results.replays.0.push(replay);
        task.count(ran.as_ref().is_ok_and(|ran| ran.found.has_failure()));
        if let Ok(ran) = ran {
            results.verdict = results.verdict.max(ran.found.verdict);
            if ran.found.has_failure() && results.failed.is_none() {
                results.failed = Some(ran.run.clone());
            }
            let was_stepped = |record: &&Record| record.plan.as_ref().is_some_and(|plan| plan.stepped);
            if let Some(record) = record.filter(was_stepped).filter(|_| !is_varied && recorded.stepped) {
                results.exactness = Some(Exactness::of(record, &Record::of_run(&ran.run)?)?);
            }
        } else {
            results.verdict = results.verdict.max(Verdict::Unknown);
        }
        Ok(goal.needs_more(results))
    };
    // The exact replay ends where its record has ended, and usually makes all others unnecessary.
    let exact = record.and_then(|record| runner.like(record)).filter(|_| recorded.stepped);
    if let Some(mut exact) = exact {
        exact.keep_going |= keep_going;
        let first = queue.by_ref().take(1);
        exact.run_each(recorded, first, &|| false, &mut |is_varied, ran| {
            judge(&mut results, is_varied, ran)
        })?;
    }
    if goal.needs_more(&results) {
        runner.run_each(recorded, queue, &|| false, &mut |is_varied, ran| {
            judge(&mut results, is_varied, ran)
        })?;
    }
    if is_interrupted() {
        results.verdict = results.verdict.max(Verdict::Unknown);
    }
    Ok(results)
}

fn print_results(
    plans: &Plans,
    goal: &ReplayGoal<'_>,
    results: &ReplayResults,
    as_json: bool,
) -> Result<ExitCode> {
    let ReplayResults { replays, verdict, failed, exactness, in_real_time, unchanged } = results;
    let (status, word, sentence) = goal.conclusion(results);
    let warning = if status == 0 { goal.warning(replays) } else { None };

    let mut text = String::new();
    let mut add = |label: &str, lines: &[String]| text.push_str(&labelled(label, 9, lines));
    if let Some(failure) = goal.failure {
        add("failure", &[failure.title()]);
    }
    add("replays", &replays.lines());
    if let Some(exactness) = exactness {
        add("exact", &exactness.lines());
    }
    if let Some(replay) = in_real_time {
        add("control", &[format!("in real time, {}", replay.to_text())]);
    }
    for line in unchanged.iter().flat_map(Replays::lines) {
        add("control", &[format!("with the recorded settings, and {line}")]);
    }
    add(word, &[sentence]);
    add("warning", warning.as_slice());
    let recurred = replays.0.iter().find(|replay| replay.outcome == ReplayOutcome::Recurred);
    if let Some(run) = recurred.and_then(|replay| replay.run.as_deref()).or(failed.as_ref().map(RunDir::path))
    {
        let run = super::path_argument(run);
        for command in ["explain", "shrink"] {
            add(command, &[format!("{} {command} {run}", super::program())]);
        }
    }
    let text = plans.local.as_ref().map(LocalSystem::to_text).unwrap_or_default()
        + &evidence::text::plain::lines(&text);

    let reproduced = replays.0.iter().filter(|replay| replay.outcome == ReplayOutcome::Recurred).count();
    let object = json!({
        "format": 2, "verdict": verdict, "reproduced": reproduced, "rate": replays.rate(), "runs": replays, "exact": exactness,
        "in_real_time": in_real_time, "ran": plans.local, "warning": warning, "changes": goal.changes, "unchanged": unchanged,
    });
    match super::print_report(as_json, object, &text, &plans.recorded.left_out) {
        Err(error) if status != 1 => Err(error),
        _ => Ok(ExitCode::from(status)),
    }
}

/// Returns the conclusion about a recorded failure. `needed` replays with new randomness must have passed,
/// unless the user has chosen their number. `with` names the changed settings, if there are any.
fn answer(
    replays: &Replays,
    has_other_failure: bool,
    needed: Option<u32>,
    with: &str,
) -> (u8, &'static str, String) {
    if replays.has_recurred() {
        let meaning = if with.is_empty() { "" } else { ", so that change does not prevent it" };
        return (1, "INVALID", format!("the failure has recurred{with}{meaning}"));
    }
    if replays.passes() == 0 || needed > Some(replays.rate().runs) || has_other_failure {
        return (
            INCONCLUSIVE,
            "UNKNOWN",
            format!("it has not recurred{with}, but some replays were inconclusive"),
        );
    }
    (0, "VALID", format!("did not recur in {}{with}", count(replays.passes() as usize, "replay")))
}

/// Repeats a stepped run in this process, up to a step.
fn freeze_time(
    record: Option<&Record>,
    plan: &Admitted<Plan>,
    step: usize,
    locations: &Locations,
) -> Result<ExitCode> {
    let steps = record.and_then(|record| record.run.as_ref()).map_or(Ok(Vec::new()), steps::read)?;
    if steps.is_empty() {
        return Err(Error::usage("--until needs the recorded steps, which only a run directory has")
            .help("replay without --until, and then use the directory of that run"));
    }
    let Some(until) = steps.get(..step).filter(|_| step > 0) else {
        return Err(Error::usage(format!("--until {step}: the run has the steps 1 to {}", steps.len())));
    };
    let listeners = vec![SocketAddr::from(([127, 0, 0, 1], 0)); plan.servers().into()];
    let (sandbox, run) =
        Locations { results: locations.prepared().join("replay") }.enter(plan, Purpose::Test, listeners)?;
    let watched = record.and_then(Record::watched);
    let options = RunOptions { keep_going: true, until: watched.as_ref(), until_step: Some(until) };
    let (ended, stop) = crate::run::on_seeded_thread(|| {
        let runtime = crate::os::runtime()?;
        let stop = StopRequest::on_signals(&runtime)?;
        Ok::<_, Error>((runtime.block_on(crate::run::run(plan, &run, &sandbox, options, &stop))?, stop))
    })?;
    files::judge_record(&ended.record, true);
    ended.error.map_or(Ok(()), Err)?;
    if !stop.requested() {
        return Err(Error::harness(format!("the replay has ended before step {step}"))
            .help("`harness replay` shows where it differs"));
    }
    Ok(ExitCode::SUCCESS)
}
