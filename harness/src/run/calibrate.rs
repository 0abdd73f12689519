//! Performs the runs of a [`Calibration`] (each a [`Trial`]), once for each description, program and machine.
//!
//! A calibration run is an ordinary run, so its record is kept and checked. A bug that it reveals must not be stored as a mere
//! limitation of the system, which would hide it from later commands. So it can end in three ways:
//!
//! - The system works, or has a limitation: it refuses to start alone, say, or never becomes idle. The result is stored.
//! - The system fails: a node crashes, a boot hangs, or a write is lost. The caller reports that, and the next command tries again.
//! - The command ends first. Nothing is stored.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use checkers::{UnknownReason, Verdict};
use nemesis::faults::Needs;
use serde::{Deserialize, Serialize};
use systems::program::sha256_of;

use super::child::{RunResult, Runner};
use crate::error::{ErrorOrigin, Result};
use crate::os::pool::cores;
use crate::plan::consent::Admitted;
use crate::plan::{Calibration, Plan, Planner, Trial};
use crate::results::signature::{SignatureKind, signatures};
use crate::run::event::{self, RunEvent};
use crate::spec::faults::machine;

/// Stepping is too expensive if its calibration run takes longer. Most systems need a few seconds; a JVM with frequent timers
/// needs minutes.
const STEPPING_MAX: Duration = Duration::from_secs(30);

/// A cluster under faults needs this many times the CPU of a healthy one, because nodes restart and catch up.
const PEAK_LOAD: f64 = 2.0;

/// Performs trials, or finds their stored results.
pub(crate) struct Calibrator<'a> {
    /// The directory of results. The records of the trials are in its subdirectory `calibration`.
    pub results: &'a Path,
    /// Whether stored results are replaced.
    pub is_anew: bool,
    /// Whether the command has no time left.
    pub is_over: &'a dyn Fn() -> bool,
}

/// What some trials have shown.
#[derive(Default)]
pub(crate) struct Calibrated {
    pub calibration: Calibration,
    /// The CPUs that each node needs in a run in real time, if the speed was calibrated.
    pub processors_per_node: Option<f64>,
    /// The trials in which the system has failed, and the errors of those without a verdict.
    pub failures: Vec<Result<RunResult>>,
}

/// The stored result of a trial.
#[derive(Default, Serialize, Deserialize)]
struct TrialResult {
    obstacle: Option<String>,
    /// The CPUs that the run has kept busy, on average.
    processors: f64,
}

impl Calibrator<'_> {
    /// Returns the results of these trials for the system of a planner.
    ///
    /// # Errors
    ///
    /// Fails if the machine cannot be probed.
    pub(crate) fn calibrate(&self, planner: &Planner, trials: &[Trial]) -> Result<Calibrated> {
        let mut all = Calibrated::default();
        for &trial in trials {
            let plan = match planner.trial(trial) {
                Ok(plan) => plan,
                // The description or the machine rules it out.
                Err(error) => {
                    all.calibration.obstacles.insert(trial, Some(error.message));
                    continue;
                }
            };
            let result = self.result(trial, &plan, &mut all.failures)?;
            if trial == Trial::Speed {
                // CPU use is about proportional to the speed, as heartbeats and requests are. So lower the speed until the peak
                // fits the machine.
                let needed = PEAK_LOAD * result.processors;
                let sustained = f64::from(plan.speed()) * (cores() as f64 / needed).min(1.0);
                all.calibration.speed_max =
                    Some(if result.obstacle.is_none() { (sustained as u32).max(1) } else { 1 });
                all.processors_per_node = (needed > 0.0).then_some(needed / plan.node_ids().len() as f64);
            }
            all.calibration.obstacles.insert(trial, result.obstacle);
        }
        Ok(all)
    }

    fn result(
        &self,
        trial: Trial,
        plan: &Admitted<Plan>,
        failures: &mut Vec<Result<RunResult>>,
    ) -> Result<TrialResult> {
        let stored = open_stored(&key(trial, plan)?, self.is_over);
        if let Some(file) = stored.as_ref().filter(|_| !self.is_anew)
            && let Ok(result) = serde_json::from_reader(file)
        {
            return Ok(result);
        }
        let (result, is_final) = self.perform(trial, plan, failures);
        if let Some(mut file) = stored {
            let text = if is_final { serde_json::json!(result).to_string() } else { String::new() };
            // If this fails, the next command repeats the trial.
            let _ = file.set_len(0).and_then(|()| file.write_all(text.as_bytes()));
        }
        Ok(result)
    }

    /// Returns the result, and whether later commands can rely on it.
    fn perform(
        &self,
        trial: Trial,
        plan: &Admitted<Plan>,
        failures: &mut Vec<Result<RunResult>>,
    ) -> (TrialResult, bool) {
        let refused = |reason: &str| TrialResult { obstacle: Some(reason.to_owned()), processors: 0.0 };
        let unfinished = refused("its calibration run did not end in time");
        if (self.is_over)() {
            return (unfinished, false);
        }
        event::emit(RunEvent::Calibrating { system: plan.system_label(), feature: trial.to_string() });
        let runner = Runner {
            name: "calibration".to_owned(),
            keep_going: true,
            watches_programs: true,
            ..Runner::new(self.results.join("calibration"), None)
        };
        let began = Instant::now();
        let is_over = || (self.is_over)() || (plan.stepped && began.elapsed() > STEPPING_MAX);
        let ran = match runner.run_until(plan, &is_over) {
            Ok(Some(ran)) => ran,
            Ok(None) => return (unfinished, false),
            Err(mut error) => {
                let result = refused(&error.message);
                // A node that exits in order has refused. A hang may be a limitation or a bug, and only the user knows which.
                let is_refusal = trial.nodes().is_some() && error.origin == ErrorOrigin::ExitAtBoot;
                if error.origin == ErrorOrigin::SlowBoot && (trial != Trial::Speed || plan.measures_disks) {
                    error.message += &format!("; {}", trial.way_out());
                }
                if !is_refusal {
                    failures.push(Err(error.within(format!("the calibration run with {trial}"))));
                }
                // After an earlier failure, this refusal may have the same cause, such as a missing file. It is then not
                // stored.
                return (result, failures.is_empty());
            }
        };
        let signatures = signatures(&ran.found.findings);
        // Only an unknown verdict rules out a mode. A violation is a bug of the system, and is reported.
        let doubts = signatures.iter().filter(|(signature, _)| signature.verdict() == Verdict::Unknown);
        // A run that cannot be stepped has also ended early and checked nothing, but these are only consequences.
        let cause = doubts.min_by_key(|(signature, _)| {
            (signature.kind != SignatureKind::Unknown(UnknownReason::NotSteppable), signature.kind)
        });
        // The cluster is idle while it waits for its first election, which fast clocks do not shorten.
        let idle = Duration::from_millis(if plan.stepped { 0 } else { plan.settings.election_ms })
            .min(began.elapsed() / 2);
        let result = TrialResult {
            obstacle: if ran.is_cut_short {
                unfinished.obstacle
            } else {
                cause.map(|(_, text)| text.clone())
            },
            processors: ran.cpu_s / (began.elapsed() - idle).as_secs_f64(),
        };
        // On a busy machine, a run can be slow or unknown through no fault of the system. Such a result is not stored.
        let was_starved = (ran.is_cut_short && PEAK_LOAD * result.processors < 1.0)
            || signatures.iter().any(|(signature, _)| signature.is_overload());
        let has_failed = ran.found.has_failure();
        if has_failed {
            failures.push(Ok(ran));
        }
        (result, !has_failed && !was_starved && !(self.is_over)())
    }
}

/// A digest of all that the result of a trial depends on: the system, the build of the harness, and the machine.
fn key(trial: Trial, plan: &Plan) -> Result<String> {
    let machine = machine()?;
    let lacks = [Needs::Packets, Needs::Clocks, Needs::Steps].map(|needs| machine.missing(needs).is_some());
    let inputs = serde_json::json!([
        (
            trial,
            &plan.system,
            &plan.described,
            &plan.program,
            &plan.settings,
            plan.nodes,
            plan.measures_disks
        ),
        (&plan.workload, plan.expectations.consistency.to_string(), plan.recovery_limit_ms),
        fs::metadata("/proc/self/exe").and_then(|harness| harness.modified()).ok(),
        fs::read_to_string("/proc/version").ok(),
        cores(),
        lacks,
    ]);
    Ok(sha256_of(inputs.to_string().as_bytes()))
}

/// Opens and locks the file of a result, so that shards on one machine share one trial. `None` if there is no cache.
fn open_stored(key: &str, is_over: &dyn Fn() -> bool) -> Option<File> {
    let directory = systems::fetch::cache().ok()?.join("calibrations");
    fs::create_dir_all(&directory).ok()?;
    let file = File::options().create(true).read(true).append(true).open(directory.join(key)).ok()?;
    // Some network file systems have no locks.
    while let Err(fs::TryLockError::WouldBlock) = file.try_lock() {
        if is_over() {
            return None;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Some(file)
}
