//! Writes the history of a run to disk during the run.
//!
//! Each event is one line, written with one `write` call. So if the harness dies, the history contains all events up to
//! that moment. The recorder sets the time of an event while it holds the lock that orders the lines. An invocation is
//! recorded before the client sends the request, and a completion after the client has received the response. So the
//! recorded interval of an operation contains its real interval. A recorded interval that is too wide can hide an
//! anomaly. A recorded interval that is too narrow could make the checkers report an anomaly that did not happen.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use checkers::history::{
    Completion, Event, FaultPhase, Header, NodeId, Op, Outcome, Phase, ProcessId, Time, write_line,
};
use checkers::linearizable::{StreamChecker, Violation};
use nemesis::actor::FaultRecord;
use nemesis::faults::heal::FINAL_HEAL;
use nemesis::mutant;

use crate::error::{Error, Result};
use crate::os::clock::Clock;
use crate::os::stop::Stop;
use crate::run::self_check::Ledger;

/// The history of one run, shared by all threads and tasks that record events.
pub struct Recorder {
    clock: Clock,
    path: PathBuf,
    writer: Mutex<Writer>,
    next_process: AtomicU32,
    counts: Counts,
    overloaded: AtomicU64,
    ledger: Ledger,
    in_force: Mutex<Vec<ActiveFault>>,
    /// The first write error. A write error ends the run, because the checkers cannot judge events that are not
    /// recorded.
    write_error: Mutex<Option<Error>>,
    stop: Stop,
}

/// A fault that is injected and not yet healed: the number of its injection, its name, and the affected nodes.
type ActiveFault = (Option<usize>, String, Vec<NodeId>);

/// The history file, and the checker that reads the events during the run. One lock protects the file and the checker,
/// so that both receive all events in the same order.
struct Writer {
    file: File,
    /// Checks operations during the run, if requested by [`Recorder::judge_live`].
    stream_checker: Option<StreamChecker>,
    /// The first violation that `stream_checker` found.
    violation: Option<Violation>,
}

/// The number of completed operations so far, for the progress line.
#[derive(Debug, Default)]
pub struct Counts {
    /// Operations that succeeded.
    pub ok: AtomicU64,
    /// Operations that failed without an effect.
    pub fail: AtomicU64,
    /// Operations whose outcome is unknown.
    pub info: AtomicU64,
}

impl Recorder {
    /// Creates the history file with its header. Returns an error if the file exists, so that no history is
    /// overwritten.
    pub(crate) fn create(
        path: &Path,
        clock: Clock,
        header: &Header,
        ledger: Ledger,
        stop: Stop,
    ) -> Result<Self> {
        let mut file = File::options()
            .append(true)
            .create_new(true)
            .open(path)
            .map_err(|error| Error::io("create the history", path, &error))?;
        file.write_all((header.to_line() + "\n").as_bytes())
            .map_err(|error| Error::io("write the history", path, &error))?;
        Ok(Self {
            clock,
            path: path.to_owned(),
            writer: Mutex::new(Writer { file, stream_checker: None, violation: None }),
            next_process: AtomicU32::new(0),
            counts: Counts::default(),
            overloaded: AtomicU64::new(0),
            ledger,
            in_force: Mutex::default(),
            write_error: Mutex::new(None),
            stop,
        })
    }

    /// Enables the check of operations during the run. The recorder stops the run as soon as the recorded events prove
    /// a violation.
    pub fn judge_live(&self) {
        self.writer.lock().expect("no thread panics while recording").stream_checker =
            Some(StreamChecker::new());
    }

    /// The violation that ended the run early, if any.
    pub fn violation(&self) -> Option<Violation> {
        self.writer.lock().expect("no thread panics while recording").violation.clone()
    }

    /// A process number that has not been used in this run.
    pub fn new_process(&self) -> ProcessId {
        ProcessId(self.next_process.fetch_add(1, Ordering::Relaxed))
    }

    /// Records an operation that is about to be sent.
    pub fn invoke(&self, process: ProcessId, node: NodeId, op: &Op) {
        self.record(|time| Event::Invoke { time, process, node: Some(node), op: op.clone() });
    }

    /// Records the completion of an operation.
    pub fn complete(&self, process: ProcessId, completion: &Completion) {
        if mutant::is("recorder-drops-completions") {
            return;
        }
        let count = match completion {
            Completion::Ok(_) => &self.counts.ok,
            Completion::Fail { .. } => &self.counts.fail,
            Completion::Info { .. } => &self.counts.info,
        };
        count.fetch_add(1, Ordering::Relaxed);
        let dated = |time| if mutant::is("recorder-misdates-completions") { time / 2 } else { time };
        self.record(|time| Event::Complete { time: dated(time), process, completion: completion.clone() });
    }

    /// Records an injection or a heal by the nemesis.
    pub fn fault(&self, record: &FaultRecord) {
        let FaultRecord { injection, fault, phase, nodes, receipt, .. } = record;
        let mut in_force = self.in_force.lock().expect("no thread panics while holding this lock");
        match *phase {
            FaultPhase::Inject if receipt.outcome == Outcome::Installed => {
                in_force.push((*injection, fault.clone(), nodes.clone()));
            }
            FaultPhase::Inject => (),
            FaultPhase::Heal if fault == FINAL_HEAL => in_force.clear(),
            FaultPhase::Heal => in_force.retain(|(healed, ..)| healed != injection),
        }
        drop(in_force);
        self.record(|time| record.clone().into_event(time));
    }

    /// Records that a node ended without being killed by the harness.
    pub fn death(&self, node: NodeId, status: &str, crash: bool, log: &[String]) {
        self.record(|time| Event::Death { time, node, status: status.to_owned(), crash, log: log.to_vec() });
    }

    /// Records an error or a panic in the log of a node.
    pub(crate) fn node_error(&self, node: NodeId, panic: bool, text: String) {
        self.record(|time| Event::NodeError { time, node, panic, text });
    }

    /// The total time for which the machine has been overloaded, in nanoseconds.
    pub(crate) fn overloaded(&self) -> Time {
        self.overloaded.load(Ordering::Relaxed)
    }

    /// Records that the machine was overloaded during the `period` that ends now.
    pub(crate) fn overload(&self, period: Duration, slowdown: u32) {
        self.overloaded.fetch_add(period.as_nanos() as Time, Ordering::Relaxed);
        self.record(|time| Event::Overload {
            time,
            began: time.saturating_sub(period.as_nanos() as Time),
            slowdown,
        });
    }

    /// Records the start of a phase.
    pub fn phase(&self, phase: Phase) {
        self.record(|time| Event::Phase { time, phase });
    }

    /// The faults that are injected and not yet healed, each with its nodes.
    pub fn in_force(&self) -> Vec<(String, Vec<NodeId>)> {
        let in_force = self.in_force.lock().expect("no thread panics while holding this lock");
        in_force.iter().map(|(_, fault, nodes)| (fault.clone(), nodes.clone())).collect()
    }

    /// The number of completed operations so far.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The ledger in which the clients note their operations. The recorder never writes to it.
    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Ends the recording and syncs the file.
    ///
    /// # Errors
    ///
    /// Fails if an event could not be written, or if the file cannot be synced.
    pub fn finish(self) -> Result<()> {
        if let Some(error) = self.write_error.into_inner().expect("no thread panics while recording") {
            return Err(error);
        }
        let writer = self.writer.into_inner().expect("no thread panics while recording");
        writer.file.sync_all().map_err(|error| Error::io("write the history", &self.path, &error))
    }

    fn record(&self, event: impl FnOnce(Time) -> Event) {
        let mut writer = self.writer.lock().expect("no thread panics while recording");
        // After a write error, record no more events. The write error may have left a partly written line in the
        // history. Readers ignore a partly written line at the end of the history, but reject a history with a partly
        // written line in the middle.
        if self.write_error.lock().expect("no thread panics while recording").is_some() {
            return;
        }
        let now = self.clock.now();
        let event = event(if mutant::is("recorder-misdates-events") { now - now % 10_000_000 } else { now });
        let line = write_line(&event) + "\n";
        if let Err(error) = writer.file.write_all(line.as_bytes()) {
            let mut write_error = self.write_error.lock().expect("no thread panics while recording");
            write_error.get_or_insert_with(|| Error::io("write the history", &self.path, &error));
            self.stop.request();
        }
        if let Some(violation) =
            writer.stream_checker.as_mut().and_then(|stream_checker| stream_checker.on_event(&event))
        {
            // The first violation stops the run. Events that are recorded while the run stops are judged after the run,
            // with the whole history.
            writer.stream_checker = None;
            writer.violation = Some(violation);
            self.stop.request();
        }
    }
}
