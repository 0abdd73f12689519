//! The lines about what the clients observed. They need no logs, so every system has them.

use std::ops::Range;

use evidence::Evidence;
use evidence::history::{History, MILLISECOND, Operation, Time, is_update, is_write};
use evidence::text::count;
use evidence::timeline::Health;

use super::{Line, Topic, tenths};

/// An outage is long if it lasts this many election timeouts, and at least this many seconds. A normal
/// failover takes one to three.
const LONG_OUTAGE: u64 = 4;

/// Describes each long time between `start` and `end` in which the clients kept failing to write, and each
/// shorter one in which the cluster lacked a majority.
pub(super) fn outages(evidence: &Evidence, start: Time, end: Time) -> Vec<Line> {
    let operations = evidence.history.operations();
    let election_ms = evidence.expectations.raft.map_or(0, |raft| raft.election_ms);
    let timeout = election_ms.max(1000).saturating_mul(MILLISECOND);
    let long = timeout.saturating_mul(LONG_OUTAGE);
    let writes = operations.iter().filter(|operation| is_write(operation));
    let mut times: Vec<_> =
        writes.filter_map(Operation::returned).filter(|at| (start..end).contains(at)).collect();
    times.extend([start, end]);
    times.sort_unstable();

    let mut gaps: Vec<_> = times.windows(2).map(|pair| (pair[0], pair[1])).collect();
    gaps.retain(|&(from, until)| {
        // Clients that send no update, as while the harness orders the messages, notice no outage.
        let has_waited = |operation: &Operation| {
            is_update(operation)
                && (from..until - long.min(until - from) / 2).contains(&operation.invoked_at)
                && operation.returned().is_none_or(|at| at >= until)
        };
        until - from >= timeout && operations.iter().any(has_waited)
    });
    let mut without_majority = Health::from_evidence(evidence).periods(timeout);
    without_majority.retain(|period| period.disturbed && period.could_lead().next().is_none());
    let lacks_majority = |from: Time, until: Time| {
        without_majority.iter().any(|period| (from..until).contains(&period.from.midpoint(period.until)))
    };

    let mut lines = Vec::new();
    for (from, until) in gaps {
        if until - from >= long || lacks_majority(from, until) {
            let length = tenths(until - from);
            let text = if until < end {
                format!("a write succeeded, the first in {length}")
            } else {
                format!("no write had succeeded for {length}")
            };
            lines.push(Line::new(until, Topic::Result, text));
        }
    }
    lines
}

/// Counts the operations that began in a stretch of time, and those of them that succeeded in it.
pub(super) fn operations(history: &History, stretch: &Range<Time>) -> Option<Line> {
    let sent: Vec<_> =
        history.operations().iter().filter(|operation| stretch.contains(&operation.invoked_at)).collect();
    let succeeded =
        sent.iter().filter_map(|operation| operation.returned()).filter(|at| stretch.contains(at)).count();
    let operations = count(sent.len(), "operation");
    let text = format!("{succeeded} of {operations} since {} had succeeded", tenths(stretch.start));
    (!sent.is_empty()).then(|| Line::new(stretch.end, Topic::Result, text))
}
