//! The key by which a symptom is stored, listed, accepted and closed.
//!
//! Users commit these keys, so they are made of kinds, names and the system's own words. None contains one of
//! our messages, which we must be free to reword.

use std::fmt;

use checkers::finding::ViolationKind;
use checkers::{Finding, UnknownReason};
use evidence::Evidence;
use serde::{Deserialize, Serialize};

use crate::results::symptom::{Symptom, SymptomKind};

/// The kinds for a run that has ended with an error: before its cluster served, or later.
const FAILED_BOOT: &str = "failed-boot";
const FAILED_RUN: &str = "failed-run";
/// The kind for a part of the nightly state that is missing or cannot be read.
const LOST_HISTORY: &str = "lost-history";
/// The kind for a promise that the tests of a night could not test. Its message is the name of that promise.
const UNTESTED_PROMISE: &str = "untested-promise";

/// Kinds of violation between which chance decides. A register with an old value is noticed by a read or by a
/// compare-and-set, and a later read may or may not show that the newer value is lost. A late recovery may or
/// may not end before the run does.
const ALIKE: [&[ViolationKind]; 4] = [
    &[ViolationKind::StaleReadOrLostWrite, ViolationKind::LostWrite, ViolationKind::LostUpdate],
    &[ViolationKind::StaleReadOrLostWrite, ViolationKind::StaleRead],
    &[ViolationKind::NodeDidNotRecover, ViolationKind::NodeDidNotRecoverInTime],
    &[ViolationKind::WritesDidNotRecover, ViolationKind::WritesDidNotRecoverInTime],
];

/// A [`Symptom`] without its checker. Files have it as `KIND` or `KIND: MESSAGE`.
///
/// Both parts are text, so that a kind which this build no longer knows can still be read, accepted and
/// closed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct SymptomKey {
    /// A kind of violation such as `lost-write`, or a reason for doubt such as `unexpected-exit`.
    pub kind: String,
    /// The message and place of a crash, [without numbers and directories](evidence::text::identity), the
    /// counter of an assertion, or what a doubt is about. Otherwise empty.
    pub message: String,
}

impl SymptomKey {
    pub(crate) fn from_symptom(Symptom { checker, kind, identity }: &Symptom) -> Self {
        let (kind, message) = match kind {
            // Whether the harness kills a node before its panic does is a matter of timing.
            SymptomKind::Violation(ViolationKind::NodePanicked) => {
                (ViolationKind::NodeCrashed.to_string(), identity)
            }
            SymptomKind::Violation(kind) => (kind.to_string(), identity),
            // Many checkers have doubts with the same reason, such as missing evidence.
            SymptomKind::Unknown(reason) if identity.is_empty() => (reason.to_string(), checker),
            SymptomKind::Unknown(reason) => (reason.to_string(), identity),
        };
        Self { kind, message: message.clone() }
    }

    /// The symptom of a run that an error has ended.
    pub(crate) fn from_error(has_booted: bool) -> Self {
        Self::from(if has_booted { FAILED_RUN } else { FAILED_BOOT }.to_owned())
    }

    pub(crate) fn lost_history() -> Self {
        Self::from(LOST_HISTORY.to_owned())
    }

    pub(crate) fn untested_promise(name: &str) -> Self {
        Self { kind: UNTESTED_PROMISE.to_owned(), message: name.to_owned() }
    }

    pub(crate) fn is_untested_promise(&self) -> bool {
        self.kind == UNTESTED_PROMISE
    }

    /// This symptom, and the one that a checker reports for the same event if no later read shows whether an
    /// old value came from a stale read or from a lost write.
    pub(crate) fn forms(&self) -> Vec<Self> {
        let mut forms = vec![self.clone()];
        if matches!(self.kind.parse(), Ok(ViolationKind::LostWrite | ViolationKind::StaleRead)) {
            forms.push(Self { kind: ViolationKind::StaleReadOrLostWrite.to_string(), ..self.clone() });
        }
        forms
    }

    /// Whether two symptoms can be the same damage, seen in different runs.
    pub(crate) fn is_same_damage(&self, other: &Self) -> bool {
        let is_in = |symptom: &Self, kinds: &[ViolationKind]| {
            symptom.kind.parse().is_ok_and(|kind| kinds.contains(&kind))
        };
        self.message == other.message
            && (self.kind == other.kind
                || ALIKE.iter().any(|kinds| is_in(self, kinds) && is_in(other, kinds)))
    }

    /// Returns why a run with these findings could not have had this violation, naming the check that has not
    /// run. Exits, errors and doubts need no particular check.
    pub(crate) fn why_unreportable(&self, evidence: &Evidence, findings: &[Finding]) -> Option<String> {
        let target =
            checkers::Target { checker: None, kind: Some(self.kind.parse().ok()?), identity: &self.message };
        checkers::why_unreportable(target, evidence, findings)
    }

    /// Its kind in words, such as `lost write`.
    pub(crate) fn title(&self) -> String {
        self.kind.parse().map_or_else(|_| self.kind.replace('-', " "), ViolationKind::title)
    }

    /// All kinds that this build can report.
    pub(super) fn kinds() -> Vec<String> {
        let mut kinds =
            Vec::from([FAILED_BOOT, FAILED_RUN, LOST_HISTORY, UNTESTED_PROMISE].map(str::to_owned));
        kinds.extend(ViolationKind::ALL.iter().map(ToString::to_string));
        kinds.extend(UnknownReason::ALL.iter().map(ToString::to_string));
        kinds
    }
}

impl fmt::Display for SymptomKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.message.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.kind, self.message)
    }
}

impl From<String> for SymptomKey {
    fn from(text: String) -> Self {
        let (kind, message) = text.split_once(": ").unwrap_or((&text, ""));
        Self { kind: kind.to_owned(), message: message.to_owned() }
    }
}

impl From<SymptomKey> for String {
    fn from(symptom: SymptomKey) -> Self {
        symptom.to_string()
    }
}
