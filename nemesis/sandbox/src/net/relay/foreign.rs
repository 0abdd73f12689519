//! Keeps clients and nodes from connecting to *foreign* servers: programs on this machine that are not part
//! of the run.
//!
//! A server that listens on the wildcard address also answers at the loopback address of every node. If it is
//! a developer's own database, it would receive the writes of the test. So each connection is preceded by
//! [`check_port`], which detects such a server with a trial `bind`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use nix::errno::Errno;
use socket2::{Domain, Socket, Type};

use super::addresses::Subnet;
use super::calls::SocketCall;
use crate::os::seccomp::{CallAnswer, CallListener, Intercepted};

/// An address just below the subnets of all runs. No node binds it, so only a wildcard listener can occupy
/// its ports.
const UNUSED: Ipv4Addr = Ipv4Addr::new(127, 63, 255, 254);

/// See [`has_client_bypassed`]. This can be global, because each run has its own process.
static HAS_BYPASSED: AtomicBool = AtomicBool::new(false);

/// Whether a client has connected to a hidden address of a node. Such a connection bypasses the relay, so
/// faults on the link between the clients and the node do not affect it.
pub fn has_client_bypassed() -> bool {
    HAS_BYPASSED.load(Ordering::Relaxed)
}

/// Verifies that a connection to this address cannot reach a foreign server. An address outside the subnets
/// of runs always passes. A hidden address is also recorded for `has_client_bypassed`.
///
/// # Errors
///
/// A foreign server listens on this port at the wildcard address, or the port is privileged. No node can bind
/// it then.
pub fn check_port(address: SocketAddr) -> io::Result<()> {
    if !Subnet::any_contains(address.ip()) {
        return Ok(());
    }
    if Subnet::is_hidden(address.ip()) {
        HAS_BYPASSED.store(true, Ordering::Relaxed);
    }
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    // With `SO_REUSEADDR`, concurrent checks do not conflict with each other, but a listener still causes
    // `EADDRINUSE` (socket(7)).
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((UNUSED, address.port())).into())
}

/// Starts an external client program that talks to the node at the address `node`. Behind the relay, a
/// seccomp filter applies [`check_port`] to each `connect` of the program.
///
/// # Errors
///
/// The program or its seccomp filter cannot be started.
pub fn spawn_client(mut command: Command, node: Ipv4Addr) -> io::Result<Child> {
    if !Subnet::any_contains(node.into()) {
        return command.spawn();
    }

    // A child inherits the filter of the thread that starts it. A filter cannot be removed, so a temporary
    // thread does that.
    let start = thread::Builder::new().spawn(move || {
        nix::sys::prctl::set_no_new_privs()?;
        io::Result::Ok((CallListener::install(&[Intercepted::Always(libc::SYS_connect)])?, command.spawn()?))
    })?;
    let (listener, child) = start.join().expect("the thread does not panic")?;

    thread::Builder::new().name("client sockets".into()).spawn(move || {
        while let Some(call) = listener.next() {
            let SocketCall::Connect(argument) = SocketCall::decode(&call) else {
                unreachable!("the filter intercepts only `connect`")
            };
            let address = listener.memory(&call).ok().and_then(|memory| argument.read_ip(&memory));
            let answer = match address.map(check_port) {
                Some(Err(_)) => Err(Errno::ECONNREFUSED.into()),
                _ => Ok(CallAnswer::Continue),
            };
            listener.answer(&call, answer);
        }
    })?;

    Ok(child)
}
