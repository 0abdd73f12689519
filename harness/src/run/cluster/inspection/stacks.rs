//! Asks the nodes of a stuck cluster for the stacks of their threads: during an outage, which a heal may end,
//! and just before they are stopped.
//!
//! All nodes are asked, because a follower that does not catch up often waits for a thread of its leader.

use std::io::Read;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use evidence::MajorityService;
use evidence::history::NodeId;
use nemesis::cluster::Processes;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sandbox::os::proc;
use systems::Action;
use systems::error::Result;

use super::goroutines;
use super::states::StateDigests;
use crate::os::logs::read_range;
use crate::os::periodic::Periodic;
use crate::plan::{Plan, execution};
use crate::results::run_dir::RunDir;
use crate::run::cluster::nodes::processes::Nodes;
use crate::run::cluster::nodes::specs::NodeSpecs;
use crate::run::observer::Observer;

/// A dump is complete when the logs have not grown for this time.
const QUIET: Duration = Duration::from_millis(200);
/// The wait for nodes that write nothing, or never stop writing.
const LIMIT: Duration = Duration::from_secs(3);
/// The type and the owner of the ELF note that Go's linker puts near the start of a program.
const GO_NOTE: &[u8] = b"\x04\0\0\0Go\0\0";

/// How much the collection of stacks may disturb a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intrusion {
    /// Only read its memory, which it cannot notice.
    Read,
    /// Also send it a request or a signal that it survives.
    Ask,
    /// Also send it a signal that makes it dump its stacks and exit.
    Abort,
}

pub(crate) struct Stacks {
    specs: Arc<NodeSpecs>,
    nodes: Nodes,
    run: RunDir,
}

impl Stacks {
    pub(crate) fn new(specs: &Arc<NodeSpecs>, nodes: &Nodes, run: &RunDir) -> Self {
        Self { specs: Arc::clone(specs), nodes: nodes.clone(), run: run.clone() }
    }

    /// Writes `stacks.txt` for each node that can be asked: the output of `actions.stacks`, and what the node
    /// has logged since. For a node that is `spinning` and cannot be asked, the file lists the threads.
    pub(crate) fn record(&self, intrusion: Intrusion, spinning: &[NodeId]) -> Result<()> {
        let logs = |node| [self.specs.for_node(node).stdout(), self.specs.for_node(node).stderr()];
        let lengths = |node| logs(node).map(|log| log.metadata().map_or(0, |log| log.len()));

        let mut asked = Vec::new();
        for node in self.specs.ids() {
            if intrusion != Intrusion::Abort
                && let Some(text) = self.read_goroutines(node)
            {
                crate::os::write(&self.run.stacks(node), &text)?;
                continue;
            }

            let before = lengths(node);
            if let Some(output) = self.ask_for_stacks(node, intrusion) {
                asked.push((node, before, output));
            } else if spinning.contains(&node) {
                asked.push((node, before, self.list_threads(node)));
            }
        }

        // A node may print its stacks to its logs, so wait until there is output and the logs stop growing.
        let deadline = Instant::now() + LIMIT;
        for (node, before, mut text) in asked {
            while Instant::now() < deadline {
                let seen = lengths(node);
                sleep(QUIET);
                if lengths(node) == seen && (seen != before || !text.is_empty()) {
                    break;
                }
            }

            for (log, from) in logs(node).iter().zip(before) {
                text += &String::from_utf8_lossy(&read_range(log, from, u64::MAX).unwrap_or_default());
            }
            crate::os::write(&self.run.stacks(node), &text)?;
        }
        Ok(())
    }

    /// Reads the stacks of a node's Go processes from their memory.
    fn read_goroutines(&self, node: NodeId) -> Option<String> {
        let pids = self.nodes.pids(node).unwrap_or_default();
        let of_go = pids.into_iter().filter(|&pid| dump_signal(pid) == Some(Signal::SIGABRT));
        of_go.filter_map(goroutines::dump).reduce(|all, next| all + &next)
    }

    fn list_threads(&self, node: NodeId) -> String {
        let mut text =
            "Add `actions.stacks` to the description to see the frames of these threads.\n".to_owned();
        for pid in self.nodes.pids(node).unwrap_or_default() {
            for thread in proc::threads(pid).unwrap_or_default() {
                let name =
                    proc::text(pid, &format!("task/{}/comm", thread.id)).ok().flatten().unwrap_or_default();
                text += &format!(
                    "process {pid}, thread {} ({}): state {}, {:.1?} of CPU time\n",
                    thread.id,
                    name.trim(),
                    thread.state,
                    thread.cpu()
                );
            }
        }
        text
    }

    /// Returns `None` if the node is down, or no way to ask it is known.
    fn ask_for_stacks(&self, node: NodeId, intrusion: Intrusion) -> Option<String> {
        let pids = self.nodes.pids(node).ok()?;
        if intrusion == Intrusion::Read {
            return None;
        }
        if let Some(file) = self.specs.system_of(node).action(Action::Stacks) {
            let output = file.stacks(self.specs.for_node(node), pids.first()?.as_raw());
            return Some(output.unwrap_or_else(|error| format!("actions.stacks failed: {error}\n")));
        }
        let is_allowed = |signal: &Signal| *signal != Signal::SIGABRT || intrusion == Intrusion::Abort;
        let signalled =
            pids.into_iter().filter_map(|pid| kill(pid, dump_signal(pid).filter(is_allowed)?).ok());
        (signalled.count() > 0).then(String::new)
    }
}

/// Records the stacks when a healthy majority has not written for the limit of the checker `availability`.
pub(crate) struct OutageWatch {
    stacks: Arc<Stacks>,
    states: Arc<StateDigests>,
    observer: Arc<Observer>,
    /// The length of an outage at which the next dump is taken.
    limit: Duration,
    /// What elections without a winner may add to the limit, and the highest term before the outage.
    extension: Duration,
    term: u64,
    intrusion: Intrusion,
    last_write: u64,
    /// The start of the current outage.
    since: Instant,
}

impl OutageWatch {
    /// Watches the cluster until the returned value is dropped.
    pub(crate) fn start(
        plan: &Plan,
        stacks: &Arc<Stacks>,
        states: &Arc<StateDigests>,
        observer: &Arc<Observer>,
    ) -> Result<Periodic> {
        let (limit, extension) = match &plan.expectations.majority_service {
            MajorityService::Required(times) => execution::outage_limit(plan, times),
            MajorityService::NotJudged(_) => (Duration::from_millis(plan.recovery_limit_ms), Duration::ZERO),
        };
        // A signal could wake a stuck node and end the outage before the checker has enough evidence. So the
        // first dump only reads.
        let intrusion = Intrusion::Read;
        let mut watch = Self {
            stacks: Arc::clone(stacks),
            states: Arc::clone(states),
            observer: Arc::clone(observer),
            limit,
            extension,
            intrusion,
            last_write: 0,
            term: 0,
            since: Instant::now(),
        };
        let period = Duration::from_millis(plan.election_ms());
        Periodic::start("outage watch", period, Box::new(move |is_last| watch.check(is_last)))
    }

    fn check(&mut self, is_last: bool) {
        let counts = self.observer.counts();
        let last_write = counts.last_write_request;
        // One new term is the election that any failover needs.
        let extension = if counts.highest_term > self.term + 1 { self.extension } else { Duration::ZERO };
        if last_write != self.last_write || !self.observer.has_majority() || self.states.are_being_compared()
        {
            self.last_write = last_write;
            self.term = counts.highest_term;
            self.since = Instant::now();
        } else if self.since.elapsed() >= self.limit + extension && !is_last {
            if let Err(error) = self.stacks.record(self.intrusion, &[]) {
                tracing::warn!(error.message, "failed to record the stacks");
            }
            // Each dump overwrites the previous one. With a rising limit, the stacks of the longest outage
            // remain, and not those of a short one that the checker may ignore.
            self.limit = self.limit.mul_f64(1.5);
            self.intrusion = Intrusion::Ask;
        }
    }
}

/// The signal at which the runtime of a process prints all stacks.
fn dump_signal(pid: Pid) -> Option<Signal> {
    if proc::text(pid, "maps").ok()??.contains("/libjvm.so") {
        return Some(Signal::SIGQUIT);
    }
    let mut start = vec![0; 1 << 16];
    proc::open(pid, "exe")?.read_exact(&mut start).ok()?;
    // Go also dumps its stacks on SIGQUIT, but many servers catch that signal and shut down.
    start.windows(GO_NOTE.len()).any(|bytes| bytes == GO_NOTE).then_some(Signal::SIGABRT)
}
