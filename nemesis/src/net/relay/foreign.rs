//! Keeps clients and nodes away from the other servers of this machine.
//!
//! A server that listens on all addresses also answers at the loopback address of a node. If it is a developer's own
//! database, it would get the writes of the test.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use nix::errno::Errno;
use socket2::{Domain, Socket, Type};

use super::addresses::Subnet;
use super::memory::read_address;
use crate::os::seccomp::{CallAnswer, CallListener, Intercepted};

/// An address of no run. Its ports are taken only by servers that listen on all addresses.
const UNUSED: Ipv4Addr = Ipv4Addr::new(127, 63, 255, 254);

/// A process has only one run.
static HAS_BYPASSED: AtomicBool = AtomicBool::new(false);

/// Whether a client has connected to the address at which a node really listens. No fault on its link reaches it there.
pub fn has_client_bypassed() -> bool {
    HAS_BYPASSED.load(Ordering::Relaxed)
}

/// Verifies that a connection to a node's address cannot reach another program. Other addresses always pass.
///
/// # Errors
///
/// Another program listens on this port at all addresses, or the port needs privileges, so that no node can have it.
pub fn check_port(address: SocketAddr) -> io::Result<()> {
    if !Subnet::any_contains(address.ip()) {
        return Ok(());
    }
    if Subnet::is_hidden(address.ip()) {
        HAS_BYPASSED.store(true, Ordering::Relaxed);
    }
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((UNUSED, address.port())).into())
}

/// Starts a client program of the node at this address. Each of its connections must pass [`check_port`].
///
/// # Errors
///
/// The program or its seccomp filter cannot be started.
pub fn spawn_client(mut command: Command, node: Ipv4Addr) -> io::Result<Child> {
    if !Subnet::any_contains(node.into()) {
        return command.spawn();
    }
    // A filter cannot be removed, so the program gets it from a thread that then ends.
    let start = thread::Builder::new().spawn(move || {
        nix::sys::prctl::set_no_new_privs()?;
        io::Result::Ok((CallListener::install(&[Intercepted::Always(libc::SYS_connect)])?, command.spawn()?))
    })?;
    let (listener, child) = start.join().expect("the thread does not panic")?;
    thread::Builder::new().name("client sockets".into()).spawn(move || {
        while let Some(call) = listener.next() {
            let [_, at, length, ..] = call.arguments;
            let address = listener.memory(&call).ok().and_then(|memory| read_address(&memory, at, length));
            let answer = match address.map(check_port) {
                Some(Err(_)) => Err(Errno::ECONNREFUSED.into()),
                _ => Ok(CallAnswer::Continue),
            };
            listener.answer(&call, answer);
        }
    })?;
    Ok(child)
}
