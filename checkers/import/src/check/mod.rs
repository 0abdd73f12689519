//! Judges a recording by the model and the options that the user has chosen.

mod initial;
mod reported;
mod unchecked;

use checkers::client::{DELIVERY, eventual_set, unordered_queue};
use checkers::finding::UnknownReason;
use checkers::{Budget, Finding, LINEARIZABLE, TRANSACTIONS, Verdict};
use evidence::Evidence;
use evidence::history::Edn;
use evidence::history::json::Warning;
use evidence::level::Level;

use crate::convert::foreign::{ForeignWorkload, REGISTER_TRANSACTIONS};
use crate::convert::model::ModelName;
use crate::convert::stats::{OperationStats, Shape};
use crate::convert::{Converted, convert};
use crate::read::Recording;

pub use initial::InitialValue;

/// What a recording is judged by. By default, the operations determine the model, and objects start empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckOptions {
    /// The model; `None` if the operations determine the model.
    pub model: Option<ModelName>,
    /// The consistency level of transactions, and of single operations on lists. `None` for strict
    /// serializability, which is linearizability for single operations.
    pub level: Option<Level>,
    /// The state of every register, counter or set at the beginning. `None` if they start
    /// empty.
    pub initial: Option<InitialValue>,
    /// The amount of work after which the verdict is unknown.
    pub budget: Budget,
}

impl CheckOptions {
    fn initial(&self) -> Option<&Edn> {
        self.initial.as_ref().map(|initial| &initial.0)
    }

    fn level(&self) -> Level {
        self.level.unwrap_or(Level::STRICT_SERIALIZABLE)
    }
}

/// The result of [`judge`].
#[derive(Clone, Debug)]
pub struct CheckOutcome {
    /// The model that the recording was judged by.
    pub model: ModelName,
    /// What the recording was judged by, in one line: `register, initially nil`.
    pub judged_as: String,
    /// The options that the caller has not set and that would change how the recording is judged, such as
    /// `--model`.
    pub open_options: &'static [&'static str],
    /// The findings, the most important first.
    pub findings: Vec<Finding>,
    /// The history and its consistency, for reports and pictures.
    pub evidence: Evidence,
    /// The problems of the file that did not prevent the judgement.
    pub warnings: Vec<Warning>,
    /// The results of Jepsen's own checkers, if the recording contains them.
    pub reported: Option<String>,
}

impl CheckOutcome {
    /// Returns the worst verdict of the findings.
    pub fn verdict(&self) -> Verdict {
        checkers::verdict(&self.findings)
    }
}

/// An option does not fit the model. The message names the option.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InvalidCheckOptions(String);

/// Judges a recording. The verdict is unknown if the model cannot interpret all operations, or if the
/// recording is valid only with another initial value.
///
/// # Errors
///
/// Fails if an option would have no effect on the model.
pub fn judge(mut recording: Recording, options: &CheckOptions) -> Result<CheckOutcome, InvalidCheckOptions> {
    let pairs = std::mem::take(&mut recording.pairs);
    let stats = OperationStats::new(&recording, &pairs);
    let model = options.model.unwrap_or_else(|| suggested(&recording, &stats, options));
    let foreign = ForeignWorkload::from_stats(&stats);
    if foreign.is_none() {
        validate_options(model, options).map_err(InvalidCheckOptions)?;
    }
    let is_strict = options.level() == Level::STRICT_SERIALIZABLE;
    let as_transactions =
        model == ModelName::ListAppend && (!is_strict || stats.has(&["txn"]) || !stats.micro_ops.is_empty());
    let Converted { history, misfit, mut unchecked } =
        convert(&recording, pairs, &stats, model, as_transactions);
    if model == ModelName::Lock && stats.replies.iter().any(|shape| *shape != Shape::Nil) {
        unchecked.push("the tokens or other values of the operations");
    }
    let fits = foreign.is_none()
        && (options.model.is_some()
            || !stats.micro_ops.is_empty()
            || stats.functions.iter().any(|name| model.knows(name)));
    let warnings = std::mem::take(&mut recording.warnings);
    let reported = recording.results.as_ref().and_then(reported::summary);
    // The objects of the harness start empty.
    let can_guess = options.initial.is_none() && recording.workload.is_none();
    drop(recording);

    let mut evidence = Evidence::from(history);
    evidence.expectations.consistency = options.level().into();
    evidence.history.begin_with(options.initial().unwrap_or(&Edn::Nil));
    let check = |evidence: &Evidence| {
        let history = &evidence.history;
        let check = || match model {
            _ if as_transactions => TRANSACTIONS.check(evidence, options.budget),
            ModelName::SetFull => eventual_set(history),
            ModelName::TotalQueue => DELIVERY.check(evidence, options.budget),
            ModelName::UnorderedQueue => unordered_queue(history),
            _ => LINEARIZABLE.check(evidence, options.budget),
        };
        checkers::survive(model.name(), &check).unwrap_or_else(|finding| *finding)
    };
    let misfit = misfit.map(|(line, reason)| format!("line {line}: {reason}"));
    let mut finding = match foreign.map(|workload| workload.to_string()).or(misfit) {
        Some(reason) => Finding::unknown(UnknownReason::CheckerFailed, reason).by(if fits {
            model.name()
        } else {
            "model"
        }),
        None => unchecked::qualified(model, &evidence.history, &unchecked, check(&evidence)),
    };
    let mut assumed = options.initial().unwrap_or(&Edn::Nil).clone();
    if finding.verdict() == Verdict::Invalid
        && can_guess
        && let Some(other) = initial::candidate(model, &evidence.history)
    {
        evidence.history.begin_with(&other);
        let with_other = check(&evidence);
        (finding, assumed) = initial::reconsidered(model, &evidence.history, finding, other, &with_other);
        evidence.history.begin_with(&assumed);
    }
    // A test that has ended completes each operation, if only as `info`.
    let may_be_cut = warnings.iter().any(|warning| warning.lacks_end)
        || evidence.history.operations().iter().any(|operation| operation.complete_event.is_none());
    if matches!(model, ModelName::SetFull | ModelName::TotalQueue) && may_be_cut {
        finding = unchecked::without_unproven_losses(&evidence.history, finding);
    }
    if model == ModelName::UnorderedQueue && options.model.is_none() {
        finding = unchecked::without_redeliveries(finding);
    }
    let findings = checkers::completed(&evidence, vec![finding]);

    let mut judged_as = model.to_string();
    if as_transactions {
        judged_as += &format!(", {}", options.level().name().replace('-', " "));
    }
    if options.initial.is_some() || assumed != Edn::Nil || model == ModelName::Register {
        judged_as += &format!(", initially {}", assumed.shown());
    }
    let open_options: &[&str] = match (options.model, options.level) {
        (None, None) if fits && as_transactions => &["--model", "--consistency"],
        (None, _) if fits => &["--model"],
        _ => &[],
    };
    let judged_as = if fits { judged_as } else { "none fits the operations".to_owned() };
    Ok(CheckOutcome { model, judged_as, open_options, findings, evidence, warnings, reported })
}

/// Returns the model that fits the operations of a recording, and the options.
fn suggested(recording: &Recording, stats: &OperationStats<'_>, options: &CheckOptions) -> ModelName {
    let has_options = options.level.is_some() || options.initial.is_some();
    match ModelName::from_stats(stats, recording.workload.as_deref()) {
        // Reads alone also fit registers, which have any initial value.
        ModelName::Counter if has_options && stats.has_only_reads() => ModelName::Register,
        model => model,
    }
}

/// Checks that each option has an effect on the model.
fn validate_options(model: ModelName, options: &CheckOptions) -> Result<(), String> {
    let no_effect = |option: &str| format!("{option} has no effect on the model {model}");
    if options.level.is_some() && !matches!(model, ModelName::Register | ModelName::ListAppend) {
        let stricter = match model {
            ModelName::UnorderedQueue | ModelName::TotalQueue => {
                "; to check the order, use --model fifo-queue"
            }
            ModelName::SetFull => "; to check for stale reads, use --model set",
            _ => "; it applies to lists",
        };
        return Err(no_effect("--consistency") + stricter);
    }

    if model == ModelName::Register && options.level() != Level::STRICT_SERIALIZABLE {
        return Err(format!("--consistency: {REGISTER_TRANSACTIONS}"));
    }

    let Some(initial) = options.initial() else { return Ok(()) };
    let (fits, expected) = match model {
        ModelName::Register => return Ok(()),
        ModelName::Counter => (initial.integer().is_some(), "an integer"),
        ModelName::Set | ModelName::SetFull => {
            (*initial == Edn::Nil || initial.elements().is_some(), "a set such as '[1 2]'")
        }
        _ => return Err(no_effect("--initial")),
    };
    if fits {
        Ok(())
    } else {
        Err(format!("--initial must be {expected} for the model {model}, not {}", initial.shown()))
    }
}
