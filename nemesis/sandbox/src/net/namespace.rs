//! Creates and enters namespaces.
//!
//! On Linux, each *thread* has its own reference to a network namespace. So the harness starts a short-lived
//! thread to create a network namespace or to work in a network namespace. When this thread has ended, an
//! open file descriptor keeps the namespace alive.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::thread;

use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid};

use super::setup::{InStage, SetupError, SetupStage};

/// The namespaces of a sandbox, except the user namespace.
const SANDBOX: CloneFlags = CloneFlags::CLONE_NEWNET
    .union(CloneFlags::CLONE_NEWNS)
    .union(CloneFlags::CLONE_NEWPID)
    .union(CloneFlags::CLONE_NEWIPC)
    .union(CloneFlags::CLONE_NEWUTS);

/// Moves this process to new namespaces, with its current privileges. The new pid namespace applies only to
/// child processes that start later.
pub(super) fn unshare_as_root() -> Result<(), SetupError> {
    unshare(SANDBOX).stage(SetupStage::Namespaces)
}

/// Like [`unshare_as_root`], but also creates a user namespace in which this user is root. The kernel refuses
/// the user namespace if the process has several threads.
pub(super) fn unshare_as_user() -> Result<(), SetupError> {
    become_root_of(SANDBOX)
}

/// Gives this thread the host name, the mounts and the System V objects of a machine of its own.
pub(crate) fn become_machine(name: &str) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWNS)?;
    Ok(nix::unistd::sethostname(name)?)
}

/// Moves this process to new namespaces of these types, and to a new user namespace in which this user is
/// root.
pub(crate) fn become_root_of(namespaces: CloneFlags) -> Result<(), SetupError> {
    // Remember the answer while it is still true.
    crate::os::is_root();
    let uid = geteuid();
    let gid = getegid();
    unshare(namespaces.union(CloneFlags::CLONE_NEWUSER)).stage(SetupStage::UserNamespaces)?;
    // An ordinary user can write a group map only after disabling `setgroups`.
    fs::write("/proc/self/setgroups", "deny").stage(SetupStage::MapIds)?;
    fs::write("/proc/self/uid_map", format!("0 {uid} 1")).stage(SetupStage::MapIds)?;
    fs::write("/proc/self/gid_map", format!("0 {gid} 1")).stage(SetupStage::MapIds)
}

/// Moves only the current thread to a new network namespace.
pub(super) fn unshare_network() -> Result<(), SetupError> {
    unshare(CloneFlags::CLONE_NEWNET).stage(SetupStage::NodeNamespace)
}

pub(super) fn current_network() -> io::Result<File> {
    File::open("/proc/thread-self/ns/net")
}

/// Moves the current thread to a network namespace. This function may also be called in a new process between
/// fork and exec.
pub(super) fn enter_network(namespace: impl AsFd) -> io::Result<()> {
    Ok(setns(namespace, CloneFlags::CLONE_NEWNET)?)
}

/// Runs `work` on a new thread and returns its result. If `work` panics, the panic is propagated.
pub(super) fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let worker = thread::Builder::new().name("namespace".into()).spawn_scoped(scope, work)?;
        Ok(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
