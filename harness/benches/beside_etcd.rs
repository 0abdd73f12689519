//! Compares the performance of raft-kv and etcd. Each cluster has three nodes and receives the same requests.
//!
//! ```text
//! cargo bench --bench beside_etcd
//! ```
//!
//! Each system is started with the options that a run of the harness uses: raft-kv writes its trace, and etcd
//! writes its log. They run as plain processes on loopback. Their data is in the build directory, so that a
//! sync writes to a real disk. Both provide etcd's JSON gateway. The clients are distributed over the nodes,
//! and the first client is connected to the leader. The two clusters are measured alternately, and the
//! cluster that is measured first changes in each round, so that other load on the machine affects both
//! equally.

use std::path::Path;
use std::process::ExitCode;

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use systems::fetch;

mod loopback;
mod pair;

use pair::{Failure, TestCluster};

const CLIENTS: [usize; 3] = [1, 10, 64];
const ETCD: &str = "3.4.23";

fn main() -> ExitCode {
    // Each node of raft-kv is a process that runs this binary with the argument `raft-kv`.
    if std::env::args().nth(1).as_deref() == Some("raft-kv") {
        return raft_kv::cli::main_from(std::env::args_os().skip(1));
    }
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let measured = measure_all(directory.path());
    if let Err(error) = &measured {
        eprintln!("error: {error}\n  help: the nodes' logs are below {}", directory.keep().display());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn measure_all(directory: &Path) -> Result<(), Failure> {
    std::fs::create_dir_all(directory)?;
    if statfs(directory)?.filesystem_type() == TMPFS_MAGIC {
        let path = directory.display();
        return Err(format!("{path} is in memory, where a sync takes no time; set CARGO_TARGET_DIR").into());
    }
    let clusters = [
        TestCluster::start("raft-kv", None, directory, 78)?,
        TestCluster::start("etcd", fetch::program(systems::find("etcd")?, Some(ETCD))?, directory, 79)?,
    ];
    pair::compare(&clusters, ["raft-kv", &format!("etcd {ETCD}")], &CLIENTS)
}
