//! What a checker is: a function from evidence to a finding, and what the reports need to know about it.

use evidence::{Evidence, Expectations, Observable, TraceCoverage, gaps};

use super::{Budget, Finding, UnknownReason, Verdict};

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
    /// How a system without a trace is judged, if its log or its responses can show a part of the property.
    pub(crate) logged: Option<Logged>,
    pub(crate) clusters: Clusters,
    pub(crate) symptom: Symptom,
    pub(crate) suspect: Option<Suspect>,
    pub(crate) judge: fn(&Evidence, Budget) -> Finding,
}

/// The check of a property in the logs and the responses of a system without a trace.
#[derive(Clone, Copy)]
pub(crate) struct Logged {
    pub(crate) needs: TraceCoverage,
    pub(crate) observables: &'static [Observable],
    /// Whether the check relies on the times of lines, or on the absence of a line.
    pub(crate) needs_times: bool,
    /// Returns the setting that the description must state, if it does not.
    pub(crate) unstated: fn(&Expectations) -> Option<&'static str>,
    pub(crate) judge: fn(&Evidence, Budget) -> Finding,
}

impl Logged {
    pub(crate) const fn new(
        needs: TraceCoverage,
        observables: &'static [Observable],
        judge: fn(&Evidence, Budget) -> Finding,
    ) -> Self {
        Self {
            needs,
            observables,
            needs_times: !matches!(needs, TraceCoverage::Nothing),
            unstated: |_| None,
            judge,
        }
    }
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
const NO_TRACE: &str = "the system writes no trace of its votes and log entries";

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
            logged: None,
            clusters: Clusters::Together,
            symptom: Symptom::WrongResult,
            suspect: None,
            judge,
        }
    }

    /// Returns the property in a few words.
    pub fn promise(&self) -> &'static str {
        self.promise.unwrap_or(self.about)
    }

    /// Returns what the description of a system must add, so that this checker can judge its runs.
    pub fn lacks(&self, expected: &Expectations) -> Option<String> {
        match self.logged.filter(|_| !expected.trace_coverage.is_everything()) {
            Some(logged) => expected
                .lacks(logged.needs, logged.observables)
                .or_else(|| (logged.unstated)(expected).map(str::to_owned)),
            None => expected.lacks(self.needs, &[]),
        }
    }

    /// Checks whether the property holds for a run.
    pub fn check(&self, evidence: &Evidence, budget: Budget) -> Finding {
        let logged = self.logged.filter(|_| !evidence.expectations.trace_coverage.is_everything());
        let (needs, judge) = logged.map_or((self.needs, self.judge), |logged| (logged.needs, logged.judge));
        let mut finding = match self.lacks(&evidence.expectations) {
            Some(_) if needs.is_everything() => Finding::skipped(NO_TRACE),
            Some(_) if !evidence.expectations.trace_coverage.covers(needs) => {
                Finding::skipped("no log patterns show leaders and terms")
            }
            Some(fields) => match judge(evidence, budget) {
                // The traces can contain such events although the plan does not announce them.
                found if needs == TraceCoverage::Nothing && found.verdict() != Verdict::Unknown => found,
                _ => Finding::skipped(&format!("it needs {fields} in a description")),
            },
            None if needs != TraceCoverage::Nothing && evidence.events().next().is_none() => {
                Finding::unknown(UnknownReason::MissingEvidence, "no node left a trace")
            }
            None if logged.is_some_and(|logged| logged.needs_times) && gaps::in_logs(evidence).is_some() => {
                Finding::skipped("a log is late or silent")
            }
            None if self.symptom.depends_on_heals() && gaps::real_time(evidence).is_some() => {
                Finding::skipped("a timer did not follow the speed")
            }
            None => judge(evidence, budget),
        };
        if finding.is_skipped() {
            let missing = finding.summary.clone();
            // The whole promise includes its parts.
            finding.not_checked.clear();
            finding = finding.without(self.promise(), &missing);
        }
        finding.not_checked.iter_mut().for_each(|promise| self.name.clone_into(&mut promise.checker));
        Finding { checker: self.name.to_owned(), symptom: self.symptom, suspect: self.suspect, ..finding }
    }
}
