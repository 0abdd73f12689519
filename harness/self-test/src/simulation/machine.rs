//! A simulated machine: the [`Host`] of a raft-kv node, and the supervisor of its process.
//!
//! The machine replaces the main loop and the threads of [`raft_kv::node::process`]. A batch of writes is
//! executed at the time at which its sync ends. If the node is killed before that, a random part of the batch
//! is executed.

use std::cell::Cell;
use std::collections::VecDeque;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Once};
use std::time::Duration;

use evidence::history::{Event, ExitIntent, MILLISECOND, Time};
use evidence::trace::TraceEvent;
use raft_kv::api::{ApiRequest, Gateway, Status};
use raft_kv::failpoint::{ArmedFailpoints, Crashed};
use raft_kv::node::{Host, Node, NodeError, RaftKvSettings, STEP_INPUTS_MAX, SnapshotJob, TICK, Ticker};
use raft_kv::raft::{Envelope, Input, Members, Raft, Write};
use raft_kv::storage::{Files, Opened, Storage};
use rand::RngExt;
use sandbox::time::{Clock, ClockChange};

use super::agenda::{Due, MICROSECOND, NEVER, SECOND};
use super::clock::SimClock;
use super::disk::SimDisk;
use super::tracer::SimTracer;
use super::world::SimContext;

const TICK_NS: Time = TICK.subsec_nanos() as Time;
/// The time of day at the start of a run.
const EPOCH: Time = 1_800_000_000 * SECOND;
/// A slowed node runs at the start of each period of this length.
const THROTTLE_PERIOD: Time = 100 * MILLISECOND;

pub(super) struct SimMachine {
    pub(super) settings: RaftKvSettings,
    pub(super) gateway: Gateway,
    pub(super) disk: SimDisk,
    pub(super) failpoints: ArmedFailpoints,
    pub(super) devices: Devices,
    process: Option<Box<SimProcess>>,
    /// The percentage of the time for which the node runs: 0 while it is paused.
    cpu_percent: u64,
    /// The time at which the node last crashed at a failpoint.
    pub(super) crashed_at: Option<Time>,
    pub(super) alarm: Time,
}

/// The parts of a machine that its node uses during a step.
pub(super) struct Devices {
    pub(super) tracer: SimTracer,
    monotonic: SimClock,
    realtime: SimClock,
    /// The time that faults add to each sync.
    sync_delay: Time,
    /// The writes that are not durable yet.
    writes: Vec<Write>,
    /// The end of the sync in progress, and the number of `writes` in it.
    batch: (Time, usize),
    snapshot: (Time, Option<SnapshotJob>),
}

/// Everything that a node loses when it ends.
struct SimProcess {
    node: Node,
    storage: Storage,
    requests: VecDeque<ApiRequest>,
    messages: VecDeque<Envelope>,
    inputs: Vec<Input>,
    ticker: Ticker,
    /// The end of the current step. Inputs that arrive before this time share the next step.
    busy_until: Time,
}

impl SimMachine {
    pub(super) fn new(settings: RaftKvSettings, tracer: SimTracer) -> Self {
        let devices = Devices {
            tracer,
            monotonic: SimClock::new(SECOND),
            realtime: SimClock::new(EPOCH),
            sync_delay: 0,
            writes: Vec::new(),
            batch: (NEVER, 0),
            snapshot: (NEVER, None),
        };
        let gateway = settings.gateway();
        let disk = SimDisk::default();
        let failpoints = ArmedFailpoints::unwinding();
        Self {
            settings,
            gateway,
            disk,
            failpoints,
            devices,
            process: None,
            cpu_percent: 100,
            crashed_at: None,
            alarm: NEVER,
        }
    }

    fn index(&self) -> usize {
        self.settings.membership.id as usize - 1
    }

    /// The state of the protocol; `None` while the node is down.
    pub(super) fn raft(&self) -> Option<&Raft> {
        self.process.as_ref().map(|process| process.node.raft())
    }

    /// What the node answers to a request for its status; `None` if it does not answer.
    pub(super) fn status(&self) -> Option<Status> {
        if self.is_paused() {
            return None;
        }
        Some(self.process.as_ref()?.node.status())
    }

    pub(super) fn is_paused(&self) -> bool {
        self.cpu_percent == 0
    }

    /// Starts the node, unless it is running.
    pub(super) fn start(&mut self, shared: &mut SimContext) {
        if self.process.is_some() {
            return;
        }
        self.settings.seed = shared.rng.random();
        self.supervise(shared, |machine, shared| {
            let Self { settings, failpoints, devices, disk, .. } = machine;
            let files = Files::new(Arc::new(disk.clone()), settings.rules());
            let Opened { storage, recovered, torn_bytes } = Storage::open(files, settings.segment_bytes())?;
            let now = shared.agenda.stamp();
            let host = &mut StepHost { devices, shared };
            let node = Node::start(settings, (recovered, torn_bytes), now, failpoints.clone(), host)?;
            let first_tick = devices.monotonic.read(now) + shared.rng.random_range(0..TICK_NS);
            machine.process = Some(Box::new(SimProcess {
                ticker: Ticker::new(&node, Duration::from_nanos(first_tick), u32::MAX),
                node,
                storage: storage.with_failpoints(failpoints.clone()),
                requests: VecDeque::new(),
                messages: VecDeque::new(),
                inputs: Vec::new(),
                busy_until: 0,
            }));
            shared.network.set_running(machine.index(), true, now);
            Ok(())
        });
        self.run(shared);
    }

    /// Lets the node shut down, unless it is paused.
    pub(super) fn stop(&mut self, shared: &mut SimContext) {
        if self.cpu_percent > 0
            && let Some(process) = &mut self.process
        {
            process.node.stop();
        }
        self.kill(shared);
    }

    /// Kills the node, if it is running.
    pub(super) fn kill(&mut self, shared: &mut SimContext) {
        if self.process.is_some() {
            self.end(None, shared);
        }
        self.disk.lock().operations_left = None;
    }

    fn end(&mut self, failpoint: Option<&str>, shared: &mut SimContext) {
        self.failpoints.arm(String::new());
        let mut writes = std::mem::take(&mut self.devices.writes);
        let job = self.devices.snapshot.1.take();
        if let Some(mut process) = self.process.take()
            && !self.disk.lock().is_frozen()
        {
            // Both threads stop after some of their disk operations. No node is left that could see the
            // errors.
            writes.truncate(self.devices.batch.1);
            self.disk.lock().operations_left = Some(shared.rng.random_range(0..6));
            let _ = job.map(|job| job.run(process.storage.files()));
            let operations_max = if shared.rng.random() { 2 } else { 14 };
            self.disk.lock().operations_left = Some(shared.rng.random_range(0..=operations_max));
            let _ = catch_silently(|| process.storage.write(writes));
        }
        self.disk.lock().operations_left = None;
        self.devices.batch = (NEVER, 0);
        self.devices.snapshot.0 = NEVER;
        self.devices.tracer.exit(shared.agenda.stamp(), failpoint);
        shared.network.set_running(self.index(), false, shared.agenda.now);
    }

    /// Runs code of the node. Records its unexpected exit if the code fails or panics, as the harness does
    /// for a real process.
    fn supervise(
        &mut self,
        shared: &mut SimContext,
        code: impl FnOnce(&mut Self, &mut SimContext) -> Result<(), NodeError>,
    ) {
        let (status, crash, log) = match catch_silently(|| code(self, shared)) {
            Ok(Ok(())) => return,
            // A fault has stopped the node before a disk operation, and is about to kill it.
            Ok(Err(_)) if self.disk.lock().is_frozen() => return self.end(None, shared),
            Ok(Err(error)) => ("an error", false, error.to_string()),
            Err(payload) => {
                if let Some(Crashed(point)) = payload.downcast_ref() {
                    self.crashed_at = Some(shared.agenda.now);
                    return self.end(Some(point.name), shared);
                }
                let message = payload.downcast_ref::<String>().map(String::as_str);
                let message = message.or_else(|| payload.downcast_ref().copied());
                ("a panic", true, message.unwrap_or("no message").to_owned())
            }
        };
        self.end(None, shared);
        // A simulated node gets errors only from its disk.
        let intent = (!crash).then_some(ExitIntent::DiskError);
        let cause = log.lines().next().unwrap_or_default().to_owned();
        let node = self.devices.tracer.node;
        let log = log.lines().map(str::to_owned).collect();
        shared.record(|time| Event::UnexpectedExit {
            time,
            node,
            status: status.to_owned(),
            crash,
            cause,
            intent,
            log,
        });
    }

    /// Adds a message for the next [`run`](Self::run).
    pub(super) fn receive(&mut self, envelope: Envelope) {
        if let Some(process) = &mut self.process {
            process.messages.push_back(envelope);
        }
    }

    pub(super) fn request(&mut self, request: ApiRequest, shared: &mut SimContext) {
        if let Some(process) = &mut self.process {
            process.requests.push_back(request);
        }
        self.run(shared);
    }

    /// Lets the node handle a request at once, or never. A request that waited could take effect after its
    /// fault has ended.
    pub(super) fn administer(&mut self, request: ApiRequest, shared: &mut SimContext) {
        if self.cpu_percent > 0
            && let Some(process) = &mut self.process
        {
            process.requests.push_front(request);
            self.supervise(shared, Self::step);
            self.run(shared);
        }
    }

    /// Does the work that is due, and schedules the next call.
    pub(super) fn run(&mut self, shared: &mut SimContext) {
        let Some(process) = &self.process else { return };
        if self.is_paused() {
            return;
        }
        let now = shared.agenda.now;
        let due = Due::Machine(self.index() as u32);
        let is_throttled =
            self.cpu_percent < 100 && now % THROTTLE_PERIOD * 100 > THROTTLE_PERIOD * self.cpu_percent;
        let mut next = if is_throttled { now.next_multiple_of(THROTTLE_PERIOD) } else { process.busy_until };
        if next <= now {
            self.supervise(shared, Self::step);
            let Some(process) = &self.process else { return };
            let tick = self.devices.monotonic.reaches(process.ticker.deadline().as_nanos() as Time);
            let is_idle = process.messages.is_empty() && process.requests.is_empty();
            next = if is_idle { tick.min(self.devices.batch.0).min(self.devices.snapshot.0) } else { now };
        }
        shared.agenda.wake(&mut self.alarm, next, due);
    }

    fn step(&mut self, shared: &mut SimContext) -> Result<(), NodeError> {
        let is_alone = shared.network.is_refused_by_all(self.index());
        let process = self.process.as_mut().expect("only a running node steps");
        let devices = &mut self.devices;
        let now = shared.agenda.now;
        let SimProcess { node, storage, inputs, requests, messages, ticker, .. } = &mut **process;
        ticker.advance(node, Duration::from_nanos(devices.monotonic.read(now)), inputs);
        node.is_refused_by_all = is_alone;
        if devices.batch.0 <= now {
            let later = devices.writes.split_off(std::mem::replace(&mut devices.batch, (NEVER, 0)).1);
            let batch = std::mem::replace(&mut devices.writes, later);
            inputs.extend(batch.last().map(|write| Input::Persisted { seq: write.seq }));
            storage.write(batch)?;
            devices.tracer.syncs += 1;
        }
        if devices.snapshot.0 <= now
            && let (_, Some(job)) = std::mem::replace(&mut devices.snapshot, (NEVER, None))
        {
            inputs.push(job.run(storage.files())?);
        }
        while inputs.len() < STEP_INPUTS_MAX {
            if let Some(request) = requests.pop_front() {
                inputs.extend(node.accept(request));
            } else if let Some(envelope) = messages.pop_front() {
                inputs.push(Input::Message(envelope));
            } else {
                break;
            }
        }
        if !inputs.is_empty() {
            node.step(inputs, &mut StepHost { devices, shared })?;
            ticker.after_step(node);
            process.busy_until = now + Time::from(shared.environment().step_us) * MICROSECOND;
        }
        if devices.batch.1 == 0 && !devices.writes.is_empty() {
            devices.batch = (devices.sync_ends(shared), devices.writes.len());
        }
        Ok(())
    }

    /// Changes the CPU, a clock or the disk. Like a real node, the node does not get the ticks that it has
    /// missed.
    fn adjust(&mut self, shared: &mut SimContext, change: impl FnOnce(&mut Self, Time)) {
        self.run(shared);
        let now = shared.agenda.now;
        let was_paused = self.is_paused();
        let before = self.devices.monotonic.read(now);
        change(self, now);
        let reading = self.devices.monotonic.read(now);
        if (was_paused || reading != before)
            && let Some(process) = &mut self.process
        {
            process.ticker.resume(Duration::from_nanos(reading));
        }
        self.run(shared);
    }

    /// Sets the percentage of the time for which the node runs, and the time that faults add to each sync.
    pub(super) fn set_speed(&mut self, cpu_percent: u64, sync_delay: Time, shared: &mut SimContext) {
        if (cpu_percent, sync_delay) == (self.cpu_percent, self.devices.sync_delay) {
            return;
        }
        self.adjust(shared, |machine, now| {
            let devices = &mut machine.devices;
            if sync_delay < devices.sync_delay {
                let ends = [&mut devices.batch.0, &mut devices.snapshot.0];
                ends.into_iter().filter(|end| **end != NEVER).for_each(|end| *end = now.min(*end));
            }
            machine.cpu_percent = cpu_percent;
            devices.sync_delay = sync_delay;
        });
    }

    /// Lets time pass for this machine alone. Unlike after a jump of its clock, the node gets every tick.
    pub(super) fn advance(&mut self, time: Time, shared: &mut SimContext) {
        for _ in 0..time.div_ceil(TICK_NS) {
            for clock in [&mut self.devices.monotonic, &mut self.devices.realtime] {
                clock.change(ClockChange::Step { offset_ns: TICK_NS.cast_signed() }, shared.agenda.now);
            }
            self.run(shared);
        }
    }

    /// Skews a clock, or restores it if `change` is `None`. The monotonic clock never goes back.
    pub(super) fn set_clock(&mut self, clock: Clock, change: Option<ClockChange>, shared: &mut SimContext) {
        self.adjust(shared, |Self { devices, .. }, now| match (clock, change) {
            (Clock::Realtime, Some(change)) => devices.realtime.change(change, now),
            (Clock::Realtime, None) => devices.realtime = SimClock::new(EPOCH),
            (Clock::Monotonic, _) => {
                devices.monotonic.change(change.unwrap_or(ClockChange::Rate { percent: 100 }), now);
            }
        });
    }
}

impl Devices {
    fn sync_ends(&self, shared: &mut SimContext) -> Time {
        let sync = Time::from(shared.environment().sync_us) * MICROSECOND;
        shared.agenda.now + self.sync_delay + shared.rng.random_range(sync / 4..=sync)
    }
}

/// The host of a node during one step.
struct StepHost<'a> {
    devices: &'a mut Devices,
    shared: &'a mut SimContext,
}

impl Host for StepHost<'_> {
    fn trace(&mut self, event: TraceEvent) {
        self.devices.tracer.trace(self.shared.agenda.stamp(), event);
    }

    fn log(&mut self, line: &str) {
        self.devices.tracer.log(self.shared.agenda.stamp(), line);
    }

    fn flush_trace(&mut self) -> Result<(), NodeError> {
        self.devices.tracer.flush();
        Ok(())
    }

    fn send(&mut self, envelope: Envelope) {
        self.devices.tracer.packets += 1;
        self.shared.network.send(&envelope, &mut self.shared.agenda);
    }

    /// A simulated link connects with its first message.
    fn connect(&mut self, _: &Members) {}

    fn write(&mut self, write: Write) {
        self.devices.writes.push(write);
    }

    fn take_snapshot(&mut self, job: SnapshotJob) {
        let encoding =
            self.shared.rng.random_range(0..=8 * Time::from(self.shared.environment().sync_us) * MICROSECOND);
        self.devices.snapshot = (self.devices.sync_ends(self.shared) + encoding, Some(job));
    }

    fn monotonic_ms(&self) -> u64 {
        self.devices.monotonic.read(self.shared.agenda.now) / MILLISECOND
    }

    fn realtime_ms(&self) -> u64 {
        self.devices.realtime.read(self.shared.agenda.now) / MILLISECOND
    }
}

/// Catches a panic of a node without printing it, because it becomes a finding. Other panics are still
/// printed.
fn catch_silently<T>(code: impl FnOnce() -> T) -> std::thread::Result<T> {
    thread_local!(static IN_NODE: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IN_NODE.get() {
                print(panic);
            }
        }));
    });
    IN_NODE.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(code));
    IN_NODE.set(false);
    result
}
