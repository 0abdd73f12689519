//! Transfers leadership to another node, as an operator would before maintenance (Raft thesis, §3.10).
//!
//! A transfer ends when the new leader is elected, or when the old leader aborts the transfer. So the fault does not
//! have to be healed. In a transfer, the chosen node campaigns immediately and without PreVote, and the other nodes
//! vote for it although they have a leader. Transfers are tested because they are an exception to the normal rules for
//! elections.
//!
//! The chosen node may also become the leader in a normal election after the transfer was aborted. So the former leader
//! must confirm that the chosen node is its successor. If the leader refuses the transfer, for instance because the
//! chosen node is down or not a member, another node is chosen.

use std::time::Duration;

use checkers::history::{NodeId, Receipt};
use rand::seq::SliceRandom;

use super::members::membership;
use super::proof::Proof;
use super::wait::wait_for;
use super::{Fault, FaultError, InjectionParams, Model, Needs};
use crate::Rng;
use crate::cluster::{ActiveFault, Answer, Cluster, ClusterError};
use crate::target::Target;

/// Transfers leadership from the leader to a random node.
pub(super) struct TransferLeadership;

/// The time limit within which the former leader must confirm the transfer. A single transfer succeeds or is aborted
/// within an election timeout, but several nodes may have to be tried.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(10);
/// The time limit within which the traces must show the new leader.
const TRACED_WITHIN: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

impl Fault for TransferLeadership {
    fn name(&self) -> &'static str {
        "transfer-leadership"
    }

    fn about(&self) -> &'static str {
        "transfer leadership from the leader to another node"
    }

    fn needs(&self) -> Needs {
        Needs::Membership
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::Leader]
    }

    fn nodes_min(&self) -> u16 {
        2
    }

    fn model(&self, _: &[NodeId], _: &InjectionParams<'_>, _: &mut Rng) -> Option<Model> {
        Some(Model::Transfer)
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        let mut others =
            cluster.nodes().into_iter().filter(|node| !injection.targets.contains(node)).collect::<Vec<_>>();
        others.shuffle(rng);
        let mut successors = others.iter().copied().cycle();
        let Some(mut to) = successors.next() else {
            proof.note("nemesis", None, "there is no other node");
            return Ok(proof.skipped());
        };
        let (mut requested, mut sent_at, mut refusal) = (None::<Answer<()>>, None, None);
        let confirmed = wait_for(cluster, active, CONFIRMED_WITHIN, POLL, |cluster| {
            match requested.as_mut().and_then(Answer::take) {
                Some(Ok(())) => return Ok(Some(true)),
                Some(Err(error @ (ClusterError::Refused { .. } | ClusterError::Down(_)))) => {
                    (requested, refusal) = (None, Some((to, error.to_string())));
                    to = successors.next().expect("the iterator is cyclic");
                }
                Some(Err(error)) => return Err(error.into()),
                None => (),
            }
            match cluster.leader() {
                // Another leader was elected and no request is pending, so the target can no longer transfer
                // leadership.
                Some(leader) if !injection.targets.contains(&leader) && requested.is_none() => {
                    return Ok(Some(false));
                }
                Some(_) if requested.is_none() => {
                    sent_at = Some(cluster.now());
                    requested = Some(membership(cluster)?.transfer(to));
                }
                Some(_) | None => (),
            }
            Ok(None)
        })?;
        let Some(sent_at) = sent_at else {
            proof.note("nemesis", Some(to), "there was no leader that could transfer leadership to it");
            return Ok(proof.skipped());
        };
        active.acts_from(sent_at);
        if confirmed != Some(true) {
            let (to, seen) = refusal.unwrap_or_else(|| (to, "no answer".to_owned()));
            proof.require(false, "answer of the former leader", Some(to), seen);
            return Ok(proof.receipt());
        }
        let leads = |cluster: &mut dyn Cluster| Ok(cluster.leader().filter(|leader| *leader == to));
        wait_for(cluster, active, TRACED_WITHIN, POLL, leads)?;
        let leader = cluster.leader();
        let seen = leader.map_or("no node leads".to_owned(), |leader| format!("{leader} leads"));
        proof.require(leader == Some(to), "traces", Some(to), seen);
        Ok(proof.receipt())
    }

    fn heal(&self, _: &mut dyn Cluster, _: &mut ActiveFault, _: &ActiveFault) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        proof.note("nemesis", None, "the transfer has ended; there is nothing to heal");
        Ok(proof.receipt())
    }
}
