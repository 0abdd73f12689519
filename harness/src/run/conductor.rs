//! Takes and records the steps of a stepped run.
//!
//! A step gives one node one input, waits until the run is idle, and then reads what the node has logged. So each line has its
//! cause. A thread delivers what is due on each link, except where a script holds the messages and takes the steps itself.
//! Whatever a node does between two steps was caused by its timers.

use super::{Error, RunDir, monotonic_ns};
use crate::error::Result;
use crate::results::steps::{Cause, StepRecord};
use crate::run::observer::{Observer, Tail};
use checkers::history::NodeId;
use checkers::log_lines::printable;
use checkers::timeline::NodeState;
use nemesis::clock::{NodeClock, stepped};
use nemesis::cluster::Request;
use nemesis::disk::{Disk, FaultyDisk};
use nemesis::net::{Endpoint, LATENCY_MAX, Link, Network};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A step keeps this number of lines, each up to this length. The logs have the rest.
const LINES_MAX: usize = 12;
const LINE_CHARS: usize = 240;
/// A client may need several messages before its request, such as the settings of HTTP/2.
const REQUEST_TRIPS_MAX: usize = 8;
/// Nodes that have answered each other this often without a break get a slower network. Their storm would otherwise take minutes.
const STORM_TRIPS: u32 = 1000;
/// Each further trip adds this latency, up to a part of the election timeout that Raft must tolerate.
const STORM_LATENCY: Duration = Duration::from_micros(10);
const STORM_PART: u32 = 25;
/// The longest time until a timeout that sends nothing is recorded.
const QUIET_MAX: Duration = Duration::from_millis(100);

pub(super) struct Conductor {
    shared: Arc<Mutex<Podium>>,
    thread: Option<JoinHandle<()>>,
    /// What a script wants a client to send, and to which node.
    wanted: Mutex<(NodeId, Request)>,
    is_wanted: Notify,
}

/// The thread that has locked this takes the next step.
struct Podium {
    network: Network,
    observer: Arc<Observer>,
    lanes: BTreeMap<NodeId, Lane>,
    held: BTreeSet<Link>,
    /// The record, or the first error.
    file: io::Result<BufWriter<File>>,
    taken: usize,
    /// The line of the script that no step has shown yet.
    line: Option<String>,
    /// How often in a row a delivery was about to be due, and the time before which none happens.
    trips: u32,
    rests_until: Instant,
    latency_max: Duration,
    /// When all nodes were last examined.
    examined_at: Instant,
    /// The step after which the time stands still, and who waits for that.
    until: Option<(usize, Arc<Notify>)>,
    has_ended: bool,
}

/// What the steps so far have shown of a node.
struct Lane {
    logs: Vec<Tail>,
    disk: Option<Arc<Disk>>,
    state: NodeState,
    transitions: u64,
    syncs: u64,
    sent: u64,
}

impl Conductor {
    pub(super) fn start(
        run: &RunDir,
        nodes: &[NodeId],
        election: Duration,
        network: &Network,
        observer: &Arc<Observer>,
        disks: &BTreeMap<NodeId, Arc<Disk>>,
    ) -> Result<Self> {
        let file = File::create(run.steps()).map_err(|error| Error::io("create", &run.steps(), &error))?;
        let lane = |node| Lane {
            logs: run.logs(node).into_iter().take(2).map(Tail::new).collect(),
            disk: disks.get(&node).cloned(),
            state: NodeState::default(),
            transitions: 0,
            syncs: 0,
            sent: 0,
        };
        let shared = Arc::new(Mutex::new(Podium {
            network: network.clone(),
            observer: Arc::clone(observer),
            lanes: nodes.iter().map(|&node| (node, lane(node))).collect(),
            held: BTreeSet::new(),
            file: Ok(BufWriter::new(file)),
            taken: 0,
            line: None,
            trips: 0,
            latency_max: election / STORM_PART,
            rests_until: Instant::now(),
            examined_at: Instant::now(),
            until: None,
            has_ended: false,
        }));
        let podium = Arc::clone(&shared);
        let network = network.clone();
        let thread = std::thread::spawn(move || {
            let mut has_settled = false;
            loop {
                let Some(due) = podium.lock().take_due_steps(has_settled) else { return };
                // The end of a wait comes when the run is idle, but the sender of a segment may still be running.
                let before = Instant::now();
                let has_changed = network.await_segments(due);
                has_settled = Instant::now() != before;
                if has_changed && has_settled {
                    stepped::settle();
                }
            }
        });
        Ok(Self {
            shared,
            thread: Some(thread),
            wanted: Mutex::new((nodes[0], Request::Write)),
            is_wanted: Notify::new(),
        })
    }

    pub(super) fn announce(&self, line: String) {
        self.shared.lock().line = Some(line);
    }

    pub(super) fn hold(&self, link: Link, is_held: bool) {
        let mut podium = self.shared.lock();
        if is_held {
            podium.held.insert(link);
        } else {
            podium.held.remove(&link);
            podium.line = Some("heal".to_owned());
        }
        podium.network.set_watched(link, !is_held);
    }

    pub(super) fn deliver(&self, link: Link, all: bool) {
        self.shared.lock().deliver(link, all.then(|| Instant::now() + LATENCY_MAX));
    }

    pub(super) fn lose(&self, link: Link) {
        let mut podium = self.shared.lock();
        podium.step(link.to, &|network| {
            Ok(Cause::Loss { from: node_of(link.from), bytes: network.lose(link)? })
        });
        if let Some(sender) = node_of(link.from) {
            podium.examine(sender, Cause::Reset);
        }
    }

    pub(super) fn advance(&self, node: NodeId, clock: &NodeClock, time: Duration) {
        self.shared.lock().step(node.into(), &|_| {
            clock.advance(time);
            Ok(Cause::Timer)
        });
    }

    /// Returns when the node has got a request of a new client.
    pub(super) fn request(&self, node: NodeId, request: Request) {
        let mut podium = self.shared.lock();
        *self.wanted.lock() = (node, request);
        self.is_wanted.notify_one();
        stepped::settle();
        let link = Link::new(Endpoint::Harness, node);
        for _ in 0..REQUEST_TRIPS_MAX {
            if podium.network.waiting(link).due.is_some() {
                podium.deliver(link, None);
            }
        }
    }

    /// Waits for a call of [`request`](Self::request).
    pub(super) async fn next_request(&self) -> (NodeId, Request) {
        self.is_wanted.notified().await;
        *self.wanted.lock()
    }

    /// Stops the time after this number of steps, and waits for that.
    pub(super) async fn stand_after(&self, steps: usize) {
        let stands = Arc::new(Notify::new());
        self.shared.lock().until = Some((steps, Arc::clone(&stands)));
        stands.notified().await;
    }

    /// Completes the record. Fails if any step has failed.
    pub(super) fn finish(&self) -> io::Result<()> {
        std::mem::replace(&mut self.shared.lock().file, Err(io::ErrorKind::BrokenPipe.into()))?.flush()
    }
}

impl Drop for Conductor {
    fn drop(&mut self) {
        self.shared.lock().has_ended = true;
        // Without this thread, all nodes look stuck, so the run must not get a verdict.
        if let Some(Err(panic)) = self.thread.take().map(JoinHandle::join)
            && !std::thread::panicking()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

impl Podium {
    /// Returns when the next one is due; `None` after the run. `has_settled` says that the run is idle.
    fn take_due_steps(&mut self, mut has_settled: bool) -> Option<Instant> {
        self.examine_all();
        let ends: Vec<_> = self.lanes.keys().map(|&node| node.into()).chain([Endpoint::Harness]).collect();
        loop {
            let now = Instant::now();
            let links = ends.iter().flat_map(|&from| ends.iter().map(move |&to| Link::new(from, to)));
            let waiting: BTreeSet<_> = links
                .filter(|link| !self.held.contains(link))
                .filter_map(|link| Some((self.network.waiting(link).due?, link)))
                .collect();
            match waiting.first() {
                _ if self.has_ended => return None,
                _ if now < self.rests_until => return Some(self.rests_until),
                Some(&(due, _)) if due <= now => {
                    let links = waiting.iter().take_while(|(due, _)| *due <= now).map(|&(_, link)| link);
                    self.deliver_together(links, now);
                    has_settled = true;
                }
                Some(&(due, _)) if due <= now + LATENCY_MAX => {
                    self.trips += 1;
                    self.rests_until =
                        now + (STORM_LATENCY * self.trips.saturating_sub(STORM_TRIPS)).min(self.latency_max);
                    let due = due.max(self.rests_until);
                    // Most messages answer the one before, and nothing else happens while they travel.
                    if has_settled {
                        stepped::skip(due - now);
                    }
                    if Instant::now() < due {
                        return Some(due);
                    }
                    self.examined_at = Instant::now();
                }
                first => {
                    // A storm may have short breaks.
                    self.trips = self.trips * 7 / 8;
                    return Some(first.map_or(now + QUIET_MAX, |&(due, _)| due));
                }
            }
        }
    }

    /// Takes one step at each receiver of these links. Nodes cannot affect each other within a step, so one wait for idleness
    /// serves them all.
    fn deliver_together(&mut self, links: impl Iterator<Item = Link>, now: Instant) {
        self.examine_all();
        let steps_max = self.until.as_ref().map_or(usize::MAX, |(last, _)| last.saturating_sub(self.taken));
        let mut receivers = BTreeSet::new();
        let mut deliveries = Vec::new();
        for link in links.filter(|link| receivers.insert(link.to)).take(steps_max.max(1)) {
            deliveries.push((link.to, delivery(&self.network, link, Some(now))));
        }
        stepped::settle();
        for (at, cause) in deliveries {
            self.conclude(at, cause);
        }
    }

    fn deliver(&mut self, link: Link, due_by: Option<Instant>) {
        self.step(link.to, &|network| delivery(network, link, due_by));
    }

    fn step(&mut self, at: Endpoint, act: &dyn Fn(&Network) -> io::Result<Cause>) {
        self.examine_all();
        let cause = act(&self.network);
        // An advance has already waited for its effects.
        if !matches!(cause, Ok(Cause::Timer)) {
            stepped::settle();
        }
        self.conclude(at, cause);
    }

    fn conclude(&mut self, at: Endpoint, cause: io::Result<Cause>) {
        match (cause, node_of(at)) {
            (Err(error), _) => self.file = Err(error),
            (Ok(cause), Some(node)) => self.examine(node, cause),
            (Ok(_), None) => {}
        }
    }

    /// Records what timers have caused, if time has passed.
    fn examine_all(&mut self) {
        if std::mem::replace(&mut self.examined_at, Instant::now()) != self.examined_at {
            for node in Vec::from_iter(self.lanes.keys().copied()) {
                self.examine(node, Cause::Timer);
            }
        }
    }

    /// Records a step with all that is new at a node. A timer or a reset without an effect is no step.
    fn examine(&mut self, node: NodeId, cause: Cause) {
        let (state, transitions) = self.observer.refresh(node);
        let sent = self.lanes.keys().map(|&to| self.network.waiting(Link::new(node, to)).sent).sum();
        let lane = self.lanes.get_mut(&node).expect("each node has a lane");
        let syncs = lane.disk.as_ref().map_or(0, |disk| disk.counts().syncs);
        // The observer reports a log that cannot be read.
        let text: Vec<_> =
            lane.logs.iter_mut().flat_map(|log| log.read_with(false, |_| true).unwrap_or_default()).collect();
        let mut log: Vec<_> =
            String::from_utf8_lossy(&text).lines().map(|line| printable(line, LINE_CHARS)).collect();
        log.dedup();
        log.truncate(LINES_MAX);
        let mut step = StepRecord {
            at_ns: monotonic_ns(),
            node,
            cause,
            line: None,
            role: state.role,
            term: state.term,
            syncs: syncs.saturating_sub(std::mem::replace(&mut lane.syncs, syncs)),
            log,
        };
        let has_sent = std::mem::replace(&mut lane.sent, sent) != sent;
        let has_changed = std::mem::replace(&mut lane.state, state) != state;
        let mut causes = Vec::new();
        for transition in std::mem::replace(&mut lane.transitions, transitions)..transitions {
            causes.push(if transition % 2 == 0 { Cause::Start } else { Cause::Crash });
        }
        let has_effect = has_sent || has_changed || step.syncs > 0 || !step.log.is_empty();
        if !matches!(cause, Cause::Timer | Cause::Reset) || (has_effect && causes.is_empty()) {
            causes.push(cause);
        }
        let Some(last) = causes.pop() else { return };
        for cause in causes {
            self.record(&StepRecord { cause, role: None, line: None, syncs: 0, log: Vec::new(), ..step });
        }
        step.cause = last;
        step.line = self.line.take();
        self.record(&step);
    }

    fn record(&mut self, step: &StepRecord) {
        if let Ok(file) = &mut self.file
            && let Err(error) =
                writeln!(file, "{}", serde_json::to_string(step).expect("all keys are strings"))
        {
            self.file = Err(error);
        }
        self.taken += 1;
        if let Some((_, stands)) = self.until.take_if(|(last, _)| self.taken >= *last) {
            self.stand(&stands);
        }
    }

    /// Delivers only the requests of clients, until the user lets the time go on.
    fn stand(&mut self, stands: &Notify) {
        let _is_reported_at_the_end = self.file.as_mut().map(Write::flush);
        stepped::stand();
        stands.notify_one();
        let next = Instant::now() + Duration::from_millis(1);
        while Instant::now() < next {
            self.network.await_segments(next);
            for &node in self.lanes.keys() {
                let link = Link::new(Endpoint::Harness, node);
                while self.network.waiting(link).due.is_some() && self.network.deliver(link, None).is_ok() {}
            }
        }
    }
}

fn delivery(network: &Network, link: Link, due_by: Option<Instant>) -> io::Result<Cause> {
    Ok(Cause::Delivery { from: node_of(link.from), bytes: network.deliver(link, due_by)? })
}

fn node_of(endpoint: Endpoint) -> Option<NodeId> {
    match endpoint {
        Endpoint::Node(node) => Some(node),
        Endpoint::Harness => None,
    }
}
