//! One run in this process, from its sandbox to its verdict: for `harness test`, or as the child of a series.

use checkers::Verdict;
use evidence::history::RunStage;
use sandbox::net::Sandbox;
use systems::error::{Error, Result};

use super::locations::Locations;
use crate::os::stop::StopRequest;
use crate::plan::consent::Admitted;
use crate::plan::expectations::recorded;
use crate::plan::{Plan, validate};
use crate::report::{files, print_labelled};
use crate::results::appendix;
use crate::results::argument::Record;
use crate::results::judgement::Judgement;
use crate::results::locate::make_latest;
use crate::results::run_dir::{Purpose, RunDir};
use crate::run::{self, EndedRun, RunOptions, event};

/// A run that has its sandbox and its directory, but no nodes yet.
pub(super) struct SingleRun<'a> {
    plan: &'a Admitted<Plan>,
    pub sandbox: Sandbox,
    pub directory: RunDir,
}

impl<'a> SingleRun<'a> {
    /// Enters the sandbox. A process can do that only once, and only before it starts threads.
    pub(super) fn enter(plan: &'a Admitted<Plan>, locations: &Locations) -> Result<Self> {
        Self::enter_with(plan, locations, &|status| status)
    }

    /// The same, with `afterwards` as for [`Locations::enter`].
    pub(super) fn enter_with(
        plan: &'a Admitted<Plan>,
        locations: &Locations,
        afterwards: &dyn Fn(i32) -> i32,
    ) -> Result<Self> {
        let (sandbox, directory) = locations.enter(plan, Purpose::Test, Vec::new(), afterwards)?;
        run::warn(make_latest(&locations.results, directory.path()));
        Ok(Self { plan, sandbox, directory })
    }

    /// Runs the cluster and judges its record. Writes the findings, and also the page unless the run is
    /// valid.
    pub(super) fn perform(&self, options: RunOptions<'_>, keeps_files: bool) -> Result<(Record, Judgement)> {
        let Self { plan, sandbox, directory } = self;
        sandbox.warnings.iter().for_each(event::warn);
        let span = tracing::info_span!("run", system = plan.system, seed = plan.seed);
        let ended = run::on_seeded_thread(|| {
            let _entered = span.enter();
            let runtime = crate::os::runtime()?;
            let stop = StopRequest::on_signals(&runtime)?;
            Ok::<_, Error>((runtime.block_on(run::run(plan, directory, sandbox, options, &stop)), runtime))
        });
        // The runtime handles Ctrl-C, also while the run is judged.
        let (ended, _runtime) = ended?;
        let judged = span.in_scope(|| self.judge(ended?, keeps_files));
        directory.free_space(plan);
        judged.map_err(|error| Error { run: Some(super::short_path(directory.path()).into()), ..error })
    }

    fn judge(&self, EndedRun { record, error }: EndedRun, keeps_files: bool) -> Result<(Record, Judgement)> {
        let judgement = files::judge_record(&record, false);
        let symptom = judgement.diagnosis().map(checkers::Diagnosis::heading);
        tracing::info!(verdict = %judgement.verdict, symptom, "judged");
        run::warn(appendix::append(&self.directory, &record.evidence, &judgement.findings));
        let is_due_to_stepping = self.plan.expectations.boot_obstacle.is_some()
            && record.evidence.history.stage_start(RunStage::Drive).is_none();
        match (judgement.verdict, error) {
            // The recorded events prove a violation, whatever went wrong afterwards.
            (Verdict::Invalid, Some(Error { message, help, .. })) => {
                event::warn(message);
                for line in help.unwrap_or_default().lines() {
                    print_labelled("", line);
                }
            }
            (_, Some(error)) if judgement.shortage().is_some() || is_due_to_stepping => {
                event::warn(error.message);
            }
            (_, Some(error)) => return Err(error),
            (Verdict::Valid, None) => {
                run::warn(run::remove_unneeded_files(&self.directory, self.plan, keeps_files));
            }
            (_, None) => {}
        }
        Ok((record, judgement))
    }
}

/// The settings of a plan may have been edited. Checks them, and derives the expectations that depend on them
/// again.
pub(super) fn with_derived_expectations(plan: &Admitted<Plan>) -> Result<Admitted<Plan>> {
    validate::check_system(plan)?;
    plan.admit(recorded::with_current_timers(Plan::clone(plan)))
}

/// The program files may have changed since the plan was drawn. That is an error for a downloaded one. A
/// user's own program may change: the run then shows whether the new build still fails.
pub(super) fn with_current_programs(admitted: &Admitted<Plan>) -> Result<Admitted<Plan>> {
    let mut plan = Plan::clone(admitted);
    for program in plan.program.iter_mut().chain(&mut plan.other_program) {
        let is_own = plan.described.is_some() && program.package.is_none();
        if !is_own {
            program.verify()?;
        } else if systems::image::renew(program)? {
            event::warn("the program file has changed since this plan was made");
        }
    }
    admitted.admit(plan)
}
