//! Creates the sandbox: a copy of this process that runs in its own namespaces, with its own pid 1.
//!
//! [`enter`] forks twice and returns in the grandchild. The harness does not have to start its program again
//! in the grandchild. The calling process has only one thread, so a fork copies the whole process, including
//! open listeners and arguments. The two outer processes stay in [`supervise`](super::supervise) until the
//! grandchild has ended, and exit with its status.
//!
//! If any of the three processes ends, even by SIGKILL, the others end as well. When the parent of pid 1
//! ends, the kernel kills pid 1. When pid 1 ends, the kernel kills all processes of its pid namespace.
//! Namespaces, mounts and TUN interfaces are removed with the last process that uses them. Nodes must not
//! request a signal for the end of their parent (`PR_SET_PDEATHSIG`). The kernel sends this signal when the
//! *thread* that started the node ends, and an async runtime may end its threads at any time.
//!
//! Without namespaces, the middle process is a *guardian* instead of a pid 1. When one of the three processes
//! ends, a remaining outer one kills everything that has the [mark](ProcessMark) of the sandbox.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use evidence::history::NodeId;
use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::sys::prctl::{set_child_subreaper, set_name, set_pdeathsig};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid, fork, geteuid, pipe2, setpgid};
use procfs_core::process::Stat;

use super::network::{Network, NetworkError, NetworkOptions};
use super::setup::{InStage, SetupError, SetupStage};
use super::{interface, namespace, supervise};
use crate::os::{MissingCapability, ProcessMark, in_child, thread_count};

const TUN: &str = "/dev/net/tun";

/// The options of the sandbox.
#[derive(Clone, Debug)]
pub struct Request {
    /// The TUN device, usually `/dev/net/tun`. If the user names another one, there is no fallback to the
    /// relay.
    pub tun: PathBuf,
    /// Addresses of the *host* on which to listen, so that services in the sandbox can be reached from
    /// outside.
    pub host_listeners: Vec<SocketAddr>,
}

impl Default for Request {
    fn default() -> Self {
        Self { tun: TUN.into(), host_listeners: Vec::new() }
    }
}

/// How the nodes are separated. [`enter`] takes the first kind that the machine permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SandboxKind {
    /// Namespaces and the switch, created as root.
    Root,
    /// The same, created by an ordinary user, who is root in a user namespace. This user must be permitted to
    /// open the TUN device.
    User,
    /// Loopback addresses and the relay. A seccomp filter directs the sockets of the nodes.
    Loopback,
    /// The same without a filter, for programs that use the address that [`Network::publish`] returns.
    Cooperative,
}

impl SandboxKind {
    /// Whether each node has its own network stack, mounts and host name.
    pub fn has_namespaces(self) -> bool {
        matches!(self, Self::Root | Self::User)
    }
}

impl std::fmt::Display for SandboxKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Root => "as root",
            Self::User => "in a user namespace",
            Self::Loopback => "on loopback addresses, with a TCP relay",
            Self::Cooperative => "on loopback addresses, with a TCP relay that only raft-kv can use",
        })
    }
}

/// Why the sandbox could not be created.
#[derive(Debug, thiserror::Error)]
pub enum SandboxError {
    /// The process has already started other threads.
    #[error("failed to enter the sandbox: the process has {0} threads, but must have only one")]
    Threads(usize),
    /// An address of the host is not available.
    #[error("failed to listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error.
        source: io::Error,
    },
    /// The TUN device cannot be opened.
    #[error("failed to open the TUN device {path}: {}", .source.source)]
    Tun {
        /// The path of the device.
        path: PathBuf,
        /// The error.
        source: SetupError,
    },
    /// The kernel refused a stage of the setup.
    #[error(transparent)]
    Setup(#[from] SetupError),
}

impl SandboxError {
    /// How the user can solve the problem.
    pub fn help(&self) -> &'static str {
        match self {
            Self::Threads(_) => "this is a bug in harness; please report it",
            Self::Listen { .. } => "use another port, or stop the program that uses it",
            Self::Tun { path, .. } if path != TUN => "set HARNESS_TUN to a TUN device, or unset it",
            Self::Tun { source, .. } => source.help(),
            Self::Setup(error) => error.help(),
        }
    }
}

/// Kinds of sandboxes, each with the reason why the machine refuses it.
type Refusals = Vec<(SandboxKind, MissingCapability)>;

/// The sandbox, as seen by the process inside it.
#[derive(Debug)]
pub struct Sandbox {
    /// Listeners on the requested addresses of the host, in the order of the request. The listeners are in
    /// blocking mode.
    pub host_listeners: Vec<TcpListener>,
    /// Warnings about optional features that are not available.
    pub warnings: Vec<String>,
    /// The better kinds of sandboxes, each with the reason why the machine refuses it.
    pub refusals: Refusals,
    pub(super) tun: PathBuf,
    pub(super) mark: ProcessMark,
    kind: SandboxKind,
}

impl Sandbox {
    /// How the nodes are separated.
    pub fn kind(&self) -> SandboxKind {
        self.kind
    }

    /// Creates the network of a run: an address for each node, and the switch or the relay between them.
    ///
    /// Only one network can exist at a time, because the network interface of the harness can be attached
    /// only once.
    pub fn network(&self, nodes: &[NodeId], options: NetworkOptions) -> Result<Network, NetworkError> {
        Network::build(self, nodes, options)
    }
}

/// Enters the sandbox. On success, this function returns in a grandchild of the calling process, inside the
/// sandbox. The calling process does not return from this function, but exits later with the status of the
/// grandchild. If the sandbox cannot be created, this function returns an error.
///
/// Call this function at the beginning of `main`, before any thread is started.
pub fn enter(request: &Request) -> Result<Sandbox, SandboxError> {
    prepare(request)?()
}

/// Finds the kind of sandbox that this machine allows, and returns the function that [`enter`]s it. Probing
/// waits for the kernel with real time limits, so a stepped run must call this before it takes control of
/// time.
pub fn prepare(request: &Request) -> Result<impl FnOnce() -> Result<Sandbox, SandboxError>, SandboxError> {
    single_threaded()?;
    let (kind, refusals) = choose(&request.tun)?;
    Ok(move || Ok(Sandbox { refusals, ..enter_as(kind, request)? }))
}

/// Returns the first kind of sandbox that works, or else the last one. A process cannot leave its namespaces,
/// and AppArmor refuses only the stages after `unshare`. So a child process tries each kind.
pub(super) fn choose(tun: &Path) -> Result<(SandboxKind, Refusals), SetupError> {
    use SandboxKind::{Cooperative, Loopback, Root, User};
    let mut kinds = vec![Root, User, Loopback, Cooperative];
    kinds.retain(|&kind| (kind != Root || geteuid().is_root()) && (kind.has_namespaces() || tun == TUN));
    let last = kinds.pop().expect("a user namespace is always tried");
    let mut refusals = Vec::new();
    for kind in kinds {
        let killed =
            || Err(MissingCapability::new(&"the process that tried it was killed", "see the kernel log"));
        match in_child(|| attempt(kind, tun)).stage(SetupStage::Fork)?.unwrap_or_else(killed) {
            Ok(()) => return Ok((kind, refusals)),
            Err(missing) => refusals.push((kind, missing)),
        }
    }
    Ok((last, refusals))
}

/// Performs the stages of the setup that a machine may refuse.
fn attempt(kind: SandboxKind, tun: &Path) -> Result<(), MissingCapability> {
    if !kind.has_namespaces() {
        let intercepted = super::intercept().and_then(|_| open_memory_of_child());
        return intercepted
            .stage(SetupStage::Intercept)
            .map_err(|error| MissingCapability::new(&error, error.help()));
    }
    let request = Request { tun: tun.to_owned(), host_listeners: Vec::new() };
    let sandbox = enter_as(kind, &request).map_err(|error| MissingCapability::new(&error, error.help()))?;
    let network = sandbox.network(&[NodeId(1)], NetworkOptions::default());
    let network = network.map_err(|error| MissingCapability::new(&error, error.help()))?;
    start_node(&network)
        .stage(SetupStage::StartNode)
        .map_err(|error| MissingCapability::new(&error, error.help()))
}

/// Starts a process as a run starts a node. The seccomp profile of a container may allow namespaces, but not
/// their use.
fn start_node(network: &Network) -> io::Result<()> {
    namespace::become_machine("n1")?;
    mount(Some("tmpfs"), "/tmp", Some("tmpfs"), MsFlags::empty(), None::<&str>).or_else(
        |errno| match errno {
            nix::Error::ENOENT => Ok(()),
            refused => Err(refused),
        },
    )?;
    // The calls that a machine may refuse all precede `exec`. So `ENOENT` for a missing program shows that
    // they have succeeded.
    let mut command = std::process::Command::new("/proc/self/no-such-program");
    network.command_in(NodeId(1), &mut command)?;
    match command.status() {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Tests whether this process may open the memory of a child, which the relay needs for the arguments of
/// system calls.
fn open_memory_of_child() -> io::Result<()> {
    // SAFETY: the child only waits for its end.
    let ForkResult::Parent { child } = unsafe { fork() }? else {
        loop {
            nix::unistd::pause();
        }
    };
    let memory = std::fs::File::options().write(true).open(format!("/proc/{child}/mem"));
    kill(child, Signal::SIGKILL)?;
    waitpid(child, None)?;
    memory.map(drop)
}

pub(super) fn enter_as(kind: SandboxKind, request: &Request) -> Result<Sandbox, SandboxError> {
    // The forks below rely on this, and the caller of `prepare` may have started a thread since its check.
    single_threaded()?;
    // Open the TUN device only to check whether it works, so that an error is reported now and not when the
    // network is created.
    if kind.has_namespaces() {
        interface::open_tun(&request.tun)
            .map_err(|source| SandboxError::Tun { path: request.tun.clone(), source })?;
    }
    // The listeners must be opened before `unshare`, because a socket belongs to the network namespace in
    // which it was created.
    let listen =
        |&address| TcpListener::bind(address).map_err(|source| SandboxError::Listen { address, source });
    let host_listeners = request.host_listeners.iter().map(listen).collect::<Result<_, _>>()?;
    // Flush the output before the fork. Otherwise each forked process would write its own copy of the
    // buffered output.
    let _ = io::stdout().flush();
    match kind {
        SandboxKind::Root => namespace::unshare_as_root()?,
        SandboxKind::User => namespace::unshare_as_user()?,
        SandboxKind::Loopback | SandboxKind::Cooperative => {}
    }
    let mark = ProcessMark::draw();

    let mask = supervise::block_signals().stage(SetupStage::Fork)?;
    let (alive, held_open) = pipe2(OFlag::O_CLOEXEC).stage(SetupStage::Fork)?;
    // SAFETY: the process has only one thread, so the child may run any code.
    match unsafe { fork() }.stage(SetupStage::Fork)? {
        ForkResult::Parent { child } => {
            // The listeners must be closed in this process. Otherwise their addresses would stay in use after
            // the inner process has closed them.
            drop::<Vec<TcpListener>>(host_listeners);
            supervise::leave_with(child, (!kind.has_namespaces()).then_some(mark))
        }
        ForkResult::Child => {
            drop(held_open);
            let warnings = if kind.has_namespaces() {
                become_init(&alive)?
            } else {
                become_guardian(&alive, mark).stage(SetupStage::Fork)?;
                mark.apply().stage(SetupStage::Mark)?;
                Vec::new()
            };
            mask.thread_set_mask().stage(SetupStage::Fork)?;
            crate::os::memory::volunteer();
            let tun = std::path::absolute(&request.tun).unwrap_or_else(|_| request.tun.clone());
            Ok(Sandbox { host_listeners, warnings, refusals: Vec::new(), tun, mark, kind })
        }
    }
}

/// Makes this process the pid 1 of the sandbox. On success, this function returns only in the child of this
/// process.
fn become_init(parent_alive: &OwnedFd) -> Result<Vec<String>, SetupError> {
    set_pdeathsig(Signal::SIGKILL).stage(SetupStage::Fork)?;
    // The parent may have ended before the call of `set_pdeathsig`. `getppid` cannot detect this case,
    // because the parent is outside this pid namespace.
    if supervise::has_ended(parent_alive).stage(SetupStage::Fork)? {
        std::process::exit(128 + Signal::SIGKILL as i32);
    }
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(None::<&str>, "/", None::<&str>, private, None::<&str>).stage(SetupStage::MountPrivate)?;
    let mut warnings = Vec::new();
    // The kernel refuses a new `/proc` if parts of the existing one are hidden, as in many containers.
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    if let Err(errno) = mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>) {
        warnings.push(format!(
            "failed to mount /proc in the sandbox: {errno}; using the outer /proc, which has different pids"
        ));
    }
    // SAFETY: pid 1 has only one thread, so the child may run any code.
    match unsafe { fork() }.stage(SetupStage::Fork)? {
        ForkResult::Parent { child } => supervise::leave_with(child, None),
        ForkResult::Child => Ok(warnings),
    }
}

/// Makes this process the guardian of the sandbox. On success, this function returns only in the child of
/// this process.
fn become_guardian(parent_alive: &OwnedFd, mark: ProcessMark) -> io::Result<()> {
    set_pdeathsig(supervise::PARENT_ENDED)?;
    if supervise::has_ended(parent_alive)? {
        std::process::exit(128 + Signal::SIGKILL as i32);
    }
    // The pid 1 of a container often does not reap orphans.
    set_child_subreaper(true)?;
    // SAFETY: the process has only one thread, so the child may run any code.
    if let ForkResult::Parent { child } = unsafe { fork() }? {
        // The guardian must survive a SIGKILL for the process group of the harness, or for its name.
        setpgid(Pid::this(), Pid::this())?;
        set_name(c"guardian")?;
        // If this fails, the guardian still works, but a kill by command line hits it too.
        let _ = erase_arguments();
        supervise::leave_with(child, Some(mark));
    }
    set_pdeathsig(Signal::SIGKILL)?;
    // Yama lets a process read the memory only of its descendants. As a subreaper, the harness adopts nodes
    // that daemonize.
    Ok(set_child_subreaper(true)?)
}

/// Removes the command line of this process from `/proc`, where `pkill -f` reads it.
fn erase_arguments() -> io::Result<()> {
    let stat = crate::os::proc::parse::<Stat>("/proc/self/stat")?;
    let (start, end) =
        stat.and_then(|stat| stat.arg_start.zip(stat.arg_end)).ok_or(io::ErrorKind::InvalidData)?;
    let memory = std::fs::File::options().write(true).open("/proc/self/mem")?;
    memory.write_all_at(&vec![0; (end - start) as usize], start)
}

pub(super) fn single_threaded() -> Result<(), SandboxError> {
    match thread_count() {
        1 => Ok(()),
        threads => Err(SandboxError::Threads(threads)),
    }
}
