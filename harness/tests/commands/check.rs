//! Tests `harness check` on histories that other tools recorded.

use std::fs;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::support::{Checkout, assert_contains, finish, harness_path, printed};

/// A register whose last read is stale.
const STALE: &str = "{:process 0, :type :invoke, :f :write, :value 1}\n{:process 0, :type :ok, :f :write, :value 1}\n\
                     {:process 0, :type :invoke, :f :write, :value 2}\n{:process 0, :type :ok, :f :write, :value 2}\n\
                     {:process 1, :type :invoke, :f :read, :value nil}\n{:process 1, :type :ok, :f :read, :value 1}\n";

/// The same history with a correct read.
fn valid() -> String {
    STALE.replace(":read, :value 1", ":read, :value 2")
}

fn check(arguments: &[&str], input: &[u8]) -> Output {
    let mut command = Command::new(harness_path());
    command.arg("check").args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the harness starts");
    // The harness reads standard input only if an argument is `-`.
    let _ = child.stdin.take().expect("standard input is a pipe").write_all(input);
    child.wait_with_output().expect("the harness ends")
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).expect("the file can be written");
}

fn expect(output: &Output, status: i32, texts: &[&str]) {
    assert_eq!(output.status.code(), Some(status), "{}", printed(output));
    assert_contains(&printed(output), texts);
}

#[apply(case)]
fn a_store_directory_is_judged_beside_its_own_results() {
    let checkout = Checkout::new();
    let run = checkout.path("20260101T000000Z");
    fs::create_dir(&run).expect("a directory");
    let compressed = File::create(run.join("history.edn.gz")).expect("a file");
    let mut encoder = GzEncoder::new(compressed, Compression::default());
    encoder.write_all(STALE.as_bytes()).and_then(|()| encoder.finish()).expect("the file can be written");
    write(&run.join("results.edn"), "{:linear {:valid? false}, :valid? false}");
    std::os::unix::fs::symlink(&run, checkout.path("latest")).expect("a link");
    for path in [run.as_path(), checkout.root()] {
        let output = check(&[&path.display().to_string()], b"");
        expect(&output, 1, &["stale read", "Jepsen   invalid: linear", "p1's read of 1 on x"]);
    }
    // If the best file is damaged, the history is read from the next one.
    write(&run.join("history.edn"), "{:process 0, :type :invoke}\n}\n{:process 0, :type :ok}\n");
    write(
        &run.join("history.txt"),
        "0\t:invoke\t:write\t1\n0\t:ok\t:write\t1\n0\t:invoke\t:read\tnil\n0\t:ok\t:read\t1\n",
    );
    expect(&check(&[&run.display().to_string()], b""), 0, &["history.txt was judged instead", "VALID"]);
}

#[apply(case)]
fn an_incomplete_compressed_history_is_not_valid() {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(valid().as_bytes()).expect("writing to memory cannot fail");
    let compressed = encoder.finish().expect("writing to memory cannot fail");
    expect(&check(&["-"], &compressed), 0, &["VALID"]);
    expect(&check(&["-"], &compressed[..compressed.len() - 4]), 2, &["the end of the history is missing"]);
}

/// Runs `harness check -` with a terminal, and sends the history only after the command has shown a line.
const ON_TERMINAL: &str = r#"
import os, subprocess, sys
harness, history = sys.argv[1:]
screen, terminal = os.openpty()
child = subprocess.Popen([harness, "check", "-"], stdin=subprocess.PIPE, stderr=terminal, env={"TERM": "xterm"})
os.close(terminal)
shown = b""
while b"\n" not in shown:
    shown += os.read(screen, 1)
child.communicate(history.encode())
while not shown.endswith(b"\x1b[J"):
    shown += os.read(screen, 1)
print(shown)
sys.exit(child.returncode)
"#;

#[apply(case)]
fn a_long_check_shows_its_progress_on_a_terminal_and_erases_it() {
    let checkout = Checkout::with_python();
    let mut python = Command::new("python3");
    python.current_dir(checkout.root()).args(["-c", ON_TERMINAL]).arg(harness_path()).arg(STALE);
    expect(&python.output().expect("Python starts"), 1, &["  check    ", " s ", "stale read"]);
}

#[apply(case)]
fn standard_input_and_unreadable_files_do_not_stop_the_others() {
    expect(&check(&["-"], STALE.as_bytes()), 1, &["stale read"]);
    expect(&check(&["-"], b""), 254, &["the file is empty"]);
    let checkout = Checkout::new();
    let damaged = checkout.path("damaged.json");
    write(&damaged, "{\"process\":0,\"type\":\"begun\",\"f\":\"read\"}\n");
    let output = check(&[&damaged.display().to_string(), "-"], STALE.as_bytes());
    expect(&output, 1, &["`\"begun\"` is not a type", "damaged.json line 1", "stale read"]);
    assert!(!printed(&output).contains("delete"), "{}", printed(&output));
}

#[apply(case)]
fn the_worst_of_several_results_is_the_exit_status_in_any_order() {
    let checkout = Checkout::new();
    let path = |name: &str| checkout.root().join(format!("{name}.edn"));
    let (writes, read) = STALE.split_at(STALE.find("{:process 1").expect("the history has a read"));
    write(&path("valid"), &valid());
    // The first read may show an initial value.
    write(&path("unknown"), &[read, writes, writes].concat());
    write(&path("empty"), "");
    write(&path("invalid"), STALE);
    for (worse, better, status) in [
        ("unknown", "valid", 2),
        ("invalid", "unknown", 1),
        ("empty", "unknown", 254),
        ("invalid", "empty", 1),
    ] {
        let [worse, better] = [worse, better].map(|name| path(name).display().to_string());
        // With a limit, each file is judged in its own process.
        for option in ["--json", "--max-time=10m"] {
            expect(&check(&[option, &better, &worse, &better], b""), status, &[]);
        }
    }
}

#[apply(case)]
fn a_limit_is_named_if_it_ends_a_check() {
    // No selection of the even amounts adds up to the odd result, and the search would try nearly all
    // selections.
    let mut text = String::new();
    for process in 0..60 {
        text += &format!("{{:process {process}, :type :invoke, :f :add, :value {}}}\n", 2 * process + 2);
    }
    text += "{:process 99, :type :invoke, :f :read}\n{:process 99, :type :ok, :f :read, :value 901}\n";
    // The memory of the process always exceeds one megabyte.
    let output = check(&["-", "--max-memory", "1M"], text.as_bytes());
    expect(&output, 2, &["UNKNOWN", "--max-memory 1M was reached"]);
    expect(&check(&["-", "--max-time", "soon"], b""), 254, &["such as 500ms, 30s"]);
}

#[apply(case)]
fn a_growing_history_is_watched_until_it_is_invalid() {
    let checkout = Checkout::new();
    let path = checkout.path("history.edn");
    let stale_read = &STALE[STALE.find("{:process 1").expect("the history has a read")..];
    write(&path, &valid());
    let mut command = Command::new(harness_path());
    command.args(["check", "--watch"]).arg(&path).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the harness starts");
    // Without the first result, the harness could read the complete file at once.
    let mut progress = BufReader::new(child.stderr.take().expect("standard error is a pipe"));
    let mut first_result = String::new();
    progress.read_line(&mut first_result).expect("the harness reports the first result");
    assert!(first_result.contains("3 operations: valid so far"), "{first_result}");
    let mut file = fs::OpenOptions::new().append(true).open(&path).expect("the file exists");
    file.write_all(stale_read.as_bytes()).expect("the file can be written");
    expect(&child.wait_with_output().expect("the harness ends"), 1, &["stale read"]);
}

#[apply(case)]
fn the_consistency_level_decides_about_a_write_skew() {
    let transaction = |process: usize, read: &str, write: &str| {
        let value = format!("[[:r {read} nil] [:append {write} {process}]]");
        [
            format!("{{:process {process}, :type :invoke, :f :txn, :value {value}}}"),
            format!("{{:process {process}, :type :ok, :f :txn, :value {value}}}"),
        ]
    };
    let [begin, end] = transaction(1, "x", "y");
    let [other_begin, other_end] = transaction(2, "y", "x");
    let text = [begin, other_begin, end, other_end].join("\n");
    let output = check(&["-"], text.as_bytes());
    expect(&output, 1, &["write skew", "a contradiction", "levels"]);
    expect(
        &check(&["-", "--consistency", "snapshot-isolation"], text.as_bytes()),
        0,
        &["snapshot isolation"],
    );
}

/// Runs the cases of `check_cases.txt`, whose first lines describe the notation.
#[apply(case)]
fn nothing_is_guessed_skipped_or_rejected() {
    let event = |words: &str| {
        let mut words = words.trim().splitn(4, ' ');
        let [process, kind, function, value] = [(); 4].map(|()| words.next().unwrap_or("nil"));
        format!("{{:process {process}, :type :{kind}, :f :{function}, :value {value}}}\n")
    };
    let events = |line: &str| match (line.strip_prefix("| "), line.split_once(" -> ")) {
        (Some(verbatim), _) => verbatim.replace("\\t", "\t") + "\n",
        (None, Some((request, reply))) => {
            let (function, request) = request.split_once(' ').unwrap_or((request, "nil"));
            event(&format!("0 invoke {function} {request}")) + &event(&format!("0 ok {function} {reply}"))
        }
        (None, None) => event(line),
    };
    let mut wrong = Vec::new();
    for case in include_str!("check_cases.txt").split("\n\n") {
        let lines = case.lines().filter(|line| !line.starts_with('#'));
        let (commands, history): (Vec<&str>, Vec<&str>) = lines.partition(|line| line.starts_with('$'));
        let history: String = history.into_iter().map(events).collect();
        for command in commands {
            let (options, expected) = command.split_once(" => ").expect("a command has a result");
            let (status, text) = expected.split_once(' ').unwrap_or((expected, ""));
            let arguments: Vec<&str> = options.split(' ').skip(1).chain(["-"]).collect();
            let output = check(&arguments, history.as_bytes());
            let has_text = match text.strip_prefix("without ") {
                Some(text) => !printed(&output).contains(text),
                None => printed(&output).contains(text),
            };
            if output.status.code() != status.parse().ok() || !has_text {
                wrong.push(format!("{case}\n{command} gave {}", printed(&output)));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[apply(case)]
fn a_limit_ends_a_check_that_still_reads_its_history_and_the_next_file_gets_its_turn() {
    let checkout = Checkout::new();
    checkout.write("next.edn", &valid());
    let mut child = checkout.start("check --max-time 1s - next.edn");
    // Standard input stays open, so the first history never ends.
    let _input = child.stdin.take();
    assert_contains(&finish(2, child), &["--max-time 1s was reached", "next.edn"]);
}

#[apply(case)]
fn an_unknown_verdict_names_the_rows_that_matter() {
    let write = |result| {
        format!(
            "{{:process 0 :type :invoke :f :write :value 9}}\n{{:process 0 :type :{result} :f :write :value 9}}\n"
        )
    };
    let read = |value| {
        format!("{{:process 1 :type :invoke :f :read}}\n{{:process 1 :type :ok :f :read :value {value}}}\n")
    };
    let roles = r#"{"format":2,"kind":"history","origin_ns":0,"system":"x","workload":"register","seed":1}
{"time":1,"type":"trace","node":"n1","event":"role","role":"leader","term":2}
"#;
    let checkout = Checkout::new();
    for (history, reason) in [
        (write("info") + &read("nil"), "some write must take effect"),
        (write("fail") + &read("9"), "only the failed write in line 1"),
        (roles.to_owned(), "roles and terms were ignored"),
    ] {
        checkout.write("history", &history);
        let text = checkout.run(2, "check history");
        assert!(text.contains(reason), "{text}");
    }
}

#[apply(case)]
fn json_names_its_file_and_a_number_of_any_length_is_no_panic() {
    let checkout = Checkout::new();
    checkout.write("first.edn", &valid());
    assert_eq!(checkout.json(0, "check first.edn")["file"], "first.edn");

    let event = format!(r#"{{"process":0,"type":"invoke","f":"write","value":0.{}1}}"#, "0".repeat(70_000));
    let status = check(&["-"], event.as_bytes()).status.code();
    assert!(matches!(status, Some(2 | 254)), "{status:?}");
}
