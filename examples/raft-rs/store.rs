//! The replicated state machine, and its snapshots.

use std::collections::BTreeMap;
use std::net::IpAddr;

use raft::prelude::{ConfState, Snapshot};
use serde::{Deserialize, Serialize};

pub type Addresses = BTreeMap<u64, IpAddr>;

/// A write, or with `from` a compare-and-set.
#[derive(Serialize, Deserialize)]
pub struct Command {
    pub key: String,
    pub value: String,
    pub from: Option<String>,
}

pub enum Outcome {
    Done,
    Refused,
}

#[derive(Default)]
pub struct Store {
    pub applied: u64,
    /// In raft-rs a configuration takes effect when it is applied, so elections and commits use this one.
    pub configuration: ConfState,
    pub data: Data,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Data {
    pub values: BTreeMap<String, String>,
    /// Removed members stay in this map, because messages to them may still be queued.
    pub addresses: Addresses,
}

impl Store {
    /// Founders begin at index 1. A later member thus needs a snapshot, which tells it the configuration.
    pub fn founded_by(addresses: Addresses) -> Self {
        let configuration = ConfState { voters: addresses.keys().copied().collect(), ..ConfState::default() };
        Self { applied: 1, configuration, data: Data { addresses, ..Data::default() } }
    }

    pub fn restore(snapshot: &Snapshot) -> serde_json::Result<Self> {
        let metadata = snapshot.get_metadata();
        let data = serde_json::from_slice(&snapshot.data)?;
        Ok(Self { applied: metadata.index, configuration: metadata.get_conf_state().clone(), data })
    }

    /// `term` is the term of the last applied entry.
    pub fn snapshot(&self, term: u64) -> serde_json::Result<Snapshot> {
        let mut snapshot = Snapshot { data: serde_json::to_vec(&self.data)?.into(), ..Snapshot::default() };

        let metadata = snapshot.mut_metadata();
        metadata.index = self.applied;
        metadata.term = term;
        metadata.set_conf_state(self.configuration.clone());
        Ok(snapshot)
    }

    pub fn execute(&mut self, command: Command) -> Outcome {
        if command.from.is_some() && command.from.as_ref() != self.data.values.get(&command.key) {
            return Outcome::Refused;
        }

        self.data.values.insert(command.key, command.value);
        Outcome::Done
    }
}
