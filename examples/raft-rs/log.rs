//! Raft's storage: a write-ahead log with the entries and the hard state, and a snapshot file.
//!
//! Both are also in memory, so only a restart reads them. The snapshot is the only place that stores the
//! configuration; a restarted node applies later changes again.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use protobuf::Message as _;
use raft::prelude::{Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use crate::{disk, members};

const WAL_FILE: &str = "wal";
const SNAPSHOT_FILE: &str = "snapshot";

// The kinds of records.
const BASE: u8 = 0;
const ENTRY: u8 = 1;
const HARD_STATE: u8 = 2;
const SNAPSHOT: u8 = 3;

pub struct Log {
    directory: PathBuf,
    wal: File,
    /// The first one is the *base*: the last discarded entry, of which only the index and the term count.
    entries: Vec<Entry>,
    hard_state: HardState,
    snapshot: Snapshot,
    /// Raft has asked for a snapshot, and ours was too old.
    snapshot_wanted: Cell<bool>,
}

impl Log {
    /// `first` becomes the snapshot of a node that has none yet.
    pub fn open(directory: &Path, first: Snapshot) -> io::Result<Self> {
        disk::create_directory(directory)?;
        let mut log = Self {
            directory: directory.to_owned(),
            wal: File::options().create(true).append(true).open(directory.join(WAL_FILE))?,
            entries: vec![Entry::default()],
            hard_state: HardState::default(),
            snapshot: Snapshot::default(),
            snapshot_wanted: Cell::new(false),
        };

        log.read_wal()?;
        match read_snapshot(&directory.join(SNAPSHOT_FILE)) {
            Ok(snapshot) => log.snapshot = snapshot,
            Err(error) if error.kind() == io::ErrorKind::NotFound => log.write_snapshot(first)?,
            Err(error) => return Err(error),
        }

        // A crash may have left a torn record, or a new snapshot beside an old log.
        log.rewrite_wal(u64::MAX)?;
        Ok(log)
    }

    pub fn latest_snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    pub fn snapshot_wanted(&self) -> bool {
        self.snapshot_wanted.get()
    }

    /// The records are durable only after [`Self::sync`].
    pub fn append(&mut self, entries: &[Entry], hard_state: Option<&HardState>) -> io::Result<()> {
        let mut bytes = Vec::new();
        for entry in entries {
            disk::encode(&mut bytes, ENTRY, entry)?;
            self.push(entry.clone());
        }

        // After the entries, so that a torn write cannot leave a commit index beyond the last entry.
        if let Some(hard_state) = hard_state {
            disk::encode(&mut bytes, HARD_STATE, hard_state)?;
            self.hard_state = hard_state.clone();
        }
        self.wal.write_all(&bytes)
    }

    pub fn append_commit(&mut self, commit: u64) -> io::Result<()> {
        let hard_state = HardState { commit, ..self.hard_state.clone() };
        self.append(&[], Some(&hard_state))
    }

    pub fn sync(&self) -> io::Result<()> {
        self.wal.sync_data()
    }

    /// Stores a snapshot, and discards the entries that it covers, except for the last `keep`.
    pub fn compact(&mut self, snapshot: Snapshot, keep: u64) -> io::Result<()> {
        self.write_snapshot(snapshot)?;
        self.rewrite_wal(keep)
    }

    fn base_index(&self) -> u64 {
        self.entries[0].index
    }

    fn position(&self, index: u64) -> usize {
        (index - self.base_index()) as usize
    }

    /// An entry replaces the one at its index, and all later ones.
    fn push(&mut self, entry: Entry) {
        self.entries.truncate(self.position(entry.index));
        self.entries.push(entry);
    }

    /// Stops at the first damaged record. We assume that it is a torn write, which was never acknowledged.
    fn read_wal(&mut self) -> io::Result<()> {
        let path = self.directory.join(WAL_FILE);
        let bytes = fs::read(&path)?;

        let mut rest = bytes.as_slice();
        while let Some((kind, message)) = disk::decode(&mut rest) {
            match kind {
                BASE => self.entries = vec![Entry::parse_from_bytes(message)?],
                ENTRY => self.push(Entry::parse_from_bytes(message)?),
                HARD_STATE => self.hard_state = HardState::parse_from_bytes(message)?,
                _ => return Err(disk::damaged(&path)),
            }
        }
        Ok(())
    }

    fn write_snapshot(&mut self, snapshot: Snapshot) -> io::Result<()> {
        let mut bytes = Vec::new();
        disk::encode(&mut bytes, SNAPSHOT, &snapshot)?;
        disk::replace(&self.directory.join(SNAPSHOT_FILE), &bytes)?;

        self.snapshot = snapshot;
        self.snapshot_wanted.set(false);
        Ok(())
    }

    fn rewrite_wal(&mut self, keep: u64) -> io::Result<()> {
        self.agree_with_snapshot();
        let first_kept = self.snapshot.get_metadata().index.saturating_sub(keep).max(self.base_index());
        self.entries.drain(..self.position(first_kept));

        let mut bytes = Vec::new();
        disk::encode(&mut bytes, BASE, &self.entries[0])?;
        for entry in &self.entries[1..] {
            disk::encode(&mut bytes, ENTRY, entry)?;
        }
        disk::encode(&mut bytes, HARD_STATE, &self.hard_state)?;

        self.wal = disk::replace(&self.directory.join(WAL_FILE), &bytes)?;
        Ok(())
    }

    /// A snapshot from the leader can be ahead of the log and the hard state, or conflict with the log.
    fn agree_with_snapshot(&mut self) {
        let metadata = self.snapshot.get_metadata();
        let (index, term) = (metadata.index, metadata.term);
        if self.term(index).ok() != Some(term) {
            self.entries = vec![Entry { index, term, ..Entry::default() }];
        }

        if self.hard_state.term < term {
            self.hard_state.term = term;
            self.hard_state.vote = raft::INVALID_ID;
        }
        self.hard_state.commit = self.hard_state.commit.max(index);
    }
}

fn read_snapshot(path: &Path) -> io::Result<Snapshot> {
    match disk::decode(&mut fs::read(path)?.as_slice()) {
        Some((SNAPSHOT, message)) => Ok(Snapshot::parse_from_bytes(message)?),
        _ => Err(disk::damaged(path)),
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let configuration = self.snapshot.get_metadata().get_conf_state();
        Ok(RaftState::new(self.hard_state.clone(), configuration.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_bytes: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base_index() {
            return Err(StorageError::Compacted.into());
        }

        let mut entries = self.entries[self.position(low)..self.position(high)].to_vec();
        raft::util::limit_size(&mut entries, max_bytes.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.base_index() {
            return Err(StorageError::Compacted.into());
        }
        Ok(self.entries.get(self.position(index)).ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base_index() + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.base_index() + self.entries.len() as u64 - 1)
    }

    fn snapshot(&self, index_min: u64, recipient: u64) -> raft::Result<Snapshot> {
        // The library ignores a snapshot whose configuration lacks the recipient.
        let metadata = self.snapshot.get_metadata();
        if metadata.index < index_min || !members::ids(metadata.get_conf_state()).contains(&recipient) {
            self.snapshot_wanted.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(self.snapshot.clone())
    }
}
