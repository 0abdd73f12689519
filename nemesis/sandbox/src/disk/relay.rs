//! Passes messages between the FUSE device and the server, to translate a request that the crate `fuser` does
//! not know.
//!
//! `FUSE_TMPFILE` has the same arguments and the same reply as `FUSE_CREATE`, and its name is always
//! [`UNNAMED`]. The messages are described in fuse(4).

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::thread::Builder;

use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, send, setsockopt, socketpair, sockopt};
use nix::unistd::{read, write};

/// The name of a file that was opened with `O_TMPFILE`.
pub(super) const UNNAMED: &str = "/";
/// The maximum size of a read or a write. A message must fit into the buffer of a socket.
pub(super) const TRANSFER_BYTES_MAX: u32 = 128 << 10;
const MESSAGE_BYTES_MAX: usize = TRANSFER_BYTES_MAX as usize + 4096;

const CREATE: [u8; 4] = 35_u32.to_ne_bytes();
const DESTROY: [u8; 4] = 38_u32.to_ne_bytes();
const TMPFILE: [u8; 4] = 51_u32.to_ne_bytes();

/// Returns the descriptor that the server uses instead of the device. The relay ends after the disk is
/// unmounted.
pub(super) fn start(device: OwnedFd) -> io::Result<OwnedFd> {
    let (near, far) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
    [&near, &far]
        .into_iter()
        .try_for_each(|end| setsockopt(end, sockopt::SndBuf, &(2 * MESSAGE_BYTES_MAX)))?;
    let ends = Arc::new((device, near));
    let requests = Arc::clone(&ends);
    let replies = ends;

    Builder::new().name("disk-requests".into()).spawn(move || {
        let (device, server) = &*requests;
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        let pass = |message: &[u8]| send(server.as_raw_fd(), message, MsgFlags::MSG_NOSIGNAL);
        while let Some(length) = receive(device, &mut buffer) {
            if buffer[4..8] == TMPFILE {
                buffer[4..8].copy_from_slice(&CREATE);
            }
            while pass(&buffer[..length]) == Err(Errno::EINTR) {}
        }

        // A request that consists of a header makes the server end.
        pass(&[&40_u32.to_ne_bytes()[..], &DESTROY, &[0; 32]].concat())
    })?;

    Builder::new().name("disk-replies".into()).spawn(move || {
        let (device, server) = &*replies;
        let mut buffer = vec![0; MESSAGE_BYTES_MAX];
        while let Some(length) = receive(server, &mut buffer) {
            // The kernel refuses the reply to a request that it has aborted.
            let _ = write(device, &buffer[..length]);
        }
    })?;

    Ok(far)
}

/// Reads one message, and returns its length; `None` at the end.
fn receive(from: &OwnedFd, buffer: &mut [u8]) -> Option<usize> {
    loop {
        match read(from, buffer) {
            Err(Errno::EINTR | Errno::ENOENT | Errno::EAGAIN) => (),
            length => return length.ok().filter(|length| *length > 0),
        }
    }
}
