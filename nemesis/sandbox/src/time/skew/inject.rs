//! Installs the clock hook in a process that is stopped at its first instruction, by changing the symbols of
//! its vDSO.
//!
//! ```text
//! the vDSO        [ symbols ──▶ thunks | functions ]
//!                                 │          ▲
//! a new mapping                 [ hook ──────┘ | control page ]
//! ```
//! A program finds its clock functions through these symbols, whether it has the address of the vDSO from its
//! stack, from prctl(2) or from `/proc`. The change affects only this process, because the kernel copies a
//! page to which a tracer writes.
//!
//! The functions themselves stay, so the hook can call them. Programs without a C library can be hooked as
//! well. Only the harness of a stepped run gets a function of its vDSO [overwritten](divert).

use std::io;
use std::os::fd::{AsRawFd, RawFd};

use nix::sys::mman::{ProtFlags, mprotect};
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use nix::unistd::Pid;

use super::page::{PAGE_BYTES, Page};
use super::tracee::Tracee;
use super::vdso::{HEADER_BYTES, InvalidImage, Patch, Vdso, length};
use super::{arch, hook};
use crate::os::{Pidfd, proc};

/// The unit of the layout, so that each part can have its own protection on every kernel.
const PAGE: u64 = arch::PAGE_BYTES_MAX;
/// The maximum number of words that are read from the stack. The limit ends the search for the vDSO if the
/// stack is damaged.
const WORDS_MAX: u64 = 1 << 20;

/// Hooks a process that is stopped at its first instruction. It has inherited the descriptor of the control
/// page. If `once` is set, the descriptor is closed, because programs that the process executes later are
/// not hooked.
pub(crate) fn hook(tracee: Tracee, page: &Page, once: bool) -> io::Result<()> {
    let descriptor = page.descriptor().as_raw_fd();
    let (address, vdso) = find_vdso(tracee)?;
    let layout = MemoryLayout::new(tracee, address, &vdso)?;
    let hook_at = layout.build(page)?;
    if once {
        layout
            .call(libc::SYS_close, [descriptor as u64, 0, 0, 0, 0, 0])
            .context("close the descriptor of the control page")?;
    }

    // This comes last, because a thunk may overwrite the instruction with which the process has made calls.
    let target = |function: &str| Some(hook_at + hook::replacement(function, page.is_stepped())?);
    for Patch { offset, bytes } in vdso.redirect(target).map_err(damaged)? {
        tracee.patch(address + offset, &bytes).context("change the symbols of the vDSO")?;
    }
    Ok(())
}

/// Returns the address of a system call instruction in a process that is stopped at its first instruction.
pub(super) fn find_call_instruction(tracee: Tracee) -> io::Result<u64> {
    let (address, vdso) = find_vdso(tracee)?;
    Ok(address + call_instruction(&vdso)?)
}

fn call_instruction(vdso: &Vdso) -> io::Result<u64> {
    vdso.syscall_instruction()
        .ok_or_else(|| io::Error::other("the kernel's vDSO contains no system call instruction"))
}

fn find_vdso(tracee: Tracee) -> io::Result<(u64, Vdso)> {
    if !tracee.is_64_bit()? {
        return Err(io::Error::other("clock faults do not support 32-bit programs"));
    }
    let (_, address) = find_auxiliary(tracee, libc::AT_SYSINFO_EHDR)?;
    Ok((address, read_vdso(tracee, address)?))
}

/// Finds an entry of the auxiliary vector on the initial stack. Returns the position of its value, and the
/// value.
pub(crate) fn find_auxiliary(tracee: Tracee, kind: u64) -> io::Result<(u64, u64)> {
    let mut at = tracee.registers()?.stack_pointer();
    let limit = at + 8 * WORDS_MAX;
    let arguments = tracee.read_u64(at).context("read the stack of the process")?;
    // The stack contains the number of arguments, the arguments, a null, the environment, a null, and the
    // auxiliary vector.
    at += 8 * (arguments.min(WORDS_MAX) + 2);
    while at < limit && tracee.read_u64(at)? != 0 {
        at += 8;
    }
    at += 8;
    while at < limit {
        match tracee.read_u64(at)? {
            0 => break,
            found if found == kind => return Ok((at + 8, tracee.read_u64(at + 8)?)),
            _ => at += 16,
        }
    }
    Err(io::Error::other("the process has no vDSO; boot the kernel without vdso=0"))
}

/// Makes a function of the vDSO jump to `target`, in a stopped child that this process has forked.
///
/// Only a tracer can always do that. Since Linux 7.1, a process may not write to its own code through
/// `/proc/self/mem`, and the kernel may seal the vDSO against mprotect(2).
pub(crate) fn divert(child: Tracee, function: &'static str, target: u64) -> io::Result<()> {
    for (address, bytes) in diversion(function, target)? {
        child.patch(address, &bytes).context("change the vDSO")?;
    }
    Ok(())
}

/// Like [`divert`], for this process, which must have only one thread. Fails without a change if the vDSO is
/// sealed. It does not synchronize the instruction cache, which only x86-64 does by itself.
pub(crate) fn divert_own(function: &'static str, target: u64) -> io::Result<()> {
    let patches = diversion(function, target)?;
    let vdso = proc::vdso(Pid::this())?;
    let start = std::ptr::NonNull::new(vdso.start as *mut _).ok_or(io::ErrorKind::NotFound)?;
    let length = (vdso.end - vdso.start) as usize;
    let of_code = ProtFlags::PROT_READ | ProtFlags::PROT_EXEC;

    // SAFETY: the patches lie within the vDSO, which stays executable, and no other thread can be in it.
    unsafe {
        mprotect(start, length, of_code | ProtFlags::PROT_WRITE)?;
        for (address, bytes) in patches {
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), address as *mut u8, bytes.len());
        }
        Ok(mprotect(start, length, of_code)?)
    }
}

/// The addresses and the new bytes with which a function in the vDSO of this process jumps to `target`.
fn diversion(function: &'static str, target: u64) -> io::Result<Vec<(u64, Vec<u8>)>> {
    // SAFETY: the call takes only an integer.
    let address = unsafe { libc::getauxval(libc::AT_SYSINFO_EHDR) };
    let patches = read_vdso(Tracee(Pid::this()), address)?.divert(function, target).map_err(damaged)?;
    Ok(patches.into_iter().map(|Patch { offset, bytes }| (address + offset, bytes)).collect())
}

fn damaged(what: InvalidImage) -> io::Error {
    io::Error::other(format!("failed to parse the kernel's vDSO: {what}"))
}

fn read_vdso(tracee: Tracee, address: u64) -> io::Result<Vdso> {
    let mut header = vec![0; HEADER_BYTES];
    tracee.read(address, &mut header).context("read the vDSO of the process")?;
    let mut image = vec![0; length(&header).map_err(damaged)?];
    tracee.read(address, &mut image).context("read the vDSO of the process")?;
    Vdso::parse(image).map_err(damaged)
}

/// The memory that the harness maps into a process: one page for the hook, and one for the control page.
struct MemoryLayout<'a> {
    tracee: Tracee,
    vdso: &'a Vdso,
    vdso_address: u64,
    instruction: u64,
    /// The address of the mapped memory.
    base: u64,
}

impl<'a> MemoryLayout<'a> {
    fn new(tracee: Tracee, vdso_address: u64, vdso: &'a Vdso) -> io::Result<Self> {
        let instruction = vdso_address + call_instruction(vdso)?;
        let length = 2 * PAGE;
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        let arguments = [0, length, protection as u64, flags as u64, u64::MAX, 0];
        let base = tracee
            .system_call(instruction, libc::SYS_mmap, arguments)
            .context("map memory in the process")?;
        Ok(Self { tracee, vdso, vdso_address, instruction, base })
    }

    /// Writes the hook into the process, and maps the control page. Returns the address of the hook.
    fn build(&self, page: &Page) -> io::Result<u64> {
        let page_at = self.base + PAGE;
        let mut addresses = vec![page_at];
        for name in arch::ORIGINALS {
            let missing = || io::Error::other(format!("the kernel's vDSO has no {name}"));
            addresses.push(self.vdso_address + self.vdso.find(name).ok_or_else(missing)?);
        }
        let code = hook::code(&addresses);
        assert!(code.len() <= PAGE_BYTES, "the hook fits into one page");

        self.tracee.write(self.base, &code).context("write the hook into the process")?;
        self.map_control_page(page_at, page).context("map the control page in the process")?;
        self.protect(self.base, PAGE, libc::PROT_READ | libc::PROT_EXEC)?;
        Ok(self.base)
    }

    /// Maps the control page at the writable address `at`. Erlang and Python close inherited descriptors
    /// before they execute a program. Such a program receives the descriptor through a socket, or else opens
    /// it in `/proc` of the tracer.
    fn map_control_page(&self, at: u64, page: &Page) -> io::Result<()> {
        let descriptor = page.descriptor().as_raw_fd();
        // In a stepped run, the hook counts its readings in the page, so it needs write access.
        let protection = if page.is_stepped() { libc::PROT_READ | libc::PROT_WRITE } else { libc::PROT_READ };
        let shared = (libc::MAP_SHARED | libc::MAP_FIXED) as u64;
        let map =
            |file| self.call(libc::SYS_mmap, [at, PAGE_BYTES as u64, protection as u64, shared, file, 0]);
        map(descriptor as u64).or_else(|_| {
            let harness = std::fs::canonicalize("/proc/self")?;
            self.tracee.write(at, format!("{}/fd/{descriptor}\0", harness.display()).as_bytes())?;
            let arguments = [libc::AT_FDCWD as u64, at, libc::O_RDWR as u64, 0, 0, 0];
            let open = || self.tracee.system_call(self.instruction, libc::SYS_openat, arguments);
            let file = self.pass_descriptor(at + PAGE / 2, descriptor).or_else(|_| open())?;
            map(file).and(self.call(libc::SYS_close, [file, 0, 0, 0, 0, 0]))
        })
    }

    /// Sends a descriptor to the process through a socket, and returns its number there. A process that has
    /// changed its user may not open the descriptors of the harness. `at` is the address of unused memory.
    fn pass_descriptor(&self, at: u64, descriptor: RawFd) -> io::Result<u64> {
        self.call(libc::SYS_socketpair, [libc::AF_UNIX as u64, libc::SOCK_DGRAM as u64, 0, at, 0, 0])?;
        let sockets = self.tracee.read_u64(at)?;
        let sender = sockets & u64::from(u32::MAX);
        let receiver = sockets >> 32;

        let pass = || {
            let socket = Pidfd::open(self.tracee.0)?.copy_descriptor(sender as RawFd)?;
            sendmsg::<()>(
                socket.as_raw_fd(),
                &[],
                &[ControlMessage::ScmRights(&[descriptor])],
                MsgFlags::empty(),
                None,
            )?;

            // A `msghdr` without a name and data, followed by room for one descriptor.
            let control_at = at + size_of::<libc::msghdr>() as u64;
            let descriptor_at = control_at + size_of::<libc::cmsghdr>() as u64;
            let header = [0, 0, 0, 0, control_at, descriptor_at + 8 - control_at, 0];
            self.tracee.write(at, &header.map(u64::to_le_bytes).concat())?;
            self.tracee.write(descriptor_at, &u64::from(u32::MAX).to_le_bytes())?;
            self.call(libc::SYS_recvmsg, [receiver, at, libc::MSG_DONTWAIT as u64, 0, 0, 0])?;
            self.tracee.read_u64(descriptor_at)
        };

        // Close both sockets in the process, even if the descriptor could not be passed.
        let passed = pass();
        for socket in [sender, receiver] {
            self.call(libc::SYS_close, [socket, 0, 0, 0, 0, 0])?;
        }
        passed
    }

    fn protect(&self, address: u64, length: u64, protection: i32) -> io::Result<()> {
        self.call(libc::SYS_mprotect, [address, length, protection as u64, 0, 0, 0])
            .context("set the memory protection of the hook")
    }

    fn call(&self, number: i64, arguments: [u64; 6]) -> io::Result<()> {
        self.tracee.system_call(self.instruction, number, arguments).map(|_| ())
    }
}

trait Context<T> {
    fn context(self, stage: &str) -> io::Result<T>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, stage: &str) -> io::Result<T> {
        self.map_err(|error| io::Error::new(error.kind(), format!("failed to {stage}: {error}")))
    }
}
