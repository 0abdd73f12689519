//! The state machine. It is in memory only: a restart rebuilds it from the snapshot and the log.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fmt, io};

use futures_util::{Stream, TryStreamExt};
use openraft::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder, StoredMembership};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::{Types, disk, or_exit};

/// A write, a delete if there is no `value`, or a compare-and-set if `from` is given.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Command {
    pub key: String,
    pub value: Option<String>,
    pub from: Option<String>,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}={:?}", self.key, self.value)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    Refused { current: Option<String> },
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Data {
    /// The index of the last applied command.
    pub index: u64,
    pub values: BTreeMap<String, String>,
}

impl Data {
    fn apply(&mut self, index: u64, command: Command) -> Outcome {
        self.index = index;
        let current = self.values.get(&command.key);
        if command.from.is_some() && command.from.as_ref() != current {
            return Outcome::Refused { current: current.cloned() };
        }
        match command.value {
            Some(value) => self.values.insert(command.key, value),
            None => self.values.remove(&command.key),
        };
        Outcome::Done
    }
}

/// The data and its position in the log. A snapshot is a copy of it.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct State {
    pub meta: SnapshotMetaOf<Types>,
    pub data: Data,
}

pub type Snapshot = SnapshotOf<Types, Data>;

impl From<State> for Snapshot {
    fn from(state: State) -> Self {
        Self { meta: state.meta, snapshot: state.data }
    }
}

#[derive(Clone)]
pub struct Store {
    path: PathBuf,
    state: Arc<Mutex<State>>,
    /// The contents of the snapshot file. The lock also serializes writes to that file.
    saved: Arc<Mutex<Option<State>>>,
}

impl Store {
    pub fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join("snapshot");
        let saved: Option<State> = if path.try_exists()? { Some(disk::read(&path)?) } else { None };
        let state = saved.clone().unwrap_or_default();
        Ok(Self { path, state: Arc::new(Mutex::new(state)), saved: Arc::new(Mutex::new(saved)) })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn save(&self, state: &State) {
        block_in_place(|| {
            let mut saved = self.saved.lock().unwrap();
            // A local snapshot can finish after a newer one from the leader has been installed.
            if saved.as_ref().is_none_or(|saved| saved.meta.last_log_id < state.meta.last_log_id) {
                or_exit(disk::replace(&self.path, state));
                *saved = Some(state.clone());
            }
        });
    }
}

impl RaftStateMachine<Types> for Store {
    type SnapshotData = Data;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let meta = self.state().meta.clone();
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut state = self.state();
            state.meta.last_log_id = Some(entry.log_id);
            let outcome = match entry.payload {
                EntryPayload::Normal(command) => state.data.apply(entry.log_id.index, command),
                EntryPayload::Membership(membership) => {
                    state.meta.last_membership = StoredMembership::new(Some(entry.log_id), membership);
                    Outcome::Done
                }
                EntryPayload::Blank => Outcome::Done,
            };
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        // A copy, because the builder runs concurrently with later calls of `apply`.
        Self { state: Arc::new(Mutex::new(self.state().clone())), ..self.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, data: Data) -> io::Result<()> {
        let state = State { meta: meta.clone(), data };
        self.save(&state);
        *self.state() = state;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(block_in_place(|| self.saved.lock().unwrap().clone()).map(Snapshot::from))
    }
}

impl RaftSnapshotBuilder<Types> for Store {
    type SnapshotData = Data;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let state = self.state().clone();
        self.save(&state);
        Ok(state.into())
    }
}
