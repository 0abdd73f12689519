//! The trace of a node: one JSON line per Raft event.
//!
//! The first line after each start of a node is a `boot` event. Each line has the fields `format`, `node`
//! (`"n1"`), `at` (nanoseconds of `CLOCK_MONOTONIC`) and `event`, and the fields of the [`TraceEvent`]. The
//! node reads the clock with a raw system call, which clock faults leave alone if a node writes a trace.
//! Hashes are 16 hexadecimal digits.
//!
//! The node writes a line with one `write` call before it sends any message or reply that depends on the
//! event. A SIGKILL of the node therefore never removes an event whose effects other nodes or clients have
//! observed. The node does not sync the trace, so keep the trace on a disk that simulated power losses do not
//! affect.
//!
//! ```text
//! {"format":2,"node":"n1","at":7162530141,"event":"vote","term":2,"candidate":"n3"}
//! {"format":2,"node":"n1","at":7162948822,"event":"apply","index":9,"entry_term":2,"digest":"…","state":"…"}
//! ```

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use evidence::trace::{TraceEvent, TraceLine};

use crate::raft::events::traced;
use crate::raft::{NodeId, Recovered};

/// Writes the trace of one node.
#[derive(Debug)]
pub(crate) struct TraceWriter {
    node: NodeId,
    file: Option<File>,
    lines: Vec<u8>,
}

impl TraceWriter {
    /// Opens the trace in `path` to append to it. Removes an incomplete last line, which a full disk or a
    /// power loss can leave. If the node wrote more lines after an incomplete line, this line would look like
    /// damage.
    pub(crate) fn open(path: &Path, node: NodeId) -> io::Result<Self> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let end = end_of_last_line(&mut file)?;
        if end < file.metadata()?.len() {
            file.set_len(end)?;
        }
        Ok(Self { node, file: Some(file), lines: Vec::new() })
    }

    /// Returns a writer that discards all events.
    pub(crate) fn none(node: NodeId) -> Self {
        Self { node, file: None, lines: Vec::new() }
    }

    /// Adds a line, to be written by the next [`TraceWriter::flush`].
    pub(crate) fn push(&mut self, event: TraceEvent) {
        if self.file.is_none() {
            return;
        }
        self.lines.extend(TraceLine { at_ns: monotonic_ns(), event }.to_json(traced(self.node)).bytes());
    }

    /// Writes all added lines, with one `write` call unless the kernel accepts fewer bytes.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        if let Some(file) = &mut self.file
            && !self.lines.is_empty()
        {
            file.write_all(&self.lines)?;
            self.lines.clear();
        }
        Ok(())
    }
}

fn end_of_last_line(file: &mut File) -> io::Result<u64> {
    const BLOCK: u64 = 4096;
    let mut block_end = file.metadata()?.len();
    while block_end > 0 {
        let block_start = block_end.saturating_sub(BLOCK);
        let mut block = vec![0; usize::try_from(block_end - block_start).expect("at most BLOCK bytes")];
        file.seek(SeekFrom::Start(block_start))?;
        file.read_exact(&mut block)?;
        if let Some(position) = block.iter().rposition(|byte| *byte == b'\n') {
            return Ok(block_start + position as u64 + 1);
        }
        block_end = block_start;
    }
    Ok(0)
}

/// Reads `CLOCK_MONOTONIC` in nanoseconds with the raw system call. Libraries use `clock_gettime` of the
/// vDSO, which the harness can replace to skew a node's clock. The timestamps of the trace must not be
/// skewed.
pub(crate) fn monotonic_ns() -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `time` is a valid, writable timespec for the whole call, and the kernel writes nothing else.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, &raw mut time) };
    assert_eq!(result, 0, "CLOCK_MONOTONIC exists on every Linux");
    let part = |part: i64| u64::try_from(part).expect("the monotonic clock is not negative");
    part(time.tv_sec) * 1_000_000_000 + part(time.tv_nsec)
}

/// Returns the event of a node that has started with this state.
pub(crate) fn boot(recovered: &Recovered, torn_bytes: u64) -> TraceEvent {
    let snapshot = recovered.snapshot.as_ref().map_or((0, 0), |snapshot| (snapshot.index, snapshot.term));
    let last = recovered.entries.last().map_or(snapshot, |entry| (entry.index, entry.term));
    TraceEvent::Boot {
        term: recovered.hard_state.term,
        vote: recovered.hard_state.vote.map(traced),
        snapshot_index: snapshot.0,
        last_index: last.0,
        last_term: last.1,
        torn_bytes,
    }
}

#[cfg(test)]
mod tests {
    use evidence::trace::Digest;

    use super::*;

    #[test]
    fn nodes_are_written_by_name_and_hashes_in_hexadecimal() {
        let line = TraceLine { at_ns: 5, event: TraceEvent::Vote { term: 2, candidate: traced(3) } };
        let text = r#"{"format":2,"node":"n1","at":5,"event":"vote","term":2,"candidate":"n3"}"#;
        assert_eq!(line.to_json(traced(1)).trim_end(), text);
        assert_eq!(serde_json::to_string(&Digest(0xab)).unwrap(), r#""00000000000000ab""#);
    }

    #[test]
    fn the_vote_at_boot_is_a_name_or_null() {
        for (vote, written) in [(None, r#""vote":null"#), (Some(2), r#""vote":"n2""#)] {
            let mut recovered = Recovered::default();
            recovered.hard_state.vote = vote;
            let text = serde_json::to_string(&boot(&recovered, 0)).unwrap();
            assert!(text.contains(written), "{text}");
        }
    }

    #[test]
    fn a_line_without_its_end_is_cut_when_the_trace_is_continued() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("trace.jsonl");
        std::fs::write(&path, "{\"whole\":1}\n{\"half").unwrap();
        let mut trace = TraceWriter::open(&path, 1).unwrap();
        trace.push(boot(&Recovered::default(), 0));
        trace.flush().unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.starts_with("{\"whole\":1}\n{\"format\":2,\"node\":\"n1\","), "{text}");
        assert!(text.ends_with("}\n"));
    }
}
