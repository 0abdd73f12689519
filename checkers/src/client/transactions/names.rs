//! The names of anomalies in the literature.
//!
//! | name | cycle |
//! |---|---|
//! | G0 | only write-write dependencies |
//! | G1c | also write-read dependencies |
//! | G-single | one read-write dependency |
//! | G-nonadjacent | several read-write dependencies, but never two in a row |
//! | G2-item | two read-write dependencies in a row |
//!
//! The suffix `-process` or `-realtime` means that the cycle also contains the order of transactions in one process or in
//! real time.

use evidence::history::EventRef;

use super::dependencies::Dependency;
use super::observed::{Observations, VersionId};
use crate::client::graph::CycleStep;
use crate::finding::{Anomaly, AnomalyKind};

/// Creates the anomaly of a cycle. Its title is for example `G-single-realtime` or `G2-item (write skew)`.
pub(super) fn of_cycle(
    observed: &Observations,
    steps: &[CycleStep<Dependency>],
    text: Vec<String>,
    events: Vec<EventRef>,
) -> Anomaly {
    use AnomalyKind::{G0, G1c, G2Item, GNonadjacent, GSingle};
    let kind = [G0, G1c, GSingle, GNonadjacent, G2Item][severity(steps)];
    let has = |reason| steps.iter().any(|step| step.reason == reason);
    let order = if has(Dependency::RealTime) {
        "-realtime"
    } else if has(Dependency::Process) {
        "-process"
    } else {
        ""
    };
    let known = pattern(observed, steps).map_or_else(String::new, |pattern| format!(" ({pattern})"));
    Anomaly { title: format!("{}{order}{known}", kind.title()), ..Anomaly::new(kind, text, events) }
}

/// Returns the position in the table above. The first anomaly is the most severe one.
pub(super) fn severity(steps: &[CycleStep<Dependency>]) -> usize {
    let is_anti = |step: &&CycleStep<Dependency>| matches!(step.reason, Dependency::ReadWrite { .. });
    let next = steps.iter().cycle().skip(1);
    match steps.iter().filter(is_anti).count() {
        0 if steps.iter().all(|step| !matches!(step.reason, Dependency::WriteRead { .. })) => 0,
        0 => 1,
        1 => 2,
        _ if steps.iter().zip(next).all(|(step, next)| !(is_anti(&step) && is_anti(&next))) => 3,
        _ => 4,
    }
}

/// Returns the name of a well-known pattern that the cycle has.
fn pattern(observed: &Observations, steps: &[CycleStep<Dependency>]) -> Option<&'static str> {
    use Dependency::{ReadWrite, WriteRead, WriteWrite};
    let key = |version: VersionId| observed.versions[version].key;
    let read_key = |read: usize| observed.reads[read].key;
    match steps {
        // One transaction read a version, another one overwrote it, and the first one overwrote that.
        [
            CycleStep { reason: ReadWrite { missed, .. }, .. },
            CycleStep { reason: WriteWrite { earlier, .. }, .. },
        ]
        | [
            CycleStep { reason: WriteWrite { earlier, .. }, .. },
            CycleStep { reason: ReadWrite { missed, .. }, .. },
        ] if key(*missed) == key(*earlier) => Some("lost update"),
        [
            CycleStep { reason: ReadWrite { read: a, .. }, .. },
            CycleStep { reason: ReadWrite { read: b, .. }, .. },
        ] => Some(if read_key(*a) == read_key(*b) { "lost update" } else { "write skew" }),
        [a, b, c, d] => {
            let kinds = [a, b, c, d].map(|step| match step.reason {
                WriteRead { .. } => 'w',
                ReadWrite { .. } => 'r',
                _ => '-',
            });
            matches!(kinds, ['w', 'r', 'w', 'r'] | ['r', 'w', 'r', 'w']).then_some("long fork")
        }
        _ => None,
    }
}
