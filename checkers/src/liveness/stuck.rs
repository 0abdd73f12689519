//! Finds nodes that do not recover between two faults.
//!
//! This is a part of [`super::recovery`]. The next fault often cures a node that is stuck, for example
//! because it causes an election. So the recovery limit also applies after every earlier heal that leaves no
//! fault in force.

use evidence::history::{RunStage, Time};
use evidence::overload::{counted_between, was_severe};
use evidence::text::seconds;
use evidence::timeline::{Health, Window};
use evidence::{Evidence, receipts};

use super::service::Service;
use crate::finding::{Stall, Violation, ViolationKind};

/// Returns a violation for each node that served nothing for longer than the limit, although no fault acted.
/// If `all_write`, every node accepts writes in a healthy cluster, so reads alone do not count as service.
pub(super) fn nodes(evidence: &Evidence, limit: Time, all_write: bool) -> Vec<Violation> {
    let history = &evidence.history;
    let mut windows = without_faults(evidence);
    // After a failed heal, it is not known when the fault ended.
    let in_doubt = receipts::in_doubt_from(history);
    windows.retain(|window| window.until <= in_doubt && window.until - window.from > limit);
    if windows.is_empty() {
        return Vec::new();
    }

    let service = Service::from_evidence(evidence);
    let mut violations = Vec::new();
    for node in evidence.expectations.topology().servers() {
        let mut gaps = Vec::new();
        for &window in &windows {
            gaps.extend(service.longest_gap_of(node, window).map(|gap| ("request", gap)));
            if all_write {
                gaps.extend(service.longest_gap_in_writes(node, window).map(|gap| ("write", gap)));
            }
        }

        let Some((what, gap)) = gaps.into_iter().find(|(_, gap)| {
            counted_between(history, gap.from, gap.until) > limit && !was_severe(history, gap.from, gap.until)
        }) else {
            continue;
        };

        let line = format!(
            "{node} served no {what} from {} to {}, although no fault was in force; the limit is {}",
            seconds(gap.from),
            seconds(gap.until),
            seconds(limit)
        );
        violations.push(Violation {
            stall: Some(Stall { node: Some(node), from: gap.from, until: gap.until }),
            ..Violation::new(
                ViolationKind::NodeDidNotRecoverInTime,
                vec![line],
                vec![history.locate(gap.event)],
            )
        });
    }
    violations
}

/// Returns the windows between a heal and the next fault, or the final reads.
fn without_faults(evidence: &Evidence) -> Vec<Window> {
    let history = &evidence.history;
    let end = history.stage_start(RunStage::FinalReads).unwrap_or(history.last_time());
    let health = Health::from_evidence(evidence);
    let mut faults: Vec<_> =
        health.in_force(Window { from: 0, until: end }).map(|fault| fault.window).collect();
    faults.sort_by_key(|fault| fault.from);
    let mut windows = Vec::new();
    let mut healed = faults.first().map_or(end, |first| first.until);
    for fault in faults.into_iter().chain([Window { from: end, until: end }]) {
        if healed < fault.from {
            windows.push(Window { from: healed, until: fault.from });
        }
        healed = healed.max(fault.until);
    }
    windows
}
