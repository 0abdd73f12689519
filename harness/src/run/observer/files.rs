//! Manages the log files of a node: copies the lines of the files in `node.logs` to its standard error,
//! limits the sizes, and records when each line appeared and when the node started and exited. With these
//! times, the logs can be [translated again](crate::run::reread) after the run.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;

use evidence::text::log_lines::{BYTES_PER_SECOND_MAX, LINE_BYTES_MAX};
use sandbox::disk::Pattern;
use serde::{Deserialize, Serialize};
use systems::{NodeSpec, System};

use crate::os::append_to;
use crate::os::clock::monotonic_ns;
use crate::os::logs::BoundedLog;
use crate::results::run_dir::RunDir;
use crate::run::event;

/// The number of bytes before the read position that are compared to detect a rewritten file.
const KNOWN_BYTES: usize = 256;

/// Complete lines, as the bytes that the node wrote.
type Lines = Vec<u8>;

/// A line of `lives.jsonl`, which records each start and exit of a node.
#[derive(Serialize, Deserialize)]
pub(crate) struct IncarnationLine {
    pub at: u64,
    pub event: Incarnation,
    pub address: Ipv4Addr,
}

/// The beginning or end of an incarnation of a node, which lasts from one start to the next exit.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Incarnation {
    Start,
    StartEmpty,
    Exit,
}

/// All logs of one node.
#[derive(Default)]
pub(crate) struct NodeLogs {
    /// The files of `node.logs`.
    pub(super) further: LogFiles,
    bounded: Vec<BoundedLog>,
    /// The path of `lives.jsonl`, and the address of the node.
    lives: Option<(PathBuf, Ipv4Addr)>,
}

impl NodeLogs {
    pub(crate) fn new(run: &RunDir, node: &NodeSpec, system: &System, further: LogFiles) -> Self {
        // Watch only the logs that this system has. Otherwise, every step of a stepped run would look for a
        // missing file.
        let [stdout, stderr, client] = run.logs(node.id);
        let client = system.client.is_program().then_some(client);
        let is_polled = system.leader.as_ref().is_some_and(|leader| leader.status.is_some());
        let status = is_polled.then(|| run.status_log(node.id));
        let bounded = [stdout, stderr].into_iter().chain(client).chain(status).map(BoundedLog::new).collect();
        Self { further, bounded, lives: Some((run.lives(node.id), node.address)) }
    }

    /// Call this function after each read of the logs.
    pub(super) fn note_growth(&mut self) {
        self.bounded.iter_mut().for_each(BoundedLog::trim);
    }

    pub(super) fn note(&self, event: Incarnation) -> io::Result<()> {
        let Some((path, address)) = &self.lives else { return Ok(()) };
        let line = serde_json::to_string(&IncarnationLine { at: monotonic_ns(), event, address: *address })?;
        append_to(path)?.write_all(format!("{line}\n").as_bytes())
    }

    pub(super) fn finish(&mut self) {
        if !self.further.has_found
            && let Some(path) = self.further.paths.first()
        {
            event::warn(format!("node.logs: there was no file {}", path.display()));
        }
        self.bounded.drain(..).for_each(BoundedLog::finish);
    }
}

/// Follows files like `tail -F`: one that is renamed or deleted is read to its end, and one that is truncated
/// from its start.
#[derive(Default)]
pub(crate) struct LogFiles {
    paths: Vec<PathBuf>,
    pub(super) copy: PathBuf,
    /// The oldest file comes first.
    open: Vec<OpenLog>,
    has_found: bool,
}

struct OpenLog {
    file: File,
    /// The position in [`LogFiles::paths`] of the path that matches it.
    path: usize,
    inode: u64,
    position: u64,
    /// The last bytes before `position`. If they differ at the next read, the file was truncated, even if it
    /// has grown again since.
    known: Vec<u8>,
}

impl LogFiles {
    /// The names in `paths` may contain `*`.
    pub(crate) fn new(paths: Vec<PathBuf>, copy: PathBuf) -> Self {
        Self { paths, copy, ..Self::default() }
    }

    /// Appends the complete lines that are new to the copy. Returns those of each path, and their place in
    /// the copy.
    pub(super) fn collect(&mut self) -> io::Result<(Vec<Lines>, Option<Range<u64>>)> {
        self.open_new_files()?;
        let mut of_paths = vec![Vec::new(); self.paths.len()];
        for mut log in std::mem::take(&mut self.open) {
            let metadata = log.file.metadata()?;
            of_paths[log.path].extend(log.read(metadata.len())?);
            if metadata.nlink() > 0 {
                self.open.push(log);
            }
        }

        let lines = of_paths.concat();
        if lines.is_empty() {
            return Ok((of_paths, None));
        }

        let mut copy = append_to(&self.copy)?;
        copy.write_all(&lines)?;
        let end = copy.stream_position()?;
        let start = end - lines.len() as u64;
        Ok((of_paths, Some(start..end)))
    }

    fn open_new_files(&mut self) -> io::Result<()> {
        let mut found = Vec::new();
        for (nth, path) in self.paths.iter().enumerate() {
            let name = Pattern::new(&path.file_name().unwrap_or_default().to_string_lossy());
            for entry in path
                .parent()
                .and_then(|directory| fs::read_dir(directory).ok())
                .into_iter()
                .flatten()
                .flatten()
            {
                if name.matches(&entry.file_name().to_string_lossy())
                    && entry.path().is_file()
                    && let Ok(file) = File::open(entry.path())
                {
                    found.push((file.metadata()?, file, nth));
                }
            }
        }
        self.has_found |= !found.is_empty();

        found.sort_by_key(|(metadata, ..)| metadata.modified().ok());
        for (metadata, file, path) in found {
            if self.open.iter().all(|log| log.inode != metadata.ino()) {
                self.open.push(OpenLog { file, path, inode: metadata.ino(), position: 0, known: Vec::new() });
            }
        }
        Ok(())
    }
}

impl OpenLog {
    fn read(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let start = self.position - self.known.len() as u64;
        // This is enough for the readers of the copy to notice a flood.
        let mut bytes = vec![0; length.saturating_sub(start).min(2 * BYTES_PER_SECOND_MAX) as usize];
        let read = self.file.read_at(&mut bytes, start)?;
        let Some(added) = bytes[..read].strip_prefix(&*self.known) else {
            self.position = 0;
            self.known.clear();
            return self.read(length);
        };
        let end = added.iter().rposition(|byte| matches!(byte, b'\n' | b'\r')).map_or(0, |last| last + 1);
        let lines = if added.len() - end > LINE_BYTES_MAX { added } else { &added[..end] };
        self.position += lines.len() as u64;
        self.known.extend(&lines[lines.len().saturating_sub(KNOWN_BYTES)..]);
        self.known.drain(..self.known.len().saturating_sub(KNOWN_BYTES));
        Ok(lines.to_vec())
    }
}
