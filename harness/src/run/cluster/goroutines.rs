//! Reads the stacks of the waiting goroutines from the memory of a Go program, without disturbing it.
//!
//! Go prints its stacks only when it exits. In the middle of a run, that would end a deadlock, and hide its consequences. A
//! debugger cannot help either: releases have no debugging information, and a node may already have a tracer.
//!
//! So this module relies on two structures that the runtime itself needs: the first fields of its `g` (`runtime/runtime2.go`),
//! and the table `pclntab` (`runtime/symtab.go`). It knows their layouts on x86-64 since Go 1.18. A stack counts only if it
//! unwinds exactly to its base, so another layout gives no stacks instead of wrong ones.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::FileExt;

use nemesis::os::proc;
use nix::unistd::Pid;
use regex::bytes::Regex;

/// The mappings of Go's heap begin and end at multiples of this.
const CHUNK_BYTES: usize = 2 << 20;
/// The offsets of `stack.hi`, `sched.sp`, `sched.pc` and `sched.g` in a `g`. The last one points to the `g` itself.
const G_STACK_END: usize = 8;
const G_SP: usize = 56;
const G_PC: usize = 64;
const G_SELF: usize = 72;
/// The distance from the end of a stack to its first return address, which is that of `runtime.goexit` plus one.
const BASE: usize = 40;
/// The places in the header of `pclntab` that contain the offsets of its parts.
const NAMES: usize = 32;
const UNITS: usize = 40;
const FILES: usize = 48;
const VALUES: usize = 56;
const FUNCTIONS: usize = 64;
/// The offsets of `nameOff`, `pcsp`, `pcfile`, `pcln` and `cuOffset` in the record of a function.
const NAME: usize = 4;
const FRAME_SIZE: usize = 16;
const FILE: usize = 20;
const LINE: usize = 24;
const UNIT: usize = 32;

/// Returns the stacks in the format of Go's own dump; `None` if there are none.
pub(super) fn dump(pid: Pid) -> Option<String> {
    let mut program = Vec::new();
    proc::open(pid, "exe")?.read_to_end(&mut program).ok()?;
    let magic = Regex::new(r"(?-u)[\xf0\xf1]\xff\xff\xff\x00\x00\x01\x08").expect("a valid pattern");
    let table = magic.find_iter(&program).find_map(|found| FunctionTable::new(&program[found.start()..]))?;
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
                    text.extend(table.unwind(&memory, &chunk[at..]));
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

fn half_word(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// The `pclntab` of a program. Its addresses are offsets into the code.
struct FunctionTable<'a> {
    bytes: &'a [u8],
    /// The address and the record of each function, in order.
    functions: Vec<(usize, &'a [u8])>,
    goexit: usize,
}

impl<'a> FunctionTable<'a> {
    fn new(bytes: &'a [u8]) -> Option<Self> {
        let mut table = Self { bytes, functions: Vec::new(), goexit: 0 };
        let index = table.part(FUNCTIONS, 0)?;
        for entry in index.chunks(8).take(word(bytes, 8)?) {
            table.functions.push((half_word(entry, 0)?, index.get(half_word(entry, 4)?..)?));
        }
        table.goexit = table
            .functions
            .iter()
            .find(|(_, record)| table.text(NAMES, record, NAME) == Some("runtime.goexit"))?
            .0;
        Some(table)
    }

    fn part(&self, part: usize, offset: usize) -> Option<&'a [u8]> {
        self.bytes.get(word(self.bytes, part)?..)?.get(offset..)
    }

    /// The string in `part` whose offset is in this field of a record.
    fn text(&self, part: usize, record: &[u8], field: usize) -> Option<&'a str> {
        std::ffi::CStr::from_bytes_until_nul(self.part(part, half_word(record, field)?)?).ok()?.to_str().ok()
    }

    /// The frame size, file or line at an offset into a function. Each is a list of pairs of varints: the change of the value in
    /// zigzag encoding, and the number of bytes of code for which it holds.
    fn value(&self, record: &[u8], field: usize, offset: usize) -> Option<usize> {
        let varints = self.part(VALUES, half_word(record, field)?)?.split_inclusive(|byte| *byte < 0x80);
        let mut numbers =
            varints.map(|bytes| bytes.iter().rfold(0, |high, byte| high << 7 | u32::from(byte & 0x7f)));
        let (mut value, mut end) = (-1, 0);
        while end <= offset {
            let change = i64::from(numbers.next()?);
            value += (change >> 1) ^ -(change & 1);
            end += numbers.next()? as usize;
        }
        value.try_into().ok()
    }

    fn unwind(&self, memory: &File, g: &[u8]) -> Option<String> {
        let (sp, mut pc) = (word(g, G_SP)?, word(g, G_PC)?);
        let stack = read(memory, sp, word(g, G_STACK_END)?.checked_sub(sp)?)?;
        let base = stack.len().checked_sub(BASE)?;
        // This also subtracts one from each return address, which leads back into its call.
        let code = word(&stack, base)?.checked_sub(self.goexit)?;
        let (mut frames, mut at) = (String::new(), 0);
        while at <= base {
            let address = pc.checked_sub(code)?;
            let &(entry, record) =
                self.functions[..self.functions.partition_point(|(entry, _)| *entry <= address)].last()?;
            let here = |field| self.value(record, field, address - entry);
            let file = self.value(record, FILE, 0)?;
            // Within an inlined call, the table has the line of the callee, which would mislead.
            let line = if here(FILE)? == file { format!(":{}", here(LINE)?) } else { String::new() };
            let file = self.text(FILES, self.part(UNITS, 4 * half_word(record, UNIT)?)?, 4 * file)?;
            frames += &format!("{}\n\t{file}{line}\n", self.text(NAMES, record, NAME)?);
            at += here(FRAME_SIZE)? + 8;
            pc = word(&stack, at - 8)?;
        }
        let state = if frames.contains("runtime.chansend") { "chan send" } else { "waiting" };
        (at == base + 8).then(|| format!("goroutine 0 [{state}]:\n{frames}\n"))
    }
}
