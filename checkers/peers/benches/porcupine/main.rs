//! Compares the time of our linearizability checker with `porcupine-rs` and Porcupine on Porcupine's own test
//! data: 102 histories of a register in etcd and 6 histories of a key-value store with append.
//!
//! Set the environment variable `PORCUPINE` to the path of a checkout of
//! <https://github.com/anishathalye/porcupine>, and run `cargo bench --bench porcupine` in `checkers/peers`.
//! If the program `go` is missing, the table has no column for Porcupine.
//!
//! Each time is the CPU time of one check, from the parsed operations to the verdict. The column "with
//! counterexample" is the time of our complete check, which also finds, verifies and explains a
//! counterexample. The benchmark fails if two checkers disagree on a history.

mod porcupine_rs_models;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;
use std::{env, fs};

use checkers::linearizable::{ModelCall, has_order};
use checkers::model::{List, Model, Register};
use checkers::{Budget, LINEARIZABLE, Verdict};
use evidence::history::{History, Object, Op, Operation, Reply};
use evidence::{Evidence, Expectations};
use nix::time::{ClockId, clock_gettime};

/// The result of one checker for one history.
#[derive(Clone, Copy)]
struct Measured {
    /// The verdict; `None` if the checker gave no verdict within its time limit.
    is_linearizable: Option<bool>,
    time: Duration,
}

fn main() -> ExitCode {
    let Some(checkout) = env::var_os("PORCUPINE").map(PathBuf::from) else {
        eprintln!("skipped: set PORCUPINE to the path of a checkout of github.com/anishathalye/porcupine");
        return ExitCode::SUCCESS;
    };
    let only = env::args().skip(1).find(|argument| !argument.starts_with("--")).unwrap_or_default();
    let by_go = measure_go(&checkout);
    if by_go.is_empty() {
        eprintln!("Porcupine is left out, because `go` is missing or cannot build it");
    }
    println!(
        "| history | operations | verdict | checkers | with counterexample | porcupine-rs | Porcupine |"
    );
    println!("|---|---|---|---|---|---|---|");
    let mut total = [Duration::ZERO; 4];
    let mut least = [f64::INFINITY; 2];
    for file in files(&checkout) {
        let name = file.strip_prefix(&checkout).expect("the file is in the checkout").display().to_string();
        if !name.contains(&only) {
            continue;
        }
        let text = fs::read_to_string(&file).expect("the history can be read");
        let history = import::Recording::parse(&text, &name).expect("the history can be read").to_history();
        let operations = history.operations().len();
        // One of the files is empty, because the cluster had failed to start.
        if operations == 0 {
            eprintln!("skipped: {name} contains no history");
            continue;
        }
        let ours = measure(|| Some(is_linearizable(&history)));
        let rust = measure(|| porcupine_rs_models::is_linearizable(&history));
        let evidence = Evidence {
            history,
            traces: Vec::new(),
            expectations: Expectations::default(),
            checker_output: None,
        };
        let complete =
            measure(|| Some(LINEARIZABLE.check(&evidence, Budget::default()).verdict() == Verdict::Valid));
        let go = by_go.get(&name).copied();
        for other in [Some(complete), Some(rust), go].into_iter().flatten() {
            let is_equal = other.is_linearizable.is_none_or(|verdict| Some(verdict) == ours.is_linearizable);
            assert!(is_equal, "the verdicts for {name} differ");
        }
        let ratio = |other: Measured| other.time.as_secs_f64() / ours.time.as_secs_f64();
        let show = |other: Measured| {
            let limit = if other.is_linearizable.is_none() { "no answer in " } else { "" };
            format!("{limit}{} ({:.1} ×)", milliseconds(other.time), ratio(other))
        };
        println!(
            "| {name} | {operations} | {} | {} | {} | {} | {} |",
            if ours.is_linearizable == Some(true) { "linearizable" } else { "illegal" },
            milliseconds(ours.time),
            milliseconds(complete.time),
            show(rust),
            go.map_or_else(|| "–".to_owned(), show),
        );
        let times = [Some(ours), Some(complete), Some(rust), go];
        for (total, measured) in total.iter_mut().zip(times) {
            *total += measured.map_or(Duration::ZERO, |measured| measured.time);
        }
        for (least, other) in least.iter_mut().zip([Some(rust), go]) {
            *least = other.map_or(*least, |other| least.min(ratio(other)));
        }
    }
    println!("| total | | | {} |", total.map(milliseconds).join(" | "));
    println!("| least ratio | | | | | {:.1} × | {:.1} × |", least[0], least[1]);
    ExitCode::SUCCESS
}

fn milliseconds(time: Duration) -> String {
    format!("{:.3} ms", time.as_secs_f64() * 1e3)
}

fn files(checkout: &Path) -> Vec<PathBuf> {
    let in_folder = |folder: &str| {
        let entries = fs::read_dir(checkout.join("test_data").join(folder)).expect("the test data exist");
        entries.map(|entry| entry.expect("the folder can be read").path()).collect::<Vec<_>>()
    };
    let is_history = |file: &PathBuf| file.extension().is_some_and(|end| end == "log" || end == "txt");
    let mut files = [in_folder("jepsen"), in_folder("kv")].concat();
    files.retain(is_history);
    files.sort();
    files
}

/// The CPU time for which a measurement is repeated.
const REPEAT_FOR: Duration = Duration::from_millis(50);

/// Measures the mean CPU time of all threads of this process, after one run without measurement.
fn measure(check: impl Fn() -> Option<bool>) -> Measured {
    let now = || Duration::from(clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).expect("the clock exists"));
    let mut started = now();
    let is_linearizable = check();
    if is_linearizable.is_none() {
        return Measured { is_linearizable, time: now() - started };
    }
    started = now();
    let mut repeats = 0;
    while repeats == 0 || now() - started < REPEAT_FOR {
        assert_eq!(check(), is_linearizable, "the verdict is repeatable");
        repeats += 1;
    }
    Measured { is_linearizable, time: (now() - started) / repeats }
}

/// Returns the operations of each key that had an effect.
fn by_key(history: &History) -> BTreeMap<&str, Vec<&Operation>> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history.operations().iter().filter(|operation| !operation.failed()) {
        keys.entry(operation.op.key().expect("no operation is a transaction")).or_default().push(operation);
    }
    keys
}

fn is_linearizable(history: &History) -> bool {
    fn all<M: Model<Op = Op, Ret = Reply> + Default>(history: &History) -> bool {
        let call = |operation: &&Operation| ModelCall::<M> {
            id: operation.index,
            op: operation.op.clone(),
            ret: operation.reply().cloned(),
            invoked: operation.invoked_at,
            returned: operation.reply().and(operation.completed_at),
        };
        by_key(history).values().all(|operations| {
            let calls: Vec<_> = operations.iter().map(call).collect();
            has_order(&M::default(), &calls, Budget::default()).expect("the budget is sufficient")
        })
    }
    match history.object() {
        Object::List => all::<List>(history),
        _ => all::<Register>(history),
    }
}

/// Runs Porcupine on all histories. Returns no results if `go` is missing or the build fails.
///
/// The Go program is a test in Porcupine's package, because it uses the models and parsers of Porcupine's
/// tests. The option `-overlay` adds the program to the package without a change to the checkout.
fn measure_go(checkout: &Path) -> BTreeMap<String, Measured> {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/porcupine/peers_test.go");
    let checkout = checkout.canonicalize().expect("PORCUPINE is the path of a checkout");
    let overlay = Path::new(env!("CARGO_TARGET_TMPDIR")).join("overlay.json");
    let replace = format!("{{\"Replace\": {{{:?}: {program:?}}}}}", checkout.join("peers_test.go"));
    fs::write(&overlay, replace).expect("the target folder can be written");
    let output = Command::new("go")
        .args(["test", "-v", "-vet=off", "-count=1", "-run", "^TestPeers$", "-overlay"])
        .arg(&overlay)
        .current_dir(&checkout)
        .stderr(Stdio::inherit())
        .output();
    let Ok(output) = output else { return BTreeMap::new() };
    let parse = |line: &str| {
        let mut words = line.strip_prefix("measured ")?.split(' ');
        let name = words.next()?.to_owned();
        let is_linearizable = Some(words.next()?.parse().ok()?);
        let time = Duration::from_nanos(words.next()?.parse().ok()?);
        Some((name, Measured { is_linearizable, time }))
    };
    String::from_utf8_lossy(&output.stdout).lines().filter_map(parse).collect()
}
