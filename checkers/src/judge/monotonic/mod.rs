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

use std::collections::HashMap;

use super::report::{Report, by_key, integer, phrase};
use super::{ModelName, Question};
use crate::finding::Finding;
use crate::history::edn::Edn;
use crate::history::{RecordedOperation, Recording};
use crate::text::count;

pub(super) fn check(recording: &Recording, _question: &Question) -> Finding {
    let mut report = Report::new(recording);
    let mut values = 0;
    for operations in by_key(recording).into_values() {
        let replies = |shape: fn(&Edn) -> bool| -> Vec<&RecordedOperation> {
            operations.iter().copied().filter(|operation| operation.reply().is_some_and(shape)).collect()
        };
        // A reply that only repeats the request shows no value of the database.
        let mut plain = replies(|reply| integer(reply).is_some());
        plain.retain(|operation| operation.reply() != Some(&operation.request));
        values += plain.len();
        // A read of nil shows that the value did not exist yet.
        plain.extend(replies(|reply| *reply == Edn::Nil).into_iter().filter(|operation| operation.is_read()));
        plain.sort_by_key(|operation| operation.invoked);
        if let Some(operation) = replies(|reply| !has_known_shape(reply)).first() {
            let (line, reply) =
                (operation.invoked.line, operation.reply().map(Edn::shown).unwrap_or_default());
            report.undecided(format!("line {line}: the result {reply} is not a value that can increase"));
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
    if values == 0 {
        report.undecided("no operation returned a value that can increase, so there is nothing to check");
    }
    report.checked("values", values);
    report
        .finding(ModelName::Monotonic, format!("the values never decrease ({})", count(values, "operation")))
}

/// Returns whether a reply has one of the shapes that the model judges.
fn has_known_shape(reply: &Edn) -> bool {
    let is_plain = |value: &Edn| *value == Edn::Nil || integer(value).is_some();
    let is_map = matches!(reply, Edn::Map(entries) if entries.iter().all(|(_, value)| is_plain(value)));
    is_plain(reply)
        || is_map
        || rows::stamped(reply).is_some()
        || rows::row(reply).is_some()
        || rows::rows(reply).is_some()
}

/// Returns whether the value is an integer that only increments by 1 change.
pub(super) fn is_counted(operations: &[&RecordedOperation]) -> bool {
    let is_increment = |operation: &RecordedOperation| {
        matches!(operation.function.as_str(), "inc" | "increment") && operation.request == Edn::Nil
    };
    let is_plain = |reply: &Edn| *reply == Edn::Nil || integer(reply).is_some();
    operations.iter().any(|operation| is_increment(operation))
        && operations.iter().all(|operation| {
            (operation.is_read() || is_increment(operation)) && operation.reply().is_none_or(is_plain)
        })
}

/// Checks that increments return different values, and that the increments explain each value.
fn check_increments(operations: &[&RecordedOperation], report: &mut Report<'_>) {
    let increments: Vec<_> =
        operations.iter().filter(|operation| !operation.is_read() && !operation.failed()).collect();
    let mut results = HashMap::new();
    for &operation in operations {
        let Some(value) = operation.reply().and_then(integer) else { continue };
        if !operation.is_read()
            && let Some(other) = results.insert(value, operation)
        {
            report.anomaly("lost update", &[other, operation], || {
                format!("{} and {} both returned {value}", phrase(other), phrase(operation))
            });
        }
        let begun = increments.partition_point(|increment| Some(increment.invoked) < operation.completed);
        // Some tests use -1 for a value that does not exist yet.
        if !(-1..=begun as i128).contains(&value) {
            let (line, begun) = (operation.invoked.line, count(begun, "increment"));
            report.undecided(format!("line {line}: {begun} from 0 cannot explain the result {value}"));
        }
    }
}

/// Checks that no operation returned less than an operation that had returned before it began. `operations` must be in the
/// order of their invocations.
fn check_real_time(operations: &[&RecordedOperation], report: &mut Report<'_>) {
    let value = |operation: &RecordedOperation| operation.reply().and_then(integer);
    let mut by_return = operations.to_vec();
    by_return.sort_by_key(|operation| operation.completed);
    let mut by_return = by_return.into_iter().peekable();
    let mut highest: Option<&RecordedOperation> = None;
    for &operation in operations {
        while let Some(earlier) = by_return.next_if(|earlier| earlier.completed < Some(operation.invoked)) {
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
    first: &RecordedOperation,
    second: &RecordedOperation,
    (from, to): (Option<i128>, Option<i128>),
    report: &mut Report<'_>,
) {
    report.anomaly("decreasing value", &[first, second], || {
        let [from, to] = [from, to].map(|value| value.map_or(Edn::Nil, Edn::Integer));
        format!("{} returned {to}, but {} had returned {from} before", phrase(second), phrase(first))
    });
}

#[cfg(test)]
mod tests {
    use super::super::report::testing::{has_verdict, violates};
    use super::*;
    use crate::finding::Verdict;

    const MODEL: ModelName = ModelName::Monotonic;

    #[test]
    fn integers_increase_in_real_time() {
        let text = "0 invoke inc | 0 ok inc 1 | 1 invoke read | 0 invoke inc | 0 ok inc 2 |";
        has_verdict(MODEL, &format!("{text}1 ok read 1"), Verdict::Valid);
        has_verdict(MODEL, "0 invoke inc | 0 info inc", Verdict::Unknown);
        let decreased = "decreasing value: p1's read returned 1, but p0's inc had returned 2 before";
        violates(MODEL, &format!("{text}1 ok read 1 | 1 invoke read | 1 ok read 1"), decreased);
    }

    #[test]
    fn maps_have_a_common_order() {
        let read =
            |process: usize, value: &str| format!("{process} invoke read | {process} ok read {value} |");
        has_verdict(MODEL, &(read(0, "{x 1, y 2}") + &read(1, "{x 0, y 2}")), Verdict::Valid);
        violates(MODEL, &(read(0, "{x 1, y 2}") + &read(1, "{x 0, y 3}")), "contradicting reads");
        violates(MODEL, &(read(0, "{x 1, y 2}") + &read(0, "{x 0, y 2}")), "contradicting reads");
    }

    #[test]
    fn values_increase_with_their_timestamps() {
        let read = |process: usize, function: &str, value: &str| {
            format!("{process} invoke {function} | {process} ok {function} {value} |")
        };
        let first = read(0, "inc", r#"["2018-12-05T22:15:09" 4]"#);
        let past = read(0, "read-at", r#"["2018-12-05T22:15:08.9" 3]"#);
        has_verdict(MODEL, &format!("{first}{past}"), Verdict::Valid);
        violates(
            MODEL,
            &(first.clone() + &read(1, "read-at", r#"["2018-12-05T22:15:09.1" 3]"#)),
            "decreasing value",
        );
        violates(MODEL, &(first + &read(0, "read", r#"["2018-12-05T22:15:09.1" 3]"#)), "decreasing value");
    }

    #[test]
    fn rows_increase_with_their_timestamps() {
        let add = "0 invoke add 5 | 0 ok add {:val 1, :sts 7} | 1 invoke read |";
        has_verdict(
            MODEL,
            &format!("{add}1 ok read [{{:val 1, :sts 7}} {{:val 2, :sts 7.5}}]"),
            Verdict::Valid,
        );
        for (rows, summary) in [
            ("{:val 2, :sts 8} {:val 1, :sts 9}", "value 1 has a later timestamp than value 2"),
            ("{:val 1, :sts 8} {:val 1, :sts 9}", "duplicate row"),
            ("{:val 2, :sts 9}", "lost row"),
            ("", "lost row"),
        ] {
            violates(MODEL, &format!("{add}1 ok read [{rows}]"), summary);
        }
        let rows = "{:val 2, :sts 8, :proc 0} {:val 1, :sts 9, :proc 1}";
        has_verdict(MODEL, &format!("{add}1 ok read [{rows}]"), Verdict::Valid);
    }
}
