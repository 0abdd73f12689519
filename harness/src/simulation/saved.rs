//! Saves a simulated run as a run directory, simulates a saved run again, and finds a smaller run that fails in the
//! same way.

use std::fs;
use std::path::Path;
use std::time::Instant;

use checkers::Verdict;
use systems::error::{Error, Result};

use super::{simulate, simulate_with_files, sweep};
use crate::judge::judge_run;
use crate::plan::Plan;
use crate::run_dir::{RunDir, dated_directory};

/// Number of interleavings that are tried for each smaller plan.
const TRIES: u64 = 32;

/// Simulates a plan, writes its files into `directory`, and judges them.
///
/// # Errors
///
/// Fails if the plan cannot be simulated, or if a file cannot be written.
pub fn save(directory: &Path, plan: &Plan) -> Result<RunDir> {
    for (name, text) in simulate_with_files(plan)?.files {
        let path = directory.join(name);
        let written =
            fs::create_dir_all(path.parent().unwrap_or(directory)).and_then(|()| fs::write(&path, text));
        written.map_err(|error| Error::io("write", &path, &error))?;
    }
    plan.write(&directory.join("plan.json"))?;
    let run = RunDir::open(directory)?;
    judge_run(&run).map(|_| run)
}

/// Like [`save`], into a new directory in `parent`.
///
/// # Errors
///
/// As for [`save`].
pub fn save_in(parent: &Path, plan: &Plan) -> Result<RunDir> {
    save(&dated_directory(parent, plan.seed)?, plan)
}

/// Simulates a saved run again. Returns whether the new history and the new traces are identical to the saved files.
///
/// # Errors
///
/// Fails if the saved files cannot be read.
pub fn is_same(run: &RunDir, plan: &Plan) -> Result<bool> {
    simulate_with_files(plan)?.files.iter().try_fold(true, |is_same, (name, text)| {
        let path = run.path().join(name);
        Ok(is_same && fs::read(&path).map_err(|error| Error::io("read", &path, &error))? == text.as_bytes())
    })
}

/// Returns the smallest plan that was found in which `checker` still finds the first violation. A smaller plan has fewer
/// faults, nodes, clients or operations, or ends earlier. No further plan is tried after the deadline.
pub fn shrink(plan: &Plan, checker: &str, deadline: Instant) -> Plan {
    let fails = |plan: &Plan| {
        let findings = simulate(plan).map(|recording| recording.judge()).unwrap_or_default();
        findings
            .iter()
            .find(|finding| finding.verdict == Verdict::Invalid)
            .is_some_and(|first| first.checker == checker)
    };
    let failing = |plan: Plan| {
        sweep(0..TRIES, |nth| Some(plan.interleaving(nth)).filter(fails)).into_values().flatten().next()
    };
    let mut smallest = plan.clone();
    while let Some(plan) =
        smaller(&smallest).into_iter().take_while(|_| Instant::now() < deadline).find_map(failing)
    {
        smallest = plan;
    }
    smallest
}

fn smaller(plan: &Plan) -> Vec<Plan> {
    let steps = &plan.schedule.steps;
    let without = |step| Plan { schedule: plan.schedule.only(|other| other != step), ..plan.clone() };
    let mut three = Plan { nodes: plan.nodes.min(3), ..plan.clone() };
    three.expectations.nodes.truncate(3);
    let needed_ms = crate::replay::needs_ms(plan) + 2 * plan.settings.election_ms;
    let others = [
        three,
        Plan { time_limit_ms: plan.time_limit_ms.min(needed_ms), ..plan.clone() },
        Plan { rate: plan.rate.div_ceil(2), ..plan.clone() },
        Plan { concurrency: plan.concurrency.div_ceil(2), ..plan.clone() },
    ];
    let all = (0..steps.len()).rev().map(without).chain(others);
    all.filter(|other| other != plan && other.schedule.check(other.nodes.into()).is_ok()).collect()
}
