//! A segment is one file of the write-ahead log. This module defines the names and headers of segments,
//! creates segments, and reads them when the node starts.

use super::FORMAT;
use super::error::StorageError;
use super::files::{Files, NamedFile};
use super::record::{self, DecodedRecord, StoredChange, u32_at, u64_at};

/// The first bytes of a segment.
const MAGIC: &[u8; 8] = b"RAFTKVWL";
/// The size of the header: magic, version, sequence number, checksum.
pub(super) const HEADER_BYTES: usize = 24;

pub(super) fn name(sequence: u64) -> String {
    format!("wal-{sequence:016x}.log")
}

/// Returns the sequence number in the file name of a segment. Returns `None` for other file names.
pub(super) fn sequence(file_name: &str) -> Option<u64> {
    let digits = file_name.strip_prefix("wal-")?.strip_suffix(".log")?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// Creates a segment with its first record and syncs it. Returns the file and its length.
pub(super) fn create(
    files: &Files,
    sequence: u64,
    carry: StoredChange,
) -> Result<(NamedFile, u64), StorageError> {
    let mut bytes = header(sequence);
    record::encode(0, &[carry], &mut bytes);
    let file = files.create(name(sequence))?;
    file.write(&bytes, 0)?;
    file.sync()?;
    files.sync_dir()?;
    Ok((file, bytes.len() as u64))
}

fn header(sequence: u64) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&FORMAT.to_le_bytes());
    bytes.extend_from_slice(&sequence.to_le_bytes());
    let checksum = crc32fast::hash(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

/// The position of a segment, which determines whether a bad record may be an incomplete write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SegmentPosition {
    /// Later segments exist, so this segment was synced completely, and has no zeros after its records.
    Earlier,
    /// This is the current segment.
    Last,
}

/// The content of a segment.
#[derive(Debug)]
pub(super) struct Scan {
    /// The records of the segment, in order.
    pub(super) records: Vec<DecodedRecord>,
    /// The length of the valid part in bytes, or 0 if even the header is invalid.
    pub(super) good_bytes: usize,
    /// The number of bytes after the valid part that belong to an incomplete write.
    pub(super) torn_bytes: usize,
}

/// Reads a segment. Returns an error if the segment is damaged, but not if only its last write is incomplete.
pub(super) fn scan(files: &Files, sequence: u64, position: SegmentPosition) -> Result<Scan, StorageError> {
    let bytes = files.read(&name(sequence))?;
    let written = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);

    // Decode records up to the end of the data, or up to the first damage.
    let mut records = Vec::new();
    let mut good = 0;
    let damage = match check_header(files, &bytes, sequence)? {
        Err(what) => Some(what),
        Ok(()) => {
            good = HEADER_BYTES;
            loop {
                if good == bytes.len() || (position == SegmentPosition::Last && good >= written) {
                    break None;
                }
                match record::decode(&bytes, good) {
                    Ok(found) => {
                        good = found.end;
                        records.push(found);
                    }
                    Err(damage) => break Some(damage.to_string()),
                }
            }
        }
    };

    let Some(what) = damage else { return Ok(Scan { records, good_bytes: good, torn_bytes: 0 }) };
    let was_synced = position == SegmentPosition::Earlier || record::damage_is_proven(&bytes, good);
    if was_synced && files.rules.refuses_damaged_log {
        return Err(StorageError::Damaged { path: files.path(&name(sequence)), offset: good as u64, what });
    }

    // If the header is incomplete, no zeros were written after it, so all bytes belong to the incomplete
    // write.
    let end = if good == 0 { bytes.len() } else { written };
    Ok(Scan { records, good_bytes: good, torn_bytes: end - good })
}

fn check_header(files: &Files, bytes: &[u8], sequence: u64) -> Result<Result<(), String>, StorageError> {
    if bytes.len() < HEADER_BYTES {
        return Ok(Err(format!("{} bytes instead of a segment header", bytes.len())));
    }
    let (fields, checksum) = bytes[..HEADER_BYTES].split_at(HEADER_BYTES - 4);
    if &fields[..8] != MAGIC || crc32fast::hash(fields) != u32_at(checksum, 0) {
        return Ok(Err("not the header of a segment".into()));
    }
    let version = u32_at(fields, 8);
    if version != FORMAT {
        return Err(StorageError::Version {
            path: files.path(&name(sequence)),
            found: version,
            known: FORMAT,
        });
    }
    let found = u64_at(fields, 12);
    if found != sequence {
        let what = format!("the header is of segment {found:016x}: the file was renamed");
        return Err(StorageError::Damaged { path: files.path(&name(sequence)), offset: 12, what });
    }
    Ok(Ok(()))
}
