//! Measures what it costs that bugs can be selected, when none is selected.
//!
//! ```text
//! cargo bench -p harness --bench rules
//! ```
//!
//! The benchmark builds raft-kv as usual and with the feature `fixed-rules`. The data of the nodes is in memory, so that
//! no disk hides the cost.

use std::path::Path;
use std::process::Command;

use systems::program::Program;

mod loopback;
mod pair;

use pair::{Failure, TestCluster};

/// Enough to keep the processors busy.
const CLIENTS: usize = 64;

fn main() -> Result<(), Failure> {
    let (selectable, fixed) = (build("selectable", "")?, build("fixed", "fixed-rules")?);
    let directory = Path::new("/dev/shm").join(format!("harness-rules-{}", std::process::id()));
    let clusters = [
        TestCluster::start("raft-kv", Some(selectable), &directory, 80)?,
        TestCluster::start("raft-kv", Some(fixed), &directory, 81)?,
    ];
    let compared = pair::compare(&clusters, ["selectable", "fixed"], &[CLIENTS]);
    drop(clusters);
    std::fs::remove_dir_all(directory)?;
    compared
}

fn build(name: &str, features: &str) -> Result<Program, Failure> {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("rules");
    let status = Command::new(env!("CARGO"))
        .args(["build", "--release", "--package", "raft-kv", "--features", features, "--target-dir"])
        .arg(&target)
        .status()?;
    if !status.success() {
        return Err(format!("cannot build raft-kv with {name} rules: {status}").into());
    }
    std::fs::copy(target.join("release/raft-kv"), target.join(name))?;
    Ok(Program::new(name, &target.join(name))?)
}
