//! Turns the smallest candidate into a scenario that can test a fix.
//!
//! The search keeps an edit after a single hit, with a seed that is known to fail. That is quick, but it may
//! cut a failure that occurred in every run down to one that needs this very seed. Another build is another
//! run, so such a scenario would pass without a fix.

use nemesis::script::{Schedule, Script};
use systems::error::Result;

use super::Shrinker;
use super::edit::Edit;
use super::trial::{Goal, Hit, Question, TestedCandidate};
use crate::plan::Plan;
use crate::reproduce::replay::REPLAYS;
use crate::reproduce::scenario::Candidate;
use crate::spec::Mode;

/// A scenario is *reliable* if it reaches this goal. One that fails in 9 of 10 runs does so with a
/// probability of 96 %, and one that fails in 1 of 3 with 2 %. The runs that select a candidate have lower
/// variations, so the two share no randomness.
const RELIABLE: Goal = Goal { hits: 6, tries: 8, variation: 1000 };
/// How often a scenario is repeated within a run, if once is not reliable.
const REPETITIONS: [usize; 2] = [4, 16];

impl Shrinker<'_> {
    /// Returns the smallest scenario that is reliable, with the results of its runs. If none is, returns the
    /// one that has failed most often.
    pub(super) fn most_reliable(&self) -> Result<TestedCandidate> {
        let mut best = None::<TestedCandidate>;
        for edit in self.fallbacks() {
            let trial = self.measure(TestedCandidate::new(edit, RELIABLE))?;
            if trial.is_accepted() {
                return Ok(trial);
            }
            // If none has failed, the one with the fewest edits has the best chance in further runs.
            let is_better = |best: &TestedCandidate| {
                trial.rate.hits > best.rate.hits || (best.rate.hits == 0 && trial.attempts > 0)
            };
            if best.as_ref().is_none_or(is_better) {
                best = Some(trial);
            }
        }
        let best = best.expect("the smallest candidate is among the fallbacks");
        self.measure(TestedCandidate { goal: Goal { tries: 2 * REPLAYS, ..RELIABLE }, ..best })
    }

    fn measure(&self, trial: TestedCandidate) -> Result<TestedCandidate> {
        Ok(self.run(Question::Rate, vec![trial])?.remove(0))
    }

    /// Returns the scenarios that may be the result, the easiest to read first: the smallest candidate, the
    /// one before a lucky edit, the repetitions of the smallest, and some other candidates before it.
    fn fallbacks(&self) -> Vec<Edit> {
        let edit = |about: String, candidate| Edit { about, removes: None, candidate };
        let smallest = &self.smallest().edit.candidate;
        let mut edits = vec![edit("the smallest scenario".to_owned(), smallest.clone())];

        // A fault without which some runs have passed is worth more than many repetitions.
        let accepted = &self.state.accepted;
        let undoing = |position: usize| {
            let about = format!("before the edit \"{}\"", accepted[position].edit.about);
            edit(about, accepted[position - 1].edit.candidate.clone())
        };
        let is_lucky =
            |trial: &TestedCandidate| trial.edit.removes.is_some() && trial.rate.hits < trial.rate.runs;
        let lucky = (1..accepted.len()).rfind(|&position| is_lucky(&accepted[position]));
        edits.extend(lucky.map(undoing));

        // An `assert` counts over the whole run, and a node can be late for the founding only once.
        let scripts = &smallest.schedule.0;
        if smallest.assertions.is_empty() && smallest.schedule.late_founder().is_none() {
            for times in REPETITIONS {
                let repeated: Vec<Script> =
                    scripts.iter().cycle().take(times * scripts.len()).cloned().collect();
                let candidate = Candidate { schedule: Schedule(repeated), ..smallest.clone() };
                if self.task.plan_of(&candidate).is_ok() {
                    edits.push(edit(format!("that scenario, {times} times"), candidate));
                }
            }
        }

        // Undo 1, 2, 4, … edits, and at last all of them.
        let mut undone = 0;
        let all = accepted.len() - 1;
        while undone < all {
            undone = (2 * undone).clamp(1, all);
            edits.extend(Some(all - undone + 1).filter(|&position| Some(position) != lucky).map(undoing));
        }
        edits
    }

    /// Tests again which faults a scenario needs. Passes without a fault have proven little if the failure
    /// was rare with it too.
    pub(super) fn test_causes_again(&mut self, result: &TestedCandidate) -> Result<()> {
        self.state.refused.retain(|trial| trial.edit.removes.is_none());
        for edit in result.edit.candidate.edits(self.task.plan.system()) {
            // A run that has failed without a fault has shown that it is not needed.
            let mut decided = self.state.refused.iter().chain(&self.state.accepted);
            let is_tested = decided.any(|trial| trial.edit.removes == edit.removes);
            if edit.removes.is_some() && !is_tested && self.task.plan_of(&edit.candidate).is_ok() {
                let goal = Goal { hits: 1, tries: self.runs_for_cause(), ..RELIABLE };
                let trials = self.run(Question::First, vec![TestedCandidate::new(edit, goal)])?;
                self.state.refused.extend(trials);
            }
        }
        Ok(())
    }

    /// Returns a stepped run that has the failure, so that it can be repeated exactly. A scenario in real
    /// time is tried in stepped time for that.
    pub(super) fn stepped_hit(&self, result: &TestedCandidate) -> Result<Option<Hit>> {
        let plan = self.task.plan_of(&result.edit.candidate)?;
        if plan.stepped {
            return Ok(result.last_hit.clone());
        }
        let options = Plan::clone(&plan).in_mode(Mode::Stepped).scenario_options();
        let candidate = Candidate { options, ..result.edit.candidate.clone() };
        let mut hit = None;
        if self.task.plan_of(&candidate).is_ok_and(|plan| plan.stepped) {
            let edit = Edit { about: "that scenario, stepped".to_owned(), removes: None, candidate };
            let trial = TestedCandidate::new(edit, Goal { hits: 1, tries: REPLAYS, variation: 0 });
            hit = self.run(Question::First, vec![trial])?.remove(0).last_hit;
        }
        Ok(hit.or_else(|| self.state.stepped_start.clone()))
    }
}
