//! The simulated host of each node: its host name, its temporary directories and its container image.
//!
//! A host boots when its node first starts, and lasts until a power loss.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::path::{Path, PathBuf};

use evidence::history::NodeId;
use parking_lot::Mutex;
use sandbox::machine::{Machine, PrivateDirectory, TEMPORARY};
use sandbox::net::Network;
use sandbox::time::Child;
use systems::NodeSpec;
use systems::error::Result;
use systems::image::Container;

use super::next_start::other_program;
use super::specs::NodeSpecs;
use crate::plan::Plan;
use crate::results::run_dir::RunDir;
use crate::run::cluster::faults::disks::NodeDisks;
use crate::run::observer::Observer;

/// The hosts that are powered on, and what a new one needs.
pub(crate) struct Hosts {
    /// This field is dropped first, because a host keeps its disk mounted.
    booted: Mutex<BTreeMap<NodeId, Machine>>,
    private: Vec<PrivateDirectory>,
    /// The images of the nodes, which stay mounted as long as these values exist.
    _containers: Vec<Container>,
    disks: NodeDisks,
    run: RunDir,
    /// Whether the random bytes of a host must be the same in every replay.
    is_seeded: bool,
}

impl Hosts {
    pub(crate) fn new(plan: &Plan, run: &RunDir, containers: Vec<Container>, disks: &NodeDisks) -> Self {
        Self {
            booted: Mutex::default(),
            private: private_directories(plan, run),
            _containers: containers,
            disks: disks.clone(),
            run: run.clone(),
            is_seeded: plan.stepped,
        }
    }

    /// Calls `spawn` on the host of a node, after booting that host if necessary.
    pub(crate) fn spawn_on(
        &self,
        spec: &NodeSpec,
        network: &Network,
        observer: &Observer,
        spawn: impl FnOnce() -> io::Result<Child> + Send + 'static,
    ) -> io::Result<Child> {
        let mut booted = self.booted.lock();
        let host = match booted.entry(spec.id) {
            Entry::Occupied(host) => host.into_mut(),
            Entry::Vacant(none) => none.insert(self.boot(spec, network, observer)?),
        };
        host.run(spawn)
    }

    /// Discards the host of a node, with all that it has in memory.
    pub(crate) fn power_off(&self, node: NodeId) {
        self.booted.lock().remove(&node);
    }

    fn boot(&self, spec: &NodeSpec, network: &Network, observer: &Observer) -> io::Result<Machine> {
        let disk = self.disks.get(spec.id).map(|disk| &**disk);
        let mut host = Machine::boot(spec.id, network, self.private.clone(), disk)?;
        if self.is_seeded && network.kind().has_namespaces() {
            // Seed the node's source of random bytes differently for each boot.
            let (_, transitions) = observer.refresh(spec.id);
            let path = std::path::absolute(self.run.node(spec.id).join("random"))?;
            host.seed(path, nemesis::Rng::new(spec.seed, transitions))?;
        }
        Ok(host)
    }
}

/// Mounts the container image for each node, and that of the other version too. The mount namespace of a node
/// has only what was mounted before it was created.
pub(crate) fn mount_containers(plan: &Plan, specs: &NodeSpecs) -> Result<Vec<Container>> {
    let mut containers = Vec::new();
    for spec in specs.iter() {
        for program in spec.program.iter().chain(other_program(plan, spec)) {
            if let Some(at) = (NodeSpec { program: Some(program.clone()), ..spec.clone() }).container() {
                containers.push(Container::mount(&program.path, at)?);
            }
        }
    }
    Ok(containers)
}

/// Returns the temporary directories that the nodes do not share. An entry stays visible if the run, a
/// program, the cache or the description is in it, or if the description names it.
fn private_directories(plan: &Plan, run: &RunDir) -> Vec<PrivateDirectory> {
    let file = plan.described.as_ref();
    let here = file.and_then(|file| file.path.parent());
    let needed = needed_paths(plan, run, here);
    let text = file.map(|file| serde_json::json!(file).to_string()).unwrap_or_default();
    let mut private = Vec::new();
    for directory in TEMPORARY.map(Path::new) {
        let mut shares = plan.system().of_each_group().flat_map(|group| &group.node.shares);
        if here == Some(directory) || shares.any(|shared| shared == directory) {
            continue;
        }
        let Ok(entries) = std::fs::read_dir(directory) else { continue };
        let mut kept = Vec::new();
        for entry in entries.flatten() {
            let path = entry.path();
            if needed.iter().any(|needed| needed.starts_with(&path))
                || text.contains(&*path.to_string_lossy())
            {
                kept.push(entry.file_name().into());
            }
        }
        private.push(PrivateDirectory { path: directory.to_owned(), kept });
    }
    private
}

/// The paths that the nodes must be able to reach. `here` is the directory of the description.
fn needed_paths(plan: &Plan, run: &RunDir, here: Option<&Path>) -> Vec<PathBuf> {
    let programs = plan.program.iter().chain(&plan.other_program);
    let mut paths: Vec<_> =
        programs.flat_map(|program| program.others.keys().chain([&program.path])).cloned().collect();
    // The scripts of bundled systems are in the cache.
    paths.extend(systems::fetch::cache().ok());
    paths.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    paths.extend(
        std::env::current_exe()
            .into_iter()
            .chain(std::path::absolute(run.path()))
            .chain(here.map(Into::into)),
    );
    paths.extend(paths.iter().filter_map(|path| path.canonicalize().ok()).collect::<Vec<_>>());
    paths
}
