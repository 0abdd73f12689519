//! Situations around elections: refused PreVotes, early campaigns, and transfers of the leadership.

use std::slice::from_ref;

use evidence::history::trace::{PreVoteAnswer, Role, TraceEvent};
use evidence::history::{EventRef, NodeId};
use evidence::trace::TransferPhase;
use evidence::{Observable, TraceCoverage};

use super::cluster::ClusterState;
use super::moment::RunEvent;
use super::{Detector, Sightings, Situation, Stateless};

/// A rejected PreVote shows that PreVote works: a returning node learns that there is a working leader, and does not
/// start a campaign.
pub(super) const PRE_VOTE_REFUSED: Situation = Situation {
    name: "pre-vote-refused",
    about: "a PreVote was rejected because a leader was alive",
    source: "Raft thesis, section 9.6 and 4.2.3",
    needs: TraceCoverage::Leadership,
    observables: &[Observable::PreVoteRefused],
    steps: &[
        "a node answered a PreVote",
        "it rejected the PreVote because it had a leader",
        "that leader was alive and led the newest term",
    ],
    detector: || Box::new(Stateless(pre_vote_refused)),
};

fn pre_vote_refused(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    let Some((id, &TraceEvent::PreVoteAnswer { term, candidate, answer })) = now.traced() else {
        return;
    };
    seen.step(0);
    if answer != PreVoteAnswer::LeaderAlive {
        return;
    }
    seen.step(1);
    if let Some((leader, leading)) = cluster.leader() {
        let text = format!("{id} rejected the PreVote of {candidate} for term {term}: {leader} leads");
        seen.reached(now, text, &leading.role_event());
    }
}

/// In a constrained election, every node that is connected with a majority lacks committed entries, so no node can
/// become leader.
pub(super) const CONSTRAINED_ELECTION: Situation = Situation {
    name: "constrained-election",
    about: "links were cut, there was no leader, and a PreVote was rejected because the candidate's log was behind",
    source: "OmniPaxos, EuroSys 2023, section 2.2: constrained elections; Raft paper, section 5.4.1",
    needs: TraceCoverage::Leadership,
    observables: &[Observable::PreVoteOutdated],
    steps: &[
        "links were cut",
        "a node answered a PreVote during the cut, without a leader",
        "it rejected the PreVote because the candidate's log was behind",
    ],
    detector: || Box::new(Stateless(constrained_election)),
};

fn constrained_election(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    if ClusterState::installed(now).is_some_and(|effect| !effect.cut.is_empty()) {
        seen.step(0);
    }
    let Some((id, &TraceEvent::PreVoteAnswer { candidate, answer, .. })) = now.traced() else {
        return;
    };
    let Some(cut) = cluster.cut().filter(|_| cluster.leader().is_none()) else {
        return;
    };
    seen.step(1);
    if answer == PreVoteAnswer::LogBehind {
        let text = format!("{id} rejected {candidate}, whose log was behind, during {}", cut.fault);
        seen.reached(now, text, from_ref(&cut.at));
    }
}

/// If the clock of a node runs fast, its election timeout expires early.
pub(super) const CAMPAIGN_UNDER_SKEWED_CLOCK: Situation = Situation {
    name: "campaign-under-skewed-clock",
    about: "a node campaigned while its clock was skewed",
    source: "Raft paper, section 5.6: timing and availability",
    needs: TraceCoverage::Leadership,
    observables: &[Observable::Candidate],
    steps: &["a clock was skewed", "that node campaigned during the skew"],
    detector: || Box::new(Stateless(skewed_clock)),
};

fn skewed_clock(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    if ClusterState::installed(now).is_some_and(|effect| !effect.skewed.is_empty()) {
        seen.step(0);
    }
    let Some((id, &TraceEvent::Role { role: Role::Candidate | Role::PreCandidate, term })) = now.traced()
    else {
        return;
    };
    if let Some(skew) = cluster.fault_on(|effect| &effect.skewed, id) {
        let text = format!("{id} campaigned in term {term} during {}", skew.fault);
        seen.reached(now, text, from_ref(&skew.at));
    }
}

/// The target of a leadership transfer starts its campaign without waiting for an election timeout.
pub(super) const TRANSFER_COMPLETED: Situation = Situation {
    name: "transfer-completed",
    about: "a leader transferred its leadership, and the target was the next leader",
    source: "Raft thesis, section 3.10",
    needs: TraceCoverage::Leaders,
    observables: &[Observable::Transfer],
    steps: &[
        "a leadership transfer was requested",
        "the leader sent TimeoutNow to the target",
        "the target was the next leader",
    ],
    detector: || Box::<Transfers>::default(),
};

#[derive(Default)]
struct Transfers {
    /// The node that received the last `TimeoutNow`, or with `false` the node that sent it, and the event that shows this.
    target: Option<(NodeId, bool, EventRef)>,
}

impl Detector for Transfers {
    fn before(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        match now.traced() {
            Some((id, &TraceEvent::Transfer { to, phase, .. })) => match phase {
                TransferPhase::Requested => seen.step(0),
                TransferPhase::Sent => {
                    seen.step(1);
                    // A leader that names itself has not logged the target.
                    let is_named = to != id || cluster.node(id).is_none_or(|node| !node.leads());
                    self.target = Some((to, is_named, now.locate()));
                }
                TransferPhase::Done | TransferPhase::Abandoned => {}
            },
            Some((id, &TraceEvent::Role { role: Role::Leader, term })) => {
                let Some((.., sent_at)) =
                    self.target.take().filter(|(node, is_target, _)| (*node == id) == *is_target)
                else {
                    return;
                };
                seen.reached(now, format!("{id} leads term {term} after the transfer"), &[sent_at]);
            }
            _ => {}
        }
    }
}
