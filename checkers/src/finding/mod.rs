//! Findings: the reports of the checkers. A finding contains the violations with the events that prove them,
//! the doubts of the checker, the number of its opportunities, and the exceptions that it made.
//!
//! A promise has held, is violated, or was not checked. A checker reports that a promise has held only if the
//! evidence could have shown a violation. Otherwise, it names the missing evidence ([`NotChecked`]).
//!
//! The same evidence and the same budget give the same findings, byte for byte. So a finding contains neither
//! the time of the check nor a collection in random order.

mod builder;
mod checker;
mod failure;
mod harm;
mod kind;
mod verdict;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use evidence::Exception;
use evidence::history::{EventRef, NodeId, Time};
use evidence::text::plain::message;
use serde::{Deserialize, Serialize};

pub(crate) use builder::FindingBuilder;
pub use checker::{Checker, ViolationForm};
pub(crate) use checker::{Occasions, Workloads};
pub use failure::{Extent, ViolationGroup, failures};
pub(crate) use harm::DamageKind;
pub use harm::Harm;
pub use kind::ViolationKind;
pub use verdict::{Doubt, Opportunities, UnknownReason, Verdict, verdict};

/// The result of one checker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The name of the checker.
    pub checker: String,
    /// The number of occasions on which the checker would have noticed a violation.
    #[serde(default)]
    pub opportunities: usize,
    /// What kept the checker from deciding.
    #[serde(default)]
    pub doubts: Vec<Doubt>,
    /// How often each exception excused something. See [`exceptions`] for those of a whole run.
    #[serde(default)]
    pub exceptions: BTreeMap<Exception, usize>,
    /// A one-line result that is understandable on its own.
    pub summary: String,
    /// The violations, or the details of an unknown verdict.
    pub violations: Vec<Violation>,
    /// The number of checked items by kind: `operations`, `keys`, `leaders`, ….
    pub checked: BTreeMap<String, u64>,
    /// The time that the checker has allowed, if its promise is that something happens in time. In real
    /// time, this includes a wide margin for a busy machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_ns: Option<Time>,
    /// The promises that the verdict does not cover. See [`not_checked`] for those of a whole run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<NotChecked>,

    /// The number of violations, including those that are not in the list.
    #[serde(skip)]
    pub total: usize,
    /// What the checker looks for.
    #[serde(skip)]
    pub violation_form: ViolationForm,
    /// Whether it could not even look for an opportunity, because of the settings or missing evidence.
    #[serde(skip)]
    pub is_blind: bool,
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
pub struct Violation {
    /// The kind of violation. Programs compare only kinds, so the texts can be reworded.
    pub kind: ViolationKind,
    /// What distinguishes violations of one kind that have different causes: the message and place of a
    /// crash, or the measure of a bound. It contains nothing that differs between runs, and is empty for most
    /// kinds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub identity: String,
    /// The kind in a few words.
    pub title: String,
    /// The explanation, line by line.
    pub text: Vec<String>,
    /// What outside of the system probably explains the violation, such as a mistake in its description.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub likely_cause: Option<String>,
    /// The events that prove the violation.
    pub events: Vec<EventRef>,
    /// Where and when it occurred. [`completed`](crate::completed) derives this from the events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extent: Option<Extent>,
    /// The time that the first line of the text mentions, if it mentions the time of the violation.
    #[serde(skip)]
    pub(crate) at: Option<Time>,
    /// The node that is at fault, if the events are those of other nodes.
    #[serde(skip)]
    pub(crate) culprit: Option<NodeId>,
    /// The time without progress, for a violation of liveness. It begins long before the events that prove
    /// it.
    #[serde(skip)]
    pub stall: Option<Stall>,
}

/// A period without progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stall {
    /// The node; `None` for the whole cluster.
    pub node: Option<NodeId>,
    /// The time of the last progress.
    pub from: Time,
    /// The last time at which there certainly was none.
    pub until: Time,
}

impl Violation {
    /// Creates a violation with the title of its kind. The first line of `text` must be understandable on its
    /// own.
    pub fn new(kind: ViolationKind, text: Vec<String>, events: Vec<EventRef>) -> Violation {
        Violation {
            kind,
            identity: String::new(),
            title: kind.title(),
            text,
            likely_cause: None,
            events,
            extent: None,
            at: None,
            culprit: None,
            stall: None,
        }
    }

    /// Returns the time at which its proof was complete.
    pub fn proven(&self) -> Option<Time> {
        self.extent.as_ref().map(|extent| extent.proven_ns)
    }

    /// Returns the title and the first line of the text.
    pub fn headline(&self) -> String {
        match self.text.first() {
            Some(line) => format!("{}: {line}", self.title),
            None => self.title.clone(),
        }
    }
}

/// The amount of work after which a checker returns [`Verdict::Unknown`]. The budget limits work instead of
/// wall-clock time, so the result does not depend on the speed of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// The maximum number of configurations that the search tries per key. A configuration consists of a
    /// state and the set of operations that are already ordered.
    pub configurations: u64,
    /// The maximum memory for the configurations of one key, in bytes.
    pub bytes: u64,
    /// A signal that ends the check early, as if the budget were used up. Without a signal, the result is
    /// repeatable.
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
/// use checkers::{Budget, Stop};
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
    /// Returns a budget for a few seconds of work and 256 MiB of memory per key. The history of a real run
    /// needs about a thousandth of this budget.
    fn default() -> Self {
        Budget { configurations: 4_000_000, bytes: 256 << 20, stop: None }
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({}): {}", self.checker, self.verdict(), self.summary)
    }
}

/// Returns the promises that the verdict of these findings does not cover.
pub fn not_checked(findings: &[Finding]) -> Vec<&NotChecked> {
    findings.iter().flat_map(|finding| &finding.not_checked).collect()
}

/// Returns how often these findings made each exception.
pub fn exceptions(findings: &[Finding]) -> BTreeMap<Exception, usize> {
    let mut all = BTreeMap::new();
    for (&exception, times) in findings.iter().flat_map(|finding| &finding.exceptions) {
        *all.entry(exception).or_default() += times;
    }
    for exception in findings.iter().flat_map(|finding| &finding.doubts).filter_map(|doubt| doubt.exception) {
        *all.entry(exception).or_default() += 1;
    }
    all
}

impl Finding {
    /// Creates the finding of a checker that has judged its evidence. `held` is the summary if it had an
    /// opportunity and found no violation. [`Checker::check`] adds the name of the checker, also for the
    /// following functions.
    pub fn new(
        opportunities: Opportunities<'_>,
        violations: Vec<Violation>,
        held: impl Into<String>,
    ) -> Finding {
        let total = violations.len();
        let finding = Finding {
            opportunities: opportunities.count,
            summary: if opportunities.count > 0 { held.into() } else { opportunities.missing.to_owned() },
            violations: listed(violations, |violation| (violation.kind, violation.identity.clone()))
                .collect(),
            ..Finding::default()
        };
        finding.of_total(total)
    }

    /// Creates the finding of a checker that could not decide.
    pub fn unknown(reason: UnknownReason, text: impl Into<String>) -> Finding {
        Finding::default().doubting([Doubt::new(reason, text)])
    }

    /// Creates the finding of a checker that cannot judge this run.
    pub(crate) fn skipped(missing: &str) -> Finding {
        Finding { summary: missing.to_owned(), is_blind: true, ..Finding::default() }
    }

    /// Sets the name of the checker, or of the model.
    #[must_use]
    pub fn by(self, checker: &str) -> Finding {
        Finding { checker: checker.to_owned(), ..self }
    }

    /// Sets the number of violations, for a checker that describes only the [`listed`] ones.
    pub(crate) fn of_total(mut self, total: usize) -> Finding {
        self.total = total;
        self.summarize();
        self
    }

    /// Adds doubts.
    #[must_use]
    pub fn doubting(mut self, doubts: impl IntoIterator<Item = Doubt>) -> Finding {
        self.doubts.extend(doubts);
        self.summarize();
        self
    }

    /// States the time limit that was applied.
    pub(crate) fn with_limit(self, limit: Time) -> Finding {
        Finding { limit_ns: Some(limit), ..self }
    }

    /// Counts the uses of an exception.
    pub(crate) fn excusing(mut self, exception: Exception, times: usize) -> Finding {
        if times > 0 {
            *self.exceptions.entry(exception).or_default() += times;
        }
        self
    }

    /// Withdraws the opportunities of a valid finding, if another condition kept them from showing a
    /// violation.
    pub(crate) fn skipped_if(self, is_vacuous: bool, missing: &str) -> Finding {
        if self.verdict() == Verdict::Valid && is_vacuous {
            return Finding { opportunities: 0, summary: missing.to_owned(), ..self };
        }
        self
    }

    /// Returns the violations without the details of an unknown verdict.
    pub fn proven_violations(&self) -> impl Iterator<Item = &Violation> {
        self.violations.iter().filter(|violation| violation.kind.is_violation())
    }

    /// Adds a part of the checker's promise that was not checked.
    pub(crate) fn without(mut self, promise: &str, missing: &str) -> Finding {
        let checker = self.checker.clone();
        let promise = promise.to_owned();
        self.not_checked.push(NotChecked { checker, promise, missing: message(missing) });
        self
    }

    /// Escapes control characters and line breaks in the texts. Findings quote keys, log lines and replies,
    /// and a quoted text could otherwise look like another line of the report.
    #[must_use]
    pub fn escaped(mut self) -> Finding {
        let texts = self.violations.iter_mut().flat_map(|violation| &mut violation.text);
        let doubts = self.doubts.iter_mut().map(|doubt| &mut doubt.text);
        for text in texts.chain(doubts).chain([&mut self.summary]) {
            *text = message(text);
        }
        self
    }

    /// Makes the first violation the summary, or else the doubts, if there are any.
    pub(crate) fn summarize(&mut self) {
        let first = self.proven_violations().next().map(Violation::headline);
        if let Some(first) = first {
            let more = if self.total > 1 { format!(" (and {} more)", self.total - 1) } else { String::new() };
            self.summary = first + &more;
        } else if !self.doubts.is_empty() {
            self.summary = self.doubts.iter().map(|doubt| &*doubt.text).collect::<Vec<_>>().join("; ");
        }
    }

    /// Adds the number of checked items of one kind.
    pub(crate) fn with_checked(mut self, what: &str, count: usize) -> Finding {
        self.checked.insert(what.to_owned(), count as u64);
        self
    }
}

/// The number of violations after which a finding lists only new kinds. A broken cluster can repeat the same
/// violation thousands of times.
pub(crate) const VIOLATIONS_MAX: usize = 10;

/// Selects the violations that a finding lists: the first [`VIOLATIONS_MAX`], and the first of every other
/// kind, so that a frequent violation cannot hide a rare one.
pub(crate) fn listed<T, K: PartialEq>(
    all: impl IntoIterator<Item = T>,
    kind: impl Fn(&T) -> K,
) -> impl Iterator<Item = T> {
    let mut kinds = Vec::new();
    all.into_iter().enumerate().filter_map(move |(nth, item)| {
        let kind = kind(&item);
        let is_new = !kinds.contains(&kind);
        if is_new {
            kinds.push(kind);
        }
        (is_new || nth < VIOLATIONS_MAX).then_some(item)
    })
}
