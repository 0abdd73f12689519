//! Opens the files of a record: the directory of a run, of a series, or of the history of nights.
//!
//! A record may come from anyone, as an archive or a checkout. A symbolic link in it could copy a private
//! file into results that CI uploads, a pipe could block forever, and a small compressed or sparse file could
//! fill the memory. So all readers and copiers go through [`open`].

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path};

use evidence::text::input::TextReader;
use flate2::Compression;
use flate2::read::GzEncoder;
use nix::fcntl::{self, AtFlags, OFlag};
use nix::sys::stat::{Mode, fstatat};
use systems::compression::decompressed;
use systems::error::{Error, Result};

/// The content of a file may have this many bytes, plus [`EXPANSION_MAX`] times its size on the disk. So the
/// history of a long run has no limit, but its sender must pay for it.
const BYTES_FREE: u64 = 64 << 20;
const EXPANSION_MAX: u64 = 32;

/// Opens the regular file `path` below the directory `record`, and decompresses it if its name ends with
/// `.gz`. Only the path of `record`, which the user has chosen, may contain symbolic links.
///
/// # Errors
///
/// The kind [`ErrorKind::InvalidInput`] means that the file is refused. A read fails when the content exceeds
/// its limit.
pub(crate) fn open(record: &Path, path: &Path) -> io::Result<impl Read + use<>> {
    let refuse = |reason| io::Error::new(ErrorKind::InvalidInput, reason);
    let mut parts =
        path.strip_prefix(record).map_err(|_| refuse("it is outside its record"))?.components().peekable();
    // Each part is opened relative to its parent, so a link that appears after the check is not followed
    // either.
    let flags = OFlag::O_RDONLY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK;
    let mut opened = fcntl::open(&record.join("."), flags | OFlag::O_DIRECTORY, Mode::empty())?;
    while let Some(part) = parts.next() {
        let Component::Normal(name) = part else { return Err(refuse("it is outside its record")) };
        match fstatat(&opened, name, AtFlags::AT_SYMLINK_NOFOLLOW)?.st_mode & libc::S_IFMT {
            libc::S_IFREG => {}
            libc::S_IFDIR if parts.peek().is_some() => {}
            libc::S_IFLNK => return Err(refuse("a record must not contain symbolic links")),
            _ => return Err(refuse("not a regular file")),
        }
        opened = fcntl::openat(&opened, name, flags | OFlag::O_NOFOLLOW, Mode::empty())?;
    }
    let file = File::from(opened);
    let limit = BYTES_FREE + EXPANSION_MAX * 512 * file.metadata()?.blocks();
    let content: Box<dyn Read> = if is_compressed(path) { decompressed(file)? } else { Box::new(file) };
    Ok(Limited(content.take(limit)))
}

/// Returns the content of a file.
pub(crate) fn read(record: &Path, path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(record, path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the text of a file, or an error that names the file.
pub(crate) fn read_text(record: &Path, path: &Path) -> Result<String> {
    open(record, path)
        .and_then(|file| TextReader::new(file).read_all())
        .map_err(|error| unreadable(path, &error))
}

/// Returns the paths in a directory, sorted. A missing directory is empty, but one that cannot be read is an
/// error.
pub(crate) fn list(directory: &Path) -> Result<Vec<std::path::PathBuf>> {
    let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths = match paths {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        paths => paths.map_err(|error| unreadable(directory, &error))?,
    };
    paths.sort();
    Ok(paths)
}

/// Copies a file out of a record, and compresses it if the name `to` ends with `.gz`. Creates its directory
/// if necessary.
pub(crate) fn copy(record: &Path, from: &Path, to: &Path) -> Result<()> {
    let content = open(record, from).map_err(|error| unreadable(from, &error))?;
    write_copy(content, to).map_err(|error| Error::io("copy", from, &error))
}

/// Like [`copy`], for a caller that changes the content on its way.
pub(crate) fn write_copy(content: impl Read, to: &Path) -> io::Result<()> {
    let mut content: Box<dyn Read> = Box::new(content);
    if is_compressed(to) {
        content = Box::new(GzEncoder::new(content, Compression::best()));
    }
    // Usually there is no such file. If one stays, `create_new` fails.
    let _ = fs::remove_file(to);
    let created = to.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| File::create_new(to));
    io::copy(&mut content, &mut created?).map(drop)
}

/// The error for input that cannot be read.
pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error::usage(format!("cannot read {}: {error}", path.display()))
}

fn is_compressed(path: &Path) -> bool {
    path.extension() == Some("gz".as_ref())
}

/// Fails at its limit. [`io::Take`] alone would pass off the first part of a file as the whole.
struct Limited(io::Take<Box<dyn Read>>);

impl Read for Limited {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.0.limit() == 0 {
            let reason = format!(
                "it expands to more than {EXPANSION_MAX} times its size; if you trust it, unpack it first"
            );
            return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
        }
        self.0.read(buffer)
    }
}
