//! Writes the history of a run to disk during the run.
//!
//! Each event is one line, written with one `write` call. So if the harness dies, the history contains all
//! events up to that moment. The recorder sets the time of an event while it holds the lock that orders the
//! lines. An invocation is recorded before the client sends the request, and a completion after the client
//! has received the response. So the recorded interval of an operation contains its real interval. A recorded
//! interval that is too wide can hide a violation. A recorded interval that is too narrow could make the
//! checkers report a violation that did not happen.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use checkers::linearizable::LiveCheck;
use evidence::history::{
    Completion, Event, FINAL_HEAL, FaultAction, Header, MILLISECOND, NodeId, Op, Outcome, ProcessId,
    RunStage, Stepping, Time, write_line,
};
use nemesis::actor::{FaultRecord, Record};
use nix::fcntl::{FallocateFlags, fallocate};
use parking_lot::Mutex;
use sandbox::mutant;
use sandbox::time::stepper;
use systems::error::{Error, Result};

use crate::os::clock::monotonic_ns;
use crate::os::stop::StopRequest;
use crate::plan::{Plan, outline};
use crate::run::ledger::Ledger;

/// This many bytes are allocated beyond the end of the history, so that it can record a full disk.
const RESERVE: i64 = 256 << 10;

/// The history of one run, shared by all threads and tasks that record events.
pub(crate) struct Recorder {
    /// The start of the run, in nanoseconds of `CLOCK_MONOTONIC`.
    origin_ns: u64,
    path: PathBuf,
    writer: Mutex<HistoryWriter>,
    next_process: AtomicU32,
    /// The number of workloads.
    workloads: u32,
    ok_operations: AtomicU64,
    is_abandoned: AtomicBool,
    is_stuck: AtomicBool,
    /// The ledger in which the clients note their operations. The recorder never writes to it.
    pub(super) ledger: Ledger,
    /// The injections that are not yet healed.
    in_force: Mutex<Vec<FaultRecord>>,
    stop: StopRequest,
}

/// The history file, and the checker that reads the events during the run. One lock protects the file and the
/// checker, so that both receive all events in the same order.
struct HistoryWriter {
    /// The file, or the first write error. A write error ends the run, because the checkers cannot judge
    /// events that are not recorded.
    file: io::Result<File>,
    /// Checks operations during the run, if requested by [`Recorder::judge_live`].
    live_check: Option<LiveCheck>,
    /// The key of the first violation that `live_check` found.
    violation: Option<String>,
    /// The time of the latest event.
    last_time: Time,
}

impl Recorder {
    /// Creates the history file with its header, which has the published plan. Returns an error if the file
    /// exists, so that no history is overwritten.
    pub(crate) fn create(path: &Path, header: &Header, plan: &Plan, stop: StopRequest) -> Result<Self> {
        let failed = |error| Error::io("create the history", path, &error);
        let mut file = File::options().append(true).create_new(true).open(path).map_err(failed)?;
        file.write_all((header.to_line_with(&outline::published(plan)) + "\n").as_bytes()).map_err(failed)?;
        reserve_space(&file);
        Ok(Self {
            origin_ns: header.origin_ns,
            path: path.to_owned(),
            writer: Mutex::new(HistoryWriter {
                file: Ok(file),
                live_check: None,
                violation: None,
                last_time: 0,
            }),
            next_process: AtomicU32::new(0),
            workloads: header.workloads().count() as u32,
            ok_operations: AtomicU64::new(0),
            is_abandoned: AtomicBool::new(false),
            is_stuck: AtomicBool::new(false),
            ledger: Ledger::default(),
            in_force: Mutex::default(),
            stop,
        })
    }

    /// Enables the check of operations during the run. The recorder stops the run as soon as the recorded
    /// events prove a violation.
    pub(crate) fn judge_live(&self) {
        self.writer.lock().live_check = Some(LiveCheck::default());
    }

    /// The key of the violation that ended the run early, if any.
    pub(crate) fn violation(&self) -> Option<String> {
        self.writer.lock().violation.clone()
    }

    /// An unused process number for the workload with this position: see [`Header::workload_of`].
    pub(crate) fn new_process(&self, workload: usize) -> ProcessId {
        ProcessId(self.next_process.fetch_add(self.workloads, Ordering::Relaxed) + workload as u32)
    }

    /// Records an operation that is about to be sent.
    pub(crate) fn invoke(&self, process: ProcessId, node: NodeId, op: &Op) {
        self.record(|time| Event::Invoke { time, process, node: Some(node), op: op.clone() });
    }

    /// Records the completion of an operation. `node` has answered it, if the node of the invocation has not.
    pub(crate) fn complete(&self, process: ProcessId, node: Option<NodeId>, completion: &Completion) {
        if mutant::is("recorder-drops-completions") {
            return;
        }
        self.ok_operations.fetch_add(matches!(completion, Completion::Ok(_)).into(), Ordering::Relaxed);
        let dated = |time| if mutant::is("recorder-misdates-completions") { time / 2 } else { time };
        self.record(|time| Event::Complete {
            time: dated(time),
            process,
            node,
            completion: completion.clone(),
        });
    }

    /// Records what the nemesis has done.
    pub(crate) fn nemesis(&self, record: &Record) {
        let received = std::time::Instant::now();
        if let Record::Fault(fault) = record {
            self.follow_fault(fault);
        }

        self.record(|time| {
            // The start is derived from `time`, so the wait for the history counts too. Otherwise, on a busy
            // machine, a node could react to a heal before that heal seems to begin.
            let mut age = received.elapsed();
            // In a stepped run, the nanoseconds of a timestamp only order the events within a millisecond,
            // and a duration does not include them. Add them, so that the start is dated at the beginning of
            // its millisecond.
            if stepper::is_on() {
                age += Duration::from_nanos((self.origin_ns + time) % MILLISECOND);
            }
            record.clone().into_event(time, age)
        });
    }

    fn follow_fault(&self, record: &FaultRecord) {
        let FaultRecord { injection, fault, action, nodes, receipt, .. } = record;
        tracing::info!(%fault, ?action, ?nodes, outcome = ?receipt.outcome, "nemesis");

        match *action {
            FaultAction::Inject if receipt.outcome == Outcome::Installed => {
                self.in_force.lock().push(record.clone());
            }
            FaultAction::Inject => (),
            FaultAction::Heal if fault == FINAL_HEAL => self.in_force.lock().clear(),
            FaultAction::Heal => self.in_force.lock().retain(|active| active.injection != *injection),
        }
    }

    /// The time on the clock of the history.
    pub(crate) fn now(&self) -> Time {
        monotonic_ns() - self.origin_ns
    }

    /// Records the start of a stage.
    pub(crate) fn stage(&self, stage: RunStage) {
        self.record(|time| Event::Stage { time, stage });
    }

    /// When an early end was requested, on the clock of the history.
    pub(super) fn stopped_at(&self) -> Option<Time> {
        Some(self.stop.requested_at_ns()?.saturating_sub(self.origin_ns))
    }

    /// Records how the run was stepped. The event has the time of the one before, because the checkers take
    /// the last time for the end of what was observed.
    pub(super) fn stepping(&self, stepping: Stepping) {
        let time = self.writer.lock().last_time;
        self.record(|_| Event::Stepped { time, stepping: Box::new(stepping) });
    }

    /// The faults that are injected and not yet healed, each with its nodes.
    pub(crate) fn in_force(&self) -> Vec<(String, Vec<NodeId>)> {
        self.in_force.lock().iter().map(|record| (record.fault.clone(), record.nodes.clone())).collect()
    }

    /// The number of operations that have succeeded so far.
    pub(crate) fn ok_operations(&self) -> u64 {
        self.ok_operations.load(Ordering::Relaxed)
    }

    /// Renews the space that is reserved for the next events.
    pub(super) fn reserve_space(&self) {
        self.writer.lock().file.iter().for_each(reserve_space);
    }

    /// Frees the reserved space, and syncs and closes the file, so that no event can follow its appendix.
    /// Fails if an event could not be written, or if the file cannot be synced.
    pub(crate) fn finish(&self) -> Result<()> {
        let failed = |error: &io::Error| Error::io("write the history", &self.path, error);
        let closed = Err(io::Error::other("it is closed"));
        let file = std::mem::replace(&mut self.writer.lock().file, closed).map_err(|error| failed(&error))?;
        let freed = file.metadata().and_then(|metadata| file.set_len(metadata.len()));
        freed.and_then(|()| file.sync_all()).map_err(|error| failed(&error))
    }

    /// Ends the run without waiting for its heals, because it has shown the violation that its caller seeks.
    /// A cluster that `is_stuck` is then asked for its stacks, and any other for its keys.
    pub(super) fn abandon(&self, is_stuck: bool) {
        self.is_stuck.store(is_stuck, Ordering::Relaxed);
        self.is_abandoned.store(true, Ordering::Relaxed);
        self.stop.request();
    }

    /// Whether the run was abandoned while it made no progress.
    pub(super) fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    /// Ends the run early.
    pub(super) fn stop(&self) {
        self.stop.request();
    }

    /// Records an event after which the run cannot go on, and ends the run.
    pub(super) fn record_and_stop(&self, event: impl FnOnce(Time) -> Event) {
        self.record(event);
        self.stop.request();
    }

    /// Records an event, which gets the current time.
    pub(super) fn record(&self, event: impl FnOnce(Time) -> Event) {
        let mut writer = self.writer.lock();
        // After a write error, record no more events. The write error may have left a partly written line in
        // the history. Readers ignore a partly written line at the end of the history, but reject a history
        // with a partly written line in the middle.
        let Ok(file) = &mut writer.file else { return };

        let now = self.now();
        let event = event(if mutant::is("recorder-misdates-events") { now - now % 10_000_000 } else { now });
        let written = file.write_all((write_line(&event) + "\n").as_bytes());
        writer.last_time = event.time();
        if let Err(error) = written {
            writer.file = Err(error);
            self.stop.request();
        }

        // Only the keys of the main workload are known to be registers.
        if matches!(event, Event::Invoke { process, .. } if !process.0.is_multiple_of(self.workloads)) {
            return;
        }
        if let Some(violation) = writer.live_check.as_mut().and_then(|live_check| live_check.on_event(&event))
        {
            // The first violation stops the run. Events that are recorded while the run stops are judged
            // after the run, with the whole history.
            writer.live_check = None;
            writer.violation = Some(violation);
            self.stop.request();
        }
    }
}

fn reserve_space(file: &File) {
    if let Ok(metadata) = file.metadata() {
        // If the file system cannot do this, a full disk ends the run with a write error instead.
        let _ = fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, metadata.len().cast_signed(), RESERVE);
    }
}
