//! Snapshot files. A snapshot is written under a temporary name, synced and renamed, and then the directory
//! is synced.
//!
//! A file whose name ends in `.snap` is therefore always complete. A crash can leave a `.tmp` file, which the
//! node removes at its next start.
//!
//! A node writes a snapshot of its own state while it continues to write to the log; see [`write_taken`].

use super::error::StorageError;
use super::files::Files;
use super::record::{u32_at, u64_at};
use crate::failpoint;
use crate::raft::{Index, Snapshot, Term};

/// The version of the format of snapshot files. Version 2 added the members.
const FORMAT: u32 = 2;
const MAGIC: &[u8; 8] = b"RAFTKVSN";
/// The size of the header: magic, version, checksum, index, term, length of the members, length of the data.
const HEADER_BYTES: usize = 48;
/// The checksum covers the file from this offset on.
const CHECKED_FROM: usize = 16;

pub(super) fn name(index: Index, term: Term) -> String {
    format!("snap-{index:016x}-{term:016x}.snap")
}

/// Returns the index and term in the file name of a snapshot. Returns `None` for other file names.
pub(super) fn index_and_term(file_name: &str) -> Option<(Index, Term)> {
    let (index, term) = file_name.strip_prefix("snap-")?.strip_suffix(".snap")?.split_once('-')?;
    let number = |digits: &str| (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten();
    Some((number(index)?, number(term)?))
}

/// Writes a snapshot of the node's own state to disk and syncs it, while another thread writes to the log.
/// The snapshot is not used until a [`Write`](crate::raft::Write) refers to it. If the node crashes before
/// the log refers to the snapshot, recovery still uses the snapshot.
pub fn write_taken(files: &Files, snapshot: &Snapshot) -> Result<(), StorageError> {
    // Use a separate temporary name, because another thread may write the leader's snapshot of the same index
    // at the same time.
    write_beside(files, snapshot, "taken.tmp")
}

/// Makes a snapshot durable, unless it is already durable.
pub(super) fn write(files: &Files, snapshot: &Snapshot) -> Result<(), StorageError> {
    if files.list()?.contains(&name(snapshot.index, snapshot.term)) {
        // The snapshot file exists, but its rename may not be durable yet.
        return files.sync_dir();
    }
    write_beside(files, snapshot, "tmp")
}

fn write_beside(files: &Files, snapshot: &Snapshot, extension: &str) -> Result<(), StorageError> {
    let name = name(snapshot.index, snapshot.term);
    let members = postcard::to_vec(&snapshot.members).expect("members encode into memory");
    let mut checked = Vec::with_capacity(HEADER_BYTES - CHECKED_FROM + members.len() + snapshot.data.len());
    checked.extend_from_slice(&snapshot.index.to_le_bytes());
    checked.extend_from_slice(&snapshot.term.to_le_bytes());
    checked.extend_from_slice(&(members.len() as u64).to_le_bytes());
    checked.extend_from_slice(&(snapshot.data.len() as u64).to_le_bytes());
    checked.extend_from_slice(&members);
    checked.extend_from_slice(&snapshot.data);
    let file = files.create([name.trim_end_matches("snap"), extension].concat())?;
    file.write(&[&MAGIC[..], &FORMAT.to_le_bytes(), &crc32fast::hash(&checked).to_le_bytes()].concat(), 0)?;
    file.write(&checked, CHECKED_FROM as u64)?;
    // The content of the snapshot must be durable before the file is renamed.
    if files.rules.syncs_snapshots {
        file.sync()?;
    }
    files.failpoints.hit(failpoint::BEFORE_SNAPSHOT_RENAME);
    files.rename(&file, &name)?;
    files.sync_dir()?;
    files.failpoints.hit(failpoint::AFTER_SNAPSHOT_RENAME);
    Ok(())
}

/// Reads the snapshot with this index and term.
pub(super) fn read(files: &Files, index: Index, term: Term) -> Result<Snapshot, StorageError> {
    let name = name(index, term);
    let bytes = files.read(&name)?;
    let path = files.path(&name);
    let damaged = |what: String| StorageError::Damaged { path: path.clone(), offset: 0, what };

    if bytes.len() < HEADER_BYTES || &bytes[..8] != MAGIC {
        return Err(damaged("not a snapshot".into()));
    }
    let version = u32_at(&bytes, 8);
    if version != FORMAT {
        return Err(StorageError::Version { path, found: version, known: FORMAT });
    }

    let expected = u32_at(&bytes, 12);
    let actual = crc32fast::hash(&bytes[CHECKED_FROM..]);
    if expected != actual {
        return Err(damaged(format!("checksum {actual:08x} instead of {expected:08x}")));
    }

    let found_index = u64_at(&bytes, 16);
    let found_term = u64_at(&bytes, 24);
    if (found_index, found_term) != (index, term) {
        return Err(damaged(format!("a snapshot of index {found_index}, term {found_term}: it was renamed")));
    }

    let members_length = u64_at(&bytes, 32);
    let data_length = u64_at(&bytes, 40);
    let body = &bytes[HEADER_BYTES..];
    if members_length.checked_add(data_length) != Some(body.len() as u64) {
        let expected = format!("{members_length} of members and {data_length} of data");
        return Err(damaged(format!("{} bytes instead of {expected}", body.len())));
    }

    let (members, data) = body.split_at(usize::try_from(members_length).expect("it is less than the file"));
    let members =
        postcard::from_bytes(members).map_err(|error| damaged(format!("unreadable members: {error}")))?;
    Ok(Snapshot { index, term, members, data: data.to_vec().into() })
}
