//! Tests whether this machine supports faulty disks. The test mounts a disk, writes to it, simulates a power
//! loss, and reads the result.
//!
//! The test uses the same code as a run, in a child process with its own mount namespace. The child process
//! has a time limit. If the FUSE server does not work, the mount blocks every process that accesses the disk.

use std::path::Path;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::geteuid;
use rand_pcg::Pcg32;

use super::mount::Disk;
use super::rules::Pattern;
use super::state::DATA;
use super::{FaultyDisk, Mode, Unsynced, probe};
use crate::net::become_root_of;
use crate::os::{Defect, MissingCapability, ProbeError, in_child, may_fork, remedy};

/// The path of the FUSE device.
pub const DEVICE: &str = "/dev/fuse";
const CAPACITY_BYTES: u64 = 1 << 20;

/// Runs the complete test of the faulty disk. This function forks, so call it before the process starts a
/// thread.
///
/// # Errors
///
/// A step of the test failed. The error contains the step and a possible solution.
pub fn self_test() -> Result<(), ProbeError> {
    may_fork()?;
    let directory = tempfile::tempdir()
        .map_err(|error| missing(format!("failed to create a temporary directory: {error}")))?;
    let outcome = in_child(|| try_in_own_namespace(directory.path()));
    let outcome = outcome.map_err(|error| missing(format!("failed to test the disk: {error}")))?;
    outcome.ok_or_else(|| Defect("the test of the disk ended without a result".to_owned()))?
}

fn missing(what: impl Into<String>) -> ProbeError {
    MissingCapability { reason: what.into(), help: "run without disk faults".to_owned() }.into()
}

fn try_in_own_namespace(at: &Path) -> Result<(), ProbeError> {
    let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
    unshare_mounts()
        .and_then(|()| {
            mount(None::<&str>, "/", None::<&str>, private, None::<&str>).map_err(|errno| errno.to_string())
        })
        .map_err(|error| {
            MissingCapability::new(&format!("failed to get a mount namespace: {error}"), remedy())
        })?;
    let disk = Disk::mount(Path::new(DEVICE), at, CAPACITY_BYTES)
        .map_err(|error| MissingCapability::new(&error, error.help()))?;
    let probe = disk
        .probe(&Pattern::new("self-test"), Duration::ZERO)
        .map_err(|error| missing(format!("failed to use a mounted disk: {error}")))?;
    let steps =
        [("create", probe.create), ("write", probe.write), ("sync", probe.sync), ("read", probe.read)];
    for (step, outcome) in steps {
        outcome.map_err(|errno| missing(format!("failed to {step} a file on a mounted disk: {errno}")))?;
    }
    test_power_loss(&disk, at)
}

/// Verifies that a power loss discards a new file and the unsynced tail of an older file, and keeps the
/// synced data. The receipt of a power loss cannot show this, because only the disk knows which data of a
/// node is synced.
fn test_power_loss(disk: &Disk, at: &Path) -> Result<(), ProbeError> {
    let paths = ["log", "new"].map(|name| format!("{DATA}/{name}"));
    let [log, new] = &paths;
    probe::write(at, log, &[0x55; 4096], true)
        .and_then(|()| probe::write(at, log, &[0x55; 8192], false))
        .and_then(|()| probe::write(at, new, &[0x55; 4096], false))
        .map_err(|error| missing(format!("failed to write a file on a mounted disk: {error}")))?;
    let sizes = || {
        let seen = disk.look(&paths);
        seen.map(|seen| [seen[0], seen[1]].map(|file| file.map(|file| file.bytes)))
            .map_err(|error| missing(format!("failed to read a mounted disk: {error}")))
    };
    if sizes()? != [Some(8192), Some(4096)] {
        return Err(missing("data that was written to a mounted disk cannot be read"));
    }
    disk.lose_power(Mode::Ext4, Unsynced::Lost, &mut Pcg32::new(0, 0));
    let defect = match sizes()? {
        [Some(4096), None] => return Ok(()),
        [_, Some(_)] => "keeps an unsynced file",
        [Some(4097..), None] => "keeps the unsynced tail of a file",
        [_, None] => "discards synced data",
    };
    Err(Defect(format!("the power loss of the harness {defect}")).into())
}

/// Creates a mount namespace. If the user is not root, also creates a user namespace.
fn unshare_mounts() -> Result<(), String> {
    if geteuid().is_root() {
        return unshare(CloneFlags::CLONE_NEWNS).map_err(|errno| errno.to_string());
    }
    become_root_of(CloneFlags::CLONE_NEWNS).map_err(|error| error.to_string())
}
