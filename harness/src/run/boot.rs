//! Starts a cluster and waits until every node serves requests. If a node does not serve requests in time,
//! [`boot`] returns an error with the reason.
//!
//! A node counts as serving when it has completed an operation of the workload on a key that the run does not
//! use. A node that has never joined can answer a local read too, so it may also have to show a write: see
//! `Marker`. Operations during the boot are not recorded in the history and do not affect the verdict.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use evidence::Consistency;
use evidence::history::{Completion, ExitIntent, NodeId, Object, Op, OpKind, Reply, Value};
use evidence::text::log_lines::{is_logged_error, printable, readable};
use nemesis::cluster::Processes;
use sandbox::net::{Endpoint, SandboxKind, foreign};
use sandbox::os::memory;
use systems::error::{Error, ErrorOrigin, Result};
use systems::{Action, Client, NodeSpec};
use tokio::time::{Instant, sleep, timeout};

use crate::os::logs;
use crate::os::stop::StopRequest;
use crate::plan::{Plan, timers};
use crate::run::cluster::{RunningCluster, UnexpectedExit};
use crate::run::event::{self, Leader, Stage};
use crate::run::overload;
use crate::workload::{self, Workload};

/// Maximum time for which [`boot`] waits for the observer to find a leader, after all nodes serve requests.
const OBSERVER_LIMIT: Duration = Duration::from_secs(2);
/// A run ends if its logs show no leader for this number of election timeouts more. A node that answers only
/// reads may still be waiting for the first election.
const LEADER_TIMEOUTS: u64 = 6;
/// A node that has exited this often during the boot is in a crash loop.
const CRASH_LOOP: usize = 10;
/// With `kill:before=boot`, the boot limit divided by this is the time for the other nodes to serve without
/// the withheld one.
const LATE_FOUNDER_PART: u32 = 3;
/// Time between two attempts to complete an operation through a starting node.
const RETRY_PERIOD: Duration = Duration::from_millis(25);

const REFUSING_FOLLOWERS: &str = "another node serves. If followers neither forward nor redirect, write a pattern for this response as `not_leader` in the client's table; clients then search for the leader\n";

const ONE_USER: &str = "without root, an entry point cannot switch to another user or give files to one; if it tries, name that user \
    as `node.user`\n";
/// Every node refuses its first requests, so their errors are shown only after this time.
const USUAL_BOOT: Duration = Duration::from_secs(3);

/// Starts the nodes and waits until every node serves requests.
///
/// # Errors
///
/// Fails if a node ends or does not serve requests in time. The error contains the last error of the client
/// and excerpts of the nodes' logs.
pub async fn boot(plan: &Plan, cluster: &RunningCluster, stop: &StopRequest) -> Result<()> {
    check_client_port(cluster)?;
    let probe = Probe::from_plan(plan)?;
    let began = Instant::now();

    // The servers may need the other nodes, so they come last.
    let servers = cluster.specs.servers();
    let mut all = cluster.specs.ids();
    all.sort_by_key(|node| servers.contains(node));
    let mut nodes = all.clone();
    let late = plan.schedule.late_founder();
    nodes.retain(|&node| Some(node) != late);

    let in_order = |node| cluster.specs.system_of(node).starts_in_order();
    for &node in &nodes {
        if !in_order(node) {
            cluster.nodes.start_first(node)?;
        }
    }

    let serve = async |nodes: &[NodeId]| {
        for &node in nodes {
            if in_order(node) {
                cluster.nodes.start_first(node)?;
            }
            let is_last = nodes.last() == Some(&node);
            tokio::select! {
                served = wait_until_serving(plan, cluster, &probe, (node, is_last), began, stop) => served?,
                never = event::tick() => never,
            }
        }
        Ok::<_, Error>(())
    };

    match late {
        None => serve(&nodes).await?,
        Some(late) => {
            let limit = timers::boot_limit(plan) / LATE_FOUNDER_PART;
            match timeout(limit, serve(&nodes)).await {
                Ok(served) => served?,
                // Some systems do not serve until all initial members have started. Start the last one too;
                // its fault is skipped.
                Err(_) => {
                    cluster.nodes.start_first(late)?;
                    nodes = all;
                    serve(&nodes).await?;
                }
            }
        }
    }

    let first = *servers.iter().find(|node| nodes.contains(node)).unwrap_or(&servers[0]);
    prepare_clients(plan, cluster, first).await?;

    // The observer reads the leader from the traces, so it finds the leader with a short delay.
    let waiting_since = Instant::now();
    while cluster.observer.leader().is_none() && waiting_since.elapsed() < OBSERVER_LIMIT {
        sleep(RETRY_PERIOD).await;
    }

    event::enter(Stage::Booted {
        serving: nodes.len(),
        nodes: plan.node_ids().len(),
        after: began.elapsed(),
        leader: leader(cluster),
    });
    Ok(())
}

/// Waits for the leader of a cluster that has booted, if its description promises to show one. Otherwise,
/// describes the likely mistake. Every script would wait for that leader, and then skip its faults.
pub(super) async fn missing_leader(
    plan: &Plan,
    cluster: &RunningCluster,
    stop: &StopRequest,
) -> Option<String> {
    let began = Instant::now();
    let limit = Duration::from_millis(plan.timers().limit_ms(LEADER_TIMEOUTS));
    loop {
        if !plan.system().shows_leader || cluster.observer.has_seen_a_leader() {
            return None;
        }
        if overload::elapsed(began) >= limit {
            break;
        }
        if !stop.sleep(RETRY_PERIOD).await {
            return None;
        }
    }

    // A crash is a better explanation, and the checkers report it.
    if cluster.specs.members().iter().any(|&node| cluster.nodes.pid(node).is_none())
        && plan.schedule.late_founder().is_none()
    {
        return None;
    }

    let has_output = cluster.specs.iter().flat_map(streams).any(|(_, lines)| !lines.is_empty());
    let symptom = if has_output { "nothing shows a leader" } else { "their logs are empty" };
    Some(format!(
        "the nodes serve, but {symptom}; check that `leader.leader` in the description matches, and that the log is not buffered"
    ))
}

/// Lets a client of each workload prepare the system, through this node.
async fn prepare_clients(plan: &Plan, cluster: &RunningCluster, node: NodeId) -> Result<()> {
    for workload in plan.workloads() {
        let mut client = cluster.specs.client(node, plan.client_options_for(workload));
        client.prepare().await.map_err(|reason| {
            Error::harness(format!("all nodes serve, but the preparation of the clients failed: {reason}"))
                .help(log_excerpts(cluster.specs.iter(), node))
        })?;
    }
    Ok(())
}

pub(super) fn leader(cluster: &RunningCluster) -> Option<Leader> {
    let (node, term) = cluster.observer.leader()?;
    Some(Leader { node, term: cluster.specs.system().has_terms().then_some(term) })
}

/// Without namespaces, the nodes share the ports of this machine. They would report a conflict later, and
/// less clearly.
fn check_client_port(cluster: &RunningCluster) -> Result<()> {
    let Some(port) = cluster.specs.system().client.port() else {
        return Ok(());
    };
    foreign::check_port((cluster.network.address(Endpoint::Harness), port).into()).map_err(|error| {
        Error::harness(format!("the nodes cannot listen on port {port}: {error}"))
            .help("use another port, from 1024; or let the program that has it listen only on 127.0.0.1")
    })
}

/// Waits for the startup commands of a node, and until a server completes an operation. At last, all members
/// must be voters.
async fn wait_until_serving(
    plan: &Plan,
    cluster: &RunningCluster,
    probe: &Probe,
    (node, is_last): (NodeId, bool),
    began: Instant,
    stop: &StopRequest,
) -> Result<()> {
    let limit_s = timers::boot_limit(plan).as_secs();
    let mut options = first_probe_options(plan);
    let mut client = cluster.specs.client(node, options);
    let mut marker = Marker::new(plan, cluster, node);
    let mut last_exit = None::<UnexpectedExit>;
    let mut exits = BTreeMap::<NodeId, usize>::new();
    event::enter(Stage::Booting { node, obstacle: None });

    for attempt in 1.. {
        let sent = Instant::now();
        let obstacle = match cluster.nodes.pending_step(node) {
            Some(step) => Err(format!("{step} (see {})", cluster.specs.for_node(node).steps_log().display())),
            None if !cluster.specs.servers().contains(&node) => Ok(()),
            None => match (probe.send(&mut *client, &format!("boot-{node}-{attempt}")).await, &mut marker) {
                (Err(error), _) => Err(format!("its client's last error: {error}")),
                (Ok(()), Some(marker)) => marker.show(&mut *client, attempt).await,
                (Ok(()), None) => Ok(()),
            },
        };

        let Err(obstacle) = obstacle.and_then(|()| if is_last { all_vote(cluster, node) } else { Ok(()) })
        else {
            break;
        };
        if began.elapsed() > USUAL_BOOT {
            event::enter(Stage::Booting { node, obstacle: Some(obstacle.clone()) });
        }

        for exit in cluster.supervisor.exits_while_booting() {
            *exits.entry(exit.node).or_default() += 1;
            last_exit = Some(exit);
        }
        if let Some(exit) = &last_exit
            && is_fatal(plan, cluster, exit, &exits, node)
        {
            return Err(exit_error(cluster, exit, exits[&exit.node]));
        }

        if stop.requested() {
            return Err(Error::harness("stopped while booting"));
        }
        if overload::elapsed(began).as_secs() >= limit_s {
            let within = match began.elapsed().as_secs() {
                waited_s if overload::uncounted().is_zero() || waited_s == limit_s => format!("{limit_s} s"),
                waited_s => {
                    format!("{waited_s} s, although the limit of {limit_s} s was extended for an overload")
                }
            };
            let message = format!("{node} did not serve within {within}; {obstacle}");
            let others_serve = serves_elsewhere(plan, cluster, probe, node).await;
            return Err(timeout_error(cluster, node, message, others_serve, last_exit.as_ref()));
        }

        // The request may have been slow instead of lost, so the next one gets more time.
        let longer = plan.client_options().timeout.min(2 * sent.elapsed());
        if longer > options.timeout {
            options.timeout = longer;
            client = cluster.specs.client(node, options);
        }
        // A single node that has not elected itself soon probably never will, and in a stepped run, the
        // probes are all that its boot costs.
        sleep(if plan.nodes == 1 { RETRY_PERIOD.max(began.elapsed() / 20) } else { RETRY_PERIOD }).await;
    }
    Ok(())
}

/// Many stores drop the requests that arrive before their first election, so a probe soon tries again.
fn first_probe_options(plan: &Plan) -> systems::ClientOptions {
    let timeout = Duration::from_millis(plan.operation_timeout_ms.min(crate::plan::OPERATION_TIMEOUT_MS));
    systems::ClientOptions { timeout, ..plan.client_options() }
}

/// Whether the boot cannot succeed after this exit. `exits` counts those of each node during the wait for the
/// node `awaited`.
fn is_fatal(
    plan: &Plan,
    cluster: &RunningCluster,
    exit: &UnexpectedExit,
    exits: &BTreeMap<NodeId, usize>,
    awaited: NodeId,
) -> bool {
    if !cluster.specs.system_of(exit.node).node.restart && exit.intent != Some(ExitIntent::Retry) {
        return true;
    }
    // A crash loop of another node is not fatal yet, because that node may be waiting for the awaited one. It
    // is fatal once the looping nodes leave no majority.
    let is_looping = |node: NodeId| exits.get(&node).is_some_and(|&times| times >= CRASH_LOOP);
    let voters = plan.topology().voters();
    let looping_voters = voters.iter().filter(|&&voter| is_looping(voter)).count();
    is_looping(exit.node) && (is_looping(awaited) || 2 * looping_voters >= voters.len())
}

/// The error for a node that has ended while booting.
fn exit_error(cluster: &RunningCluster, exit: &UnexpectedExit, exits: usize) -> Error {
    let system = cluster.specs.system_of(exit.node);
    let times = if system.node.restart { format!(" {exits} times") } else { String::new() };
    let message = format!("{} ended{times} while booting: {}", exit.node, exit.status);
    let origin = if exit.crash { ErrorOrigin::Machine } else { ErrorOrigin::ExitAtBoot };
    let has_one_user = system.node.image.is_some() && cluster.network.kind() == SandboxKind::User;
    let hint = if has_one_user && system.node.user.is_none() { ONE_USER } else { "" };
    let logs = log_excerpts(cluster.specs.iter(), exit.node) + &save_command(cluster, exit.node);
    Error { origin, ..Error::harness(message) }.help(cluster.unsupported().to_text() + hint + &logs)
}

/// The error for a node that does not serve in time, with the possible causes.
fn timeout_error(
    cluster: &RunningCluster,
    node: NodeId,
    message: String,
    others_serve: bool,
    last_exit: Option<&UnexpectedExit>,
) -> Error {
    let origin = if cluster.supervisor.has_failed_while_booting() {
        ErrorOrigin::Machine
    } else {
        ErrorOrigin::SlowBoot
    };
    let mut help = cluster.unsupported().to_text();
    if let Some(limit) = memory::limit() {
        help += &format!("the nodes may lack memory within {limit}\n");
    }
    if others_serve {
        help += REFUSING_FOLLOWERS;
    }
    if let Some(exit) = last_exit {
        help += &format!("{} ended and was restarted: {}\n", exit.node, exit.status);
    }
    help += &log_excerpts(cluster.specs.iter(), node);
    help += &save_command(cluster, node);
    Error { origin, ..Error::harness(message) }.help(help)
}

/// Whether another node serves while the description has no `not_leader` pattern. This node is then probably
/// a follower that refuses requests.
async fn serves_elsewhere(plan: &Plan, cluster: &RunningCluster, probe: &Probe, node: NodeId) -> bool {
    let system = cluster.specs.system();
    if system.client.store().is_none_or(|store| store.not_leader.is_some()) {
        return false;
    }
    for other in cluster.specs.servers().into_iter().filter(|&other| other != node) {
        if probe.send(&mut *cluster.specs.client(other, plan.client_options()), "boot").await.is_ok() {
            return true;
        }
    }
    false
}

/// Fails until the node reports all nodes as voters, if the description lists members. A system may serve
/// while it still promotes its members, but it then tolerates fewer faults.
fn all_vote(cluster: &RunningCluster, node: NodeId) -> std::result::Result<(), String> {
    let nodes = cluster.specs.members();
    let node = if nodes.contains(&node) {
        node
    } else {
        cluster.observer.leader().map_or(nodes[0], |(leader, _)| leader)
    };
    if !cluster.specs.system().file.has(Action::Members) {
        return Ok(());
    }
    let voters = cluster
        .queries
        .configuration(node)
        .map_err(|reason| format!("actions.members: {reason}"))?
        .members
        .voters;
    if voters == nodes {
        Ok(())
    } else {
        Err(format!(
            "it reports only the voters {}",
            voters.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
        ))
    }
}

/// The operations that show whether a node serves.
enum Probe {
    BuiltIn(&'static Workload),
    /// The first read of a user's workload.
    Custom(Op),
}

impl Probe {
    fn from_plan(plan: &Plan) -> Result<Self> {
        let workload = plan.main_workload();
        if workload.object != Object::Custom {
            return Ok(Self::BuiltIn(workload));
        }
        let mut generator = plan.start_generator(workload)?;
        generator.check_writes()?;
        Ok(Self::Custom(generator.final_reads().remove(0)))
    }

    /// `key` is one that the run does not use. An error contains the failed operation and the reason.
    async fn send(&self, client: &mut dyn Client, key: &str) -> std::result::Result<(), String> {
        let operations = match self {
            Self::BuiltIn(workload) => workload::probe(workload, key),
            Self::Custom(read) => vec![read.clone()],
        };
        for op in operations {
            if let Completion::Fail { reason } | Completion::Info { reason } = client.invoke(&op).await {
                let place = if let Self::BuiltIn(_) = self { format!(" on {key}") } else { String::new() };
                return Err(format!("{op}{place}: {}", printable(&reason.text, REASON_CHARS)));
            }
        }
        Ok(())
    }
}

/// A key that is written through a node, or through another server if it refuses, and then read through it.
///
/// This shows that the node belongs to a cluster that commits. In an ordered start, the first node is the
/// only server, so the second one starts when there is a leader to join. If nodes commit separately, the boot
/// succeeds, and the checkers report the split.
struct Marker<'a> {
    plan: &'a Plan,
    cluster: &'a RunningCluster,
    node: NodeId,
    /// The kind of operation that writes it.
    kind: OpKind,
    /// The server that gets the next write, with its client, unless it is the node itself.
    other: Option<(NodeId, Box<dyn Client>)>,
}

impl<'a> Marker<'a> {
    /// Returns `None` if the workload cannot read a key, or if a read and the list of members prove as much.
    /// Writes would only change the indexes that scenarios count on.
    fn new(plan: &'a Plan, cluster: &'a RunningCluster, node: NodeId) -> Option<Self> {
        let has_proof = cluster.specs.system().file.has(Action::Members)
            && !cluster.specs.system().starts_in_order()
            && plan.expectations.consistency == Consistency::Linearizable;
        if has_proof || plan.servers() == 1 {
            return None;
        }
        let kind = plan.main_workload().plain_update()?;
        Some(Self { plan, cluster, node, kind, other: None })
    }

    /// Writes the value, and fails unless the node's `own` client then gets this value or an earlier one.
    async fn show(&mut self, own: &mut dyn Client, value: Value) -> std::result::Result<(), String> {
        let key = || format!("boot-{}", self.node);
        let write = match self.kind {
            OpKind::Append => Op::Append { key: key(), value },
            OpKind::Add => Op::Add { key: key(), value },
            _ => Op::Write { key: key(), value },
        };

        let (writer, completion) = match &mut self.other {
            Some((other, client)) => (*other, client.invoke(&write).await),
            None => (self.node, own.invoke(&write).await),
        };
        if let Completion::Fail { reason } | Completion::Info { reason } = completion {
            // Perhaps only the leader accepts writes.
            let servers = self.cluster.specs.servers();
            let next = servers.iter().find(|&&next| next > writer && self.cluster.nodes.pid(next).is_some());
            let next = *next.unwrap_or(&servers[0]);
            self.other = (next != self.node)
                .then(|| (next, self.cluster.specs.client(next, self.plan.client_options())));
            let reason = printable(&reason.text, REASON_CHARS);
            return Err(format!("it answers reads, but no node accepts a write; {writer}: {reason}"));
        }

        match own.invoke(&Op::Read { key: key() }).await {
            Completion::Ok(Reply::Read { value: Some(1..) }) => Ok(()),
            Completion::Ok(Reply::ReadList { values }) if !values.is_empty() => Ok(()),
            Completion::Ok(_) if writer == self.node => Err(format!(
                "it has acknowledged a write of {}, but a read finds nothing; check the client's requests and patterns",
                key()
            )),
            Completion::Ok(_) => Err(format!(
                "it lacks a key that was written through {writer}, so it may not have joined, or the client's read is wrong"
            )),
            Completion::Fail { reason } | Completion::Info { reason } => Err(format!(
                "its client's last error: read of {}: {}",
                key(),
                printable(&reason.text, REASON_CHARS)
            )),
        }
    }
}

/// Number of lines at the end of a log that are searched for errors.
const LINES_SEARCHED: usize = 200;
/// Maximum number of lines with errors that are shown from a log, in addition to its last lines.
const ERROR_LINES_SHOWN: usize = 4;
const LAST_LINES_SHOWN: usize = 6;
/// Maximum number of nodes whose log lines an error shows. If more nodes logged errors, only the paths of
/// their logs are shown.
const NODES_SHOWN: usize = 5;
const LINE_CHARS: usize = 300;
const REASON_CHARS: usize = 1000;

/// Saves the command of a node that has failed to boot, and returns a line that says where. A placeholder
/// with an unexpected value shows only there. The command may have a secret, so it goes into a file that is
/// never published, and not into the log of a job.
fn save_command(cluster: &RunningCluster, node: NodeId) -> String {
    let spec = cluster.specs.for_node(node);
    let Some(command) = cluster.specs.system_of(node).command_line(spec) else { return String::new() };
    let path = spec.steps_log();
    let file = File::options().append(true).create(true).open(&path);
    match file.and_then(|mut file| writeln!(file, "node.command: {command}")) {
        Ok(()) => format!("the command of {node} is in {}\n", path.display()),
        Err(error) => format!("failed to save the command of {node}: {error}\n"),
    }
}

/// Returns excerpts of the logs of the `suspect` node and of every other node that logged an error. Each
/// excerpt follows the path of its log file.
fn log_excerpts<'a>(specs: impl Iterator<Item = &'a NodeSpec>, suspect: NodeId) -> String {
    let mut text = String::new();
    let mut shown = 0;
    let (first, others) = specs.partition::<Vec<_>, _>(|spec| spec.id == suspect);
    for spec in first.into_iter().chain(others) {
        let streams = streams(spec);
        if spec.id != suspect
            && !streams.iter().any(|(_, lines)| lines.iter().any(|line| is_logged_error(line)))
        {
            continue;
        }
        shown += 1;
        for (path, lines) in streams {
            let lines = if shown > NODES_SHOWN { Vec::new() } else { excerpt(&lines) };
            let suffix = if lines.is_empty() && shown <= NODES_SHOWN { " is empty" } else { "" };
            text += &format!("{} {}{suffix}\n", spec.id, path.display());
            text.extend(lines.iter().map(|line| format!("  {line}\n")));
        }
    }
    text
}

/// Returns the path and the last lines of each log of the node: standard output, standard error, and the
/// standard error of its client program.
fn streams(spec: &NodeSpec) -> Vec<(PathBuf, Vec<String>)> {
    let client = Some(spec.client_log()).filter(|path| path.exists());
    let paths = [spec.stdout(), spec.stderr()].into_iter().chain(client);
    let read = |path: PathBuf| {
        // A log that cannot be read is shown as empty, with its path.
        let lines = logs::last_lines(&path, LINES_SEARCHED).unwrap_or_default();
        let lines = lines
            .iter()
            .map(|line| printable(&readable(line), LINE_CHARS))
            .filter(|line| !line.trim().is_empty());
        (path, lines.collect())
    };
    paths.map(read).collect()
}

/// Returns the first lines that contain an error, followed by the last lines of the log.
fn excerpt(lines: &[String]) -> Vec<String> {
    let last = lines.len().saturating_sub(LAST_LINES_SHOWN);
    let errors = lines[..last].iter().filter(|line| is_logged_error(line)).take(ERROR_LINES_SHOWN);
    let mut shown = errors.cloned().collect::<Vec<_>>();
    if shown.len() < last {
        shown.push("…".to_owned());
    }
    shown.extend_from_slice(&lines[last..]);
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_has_the_first_errors_and_the_end() {
        let mut lines = (0..100).map(|number| format!("line {number}")).collect::<Vec<_>>();
        lines[3] = "bind: address in use, FATAL".to_owned();
        let shown = excerpt(&lines);
        assert_eq!(shown[..3], ["bind: address in use, FATAL", "…", "line 94"]);
        assert_eq!((shown.len(), shown.last()), (8, Some(&"line 99".to_owned())));
        assert_eq!(excerpt(&lines[..2]), ["line 0", "line 1"]);
        assert!(excerpt(&[]).is_empty());
    }

    #[test]
    fn both_streams_of_every_node_that_logged_an_error_are_shown() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let run = scratch.path();
        let node = |id: u16, stdout: &str, stderr: &str| {
            let spec = NodeSpec::new(NodeId(id), Vec::new(), &run.join(format!("n{id}")));
            std::fs::create_dir_all(run.join(format!("n{id}"))).expect("a temporary directory");
            std::fs::write(spec.stdout(), stdout).expect("it is ours");
            std::fs::write(spec.stderr(), stderr).expect("it is ours");
            spec
        };
        let nodes = [
            node(1, "ready\n", ""),
            node(2, "", "joining n3\n"),
            node(3, "starting\n", "{error_logger, enospc}\nbye\n"),
        ];
        let shown = log_excerpts(nodes.iter(), NodeId(2)).replace(&run.display().to_string(), "RUN");
        let expected = "n2 RUN/n2/stdout.log is empty\nn2 RUN/n2/stderr.log\n  joining n3\n\
                        n3 RUN/n3/stdout.log\n  starting\nn3 RUN/n3/stderr.log\n  {error_logger, enospc}\n  bye\n";
        assert_eq!(shown, expected);
    }

    #[test]
    fn control_characters_are_replaced_and_long_text_is_shortened() {
        assert_eq!(printable("a\x1b[2K\rVALID\n", 20), "a [2K VALID ");
        assert_eq!(printable("abcdef", 3), "abc…");
    }
}
