//! The fault that replaces voters by joint consensus (Raft paper, §6).

use std::collections::BTreeSet;

use evidence::history::NodeId;
use evidence::history::Source::MemberList;
use evidence::text::wording::Wording;

use super::changes::{APPLIED_WITHIN, Ask, Dismissal, POLL, add_learner, membership, remove};
use super::survey::{MemberSurvey, Members, is_joint};
use crate::Rng;
use crate::cluster::{Membership, Replacement, Suffrage};
use crate::faults::context::FaultContext;
use crate::faults::error::FaultResult;
use crate::faults::{Fault, InjectionParams, Mechanism, Needs, Param, Range};
use crate::targets::Target;

const ASK: Param = Param::new("ask", Range::OptionalWord(&["once"])).about(
    "only the current leader gets the request, and no successor, so it may commit, get lost or stay joint",
);

/// Asks in one request that the targets leave, and that as many other nodes arrive.
///
/// The newcomers are the learners. If there are too few, the fault first makes other voters learners, so a
/// `minority` of five nodes is a majority of the voters by then. The heal makes all nodes voters again, one
/// by one.
pub(crate) const REPLACE_MEMBERS: Fault = Fault {
    name: "replace-members",
    noun: "replacement of voters",
    about: "replace the target nodes by learners in one change, then add them again",
    wording: Wording::OF_EFFECT.with_handover(),
    targets: &[Target::Leader, Target::One, Target::Minority],
    params: &[ASK],
    nodes_min: 3,
    mechanism: Mechanism::Custom(replace, None),
    ..Fault::on(Needs::Membership)
};

fn replace(cx: &mut FaultContext<'_>, injection: &InjectionParams<'_>, _rng: &mut Rng) -> FaultResult {
    let Some(members) = members_in_force(cx)?.filter(|members| !is_joint(members)) else {
        cx.proof.note(MemberList.saw("no majority reports a single configuration"));
        return Ok(());
    };
    let Some(replacement) = choose(&members, injection.targets, cx.cluster.leader()) else {
        cx.proof.note(MemberList.saw("no target is a voter, or no other member is left"));
        return Ok(());
    };

    cx.acts_now();
    cx.active.removed.clone_from(&replacement.leaving);
    cx.active.arrived.clone_from(&replacement.arriving);
    cx.active.abandoned = true;
    for &spare in replacement.arriving.iter().filter(|node| members[node] == Suffrage::Voter) {
        if remove(cx, spare, false, Ask::Repeatedly)? {
            add_learner(cx, spare)?;
        }
        if cx.proof.is_missing() {
            return Ok(());
        }
    }
    cx.active.abandoned = false;

    // Some stores keep a former voter as a learner.
    let is_final =
        |members: &Members| with(members, Suffrage::Voter) == replacement.voters && !is_joint(members);
    let ask = if injection.params.has_word(ASK.name, "once") { Ask::Once } else { Ask::Repeatedly };
    let first = *replacement.leaving.first().expect("`choose` has found a voter among the targets");
    let request = |membership: &mut dyn Membership, _: &Members| membership.replace(&replacement);
    Dismissal { node: first, ask, is_abandoned: false, request: &request, is_done: &is_final }
        .perform(cx, None)?;

    // A store that lists only the new voters looks finished while it still needs the old majority.
    cx.active.abandoned |= !membership(cx.cluster)?.shows_joint();
    Ok(())
}

fn members_in_force(cx: &mut FaultContext<'_>) -> FaultResult<Option<Members>> {
    let mut survey = MemberSurvey::default();
    cx.wait_for(APPLIED_WITHIN, POLL, |cluster| {
        survey.poll(cluster)?;
        Ok(survey.in_force_at(cluster.leader()).cloned())
    })
}

/// Chooses a newcomer for each target that votes, as far as the other members suffice.
fn choose(members: &Members, targets: &[NodeId], leader: Option<NodeId>) -> Option<Replacement> {
    let voters = with(members, Suffrage::Voter);
    let (leaving, others): (Vec<NodeId>, Vec<NodeId>) =
        members.keys().partition(|node| targets.contains(node));
    let leaving: BTreeSet<_> = leaving.into_iter().filter(|node| voters.contains(node)).collect();

    let mut spares: Vec<_> = others.into_iter().rev().collect();
    spares.sort_by_key(|&node| (voters.contains(&node), Some(node) == leader));
    let arriving: BTreeSet<_> = spares.into_iter().take(leaving.len()).collect();

    let voters = &(&voters - &leaving) | &arriving;
    (!arriving.is_empty()).then_some(Replacement { leaving, arriving, voters })
}

fn with(members: &Members, suffrage: Suffrage) -> BTreeSet<NodeId> {
    members.keys().copied().filter(|node| members[node] == suffrage).collect()
}
