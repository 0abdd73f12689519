//! How a finding gets its verdict.
//!
//! No checker states a verdict. It reports its violations, its doubts, and the number of its opportunities to
//! find a violation, and [`Finding::verdict`] derives the verdict from them. So a checker that saw nothing is
//! never valid.

use evidence::history::Event;
use evidence::{Exception, receipts};
use serde::{Deserialize, Serialize};

use super::Finding;

/// The result of a check. The verdicts are ordered from best to worst, so the verdict of several checks is
/// the maximum of their verdicts.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, strum::Display,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "lowercase")]
pub enum Verdict {
    /// The property holds for this run, and the evidence could have shown a violation.
    Valid,
    /// The checker could not decide whether the property holds. Its doubts give the reasons.
    Unknown,
    /// The property is violated.
    Invalid,
}

/// The occasions on which a checker would have noticed a violation: terms with a leader, reads, long faults,
/// ….
#[derive(Clone, Copy, Debug)]
pub struct Opportunities<'a> {
    pub(super) count: usize,
    pub(super) missing: &'a str,
}

impl<'a> Opportunities<'a> {
    /// `missing` names the evidence that the run lacks if `count` is 0, as a clause: `no node restarted`.
    pub fn new(count: usize, missing: &'a str) -> Self {
        Self { count, missing }
    }
}

/// Why a verdict is unknown.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::Display,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[non_exhaustive]
pub enum UnknownReason {
    /// A node ended by itself, and nothing shows a crash.
    UnexpectedExit,
    /// The run was ended while a node seemed to spin, but before that was proven.
    PossibleSpin,
    /// A node has grown until the machine ran out of a resource. It may leak, or need a larger machine.
    Growth,
    /// A client could not read a response, which may contain corrupt data.
    UnreadableResponse,
    /// A log line or a response contradicts a rule, but a wrong description could explain it too.
    ContraryEvidence,
    /// A checker panicked, or cannot judge operations of this kind.
    CheckerFailed,
    /// A search used up its budget, or the history allows both verdicts.
    Undecided,
    /// A fault may have stayed in force after its heal.
    UnprovenHeal,
    /// Like `UnprovenHeal`, if only a probe of the harness says so, which does not involve the system.
    FailedProbe,
    /// A time limit was missed on a machine that was too slow to blame the system.
    Overload,
    /// The machine ran out of disk space, memory, threads or open files.
    Shortage,
    /// A log, a trace or a response that the system should have given is missing.
    MissingEvidence,
    /// The system cannot be stepped, even while it is healthy: it never sleeps, or it has a timer in real
    /// time.
    NotSteppable,
    /// The run or its record ended early.
    Incomplete,
    /// Nothing speaks against the system, but the run did not exercise what it was meant to.
    NotExercised,
}

impl UnknownReason {
    /// All reasons.
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// The reason for the doubts that follow from a heal without proof.
    pub(crate) fn for_heal(heal: &Event) -> Self {
        if receipts::is_doubt_of_probe(heal) { Self::FailedProbe } else { Self::UnprovenHeal }
    }
}

/// Something that keeps a checker from reporting that its property holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Doubt {
    /// The kind of doubt. Programs compare only this and `identity`.
    pub reason: UnknownReason,
    /// What distinguishes this doubt from others with the same reason, like [`super::Violation::identity`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub identity: String,
    /// One line that is understandable on its own.
    pub text: String,
    /// The exception without which this would be a violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exception: Option<Exception>,
}

impl Doubt {
    /// Creates a doubt without an identity.
    pub fn new(reason: UnknownReason, text: impl Into<String>) -> Self {
        Self { reason, identity: String::new(), text: text.into(), exception: None }
    }

    /// Marks a doubt that stands in for a violation, so that reports count and name it.
    pub(crate) fn excused_by(self, exception: Exception) -> Self {
        Self { exception: Some(exception), ..self }
    }

    /// Sets the identity: a fixed tag, a name, or the system's own words.
    pub(crate) fn about(self, identity: impl Into<String>) -> Self {
        Self { identity: identity.into(), ..self }
    }
}

impl Finding {
    /// Returns whether the property of the checker holds.
    pub fn verdict(&self) -> Verdict {
        if self.proven_violations().next().is_some() {
            Verdict::Invalid
        } else if self.doubts.is_empty() && self.opportunities > 0 {
            Verdict::Valid
        } else {
            Verdict::Unknown
        }
    }

    /// Returns whether the checker could not have failed. A run lists such a promise as not checked.
    pub fn is_skipped(&self) -> bool {
        self.verdict() == Verdict::Unknown && self.doubts.is_empty()
    }
}

/// Returns the worst verdict of the findings. Returns [`Verdict::Unknown`] if there are no findings.
pub fn verdict(findings: &[Finding]) -> Verdict {
    findings.iter().map(Finding::verdict).max().unwrap_or(Verdict::Unknown)
}
