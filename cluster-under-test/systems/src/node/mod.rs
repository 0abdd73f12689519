//! The data that adapters need about a node: its place in the run, its program and its settings.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use checkers::history::NodeId;

use crate::node::program::Program;

pub(crate) mod observe;
pub(crate) mod package;
pub mod parameters;
pub mod program;
pub(crate) mod settings;
pub(crate) mod version;

/// One node of a run.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// The ID of the node.
    pub id: NodeId,
    /// The IP address of the node in the sandbox.
    pub address: Ipv4Addr,
    /// All nodes with their addresses, including this node. If this node joins an existing cluster, `members` omits the
    /// nodes that are not members of the cluster at that time.
    pub members: Vec<(NodeId, Ipv4Addr)>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The path of the node's trace file, which is outside the data directory.
    pub trace: PathBuf,
    /// The path of the node's failpoint file. `None` if no fault of the run uses failpoints.
    pub failpoints: Option<PathBuf>,
    /// Whether the node starts with an empty disk and joins an existing cluster.
    pub joins: bool,
    /// The program of the node. `None` if the system is part of the harness.
    pub program: Option<Program>,
    /// The seed of the node's random choices.
    pub seed: u64,
}

impl NodeSpec {
    /// Returns the directory for files of the node that are neither data nor logs.
    pub fn files(&self) -> PathBuf {
        self.trace.with_file_name("files")
    }

    /// Returns the path of the file with the node's standard error, which covers all restarts of the node.
    pub fn stderr(&self) -> PathBuf {
        self.trace.with_file_name("stderr.log")
    }

    /// Returns the path of the file with the standard error of the client programs that are connected to this node.
    pub fn client_log(&self) -> PathBuf {
        self.trace.with_file_name("client.log")
    }

    /// Returns the path of the file with the node's standard output, which covers all restarts of the node.
    pub fn stdout(&self) -> PathBuf {
        self.trace.with_file_name("stdout.log")
    }
}

/// Writes a file for a node, and creates the parent directories of the file. If the file cannot be written, the error
/// names the file.
pub(crate) fn write_file(path: &Path, text: &str) -> io::Result<()> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text));
    written.map_err(|error| io::Error::new(error.kind(), format!("write {}: {error}", path.display())))
}
