//! Reads the events of a node in the trace format: from its trace, or by translating its log.
//!
//! The harness translates a log while the log grows, so the time at which a line was written is known within
//! a short interval. The node's own timestamps may be wrong, because faults skew its clock. But a line that
//! is new in the current read of the log was written after the last read began:
//!
//! ```text
//!      last read            line is written             this read
//!   ──────┼───────────────────────┼─────────────────────────┼─────▶  CLOCK_MONOTONIC
//!         └───────────── possible time of the line ─────────┘
//! ```
//! If the node's timestamp is between the two reads, the event gets this timestamp. Otherwise, the event gets
//! the time of the later read. If the node's clock is correct, an event may get an earlier time than its
//! cause, but at most by the resolution of the node's timestamps.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use evidence::history::NodeId;
use evidence::text::log_lines::printable;
use evidence::trace::{LogSource, TraceEvent, TraceLine};
use sandbox::time::stepper;
use systems::{LogLine, Observe, Translator};

use super::files::{Incarnation, NodeLogs};
use super::interpreter::{Interpreter, QUOTED_CHARS, ReadTimes, Translated, unreliable};
use super::tail::{Excess, GrowingFile, NewLines, Tail};
use crate::os::clock::monotonic_ns;

/// How often the lengths of the logs are taken again if they keep changing.
const ATTEMPTS_MAX: usize = 4;

/// The source of the trace events of one node.
pub(super) struct TraceSource {
    node: NodeId,
    /// The trace, which is read only if the node writes it.
    trace: GrowingFile,
    logs: Vec<Tail>,
    /// Their lengths at the last read.
    lengths: Vec<u64>,
    pub(super) files: NodeLogs,
    translation: Option<Translation>,
    /// Whether a log has exceeded a limit, so that none is read any more.
    has_excess: bool,
}

impl TraceSource {
    /// `trace` is the file to which the translation of a log is written.
    pub(super) fn new(node: NodeId, observe: Observe, trace: PathBuf, files: NodeLogs) -> io::Result<Self> {
        Ok(match observe {
            Observe::Trace(path) => Self {
                node,
                trace: GrowingFile::new(path),
                logs: Vec::new(),
                lengths: Vec::new(),
                files,
                translation: None,
                has_excess: false,
            },
            Observe::Log { logs, translator } => {
                let translation = Translation::new(node, translator, trace.clone())?;
                Self {
                    node,
                    trace: GrowingFile::new(trace),
                    logs: logs.into_iter().map(Tail::new).collect(),
                    lengths: Vec::new(),
                    files,
                    translation: Some(translation),
                    has_excess: false,
                }
            }
        })
    }

    /// Returns the complete trace lines that were added since the last read.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be read, or if its translation cannot be written. A trace that cannot be read
    /// causes no error here, because the trace is read again when the run is judged.
    pub(super) fn read(&mut self) -> io::Result<Vec<u8>> {
        self.read_lines(false)
    }

    fn read_lines(&mut self, has_ended: bool) -> io::Result<Vec<u8>> {
        let read_ns = monotonic_ns();
        let added = if self.has_excess { Vec::new() } else { self.read_logs(has_ended)? };
        self.files.note_growth();

        let mut lines = match &mut self.translation {
            Some(translation) => translation.translate(&added, read_ns)?,
            None => self.trace.read().unwrap_or_default(),
        };
        if let Some(excess) = self.logs.iter().find_map(|log| log.excess.clone()) {
            lines.extend(self.add_excess(&excess)?);
        }
        Ok(lines)
    }

    /// Returns the new lines of each log, and those of the files in `node.logs` if they count.
    fn read_logs(&mut self, has_ended: bool) -> io::Result<Vec<NewLines>> {
        // A logger often prints a line to several files and to the console, so each is a stream of its own.
        let mut added = Vec::new();
        let (of_paths, place) = self.files.further.collect()?;
        if let Some(copy) = self.logs.iter_mut().find(|log| log.path == self.files.further.copy) {
            copy.skipped.extend(place);
            added.extend(of_paths.iter().map(|lines| NewLines::from_bytes(lines)));
        }

        // All logs are read up to the same moment. Otherwise a line could overtake one on another stream.
        let mut measure = || self.logs.iter_mut().map(Tail::length).collect::<io::Result<Vec<_>>>();
        let mut lengths = measure()?;
        let has_grown = lengths.len() > 1 && lengths != self.lengths;
        for _ in 0..if has_grown { ATTEMPTS_MAX } else { 0 } {
            let earlier = std::mem::replace(&mut lengths, measure()?);
            if earlier == lengths {
                break;
            }
        }

        for (log, &length) in self.logs.iter_mut().zip(&lengths) {
            added.push(log.read_until(length, has_ended)?);
        }
        self.lengths = lengths;
        Ok(added)
    }

    /// Records that a log has exceeded a limit, and returns the new trace lines.
    pub(super) fn add_excess(&mut self, Excess { flaw, line }: &Excess) -> io::Result<Vec<u8>> {
        if std::mem::replace(&mut self.has_excess, true) {
            return Ok(Vec::new());
        }
        self.add(vec![unreliable(*flaw, "", line, 0)])
    }

    /// Records the last line of a process if that has no end, and returns the new trace lines.
    pub(super) fn end_process(&mut self) -> io::Result<Vec<u8>> {
        let Some(translation) = &mut self.translation else { return Ok(Vec::new()) };
        let now_ns = monotonic_ns();
        let marks = translation.interpreter.exit(now_ns);
        translation.write(marks, now_ns)
    }

    /// Records a start of a node that writes no trace, and returns the new trace lines.
    pub(super) fn start(&mut self, is_empty: bool) -> io::Result<Vec<u8>> {
        self.files.note(if is_empty { Incarnation::StartEmpty } else { Incarnation::Start })?;
        let events =
            self.translation.as_mut().map(|translation| translation.interpreter.translator.start(is_empty));
        events.map_or(Ok(Vec::new()), |events| self.add(events))
    }

    /// Adds events that the harness has observed to the trace, and returns the trace lines that were added
    /// since the last read.
    pub(super) fn add(&mut self, events: Vec<TraceEvent>) -> io::Result<Vec<u8>> {
        let at_ns = monotonic_ns();
        let lines = events
            .into_iter()
            .flat_map(|event| TraceLine { at_ns, event }.to_json(self.node).into_bytes())
            .collect::<Vec<_>>();
        let Some(translation) = &mut self.translation else {
            File::options().create(true).append(true).open(&self.trace.path)?.write_all(&lines)?;
            return self.read();
        };
        translation.last_ns = at_ns;
        translation.trace.write_all(&lines).map(|()| lines)
    }

    /// Records the end of the node's processes as an event in the trace. Returns the trace lines that were
    /// added since the last read. If the node never reported an event, its end is not recorded.
    pub(super) fn exit(&mut self) -> io::Result<Vec<u8>> {
        let mut lines = self.read_lines(true)?;
        lines.extend(self.end_process()?);
        self.files.note(Incarnation::Exit)?;
        let exit = |at_ns| TraceLine { at_ns, event: TraceEvent::Exit }.to_json(self.node).into_bytes();
        match &mut self.translation {
            None => self.trace.append_line(&exit(monotonic_ns()))?,
            Some(translation) if translation.trace.metadata()?.len() > 0 => {
                let line = exit(translation.stamp(None, monotonic_ns()));
                translation.trace.write_all(&line)?;
                lines.extend(line);
            }
            Some(_) => {}
        }
        Ok(lines)
    }
}

struct Translation {
    node: NodeId,
    interpreter: Interpreter,
    trace: File,
    /// The time at which the last read of the log began.
    last_read_ns: u64,
    /// The timestamp of the last translated event.
    last_ns: u64,
}

impl Translation {
    fn new(node: NodeId, translator: Box<dyn Translator>, trace: PathBuf) -> io::Result<Self> {
        let trace = File::options().create(true).append(true).open(trace)?;
        Ok(Self {
            node,
            interpreter: Interpreter::new(translator),
            trace,
            last_read_ns: monotonic_ns(),
            last_ns: 0,
        })
    }

    fn translate(&mut self, added: &[NewLines], read_ns: u64) -> io::Result<Vec<u8>> {
        let now_ns = monotonic_ns();
        let lines = self.interpreter.read(added, ReadTimes { absent_ns: self.last_read_ns, now_ns });
        let translated = self.write(lines, now_ns);
        self.last_read_ns = read_ns;
        translated
    }

    fn write(&mut self, lines: Vec<Translated>, now_ns: u64) -> io::Result<Vec<u8>> {
        let mut translated = Vec::new();
        for (line, LogLine { stamp_ns, events, patterns }) in lines {
            let source =
                LogSource { line: printable(&line, QUOTED_CHARS), patterns, absent_at: self.last_read_ns };
            for event in events {
                let at_ns = self.stamp(stamp_ns, now_ns);
                translated.extend_from_slice(
                    TraceLine { at_ns, event }.to_json_from(self.node, Some(&source)).as_bytes(),
                );
            }
        }
        self.trace.write_all(&translated)?;
        Ok(translated)
    }

    fn stamp(&mut self, stamp_ns: Option<u64>, now_ns: u64) -> u64 {
        let within = |at_ns: &u64| (self.last_read_ns..=now_ns).contains(at_ns);
        let logged_ns = if stepper::is_on() { None } else { stamp_ns.and_then(to_monotonic_ns) };
        let event_ns = logged_ns.filter(within).unwrap_or(now_ns);
        self.last_ns = event_ns.max(self.last_ns);
        self.last_ns
    }
}

/// Converts nanoseconds since 1970 to `CLOCK_MONOTONIC`. Returns `None` for a time in the future or before
/// the zero of `CLOCK_MONOTONIC`.
fn to_monotonic_ns(stamp_ns: u64) -> Option<u64> {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).expect("the wall clock is past 1970");
    let age_ns = u64::try_from(since_1970.as_nanos()).ok()?.checked_sub(stamp_ns)?;
    monotonic_ns().checked_sub(age_ns)
}

#[cfg(test)]
mod tests {
    use evidence::trace::{Role, Trace, TraceEvent};

    use super::*;

    /// Translates log lines in the format `STAMP_NS TERM`.
    struct LeaderTerms;

    impl Translator for LeaderTerms {
        fn start(&mut self, _is_empty: bool) -> Vec<TraceEvent> {
            Vec::new()
        }

        fn is_whole(&self, _line: &str) -> bool {
            false
        }

        fn read(&mut self, line: &str) -> LogLine {
            let Some((stamp, term)) = line.split_once(' ') else { return LogLine::default() };
            let role = TraceEvent::Role { role: Role::Leader, term: term.parse().expect("a term") };
            LogLine { stamp_ns: stamp.parse().ok(), events: vec![role], patterns: Vec::new() }
        }

        fn inspect(&mut self, line: &str) -> Option<systems::Meaning> {
            let term = line.split_once(' ')?.1.parse().ok()?;
            let role = Some(Role::Leader);
            Some(systems::Meaning { digest: term, field: String::new(), term: Some(term), role, flaw: None })
        }
    }

    #[test]
    fn a_log_is_translated_and_timestamps_outside_the_read_interval_are_replaced() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let dir = scratch.path();
        let log = dir.join("stderr.log");
        let trace = dir.join("trace.jsonl");
        let observe = Observe::Log { logs: vec![log.clone()], translator: Box::new(LeaderTerms) };
        let mut source =
            TraceSource::new(NodeId(2), observe, trace.clone(), NodeLogs::default()).expect("a trace");
        assert!(source.read().expect("no log yet").is_empty());
        let before_ns = monotonic_ns();
        let wall_ns = SystemTime::now().duration_since(UNIX_EPOCH).expect("past 1970").as_nanos();
        let hour_ns = 3_600_000_000_000;
        // Timestamps: now, an hour ago, an hour in the future. The last line is incomplete.
        let lines =
            format!("{wall_ns} 1\n{} 2\n{} 3\nnothing\n{wall_ns} 4", wall_ns - hour_ns, wall_ns + hour_ns);
        std::fs::write(&log, lines).expect("a log");
        let translated = String::from_utf8(source.read().expect("the log")).expect("text");
        let after_ns = monotonic_ns();
        let kept = std::fs::read_to_string(&trace).expect("a trace");
        assert_eq!(kept, translated);
        let (kept, warnings) = Trace::parse(&kept, "trace.jsonl", NodeId(2)).expect("a trace");
        assert!(warnings.is_empty());
        let stamps = kept.lines().iter().map(|line| line.at_ns).collect::<Vec<_>>();
        assert_eq!(stamps.len(), 3);
        assert!(stamps.is_sorted() && stamps[2] <= after_ns);
        assert!(stamps[0] >= before_ns, "{stamps:?} after {before_ns}");
    }

    #[test]
    fn a_timestamp_within_the_read_interval_is_kept() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let trace = scratch.path().join("trace.jsonl");
        let mut translation = Translation::new(NodeId(2), Box::new(LeaderTerms), trace).expect("a trace");
        let before_ns = monotonic_ns();
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).expect("past 1970");
        // The conversion reads two clocks, and is late by any delay between them. So this interval has no
        // end.
        let at_ns = translation.stamp(u64::try_from(wall.as_nanos()).ok(), u64::MAX);
        assert!((before_ns..=monotonic_ns()).contains(&at_ns), "{at_ns} after {before_ns}");
    }

    /// If a node is restarted at once, the next read returns lines from before and after the restart.
    #[test]
    fn the_exit_event_is_between_the_lines_before_and_after_a_restart() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let dir = scratch.path();
        let log = dir.join("stderr.log");
        let trace = dir.join("trace.jsonl");
        let append = |path: &PathBuf, text: &str| {
            let mut file = File::options().append(true).create(true).open(path).expect("a file");
            file.write_all(text.as_bytes()).expect("it can be written");
        };
        let leads = |term| TraceEvent::Role { role: Role::Leader, term };
        let line = |term| TraceLine { at_ns: 1, event: leads(term) }.to_json(NodeId(2));
        let events = || {
            let text = std::fs::read_to_string(&trace).expect("a trace");
            let (trace, warnings) = Trace::parse(&text, "trace.jsonl", NodeId(2)).expect("a trace");
            assert!(warnings.is_empty(), "{warnings:?}");
            trace.lines().iter().map(|line| line.event.clone()).collect::<Vec<_>>()
        };
        let exit = TraceEvent::Exit;
        let expected = [leads(1), exit.clone(), leads(23), exit.clone()];

        // If the node has written no line, its end is not recorded.
        let observe = Observe::Log { logs: vec![log.clone()], translator: Box::new(LeaderTerms) };
        let mut source =
            TraceSource::new(NodeId(2), observe, trace.clone(), NodeLogs::default()).expect("a trace");
        source.exit().expect("no log yet");
        assert_eq!(events(), []);
        append(&log, "0 1\n0 2");
        source.exit().expect("the log");
        append(&log, "0 23\n");
        source.exit().expect("the log");
        assert_eq!(events(), expected);

        std::fs::remove_file(&trace).expect("the trace is ours");
        let mut source =
            TraceSource::new(NodeId(2), Observe::Trace(trace.clone()), trace.clone(), NodeLogs::default())
                .expect("a trace");
        source.exit().expect("a node that never started");
        assert!(!trace.exists());
        append(&trace, &line(1));
        append(&trace, &line(2)[..9]);
        source.exit().expect("the trace");
        append(&trace, &line(23));
        source.exit().expect("the trace");
        assert_eq!(events(), expected);
    }
}
