//! The stages in which a sandbox is created.
//!
//! Which stage fails depends on the machine. For instance, many containers do not permit new namespaces.
//! AppArmor on Ubuntu permits new namespaces, but refuses the next stages. An image without udev has no TUN
//! device. So each error contains the stage and the errno.

use std::io;

use nix::errno::Errno;

use crate::os::{remedy, with_profile};

/// A stage in the creation of a sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SetupStage {
    /// Creating namespaces without a user namespace, as root.
    #[error("unshare namespaces")]
    Namespaces,
    /// Creating a user namespace and the other namespaces.
    #[error("unshare a user namespace")]
    UserNamespaces,
    /// Writing `setgroups`, `uid_map` and `gid_map`.
    #[error("write uid_map and gid_map")]
    MapIds,
    /// Starting the processes of the sandbox.
    #[error("fork")]
    Fork,
    /// Marking the processes of a sandbox without namespaces.
    #[error("set the limit on file locks, which marks the processes of a run")]
    Mark,
    /// Making mounts private.
    #[error("mount / as private")]
    MountPrivate,
    /// Creating a network namespace for a node.
    #[error("unshare a network namespace for a node")]
    NodeNamespace,
    /// Giving a process the host name, the temporary directory and the network of a node.
    #[error("give a node its host name, its /tmp and its network")]
    StartNode,
    /// Opening the TUN device.
    #[error("open the TUN device")]
    OpenTun,
    /// Attaching `tun0` to the TUN device.
    #[error("attach tun0 to the TUN device")]
    AttachTun,
    /// Setting the addresses and flags of `lo` and `tun0`.
    #[error("configure lo and tun0")]
    ConfigureInterface,
    /// Setting the length of the transmit queue with netlink.
    #[error("set the queue length of tun0")]
    QueueLength,
    /// Setting the TCP parameters.
    #[error("set the TCP parameters")]
    Tcp,
    /// Starting the thread of the switch.
    #[error("start the switch")]
    StartSwitch,
    /// Reserving loopback addresses, and starting the thread of the relay.
    #[error("start the relay")]
    StartRelay,
    /// Receiving the system calls of another process, and reading their arguments.
    #[error("intercept the system calls of a node with seccomp")]
    Intercept,
}

/// A stage that the kernel refused.
#[derive(Debug, thiserror::Error)]
#[error("failed to {stage}: {}", with_profile(.source))]
pub struct SetupError {
    /// The stage that failed.
    pub(crate) stage: SetupStage,
    /// The error.
    pub(crate) source: io::Error,
}

impl SetupError {
    /// How the user can solve the problem.
    pub(crate) fn help(&self) -> &'static str {
        let errno = self.source.raw_os_error().map_or(Errno::UnknownErrno, Errno::from_raw);
        match (self.stage, errno) {
            (SetupStage::AttachTun, Errno::EBUSY) => "another network of this process still uses tun0",
            (SetupStage::AttachTun, Errno::ENOTTY) => "the file is not a TUN device",
            (SetupStage::Tcp, Errno::EINVAL) => {
                "set --tcp congestion to an algorithm in /proc/sys/net/ipv4/tcp_available_congestion_control"
            }
            // Privileges do not help against a limit.
            (SetupStage::Mark, _) | (_, Errno::EAGAIN | Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM) => {
                "check the limits of this process (`ulimit -a`) and of its container"
            }
            _ => remedy(),
        }
    }
}

/// Converts the error of a failed call to a [`SetupError`], which contains the stage.
pub(super) trait InStage<T> {
    fn stage(self, stage: SetupStage) -> Result<T, SetupError>;
}

impl<T, E: Into<io::Error>> InStage<T> for Result<T, E> {
    fn stage(self, stage: SetupStage) -> Result<T, SetupError> {
        self.map_err(|error| SetupError { stage, source: error.into() })
    }
}
