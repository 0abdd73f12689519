//! The workloads. Each workload defines the operations that clients send, and the kind of object on which
//! these operations act, such as a register or a queue. The checkers judge the results by the model of this
//! object. To add a workload, define it in a file of this directory, and add it to [`WORKLOADS`].

use std::time::Duration;

use evidence::Consistency;
use evidence::history::{Completion, MicroOp, NodeId, Object, Op, OpKind, Reply};
use rand_pcg::Pcg64Mcg;
use systems::error::{Error, Result};
use systems::program::Program;
use systems::{Guard, Lease, System, names};

mod counter;
mod custom;
mod election;
mod keys;
mod lease;
mod leased_lock;
mod lock;
mod queue;
mod register;
mod txn;
mod unique;
mod watch;
mod work_queue;
mod writes;

pub(crate) use custom::CUSTOM;
pub(crate) use writes::WRITES;

/// Every workload, in the order shown by `harness list`.
pub const WORKLOADS: &[&Workload] = &[
    &register::REGISTER,
    &unique::APPEND,
    &txn::TXN,
    &unique::SET,
    &counter::COUNTER,
    &queue::QUEUE,
    &work_queue::WORK_QUEUE,
    &lock::LOCK,
    &election::ELECTION,
    &unique::UNGUARDED_APPEND,
    &counter::UNGUARDED_COUNTER,
    &register::FRESH_REGISTER,
    &unique::GUARDED_TXN,
    &lease::LEASE,
    &leased_lock::LEASED_LOCK,
    &unique::LOCKED_APPEND,
    &unique::FENCED_APPEND,
    &watch::WATCH,
    &CUSTOM,
    &WRITES,
];

/// Finds a workload by its name. The error suggests the most similar name.
pub fn find(name: &str) -> Result<&'static Workload> {
    names::find("workload", name, WORKLOADS.iter().copied(), |workload| workload.name)
}

/// Finds the workloads of a list such as `register+watch`. The first is the *main* workload, which has the
/// clients of `--concurrency` and `--rate`, and by which the nemesis and the checker `availability` see
/// whether the cluster serves. Each further one has a few clients of its own. No two workloads share a key.
pub(crate) fn find_all(list: &str) -> Result<Vec<&'static Workload>> {
    let all = list.split('+').map(find).collect::<Result<Vec<_>>>()?;
    for (position, workload) in all.iter().enumerate() {
        let name = workload.name;
        if all.len() > 1 && !workload.can_share_a_run() {
            return Err(Error::usage(format!("--workload {list}: {name} must run alone"))
                .help("name only that workload"));
        }
        if all[..position].iter().any(|earlier| earlier.name == name) {
            return Err(Error::usage(format!("--workload {list}: {name} occurs twice")).help("name it once"));
        }
    }
    Ok(all)
}

/// A workload: the operations that clients send.
pub struct Workload {
    /// The name of the workload on the command line.
    pub name: &'static str,
    /// Description of the workload in one line.
    pub about: &'static str,
    /// The kind of object that the keys represent.
    pub(crate) object: Object,
    /// The kinds of operations that clients send. If no operation of one of these kinds succeeds in a run,
    /// the verdict is unknown.
    pub operation_kinds: &'static [OpKind],
    /// The default load of the workload. `None` if the general defaults are suitable.
    pub(crate) load: Option<Load>,
    /// How updates of the workload use a client's lock that expires with a lease. `None` if the workload does
    /// not use leases.
    pub(crate) lease: Option<Lease>,
    /// The condition under which updates of the workload take effect, such as that the key is unchanged since
    /// it was read.
    pub(crate) guard: Guard,
    /// The default of `--consistency`.
    pub(crate) consistency: Consistency,
    /// Creates the generator for one run.
    pub generator: fn() -> Box<dyn Generator>,
}

impl Workload {
    /// A run has one consistency level, and a user's checker knows only the user's operations.
    pub(crate) fn can_share_a_run(&self) -> bool {
        self.consistency == Consistency::Linearizable
            && self.object != Object::Custom
            && self.name != WRITES.name
    }

    /// Whether its clients read keys, so that a system with local reads may give them stale values.
    pub(crate) fn has_reads(&self) -> bool {
        self.operation_kinds.iter().any(|kind| matches!(kind, OpKind::Read | OpKind::Txn))
    }

    /// The kind of update that needs no lock and no special guard, and whose effect a read of its key shows.
    pub(crate) fn plain_update(&self) -> Option<OpKind> {
        let has = |kind: &OpKind| self.operation_kinds.contains(kind);
        let is_readable = has(&OpKind::Read) && self.lease.is_none() && self.guard != Guard::Range;
        if !is_readable {
            return None;
        }
        [OpKind::Write, OpKind::Append, OpKind::Add].into_iter().find(has)
    }

    /// Whether its clients have leases, which they renew by their own clocks.
    pub(crate) fn has_leases(&self) -> bool {
        self.lease.is_some() || self.object == Object::Lease
    }

    /// Whether it lacks plain writes, so that a client may have to read a key before it can update it.
    pub(crate) fn may_read_first(&self) -> bool {
        !self.operation_kinds.contains(&OpKind::Write)
    }

    /// Whether an extra client can read its whole state without changing it.
    pub(crate) fn can_be_read_back(&self) -> bool {
        self.is_plain() && (self.has_reads() || self.object == Object::Custom)
    }

    /// Whether its clients keep no state at a node, and no timer of their own, and use the general load.
    pub(crate) fn is_plain(&self) -> bool {
        let has_state = |kind: &OpKind| matches!(kind, OpKind::Acquire | OpKind::Campaign | OpKind::Watch);
        self.lease.is_none() && self.load.is_none() && !self.operation_kinds.iter().any(has_state)
    }
}

/// What a client does when its node does not answer, in a run with a second, shorter `--operation-timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeoutPolicy {
    /// It waits for the usual timeout, and so sees what an old leader answers in the end.
    Waits,
    /// It sends a new request after the short timeout, so that an old leader is asked for what its successor
    /// has written.
    AsksAgain,
    /// After any unsuccessful operation, it also moves to the next node, so that a successor gets requests.
    Leaves,
}

impl TimeoutPolicy {
    /// Whether each node has a client with each policy. With fewer, all writers of some node wait for the
    /// long timeout.
    pub(crate) fn are_all_used(concurrency: u32, nodes: u16) -> bool {
        concurrency >= 3 * u32::from(nodes)
    }

    /// The policy of the client with this number. The first three clients of each node differ.
    pub fn new(number: u32, nodes: usize) -> Self {
        [Self::Waits, Self::AsksAgain, Self::Leaves, Self::AsksAgain, Self::AsksAgain]
            [number as usize / nodes % 5]
    }
}

/// The values of the fields that a workload does not set.
const DEFAULTS: Workload = register::REGISTER;

/// The default load of a workload. Options of the command line override it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    /// Number of clients.
    pub concurrency: u32,
    /// Operations per second, of all clients together.
    pub rate: u32,
    /// Duration of the drive stage, in which clients send requests and the nemesis injects faults.
    pub time_limit_s: u64,
}

/// A slot for one client process (as in Jepsen, not of the OS) at a time. If the outcome of an operation is
/// unknown, a new process replaces the process that sent the operation, and uses the same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientSlot {
    /// The number of the slot, unique in the run.
    pub(crate) number: u32,
    /// The kinds of operations that the processes in this slot send.
    pub(crate) part: Part,
}

impl ClientSlot {
    /// A slot for the drive stage, in which clients send requests and the nemesis injects faults. At every
    /// node, slots that send all kinds of operations alternate with slots that only read.
    pub fn new(number: u32, nodes: usize) -> Self {
        let is_mixed = (number as usize / nodes).is_multiple_of(2);
        Self { number, part: if is_mixed { Part::Mixed } else { Part::Reader } }
    }

    /// The slot of the client that checks whether a node serves requests again. `slots` is the number of
    /// slots of the drive stage.
    pub fn probe(slots: u32, node: NodeId) -> Self {
        Self { number: slots + u32::from(node.0), part: Part::Mixed }
    }
}

/// The kinds of operations of a process.
///
/// If a node cannot commit, a process that also writes is blocked until its write times out. If all processes
/// sent writes, no client would notice stale reads of an isolated leader. So each node has processes that
/// only read. A process always uses the same node, so that a stale read can be attributed to this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The process sends all kinds of operations.
    Mixed,
    /// The process only reads. If a workload has no reads, its documentation describes what the process does
    /// instead.
    Reader,
}

/// A *probe*: the operations with which a client checks whether its node serves requests. All these
/// operations belong to the workload, because the client might not support other operations. The run must not
/// use the key.
pub(crate) fn probe(workload: &Workload, key: &str) -> Vec<Op> {
    let key = || key.to_owned();
    let has = |kind| workload.operation_kinds.contains(&kind);
    if has(OpKind::Txn) {
        vec![Op::Txn { ops: vec![MicroOp::Read { key: key(), values: None }] }]
    } else if has(OpKind::Dequeue) {
        vec![Op::Dequeue { key: key() }]
    } else if has(OpKind::Acquire) {
        vec![Op::Acquire { key: key() }, Op::Release { key: key() }]
    } else if has(OpKind::Renew) {
        vec![Op::Renew { key: key() }]
    } else if has(OpKind::Campaign) {
        vec![Op::Campaign { key: key() }, Op::Resign { key: key() }]
    } else if has(OpKind::Read) || !has(OpKind::Write) {
        vec![Op::Read { key: key() }]
    } else {
        vec![Op::Write { key: key(), value: 0 }]
    }
}

/// The operations of the workload that the clients of a system support. Only the compare-and-set of registers
/// may be unsupported.
///
/// # Errors
///
/// Fails if the clients do not support an operation of the workload other than compare-and-set. The error
/// lists the supported workloads.
pub(crate) fn operation_kinds(workload: &Workload, system: &System) -> Result<Vec<OpKind>> {
    let all = workload.operation_kinds.iter().copied();
    let (supported, missing) = all.partition::<Vec<_>, _>(|&kind| system.supports(workload.object, kind));
    let Some(kind) = missing.into_iter().find(|&kind| kind != OpKind::Cas) else { return Ok(supported) };
    let name = workload.name;
    let object = workload.object.name();
    let system_name = &system.name;
    let error = Error::usage(match kind {
        OpKind::Other => {
            format!("--workload {name}: the description of {system_name} has no table [workload]")
        }
        _ => format!(
            "--workload {name}: the clients of {system_name} do not support {kind} for the object {object}"
        ),
    });
    let others = known_to(system).map(|other| other.name).collect::<Vec<_>>();
    Err(error.help(match &others[..] {
        [] => format!("they support no workload; add `operations` to the description of {system_name}"),
        others => format!("choose --workload {}", others.join(" or ")),
    }))
}

/// The workloads that the clients of a system support without additional features.
pub(crate) fn known_to(system: &System) -> impl Iterator<Item = &'static Workload> {
    WORKLOADS.iter().copied().filter(|workload| {
        // Exclude workloads with leases or with other guards, because they need additional features of the
        // system.
        let needs_no_features = workload.lease.is_none() && workload.guard == Guard::Revision;
        needs_no_features
            && workload
                .operation_kinds
                .iter()
                .all(|&kind| kind == OpKind::Cas || system.supports(workload.object, kind))
    })
}

/// Whether the operation has stored something new, which shows that the cluster can commit.
pub fn has_written(op: &Op, completion: &Completion) -> bool {
    let Completion::Ok(reply) = completion else { return false };
    match op {
        Op::Read { .. } | Op::Watch { .. } | Op::Dequeue { .. } => false,
        Op::Cas { .. } => *reply == Reply::Swapped,
        Op::Txn { ops } => ops.iter().any(|op| matches!(op, MicroOp::Append { .. })),
        Op::Write { .. }
        | Op::Delete { .. }
        | Op::Append { .. }
        | Op::Add { .. }
        | Op::Enqueue { .. }
        | Op::Acquire { .. }
        | Op::Release { .. }
        | Op::Campaign { .. }
        | Op::Renew { .. }
        | Op::Resign { .. } => true,
        Op::Other(other) => other.writes == Some(true),
        Op::Drain { .. } => false,
    }
}

/// Generates the operations of all processes of a run.
pub trait Generator: Send {
    /// Starts the program that prints the operations, if there is one. `program` is that of the nodes.
    ///
    /// # Errors
    ///
    /// Fails if the program cannot start, or if its first line is wrong.
    fn start(&mut self, _system: &System, _program: Option<&Program>, _seed: u64) -> Result<()> {
        Ok(())
    }
    /// Discards the operations of that program up to its first write.
    ///
    /// # Errors
    ///
    /// Fails if it prints none, or a wrong line.
    fn check_writes(&mut self) -> Result<()> {
        Ok(())
    }
    /// Why that program has stopped working. The run must then end, because only reads are left.
    fn error(&self) -> Option<&Error> {
        None
    }
    /// Lets registers be deleted too.
    fn enable_deletes(&mut self) {}
    /// The next operation of the process in this slot. Random choices come from `rng`.
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op;
    /// For a kind that [`next`](Self::next) rarely returns: an operation of this kind, or one that prepares
    /// it.
    fn next_of(&mut self, _kind: OpKind, _rng: &mut Pcg64Mcg) -> Option<Op> {
        None
    }
    /// A write to a key that gets no other write, so that the final reads show whether it was lost. `None` if
    /// no write of this workload replaces another anyway.
    fn write_once(&mut self) -> Option<Op> {
        None
    }
    /// A write of a new value to this key, after which a repetition of the earlier write would show.
    fn write_again(&mut self, _key: &str) -> Option<Op> {
        None
    }
    /// Receives the result of an operation. Later operations may depend on this result.
    fn completed(&mut self, _slot: ClientSlot, _op: &Op, _completion: &Completion) {}
    /// An additional pause before the next operation, during which the process sends nothing, not even
    /// heartbeats for its session at the node, which may then expire.
    fn silence(&self, _slot: ClientSlot) -> Duration {
        Duration::ZERO
    }

    /// The time for which the process in this slot keeps its lock. `None` if the process holds no lock that
    /// it must release before the run ends.
    fn holds(&self, _slot: ClientSlot) -> Option<Duration> {
        None
    }
    /// Operations that together show the final state of all keys. Locks and elections have no read operation.
    fn final_reads(&self) -> Vec<Op> {
        Vec::new()
    }
    /// Another final read, if the results so far lack data that the system may return late. The caller
    /// repeats this call at most until `--recovery-limit`.
    fn pending_read(&self) -> Option<Op> {
        None
    }
}

#[cfg(test)]
mod tests;
