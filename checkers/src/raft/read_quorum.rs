//! Read quorum: a read must be backed by recent replies from a majority of the voters (Raft thesis, §6.4).
//!
//! A read without this support is stale only if another leader has committed a write to the same key in time,
//! which is rare. This checker reports the missing support itself.

use evidence::history::trace::{PreVoteAnswer, Role, TraceEvent};
use evidence::text::{count, names, seconds};
use evidence::timeline::Window;
use evidence::{Evidence, Observable};

use super::check_quorum::lacking_voters;
use super::conditions::Conditions;
use super::events::{ElectionEvent, NodeEvents};
use super::{Violations, without_settings};
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "read-quorum",
    about: "a leader serves reads only with recent replies of a majority, and restarted nodes respect its lease (Raft thesis, 6.4)",
    promise: Some("reads need a quorum"),
    needs: &[Observable::Entry],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if !evidence.shows(Observable::ExactTimers) {
        return without_settings(evidence);
    }
    let Some(run) = &Conditions::new(evidence) else { return without_settings(evidence) };

    let mut violations = Violations::new(evidence);
    let mut reads = 0;
    let mut has_leases = false;
    for node in &run.events().nodes {
        // A commit shows that the leader has a majority, so most reads need no closer look.
        let mut committed_at = 0;
        for ((place, event), line) in node.trace.events().zip(node.trace.lines()) {
            if let TraceEvent::Commit { .. } = event {
                committed_at = run.time(line);
            }
            let TraceEvent::Read { lease_age_ms, .. } = event else {
                continue;
            };
            reads += 1;
            has_leases |= lease_age_ms.is_some();

            let period = Window::ending(run.time(line), run.slack + lease_age_ms.map_or(0, |_| run.election));
            if committed_at < period.from
                && let Some(state) = node.before(period.until).filter(|state| state.role == Role::Leader)
                && let Some(silent) = lacking_voters(run, node, period)
                // The late reply of a disturbed voter can complete a round that the silent voters answered
                // earlier.
                && state.voters.iter().all(|&voter| silent.contains(&voter) || run.are_connected(node.id, voter, period))
            {
                let what = format!(
                    "served a read, although it could not receive from {} since {}",
                    names(&silent),
                    seconds(period.from)
                );
                violations.add(ViolationKind::ReadWithoutAQuorum, place, &what, &[]);
            }
        }
    }

    if has_leases {
        for node in &run.events().nodes {
            restarts(run, node, &mut violations);
        }
    }

    let valid = format!("{}, none without a quorum", count(reads, "read"));
    violations
        .finding(Opportunities::new(reads, "no node recorded a read"), valid)
        .with_checked("reads", reads)
        .skipped_if(
            run.isolations_of_leaders(run.slack).is_empty(),
            &format!("no otherwise healthy leader was cut off for {}", seconds(run.slack)),
        )
}

/// A node may have extended a lease just before it restarted, so it supports no other node for an election
/// timeout.
fn restarts(run: &Conditions<'_>, node: &NodeEvents<'_>, violations: &mut Violations<'_>) {
    for boot in
        node.events.iter().filter(|event| matches!(event.kind, ElectionEvent::Boot { .. }) && event.term > 0)
    {
        let period = Window { from: boot.at, until: boot.at + run.election / 2 };
        let mut events =
            node.between(period.from, period.until).iter().filter(|event| event.role == Role::Follower);
        if let Some(grant) = events
            .find(|event| matches!(event.kind, ElectionEvent::Answer { answer: PreVoteAnswer::Granted, .. }))
            && !run.health.is_skewed(node.id, period)
        {
            let what = "granted a PreVote, although a lease that it had extended before its restart could still be valid";
            let proof = [(boot.place, "restarted".to_owned())];
            violations.add(ViolationKind::LeaseForgottenAtARestart, grant.place, what, &proof);
        }
    }
}
