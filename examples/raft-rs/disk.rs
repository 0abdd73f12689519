//! Files of records. A record is a length, a checksum, one byte for its kind, and a protobuf message.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

/// Appends one record to `bytes`.
pub fn encode(bytes: &mut Vec<u8>, kind: u8, message: &impl protobuf::Message) -> io::Result<()> {
    let mut body = vec![kind];
    message.write_to_vec(&mut body)?;
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;

    bytes.extend(length.to_le_bytes());
    bytes.extend(crc32fast::hash(&body).to_le_bytes());
    bytes.extend(body);
    Ok(())
}

/// Takes the first record from `bytes`. Returns `None` if it is incomplete or damaged.
pub fn decode<'a>(bytes: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
        return None;
    }

    let (kind, message) = body.split_first()?;
    *bytes = rest;
    Some((*kind, message))
}

/// Replaces a file atomically and durably. Returns it, open for further records.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let temporary = path.with_added_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;

    fs::rename(&temporary, path)?;
    sync_parent(path)?;
    Ok(file)
}

pub fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    sync_parent(path)
}

pub fn damaged(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged", path.display()))
}

/// Makes the name of a file durable. The fsync of a file covers only its contents.
fn sync_parent(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}
