//! Findings: the reports of the checkers. A finding contains a verdict, a one-line summary, and the events that prove a
//! violation.
//!
//! A promise has held, is violated, or was not checked. A checker reports that a promise has held only if the evidence
//! could have shown a violation. Otherwise, it names the missing evidence ([`NotChecked`]).
//!
//! The same evidence and the same budget give the same findings, byte for byte. So a finding contains neither the time
//! of the check nor a collection in random order.

mod builder;
mod checker;
mod kind;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::{Deserialize, Serialize};

use crate::history::{EventRef, Time};
use crate::text::plain::message;

pub use builder::FindingBuilder;
pub use checker::{Checker, Suspect, Symptom};
pub(crate) use checker::{Clusters, Logged};
pub use kind::AnomalyKind;

/// The result of a check. The verdicts are ordered from best to worst, so the verdict of several checks is the maximum
/// of their verdicts.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::Display,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub enum Verdict {
    /// The property holds for this run.
    Valid,
    /// The checker could not decide whether the property holds. The summary gives the reason.
    Unknown,
    /// The property is violated. The anomalies describe the violations.
    Invalid,
}

/// The result of one checker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the checker.
    pub checker: String,
    /// Whether the property of the checker holds.
    pub verdict: Verdict,
    /// A one-line result that is understandable on its own.
    pub summary: String,
    /// The reasons for the verdict, if it is invalid or unknown.
    pub anomalies: Vec<Anomaly>,
    /// The number of checked items by kind: `operations`, `keys`, `leaders`, ….
    pub checked: BTreeMap<String, u64>,
    /// The promises that the verdict does not cover. See [`not_checked`] for those of a whole run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<NotChecked>,
    /// Whether the checker could not have failed. [`crate::check`] keeps only `not_checked` of such a finding.
    #[serde(skip)]
    pub is_skipped: bool,
    /// The number of anomalies, including those that are not in the list.
    #[serde(skip)]
    pub total: usize,
    /// The symptom that the checker looks for.
    #[serde(skip)]
    pub symptom: Symptom,
    /// The kind of fault that the checker suspects.
    #[serde(skip)]
    pub suspect: Option<Suspect>,
}

/// A promise of the system about which a run shows nothing. It does not affect the verdict of the run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NotChecked {
    /// The name of the checker.
    pub checker: String,
    /// The promise, in a few words.
    pub promise: String,
    /// The evidence that the run lacks, as a clause: `no node restarted`.
    pub missing: String,
}

/// Events that together prove a violation of the property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    /// The kind of anomaly. Programs compare only kinds, so the texts can be reworded.
    pub kind: AnomalyKind,
    /// The kind in a few words.
    pub title: String,
    /// The explanation, line by line.
    pub text: Vec<String>,
    /// The events that prove the anomaly.
    pub events: Vec<EventRef>,
    /// The time that the first line of the text mentions, if it mentions the time of the violation.
    #[serde(skip)]
    pub(crate) at: Option<Time>,
}

impl Anomaly {
    /// Creates an anomaly with the title of its kind. The first line of `text` must be understandable on its own.
    pub fn new(kind: AnomalyKind, text: Vec<String>, events: Vec<EventRef>) -> Anomaly {
        Anomaly { kind, title: kind.title(), text, events, at: None }
    }
}

/// The amount of work after which a checker returns [`Verdict::Unknown`]. The budget limits work instead of wall-clock
/// time, so the result does not depend on the speed of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// The maximum number of configurations that the search tries per key. A configuration consists of a state and the
    /// set of operations that are already ordered.
    pub configurations: u64,
    /// The maximum memory for the configurations of one key, in bytes.
    pub bytes: u64,
    /// A signal that ends the check early, as if the budget were used up. Without a signal, the result is repeatable.
    #[serde(skip)]
    pub stop: Option<Stop>,
}

impl Budget {
    /// Returns whether another thread requested that the check ends.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.is_some_and(|Stop(signal)| signal.load(Ordering::Relaxed))
    }
}

/// A signal that ends running checks. To end the checks, another thread sets the flag to true.
///
/// ```
/// use std::sync::atomic::{AtomicBool, Ordering};
/// use history_checker::finding::{Budget, Stop};
///
/// static INTERRUPTED: AtomicBool = AtomicBool::new(false);
/// let budget = Budget { stop: Some(Stop(&INTERRUPTED)), ..Budget::default() };
/// // In another thread or a signal handler:
/// INTERRUPTED.store(true, Ordering::Relaxed);
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Stop(pub &'static AtomicBool);

/// Two signals are equal if they are the same flag, whatever the flag contains.
impl PartialEq for Stop {
    fn eq(&self, other: &Stop) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Stop {}

impl Default for Budget {
    /// Returns a budget for a few seconds of work and 256 MiB of memory per key. The history of a real run needs about
    /// a thousandth of this budget.
    fn default() -> Self {
        Budget { configurations: 4_000_000, bytes: 256 << 20, stop: None }
    }
}

/// Returns the promises that the verdict of these findings does not cover.
pub fn not_checked(findings: &[Finding]) -> Vec<&NotChecked> {
    findings.iter().flat_map(|finding| &finding.not_checked).collect()
}

/// Returns the worst verdict of the findings. Returns [`Verdict::Unknown`] if there are no findings.
pub fn verdict(findings: &[Finding]) -> Verdict {
    findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Unknown)
}

impl Finding {
    /// Creates a valid finding. [`Checker::check`] adds the name of the checker, also for the following functions.
    pub(crate) fn valid(summary: impl Into<String>) -> Finding {
        Finding::named("", Verdict::Valid, summary)
    }

    /// Creates the finding of a checker that could not decide.
    pub(crate) fn unknown(summary: impl Into<String>) -> Finding {
        Finding::named("", Verdict::Unknown, summary)
    }

    /// Creates an unknown finding, because a limit from outside ended the check.
    pub fn limit(summary: impl Into<String>) -> Finding {
        Finding::named("limit", Verdict::Unknown, summary)
    }

    /// Creates a finding without anomalies. `checker` is the name of a checker or of a model.
    pub fn named(checker: &str, verdict: Verdict, summary: impl Into<String>) -> Finding {
        Finding {
            checker: checker.to_owned(),
            verdict,
            summary: summary.into(),
            anomalies: Vec::new(),
            checked: BTreeMap::new(),
            not_checked: Vec::new(),
            is_skipped: false,
            total: 0,
            symptom: Symptom::default(),
            suspect: None,
        }
    }

    /// Creates the finding of a checker that lacks the evidence to fail.
    pub(crate) fn skipped(missing: &str) -> Finding {
        Finding { is_skipped: true, ..Finding::unknown(missing) }
    }

    /// Replaces a valid finding by a [skipped](Self::skipped) one if the evidence could not have shown a violation.
    pub(crate) fn skipped_if(self, is_vacuous: bool, missing: &str) -> Finding {
        if self.verdict == Verdict::Valid && is_vacuous { Finding::skipped(missing) } else { self }
    }

    /// Adds a part of the checker's promise that was not checked.
    pub(crate) fn without(mut self, promise: &str, missing: &str) -> Finding {
        let (checker, promise) = (self.checker.clone(), promise.to_owned());
        self.not_checked.push(NotChecked { checker, promise, missing: message(missing) });
        self
    }

    /// Escapes control characters and line breaks in the texts. Findings quote keys, log lines and replies, and a
    /// quoted text could otherwise look like another line of the report.
    pub(crate) fn escaped(mut self) -> Finding {
        let texts = self.anomalies.iter_mut().flat_map(|anomaly| &mut anomaly.text);
        for text in texts.chain([&mut self.summary]) {
            *text = message(text);
        }
        self
    }

    /// Creates an invalid finding that has the first anomaly as its summary, or a valid finding if there are no
    /// anomalies. `found` is the total number of anomalies, including anomalies that are not in the list.
    pub(crate) fn from_anomalies(
        mut anomalies: Vec<Anomaly>,
        found: usize,
        valid: impl Into<String>,
    ) -> Finding {
        let verdict = if anomalies.is_empty() { Verdict::Valid } else { Verdict::Invalid };
        anomalies.truncate(ANOMALIES_MAX);
        let mut finding = Finding { anomalies, total: found, ..Finding::named("", verdict, valid) };
        finding.summarize();
        finding
    }

    /// Like [`Finding::from_anomalies`], for a list of all anomalies.
    pub(crate) fn from_all(anomalies: Vec<Anomaly>, valid: impl Into<String>) -> Finding {
        let found = anomalies.len();
        Finding::from_anomalies(anomalies, found, valid)
    }

    /// Makes the first anomaly the summary, if there is one.
    pub(crate) fn summarize(&mut self) {
        let Some(first) = self.anomalies.first() else { return };
        let line = first.text.first().map(|line| format!(": {line}")).unwrap_or_default();
        let more = if self.total > 1 { format!(" (and {} more)", self.total - 1) } else { String::new() };
        self.summary = format!("{}{line}{more}", first.title);
    }

    /// Adds the number of checked items of one kind.
    pub fn with_checked(mut self, what: &str, count: usize) -> Finding {
        self.checked.insert(what.to_owned(), count as u64);
        self
    }
}

/// The maximum number of anomalies that a finding lists. A broken cluster can repeat the same anomaly thousands of
/// times.
pub(crate) const ANOMALIES_MAX: usize = 10;
