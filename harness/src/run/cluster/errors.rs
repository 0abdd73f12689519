//! Finds panics and errors in the logs of the nodes, while the nodes run.
//!
//! A thread can panic without ending its process, so the exit status does not show every panic. Errors do not affect the
//! verdict; reports quote them.

use std::time::{Duration, Instant};

use checkers::STOP_LIMIT_NS;
use checkers::log_lines::{is_error, printable};
use regex::Regex;
use systems::{Facts, NodeSpec};

use crate::run::observer::Tail;

/// The minimum time between two reported errors of a node. Of the errors in between, the last one is reported.
const ERROR_PERIOD: Duration = Duration::from_secs(1);
/// The maximum number of panics that are reported for a node.
const PANICS_MAX: usize = 10;
const STOP_LIMIT: Duration = Duration::from_nanos(STOP_LIMIT_NS);
const LINE_CHARS: usize = 400;

/// A line of a log, and whether it reports a panic.
pub(super) type ErrorLine = (bool, String);

/// The errors of one node.
pub(super) struct Errors {
    logs: [Tail; 2],
    panic: Regex,
    aborts_on_disk_error: bool,
    /// The number of operations that the disk of the node has refused.
    disk_errors: u64,
    /// When the disk last refused an operation of the current process.
    disk_error_at: Option<Instant>,
    panics: usize,
    /// Panics after a disk error, which count unless the process ends within [`STOP_LIMIT`].
    held_back: Vec<(Instant, String)>,
    /// Lines that are reported at once.
    unreported: Vec<ErrorLine>,
    unreported_error: Option<String>,
    reported_at: Option<Instant>,
}

impl Errors {
    pub(super) fn new(node: &NodeSpec, facts: &Facts) -> Self {
        Self {
            logs: [node.stdout(), node.stderr()].map(Tail::new),
            panic: Regex::new(facts.panic_pattern).expect("descriptions are checked when they are read"),
            aborts_on_disk_error: facts.aborts_on_disk_error,
            disk_errors: 0,
            disk_error_at: None,
            panics: 0,
            held_back: Vec::new(),
            unreported: Vec::new(),
            unreported_error: None,
            reported_at: None,
        }
    }

    /// Reads the new lines of the logs. `disk_errors` returns the number of operations that the disk has refused so far.
    pub(super) fn read(&mut self, disk_errors: impl FnOnce() -> u64) {
        // The observer reports a log that cannot be read.
        let added = self.logs.iter_mut().flat_map(|log| log.read().unwrap_or_default()).collect::<Vec<_>>();
        // A disk error precedes the panic that it causes, so the counter must be read after the logs.
        let disk_errors = disk_errors();
        if std::mem::replace(&mut self.disk_errors, disk_errors) < disk_errors {
            self.disk_error_at = Some(Instant::now());
        }
        let added = String::from_utf8_lossy(&added);
        let lines = added.lines().collect::<Vec<_>>();
        let error = lines.iter().rfind(|line| is_error(line)).map(|line| printable(line, LINE_CHARS));
        for (at, _) in lines.iter().enumerate().filter(|(_, line)| self.panic.is_match(line)) {
            // Rust prints the message of a panic in the next line.
            let text = printable(lines[at..lines.len().min(at + 2)].join(" ").trim(), LINE_CHARS);
            let is_held_back = self.may_abort();
            self.held_back.extend(is_held_back.then(|| (Instant::now(), text.clone())));
            self.unreported.push((!is_held_back, text));
        }
        self.unreported_error = error.or(self.unreported_error.take());
    }

    /// Returns whether a panic or an abort would now be a deliberate stop.
    fn may_abort(&self) -> bool {
        self.aborts_on_disk_error && self.disk_error_at.is_some_and(|at| at.elapsed() < STOP_LIMIT)
    }

    /// Notes that the node has ended by itself. Returns whether it may have stopped on purpose.
    pub(super) fn end(&mut self) -> bool {
        self.held_back.clear();
        let may_abort = self.may_abort();
        self.disk_error_at = None;
        may_abort
    }

    /// Notes that the harness has killed the node. An error that the process received does not explain an abort of the next process. The node
    /// has survived a panic unless it was probably about to stop.
    pub(super) fn kill(&mut self) {
        self.disk_error_at = None;
        let survived = self.held_back.drain(..).filter(|(at, _)| at.elapsed() > ERROR_PERIOD);
        self.unreported.extend(survived.map(|(_, text)| (true, text)));
    }

    /// Returns the lines that must be recorded now. With `is_last`, no error is held back.
    pub(super) fn take(&mut self, is_last: bool) -> Vec<ErrorLine> {
        let is_due = is_last || self.reported_at.is_none_or(|at| at.elapsed() >= ERROR_PERIOD);
        let error = self.unreported_error.take_if(|_| is_due).map(|error| (false, error));
        if error.is_some() {
            self.reported_at = Some(Instant::now());
        }
        // At the end of a run, a node that has neither stopped nor been restarted has survived its panic.
        let survived = self.held_back.extract_if(.., |(at, _)| is_last || at.elapsed() >= STOP_LIMIT);
        let panics = self.unreported.drain(..).chain(survived.map(|(_, text)| (true, text)));
        let mut lines = panics.collect::<Vec<_>>();
        lines.retain(|&(panic, _)| {
            self.panics += usize::from(panic);
            self.panics <= PANICS_MAX
        });
        lines.extend(error);
        lines
    }
}
