//! Membership: a membership change adds or removes one server at a time (Raft thesis, §4.1).
//!
//! Four rules ensure that each majority of the old voters overlaps with each majority of the new voters:
//!
//! - a change adds or removes one voter;
//! - a leader starts a change only after the previous change is committed;
//! - a leader starts a change only after it has committed an entry of its own term (a correction from 2015, because
//!   otherwise two leaders could each start a change);
//! - a configuration whose entry was truncated is no longer in use.
//!
//! [`latest`] checks that each node uses the latest configuration in its log or snapshot.

mod latest;

use std::collections::BTreeSet;

use super::lineage::{Configuration, Lineage};
use super::{Anomalies, when};
use crate::evidence::{Evidence, TraceCoverage};
use crate::finding::{AnomalyKind, Budget, Checker, Finding};
use crate::history::NodeId;
use crate::history::trace::{LogIndex, Place, Role, Term, Trace, TraceEvent};
use crate::text::{count, names};

pub(crate) const CHECKER: Checker = Checker {
    name: "membership",
    about: "membership changes one voter at a time, each change after the previous one is committed, and nodes use their latest configuration (Raft thesis, 4.1)",
    promise: Some("safe membership changes"),
    needs: TraceCoverage::Everything,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    let mut anomalies = Anomalies::new();
    let mut changes = 0;
    for trace in &evidence.traces {
        changes += Member::default().judge(evidence, trace, &mut anomalies);
    }
    if changes > 0 {
        let lineage = Lineage::of(evidence);
        for trace in &evidence.traces {
            latest::judge(evidence, &lineage, trace, &mut anomalies);
        }
    }
    let valid = format!("{} of the membership, one voter at a time", count(changes, "change"));
    let finding = anomalies.finding(evidence, valid).with_checked("changes", changes);
    finding.skipped_if(changes == 0, "the membership did not change")
}

/// The membership state of one node.
#[derive(Default)]
struct Member<'a> {
    in_force: Option<Configuration<'a>>,
    /// The truncation that removed the entry of the current configuration.
    cut: Option<Place<'a>>,
    /// The term that the node leads, if it is leader.
    leads: Option<Term>,
    commit_index: LogIndex,
    /// The term of the last entry known to be committed.
    commit_term: Term,
}

impl<'a> Member<'a> {
    /// Checks the trace of the node. Returns the number of membership changes that the node made as leader.
    fn judge(mut self, evidence: &Evidence, trace: &'a Trace, anomalies: &mut Anomalies) -> usize {
        let mut changes = 0;
        for (place, event) in trace.events() {
            if let (Some(cut), Some(kept)) = (self.cut.take(), self.in_force)
                && !matches!(event, TraceEvent::Members { .. })
                && !event.ends_process()
            {
                kept_after_cut(evidence, anomalies, cut, kept);
            }
            match event {
                TraceEvent::Boot { snapshot_index, .. } => {
                    self = Member { commit_index: *snapshot_index, ..Member::default() };
                }
                TraceEvent::Role { role, term } => self.leads = (*role == Role::Leader).then_some(*term),
                TraceEvent::Commit { index, entry_term, .. } => {
                    (self.commit_index, self.commit_term) = (*index, *entry_term);
                }
                TraceEvent::Truncate { from_index } => {
                    let is_truncated =
                        |in_force: Configuration<'_>| in_force.index > 0 && in_force.index >= *from_index;
                    self.cut = self.in_force.is_some_and(is_truncated).then_some(place);
                }
                TraceEvent::Members { index, voters, learners } => {
                    let fresh = Configuration { index: *index, voters, learners, place };
                    if let (Some(before), Some(term)) = (self.in_force, self.leads) {
                        changes += 1;
                        self.change(evidence, anomalies, term, before, fresh);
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
        evidence: &Evidence,
        anomalies: &mut Anomalies,
        term: Term,
        before: Configuration<'_>,
        fresh: Configuration<'_>,
    ) {
        let places = [before.place, fresh.place];
        let change =
            || format!("{} changed the voters to {}", when(evidence, fresh.place), names(fresh.voters));
        let set = |voters: &[NodeId]| voters.iter().copied().collect::<BTreeSet<_>>();
        if set(before.voters).symmetric_difference(&set(fresh.voters)).count() > 1 {
            anomalies.add(AnomalyKind::MoreThanOneVoterChangedAtOnce, &places, || {
                vec![format!("{}; the previous voters were {}", change(), names(before.voters))]
            });
        }
        if before.index > self.commit_index {
            anomalies.add(AnomalyKind::MembershipChangedBeforeThePreviousChangeWasCommitted, &places, || {
                vec![
                    format!(
                        "{}, although its previous change, entry {}, was not committed yet",
                        change(),
                        before.index
                    ),
                    format!("its commit index was {}", self.commit_index),
                ]
            });
        }
        if self.commit_term != term {
            anomalies.add(AnomalyKind::MembershipChangedBeforeAnEntryOfTheTermWasCommitted, &places, || {
                vec![
                    format!("{}, but had not committed an entry of its term {term} yet", change()),
                    format!("the last entry that it had committed was of term {}", self.commit_term),
                ]
            });
        }
    }
}

fn kept_after_cut(evidence: &Evidence, anomalies: &mut Anomalies, cut: Place<'_>, kept: Configuration<'_>) {
    anomalies.add(AnomalyKind::RemovedConfigurationStillInUse, &[kept.place, cut], || {
        vec![
            format!(
                "{} truncated entry {}, but still uses the configuration in it",
                when(evidence, cut),
                kept.index
            ),
            format!("the voters in this configuration are {}", names(kept.voters)),
        ]
    });
}
