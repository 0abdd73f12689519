//! The extra runs with which a series investigates its failures.
//!
//! The [parent module](super) defines the terms. A *series* is many runs with one report, a *night* is the nightly series of
//! one date, and a *failure* collects the *occurrences*, in single runs, of what seems to be one bug. A failure is *accepted*
//! if a person has decided that it may occur. To *shrink* it is to remove faults from its plan as long as it recurs.
//!
//! There are three kinds of extra runs. `tracker` defines the two kinds of replay and the sets of faults that appear here.
//!
//! - **Replay.** A night begins by running the plans of the failures that it knows, to see whether they are fixed or have
//!   returned.
//! - **Attribution.** An occurrence with the symptoms of an accepted failure may still be a new bug. A run of a search has many
//!   faults, so the presence of the accepted ones says little. The plan therefore runs again without each accepted fault, and
//!   the acceptance applies only if the failure vanishes each time.
//! - **Shrinking.** Any other new failure is shrunk at once, to find the faults that it needs.
//!
//! Replays get up to half of the budget, and so does shrinking. Runs that decide whether a night passes may exceed the budget.
//!
//! The invariant: this module keeps no conclusions. It journals each result as an observation, and the tracker derives the
//! states.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use checkers::{Budget, CHECKERS};
use nemesis::script::Schedule;
use parking_lot::Mutex;

use super::encode::digest;
use super::tracker::{Observation, Occurrence, Source, State, TrackedFailure, Tracker};
use super::work::{TRIAGE_RUNS, Worker};
use crate::error::{Error, Result};
use crate::os::pool::cores;
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::print_progress;
use crate::reproduce::failure::{Failure, FaultNames, StoredPlan, has_all, includes, injected};
use crate::reproduce::local::{build_of, selector_of, with_programs};
use crate::reproduce::record::{Decision, FailureRecord, SimilarRun};
use crate::reproduce::replay::{Replay, ReplayOutcome, in_normal_time, varied};
use crate::reproduce::saved;
use crate::reproduce::shrink::{ShrinkOptions, remove_faults, replace_fault};
use crate::results::evidence::read_evidence;
use crate::results::findings::{SavedFindings, read_findings};
use crate::results::run_dir::RunDir;
use crate::results::signature::system_of;
use crate::run::child::{RunResult, Runner, is_interrupted};
use crate::spec::ClusterSpec;

/// The maximum number of occurrences of one failure that a series tries to shrink while its cause is unclear.
const SHRINKS_MAX: usize = 3;
/// The number of runs without an accepted fault that must pass: one with the recorded randomness, and one with new.
const ATTRIBUTION_RUNS: u32 = 2;
/// The deadline of a series without a budget.
const UNLIMITED: Duration = Duration::from_hours(24 * 365);

pub(super) struct Triage<'a> {
    worker: &'a Worker<'a>,
    /// The end of the budget.
    deadline: Instant,
    /// The time limit for shrinking one failure.
    shrink_time: Duration,
    progress: Mutex<TriageProgress>,
}

#[derive(Default)]
struct TriageProgress {
    /// The occurrences whose attribution or shrinking has begun, by name: `false` while it is in progress, `true` when it has
    /// ended. An occurrence is never attributed and shrunk at the same time.
    attributed: BTreeMap<String, bool>,
    shrunk: BTreeMap<String, bool>,
    /// What is left of the half of the budget that shrinking may use.
    shrinking_left: Duration,
    /// What is left of the reserve by which shrinking may exceed the budget, to show that an acceptance covers a failure.
    reserve_left: Duration,
}

impl<'a> Triage<'a> {
    /// `left` is the rest of the budget.
    pub(super) fn new(worker: &'a Worker<'a>, left: Option<Duration>, shrink_time: Duration) -> Self {
        let left = left.unwrap_or(UNLIMITED);
        let progress = Mutex::new(TriageProgress {
            shrinking_left: left / 2,
            reserve_left: shrink_time,
            ..TriageProgress::default()
        });
        Self { worker, deadline: Instant::now() + left, shrink_time, progress }
    }

    /// The failures as of now. Without the numbers of ordinary runs, their rates in those runs are empty.
    fn failures(&self, tracker: &Tracker) -> Vec<TrackedFailure> {
        tracker.failures(&self.worker.journal.header.label, &BTreeMap::new())
    }

    fn remark(&self, name: &str, text: String) -> Result<()> {
        self.worker.journal.observe(Observation::Remark { name: name.to_owned(), text })
    }

    fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns the case whose programs a test of this failure uses: the first of `names`, or, if the suite no longer has that
    /// one, any case that selects the same system and programs.
    fn case_of(&self, failure: &Failure, names: &[String]) -> Result<usize> {
        let cases = self.worker.cases;
        let plan =
            |case: usize| cases[case].config().filter(|plan| system_of(plan) == failure.signature.system);
        let own = (0..cases.len())
            .find(|&case| names.first() == Some(&cases[case].case.name) && plan(case).is_some());
        own.or_else(|| {
            (0..cases.len())
                .find(|&case| plan(case).is_some_and(|plan| selector_of(plan) == failure.selector))
        })
        .ok_or_else(|| Error::harness("no case of the suite can run its programs"))
    }

    /// Returns a stored plan with tonight's programs of this case.
    fn admit(&self, case: usize, plan: &StoredPlan) -> Result<Admitted<Plan>> {
        with_programs(&plan.read()?, &self.worker.cases[case].planner()?.base)
    }

    /// Returns a runner whose runs continue after a violation, with as many in parallel as `--jobs` or the CPUs allow.
    fn runner(&self, case: usize, plan: &Plan) -> Runner {
        let fitting = cores() as f64 / self.worker.cases[case].processors(plan).max(1.0);
        let jobs = self.worker.options.jobs.unwrap_or((fitting as u32).max(1));
        Runner { keep_going: true, jobs, ..self.worker.runner() }
    }

    /// Returns a runner for tests of one failure, with a directory of their own. These tests deliberately do not journal every
    /// repetition of the failure. Among the ordinary runs, `collect_interrupted` would take those for killed runs and turn them
    /// into new occurrences, which would be tested in turn.
    fn tester(&self, case: usize, plan: &Plan, name: &str) -> Runner {
        Runner { results: self.directory(name).join("runs"), ..self.runner(case, plan) }
    }

    fn directory(&self, name: &str) -> PathBuf {
        self.worker.journal.directory.join(TRIAGE_RUNS).join(name)
    }

    /// Replays the known failures of this shard. They share half of the budget.
    pub(super) fn replay_known(&self) -> Result<()> {
        let mut failures = self.failures(&self.worker.journal.tracker());
        // A hash of the name assigns each failure to one shard, without any coordination.
        failures.retain(|tracked| {
            let number = digest(tracked.name()).bytes().map(u64::from).sum();
            tracked.state != State::New && tracked.needs_replay() && self.worker.options.shard.has(0, number)
        });
        // The order of the states puts unresolved failures first. Within a state, the least replayed come first. So if the time
        // does not suffice for all, the next night begins with the others.
        failures.sort_by_key(|tracked| (tracked.state, tracked.record.nights.replays));
        let end = Instant::now() + self.left() / 2;
        for (nth, tracked) in failures.iter().enumerate() {
            let share = end.saturating_duration_since(Instant::now()) / (failures.len() - nth) as u32;
            if share.is_zero() {
                self.remark(tracked.name(), "the budget left no time for its replays".to_owned())?;
            } else if let Err(error) = self.replay(tracked, Instant::now() + share) {
                self.remark(tracked.name(), format!("cannot be replayed here: {}", error.message))?;
            }
        }
        // Similar runs are usually unshrunk and slow, so they come after the short scenarios of all failures.
        for tracked in &failures {
            if let Err(error) = self.repeat_similar(tracked.name(), end) {
                self.remark(
                    tracked.name(),
                    format!("a similar run cannot be repeated here: {}", error.message),
                )?;
            }
        }
        Ok(())
    }

    /// Replays a failure until the tracker needs no more: first the recorded plan, then the shrunk one with new randomness. The
    /// first two replays may begin after `end`, the end of its share of the time, because a fix needs one of each kind.
    fn replay(&self, tracked: &TrackedFailure, end: Instant) -> Result<()> {
        let FailureRecord { failure, nights, .. } = &tracked.record;
        let case = self.case_of(failure, &nights.cases)?;
        let plan = self.admit(case, &failure.plan)?;
        // A person may close a failure because the suite now avoids the bug with a setting. The stored plan has the old
        // setting, and would fail forever.
        let settings = |plan: &Plan| {
            plan.spec.as_ref().map(|spec| ClusterSpec { system: None, binary: None, ..spec.cluster.clone() })
        };
        if tracked.state == State::Closed
            && settings(&plan) != settings(&self.worker.cases[case].planner()?.base)
        {
            return Err(Error::harness("its case has other settings now"));
        }
        let recorded = self.admit(case, failure.recorded.as_ref().unwrap_or(&failure.plan))?;
        // Each plan is paired with `is_varied`. The count of earlier replays offsets the seeds, so that each night has new
        // ones.
        let further = (1..).take_while(|&nth| nth == 1 || Instant::now() < end);
        let further = further.map(|nth| (true, varied(&plan, nights.replays + nth)));
        let plans = std::iter::once((false, Plan::clone(&recorded))).chain(further);
        let Failure { name, signature, .. } = failure;
        let is_over = || self.left().is_zero() || self.worker.cases[case].has_changed();
        self.runner(case, &plan).run_each(&plan, plans, &is_over, &mut |is_varied, ran| {
            let replay = Replay::of(Some(failure), is_varied, &ran);
            print_progress(&format!("replay of {signature} · {}", replay.to_text()));
            if let Ok(ran) = ran {
                self.worker.observe(case, &ran.run, &ran.found, &Source::Replay(name.clone()))?;
                if !self.worker.options.keeps_runs {
                    ran.prune()?;
                }
            }
            self.worker.journal.observe(Observation::Replayed {
                name: name.clone(),
                build: build_of(&plan),
                replay,
            })?;
            let failures = self.failures(&self.worker.journal.tracker());
            Ok(failures.iter().any(|tracked| tracked.name() == name && tracked.needs_replay()))
        })
    }

    /// Repeats the similar runs of a failure that is resolved or passes its replays, to see whether they were a second bug.
    ///
    /// Each gets a few runs per night, until `end`. A pending one keeps the night from passing, so it runs even after `end`.
    fn repeat_similar(&self, name: &str, end: Instant) -> Result<()> {
        let failures = self.failures(&self.worker.journal.tracker());
        let is_due = |tracked: &&TrackedFailure| {
            tracked.name() == name && (tracked.is_passing() || !tracked.state.fails_series())
        };
        let Some(TrackedFailure { record, .. }) = failures.iter().find(is_due) else { return Ok(()) };
        let mut all = record.similar.clone();
        all.sort_by_key(|similar| similar.passes);
        for mut similar in all {
            let is_optional = !similar.is_pending();
            if is_optional && Instant::now() >= end {
                break;
            }
            let case = self.case_of(&record.failure, std::slice::from_ref(&similar.case))?;
            let plan = self.admit(case, &similar.plan)?;
            print_progress(&format!("repeating seed {}, which had similar symptoms", plan.seed));
            // Allow twice as many runs as must pass, because a run that skips one of its faults is inconclusive.
            let plans =
                (similar.runs..similar.runs + 2 * ATTRIBUTION_RUNS).map(|nth| ((), varied(&plan, nth)));
            let has_answer = AtomicBool::new(false);
            let (mut has_recurred, mut recorded) = (false, BTreeSet::new());
            let is_over = || has_answer.load(Ordering::Relaxed) || (is_optional && Instant::now() >= end);
            self.tester(case, &plan, name).run_each(&plan, plans, &is_over, &mut |(), ran| {
                let ran = ran?;
                // A parallel run may have shown the failure already. Each occurrence costs further runs, so one is enough.
                let mut all = self.worker.occurrences(case, &ran.run, &ran.found, &Source::Other)?;
                all.retain(|new| !new.failure.symptoms().all(|symptom| recorded.contains(symptom)));
                recorded.extend(all.iter().flat_map(|new| new.failure.symptoms()).cloned());
                self.worker.write(all)?;
                let outcome = outcome_of_similar(&record.failure, &similar, &ran)?;
                similar.passes += u32::from(outcome == ReplayOutcome::Passed);
                has_recurred |= outcome == ReplayOutcome::Recurred;
                if has_recurred || !(is_optional || similar.is_pending()) {
                    has_answer.store(true, Ordering::Relaxed);
                }
                self.worker.journal.observe(Observation::Repeated { name: similar.name.clone(), outcome })?;
                ran.prune().map(|()| true)
            })?;
        }
        Ok(())
    }

    /// Tests all occurrences that an acceptance may cover. This ignores the budget: an untested occurrence counts as a new
    /// failure, so an accepted bug in one of the last runs would otherwise fail the night.
    pub(super) fn attribute(&self) -> Result<()> {
        while let Some((occurrence, faults, is_likely)) = self.next_to_attribute() {
            let name = occurrence.failure.name.clone();
            let tested = self.test_acceptance(occurrence, faults, is_likely);
            let has_recurred = matches!(&tested, Ok(Some(tested)) if tested.needs.is_none());
            let written = match tested {
                Ok(Some(tested)) => self.worker.journal.observe(Observation::Occurred(tested.into())),
                Ok(None) => Ok(()),
                Err(error) => self.remark(
                    &name,
                    format!(
                        "it resembles an accepted failure, but could not be tested against it: {}",
                        error.message
                    ),
                ),
            };
            // If the failure recurred without an accepted fault, that smaller run has replaced the occurrence, and may match
            // another acceptance. So it is examined again. Its plan has fewer faults each time, so this terminates.
            let TriageProgress { attributed, shrunk, .. } = &mut *self.progress.lock();
            if has_recurred {
                attributed.remove(&name);
                shrunk.remove(&name);
            } else {
                attributed.insert(name, true);
            }
            written?;
        }
        Ok(())
    }

    /// Claims the next occurrence to attribute. Returns it with the faults of an acceptance that may cover it, and with whether
    /// these are its likely cause.
    fn next_to_attribute(&self) -> Option<(Occurrence, FaultNames, bool)> {
        let tracker = self.worker.journal.tracker();
        let failures = self.failures(&tracker);
        let TriageProgress { attributed, shrunk, .. } = &mut *self.progress.lock();
        for unresolved in failures.iter().filter(|tracked| tracked.state.fails_series() && !is_interrupted())
        {
            for occurrence in unresolved.members.iter().map(|&member| &tracker.occurrences[member]) {
                let Occurrence { failure, needs, .. } = occurrence;
                // Skip the replays of the unresolved failure itself, and what has been tested or is being worked on.
                if unresolved.is_replayed_by(occurrence)
                    || needs.is_some()
                    || shrunk.get(&failure.name) == Some(&false)
                    || attributed.contains_key(&failure.name)
                {
                    continue;
                }
                for tracked in &failures {
                    let Some(Decision { faults, .. }) = tracked.acceptance_for(occurrence) else { continue };
                    let is_likely = is_likely_cause(faults, failure) || tracked.is_replayed_by(occurrence);
                    // Attribution is worth its runs only if all accepted faults have preceded the failure, and they are its
                    // likely cause, or one of them or a stronger variant is among the faults of the scripts during which it
                    // happened.
                    let is_recent = |fault: &String| failure.faults.iter().any(|own| includes(own, fault));
                    if has_all(&failure.preceding, faults) && (is_likely || faults.iter().any(is_recent)) {
                        attributed.insert(failure.name.clone(), false);
                        return Some((occurrence.clone(), faults.clone(), is_likely));
                    }
                }
            }
        }
        None
    }

    /// Tests whether an occurrence needs each of the `accepted` faults. Returns one of:
    ///
    /// - the occurrence with `needs` set, if the failure vanished without each of them;
    /// - the occurrence of a smaller run, if the failure recurred without one of them;
    /// - `None`, if only shrinking can decide.
    ///
    /// A stronger variant of an accepted fault, such as `power-loss` for `kill`, triggers the accepted bug too, but may also
    /// trigger another. So the first test replaces the variants by the plain faults. If the failure recurs, the variants are
    /// taken to add nothing, and are removed together with their plain fault. If not, they stay in the plan, which must pass
    /// with them.
    fn test_acceptance(
        &self,
        occurrence: Occurrence,
        accepted: FaultNames,
        is_likely: bool,
    ) -> Result<Option<Occurrence>> {
        let failure = &occurrence.failure;
        let case = self.case_of(failure, std::slice::from_ref(&occurrence.case))?;
        let plain_suffices = match failure.shrunk {
            Some(_) => failure.faults == accepted,
            None => self.recurs_with_plain_faults(case, failure, &accepted)?,
        };
        if !plain_suffices && !is_likely {
            return Ok(None);
        }
        // Use the whole recorded plan, because a later fault may have caused the same symptom through another bug.
        let whole = failure.recorded.as_ref().unwrap_or(&failure.plan);
        for fault in &accepted {
            print_progress(&format!("testing whether seed {} needs the accepted {fault}", failure.seed));
            // A run without the plain fault gets here only as a replay of the accepted failure: its recorded plan still has the
            // variant that shrinking has since replaced. That variant then stands for the accepted fault.
            let with_variants = plain_suffices || !occurrence.injected.contains(fault);
            let is_meant = |other: &str| other == fault || (with_variants && includes(other, fault));
            let remove = |schedule: &mut Schedule| remove_faults(schedule, &is_meant);
            if let Some(mut same) = self.recurrence(case, failure, whole, &remove)? {
                same.failure.name.clone_from(&failure.name);
                same.failure.add_symptoms(failure);
                return Ok(Some(Occurrence { source: occurrence.source, ..same }));
            }
        }
        Ok(Some(Occurrence { needs: Some(accepted), ..occurrence }))
    }

    /// Whether a failure came after variants of the `accepted` faults, and recurs with the plain faults in their place.
    fn recurs_with_plain_faults(
        &self,
        case: usize,
        failure: &Failure,
        accepted: &FaultNames,
    ) -> Result<bool> {
        let plain_fault = |variant: &str| accepted.iter().find(|fault| includes(variant, fault));
        let variants = Vec::from_iter(
            failure.preceding.difference(accepted).filter_map(|fault| Some((fault, plain_fault(fault)?))),
        );
        if variants.is_empty() {
            return Ok(false);
        }
        let simplify = |schedule: &mut Schedule| {
            for (variant, plain) in &variants {
                print_progress(&format!("testing seed {} with {plain} for {variant}", failure.seed));
                replace_fault(schedule, variant, plain);
            }
        };
        let Some(same) = self.recurrence(case, failure, &failure.plan, &simplify)? else { return Ok(false) };
        // This run may show more than the accepted failure, such as a new crash. It is then an occurrence of its own.
        let failures = self.failures(&self.worker.journal.tracker());
        let mut acceptances = failures.iter().filter_map(|tracked| tracked.acceptance_for(&same));
        let is_accepted = acceptances.any(|decision| decision.faults == *accepted)
            && accepted.is_subset(&same.failure.preceding);
        if !is_accepted {
            self.worker.write(vec![same])?;
        }
        Ok(is_accepted)
    }

    /// Runs a plan with a changed schedule, and returns the first occurrence that resembles `failure`, or `None` if no run has
    /// one. Other occurrences are journaled. Fails if a run is inconclusive, because that is no evidence that the failure has
    /// vanished.
    fn recurrence(
        &self,
        case: usize,
        failure: &Failure,
        plan: &StoredPlan,
        change: &dyn Fn(&mut Schedule),
    ) -> Result<Option<Occurrence>> {
        let original = self.admit(case, plan)?;
        let mut plan = Plan::clone(&original);
        change(&mut plan.schedule);
        // The expectations were written for the original schedule, and may count on the removed faults.
        // But the failure must remain possible, or it would vanish whatever its cause: keep the assertions that it violates, and
        // the time for which the clients continue after the last script.
        plan.expectations.bounds.retain(|bound| {
            bound.is_asserted
                && failure.symptoms().any(|own| own.is_assertion() && own.identity == bound.counter)
        });
        plan.expect_drawn_scripts();
        plan.time_limit_ms = plan.time_limit_ms.max(original.time_limit_ms);
        for nth in 0..ATTRIBUTION_RUNS {
            let ran = self.tester(case, &plan, &failure.name).run(&original.admit(varied(&plan, nth))?)?;
            let mut all = self.worker.occurrences(case, &ran.run, &ran.found, &Source::Other)?;
            let same =
                all.iter().position(|other| failure.resembles(&other.failure)).map(|nth| all.remove(nth));
            self.worker.write(all)?;
            if same.is_some() {
                return Ok(same);
            }
            if !ran.found.is_judged() {
                return Err(Error::harness(format!("{} could not be judged", ran.run.path().display())));
            }
            ran.prune()?;
        }
        Ok(None)
    }

    /// Shrinks the occurrences whose cause is not known, one at a time, because each may use all CPUs. Attribution comes first:
    /// it is cheaper, and an occurrence that turns out to be accepted needs no shrinking.
    pub(super) fn shrink_new(&self) -> Result<()> {
        self.attribute()?;
        while let Some((occurrence, accepted)) = self.next_to_shrink() {
            let name = occurrence.failure.name.clone();
            let remark = self
                .shrink(occurrence, &accepted)
                .unwrap_or_else(|error| Some(format!("not shrunk: {}", error.message)));
            let mut progress = self.progress.lock();
            progress.shrunk.insert(name.clone(), true);
            // Attribute it again, because its shrunk scenario may have only accepted faults.
            progress.attributed.remove(&name);
            drop(progress);
            remark.map_or(Ok(()), |text| self.remark(&name, text))?;
            self.attribute()?;
        }
        Ok(())
    }

    /// Claims the next occurrence to shrink. Returns it with the faults of each acceptance that may turn out to cover it.
    fn next_to_shrink(&self) -> Option<(Occurrence, Vec<FaultNames>)> {
        let tracker = self.worker.journal.tracker();
        let failures = self.failures(&tracker);
        let TriageProgress { attributed, shrunk, .. } = &mut *self.progress.lock();
        for tracked in failures.iter().filter(|tracked| {
            tracked.state.fails_series() && !self.shrink_time.is_zero() && !is_interrupted()
        }) {
            let own = &tracked.record.failure;
            let mut members =
                Vec::from_iter(tracked.members.iter().map(|&member| &tracker.occurrences[member]));
            // Prefer the occurrence with the fewest faults. For a partly shrunk failure that is its replay, so shrinking
            // continues where an earlier night ran out of time.
            members.sort_by_key(|member| member.failure.preceding.len());
            let members = members.into_iter();
            let tried = members.clone().filter(|member| shrunk.contains_key(&member.failure.name)).count();
            for occurrence in members.filter(|member| member.failure.shrunk.is_none() && tried < SHRINKS_MAX)
            {
                let Failure { name, faults, .. } = &occurrence.failure;
                // Even if the cause of the failure is known, an occurrence may be a second bug: if none of those faults came
                // shortly before it, or if only the recorded plan still fails on a new build.
                let is_recent = |needed: &String| faults.iter().any(|fault| includes(fault, needed));
                let is_explained = if tracked.is_replayed_by(occurrence) {
                    !tracked.may_be_another()
                } else {
                    own.faults.is_empty() || own.faults.iter().any(is_recent)
                };
                let is_unclear = own.untested_fault_count() > 0 || !is_explained;
                if is_unclear && attributed.get(name) != Some(&false) && !shrunk.contains_key(name) {
                    shrunk.insert(name.clone(), false);
                    let accepted = failures
                        .iter()
                        .filter_map(|other| other.acceptance_for(occurrence))
                        .filter(|_| !tracked.is_replayed_by(occurrence));
                    return Some((
                        occurrence.clone(),
                        accepted.map(|decision| decision.faults.clone()).collect(),
                    ));
                }
            }
        }
        None
    }

    /// Shrinks one occurrence, and journals the result in its place. Returns a remark for the report, if there is one.
    fn shrink(&self, occurrence: Occurrence, accepted: &[FaultNames]) -> Result<Option<String>> {
        let failure = &occurrence.failure;
        // If an acceptance may cover the result, shrinking decides whether the night passes, and may exceed the budget. All
        // such failures share one reserve of time.
        let may_be_covered = accepted.iter().any(|faults| has_all(&failure.preceding, faults));
        let left = self.left();
        let reserve = if may_be_covered { self.progress.lock().reserve_left } else { Duration::ZERO };
        let budget = self.shrink_time.min(left + reserve);
        if budget.is_zero() || (!may_be_covered && self.progress.lock().shrinking_left.is_zero()) {
            return Ok(None);
        }
        let case = self.case_of(failure, std::slice::from_ref(&occurrence.case))?;
        let plan = self.admit(case, &failure.plan)?;
        let runner = self.runner(case, &plan);
        print_progress(&format!("shrinking {}", failure.signature));
        let began = Instant::now();
        let shrinking = ShrinkOptions {
            failure,
            plan: &plan,
            directory: &self.directory(&format!("{}-{:.6}", failure.name, digest(&failure.plan))),
            jobs: Some(runner.jobs),
            budget,
            known: accepted,
            // Journal other failures, but not the one being shrunk, which the same run may also have. As a new occurrence, it
            // would be shrunk in turn.
            on_other: &|ran| {
                let mut others = self.worker.occurrences(case, &ran.run, &ran.found, &Source::Other)?;
                others.retain(|other| !failure.is_repeated_by(&other.failure));
                self.worker.write(others)
            },
        };
        let smallest = shrinking.run();
        let mut progress = self.progress.lock();
        progress.shrinking_left = progress.shrinking_left.saturating_sub(began.elapsed());
        progress.reserve_left = progress.reserve_left.saturating_sub(began.elapsed().saturating_sub(left));
        drop(progress);
        let Some(smallest) = smallest? else {
            return Ok(Some(format!(
                "shrinking of seed {} ended after {} s, before any of its runs had failed",
                failure.seed,
                began.elapsed().as_secs()
            )));
        };
        let failure = smallest.failure;
        print_progress(&format!("  {}", failure.cause()));
        let run = self.worker.relative(&RunDir::open(&smallest.run)?).unwrap_or_default();
        let shrunk = Occurrence { failure: failure.clone(), run, ..occurrence };
        self.worker.journal.observe(Observation::Occurred(shrunk.into()))?;
        // Fast or stepped clocks may have caused the failure. One run in real time shows whether it recurs without
        // them.
        let Some(normal) = in_normal_time(&failure, &failure.plan.read()?) else { return Ok(None) };
        let ran = runner.run_until(&plan.admit(normal)?, &|| self.left().is_zero()).transpose();
        Ok(ran.map(|ran| {
            format!("in real time at normal speed, {}", Replay::of(Some(&failure), false, &ran).to_text())
        }))
    }
}

/// Classifies one repetition of a similar run of this failure.
fn outcome_of_similar(failure: &Failure, similar: &SimilarRun, ran: &RunResult) -> Result<ReplayOutcome> {
    if Failure::all(&ran.run, &ran.found.findings, &|_| true)?.iter().any(|other| failure.resembles(other)) {
        return Ok(ReplayOutcome::Recurred);
    }
    let faults = injected(&read_evidence(&ran.run)?.0).into_iter().map(|fault| fault.name).collect();
    Ok(if ran.found.is_judged() && similar.faults.is_subset(&faults) {
        ReplayOutcome::Passed
    } else {
        ReplayOutcome::Inconclusive("it was not judged, or has skipped a fault".to_owned())
    })
}

/// Whether all accepted faults came before a failure, and one of them shortly before it. A rare failure often vanishes by
/// chance, so passing without a fault is weak evidence, and is only used to confirm a cause that is likely already.
fn is_likely_cause(accepted: &FaultNames, failure: &Failure) -> bool {
    accepted.is_subset(&failure.preceding) && !accepted.is_disjoint(&failure.faults)
}

/// Checks the saved runs in a directory again. Returns a message for each run in which other checkers fail now than when it was
/// saved.
pub(super) fn check_saved(directory: &Path) -> Result<Vec<String>> {
    let mut changed = Vec::new();
    let places = saved::all(directory)?;
    if !directory.is_dir() {
        changed.push(format!("{} is not a directory", directory.display()));
    }
    for place in places {
        let findings =
            checkers::check(CHECKERS, &read_evidence(&RunDir::open(&place)?)?.0, Budget::default());
        let current = SavedFindings::from(findings);
        let [then, now] = [read_findings(&place)?, current].map(|found| found.failed_checkers().join(", "));
        if then != now {
            changed.push(format!("{}: found by {then} when it was saved, now by {now}", place.display()));
        }
    }
    Ok(changed)
}
