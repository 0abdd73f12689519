//! Reads traces and logs while the nodes write them.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use evidence::text::log_lines::without_colours;

/// A line without a newline counts as finished when nothing has been added to it for this time.
const FINISHED_AFTER: Duration = Duration::from_millis(100);
/// The sizes of output buffers are multiples of this. A full buffer can end anywhere, even within a number.
const BUFFER_BYTES: usize = 4096;

/// Reads the lines of a log as a user sees them: without colours, and including a last line without a
/// newline.
pub(crate) struct Tail {
    file: GrowingFile,
    /// The length of the last line when it was returned without its newline; 0 if it was not.
    returned_bytes: usize,
}

impl Tail {
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { file: GrowingFile::new(path), returned_bytes: 0 }
    }

    /// Returns the lines that were added since the last read, each with a newline. If the node continues a
    /// line that seemed finished, the whole line is returned again.
    ///
    /// If the node `has_ended`, its last line is returned at once, and its next process begins
    /// a new line. A line without a newline is returned only if it `is_whole`.
    pub(crate) fn read_with(
        &mut self,
        has_ended: bool,
        is_whole: impl Fn(&str) -> bool,
    ) -> io::Result<Vec<u8>> {
        let mut complete = self.file.read()?;
        if !complete.is_empty() {
            let returned = std::mem::take(&mut self.returned_bytes);
            if returned > 0 && complete.get(returned) == Some(&b'\n') {
                complete.drain(..=returned);
            }
        }

        let mut lines = without_colours(&String::from_utf8_lossy(&complete));
        let is_finished = has_ended || self.file.grown_at.elapsed() >= FINISHED_AFTER;
        let is_cut = self.file.grown_bytes.is_multiple_of(BUFFER_BYTES);
        if is_finished && !is_cut && self.file.partial_line.len() > self.returned_bytes {
            let last = without_colours(&String::from_utf8_lossy(&self.file.partial_line));
            if is_whole(&last) {
                lines.push_str(&last);
                lines.push('\n');
                self.returned_bytes = self.file.partial_line.len();
            }
        }

        if has_ended {
            self.file.partial_line.clear();
            self.returned_bytes = 0;
        }
        Ok(lines.into_bytes())
    }
}

/// Maximum number of bytes that are kept of an incomplete line. Without this limit, a node that writes no
/// newlines would exhaust the memory.
const LINE_BYTES_MAX: usize = 1 << 20;

/// Reads the lines that are appended to a growing file.
pub(super) struct GrowingFile {
    pub(super) path: PathBuf,
    file: Option<File>,
    /// The beginning of a line that is not complete yet.
    partial_line: Vec<u8>,
    /// The total length of all complete lines that were read, in bytes.
    complete_bytes: u64,
    /// When the file last grew, and by how many bytes.
    grown_at: Instant,
    grown_bytes: usize,
}

impl GrowingFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            file: None,
            partial_line: Vec::new(),
            complete_bytes: 0,
            grown_at: Instant::now(),
            grown_bytes: 0,
        }
    }

    /// Returns the complete lines that were added since the last read.
    pub(super) fn read(&mut self) -> io::Result<Vec<u8>> {
        if self.file.is_none() {
            // A node that was never started has no trace and no log.
            self.file = File::open(&self.path).ok();
        }
        let Some(file) = &mut self.file else { return Ok(Vec::new()) };
        // Most reads find nothing, and `File::read_to_end` would first ask for the size and the position.
        let added = Read::take(&*file, u64::MAX).read_to_end(&mut self.partial_line)?;
        if added == 0 {
            return Ok(Vec::new());
        }
        self.grown_at = Instant::now();
        self.grown_bytes = added;
        let end = self.partial_line.iter().rposition(|&byte| byte == b'\n').map_or(0, |last| last + 1);
        let lines = self.partial_line.drain(..end).collect();
        self.complete_bytes = file.stream_position()? - self.partial_line.len() as u64;
        self.partial_line.truncate(LINE_BYTES_MAX);
        Ok(lines)
    }

    /// Appends a line to the file. An incomplete last line is removed first, because otherwise the middle of
    /// the file would contain a damaged line. A file without a complete line is not changed.
    pub(super) fn append_line(&mut self, line: &[u8]) -> io::Result<()> {
        let Some(file) = &mut self.file else { return Ok(()) };
        self.partial_line.clear();
        if self.complete_bytes > 0 {
            file.seek(SeekFrom::Start(self.complete_bytes))?;
            let mut file = File::options().append(true).open(&self.path)?;
            file.set_len(self.complete_bytes)?;
            file.write_all(line)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_last_line_is_read_once_and_without_colours_unless_a_buffer_has_cut_it() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("log");
        let mut file = File::create(&path).expect("a log");
        let mut tail = Tail::new(path.clone());
        let mut read_after = |text: &str| {
            file.write_all(text.as_bytes()).expect("there is room");
            let mut lines = tail.read_with(false, |_| true).expect("the log");
            tail.file.grown_at -= FINISHED_AFTER;
            lines.extend(tail.read_with(false, |_| true).expect("the log"));
            String::from_utf8(lines).expect("text")
        };
        assert_eq!(read_after("\x1b[1;32mterm\x1b(B\x1b[m=4"), "term=4\n");
        assert_eq!(read_after("\nterm"), "term\n");
        assert_eq!(read_after("=5\n"), "term=5\n");
        assert_eq!(read_after(&"1".repeat(BUFFER_BYTES)), "");
    }

    #[test]
    fn an_endless_line_does_not_exhaust_the_memory() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("log");
        let mut file = File::options().create(true).append(true).open(&path).expect("a log");
        let mut tail = GrowingFile::new(path.clone());
        for _ in 0..8 {
            file.write_all(&vec![b'x'; LINE_BYTES_MAX / 2]).expect("there is room");
            assert!(tail.read().expect("the log").is_empty());
            assert!(tail.partial_line.len() <= LINE_BYTES_MAX);
        }
        file.write_all(b"\nnext\n").expect("there is room");
        assert!(tail.read().expect("the log").ends_with(b"x\nnext\n"));
    }
}
