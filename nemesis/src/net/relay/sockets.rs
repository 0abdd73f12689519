//! Moves the sockets of an unmodified program to the loopback addresses of its node.
//!
//! A seccomp filter hands the calls that name an address to a thread of the harness. Containers forbid taking a descriptor
//! from another process. So this thread creates each socket itself, and keeps a copy until the socket listens or connects.
//!
//! | the node asks for | a TCP socket gets | a UDP socket gets |
//! |---|---|---|
//! | its address, or all addresses | the hidden address | the public address |
//! | localhost | the node's own localhost | the same |
//! | another address of the machine | an error | an error |
//!
//! Datagrams and Unix sockets [bypass](super::bypass) the relay. This is no security boundary: it directs programs that do not
//! try to escape.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::Mutex;
use socket2::{SockAddr, Socket, Type};

use super::AddressKind::{self, Hidden, Local, LocalV6, Public};
use super::memory::{read_address, read_destination, read_unix_name, write_address};
use super::{RelayState, foreign};
use crate::os::seccomp::CallAnswer::{self, Continue, Return};
use crate::os::seccomp::Intercepted::{Always, IfSet};
use crate::os::seccomp::{CallListener, SystemCall};

/// With more copies than this, those of closed sockets are searched.
const COPIES_MAX: usize = 64;

/// A socket, with the link in `/proc` to the node's descriptor of it.
type SocketCopy = (Socket, PathBuf);

/// Installs the filter for the current thread and for all processes that it starts.
pub(crate) fn intercept() -> io::Result<CallListener> {
    nix::sys::prctl::set_no_new_privs()?;
    CallListener::install(&[
        Always(libc::SYS_socket),
        Always(libc::SYS_bind),
        Always(libc::SYS_listen),
        Always(libc::SYS_connect),
        Always(libc::SYS_getsockname),
        IfSet(libc::SYS_sendto, 5),
        Always(libc::SYS_sendmsg),
        Always(libc::SYS_sendmmsg),
        Always(libc::SYS_io_uring_setup),
    ])
}

/// The sockets of one node, by their names in `/proc`.
struct NodeSockets {
    relay: Arc<RelayState>,
    endpoint: usize,
    listener: Arc<CallListener>,
    /// The sockets that do not have their addresses yet.
    copies: HashMap<PathBuf, SocketCopy>,
    /// The sockets that another thread has failed to connect. The node may try them again.
    refused: Arc<Mutex<Vec<(PathBuf, SocketCopy)>>>,
    /// The unused sockets that their process no longer has. Its children may still have them.
    abandoned: HashSet<PathBuf>,
    /// The address to which the node believes that it has bound each socket.
    bound: HashMap<PathBuf, SocketAddr>,
    /// The TCP sockets whose connections pass the relay, or stay within the node.
    connected: HashSet<PathBuf>,
    /// The ports that the node has bound at each of its addresses.
    ports: HashSet<(AddressKind, u16)>,
}

/// Answers the calls of a node until no thread or process has the filter.
pub(super) fn serve(relay: Arc<RelayState>, endpoint: usize, listener: CallListener) {
    let mut sockets = NodeSockets {
        relay,
        endpoint,
        listener: Arc::new(listener),
        copies: HashMap::new(),
        refused: Arc::default(),
        abandoned: HashSet::new(),
        bound: HashMap::new(),
        connected: HashSet::new(),
        ports: HashSet::new(),
    };
    while let Some(call) = sockets.listener.next() {
        if let Some(answer) = sockets.perform(&call).transpose() {
            sockets.listener.answer(&call, answer);
        }
    }
}

impl NodeSockets {
    /// Returns `None` if another thread answers the call.
    fn perform(&mut self, call: &SystemCall) -> io::Result<Option<CallAnswer>> {
        for (name, copy) in self.refused.lock().drain(..) {
            self.connected.remove(&name);
            self.copies.insert(name, copy);
        }
        match call.number {
            libc::SYS_socket => return self.create(call).map(Some),
            // No filter sees the requests in a ring. Programs then use ordinary calls, as in a container.
            libc::SYS_io_uring_setup => return Err(Errno::ENOSYS.into()),
            _ => {}
        }
        let name = match call.file() {
            Ok(name) => name,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.relay.note("other users", "without CAP_SYS_PTRACE, the relay cannot serve a process that has changed its user or is not dumpable");
                return Err(error);
            }
            Err(_) => return Err(Errno::EBADF.into()),
        };
        let memory = self.listener.memory(call)?;
        let [_, second, third, _, fifth, sixth] = call.arguments;
        Ok(Some(match call.number {
            libc::SYS_listen => self.listen(&name, second as i32)?,
            libc::SYS_getsockname => match self.bound.get(&name) {
                Some(&address) => write_address(&memory, second, third, address)?,
                None => Continue,
            },
            libc::SYS_bind | libc::SYS_connect => match read_address(&memory, second, third) {
                Some(address) if call.number == libc::SYS_bind => self.bind(&name, address)?,
                Some(address) => return self.connect(call, &name, address),
                None => {
                    match read_unix_name(call, &memory, second, third) {
                        Some(unix) if call.number == libc::SYS_bind => {
                            self.relay.bound_unix(self.endpoint, unix);
                        }
                        Some(unix) => self.relay.addressed_unix(self.endpoint, &unix),
                        None => {}
                    }
                    Continue
                }
            },
            libc::SYS_sendto => self.send(call, &name, &memory, (fifth, sixth))?,
            _ => {
                let messages = if call.number == libc::SYS_sendmmsg {
                    (third as u32).min(libc::UIO_MAXIOV as u32)
                } else {
                    1
                };
                for nth in 0..u64::from(messages) {
                    let message = second.wrapping_add(nth * size_of::<libc::mmsghdr>() as u64);
                    self.send(call, &name, &memory, read_destination(&memory, message).unwrap_or_default())?;
                }
                Continue
            }
        }))
    }

    fn create(&mut self, call: &SystemCall) -> io::Result<CallAnswer> {
        let [domain, kind, mut protocol, ..] = call.arguments.map(|argument| argument as i32);
        if ![libc::AF_INET, libc::AF_INET6].contains(&domain) {
            return Ok(Continue);
        }
        if self.copies.len() > COPIES_MAX {
            self.drop_closed();
        }
        // The relay speaks plain TCP, to which Multipath TCP falls back anyway.
        if protocol == libc::IPPROTO_MPTCP {
            protocol = libc::IPPROTO_TCP;
        }
        let socket = Socket::new(domain.into(), kind.into(), Some(protocol.into()))?;
        let name = fs::read_link(format!("/proc/self/fd/{}", socket.as_raw_fd()))?;
        let number = self.listener.give(call, socket.as_fd(), kind & libc::SOCK_CLOEXEC)?;
        self.copies.insert(name, (socket, call.descriptor(number)));
        Ok(Return(number.into()))
    }

    /// Closes the copies of the sockets that the node has closed unused.
    fn drop_closed(&mut self) {
        let closed = self
            .copies
            .extract_if(|name, (_, descriptor)| !fs::read_link(descriptor).is_ok_and(|file| file == *name));
        self.abandoned.extend(closed.map(|(name, _)| name));
    }

    fn bind(&mut self, name: &Path, mut wanted: SocketAddr) -> io::Result<CallAnswer> {
        // Before Linux 5.19, a signal can repeat a call that has been performed.
        if self.bound.get(name) == Some(&wanted) {
            return Ok(Return(0));
        }
        // A program may have bound another socket only to find a free port.
        self.copies.retain(|other, (_, descriptor)| {
            self.bound.get(other).is_none_or(|bound| bound.port() != wanted.port())
                || fs::read_link(descriptor).is_ok_and(|file| file == *other)
        });
        let (socket, _) = self.copies.get(name).ok_or(Errno::EINVAL)?;
        let is_stream = socket.r#type()? == Type::STREAM;
        let ip = wanted.ip().to_canonical();
        let kind = match self.relay.locate(ip) {
            Some((kind @ (Local | LocalV6), endpoint)) if endpoint == self.endpoint => kind,
            Some((_, endpoint)) if endpoint == self.endpoint => Hidden,
            None if ip == Ipv6Addr::LOCALHOST || ip == Ipv6Addr::UNSPECIFIED && socket.only_v6()? => LocalV6,
            None if ip.is_unspecified() => Hidden,
            None if ip.is_loopback() => Local,
            _ => return Err(Errno::EADDRNOTAVAIL.into()),
        };
        let kind = if kind == Hidden && !is_stream { Public } else { kind };
        if wanted.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&self.moved(wanted, kind, self.endpoint)).inspect_err(|_| {
            if self.is_foreign(wanted.port()) {
                self.relay.note(
                    "a port",
                    "a node needs one that is privileged, or that another program uses at all addresses",
                );
            }
        })?;
        wanted.set_port(local_address(socket)?.port());
        self.bound.insert(name.to_owned(), wanted);
        self.ports.insert((kind, wanted.port()));
        if !is_stream {
            self.copies.remove(name);
            self.relay.bound_udp((self.endpoint, wanted.port()));
        } else if kind == Hidden && ip.is_unspecified() {
            // On a real machine, this succeeds only after the socket at localhost has been closed.
            self.ports.remove(&(Local, wanted.port()));
        }
        Ok(Return(0))
    }

    /// Binds a socket that the kernel is about to bind to all addresses of the machine.
    fn bind_if_unbound(&mut self, name: &Path) -> io::Result<()> {
        match self.copies.get(name) {
            Some((socket, _)) if !self.bound.contains_key(name) => {
                self.bind(name, local_address(socket)?).map(drop)
            }
            _ => Ok(()),
        }
    }

    fn listen(&mut self, name: &Path, backlog: i32) -> io::Result<CallAnswer> {
        // The kernel would bind it to all addresses of the machine.
        if self.abandoned.contains(name) {
            self.relay.note("inherited sockets", "a process passed a socket on before it listened");
            return Err(Errno::EINVAL.into());
        }
        self.bind_if_unbound(name)?;
        let Some((socket, _)) = self.copies.remove(name) else { return Ok(Continue) };
        socket.listen(backlog)?;
        let address = local_address(&socket)?;
        if let Some((Hidden, _)) = self.relay.locate(address.ip()) {
            self.relay.open(self.endpoint, address.port())?;
        }
        Ok(Return(0))
    }

    fn connect(
        &mut self,
        call: &SystemCall,
        name: &Path,
        wanted: SocketAddr,
    ) -> io::Result<Option<CallAnswer>> {
        // A signal has interrupted the first call, or the program asks for its result, or tries again.
        if self.connected.contains(name) {
            return if self.is_foreign(wanted.port()) {
                Err(Errno::ECONNREFUSED.into())
            } else {
                Ok(Some(Continue))
            };
        }
        if !self
            .copies
            .get(name)
            .is_some_and(|(socket, _)| socket.r#type().is_ok_and(|kind| kind == Type::STREAM))
        {
            let to = self.address_directly(name, wanted)?;
            self.relay.connected_udp(self.endpoint, (to, wanted.port()));
            self.bound.remove(name);
            return Ok(Some(Continue));
        }
        let copy = self.copies.remove(name).expect("it was just found");
        let (kind, to) = self.destination(wanted)?;
        let socket = &copy.0;
        self.bound.remove(name);
        if local_address(socket)?.ip().is_unspecified() {
            if wanted.is_ipv6() && socket.only_v6()? {
                socket.set_only_v6(false)?;
            }
            // A connection to localhost comes from 127.0.0.1, which many servers trust.
            if kind == Public {
                setsockopt(socket, sockopt::IpBindAddressNoPort, &true)?;
                socket.bind(&self.moved(SocketAddr::new(wanted.ip(), 0), Hidden, self.endpoint))?;
            }
        }
        let is_moved = self.relay.locate(wanted.ip()) != Some((kind, to));
        if let Some(errno) = self.obstacle(to, wanted.port()) {
            // A copy would keep a socket in the epoll set of a node that has closed it. It is needed only to move a retry.
            if is_moved {
                self.copies.insert(name.to_owned(), copy);
            } else {
                self.connected.insert(name.to_owned());
            }
            return Err(errno.into());
        }
        self.connected.insert(name.to_owned());
        if !is_moved {
            return Ok(Some(Continue));
        }
        // The socket may block, and the other calls of the node must not wait for it.
        let (listener, refused) = (Arc::clone(&self.listener), Arc::clone(&self.refused));
        let (call, name, address) = (*call, name.to_owned(), self.moved(wanted, kind, to));
        std::thread::Builder::new().spawn(move || {
            let result = copy.0.connect(&address);
            match &result {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    refused.lock().push((name, copy));
                }
                _ => drop(copy),
            }
            listener.answer(&call, result.map(|()| Return(0)));
        })?;
        Ok(None)
    }

    /// Returns why a connection to a port of an endpoint must fail at once.
    fn obstacle(&self, to: usize, port: u16) -> Option<Errno> {
        let links = [self.relay.table.link(self.endpoint, to), self.relay.table.link(to, self.endpoint)];
        if self.relay.table.rule(links[0]).refuse || self.is_foreign(port) {
            return Some(Errno::ECONNREFUSED);
        }
        // A connection to the relay would succeed, and a node could take that for a sign of life.
        links.into_iter().any(|link| self.relay.is_cut(link)).then_some(Errno::EHOSTUNREACH)
    }

    fn is_foreign(&self, port: u16) -> bool {
        foreign::check_port((self.relay.address(Public, self.endpoint), port).into()).is_err()
    }

    /// Returns the address at which the node reaches what it has asked for.
    fn destination(&self, wanted: SocketAddr) -> io::Result<(AddressKind, usize)> {
        let ip = wanted.ip().to_canonical();
        match self.relay.locate(ip) {
            // A node can learn its hidden address from a connection, and advertise it to its peers.
            Some((Public | Hidden, to)) => Ok((Public, to)),
            _ if ip.is_loopback() || ip.is_unspecified() => {
                let local = if ip.is_ipv6() { LocalV6 } else { Local };
                Ok((if self.ports.contains(&(local, wanted.port())) { local } else { Hidden }, self.endpoint))
            }
            _ => {
                self.relay.note("other addresses", "a node tried to reach an address of no node");
                Err(Errno::ENETUNREACH.into())
            }
        }
    }

    /// Counts a message with a destination, given by its place and length in the memory of the node.
    fn send(
        &mut self,
        call: &SystemCall,
        name: &Path,
        memory: &File,
        (at, length): (u64, u64),
    ) -> io::Result<CallAnswer> {
        if let Some(destination) = read_address(memory, at, length).filter(|_| !self.connected.contains(name))
        {
            let to = self.address_directly(name, destination)?;
            self.relay.bypassed(self.endpoint, to, "UDP");
        } else if let Some(unix) = read_unix_name(call, memory, at, length) {
            self.relay.addressed_unix(self.endpoint, &unix);
        }
        Ok(Continue)
    }

    /// Prepares a socket whose traffic does not pass the relay, and returns the endpoint of its destination.
    fn address_directly(&mut self, name: &Path, destination: SocketAddr) -> io::Result<usize> {
        let (kind, to) = self.destination(destination)?;
        if matches!(kind, Local | LocalV6) {
            self.relay.note("UDP at localhost", "such datagrams do not reach the node that has sent them");
        }
        self.bind_if_unbound(name)?;
        // TCP Fast Open connects in this way, and a copy would keep the connection open.
        self.copies.remove(name);
        Ok(to)
    }

    /// Returns an address of an endpoint, with the port and in the family of `original`.
    fn moved(&self, original: SocketAddr, kind: AddressKind, endpoint: usize) -> SockAddr {
        let ip = self.relay.address(kind, endpoint);
        let ip = if original.is_ipv6() { ip.to_ipv6_mapped().into() } else { ip.into() };
        SocketAddr::new(ip, original.port()).into()
    }
}

fn local_address(socket: &Socket) -> io::Result<SocketAddr> {
    Ok(socket.local_addr()?.as_socket().expect("only IP sockets have copies"))
}
