//! Takes system calls away from a process, as a container does. This needs no privileges.

use std::os::unix::process::CommandExt;
use std::process::Command;

use sandbox::net::{SandboxKind, doctor};

/// The calls that the harness would use, and that a default container refuses.
pub(crate) const CONTAINER: [libc::c_long; 3] = [libc::SYS_unshare, libc::SYS_mount, libc::SYS_pidfd_getfd];

/// Makes these system calls fail in this process and its descendants.
pub(crate) fn refuse(calls: &[libc::c_long]) {
    let op = |code: u32, k: u32, jf| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut program = vec![op(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for &call in calls {
        program.push(op(libc::BPF_JMP | libc::BPF_JEQ, call as u32, 1));
        program.push(op(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32, 0));
    }
    program.push(op(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
    let program = libc::sock_fprog { len: program.len() as u16, filter: program.as_mut_ptr() };
    nix::sys::prctl::set_no_new_privs().expect("every process may");
    // SAFETY: the program outlives the call.
    if unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program) } != 0 {
        test_runner::ignore("this machine has no seccomp filters");
    }
}

/// Takes the calls of [`CONTAINER`] away. Ends the test as ignored if the relay then serves only raft-kv.
pub(crate) fn require_relay() {
    refuse(&CONTAINER);
    if doctor::probe(&test_runner::tun()).kind == Ok(SandboxKind::Cooperative) {
        test_runner::ignore("this machine has no seccomp notifications");
    }
}

/// Replaces this process by a command to which the calls of [`CONTAINER`] are refused.
pub(crate) fn exec(command: &[String]) -> ! {
    refuse(&CONTAINER);
    let error = Command::new(&command[0]).args(&command[1..]).exec();
    panic!("failed to start {command:?}: {error}")
}
