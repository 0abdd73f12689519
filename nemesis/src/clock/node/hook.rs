//! The machine code that replaces the clock functions of the vDSO in a hooked process. The code is
//! position-independent.
//!
//! Each function of the hook calls the original clock function and converts the result. The call and the conversion
//! must happen in the same read section of the sequence lock of the [control page](super::page). If the hook converted
//! a reading with a mapping that is newer than the reading, the clock could go backward. If the clock is not skewed or
//! its id is above 15, the hook only jumps to the original function.
//!
//! While the harness writes to the control page, the hook waits and yields the CPU, because the writer may have
//! been preempted. If the harness is killed during a write, the write never completes. In that case, the hook gives up
//! after a million attempts and returns the real time.

use std::arch::global_asm;

use super::inject::Originals;
use super::page::{COARSE_READINGS, TICK_NS};

global_asm!(
    ".pushsection .text.nemesis_clock_hook, \"ax\", @progbits",
    ".p2align 6",
    "nemesis_clock_hook_start:",
    // `Hook::new` fills in these three addresses.
    "40: .quad 0", // address of the control page
    "41: .quad 0", // original clock_gettime
    "42: .quad 0", // original gettimeofday
    ".p2align 6",
    "nemesis_clock_hook_gettime:", // (id: edi, timespec: rsi)
    "endbr64",
    "cmp edi, 15",
    "ja 9f",
    "mov rax, [rip + 40b]",
    "mov ecx, [rax + 8]",
    "bt ecx, edi",
    "jnc 9f",
    "push rbx",
    "push r12",
    "push r13",
    "push r14",
    "push r15",
    "mov rbx, rsi",
    "mov r12d, edi",
    "mov r13, rax",
    "mov r15d, 1000000",
    "2:",
    "mov r14, [r13]",
    "test r14b, 1",
    "jnz 7f",
    "mov edi, r12d",
    "mov rsi, rbx",
    "call 43f",
    "test eax, eax",
    "jnz 8f",
    "mov ecx, [r13 + 8]",
    "mov r8, r12",
    "shl r8, 5",
    "lea r8, [r13 + r8 + 64]",
    "mov r9, [r8]",
    "mov r10, [r8 + 8]",
    "mov r11, [r8 + 16]",
    "cmp r14, [r13]",
    "jne 7f",
    // If the clock has been restored since the first check, the reading needs no conversion.
    "bt ecx, r12d",
    "jnc 8f",
    "imul rax, [rbx], 1000000000",
    "add rax, [rbx + 8]",
    "sub rax, r9",
    "imul r11",
    "shrd rax, rdx, 32",
    "add rax, r10",
    "cqo",
    "mov ecx, 1000000000",
    "idiv rcx",
    "test rdx, rdx",
    "jns 3f",
    "add rdx, rcx",
    "dec rax",
    "3:",
    "mov [rbx], rax",
    "mov [rbx + 8], rdx",
    "xor eax, eax",
    "8:",
    "pop r15",
    "pop r14",
    "pop r13",
    "pop r12",
    "pop rbx",
    "ret",
    "7:",
    "mov eax, 24", // sched_yield
    "syscall",
    "dec r15d",
    "jnz 2b",
    "mov edi, r12d",
    "mov rsi, rbx",
    "call 43f",
    "jmp 8b",
    "9:",
    // Reads the clock of the machine. In a stepped run, counts the reading, and computes it like `Page::reading_ns`.
    "43:",
    "cmp edi, 15",
    "ja 5f",
    "mov eax, edi",
    "shl eax, 5",
    "add rax, [rip + 40b]",
    "mov rax, [rax + 88]",
    "test rax, rax",
    "jz 5f",
    "mov rdx, [rip + 40b]",
    "mov ecx, 1",
    "lock xadd [rdx + 24], rcx",
    "mov edx, ecx", // readings
    "shr rcx, 32", // ticks
    "imul rcx, rcx, {tick_ns}",
    "add rax, rcx",
    "mov ecx, {coarse_readings}",
    "cmp rdx, rcx",
    "cmovb rcx, rdx",
    "imul rcx, rcx, 1000",
    "add rdx, rcx",
    "mov ecx, {tick_ns} - 1",
    "cmp rdx, rcx",
    "cmovb rcx, rdx",
    "add rax, rcx",
    "xor edx, edx",
    "mov ecx, 1000000000",
    "div rcx",
    "mov [rsi], rax",
    "mov [rsi + 8], rdx",
    "xor eax, eax",
    "ret",
    "5:",
    "jmp [rip + 41b]",
    ".p2align 4",
    "nemesis_clock_hook_timeofday:", // (timeval: rdi, timezone: rsi), either may be null
    "endbr64",
    "test rsi, rsi",
    "jz 2f",
    "push rdi",
    "push rsi",
    "sub rsp, 8",
    "xor edi, edi",
    "call [rip + 42b]",
    "add rsp, 8",
    "pop rsi",
    "pop rdi",
    "2:",
    "test rdi, rdi",
    "jz 3f",
    "push rdi",
    "sub rsp, 16",
    "xor edi, edi", // CLOCK_REALTIME
    "mov rsi, rsp",
    "call nemesis_clock_hook_gettime",
    "mov rdi, [rsp + 16]",
    "mov rax, [rsp]",
    "mov [rdi], rax",
    "mov rax, [rsp + 8]",
    "xor edx, edx",
    "mov ecx, 1000",
    "div rcx",
    "mov [rdi + 8], rax",
    "add rsp, 24",
    "3:",
    "xor eax, eax",
    "ret",
    ".p2align 4",
    "nemesis_clock_hook_time:", // (time_t: rdi), may be null
    "endbr64",
    "push rdi",
    "sub rsp, 16",
    "mov edi, 5", // CLOCK_REALTIME_COARSE, as in the kernel's vDSO
    "mov rsi, rsp",
    "call nemesis_clock_hook_gettime",
    "mov rax, [rsp]",
    "mov rdi, [rsp + 16]",
    "test rdi, rdi",
    "jz 2f",
    "mov [rdi], rax",
    "2:",
    "add rsp, 24",
    "ret",
    // Makes the C library use the system call instead.
    "nemesis_clock_hook_none:",
    "endbr64",
    "mov rax, -38", // ENOSYS
    "ret",
    "nemesis_clock_hook_end:",
    ".popsection",
    tick_ns = const TICK_NS,
    coarse_readings = const COARSE_READINGS,
);

unsafe extern "C" {
    fn nemesis_clock_hook_start();
    fn nemesis_clock_hook_gettime();
    fn nemesis_clock_hook_timeofday();
    fn nemesis_clock_hook_time();
    fn nemesis_clock_hook_none();
    fn nemesis_clock_hook_end();
}

/// The machine code of the hook for one process, and the offsets of the clock functions in the code.
pub(super) struct Hook {
    pub(super) code: Vec<u8>,
    pub(super) clock_gettime: u64,
    pub(super) gettimeofday: u64,
    pub(super) time: u64,
    pub(super) no_function: u64,
}

impl Hook {
    /// Creates the hook for one process. The arguments are the addresses of the control page and of the original clock
    /// functions in that process.
    pub(super) fn new(page_address: u64, originals: Originals) -> Self {
        let start = nemesis_clock_hook_start as *const () as usize;
        let at = |function: unsafe extern "C" fn()| (function as *const () as usize - start) as u64;
        let length = at(nemesis_clock_hook_end) as usize;
        // SAFETY: the two labels enclose a part of this program's text section, which is readable and never written.
        let mut code = unsafe { std::slice::from_raw_parts(start as *const u8, length) }.to_vec();
        let slots = [page_address, originals.clock_gettime, originals.gettimeofday];
        for (slot, value) in code.chunks_exact_mut(8).zip(slots) {
            slot.copy_from_slice(&value.to_le_bytes());
        }
        Self {
            code,
            clock_gettime: at(nemesis_clock_hook_gettime),
            gettimeofday: at(nemesis_clock_hook_timeofday),
            time: at(nemesis_clock_hook_time),
            no_function: at(nemesis_clock_hook_none),
        }
    }
}
