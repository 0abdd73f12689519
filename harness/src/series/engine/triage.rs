//! The runs that a series spends on its failures: replays and shrinking.
//!
//! A night replays each committed regression scenario, and each failure that earlier nights have left open:
//! once with the recorded seed, and then with tonight's. The runner takes the required replays before all
//! other runs, and the rest last. An open failure is also shrunk, to find the faults that it needs.
//!
//! A known bug must not use up the night, so all this shares one [`Allowance`] of time. Only the
//! [`REQUIRED_REPLAYS`] are exempt, and the one replay that shows whether a new failure repeats exactly. A
//! violation in any of these runs is journaled like every other.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use systems::error::{Error, Result};

use super::prepare::PreparedCase;
use super::worker::{TRIAGE_RUNS, Worker};
use super::{killed, occurrences};
use crate::failures::{Failure, Occurrence, Regression, Reproduction, RunPurpose, Signature, State};
use crate::os::pool::cores;
use crate::plan::consent::Admitted;
use crate::plan::recorded::with_system;
use crate::plan::{Plan, SHARED_TEST, settings};
use crate::report::print_progress;
use crate::reproduce::failure::{RunOccurrence, history_digest};
use crate::reproduce::local::calibrated_here;
use crate::reproduce::replay::{
    REPLAYS, Replay, ReplayOutcome, Sought, neighbours, nth_replay, real_time_control,
};
use crate::reproduce::scenario::{self, programs_of};
use crate::reproduce::shrink::{STATE_FILE, ShrinkOptions};
use crate::results::argument::Record;
use crate::results::exact::Exactness;
use crate::results::locate::folders;
use crate::results::run_dir::RunDir;
use crate::results::symptom::system_of;
use crate::run::child::{RunResult, is_interrupted};
use crate::run::warn;
use crate::series::journal::encode::digest;
use crate::series::journal::first_seed;
use crate::series::journal::observations::{Observation, regression_name};
use crate::spec::RunSpec;

/// The budget of a series that has none.
const UNLIMITED: Duration = Duration::from_hours(24 * 365);

/// Without `--shrink-budget`, the time for shrinking one failed test. Its scenario is short and stepped.
const TEST_SHRINK_TIME: Duration = Duration::from_secs(15);
/// Further tests are shrunk only while all replays and shrinking have taken at most this share of the time.
const TEST_SHRINK_SHARE: f64 = 0.2;

/// A night needs this many runs of each regression scenario, whatever its budget: one with the recorded seed,
/// and one with a new seed.
const REQUIRED_REPLAYS: u32 = 2;

pub(crate) struct Triage<'a> {
    worker: &'a Worker<'a>,
    /// What this shard replays, the regression scenarios first.
    pub subjects: Vec<Subject>,
    allowance: Mutex<Allowance>,
    began: Instant,
    /// The end of the budget.
    deadline: Instant,
    /// The time limit for shrinking one failure.
    shrink_time: Duration,
    /// The IDs of the occurrences that this attempt has tried to shrink.
    tried: Mutex<BTreeSet<String>>,
}

/// A regression scenario or an open failure, with a plan for tonight's programs.
pub(crate) struct Subject {
    name: String,
    title: String,
    pub case: usize,
    pub plan: Admitted<Plan>,
    sought: Sought,
}

/// Why a night replays a scenario.
enum Origin {
    /// It has closed the failure with this name.
    Regression(String),
    /// Its failure is open. If a test has found that, the replays count as runs of this test.
    Open { test: Option<String> },
}

impl Subject {
    pub(crate) fn requires(&self, nth_replay: u32) -> bool {
        self.sought.regression.is_some() && nth_replay < REQUIRED_REPLAYS
    }
}

/// A stopwatch that runs while any replay or shrinking is in progress.
struct Allowance {
    total: Duration,
    spent: Duration,
    users: u32,
    read_at: Instant,
}

impl Allowance {
    fn spent(&mut self) -> Duration {
        if self.users > 0 {
            self.spent += self.read_at.elapsed();
        }
        self.read_at = Instant::now();
        self.spent
    }
}

impl<'a> Triage<'a> {
    /// Plans the replays. `left` is what earlier attempts have left of the `budget`.
    pub(crate) fn new(
        worker: &'a Worker<'a>,
        budget: Option<Duration>,
        left: Option<Duration>,
        shrink_time: Duration,
    ) -> Result<Self> {
        let header = &worker.journal.header;
        let observed = worker.journal.observations();
        let failures = observed.failures(&header.label);
        let regressions = observed.saved.regressions.clone();
        let spent = observed.spent;
        drop(observed);

        let total = budget.unwrap_or(UNLIMITED).mul_f64(worker.policy.triage_share);
        let mut triage = Self {
            worker,
            subjects: Vec::new(),
            allowance: Mutex::new(Allowance { total, spent, users: 0, read_at: Instant::now() }),
            began: Instant::now(),
            deadline: Instant::now() + left.unwrap_or(UNLIMITED),
            shrink_time,
            tried: Mutex::default(),
        };

        for (file, regression) in regressions {
            let Regression { failure, signature, reproduction, .. } = regression.clone();
            let name = regression_name(&file, &regression);
            triage.add(name, file, Origin::Regression(failure), signature, &reproduction)?;
        }

        for Failure { state, example, new, .. } in failures {
            // Tonight's lone runs may still explain the failure of a shared run.
            if state == State::Open
                && new.is_empty()
                && example.awaits.is_empty()
                && !example.reproduction.retired
            {
                let signature = Signature::from_example(&example);
                let origin = Origin::Open { test: example.test().map(str::to_owned) };
                triage.add(example.own_name(), example.title(), origin, signature, &example.reproduction)?;
            } else {
                triage.note_if_retired(&example.system, &example.reproduction)?;
            }
        }

        // If the time does not suffice for all, each night begins with others.
        let order = |subject: &Subject| (!subject.requires(0), digest(&(&header.label, &subject.name)));
        triage.subjects.sort_by_cached_key(order);
        Ok(triage)
    }

    /// Returns the cases that can run a scenario. Entries and systems can be renamed and moved, so either the
    /// name of the system or the options that select the programs must be the same.
    fn candidates(&self, system: &str, wanted: &RunSpec) -> Vec<(usize, &'a Admitted<Plan>)> {
        let mut candidates = Vec::new();
        for (case, prepared) in self.worker.cases.iter().enumerate() {
            let Some(programs) = prepared.config() else { continue };
            let has_programs =
                wanted.cluster.system.is_some() && programs_of(programs).cluster == wanted.cluster;
            if has_programs || system_of(programs) == system {
                candidates.push((case, programs));
            }
        }
        candidates
    }

    /// Journals that no case runs the system of a scenario, if that is so. Returns whether it is.
    fn note_if_retired(&self, system: &str, reproduction: &Reproduction) -> Result<bool> {
        let is_retired = self.candidates(system, &reproduction.programs).is_empty();
        if is_retired {
            self.worker.journal.observe(Observation::Retired(system.to_owned()))?;
        }
        Ok(is_retired)
    }

    /// Plans a scenario with the programs of the case that fits best. The expectation of that case judges the
    /// run, so among equal ones it is the strictest.
    fn plan(
        &self,
        signature: &Signature,
        reproduction: &Reproduction,
        test: Option<String>,
    ) -> Result<(usize, Admitted<Plan>)> {
        let system = &signature.system;
        let wanted = &reproduction.programs;
        let candidates = self.candidates(system, wanted);

        let misfit = |&&(case, programs): &&(usize, &Admitted<Plan>)| {
            let own = programs_of(programs);
            let PreparedCase { case, conduct, .. } = &self.worker.cases[case];
            (
                own.cluster != wanted.cluster,
                conduct.test.as_deref() != test.as_deref().map(|test| test.trim_start_matches(SHARED_TEST)),
                own.other_version != wanted.other_version,
                settings::fixed(programs, &case.spec) != signature.settings,
                case.expect.leniency(),
            )
        };
        let &(case, programs) = candidates.iter().min_by_key(misfit).expect("the system is not retired");

        let chosen = programs_of(programs).cluster;
        if chosen != wanted.cluster
            && candidates.iter().any(|(_, other)| programs_of(other).cluster != chosen)
        {
            return Err(Error::usage(format!(
                "the suite has several systems named {system}; rename one, or select one in `programs`"
            )));
        }

        let mut programs = programs.clone();
        if scenario::is_stepped(reproduction) {
            programs = calibrated_here(&programs, &self.worker.options.results)?;
        }
        let plan = scenario::plan(reproduction, &programs)?;
        let name = Some(self.worker.cases[case].case.name.clone());
        Ok((case, plan.admit(Plan { test, case: name, ..Plan::clone(&plan) })?))
    }

    /// Adds a subject, if it belongs to this shard and can run.
    fn add(
        &mut self,
        name: String,
        title: String,
        origin: Origin,
        signature: Signature,
        reproduction: &Reproduction,
    ) -> Result<()> {
        // A hash of the name assigns each subject to one shard, without any coordination.
        let is_ours = self.worker.options.shard.has(0, digest(&name).bytes().map(u64::from).sum());
        if self.note_if_retired(&signature.system, reproduction)? || !is_ours {
            return Ok(());
        }

        let (regression, test) = match origin {
            Origin::Regression(failure) => (Some(failure), None),
            Origin::Open { test } => (None, test),
        };
        match self.plan(&signature, reproduction, test) {
            Ok((case, plan)) => {
                let has_other_mode = scenario::is_stepped(reproduction) != plan.stepped;
                let sought =
                    Sought { regression, has_other_mode, ..Sought::in_scenario(signature.symptoms, &plan) };
                self.subjects.push(Subject { name, title, case, plan, sought });
                Ok(())
            }
            Err(error) => {
                let outcome = ReplayOutcome::Inconclusive(format!("it cannot run: {}", error.message));
                let replay = Replay { is_varied: false, outcome, run: None };
                self.worker.journal.observe(Observation::Replayed { name, replay })
            }
        }
    }

    /// What is left of the allowance and of the budget.
    fn left(&self) -> Duration {
        let mut allowance = self.allowance.lock();
        let spent = allowance.spent();
        allowance.total.saturating_sub(spent).min(self.deadline.saturating_duration_since(Instant::now()))
    }

    /// Whether the budget has no more time left than the allowance has.
    pub(crate) fn needs_rest_of_budget(&self) -> bool {
        let mut allowance = self.allowance.lock();
        let spent = allowance.spent();
        self.deadline.saturating_duration_since(Instant::now()) <= allowance.total.saturating_sub(spent)
    }

    /// Does some work at the expense of the allowance.
    fn spend<T>(&self, work: impl FnOnce() -> T) -> Result<T> {
        let count_user = |change| {
            let mut allowance = self.allowance.lock();
            let spent = allowance.spent();
            allowance.users = allowance.users.saturating_add_signed(change);
            spent
        };
        count_user(1);
        let result = work();
        self.worker.journal.observe(Observation::Spent(count_user(-1))).map(|()| result)
    }

    /// Returns the number of the next replay of a subject, if it needs one and there is time.
    pub(crate) fn next_replay(&self, subject: &Subject) -> Option<u32> {
        let replays = self.worker.journal.observations().replays_of(&subject.name);
        let done = replays.0.len() as u32;
        let left = self.left();
        let is_due = if replays.has_recurred() {
            false
        } else if subject.requires(done) {
            true
        } else if done < neighbours(&subject.plan) {
            !left.is_zero()
        } else {
            // Further replays leave half of the time for shrinking.
            done < REPLAYS && !replays.are_mostly_inconclusive() && 2 * left > self.allowance.lock().total
        };
        is_due.then_some(done)
    }

    /// Performs and journals the `nth` replay of a subject.
    pub(crate) fn replay(&self, subject: &Subject, nth: u32) -> Result<()> {
        let mut plan = nth_replay(&subject.plan, nth);
        if nth > 0 {
            // The first seed of the night keeps each night from repeating the randomness of the one before.
            plan.seed = plan.seed.wrapping_add(first_seed(&self.worker.journal.header.label).unwrap_or(0))
                & crate::plan::SEED_MAX;
        }
        let plan = subject.plan.admit(plan)?;

        let ran = if subject.requires(nth) {
            self.worker.runner().run(&plan).map(Some)
        } else {
            self.spend(|| self.worker.runner().run_until(&plan, &|| self.left().is_zero()))?
        };
        let ran = ran.map(|ran| ran.or_else(|| killed::failure_of_killed(self.worker, &plan)));
        let Some(ran) = ran.transpose() else { return Ok(()) };

        if is_interrupted() {
            return Ok(());
        }
        let replay = subject.sought.replay(&plan, nth > 0, &ran);
        print_progress(&format!("replay of {} · {}", subject.title, replay.to_text()));

        match ran {
            Ok(ran) => {
                let needs_run = occurrences::observe(self.worker, subject.case, &ran, &subject.sought)?;
                // The report names the run of a replay that has not passed.
                let is_valid =
                    matches!(replay.outcome, ReplayOutcome::Passed | ReplayOutcome::AbsentInOtherMode);
                if is_valid && !needs_run && !self.worker.options.keeps_runs {
                    ran.run.remove()?;
                }
            }
            Err(error) => {
                occurrences::observe_error(
                    self.worker,
                    subject.case,
                    &error,
                    &plan,
                    RunPurpose::Other,
                    &subject.sought,
                )?;
            }
        }

        self.worker.journal.observe(Observation::Replayed { name: subject.name.clone(), replay })
    }

    /// Shrinks the open failures whose cause is not known, one at a time, because each may use all CPUs. Then
    /// replays the new ones.
    pub(crate) fn shrink_open(&self) -> Result<()> {
        while let Some(occurrence) = self.next_to_shrink() {
            let budget = self.time_for(&occurrence);
            let remark = self.spend(|| self.shrink(&occurrence, budget))?;
            // After an error, a run may have a failure that the journal lacks.
            if remark.is_ok() {
                self.remove_trials(&occurrence);
            }
            if let Some(text) = remark.unwrap_or_else(|error| Some(format!("not shrunk: {}", error.message)))
            {
                self.worker.journal.observe(Observation::Remark { id: occurrence.id, text })?;
            }
        }
        while let Some(occurrence) = self.next_to_compare() {
            let text =
                self.compare(&occurrence).unwrap_or_else(|error| format!("no replay: {}", error.message));
            self.worker.journal.observe(Observation::Compared { id: occurrence.id, text })?;
        }
        Ok(())
    }

    /// Returns the best recorded occurrence of a failure that is new tonight, and has had no exact replay
    /// yet.
    fn next_to_compare(&self) -> Option<Occurrence> {
        let header = &self.worker.journal.header;
        if !self.worker.policy.checks_exactness || is_interrupted() {
            return None;
        }
        let observed = self.worker.journal.observations();
        for failure in observed.failures(&header.label) {
            let is_compared =
                failure.new.iter().any(|occurrence| observed.comparisons.contains_key(&occurrence.id));
            if failure.state == State::Open
                && failure.earlier.is_empty()
                && !is_compared
                && let Some(best) = failure.new.into_iter().find(|occurrence| occurrence.run.is_some())
            {
                return Some(best);
            }
        }
        None
    }

    /// Replays the record of an occurrence, and says whether that is exact. The answer changes no state of a
    /// failure.
    fn compare(&self, occurrence: &Occurrence) -> Result<String> {
        let (case, run) = self.origin(occurrence)?;
        let record = Record::from_run(&run)?;
        let plan = self.admit(case, record.plan_to_run()?)?;
        if !plan.stepped {
            return Ok("its run was in real time, so it cannot repeat exactly".to_owned());
        }
        if let Some(reason) = record.stepping().and_then(|stepping| stepping.inexact.as_ref()) {
            return Ok(format!("its run cannot repeat exactly: {reason}"));
        }
        let runner = self.worker.runner();
        let ran = runner.like(&record).unwrap_or(runner).run(&plan)?;
        let exactness = Exactness::from_records(&record, &Record::from_run(&ran.run)?)?;
        // The same run does not count as another occurrence. But if the record was cut short, its replay is
        // the better example.
        if exactness.divergence.is_none() && exactness.until.is_none() {
            ran.run.remove()?;
        } else {
            occurrences::observe(self.worker, case, &ran, &Sought::default())?;
        }
        Ok(format!("its replay is {}", crate::report::replay::summary(&exactness)))
    }

    /// Admits the plan of a run of this case. The copy of an inherited run lacks its description.
    fn admit(&self, case: usize, recorded: &Plan) -> Result<Admitted<Plan>> {
        let prepared = &self.worker.cases[case];
        let programs = &prepared.planner()?.base;
        programs.admit(Plan {
            case: Some(prepared.case.name.clone()),
            ..with_system(recorded, programs.system())
        })
    }

    /// Returns the case and the run of an occurrence of this series.
    fn origin(&self, occurrence: &Occurrence) -> Result<(usize, RunDir)> {
        let Worker { cases, journal, .. } = self.worker;
        let case = cases.iter().position(|prepared| prepared.case.name == occurrence.case).unwrap_or(0);
        Ok((case, RunDir::open(&journal.directory.join(occurrence.run.clone().unwrap_or_default()))?))
    }

    fn next_to_shrink(&self) -> Option<Occurrence> {
        if is_interrupted() {
            return None;
        }
        let failures = self.worker.journal.observations().failures(&self.worker.journal.header.label);
        let mut tried = self.tried.lock();
        for failure in failures {
            if failure.state != State::Open
                || failure.occurrences().any(Occurrence::is_shrunk)
                || failure.new.iter().any(|occurrence| tried.contains(&occurrence.id))
            {
                continue;
            }

            let can_shrink = |occurrence: &Occurrence| {
                occurrence.run.is_some()
                    && !occurrence.reproduction.retired
                    && !self.time_for(occurrence).is_zero()
            };
            // For a partly shrunk failure, this is its replay. So shrinking continues where an earlier night
            // has stopped. A run of the search comes before a test, because its acceptance needs the faults.
            let with_run = failure.new.into_iter().filter(can_shrink);
            if let Some(smallest) = with_run.min_by_key(|it| {
                (
                    it.source == RunPurpose::Calibration,
                    it.is_shared,
                    it.test().is_some(),
                    it.fixed.len(),
                    it.lead().faults.len(),
                )
            }) {
                tried.insert(smallest.id.clone());
                return Some(smallest);
            }
        }
        None
    }

    /// The time limit for shrinking this occurrence now.
    fn time_for(&self, occurrence: &Occurrence) -> Duration {
        if occurrence.test().is_none() || self.worker.options.shrink_budget.is_some() {
            return self.shrink_time.min(self.left());
        }
        let spent = self.allowance.lock().spent();
        let is_within_share =
            spent <= self.began.elapsed().mul_f64(TEST_SHRINK_SHARE).max(TEST_SHRINK_TIME / 2);
        if is_within_share { TEST_SHRINK_TIME.min(self.left()) } else { Duration::ZERO }
    }

    fn directory_for(&self, shrunk: &Occurrence) -> PathBuf {
        self.worker.journal.directory.join(TRIAGE_RUNS).join(shrunk.own_name())
    }

    /// Deletes the judged runs of the shrinker that no occurrence needs, and its state, which refers to them.
    /// A later attempt continues from the smallest run.
    fn remove_trials(&self, shrunk: &Occurrence) {
        if self.worker.options.keeps_runs || is_interrupted() {
            return;
        }
        let observed = self.worker.journal.observations();
        let needed: BTreeSet<_> = observed.new.values().filter_map(|known| known.run.clone()).collect();
        drop(observed);

        let directory = self.directory_for(shrunk);
        for run in folders(directory.join("runs")).flat_map(folders).flat_map(|path| RunDir::open(&path)) {
            let is_needed = self.worker.relative(run.path()).is_none_or(|path| needed.contains(&path));
            if !is_needed && run.findings().exists() {
                warn(run.remove());
            }
        }
        // Shrinking may have ended before it had a state.
        let _ = std::fs::remove_file(directory.join(STATE_FILE));
    }

    /// Shrinks the first violation of an occurrence, and journals the result. Returns a remark for the
    /// report, if there is one.
    fn shrink(&self, open: &Occurrence, budget: Duration) -> Result<Option<String>> {
        let Worker { cases, journal, options, .. } = self.worker;
        let (case, run) = self.origin(open)?;
        let symptom = &open.lead().symptom;
        // A doubt, such as a failed boot, cannot be shrunk.
        let Some(failure) = RunOccurrence::find(&run, symptom)? else { return Ok(None) };
        let plan = self.admit(case, &failure.plan)?;
        let fitting = cores() as f64 / cases[case].processors(&plan).max(1.0);
        let observe =
            |ran: &RunResult| occurrences::observe(self.worker, case, ran, &Sought::default()).map(drop);
        print_progress(&format!("shrinking {}", open.title()));
        let shrinking = ShrinkOptions {
            failure: &failure,
            plan: &plan,
            directory: &self.directory_for(open),
            jobs: options.jobs.or(Some((fitting as u32).max(1))),
            budget,
            on_failure: &observe,
            on_smaller: &|_| Ok(()),
        };
        let Some(smallest) = shrinking.run()? else {
            return Ok(Some(format!(
                "shrinking of seed {} ended before any of its runs had failed",
                open.seed
            )));
        };
        // The journal has the whole occurrence, including its accepted violations.
        let mut whole = journal.observations().new[&open.id].clone();
        smallest.apply(&mut whole);
        whole.is_cut_short = false;
        // The smallest run becomes the example, whose history must give the same name as the report.
        whole.history = history_digest(&Record::from_run(&RunDir::open(&smallest.run)?)?.evidence.history);
        whole.run = self.worker.relative(&smallest.run);
        print_progress(&format!("  {}", whole.cause()));
        journal.observe(Observation::Occurred(whole.clone().into()))?;

        // Stepped clocks may have caused the failure. One run in real time shows whether it recurs without
        // them.
        let plan = scenario::plan(&whole.reproduction, &plan)?;
        let Some(control) = real_time_control(symptom, &plan) else { return Ok(None) };
        if self.left().is_zero() || open.test().is_some() {
            return Ok(None);
        }
        let ran = self.worker.runner().run_until(&plan.admit(control)?, &|| self.left().is_zero());
        let Some(ran) = ran.transpose() else { return Ok(None) };
        ran.iter().try_for_each(observe)?;
        let replay = Sought::in_scenario(open.symptoms(), &plan).replay(&plan, false, &ran);
        Ok(Some(format!("in real time, {}", replay.to_text())))
    }
}
