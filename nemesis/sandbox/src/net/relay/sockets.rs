//! Translates the addresses in the socket calls of a node, so that an unmodified program runs behind the
//! relay.
//!
//! The [relay](super) is the TCP proxy that injects network faults without namespaces. Peers know a node by
//! its *public* address, at which the relay listens; the node itself uses its *hidden* one.
//!
//! Without network namespaces, all nodes share one network stack. Two nodes cannot both bind `0.0.0.0:2380`,
//! and a node that listened at its public address would be reachable without the relay. So a seccomp filter
//! hands the [calls](super::calls) that name an address to a thread of the harness, which performs them with
//! another address.
//!
//! The thread needs a descriptor of the node's socket for that, and containers refuse `pidfd_getfd`. So it
//! creates each IP socket itself, gives the node a duplicate, and keeps a *copy*. A copy also keeps the
//! socket open after the node has closed it, so the thread drops it as soon as the socket has its final
//! addresses.
//!
//! | the node binds | a TCP socket gets | a UDP socket gets |
//! |---|---|---|
//! | its own address, or the wildcard address | the hidden address | the public address |
//! | 127.0.0.1 or ::1 | the node's private localhost | the node's private localhost |
//! | any other address | `EADDRNOTAVAIL` | `EADDRNOTAVAIL` |
//!
//! The invariant: every TCP connection between two nodes passes the relay, and comes from an address that
//! identifies its source node. Datagrams and Unix sockets [bypass](super::bypass) the relay, which only
//! detects them. This is not a security boundary: we assume that programs do not try to escape.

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
use super::calls::{AddressArgument, SocketCall, write_address};
use super::{RelayState, foreign};
use crate::os::seccomp::CallAnswer::{self, Continue, Return};
use crate::os::seccomp::{CallListener, SystemCall};

/// `close` is not intercepted. Above this number of copies, `socket` first drops those that the node has
/// closed.
const COPIES_MAX: usize = 64;

/// The harness's descriptor of a socket, and the path of the node's descriptor: `/proc/PID/fd/N`.
type SocketCopy = (Socket, PathBuf);

/// The IP sockets of one node. The *name* of a socket is the target of its links in `/proc`, such as
/// `socket:[4711]`. It is the same for all duplicates of a descriptor, in all processes.
struct NodeSockets {
    relay: Arc<RelayState>,
    endpoint: usize,
    listener: Arc<CallListener>,
    /// The sockets on which the harness may still have to call `bind`, `listen` or `connect`.
    copies: HashMap<PathBuf, SocketCopy>,
    /// The copies that helper threads return after `ECONNREFUSED`, because the node may call `connect` on
    /// them again.
    refused: Arc<Mutex<Vec<(PathBuf, SocketCopy)>>>,
    /// The sockets that their creator closed before `listen` or `connect`, and whose copies were dropped. A
    /// child process may have inherited them.
    abandoned: HashSet<PathBuf>,
    /// The address to which the node believes that it has bound each socket.
    bound: HashMap<PathBuf, SocketAddr>,
    /// The TCP sockets for which `connect` has been handled.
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
    /// Handles one call. The answer `Continue` lets the kernel execute it unchanged, and an error becomes its
    /// errno. Returns `None` if a helper thread will answer.
    fn perform(&mut self, call: &SystemCall) -> io::Result<Option<CallAnswer>> {
        // Take back the copies of sockets whose connection was refused in a helper thread, so that a retry is
        // translated again.
        for (name, copy) in self.refused.lock().drain(..) {
            self.connected.remove(&name);
            self.copies.insert(name, copy);
        }

        let decoded = SocketCall::decode(call);
        match decoded {
            SocketCall::Socket { domain, kind, protocol } => {
                return self.create(call, domain, kind, protocol).map(Some);
            }
            // Operations in an io_uring are not system calls, so they would escape the filter. After
            // `ENOSYS`, programs fall back to ordinary calls, as they do in a container.
            SocketCall::IoUringSetup => return Err(Errno::ENOSYS.into()),
            _ => {}
        }

        // All other calls begin with a descriptor. Linux looks it up first, and fails with `EBADF` if it is
        // not open.
        let name = match call.file() {
            Ok(name) => name,
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.relay.note_unsupported("other users", "without CAP_SYS_PTRACE, the relay cannot serve a process that has changed its user or is not dumpable");
                return Err(error);
            }
            Err(_) => return Err(Errno::EBADF.into()),
        };
        let memory = self.listener.memory(call)?;

        Ok(Some(match decoded {
            SocketCall::Listen { backlog } => self.listen(&name, backlog)?,
            // The kernel would report the translated address, which the node might then advertise to its
            // peers.
            SocketCall::GetSockName { address_at, length_at } => match self.bound.get(&name) {
                Some(&address) => write_address(&memory, address_at, length_at, address)?,
                None => Continue,
            },
            SocketCall::Bind(address) => match address.read_ip(&memory) {
                Some(wanted) => self.bind(&name, wanted)?,
                None => {
                    if let Some(unix) = address.read_unix(call, &memory) {
                        self.relay.bound_unix(self.endpoint, unix);
                    }
                    Continue
                }
            },
            SocketCall::Connect(address) => match address.read_ip(&memory) {
                Some(wanted) => return self.connect(call, &name, wanted),
                None => {
                    if let Some(unix) = address.read_unix(call, &memory) {
                        self.relay.addressed_unix(self.endpoint, &unix);
                    }
                    Continue
                }
            },
            SocketCall::SendTo(address) => self.send(call, &name, &memory, address)?,
            SocketCall::SendMessages { headers_at, count } => {
                for nth in 0..count {
                    let address = AddressArgument::from_message(&memory, headers_at, nth).unwrap_or_default();
                    self.send(call, &name, &memory, address)?;
                }
                Continue
            }
            SocketCall::Socket { .. } | SocketCall::IoUringSetup => unreachable!("they were answered above"),
        }))
    }

    /// socket(2): creates an IP socket in the harness, keeps it as the copy, and installs a duplicate in the
    /// caller.
    fn create(
        &mut self,
        call: &SystemCall,
        domain: i32,
        kind: i32,
        mut protocol: i32,
    ) -> io::Result<CallAnswer> {
        if ![libc::AF_INET, libc::AF_INET6].contains(&domain) {
            return Ok(Continue);
        }

        if self.copies.len() > COPIES_MAX {
            self.drop_closed();
        }

        // The relay uses plain TCP, to which a Multipath TCP socket would fall back anyway.
        if protocol == libc::IPPROTO_MPTCP {
            protocol = libc::IPPROTO_TCP;
        }
        let socket = Socket::new(domain.into(), kind.into(), Some(protocol.into()))?;
        super::send_without_delay(&socket);
        let name = fs::read_link(format!("/proc/self/fd/{}", socket.as_raw_fd()))?;

        // Both descriptors refer to one open file description, so they share `O_NONBLOCK` and all socket
        // options. Only close-on-exec belongs to a descriptor, and must be set for the new one.
        let number = self.listener.give(call, socket.as_fd(), kind & libc::SOCK_CLOEXEC)?;
        self.copies.insert(name, (socket, call.descriptor(number)));
        Ok(Return(number.into()))
    }

    /// Drops each copy whose descriptor in the node is closed, or refers to another file by now.
    fn drop_closed(&mut self) {
        let closed = self
            .copies
            .extract_if(|name, (_, descriptor)| !fs::read_link(descriptor).is_ok_and(|file| file == *name));
        self.abandoned.extend(closed.map(|(name, _)| name));
    }

    /// bind(2): binds the copy to the address that the table in the module's documentation gives for
    /// `wanted`.
    fn bind(&mut self, name: &Path, mut wanted: SocketAddr) -> io::Result<CallAnswer> {
        // Before Linux 5.19, a signal can interrupt the caller after we have performed its call, and the
        // kernel then restarts the call (`SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV` in seccomp(2)). The
        // repetition must succeed too.
        if self.bound.get(name) == Some(&wanted) {
            return Ok(Return(0));
        }

        // To find a free port, programs bind a socket, close it, and bind another one to the same port. Our
        // copy of the first socket would still occupy the port, and cause `EADDRINUSE`.
        self.copies.retain(|other, (_, descriptor)| {
            self.bound.get(other).is_none_or(|bound| bound.port() != wanted.port())
                || fs::read_link(descriptor).is_ok_and(|file| file == *other)
        });

        // A socket without a copy normally has its address already, and Linux refuses a second `bind` with
        // `EINVAL`.
        let (socket, _) = self.copies.get(name).ok_or(Errno::EINVAL)?;
        let is_stream = socket.r#type()? == Type::STREAM;
        let ip = wanted.ip().to_canonical();

        // Linux accepts only the addresses of the machine, which here means those of the node. `[::]`
        // includes IPv4 unless the socket has `IPV6_V6ONLY` (ipv6(7)). With that option, only ::1 can reach
        // it, because nodes have no other IPv6 address.
        let kind = match self.relay.locate(ip) {
            Some((kind @ (Local | LocalV6), endpoint)) if endpoint == self.endpoint => kind,
            Some((_, endpoint)) if endpoint == self.endpoint => Hidden,
            None if ip == Ipv6Addr::LOCALHOST || ip == Ipv6Addr::UNSPECIFIED && socket.only_v6()? => LocalV6,
            None if ip.is_unspecified() => Hidden,
            None if ip.is_loopback() => Local,
            _ => return Err(Errno::EADDRNOTAVAIL.into()),
        };
        // The relay does not forward datagrams, so they must arrive at the address that the peers know.
        let kind = if kind == Hidden && !is_stream { Public } else { kind };

        // An IPv6 socket gets an IPv4-mapped address, which Linux refuses while `IPV6_V6ONLY` is set.
        if wanted.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&self.translate(wanted, kind, self.endpoint)).inspect_err(|_| {
            if self.is_foreign_port(wanted.port()) {
                self.relay.note_unsupported(
                    "a port",
                    "a node needs one that is privileged, or that another program uses at all addresses",
                );
            }
        })?;

        // For port 0, the kernel has chosen an ephemeral port, which `getsockname` must report.
        wanted.set_port(local_address(socket)?.port());
        self.bound.insert(name.to_owned(), wanted);
        self.ports.insert((kind, wanted.port()));
        if !is_stream {
            self.copies.remove(name);
            self.relay.bound_udp((self.endpoint, wanted.port()));
        } else if kind == Hidden && ip.is_unspecified() {
            // On a real machine, a listener at 127.0.0.1 would have made this wildcard `bind` fail. So we
            // assume that the node has closed it, and send later connections to localhost to the new socket.
            self.ports.remove(&(Local, wanted.port()));
        }

        Ok(Return(0))
    }

    /// Linux binds an unbound socket to the wildcard address and an ephemeral port when it listens or sends
    /// (ip(7)). That would include the addresses of all other nodes, so this binds the socket first.
    fn bind_if_unbound(&mut self, name: &Path) -> io::Result<()> {
        match self.copies.get(name) {
            Some((socket, _)) if !self.bound.contains_key(name) => {
                self.bind(name, local_address(socket)?).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// listen(2): makes the copy listen, and lets the relay accept connections for it at the public address.
    fn listen(&mut self, name: &Path, backlog: i32) -> io::Result<CallAnswer> {
        // Without a copy we cannot bind the socket, and the kernel would bind it to the wildcard address.
        if self.abandoned.contains(name) {
            self.relay
                .note_unsupported("inherited sockets", "a process passed a socket on before it listened");
            return Err(Errno::EINVAL.into());
        }
        self.bind_if_unbound(name)?;
        // The copy is closed on return, so that the port stops listening when the node closes it or crashes.
        // Without a copy, this is a socket of another family, or a repeated `listen`, which only changes the
        // backlog.
        let Some((socket, _)) = self.copies.remove(name) else { return Ok(Continue) };
        socket.listen(backlog)?;
        let address = local_address(&socket)?;
        if let Some((Hidden, _)) = self.relay.locate(address.ip()) {
            self.relay.open(self.endpoint, address.port())?;
        }
        Ok(Return(0))
    }

    /// connect(2): chooses the source and the destination of a connection. Returns `None` if a helper thread
    /// will answer.
    fn connect(
        &mut self,
        call: &SystemCall,
        name: &Path,
        wanted: SocketAddr,
    ) -> io::Result<Option<CallAnswer>> {
        // A repeated call: a signal has restarted it, the program polls a non-blocking socket (`EALREADY`,
        // `EISCONN`), or it retries after an error. The kernel knows the state of the socket. But it would
        // really connect a socket that we have refused below, so the check of the port must be repeated.
        if self.connected.contains(name) {
            return if self.is_foreign_port(wanted.port()) {
                Err(Errno::ECONNREFUSED.into())
            } else {
                Ok(Some(Continue))
            };
        }

        // On a UDP socket, `connect` sends nothing and only sets the default destination.
        if !self
            .copies
            .get(name)
            .is_some_and(|(socket, _)| socket.r#type().is_ok_and(|kind| kind == Type::STREAM))
        {
            let to = self.prepare_bypass(name, wanted)?;
            self.relay.connected_udp(self.endpoint, (to, wanted.port()));
            self.bound.remove(name);
            return Ok(Some(Continue));
        }

        let copy = self.copies.remove(name).expect("it was just found");
        let (kind, to) = self.destination(wanted)?;
        let socket = &copy.0;

        // From now on, the kernel answers `getsockname`: a connected socket has a specific address, even
        // after a wildcard `bind`.
        self.bound.remove(name);
        if local_address(socket)?.ip().is_unspecified() {
            if wanted.is_ipv6() && socket.only_v6()? {
                socket.set_only_v6(false)?;
            }
            // The relay identifies the link by the source address, so a connection to a public address must
            // come from the hidden one. `IP_BIND_ADDRESS_NO_PORT` leaves the choice of the port to `connect`,
            // as for an unbound socket (ip(7)). A connection to localhost keeps the kernel's default source,
            // 127.0.0.1, which many servers trust.
            if kind == Public {
                setsockopt(socket, sockopt::IpBindAddressNoPort, &true)?;
                socket.bind(&self.translate(SocketAddr::new(wanted.ip(), 0), Hidden, self.endpoint))?;
            }
        }

        let is_translated = self.relay.locate(wanted.ip()) != Some((kind, to));
        if let Some(errno) = self.connect_error(to, wanted.port()) {
            // A socket leaves an epoll set only when all its descriptors are closed (epoll(7)), so a copy
            // would cause events for a socket that the node has closed. Keep the copy only if a retry needs
            // it for the translation.
            if is_translated {
                self.copies.insert(name.to_owned(), copy);
            } else {
                self.connected.insert(name.to_owned());
            }
            return Err(errno.into());
        }

        self.connected.insert(name.to_owned());
        // The usual case: the node has named a public address, so the kernel can execute the call unchanged.
        if !is_translated {
            return Ok(Some(Continue));
        }

        // A seccomp answer cannot change the arguments of a call, so we connect the copy. A non-blocking
        // socket returns `EINPROGRESS`, which we pass on. A blocking one must not delay the node's other
        // calls, hence the helper thread.
        let listener = Arc::clone(&self.listener);
        let refused = Arc::clone(&self.refused);
        let call = *call;
        let name = name.to_owned();
        let address = self.translate(wanted, kind, to);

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

    /// Returns the errno with which `connect` must fail at once, because of a fault on the link or a foreign
    /// server.
    fn connect_error(&self, to: usize, port: u16) -> Option<Errno> {
        let links = self.relay.lanes(self.endpoint, to, port);
        if self.relay.table.rule(links[0]).refuse || self.is_foreign_port(port) {
            return Some(Errno::ECONNREFUSED);
        }
        // A handshake needs both directions. The kernel would complete it with the relay's listener despite
        // the partition, and the node could conclude that its peer is reachable.
        // On a held link, the connection waits for the heal and for a step, as a SYN does in the switch.
        let is_held = self.relay.table.held.is_held(links[0]);
        (!is_held && links.into_iter().any(|link| self.relay.is_cut(link))).then_some(Errno::EHOSTUNREACH)
    }

    /// Whether the port is privileged, or a program outside the run listens on it at the wildcard address.
    fn is_foreign_port(&self, port: u16) -> bool {
        foreign::check_port((self.relay.address(Public, self.endpoint), port).into()).is_err()
    }

    /// Translates a destination to a kind of address and an endpoint.
    fn destination(&self, wanted: SocketAddr) -> io::Result<(AddressKind, usize)> {
        let ip = wanted.ip().to_canonical();
        match self.relay.locate(ip) {
            // A node can learn its hidden address from a connection, and advertise it to its peers.
            Some((Public | Hidden, to)) => Ok((Public, to)),
            // Linux treats the wildcard address as localhost. Such a connection reaches a socket bound to
            // localhost if there is one, and otherwise one bound to the wildcard address, which here is at
            // the hidden address.
            _ if ip.is_loopback() || ip.is_unspecified() => {
                let local = if ip.is_ipv6() { LocalV6 } else { Local };
                Ok((if self.ports.contains(&(local, wanted.port())) { local } else { Hidden }, self.endpoint))
            }
            _ => {
                self.relay.note_unsupported(
                    "other addresses",
                    "a node tried to reach an address that belongs to no node",
                );
                Err(Errno::ENETUNREACH.into())
            }
        }
    }

    /// sendto(2), sendmsg(2): records that a message with an explicit destination bypasses the relay. The
    /// kernel sends it.
    fn send(
        &mut self,
        call: &SystemCall,
        name: &Path,
        memory: &File,
        address: AddressArgument,
    ) -> io::Result<CallAnswer> {
        // Linux ignores the destination on a connected TCP socket.
        if let Some(destination) = address.read_ip(memory)
            && !self.connected.contains(name)
        {
            let to = self.prepare_bypass(name, destination)?;
            self.relay.bypassed(self.endpoint, to, "UDP");
        } else if let Some(unix) = address.read_unix(call, memory) {
            self.relay.addressed_unix(self.endpoint, &unix);
        }
        Ok(Continue)
    }

    /// Prepares a socket whose traffic does not pass the relay, and returns the endpoint of its destination.
    fn prepare_bypass(&mut self, name: &Path, destination: SocketAddr) -> io::Result<usize> {
        let (kind, to) = self.destination(destination)?;
        if matches!(kind, Local | LocalV6) {
            self.relay.note_unsupported(
                "UDP at localhost",
                "such datagrams do not reach the node that has sent them",
            );
        }
        self.bind_if_unbound(name)?;
        // With TCP Fast Open, `sendto` opens a connection, which a copy would keep open after the node has
        // closed it.
        self.copies.remove(name);
        Ok(to)
    }

    /// Returns an address of an endpoint with the port of `original`. For an IPv6 socket, the address is
    /// IPv4-mapped.
    fn translate(&self, original: SocketAddr, kind: AddressKind, endpoint: usize) -> SockAddr {
        let ip = self.relay.address(kind, endpoint);
        let ip = if original.is_ipv6() { ip.to_ipv6_mapped().into() } else { ip.into() };
        SocketAddr::new(ip, original.port()).into()
    }
}

fn local_address(socket: &Socket) -> io::Result<SocketAddr> {
    Ok(socket.local_addr()?.as_socket().expect("only IP sockets have copies"))
}
