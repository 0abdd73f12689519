//! Checks values with timestamps: each value that the database stored later must be higher.

use super::decreased;
use crate::workloads::RecordedValues;
use checkers::finding::{AnomalyKind, FindingBuilder};
use checkers::history::{Edn, Operation};
use std::collections::{BTreeMap, BTreeSet};

/// A timestamp of the database: a decimal number, or a date as text. Numbers have an integer part and the digits after the
/// decimal point, because a timestamp can have more digits than a floating-point number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timestamp {
    Number(i128, String),
    Date(String),
}

impl Timestamp {
    fn of(form: &Edn) -> Option<Timestamp> {
        if let Some(number) = form.integer() {
            return Some(Timestamp::Number(number, String::new()));
        }
        let text = form.word()?.trim_end_matches(['M', 'Z']);
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        Some(match whole.parse() {
            Ok(number) => Timestamp::Number(number, fraction.trim_end_matches('0').to_owned()),
            Err(_) => Timestamp::Date(text.to_owned()),
        })
    }
}

/// Returns the timestamp and the value of a reply such as `["2018-12-05T22:15:09.143" 7]`.
pub(super) fn stamped(reply: &Edn) -> Option<(Timestamp, i128)> {
    let (timestamp, value) = reply.pair()?;
    timestamp.word()?;
    Some((Timestamp::of(timestamp)?, value.integer()?))
}

/// Checks values with the time at which they were read. A `read-at` can read the past, so it is not compared with the other
/// operations of its process.
pub(super) fn check_stamped(operations: &[&Operation], report: &mut FindingBuilder<'_>) {
    let value = |operation: &Operation| operation.result().and_then(stamped);
    let mut latest: BTreeMap<u32, &Operation> = BTreeMap::new();
    for &operation in operations.iter().filter(|operation| operation.op.name() != "read-at") {
        if let Some(before) = latest.insert(operation.process.0, operation)
            && let (Some((_, from)), Some((_, to))) = (value(before), value(operation))
            && to < from
        {
            decreased(before, operation, (Some(from), Some(to)), report);
        }
    }
    let read = |operation: &&Operation| matches!(operation.op.name(), "read-at" | "inc");
    let mut by_time: Vec<_> = operations.iter().copied().filter(read).map(|op| (value(op), op)).collect();
    by_time.sort_by(|(a, _), (b, _)| a.cmp(b));
    for pair in by_time.windows(2) {
        if let [(Some((_, from)), first), (Some((_, to)), second)] = pair
            && to < from
        {
            report.anomaly(AnomalyKind::DecreasingValue, &[first, second], &|| {
                let (first, second) = (first.label(), second.label());
                vec![format!(
                    "{second} returned {to} for a later timestamp than {first}, which returned {from}"
                )]
            });
        }
    }
}

/// A row of the table that the test reads at the end.
pub(super) struct TableRow<'a> {
    timestamp: Timestamp,
    value: i128,
    /// The process that inserted the row, if its rows are compared only with each other.
    process: Option<&'a Edn>,
}

/// Returns the row of a reply such as `{:val 7, :sts 15}`.
pub(super) fn row(form: &Edn) -> Option<TableRow<'_>> {
    let timestamp = Timestamp::of(form.get("sts")?)?;
    Some(TableRow { timestamp, value: form.get("val")?.integer()?, process: form.get("proc") })
}

/// Returns the rows of a reply such as `[{:val 7, :sts 15} {:val 8, :sts 17}]`.
pub(super) fn rows(reply: &Edn) -> Option<Vec<TableRow<'_>>> {
    reply.elements()?.iter().map(row).collect()
}

/// Checks the rows of each read, and that the last read contains all rows that additions returned.
pub(super) fn check_rows(operations: &[&Operation], report: &mut FindingBuilder<'_>) {
    let mut last = None;
    for &operation in operations {
        let Some(mut rows) = operation.result().and_then(rows) else { continue };
        rows.sort_by(|a, b| (a.process, &a.timestamp, a.value).cmp(&(b.process, &b.timestamp, b.value)));
        for pair in rows.windows(2) {
            let [a, b] = pair else { continue };
            if a.process == b.process && b.value < a.value {
                report.anomaly(AnomalyKind::RowsOutOfOrder, &[operation], &|| {
                    vec![format!(
                        "in {}, value {} has a later timestamp than value {}",
                        operation.label(),
                        b.value,
                        a.value
                    )]
                });
            }
        }
        let values: BTreeSet<i128> = rows.iter().map(|row| row.value).collect();
        if values.len() < rows.len() {
            report.anomaly(AnomalyKind::DuplicateRow, &[operation], &|| {
                vec![format!(
                    "{} returned {} rows with only {} values",
                    operation.label(),
                    rows.len(),
                    values.len()
                )]
            });
        }
        last = Some((operation, values));
    }
    let Some((read, values)) = last else { return };
    for &addition in operations {
        let Some(row) = addition.result().and_then(row) else { continue };
        if addition.complete_event < Some(read.invoke_event) && !values.contains(&row.value) {
            report.anomaly(AnomalyKind::LostRow, &[addition, read], &|| {
                vec![format!(
                    "{} did not return the row with value {}, which was acknowledged",
                    read.label(),
                    row.value
                )]
            });
        }
    }
}
