//! The log and the vote: in memory for reads, and in an append-only file of changes for restarts.
//!
//! The commit index is not stored. A restarted node applies the entries after its snapshot when a
//! leader reports them as committed, and a new leader serves no read before its own first entry.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use openraft::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, RaftLogReader};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::{Types, disk, or_exit};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Log {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    entries: BTreeMap<u64, EntryOf<Types>>,
}

#[derive(Serialize, Deserialize)]
enum Change {
    /// The first record of the file.
    Reset(Log),
    Vote(VoteOf<Types>),
    Append(Vec<EntryOf<Types>>),
    TruncateFrom(u64),
}

impl Log {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Reset(log) => *self = log,
            Change::Vote(vote) => self.vote = Some(vote),
            Change::Append(entries) => self.entries.extend(entries.into_iter().map(|e| (e.log_id.index, e))),
            Change::TruncateFrom(index) => drop(self.entries.split_off(&index)),
        }
    }

    /// Each record is synced before the next is written, so a crash can damage only the last one,
    /// which was not acknowledged. Damage before a valid record is an error.
    fn replay(path: &Path) -> io::Result<Self> {
        let bytes = fs::read(path)?;
        let mut records = bytes.split_inclusive(|byte| *byte == b'\n').map(disk::decode::<Change>);
        let Some(Some(Change::Reset(mut log))) = records.next() else { return Err(disk::damaged(path)) };
        while let Some(Some(change)) = records.next() {
            log.apply(change);
        }
        if records.any(|record| record.is_some()) { Err(disk::damaged(path)) } else { Ok(log) }
    }
}

#[derive(Clone)]
pub struct LogReader(Arc<Mutex<Log>>);

pub struct LogStore {
    path: PathBuf,
    file: File,
    log: Arc<Mutex<Log>>,
}

impl LogStore {
    pub fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join("log");
        let log = if path.try_exists()? { Log::replay(&path)? } else { Log::default() };
        // A new file drops a torn record, and makes records durable that were only in the page cache.
        let file = disk::replace(&path, &Change::Reset(log.clone()))?;
        Ok(Self { path, file, log: Arc::new(Mutex::new(log)) })
    }

    fn commit(&mut self, change: Change) {
        or_exit(block_in_place(|| {
            self.file.write_all(&disk::encode(&change)?)?;
            self.file.sync_data()
        }));
        self.log.lock().unwrap().apply(change);
    }
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        Ok(self.0.lock().unwrap().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.lock().unwrap().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.log.lock().unwrap();
        let last = log.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id: last.or(log.purged) })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(self.log.clone())
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.commit(Change::Vote(*vote));
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        self.commit(Change::Append(entries.into_iter().collect()));
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.commit(Change::TruncateFrom(last.map_or(0, |id| id.index + 1)));
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        let remainder = {
            let mut log = self.log.lock().unwrap();
            log.entries = log.entries.split_off(&(last.index + 1));
            log.purged = Some(last);
            Change::Reset(log.clone())
        };
        self.file = or_exit(block_in_place(|| disk::replace(&self.path, &remainder)));
        Ok(())
    }
}
