//! Tells whether the kernel has delivered all packets that the run has sent over loopback.
//!
//! It usually does so within the sender's system call. But it can leave that work to `ksoftirqd`, which older
//! kernels often do under load. That thread is not part of the run, so the run would look idle while a
//! message is on its way. Each CPU has one queue for such packets, and the stepper is on the CPU of the run.
//! So if a datagram that the stepper sends to itself has arrived, all earlier packets have too.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};

pub(super) struct LoopbackQueue {
    socket: UdpSocket,
    /// Whether the last datagram is still on its way.
    is_waiting: bool,
}

impl LoopbackQueue {
    /// Fails if the host's loopback does not carry datagrams, for example because a firewall drops them.
    pub(super) fn open() -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(socket.local_addr()?)?;
        socket.set_read_timeout(Some(std::time::Duration::from_secs(1)))?;
        socket.send(&[])?;
        socket.recv(&mut [])?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, is_waiting: false })
    }

    /// Whether the queue is empty now.
    pub(super) fn is_empty(&mut self) -> io::Result<bool> {
        // A late datagram says nothing about the packets that were sent after it, so another one must follow.
        if self.is_waiting && !self.receive()? {
            return Ok(false);
        }
        self.socket.send(&[])?;
        self.is_waiting = !self.receive()?;
        Ok(!self.is_waiting)
    }

    fn receive(&self) -> io::Result<bool> {
        match self.socket.recv(&mut []) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(error),
        }
    }
}
