//! Frees the disk space that zeros occupy in the files of the nodes.
//!
//! Databases allocate their files in advance: each etcd node has two log segments of 64 MB, which contain
//! almost only zeros after a short run. A hole in a file reads as zeros, so the lengths and the contents of
//! the files do not change.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::unistd::{Whence, lseek};

/// The unit in which files are searched for zeros, in bytes.
const BLOCK_BYTES: usize = 64 << 10;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// Replaces blocks of zeros by holes in all files below `path`, without following links. No process may write
/// to these files. Errors are only logged, because a file without holes is still correct.
pub(crate) fn punch_holes(path: &Path) {
    let punched = fs::symlink_metadata(path).and_then(|found| {
        if found.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| entry.map(|entry| punch_holes(&entry.path())))
        } else if found.is_file() && found.len() >= BLOCK_BYTES as u64 {
            let file = File::options().read(true).write(true).open(path)?;
            punch_file(&file, found.len().cast_signed())?;
            file.set_modified(found.modified()?)
        } else {
            Ok(())
        }
    });
    if let Err(error) = punched {
        tracing::info!(path = %path.display(), %error, "failed to replace zeros by holes");
    }
}

fn punch_file(file: &File, length: i64) -> io::Result<()> {
    let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    let punch = |from: i64, to: i64| if to > from { fallocate(file, flags, from, to - from) } else { Ok(()) };
    let mut block = vec![0; BLOCK_BYTES];
    let mut zeros_from = 0;
    let mut offset = 0;
    while offset < length {
        // This skips existing holes, and space that was allocated but never written.
        let start = match lseek(file, offset, Whence::SeekData) {
            Err(Errno::ENXIO) => break,
            start => start?,
        };
        offset = length.min(start + BLOCK_BYTES as i64);
        let block = &mut block[..(offset - start) as usize];
        file.read_exact_at(block, start.cast_unsigned())?;
        if !ZEROS.starts_with(block) {
            punch(zeros_from, start)?;
            zeros_from = offset;
        }
    }
    Ok(punch(zeros_from, length)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_file_keeps_its_contents_and_needs_less_space() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("sparse");
        let mut contents = vec![0; 64 * BLOCK_BYTES + 5];
        for offset in [BLOCK_BYTES - 1, 9 * BLOCK_BYTES, 64 * BLOCK_BYTES + 4] {
            contents[offset] = 1;
        }
        fs::write(&path, &contents).expect("a temporary file");
        punch_holes(&path);
        assert!(fs::read(&path).expect("the file exists") == contents);
        assert!(fs::metadata(&path).expect("the file exists").blocks() * 512 <= 4 * BLOCK_BYTES as u64);
    }
}
