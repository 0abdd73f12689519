//! The histories with which Porcupine tests itself, and the verdicts that its tests expect. `go` downloads
//! them with its source.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const MODULE: &str = "github.com/anishathalye/porcupine@v1.0.3";

/// A recorded history whose verdict is known.
pub(crate) struct KnownHistory {
    /// The name of its file.
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) is_linearizable: bool,
}

/// Returns Jepsen's histories of a register in etcd (`etcd_*.log`), and those of a key-value store with
/// append (`*.txt`).
pub(crate) fn histories() -> Vec<KnownHistory> {
    go(&["mod", "download", MODULE]);
    let source = PathBuf::from(go(&["list", "-m", "-f", "{{.Dir}}", MODULE]));
    let mut histories = Vec::new();
    for line in read(&source.join("porcupine_test.go")).lines() {
        // The tests are calls such as `checkJepsen(t, 7, true)` and `checkKv(t, "c01-bad", false, true)`.
        let words: Vec<&str> = line.split(['(', ',', ')']).map(str::trim).collect();
        let (directory, name, verdict) = match words[..] {
            ["checkJepsen", _, number, verdict, _] => ("jepsen", format!("etcd_{number:0>3}.log"), verdict),
            ["checkKv", _, name, verdict, "true", _] => ("kv", name.replace('"', "") + ".txt", verdict),
            _ => continue,
        };
        let text = read(&source.join("test_data").join(directory).join(&name));
        histories.push(KnownHistory { name, text, is_linearizable: verdict == "true" });
    }
    histories
}

fn go(arguments: &[&str]) -> String {
    let output = Command::new("go").args(arguments).output().expect("go is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
