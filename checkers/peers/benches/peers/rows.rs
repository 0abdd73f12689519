//! The rows of the benchmark table with their histories, and the measurement of one checker on one row.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use checkers::Budget;
use checkers::linearizable::{ModelCall, ObjectJudgement, has_order, judge};
use checkers::model::Register;
use checkers_peers::histories::load::{Load, perform};
use checkers_peers::{others, tester};
use evidence::history::{History, Operation};
use nix::time::{ClockId, clock_gettime};

use crate::{heap, porcupine};

/// A checker, which has its own column in the table.
pub(crate) struct Column {
    /// The name of the column.
    pub(crate) name: &'static str,
    judge: fn(&[ModelCall<Register>]) -> bool,
}

/// The index of the column of our checker with which the other checkers are compared. In this column, our
/// checker returns only a verdict without a proof, as the other checkers do.
pub(crate) const REFERENCE: usize = 1;

/// The columns of the table, starting with the two columns of our checker.
pub(crate) const CHECKERS: &[Column] = &[
    Column { name: "checkers", judge: judge_with_proof },
    Column { name: "verdict alone", judge: verdict_only },
    Column { name: "porcupine-rs", judge: |calls| others::porcupine(&others::returning(calls)) },
    Column { name: "stateright", judge: tester::stateright },
    Column { name: "todc-utils", judge: |calls| others::todc(&others::returning(calls)) },
];

fn judge_with_proof(calls: &[ModelCall<Register>]) -> bool {
    match judge(&Register::default(), calls, Budget::default()) {
        ObjectJudgement::Linearizable => true,
        ObjectJudgement::NotLinearizable(_) => false,
        ObjectJudgement::Unknown { configurations, .. } => {
            panic!("undecided after {configurations} configurations")
        }
    }
}

/// Returns only the verdict, without computing or checking the core that proves a violation.
fn verdict_only(calls: &[ModelCall<Register>]) -> bool {
    has_order(&Register::default(), calls, Budget::default()).expect("the budget is sufficient")
}

/// A row of the table.
pub(crate) struct Row {
    /// The description of the histories in this row.
    pub(crate) name: &'static str,
    source: Source,
    /// Whether only our checker is measured, because the other checkers gave no answer even for a hundredth
    /// of the operations.
    only_ours: bool,
}

enum Source {
    /// The recorded histories of etcd; see `checkers/import/tests/porcupine/main.rs`.
    Etcd,
    Generated(Load),
}

const UNIQUE: Load = Load {
    operations: 10_000,
    clients: 10,
    cas: false,
    values: None,
    reports_seen: true,
    never_return_percent: 0,
    violation: false,
    seed: 1,
};
const HOT: Load = Load { never_return_percent: 1, violation: true, ..UNIQUE };
const SMALL: Load =
    Load { cas: true, values: Some(5), never_return_percent: 1, reports_seen: false, ..UNIQUE };

const fn row(name: &'static str, load: Load) -> Row {
    Row { name, source: Source::Generated(load), only_ours: false }
}

const fn only_ours(name: &'static str, load: Load) -> Row {
    Row { name, source: Source::Generated(load), only_ours: true }
}

/// The rows of the table, in order.
pub(crate) const ROWS: &[Row] = &[
    Row { name: "102 recorded histories of etcd, in total", source: Source::Etcd, only_ours: false },
    row("unique values, 10,000 operations, 5 clients", Load { clients: 5, ..UNIQUE }),
    row("unique values, 10,000 operations, 10 clients", UNIQUE),
    row("unique values, violation, 10,000 operations, 10 clients", Load { violation: true, ..UNIQUE }),
    row(
        "unique values, 1 % never return, violation, 1,000 operations, 25 clients",
        Load { operations: 1_000, clients: 25, ..HOT },
    ),
    only_ours(
        "unique values, 1 % never return, violation, 500,000 operations, 25 clients",
        Load { operations: 500_000, clients: 25, ..HOT },
    ),
    only_ours(
        "unique values, 1 % never return, violation, 1,000,000 operations, 25 clients",
        Load { operations: 1_000_000, clients: 25, ..HOT },
    ),
    only_ours(
        "unique values, 1 % never return, violation, 2,000,000 operations, 25 clients",
        Load { operations: 2_000_000, clients: 25, ..HOT },
    ),
    only_ours(
        "unique values, 1 % never return, violation, 500,000 operations, 100 clients",
        Load { operations: 500_000, clients: 100, ..HOT },
    ),
    only_ours(
        "unique values, 1 % never return, violation, 1,000,000 operations, 100 clients",
        Load { operations: 1_000_000, clients: 100, ..HOT },
    ),
    only_ours(
        "unique values, 1 % never return, violation, 2,000,000 operations, 100 clients",
        Load { operations: 2_000_000, clients: 100, ..HOT },
    ),
    row(
        "five values with CAS, 1 % never return, 100,000 operations, 5 clients",
        Load { operations: 100_000, clients: 5, ..SMALL },
    ),
    only_ours(
        "five values with CAS, 1 % never return, 100,000 operations, 10 clients",
        Load { operations: 100_000, ..SMALL },
    ),
    only_ours(
        "five values with CAS, 1 % never return, 10,000 operations, 25 clients",
        Load { clients: 25, ..SMALL },
    ),
    only_ours(
        "five values with CAS, 1 % never return, violation, 10,000 operations, 25 clients",
        Load { clients: 25, violation: true, ..SMALL },
    ),
];

impl Row {
    /// Returns whether this row leaves out `checker`.
    pub(crate) fn leaves_out(&self, checker: &Column) -> bool {
        self.only_ours && !CHECKERS[..=REFERENCE].iter().any(|column| column.name == checker.name)
    }

    /// Returns the histories of the row, and for each history whether it is linearizable.
    fn histories(&self) -> Vec<(Vec<ModelCall<Register>>, bool)> {
        match self.source {
            Source::Generated(load) => vec![(perform(load), !load.violation)],
            Source::Etcd => etcd(),
        }
    }
}

fn etcd() -> Vec<(Vec<ModelCall<Register>>, bool)> {
    let mut histories = Vec::new();
    for known in porcupine::histories() {
        if known.name.starts_with("etcd") {
            let recording = import::Recording::parse(&known.text, &known.name).expect("it is well-formed");
            histories.push((calls(&recording.to_history()), known.is_linearizable));
        }
    }
    histories
}

fn calls(history: &History) -> Vec<ModelCall<Register>> {
    let call = |operation: &Operation| ModelCall {
        id: operation.index,
        op: operation.op.clone(),
        ret: operation.reply().cloned(),
        invoked: operation.invoked_at,
        returned: operation.reply().and(operation.completed_at),
    };
    history.operations().iter().filter(|operation| !operation.failed()).map(call).collect()
}

/// The time for which a measurement is repeated. The number of repetitions is also limited, to
/// [`REPEATS_MAX`].
const REPEAT_FOR: Duration = Duration::from_secs(1);
const REPEATS_MAX: usize = 11;

/// Returns the CPU time of all threads of this process. Other processes on the machine have little effect on
/// this time.
pub(crate) fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).expect("every process has a CPU-time clock").into()
}

/// The exit status of a process that exceeded its limit of CPU time.
pub(crate) const NO_ANSWER: i32 = 3;

/// Ends this process when judging has used more CPU time than `limit`. A system limit (`setrlimit`) is not
/// used, because the kernel then counts CPU time in whole ticks, which are longer than most measurements.
fn end_after(limit: Duration) {
    let started = processor_time();
    std::thread::spawn(move || {
        while processor_time() - started < limit {
            std::thread::sleep(Duration::from_millis(20));
        }
        std::process::exit(NO_ANSWER);
    });
}

/// Measures one checker on one row and prints the result for [`Measured::parse`].
pub(crate) fn measure(row: &str, checker: &str, limit_s: u64) {
    let row = ROWS.iter().find(|known| known.name == row).expect("a row of the table");
    let checker = CHECKERS.iter().find(|known| known.name == checker).expect("a column of the table");
    let histories = row.histories();
    end_after(Duration::from_secs(limit_s));
    let started = Instant::now();
    let mut times = Vec::new();
    let before = heap::reset_peak();
    let mut expected = true;
    while times.is_empty() || (started.elapsed() < REPEAT_FOR && times.len() < REPEATS_MAX) {
        heap::trim();
        let start = processor_time();
        for (calls, verdict) in &histories {
            let found = (checker.judge)(calls);
            expected &= *verdict == found;
        }
        times.push(processor_time() - start);
    }
    times.sort_unstable();
    let peak = heap::peak();
    println!("{expected} {} {} {peak}", times[times.len() / 2].as_nanos(), peak - before);
}

/// The result of a measurement.
#[derive(Clone, Copy)]
pub(crate) struct Measured {
    /// Whether all verdicts were correct.
    pub(crate) expected: bool,
    time_ns: f64,
    /// The peak of the memory that judging needed in addition to the history.
    bytes: f64,
    /// The peak of the memory including the history.
    bytes_in_all: f64,
}

impl Measured {
    /// Parses the output of [`measure`].
    pub(crate) fn parse(text: &str) -> Option<Measured> {
        let mut words = text.split_whitespace();
        Some(Measured {
            expected: words.next()?.parse().ok()?,
            time_ns: words.next()?.parse().ok()?,
            bytes: words.next()?.parse().ok()?,
            bytes_in_all: words.next()?.parse().ok()?,
        })
    }
}

/// A cell of the table.
pub(crate) enum Cell {
    Measured(Measured),
    NoAnswer { limit_s: u64 },
    NoMemory { limit_mb: u64 },
    NoStack,
    LeftOut,
}

impl Cell {
    /// Formats the cell, with its ratio to the reference column.
    pub(crate) fn show(&self, reference: &Cell) -> String {
        match self {
            Cell::NoAnswer { limit_s } => format!("no answer in {limit_s} s"),
            Cell::NoMemory { limit_mb } => format!("no answer in {limit_mb} MB"),
            Cell::NoStack => "stack overflow".to_owned(),
            Cell::LeftOut => "–".to_owned(),
            Cell::Measured(measured) => {
                let figures = format!("{}, {}", time(measured.time_ns), memory(measured.bytes));
                match reference {
                    Cell::Measured(reference) if !std::ptr::eq(reference, measured) => {
                        let times = |theirs: f64, reference: f64| significant(theirs / reference.max(1.0));
                        let slower = times(measured.time_ns, reference.time_ns);
                        let larger = times(measured.bytes, reference.bytes);
                        format!("{figures} ({slower} ×, {larger} ×)")
                    }
                    // A history of a million operations needs more memory than judging it, so show the total
                    // as well.
                    _ if measured.bytes_in_all > 5e7 => {
                        format!("{figures} ({} in total)", memory(measured.bytes_in_all))
                    }
                    _ => figures,
                }
            }
        }
    }
}

fn time(ns: f64) -> String {
    if ns < 1e9 { format!("{} ms", significant(ns / 1e6)) } else { format!("{} s", significant(ns / 1e9)) }
}

pub(crate) fn memory(bytes: f64) -> String {
    format!("{} MB", significant(bytes / 1e6))
}

/// Rounds a number to two significant digits, because the third digit is noise.
pub(crate) fn significant(number: f64) -> String {
    if number <= 0.0 {
        return "0".to_owned();
    }
    let magnitude = number.log10().floor() as i32;
    let scale = 10_f64.powi(magnitude - 1);
    let rounded = (number / scale).round() * scale;
    let decimals = (1 - magnitude).max(0) as usize;
    let digits = format!("{rounded:.decimals$}");
    let (whole, fraction) =
        digits.split_once('.').map_or((digits.as_str(), ""), |(whole, rest)| (whole, rest));
    let mut grouped = String::new();
    for (position, digit) in whole.chars().enumerate() {
        if position > 0 && (whole.len() - position).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    let fraction = fraction.trim_end_matches('0');
    if fraction.is_empty() { grouped } else { format!("{grouped}.{fraction}") }
}

const BEGIN: &str = "<!-- begin: cd checkers/peers && cargo bench -- --write -->\n";
const END: &str = "<!-- end -->";

/// Writes the table into the page of measurements, between its markers.
pub(crate) fn write_readme(table: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/measurements.md");
    let text = fs::read_to_string(&path).expect("docs/measurements.md can be read");
    let (before, rest) = text.split_once(BEGIN).expect("docs/measurements.md marks where the table begins");
    let (_, after) = rest.split_once(END).expect("docs/measurements.md marks where the table ends");
    fs::write(&path, format!("{before}{BEGIN}\n{table}\n{END}{after}"))
        .expect("docs/measurements.md can be written");
}
