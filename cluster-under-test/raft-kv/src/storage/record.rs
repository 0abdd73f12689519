//! Records of the write-ahead log: encoding a [`Write`] as bytes and decoding it.
//!
//! A record contains a complete write, so a write is stored completely or not at all. For example, the
//! entries of a new term are never stored without the term itself.

use serde::{Deserialize, Serialize};

use crate::raft::{Entry, HardState, Index, Term, Write};

/// The number of bytes before the payload of a record: the payload's length and checksum.
const FRAME_BYTES: usize = 8;
/// The number of bytes of the batch start, which precedes the changes in the payload.
const BATCH_START_BYTES: usize = 8;

/// One change of the durable state. The changes of a record are applied in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StoredChange {
    /// The state at the start of a segment. The first record of each segment contains this state, so that
    /// older segments can be deleted.
    Carry { hard_state: HardState, snapshot: Option<(Index, Term)>, last_index: Index },
    /// The snapshot with this index and term is durable.
    Snapshot { index: Index, term: Term },
    /// All entries are removed from the log. The next entry follows the index `index`.
    Reset { index: Index },
    /// The entry at this index and all entries after it are removed.
    Truncate { from: Index },
    /// Entries are appended.
    Entries(Vec<Entry>),
    /// Term and vote.
    HardState(HardState),
}

/// Converts a write to changes. If the write contains a snapshot, the snapshot must already be durable.
pub(super) fn changes(write: Write) -> Vec<StoredChange> {
    let mut changes = Vec::new();
    if let Some(snapshot) = &write.snapshot {
        changes.push(StoredChange::Snapshot { index: snapshot.index, term: snapshot.term });
        if write.reset_log {
            changes.push(StoredChange::Reset { index: snapshot.index });
        }
    }
    if let Some(from) = write.truncate_from {
        changes.push(StoredChange::Truncate { from });
    }
    if !write.entries.is_empty() {
        changes.push(StoredChange::Entries(write.entries));
    }
    if let Some(hard_state) = write.hard_state {
        changes.push(StoredChange::HardState(hard_state));
    }
    changes
}

/// Appends a record to `buffer`. Everything before the offset `batch_start` in the segment was synced before
/// this record was written.
pub(super) fn encode(batch_start: u64, changes: &[StoredChange], buffer: &mut Vec<u8>) {
    let frame = buffer.len();
    buffer.extend_from_slice(&[0; FRAME_BYTES]);
    buffer.extend_from_slice(&batch_start.to_le_bytes());
    postcard::to_extend(changes, buffer).expect("changes encode into memory");
    let payload = &buffer[frame + FRAME_BYTES..];
    let length = u32::try_from(payload.len()).expect("a write is far smaller than 4 GiB");
    let checksum = crc32fast::hash(payload);
    buffer[frame..frame + 4].copy_from_slice(&length.to_le_bytes());
    buffer[frame + 4..frame + 8].copy_from_slice(&checksum.to_le_bytes());
}

/// A record that was read from disk.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DecodedRecord {
    /// The offset at which the batch of this record starts.
    pub(super) batch_start: u64,
    /// The changes in the record.
    pub(super) changes: Vec<StoredChange>,
    /// The offset after the record.
    pub(super) end: usize,
}

/// Why some bytes are not a record.
#[derive(Debug, thiserror::Error)]
pub(super) enum Damage {
    #[error("{0} bytes where a record begins")]
    ShortFrame(usize),
    #[error("impossible record length {0}")]
    Length(usize),
    #[error("a record of {length} bytes with {left} bytes left")]
    ShortPayload { length: usize, left: usize },
    #[error("checksum {actual:08x} instead of {stored:08x}")]
    Checksum { actual: u32, stored: u32 },
    #[error("unreadable record: {0}")]
    Unreadable(crate::PostcardError),
}

/// Reads the record at `offset`.
pub(super) fn decode(bytes: &[u8], offset: usize) -> Result<DecodedRecord, Damage> {
    let (payload, end) = frame(bytes, offset)?;
    let (batch_start, changes) =
        payload.split_first_chunk::<BATCH_START_BYTES>().expect("frame() checked the length");
    let changes = postcard::from_bytes(changes).map_err(Damage::Unreadable)?;
    Ok(DecodedRecord { batch_start: u64::from_le_bytes(*batch_start), changes, end })
}

/// Whether a record after `bad` proves that the byte at `bad` was durable.
///
/// After a power loss, a later record of a batch can be on disk although an earlier record of the same batch
/// is not. Only a record of a *later* batch proves that a byte was durable, because a batch is written only
/// after all earlier batches were synced.
pub(super) fn damage_is_proven(bytes: &[u8], bad: usize) -> bool {
    // The plausibility check is cheap and excludes almost all offsets, so checksums are rarely calculated.
    (bad + 1..bytes.len().saturating_sub(FRAME_BYTES + BATCH_START_BYTES)).any(|offset| {
        let batch_start = u64_at(bytes, offset + FRAME_BYTES);
        let plausible = batch_start > bad as u64 && batch_start <= offset as u64;
        plausible && frame(bytes, offset).is_ok()
    })
}

/// Returns the payload at `offset` and the offset after it.
fn frame(bytes: &[u8], offset: usize) -> Result<(&[u8], usize), Damage> {
    let rest = &bytes[offset..];
    if rest.len() < FRAME_BYTES {
        return Err(Damage::ShortFrame(rest.len()));
    }
    let length = u32_at(rest, 0) as usize;
    let checksum = u32_at(rest, 4);
    // Reject short payloads. The checksum of an empty payload is 0, so a series of zeros would otherwise be a
    // series of valid records.
    if length < BATCH_START_BYTES {
        return Err(Damage::Length(length));
    }
    let Some(payload) = rest[FRAME_BYTES..].get(..length) else {
        return Err(Damage::ShortPayload { length, left: rest.len() - FRAME_BYTES });
    };
    let actual = crc32fast::hash(payload);
    if actual != checksum {
        return Err(Damage::Checksum { actual, stored: checksum });
    }
    Ok((payload, offset + FRAME_BYTES + length))
}

/// Returns the little-endian number at `offset`. The caller must check that `bytes` is long enough.
pub(super) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

/// Returns the little-endian number at `offset`. The caller must check that `bytes` is long enough.
pub(super) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(term: Term) -> Vec<StoredChange> {
        vec![StoredChange::HardState(HardState { term, vote: Some(1) })]
    }

    #[test]
    fn records_come_back_one_after_another() {
        let mut bytes = Vec::new();
        encode(0, &vote(1), &mut bytes);
        let first_end = bytes.len();
        encode(0, &vote(2), &mut bytes);
        let first = decode(&bytes, 0).unwrap();
        assert_eq!((first.end, first.changes), (first_end, vote(1)));
        assert_eq!(decode(&bytes, first_end).unwrap().changes, vote(2));
    }

    #[test]
    fn zeros_are_not_records() {
        assert!(decode(&[0; 64], 0).is_err());
    }

    #[test]
    fn only_a_later_batch_proves_damage() {
        let mut bytes = Vec::new();
        encode(0, &vote(1), &mut bytes);
        encode(0, &vote(2), &mut bytes);
        bytes[9] ^= 1;
        assert!(
            !damage_is_proven(&bytes, 0),
            "both records belong to a batch that may never have been synced"
        );
        let batch_start = bytes.len() as u64;
        encode(batch_start, &vote(3), &mut bytes);
        assert!(damage_is_proven(&bytes, 0));
    }
}
