//! A checker: a function from evidence to a finding, with the name and description that reports show.

use evidence::history::{Completion, Event, Header, History, Op, ProcessId, Reply, Time};
use evidence::{Evidence, Expectations, NO_LOGS, Observable, RaftSettings, gaps};

use super::{Budget, Finding, UnknownReason, Verdict};

/// A checker for one property of a run.
pub struct Checker {
    /// The name, in kebab case.
    pub name: &'static str,
    /// A one-line description of the property.
    pub about: &'static str,
    /// The property in a few words, for the list of promises that were not checked; by default, `about`.
    pub(crate) promise: Option<&'static str>,
    /// Whether the system makes this promise for the workload and the settings of the run. Missing evidence
    /// is no reason to return false, because reports do not mention a checker that does not apply.
    pub applies: fn(&Evidence) -> bool,
    /// False if the checker can also judge a history file that comes without the plan of a run.
    pub needs_plan: bool,
    /// The events that the evidence must show. A complete trace always suffices.
    pub(crate) needs: &'static [Observable],
    /// Whether the [appendix](evidence::history::Appendix) of a history has every event of the traces that it
    /// reads.
    pub(crate) reads_only_elections: bool,
    /// Whether the check of a log relies on the times of its lines, or on the absence of a line.
    pub(crate) needs_times: bool,
    /// Whether it can fail only if a read [could have seen a write](crate::client::unless_unobserved).
    pub(crate) needs_reads: bool,
    /// The field of `[settings]` that a system without a trace must state.
    pub(crate) setting: Option<StatedSetting>,
    pub(crate) workloads: Workloads,
    pub(crate) violation_form: ViolationForm,
    pub(crate) judge: fn(&Evidence, Budget) -> Finding,
    /// The checker's [occasions](Self::occasions), unless the checker needs reads.
    pub(crate) occasions: Option<Occasions>,
}

/// Returns the time of the write, election or fault behind each opportunity of a checker.
pub(crate) type Occasions = fn(&Evidence) -> Vec<Time>;

/// The name of a setting, and whether it is on.
type StatedSetting = (&'static str, fn(RaftSettings) -> bool);

/// What a checker judges in a run with several workloads.
pub(crate) enum Workloads {
    /// The whole history.
    Together,
    /// The operations of each workload, as if it had run alone.
    Each,
}

/// What a violation looks like.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the name of each variant is its description")]
pub enum ViolationForm {
    #[default]
    WrongResult,
    DifferenceAtTheEnd,
    NeedlessElection,
    OutOfBounds,
    Crash,
    NoRecovery,
    Outage,
}

impl ViolationForm {
    /// Returns whether the verdict depends on when the faults ended.
    pub(crate) fn depends_on_heals(self) -> bool {
        !matches!(self, Self::WrongResult | Self::DifferenceAtTheEnd | Self::Crash)
    }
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
            needs: &[],
            reads_only_elections: false,
            needs_times: false,
            needs_reads: false,
            setting: None,
            workloads: Workloads::Together,
            violation_form: ViolationForm::WrongResult,
            judge,
            occasions: None,
        }
    }

    /// Returns the property in a few words.
    pub fn promise(&self) -> &'static str {
        self.promise.unwrap_or(self.about)
    }

    /// Returns what the description of a system must add, so that this checker can judge its runs.
    pub fn lacks(&self, expected: &Expectations) -> Option<String> {
        if expected.shown.contains(Observable::Entry) {
            return None;
        }
        let unstated = self.setting.filter(|(_, is_on)| !expected.raft.is_some_and(is_on));
        expected.shown.lacks(self.needs).or(unstated.map(|(name, _)| format!("`settings.{name} = true`")))
    }

    /// Returns whether it applies to a run with these expectations, once that has an acknowledged write.
    pub fn may_apply(&self, expected: &Expectations) -> bool {
        let process = ProcessId(0);
        let write = vec![
            Event::Invoke { time: 0, process, node: None, op: Op::Write { key: "k".to_owned(), value: 1 } },
            Event::Complete { time: 1, process, node: None, completion: Completion::Ok(Reply::Write) },
        ];
        let history = History::new(Header::default(), write).expect("this history is well-formed");
        (self.applies)(&Evidence::from_run(history, Vec::new(), expected.clone()))
    }

    /// Checks whether the property holds for a run.
    pub fn check(&self, evidence: &Evidence, budget: Budget) -> Finding {
        let mut finding = self.without_evidence(evidence).unwrap_or_else(|| (self.judge)(evidence, budget));
        // Only the logs show whether the nodes that reached a majority had outdated entries, which excuses an
        // outage.
        let is_excusable = evidence.expectations.lacks_logs && self.violation_form == ViolationForm::Outage;
        if is_excusable && !finding.is_skipped() && finding.verdict() != Verdict::Valid {
            finding =
                Finding::skipped(&format!("{}; a log could excuse that, but {NO_LOGS}", finding.summary));
        }
        if finding.is_skipped() {
            let missing = finding.summary.clone();
            // The whole promise includes its parts.
            finding.not_checked.clear();
            finding = finding.without(self.promise(), &missing);
        }
        finding.not_checked.iter_mut().for_each(|promise| self.name.clone_into(&mut promise.checker));
        Finding { checker: self.name.to_owned(), violation_form: self.violation_form, ..finding }
    }

    /// Returns why it cannot judge this run, whatever has happened in it; `None` if it can.
    pub(crate) fn obstacle(&self, evidence: &Evidence) -> Option<String> {
        let workloads = evidence.by_workload();
        let Some(part) = workloads.iter().find(|part| (self.applies)(part)) else {
            return Some(format!("these settings do not promise “{}”", self.promise()));
        };
        let finding = self.check(part, Budget::default());
        finding.is_blind.then_some(finding.summary)
    }

    /// Returns the finding for a run whose evidence does not suffice for this checker; `None` if it does.
    fn without_evidence(&self, evidence: &Evidence) -> Option<Finding> {
        if evidence.expectations.lacks_logs && !self.needs.is_empty() && !self.reads_only_elections {
            return Some(Finding::skipped(NO_LOGS));
        }
        if let Some(fields) = self.lacks(&evidence.expectations) {
            let first_missing = self.needs.iter().find(|&&needed| !evidence.shows(needed));
            return Some(match first_missing {
                _ if evidence.expectations.lacks_logs => Finding::skipped(NO_LOGS),
                Some(Observable::Entry) => Finding::skipped(NO_TRACE),
                Some(Observable::Leader | Observable::Role) => {
                    Finding::skipped("no log patterns show leaders and terms")
                }
                _ => Finding::skipped(&format!("it needs {fields} in a description")),
            });
        }
        let needs_traces =
            self.needs.contains(&Observable::Leader) || self.needs.contains(&Observable::Entry);
        if needs_traces && evidence.events().next().is_none() {
            return Some(Finding::unknown(UnknownReason::MissingEvidence, "no node left a trace"));
        }
        if self.needs_times && gaps::in_logs(evidence).is_some() {
            return Some(Finding::skipped(gaps::LATE_OR_SILENT));
        }
        None
    }
}
