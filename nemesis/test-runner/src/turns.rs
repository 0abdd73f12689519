//! Limits the number of tests with stepped runs that execute at once to the number of CPUs.
//!
//! A stepper that shares its CPU must keep polling whether its run is idle, which costs up to twice the CPU
//! time. Tests in real time mostly wait, so they need no such limit.

use std::fs::File;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

/// Waits until a CPU is free, and keeps it until this process ends.
pub(crate) fn wait_for_cpu() {
    static CLAIM: OnceLock<UnixDatagram> = OnceLock::new();
    CLAIM.get_or_init(|| claim().expect("a test may lock its program and bind a socket"));
}

/// A claim is an abstract socket, which the kernel releases even if the test is killed.
fn claim() -> io::Result<UnixDatagram> {
    // Waiting tests queue at this lock. Otherwise each new test would take the CPU of its predecessor.
    let program = File::open(std::env::current_exe()?)?;
    program.lock()?;
    let inode = program.metadata()?.ino();
    let cpus = thread::available_parallelism()?.get();
    loop {
        for cpu in 0..cpus {
            let name = SocketAddr::from_abstract_name(format!("harness-tests-{inode}-{cpu}"))?;
            match UnixDatagram::bind_addr(&name) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result,
            }
        }
        thread::sleep(Duration::from_millis(10));
    }
}
