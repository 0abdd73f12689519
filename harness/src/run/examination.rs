//! The runs with which `harness doctor --system` tries a description, and their common verdict.
//!
//! They are a test run with a failover, the trials of the [calibration](super::calibrate), and one stepped
//! plan that runs twice. The command prints the result of each before it starts the next.

use std::path::Path;

use checkers::Verdict;
use systems::error::Result;

use super::calibrate::{Calibrated, Calibrator};
use super::child::{RunResult, Runner};
use crate::plan::consent::Admitted;
use crate::plan::expectations::recorded;
use crate::plan::{FaultSource, Plan, Planner, SchedulePurpose, Trial};
use crate::results::argument::Record;
use crate::results::exact::Exactness;
use crate::spec::{Mode, RunSpec, scenario};

/// Plans the test run: the leader is killed until a successor has acknowledged a write. If no leader is
/// visible, any node is killed. A store that must not be killed is paused instead.
pub(crate) fn plan_test_run(base: &Plan, spec: &RunSpec) -> Result<Admitted<Plan>> {
    let target = if base.system().shows_leader { "leader" } else { "one" };
    let fault = if base.system().excluded_faults.contains_key("kill") { "pause" } else { "kill" };
    let text = format!(
        "[trial]\nsteps = '''wait 1s\n{fault} {target}\nuntil successor_write\nheal\nwait 1s\nwait 3'''"
    );
    let programs = Admitted::plan(base.clone(), true)?;
    let faults = FaultSource::Named(scenario::read("trial", &text)?);
    programs.admit(Planner::with_programs(&programs, spec, faults)?.plan_for(&SchedulePurpose::Failover, 1)?)
}

/// Performs the runs that follow the test run.
pub(crate) struct Examination<'a> {
    /// The plan of the test run.
    plan: &'a Admitted<Plan>,
    verdict: Verdict,
}

impl<'a> Examination<'a> {
    pub(crate) fn after(plan: &'a Admitted<Plan>, test_run: &RunResult) -> Self {
        Self { plan, verdict: test_run.found.verdict }
    }

    /// The worst verdict of all runs so far.
    pub(crate) fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Performs all trials of the calibration, even if their results are cached.
    pub(crate) fn calibrate(&mut self, spec: &RunSpec, results: &Path) -> Result<Calibrated> {
        let planner = Planner::with_programs(self.plan, spec, FaultSource::Supplied)?;
        let calibrator = Calibrator::new(results, &|| false).without_cache();
        let calibrated = calibrator.calibrate(&planner, &Trial::ALL)?;
        for failed in calibrated.failures.iter().flatten() {
            self.verdict = self.verdict.max(failed.found.verdict);
        }
        Ok(calibrated)
    }

    /// Runs the plan twice in stepped time, and compares the runs. A difference is not a bug in the system,
    /// so it does not affect the verdict.
    pub(crate) fn step_twice(&mut self, runner: &Runner) -> Result<([RunResult; 2], Exactness)> {
        let plan = self.plan.admit(recorded::in_mode(Plan::clone(self.plan), Mode::Stepped))?;
        let first = runner.run(&plan)?;
        let second = runner.run(&plan)?;
        self.verdict = self.verdict.max(first.found.verdict).max(second.found.verdict);
        let exactness =
            Exactness::from_records(&Record::from_run(&first.run)?, &Record::from_run(&second.run)?)?;
        Ok(([first, second], exactness))
    }
}
