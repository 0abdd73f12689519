//! Judges a recorded run or a history file again, for `harness check`. Starts no nodes, and prints nothing.

pub(crate) mod limits;
mod watch;

use std::path::Path;

use checkers::{Budget, Finding, UnknownReason, Verdict};
use evidence::level::Level;
use import::{CheckOptions, InitialValue, ModelName};
use limits::CheckLimits;
use systems::error::{Error, Result};
pub(crate) use watch::{Progress, watch};

use crate::plan::{Plan, outline, plan_file};
use crate::report::files::judge_record;
use crate::reproduce::local::admit_checker;
use crate::results::argument::Record;
use crate::results::history_source::HistorySource;
use crate::results::judgement::Judgement;
use crate::run::own_checker;
use crate::workload::CUSTOM;

/// The check of one run or file.
pub(crate) struct Check<'a> {
    pub path: &'a Path,
    /// The model and the initial value, which only the history of another tool can have.
    pub model: Option<ModelName>,
    pub initial: Option<InitialValue>,
    /// The level for transactions, in place of the recorded one.
    pub level: Option<Level>,
    pub limits: CheckLimits,
    /// Whether the program `workload.check` may run although the user has not run it before.
    pub allows_programs: bool,
    /// Ends the process if the check goes on after a limit. It gets the finding that names this limit.
    pub abort: &'a (dyn Fn(Finding) + Sync),
}

/// The result for a run or file.
pub(crate) struct Judged {
    pub judgement: Judgement,
    pub record: Record,
}

impl Check<'_> {
    /// Reads the record, and runs all checkers that apply to it.
    ///
    /// # Errors
    ///
    /// Fails if the record cannot be read, an option does not fit it, or its checker may not run.
    pub(crate) fn judge(&self) -> Result<Judged> {
        self.judge_from(None)
    }

    /// With a `growing` history, reads only that, because the other files of its run are not complete yet.
    fn judge_from(&self, growing: Option<&HistorySource>) -> Result<Judged> {
        let abort = |limit: &str| (self.abort)(reached(limit));
        let (judged, limit) = self.limits.run(|budget| self.judge_within(growing, budget), abort);
        let mut judged = judged?;
        // A violation stands, even if a limit has ended the search for further ones.
        if let Some(limit) = limit
            && judged.judgement.verdict == Verdict::Unknown
        {
            judged.judgement.findings.insert(0, reached(&limit));
        }
        Ok(judged)
    }

    fn judge_within(&self, growing: Option<&HistorySource>, budget: Budget) -> Result<Judged> {
        let options =
            CheckOptions { model: self.model, level: self.level, initial: self.initial.clone(), budget };
        let mut record = match growing {
            Some(history) => Record::from_history(history, &options)?,
            None => Record::open(self.path, &options)?,
        };
        if !record.is_imported() {
            self.refuse_history_options()?;
        }
        let evidence = &mut record.evidence;
        let has_checker = |plan: &&Plan| plan.workload == CUSTOM.name && outline::has_own_checker(plan);
        if let Some(plan) = record.plan.as_ref().filter(has_checker) {
            plan_file::require_whole(plan)?;
            let plan = admit_checker(plan, &record.path, self.allows_programs)?;
            evidence.checker_output = own_checker::check(&plan, record.run.as_ref(), &evidence.history)?;
        }
        if let Some(level) = self.level {
            evidence.expectations.consistency = level.into();
        }
        // The files of a run must show the verdict for its plan, so a check by another level or with a limit
        // writes none.
        let is_as_planned = self.level.is_none() && budget.stop.is_none();
        let judgement = if is_as_planned { judge_record(&record, false) } else { record.judge(budget) };
        Ok(Judged { judgement, record })
    }

    /// Returns the options that say how to judge the history of another tool, as on the command line.
    pub(crate) fn history_options(&self) -> impl Iterator<Item = String> {
        let options = [
            self.model.map(|model| format!("--model={model}")),
            self.initial.as_ref().map(|initial| format!("--initial={initial}")),
        ];
        options.into_iter().flatten()
    }

    /// Fails if an option was given that has no effect on the runs and histories of the harness.
    fn refuse_history_options(&self) -> Result<()> {
        let Some(option) = self.history_options().next() else { return Ok(()) };
        let path = self.path.display();
        let message = format!("{option} has no effect on {path}, because its workload determines the checks");
        Err(Error::usage(message).help("convert the history with --export-edn, and check the result"))
    }
}

/// The finding of a check that this limit has ended.
fn reached(limit: &str) -> Finding {
    let text = format!("{limit} was reached before the check was complete");
    Finding::unknown(UnknownReason::Undecided, text).by("limit")
}
