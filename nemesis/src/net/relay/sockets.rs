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
//! Datagrams do not pass the relay. They are counted as *bypassed*, and a fault on their link is then not installed. This
//! is no security boundary: it directs programs that do not try to escape.

use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use socket2::{SockAddr, Socket, Type};

use super::AddressKind::{self, Hidden, Local, LocalV6, Public};
use super::RelayState;
use crate::os::seccomp::CallAnswer::{self, Continue, Return};
use crate::os::seccomp::Intercepted::{Always, IfSet};
use crate::os::seccomp::{CallListener, SystemCall};

/// With more copies than this, those of closed sockets are searched.
const COPIES_MAX: usize = 64;
/// The sizes of `sockaddr_in` and `sockaddr_in6`.
const V4_BYTES: usize = 16;
const V6_BYTES: usize = 28;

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
    /// The sockets that do not have their addresses yet, each with the link to the node's descriptor.
    copies: HashMap<PathBuf, (Socket, PathBuf)>,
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
        match call.number {
            libc::SYS_socket => return self.create(call).map(Some),
            // No filter sees the requests in a ring. Programs then use ordinary calls, as in a container.
            libc::SYS_io_uring_setup => return Err(Errno::ENOSYS.into()),
            _ => {}
        }
        let name = match call.file() {
            Ok(name) => name,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.note("other users", "without CAP_SYS_PTRACE, the relay cannot serve a process that has changed its user or is not dumpable");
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
                None => Continue,
            },
            libc::SYS_sendto => self.send(&name, read_address(&memory, fifth, sixth))?,
            _ => {
                let messages = if call.number == libc::SYS_sendmmsg {
                    (third as u32).min(libc::UIO_MAXIOV as u32)
                } else {
                    1
                };
                for nth in 0..u64::from(messages) {
                    let message = second.wrapping_add(nth * size_of::<libc::mmsghdr>() as u64);
                    self.send(&name, read_destination(&memory, message))?;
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
        self.copies.retain(|name, (_, descriptor)| fs::read_link(descriptor).is_ok_and(|file| file == *name));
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
        socket.bind(&self.moved(wanted, kind, self.endpoint))?;
        wanted.set_port(local_address(socket)?.port());
        self.bound.insert(name.to_owned(), wanted);
        self.ports.insert((kind, wanted.port()));
        if !is_stream {
            self.copies.remove(name);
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
        // A signal has interrupted the first call, or the program asks for its result.
        if self.connected.contains(name) {
            return Ok(Some(Continue));
        }
        if !self
            .copies
            .get(name)
            .is_some_and(|(socket, _)| socket.r#type().is_ok_and(|kind| kind == Type::STREAM))
        {
            let sent = self.send(name, Some(wanted));
            self.bound.remove(name);
            return sent.map(Some);
        }
        let (kind, to) = self.destination(wanted)?;
        let links = [self.relay.table.link(self.endpoint, to), self.relay.table.link(to, self.endpoint)];
        if self.relay.table.rule(links[0]).refuse {
            return Err(Errno::ECONNREFUSED.into());
        }
        // A connection to the relay would succeed, and a node could take that for a sign of life.
        if links.into_iter().any(|link| self.relay.is_cut(link)) {
            return Err(Errno::EHOSTUNREACH.into());
        }
        let (socket, _) = self.copies.remove(name).expect("it was just found");
        if self.bound.remove(name).is_none() {
            if wanted.is_ipv6() {
                socket.set_only_v6(false)?;
            }
            // A connection to localhost comes from 127.0.0.1, which many servers trust.
            if kind == Public {
                setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
                socket.bind(&self.moved(SocketAddr::new(wanted.ip(), 0), Hidden, self.endpoint))?;
            }
        }
        self.connected.insert(name.to_owned());
        if self.relay.locate(wanted.ip()) == Some((kind, to)) {
            return Ok(Some(Continue));
        }
        // The socket may block, and the other calls of the node must not wait for it.
        let (listener, call, address) = (Arc::clone(&self.listener), *call, self.moved(wanted, kind, to));
        std::thread::Builder::new()
            .spawn(move || listener.answer(&call, socket.connect(&address).map(|()| Return(0))))?;
        Ok(None)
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
                self.note("other addresses", "a node tried to reach an address of no node");
                Err(Errno::ENETUNREACH.into())
            }
        }
    }

    /// Counts traffic that does not pass the relay. Of a connected socket, only the `connect` is seen.
    fn send(&mut self, name: &Path, destination: Option<SocketAddr>) -> io::Result<CallAnswer> {
        let Some(destination) = destination.filter(|_| !self.connected.contains(name)) else {
            return Ok(Continue);
        };
        let (_, to) = self.destination(destination)?;
        self.bind_if_unbound(name)?;
        // TCP Fast Open connects in this way, and a copy would keep the connection open.
        self.copies.remove(name);
        if to != self.endpoint {
            self.relay.table.counted(self.relay.table.link(self.endpoint, to)).bypassed += 1;
            self.note("UDP", "nodes sent datagrams to each other, which the relay can neither cut nor delay");
        }
        Ok(Continue)
    }

    /// Returns an address of an endpoint, with the port and in the family of `original`.
    fn moved(&self, original: SocketAddr, kind: AddressKind, endpoint: usize) -> SockAddr {
        let ip = self.relay.address(kind, endpoint);
        let ip = if original.is_ipv6() { ip.to_ipv6_mapped().into() } else { ip.into() };
        SocketAddr::new(ip, original.port()).into()
    }

    fn note(&self, what: &'static str, reason: &'static str) {
        self.relay.unsupported.lock().insert((what, reason));
    }
}

fn local_address(socket: &Socket) -> io::Result<SocketAddr> {
    Ok(socket.local_addr()?.as_socket().expect("only IP sockets have copies"))
}

fn read<const N: usize>(memory: &File, at: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    memory.read_exact_at(&mut bytes, at).ok().map(|()| bytes)
}

/// Reads a `sockaddr_in` or a `sockaddr_in6` (ip(7), ipv6(7)). The kernel handles or refuses everything else.
fn read_address(memory: &File, at: u64, length: u64) -> Option<SocketAddr> {
    if (length as u32 as usize) < V4_BYTES {
        return None;
    }
    let ip = match i32::from(u16::from_ne_bytes(read(memory, at)?)) {
        libc::AF_INET => Ipv4Addr::from(read::<4>(memory, at + 4)?).into(),
        libc::AF_INET6 => Ipv6Addr::from(read::<16>(memory, at + 8)?).into(),
        _ => return None,
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(read(memory, at + 2)?)))
}

/// Reads the address in a `msghdr`, which begins with a pointer to it and its length.
fn read_destination(memory: &File, at: u64) -> Option<SocketAddr> {
    read_address(
        memory,
        u64::from_ne_bytes(read(memory, at)?),
        u32::from_ne_bytes(read(memory, at + 8)?).into(),
    )
}

/// Writes the results of getsockname(2).
fn write_address(memory: &File, at: u64, length_at: u64, address: SocketAddr) -> io::Result<CallAnswer> {
    let (family, ip, length) = match address.ip() {
        IpAddr::V4(ip) => (libc::AF_INET, ip.octets().to_vec(), V4_BYTES),
        IpAddr::V6(ip) => (libc::AF_INET6, [&[0; 4][..], &ip.octets()].concat(), V6_BYTES),
    };
    let mut bytes = [&(family as u16).to_ne_bytes()[..], &address.port().to_be_bytes(), &ip].concat();
    let space = u32::from_ne_bytes(read(memory, length_at).ok_or(Errno::EFAULT)?);
    bytes.resize(length.min(space as usize), 0);
    memory.write_all_at(&bytes, at)?;
    memory.write_all_at(&(length as u32).to_ne_bytes(), length_at)?;
    Ok(Return(0))
}
