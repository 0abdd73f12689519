//! Reads traces and logs while the nodes write them.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use evidence::text::log_lines::{BYTES_PER_SECOND_MAX, LINE_BYTES_MAX, without_colours};
use evidence::trace::LogFlaw;

/// A line without a newline counts as finished when nothing has been added to it for this time.
const FINISHED_AFTER: Duration = Duration::from_millis(100);
/// The sizes of output buffers are multiples of this. A full buffer can end anywhere, even within a number.
const BUFFER_BYTES: u64 = 4096;
/// The number of bytes from which the line of an [`Excess`] is taken.
const SAMPLE_BYTES: usize = 1024;

/// What a log has got since the last read.
#[derive(Default)]
pub(crate) struct NewLines {
    /// The complete lines, each with a newline. The first one may complete an `unfinished` line.
    pub(crate) ended: String,
    /// The last line, if it seems finished although it has no end.
    pub(crate) unfinished: Option<String>,
}

impl NewLines {
    /// Takes complete lines as a terminal would show them.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        let text = without_colours(&String::from_utf8_lossy(bytes));
        let ended = if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text };
        Self { ended, unfinished: None }
    }
}

/// The limit that a log has exceeded, and one of its lines.
#[derive(Clone)]
pub(crate) struct Excess {
    pub(crate) flaw: LogFlaw,
    pub(crate) line: String,
}

/// Reads the lines of a log as a user sees them: without colours, and including a last line without a
/// newline. It stops for good when the log exceeds a limit, so that no node can keep the harness busy.
pub(crate) struct Tail {
    pub(super) path: PathBuf,
    file: Option<File>,
    position: u64,
    /// The parts of the file that are left out, because the caller has written them itself. They are in
    /// order.
    pub(super) skipped: VecDeque<Range<u64>>,
    /// The beginning of a line that is not complete yet.
    partial_line: Vec<u8>,
    /// The length of the last line when it was returned without its newline; 0 if it was not.
    returned_bytes: usize,
    /// When the file last grew, and by how many bytes.
    growth: (Instant, u64),
    /// The start of the current second, and the position at that time.
    second: (Instant, u64),
    pub(crate) excess: Option<Excess>,
}

impl Tail {
    pub(crate) fn new(path: PathBuf) -> Self {
        let now = Instant::now();
        Self {
            path,
            file: None,
            position: 0,
            skipped: VecDeque::new(),
            partial_line: Vec::new(),
            returned_bytes: 0,
            growth: (now, 0),
            second: (now, 0),
            excess: None,
        }
    }

    /// Returns the current length of the log.
    pub(super) fn length(&mut self) -> io::Result<u64> {
        if self.file.is_none() {
            // A node that was never started has no log.
            self.file = File::open(&self.path).ok();
        }
        self.file.as_ref().map_or(Ok(0), |file| Ok(file.metadata()?.len()))
    }

    /// Returns the new lines, each with a newline. If the node continues a line that seemed finished, the
    /// whole line is returned again.
    pub(crate) fn read(&mut self, has_ended: bool) -> io::Result<String> {
        let length = self.length()?;
        let returned = (self.returned_bytes > 0)
            .then(|| NewLines::from_bytes(&self.partial_line[..self.returned_bytes]));
        let NewLines { mut ended, unfinished } = self.read_until(length, has_ended)?;
        if let Some(returned) = returned
            && ended.lines().next() == Some(&returned.ended)
        {
            ended.drain(..=returned.ended.len());
        }
        ended.extend(unfinished.map(|line| line + "\n"));
        Ok(ended)
    }

    /// Reads the log up to this length. If the node `has_ended`, its last line is returned at once, and its
    /// next process begins a new line.
    pub(super) fn read_until(&mut self, length: u64, has_ended: bool) -> io::Result<NewLines> {
        if self.second.0.elapsed() >= Duration::from_secs(1) {
            self.second = (Instant::now(), self.position);
        }
        if length.saturating_sub(self.second.1) > BYTES_PER_SECOND_MAX {
            self.stop(LogFlaw::Flood, length);
        }
        if self.excess.is_some() {
            return Ok(NewLines::default());
        }

        let known = self.partial_line.len();
        self.append_until(length)?;
        let is_end = |byte: &u8| matches!(byte, b'\n' | b'\r');
        let end = self.partial_line[known..].iter().rposition(is_end).map_or(0, |last| known + last + 1);
        let mut lines = NewLines::from_bytes(&self.partial_line[..end]);
        if end > 0 {
            self.partial_line = self.partial_line.split_off(end);
            self.returned_bytes = 0;
        }

        let is_long = |line: &str| line.len() > LINE_BYTES_MAX;
        if self.partial_line.len() > LINE_BYTES_MAX
            || (is_long(&lines.ended) && lines.ended.lines().any(is_long))
        {
            self.stop(LogFlaw::LongLine, length);
            return Ok(NewLines::default());
        }

        let (grown_at, grown_bytes) = self.growth;
        let is_finished = has_ended || grown_at.elapsed() >= FINISHED_AFTER;
        if is_finished
            && !grown_bytes.is_multiple_of(BUFFER_BYTES)
            && self.partial_line.len() > self.returned_bytes
        {
            lines.unfinished = Some(NewLines::from_bytes(&self.partial_line).ended);
            self.returned_bytes = self.partial_line.len();
        }
        if has_ended {
            self.partial_line.clear();
            self.returned_bytes = 0;
        }
        Ok(lines)
    }

    fn append_until(&mut self, length: u64) -> io::Result<()> {
        let Some(mut file) = self.file.as_ref() else { return Ok(()) };
        while self.position < length {
            let skipped = self.skipped.pop_front_if(|part| part.start < length).unwrap_or(length..length);
            file.seek(SeekFrom::Start(self.position))?;
            let added =
                file.take(skipped.start.saturating_sub(self.position)).read_to_end(&mut self.partial_line)?;
            if added > 0 {
                self.growth = (Instant::now(), added as u64);
            }
            self.position = skipped.end;
        }
        Ok(())
    }

    fn stop(&mut self, flaw: LogFlaw, length: u64) {
        let (Some(file), None) = (&self.file, &self.excess) else { return };
        let mut sample = [0; SAMPLE_BYTES];
        // The line only helps the user to find the cause.
        let read = file.read_at(&mut sample, length.saturating_sub(SAMPLE_BYTES as u64)).unwrap_or(0);
        let lines = NewLines::from_bytes(&sample[..read]).ended;
        let line = lines.lines().max_by_key(|line| line.len()).unwrap_or_default().to_owned();
        self.excess = Some(Excess { flaw, line });
        self.partial_line = Vec::new();
        self.returned_bytes = 0;
    }
}

/// Reads the lines that a node appends to its trace.
pub(super) struct GrowingFile {
    pub(super) path: PathBuf,
    file: Option<File>,
    /// The beginning of a line that is not complete yet.
    partial_line: Vec<u8>,
    /// The total length of all complete lines that were read, in bytes.
    complete_bytes: u64,
}

impl GrowingFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, file: None, partial_line: Vec::new(), complete_bytes: 0 }
    }

    /// Returns the complete lines that were added since the last read.
    pub(super) fn read(&mut self) -> io::Result<Vec<u8>> {
        if self.file.is_none() {
            // A node that was never started has no trace.
            self.file = File::open(&self.path).ok();
        }
        let Some(file) = &mut self.file else { return Ok(Vec::new()) };
        // Most reads find nothing, and `File::read_to_end` would first ask for the size and the position.
        let added = Read::take(&*file, u64::MAX).read_to_end(&mut self.partial_line)?;
        if added == 0 {
            return Ok(Vec::new());
        }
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
        let mut file = tempfile::NamedTempFile::new().expect("a log");
        let mut tail = Tail::new(file.path().to_owned());
        let mut read_after = |text: &str| {
            file.write_all(text.as_bytes()).expect("there is room");
            let lines = tail.read(false).expect("the log");
            tail.growth.0 -= FINISHED_AFTER;
            lines + &tail.read(false).expect("the log")
        };
        assert_eq!(read_after("\x1b[1;32mterm\x1b(B\x1b[m=4"), "term=4\n");
        assert_eq!(read_after("\nterm"), "term\n");
        assert_eq!(read_after("=5\n"), "term=5\n");
        assert_eq!(read_after("\x1b]8;;file:///a.rs\x1b\\a\x1b]8;;\x1b\\\rb\r\n"), "a\nb\n");
        assert_eq!(read_after(&"1".repeat(BUFFER_BYTES as usize)), "");
    }

    #[test]
    fn a_log_is_not_read_beyond_a_limit() {
        for (bytes, flaw) in
            [(LINE_BYTES_MAX as u64, LogFlaw::LongLine), (BYTES_PER_SECOND_MAX, LogFlaw::Flood)]
        {
            let file = tempfile::NamedTempFile::new().expect("a log");
            let mut tail = Tail::new(file.path().to_owned());
            file.as_file().write_all_at(b"x\nnext\n", bytes).expect("there is room");
            assert_eq!(tail.read(false).expect("the log"), "");
            assert_eq!(tail.excess.map(|excess| excess.flaw), Some(flaw));
        }
    }
}
