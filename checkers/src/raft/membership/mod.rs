//! Membership: a membership change adds or removes one server at a time (Raft thesis, §4.1).
//!
//! Four rules ensure that each majority of the old voters overlaps with each majority of the new voters:
//!
//! - a change adds or removes one voter;
//! - a leader starts a change only after the previous change is committed;
//! - a leader starts a change only after it has committed an entry of its own term (a correction from 2015,
//!   because otherwise two leaders could each start a change);
//! - a configuration whose entry was truncated is no longer in use.
//!
//! [`latest`] checks that each node uses the latest configuration in its log or snapshot.

mod latest;

use evidence::history::NodeId;
use evidence::history::trace::{LogIndex, Place, Role, Term, Trace, TraceEvent};
use evidence::text::{count, names};
use evidence::{Evidence, Observable};

use super::Violations;
use super::leader_logs::{KnownMembers, LeaderLogs};
use crate::finding::{Budget, Checker, Finding, Opportunities, ViolationKind};

pub(crate) const CHECKER: Checker = Checker {
    name: "membership",
    about: "membership changes one voter at a time, each change after the previous one is committed, and nodes use their latest configuration (Raft thesis, 4.1)",
    promise: Some("safe membership changes"),
    needs: &[Observable::Entry],
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut violations = Violations::new(evidence);
    let mut changes = 0;
    for trace in &evidence.traces {
        changes += MemberView::default().judge(trace, &mut violations);
    }
    if changes > 0 {
        let leader_logs = LeaderLogs::from_evidence(evidence);
        for trace in &evidence.traces {
            latest::judge(&leader_logs, trace, &mut violations);
        }
    }
    let valid = format!("{} of the membership, one voter at a time", count(changes, "change"));
    violations
        .finding(Opportunities::new(changes, "the membership did not change"), valid)
        .with_checked("changes", changes)
}

/// The membership state of one node.
#[derive(Default)]
struct MemberView<'a> {
    in_force: Option<KnownMembers<'a>>,
    /// The truncation that removed the entry of the current configuration.
    cut: Option<Place<'a>>,
    /// The term that the node leads, if it is leader.
    leads: Option<Term>,
    commit_index: LogIndex,
    /// The term of the last entry known to be committed.
    commit_term: Term,
}

impl<'a> MemberView<'a> {
    /// Checks the trace of the node. Returns the number of membership changes that the node made as leader.
    fn judge(mut self, trace: &'a Trace, violations: &mut Violations<'_>) -> usize {
        let mut changes = 0;
        for (place, event) in trace.events() {
            // If a truncation has removed the configuration in use, the next event must replace that
            // configuration.
            if let (Some(cut), Some(kept)) = (self.cut.take(), self.in_force)
                && !matches!(event, TraceEvent::Members { .. })
                && !event.ends_process()
            {
                let what = format!("truncated entry {}, but still uses the configuration in it", kept.index);
                let proof = [(kept.place, format!("began to use the voters {}", names(kept.voters)))];
                violations.add(ViolationKind::RemovedConfigurationStillInUse, cut, &what, &proof);
            }

            match event {
                TraceEvent::Boot { snapshot_index, .. } => {
                    self = MemberView { commit_index: *snapshot_index, ..MemberView::default() };
                }
                TraceEvent::Role { role, term } => self.leads = (*role == Role::Leader).then_some(*term),
                TraceEvent::Commit { index, entry_term, .. } => {
                    self.commit_index = *index;
                    self.commit_term = *entry_term;
                }
                TraceEvent::Truncate { from_index } => {
                    let is_truncated =
                        |in_force: KnownMembers<'_>| in_force.index > 0 && in_force.index >= *from_index;
                    self.cut = self.in_force.is_some_and(is_truncated).then_some(place);
                }
                TraceEvent::Members { index, voters, learners } => {
                    let fresh = KnownMembers { index: *index, voters, learners, place };
                    if let (Some(before), Some(term)) = (self.in_force, self.leads) {
                        changes += 1;
                        self.change(violations, term, before, fresh);
                    }
                    self.in_force = Some(fresh);
                }
                _ => {}
            }
        }
        changes
    }

    /// Checks a membership change that a leader starts.
    fn change(
        &self,
        violations: &mut Violations<'_>,
        term: Term,
        before: KnownMembers<'_>,
        fresh: KnownMembers<'_>,
    ) {
        let mut report = |kind, flaw: String| {
            let what = format!("changed the voters to {}{flaw}", names(fresh.voters));
            let proof = [(before.place, format!("began to use the voters {}", names(before.voters)))];
            violations.add(kind, fresh.place, &what, &proof);
        };

        let only_in =
            |one: &[NodeId], other: &[NodeId]| one.iter().filter(|node| !other.contains(node)).count();
        if only_in(before.voters, fresh.voters) + only_in(fresh.voters, before.voters) > 1 {
            let flaw = format!("; the previous voters were {}", names(before.voters));
            report(ViolationKind::MoreThanOneVoterChangedAtOnce, flaw);
        }

        if before.index > self.commit_index {
            let flaw =
                format!(", although its previous change, entry {}, was not committed yet", before.index);
            report(ViolationKind::MembershipChangedBeforeThePreviousChangeWasCommitted, flaw);
        }

        if self.commit_term != term {
            let flaw = format!(", but had not committed an entry of its term {term} yet");
            report(ViolationKind::MembershipChangedBeforeAnEntryOfTheTermWasCommitted, flaw);
        }
    }
}
