//! `harness test`: runs one plan and prints the verdict, or starts a series of runs.

use std::path::PathBuf;
use std::process::ExitCode;

use checkers::text::count;
use checkers::{Consistency, Verdict};
use systems::Reads;

use crate::error::{Error, Result};
use crate::os::stop::StopRequest;
use crate::plan::consent::Admitted;
use crate::plan::{Plan, Planner};
use crate::report::{self, JudgedRun, files, print_labelled};
use crate::reproduce::local::{Replacements, localize};
use crate::results::judgement::Judgement;
use crate::results::run_dir::{Purpose, RunDir};
use crate::results::signature::Problem;
use crate::run::calibrate::Calibrator;
use crate::run::event::{self, RunEvent};
use crate::run::{self, EndedRun, RunOptions};
use crate::series::suite::{Suite, SuiteEntry};
use crate::spec::RunSpec;

#[derive(Clone, Debug, clap::Args)]
#[command(mut_args = super::short_help)]
pub(super) struct TestArgs {
    #[command(flatten)]
    spec: RunSpec,
    #[command(flatten)]
    series: super::series::SeriesArgs,

    /// Run this plan, from a run directory or edited by hand, instead of one that options describe
    #[arg(long, value_name = "PLAN.json", conflicts_with = "print_spec", help_heading = super::series::OUTPUT)]
    plan: Option<PathBuf>,
    /// Allow this plan to start programs that you have not run before
    #[arg(long, requires = "plan", help_heading = super::series::OUTPUT)]
    allow_programs: bool,
    /// Another harness has started this run, and reads its events. It has checked this machine, and found the programs of the plan
    #[arg(long, hide = true, requires = "plan")]
    localized: bool,
    /// It also notices a change of these programs, whose hashes can cost a tenth of a run
    #[arg(long, hide = true, requires = "localized")]
    watched: bool,
    /// End the run when it has this violation, given as JSON
    #[arg(long, hide = true, requires = "localized", value_parser = |text: &str| serde_json::from_str::<Problem>(text))]
    until: Option<Problem>,
    /// Continue until the time limit when a violation has been found
    #[arg(long)]
    keep_going: bool,
}

impl TestArgs {
    pub(super) fn suite(&self) -> Suite {
        let entry = SuiteEntry { run: self.spec.clone(), ..SuiteEntry::default() };
        Suite::single("test", entry)
    }

    /// Judges a run that has just ended, and writes its findings and its page.
    fn judge(
        &self,
        EndedRun { record, error }: EndedRun,
        directory: &RunDir,
        plan: &Plan,
    ) -> Result<Judgement> {
        let mut judgement = files::judge_record(&record, false);
        match (judgement.verdict, error) {
            // The recorded events prove a violation, whatever went wrong afterwards.
            (Verdict::Invalid, Some(Error { message, help, .. })) => {
                event::warn(message);
                help.iter().flat_map(|help| help.lines()).for_each(|line| print_labelled("", line));
            }
            (_, Some(error)) => return Err(error),
            (Verdict::Valid, None) => {
                // The page comes second, because it links to the files that exist.
                run::warn(run::remove_unneeded_files(directory, plan, self.series.keep_files));
                if !self.series.json {
                    files::add_page(&record, directory, &mut judgement);
                }
            }
            (_, None) => {}
        }
        Ok(judgement)
    }

    fn conclude(&self, judgement: &Judgement, run: &RunDir, plan: &Plan) -> Result<ExitCode> {
        if self.localized {
            event::emit(RunEvent::Ended(Ok(super::short_path(run.path()).into())));
            return Ok(ExitCode::SUCCESS);
        }
        // The run adds to its plan what the nodes have missed.
        let plan = &run.read_plan().unwrap_or_else(|_| plan.clone());
        let text = if self.series.json {
            let path = super::short_path(run.path());
            format!("{}\n", report::object(judgement, Some(&JudgedRun { path: &path, plan })))
        } else {
            report::outcome(judgement, &super::next_steps(judgement, run.path(), plan), self.series.verbose)
        };
        super::conclude(judgement.verdict, super::print(&text))
    }
}

pub(super) fn run(args: &TestArgs) -> Result<ExitCode> {
    if args.localized {
        event::listen(run::child::tell_parent);
    }
    test(args).inspect_err(|error| event::emit(RunEvent::Ended(Err(error.clone()))))
}

fn test(args: &TestArgs) -> Result<ExitCode> {
    let (series, locations) = (&args.series, &args.series.locations);
    if series.runs.is_some() || series.budget.is_some() {
        let of_one = [("--keep-going", args.keep_going), ("--plan", args.plan.is_some())];
        super::refuse_unused("in a series of runs", &of_one)?;
        return series.run(args.suite(), &series.options());
    }
    super::refuse_unused("without --runs or --budget", &[("--jobs", series.jobs.is_some())])?;
    let seed = series.seed.unwrap_or_else(super::fresh_seed);
    // The plan is drawn before the sandbox is created, so that usage errors are reported first.
    let admitted = match &args.plan {
        Some(path) => {
            let mut spec = args.spec.clone();
            let named = Replacements {
                system: spec.cluster.system.take(),
                binary: spec.cluster.binary.take(),
                other_version: spec.other_version.take(),
            };
            let options = spec.to_options();
            super::refuse_unused(
                "with --plan",
                &[(&options, !options.is_empty()), ("--seed", series.seed.is_some())],
            )?;
            let recorded = Plan::read(path)?;
            let plan = if args.localized {
                Admitted::plan(recorded, args.allow_programs)?
            } else {
                let (plan, local) = localize(&recorded, path, &named, args.allow_programs)?;
                for line in local.to_text().lines() {
                    report::print_progress(line.trim_start());
                }
                plan
            };
            plan.check_system()?;
            // The settings may have been edited, so derive the expectations that depend on them again.
            plan.admit(Plan::clone(&plan).with_raft_settings())?
        }
        None => {
            let mut planner = Planner::new(&Admitted::spec(args.spec.clone().or_tour(), true)?, false)?;
            // A mistake in the options is reported before any trial.
            planner.plan(seed)?;
            // Printing starts no cluster, and uses only stored results.
            let calibrator =
                Calibrator { results: &locations.results, is_anew: false, is_over: &|| series.print_spec };
            let calibrated = calibrator.calibrate(&planner, &planner.open_trials())?;
            if let Some(failed) = calibrated.failures.into_iter().next() {
                let run = failed?.run;
                report::print_progress("the system failed in that calibration run, which has no faults");
                let _is_linked = run.make_latest(&locations.results);
                return args.conclude(&files::judge_run(&run)?, &run, &run.read_plan()?);
            }
            planner.calibrate(calibrated.calibration)?;
            if series.print_spec {
                return super::print(&planner.to_toml()).map(|()| ExitCode::SUCCESS);
            }
            planner.base.admit(planner.plan(seed)?)?
        }
    };
    // The program file may have changed since the plan was drawn.
    let (mut plan, mut rebuilt) = (Plan::clone(&admitted), false);
    for program in plan
        .program
        .iter_mut()
        .chain(&mut plan.other_program)
        .filter(|_| args.plan.is_some() && !args.watched)
    {
        match plan.described.as_ref().filter(|_| program.package.is_none()) {
            // For a user's own system, a changed program file is allowed: the run shows whether the new build still fails.
            Some(_) => rebuilt |= systems::image::renew(program)?,
            None => program.verify()?,
        }
    }
    let plan = admitted.admit(plan)?;
    if !args.localized {
        plan.check_machine()?;
    }
    let (sandbox, directory) = locations.enter(&plan, Purpose::Test, Vec::new())?;
    run::warn(directory.make_latest(&locations.results));
    if !args.localized {
        announce(&plan, args.plan.is_some());
        print_labelled("sandbox", &sandbox.kind().to_string());
    }
    if rebuilt {
        event::warn("the program file has changed since this plan was made");
    }
    sandbox.warnings.iter().for_each(event::warn);
    let _span = tracing::info_span!("run", system = plan.system, seed = plan.seed).entered();
    let runtime = crate::os::runtime()?;
    let stop = StopRequest::on_signals(&runtime)?;
    let options = RunOptions { keep_going: args.keep_going, until: args.until.as_ref(), until_step: None };
    let ended = runtime.block_on(run::run(&plan, &directory, &sandbox, options, &stop));
    let judgement = ended.and_then(|ended| args.judge(ended, &directory, &plan));
    directory.free_space(&plan);
    let run = Some(super::short_path(directory.path()).into());
    args.conclude(&judgement.map_err(|error| Error { run, ..error })?, &directory, &plan)
}

/// Says what is about to run. A plan from a file may start any program, so its commands are shown.
fn announce(plan: &Plan, is_from_file: bool) {
    print_labelled("plan", &describe(plan));
    if plan.scenario.is_none() {
        print_labelled("faults", &plan.schedule.to_string());
    }
    if let Some(other) = &plan.other_program {
        print_labelled("versions", &format!("change-version restarts nodes as {}", other.version));
    }
    if is_from_file {
        plan.commands().iter().for_each(|command| print_labelled("program", command));
    }
}

fn describe(plan: &Plan) -> String {
    let bug = plan.settings.bug.as_ref().map(|bug| format!(" · planted bug {bug}")).unwrap_or_default();
    let speed = match plan.expectations.speed {
        Some(speed) => format!(" with clocks {speed}× faster"),
        None if plan.stepped => " in stepped time".to_owned(),
        None => String::new(),
    };
    let reads = match plan.settings.reads {
        Reads::ReadIndex => "",
        Reads::Lease => " · lease reads",
        Reads::Serializable => " · serializable reads",
    };
    let pre_vote = match plan.settings.pre_vote {
        Some(true) => " · PreVote on",
        Some(false) => " · PreVote off",
        None => "",
    };
    let check_quorum = if plan.settings.check_quorum == Some(false) { " · CheckQuorum off" } else { "" };
    let consistency = match plan.expectations.consistency {
        Consistency::Linearizable => String::new(),
        other => format!(" · consistency {other}"),
    };
    format!(
        "{} of {}{pre_vote}{check_quorum} · workload {}{reads}{consistency} · {} clients · {} s{speed} · {} · seed {}{bug}",
        plan.describe_nodes(),
        plan.system_label(),
        plan.workload,
        plan.concurrency,
        plan.duration().as_secs(),
        count(plan.schedule.injections().count(), "fault"),
        plan.seed,
    )
}
