//! Situations with unnecessary campaigns: campaigns against a working leader, and campaigns of removed nodes.
//!
//! PreVote and leader stickiness prevent unnecessary campaigns. The detectors in this file need only the roles of the
//! nodes, the faults and the replies to clients. So the detectors also work if the traces of a system contain only
//! roles.

use std::collections::BTreeMap;
use std::slice::from_ref;

use evidence::history::trace::{Role, Term, TraceEvent};
use evidence::history::{Completion, EventRef, NodeId, OpKind, Recorded, Time};
use evidence::{Observable, TraceCoverage};

use super::cluster::ClusterState;
use super::moment::RunEvent;
use super::{Detector, Sightings, Situation, Stateless};

/// A leader counts as working if an update succeeds that a client invoked after the campaign. A leader that is only
/// alive does not count as working: a campaign against an isolated leader is necessary.
pub(super) const CAMPAIGN_AGAINST_WORKING_LEADER: Situation = Situation {
    name: "campaign-against-working-leader",
    about: "a node campaigned against a leader that still served an update afterwards",
    source: "Raft thesis, section 4.2.3 and 9.6",
    needs: TraceCoverage::Leadership,
    observables: &[Observable::Candidate],
    steps: &[
        "a node campaigned while another node led",
        "a client then requested an update",
        "the update succeeded without a new leader",
    ],
    detector: || Box::<WorkingLeader>::default(),
};

#[derive(Default)]
struct WorkingLeader {
    /// The latest campaign of each node. A campaign is removed when a later update succeeds.
    campaigns: BTreeMap<NodeId, Campaign>,
}

struct Campaign {
    at: Time,
    leader: NodeId,
    leader_term: Term,
    events: Vec<EventRef>,
    update_requested: bool,
}

impl Detector for WorkingLeader {
    fn before(&mut self, now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
        if let Some((id, &TraceEvent::Role { role, .. })) = now.traced() {
            // If another node is elected, or if the leader changes its role, a later successful update does not prove
            // that the campaign was against a working leader.
            self.campaigns.retain(|_, campaign| role != Role::Leader && campaign.leader != id);
        }
        for id in cluster.ended_by(now) {
            self.campaigns.retain(|_, campaign| campaign.leader != id);
        }
        if let Some((id, TraceEvent::Role { role: Role::Candidate | Role::PreCandidate, .. })) = now.traced()
            && let Some((leader, leading)) = cluster.leader().filter(|(leader, _)| *leader != id)
        {
            seen.step(0);
            let events = leading.role_event().into_iter().chain([now.locate()]).collect();
            let leader_term = leading.term;
            self.campaigns
                .insert(id, Campaign { at: now.time, leader, leader_term, events, update_requested: false });
        }
    }

    fn client(
        &mut self,
        event: Recorded<'_>,
        now: &RunEvent<'_>,
        _cluster: &ClusterState<'_>,
        seen: &mut Sightings,
    ) {
        match event {
            Recorded::Invoke(operation) if operation.op.kind() != OpKind::Read => {
                for campaign in self.campaigns.values_mut().filter(|campaign| !campaign.update_requested) {
                    campaign.update_requested = true;
                    seen.step(1);
                }
            }
            Recorded::Complete(operation, Completion::Ok(_)) if operation.op.kind() != OpKind::Read => {
                let served = |_: &NodeId, campaign: &mut Campaign| campaign.at < operation.invoked_at;
                for (id, campaign) in self.campaigns.extract_if(.., served) {
                    let Campaign { leader, leader_term, mut events, .. } = campaign;
                    events.push(now.history().locate(operation.invoke_event));
                    let text = format!(
                        "{id} campaigned, and {leader} still served updates as leader of term {leader_term}"
                    );
                    seen.reached(now, text, &events);
                }
            }
            Recorded::Invoke(_) | Recorded::Complete(..) | Recorded::Incident(_) => {}
        }
    }
}

/// A removed node receives neither the new configuration nor heartbeats, so its election timeout expires.
pub(super) const REMOVED_SERVER_CAMPAIGNS: Situation = Situation {
    name: "removed-server-campaigns",
    about: "a node campaigned after it had been removed from the cluster",
    source: "Raft thesis, section 4.2.3: disruptive servers",
    needs: TraceCoverage::Leadership,
    observables: &[Observable::Candidate],
    steps: &["a node was removed", "it campaigned after that"],
    detector: || Box::new(Stateless(removed_server)),
};

fn removed_server(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    if ClusterState::installed(now).is_some_and(|effect| !effect.removed.is_empty()) {
        seen.step(0);
    }
    let Some((id, &TraceEvent::Role { role: Role::Candidate | Role::PreCandidate, term })) = now.traced()
    else {
        return;
    };
    if let Some(removed) = cluster.fault_on(|effect| &effect.removed, id) {
        let text = format!("{id} campaigned in term {term} after its removal");
        seen.reached(now, text, from_ref(&removed.at));
    }
}

/// A candidate that dies leaves votes behind that no other candidate can get in its term.
pub(super) const CANDIDATE_KILLED: Situation = Situation {
    name: "candidate-killed",
    about: "a node died while it was requesting votes",
    source: "Raft paper, section 5.2 and 5.5",
    needs: TraceCoverage::Leadership,
    observables: &[Observable::Candidate],
    steps: &["a node died", "it was requesting votes"],
    detector: || Box::new(Stateless(candidate_killed)),
};

fn candidate_killed(now: &RunEvent<'_>, cluster: &ClusterState<'_>, seen: &mut Sightings) {
    for (id, node) in cluster.ended_by(now).into_iter().filter_map(|id| Some((id, cluster.node(id)?))) {
        seen.step(0);
        if matches!(node.role, Some(Role::Candidate | Role::PreCandidate)) {
            seen.reached(
                now,
                format!("{id} died during its campaign in term {}", node.term),
                &node.role_event(),
            );
        }
    }
}
