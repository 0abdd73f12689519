//! The data that a description needs about a node: its place in the run, its program and its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use evidence::Topology;
use evidence::history::NodeId;
use parking_lot::Mutex;

use crate::node::program::Program;
use crate::node::settings::Settings;

pub(crate) mod observe;
pub(crate) mod package;
pub mod parameters;
pub mod program;
pub(crate) mod settings;
pub(crate) mod version;

/// What each return adds to the `{replica_id}` of a node. It exceeds any number of a node, so the last digits
/// still show the node.
const REPLICA_ID_STEP: u64 = 100;

/// One node of a run.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    /// The ID of the node.
    pub id: NodeId,
    /// The first IP address of the node in the sandbox; see [`sandbox::net::current_address`].
    pub address: Ipv4Addr,
    /// The address at which a system with `node.ports` in its description listens, and from which it
    /// connects.
    pub listen_address: Ipv4Addr,
    /// All nodes with their addresses, including this node. If this node joins an existing cluster, `members`
    /// omits the nodes that are not members of the cluster at that time.
    pub members: Vec<(NodeId, Ipv4Addr)>,
    /// The jobs of all nodes.
    pub topology: Topology,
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
    /// The settings, which are the same for all nodes.
    pub settings: Settings,
    /// What all nodes of the run have in common.
    pub run: Arc<Mutex<RunState>>,
}

/// What the commands and the logs of a run have revealed so far.
#[derive(Debug, Default)]
pub struct RunState {
    /// The values that the startup commands have saved.
    pub(crate) saved: BTreeMap<String, String>,
    /// The startup commands that have succeeded, by node and position.
    pub(crate) done: BTreeSet<(NodeId, usize)>,
    /// The last output of each request or command.
    pub(crate) outputs: BTreeMap<(NodeId, String), String>,
    /// The node of each ID that a node has logged as its own.
    pub(crate) ids: BTreeMap<String, NodeId>,
    /// How often each node has returned as a new member.
    returns: BTreeMap<NodeId, u64>,
    /// The Raft group in which a node first logged a role. Faults and measures use only this group.
    pub(crate) main_group: Option<String>,
    /// The number of leaders so far, in a system without terms.
    pub(crate) leaders: u64,
}

impl NodeSpec {
    /// Creates the specification of a founding member with default settings, whose files are in `directory`.
    pub fn new(id: NodeId, members: Vec<(NodeId, Ipv4Addr)>, directory: &Path) -> Self {
        let address = members
            .iter()
            .find(|(member, _)| *member == id)
            .map_or(Ipv4Addr::LOCALHOST, |(_, address)| *address);
        Self {
            id,
            address,
            listen_address: address,
            topology: Topology::alike(&members.iter().map(|(member, _)| *member).collect::<Vec<_>>()),
            members,
            data_dir: directory.join("data"),
            trace: directory.join("trace.jsonl"),
            failpoints: None,
            joins: false,
            program: None,
            seed: 0,
            settings: Settings::default(),
            run: Arc::default(),
        }
    }

    /// The number of members that this node starts with.
    pub(crate) fn size(&self) -> usize {
        let members = self.topology.members();
        self.members.iter().filter(|(id, _)| members.contains(id)).count()
    }

    /// Returns the member that has or had this address.
    pub(crate) fn member_at(&self, address: std::net::SocketAddr) -> Option<NodeId> {
        self.member_in(&address.ip().to_string()).map(|(id, _)| id)
    }

    /// Returns the member that a text identifies: by the first address in it, by a name such as `n2`, by an
    /// ID that a node has logged as its own, or by its number.
    pub(crate) fn member_in(&self, text: &str) -> Option<(NodeId, Ipv4Addr)> {
        for word in text.split(|c: char| !c.is_ascii_digit() && c != '.') {
            let Ok(named) = word.parse::<Ipv4Addr>() else { continue };
            for &(id, address) in &self.members {
                if address == sandbox::net::first_address(named) {
                    return Some((id, address));
                }
            }
        }
        for word in text.split(|c: char| !c.is_ascii_alphanumeric()) {
            for &(id, address) in &self.members {
                if id.to_string() == word {
                    return Some((id, address));
                }
            }
        }
        let logged = self.run.lock().ids.get(text).copied();
        self.members.iter().copied().find(|&(id, _)| match logged {
            Some(logged) => id == logged,
            None => text.parse().is_ok_and(|number| {
                [u64::from(id.0), self.replica_id(id, 0), self.replica_id(id, 1)].contains(&number)
            }),
        })
    }

    /// Returns the `{replica_id}` of a node, after this number of `further` returns.
    pub(crate) fn replica_id(&self, node: NodeId, further: u64) -> u64 {
        let returns = self.run.lock().returns.get(&node).copied().unwrap_or(0);
        u64::from(node.0) + REPLICA_ID_STEP * (returns + further)
    }

    /// Gives this node its next `{replica_id}`, because it is about to start as a new member.
    pub fn note_return(&self) {
        *self.run.lock().returns.entry(self.id).or_default() += 1;
    }

    /// Returns the directory that all nodes of the run share. No fault affects it.
    pub(crate) fn shared(&self) -> PathBuf {
        let node = self.trace.parent().unwrap_or(&self.trace);
        node.with_file_name("shared")
    }

    /// Returns the mount point of the node's [`Container`](crate::image::Container), if its program is an
    /// image.
    pub fn container(&self) -> Option<PathBuf> {
        let program = self.program.as_ref().filter(|program| program.image.is_some())?;
        std::path::absolute(self.trace.with_file_name(format!("image-{:.12}", program.sha256))).ok()
    }

    /// Returns the directory of the run, which has `nodes/NODE/trace.jsonl`.
    pub(crate) fn run_directory(&self) -> &Path {
        self.trace.ancestors().nth(3).filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    /// Returns the path of the file with the output of the startup commands and actions for this node.
    pub fn steps_log(&self) -> PathBuf {
        self.trace.with_file_name("steps.log")
    }

    /// Returns the directory for files of the node that are neither data nor logs.
    pub(crate) fn files(&self) -> PathBuf {
        self.trace.with_file_name("files")
    }

    /// Returns the path of the file with the node's standard error, which covers all restarts of the node.
    pub fn stderr(&self) -> PathBuf {
        self.trace.with_file_name("stderr.log")
    }

    /// Returns the path of the file with the standard error of the client programs that are connected to this
    /// node.
    pub fn client_log(&self) -> PathBuf {
        self.trace.with_file_name("client.log")
    }

    /// Returns the path of the file with the node's standard output, which covers all restarts of the node.
    pub fn stdout(&self) -> PathBuf {
        self.trace.with_file_name("stdout.log")
    }
}

/// Writes a file for a node, and creates the parent directories of the file. If the file cannot be written,
/// the error names the file.
///
/// The file is synced, so that a power loss does not damage it. That also saves the node's own names in its
/// directory, so a file is not written again while it has this text.
pub(crate) fn write_file(path: &Path, text: &str) -> io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    let directory = path.parent().unwrap_or(path);
    let write = || {
        create_directory(directory)?;
        fs::write(path, text)?;
        [path, directory].into_iter().try_for_each(|path| fs::File::open(path)?.sync_all())
    };
    write().map_err(|error| io::Error::new(error.kind(), format!("write {}: {error}", path.display())))
}

/// Creates a directory and its missing parents durably. A node is not to blame if a power loss takes what the
/// harness has made.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent() else { return Ok(()) };
    if path.exists() {
        return Ok(());
    }
    create_directory(parent)?;
    fs::create_dir_all(path)?;
    fs::File::open(path.join(".."))?.sync_all()
}
