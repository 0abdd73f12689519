//! Makes `SO_RCVTIMEO` and `SO_SNDTIMEO` expire on the node's clock.
//!
//! The kernel would count them in real time, so it never learns of them. The tracer keeps them instead, and
//! treats each transfer on such a socket as a [wait](super::waits), which it interrupts at its deadline.
//!
//! Stopping a program at every `read` and `write` is expensive. So a process gets the filter for these
//! [`TRANSFERS`] only when it first sets a timeout: the tracer turns that call into one of seccomp(2).
//! A process that only receives such a socket lacks the filter, so its timeouts are
//! [left to the kernel](SocketTimeouts::give_up_on_strays), and reported.

use std::collections::{HashMap, HashSet};
use std::io;
use std::time::Duration;

use nix::unistd::Pid;

use super::arguments::{SystemCall, read_normal_timeval, timeval};
use super::filter::{self, Timed};
use super::page::{FILTER_AT, Page};
use super::tracee::Tracee;
use crate::os::{Pidfd, proc};

/// The condition under which the filter stops `setsockopt` and `getsockopt`.
pub(super) const OPTIONS: Timed = Timed::IfAny(2, &OPTION_NUMBERS);

/// `SO_RCVTIMEO` and `SO_SNDTIMEO`, and then their `_NEW` forms, which rustix uses. With 64 bits, both forms
/// have the same value.
const OPTION_NUMBERS: [i32; 4] = [libc::SO_RCVTIMEO, libc::SO_SNDTIMEO, RECEIVE_NEW, SEND_NEW];
const RECEIVE_NEW: i32 = 66;
const SEND_NEW: i32 = 67;

/// The positions of the two timeouts of a socket.
const RECEIVE: usize = 0;
const SEND: usize = 1;

/// The calls that can time out, each with its timeout: see socket(7). The socket is the first argument,
/// unless `splice` writes to it.
const TRANSFERS: [(i64, usize); 17] = [
    (libc::SYS_splice, RECEIVE),
    (libc::SYS_preadv2, RECEIVE),
    (libc::SYS_pwritev2, SEND),
    (libc::SYS_read, RECEIVE),
    (libc::SYS_readv, RECEIVE),
    (libc::SYS_recvfrom, RECEIVE),
    (libc::SYS_recvmsg, RECEIVE),
    (libc::SYS_recvmmsg, RECEIVE),
    (libc::SYS_accept, RECEIVE),
    (libc::SYS_accept4, RECEIVE),
    (libc::SYS_write, SEND),
    (libc::SYS_writev, SEND),
    (libc::SYS_sendto, SEND),
    (libc::SYS_sendmsg, SEND),
    (libc::SYS_sendmmsg, SEND),
    (SENDFILE, SEND),
    (libc::SYS_connect, SEND),
];

/// The crate libc lacks this number on aarch64.
const SENDFILE: i64 = if cfg!(target_arch = "x86_64") { 40 } else { 71 };
const TIMEVAL_BYTES: u32 = 16;

/// The timeouts of one node's sockets.
#[derive(Default)]
pub(crate) struct SocketTimeouts {
    /// Both timeouts in nanoseconds, or 0, by the inode of the socket. Unlike a descriptor, that is the same
    /// after `dup` and `fork`.
    by_socket: HashMap<u64, [i64; 2]>,
    /// The processes that have the filter for transfers.
    filtered: HashSet<Pid>,
    /// The sockets whose timeouts the kernel has got after all.
    left_to_kernel: HashSet<u64>,
}

/// What is left to do when a call returns.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unfinished {
    /// It has installed the filter in place of this call of `setsockopt`.
    Filter(SystemCall),
    /// It accepts a connection, which inherits these timeouts.
    Accept([i64; 2]),
}

/// The filter for transfers, as the bytes of a BPF program. The control page carries it into each process.
pub(super) fn transfer_filter() -> Vec<u8> {
    let program = filter::program(&TRANSFERS.map(|(number, _)| (number, Timed::Always)));
    let bytes =
        |op: &libc::sock_filter| [&op.code.to_ne_bytes()[..], &[op.jt, op.jf], &op.k.to_ne_bytes()].concat();
    program.iter().flat_map(bytes).collect()
}

/// Whether the call sets or gets one of the two options.
pub(crate) fn is_option_call(call: &SystemCall) -> bool {
    let [_socket, level, option, ..] = call.arguments;
    matches!(call.number, libc::SYS_setsockopt | libc::SYS_getsockopt)
        && level as i32 == libc::SOL_SOCKET
        && OPTION_NUMBERS.contains(&(option as i32))
}

pub(crate) fn is_transfer(call: &SystemCall) -> bool {
    TRANSFERS.iter().any(|&(number, _)| number == call.number)
}

/// The result of a transfer that has timed out.
pub(super) fn expired_result(call: &SystemCall) -> i64 {
    -i64::from(if call.number == libc::SYS_connect { libc::EINPROGRESS } else { libc::EAGAIN })
}

impl SocketTimeouts {
    /// Whether no socket has ever had a timeout.
    pub(crate) fn is_unused(&self) -> bool {
        self.by_socket.is_empty() && self.left_to_kernel.is_empty()
    }

    pub(super) fn forget(&mut self, process: Pid) {
        self.filtered.remove(&process);
    }

    /// Performs a call for which [`is_option_call`] holds. One with a mistake is left to the kernel, which
    /// reports it.
    pub(super) fn handle_option(
        &mut self,
        tracee: Tracee,
        process: Pid,
        page: &Page,
    ) -> io::Result<Option<Unfinished>> {
        let registers = tracee.registers()?;
        let call = registers.call();
        let [descriptor, _level, option, value, length] = call.arguments;
        let Some(socket) = proc::socket_inode(process, descriptor as i32)? else { return Ok(None) };
        if self.left_to_kernel.contains(&socket) {
            return Ok(None);
        }
        let position = if matches!(option as i32, libc::SO_RCVTIMEO | RECEIVE_NEW) { RECEIVE } else { SEND };

        if call.number == libc::SYS_getsockopt {
            let mut room = [0; 4];
            if let Some(timeouts) = self.by_socket.get(&socket)
                && tracee.read(length, &mut room).is_ok()
                && u32::from_ne_bytes(room) >= TIMEVAL_BYTES
                && tracee.write(value, &timeval(timeouts[position])).is_ok()
            {
                tracee.write(length, &TIMEVAL_BYTES.to_ne_bytes())?;
                tracee.skip_call(registers, 0)?;
            }
            return Ok(None);
        }

        let Some(ns) = read_normal_timeval(tracee, value).filter(|_| length as u32 >= TIMEVAL_BYTES) else {
            return Ok(None);
        };
        if ns == 0 && !self.by_socket.contains_key(&socket) {
            return Ok(None);
        }
        self.by_socket.entry(socket).or_default()[position] = ns;
        if self.filtered.contains(&process) {
            return tracee.skip_call(registers, 0).map(|()| None);
        }

        install_filter(tracee, process, page)?;
        Ok(Some(Unfinished::Filter(call)))
    }

    /// Returns the timeout of a transfer that begins, if it has one, and what its end needs.
    pub(super) fn begin_transfer(
        &self,
        process: Pid,
        call: &SystemCall,
    ) -> io::Result<(Option<i64>, Option<Unfinished>)> {
        let (_, mut position) =
            TRANSFERS.into_iter().find(|&(number, _)| number == call.number).expect("listed");
        let mut socket = proc::socket_inode(process, call.arguments[0] as i32)?;
        if socket.is_none() && call.number == libc::SYS_splice {
            (socket, position) = (proc::socket_inode(process, call.arguments[2] as i32)?, SEND);
        }

        let Some(&timeouts) = socket.and_then(|socket| self.by_socket.get(&socket)) else {
            return Ok((None, None));
        };
        let accepts = matches!(call.number, libc::SYS_accept | libc::SYS_accept4);
        Ok((Some(timeouts[position]).filter(|&ns| ns > 0), accepts.then_some(Unfinished::Accept(timeouts))))
    }

    /// Finds the *strays*: threads without the filter that are blocked on a socket with a timeout, which
    /// would never expire. The kernel gets the timeouts of their sockets, and so counts them in real time.
    /// `threads` has each thread after its process.
    pub(super) fn give_up_on_strays(
        &mut self,
        threads: impl Iterator<Item = (Pid, Pid)>,
        page: &Page,
    ) -> Vec<Pid> {
        let mut strays = Vec::new();
        let mut sockets = Vec::new();
        for (process, thread) in threads.filter(|(process, _)| !self.filtered.contains(process)) {
            let Some((socket, descriptor)) = self.awaited_socket(process, thread) else { continue };
            page.unhooked.add_fixed_timer(process, "a socket whose timeout another process has set");
            if set_in_kernel(process, descriptor, self.by_socket[&socket]).is_ok() {
                strays.push(thread);
                sockets.push(socket);
            }
        }

        self.by_socket.retain(|socket, _| !sockets.contains(socket));
        self.left_to_kernel.extend(sockets);
        strays
    }

    /// The inode and the descriptor of the socket on which a thread is blocked, if that transfer has a
    /// timeout.
    fn awaited_socket(&self, process: Pid, thread: Pid) -> Option<(u64, i32)> {
        let (number, descriptor) = proc::blocking_call(process, thread)?;
        let (_, position) = TRANSFERS.into_iter().find(|&(transfer, _)| transfer == number)?;
        let socket = proc::socket_inode(process, descriptor as i32).ok()??;
        (self.by_socket.get(&socket)?[position] > 0).then_some((socket, descriptor as i32))
    }

    /// Completes a call that has returned.
    pub(super) fn finish(
        &mut self,
        tracee: Tracee,
        process: Pid,
        page: &Page,
        what: Unfinished,
    ) -> io::Result<()> {
        let returned = tracee.registers()?;
        match what {
            Unfinished::Filter(call) => {
                if returned.result() == 0 {
                    self.filtered.insert(process);
                } else {
                    page.unhooked
                        .add_fixed_timer(process, "SO_RCVTIMEO or SO_SNDTIMEO with its own seccomp filter");
                }
                let mut registers = call.with_arguments(returned);
                registers.set_result(0);
                tracee.set_registers(registers)?;
            }
            Unfinished::Accept(timeouts) => {
                if let Some(socket) = proc::socket_inode(process, returned.result() as i32)? {
                    self.by_socket.insert(socket, timeouts);
                }
            }
        }
        Ok(())
    }
}

/// Replaces the call that a thread begins by one that gives the filter to all threads of its process.
fn install_filter(tracee: Tracee, process: Pid, page: &Page) -> io::Result<()> {
    let mut registers = tracee.registers()?;
    let Some(page_at) = page.address_in(process)? else {
        // Such a program has no hook, and has been reported for that.
        return Err(io::Error::from_raw_os_error(libc::EFAULT));
    };

    // A `sock_fprog`: the number of instructions, and their address.
    let program_at = registers.call().scratch();
    let instructions = (transfer_filter().len() / size_of::<libc::sock_filter>()) as u64;
    tracee.write(program_at, &[instructions, page_at + FILTER_AT].map(u64::to_le_bytes).concat())?;

    registers.replace_call(tracee.0, libc::SYS_seccomp)?;
    registers.set_arguments(&[
        libc::SECCOMP_SET_MODE_FILTER.into(),
        libc::SECCOMP_FILTER_FLAG_TSYNC,
        program_at,
    ]);
    tracee.set_registers(registers)
}

/// Gives the kernel the timeouts of a socket.
fn set_in_kernel(process: Pid, descriptor: i32, timeouts: [i64; 2]) -> io::Result<()> {
    let socket = socket2::Socket::from(Pidfd::open(process)?.copy_descriptor(descriptor)?);
    let timeout = |position: usize| Some(Duration::from_nanos(timeouts[position].cast_unsigned()));
    socket.set_read_timeout(timeout(RECEIVE))?;
    socket.set_write_timeout(timeout(SEND))
}
