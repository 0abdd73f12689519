//! Compares one run with the expectation of its case, and counts what it has exercised.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use checkers::Finding;
use evidence::Evidence;
use evidence::history::{RunStage, Time};
use evidence::summary::Summary;

use super::worker::Worker;
use crate::plan::{Plan, Timeout, timers};
use crate::results::findings::SavedFindings;
use crate::results::run_dir::RunDir;
use crate::results::symptom::{Symptom, consequence_groups, system_of};
use crate::series::journal::covered::{CoverageCounts, Dimension};
use crate::series::journal::tally::Tally;
use crate::series::kinds::{CheckedRun, JudgedRun, control};

/// The counter that is not computed from the history: packets per second between nodes.
const PACKETS: &str = "packets_per_s";

/// The files of a run that has been checked.
pub(super) struct FinishedRun<'a> {
    pub plan: &'a Plan,
    pub evidence: &'a Evidence,
    pub found: &'a SavedFindings,
    pub run: &'a RunDir,
    /// Whether a budget or a signal has ended it.
    pub is_cut_short: bool,
}

pub(super) fn tally(worker: &Worker<'_>, case: usize, judged: &FinishedRun<'_>) -> Tally {
    let FinishedRun { plan, evidence, found, run, .. } = *judged;

    let values = counters(judged);
    let mut tally = tally_of_run(worker, case, judged, &values);

    // Every way from a run to a failure leads through here, also that of a run that was killed.
    if plan.is_control {
        let Some(test) = worker.entry(case).test() else { return Tally::default() };
        let checked = CheckedRun { plan, evidence, findings: &found.findings, steps: &[], counters: &values };
        let sabotage = control::sabotage(test, &evidence.history);
        let before = proven_before(&found.findings, sabotage.from.unwrap_or(Time::MAX));
        tally.failures.retain(|group| group.is_violation() && before.contains(&group.id.symptom));
        let control = control::judge_run(test, checked, &sabotage);
        return Tally { control, failures: tally.failures, ..Tally::default() };
    }

    let timeout = timeout_of(worker, case, plan);
    let judged = JudgedRun { plan, evidence, found, run, counters: &values, timeout };
    worker.entry(case).kind.questions().judge_run(&judged, &mut tally);
    tally
}

fn timeout_of(worker: &Worker<'_>, case: usize, plan: &Plan) -> Timeout {
    let base = worker.cases[case].config();
    match base.map(|base| plan.settings.election_ms.cmp(&base.settings.election_ms)) {
        Some(Ordering::Less) => Timeout::Short,
        Some(Ordering::Greater) => Timeout::Long,
        Some(Ordering::Equal) | None => Timeout::Usual,
    }
}

/// The tally of a run, without what the kind of its entry makes of it.
pub(super) fn tally_of_run(
    worker: &Worker<'_>,
    case: usize,
    judged: &FinishedRun<'_>,
    values: &BTreeMap<String, f64>,
) -> Tally {
    let known = &worker.cases[case].case;
    let expect = &known.expect;
    let FinishedRun { plan, evidence, found, run, .. } = *judged;

    let summary = Summary::from_evidence(evidence);
    let is_hit = found.shows(&expect.violations) && expect.fits(&found.findings, evidence, run);
    let mut tally = Tally {
        hits: is_hit.into(),
        leader_changes: summary.leader_changes,
        covered: covered(plan, &summary, values),
        left_out: Some(plan.left_out.clone()),
        ..Tally::default()
    };
    tally.add(Tally::from_run(known, plan.seed, found, is_hit, &system_of(plan)));
    if timeout_of(worker, case, plan) == Timeout::Usual {
        tally.timer_remarks.extend(timers::remarks(plan));
    }

    // A violation explains why the rest of its run was not exercised. If it is accepted, that run has
    // still tested nothing.
    let has_faults = summary.faults.iter().any(|fault| fault.installed + fault.idle > 0)
        || plan.schedule.injections().next().is_none();
    let has_ended = evidence.history.stage_start(RunStage::End).is_some();
    let until = worker.unexpected(case, plan);
    let has_answer = tally.failures.iter().any(|group| until.is_met_by(&group.id.symptom));
    let was_exercised = has_ended && has_faults && summary.operations.ok > 0;
    if !tally.failures.is_empty() && !has_answer && !was_exercised {
        tally.inconclusive = 1;
    }
    tally
}

/// The symptoms that a run has proven before this time.
fn proven_before(findings: &[Finding], time: Time) -> Vec<Symptom> {
    let sightings = consequence_groups(findings).into_iter().flatten();
    let early = sightings.filter(|sighting| sighting.period.is_some_and(|(_, proven)| proven < time));
    early.map(|sighting| sighting.symptom).collect()
}

/// Counts what one run has exercised. A fault counts only if there is evidence that it took effect.
fn covered(plan: &Plan, summary: &Summary, values: &BTreeMap<String, f64>) -> CoverageCounts {
    let mut covered = CoverageCounts::default();
    // List each planned fault with 0, so that the report can name those that never took effect.
    for injection in plan.schedule.injections() {
        covered.add(Dimension::Faults, injection.fault.name, 0);
    }
    for fault in &summary.faults {
        covered.add(Dimension::Faults, &fault.name, fault.installed);
    }
    for counter in evidence::timeline::COUNTERS.iter().filter(|counter| counter.is_live()) {
        if let Some(&times) = values.get(counter.name) {
            covered.add(Dimension::Counters, counter.name, times as u64);
        }
    }
    covered.add(Dimension::Systems, &plan.system_label(), 1);
    covered.add(Dimension::Sizes, &plan.nodes.to_string(), 1);
    for workload in plan.workloads() {
        covered.add(Dimension::Workloads, workload.name, 1);
    }
    covered.add(Dimension::Modes, if plan.stepped { "stepped" } else { "real-time" }, 1);
    covered
}

/// The counters of a run.
pub(super) fn counters(&FinishedRun { evidence, run, .. }: &FinishedRun<'_>) -> BTreeMap<String, f64> {
    let stage = |stage| evidence.history.stage_start(stage).unwrap_or_else(|| evidence.history.last_time());
    let driven_ns = stage(RunStage::Recovery).saturating_sub(stage(RunStage::Drive)).max(1);
    let packets = run
        .read_traffic::<f64>("packets")
        .map(|packets| (PACKETS.to_owned(), packets * 1e9 / driven_ns as f64));
    checkers::counters(evidence)
        .into_iter()
        .map(|(name, value)| (name, value as f64))
        .chain(packets)
        .collect()
}
