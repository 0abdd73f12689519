//! Judges values that only increase.
//!
//! Tests of this kind record the values in different shapes. The shape of a reply determines the rule:
//!
//! | reply | rule | known from |
//! |---|---|---|
//! | `7` | an operation returns at least the values of all operations that returned before it began | registers with `inc` and `read` |
//! | `{x 7, y 3}` | a common order exists in which no key decreases, and which contains the order of each process | TiDB, YugabyteDB |
//! | `["2018-12-05T22:15:09.143" 7]` | the values increase with their timestamps, and for each process | FaunaDB |
//! | `[{:val 7, :sts 15} …]` | the values of the rows increase with their timestamps, and acknowledged rows are present | CockroachDB |
//!
//! Rows that contain the process (`:proc`) are compared only with other rows of this process, because the test inserts them
//! into different tables without reading the other tables.

mod keys;
mod rows;

use crate::workloads::RecordedValues;
use checkers::finding::{AnomalyKind, Finding, FindingBuilder, Opportunities};
use checkers::history::{Edn, History, Operation, by_key};
use checkers::text::count;
use std::collections::HashMap;

pub(crate) fn check(history: &History) -> Finding {
    let mut report = FindingBuilder::new(history);
    let mut values = 0;
    for operations in by_key(history.operations()).into_values() {
        let replies = |shape: fn(&Edn) -> bool| -> Vec<&Operation> {
            operations.iter().copied().filter(|operation| operation.result().is_some_and(shape)).collect()
        };
        // A reply that only repeats the request shows no value of the database.
        let mut plain = replies(|reply| reply.integer().is_some());
        plain.retain(|operation| operation.result() != Some(operation.request()));
        values += plain.len();
        // A read of nil shows that the value did not exist yet.
        plain.extend(replies(|reply| *reply == Edn::Nil).into_iter().filter(|operation| operation.is_read()));
        plain.sort_by_key(|operation| operation.invoke_event);
        if let Some(operation) = replies(|reply| !has_known_shape(reply)).first() {
            let reply = operation.result().map(Edn::shown).unwrap_or_default();
            report.undecided_at(operation, &format!("the result {reply} is not a value that can increase"));
        }
        let (maps, stamped, rows) = (
            replies(|reply| matches!(reply, Edn::Map(_)) && reply.get("sts").is_none()),
            replies(|reply| rows::stamped(reply).is_some()),
            replies(|reply| rows::rows(reply).is_some()),
        );
        values += maps.len() + stamped.len() + rows.len();
        check_real_time(&plain, &mut report);
        if is_counted(&operations) {
            check_increments(&operations, &mut report);
        }
        keys::check(&maps, &mut report);
        rows::check_stamped(&stamped, &mut report);
        rows::check_rows(&operations, &mut report);
    }
    let opportunities = Opportunities::new(values, "no operation returned a value that can increase");
    report.checked("values", values);
    report.finish(
        "monotonic",
        opportunities,
        &format!("the values never decrease ({})", count(values, "operation")),
    )
}

/// Returns whether a reply has one of the shapes that the model judges.
fn has_known_shape(reply: &Edn) -> bool {
    let is_plain = |value: &Edn| *value == Edn::Nil || value.integer().is_some();
    let is_map = matches!(reply, Edn::Map(entries) if entries.iter().all(|(_, value)| is_plain(value)));
    is_plain(reply)
        || is_map
        || rows::stamped(reply).is_some()
        || rows::row(reply).is_some()
        || rows::rows(reply).is_some()
}

/// Returns whether the value is an integer that only increments by 1 change.
pub(crate) fn is_counted(operations: &[&Operation]) -> bool {
    let is_increment = |operation: &Operation| {
        matches!(operation.op.name(), "inc" | "increment") && *operation.request() == Edn::Nil
    };
    let is_plain = |reply: &Edn| *reply == Edn::Nil || reply.integer().is_some();
    operations.iter().any(|operation| is_increment(operation))
        && operations.iter().all(|operation| {
            (operation.is_read() || is_increment(operation)) && operation.result().is_none_or(is_plain)
        })
}

/// Checks that increments return different values, and that the increments explain each value.
fn check_increments(operations: &[&Operation], report: &mut FindingBuilder<'_>) {
    let increments: Vec<_> =
        operations.iter().filter(|operation| !operation.is_read() && !operation.failed()).collect();
    let mut results = HashMap::new();
    for &operation in operations {
        let Some(value) = operation.result().and_then(Edn::integer) else { continue };
        if !operation.is_read()
            && let Some(other) = results.insert(value, operation)
        {
            report.anomaly(AnomalyKind::LostUpdate, &[other, operation], &|| {
                vec![format!("{} and {} both returned {value}", other.label(), operation.label())]
            });
        }
        let begun =
            increments.partition_point(|increment| Some(increment.invoke_event) < operation.complete_event);
        // Some tests use -1 for a value that does not exist yet.
        if !(-1..=begun as i128).contains(&value) {
            let begun = count(begun, "increment");
            report.undecided_at(operation, &format!("{begun} from 0 cannot explain the result {value}"));
        }
    }
}

/// Checks that no operation returned less than an operation that had returned before it began. `operations` must be in the
/// order of their invocations.
fn check_real_time(operations: &[&Operation], report: &mut FindingBuilder<'_>) {
    let value = |operation: &Operation| operation.result().and_then(Edn::integer);
    let mut by_return = operations.to_vec();
    by_return.sort_by_key(|operation| operation.complete_event);
    let mut by_return = by_return.into_iter().peekable();
    let mut highest: Option<&Operation> = None;
    for &operation in operations {
        while let Some(earlier) =
            by_return.next_if(|earlier| earlier.complete_event < Some(operation.invoke_event))
        {
            if highest.is_none_or(|highest| value(highest) < value(earlier)) {
                highest = Some(earlier);
            }
        }
        if let Some(highest) = highest
            && value(operation) < value(highest)
        {
            decreased(highest, operation, (value(highest), value(operation)), report);
        }
    }
}

/// Reports that a value decreased from one operation to a later one.
fn decreased(
    first: &Operation,
    second: &Operation,
    (from, to): (Option<i128>, Option<i128>),
    report: &mut FindingBuilder<'_>,
) {
    report.anomaly(AnomalyKind::DecreasingValue, &[first, second], &|| {
        let [from, to] = [from, to].map(|value| value.map_or(Edn::Nil, Edn::Integer));
        vec![format!("{} returned {to}, but {} had returned {from} before", second.label(), first.label())]
    });
}
