//! The steps in which a sandbox is created, and the possible solutions if a step fails.
//!
//! Which step fails depends on the machine. For instance, many containers do not permit new namespaces. AppArmor on
//! Ubuntu permits new namespaces, but refuses the next steps. An image without udev has no TUN device. So each error
//! contains the step and the errno.

use std::io;

use nix::errno::Errno;

/// A step in the creation of a sandbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetupStep {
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

/// A step that the kernel refused.
#[derive(Debug, thiserror::Error)]
#[error("failed to {step}: {source}")]
pub struct StepError {
    /// The step that failed.
    pub step: SetupStep,
    /// The error.
    pub source: io::Error,
}

impl StepError {
    /// How the user can solve the problem.
    pub(crate) fn help(&self) -> &'static str {
        const PERMISSIONS: [Errno; 2] = [Errno::EPERM, Errno::EACCES];
        let errno = self.source.raw_os_error().map_or(Errno::UnknownErrno, Errno::from_raw);
        match self.step {
            SetupStep::UserNamespaces if errno == Errno::ENOSPC => {
                "user namespaces are disabled or used up: increase the sysctl user.max_user_namespaces, or run as root"
            }
            SetupStep::UserNamespaces if PERMISSIONS.contains(&errno) => {
                "this process may not create user namespaces: give a container the flags in docs/machines.md; \
                 on Debian, set the sysctl kernel.unprivileged_userns_clone=1; or run as root"
            }
            SetupStep::UserNamespaces if errno == Errno::EINVAL => {
                "this kernel has no user namespaces (CONFIG_USER_NS): run as root"
            }
            SetupStep::Namespaces if PERMISSIONS.contains(&errno) => {
                "root lacks CAP_SYS_ADMIN here: give a container the flags in docs/machines.md"
            }
            SetupStep::MapIds | SetupStep::MountPrivate | SetupStep::NodeNamespace
                if PERMISSIONS.contains(&errno) =>
            {
                "AppArmor restricts user namespaces on this machine (Ubuntu 24.04 and later): run as root, or \
                 `sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0`"
            }
            SetupStep::StartNode => "give a container the flags in docs/machines.md",
            SetupStep::OpenTun if PERMISSIONS.contains(&errno) => {
                "run `sudo chmod 666 /dev/net/tun`, name another device with HARNESS_TUN=PATH, or run as root"
            }
            SetupStep::OpenTun if [Errno::ENOENT, Errno::ENODEV, Errno::ENXIO].contains(&errno) => {
                "give a container the flags in docs/machines.md; elsewhere run `sudo modprobe tun`, or name a device with HARNESS_TUN"
            }
            SetupStep::AttachTun if errno == Errno::EBUSY => {
                "another network of this process still uses tun0: drop it before creating the next one"
            }
            SetupStep::AttachTun if PERMISSIONS.contains(&errno) => {
                "this user namespace lacks CAP_NET_ADMIN: check the rules of AppArmor and of the container, or run as root"
            }
            SetupStep::Tcp if errno == Errno::EINVAL => {
                "this kernel lacks the congestion control algorithm: set --tcp congestion to one of those in \
                 /proc/sys/net/ipv4/tcp_available_congestion_control; every kernel has reno"
            }
            SetupStep::Tcp if errno == Errno::EROFS => {
                "stepped runs and --tcp slow_start_after_idle=false need a writable /proc/sys; give a container the flags in docs/machines.md"
            }
            SetupStep::Mark => "remove this hard limit (`ulimit -Hx`); Linux does not enforce it",
            SetupStep::Intercept => {
                "allow seccomp notifications, and set the sysctl kernel.yama.ptrace_scope below 2"
            }
            SetupStep::AttachTun => "the file is not a TUN device: it should be the character device 10:200",
            _ => "run `harness doctor`, which tests every step and shows which one this machine refuses",
        }
    }
}

/// Converts the error of a failed call to a [`StepError`], which contains the step.
pub(super) trait InStep<T> {
    fn step(self, step: SetupStep) -> Result<T, StepError>;
}

impl<T, E: Into<io::Error>> InStep<T> for Result<T, E> {
    fn step(self, step: SetupStep) -> Result<T, StepError> {
        self.map_err(|error| StepError { step, source: error.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_contains_the_step_the_errno_and_a_solution() {
        let error = Err::<(), _>(Errno::EACCES).step(SetupStep::OpenTun).expect_err("it failed");
        assert_eq!(error.to_string(), "failed to open the TUN device: Permission denied (os error 13)");
        assert!(error.help().contains("HARNESS_TUN=PATH"));
        let error = Err::<(), _>(Errno::ENOSPC).step(SetupStep::UserNamespaces).expect_err("it failed");
        assert!(error.help().contains("user.max_user_namespaces"));
        let error = Err::<(), _>(Errno::EPERM).step(SetupStep::MapIds).expect_err("it failed");
        assert!(error.help().contains("apparmor_restrict_unprivileged_userns"));
    }
}
