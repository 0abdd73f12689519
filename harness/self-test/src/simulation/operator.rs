//! Changes the members and the leader of the simulated cluster through the API of its nodes, as an operator
//! would.
//!
//! Each function returns whether the change is complete, and otherwise sends one more request. As in real
//! runs, the state of the nodes counts, and the responses are ignored.

use evidence::history::NodeId;
use raft_kv::raft::{Raft, Suffrage};
use rand::seq::IteratorRandom;
use serde_json::{Value, json};

use super::world::{World, index};

impl World {
    pub(super) fn remove(&mut self, node: NodeId) -> bool {
        let is_done = self.has_suffrage(node, None);
        if !is_done {
            self.ask(self.leader(), "/v3/cluster/member/remove", json!({ "ID": node.0 }));
        }
        is_done
    }

    pub(super) fn make_learner(&mut self, node: NodeId) -> bool {
        let is_done = self.has_suffrage(node, Some(Suffrage::Learner));
        if !is_done {
            let url = format!("http://{}", self.machines[0].gateway.addresses[&node.0.into()]);
            let body = json!({ "peerURLs": [url], "isLearner": true });
            self.ask(self.leader(), "/v3/cluster/member/add", body);
        }
        is_done
    }

    pub(super) fn make_voter(&mut self, node: NodeId) -> bool {
        let Some(leader) = self.leading() else { return false };
        match suffrage(leader, node) {
            Some(Suffrage::Voter) => return self.has_suffrage(node, Some(Suffrage::Voter)),
            None => drop(self.make_learner(node)),
            Some(Suffrage::Learner) => {
                // A follower forwards the request to its leader.
                let asked = self.nodes().into_iter().choose(&mut self.shared.rng);
                self.ask(asked, "/v3/cluster/member/promote", json!({ "ID": node.0 }));
            }
        }
        false
    }

    /// Transfers the leadership from one of the nodes in `from` to one of those in `to`.
    pub(super) fn transfer(&mut self, from: &[NodeId], to: &[NodeId]) -> bool {
        let is_done = self.leader().is_some_and(|leader| !from.contains(&leader));
        if !is_done && let Some(to) = to.iter().choose(&mut self.shared.rng) {
            self.ask(self.leader(), "/v3/maintenance/transfer-leadership", json!({ "targetID": to.0 }));
        }
        is_done
    }

    fn leading(&self) -> Option<&Raft> {
        self.machines[index(self.leader()?)].raft()
    }

    /// Whether the leader has committed a configuration in which the node has this suffrage.
    pub(super) fn has_suffrage(&self, node: NodeId, wanted: Option<Suffrage>) -> bool {
        self.leading().is_some_and(|leader| leader.has_settled_members() && suffrage(leader, node) == wanted)
    }

    fn ask(&mut self, node: Option<NodeId>, path: &str, body: Value) {
        if let Some(machine) = node.map(|node| &mut self.machines[index(node)])
            && let Ok((request, _call)) = machine.gateway.begin(path, body)
        {
            machine.administer(request, &mut self.shared);
        }
    }
}

fn suffrage(raft: &Raft, node: NodeId) -> Option<Suffrage> {
    raft.members().0.get(&node.0.into()).map(|member| member.suffrage)
}
