//! The data on a node's disk: a segmented write-ahead log, and snapshots that replace old parts of the log.
//!
//! When [`Storage::write`] returns, the data that it received is durable. When the node starts,
//! [`Storage::open`] returns exactly the data that was written, or an error. This module uses only the
//! indexes and terms of entries and does not interpret their content.
//!
//! # Files
//!
//! ```text
//! DIR/LOCK                                   locked while a node uses this directory
//! DIR/wal-<sequence>.log                     segments with consecutive numbers (16 hexadecimal digits)
//! DIR/snap-<index>-<term>.snap               the latest snapshot (16 digits each)
//! DIR/snap-<index>-<term>.tmp                an incomplete snapshot after a crash; removed at the next start
//! ```
//!
//! All numbers are little-endian; checksums are CRC-32 (IEEE).
//!
//! ```text
//! segment   0  magic "RAFTKVWL"     snapshot   0  magic "RAFTKVSN"     record   0  u32 length from 8 on
//!           8  u32 version, 1                  8  u32 version, 2                4  u32 checksum from 8 on
//!          12  u64 sequence                   12  u32 checksum from 16 on       8  u64 batch start
//!          20  u32 checksum of 0..20          16  u64 index                    16  changes (postcard)
//!          24  records                        24  u64 term
//!                                             32  u64 length of the members
//!                                             40  u64 length of the data
//!                                             48  members (postcard), data
//! ```
//!
//! The last segment may end with zeros after its last record. The node writes these zeros in advance, so that
//! a later sync writes only the new records and not a new file size. Earlier segments contain no zeros after
//! their last record.
//!
//! A record contains one [`Write`], so a write is stored completely or not at all. The changes in a record
//! are applied in this order: use a new snapshot, reset the log, truncate the log, append entries, set term
//! and vote. The first record of a segment contains the state at the start of the segment (term and vote, the
//! position of the snapshot, the last index). A node therefore does not need older segments to recover this
//! state.
//!
//! # Incomplete writes and damage
//!
//! A crash can leave an incomplete record at the end of the log. An incomplete record was never acknowledged,
//! so the node removes and reports it. A damaged record in the middle of the log was acknowledged. The node
//! must not remove acknowledged writes, so it refuses to start. To distinguish incomplete from damaged
//! records, each record contains its *batch start*: the offset in the segment at which its batch begins. A
//! batch consists of the records that the node wrote and synced together. Everything before the batch start
//! was synced earlier. In any segment but the last, a bad byte is therefore always damage. In the last
//! segment, a bad byte is damage only if a later valid record has a batch start after the bad byte:
//!
//! ```text
//! | record, batch 24 | record, batch 90 | ▒▒▒▒▒▒▒▒▒▒ | record, batch 90 |      torn: one batch, never synced
//! | record, batch 24 | ▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒▒ | record, batch 170 |                  damaged: 24..170 was synced
//! ```
//!
//! Damage in the very last batch cannot be distinguished from an incomplete write.

mod directory;
mod error;
mod files;
mod record;
mod recovery;
mod segment;
mod snapshot;
mod writer;

use std::collections::VecDeque;

use self::files::NamedFile;
use self::record::StoredChange;
use self::recovery::WalSegment;
use crate::failpoint::{self, ArmedFailpoints};
use crate::raft::{HardState, Index, Recovered, Term, Write};

pub use self::directory::{Directory, OpenFile, OsDirectory};
pub use self::error::StorageError;
pub(crate) use self::error::describe;
pub use self::files::Files;
pub use self::snapshot::write_taken;
pub use self::writer::Writer;

/// The version of the segment format.
const FORMAT: u32 = 1;
/// The default size in bytes at which a new segment is started. With this size, new files are rare, and the
/// node can read a whole segment into memory when it starts.
pub const SEGMENT_BYTES: u64 = 8 << 20;
/// The number of zero bytes that are written in advance when records have replaced all previous zeros.
const ZEROS_BYTES: u64 = 256 << 10;
/// One block of the zeros that are written in advance. The kernel caches a file in blocks of the size in
/// which the file was written, and small changes are cheaper in small blocks.
const BLOCK: [u8; 4096] = [0; 4096];

/// An open data directory.
pub struct Storage {
    files: Files,
    segment_bytes: u64,
    /// The segments in order. `file` is the last segment.
    segments: VecDeque<WalSegment>,
    file: NamedFile,
    /// The offset after the last record in `file`. Everything before this offset is synced.
    synced_bytes: u64,
    /// The length of `file`, including zeros.
    file_bytes: u64,
    hard_state: HardState,
    snapshot: Option<(Index, Term)>,
    last_index: Index,
}

/// The result of [`Storage::open`].
pub struct Opened {
    /// The storage for further writes.
    pub storage: Storage,
    /// The recovered state for the protocol.
    pub recovered: Recovered,
    /// The number of bytes that were removed from the log with an incomplete record.
    pub torn_bytes: u64,
}

impl Storage {
    /// Recovers the state in a data directory, which may be empty. The returned state is durable.
    pub fn open(files: Files, segment_bytes: u64) -> Result<Opened, StorageError> {
        let plan = match recovery::read(&files) {
            Err(StorageError::Damaged { .. }) if !files.rules.keeps_damaged_directory => {
                files.list()?.iter().try_for_each(|name| files.remove(name))?;
                recovery::read(&files)?
            }
            plan => plan?,
        };
        let hard_state = plan.recovered.hard_state;
        let snapshot = plan.recovered.snapshot.as_ref().map(|snapshot| (snapshot.index, snapshot.term));

        if !plan.superfluous.is_empty() {
            // Sync the directory first. The previous process may have crashed after it renamed a snapshot,
            // which made these files superfluous, and before it synced the directory. Remove the superfluous
            // files before anything is written, because the disk may be full.
            files.sync_dir()?;
            for name in &plan.superfluous {
                files.remove(name)?;
            }
        }

        // Continue the last segment. Create a segment if there is none, or if the last one is unusable.
        let mut segments = VecDeque::from(plan.segments);
        let (file, synced_bytes) = match plan.good_bytes {
            Some(good_bytes) => {
                let last = segments.back().expect("a valid segment has a sequence number").sequence;
                (resume(&files, last, plan.last_batch, good_bytes, plan.torn_bytes)?, good_bytes)
            }
            None => {
                // The process that created the directory may have crashed before it synced the name.
                files.sync_parent()?;
                let sequence = segments.pop_back().map_or(1, |torn| torn.sequence);
                segments.push_back(WalSegment { sequence, max_index: 0 });
                let carry = StoredChange::Carry { hard_state, snapshot, last_index: plan.logged_index };
                segment::create(&files, sequence, carry)?
            }
        };

        // Sync the removal of files, and also a rename that a crashed process may not have synced.
        files.sync_dir()?;

        let mut storage = Self {
            files,
            segment_bytes,
            segments,
            file_bytes: synced_bytes,
            file,
            synced_bytes,
            hard_state,
            snapshot,
            last_index: plan.logged_index,
        };
        if plan.recovered.entries.is_empty() {
            storage.note_empty_log()?;
        }
        Ok(Opened { storage, recovered: plan.recovered, torn_bytes: plan.torn_bytes })
    }

    /// Returns the files of the data directory, for [`write_taken`].
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// Enables failpoints for further writes.
    #[must_use]
    pub fn with_failpoints(self, failpoints: ArmedFailpoints) -> Self {
        Self { files: Files { failpoints, ..self.files }, ..self }
    }

    /// Makes writes durable, in order. After an error, the storage must not be used again.
    pub fn write(&mut self, writes: Vec<Write>) -> Result<(), StorageError> {
        let mut batch = Vec::with_capacity(256);
        for mut write in writes {
            if let Some(snapshot) = &mut write.snapshot {
                // Write the earlier records first, then the snapshot, then the record that refers to the
                // snapshot.
                self.append(&mut batch)?;
                snapshot::write(&self.files, snapshot)?;
                // The snapshot file contains the data, and the record only refers to this file.
                snapshot.data = Vec::new().into();
            }

            let snapshot = write.snapshot.as_ref().map(|snapshot| (snapshot.index, snapshot.term));
            write.reset_log &= self.files.rules.snapshot_resets_stored_log;
            if let Some(HardState { term, vote: Some(_) }) = write.hard_state
                && !self.files.rules.writes_term_and_vote_together
            {
                let only_term = StoredChange::HardState(HardState { term, ..self.hard_state });
                record::encode(self.synced_bytes, &[only_term], &mut batch);
                self.append(&mut batch)?;
            }

            let changes = record::changes(write);
            if self.synced_bytes + batch.len() as u64 >= self.segment_bytes {
                self.append(&mut batch)?;
                self.rotate()?;
            }
            record::encode(self.synced_bytes, &changes, &mut batch);
            for change in &changes {
                self.note(change);
            }

            if snapshot.is_some() {
                self.append(&mut batch)?;
                self.remove_superseded()?;
            }
        }

        self.append(&mut batch)
    }

    /// Writes a batch of records at the offset `synced_bytes`, syncs the file, and clears `batch`.
    fn append(&mut self, batch: &mut Vec<u8>) -> Result<(), StorageError> {
        if batch.is_empty() {
            return Ok(());
        }
        self.fill_with_zeros(self.synced_bytes + batch.len() as u64);
        self.file.write(batch, self.synced_bytes)?;
        self.files.failpoints.hit(failpoint::BEFORE_APPEND_SYNC);
        if self.files.rules.syncs_writes
            && let Err(error) = self.file.sync()
            && self.files.rules.stops_after_failed_sync
        {
            return Err(error);
        }
        self.files.failpoints.hit(failpoint::AFTER_APPEND_SYNC);
        self.synced_bytes += batch.len() as u64;
        batch.clear();
        Ok(())
    }

    /// Writes zeros after the offset `end`, unless the file already extends to this offset.
    fn fill_with_zeros(&mut self, end: u64) {
        if end <= self.file_bytes {
            return;
        }
        self.file_bytes = end;
        let block = BLOCK.len() as u64;
        let first = end.next_multiple_of(block);
        // A segment that is smaller than a block gets no zeros.
        let length = ZEROS_BYTES.min(self.segment_bytes) / block * block;
        for offset in (first..first + length).step_by(BLOCK.len()) {
            // Ignore the error: on a full disk, there may still be space for the records. Otherwise, writing
            // the records also fails and reports the error.
            if self.file.write(&BLOCK, offset).is_err() {
                return;
            }
            self.file_bytes = offset + block;
        }
    }

    fn rotate(&mut self) -> Result<(), StorageError> {
        self.file.truncate(self.synced_bytes)?;
        self.file.sync()?;
        let sequence = self.segments.back().expect("there is always a last segment").sequence + 1;
        let carry = self.carry();
        (self.file, self.synced_bytes) = segment::create(&self.files, sequence, carry)?;
        self.file_bytes = self.synced_bytes;
        self.segments.push_back(WalSegment { sequence, max_index: 0 });
        Ok(())
    }

    fn carry(&self) -> StoredChange {
        StoredChange::Carry {
            hard_state: self.hard_state,
            snapshot: self.snapshot,
            last_index: self.last_index,
        }
    }

    /// Updates the state in memory with a change from a record.
    fn note(&mut self, change: &StoredChange) {
        match change {
            StoredChange::Carry { .. } => {
                unreachable!("a write never contains the state at the start of a segment")
            }
            StoredChange::Snapshot { index, term } => self.snapshot = Some((*index, *term)),
            StoredChange::Reset { index } => {
                self.last_index = *index;
                for segment in &mut self.segments {
                    segment.max_index = 0;
                }
            }
            StoredChange::Truncate { from } => self.last_index = from.saturating_sub(1),
            StoredChange::Entries(entries) => {
                let last = entries.last().expect("a record has no empty list of entries").index;
                self.last_index = last;
                let segment = self.segments.back_mut().expect("there is always a last segment");
                segment.max_index = segment.max_index.max(last);
            }
            StoredChange::HardState(hard_state) => self.hard_state = *hard_state,
        }
    }

    /// Removes the snapshots and segments that the latest durable snapshot replaces.
    fn remove_superseded(&mut self) -> Result<(), StorageError> {
        let latest = self.snapshot.expect("this is called after a snapshot was recorded");
        for name in self.files.list()? {
            if snapshot::index_and_term(&name).is_some_and(|snapshot| snapshot != latest) {
                self.files.remove(&name)?;
            }
        }
        // Remove the oldest segments first and never the last one, so that the sequence numbers have no gaps.
        while self.segments.len() > 1 && self.segments[0].max_index <= latest.0 {
            let segment = self.segments.pop_front().expect("more than one is left");
            self.files.remove(&segment::name(segment.sequence))?;
        }
        self.files.sync_dir()
    }

    /// Writes a record that resets the log, if there is a snapshot. The snapshot may have replaced a log that
    /// did not match the snapshot, and the segments may still contain entries of this old log. After the
    /// reset, the next entry can follow the snapshot.
    fn note_empty_log(&mut self) -> Result<(), StorageError> {
        let Some((index, term)) = self.snapshot else { return Ok(()) };
        let changes = [
            StoredChange::Snapshot { index, term },
            StoredChange::Reset { index },
            StoredChange::HardState(self.hard_state),
        ];
        let mut batch = Vec::new();
        record::encode(self.synced_bytes, &changes, &mut batch);
        for change in &changes {
            self.note(change);
        }
        self.append(&mut batch)
    }
}

/// Opens the last segment to append records after its valid part.
fn resume(
    files: &Files,
    sequence: u64,
    last_batch: u64,
    good_bytes: u64,
    torn_bytes: u64,
) -> Result<NamedFile, StorageError> {
    let name = segment::name(sequence);
    let bytes = files.read(&name)?;
    let file = files.open(name)?;
    if torn_bytes > 0 {
        file.truncate(good_bytes)?;
    }
    // The last batch may exist only in the page cache, because the previous process was killed before its
    // sync or ended after a sync error. The node now treats the last batch as durable, so write the batch
    // again. Another sync is not enough: after a failed sync, the kernel may consider these pages clean and
    // would not write them.
    file.write(&bytes[last_batch.min(good_bytes) as usize..good_bytes as usize], last_batch)?;
    file.sync()?;
    Ok(file)
}
