//! Judges histories that other tools recorded.
//!
//! The operations of a recording show which model fits, or the caller chooses a [`ModelName`].
//!
//! ```
//! use history_checker::history::Recording;
//! use history_checker::judge::{Question, judge};
//! use history_checker::Verdict;
//!
//! let text = "{:process 0, :type :invoke, :f :write, :value 5}
//!             {:process 0, :type :ok, :f :write, :value 5}
//!             {:process 1, :type :invoke, :f :read}
//!             {:process 1, :type :ok, :f :read, :value nil}";
//! let recording = Recording::parse(text, "history.edn")?;
//! let judged = judge(&recording, &Question::default())?;
//! assert_eq!(judged.verdict(), Verdict::Invalid);
//! println!("judged as {}: {}", judged.judged_as, judged.findings[0].summary);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod anomalies;
mod bank;
mod counter;
mod elements;
mod fifo_queue;
mod fit;
mod initial;
mod log;
mod long_fork;
mod model_name;
mod monotonic;
mod objects;
mod progress;
mod queues;
#[cfg(test)]
mod random;
mod report;
mod reported;
mod set;
mod set_full;
mod strings;
mod total_queue;
mod unchecked;
mod unique_ids;
mod unordered_queue;

use crate::client::transactions::{self, Level};
use crate::evidence::{Evidence, Expectations};
use crate::finding::{self, Budget, Checker, Finding, Verdict};
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording};
use crate::linearizable::Linearizable;

pub use initial::InitialValue;
pub use model_name::{MODELS, ModelName};
pub use objects::Values;
pub(crate) use objects::{DEPOSED, NOT_SWAPPED, history};

/// What a recording is judged by. By default, the operations determine the model, and objects start empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// The model; `None` if the operations determine the model.
    pub model: Option<ModelName>,
    /// The consistency level of transactions, and of single operations on registers and lists. `None` for strict
    /// serializability, which is linearizability for single operations.
    pub level: Option<Level>,
    /// The state of every register, counter or set, or the total of all accounts, at the beginning. `None` if they start
    /// empty.
    pub initial: Option<InitialValue>,
    /// Whether the balance of a bank account may be negative. By default, a negative balance is a violation, because the
    /// clients of most tests do not overdraw accounts.
    pub allows_negative_balances: bool,
    /// The amount of work after which the verdict is unknown.
    pub budget: Budget,
}

impl Question {
    fn initial(&self) -> Option<&Edn> {
        self.initial.as_ref().map(|initial| &initial.0)
    }

    fn level(&self) -> Level {
        self.level.unwrap_or(Level::STRICT_SERIALIZABLE)
    }
}

/// The judgement of a recording.
#[derive(Clone, Debug)]
pub struct Judged {
    /// The model that the recording was judged by.
    pub model: ModelName,
    /// What the recording was judged by, in one line: `register, initially nil`.
    pub judged_as: String,
    /// The findings, the most important first.
    pub findings: Vec<Finding>,
    /// The consistency levels that the transactions satisfy and refute, in one line. `None` unless transactions violate
    /// their level.
    pub levels: Option<String>,
    /// The operations, for reports and pictures. Values that are not numbers are shown as numbers; see `values`.
    pub evidence: Evidence,
    /// The values behind the numbers in `evidence`.
    pub values: Values,
    /// The results of Jepsen's own checkers, if the recording contains them.
    pub reported: Option<String>,
}

impl Judged {
    /// Returns the worst verdict of the findings.
    pub fn verdict(&self) -> Verdict {
        finding::verdict(&self.findings)
    }
}

/// Judges a recording. The verdict is unknown if the model cannot interpret all operations, or if the recording is valid
/// only with another initial value.
///
/// # Errors
///
/// Fails if a part of the question would have no effect on the model.
pub fn judge(recording: &Recording, question: &Question) -> Result<Judged, String> {
    let model = question.model.unwrap_or_else(|| suggested(recording, question));
    fit::check_question(model, question)?;
    let is_strict = question.level() == Level::STRICT_SERIALIZABLE;
    let has_transactions = match model {
        ModelName::Registers => true,
        ModelName::ListAppend => {
            !is_strict
                || recording
                    .operations
                    .iter()
                    .any(|operation| operation.function == "txn" || operation.steps().is_some())
        }
        ModelName::Register => !is_strict,
        _ => false,
    };
    let evidence_of = |question: &Question| {
        let (history, values) = history(recording, model, question.initial());
        (Evidence { history, traces: Vec::new(), expectations: Expectations::default() }, values)
    };
    let check = |question: &Question, evidence: &Evidence| {
        if has_transactions {
            transactions::check(recording, question.level(), question.initial.as_ref(), question.budget)
        } else {
            check_model(model, recording, question)
                .unwrap_or_else(|| Linearizable.check(evidence, question.budget))
        }
    };
    let (evidence, values) = evidence_of(question);
    let mut finding = match fit::first_misfit(model, recording) {
        Some(reason) => Finding::named(model.name(), Verdict::Unknown, reason),
        None => unchecked::qualified(model, recording, check(question, &evidence)),
    };
    if finding.verdict == Verdict::Invalid
        && question.initial.is_none()
        && let Some(other) = initial::candidate(model, recording, is_strict)
    {
        let question = Question { initial: Some(other.clone()), ..question.clone() };
        let (evidence, values) = evidence_of(&question);
        let mut with_other = check(&question, &evidence);
        with_other.summary = values.restore(&with_other.summary);
        finding = initial::reconsidered(model, finding, &other, &with_other);
    }
    let levels = (has_transactions && finding.verdict == Verdict::Invalid)
        .then(|| transactions::boundary(recording, question.initial.as_ref(), question.budget))
        .flatten()
        .filter(|levels| !levels.refuted.is_empty());
    let mut findings = crate::check::completed(&evidence, vec![finding]);
    // Without recorded times, all events happen within the first millisecond.
    let has_times = evidence.history.last_time() >= 1_000_000;
    for finding in &mut findings {
        let texts = finding.anomalies.iter_mut().flat_map(|anomaly| &mut anomaly.text);
        texts.chain([&mut finding.summary]).for_each(|text| {
            *text = values.restore(text);
            if !has_times {
                *text = untimed(text);
            }
        });
    }
    let mut detail = String::new();
    if has_transactions {
        detail = format!(", {}", question.level().name().replace('-', " "));
    }
    if question.initial.is_some() || matches!(model, ModelName::Register | ModelName::Registers) {
        detail = format!("{detail}, initially {}", question.initial().unwrap_or(&Edn::Nil).shown());
    }
    let hint = match (question.model, question.level) {
        (None, None) if has_transactions => "; see --model and --consistency",
        (None, _) => "; see --model",
        (Some(_), _) => "",
    };
    let fits = question.model.is_some()
        || recording.operations.iter().any(|operation| fit::is_known(model, operation));
    Ok(Judged {
        model,
        judged_as: if fits {
            format!("{model}{detail}{hint}")
        } else {
            "none fits the operations".to_owned()
        },
        findings,
        levels: levels.map(|levels| levels.to_string()),
        evidence,
        values,
        reported: recording.results.as_ref().and_then(reported::summary),
    })
}

/// Removes the times from the explanation of a history without times.
fn untimed(text: &str) -> String {
    let text = text.replace("  0.000 s – 0.000 s", "").replace("0.000 s – never", "never");
    match text.split_once(" at 0.000 s") {
        Some((before, after)) => match after.find(" before ") {
            Some(start) => format!("{before}{}", &after[start..]),
            None => format!("{before}{after}"),
        },
        None => text,
    }
}

/// Returns the model that fits the operations of a recording, the question, and the results of Jepsen's checkers if they are known.
fn suggested(recording: &Recording, question: &Question) -> ModelName {
    let allows_stale = || recording.results.as_ref().is_some_and(reported::allows_stale_elements);
    let has_options = question.level.is_some() || question.initial.is_some();
    match ModelName::of(recording) {
        ModelName::Set if allows_stale() => ModelName::SetFull,
        // Reads alone also fit registers, which have consistency levels and any initial value.
        ModelName::LongFork if has_options => ModelName::Registers,
        ModelName::Counter if has_options && recording.operations.iter().all(RecordedOperation::is_read) => {
            ModelName::Register
        }
        model => model,
    }
}

/// Judges a recording by a model with its own checker. Returns `None` for the objects that the linearizability checker of
/// runs supports.
fn check_model(model: ModelName, recording: &Recording, question: &Question) -> Option<Finding> {
    let check = match model {
        ModelName::Bank => bank::check,
        ModelName::Counter => counter::check,

        ModelName::FifoQueue => fifo_queue::check,
        ModelName::Log => log::check,
        ModelName::LongFork => long_fork::check,
        ModelName::Monotonic => monotonic::check,
        ModelName::Set => set::check,
        ModelName::SetFull => set_full::check,
        ModelName::TotalQueue => total_queue::check,
        ModelName::UniqueIds => unique_ids::check,
        ModelName::UnorderedQueue => unordered_queue::check,
        ModelName::Register
        | ModelName::Registers
        | ModelName::Lock
        | ModelName::Election
        | ModelName::ListAppend => return None,
    };
    Some(check(recording, question))
}
