//! Finds and reads histories that other tools recorded: files, compressed files, standard input, and the
//! store directories of Jepsen and Maelstrom.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use systems::compression::decompressed;
use systems::error::{Error, Result};

use super::locate::is_run;

/// The path that stands for standard input.
pub(crate) const STDIN: &str = "-";

/// The files of a directory that contain a history, the most complete first. Jepsen writes `history.txt` and
/// `jepsen.log` also if a test is interrupted.
const NAMES: [&str; 4] = ["history.jsonl", "history.edn", "history.txt", "jepsen.log"];

static BYTES_READ: AtomicUsize = AtomicUsize::new(0);

/// Returns how much this process has read from such histories, after decompression.
pub(crate) fn bytes_read() -> usize {
    BYTES_READ.load(Ordering::Relaxed)
}

/// A history to judge.
pub(crate) struct HistorySource {
    /// The files that contain the history. A later one is used only if the earlier ones cannot be read.
    pub files: Vec<PathBuf>,
    /// The results that Jepsen's own checkers reported.
    pub results: Option<PathBuf>,
}

impl HistorySource {
    /// Finds the history in a file or directory. Returns `None` if the directory contains no history.
    pub(crate) fn find(path: &Path) -> Option<HistorySource> {
        if !path.is_dir() {
            return Some(HistorySource { files: vec![path.to_owned()], results: None });
        }
        let stored = |name: &str| {
            ["", ".gz", ".zst"]
                .into_iter()
                .map(|ending| path.join(format!("{name}{ending}")))
                .find(|file| file.is_file())
        };
        let files: Vec<PathBuf> = NAMES.into_iter().filter_map(stored).collect();
        if !files.is_empty() {
            return Some(HistorySource { files, results: stored("results.edn") });
        }
        // The directory of a test contains one directory per run, and a link to the latest.
        let latest = path.join("latest");
        if latest.is_dir() && !is_run(&latest) { HistorySource::find(&latest) } else { None }
    }

    /// Returns the size of the first file, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.files[0].metadata().map_or(0, |metadata| metadata.len())
    }
}

/// The decompressed content of a file or of standard input. A file of a tool that was interrupted ends early,
/// and the part before the end is still useful. Damaged data is an error, because it may have changed a
/// value.
pub(super) struct HistoryInput {
    content: Box<dyn Read>,
    /// Whether the compressed data has ended early.
    pub(super) is_cut_short: bool,
}

impl HistoryInput {
    pub(super) fn open(path: &Path) -> Result<HistoryInput> {
        let fail = |error: io::Error| Error::usage(format!("cannot read {}: {error}", path.display()));
        let file: Box<dyn Read> = if path == Path::new(STDIN) {
            Box::new(io::stdin())
        } else if path.metadata().is_ok_and(|found| found.file_type().is_char_device()) {
            return Err(fail(io::Error::other("it is a device, which may never end"))
                .help("name a file, or - for standard input"));
        } else {
            Box::new(File::open(path).map_err(fail)?)
        };
        Ok(HistoryInput { content: decompressed(file).map_err(fail)?, is_cut_short: false })
    }
}

impl Read for HistoryInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.content.read(buffer) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                self.is_cut_short = true;
                self.content = Box::new(io::empty());
                Ok(0)
            }
            Ok(bytes) => {
                BYTES_READ.fetch_add(bytes, Ordering::Relaxed);
                Ok(bytes)
            }
            error => error,
        }
    }
}
