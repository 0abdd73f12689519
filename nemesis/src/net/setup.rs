//! The stages in which a sandbox is created, and the possible solutions if one fails.
//!
//! Which stage fails depends on the machine. For instance, many containers do not permit new namespaces. AppArmor on
//! Ubuntu permits new namespaces, but refuses the next stages. An image without udev has no TUN device. So each error
//! contains the stage and the errno.

use std::io;

use nix::errno::Errno;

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
    #[error("map user and group ids")]
    MapIds,
    /// Starting the processes of the sandbox.
    #[error("fork")]
    Fork,
    /// Marking the processes of a sandbox without namespaces.
    #[error("set the limit on file locks, which marks the processes of a run")]
    Mark,
    /// Making mounts private.
    #[error("make mounts private")]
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
    #[error("intercept the system calls of a node")]
    Intercept,
}

/// A stage that the kernel refused.
#[derive(Debug, thiserror::Error)]
#[error("failed to {stage}: {source}")]
pub struct SetupError {
    /// The stage that failed.
    pub(crate) stage: SetupStage,
    /// The error.
    pub(crate) source: io::Error,
}

impl SetupError {
    /// How the user can solve the problem.
    pub(crate) fn help(&self) -> &'static str {
        const PERMISSIONS: [Errno; 2] = [Errno::EPERM, Errno::EACCES];
        let errno = self.source.raw_os_error().map_or(Errno::UnknownErrno, Errno::from_raw);
        match self.stage {
            SetupStage::UserNamespaces if errno == Errno::ENOSPC => {
                "user namespaces are disabled or used up: increase the sysctl user.max_user_namespaces, or run as root"
            }
            SetupStage::UserNamespaces if PERMISSIONS.contains(&errno) => {
                "this process may not create user namespaces: give a container the flags in docs/machines.md; \
                 on Debian, set the sysctl kernel.unprivileged_userns_clone=1; or run as root"
            }
            SetupStage::UserNamespaces if errno == Errno::EINVAL => {
                "this kernel has no user namespaces (CONFIG_USER_NS): run as root"
            }
            SetupStage::Namespaces if PERMISSIONS.contains(&errno) => {
                "root lacks CAP_SYS_ADMIN here: give a container the flags in docs/machines.md"
            }
            SetupStage::MapIds | SetupStage::MountPrivate | SetupStage::NodeNamespace
                if PERMISSIONS.contains(&errno) =>
            {
                "AppArmor restricts user namespaces on this machine (Ubuntu 24.04 and later): run as root, or \
                 `sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0`"
            }
            SetupStage::StartNode => "give a container the flags in docs/machines.md",
            SetupStage::OpenTun if PERMISSIONS.contains(&errno) => {
                "run `sudo chmod 666 /dev/net/tun`, name another device with HARNESS_TUN=PATH, or run as root"
            }
            SetupStage::OpenTun if [Errno::ENOENT, Errno::ENODEV, Errno::ENXIO].contains(&errno) => {
                "give a container the flags in docs/machines.md; elsewhere run `sudo modprobe tun`, or name a device with HARNESS_TUN"
            }
            SetupStage::AttachTun if errno == Errno::EBUSY => {
                "another network of this process still uses tun0: drop it before creating the next one"
            }
            SetupStage::AttachTun if PERMISSIONS.contains(&errno) => {
                "this user namespace lacks CAP_NET_ADMIN: check the rules of AppArmor and of the container, or run as root"
            }
            SetupStage::Tcp if errno == Errno::EINVAL => {
                "this kernel lacks the congestion control algorithm: set --tcp congestion to one of those in \
                 /proc/sys/net/ipv4/tcp_available_congestion_control; every kernel has reno"
            }
            SetupStage::Tcp if errno == Errno::EROFS => {
                "stepped runs and --tcp slow_start_after_idle=false need a writable /proc/sys; give a container the flags in docs/machines.md"
            }
            SetupStage::Mark => "remove this hard limit (`ulimit -Hx`); Linux does not enforce it",
            SetupStage::Intercept => {
                "allow seccomp notifications, and set the sysctl kernel.yama.ptrace_scope below 2"
            }
            SetupStage::AttachTun => "the file is not a TUN device: it should be the character device 10:200",
            _ => "run `harness doctor`, which tests every stage and shows which one this machine refuses",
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_contains_the_stage_the_errno_and_a_solution() {
        let error = Err::<(), _>(Errno::EACCES).stage(SetupStage::OpenTun).expect_err("it failed");
        assert_eq!(error.to_string(), "failed to open the TUN device: Permission denied (os error 13)");
        assert!(error.help().contains("HARNESS_TUN=PATH"));
        let error = Err::<(), _>(Errno::ENOSPC).stage(SetupStage::UserNamespaces).expect_err("it failed");
        assert!(error.help().contains("user.max_user_namespaces"));
        let error = Err::<(), _>(Errno::EPERM).stage(SetupStage::MapIds).expect_err("it failed");
        assert!(error.help().contains("apparmor_restrict_unprivileged_userns"));
    }
}
