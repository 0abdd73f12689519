//! Situations around elections: elections without a winner, unnecessary elections, and restarts after a vote.

use std::collections::BTreeMap;

use super::cluster::Cluster;
use super::moment::Moment;
use super::{Frequent, Seen, Situation, Watch};
use crate::evidence::TraceCoverage;
use crate::history::trace::{DiagnosticEvent, PreVoteAnswer, Role, Term, TraceEvent};
use crate::history::{EventRef, NodeId, Time};

/// Random election timeouts make split votes rare, but cannot prevent them.
pub(super) const SPLIT_VOTE: Situation = Situation {
    name: "split-vote",
    about: "two nodes requested votes in the same term, and neither won",
    source: "Raft paper, section 5.2 and 5.4",
    needs: TraceCoverage::Leadership,
    steps: &["a node requested votes", "two nodes requested votes in the same term", "no node won that term"],
    watch: || Box::new(Campaigns { terms: BTreeMap::new(), candidates_min: 2 }),
};

/// A term can pass without a leader if its candidate is isolated or lacks log entries.
pub(super) const LEADERLESS_TERM: Situation = Situation {
    name: "leaderless-term",
    about: "a term had a candidate but no leader",
    source: "Raft paper, section 5.2: in some situations an election will result in no leader",
    needs: TraceCoverage::Leadership,
    steps: &["a node requested votes", "no node won that term"],
    watch: || Box::new(Campaigns { terms: BTreeMap::new(), candidates_min: 1 }),
};

struct Campaigns {
    terms: BTreeMap<Term, Campaign>,
    candidates_min: usize,
}

#[derive(Default)]
struct Campaign {
    candidates: Vec<(Time, NodeId, EventRef)>,
    won: bool,
}

impl Watch for Campaigns {
    fn after(&mut self, now: &Moment<'_>, _cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, &TraceEvent::Role { role, term })) = now.traced() else { return };
        let campaign = self.terms.entry(term).or_default();
        match role {
            Role::Leader => campaign.won = true,
            // A node that restarts can campaign twice in a term, but counts as one candidate.
            Role::Candidate if campaign.candidates.iter().all(|(_, known, _)| *known != id) => {
                campaign.candidates.push((now.time, id, now.locate()));
                let step = campaign.candidates.len() - 1;
                if step < self.candidates_min {
                    seen.step(step);
                }
            }
            Role::Candidate | Role::PreCandidate | Role::Follower => {}
        }
    }

    fn end(&mut self, _cluster: &Cluster<'_>, seen: &mut Seen) {
        // The run may have ended before the election of the last term was decided.
        self.terms.pop_last();
        for (term, Campaign { candidates, won }) in std::mem::take(&mut self.terms) {
            if won || candidates.len() < self.candidates_min {
                continue;
            }
            let complete = candidates[self.candidates_min - 1].0;
            seen.reached(complete, || {
                let names: Vec<String> = candidates.iter().map(|(_, id, _)| id.to_string()).collect();
                let text = format!("no node won term {term}; candidates: {}", names.join(", "));
                (text, candidates.into_iter().map(|(_, _, event)| event).collect())
            });
        }
    }
}

/// An isolated node campaigns again and again, and each campaign raises its term. When the node returns, its high term
/// forces a working leader to step down. PreVote prevents such disruptions.
pub(super) const TERM_JUMP: Situation = Situation {
    name: "term-jump",
    about: "a returning node raised the term of a working leader or of its follower by more than one",
    source: "Raft thesis, section 9.6",
    needs: TraceCoverage::Leadership,
    steps: &[
        "a leader or one of its followers entered a newer term",
        "the term was more than one higher",
        "another node had entered that term before",
    ],
    watch: || Box::new(TermJump),
};

struct TermJump;

impl Watch for TermJump {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, &TraceEvent::Term { term })) = now.traced() else { return };
        let (Some(node), Some((leader, leading))) = (cluster.node(id), cluster.leader()) else { return };
        if node.term != leading.term || term <= node.term {
            return;
        }
        seen.step(0);
        if term == node.term + 1 {
            return;
        }
        seen.step(1);
        let raised = cluster.nodes().find(|(other, node)| *other != id && node.term == term);
        if let Some((by, raiser)) = raised {
            seen.reached(now.time, || {
                let text =
                    format!("{id} went from term {} of leader {leader} to term {term} of {by}", node.term);
                let events = [leading.role_event(), raiser.role_event(), vec![now.locate()]];
                (text, events.concat())
            });
        }
    }
}

/// A rejected PreVote shows that PreVote works: a returning node learns that there is a working leader, and does not
/// start a campaign.
pub(super) const PRE_VOTE_REFUSED: Situation = Situation {
    name: "pre-vote-refused",
    about: "a PreVote was rejected because a leader was alive",
    source: "Raft thesis, section 9.6 and 4.2.3",
    needs: TraceCoverage::Leadership,
    steps: &[
        "a node answered a PreVote",
        "it rejected the PreVote because it had a leader",
        "that leader was alive and led the newest term",
    ],
    watch: || Box::new(PreVoteRefused),
};

struct PreVoteRefused;

impl Watch for PreVoteRefused {
    fn frequent(&self) -> &'static [Frequent] {
        &[Frequent::PreVoteAnswer]
    }

    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        let Some((id, &TraceEvent::Diagnostic(DiagnosticEvent::PreVoteAnswer { term, candidate, answer }))) =
            now.traced()
        else {
            return;
        };
        seen.step(0);
        if answer != PreVoteAnswer::LeaderAlive {
            return;
        }
        seen.step(1);
        if let Some((leader, leading)) = cluster.leader() {
            seen.reached(now.time, || {
                let text =
                    format!("{id} rejected the PreVote of {candidate} for term {term}: {leader} leads");
                (text, leading.role_event().into_iter().chain([now.locate()]).collect())
            });
        }
    }
}

/// In a constrained election, every node that is connected with a majority lacks committed entries, so no node can
/// become leader.
pub(super) const CONSTRAINED_ELECTION: Situation = Situation {
    name: "constrained-election",
    about: "links were cut, there was no leader, and a PreVote was rejected because the candidate's log was behind",
    source: "OmniPaxos, EuroSys 2023, section 2.2: constrained elections; Raft paper, section 5.4.1",
    needs: TraceCoverage::Leadership,
    steps: &[
        "links were cut",
        "a node answered a PreVote during the cut, without a leader",
        "it rejected the PreVote because the candidate's log was behind",
    ],
    watch: || Box::new(ConstrainedElection),
};

struct ConstrainedElection;

impl Watch for ConstrainedElection {
    fn frequent(&self) -> &'static [Frequent] {
        &[Frequent::PreVoteAnswer]
    }

    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        if Cluster::installed(now).is_some_and(|effect| !effect.cut.is_empty()) {
            seen.step(0);
        }
        let Some((id, &TraceEvent::Diagnostic(DiagnosticEvent::PreVoteAnswer { candidate, answer, .. }))) =
            now.traced()
        else {
            return;
        };
        let Some(cut) = cluster.cut().filter(|_| cluster.leader().is_none()) else {
            return;
        };
        seen.step(1);
        if answer == PreVoteAnswer::LogBehind {
            seen.reached(now.time, || {
                let text = format!("{id} rejected {candidate}, whose log was behind, during {}", cut.fault);
                (text, vec![cut.at.clone(), now.locate()])
            });
        }
    }
}

/// If a candidate dies during its campaign, other nodes may already have stored their votes for this candidate.
pub(super) const CANDIDATE_KILLED: Situation = Situation {
    name: "candidate-killed",
    about: "a node died while it was requesting votes",
    source: "Raft paper, section 5.2 and 5.5",
    needs: TraceCoverage::Leadership,
    steps: &["a node died", "it was requesting votes"],
    watch: || Box::new(CandidateKilled),
};

struct CandidateKilled;

impl Watch for CandidateKilled {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        for id in cluster.ended_by(now) {
            seen.step(0);
            let node = cluster.node(id).expect("it was alive");
            if matches!(node.role, Some(Role::Candidate | Role::PreCandidate)) {
                seen.reached(now.time, || {
                    let events = node.role_event().into_iter().chain([now.locate()]).collect();
                    (format!("{id} died during its campaign in term {}", node.term), events)
                });
            }
        }
    }
}

/// After a restart, a node must still know its vote. Otherwise, the node could vote twice in the same term.
pub(super) const RESTART_AFTER_VOTE: Situation = Situation {
    name: "restart-after-vote",
    about: "a node voted in a term and restarted before any node had won that term",
    source: "Raft paper, Figure 2: votedFor is persistent",
    needs: TraceCoverage::Leadership,
    steps: &["a node voted", "a node restarted in the term of its vote", "no node had won that term by then"],
    watch: || Box::<RestartAfterVote>::default(),
};

#[derive(Default)]
struct RestartAfterVote {
    votes: BTreeMap<NodeId, (Term, EventRef)>,
}

impl Watch for RestartAfterVote {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        match now.traced() {
            Some((id, &TraceEvent::Vote { term, .. })) => {
                seen.step(0);
                self.votes.insert(id, (term, now.locate()));
            }
            Some((id, &TraceEvent::Boot { term: found, .. })) => {
                // The checker `durable-votes` checks whether the disk still contained the term and the vote.
                let Some((term, voted_at)) = self.votes.remove(&id) else { return };
                if found > term {
                    return;
                }
                seen.step(1);
                if cluster.newest_leader().is_none_or(|(newest, _)| newest < term) {
                    let text = format!("{id} voted in term {term} and restarted in the same term");
                    seen.reached(now.time, || (text, vec![voted_at, now.locate()]));
                }
            }
            _ => {}
        }
    }
}

/// If the clock of a node runs fast, its election timeout expires early.
pub(super) const CAMPAIGN_UNDER_BENT_CLOCK: Situation = Situation {
    name: "campaign-under-skewed-clock",
    about: "a node campaigned while its clock was skewed",
    source: "Raft paper, section 5.6: timing and availability",
    needs: TraceCoverage::Leadership,
    steps: &["a clock was skewed", "that node campaigned during the skew"],
    watch: || Box::new(SkewedClock),
};

struct SkewedClock;

impl Watch for SkewedClock {
    fn before(&mut self, now: &Moment<'_>, cluster: &Cluster<'_>, seen: &mut Seen) {
        if Cluster::installed(now).is_some_and(|effect| !effect.skewed.is_empty()) {
            seen.step(0);
        }
        let Some((id, &TraceEvent::Role { role: Role::Candidate | Role::PreCandidate, term })) = now.traced()
        else {
            return;
        };
        if let Some(skew) = cluster.fault_on(|effect| &effect.skewed, id) {
            seen.reached(now.time, || {
                let text = format!("{id} campaigned in term {term} during {}", skew.fault);
                (text, vec![skew.at.clone(), now.locate()])
            });
        }
    }
}
