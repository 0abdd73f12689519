//! The names of violations in the literature.
//!
//! | name | cycle |
//! |---|---|
//! | G0 | only write-write dependencies |
//! | G1c | also write-read dependencies |
//! | G-single | one read-write dependency |
//! | G-nonadjacent | several read-write dependencies, but never two in a row |
//! | G2-item | two read-write dependencies in a row |
//!
//! The suffix `-process` or `-realtime` means that the cycle also contains the order of transactions in one
//! process or in real time.

use evidence::history::EventRef;

use super::dependencies::Dependency;
use super::observed::{Observations, VersionId};
use crate::client::graph::CycleEdge;
use crate::finding::{Violation, ViolationKind};

/// Creates the violation of a cycle. Its title is for example `G-single-realtime` or `G2-item (write skew)`.
pub(super) fn of_cycle(
    observed: &Observations,
    edges: &[CycleEdge<Dependency>],
    text: Vec<String>,
    events: Vec<EventRef>,
) -> Violation {
    use ViolationKind::{G0, G1c, G2Item, GNonadjacent, GSingle};
    let kind = [G0, G1c, GSingle, GNonadjacent, G2Item][severity(edges)];
    let has = |reason| edges.iter().any(|edge| edge.reason == reason);
    let order = if has(Dependency::RealTime) {
        "-realtime"
    } else if has(Dependency::Process) {
        "-process"
    } else {
        ""
    };
    let known = pattern(observed, edges).map_or_else(String::new, |pattern| format!(" ({pattern})"));
    Violation { title: format!("{}{order}{known}", kind.title()), ..Violation::new(kind, text, events) }
}

/// Returns the position in the table above. The first violation is the most severe one.
pub(super) fn severity(edges: &[CycleEdge<Dependency>]) -> usize {
    let is_anti = |edge: &&CycleEdge<Dependency>| matches!(edge.reason, Dependency::ReadWrite { .. });
    let next = edges.iter().cycle().skip(1);
    match edges.iter().filter(is_anti).count() {
        0 if edges.iter().all(|edge| !matches!(edge.reason, Dependency::WriteRead { .. })) => 0,
        0 => 1,
        1 => 2,
        _ if edges.iter().zip(next).all(|(edge, next)| !(is_anti(&edge) && is_anti(&next))) => 3,
        _ => 4,
    }
}

/// Returns the name of a well-known pattern that the cycle has.
fn pattern(observed: &Observations, edges: &[CycleEdge<Dependency>]) -> Option<&'static str> {
    use Dependency::{ReadWrite, WriteRead, WriteWrite};
    let key = |version: VersionId| observed.versions[version].key;
    let read_key = |read: usize| observed.reads[read].key;
    match edges {
        // One transaction read a version, another one overwrote it, and the first one overwrote that.
        [
            CycleEdge { reason: ReadWrite { missed, .. }, .. },
            CycleEdge { reason: WriteWrite { earlier, .. }, .. },
        ]
        | [
            CycleEdge { reason: WriteWrite { earlier, .. }, .. },
            CycleEdge { reason: ReadWrite { missed, .. }, .. },
        ] if key(*missed) == key(*earlier) => Some("lost update"),
        [
            CycleEdge { reason: ReadWrite { read: a, .. }, .. },
            CycleEdge { reason: ReadWrite { read: b, .. }, .. },
        ] => Some(if read_key(*a) == read_key(*b) { "lost update" } else { "write skew" }),
        [a, b, c, d] => {
            let kinds = [a, b, c, d].map(|edge| match edge.reason {
                WriteRead { .. } => 'w',
                ReadWrite { .. } => 'r',
                _ => '-',
            });
            matches!(kinds, ['w', 'r', 'w', 'r'] | ['r', 'w', 'r', 'w']).then_some("long fork")
        }
        _ => None,
    }
}
