//! Limits the size of the nodes' logs (standard output and standard error) during a run, and reads their last
//! lines.
//!
//! Each node writes directly to its log file, without a process in between. The harness deletes the middle of
//! a long log in place, which leaves a hole in the file. When the nodes have ended, the harness replaces the
//! hole by a line that reports the number of deleted bytes:
//!
//! ```text
//! |- HEAD_BYTES -|······ deleted ······|- TAIL_BYTES -|  ← the node appends here
//! ```

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use evidence::text::log_lines::{BYTES_PER_SECOND_MAX, without_colours};
use nix::fcntl::{FallocateFlags, fallocate};

use super::untrusted;
use crate::os::clock::monotonic_ns;

/// Number of bytes that are kept at the beginning of a log.
pub(crate) const HEAD_BYTES: u64 = 4 << 20;
/// Minimum number of bytes that are kept at the end of a log.
pub(crate) const TAIL_BYTES: u64 = 12 << 20;
/// Minimum number of bytes that are deleted in one step.
const DELETE_BYTES_MIN: u64 = 1 << 20;

/// Number of bytes that are read from the end of a log to find its last lines.
const LAST_LINES_BYTES: u64 = 16 << 10;

/// A log whose size is limited by deleting its middle.
pub(crate) struct BoundedLog {
    path: PathBuf,
    /// The open log file. `None` until the node has created the log.
    file: Option<File>,
    /// The length of the file at the last call of [`trim`](Self::trim).
    length: u64,
    /// The end of the deleted part of the log, as an offset in bytes.
    deleted_to: u64,
    /// The lengths of the log over time, which [`timed_lines`] uses.
    growth: Vec<Growth>,
}

/// The time at which the harness read the length of a log (`CLOCK_MONOTONIC`, in nanoseconds), and this
/// length in bytes.
type Growth = (u64, u64);

impl BoundedLog {
    /// The log at this path. The file need not exist yet.
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path, file: None, length: 0, deleted_to: HEAD_BYTES, growth: Vec::new() }
    }

    /// Deletes the middle of the log. Data that was written after the previous call is kept. So a reader that
    /// reads to the end of the log between two calls misses no data.
    pub(crate) fn trim(&mut self) {
        if let Err(error) = self.try_trim() {
            let path = self.path.display();
            tracing::warn!(%path, %error, "this log can be shortened only after the run, because its file system does not support holes in files");
            self.deleted_to = u64::MAX - DELETE_BYTES_MIN;
        }
    }

    fn try_trim(&mut self) -> io::Result<()> {
        if self.file.is_none() {
            self.file = File::options().write(true).open(&self.path).ok();
        }
        let Some(file) = &self.file else { return Ok(()) };
        // Other readers than the caller may be this far behind.
        let delete_to = self.length.saturating_sub(TAIL_BYTES.max(BYTES_PER_SECOND_MAX));
        if delete_to >= self.deleted_to + DELETE_BYTES_MIN {
            let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
            let offset = |bytes: u64| bytes.cast_signed();
            fallocate(file, flags, offset(self.deleted_to), offset(delete_to - self.deleted_to))?;
            self.deleted_to = delete_to;
        }
        let length = file.metadata()?.len();
        if length > self.length {
            self.growth.push((monotonic_ns(), length));
        }

        self.length = length;
        Ok(())
    }

    /// Replaces the deleted middle of the log by a line that reports the number of deleted bytes. Call this
    /// function only after the node has ended.
    pub(crate) fn finish(self) {
        if let Err(error) = self.try_finish() {
            // If a log cannot be shortened, it stays as it is, with zeros in place of the deleted bytes.
            tracing::warn!(path = %self.path.display(), %error, "failed to shorten a long log");
        }
    }

    fn try_finish(&self) -> io::Result<()> {
        let Ok(length) = self.path.metadata().map(|log| log.len()) else { return Ok(()) };
        if length <= HEAD_BYTES + TAIL_BYTES + DELETE_BYTES_MIN {
            return self.write_growth(|length| length);
        }
        let mut head = read_range(&self.path, 0, HEAD_BYTES)?;
        head.truncate(head.iter().rposition(|&byte| byte == b'\n').map_or(head.len(), |end| end + 1));
        let tail = read_range(&self.path, length - TAIL_BYTES, length)?;
        let tail = &tail[tail.iter().position(|&byte| byte == b'\n').map_or(0, |end| end + 1)..];

        let dropped = length - (head.len() + tail.len()) as u64;
        let note = format!("--- the harness deleted {dropped} bytes of this log here ---\n");
        systems::file::replace(&self.path, &[&head, note.as_bytes(), tail].concat())?;
        let head = head.len() as u64;
        self.write_growth(|length| match length {
            _ if length <= head => length,
            _ => (length + note.len() as u64).saturating_sub(dropped).max(head),
        })
    }

    /// Writes the recorded lengths of the log to a file next to the log. `convert` converts a length of the
    /// original log to the length in the shortened log.
    fn write_growth(&self, convert: impl Fn(u64) -> u64) -> io::Result<()> {
        let lines = self.growth.iter().map(|&(at, length)| format!("{at} {}\n", convert(length)));
        fs::write(times_path(&self.path), lines.collect::<String>())
    }
}

/// Reads the bytes of a log of the current run between two offsets, as far as they exist.
pub(crate) fn read_range(path: &Path, from: u64, until: u64) -> io::Result<Vec<u8>> {
    let mut log = File::open(path)?;
    let mut bytes = Vec::new();
    log.seek(SeekFrom::Start(from))?;
    log.take(until.saturating_sub(from)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The file with the lengths of a log over time.
pub(crate) fn times_path(log: &Path) -> PathBuf {
    log.with_added_extension("times")
}

/// The recorded lengths of a log. Empty if there are none.
fn read_growth(run: &Path, log: &Path) -> Vec<Growth> {
    let times = untrusted::read_text(run, &times_path(log)).unwrap_or_default();
    let growth = times.lines().filter_map(|line| {
        let (at, length) = line.split_once(' ')?;
        Some((at.parse().ok()?, length.parse().ok()?))
    });
    growth.collect()
}

/// Returns the lines of a log, each with the time at which the harness noticed its beginning
/// (`CLOCK_MONOTONIC`, in nanoseconds). Returns no lines if these times were not recorded.
pub(crate) fn timed_lines(run: &Path, log: &Path) -> Vec<(u64, String)> {
    let growth = read_growth(run, log);
    let Some(&(_, length)) = growth.last() else { return Vec::new() };
    let mut start = 0;
    let mut lines = Vec::new();
    let mut bytes = untrusted::read(run, log).unwrap_or_default();
    bytes.truncate(length as usize);
    for line in bytes.split_inclusive(|&byte| byte == b'\n') {
        let (noticed, _) =
            growth[growth.partition_point(|(_, length)| *length <= start).min(growth.len() - 1)];
        start += line.len() as u64;
        lines.push((noticed, without_colours(String::from_utf8_lossy(line).trim_end_matches(['\r', '\n']))));
    }
    lines
}

/// Whether a log and its times still have all that the node wrote.
pub(crate) fn is_complete(log: &Path) -> bool {
    let is_short = |length| length < HEAD_BYTES + TAIL_BYTES - DELETE_BYTES_MIN;
    times_path(log).is_file() && log.metadata().is_ok_and(|log| is_short(log.len()))
}

/// Returns the last lines of a log, at most `count`.
///
/// # Errors
///
/// Fails if the log cannot be read.
pub(crate) fn last_lines(path: &Path, count: usize) -> io::Result<Vec<String>> {
    let length = path.metadata()?.len();
    let from = length.saturating_sub(LAST_LINES_BYTES);
    let bytes = read_range(path, from, length)?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines = text.lines().collect::<Vec<_>>();
    if from > 0 && lines.len() > 1 {
        // The first line is incomplete.
        lines.remove(0);
    }
    Ok(lines[lines.len().saturating_sub(count)..].iter().map(|line| without_colours(line)).collect())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// A log in a temporary file, to which the test appends lines of 64 bytes.
    struct TestLog {
        path: tempfile::TempPath,
        file: File,
        lines: u64,
    }

    impl TestLog {
        fn new() -> Self {
            let path = tempfile::NamedTempFile::new().expect("a temporary file").into_temp_path();
            let file = File::options().append(true).create(true).open(&path).expect("a temporary file");
            Self { path, file, lines: 0 }
        }

        fn append(&mut self, bytes: u64) {
            let lines = (self.lines..self.lines + bytes / 64).map(|line| format!("{line:063}\n"));
            self.file.write_all(lines.collect::<String>().as_bytes()).expect("a temporary file");
            self.lines += bytes / 64;
        }
    }

    #[test]
    fn only_the_middle_of_a_long_log_is_deleted() {
        let mut test_log = TestLog::new();
        let mut log = BoundedLog::new(test_log.path.to_path_buf());
        for _ in 0..14 {
            test_log.append(4 << 20);
            log.trim();
        }
        let on_disk = fs::metadata(&test_log.path).expect("it is there").blocks() * 512;
        assert!(on_disk < HEAD_BYTES + BYTES_PER_SECOND_MAX + (6 << 20), "{on_disk} bytes");
        log.finish();

        let text = fs::read_to_string(&test_log.path).expect("it is text, without a gap");
        let lines = text.lines().collect::<Vec<_>>();
        assert_eq!(lines[0], format!("{:063}", 0));
        assert_eq!(*lines.last().expect("it has lines"), format!("{:063}", test_log.lines - 1));
        let report = lines.iter().find(|line| line.starts_with("---")).expect("a line reports the gap");
        let kept = (text.len() - report.len() - 1) as u64;
        assert!(report.contains(&format!(" {} bytes ", test_log.lines * 64 - kept)), "{report}");
        assert!(lines.iter().all(|line| line.len() == 63 || line == report), "no line is cut");
    }

    #[test]
    fn a_short_log_is_not_changed() {
        let mut test_log = TestLog::new();
        test_log.append(1 << 20);
        let mut log = BoundedLog::new(test_log.path.to_path_buf());
        log.trim();
        log.trim();
        log.finish();
        assert_eq!(fs::metadata(&test_log.path).expect("it is there").len(), 1 << 20);
    }
}
