//! Asks the nodes of a stuck cluster for the stacks of their threads: during an outage, which a heal may end,
//! and just before they are stopped.
//!
//! All nodes are asked, because a follower that does not catch up often waits for a thread of its leader.

use std::io::Read;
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

use super::{RunningCluster, goroutines};
use crate::os::logs::read_range;
use crate::os::periodic::Periodic;

/// A dump is complete when the logs have not grown for this time.
const QUIET: Duration = Duration::from_millis(200);
/// The wait for nodes that write nothing, or never stop writing.
const LIMIT: Duration = Duration::from_secs(3);
/// The type and the owner of the ELF note that Go's linker puts near the start of a program.
const GO_NOTE: &[u8] = b"\x04\0\0\0Go\0\0";

/// How much the collection of stacks may disturb a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::run) enum Intrusion {
    /// Only read its memory, which it cannot notice.
    Read,
    /// Also send it a request or a signal that it survives.
    Ask,
    /// Also send it a signal that makes it dump its stacks and exit.
    Abort,
}

impl RunningCluster {
    /// Starts a thread that records the stacks when a healthy majority has not written for the limit of the
    /// checker `availability`. Each dump raises that threshold by half and overwrites the previous one, so
    /// the stacks of the longest outage remain, and not those of a short one that the checker may ignore.
    pub(in crate::run) fn watch_outages(&self) -> Result<Periodic> {
        let (cluster, plan) = (self.clone(), &self.shared.plan);
        let mut limit = match &plan.expectations.majority_service {
            MajorityService::Required(times) => Duration::from_nanos(times.limit.total()),
            MajorityService::NotJudged(_) => Duration::from_millis(plan.recovery_limit_ms),
        };
        // A signal could wake a stuck node and end the outage before the checker has enough evidence. So the
        // first dump only reads.
        let mut intrusion = Intrusion::Read;
        let (mut written, mut since) = (0, Instant::now());
        let look = move |is_last: bool| {
            let last_write = cluster.observer().counts().last_write_request;
            if last_write != written || !cluster.observer().has_majority() || cluster.is_comparing_states() {
                (written, since) = (last_write, Instant::now());
            } else if since.elapsed() >= limit && !is_last {
                if let Err(error) = cluster.record_stacks(intrusion, &[]) {
                    tracing::warn!(error.message, "failed to record the stacks");
                }
                (limit, intrusion) = (limit.mul_f64(1.5), Intrusion::Ask);
            }
        };
        Periodic::start("outage watch", Duration::from_millis(plan.settings.election_ms), Box::new(look))
    }

    /// Writes `stacks.txt` for each node that can be asked: the output of `actions.stacks`, and what the node
    /// has logged since. For a node that is `spinning` and cannot be asked, the file lists the threads.
    pub(in crate::run) fn record_stacks(&self, intrusion: Intrusion, spinning: &[NodeId]) -> Result<()> {
        let logs = |node| [self.spec(node).stdout(), self.spec(node).stderr()];
        let lengths = |node| logs(node).map(|log| log.metadata().map_or(0, |log| log.len()));
        let mut asked = Vec::new();
        for node in self.node_ids() {
            if intrusion != Intrusion::Abort {
                let of_go = self
                    .pids(node)
                    .unwrap_or_default()
                    .into_iter()
                    .filter(|&pid| dump_signal(pid) == Some(Signal::SIGABRT));
                if let Some(text) = of_go.filter_map(goroutines::dump).reduce(|all, next| all + &next) {
                    crate::os::write(&self.shared.run.stacks(node), &text)?;
                    continue;
                }
            }
            let before = lengths(node);
            let threads = || spinning.contains(&node).then(|| self.list_threads(node));
            asked.extend(
                self.ask_for_stacks(node, intrusion).or_else(threads).map(|output| (node, before, output)),
            );
        }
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
            crate::os::write(&self.shared.run.stacks(node), &text)?;
        }
        Ok(())
    }

    fn list_threads(&self, node: NodeId) -> String {
        let mut text =
            "Add `actions.stacks` to the description to see the frames of these threads.\n".to_owned();
        for pid in self.pids(node).unwrap_or_default() {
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
        let pids = self.pids(node).ok().filter(|_| intrusion != Intrusion::Read)?;
        if let Some(file) = self.system_of(node).action(Action::Stacks) {
            let output = file.stacks(self.spec(node), pids.first()?.as_raw());
            return Some(output.unwrap_or_else(|error| format!("actions.stacks failed: {error}\n")));
        }
        let is_allowed = |signal: &Signal| *signal != Signal::SIGABRT || intrusion == Intrusion::Abort;
        let signalled =
            pids.into_iter().filter_map(|pid| kill(pid, dump_signal(pid).filter(is_allowed)?).ok());
        (signalled.count() > 0).then(String::new)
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
