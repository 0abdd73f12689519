//! Tests the linearizability checker with histories that other projects recorded and whose verdicts are known. Jepsen's
//! logs contain histories of a compare-and-set register in etcd. Porcupine's logs contain histories of a key-value
//! store with append.
//!
//! The recorded histories are not part of this repository. The tests search for the folders `porcupine/etcd` and
//! `porcupine/kv` in the folder that the environment variable `HARNESS_DATA` names. Each folder must contain a file
//! `verdicts.csv` with the columns `file`, `ops` and `expected`.

use std::fs;
use std::path::{Path, PathBuf};

use checkers::{Budget, Evidence, Expectations, History, LINEARIZABLE, Verdict};
use history_import::Format;

fn folder(name: &str) -> PathBuf {
    let data = std::env::var_os("HARNESS_DATA").expect("HARNESS_DATA names the folder of the data");
    Path::new(&data).join("porcupine").join(name)
}

fn verdict(history: History) -> Verdict {
    let evidence =
        Evidence { history, traces: Vec::new(), expectations: Expectations::default(), checker_output: None };
    LINEARIZABLE.check(&evidence, Budget::default()).verdict()
}

/// Judges each history of a folder, and also the export of each history. A history and its export must both have the
/// known verdict. Returns the number of histories.
fn check(folder: &Path, format: Format) -> usize {
    let read =
        |path: &Path| fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let table = read(&folder.join("verdicts.csv"));
    let mut rows = table.lines();
    let columns: Vec<&str> = rows.next().expect("a header").split(',').collect();
    let column = |name: &str| columns.iter().position(|column| *column == name).expect(name);
    let mut wrong = Vec::new();
    let mut judged = 0;
    for row in rows {
        let cells: Vec<&str> = row.split(',').collect();
        let file = cells[column("file")];
        let expected = match cells[column("expected")] {
            "linearizable" => Verdict::Valid,
            "illegal" => Verdict::Invalid,
            other => panic!("{file}: `{other}` is not a verdict"),
        };
        let text = read(&folder.join(file));
        assert_eq!(Format::of(&text), format, "{file}");
        let (history, warnings) = crate::parse(&text, file).unwrap_or_else(|error| panic!("{error}"));
        assert!(warnings.len() <= 1, "{warnings:?}");
        assert_eq!(history.operations().len().to_string(), cells[column("ops")], "{file}");
        let (again, _) =
            crate::parse(&history_import::to_edn(&history), file).expect("our export can be read");
        let found = [verdict(history), verdict(again)];
        if found != [expected, expected] {
            wrong.push(format!("{file}: {found:?} instead of {expected:?}"));
        }
        judged += 1;
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    judged
}

#[test]
#[ignore = "needs the test data of Porcupine in HARNESS_DATA"]
fn etcd_register_histories_have_their_known_verdicts() {
    assert_eq!(check(&folder("etcd"), Format::Log), 52);
}

#[test]
#[ignore = "needs the test data of Porcupine in HARNESS_DATA"]
fn key_value_histories_have_their_known_verdicts() {
    assert_eq!(check(&folder("kv"), Format::Edn), 4);
}
