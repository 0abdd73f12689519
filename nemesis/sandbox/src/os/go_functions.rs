//! Reads `pclntab`, the table of the functions of a Go program for a 64-bit, little-endian machine.
//!
//! Even a stripped program has this table, because its runtime needs it for stack traces. Go's
//! `debug/gosym/pclntab.go` defines the layouts. Names and addresses are read since Go 1.2, and frames on
//! x86-64 since Go 1.18.

use std::borrow::Cow;
use std::ffi::CStr;

/// The place in the header that contains the number of functions.
const COUNT: usize = 8;
/// The places in the header that contain the offsets of the parts of the table, since Go 1.18.
const NAMES: usize = 32;
const UNITS: usize = 40;
const FILES: usize = 48;
const VALUES: usize = 56;
const FUNCTIONS: usize = 64;
/// The offsets of `pcsp`, `pcfile`, `pcln` and `cuOffset` in the record of a function, since Go 1.18.
const FRAME_SIZE: usize = 16;
const FILE: usize = 20;
const LINE: usize = 24;
const UNIT: usize = 32;

/// The `pclntab` of a program.
pub struct FunctionTable<'a> {
    bytes: &'a [u8],
    /// All functions, in the order of their addresses.
    pub functions: Vec<Function<'a>>,
}

/// A function of a Go program.
pub struct Function<'a> {
    /// The address of its first instruction. Since Go 1.18, addresses are offsets into the code.
    pub address: usize,
    /// Its name, with its package.
    pub name: Cow<'a, str>,
    record: &'a [u8],
}

/// The stack frame of a function that has reached a certain instruction.
pub struct Frame<'a> {
    /// The name of the function.
    pub function: Cow<'a, str>,
    /// The path of its source file.
    pub file: Cow<'a, str>,
    /// The line; `None` within a call that is inlined from another file, where the table has only the line of
    /// the callee.
    pub line: Option<usize>,
    /// The size of the frame in bytes, without the return address.
    pub size: usize,
}

impl<'a> FunctionTable<'a> {
    /// Reads the table with which `bytes` begin. Returns `None` if it is damaged, or has an unknown layout.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        // The index consists of pairs of an address and the offset of a record. `width` is the size of each.
        let (names, index, records, width) = match number(bytes, 0, 4)? {
            // Go 1.2 to 1.15.
            0xffff_fffb => (bytes, bytes.get(16..)?, bytes, 8),
            // Go 1.16 and 1.17, whose header is one word shorter.
            0xffff_fffa => {
                (part(bytes, NAMES - 8)?, part(bytes, FUNCTIONS - 8)?, part(bytes, FUNCTIONS - 8)?, 8)
            }
            0xffff_fff0 | 0xffff_fff1 => {
                (part(bytes, NAMES)?, part(bytes, FUNCTIONS)?, part(bytes, FUNCTIONS)?, 4)
            }
            _ => return None,
        };
        let mut functions = Vec::new();
        for nth in 0..number(bytes, COUNT, 8)? {
            let pair = 2 * width * nth;
            let address = number(index, pair, width)?;
            let record = records.get(number(index, pair + width, width)?..)?;
            // A record begins with the address, which the offset of the name follows.
            let name = text(names, number(record, width, 4)?)?;
            functions.push(Function { address, name, record });
        }
        Some(Self { bytes, functions })
    }

    /// Returns the frame at the instruction with this address. The table must be of Go 1.18 or later.
    pub fn frame_at(&self, address: usize) -> Option<Frame<'a>> {
        let next = self.functions.partition_point(|function| function.address <= address);
        let function = self.functions[..next].last()?;
        let record = function.record;
        let offset = address - function.address;

        let file_number = self.value(record, FILE, 0)?;
        let is_inlined = self.value(record, FILE, offset)? != file_number;
        let line = if is_inlined { None } else { Some(self.value(record, LINE, offset)?) };
        // Each compilation unit numbers its own files.
        let unit = number(record, UNIT, 4)?;
        let file_offset = number(part(self.bytes, UNITS)?, 4 * (unit + file_number), 4)?;
        Some(Frame {
            function: function.name.clone(),
            file: text(part(self.bytes, FILES)?, file_offset)?,
            line,
            size: self.value(record, FRAME_SIZE, offset)?,
        })
    }

    /// The frame size, file or line at an offset into a function. Each is a list of pairs of varints: the
    /// change of the value in zigzag encoding, and the number of bytes of code for which it holds.
    fn value(&self, record: &[u8], field: usize, offset: usize) -> Option<usize> {
        let list = part(self.bytes, VALUES)?.get(number(record, field, 4)?..)?;
        let mut numbers = list.split_inclusive(|byte| *byte < 0x80).map(varint);
        let mut value: i64 = -1;
        let mut end = 0;
        while end <= offset {
            let change = i64::from(numbers.next()?);
            value += (change >> 1) ^ -(change & 1);
            end += numbers.next()? as usize;
        }
        value.try_into().ok()
    }
}

/// The part of the table whose offset is at this place of the header.
fn part(table: &[u8], place: usize) -> Option<&[u8]> {
    table.get(number(table, place, 8)?..)
}

/// A little-endian number of `width` bytes.
fn number(bytes: &[u8], at: usize, width: usize) -> Option<usize> {
    let bytes = bytes.get(at..)?.get(..width)?;
    Some(bytes.iter().rfold(0, |high, &byte| high << 8 | usize::from(byte)))
}

fn varint(bytes: &[u8]) -> u32 {
    bytes.iter().rfold(0, |high, byte| high << 7 | u32::from(byte & 0x7f))
}

fn text(bytes: &[u8], at: usize) -> Option<Cow<'_, str>> {
    Some(CStr::from_bytes_until_nul(bytes.get(at..)?).ok()?.to_string_lossy())
}
