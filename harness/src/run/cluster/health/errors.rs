//! Finds panics and errors in the logs of the nodes, while the nodes run.
//!
//! A thread can panic without ending its process, so the exit status does not show every panic. And the
//! stacks that follow a panic can be so long that the end of the log does not show why a node died. Errors do
//! not affect the verdict; reports quote them.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use evidence::history::Resource;
use evidence::text::identity;
use evidence::text::log_lines::{is_logged_error, printable};
use nix::sys::signal::Signal;
use systems::{NodeSpec, System};

use super::crash_report::{CrashReport, Severity, last_message};
use super::shortages::refusals_in;
use crate::run::observer::{Excess, Tail};
use crate::run::overload::elapsed;

const STOP_LIMIT: Duration = Duration::from_nanos(checkers::STOP_LIMIT);
/// The minimum time between two reported errors of a node. Of the errors in between, the last one is
/// reported.
pub(crate) const ERROR_PERIOD: Duration = Duration::from_secs(1);
/// How often the same panic of a node is reported.
const REPETITIONS_MAX: usize = 3;
/// A report of a crash that is still incomplete after this time is taken as it is. Symbols for a backtrace
/// load slowly.
const REPORT_LIMIT: Duration = Duration::from_secs(3);
/// The position of the standard error in [`Errors::streams`].
const STANDARD_ERROR: usize = 1;
const LINE_CHARS: usize = 400;
const LINE_BYTES: usize = 64 << 10;
/// The number of lines that are searched for the place of a crash, or for the last message of a node.
const LINES_MAX: usize = 100;
/// The number of log lines that are recorded with an unexpected exit. The reason often precedes a stack
/// trace.
const LOG_LINES: usize = 30;

/// A line of a log, and whether it reports a panic.
pub(crate) type ErrorLine = (bool, String);

/// What the logs show about the end of a node.
pub(crate) struct LoggedEnd {
    /// The last report of a crash that can have ended the node.
    pub report: Option<(Severity, String)>,
    /// The message of a node that ended without a report.
    pub last_message: Option<String>,
    /// The last line of each log.
    pub lines: Vec<String>,
    /// The last lines of the process, from the log that it wrote last.
    pub log: Vec<String>,
    /// Whether the disk of the node had just returned an error.
    pub after_disk_error: bool,
}

/// The standard output or the standard error of a node.
struct OutputStream {
    tail: Tail,
    /// The report whose message or place is still to come, with the time of its first line and the number of
    /// its lines.
    open: Option<(CrashReport, Instant, usize)>,
    /// The last lines of the current process, each with the time at which it was read.
    recent: VecDeque<(Instant, String)>,
}

impl OutputStream {
    /// When the first line of the open report was read.
    fn opened_at(&self) -> Option<Instant> {
        self.open.as_ref().map(|(_, at, _)| *at)
    }
}

/// The errors of one node.
pub(crate) struct Errors {
    /// The standard error comes last, because it is more likely to explain an end.
    streams: [OutputStream; 2],
    aborts_on_disk_error: bool,
    /// The number of operations that the disk of the node has refused.
    disk_errors: u64,
    /// When the disk last refused an operation of the current process.
    disk_error_at: Option<Instant>,
    /// The last report of the current process that can end it.
    last_report: Option<(Instant, Severity, String)>,
    /// The panics that the logger of the current process has announced.
    announced: Vec<String>,
    /// How often each panic has occurred, by its identity.
    panics: BTreeMap<String, usize>,
    /// Panics after a disk error, which count unless the process ends within [`STOP_LIMIT`].
    held_back: Vec<(Instant, String)>,
    /// The processes that have crashed without a report, by name. They wait for [`ERROR_PERIOD`], in case the
    /// node ends with them.
    crashed_children: Vec<(Instant, String, Signal)>,
    /// Lines that are reported at once.
    unreported: Vec<ErrorLine>,
    unreported_error: Option<String>,
    reported_at: Option<Instant>,
    /// When the node was last refused each resource.
    pub(crate) refusals: BTreeMap<Resource, Instant>,
}

impl Errors {
    pub(crate) fn new(node: &NodeSpec, system: &System) -> Self {
        let stream = |path| OutputStream { tail: Tail::new(path), open: None, recent: VecDeque::new() };
        Self {
            streams: [node.stdout(), node.stderr()].map(stream),
            aborts_on_disk_error: !system.node.handles_disk_errors,
            disk_errors: 0,
            disk_error_at: None,
            last_report: None,
            announced: Vec::new(),
            panics: BTreeMap::new(),
            held_back: Vec::new(),
            crashed_children: Vec::new(),
            unreported: Vec::new(),
            unreported_error: None,
            reported_at: None,
            refusals: BTreeMap::new(),
        }
    }

    /// Reads the new lines of the logs. `disk_errors` returns the number of operations that the disk has
    /// refused so far. If the node or the run `has_ended`, unfinished lines and reports are taken as they
    /// are.
    pub(crate) fn read(&mut self, has_ended: bool, disk_errors: impl FnOnce() -> u64) {
        // Parsing can take long on a busy machine, and the rest of a report may arrive meanwhile. So a report
        // is overdue only if it already was before the logs were read.
        let overdue =
            self.streams.each_ref().map(|stream| stream.opened_at().filter(|at| elapsed(*at) > REPORT_LIMIT));

        // The observer reports a log that cannot be read.
        let added = self.streams.each_mut().map(|stream| stream.tail.read(has_ended).unwrap_or_default());

        // A disk error precedes the panic that it causes, so the counter must be read after the logs.
        let disk_errors = disk_errors();
        if std::mem::replace(&mut self.disk_errors, disk_errors) < disk_errors {
            self.disk_error_at = Some(Instant::now());
        }

        for (stream, added) in added.iter().enumerate() {
            let added = systems::checkout::with_real_paths(added);
            self.refusals.extend(refusals_in(&added).map(|resource| (resource, Instant::now())));
            // A hundred long lines would fill the memory, and no report needs their ends.
            for line in added.lines().map(|line| &line[..line.floor_char_boundary(LINE_BYTES)]) {
                self.read_line(stream, line);
            }
            if let Some(error) = added.lines().rfind(|line| is_logged_error(line)) {
                self.unreported_error = Some(printable(error, LINE_CHARS));
            }
            if has_ended || self.streams[stream].opened_at() == overdue[stream] {
                self.close_report(stream);
            }
        }
    }

    /// The limit beyond which a log was not read, so that a panic may be missing.
    pub(crate) fn excess(&self) -> Option<Excess> {
        self.streams.iter().find_map(|stream| stream.tail.excess.clone())
    }

    fn read_line(&mut self, stream: usize, line: &str) {
        let recent = &mut self.streams[stream].recent;
        if recent.len() == LINES_MAX {
            recent.pop_front();
        }
        recent.push_back((Instant::now(), line.to_owned()));
        self.last_report.take_if(|(_, severity, _)| {
            *severity == Severity::Traceback && last_message([line].into_iter()).is_some()
        });

        // A shell reports a signal on the standard error. Elsewhere, `Aborted` is only a word.
        let earlier = self.streams[stream].recent.iter().map(|(_, line)| line.as_str());
        let new = CrashReport::beginning_with(line).map(|new| new.after(earlier)).filter(|new| {
            new.severity() != Severity::Signal || stream == STANDARD_ERROR || line != "Aborted"
        });
        // The message of a panic may contain `FATAL`, and a traceback follows the exception of a thread.
        let can_continue =
            |new: &CrashReport| matches!(new.severity(), Severity::Fatal | Severity::Traceback);
        match (&mut self.streams[stream].open, new) {
            (Some((report, _, lines)), new)
                if new.as_ref().is_none_or(|new| can_continue(new) && report.lacks_message()) =>
            {
                report.add(line);
                *lines += 1;
            }
            (_, Some(new)) => {
                self.close_report(stream);
                self.streams[stream].open = Some((new, Instant::now(), 1));
            }
            (_, None) => {}
        }
        if self.streams[stream]
            .open
            .as_ref()
            .is_some_and(|(report, _, lines)| *lines >= LINES_MAX || report.describe().1)
        {
            self.close_report(stream);
        }
    }

    fn close_report(&mut self, stream: usize) {
        let Some((report, at, _)) = self.streams[stream].open.take() else { return };
        let (mut text, _) = report.describe();
        let severity = report.severity();

        // One panic has one report: the first, because the process may end before its runtime prints another.
        if let Some(first) = self.announced.iter().rfind(|first| report.repeats(first)) {
            self.last_report = Some((Instant::now(), severity, first.clone()));
            return;
        }
        if report.announces_panic() {
            self.announced.push(text.clone());
        }

        if severity == Severity::Signal {
            // The tracer has already reported the crash that the shell now logs. Count it once.
            self.crashed_children.pop();
        }
        if severity == Severity::Signal {
            match self.last_report.clone().filter(|(earlier, ..)| earlier.elapsed() < ERROR_PERIOD) {
                Some((_, Severity::Panic | Severity::MemoryError, _)) => return,
                Some((_, Severity::Fatal, fatal)) => text = fatal,
                // A program that aborts has usually just said why.
                _ if text == "Aborted" => {
                    let before = self.streams[stream]
                        .recent
                        .iter()
                        .rev()
                        .skip(1)
                        .filter(|(at, _)| at.elapsed() < ERROR_PERIOD)
                        .map(|(_, line)| line.as_str());
                    text = last_message(before.rev()).unwrap_or(text);
                }
                _ => {}
            }
        }

        // Further fatal lines usually only announce the exit.
        let follows_fatal = self
            .last_report
            .as_ref()
            .is_some_and(|(earlier, was, _)| *was == Severity::Fatal && earlier.elapsed() < ERROR_PERIOD);
        if severity != Severity::Survived && !(severity == Severity::Fatal && follows_fatal) {
            self.last_report = Some((Instant::now(), severity, text.clone()));
        }

        match severity {
            Severity::Fatal | Severity::Traceback => {}
            Severity::Panic | Severity::Signal if self.aborts_on_disk_error && self.had_disk_error() => {
                self.held_back.push((at, text.clone()));
                self.unreported.push((false, text));
            }
            Severity::Panic | Severity::Signal | Severity::MemoryError | Severity::Survived => {
                self.unreported.push((true, text));
            }
        }
    }

    /// Notes that a signal has ended a process of the node. If the log has just reported a crash, this is the
    /// same one.
    pub(crate) fn add_child(&mut self, program: String, signal: Signal) {
        let is_logged = self.last_report.as_ref().is_some_and(|(at, severity, _)| {
            at.elapsed() < ERROR_PERIOD && !matches!(severity, Severity::Fatal | Severity::Traceback)
        });
        if !is_logged && is_crash_signal(signal, self.aborts_on_disk_error && self.had_disk_error()) {
            self.crashed_children.push((Instant::now(), program, signal));
        }
    }

    pub(crate) fn forget_children(&mut self, ended_by: Signal) {
        self.crashed_children.retain(|(.., signal)| *signal != ended_by);
    }

    /// Describes the crashes of processes that must be recorded now.
    pub(crate) fn take_crashed_children(&mut self, is_last: bool) -> Vec<String> {
        let due = self.crashed_children.extract_if(.., |(at, ..)| is_last || elapsed(*at) >= ERROR_PERIOD);
        due.map(|(_, program, signal)| format!("{program}: {signal}")).collect()
    }

    pub(crate) fn has_unreported_panic(&self) -> bool {
        self.unreported.iter().any(|(is_panic, _)| *is_panic)
    }

    fn had_disk_error(&self) -> bool {
        self.disk_error_at.is_some_and(|at| elapsed(at) < STOP_LIMIT)
    }

    /// Notes that the node has ended. Nothing that this process logged or received explains the end of the
    /// next one.
    ///
    /// If the exit status says that it `has_panicked`, its last panic is the cause, however long the exit
    /// took.
    pub(crate) fn end(&mut self, has_panicked: bool) -> LoggedEnd {
        let after_disk_error = self.had_disk_error();
        self.disk_error_at = None;
        self.held_back.clear();
        self.announced.clear();
        self.unreported_error = None;

        let log = self.log_tail();
        let mut lines = Vec::new();
        let mut recent = Vec::new();
        for stream in &mut self.streams {
            // Many programs print their help text after any error.
            if let Some(help) = stream.recent.iter().rposition(|(_, line)| line == "Usage:") {
                stream.recent.truncate(help);
            }
            if let Some((_, line)) = stream.recent.back() {
                lines.push(line.clone());
            }
            recent.extend(stream.recent.drain(..).filter(|(at, _)| elapsed(*at) < STOP_LIMIT));
        }

        let message_since = |from: Option<Instant>| {
            last_message(recent.iter().filter(|(at, _)| Some(*at) > from).map(|(_, line)| line.as_str()))
        };

        let mut report = None;
        let last = self.last_report.take();
        if has_panicked && let Some((_, Severity::Panic, text)) = last {
            report = Some((Severity::Panic, text));
        } else if let Some((at, severity, text)) = last
            && elapsed(at) < STOP_LIMIT
        {
            report = match message_since(Some(at + ERROR_PERIOD)) {
                None => Some((severity, text)),
                // A later message may be the real reason. Append it, so that a known fatal line cannot hide a
                // new crash.
                Some(later) if severity == Severity::Fatal => {
                    Some((severity, format!("{text}; then {later}")))
                }
                // The node logged further messages long after a panic, so it survived that panic, and exited
                // for another reason.
                Some(_) => None,
            };
        }

        LoggedEnd { report, last_message: message_since(None), lines, log, after_disk_error }
    }

    /// The last lines of the stream to which the node wrote last.
    fn log_tail(&self) -> Vec<String> {
        let logs = self.streams.iter().map(|stream| &stream.recent);
        let last = logs.max_by_key(|lines| lines.back().map(|(at, _)| *at)).expect("there are two streams");
        let older = last.len().saturating_sub(LOG_LINES);
        last.iter().skip(older).map(|(_, line)| printable(line, LINE_CHARS)).collect()
    }

    /// Notes that the harness has killed the node. The node has survived a panic unless it was probably about
    /// to stop.
    pub(crate) fn kill(&mut self) {
        let survived = self.held_back.drain(..).filter(|(at, _)| elapsed(*at) > ERROR_PERIOD);
        self.unreported.extend(survived.map(|(_, text)| (true, text)));
        self.disk_error_at = None;
        self.last_report = None;
        self.announced.clear();
        // Otherwise this error would be recorded after the restart, and attributed to the next process.
        self.unreported_error = None;
        self.streams.iter_mut().for_each(|stream| stream.recent.clear());
    }

    /// Returns the lines that must be recorded now. With `is_last`, no error is held back.
    pub(crate) fn take(&mut self, is_last: bool) -> Vec<ErrorLine> {
        let is_due = is_last || self.reported_at.is_none_or(|at| at.elapsed() >= ERROR_PERIOD);
        let error = self.unreported_error.take_if(|_| is_due).map(|error| (false, error));
        if error.is_some() {
            self.reported_at = Some(Instant::now());
        }
        // At the end of a run, a node that has neither stopped nor been restarted has survived its panic.
        let survived = self.held_back.extract_if(.., |(at, _)| is_last || elapsed(*at) >= STOP_LIMIT);
        let panics = self.unreported.drain(..).chain(survived.map(|(_, text)| (true, text)));
        let mut lines = panics.collect::<Vec<_>>();
        lines.retain(|(panic, text)| {
            let times = self.panics.entry(identity(text)).or_default();
            *times += usize::from(*panic);
            *times <= REPETITIONS_MAX
        });
        lines.extend(error);
        lines
    }
}

/// Whether a process that this signal has ended has crashed. With `may_abort`, an abort is a deliberate stop.
pub(crate) fn is_crash_signal(signal: Signal, may_abort: bool) -> bool {
    use Signal::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
    matches!(signal, SIGSEGV | SIGBUS | SIGILL | SIGFPE | SIGTRAP) || (signal == SIGABRT && !may_abort)
}
