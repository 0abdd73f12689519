//! Fills the kill matrix with runs on real processes.
//!
//! The cell with the fewest runs goes first, until it has found its bug. The matrix is saved after each pair of runs, so
//! the same command continues after an interruption or at the end of the budget.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use checkers::Verdict;
use raft_kv::bugs::Bug;
use systems::error::{Error, Result};
use systems::shell;

use super::{Faults, Matrix, Mode, Outcome, first_seed, report, with_bug};
use crate::child::{ChildProcesses, FindingSummary, Runner, cancel_on_signals};
use crate::plan::{Plan, plan};
use crate::report::Many;
use crate::spec::{RunConfig, RunSpec};

/// Exposing faults get this many times as many runs as random faults, which rarely find a bug in a few runs.
const EXPOSING_SHARE: u64 = 5;
const UNPOISONED: &str = "a panic ends all threads";

/// The limits of the search.
pub(crate) struct Effort {
    /// The maximum number of runs of a bug under its exposing faults.
    pub(crate) runs_max: u64,
    pub(crate) jobs: NonZeroUsize,
    pub(crate) deadline: Instant,
}

/// The configuration of the control runs of each cell.
pub(crate) struct Cells(Vec<(&'static Bug, Faults, Result<RunConfig>)>);

struct Search<'a> {
    cells: &'a Cells,
    /// The matrix, and the numbers of the cells whose runs are in progress.
    state: Mutex<(&'a mut Matrix, BTreeSet<usize>)>,
    results: &'a Path,
    runner: Runner,
    children: Arc<ChildProcesses>,
    effort: &'a Effort,
    progress: Many,
}

impl Cells {
    /// Tests what this machine supports. Call this function while the process has only one thread.
    pub(crate) fn new(bugs: &[&'static Bug], tun: &Path) -> Result<Self> {
        let machine = crate::faults::machine(tun)?;
        if let Some(missing) = machine.missing(nemesis::faults::Needs::Links) {
            return Err(Error::harness(missing)
                .help("run `harness doctor`, or use only the simulation with --simulate"));
        }
        let config = |options: String| RunSpec::from_words(&options)?.resolve(tun);
        let cells = Faults::BOTH.into_iter().flat_map(|faults| bugs.iter().map(move |&bug| (bug, faults)));
        Ok(Self(cells.map(|(bug, faults)| (bug, faults, config(faults.options(bug, Mode::Real)))).collect()))
    }
}

/// Adds runs to the matrix. Returns false if runs are left for a later call.
pub(crate) fn fill(
    matrix: &mut Matrix,
    cells: &Cells,
    results: &Path,
    tun: &Path,
    effort: &Effort,
) -> Result<bool> {
    for (bug, faults, config) in &cells.0 {
        let unsupported =
            config.as_ref().err().map(|error| ("this machine".to_owned(), error.message.clone()));
        matrix.cell(bug, *faults).other_findings.extend(unsupported);
        config.iter().for_each(|config| matrix.left_out.extend(&config.left_out));
    }
    let search = Search {
        cells,
        state: Mutex::new((matrix, BTreeSet::new())),
        results,
        runner: Runner { results: results.join("bugs"), tun: tun.to_owned(), keep_going: false },
        children: Arc::default(),
        effort,
        progress: Many::new("real", cells.0.len() as u32),
    };
    cancel_on_signals(&search.children)?;
    let is_complete = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..effort.jobs.get()).map(|_| scope.spawn(|| search.work())).collect();
        workers.into_iter().try_fold(true, |all, worker| Ok(worker.join().expect(UNPOISONED)? && all))
    });
    search.progress.clear();
    is_complete
}

impl Search<'_> {
    /// Performs pairs of runs. Returns false if the deadline or a signal has ended the work.
    fn work(&self) -> Result<bool> {
        while let Some((number, control)) = self.next()? {
            let (bug, faults, _) = self.cells.0[number];
            if Instant::now() + 2 * Duration::from_millis(control.time_limit_ms) > self.effort.deadline {
                return Ok(false);
            }
            let Some(run) = self.run(&with_bug(&control, bug))? else { return Ok(false) };
            let Some(control) = self.run(&control)? else { return Ok(false) };
            let (matrix, busy) = &mut *self.state.lock().expect(UNPOISONED);
            busy.remove(&number);
            matrix.cell(bug, faults).add(bug, &run, &control);
            self.progress.line(&format!(
                "{}, {}: {}",
                bug.name,
                report::heading(faults),
                report::rate(matrix.cell(bug, faults), Mode::Real)
            ));
            matrix.write(self.results, Mode::Real)?;
        }
        Ok(true)
    }

    /// Selects the next cell. Returns its number and the plan of its next control run.
    fn next(&self) -> Result<Option<(usize, Plan)>> {
        let (matrix, busy) = &mut *self.state.lock().expect(UNPOISONED);
        let mut open = Vec::new();
        for (number, (bug, faults, config)) in self.cells.0.iter().enumerate() {
            let cell = matrix.cell(bug, *faults);
            let spent = cell.runs * if *faults == Faults::All { EXPOSING_SHARE } else { 1 };
            if let Ok(config) = config
                && cell.hits == 0
                && spent < self.effort.runs_max
            {
                open.push((spent, number, config, cell.runs + first_seed(bug, matrix.origin.1)));
            }
        }
        self.progress.at(
            (self.cells.0.len() - open.len()) as u64,
            &format!("{} of {} cells left", open.len(), self.cells.0.len()),
        );
        let next = open
            .into_iter()
            .filter(|(_, number, ..)| !busy.contains(number))
            .min_by_key(|(spent, ..)| *spent);
        let Some((_, number, config, seed)) = next else { return Ok(None) };
        busy.insert(number);
        Ok(Some((number, plan(config, seed)?)))
    }

    /// Runs a plan, and keeps its directory unless it is valid. Returns `None` if a signal has ended the run.
    fn run(&self, plan: &Plan) -> Result<Option<Outcome>> {
        let began = Instant::now();
        let (findings, command) = match self.runner.run_child(&self.children, plan) {
            Ok(ran) if ran.verdict == Verdict::Valid => {
                (ran.found, ran.run.remove().map(|()| String::new())?)
            }
            Ok(ran) => (ran.found, format!("explain {}", shell::quoted(ran.run.path()))),
            // With some bugs, a cluster does not even boot.
            Err(error) => {
                let summary = format!("{}: {}", error.message, error.help.unwrap_or_default());
                (
                    vec![FindingSummary {
                        checker: "harness".to_owned(),
                        verdict: Verdict::Unknown,
                        summary,
                    }],
                    String::new(),
                )
            }
        };
        Ok((!self.children.is_cancelled()).then(|| Outcome {
            findings,
            seconds: began.elapsed().as_secs_f64(),
            command,
        }))
    }
}
