//! Configures the network interfaces of one namespace: creates `tun0`, and enables `lo`, which is disabled in
//! a new namespace.
//!
//! The configuration requires several ioctls and then one netlink message. This module also reads the
//! kernel's counter of packets that `tun0` has dropped.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::net::if_::if_nametoindex;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};
use procfs_core::FromRead;
use procfs_core::net::InterfaceDeviceStatus;

use super::netlink;
use super::setup::{InStage, SetupError, SetupStage};

/// The name of the interface in every namespace.
pub(super) const NAME: &str = "tun0";

/// The length of the transmit queue of `tun0`, in packets. This queue contains the packets that the switch
/// has not read yet. With the default length of 500, the kernel silently drops 7 % of a burst, so packets
/// would be lost without a fault.
const QUEUE_PACKETS: u32 = 5000;
/// The length in a stepped run, where a lost packet stalls its connection for ever. A heal delivers whole
/// send buffers of 5,500 segments at once, and the switch reads their acknowledgements only afterwards.
/// Some kernels refuse more than 32,767.
const STEPPED_QUEUE_PACKETS: u32 = 32_000;

mod ioctl {
    use libc::ifreq;

    nix::ioctl_write_ptr_bad!(attach_tun, libc::TUNSETIFF, ifreq);
    nix::ioctl_write_ptr_bad!(set_flags, libc::SIOCSIFFLAGS, ifreq);
    nix::ioctl_write_ptr_bad!(set_address, libc::SIOCSIFADDR, ifreq);
    nix::ioctl_write_ptr_bad!(set_netmask, libc::SIOCSIFNETMASK, ifreq);
    nix::ioctl_write_ptr_bad!(set_mtu, libc::SIOCSIFMTU, ifreq);
}

pub(super) fn open_tun(path: &Path) -> Result<File, SetupError> {
    File::options().read(true).write(true).open(path).stage(SetupStage::OpenTun)
}

/// Enables `lo`, and creates `tun0` with this address, in the network namespace of the current thread.
/// Returns the descriptor of `tun0`.
pub(super) fn create(tun: &Path, address: Ipv4Addr, mtu: u16) -> Result<OwnedFd, SetupError> {
    disable_ipv6();
    allow_low_ports();
    let tun = open_tun(tun)?;
    let flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: TUNSETIFF reads and writes an ifreq. The argument is an ifreq and outlives the call.
    unsafe { ioctl::attach_tun(tun.as_raw_fd(), &request(NAME, |r| r.ifru_flags = flags)) }
        .stage(SetupStage::AttachTun)?;
    // Reads must not block, because the switch reads until there are no more packets.
    fcntl(&tun, FcntlArg::F_SETFL(OFlag::O_RDWR | OFlag::O_NONBLOCK)).stage(SetupStage::AttachTun)?;
    set_address(address).and_then(|()| configure(mtu)).stage(SetupStage::ConfigureInterface)?;
    set_queue_length().stage(SetupStage::QueueLength)?;
    Ok(tun.into())
}

/// Returns the number of packets that `tun0` has dropped because its queue was full. Reads the counter of the
/// `tun0` in the network namespace of the current thread.
pub(super) fn dropped() -> io::Result<u64> {
    let devices = InterfaceDeviceStatus::from_file("/proc/thread-self/net/dev").map_err(io::Error::other)?;
    devices
        .0
        .get(NAME)
        .map(|tun| tun.sent_drop)
        .ok_or_else(|| io::Error::other(format!("no {NAME} in /proc/net/dev")))
}

/// Disables IPv6, so that the kernel does not send IPv6 router solicitations to the switch. An error is
/// ignored, because the switch drops IPv6 packets anyway and only counts them as malformed packets.
fn disable_ipv6() {
    match fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1") {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::debug!(%error, "IPv6 stays enabled; the switch drops its packets");
        }
        _ => {}
    }
}

/// Lets every user of this network namespace listen on any port, as Docker does. An error is ignored, because
/// `/proc/sys` is often read-only, and few nodes need this.
fn allow_low_ports() {
    if let Err(error) = fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0") {
        tracing::debug!(%error, "only root can listen on ports below 1024");
    }
}

/// Sets or replaces the address of `tun0` in the network namespace of the current thread.
pub(super) fn set_address(address: Ipv4Addr) -> nix::Result<()> {
    let socket = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    let fd = socket.as_raw_fd();
    // SAFETY: each call reads one ifreq, which outlives the call, and whose union contains the member that
    // the call uses.
    unsafe {
        ioctl::set_address(fd, &request(NAME, |r| r.ifru_addr = socket_address(address)))?;
        // When the network mask is set, the kernel adds a route to the other nodes.
        let mask = socket_address(Ipv4Addr::new(255, 255, 255, 0));
        ioctl::set_netmask(fd, &request(NAME, |r| r.ifru_netmask = mask))?;
    }
    Ok(())
}

fn configure(mtu: u16) -> nix::Result<()> {
    let socket = socket(AddressFamily::Inet, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    let fd = socket.as_raw_fd();
    let up = (libc::IFF_UP | libc::IFF_RUNNING | libc::IFF_MULTICAST) as libc::c_short;
    let set_up = |name| request(name, |r| r.ifru_flags = up);
    // SAFETY: each call reads one ifreq. The ifreq outlives the call, and its union contains the member that
    // the call uses.
    unsafe {
        ioctl::set_flags(fd, &set_up("lo"))?;
        ioctl::set_mtu(fd, &request(NAME, |r| r.ifru_mtu = libc::c_int::from(mtu)))?;
        ioctl::set_flags(fd, &set_up(NAME))?;
    }
    Ok(())
}

fn request(name: &str, fill: impl FnOnce(&mut libc::__c_anonymous_ifr_ifru)) -> libc::ifreq {
    // SAFETY: an ifreq in which all bytes are zero is valid: it has an empty name and a union of plain
    // numbers.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    fill(&mut request.ifr_ifru);
    request
}

fn socket_address(address: Ipv4Addr) -> libc::sockaddr {
    // A `sockaddr_in` consists of the family, the port, the address and padding. `sa_data` begins with the
    // port, so the address is at offset 2.
    let mut data = [0; 14];
    for (to, from) in data[2..6].iter_mut().zip(address.octets()) {
        *to = from as libc::c_char;
    }
    libc::sockaddr { sa_family: libc::AF_INET as libc::sa_family_t, sa_data: data }
}

/// Sets the length of the transmit queue. Uses netlink, because the corresponding ioctl requires root
/// privileges outside the user namespace.
fn set_queue_length() -> nix::Result<()> {
    let index = if_nametoindex(NAME)?;
    // struct ifinfomsg: family, padding, type, index, flags, mask of the flags to change.
    let link = [[0; 4], index.to_ne_bytes(), [0; 4], [0; 4]].concat();
    let packets = if crate::time::stepper::is_on() { STEPPED_QUEUE_PACKETS } else { QUEUE_PACKETS };
    let length = netlink::attribute(libc::IFLA_TXQLEN, &packets.to_ne_bytes());
    netlink::request(libc::RTM_NEWLINK, 0, &[link, length].concat())
}
