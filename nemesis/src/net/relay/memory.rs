//! Reads and writes socket addresses in the memory of a process that waits in a system call.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use nix::errno::Errno;

use crate::os::seccomp::CallAnswer::{self, Return};
use crate::os::seccomp::SystemCall;

/// The sizes of `sockaddr_in` and `sockaddr_in6`.
const V4_BYTES: usize = 16;
const V6_BYTES: usize = 28;

fn read<const N: usize>(memory: &File, at: u64) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    memory.read_exact_at(&mut bytes, at).ok().map(|()| bytes)
}

/// Reads a `sockaddr_in` or a `sockaddr_in6` (ip(7), ipv6(7)). The kernel handles or refuses everything else.
pub(super) fn read_address(memory: &File, at: u64, length: u64) -> Option<SocketAddr> {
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

/// Reads a `sockaddr_un` (unix(7)). Returns an absolute path, or an abstract name, which begins with a zero byte.
pub(super) fn read_unix_name(call: &SystemCall, memory: &File, at: u64, length: u64) -> Option<PathBuf> {
    let mut bytes = vec![0; (length as u32 as usize).min(size_of::<libc::sockaddr_un>())];
    memory.read_exact_at(&mut bytes, at).ok()?;
    let name = bytes.strip_prefix(&(libc::AF_UNIX as u16).to_ne_bytes())?;
    if *name.first()? == 0 {
        return Some(OsStr::from_bytes(name).into());
    }
    // Before `bind`, only the directory exists.
    let path = call.directory().join(OsStr::from_bytes(name.split(|&byte| byte == 0).next()?));
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}

/// Returns the place and the length of the address in a `msghdr`, which begins with them.
pub(super) fn read_destination(memory: &File, at: u64) -> Option<(u64, u64)> {
    Some((u64::from_ne_bytes(read(memory, at)?), u32::from_ne_bytes(read(memory, at + 8)?).into()))
}

/// Writes the results of getsockname(2).
pub(super) fn write_address(
    memory: &File,
    at: u64,
    length_at: u64,
    address: SocketAddr,
) -> io::Result<CallAnswer> {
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
