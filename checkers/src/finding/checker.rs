//! What a checker is: a function from evidence to a finding, and what the reports need to know about it.

use super::{Budget, Finding};
use crate::evidence::{Evidence, TraceCoverage};

/// A checker for one property of a run.
pub struct Checker {
    /// The name, in kebab case.
    pub name: &'static str,
    /// A one-line description of the property.
    pub about: &'static str,
    /// The property in a few words, for the list of promises that were not checked; by default, `about`.
    pub(crate) promise: Option<&'static str>,
    /// Whether the system makes this promise for the workload and the settings of the run. Missing evidence is no
    /// reason to return false, because reports do not mention a checker that does not apply.
    pub applies: fn(&Evidence) -> bool,
    /// False if the checker can also judge a history file that comes without the plan of a run.
    pub needs_plan: bool,
    /// The events that the traces must contain.
    pub(crate) needs: TraceCoverage,
    pub(crate) clusters: Clusters,
    pub(crate) symptom: Symptom,
    pub(crate) suspect: Option<Suspect>,
    pub(crate) judge: fn(&Evidence, Budget) -> Finding,
}

/// What a checker judges in a run whose cluster was restored from a backup.
pub(crate) enum Clusters {
    /// The whole run.
    Together,
    /// The operations of each cluster separately.
    Each,
    /// Only the last cluster, which answers the final reads.
    Last,
}

/// What a violation looks like. It determines which faults and errors the diagnosis names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the name of each variant is its description")]
pub enum Symptom {
    #[default]
    WrongResult,
    WrongEvents,
    DifferenceAtTheEnd,
    NeedlessElection,
    NeedlessMessages,
    OutOfBounds,
    Crash,
    NoRecovery,
    Outage,
}

impl Symptom {
    /// Returns whether nodes do not work, as opposed to giving wrong results.
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Crash | Self::NoRecovery | Self::Outage)
    }

    /// Returns whether the verdict depends on when the faults ended.
    pub(crate) fn depends_on_heals(self) -> bool {
        !matches!(self, Self::WrongResult | Self::WrongEvents | Self::DifferenceAtTheEnd | Self::Crash)
    }
}

/// A kind of fault that can cause the violations of some checkers, but rarely those of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspect {
    /// A node lost stored data at a restart.
    LostData,
    /// The safety of Raft does not depend on time (Raft paper, section 5.6), but leases and timeouts do.
    SkewedClock,
}

/// The missing evidence of a checker that needs all events of the trace format.
pub(crate) const NO_TRACE: &str = "the system writes no trace of its votes and log entries";

impl Checker {
    /// Returns a checker with default properties, which applies to every run.
    pub(crate) const fn new(judge: fn(&Evidence, Budget) -> Finding) -> Checker {
        Checker {
            name: "",
            about: "",
            promise: None,
            applies: |_| true,
            needs_plan: true,
            needs: TraceCoverage::Nothing,
            clusters: Clusters::Together,
            symptom: Symptom::WrongResult,
            suspect: None,
            judge,
        }
    }

    pub(crate) fn promise(&self) -> &'static str {
        self.promise.unwrap_or(self.about)
    }

    /// Checks whether the property holds for a run.
    pub fn check(&self, evidence: &Evidence, budget: Budget) -> Finding {
        let mut finding = match self.needs {
            TraceCoverage::Nothing => (self.judge)(evidence, budget),
            needs if !evidence.expectations.trace_coverage.covers(needs) => {
                Finding::skipped(if needs.is_everything() {
                    NO_TRACE
                } else {
                    "no log patterns show leaders and terms"
                })
            }
            _ if evidence.events().next().is_none() => Finding::unknown("no node left a trace"),
            _ => (self.judge)(evidence, budget),
        };
        if finding.is_skipped {
            let missing = finding.summary.clone();
            finding = finding.without(self.promise(), &missing);
        }
        finding.not_checked.iter_mut().for_each(|promise| self.name.clone_into(&mut promise.checker));
        Finding { checker: self.name.to_owned(), symptom: self.symptom, suspect: self.suspect, ..finding }
    }
}
