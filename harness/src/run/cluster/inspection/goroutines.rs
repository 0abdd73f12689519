//! Reads the stacks of the waiting goroutines from the memory of a Go program, without disturbing it.
//!
//! Go prints its stacks only when it exits. In the middle of a run, that would end a deadlock, and hide its
//! consequences. A debugger cannot help either: releases have no debugging information, and a node may
//! already have a tracer.
//!
//! So this module relies on two structures that the runtime itself needs: the first fields of its `g`
//! (`runtime/runtime2.go`), and the table `pclntab` (`runtime/symtab.go`). It knows their layouts on x86-64
//! since Go 1.18. A stack counts only if it unwinds exactly to its base, so another layout gives no stacks
//! instead of wrong ones.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;

use nix::unistd::Pid;
use regex::bytes::Regex;
use sandbox::os::go_functions::{Frame, FunctionTable};
use sandbox::os::proc;

/// The mappings of Go's heap begin and end at multiples of this.
const CHUNK_BYTES: usize = 2 << 20;
/// The offsets of `stack.hi`, `sched.sp`, `sched.pc` and `sched.g` in a `g`. The last one points to the `g`
/// itself.
const G_STACK_END: usize = 8;
const G_SP: usize = 56;
const G_PC: usize = 64;
const G_SELF: usize = 72;
/// The distance from the end of a stack to its first return address, which is that of `runtime.goexit` plus
/// one.
const BASE: usize = 40;

/// Returns the stacks in the format of Go's own dump; `None` if there are none.
pub(crate) fn dump(pid: Pid) -> Option<String> {
    let mut program = Vec::new();
    proc::open(pid, "exe")?.read_to_end(&mut program).ok()?;
    let magic = Regex::new(r"(?-u)[\xf0\xf1]\xff\xff\xff\x00\x00\x01\x08").expect("a valid pattern");
    let unwinder = magic.find_iter(&program).find_map(|found| Unwinder::new(&program[found.start()..]))?;
    let memory = proc::open(pid, "mem")?;
    let mut text = String::new();
    for mapping in proc::text(pid, "maps").ok()??.lines() {
        let Some((range, _)) = mapping.split_once(" rw-p 00000000 00:00 0") else { continue };
        let (from, to) = range.split_once('-')?;
        let (from, to) = (usize::from_str_radix(from, 16).ok()?, usize::from_str_radix(to, 16).ok()?);
        for start in (from..to).step_by(CHUNK_BYTES).filter(|start| start % CHUNK_BYTES == 0) {
            let chunk = read(&memory, start, CHUNK_BYTES).unwrap_or_default();
            for (at, word) in (0..).step_by(8).zip(chunk.as_chunks().0.iter().skip(G_SELF / 8)) {
                if usize::from_le_bytes(*word) == start + at {
                    text.extend(unwinder.unwind(&memory, &chunk[at..]));
                }
            }
        }
    }
    (!text.is_empty()).then_some(text)
}

fn read(memory: &File, address: usize, length: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length.min(CHUNK_BYTES)];
    memory.read_exact_at(&mut bytes, address as u64).ok().map(|()| bytes)
}

fn word(bytes: &[u8], at: usize) -> Option<usize> {
    Some(usize::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Walks the stacks of one program.
struct Unwinder<'a> {
    table: FunctionTable<'a>,
    /// The offset of `runtime.goexit` in the code.
    goexit: usize,
}

impl<'a> Unwinder<'a> {
    fn new(table: &'a [u8]) -> Option<Self> {
        let table = FunctionTable::parse(table)?;
        let goexit = table.functions.iter().find(|function| function.name == "runtime.goexit")?.address;
        Some(Self { table, goexit })
    }

    fn unwind(&self, memory: &File, g: &[u8]) -> Option<String> {
        let sp = word(g, G_SP)?;
        let mut pc = word(g, G_PC)?;
        let stack = read(memory, sp, word(g, G_STACK_END)?.checked_sub(sp)?)?;
        let base = stack.len().checked_sub(BASE)?;
        // This also subtracts one from each return address, which leads back into its call.
        let code = word(&stack, base)?.checked_sub(self.goexit)?;
        let mut frames = String::new();
        let mut at = 0;
        while at <= base {
            let Frame { function, file, line, size } = self.table.frame_at(pc.checked_sub(code)?)?;
            let line = line.map(|line| format!(":{line}")).unwrap_or_default();
            frames += &format!("{function}\n\t{file}{line}\n");
            at += size + 8;
            pc = word(&stack, at - 8)?;
        }
        let state = if frames.contains("runtime.chansend") { "chan send" } else { "waiting" };
        (at == base + 8).then(|| format!("goroutine 0 [{state}]:\n{frames}\n"))
    }
}
