//! Tracks which kinds of operations each node answers, so that the recovery stage lasts until every kind that
//! worked before works again. The checker `recovery` then decides.

use std::collections::BTreeMap;

use evidence::history::{Completion, NodeId, Op, OpKind, is_answer};

/// The position of a workload in the plan, and a node.
type Endpoint = (usize, NodeId);

/// The kinds that each endpoint should answer, by name.
#[derive(Default)]
pub(super) struct AnsweredKinds(BTreeMap<Endpoint, BTreeMap<String, (OpKind, SinceHeal)>>);

/// What has happened to a kind of operation since the last heal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SinceHeal {
    NotSent,
    NotAnswered,
    Answered,
}

impl AnsweredKinds {
    /// Notes that all faults are healed, so that earlier answers no longer count. A node may never have drawn
    /// a rare kind, so it gets all that any node has answered in its workload.
    pub(super) fn heal(&mut self) {
        let mut answered = BTreeMap::<usize, BTreeMap<_, _>>::new();
        for (&(workload, _), kinds) in &self.0 {
            let unsent = kinds.iter().map(|(name, &(kind, _))| (name.clone(), (kind, SinceHeal::NotSent)));
            answered.entry(workload).or_default().extend(unsent);
        }
        for ((workload, _), kinds) in &mut self.0 {
            kinds.clone_from(&answered[workload]);
        }
    }

    pub(super) fn invoke(&mut self, endpoint: Endpoint, op: &Op) {
        if let Some((_, state @ SinceHeal::NotSent)) = self.0.entry(endpoint).or_default().get_mut(op.name())
        {
            *state = SinceHeal::NotAnswered;
        }
    }

    pub(super) fn complete(&mut self, endpoint: Endpoint, op: &Op, completion: &Completion) {
        if is_answer(op, completion) {
            let kinds = self.0.entry(endpoint).or_default();
            kinds.insert(op.name().to_owned(), (op.kind(), SinceHeal::Answered));
        }
    }

    /// Returns whether any node has ever answered an operation of this kind.
    pub(super) fn contains(&self, wanted: OpKind) -> bool {
        self.0.values().flat_map(BTreeMap::values).any(|&(kind, _)| kind == wanted)
    }

    /// Returns a kind that is in this state.
    pub(super) fn find(&self, endpoint: Endpoint, wanted: SinceHeal) -> Option<OpKind> {
        self.0.get(&endpoint)?.values().find(|(_, state)| *state == wanted).map(|&(kind, _)| kind)
    }
}
