//! Turns the smallest candidate into a scenario that can test a fix.
//!
//! The search keeps an edit after a single hit, with a seed that is known to fail. That is quick, but it may
//! cut a failure that occurred in every run down to one that needs this very seed. Another build is another
//! run, so such a scenario would pass without a fix.

use nemesis::script::Schedule;
use systems::error::Result;

use super::edit::Edit;
use super::trial::{Goal, Hit, Question, TestedCandidate};
use super::{Shrinker, edit, start};
use crate::plan::expectations::recorded;
use crate::plan::{Plan, options};
use crate::reproduce::replay::REPLAYS;
use crate::reproduce::scenario::Candidate;
use crate::spec::Mode;

/// A scenario is *reliable* if it reaches this goal. One that fails in 9 of 10 runs does so with a
/// probability of 96 %, and one that fails in 1 of 3 with 2 %. The runs that select a candidate have lower
/// variations, so the two share no randomness.
const RELIABLE: Goal = Goal { hits: 6, tries: 8, variation: 1000 };
/// How often a scenario is repeated within a run, if once is not reliable.
const REPETITIONS: [usize; 2] = [4, 16];

/// Returns the smallest scenario that is reliable, with the results of its runs. If none is, returns the
/// one that has failed most often.
pub(super) fn most_reliable(shrinker: &Shrinker<'_>) -> Result<TestedCandidate> {
    let mut best = None::<TestedCandidate>;
    for edit in fallbacks(shrinker) {
        let trial = measure(shrinker, TestedCandidate::new(edit, RELIABLE))?;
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
    measure(shrinker, TestedCandidate { goal: Goal { tries: 2 * REPLAYS, ..RELIABLE }, ..best })
}

fn measure(shrinker: &Shrinker<'_>, trial: TestedCandidate) -> Result<TestedCandidate> {
    Ok(shrinker.run(Question::Rate, vec![trial])?.remove(0))
}

/// Returns the scenarios that may be the result, the easiest to read first: the smallest candidate, the
/// one before a lucky edit, the repetitions of the smallest, and some other candidates before it.
fn fallbacks(shrinker: &Shrinker<'_>) -> Vec<Edit> {
    let accepted = &shrinker.state.accepted;
    let smallest = &shrinker.smallest().edit.candidate;
    let mut edits = vec![fallback("the smallest scenario".to_owned(), smallest.clone())];

    // An edit was lucky if it removed a fault, and some runs then passed. That fault is worth more than many
    // repetitions.
    let is_lucky =
        |trial: &TestedCandidate| trial.edit.removes.is_some() && trial.rate.hits < trial.rate.runs;
    let lucky = (1..accepted.len()).rfind(|&position| is_lucky(&accepted[position]));
    if let Some(position) = lucky {
        edits.push(before_edit(accepted, position));
    }

    edits.extend(repetitions(shrinker, smallest));

    // Undo the last 1, 2, 4, … edits, and at last all of them. The first candidate is the start, and no edit.
    let all = accepted.len() - 1;
    let mut undone = 0;
    while undone < all {
        undone = (2 * undone).clamp(1, all);
        let position = accepted.len() - undone;
        if Some(position) != lucky {
            edits.push(before_edit(accepted, position));
        }
    }
    edits
}

fn fallback(about: String, candidate: Candidate) -> Edit {
    Edit { about, removes: None, candidate }
}

/// The candidate that preceded the accepted edit at this position.
fn before_edit(accepted: &[TestedCandidate], position: usize) -> Edit {
    let about = format!("before the edit \"{}\"", accepted[position].edit.about);
    fallback(about, accepted[position - 1].edit.candidate.clone())
}

/// The candidates that run the scripts of the `smallest` one several times.
fn repetitions(shrinker: &Shrinker<'_>, smallest: &Candidate) -> Vec<Edit> {
    // An `assert` counts over the whole run, and a node can be late for the founding only once.
    if !smallest.assertions.is_empty() || smallest.schedule.late_founder().is_some() {
        return Vec::new();
    }

    let mut edits = Vec::new();
    for times in REPETITIONS {
        let schedule = Schedule(vec![smallest.schedule.0.clone(); times].concat());
        let candidate = Candidate { schedule, ..smallest.clone() };
        if start::plan_of(shrinker.task, &candidate).is_ok() {
            edits.push(fallback(format!("that scenario, {times} times"), candidate));
        }
    }
    edits
}

/// Tests again which faults a scenario needs. Passes without a fault have proven little if the failure
/// was rare with it too.
pub(super) fn test_causes_again(shrinker: &mut Shrinker<'_>, result: &TestedCandidate) -> Result<()> {
    shrinker.state.refused.retain(|trial| trial.edit.removes.is_none());
    for edit in edit::all(&result.edit.candidate, shrinker.task.plan.system()) {
        // A run that has failed without a fault has shown that it is not needed.
        let mut decided = shrinker.state.refused.iter().chain(&shrinker.state.accepted);
        let is_tested = decided.any(|trial| trial.edit.removes == edit.removes);
        if edit.removes.is_some() && !is_tested && start::plan_of(shrinker.task, &edit.candidate).is_ok() {
            let goal = Goal { hits: 1, tries: shrinker.runs_for_cause(), ..RELIABLE };
            let trials = shrinker.run(Question::First, vec![TestedCandidate::new(edit, goal)])?;
            shrinker.state.refused.extend(trials);
        }
    }
    Ok(())
}

/// Returns a stepped run that has the failure, so that it can be repeated exactly. A scenario in real
/// time is tried in stepped time for that.
pub(super) fn stepped_hit(shrinker: &Shrinker<'_>, result: &TestedCandidate) -> Result<Option<Hit>> {
    let plan = start::plan_of(shrinker.task, &result.edit.candidate)?;
    if plan.stepped {
        return Ok(result.last_hit.clone());
    }
    let options = options::scenario_options(&recorded::in_mode(Plan::clone(&plan), Mode::Stepped));
    let candidate = Candidate { options, ..result.edit.candidate.clone() };
    let mut hit = None;
    if start::plan_of(shrinker.task, &candidate).is_ok_and(|plan| plan.stepped) {
        let edit = Edit { about: "that scenario, stepped".to_owned(), removes: None, candidate };
        let trial = TestedCandidate::new(edit, Goal { hits: 1, tries: REPLAYS, variation: 0 });
        hit = shrinker.run(Question::First, vec![trial])?.remove(0).last_hit;
    }
    Ok(hit.or_else(|| shrinker.state.stepped_start.clone()))
}
