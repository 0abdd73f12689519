//! Performs the runs of a [`Calibration`] (each a [`Trial`]), once for each description, program and machine.
//!
//! A calibration run is an ordinary run, so its record is kept and checked. A bug that it reveals must not be
//! stored as a mere limitation of the system, which would hide it from later commands. So it can end in three
//! ways:
//!
//! - The system works, or has a proven limitation: it does not serve alone, say, never becomes idle, or boots
//!   only in real time. The result is stored.
//! - The system fails: a node crashes, a boot hangs, or a write is lost. The caller reports that, and the
//!   next command tries again.
//! - An accident, such as a signal or an overload, ends the trial or leaves a doubt. Nothing is stored.
//!
//! Load never rules out a mode or a size: a trial may take any time, and one that was starved counts as
//! passed for this command.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checkers::{UnknownReason, Verdict};
use evidence::history::RunStage;
use evidence::overload;
use nemesis::faults::Needs;
use nemesis::script::{Instruction, StepCommand};
use sandbox::os::resources::bytes_of_descendants;
use serde::{Deserialize, Serialize};
use systems::DescriptionFile;
use systems::checkout::CodeVersion;
use systems::error::{Error, ErrorOrigin, Result};
use systems::program::{sha256, sha256_of};

use super::cached_timers;
use super::child::{RunResult, Runner, is_interrupted};
use crate::os::pool::cores;
use crate::os::short_path;
use crate::plan::consent::Admitted;
use crate::plan::{Calibration, Measured, Plan, Planner, Trial, trials};
use crate::results::evidence::read_plan_and_history;
use crate::results::symptom::{Symptom, SymptomKind, symptoms};
use crate::run::event::{self, RunEvent};
use crate::spec::Mode;
use crate::spec::faults::machine;

/// A stepped boot that fails with fewer seeds than this has met a race, and so a bug.
const BOOT_SEEDS: u64 = 3;
/// The interval at which the memory of a trial is measured.
const SAMPLE_PERIOD: Duration = Duration::from_millis(250);

/// A cluster under faults needs this many times the CPU and memory of a healthy one, because nodes
/// restart and catch up.
const PEAK_LOAD: f64 = 2.0;

/// Performs trials, or finds their stored results.
pub(crate) struct Calibrator<'a> {
    /// The directory of all results, whose files are no code of the system.
    results: &'a Path,
    /// The records of the trials are in its subdirectory `calibration`.
    directory: &'a Path,
    /// The state of the files from which each description may load code. Reading it walks the checkout.
    code: RefCell<BTreeMap<PathBuf, Option<CodeVersion>>>,
    /// Whether the trials are repeated, and their stored results replaced.
    ignores_cache: bool,
    /// Whether the command has no time left.
    is_over: &'a (dyn Fn() -> bool + Sync),
    was_cut_short: Cell<bool>,
    /// The results of the trials so far, by their keys. One that cannot be stored still serves all cases of
    /// this command, so a failure in it is reported once.
    performed: RefCell<BTreeMap<String, TrialResult>>,
}

/// What some trials have shown.
#[derive(Default)]
pub(crate) struct Calibrated {
    pub calibration: Calibration,
    /// The result of [`Trial::RealTime`].
    pub demand: Demand,
    /// The error for a command that insists on stepped time, if the system boots only in real time.
    pub stepped_boot: Option<Error>,
    /// The trials in which the system has failed, and the errors of those without a verdict.
    pub failures: Vec<Result<RunResult>>,
}

/// What to reserve for each node of a run, including its share of the harness and the clients.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Demand {
    /// The CPUs; `None` if they are unknown.
    pub processors: Option<f64>,
    /// The memory; 0 if it is unknown.
    pub bytes: u64,
}

/// The stored result of a trial.
#[derive(Clone, Default, Serialize, Deserialize)]
struct TrialResult {
    obstacle: Option<String>,
    /// Whether the obstacle is that the system boots only in real time.
    prevents_boot: bool,
    demand: Demand,
    measured: Option<Measured>,
}

impl<'a> Calibrator<'a> {
    pub(crate) fn new(results: &'a Path, is_over: &'a (dyn Fn() -> bool + Sync)) -> Self {
        Self {
            results,
            directory: results,
            code: RefCell::default(),
            ignores_cache: false,
            is_over,
            was_cut_short: Cell::new(false),
            performed: RefCell::default(),
        }
    }

    /// Keeps the records of the trials in the directory of a series.
    pub(crate) fn within(self, directory: &'a Path) -> Self {
        Self { directory, ..self }
    }

    /// Makes it repeat the trials, and replace their stored results.
    pub(crate) fn without_cache(self) -> Self {
        Self { ignores_cache: true, ..self }
    }

    /// Whether the command had no time left for a trial, so that the obstacles say nothing about the system.
    pub(crate) fn was_cut_short(&self) -> bool {
        self.was_cut_short.get()
    }

    /// Returns the results of these trials for the system of a planner.
    ///
    /// # Errors
    ///
    /// Fails if the machine cannot be probed.
    pub(crate) fn calibrate(&self, planner: &Planner, trials: &[Trial]) -> Result<Calibrated> {
        let mut all = Calibrated::default();
        for trial in Trial::ALL.into_iter().filter(|trial| trials.contains(trial)) {
            // A cluster that never serves takes the whole boot limit, which a stepped run skips.
            let can_step = all.calibration.obstacles.get(&Trial::Stepping) == Some(&None);
            let plan =
                match trials::plan(planner, trial, if can_step { Mode::Stepped } else { Mode::RealTime }) {
                    Ok(plan) => plan,
                    // The description or the machine rules it out.
                    Err(error) => {
                        all.calibration.obstacles.insert(trial, Some(error.message));
                        continue;
                    }
                };
            let mut result = self.result(trial, &plan, &mut all.failures)?;
            if let (Some(reason), true) = (&result.obstacle, result.prevents_boot) {
                let message = format!("{} cannot be stepped: {reason}", plan.system_label());
                all.stepped_boot = Some(Error::usage(message).help("use --mode real-time"));
            } else if result.obstacle.is_some() && plan.schedule.measures_timers() && all.failures.is_empty()
            {
                // The measurement has many elections. A store with a bug may never settle after one, which
                // must not rule out the very tests that would find it.
                result = self.result(trial, &trials::unmeasured_plan(planner)?, &mut all.failures)?;
            }
            if trial == Trial::RealTime {
                all.demand = result.demand;
            }
            all.calibration.measured = all.calibration.measured.or(result.measured);
            all.calibration.obstacles.insert(trial, result.obstacle);
        }
        Ok(all)
    }

    /// Returns the timers that this stepped trial measures.
    pub(super) fn measure(&self, trial: &Admitted<Plan>) -> Option<Measured> {
        self.result(Trial::Stepping, trial, &mut Vec::new()).ok()?.measured
    }

    fn result(
        &self,
        trial: Trial,
        plan: &Admitted<Plan>,
        failures: &mut Vec<Result<RunResult>>,
    ) -> Result<TrialResult> {
        let path = plan.description_path().map(Path::to_owned).unwrap_or_default();
        let read_code = || CodeVersion::new(&plan.code_files(self.results));
        let key = key(trial, plan, self.code.borrow_mut().entry(path).or_insert_with(read_code).as_ref())?;
        if let Some(result) = self.performed.borrow().get(&key) {
            return Ok(result.clone());
        }
        let stored = open_stored(&key, self.is_over);
        if !self.ignores_cache
            && let Some(file) = &stored
            && let Ok(result) = serde_json::from_reader::<_, TrialResult>(file)
        {
            if let Some(measured) = result.measured {
                cached_timers::note(key, plan, measured);
            }
            return Ok(result);
        }

        let (result, is_final) = self.perform_and_confirm(trial, plan, failures)?;
        self.performed.borrow_mut().insert(key, result.clone());
        if let Some(mut file) = stored {
            let text = if is_final { serde_json::json!(result).to_string() } else { String::new() };
            // If this fails, the next command repeats the trial.
            let _ = file.set_len(0).and_then(|()| file.write_all(text.as_bytes()));
        }
        Ok(result)
    }

    /// Like [`perform`](Self::perform). But if the first boot fails with all [`BOOT_SEEDS`] when it is
    /// stepped, and succeeds in real time, then stepping is to blame, and not the system.
    fn perform_and_confirm(
        &self,
        trial: Trial,
        plan: &Admitted<Plan>,
        failures: &mut Vec<Result<RunResult>>,
    ) -> Result<(TrialResult, bool)> {
        let mut own = Vec::new();
        let (result, is_final) = self.perform(trial, plan, &mut own);
        let crash = own.first().and_then(failed_boot).filter(|_| trial == Trial::Stepping);

        if let Some(crash) = crash
            && !plan.system().is_built_in
            && self.boots_only_in_real_time(plan)?
        {
            let obstacle = format!("it boots only in real time; when it is stepped, {crash}");
            return Ok((
                TrialResult { obstacle: Some(obstacle), prevents_boot: true, ..TrialResult::default() },
                true,
            ));
        }

        // After an earlier failure, a refusal may have the same cause, such as a missing file.
        let is_doubtful = result.obstacle.is_some() && !failures.is_empty();
        failures.extend(own);
        Ok((result, is_final && !is_doubtful))
    }

    /// Real time comes first, because most failed boots are mistakes in the description.
    fn boots_only_in_real_time(&self, stepped: &Admitted<Plan>) -> Result<bool> {
        let plain = trials::boot_in_real_time(stepped);
        let mut failures = Vec::new();
        let (result, _) = self.perform(Trial::RealTime, &stepped.admit(plain)?, &mut failures);
        if !failures.is_empty() || result.obstacle.is_some() {
            return Ok(false);
        }

        for seed in stepped.seed + 1..stepped.seed + BOOT_SEEDS {
            let mut failures = Vec::new();
            self.perform(
                Trial::Stepping,
                &stepped.admit(Plan { seed, ..Plan::clone(stepped) })?,
                &mut failures,
            );
            if failures.first().and_then(failed_boot).is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the result, and whether later commands can rely on it.
    fn perform(
        &self,
        trial: Trial,
        plan: &Admitted<Plan>,
        failures: &mut Vec<Result<RunResult>>,
    ) -> (TrialResult, bool) {
        let refused =
            |reason: &str| TrialResult { obstacle: Some(reason.to_owned()), ..TrialResult::default() };
        let unfinished = || {
            self.was_cut_short.set(true);
            (refused("its calibration run did not finish"), false)
        };
        if (self.is_over)() {
            return unfinished();
        }

        event::emit(RunEvent::Calibrating { system: plan.system_label(), feature: trial.to_string() });
        let runner = Runner {
            name: "calibration".to_owned(),
            keep_going: true,
            watches_programs: true,
            ..Runner::new(self.directory.join("calibration"), None)
        };

        let meter = Meter::start();
        let is_over = || {
            meter.sample();
            // A stepped run that computes sends no events, which would otherwise keep the display alive.
            event::emit(RunEvent::Tick);
            (self.is_over)()
        };
        let ran = match runner.run_until(plan, &is_over) {
            Ok(Some(ran)) if !ran.is_cut_short || ran.found.has_failure() => ran,
            Ok(_) => return unfinished(),
            Err(_) if is_interrupted() => return unfinished(),
            // Many stores count votes only when an answer arrives, which is all that Figure 2 asks for.
            Err(error) if trial == Trial::OneNode && error.origin == ErrorOrigin::SlowBoot => {
                return (refused("a single node does not serve"), true);
            }
            Err(mut error) => {
                let result = refused(&error.message);
                // A node that exits in order has refused. A hang may be a limitation or a bug, and only the
                // user knows which.
                let is_refusal = trial.nodes().is_some() && error.origin == ErrorOrigin::ExitAtBoot;
                let is_slow = error.origin == ErrorOrigin::SlowBoot;
                if is_slow && trial != Trial::Stepping && (trial != Trial::RealTime || plan.measures_disks) {
                    error.message += &format!("; {}", trial.way_out());
                }
                if !is_refusal {
                    failures.push(Err(error.within(format!("the calibration run with {trial}"))));
                }
                return (result, is_refusal);
            }
        };

        let symptoms = symptoms(&ran.found.findings);
        let doubts = symptoms.iter().filter(|(symptom, _)| is_obstacle(symptom));
        // A run that cannot be stepped has also ended early and checked nothing, but these are only
        // consequences.
        let cause = doubts.min_by_key(|(symptom, _)| {
            (symptom.kind != SymptomKind::Unknown(UnknownReason::NotSteppable), symptom.kind)
        });

        let history = read_plan_and_history(&ran.run).ok().map(|(_, history, _)| history);
        let is_proven = cause.is_none_or(|(symptom, _)| proves_limit(trial, symptom));
        let ended_early = |symptom: &Symptom| symptom.kind == SymptomKind::Unknown(UnknownReason::Incomplete);
        let was_disturbed = (cause.is_some_and(|(symptom, _)| ended_early(symptom))
            && !ran.found.has_failure())
            || symptoms.iter().any(|(symptom, _)| symptom.is_overload())
            || history.iter().any(|history| overload::occurred(history, 0, history.last_time()));
        let mut result = TrialResult {
            prevents_boot: false,
            obstacle: cause.map(|(_, text)| text.clone()),
            demand: meter.demand(plan, ran.cpu_s),
            measured: history.and_then(|history| Measured::from_run(plan, &history)),
        };
        if was_disturbed {
            // That explains the doubts of the run, which has also used less CPU than a complete run needs.
            result.obstacle = None;
            result.demand.processors = None;
        }

        let has_failed = ran.found.has_failure();
        if has_failed {
            failures.push(Ok(ran));
        }
        (result, is_proven && !has_failed && !was_disturbed && !(self.is_over)())
    }
}

/// Measures the timers for a single plan. That costs more than its run, so it is done only for step commands
/// that could otherwise go wrong: all of them if the harness does not set the timeout, and a read under a
/// lease. The timers of a built-in system are known.
///
/// # Errors
///
/// Fails if the machine cannot be probed.
pub(crate) fn measure_for(planner: &Planner, plan: &Plan, results: &Path) -> Result<Option<Measured>> {
    let depends_on_timers = plan.schedule.steps().any(|step| match step.unmarked() {
        Instruction::StepCommand(StepCommand::Read(_)) => !plan.system().passes("lease_reads"),
        Instruction::StepCommand(_) => !plan.system().passes("election_ms"),
        _ => false,
    });
    if !depends_on_timers || plan.system().is_built_in {
        return Ok(None);
    }

    let calibrated = Calibrator::new(results, &is_interrupted).calibrate(planner, &[Trial::Stepping])?;
    calibrated.stepped_boot.map_or(Ok(()), Err)?;
    // The run itself will meet an error too, such as a failed boot.
    for failed in calibrated.failures.iter().flatten() {
        event::warn(format!("the calibration run has failed; see {}", short_path(&failed.run.report())));
    }
    Ok(calibrated.calibration.measured)
}

/// Whether a symptom of a trial rules out its mode or its size. A violation is a bug of the system, and is
/// reported. Some doubts concern a log, a status or an action, and every run has them until the description
/// is corrected.
fn is_obstacle(symptom: &Symptom) -> bool {
    use UnknownReason::{ContraryEvidence, MissingEvidence, UnprovenHeal, UnreadableResponse};
    let is_of_description = matches!(
        symptom.kind,
        SymptomKind::Unknown(ContraryEvidence | MissingEvidence | UnprovenHeal | UnreadableResponse)
    );
    symptom.verdict() == Verdict::Unknown && !is_of_description
}

/// Whether this obstacle is a property of the system, which would recur in every trial.
fn proves_limit(trial: Trial, symptom: &Symptom) -> bool {
    match symptom.kind {
        SymptomKind::Unknown(UnknownReason::NotSteppable) => true,
        // The whole run has passed, and a cluster of this size has not served.
        SymptomKind::Unknown(UnknownReason::NotExercised) => trial.nodes().is_some(),
        _ => false,
    }
}

/// Returns how a trial has failed, if that was during its boot.
fn failed_boot(ran: &Result<RunResult>) -> Option<String> {
    let ran = match ran {
        Ok(ran) => ran,
        Err(error) if error.is_accident() || is_interrupted() => return None,
        Err(error) => return Some(error.bare_message.clone().unwrap_or(error.message.clone())),
    };
    let (_, history, _) = read_plan_and_history(&ran.run).ok()?;
    let symptoms = symptoms(&ran.found.findings);
    let (_, text) = symptoms.iter().find(|(symptom, _)| symptom.is_of_system())?;
    history.stage_start(RunStage::Drive).is_none().then(|| text.clone())
}

/// Measures the processes of a trial. No other run is in progress during a calibration.
struct Meter {
    began: Instant,
    sampled: Cell<Instant>,
    peak_bytes: Cell<u64>,
}

impl Meter {
    fn start() -> Self {
        let began = Instant::now();
        Self { began, sampled: began.into(), peak_bytes: Cell::default() }
    }

    fn sample(&self) {
        if self.sampled.get().elapsed() >= SAMPLE_PERIOD {
            self.peak_bytes.set(bytes_of_descendants().max(self.peak_bytes.get()));
            self.sampled.set(Instant::now());
        }
    }

    /// Derives the demand under faults from the trial, which has just ended after using `cpu_s`.
    fn demand(&self, plan: &Plan, cpu_s: f64) -> Demand {
        let elapsed = self.began.elapsed();
        // The cluster is idle while it waits for its first election.
        let idle = Duration::from_millis(plan.election_ms()).min(elapsed / 2);
        let share = PEAK_LOAD / plan.node_ids().len() as f64;
        Demand {
            processors: Some(share * cpu_s / (elapsed - idle).as_secs_f64()),
            bytes: (share * self.peak_bytes.get() as f64) as u64,
        }
    }
}

/// A digest of all that the result of a trial depends on: the system, the build of the harness, and the
/// machine.
fn key(trial: Trial, plan: &Plan, code: Option<&CodeVersion>) -> Result<String> {
    let machine = machine()?;
    let lacks = [Needs::Packets, Needs::Clocks, Needs::Steps].map(|needs| machine.missing(needs).is_some());
    // The program of a script is its interpreter, which says nothing about an edit.
    let scripts = plan.described.iter().flat_map(DescriptionFile::own_files);
    let scripts: Vec<_> = scripts.map(|path| sha256(&path).ok()).collect();

    let inputs = serde_json::json!([
        (scripts, code),
        (
            trial,
            &plan.system,
            &plan.described,
            &plan.program,
            &plan.settings,
            plan.nodes,
            plan.measures_disks,
            plan.stepped
        ),
        (&plan.workload, plan.expectations.consistency.to_string(), plan.recovery_limit_ms),
        fs::metadata("/proc/self/exe").and_then(|harness| harness.modified()).ok(),
        fs::read_to_string("/proc/version").ok(),
        cores(),
        lacks,
        sandbox::time::can_control_timerfd(),
    ]);
    Ok(sha256_of(inputs.to_string().as_bytes()))
}

/// Opens and locks the file of a result, so that shards on one machine share one trial. `None` if there is no
/// cache.
fn open_stored(key: &str, is_over: &dyn Fn() -> bool) -> Option<File> {
    let directory = systems::fetch::cache().ok()?.join("calibrations");
    fs::create_dir_all(&directory).ok()?;
    let file = File::options().create(true).read(true).append(true).open(directory.join(key)).ok()?;
    // Some network file systems have no locks.
    let mut is_announced = false;
    while let Err(fs::TryLockError::WouldBlock) = file.try_lock() {
        if !std::mem::replace(&mut is_announced, true) {
            event::warn("waiting for another command that calibrates the same system");
        }
        if is_over() {
            return None;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Some(file)
}
