//! Parses the vDSO: a small shared library with clock functions, which the kernel maps into every process.
//!
//! The parser uses only the program headers and the data that they refer to, because the section headers may
//! be missing. The parser reads the number of symbols from `DT_HASH`. If the vDSO of a kernel has no
//! `DT_HASH`, the parser assumes that the symbol table ends where the string table begins.

use std::ops::Range;

use super::arch::{ELF_MACHINE, INSTRUCTION_ALIGNMENT, SYSTEM_CALL, VDSO_PREFIX};

const ELF_MAGIC_64: [u8; 5] = *b"\x7fELF\x02";
const PT_LOAD: u32 = 1;
const PT_DYNAMIC: u32 = 2;
const DT_HASH: u64 = 4;
const DT_STRTAB: u64 = 5;
const DT_SYMTAB: u64 = 6;
const PROGRAM_HEADER_BYTES: usize = 56;
const SYMBOL_BYTES: usize = 24;
/// The maximum number of symbols that the parser reads if the image is damaged. Every valid vDSO has fewer
/// symbols.
const SYMBOLS_MAX: usize = 1024;

/// The image of the vDSO and its symbols.
#[derive(Debug)]
pub(crate) struct Vdso {
    pub(crate) image: Vec<u8>,
    pub(crate) symbols: Vec<Symbol>,
    /// The difference between an address in the ELF headers and the corresponding offset in the image.
    bias: u64,
}

/// A function of the vDSO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Symbol {
    /// The name without [`VDSO_PREFIX`]. A function may have two symbols: one with this prefix and one
    /// without.
    pub(crate) name: String,
    /// The offset of the function in the image.
    pub(crate) offset: u64,
    /// The offset in the image at which the value of the symbol is stored.
    value_at: usize,
}

/// Why an image cannot be used as a vDSO.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum InvalidImage {
    #[error("it is not a library for this architecture")]
    OtherMachine,
    #[error("it ends too early")]
    Truncated,
    #[error("it has no {0}")]
    Missing(&'static str),
}

/// The number of bytes that [`length`] needs from the beginning of the image.
pub(crate) const HEADER_BYTES: usize = 1024;

/// The length in bytes of the image that begins with `header`.
pub(crate) fn length(header: &[u8]) -> Result<usize, InvalidImage> {
    let loads = headers(header)?.filter(|load| load.kind == PT_LOAD);
    let end = loads.map(|load| load.offset + load.length).max().ok_or(InvalidImage::Missing("PT_LOAD"))?;
    Ok(end.next_multiple_of(4096))
}

impl Vdso {
    pub(crate) fn parse(image: Vec<u8>) -> Result<Self, InvalidImage> {
        let short = InvalidImage::Truncated;
        let load =
            headers(&image)?.find(|header| header.kind == PT_LOAD).ok_or(InvalidImage::Missing("PT_LOAD"))?;
        let dynamic = headers(&image)?
            .find(|header| header.kind == PT_DYNAMIC)
            .ok_or(InvalidImage::Missing("PT_DYNAMIC"))?;
        let bias = load.address.wrapping_sub(load.offset as u64);
        let (mut names, mut table, mut count) = (None, None, None);
        for at in (dynamic.offset..).step_by(16) {
            let (tag, value) = (u64_at(&image, at).ok_or(short)?, u64_at(&image, at + 8).ok_or(short)?);
            let offset = value.wrapping_sub(bias) as usize;
            match tag {
                0 => break,
                DT_HASH => count = Some(u32_at(&image, offset.wrapping_add(4)).ok_or(short)? as usize),
                DT_STRTAB => names = Some(offset),
                DT_SYMTAB => table = Some(offset),
                _ => {}
            }
        }
        let names = names.ok_or(InvalidImage::Missing("names"))?;
        let table = table.ok_or(InvalidImage::Missing("symbols"))?;
        let count = count.unwrap_or_else(|| names.saturating_sub(table) / SYMBOL_BYTES);
        let mut symbols = Vec::new();
        for at in (table..).step_by(SYMBOL_BYTES).take(count.min(SYMBOLS_MAX)) {
            let name_at = names.wrapping_add(u32_at(&image, at).ok_or(short)? as usize);
            let (value, size) = (u64_at(&image, at + 8).ok_or(short)?, u64_at(&image, at + 16).ok_or(short)?);
            if value == 0 || size == 0 {
                continue;
            }
            let name = image.get(name_at..).ok_or(short)?.split(|&byte| byte == 0).next().unwrap_or_default();
            let name = String::from_utf8_lossy(name);
            let name = name.strip_prefix(VDSO_PREFIX).unwrap_or(&name).to_owned();
            symbols.push(Symbol { name, offset: value.wrapping_sub(bias), value_at: at + 8 });
        }
        Ok(Self { image, symbols, bias })
    }

    /// The offset of a function in the image.
    pub(crate) fn find(&self, name: &str) -> Option<u64> {
        self.symbols.iter().find(|symbol| symbol.name == name).map(|symbol| symbol.offset)
    }

    /// The offset of a [`SYSTEM_CALL`] instruction in the image.
    pub(crate) fn syscall_instruction(&self) -> Option<u64> {
        let mut offsets = (0..self.image.len()).step_by(INSTRUCTION_ALIGNMENT);
        offsets.find(|&at| self.image[at..].starts_with(SYSTEM_CALL)).map(|at| at as u64)
    }

    /// Makes the symbol of a copy refer to the address `distance` bytes after the beginning of this copy.
    pub(crate) fn redirect(&self, image: &mut [u8], symbol: &Symbol, distance: u64) {
        let value = distance.wrapping_add(self.bias).to_le_bytes();
        image[symbol.value_at..symbol.value_at + 8].copy_from_slice(&value);
    }
}

struct ElfHeader {
    kind: u32,
    offset: usize,
    address: u64,
    length: usize,
}

fn headers(image: &[u8]) -> Result<impl Iterator<Item = ElfHeader> + '_, InvalidImage> {
    let machine = bytes_at(image, 18).map(u16::from_le_bytes);
    if !image.starts_with(&ELF_MAGIC_64) || machine != Some(ELF_MACHINE) {
        return Err(InvalidImage::OtherMachine);
    }
    let short = InvalidImage::Truncated;
    let start = u64_at(image, 32).ok_or(short)? as usize;
    let count = bytes_at(image, 56).map(u16::from_le_bytes).ok_or(short)?;
    let starts: Range<usize> = 0..usize::from(count);
    Ok(starts.filter_map(move |nth| {
        let at = start + nth * PROGRAM_HEADER_BYTES;
        Some(ElfHeader {
            kind: u32_at(image, at)?,
            offset: u64_at(image, at + 8)? as usize,
            address: u64_at(image, at + 16)?,
            length: u64_at(image, at + 32)? as usize,
        })
    }))
}

fn bytes_at<const N: usize>(image: &[u8], at: usize) -> Option<[u8; N]> {
    image.get(at..at.checked_add(N)?)?.try_into().ok()
}

fn u32_at(image: &[u8], at: usize) -> Option<u32> {
    bytes_at(image, at).map(u32::from_le_bytes)
}

fn u64_at(image: &[u8], at: usize) -> Option<u64> {
    bytes_at(image, at).map(u64::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own() -> Vec<u8> {
        // SAFETY: the call takes and returns only integers.
        let address = unsafe { libc::getauxval(libc::AT_SYSINFO_EHDR) };
        assert_ne!(address, 0, "this kernel provides a vDSO");
        // SAFETY: the kernel maps the vDSO at this address as readable memory, as long as this process
        // exists. The ELF headers are in the first page.
        let header = unsafe { std::slice::from_raw_parts(address as *const u8, HEADER_BYTES) };
        let length = length(header).expect("the kernel's own library is well formed");
        // SAFETY: the kernel maps the vDSO at this address, and `length` comes from the headers of the vDSO.
        unsafe { std::slice::from_raw_parts(address as *const u8, length) }.to_vec()
    }

    #[test]
    fn this_kernels_vdso_has_the_clocks() {
        let vdso = Vdso::parse(own()).expect("the kernel's own library is well formed");
        for name in ["clock_gettime", "gettimeofday"] {
            let offset = vdso.find(name).expect(name);
            assert!((offset as usize) < vdso.image.len(), "{name}");
        }
        assert!(vdso.syscall_instruction().is_some());
    }

    #[test]
    fn a_truncated_image_causes_no_panic() {
        let whole = own();
        assert!(Vdso::parse(Vec::new()).is_err());
        for length in (0..whole.len()).step_by(97) {
            // `parse` may return an error, but must not panic.
            let _ = Vdso::parse(whole[..length].to_vec());
        }
    }
}
