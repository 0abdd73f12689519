//! Turns the new lines of a node's logs into events, and marks the places where that is not reliable.
//!
//! The patterns belong to the [`Translator`], which expects one log of whole lines. This module provides that
//! log: it [merges](super::streams) the streams, and follows a line that has no end yet.

use evidence::history::MILLISECOND;
use evidence::text::log_lines::{EVENTS_PER_SECOND_MAX, printable};
use evidence::trace::{LogFlaw, TraceEvent, UnreliableLog};
use systems::{LogLine, Meaning, Translator};

use super::streams::{MatchedLine, Streams};
use super::tail::NewLines;

/// The length up to which a trace quotes a line of a log.
pub(crate) const QUOTED_CHARS: usize = 400;

/// The interpretation of the logs of one node, over all of its restarts.
pub(crate) struct Interpreter {
    pub(crate) translator: Box<dyn Translator>,
    /// The state of each log. Its lines are merged with those of all earlier logs.
    logs: Vec<(Streams, Option<Unfinished>)>,
    /// The flaws that the trace has. Only the first of each kind matters.
    marked: Vec<LogFlaw>,
    /// The start of the current second, and the number of lines with events in it.
    second: (u64, usize),
}

/// A line that was translated before its end.
struct Unfinished {
    text: String,
    meaning: Meaning,
    /// The last time at which the log did not have it.
    absent_ns: u64,
}

/// The times at which the previous read of the logs began, and at which this one has ended.
#[derive(Clone, Copy)]
pub(crate) struct ReadTimes {
    pub(crate) absent_ns: u64,
    pub(crate) now_ns: u64,
}

/// A line with its events.
pub(crate) type Translated = (String, LogLine);

impl Interpreter {
    pub(crate) fn new(translator: Box<dyn Translator>) -> Self {
        Self { translator, logs: Vec::new(), marked: Vec::new(), second: (0, 0) }
    }

    /// Translates what each log has got since the last call.
    pub(crate) fn read(&mut self, added: &[NewLines], times: ReadTimes) -> Vec<Translated> {
        let mut translated = Vec::new();
        let mut merged = Vec::new();
        self.logs.resize_with(added.len(), Default::default);
        for (log, lines) in added.iter().enumerate() {
            let matched = self.matched_lines(log, lines, times, &mut translated);
            merged = if log == 0 { matched } else { self.logs[log].0.merge([merged, matched], times.now_ns) };
        }

        for MatchedLine { text, meaning, is_order_guessed, is_copy } in merged {
            if self.marked.contains(&LogFlaw::Flood) {
                break;
            }
            if let Some(flaw) = meaning.flaw.or(is_order_guessed.then_some(LogFlaw::UnknownOrder)) {
                translated.extend(self.mark(flaw, &meaning.field, &text, times));
            }
            if is_copy || meaning.flaw.is_some() {
                continue;
            }

            let line = self.translator.read(&text);
            if line.events.is_empty() {
                continue;
            }
            if self.exceeds_rate(times.now_ns) {
                translated.extend(self.mark(LogFlaw::Flood, "", &text, times));
            }
            translated.push((text, line));
        }
        translated
    }

    /// Ends the logs of a process. Its buffers are lost, so no copy and no end of a line can follow.
    pub(crate) fn exit(&mut self, now_ns: u64) -> Vec<Translated> {
        let unfinished = std::mem::take(&mut self.logs).into_iter().filter_map(|(_, line)| line);
        let mark = |Unfinished { text, meaning, absent_ns }| {
            self.mark(LogFlaw::Unfinished, &meaning.field, &text, ReadTimes { absent_ns, now_ns })
        };
        unfinished.filter_map(mark).collect()
    }

    /// Returns the lines of one log that are new and match a pattern. Adds a mark if one continues a line
    /// that was translated too early.
    fn matched_lines(
        &mut self,
        log: usize,
        added: &NewLines,
        times: ReadTimes,
        marks: &mut Vec<Translated>,
    ) -> Vec<MatchedLine> {
        let mut matched = Vec::new();
        if self.marked.contains(&LogFlaw::Flood) {
            return matched;
        }

        let ended = added.ended.lines().map(|text| (text, true));
        let last = added.unfinished.as_deref().filter(|text| self.translator.is_whole(text));
        for (text, has_end) in ended.chain(last.map(|text| (text, false))) {
            let earlier = self.logs[log].1.take();
            let meaning = self.translator.inspect(text);
            let mut absent_ns = times.absent_ns;
            let mut is_new = true;

            if let Some(earlier) = earlier {
                absent_ns = earlier.absent_ns;
                let rest = text.strip_prefix(&earlier.text).and_then(|rest| self.translator.inspect(rest));
                // The rest of a line may hold the term of the role in its first part.
                let is_joined = rest.is_some_and(|rest| {
                    (rest.role.is_some() && earlier.meaning.role.is_some())
                        || (rest.term.is_some() && earlier.meaning.term.is_some())
                });
                let has_changed = meaning.as_ref() != Some(&earlier.meaning);
                let flaw =
                    is_joined.then_some(LogFlaw::Joined).or(has_changed.then_some(LogFlaw::Unfinished));
                let times = ReadTimes { absent_ns, ..times };
                marks.extend(flaw.and_then(|flaw| self.mark(flaw, &earlier.meaning.field, text, times)));
                is_new = has_changed && !is_joined;
            }

            let Some(meaning) = meaning else { continue };
            if !has_end {
                self.logs[log].1 =
                    Some(Unfinished { text: text.to_owned(), meaning: meaning.clone(), absent_ns });
            }
            if is_new {
                matched.push(MatchedLine {
                    text: text.to_owned(),
                    meaning,
                    is_order_guessed: false,
                    is_copy: false,
                });
            }
        }
        matched
    }

    fn exceeds_rate(&mut self, now_ns: u64) -> bool {
        let (start_ns, lines) = &mut self.second;
        if now_ns >= *start_ns + 1000 * MILLISECOND {
            *start_ns = now_ns;
            *lines = 0;
        }
        *lines += 1;
        *lines > EVENTS_PER_SECOND_MAX
    }

    fn mark(&mut self, flaw: LogFlaw, field: &str, text: &str, times: ReadTimes) -> Option<Translated> {
        if self.marked.contains(&flaw) {
            return None;
        }
        self.marked.push(flaw);
        let event = unreliable(flaw, field, text, times.now_ns.saturating_sub(times.absent_ns));
        Some((text.to_owned(), LogLine { events: vec![event], ..LogLine::default() }))
    }
}

/// The event that marks a flaw in this line.
pub(super) fn unreliable(flaw: LogFlaw, field: &str, line: &str, age_ns: u64) -> TraceEvent {
    let line = printable(line, QUOTED_CHARS / 2);
    TraceEvent::UnreliableLog(Box::new(UnreliableLog { flaw, field: field.to_owned(), line, age_ns }))
}
