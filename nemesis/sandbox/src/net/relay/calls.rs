//! The socket calls that the relay intercepts, and their arguments.
//!
//! The [relay](super) is the TCP proxy that injects network faults without namespaces. It intercepts these
//! system calls so that [`super::sockets`] can translate their addresses.
//!
//! A seccomp notification contains only the number of a call and six registers (`seccomp_unotify(2)`).
//! [`SocketCall::decode`] gives the registers the names and types of the manual pages. What a pointer refers
//! to is read from `/proc/PID/mem`, while the calling thread is blocked in its call.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use nix::errno::Errno;

use crate::os::seccomp::CallAnswer::{self, Return};
use crate::os::seccomp::Intercepted::{Always, IfSet};
use crate::os::seccomp::{CallListener, SystemCall};

/// The sizes of `sockaddr_in` and `sockaddr_in6`.
const V4_BYTES: usize = 16;
const V6_BYTES: usize = 28;

/// Installs the seccomp filter for the current thread and for all processes that it starts.
pub(crate) fn intercept() -> io::Result<CallListener> {
    // Without `CAP_SYS_ADMIN`, Linux accepts a filter only from a thread that cannot gain privileges
    // (seccomp(2)).
    nix::sys::prctl::set_no_new_privs()?;
    CallListener::install(&[
        Always(libc::SYS_socket),
        Always(libc::SYS_bind),
        Always(libc::SYS_listen),
        Always(libc::SYS_connect),
        Always(libc::SYS_getsockname),
        // The argument with index 5 is `addrlen`. It is 0 for a plain `send`, which thus runs at full speed.
        IfSet(libc::SYS_sendto, 5),
        // These have their destination behind a pointer, which a filter cannot follow.
        Always(libc::SYS_sendmsg),
        Always(libc::SYS_sendmmsg),
        Always(libc::SYS_io_uring_setup),
    ])
}

/// An intercepted call, with the arguments that the relay uses. [`SystemCall::file`] resolves the argument
/// `sockfd`.
#[derive(Clone, Copy)]
pub(super) enum SocketCall {
    /// `socket(domain, type, protocol)`. `kind` is the type, including `SOCK_NONBLOCK` and `SOCK_CLOEXEC`.
    Socket { domain: i32, kind: i32, protocol: i32 },
    /// `bind(sockfd, addr, addrlen)`.
    Bind(AddressArgument),
    /// `listen(sockfd, backlog)`.
    Listen { backlog: i32 },
    /// `connect(sockfd, addr, addrlen)`.
    Connect(AddressArgument),
    /// `getsockname(sockfd, addr, addrlen)`. Both arguments are pointers.
    GetSockName { address_at: u64, length_at: u64 },
    /// `sendto(sockfd, buf, size, flags, dest_addr, addrlen)`.
    SendTo(AddressArgument),
    /// `sendmmsg(sockfd, msgvec, n, flags)`, or `sendmsg(sockfd, msg, flags)` as a vector of one message.
    SendMessages { headers_at: u64, count: u32 },
    /// `io_uring_setup(entries, params)`.
    IoUringSetup,
}

impl SocketCall {
    /// Like Linux, ignores the upper half of a register that holds a 32-bit argument.
    pub(super) fn decode(call: &SystemCall) -> Self {
        let address = |at, length: u64| AddressArgument { at, length: length as u32 as usize };
        match (call.number, call.arguments) {
            (libc::SYS_socket, [domain, kind, protocol, ..]) => {
                Self::Socket { domain: domain as i32, kind: kind as i32, protocol: protocol as i32 }
            }
            (libc::SYS_bind, [_, at, length, ..]) => Self::Bind(address(at, length)),
            (libc::SYS_listen, [_, backlog, ..]) => Self::Listen { backlog: backlog as i32 },
            (libc::SYS_connect, [_, at, length, ..]) => Self::Connect(address(at, length)),
            (libc::SYS_getsockname, [_, address_at, length_at, ..]) => {
                Self::GetSockName { address_at, length_at }
            }
            (libc::SYS_sendto, [.., at, length]) => Self::SendTo(address(at, length)),
            (libc::SYS_sendmsg, [_, headers_at, ..]) => Self::SendMessages { headers_at, count: 1 },
            // Linux silently limits the number of messages (sendmmsg(2)).
            (libc::SYS_sendmmsg, [_, headers_at, count, ..]) => {
                Self::SendMessages { headers_at, count: (count as u32).min(libc::UIO_MAXIOV as u32) }
            }
            (libc::SYS_io_uring_setup, _) => Self::IoUringSetup,
            _ => unreachable!("the filter intercepts no other call"),
        }
    }
}

/// A pointer to a `sockaddr` in the memory of the caller, with its length in bytes. The default is no
/// address.
#[derive(Clone, Copy, Default)]
pub(super) struct AddressArgument {
    at: u64,
    length: usize,
}

impl AddressArgument {
    /// Returns the destination of a message in a vector of `mmsghdr`. Each begins with a `msghdr`, whose
    /// first fields are `msg_name` and `msg_namelen`.
    pub(super) fn from_message(memory: &File, headers_at: u64, nth: u32) -> Option<Self> {
        let header_at = headers_at.wrapping_add(u64::from(nth) * size_of::<libc::mmsghdr>() as u64);
        let at = u64::from_ne_bytes(read(memory, header_at)?);
        Some(Self { at, length: u32::from_ne_bytes(read(memory, header_at + 8)?) as usize })
    }

    /// Reads a `sockaddr_in` or a `sockaddr_in6` (ip(7), ipv6(7)). Returns `None` for another family, a short
    /// length or a bad pointer, all of which the relay leaves to the kernel.
    pub(super) fn read_ip(self, memory: &File) -> Option<SocketAddr> {
        let Self { at, length } = self;
        if length < V4_BYTES {
            return None;
        }
        // Both begin with the family and the port. In `sockaddr_in6`, 4 bytes of flow information precede the
        // address.
        let ip = match i32::from(u16::from_ne_bytes(read(memory, at)?)) {
            libc::AF_INET => Ipv4Addr::from(read::<4>(memory, at + 4)?).into(),
            libc::AF_INET6 => Ipv6Addr::from(read::<16>(memory, at + 8)?).into(),
            _ => return None,
        };
        Some(SocketAddr::new(ip, u16::from_be_bytes(read(memory, at + 2)?)))
    }

    /// Reads a `sockaddr_un` (unix(7)). Returns an absolute path, or an abstract name, which begins with a
    /// zero byte.
    pub(super) fn read_unix(self, call: &SystemCall, memory: &File) -> Option<PathBuf> {
        let mut bytes = vec![0; self.length.min(size_of::<libc::sockaddr_un>())];
        memory.read_exact_at(&mut bytes, self.at).ok()?;
        let name = bytes.strip_prefix(&(libc::AF_UNIX as u16).to_ne_bytes())?;
        if *name.first()? == 0 {
            return Some(OsStr::from_bytes(name).into());
        }
        // Two nodes may spell one path differently. Only its directory can be resolved, because `bind`
        // creates the file.
        let path = call.directory().join(OsStr::from_bytes(name.split(|&byte| byte == 0).next()?));
        Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
    }
}

/// Writes the results of getsockname(2) to the memory of the caller.
pub(super) fn write_address(
    memory: &File,
    address_at: u64,
    length_at: u64,
    address: SocketAddr,
) -> io::Result<CallAnswer> {
    let (family, ip, length) = match address.ip() {
        IpAddr::V4(ip) => (libc::AF_INET, ip.octets().to_vec(), V4_BYTES),
        IpAddr::V6(ip) => (libc::AF_INET6, [&[0; 4][..], &ip.octets()].concat(), V6_BYTES),
    };
    let mut bytes = [&(family as u16).to_ne_bytes()[..], &address.port().to_be_bytes(), &ip].concat();
    // `*addrlen` is the size of the buffer. Linux truncates the address to that size, but reports the full
    // length.
    let space = u32::from_ne_bytes(read(memory, length_at).ok_or(Errno::EFAULT)?);
    bytes.resize(length.min(space as usize), 0);
    memory.write_all_at(&bytes, address_at)?;
    memory.write_all_at(&(length as u32).to_ne_bytes(), length_at)?;
    Ok(Return(0))
}

fn read<const N: usize>(memory: &File, at: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    memory.read_exact_at(&mut bytes, at).ok().map(|()| bytes)
}
