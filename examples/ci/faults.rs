//! Copy this file to tests/, and put nightly.toml beside Cargo.toml.
//! `cargo test` builds the programs of the package first, so the description can start `./target/debug/mykv`.
//! It needs no privileges, unless a closed failure needs a faulty disk (see docs/machines.md).

use std::process::Command;

/// Replays the failures that `harness close` has saved, and then searches for three minutes. It names its
/// entries, because the tests of Raft's rules may need longer; a night runs those.
#[test]
fn faults() {
    // With the results of an earlier test, the harness would continue that one. After a failure, its report
    // stays here.
    let results = concat!(env!("CARGO_TARGET_TMPDIR"), "/harness");
    let _ = std::fs::remove_dir_all(results);
    let output = Command::new("harness")
        .args(["nightly", "nightly.toml", "guided", "self-test"])
        .args(["--allow-programs", "--budget=3m", "--results", results])
        .output()
        .expect("harness is on the PATH");
    let [report, log] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{log}{report}");
}
