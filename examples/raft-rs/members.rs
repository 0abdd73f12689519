//! Lists the members, and builds the entries that change them.
//!
//! Every change of voters uses joint consensus (§6), even that of one voter. The leader appends the entry
//! that leaves the joint configuration by itself, and so does a new leader.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::IpAddr;

use raft::prelude::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};
use serde_json::{Value, json};

use crate::store::{Addresses, Store};

pub enum Change {
    AddLearner(u64, IpAddr),
    /// Removes the leaving members, and promotes the arriving learners. Either set may be empty.
    Replace {
        leaving: BTreeSet<u64>,
        arriving: BTreeSet<u64>,
    },
}

/// Returns the learners, and the voters in both halves of a joint configuration.
pub fn ids(configuration: &ConfState) -> BTreeSet<u64> {
    let voters = configuration.voters.iter().chain(&configuration.voters_outgoing);
    voters.chain(&configuration.learners).copied().collect()
}

pub fn list(store: &Store) -> Value {
    let configuration = &store.configuration;
    let describe = |id| {
        json!({
            "id": id,
            "address": store.data.addresses.get(&id),
            "learner": configuration.learners.contains(&id),
            "leaving": configuration.voters_outgoing.contains(&id) && !configuration.voters.contains(&id),
        })
    };
    ids(configuration).into_iter().map(describe).collect()
}

/// Returns the addresses that a committed change adds.
pub fn new_addresses(change: &ConfChangeV2) -> serde_json::Result<Addresses> {
    if change.context.is_empty() { Ok(Addresses::new()) } else { serde_json::from_slice(&change.context) }
}

impl Change {
    /// Refuses a change that does not fit the configuration. The library checks that only when it applies
    /// the entry, and an error would then end every node.
    pub fn encode(&self, current: &ConfState) -> Result<ConfChangeV2, Box<dyn Error>> {
        match self {
            Self::AddLearner(id, address) => add_learner(current, *id, *address),
            Self::Replace { leaving, arriving } => replace(current, leaving, arriving),
        }
    }
}

fn add_learner(current: &ConfState, id: u64, address: IpAddr) -> Result<ConfChangeV2, Box<dyn Error>> {
    if id == raft::INVALID_ID || ids(current).contains(&id) {
        return Err(format!("the ID {id} is not free").into());
    }

    let mut change = ConfChangeV2::default();
    change.changes.push(single(ConfChangeType::AddLearnerNode, id));
    change.context = serde_json::to_vec(&Addresses::from([(id, address)]))?.into();
    Ok(change)
}

fn replace(
    current: &ConfState,
    leaving: &BTreeSet<u64>,
    arriving: &BTreeSet<u64>,
) -> Result<ConfChangeV2, Box<dyn Error>> {
    if let Some(id) = (leaving | arriving).difference(&ids(current)).next() {
        return Err(format!("{id} is not a member").into());
    }
    // To the library, an empty change means "leave the joint configuration".
    if leaving.is_empty() && arriving.is_empty() {
        return Err("the change is empty".into());
    }
    if !leaving.is_disjoint(arriving) {
        return Err("a member cannot both leave and arrive".into());
    }

    let old_voters: BTreeSet<u64> = current.voters.iter().copied().collect();
    let new_voters = &(&old_voters - leaving) | arriving;
    if new_voters.is_empty() {
        return Err("no voter would be left".into());
    }

    let mut change = ConfChangeV2::default();
    change.changes.extend(arriving.iter().map(|id| single(ConfChangeType::AddNode, *id)));
    change.changes.extend(leaving.iter().map(|id| single(ConfChangeType::RemoveNode, *id)));
    if new_voters != old_voters {
        // By default, the library changes one voter without a joint configuration.
        change.transition = ConfChangeTransition::Implicit;
    }
    Ok(change)
}

fn single(change_type: ConfChangeType, node_id: u64) -> ConfChangeSingle {
    ConfChangeSingle { change_type, node_id, ..ConfChangeSingle::default() }
}
