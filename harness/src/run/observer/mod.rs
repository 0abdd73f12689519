//! Derives the current leader and the log position of each node from the traces. The observed state is used by the
//! progress line, by faults that target the leader, and by steps that wait for an event.
//!
//! A thread reads the lines that the nodes append to their traces. The thread notices a new leader some milliseconds
//! after the node became leader, so no checker uses the observed leader. The traces do not contain the responses to
//! clients. The clients report these responses to the observer. If a node writes a log instead of a trace, this module
//! translates the log into a trace ([`source`]). This module also adds the end of a node's processes to the trace,
//! because a node cannot report its own end.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use checkers::history::{NodeId, Op};
use checkers::trace::{Progress, TraceEvent};
use nemesis::cluster::{NodeSignals, Signals, Succession};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::IgnoredAny;
use source::TraceSource;
use systems::Observe;
pub(crate) use tail::Tail;

use crate::error::{Error, Result};
use crate::os::logs::BoundedLog;
use crate::os::periodic::Periodic;

mod source;
mod tail;

/// Time between two reads of the traces.
const READ_PERIOD: Duration = Duration::from_millis(10);

/// An unchanged status is recorded again after this time.
const STATUS_REPEAT: Duration = Duration::from_secs(1);

/// Reads the growing traces of all nodes until this value is dropped.
pub struct Observer {
    traces: Arc<Traces>,
    threads: Mutex<Vec<Periodic>>,
}

struct Traces {
    view: Mutex<ObservedCluster>,
    sources: BTreeMap<NodeId, Mutex<TraceSource>>,
    /// The first error that occurred when a log was read or a trace was written.
    error: Mutex<Option<io::Error>>,
}

impl Traces {
    /// Updates the view with the trace lines that `read` returns. The source stays locked, so that they arrive in order.
    fn follow(&self, node: NodeId, read: impl FnOnce(&mut TraceSource) -> io::Result<Vec<u8>>) {
        let mut source = self.sources[&node].lock();
        match read(&mut source) {
            Ok(lines) => update_view(node, &lines, &self.view),
            Err(failed) => drop(self.error.lock().get_or_insert(failed)),
        }
    }

    fn read_all(&self) {
        self.sources.keys().for_each(|&node| self.follow(node, TraceSource::read));
    }

    /// Records the status of a node, unless the node has reported an event during the request. So a status belongs to the
    /// process and the role that precede it in the trace, and follows every line that any node had logged before it.
    fn poll(&self, node: NodeId, ask: &dyn Fn() -> Option<Progress>) {
        let seen = || self.view.lock().nodes.get(&node).map_or((0, None), |seen| (seen.lines, seen.status));
        self.follow(node, TraceSource::read);
        let (lines, last) = seen();
        let is_new = |status: &Progress| {
            last.is_none_or(|(last, at)| last != *status || at.elapsed() >= STATUS_REPEAT)
        };
        let Some(status) = ask().filter(is_new) else { return };
        self.read_all();
        self.follow(node, |source| {
            let mut read = source.read()?;
            if read.is_empty() && seen().0 == lines {
                read = source.add(vec![TraceEvent::Progress(status)])?;
                self.view.lock().nodes.entry(node).or_default().status = Some((status, Instant::now()));
            }
            Ok(read)
        });
    }
}

/// The files of one node that the observer reads.
pub struct ObservedFiles {
    /// The node that writes the files.
    pub node: NodeId,
    /// The file that the observer reads: the trace, or the log with its translator.
    pub observe: Observe,
    /// The trace file. If the node writes only a log, the observer writes the translated events to the trace file.
    pub trace: PathBuf,
    /// The node's logs. The observer also limits the size of these logs, because it must read a part of a log before
    /// that part is deleted.
    pub logs: Vec<PathBuf>,
}

#[derive(Debug, Default)]
struct ObservedCluster {
    nodes: BTreeMap<NodeId, NodeView>,
    /// The highest term in which a leader was observed, and that leader.
    newest: Option<(u64, NodeId)>,
    /// Number of leader changes since the first leader.
    changes: u64,
    /// The term of the newest leader at the time of the last acknowledged write.
    written_term: u64,
    succession: Succession,
}

#[derive(Clone, Debug, Default)]
struct NodeView {
    /// The term in which the node is leader. `None` if the node is not leader.
    leads: Option<u64>,
    /// The last role that the trace contains, such as `follower`. `None` if the node is down or has reported no role.
    role: Option<String>,
    term: u64,
    signals: NodeSignals,
    /// The number of lines in the trace.
    lines: u64,
    /// The last response to a status request, with its time.
    status: Option<(Progress, Instant)>,
}

impl Observer {
    /// Starts the thread that reads the traces.
    pub fn start(nodes: Vec<ObservedFiles>) -> Result<Self> {
        let (mut logs, mut sources) = (Vec::new(), BTreeMap::new());
        for ObservedFiles { node, observe, trace, logs: paths } in nodes {
            logs.extend(paths.into_iter().map(BoundedLog::new));
            let source = TraceSource::new(node, observe, trace.clone());
            sources.insert(node, Mutex::new(source.map_err(|error| Error::io("create", &trace, &error))?));
        }
        let traces = Arc::new(Traces { view: Mutex::default(), sources, error: Mutex::default() });
        let shared = Arc::clone(&traces);
        let read = move |is_last| {
            shared.read_all();
            if is_last {
                logs.drain(..).for_each(BoundedLog::finish);
            } else {
                logs.iter_mut().for_each(BoundedLog::trim);
            }
        };
        Ok(Self {
            traces,
            threads: Mutex::new(vec![Periodic::start("observer", READ_PERIOD, Box::new(read))?]),
        })
    }

    /// Starts a thread that asks a node for its status after each period.
    pub fn poll(
        &self,
        node: NodeId,
        period: Duration,
        ask: Box<dyn Fn() -> Option<Progress> + Send>,
    ) -> Result<()> {
        let traces = Arc::clone(&self.traces);
        let poll = move |is_last: bool| {
            if !is_last {
                traces.poll(node, &ask);
            }
        };
        // The thread that reads the logs must end last.
        self.threads.lock().insert(0, Periodic::start("status requests", period, Box::new(poll))?);
        Ok(())
    }

    /// The index that the node has last reported as its status, with the time of the report.
    pub fn reached(&self, node: NodeId) -> Option<(u64, Instant)> {
        let (status, at) = self.traces.view.lock().nodes.get(&node)?.status?;
        Some((status.reached()?, at))
    }

    /// Reads the traces and logs for the last time and stops the observer thread. Call this function after the nodes
    /// have ended.
    ///
    /// # Errors
    ///
    /// Fails if the log of a node cannot be read, or if its trace cannot be written.
    pub fn finish(&self) -> io::Result<()> {
        self.threads.lock().clear();
        self.traces.error.lock().take().map_or(Ok(()), Err)
    }

    /// The leader of the highest known term, and that term. This leader may be down or isolated by now.
    pub fn leader(&self) -> Option<(NodeId, u64)> {
        self.traces.view.lock().leader()
    }

    /// Number of leader changes since the first leader. A new election of the same leader in a later term also counts
    /// as a change.
    pub fn leader_changes(&self) -> u64 {
        self.traces.view.lock().changes
    }

    /// The role and the term of a node, such as `follower` and 5. `None` if the node is down or has reported no role.
    pub fn role(&self, node: NodeId) -> Option<(String, u64)> {
        let view = self.traces.view.lock();
        let seen = view.nodes.get(&node)?;
        Some((seen.role.clone()?, seen.term))
    }

    /// Forgets the observed terms and indexes, because a restored cluster counts them from the beginning. All nodes must be down.
    pub fn forget_cluster(&self) {
        let mut view = self.traces.view.lock();
        view.newest = view.newest.map(|(_, leader)| (0, leader));
        view.nodes.values_mut().for_each(|seen| (seen.term, seen.status) = (0, None));
    }

    /// Notes an operation that a client sends to this node, and returns the number of the request.
    pub fn invoked(&self, node: NodeId, op: &Op) -> u64 {
        self.traces.view.lock().succession.invoked(node, op)
    }

    /// Counts an operation that a client completed through this node. `write` is the operation, if it has written.
    pub fn acknowledged(&self, node: NodeId, request: u64, write: Option<&Op>) {
        let mut view = self.traces.view.lock();
        if let Some(write) = write {
            view.written_term = view.newest.map_or(0, |(term, _)| term);
            view.succession.wrote(node, write, request);
        }
        view.nodes.entry(node).or_default().signals.acknowledged += 1;
    }

    /// The observed state of all nodes. The reported leader may be down, because the observer cannot determine whether
    /// a node is up.
    pub fn signals(&self) -> Signals {
        let view = self.traces.view.lock();
        Signals {
            leader: view.leader().map(|(node, _)| node),
            elections: view.newest.map_or(0, |_| view.changes + 1),
            written_term: view.written_term,
            succession: view.succession.clone(),
            is_injecting: false,
            nodes: view.nodes.iter().map(|(&node, seen)| (node, seen.signals.clone())).collect(),
        }
    }

    /// Records that a node is about to start; with `is_empty`, after its data was deleted.
    pub fn up(&self, node: NodeId, is_empty: bool) {
        self.traces.follow(node, |source| source.start(is_empty));
    }

    /// Records that the processes of a node have ended. The node no longer counts as leader, and an exit event is added
    /// to its trace after all events that the node reported. The caller must not restart the node before this function
    /// returns.
    pub fn down(&self, node: NodeId) {
        self.traces.follow(node, TraceSource::exit);
        let mut view = self.traces.view.lock();
        let seen = view.nodes.entry(node).or_default();
        (seen.leads, seen.role) = (None, None);
    }
}

/// The fields of a trace line that the observer uses. Other fields are ignored, and unknown events are only counted.
#[derive(Default, Deserialize)]
#[serde(default)]
struct TraceEventFields<'a> {
    event: Cow<'a, str>,
    role: Option<Cow<'a, str>>,
    term: u64,
    index: u64,
    first_index: u64,
    from_index: u64,
    last_index: u64,
    last: Option<u64>,
    commit: Option<u64>,
    entries: Vec<IgnoredAny>,
}

/// Updates the observed state of the cluster with lines from a node's trace.
fn update_view(node: NodeId, lines: &[u8], view: &Mutex<ObservedCluster>) {
    let lines = lines.split(|&byte| byte == b'\n');
    let parsed: Vec<TraceEventFields<'_>> =
        lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
    let mut view = view.lock();
    for line in &parsed {
        view.update_view(node, line);
    }
}

impl ObservedCluster {
    fn leader(&self) -> Option<(NodeId, u64)> {
        self.nodes.iter().filter_map(|(&node, seen)| Some((node, seen.leads?))).max_by_key(|&(_, term)| term)
    }

    fn update_view(&mut self, node: NodeId, line: &TraceEventFields<'_>) {
        let seen = self.nodes.entry(node).or_default();
        seen.lines += 1;
        count(&mut seen.signals, line);
        match &*line.event {
            "role" => seen.role = line.role.as_deref().map(ToOwned::to_owned),
            "boot" => seen.role = Some("follower".to_owned()),
            "exit" => seen.role = None,
            "term" => (),
            _ => return,
        }
        seen.term = line.term.max(seen.term);
        let leads = line.event == "role" && line.role.as_deref() == Some("leader");
        seen.leads = leads.then_some(line.term);
        let newer = self.newest.is_none_or(|(term, _)| line.term > term);
        if leads && newer {
            self.changes += u64::from(self.newest.is_some());
            self.newest = Some((line.term, node));
            self.succession.elected(node);
        }
    }
}

/// Updates the signals of a node with a line from its trace.
fn count(signals: &mut NodeSignals, line: &TraceEventFields<'_>) {
    match signals.events.get_mut(&*line.event) {
        Some(times) => *times += 1,
        None => drop(signals.events.insert(line.event.to_string(), 1)),
    }
    match &*line.event {
        "role" => {
            let role = format!("role {}", line.role.as_deref().unwrap_or_default());
            *signals.events.entry(role).or_default() += 1;
        }
        "boot" => signals.last_index = line.last_index,
        "append" => signals.last_index = (line.first_index + line.entries.len() as u64).saturating_sub(1),
        "truncate" => signals.last_index = line.from_index.saturating_sub(1),
        "commit" => signals.commit_index = signals.commit_index.max(line.index),
        "progress" => {
            signals.commit_index = signals.commit_index.max(line.commit.unwrap_or(0));
            signals.last_index = line.last.unwrap_or(signals.commit_index);
        }
        // A snapshot contains only committed entries.
        "restore" => {
            signals.commit_index = signals.commit_index.max(line.index);
            signals.last_index = signals.last_index.max(line.index);
        }
        _ => (),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;
    use std::thread;
    use std::time::Instant;

    use super::*;

    #[test]
    fn leadership_is_read_from_the_traces_as_they_grow() {
        let path = std::env::temp_dir().join(format!("observer-{}.jsonl", std::process::id()));
        let mut trace = File::create(&path).expect("a temporary file");
        let observe = Observe::Trace(path.clone());
        let observed = ObservedFiles { node: NodeId(2), observe, trace: path.clone(), logs: Vec::new() };
        let observer = Observer::start(vec![observed]).expect("a thread");
        let wait = |leader: Option<(NodeId, u64)>| {
            let deadline = Instant::now() + Duration::from_secs(20);
            while observer.leader() != leader {
                assert!(Instant::now() < deadline, "{leader:?} was not observed");
                thread::sleep(READ_PERIOD);
            }
        };
        wait(None);
        // A line that is written in two parts is read as one line.
        trace.write_all(br#"{"event":"role","role":"leader","#).expect("write");
        trace.write_all(b"\"term\":3}\n").expect("write");
        wait(Some((NodeId(2), 3)));
        trace.write_all(b"{\"event\":\"role\",\"role\":\"follower\",\"term\":4}\n").expect("write");
        wait(None);
        trace.write_all(b"{\"event\":\"role\",\"role\":\"leader\",\"term\":5}\n").expect("write");
        wait(Some((NodeId(2), 5)));
        assert_eq!(observer.leader_changes(), 1);
        observer.acknowledged(NodeId(2), 1, None);
        let lines = [
            r#"{"event":"append","term":5,"first_index":4,"entries":[[5,"a"],[5,"b"]]}"#,
            r#"{"event":"commit","term":5,"index":4,"entry_term":5}"#,
            r#"{"event":"something-new","index":99}"#,
        ];
        trace.write_all((lines.join("\n") + "\n").as_bytes()).expect("write");
        let deadline = Instant::now() + Duration::from_secs(20);
        let seen = loop {
            let signals = observer.signals();
            let node = signals.nodes[&NodeId(2)].clone();
            if node.events.contains_key("something-new") {
                assert_eq!((signals.leader, signals.elections), (Some(NodeId(2)), 2));
                break node;
            }
            assert!(Instant::now() < deadline, "the last line was not read");
            thread::sleep(READ_PERIOD);
        };
        assert_eq!((seen.acknowledged, seen.last_index, seen.commit_index), (1, 5, 4));
        assert_eq!((seen.events["role leader"], seen.events["append"]), (2, 1));
        std::fs::remove_file(path).expect("the temporary file is ours");
    }
}
