//! Parses the vDSO: a small shared library with clock functions, which the kernel maps into every process.
//!
//! The section headers may be missing, so the symbols are found as a dynamic linker finds them: through the
//! program headers. Their number comes from `DT_HASH`. If the vDSO of a kernel has no `DT_HASH`, we assume
//! that the symbol table ends where the string table begins.

use std::collections::BTreeMap;
use std::mem::offset_of;

use object::elf::{self, FileHeader64, HashHeader, ProgramHeader64, Sym64};
use object::read::elf::{Dyn, FileHeader, ProgramHeader, Sym};
use object::{Bytes, LittleEndian};

use super::arch::{ELF_MACHINE, ENTRY, INSTRUCTION_ALIGNMENT, SYSTEM_CALL, THUNK, VDSO_PREFIX, near_jump};

/// The byte order of all supported architectures.
const ENDIAN: LittleEndian = LittleEndian;
const SYMBOL_BYTES: usize = size_of::<Sym64<LittleEndian>>();
/// The maximum number of symbols that the parser reads if the image is damaged. Every valid vDSO has fewer
/// symbols.
const SYMBOLS_MAX: usize = 1024;

/// The image of the vDSO and its symbols.
#[derive(Debug)]
pub(crate) struct Vdso {
    image: Vec<u8>,
    symbols: Vec<Symbol>,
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
    /// The length of its code in bytes.
    length: u64,
    /// The offset in the image at which the value of the symbol is stored.
    value_at: usize,
}

/// Bytes that replace those at an offset in the image.
pub(crate) struct Patch {
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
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
    let loads = segments(header)?.iter().filter(|segment| segment.p_type(ENDIAN) == elf::PT_LOAD);
    let ends = loads.map(|load| load.p_offset(ENDIAN) + load.p_filesz(ENDIAN));
    let end = ends.max().ok_or(InvalidImage::Missing("PT_LOAD"))?;
    Ok(end.next_multiple_of(4096) as usize)
}

impl Vdso {
    pub(crate) fn parse(image: Vec<u8>) -> Result<Self, InvalidImage> {
        let load = segments(&image)?.iter().find(|segment| segment.p_type(ENDIAN) == elf::PT_LOAD);
        let load = load.ok_or(InvalidImage::Missing("PT_LOAD"))?;
        let bias = load.p_vaddr(ENDIAN).wrapping_sub(load.p_offset(ENDIAN));
        let table = SymbolTable::locate(&image, bias)?;
        let mut symbols = Vec::new();
        for at in (table.symbols_at..).step_by(SYMBOL_BYTES).take(table.count.min(SYMBOLS_MAX)) {
            let symbol: &Sym64<LittleEndian> = Bytes(&image).read_at(at).or(Err(InvalidImage::Truncated))?;
            if symbol.st_value(ENDIAN) == 0 || symbol.st_size(ENDIAN) == 0 {
                continue;
            }
            let name_at = table.names_at.wrapping_add(symbol.st_name(ENDIAN) as usize);
            let name = Bytes(&image).read_string_at(name_at).or(Err(InvalidImage::Truncated))?;
            let name = String::from_utf8_lossy(name);
            symbols.push(Symbol {
                name: name.strip_prefix(VDSO_PREFIX).unwrap_or(&name).to_owned(),
                offset: symbol.st_value(ENDIAN).wrapping_sub(bias),
                length: symbol.st_size(ENDIAN),
                value_at: at + offset_of!(Sym64<LittleEndian>, st_value),
            });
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

    /// Returns the patches with which the symbols of some functions lead to other addresses. `target` gets
    /// the name of each function.
    ///
    /// Some programs, such as those with rustix, refuse a symbol outside the image. So it leads to a thunk.
    pub(crate) fn redirect(&self, target: impl Fn(&str) -> Option<u64>) -> Result<Vec<Patch>, InvalidImage> {
        let mut thunks = Vec::new();
        let mut positions = BTreeMap::new();
        let mut changed = Vec::new();
        for symbol in &self.symbols {
            let Some(address) = target(&symbol.name) else { continue };
            let position = *positions.entry(address).or_insert_with(|| {
                let position = thunks.len() as u64;
                thunks.extend([ENTRY, THUNK, &address.to_le_bytes()].concat());
                position
            });
            changed.push((symbol, position));
        }

        let (thunks_at, mut patches) = self.replace_notes(thunks)?;
        for (symbol, position) in changed {
            let value = (thunks_at + position).wrapping_add(self.bias);
            patches.push(Patch { offset: symbol.value_at as u64, bytes: value.to_le_bytes().to_vec() });
        }
        Ok(patches)
    }

    /// Returns the patches that put code in place of the ELF notes, and its offset. The notes are executable
    /// like the whole image, and no program needs them. Their segment becomes `PT_NULL`, so that none parses
    /// the code.
    fn replace_notes(&self, code: Vec<u8>) -> Result<(u64, Vec<Patch>), InvalidImage> {
        let notes = segments(&self.image)?.iter().find(|segment| {
            segment.p_type(ENDIAN) == elf::PT_NOTE && segment.p_filesz(ENDIAN) >= code.len() as u64
        });
        let notes = notes.ok_or(InvalidImage::Missing("PT_NOTE with room for the jumps"))?;

        let offset = notes.p_offset(ENDIAN);
        let type_at = (std::ptr::from_ref(notes).addr() - self.image.as_ptr().addr()) as u64;
        Ok((offset, vec![Patch { offset, bytes: code }, Patch { offset: type_at, bytes: vec![0; 4] }]))
    }

    /// Returns the patches with which a function jumps to `address`, for a process that has already looked up
    /// the function.
    ///
    /// A function may be a stub of one instruction, which is followed at once by the next function. So it
    /// gets only a near jump, to a [`THUNK`].
    pub(crate) fn divert(&self, name: &'static str, address: u64) -> Result<Vec<Patch>, InvalidImage> {
        let function = self.symbols.iter().find(|symbol| symbol.name == name);
        let function = function.ok_or(InvalidImage::Missing(name))?;
        let (thunk_at, mut patches) = self.replace_notes([THUNK, &address.to_le_bytes()].concat())?;
        let jump = near_jump(function.length, thunk_at as i32 - function.offset as i32);
        patches.push(Patch { offset: function.offset, bytes: jump });
        Ok(patches)
    }
}

/// The offsets of the dynamic symbols and their names in the image.
struct SymbolTable {
    symbols_at: usize,
    names_at: usize,
    count: usize,
}

impl SymbolTable {
    fn locate(image: &[u8], bias: u64) -> Result<Self, InvalidImage> {
        let dynamic = segments(image)?.iter().find_map(|segment| segment.dynamic(ENDIAN, image).transpose());
        let entries = dynamic.ok_or(InvalidImage::Missing("PT_DYNAMIC"))?.or(Err(InvalidImage::Truncated))?;
        let mut symbols_at = None;
        let mut names_at = None;
        let mut count = None;
        for entry in entries {
            let offset = entry.d_val(ENDIAN).wrapping_sub(bias) as usize;
            match entry.d_tag(ENDIAN) {
                elf::DT_NULL => break,
                elf::DT_SYMTAB => symbols_at = Some(offset),
                elf::DT_STRTAB => names_at = Some(offset),
                elf::DT_HASH => {
                    let hash: &HashHeader<LittleEndian> =
                        Bytes(image).read_at(offset).or(Err(InvalidImage::Truncated))?;
                    count = Some(hash.chain_count.get(ENDIAN) as usize);
                }
                _ => {}
            }
        }
        let names_at = names_at.ok_or(InvalidImage::Missing("names"))?;
        let symbols_at = symbols_at.ok_or(InvalidImage::Missing("symbols"))?;
        let count = count.unwrap_or_else(|| names_at.saturating_sub(symbols_at) / SYMBOL_BYTES);
        Ok(Self { symbols_at, names_at, count })
    }
}

fn segments(image: &[u8]) -> Result<&[ProgramHeader64<LittleEndian>], InvalidImage> {
    let header = FileHeader64::<LittleEndian>::parse(image).or(Err(InvalidImage::OtherMachine))?;
    if header.e_machine(ENDIAN) != elf::Machine(ELF_MACHINE) {
        return Err(InvalidImage::OtherMachine);
    }
    header.program_headers(ENDIAN, image).or(Err(InvalidImage::Truncated))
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
    fn diverting_a_function_overwrites_no_other() {
        let vdso = Vdso::parse(own()).expect("the kernel's own library is well formed");
        let diverted = vdso.find("clock_gettime").expect("it has the clocks");
        for Patch { offset, bytes } in vdso.divert("clock_gettime", 0).expect("it has notes") {
            let end = offset + bytes.len() as u64;
            for other in vdso.symbols.iter().filter(|symbol| symbol.offset != diverted) {
                assert!(end <= other.offset || other.offset + other.length <= offset, "{other:?}");
            }
        }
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
