//! Compares the time and memory of our linearizability checker with those of other checkers, on the same
//! histories and with one thread each. Run `cargo bench` in `checkers/peers`. The command
//! `cargo bench -- --write` also updates the table in `docs/measurements.md`.
//!
//! Each measurement runs in its own process. The process generates the history from a seed, judges it
//! repeatedly for a limited time, and reports the median of the CPU time. It also reports the peak of the
//! heap memory that judging needed in addition to the history. Before each repetition, the process returns
//! its free memory to the system. If a process exceeds the time or memory limit, the table contains "no
//! answer". If a verdict is wrong, the benchmark fails.

mod heap;
#[path = "../../../import/tests/porcupine/download.rs"]
mod porcupine;
mod rows;

use std::process::{Command, ExitCode};

use rows::{CHECKERS, Cell, Measured, REFERENCE, ROWS, Row};

#[global_allocator]
static HEAP: heap::Counting = heap::Counting;

struct Options {
    limit_s: u64,
    memory_mb: u64,
    /// The benchmark runs only the rows whose name contains this text.
    only: String,
    write: bool,
}

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let mut options = Options { limit_s: 10, memory_mb: 6_000, only: String::new(), write: false };
    while let Some(argument) = arguments.next() {
        let mut next = || arguments.next().unwrap_or_default();
        match argument.as_str() {
            // Cargo passes this option to benchmarks.
            "--bench" => {}
            "--write" => options.write = true,
            "--only" => options.only = next(),
            "--limit-s" => options.limit_s = next().parse().unwrap_or(options.limit_s),
            "--memory-mb" => options.memory_mb = next().parse().unwrap_or(options.memory_mb),
            "--measure" => {
                rows::measure(&next(), &next(), next().parse().unwrap_or(options.limit_s));
                return ExitCode::SUCCESS;
            }
            _ => {
                eprintln!("usage: peers [--write] [--only TEXT] [--limit-s N] [--memory-mb N]");
                return ExitCode::from(254);
            }
        }
    }
    let table = table(&options);
    println!("{table}");
    if options.write {
        rows::write_readme(&table);
    }
    ExitCode::SUCCESS
}

fn table(options: &Options) -> String {
    let mut table = String::from("| history |");
    for checker in CHECKERS {
        table.push_str(&format!(" {} |", checker.name));
    }
    table.push_str("\n|---|");
    table.push_str(&"---|".repeat(CHECKERS.len()));
    for row in ROWS.iter().filter(|row| row.name.contains(&options.only)) {
        let cells: Vec<Cell> = CHECKERS
            .iter()
            .map(|checker| {
                eprintln!("{}: {}", row.name, checker.name);
                if row.leaves_out(checker) { Cell::LeftOut } else { run(row, checker.name, options) }
            })
            .collect();
        table.push_str(&format!("\n| {} |", row.name));
        for (column, cell) in cells.iter().enumerate() {
            // The first two columns show our own checker, so their cells contain no ratio.
            let reference = if column <= REFERENCE { cell } else { &cells[REFERENCE] };
            table.push_str(&format!(" {} |", cell.show(reference)));
        }
    }
    table.push('\n');
    table
}

/// Measures one cell of the table in a separate process that ends when it exceeds a limit. The limits apply
/// to CPU time and memory, not to elapsed time. So a busy machine gives the same results.
fn run(row: &Row, checker: &str, options: &Options) -> Cell {
    let this = std::env::current_exe().expect("the running program has a path");
    let output = Command::new("sh")
        .args(["-c", "ulimit -v \"$0\"; exec \"$@\"", &(options.memory_mb * 1024).to_string()])
        .arg(this)
        .args(["--measure", row.name, checker, &options.limit_s.to_string()])
        .output()
        .expect("the shell can be started");
    let errors = String::from_utf8_lossy(&output.stderr);
    if let Some(measured) = Measured::parse(&String::from_utf8_lossy(&output.stdout)) {
        assert!(measured.expected, "{}: {checker} gave the wrong verdict", row.name);
        return Cell::Measured(measured);
    }
    if errors.contains("memory allocation") {
        return Cell::NoMemory { limit_mb: options.memory_mb };
    }
    if errors.contains("overflowed its stack") {
        return Cell::NoStack;
    }
    if output.status.code() == Some(rows::NO_ANSWER) {
        return Cell::NoAnswer { limit_s: options.limit_s };
    }
    panic!("{}: {checker} ended with {}: {errors}", row.name, output.status)
}
