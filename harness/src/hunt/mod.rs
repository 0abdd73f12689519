//! A hunt: runs one system until a budget is used up, groups the failures by signature, and compares them with the
//! known finds. The first failure of a new kind is repeated and shrunk at once.
//!
//! [`planner`] decides what runs next. Each finished run is one line of `runs.jsonl`, from which an interrupted hunt
//! continues. Signatures and the treatment of examples are those of [`crate::nightly`].

mod coverage;
mod leader;
mod log;
mod planner;
mod tactics;

use std::fs;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use checkers::Verdict;
use systems::error::{Error, Result};
use systems::file;

use crate::child::{ChildProcesses, Runner, cancel_on_signals, warn_not_written};
use crate::finds::{self, Find};
use crate::judge::read_evidence;
use crate::nightly::record::{Group, append_log, read_log};
use crate::nightly::{examples, signature};
use crate::queue;
use crate::report::Many;
use coverage::Coverage;
use log::{Log, Record};
pub(crate) use planner::Planner;

/// The maximum number of runs of a hunt. The seed of a run is the seed of the hunt times this number, plus its own number.
const RUNS_MAX: u64 = 1_000_000;
/// The hunt ends after this many successive runs without a verdict.
const TROUBLES_MAX: u32 = 5;
/// The maximum time for repeating and shrinking one failure.
const INVESTIGATION_MAX: Duration = Duration::from_secs(900);

/// How long a hunt runs, and where it writes.
pub(crate) struct Options {
    pub budget: Duration,
    pub seed: u32,
    pub jobs: NonZeroUsize,
    /// The find that ends the hunt.
    pub until: Option<&'static Find>,
    pub runner: Runner,
    pub directory: PathBuf,
}

struct Hunt<'a> {
    planner: &'a Planner,
    options: &'a Options,
    children: Arc<ChildProcesses>,
    progress: Many,
    log: Mutex<Log>,
    began: Instant,
    /// The time that earlier invocations have used.
    used: Duration,
}

/// Runs a hunt, or the rest of an earlier one. Returns its summary in Markdown and the exit status.
///
/// # Errors
///
/// Fails if the log cannot be written, or if several successive runs end without a verdict.
pub(crate) fn run(planner: &Planner, options: &Options) -> Result<(String, u8)> {
    let build = systems::program::sha256(Path::new("/proc/self/exe"))?;
    claim(&options.directory, &format!("{}\nharness {build}\n", planner.options()))?;
    let path = options.directory.join("runs.jsonl");
    let mut log = Log::default();
    read_log(&path)?.into_iter().for_each(|record| log.add(record));
    let first = u64::from(options.seed) * RUNS_MAX;
    let seeds = (first..first + RUNS_MAX).filter(|seed| !log.seeds.contains(seed)).collect();
    let hunt = Hunt {
        planner,
        options,
        children: Arc::default(),
        progress: Many::new("hunt", options.budget.as_secs() as u32),
        used: Duration::from_secs(log.elapsed_s.into()),
        log: Mutex::new(log),
        began: Instant::now(),
    };
    cancel_on_signals(&hunt.children)?;
    hunt.progress.line(&format!(
        "{} · {} · each finished run is a line here",
        planner.system_label(),
        hunt.log().counts()
    ));
    let (mut result, mut troubles) = (Ok(()), 0);
    queue::work_on(
        seeds,
        options.jobs,
        |_, seed| hunt.perform(seed),
        |_, record| {
            let Some(record) = record else { return ControlFlow::Break(()) };
            troubles = if record.trouble.is_some() { troubles + 1 } else { 0 };
            if let Some(trouble) = record.trouble.as_ref().filter(|_| troubles == TROUBLES_MAX) {
                result =
                    Err(Error::harness(format!("{TROUBLES_MAX} successive runs had no verdict"))
                        .help(trouble));
            }
            if let Err(error) = append_log(&path, &record) {
                result = Err(error);
            }
            hunt.progress.line(&format!(
                "after {} of {} s · {record}",
                record.ended_s,
                options.budget.as_secs()
            ));
            let mut log = hunt.log();
            log.add(record);
            hunt.progress.at(log.elapsed_s.into(), &log.counts());
            warn_not_written(&options.directory.join("summary.md"), &log.summary(planner));
            if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        },
    );
    hunt.progress.clear();
    if hunt.children.is_cancelled() {
        hunt.progress.line("interrupted; run the same command again to continue this hunt");
    }
    let log = hunt.log();
    result.map(|()| (log.summary(planner), log.exit_status()))
}

/// Creates the directory of a hunt. Refuses to continue a hunt that had other options or another build of the harness, which
/// contains raft-kv.
fn claim(directory: &Path, options: &str) -> Result<()> {
    fs::create_dir_all(directory).map_err(|error| Error::io("create", directory, &error))?;
    let path = directory.join("options.txt");
    if path.exists() && file::read(&path)? != options {
        return Err(Error::usage(format!(
            "{}: this hunt began with other options, or with another build of the harness",
            path.display()
        ))
        .help("choose another --seed"));
    }
    file::replace(&path, options.as_bytes()).map_err(|error| Error::io("write", &path, &error))
}

impl Hunt<'_> {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn elapsed(&self) -> Duration {
        self.used + self.began.elapsed()
    }

    /// Performs one run. Returns `None` if the hunt is over.
    fn perform(&self, seed: u64) -> Option<Record> {
        let is_found = self.options.until.is_some_and(|find| self.log().finds.contains_key(&find.name));
        if is_found || self.elapsed() >= self.options.budget || self.children.is_cancelled() {
            return None;
        }
        let mut record = Record { seed, ..Record::default() };
        record.trouble = self.run(&mut record).err().map(|error| error.to_string());
        record.ended_s = self.elapsed().as_secs() as u32;
        // An interrupted run counts only if it has found a violation.
        let is_invalid = record.failure.as_ref().is_some_and(|group| group.verdict == Verdict::Invalid);
        (is_invalid || !self.children.is_cancelled()).then_some(record)
    }

    fn run(&self, record: &mut Record) -> Result<()> {
        let (tactic, plan) = self.planner.plan(record.seed, &self.log().coverage)?;
        (record.tactic, record.plan) = (tactic.to_owned(), plan.summary());
        let run = self.options.runner.run_child(&self.children, &plan)?.run;
        record.covered = Coverage::of(tactic, &plan, &read_evidence(&run)?.0);
        let Some(mut failure) = signature::failure(&run, &plan.system, record.seed)? else {
            return run.remove();
        };
        let is_invalid = failure.verdict == Verdict::Invalid;
        if is_invalid && let Some(find) = finds::matching(&run)? {
            // A known find must not hide another failure that has the same signature.
            failure.signature.shape = format!("like {}", find.name);
            record.find = Some(find.name.clone());
        }
        let group = record.failure.insert(Group::of(&failure, tactic, 1));
        if !self.log().examples.insert(failure.signature) {
            return run.remove();
        }
        group.example = Some(run.path().to_owned());
        if is_invalid && record.find.is_none() && self.options.until.is_none() {
            self.investigate(group, run.path());
        }
        Ok(())
    }

    /// Repeats and shrinks a failure within a share of the remaining budget. An error does not end the hunt.
    fn investigate(&self, group: &mut Group, run: &Path) {
        self.progress.line(&format!("new failure: {} in {}", group.signature, run.display()));
        let left = self.options.budget.saturating_sub(self.elapsed());
        let budget = left.mul_f64(examples::SHARE).min(INVESTIGATION_MAX);
        let runner = Runner { results: run.join("repetitions"), ..self.options.runner.clone() };
        let mut result = examples::repeat(group, run, run, &runner, budget, &|| self.children.is_cancelled());
        if runner.results.exists() {
            let removed = fs::remove_dir_all(&runner.results);
            result = result.and(removed.map_err(|error| Error::io("remove", &runner.results, &error)));
        }
        if let Err(error) = result {
            self.progress.line(&format!("warning  {}: {}", group.signature, error.message));
        }
    }
}
