//! A node as an OS process: the main loop, and the [`Host`] that uses sockets, files, threads and the
//! kernel's clocks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use evidence::trace::TraceEvent;
use rand::SeedableRng;
use rand_pcg::Pcg64;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep_until;

use super::{Host, Node, NodeError, RaftKvSettings, STEP_INPUTS_MAX, SnapshotJob, TICK, Ticker};
use crate::api::{self, API_REQUESTS_MAX};
use crate::failpoint::ArmedFailpoints;
use crate::raft::{Envelope, Input, Members, Write};
use crate::storage::{Files, Opened, OsDirectory, Storage, StorageError, Writer};
use crate::trace::{TraceWriter, monotonic_ns};
use crate::transport::Transport;

/// The number of ticks through which a node may sleep. It cannot distinguish a pause from its own sleep, so
/// a pause advances its timers by up to this many. With many more, the election timeout would expire before
/// the node reads the messages that arrived during the pause.
const IDLE_TICKS_MAX: u32 = 10;

/// The files of a node.
pub(crate) struct Paths {
    /// The directory of the log and the snapshots.
    pub data_dir: PathBuf,
    /// The trace file, or `None` for no trace.
    pub trace: Option<PathBuf>,
    /// The file that arms failpoints, or `None` to disable failpoints.
    pub failpoints: Option<PathBuf>,
}

/// The channel through which the threads that write to the disk report to the main loop. Sending fails only
/// if the node is stopping.
type Reports = mpsc::UnboundedSender<Result<Input, StorageError>>;

struct ProcessHost {
    trace: TraceWriter,
    trace_path: PathBuf,
    transport: Transport,
    writer: Writer,
    files: Files,
    report: Reports,
    started: Instant,
    /// The task that wrote the latest snapshot, or still writes it.
    snapshot_task: Option<JoinHandle<()>>,
}

/// Runs a node until it receives SIGTERM or SIGINT.
pub(crate) async fn run(
    settings: RaftKvSettings,
    paths: Paths,
    clients: TcpListener,
    peers: TcpListener,
) -> Result<(), NodeError> {
    let runtime = |action| move |source| NodeError::Runtime { action, source };
    let mut terminate = signal(SignalKind::terminate()).map_err(runtime("listen for SIGTERM"))?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(runtime("listen for SIGINT"))?;

    let (api_sender, mut api_requests) = mpsc::channel(API_REQUESTS_MAX);
    let (report, mut reports) = mpsc::unbounded_channel();
    let (mut node, mut process, mut received) = start(&settings, &paths, peers, report)?;

    let server = api::serve(clients, settings.gateway(), api_sender, settings.request_timeout());
    tokio::pin!(server);
    let started = tokio::time::Instant::now();
    let mut ticker = Ticker::new(&node, Duration::ZERO, IDLE_TICKS_MAX);
    let mut inputs = Vec::new();
    loop {
        let mut first_request = None;
        tokio::select! {
            () = sleep_until(started + ticker.deadline()) => {}
            Some(envelope) = received.recv() => inputs.push(Input::Message(envelope)),
            Some(report) = reports.recv() => inputs.push(report?),
            Some(api_request) = api_requests.recv() => first_request = Some(api_request),
            served = &mut server => {
                served.map_err(runtime("serve clients"))?;
                unreachable!("the server runs until it is dropped");
            }
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
        }

        if ticker.advance(&mut node, started.elapsed(), &mut inputs) {
            node.failpoints.refresh();
            node.is_refused_by_all = process.transport.is_refused_by_all();
        }

        inputs.extend(first_request.and_then(|api_request| node.accept(api_request)));
        while inputs.len() < STEP_INPUTS_MAX {
            if let Ok(api_request) = api_requests.try_recv() {
                inputs.extend(node.accept(api_request));
            } else if let Ok(envelope) = received.try_recv() {
                inputs.push(Input::Message(envelope));
            } else if let Ok(report) = reports.try_recv() {
                inputs.push(report?);
            } else {
                break;
            }
        }
        node.step(&mut inputs, &mut process)?;
        ticker.after_step(&node);
    }
    tracing::info!("stopping");
    node.stop();
    // The connections of the clients send the last answers meanwhile.
    let _ = tokio::time::timeout(TICK, &mut server).await;
    if let Some(snapshot) = process.snapshot_task.take() {
        // Waiting for the snapshot task cannot fail: a panic in the task would have ended the process.
        let _ = snapshot.await;
    }
    process.writer.stop();
    Ok(())
}

fn start(
    settings: &RaftKvSettings,
    paths: &Paths,
    peers: TcpListener,
    report: Reports,
) -> Result<(Node, ProcessHost, mpsc::Receiver<Envelope>), NodeError> {
    let id = settings.membership.id;
    let files = Files::new(Arc::new(OsDirectory::lock(&paths.data_dir)?), settings.rules());
    let Opened { storage, recovered, torn_bytes } = Storage::open(files, settings.segment_bytes())?;
    if torn_bytes > 0 {
        tracing::warn!("removed {torn_bytes} bytes of an incomplete record from the write-ahead log");
    }

    let open_trace = || match &paths.trace {
        None => Ok(TraceWriter::none(id)),
        Some(path) => {
            TraceWriter::open(path, id).map_err(|source| NodeError::Trace { path: path.clone(), source })
        }
    };
    let failpoints = match &paths.failpoints {
        None => ArmedFailpoints::default(),
        Some(path) => ArmedFailpoints::watch(path, open_trace()?),
    };

    let storage = storage.with_failpoints(failpoints.clone());
    let files = storage.files().clone();
    let persisted = report.clone();
    let writer = Writer::start(storage, move |outcome| {
        let _ = persisted.send(outcome.map(|seq| Input::Persisted { seq }));
    })
    .map_err(|source| NodeError::Runtime { action: "start the storage thread", source })?;

    // The transport has its own random stream, so that connection attempts do not change the election
    // timeouts.
    let rng = Pcg64::seed_from_u64(settings.seed ^ id.rotate_left(32));
    let election_timeout = Duration::from_millis(settings.election_ms.into());
    let (transport, received) =
        Transport::start(&settings.membership, peers, election_timeout, rng, settings.rules());

    let mut process = ProcessHost {
        trace: open_trace()?,
        trace_path: paths.trace.clone().unwrap_or_default(),
        transport,
        writer,
        files,
        report,
        started: Instant::now(),
        snapshot_task: None,
    };

    // The monotonic clock does not go back while the machine runs, and a start at the same nanosecond after a
    // reboot is very unlikely.
    let incarnation = monotonic_ns();
    let node = Node::start(settings, (recovered, torn_bytes), incarnation, failpoints, &mut process)?;
    Ok((node, process, received))
}

impl Host for ProcessHost {
    fn trace(&mut self, event: TraceEvent) {
        self.trace.push(event);
    }

    fn log(&mut self, line: &str) {
        tracing::info!("{line}");
    }

    fn flush_trace(&mut self) -> Result<(), NodeError> {
        self.trace.flush().map_err(|source| NodeError::Trace { path: self.trace_path.clone(), source })
    }

    fn send(&mut self, envelope: Envelope) {
        self.transport.send(envelope);
    }

    fn connect(&mut self, members: &Members) {
        self.transport.learn(members);
    }

    fn write(&mut self, write: Write) {
        self.writer.submit(write);
    }

    fn take_snapshot(&mut self, job: SnapshotJob) {
        let files = self.files.clone();
        let report = self.report.clone();
        self.snapshot_task = Some(spawn_blocking(move || drop(report.send(job.run(&files)))));
    }

    fn monotonic_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64 + 1
    }

    fn realtime_ms(&self) -> u64 {
        UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
    }
}
