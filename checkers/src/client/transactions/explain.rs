//! Explains violations of transactions in the style of Elle. The text shows which transactions must come
//! before which other transactions, and why this is a contradiction.

use evidence::history::{EventRef, History, Op, Operation, Reply, Time};
use evidence::text::{count, seconds};

use super::decision::unread_pairs;
use super::dependencies::Dependency;
use super::names;
use super::observed::{Observations, ReadViolation, ReadViolationKind, VersionId};
use super::transaction::{TransactionId, Transactions, Value};
use crate::client::graph::CycleEdge;
use crate::finding::{Violation, ViolationKind};

/// The data from which the texts of violations are built.
pub(super) struct Explainer<'a> {
    pub(super) history: &'a History,
    pub(super) transactions: &'a Transactions,
    pub(super) observed: &'a Observations,
}

/// The maximum number of edges of a cycle that a text shows. For a longer cycle, the text shows the first
/// edges and the last edge.
const EDGES_MAX: usize = 6;
/// The maximum number of characters of a transaction or a list that a text shows.
const SHOWN_MAX: usize = 120;

impl Explainer<'_> {
    pub(super) fn violation(&self, violation: &ReadViolation) -> Violation {
        let key = &self.transactions.keys[violation.key];
        let seen = format!("{key} = {}", self.list(&violation.seen));
        let value = violation.value.map(|value| self.value(value)).unwrap_or_default();
        let expected = self.list(&violation.expected);

        let (kind, headline) = match violation.kind {
            ReadViolationKind::FromNowhere => (
                ViolationKind::ValueFromNowhere,
                format!("T1 read {value} in {key}, which no transaction appended"),
            ),
            ReadViolationKind::Duplicate => (
                ViolationKind::DuplicateElement,
                format!("T1 read {seen}; {value} was appended once but occurs twice"),
            ),
            ReadViolationKind::Internal => {
                let how = match violation.value {
                    Some(_) => {
                        format!("which does not end with {expected}, which T1 itself had appended")
                    }
                    None => format!("but after T1's own reads and appends it must be {expected}"),
                };
                (ViolationKind::InternalInconsistency, format!("T1 read {seen}, {how}"))
            }
            ReadViolationKind::FutureRead => (
                ViolationKind::FutureRead,
                format!("T1 read {seen}, and appended {value} to it only after that read"),
            ),
            ReadViolationKind::AbortedRead => (
                ViolationKind::AbortedRead,
                format!("T1 read {value} in {key}, which T2 had appended, and T2 failed"),
            ),
            ReadViolationKind::IntermediateRead => (
                ViolationKind::IntermediateRead,
                format!(
                    "T1 read {seen}, which ends with {value}; T2 appended that and then more, in one step"
                ),
            ),
            ReadViolationKind::IncompatibleOrder => (
                ViolationKind::IncompatibleOrder,
                format!("T1 read {seen}, T2 read {key} = {expected}: neither came before the other"),
            ),
            ReadViolationKind::Reordered => (
                ViolationKind::ReorderedAppends,
                format!("T1 read {seen}; T2 appended {expected} to it, in this order and in one step"),
            ),
        };

        let transactions: Vec<TransactionId> =
            std::iter::once(violation.reader).chain(violation.other).collect();
        let mut text = vec![headline];
        text.extend(transactions.iter().enumerate().map(|(number, &index)| self.line(number, index)));

        let mut found = Violation::new(kind, text, self.events(&transactions));
        match violation.kind {
            ReadViolationKind::AbortedRead => found.title += " (G1a)",
            ReadViolationKind::IntermediateRead => found.title += " (G1b)",
            _ => {}
        }
        found
    }

    /// Explains a cycle.
    pub(super) fn cycle(&self, edges: &[CycleEdge<Dependency>]) -> Violation {
        let edges = ending_with_the_most_surprising(edges);
        let last = edges.len() - 1;
        let shown: Vec<usize> = (0..edges.len())
            .filter(|&i| edges.len() <= EDGES_MAX || i < EDGES_MAX - 1 || i == last)
            .collect();
        let gap = (shown.len() < edges.len())
            .then(|| format!("  … and {} in between", count(edges.len() - shown.len(), "more transaction")));

        let headline = if edges.len() == 2 {
            "T1 and T2 must each come before the other".to_owned()
        } else {
            format!("T1 to T{} must each come before the next, and T{} before T1", edges.len(), edges.len())
        };
        let mut text = vec![headline];
        for &position in &shown {
            if position == last {
                text.extend(gap.clone());
            }
            text.push(self.line(position, edges[position].from));
        }
        let number = |transaction| edges.iter().position(|edge| edge.from == transaction).unwrap_or_default();
        for &position in &shown {
            let this = position + 1;
            let next = (position + 1) % edges.len() + 1;
            let reason = self.reason(&edges[position], &number);
            text.push(if position == last {
                format!("however, T{this} < T{next}, because {reason}: a contradiction")
            } else {
                format!("T{this} < T{next}, because {reason}")
            });
        }
        if unread_pairs(self.observed, &edges).next().is_some() {
            text.push("no read shows the order of these appends, but every other order leads to a contradiction too".to_owned());
        }
        let transactions: Vec<TransactionId> = shown.iter().map(|&position| edges[position].from).collect();
        names::of_cycle(self.observed, &edges, text, self.events(&transactions))
    }

    fn reason(&self, edge: &CycleEdge<Dependency>, number: &dyn Fn(TransactionId) -> usize) -> String {
        let this = number(edge.from) + 1;
        let next = number(edge.to) + 1;
        let key = |version: VersionId| &self.transactions.keys[self.observed.versions[version].key];
        let value = |version: VersionId| self.value(self.observed.versions[version].value);

        match edge.reason {
            Dependency::WriteWrite { earlier, later } => {
                let key = key(later);
                let earlier_value = value(earlier);
                let later_value = value(later);
                if self.observed.was_read(later) || !self.observed.was_read(earlier) {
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
            Dependency::WriteRead { version, .. } => {
                format!("T{next} saw T{this}'s append of {} to {}", value(version), key(version))
            }
            Dependency::ReadWrite { missed, .. } => {
                format!("T{this} did not see T{next}'s append of {} to {}", value(missed), key(missed))
            }
            Dependency::Process => {
                format!("process {} invoked T{this} first", self.transactions.list[edge.from].process)
            }
            Dependency::RealTime if !self.history.has_times() => {
                format!("T{this} completed before T{next} began")
            }
            Dependency::RealTime => {
                let over = self.transactions.list[edge.from].completed.unwrap_or(0);
                let began = self.transactions.list[edge.to].invoked;
                format!(
                    "T{this} completed at {}, {} before T{next} began",
                    seconds(over),
                    duration(began.saturating_sub(over))
                )
            }
        }
    }

    /// Describes a transaction as a table row, for example
    /// `T1 = p0 n1: append x 1, r y []  0.900 s – 1.000 s  (lines 2, 3)`.
    fn line(&self, number: usize, index: TransactionId) -> String {
        let operation = self.operation(index);
        let values = self.history.values();
        let node = operation.node.map_or_else(String::new, |node| format!(" {node}"));
        let micro_ops = match (&operation.op, operation.reply()) {
            (_, Some(Reply::Txn { ops })) | (Op::Txn { ops }, _) => values.micro_ops(ops),
            (op, Some(_)) => format!(
                "{} on {}",
                values.result(op, operation.completion.as_ref()),
                op.key().unwrap_or_default()
            ),
            (op, None) => format!("{} on {}", values.request(op), op.key().unwrap_or_default()),
        };
        let failed = if operation.failed() { ", failed" } else { "" };
        let period = self.history.period(operation);
        let lines = self.history.lines(operation);
        format!(
            "  T{} = p{}{node}: {}{failed}  {period}({lines}){}",
            number + 1,
            operation.process.0,
            clip(micro_ops),
            operation.quoted_error()
        )
    }

    fn operation(&self, index: TransactionId) -> &Operation {
        &self.history.operations()[self.transactions.list[index].operation]
    }

    fn events(&self, transactions: &[TransactionId]) -> Vec<EventRef> {
        self.history.places(&transactions.iter().map(|&index| self.operation(index)).collect::<Vec<_>>())
    }

    pub(super) fn value(&self, value: Value) -> String {
        self.history.values().show(value)
    }

    fn list(&self, values: &[Value]) -> String {
        clip(self.history.values().list(values))
    }
}

/// Rotates a cycle so that the edge with the most surprising reason comes last.
fn ending_with_the_most_surprising(edges: &[CycleEdge<Dependency>]) -> Vec<CycleEdge<Dependency>> {
    let surprise = |reason: Dependency| match reason {
        Dependency::ReadWrite { .. } => 4,
        Dependency::RealTime => 3,
        Dependency::Process => 2,
        Dependency::WriteRead { .. } => 1,
        Dependency::WriteWrite { .. } => 0,
    };
    let most_surprising =
        (0..edges.len()).max_by_key(|&i| surprise(edges[i].reason)).expect("a cycle has edges");
    let mut rotated = edges.to_vec();
    rotated.rotate_left((most_surprising + 1) % edges.len());
    rotated
}

/// Shortens a long text by removing its middle. The start of the text identifies a transaction, and long
/// lists usually differ at the end.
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
