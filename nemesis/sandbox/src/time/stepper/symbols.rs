//! Finds the functions of an unmodified program, at whose entries a thread can be paused.
//!
//! [`super::breakpoints`] explains why threads are paused there.
//!
//! A Go program always has a table of its functions, even if it is stripped, because its runtime needs that
//! for stack traces. Programs in Rust, C and C++ have their ELF symbols, unless they are stripped. An
//! interpreter has only its own functions, which say nothing about the program that it runs.

use object::read::elf::ElfFile64;
use object::{LittleEndian, Object, ObjectSection, ObjectSymbol, SymbolKind};

use crate::os::go_functions::FunctionTable;

type Elf<'a> = ElfFile64<'a, LittleEndian>;

/// The instruction `int3`, which is a breakpoint. Go's linker also fills the gaps between functions with it.
pub(super) const BREAKPOINT: u8 = 0xcc;

/// A program with fewer functions of its own is only a launcher, like `java`.
const FUNCTIONS_MIN: usize = 10;

/// Symbols that only an interpreter has.
const INTERPRETERS: [&str; 4] = ["PyEval_EvalCode", "erl_start", "ruby_run_node", "uv_run"];

/// The prefixes of the functions of runtimes and general libraries, separated by spaces. They are left out,
/// although they are most of the executed code of a server: a thread that stops there either blocks all
/// others, or only delays one message, which other faults do too.
const GO_LIBRARIES: &str = "_ type: type. go: go.shape golang.org/ google.golang.org/ go.uber.org/ go.opentelemetry.io/ \
    github.com/prometheus/ github.com/golang/ github.com/gogo/ github.com/grpc-ecosystem/ github.com/soheilhy/cmux";
/// The same for Rust and C.
const LIBRARIES: &str = "core:: alloc:: std:: hashbrown:: tokio futures mio:: hyper h2:: http tonic:: tower axum bytes:: serde prost:: tracing log:: \
    parking_lot rand _ mi_";

/// The top directories of Go's standard library. The name of a module need not have a dot, so nothing else
/// distinguishes them.
const GO_STANDARD_LIBRARY: &str = "archive bufio bytes cmp compress container context crypto database debug embed encoding errors \
    expvar flag fmt go hash html image index internal io iter log maps math mime net os path plugin reflect regexp runtime simd \
    slices sort strconv strings sync syscall testing text time unicode unique vendor weak";

pub(super) struct Function {
    /// The address of its first instruction in the file.
    pub address: u64,
    pub name: String,
    /// The first byte of that instruction, which a breakpoint replaces.
    pub first_byte: u8,
}

/// The functions that belong to a program itself.
#[derive(Default)]
pub(super) struct Symbols {
    /// In the order of their addresses. It is empty if the program does not name them.
    pub functions: Vec<Function>,
    /// The entry point in the file. Its distance to that of a process is how far the loader has moved the
    /// program.
    pub entry: u64,
}

impl Symbols {
    /// Reads the content of a program file.
    pub(super) fn parse(file: &[u8]) -> Self {
        let Ok(elf) = Elf::parse(file) else { return Self::default() };

        let table =
            [".gopclntab", ".data.rel.ro.gopclntab"].into_iter().find_map(|name| elf.section_by_name(name));
        let libraries = if table.is_some() { GO_LIBRARIES } else { LIBRARIES };
        let mut functions = match table {
            Some(table) => table.data().ok().and_then(|table| of_go(&elf, table)).unwrap_or_default(),
            None => of_symbol_table(&elf),
        };

        // Save the first byte of each function, which a breakpoint overwrites.
        let Some((start, Ok(code))) = elf.section_by_name(".text").map(|text| (text.address(), text.data()))
        else {
            return Self::default();
        };
        for function in &mut functions {
            function.first_byte =
                code.get(function.address.wrapping_sub(start) as usize).copied().unwrap_or(BREAKPOINT);
        }

        // A function that begins with `int3` is meant to trap.
        functions.retain(|function| function.first_byte != BREAKPOINT);
        functions.retain(|function| {
            let name = function.name.trim_start_matches(['<', '&', '*']);
            !libraries.split_whitespace().any(|library| name.starts_with(library))
        });

        functions.sort_by_key(|function| function.address);
        functions.dedup_by_key(|function| function.address);
        if functions.len() < FUNCTIONS_MIN {
            functions.clear();
        }

        Self { functions, entry: elf.entry() }
    }
}

fn of_symbol_table(elf: &Elf<'_>) -> Vec<Function> {
    let mut functions = Vec::new();
    for symbol in elf.symbols().filter(|symbol| symbol.kind() == SymbolKind::Text && symbol.is_definition()) {
        let name = symbol.name().unwrap_or_default();
        if INTERPRETERS.contains(&name) {
            return Vec::new();
        }
        let name = match rustc_demangle::try_demangle(name) {
            Ok(demangled) => format!("{demangled:#}"),
            // Names in C++ stay mangled, but must not be mistaken for those of the runtime, which begin with
            // an underscore.
            Err(_) => name.strip_prefix("_Z").unwrap_or(name).to_owned(),
        };
        functions.push(Function { address: symbol.address(), name, first_byte: BREAKPOINT });
    }
    functions
}

/// Reads the `pclntab` of Go, without the functions of its standard library.
fn of_go(elf: &Elf<'_>, table: &[u8]) -> Option<Vec<Function>> {
    let table = FunctionTable::parse(table)?;
    let first = table.functions.first()?.address;
    let mut functions = Vec::new();
    for function in table.functions {
        functions.push(Function {
            address: function.address.checked_sub(first)? as u64,
            name: function.name.into_owned(),
            first_byte: BREAKPOINT,
        });
    }
    let start = start_of_go_code(elf, &functions)?;
    functions.retain(|function| !is_standard_library(&function.name));
    for function in &mut functions {
        function.address += start;
    }
    Some(functions)
}

/// Returns the address of the first of these functions, whose own addresses are relative to it.
///
/// Newer tables do not contain it, and with cgo, some code in C comes first. A breakpoint at a wrong address
/// would corrupt an instruction, and so crash a correct node. Therefore each candidate is checked: at the
/// right address, more than three quarters of the functions directly follow the `int3` padding of the linker.
fn start_of_go_code(elf: &Elf<'_>, functions: &[Function]) -> Option<u64> {
    let text = elf.section_by_name(".text")?;
    let code = text.data().ok()?;
    let sample = functions.get(1..500)?;
    let fits = |start: &usize| {
        let follows_padding = |function: &&Function| {
            let before = (start + function.address as usize).wrapping_sub(1);
            matches!(code.get(before..), Some([BREAKPOINT, first, ..]) if *first != BREAKPOINT)
        };
        4 * sample.iter().filter(follows_padding).count() > 3 * sample.len()
    };
    Some(text.address() + (0..1 << 16).step_by(16).find(fits)? as u64)
}

/// Whether a Go function belongs to the standard library. Routines in assembly, such as `gogo`, have no
/// package.
fn is_standard_library(name: &str) -> bool {
    let without_generics = name.split('[').next().unwrap_or(name);
    match without_generics.split_once('/').or(without_generics.split_once('.')) {
        Some((top, _)) => GO_STANDARD_LIBRARY.split_whitespace().any(|directory| directory == top),
        None => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_has_its_own_functions_and_not_those_of_its_runtime() {
        let Symbols { functions, .. } = Symbols::parse(&std::fs::read("/proc/self/exe").expect("this test"));
        // A release build is stripped.
        if cfg!(dev_profile) {
            assert!(functions.iter().any(|function| function.name.contains("stepper::symbols::")));
        }
        assert!(functions.iter().all(|function| !function.name.starts_with("core::")));
        assert!(Symbols::parse(b"#!/bin/sh").functions.is_empty());
        assert!(
            is_standard_library("slices.Sort[go.etcd.io/raft.ID]") && is_standard_library("net/http.Get")
        );
        assert!(!is_standard_library("go.etcd.io/bbolt.(*Tx).Commit") && !is_standard_library("main.apply"));
        assert!(!is_standard_library("mykv/store.Apply") && !is_standard_library("mykv.Apply"));
    }
}
