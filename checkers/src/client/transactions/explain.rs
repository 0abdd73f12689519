//! Explains anomalies of transactions in the style of Elle. The text shows which transactions must come before which
//! other transactions, and why this is a contradiction.

use evidence::history::{EventRef, History, Op, Operation, Reply, Time};
use evidence::text::{count, seconds};

use super::dependencies::Dependency;
use super::names;
use super::observed::{Observations, ReadAnomaly, ReadAnomalyKind, ReadId, ReadValue, Version, VersionId};
use super::search::CycleCase;
use super::transaction::{NIL, TransactionId, Transactions, TxnStep as Access, Value};
use crate::client::graph::CycleStep;
use crate::finding::{Anomaly, AnomalyKind};

/// The data from which the texts of anomalies are built.
pub(super) struct Explainer<'a> {
    pub(super) history: &'a History,
    pub(super) transactions: &'a Transactions,
    pub(super) observed: &'a Observations,
}

/// The maximum number of steps of a cycle that a text shows. For a longer cycle, the text shows the first steps and the
/// last step.
const STEPS_MAX: usize = 6;
/// The maximum number of cases that a text shows.
const CASES_MAX: usize = 3;
/// The maximum number of characters of a transaction or a list that a text shows.
const SHOWN_MAX: usize = 120;

impl Explainer<'_> {
    pub(super) fn anomaly(&self, anomaly: &ReadAnomaly) -> Anomaly {
        let key = &self.transactions.keys[anomaly.key];
        let is_list = matches!(anomaly.seen, ReadValue::List(_));
        let (write, wrote, written) =
            if is_list { ("append", "appended", "appended") } else { ("write", "wrote", "written") };
        let result = match &anomaly.seen {
            ReadValue::List(list) => self.list(list),
            ReadValue::Register(value) => self.value(*value),
        };
        let seen = format!("{key} = {result}");
        let value = anomaly.value.map(|value| self.value(value)).unwrap_or_default();
        let expected = match anomaly.expected.as_slice() {
            [only] if !is_list => self.value(*only),
            list => self.list(list),
        };
        let (kind, headline) = match anomaly.kind {
            ReadAnomalyKind::FromNowhere => (
                AnomalyKind::ValueFromNowhere,
                format!("T1 read {value} in {key}, which no transaction {wrote}"),
            ),
            ReadAnomalyKind::Duplicate => (
                AnomalyKind::DuplicateElement,
                format!("T1 read {seen}; {value} was appended once but occurs twice"),
            ),
            ReadAnomalyKind::Internal => {
                let how = match (anomaly.value, is_list) {
                    (Some(_), true) => {
                        format!("which does not end with {expected}, which T1 itself had appended")
                    }
                    (Some(_), false) => format!("but T1 itself had written {expected}"),
                    (None, true) => format!("but after T1's own reads and appends it must be {expected}"),
                    (None, false) => format!("but T1 had read {key} = {expected} before"),
                };
                (AnomalyKind::InternalInconsistency, format!("T1 read {seen}, {how}"))
            }
            ReadAnomalyKind::FutureRead => {
                let to = if is_list { "and appended" } else { "and wrote" };
                (AnomalyKind::FutureRead, format!("T1 read {seen}, {to} {value} to it only after that read"))
            }
            ReadAnomalyKind::AbortedRead => (
                AnomalyKind::AbortedRead,
                format!("T1 read {value} in {key}, which T2 had {written}, and T2 failed"),
            ),
            ReadAnomalyKind::IntermediateRead if is_list => (
                AnomalyKind::IntermediateRead,
                format!(
                    "T1 read {seen}, which ends with {value}; T2 appended that and then more, in one step"
                ),
            ),
            ReadAnomalyKind::IntermediateRead => (
                AnomalyKind::IntermediateRead,
                format!("T1 read {seen}; T2 wrote that and then another value, in one transaction"),
            ),
            ReadAnomalyKind::IncompatibleOrder => (
                AnomalyKind::IncompatibleOrder,
                format!("T1 read {seen}, T2 read {key} = {expected}: neither came before the other"),
            ),
            ReadAnomalyKind::Reordered => (
                AnomalyKind::ReorderedAppends,
                format!("T1 read {seen}; T2 {write}ed {expected} to it, in this order and in one step"),
            ),
        };
        let transactions: Vec<TransactionId> = std::iter::once(anomaly.reader).chain(anomaly.other).collect();
        let mut text = vec![headline];
        text.extend(transactions.iter().enumerate().map(|(number, &index)| self.line(number, index)));
        let mut found = Anomaly::new(kind, text, self.events(&transactions));
        match anomaly.kind {
            ReadAnomalyKind::AbortedRead => found.title += " (G1a)",
            ReadAnomalyKind::IntermediateRead => found.title += " (G1b)",
            _ => {}
        }
        found
    }

    /// Explains a cycle that every candidate contains.
    pub(super) fn cycle(&self, steps: &[CycleStep<Dependency>]) -> Anomaly {
        let steps = ending_with_the_most_surprising(steps);
        let last = steps.len() - 1;
        let shown: Vec<usize> = (0..steps.len())
            .filter(|&i| steps.len() <= STEPS_MAX || i < STEPS_MAX - 1 || i == last)
            .collect();
        let gap = (shown.len() < steps.len())
            .then(|| format!("  … and {} in between", count(steps.len() - shown.len(), "more transaction")));

        let headline = if steps.len() == 2 {
            "T1 and T2 must each come before the other".to_owned()
        } else {
            format!("T1 to T{} must each come before the next, and T{} before T1", steps.len(), steps.len())
        };
        let mut text = vec![headline];
        for &position in &shown {
            if position == last {
                text.extend(gap.clone());
            }
            text.push(self.line(position, steps[position].from));
        }
        let number = |transaction| steps.iter().position(|step| step.from == transaction).unwrap_or_default();
        for &position in &shown {
            let (this, next) = (position + 1, (position + 1) % steps.len() + 1);
            let reason = self.reason(&steps[position], &number);
            text.push(if position == last {
                format!("however, T{this} < T{next}, because {reason}: a contradiction")
            } else {
                format!("T{this} < T{next}, because {reason}")
            });
        }
        let transactions: Vec<TransactionId> = shown.iter().map(|&position| steps[position].from).collect();
        names::of_cycle(self.observed, &steps, text, self.events(&transactions))
    }

    /// Explains why each possible order of the writes leads to a cycle.
    pub(super) fn cases(&self, cases: &[CycleCase]) -> Anomaly {
        if cases.is_empty() {
            let text = vec!["no possible order of the writes explains all reads".to_owned()];
            return Anomaly::new(AnomalyKind::NoValidOrder, text, Vec::new());
        }
        let shown = &cases[..cases.len().min(CASES_MAX)];
        let mut transactions: Vec<TransactionId> = Vec::new();
        for step in shown.iter().flat_map(|case| &case.cycle.steps) {
            if !transactions.contains(&step.from) {
                transactions.push(step.from);
            }
        }
        let mut text = vec![format!(
            "no possible order of the writes explains the reads: each leads to one of {}",
            count(cases.len(), "contradiction")
        )];
        text.extend(
            transactions
                .iter()
                .take(2 * STEPS_MAX)
                .enumerate()
                .map(|(number, &index)| self.line(number, index)),
        );
        let number =
            |transaction| transactions.iter().position(|&other| other == transaction).unwrap_or_default();
        for (position, case) in shown.iter().enumerate() {
            let steps = ending_with_the_most_surprising(&case.cycle.steps);
            let reason = |step: &CycleStep<Dependency>| {
                let (from, to) = (number(step.from) + 1, number(step.to) + 1);
                format!("T{from} < T{to}, because {}", self.reason(step, &number))
            };
            let reasons: Vec<String> = steps.iter().take(STEPS_MAX).map(reason).collect();
            let mut assumptions: Vec<String> =
                steps.iter().filter_map(|step| self.assumption(step)).take(STEPS_MAX).collect();
            assumptions.dedup();
            let assumed = match assumptions.as_slice() {
                [] => String::new(),
                assumptions => format!("if {}: ", assumptions.join(" and ")),
            };
            text.push(format!("contradiction {}: {assumed}{}", position + 1, reasons.join("; ")));
        }
        if shown.len() < cases.len() {
            text.push(format!("… and {} more", cases.len() - shown.len()));
        }

        // The system can have installed the versions in any of the orders, so only the mildest anomaly is certain.
        let mildest =
            cases.iter().max_by_key(|case| names::severity(&case.cycle.steps)).expect("there are cases");
        names::of_cycle(self.observed, &mildest.cycle.steps, text, self.events(&transactions))
    }

    fn reason(&self, step: &CycleStep<Dependency>, number: &dyn Fn(TransactionId) -> usize) -> String {
        let (this, next) = (number(step.from) + 1, number(step.to) + 1);
        let key = |version: VersionId| &self.transactions.keys[self.observed.versions[version].key];
        let value = |version: VersionId| self.value(self.observed.versions[version].value);
        match step.reason {
            Dependency::WriteWrite { earlier, later } => {
                let (is_list, key) = (self.is_list(later), key(later));
                let (earlier_value, later_value) = (value(earlier), value(later));
                if !is_list {
                    format!("T{next} wrote {later_value} to {key} after T{this} had written {earlier_value}")
                } else if self.was_seen(later) || !self.was_seen(earlier) {
                    format!(
                        "T{next} appended {later_value} to {key} after T{this} had appended {earlier_value}"
                    )
                } else {
                    format!(
                        "no read that saw T{this}'s {earlier_value} in {key} saw T{next}'s {later_value}, so {later_value} \
                         came after it"
                    )
                }
            }
            Dependency::WriteRead { version, .. } if self.is_list(version) => {
                format!("T{next} saw T{this}'s append of {} to {}", value(version), key(version))
            }
            Dependency::WriteRead { version, .. } => {
                format!("T{next} read {} = {}, which T{this} wrote", key(version), value(version))
            }
            Dependency::ReadWrite { missed, .. } if self.is_list(missed) => {
                format!("T{this} did not see T{next}'s append of {} to {}", value(missed), key(missed))
            }
            Dependency::ReadWrite { read, missed } => {
                format!(
                    "T{this} read {} = {}, and T{next} later wrote {}",
                    key(missed),
                    self.result(read),
                    value(missed)
                )
            }
            Dependency::Process => {
                format!("process {} invoked T{this} first", self.transactions.list[step.from].process)
            }
            Dependency::RealTime if !self.history.has_times() => {
                format!("T{this} completed before T{next} began")
            }
            Dependency::RealTime => {
                let over = self.transactions.list[step.from].completed.unwrap_or(0);
                let began = self.transactions.list[step.to].invoked;
                format!(
                    "T{this} completed at {}, {} before T{next} began",
                    seconds(over),
                    duration(began.saturating_sub(over))
                )
            }
        }
    }

    /// Returns the assumption about the order of two writes that a dependency needs.
    fn assumption(&self, step: &CycleStep<Dependency>) -> Option<String> {
        let (earlier, later) = match step.reason {
            Dependency::WriteWrite { earlier, later } => {
                (self.value(self.observed.versions[earlier].value), later)
            }
            Dependency::ReadWrite { read, missed }
                if !self.is_list(missed) && self.observed.reads[read].sources != [None] =>
            {
                (self.result(read), missed)
            }
            _ => return None,
        };
        let Version { key, value, .. } = self.observed.versions[later];
        let (verb, key) =
            (if self.is_list(later) { "appended" } else { "written" }, &self.transactions.keys[key]);
        Some(format!("{} was {verb} to {key} after {earlier}", self.value(value)))
    }

    /// Returns the value that a read of a register returned.
    fn result(&self, read: ReadId) -> String {
        let read = &self.observed.reads[read];
        match self.transactions.list[read.reader].steps.get(read.step) {
            Some(Access::Read { value: Some(value), .. }) => self.value(*value),
            _ => self.value(NIL),
        }
    }

    fn is_list(&self, version: VersionId) -> bool {
        let version = self.observed.versions[version];
        let append = Access::Append { key: version.key, value: version.value };
        self.transactions.list[version.writer].steps.contains(&append)
    }

    /// Returns whether a read returned an element of a list.
    fn was_seen(&self, version: VersionId) -> bool {
        self.observed.keys[self.observed.versions[version].key].ordered.binary_search(&version).is_ok()
    }

    /// Describes a transaction as a table row, for example
    /// `T1 = p0 n1: append x 1, r y []  0.900 s – 1.000 s  (lines 2, 3)`.
    fn line(&self, number: usize, index: TransactionId) -> String {
        let (operation, values) = (self.operation(index), self.history.values());
        let node = operation.node.map_or_else(String::new, |node| format!(" {node}"));
        let steps = match (&operation.op, operation.reply()) {
            (_, Some(Reply::Txn { ops })) | (Op::Txn { ops }, _) => values.steps(ops),
            (op, Some(_)) => format!(
                "{} on {}",
                values.result(op, operation.completion.as_ref()),
                op.key().unwrap_or_default()
            ),
            (op, None) => format!("{} on {}", values.request(op), op.key().unwrap_or_default()),
        };
        let failed = if operation.failed() { ", failed" } else { "" };
        let (period, lines) = (self.history.period(operation), self.history.lines(operation));
        format!(
            "  T{} = p{}{node}: {}{failed}  {period}({lines})",
            number + 1,
            operation.process.0,
            clip(steps)
        )
    }

    fn operation(&self, index: TransactionId) -> &Operation {
        &self.history.operations()[self.transactions.list[index].operation]
    }

    fn events(&self, transactions: &[TransactionId]) -> Vec<EventRef> {
        self.history.places(&transactions.iter().map(|&index| self.operation(index)).collect::<Vec<_>>())
    }

    pub(super) fn value(&self, value: Value) -> String {
        self.history.values().show(Some(value).filter(|value| *value != NIL))
    }

    fn list(&self, values: &[Value]) -> String {
        clip(self.history.values().list(values))
    }
}

/// Rotates a cycle so that the step with the most surprising reason comes last.
fn ending_with_the_most_surprising(steps: &[CycleStep<Dependency>]) -> Vec<CycleStep<Dependency>> {
    let surprise = |reason: Dependency| match reason {
        Dependency::ReadWrite { .. } => 4,
        Dependency::RealTime => 3,
        Dependency::Process => 2,
        Dependency::WriteRead { .. } => 1,
        Dependency::WriteWrite { .. } => 0,
    };
    let most_surprising =
        (0..steps.len()).max_by_key(|&i| surprise(steps[i].reason)).expect("a cycle has steps");
    let mut rotated = steps.to_vec();
    rotated.rotate_left((most_surprising + 1) % steps.len());
    rotated
}

/// Shortens a long text by removing its middle. The start of the text identifies a transaction, and long lists usually
/// differ at the end.
fn clip(text: String) -> String {
    let length = text.chars().count();
    if length <= SHOWN_MAX {
        return text;
    }
    let start: String = text.chars().take(SHOWN_MAX / 3).collect();
    let end: String = text.chars().skip(length - SHOWN_MAX * 2 / 3).collect();
    format!("{start} … {end}")
}

fn duration(time: Time) -> String {
    match time {
        0..1_000 => format!("{time} ns"),
        1_000..1_000_000 => format!("{} µs", time / 1_000),
        _ => seconds(time),
    }
}
