//! `harness test`: runs one plan and prints the verdict, or starts a series of runs.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use checkers::Verdict;
use evidence::Consistency;
use evidence::text::count;
use systems::Reads;
use systems::error::Result;

use super::single_run::{SingleRun, with_current_programs, with_derived_expectations};
use super::stepped_boot::SteppedBoot;
use crate::plan::consent::Admitted;
use crate::plan::{Calibration, Plan, machine, plan_file, timers};
use crate::report::{self, JudgedRun, files, print_labelled};
use crate::reproduce::local::{Replacements, localize};
use crate::results::judgement::Judgement;
use crate::results::run_dir::RunDir;
use crate::run::RunOptions;
use crate::run::calibrate::measure_for;
use crate::search::single_run_planner;
use crate::series::suite::{Entry, Expectation, Kind, Suite};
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
    /// Continue until the time limit when a violation has been found
    #[arg(long)]
    keep_going: bool,
}

impl TestArgs {
    pub(super) fn suite(&self) -> Suite {
        let kind = Kind::Expectation(Expectation::valid());
        let entry = Entry { run: self.spec.clone(), kind, ..Entry::default() };
        Suite::single("test", entry)
    }

    /// Draws a plan from the options, and runs it.
    fn run_options(&self) -> Result<ExitCode> {
        let seed = self.series.seed.unwrap_or_else(super::fresh_seed);
        let mut planner = single_run_planner(&Admitted::spec(self.spec.clone(), true)?)?;
        let mut plan = planner.plan(seed)?;
        if self.series.print_spec {
            return super::print(&planner.to_toml()).map(|()| ExitCode::SUCCESS);
        }

        machine::check(&plan)?;
        if let Some(measured) = measure_for(&planner, &plan, self.series.locations.prepared())? {
            planner.calibrate(Calibration { measured: Some(measured), ..Calibration::default() })?;
            plan = planner.plan(seed)?;
        }

        // The built-in systems are known to boot when they are stepped.
        let series = &self.series;
        let flags =
            [("--json", series.json), ("--verbose", series.verbose), ("--keep-files", series.keep_files)];
        let flags = flags.into_iter().filter_map(|(flag, is_given)| is_given.then_some(flag)).collect();
        let doubts_boot = plan.stepped && !plan.system().is_built_in;
        let boot =
            doubts_boot.then(|| SteppedBoot::new(&planner, &series.locations.results, flags)).transpose()?;
        self.run_plan(&planner.base.admit(plan)?, boot.as_ref())
    }

    /// Reads the plan of `--plan`, with the programs of this checkout.
    fn read_plan(&self, path: &Path) -> Result<Admitted<Plan>> {
        let mut spec = self.spec.clone();
        let named = Replacements::take(&mut spec);
        let others = spec.to_options();
        super::refuse_unused(
            "with --plan",
            &[(&others, !others.is_empty()), ("--seed", self.series.seed.is_some())],
        )?;
        let (plan, local) = localize(&plan_file::read(path)?, path, &named, self.allow_programs)?;
        for line in local.to_text().lines() {
            report::print_progress(line.trim_start());
        }
        with_current_programs(&with_derived_expectations(&plan)?)
    }

    fn run_plan(&self, plan: &Admitted<Plan>, boot: Option<&SteppedBoot<'_>>) -> Result<ExitCode> {
        machine::check(plan)?;
        self.series.locations.prepared();
        let afterwards = |status| boot.map_or(status, |boot| boot.settle(status));
        let run = SingleRun::enter_with(plan, &self.series.locations, &afterwards)?;
        announce(plan, self.plan.is_some());
        print_labelled("sandbox", &run.sandbox.kind().to_string());
        let options = RunOptions { keep_going: self.keep_going, until: None, freeze: None };
        let (record, mut judgement) = run.perform(options, self.series.keep_files)?;
        if judgement.verdict == Verdict::Valid && !self.series.json {
            // The page of a valid run comes last, because it links to the files that were kept.
            files::add_page(&record, &run.directory, &mut judgement);
        }

        let text = self.outcome(&judgement, &run.directory, plan);
        match boot.and_then(|boot| {
            boot.withhold(judgement.verdict, &record.evidence.history, &run.directory, &text)
        }) {
            Some(status) => Ok(status),
            None => super::conclude(judgement.verdict, super::print(&text)),
        }
    }

    fn outcome(&self, judgement: &Judgement, run: &RunDir, plan: &Plan) -> String {
        // The run adds to its plan what the nodes have missed.
        let plan = &run.read_plan().unwrap_or_else(|_| plan.clone());
        if self.series.json {
            let path = super::short_path(run.path());
            format!("{}\n", report::object(judgement, Some(&JudgedRun { path: &path, plan })))
        } else {
            report::outcome(judgement, &super::next_steps(judgement, run.path(), plan), self.series.verbose)
        }
    }
}

pub(super) fn run(args: &TestArgs) -> Result<ExitCode> {
    let series = &args.series;
    if series.runs.is_some() || series.budget.is_some() {
        let of_one = [("--keep-going", args.keep_going), ("--plan", args.plan.is_some())];
        super::refuse_unused("in a series of runs", &of_one)?;
        return series.run(args.suite(), &series.options());
    }
    super::refuse_unused(
        "without --runs or --budget",
        &[("--jobs", series.jobs.is_some()), ("--shrink-budget", series.shrink_budget.is_some())],
    )?;
    match &args.plan {
        Some(path) => args.run_plan(&args.read_plan(path)?, None),
        None => args.run_options(),
    }
}

/// Says what is about to run. A plan from a file may start any program, so its commands are shown.
fn announce(plan: &Plan, is_from_file: bool) {
    print_labelled("plan", &describe(plan));
    for remark in timers::remarks(plan) {
        print_labelled("measured", &remark.to_string());
    }
    if plan.scenario.is_none() {
        print_labelled("schedule", &plan.schedule.to_string());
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
    let mode = if plan.stepped { " in stepped time" } else { "" };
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
        "{} of {}{pre_vote}{check_quorum} · workload {}{reads}{consistency} · {} clients · about {} s{mode} · {} · seed {}{bug}",
        plan.describe_nodes(),
        plan.system_label(),
        plan.workload,
        plan.concurrency,
        plan.duration().as_secs(),
        count(plan.schedule.injections().count(), "fault"),
        plan.seed,
    )
}
