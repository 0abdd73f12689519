//! How a run is judged if the machine has run out of a resource, such as disk space.
//!
//! The harness records an [`Event::Shortage`] only if it has measured the shortage. Such a run is never
//! valid. If a node has grown by enough to be the cause, a person must look at that; otherwise the doubt is
//! noise.
//!
//! The shortage explains the crash of an affected node at about that time, and any later delay, because a
//! node that has died of it stays down. It never explains a violation of safety: a correct system stops
//! before it loses a write.

use evidence::history::{Event, History, MILLISECOND, NodeId, Resource, Time};
use evidence::text::seconds;
use evidence::timeline::{Health, Window};
use evidence::{Evidence, Exception, overload};

use super::STOP_LIMIT;
use crate::explain::diagnosis;
use crate::finding::{Doubt, Finding, UnknownReason, Violation};

/// Returns the time of the first shortage, and a doubt that names it.
pub(crate) fn first(history: &History) -> Option<(Time, Doubt)> {
    let mut events = history.incidents().iter().map(|(_, event)| event);
    let has_grown = events.clone().any(|event| matches!(event, Event::Shortage { after_growth: true, .. }));
    events.find_map(|event| {
        let Event::Shortage { time, resource, free, .. } = *event else { return None };
        let (name, remedy) = match resource {
            Resource::DiskSpace => ("disk space", "free some space, or choose another disk with --results"),
            Resource::Inodes => ("inodes", "delete some files, or choose another disk with --results"),
            Resource::Memory => ("memory", "raise the memory limit, or lower --jobs or --nodes"),
            Resource::Threads => ("threads", "raise `ulimit -u` or the container's process limit"),
            Resource::OpenFiles => ("open files", "raise `ulimit -n`"),
        };
        let free = if resource.is_in_bytes() { format!("{} MiB", free >> 20) } else { free.to_string() };
        let text = format!("the machine ran out of {name} at {} ({free} available)", seconds(time));
        if has_grown {
            let text = format!("a node grew several-fold, and {text}; look for a leak, or else {remedy}");
            return Some((time, Doubt::new(UnknownReason::Growth, text).about(name)));
        }
        Some((time, Doubt::new(UnknownReason::Shortage, format!("{text}; {remedy}"))))
    })
}

/// Whether the node lacked a resource shortly before it crashed or exited at this time.
pub(super) fn explains_exit(history: &History, node: NodeId, at: Time) -> bool {
    let recently = overload::before(history, at, STOP_LIMIT)..=at;
    history.incidents().iter().any(|(_, event)| {
        matches!(event, Event::Shortage { time, nodes, .. } if nodes.contains(&node) && recently.contains(time))
    })
}

/// Replaces the delays that a shortage can explain by doubts.
pub(crate) fn discount_delays(evidence: &Evidence, findings: &mut [Finding]) {
    let Some((began, doubt)) = first(&evidence.history) else { return };
    let recovery_limit = evidence.expectations.recovery_limit_ms.saturating_mul(MILLISECOND);
    // A stall under a fault may have been no violation yet.
    let health = Health::from_evidence(evidence);
    let faults = health.in_force(Window { from: 0, until: began });
    let last_fault = faults.map(|fault| fault.window.until).max().unwrap_or(0);
    let is_explained = |violation: &mut Violation| {
        let was_proven = diagnosis::completed_at(evidence, violation).is_some_and(|at| at < began);
        let was_overdue = violation.stall.is_some_and(|stall| {
            overload::counted_between(&evidence.history, stall.from.max(last_fault), began) > recovery_limit
        });
        violation.kind.is_delay() && !was_proven && !was_overdue
    };
    for finding in findings {
        let explained: Vec<_> = finding.violations.extract_if(.., is_explained).collect();
        if let Some(violation) = explained.first() {
            let text = format!("{}, but {}", violation.title, doubt.text);
            finding.total = finding.violations.len();
            finding.doubts.push(Doubt::new(UnknownReason::Shortage, text).excused_by(Exception::Shortage));
            finding.summarize();
        }
    }
}
