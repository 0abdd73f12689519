//! Recovery: applies the write-ahead log to the latest snapshot and returns the [`Recovered`] state.
//!
//! This module does not change the disk. The [`RecoveryPlan`] lists the superfluous files (older snapshots,
//! temporary files, segments before a gap) and an incomplete record at the end of the log. The caller must
//! remove everything that the plan lists.

use super::error::StorageError;
use super::files::Files;
use super::record::StoredChange;
use super::segment::{self, SegmentPosition};
use super::snapshot;
use crate::raft::{Entry, HardState, Index, Recovered, Snapshot, Term};

/// A segment that is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WalSegment {
    pub(super) sequence: u64,
    /// The highest index of an entry in the segment. When a snapshot includes this index, the segment is no
    /// longer needed.
    pub(super) max_index: Index,
}

/// The recovered state and the changes that the caller must make on disk.
#[derive(Debug)]
pub(super) struct RecoveryPlan {
    pub(super) recovered: Recovered,
    /// The last index of the log in the segments, which can be lower than the last index of the snapshot.
    pub(super) logged_index: Index,
    /// The segments in order. The node appends new records to the last segment.
    pub(super) segments: Vec<WalSegment>,
    /// The length of the valid part of the last segment, or `None` if the segment must be created (again).
    pub(super) good_bytes: Option<u64>,
    /// The offset of the last batch in the last segment. Everything before the last batch was synced.
    pub(super) last_batch: u64,
    pub(super) torn_bytes: u64,
    /// The files that are no longer needed.
    pub(super) superfluous: Vec<String>,
}

/// Reads a data directory.
pub(super) fn read(files: &Files) -> Result<RecoveryPlan, StorageError> {
    let mut sequences = Vec::new();
    let mut snapshots = Vec::new();
    let mut superfluous = Vec::new();
    for name in files.list()? {
        if let Some(sequence) = segment::sequence(&name) {
            sequences.push(sequence);
        } else if let Some(snapshot) = snapshot::index_and_term(&name) {
            snapshots.push(snapshot);
        } else if name.starts_with("snap-") && name.ends_with(".tmp") {
            superfluous.push(name);
        }
    }
    sequences.sort_unstable();
    snapshots.sort_unstable();

    let latest = snapshots.pop();
    superfluous.extend(snapshots.iter().map(|&(index, term)| snapshot::name(index, term)));
    let latest = latest.map(|(index, term)| snapshot::read(files, index, term)).transpose()?;

    // A node deletes the oldest segments first. But after a power loss, a later deletion may be durable
    // although an earlier deletion is not, which leaves a gap between the segments. The segments before the
    // gap were therefore about to be deleted. The code below checks that the segments before the gap are
    // really not needed.
    let begin = (1..sequences.len()).rev().find(|&i| sequences[i - 1] + 1 != sequences[i]).unwrap_or(0);
    superfluous.extend(sequences.drain(..begin).map(segment::name));

    let missing = |what: String| StorageError::Missing { dir: files.dir.path().to_owned(), what };
    if let (Some(snapshot), true) = (&latest, sequences.is_empty()) {
        let index = snapshot.index;
        return Err(missing(format!("there is a snapshot of index {index} and no segment with the vote")));
    }

    let mut replay = Replay { first_index: 1, ..Replay::default() };
    let mut segments = Vec::new();
    let mut good_bytes = None;
    let mut torn_bytes = 0;
    let mut last_batch = 0;
    for (i, &sequence) in sequences.iter().enumerate() {
        let position =
            if i + 1 == sequences.len() { SegmentPosition::Last } else { SegmentPosition::Earlier };
        let scan = segment::scan(files, sequence, position)?;
        last_batch = scan.records.last().map_or(0, |record| record.batch_start);
        let mut max_index = 0;
        let mut offset = segment::HEADER_BYTES;
        for record in scan.records {
            for change in record.changes {
                if let StoredChange::Entries(entries) = &change {
                    max_index = max_index.max(entries.last().map_or(0, |entry| entry.index));
                }
                replay.apply(change).map_err(|what| StorageError::Damaged {
                    path: files.path(&segment::name(sequence)),
                    offset: offset as u64,
                    what,
                })?;
            }
            offset = record.end;
        }
        segments.push(WalSegment { sequence, max_index });
        // Only a planted bug lets the log end in an earlier segment.
        if position == SegmentPosition::Last || scan.torn_bytes > 0 {
            torn_bytes = scan.torn_bytes as u64;
            // Create the last segment again if its first record is incomplete. The first record must contain
            // the state at the start of the segment, because the older segments with this state will be
            // deleted later.
            let begun = scan.good_bytes > segment::HEADER_BYTES;
            good_bytes = begun.then_some(scan.good_bytes as u64);
            if !begun && i == 0 && sequence > 1 {
                return Err(missing(format!(
                    "segment {sequence:016x} has no beginning, and none is before it"
                )));
            }
            superfluous.extend(sequences[i + 1..].iter().copied().map(segment::name));
            break;
        }
    }
    let logged_index = replay.last_index();
    let recovered = replay.finish(latest).map_err(missing)?;
    Ok(RecoveryPlan { recovered, logged_index, segments, good_bytes, last_batch, torn_bytes, superfluous })
}

/// The state that results from all log records that were read so far.
#[derive(Default)]
struct Replay {
    started: bool,
    hard_state: HardState,
    snapshot: Option<(Index, Term)>,
    /// The index of `entries[0]`, or of the next entry if there is none.
    first_index: Index,
    entries: Vec<Entry>,
}

impl Replay {
    fn last_index(&self) -> Index {
        self.first_index + self.entries.len() as u64 - 1
    }

    fn apply(&mut self, change: StoredChange) -> Result<(), String> {
        match change {
            // The first record of the oldest remaining segment replaces the deleted segments. The first
            // records of later segments contain nothing new.
            StoredChange::Carry { hard_state, snapshot, last_index } if !self.started => {
                self.hard_state = hard_state;
                self.snapshot = snapshot;
                self.first_index = last_index + 1;
            }
            StoredChange::Carry { last_index, .. } if last_index != self.last_index() => {
                return Err(format!("the log ends at {}, not at {last_index} as noted", self.last_index()));
            }
            StoredChange::Carry { .. } => {}
            StoredChange::Snapshot { index, term } => self.snapshot = Some((index, term)),
            StoredChange::Reset { index } => {
                self.first_index = index + 1;
                self.entries.clear();
            }
            StoredChange::Truncate { from } => {
                self.entries
                    .truncate(usize::try_from(from.saturating_sub(self.first_index)).unwrap_or(usize::MAX));
                self.first_index = self.first_index.min(from);
            }
            StoredChange::Entries(entries) => {
                for entry in entries {
                    if entry.index != self.last_index() + 1 {
                        return Err(format!("entry {} follows entry {}", entry.index, self.last_index()));
                    }
                    self.entries.push(entry);
                }
            }
            StoredChange::HardState(hard_state) => self.hard_state = hard_state,
        }
        self.started = true;
        Ok(())
    }

    /// Combines the log with the snapshot. The error describes the missing data.
    fn finish(mut self, snapshot: Option<Snapshot>) -> Result<Recovered, String> {
        let (index, term) = snapshot.as_ref().map_or((0, 0), |snapshot| (snapshot.index, snapshot.term));
        if let Some((noted, noted_term)) = self.snapshot
            && noted > index
        {
            return Err(format!("the log notes a snapshot of index {noted}, term {noted_term}"));
        }
        if self.first_index > index + 1 {
            return Err(format!("the log begins at {}, the snapshot ends at {index}", self.first_index));
        }

        // A node may crash after it has written a snapshot and before it has recorded the snapshot in the
        // log. The log may then end before the snapshot or conflict with the snapshot. The snapshot then
        // replaces the log, as if the leader had just sent the snapshot (Raft paper, Figure 13, steps 6 and
        // 7).
        let included = usize::try_from(index + 1 - self.first_index).expect("a log fits into memory");
        let matches = included == 0 || self.entries.get(included - 1).is_some_and(|entry| entry.term == term);
        if matches {
            self.entries.drain(..included);
        } else {
            self.entries.clear();
        }

        // A snapshot becomes durable just before the log record with the node's new term. After a crash
        // between these two writes, the term in the log can be too old.
        let newest_term = self.entries.last().map_or(term, |entry| entry.term);
        if newest_term > self.hard_state.term {
            self.hard_state = HardState { term: newest_term, vote: None };
        }

        Ok(Recovered { hard_state: self.hard_state, snapshot, entries: self.entries })
    }
}
