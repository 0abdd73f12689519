//! Creates the sandbox: a copy of this process that runs in its own namespaces, with its own pid 1.
//!
//! [`enter`] forks twice and returns in the grandchild. The harness does not have to start its program again in the
//! grandchild. The calling process has only one thread, so a fork copies the whole process, including open listeners
//! and arguments. The two outer processes stay in [`supervise`](super::supervise) until the grandchild has ended, and
//! exit with its status.
//!
//! If any of the three processes ends, even by SIGKILL, the others end as well. When the parent of pid 1 ends, the
//! kernel kills pid 1. When pid 1 ends, the kernel kills all processes of its pid namespace. Namespaces, mounts and TUN
//! interfaces are removed with the last process that uses them. Nodes must not request a signal for the end of their
//! parent (`PR_SET_PDEATHSIG`). The kernel sends this signal when the *thread* that started the node ends, and an async
//! runtime may end its threads at any time.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use checkers::history::NodeId;
use nix::fcntl::OFlag;
use nix::mount::{MsFlags, mount};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{ForkResult, fork, geteuid, pipe2};

use super::network::{Network, NetworkError, NetworkOptions};
use super::step::{InStep, SetupStep, StepError};
use super::{interface, namespace, supervise};
use crate::os::thread_count;

/// The options of the sandbox.
#[derive(Clone, Debug)]
pub struct Request {
    /// The TUN device, usually `/dev/net/tun`.
    pub tun: PathBuf,
    /// Addresses of the *host* on which to listen, so that services in the sandbox can be reached from outside.
    pub host_listeners: Vec<SocketAddr>,
}

impl Default for Request {
    fn default() -> Self {
        Self { tun: PathBuf::from("/dev/net/tun"), host_listeners: Vec::new() }
    }
}

/// The privileges with which the sandbox was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privileges {
    /// The sandbox was created as root.
    Root,
    /// The sandbox was created by an ordinary user, who is root in a user namespace. This user must be permitted to
    /// open the TUN device.
    User,
}

impl std::fmt::Display for Privileges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Root => "as root",
            Self::User => "in a user namespace",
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
        source: StepError,
    },
    /// The kernel refused a step.
    #[error(transparent)]
    Step(#[from] StepError),
}

impl SandboxError {
    /// How the user can solve the problem.
    pub fn help(&self) -> &'static str {
        match self {
            Self::Threads(_) => "this is a bug in harness; please report it",
            Self::Listen { .. } => "use another port, or stop the program that uses it",
            Self::Tun { source, .. } => source.help(),
            Self::Step(error) => error.help(),
        }
    }
}

/// The sandbox, as seen by the process inside it.
#[derive(Debug)]
pub struct Sandbox {
    /// Listeners on the requested addresses of the host, in the order of the request. The listeners are in blocking
    /// mode.
    pub host_listeners: Vec<TcpListener>,
    /// Warnings about optional features that are not available.
    pub warnings: Vec<String>,
    tun: PathBuf,
    privileges: Privileges,
}

impl Sandbox {
    /// The privileges with which the sandbox was created.
    pub fn privileges(&self) -> Privileges {
        self.privileges
    }

    /// Creates the network of a run: an address and a namespace for each node, and the switch between them.
    ///
    /// Only one network can exist at a time, because the network interface of the harness can be attached only once.
    pub fn network(&self, nodes: &[NodeId], options: NetworkOptions) -> Result<Network, NetworkError> {
        Network::build(&self.tun, nodes, options)
    }
}

/// Enters the sandbox. On success, this function returns in a grandchild of the calling process, inside the sandbox.
/// The calling process does not return from this function, but exits later with the status of the grandchild. If the
/// sandbox cannot be created, this function returns an error.
///
/// Call this function at the beginning of `main`, before any thread is started.
pub fn enter(request: &Request) -> Result<Sandbox, SandboxError> {
    let ways: &[Privileges] =
        if geteuid().is_root() { &[Privileges::Root, Privileges::User] } else { &[Privileges::User] };
    enter_as(ways, request)
}

/// Enters the sandbox with the first of these privileges that the kernel permits.
pub(super) fn enter_as(ways: &[Privileges], request: &Request) -> Result<Sandbox, SandboxError> {
    single_threaded()?;
    // Open the TUN device only to check whether it works, so that an error is reported now and not when the network is
    // created.
    interface::open_tun(&request.tun)
        .map_err(|source| SandboxError::Tun { path: request.tun.clone(), source })?;
    // The listeners must be opened before `unshare`, because a socket belongs to the network namespace in which it was
    // created.
    let listen =
        |&address| TcpListener::bind(address).map_err(|source| SandboxError::Listen { address, source });
    let host_listeners = request.host_listeners.iter().map(listen).collect::<Result<_, _>>()?;
    // Flush the output before the fork. Otherwise each forked process would write its own copy of the buffered output.
    let _ = io::stdout().flush();
    let privileges = unshare(ways)?;

    let mask = supervise::block_signals().step(SetupStep::Fork)?;
    let (alive, held_open) = pipe2(OFlag::O_CLOEXEC).step(SetupStep::Fork)?;
    // SAFETY: the process has only one thread, so the child may run any code.
    match unsafe { fork() }.step(SetupStep::Fork)? {
        ForkResult::Parent { child } => {
            // The listeners must be closed in this process. Otherwise their addresses would stay in use after the inner
            // process has closed them.
            drop::<Vec<TcpListener>>(host_listeners);
            supervise::leave_with(child)
        }
        ForkResult::Child => {
            drop(held_open);
            let warnings = become_init(&alive, &mask)?;
            let tun = std::path::absolute(&request.tun).unwrap_or_else(|_| request.tun.clone());
            Ok(Sandbox { host_listeners, warnings, tun, privileges })
        }
    }
}

/// Makes this process the pid 1 of the sandbox. On success, this function returns only in the child of this process.
fn become_init(parent_alive: &OwnedFd, mask: &SigSet) -> Result<Vec<String>, StepError> {
    set_pdeathsig(Signal::SIGKILL).step(SetupStep::Fork)?;
    // The parent may have ended before the call of `set_pdeathsig`. `getppid` cannot detect this case, because the
    // parent is outside this pid namespace.
    if supervise::has_ended(parent_alive).step(SetupStep::Fork)? {
        std::process::exit(128 + Signal::SIGKILL as i32);
    }
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    mount(None::<&str>, "/", None::<&str>, private, None::<&str>).step(SetupStep::MountPrivate)?;
    let mut warnings = Vec::new();
    // The kernel refuses a new `/proc` if parts of the existing one are hidden, as in many containers.
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    if let Err(errno) = mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>) {
        warnings.push(format!(
            "failed to mount /proc in the sandbox: {errno}; using the outer /proc, which has different pids"
        ));
    }
    // SAFETY: pid 1 has only one thread, so the child may run any code.
    match unsafe { fork() }.step(SetupStep::Fork)? {
        ForkResult::Parent { child } => supervise::leave_with(child),
        ForkResult::Child => {
            mask.thread_set_mask().step(SetupStep::Fork)?;
            Ok(warnings)
        }
    }
}

fn unshare(ways: &[Privileges]) -> Result<Privileges, StepError> {
    let mut refusal = None;
    for &privileges in ways {
        let unshared = match privileges {
            Privileges::Root => namespace::unshare_as_root(),
            Privileges::User => namespace::unshare_as_user(),
        };
        match unshared {
            Ok(()) => return Ok(privileges),
            // If every attempt fails, report the first error. For root, the first attempt should have worked.
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    Err(refusal.expect("there is at least one way"))
}

pub(super) fn single_threaded() -> Result<(), SandboxError> {
    match thread_count() {
        1 => Ok(()),
        threads => Err(SandboxError::Threads(threads)),
    }
}
