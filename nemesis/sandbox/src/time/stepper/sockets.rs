//! Keeps the kernel's random numbers and real time out of the sockets of a stepped run.
//!
//! The kernel gives an unbound socket a random port. Ports appear in logs, and some programs sort their
//! connections by them. So the stepper binds such a socket itself, through a copy of its descriptor, to the
//! next port of a counter.
//!
//! TCP's keepalives and its user timeout count real time, so they would end a connection at a step that
//! depends on the load. Setting them has no effect. The [switch](crate::net) resets dead connections instead.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Range;

use nix::unistd::Pid;
use socket2::Socket;

use crate::os::Pidfd;
use crate::time::skew::arguments::SystemCall;
use crate::time::skew::filter::Timed;
use crate::time::skew::tracee::Tracee;

/// The system calls that [`Sockets::intercept`] must see.
pub(super) const CALLS: [(i64, Timed); 3] = [
    (libc::SYS_bind, Timed::Always),
    (libc::SYS_connect, Timed::Always),
    (libc::SYS_setsockopt, Timed::IfAny(2, &[REAL_TIME_OPTIONS[0].1, REAL_TIME_OPTIONS[1].1])),
];

/// The default of `net.ipv4.ip_local_port_range`.
const PORTS: Range<u16> = 32_768..61_000;
/// The level and the name of each option of setsockopt(2) that starts a timer in the kernel.
const REAL_TIME_OPTIONS: [(i32, i32); 2] =
    [(libc::SOL_SOCKET, libc::SO_KEEPALIVE), (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT)];

/// The sockets of one machine.
pub(super) struct Sockets {
    next_port: u16,
}

impl Sockets {
    /// Machines begin at different ports, so that a port in a log is rarely ambiguous.
    pub(super) fn new(machine: usize) -> Self {
        Self { next_port: PORTS.start + (machine * 1000 % PORTS.len()) as u16 }
    }

    /// Handles the beginning of one of the [`CALLS`]. Returns whether the call is done, so that the kernel
    /// must skip it. If the socket cannot be bound, the kernel performs the call, and so reports any mistake
    /// to the program.
    pub(super) fn intercept(&mut self, tracee: Tracee, process: Pid, call: &SystemCall) -> io::Result<bool> {
        let [descriptor, second, third, ..] = call.arguments;
        if call.number == libc::SYS_setsockopt {
            return Ok(REAL_TIME_OPTIONS.contains(&(second as i32, third as i32)));
        }

        let Some(address) = read_address(tracee, second) else { return Ok(false) };
        let socket = match Pidfd::open(process)?.copy_descriptor(descriptor as i32) {
            Ok(copy) => Socket::from(copy),
            // The descriptor is wrong, the main thread has ended, or a container forbids the copy.
            Err(error)
                if matches!(
                    error.raw_os_error(),
                    Some(libc::EBADF | libc::ESRCH | libc::EPERM | libc::ENOSYS)
                ) =>
            {
                return Ok(false);
            }
            Err(error) => return Err(error),
        };

        if call.number == libc::SYS_bind {
            return Ok(address.port() == 0 && self.bind(&socket, address).is_ok());
        }

        let any = match address {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        // This fails if the socket already has a port.
        let _ = self.bind(&socket, SocketAddr::new(any, 0));
        Ok(false)
    }

    /// Binds a socket to this address, with the next port that is free.
    fn bind(&mut self, socket: &Socket, mut address: SocketAddr) -> io::Result<()> {
        for _ in PORTS {
            address.set_port(self.next_port);
            self.next_port = if self.next_port + 1 == PORTS.end { PORTS.start } else { self.next_port + 1 };
            match socket.bind(&address.into()) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }
}

/// Reads a `sockaddr_in` or a `sockaddr_in6`; `None` for other families. See ip(7) and ipv6(7).
fn read_address(tracee: Tracee, at: u64) -> Option<SocketAddr> {
    let mut start = [0; 8];
    tracee.read(at, &mut start).ok()?;
    let [family_0, family_1, port_0, port_1, ipv4 @ ..] = start;
    let port = u16::from_be_bytes([port_0, port_1]);
    match u16::from_ne_bytes([family_0, family_1]).into() {
        libc::AF_INET => Some((ipv4, port).into()),
        libc::AF_INET6 => {
            let mut ipv6 = [0_u8; 16];
            tracee.read(at + start.len() as u64, &mut ipv6).ok()?;
            Some((ipv6, port).into())
        }
        _ => None,
    }
}
