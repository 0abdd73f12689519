//! Finds and reads histories that other tools recorded: files, compressed files, standard input, and the store directories
//! of Jepsen and Maelstrom.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use checkers::Warning;

use crate::error::{Error, Result};

/// The path that stands for standard input.
pub(crate) const STDIN: &str = "-";

/// The files in which Jepsen stores a history, the most complete first. Jepsen writes `history.txt` and `jepsen.log` also
/// if a test is interrupted.
const OF_JEPSEN: [&str; 5] = ["history.edn", "test.jepsen", "test.fressian", "history.txt", "jepsen.log"];

/// A history to judge.
pub struct Source {
    /// The files that together contain the history. Only the reports of etcd's robustness tests have several.
    pub files: Vec<PathBuf>,
    /// The other files in which the same history is stored, in case the first one cannot be read.
    pub alternatives: Vec<PathBuf>,
    /// The results that Jepsen's own checkers reported.
    pub results: Option<PathBuf>,
}

impl Source {
    /// Finds the history in a file or directory. Returns `None` if the directory contains no history of another tool.
    pub fn find(path: &Path) -> Option<Source> {
        if !path.is_dir() {
            return Some(Source { files: vec![path.to_owned()], alternatives: Vec::new(), results: None });
        }
        let existing = |name: &str| Some(path.join(name)).filter(|file| file.is_file());
        let mut stored: Vec<PathBuf> = OF_JEPSEN.iter().filter_map(|name| stored(path, name)).collect();
        if !stored.is_empty() {
            let files = vec![stored.remove(0)];
            return Some(Source { files, alternatives: stored, results: existing("results.edn") });
        }
        let clients = of_etcd(path);
        if !clients.is_empty() {
            return Some(Source { files: clients, alternatives: Vec::new(), results: None });
        }
        // The directory of a test contains one directory per run, and a link to the latest.
        let latest = path.join("latest");
        if latest.is_dir() { Source::find(&latest) } else { None }
    }
}

impl Source {
    /// Returns the size of all files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.files.iter().filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
    }
}

/// Returns the file with this name, or its compressed form.
fn stored(directory: &Path, name: &str) -> Option<PathBuf> {
    let names = ["", ".gz", ".zst", ".xz", ".bz2"].map(|ending| directory.join(format!("{name}{ending}")));
    names.into_iter().find(|file| file.is_file())
}

/// Returns the operations of each client in a report of etcd's robustness tests.
fn of_etcd(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let operations = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("client-"));
    let mut files: Vec<PathBuf> = operations.map(|entry| entry.path().join("operations.json")).collect();
    files.retain(|file| file.is_file());
    files.sort();
    files
}

/// Reads a file or standard input, and decompresses it. If a compressed file is incomplete, returns the part that can be
/// read, with a warning.
pub(crate) fn read(path: &Path) -> Result<(Vec<u8>, Option<Warning>)> {
    let fail = |error: io::Error| Error::usage(format!("cannot read {}: {error}", path.display()));
    let mut bytes = Vec::new();
    if path == Path::new(STDIN) {
        io::stdin().lock().read_to_end(&mut bytes).map_err(fail)?;
    } else {
        File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)).map_err(fail)?;
    }
    let Some((_, decompress)) = COMPRESSED.iter().find(|(magic, _)| bytes.starts_with(magic)) else {
        return Ok((bytes, None));
    };
    let mut text = Vec::new();
    // A file of a tool that was interrupted ends early, and the part before the end is still useful.
    match decompress(&bytes, &mut text) {
        Err(error) if text.is_empty() => Err(fail(error)),
        Err(error) => {
            let lines = text.iter().filter(|byte| **byte == b'\n').count();
            let problem = format!("the compressed file is incomplete ({error})");
            Ok((text, Some(Warning::end_missing(&path.display().to_string(), lines, &problem))))
        }
        Ok(()) => Ok((text, None)),
    }
}

/// Decompresses the bytes to the end of the vector.
type Decompress = fn(&[u8], &mut Vec<u8>) -> io::Result<()>;

/// The first bytes of each supported compression format, and its decompressor.
const COMPRESSED: &[(&[u8], Decompress)] = &[
    (b"\x1f\x8b", |bytes, text| flate2::read::MultiGzDecoder::new(bytes).read_to_end(text).map(drop)),
    (b"\x28\xb5\x2f\xfd", |bytes, text| {
        let mut decoder = ruzstd::decoding::StreamingDecoder::new(bytes).map_err(io::Error::other)?;
        decoder.read_to_end(text).map(drop)
    }),
    (b"\xfd7zXZ\0", |bytes, text| lzma_rust2::XzReader::new(bytes, true).read_to_end(text).map(drop)),
    (b"BZh", |bytes, text| bzip2::read::MultiBzDecoder::new(bytes).read_to_end(text).map(drop)),
];
