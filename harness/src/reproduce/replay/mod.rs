//! Repeats a recorded run with the same configuration, operations and faults, and reports how often its failure recurs.
//! If the seed has drawn the scenarios, the one that failed is repeated.
//!
//! Each repetition is a new run, in which the processes interleave differently. So the result is a rate with its
//! confidence interval. A failure recurs if a checker finds the same kind of anomaly again.

mod failure;

use std::collections::{BTreeMap, BTreeSet};

use checkers::finding::AnomalyKind;
use checkers::plain::one_line;
use checkers::{Finding, Verdict};
pub(crate) use failure::{Failure, REPETITIONS, with_recorded_roles};
use nemesis::faults::Needs;
use serde_json::json;

use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::plan::consent::Admitted;
use crate::report::statistics::rate;
use crate::report::{ProgressView, print_progress};
use crate::results::evidence::read_evidence;
use crate::results::findings::{read_findings, sought_kinds};
use crate::results::run_dir::RunDir;
use crate::results::steps::{self, Agreement};
use crate::run::child::Runner;
use crate::spec::Mode;

/// The result of repeating a recorded run.
#[derive(Debug)]
pub struct Replayed {
    /// The kinds of violations that are sought.
    original_kinds: Vec<String>,
    /// The verdict of the recorded run.
    original_verdict: Verdict,
    /// The repetitions, in the order of their numbers.
    runs: Vec<Repetition>,
    /// The plan of the repetitions.
    pub plan: Plan,
    /// The error of a repetition that ended without a verdict. After this error, no further repetition was started.
    pub error: Option<Error>,
    /// One more repetition in real time at normal speed, for a failure at a higher speed, or an outage in stepped time.
    pub at_normal_speed: Option<Box<Self>>,
    /// Whether a stepped outage lacks that repetition, because its script holds messages.
    needs_steps: bool,
}

#[derive(Debug, serde::Serialize)]
struct Repetition {
    verdict: Verdict,
    /// Whether this repetition and the recorded run have an anomaly of the same kind. If the recorded run has no
    /// violation: whether both runs have the same verdict.
    reproduced: bool,
    /// The kinds of its violations.
    kinds: Vec<String>,
    run: std::path::PathBuf,
    /// For a stepped replay of a stepped run.
    #[serde(skip_serializing_if = "Option::is_none")]
    steps: Option<Agreement>,
}

/// Repeats the recorded run, whose plan is `admitted`. If `as_planned`, the plan is used without changes. Otherwise, the
/// faults hit nodes with the recorded roles, and a drawn script that failed is repeated.
///
/// # Errors
///
/// Fails if the recorded run cannot be read, or if no repetition ends with a verdict.
pub fn replay(
    recorded: &RunDir,
    admitted: &Admitted<Plan>,
    runner: &Runner,
    times: u32,
    as_planned: bool,
) -> Result<Replayed> {
    let original = read_findings(recorded.path())?;
    let original_kinds = sought_kinds(recorded.path())?;
    let runner = &runner.seeking(&original_kinds);
    let mut plan = Plan::clone(admitted);
    let recorded_steps = if plan.stepped { steps::read(recorded)? } else { Vec::new() };
    if !as_planned && recorded_steps.is_empty() {
        let evidence = read_evidence(recorded)?.0;
        plan.schedule = with_recorded_roles(&plan, &evidence);
        // Random faults have begun at any time, so their whole schedule offers as many chances as a repetition.
        let is_drawn = plan.scenario.is_none() && plan.deadline_ms.is_none() && plan.schedule.0.len() > 1;
        if is_drawn && let Some(failure) = Failure::first(&evidence, &original, &original_kinds) {
            plan.schedule = failure.repeated(&plan.schedule, usize::MAX, REPETITIONS);
            plan.expect_drawn_scripts();
        }
    }
    print_progress(&plan.summary());

    let mut runs = BTreeMap::new();
    let progress = ProgressView::new("replay", times.into());
    let mut record = |nth: u32, run: RunDir| {
        let found_again = read_findings(run.path())?;
        let reproduced = if original_kinds.is_empty() {
            found_again.resembles(&original)
        } else {
            found_again.shows(&original_kinds)
        };
        let first = found_again.deciding();
        let summary =
            first.map(|finding| format!(" · {}: {}", finding.checker, finding.summary)).unwrap_or_default();
        print_progress(&format!("run {} of {times} · {}{summary}", nth + 1, found_again.verdict));
        let own_steps = steps::read(&run)?;
        let are_stepped = !recorded_steps.is_empty() && !own_steps.is_empty();
        // The repetitions end in any order. The map sorts them by number.
        runs.insert(
            nth,
            Repetition {
                verdict: found_again.verdict,
                reproduced,
                kinds: found_again.kinds(),
                run: run.path().to_owned(),
                steps: are_stepped.then(|| Agreement::of(&recorded_steps, &own_steps)),
            },
        );
        let hits = runs.values().filter(|repeat| repeat.reproduced).count();
        progress.at(runs.len() as u64, &format!("{hits} of {} reproduced", runs.len()));
        Ok(())
    };
    let repeated = runner
        .repeat(&admitted.admit(plan.clone())?, times, &mut |nth, ran| record(nth, ran.run).map(|()| true));
    progress.clear();
    let mut error = repeated.err();
    if runs.is_empty() {
        return Err(error.unwrap_or_else(|| Error::usage("--runs must be at least 1")));
    }
    let runs = runs.into_values().collect();
    // Fast clocks make everything else slow, so a failure counts for more if it does not need them.
    // The same holds for stepped time, in which a node may wait for a timer that the stepper does not see.
    let kinds = || original.findings.iter().flat_map(Finding::violations).map(|anomaly| anomaly.kind);
    let is_stepped_outage = plan.stepped && kinds().any(AnomalyKind::is_lack_of_progress);
    let needs_steps = is_stepped_outage && plan.schedule.needs(Needs::Steps);
    let mut at_normal_speed = None;
    if (plan.speed() > 1 || is_stepped_outage)
        && !needs_steps
        && !original_kinds.is_empty()
        && error.is_none()
    {
        print_progress("once more, in real time at normal speed");
        let normal = admitted.admit(plan.clone().in_mode(Mode::RealTime).at_speed(1))?;
        match replay(recorded, &normal, runner, 1, as_planned || !plan.stepped) {
            Ok(replayed) => at_normal_speed = Some(Box::new(replayed)),
            Err(failed) => error = Some(failed),
        }
    }
    Ok(Replayed {
        original_kinds,
        original_verdict: original.verdict,
        runs,
        plan,
        error,
        at_normal_speed,
        needs_steps,
    })
}

impl Replayed {
    /// The worst verdict of the repetitions.
    pub fn verdict(&self) -> Verdict {
        self.runs.iter().map(|repeat| repeat.verdict).max().unwrap_or(Verdict::Unknown)
    }

    /// The number of repetitions with the same outcome as the recorded run.
    pub fn hits(&self) -> usize {
        self.runs.iter().filter(|repeat| repeat.reproduced).count()
    }

    /// The result as text.
    pub fn to_text(&self) -> String {
        let times = self.runs.len();
        let original = match &self.original_kinds[..] {
            [] => format!("the run was {}", self.original_verdict),
            [kind, ..] => one_line(kind).to_string(),
        };
        let (hits, speed) = (self.hits(), self.plan.speed());
        let rate = rate(hits, times).expect("there was at least one run");
        let speed = if speed > 1 { format!(", at speed {speed}") } else { String::new() };
        let mut text =
            format!("  original {original}\n  recurred {hits} of {times}, a rate of {rate}{speed}\n");
        let seen = self.runs.iter().flat_map(|run| &run.kinds);
        let kinds = BTreeSet::from_iter(seen.clone());
        for kind in kinds.iter().filter(|kind| kinds.len() > 1 || ***kind != original) {
            let runs = seen.clone().filter(|other| other == kind).count();
            text += &format!("           {runs} of {times}: {}\n", one_line(kind));
        }
        let mut agreements = BTreeMap::<_, usize>::new();
        for steps in self.runs.iter().filter_map(|run| run.steps.as_ref()) {
            *agreements.entry((steps.equal, steps.to_string())).or_default() += 1;
        }
        for ((_, agreement), runs) in agreements.iter().rev() {
            text += &format!("  steps      {runs} of {times}: {agreement}\n");
        }
        if let Some(normal) = &self.at_normal_speed {
            let label = if self.plan.stepped { "real time" } else { "speed 1" };
            text += &format!("  {label}  {} of {}\n", normal.hits(), normal.runs.len());
        } else if self.needs_steps {
            text += "  real time  not tried, because only a stepped run can `hold` messages\n";
        }
        text
    }

    /// The result as JSON.
    pub fn to_json(&self) -> serde_json::Value {
        let (hits, runs) = (self.hits(), &self.runs);
        let normal = self.at_normal_speed.as_ref().map(|normal| &normal.runs);
        json!({ "format": 1, "verdict": self.verdict(), "reproduced": hits, "rate": rate(hits, runs.len()), "runs": runs, "speed": self.plan.speed(), "at_normal_speed": normal })
    }
}
