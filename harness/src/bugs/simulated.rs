//! Fills the kill matrix with simulated runs. Within the budget, the results depend only on the seeds.

use std::time::Instant;

use checkers::{Finding, Verdict};
use raft_kv::bugs::Bug;
use systems::error::Result;

use super::disturbance::{self, Measures};
use super::{Cell, Faults, Matrix, Mode, Outcome, first_seed, report, with_bug};
use crate::child::FindingSummary;
use crate::plan::Plan;
use crate::report::Many;
use crate::simulation::{Planner, simulate, sweep};

/// The number of hits after which a cell is complete. Several hits give a rough rate.
const HITS: u64 = 3;
/// The first batch of seeds has this size, and each later one half of all seeds so far.
const BATCH_MIN: u64 = 4;

/// Runs each bug with up to `runs_max` seeds for each kind of faults, until the deadline.
pub(crate) fn fill(matrix: &mut Matrix, bugs: &[&Bug], runs_max: u64, deadline: Instant) -> Result<()> {
    let progress = Many::new("simulate", bugs.len() as u32);
    for (done, bug) in (0..).zip(bugs) {
        progress.at(done, bug.name);
        let first = first_seed(bug, matrix.origin.1);
        for faults in Faults::BOTH {
            let options = faults.options(bug, Mode::Simulated);
            let planner = Planner::from_words(&options)?;
            matrix.left_out.extend(planner.left_out());
            *matrix.cell(bug, faults) = cell(bug, &planner, &options, first..first + runs_max, deadline)?;
        }
        progress.line(&format!("{}: {}", bug.name, report::result(bug, &matrix.bugs[bug.name])));
    }
    progress.clear();
    Ok(())
}

fn cell(
    bug: &Bug,
    planner: &Planner,
    options: &str,
    seeds: std::ops::Range<u64>,
    deadline: Instant,
) -> Result<Cell> {
    let (mut cell, mut measures) = (Cell::default(), Vec::new());
    while cell.hits < HITS && seeds.start + cell.runs < seeds.end && Instant::now() < deadline {
        let next = seeds.start + cell.runs;
        let pairs = sweep(next..seeds.end.min(next + (cell.runs / 2).clamp(BATCH_MIN, 1000)), |seed| {
            let control = planner.plan(seed)?;
            Result::Ok([run(&with_bug(&control, bug), options)?, run(&control, options)?])
        });
        for pair in pairs.into_values() {
            let [run, control] = pair?;
            cell.add(bug, &run.0, &control.0);
            measures.push([run.1, control.1]);
        }
        if let Some(finding) = disturbance::compare(&measures).filter(|_| cell.hits == 0) {
            cell.judge(
                bug,
                &Outcome {
                    findings: vec![finding],
                    seconds: 0.0,
                    command: format!("bugs --simulate {}", bug.name),
                },
            );
            if cell.hits > 0 {
                break;
            }
        }
    }
    Ok(cell)
}

fn run(plan: &Plan, options: &str) -> Result<(Outcome, Measures)> {
    let began = Instant::now();
    let recording = simulate(plan)?;
    let findings = recording.judge().into_iter().filter(|finding| finding.verdict != Verdict::Valid);
    let findings = findings
        .map(|Finding { checker, verdict, summary, .. }| FindingSummary { checker, verdict, summary })
        .collect();
    let bug = plan.settings.bug.as_ref().map(|bug| format!(" --bug {bug}")).unwrap_or_default();
    let command = format!("simulate --runs 1 --seed {}{bug} {options}", plan.seed).trim_end().to_owned();
    Ok((
        Outcome { findings, seconds: began.elapsed().as_secs_f64(), command },
        disturbance::measure(&recording),
    ))
}
