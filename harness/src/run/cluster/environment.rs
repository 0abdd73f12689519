//! The links, clocks and disks of the nodes, on which the nemesis injects faults.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use nemesis::cluster::{Clocks, ClusterError, Disks, Links, Processes};
use nix::unistd::Pid;
use sandbox::disk::{self, Disk, FaultyDisk};
use sandbox::machine::{PrivateDirectory, TEMPORARY, update_names};
use sandbox::mutant;
use sandbox::net::{Link, LinkCounters, Network, Rule, TcpStacks};
use sandbox::os::proc::{self, Stat};
use sandbox::time::probe::ProbeProcess;
use sandbox::time::{Clock, ClockChange, ClockLevel, NodeClock};
use systems::error::{Error, Result};
use systems::image::Container;
use systems::{NodeSpec, System};

use super::RunningCluster;
use crate::plan::{Plan, RandomStream};
use crate::results::run_dir::RunDir;
use crate::run::observer::LogFiles;
use crate::spec::left_out::{LeftOut, Omitted};

/// Maximum time until the hook that skews clocks is active in a newly executed program, even on a busy
/// machine.
const HOOK_TIMEOUT: Duration = Duration::from_millis(500);
/// The mean times of a sync from which the seed draws, in microseconds: from a local SSD to a volume in a
/// cloud.
const SYNC_US: [u64; 4] = [500, 1000, 2000, 4000];
const HOOK_POLL: Duration = Duration::from_millis(5);

impl Disks for RunningCluster {
    fn disk(&self, node: NodeId) -> Arc<dyn FaultyDisk> {
        Arc::clone(&self.shared.disks[&node]) as Arc<dyn FaultyDisk>
    }
}

impl Links for RunningCluster {
    fn set(&mut self, link: Link, rule: Rule) {
        if mutant::is("heal-misses-a-link") && link == Link::new(NodeId(1), NodeId(2)) && !rule.block {
            return;
        }
        self.shared.network.set(link, rule);
    }

    fn rule(&self, link: Link) -> Rule {
        self.shared.network.rule(link)
    }

    fn counters(&self, link: Link) -> LinkCounters {
        self.shared.network.counters(link)
    }

    fn probe(&self, link: Link, wait: Duration) -> std::result::Result<bool, ClusterError> {
        Ok(self.burst(&[link], 1, wait)?[0])
    }

    fn burst(
        &self,
        links: &[Link],
        count: u32,
        wait: Duration,
    ) -> std::result::Result<Vec<bool>, ClusterError> {
        let Some(&link) = links.first() else { return Ok(Vec::new()) };
        self.shared.network.burst(links, count, wait).map_err(|source| ClusterError::Link { link, source })
    }

    fn network(&self) -> Option<&Network> {
        Some(&self.shared.network)
    }

    fn change_address(&self, node: NodeId) -> std::io::Result<()> {
        let network = &self.shared.network;
        network.change_address(node)?;
        let nodes = Vec::from_iter(self.node_ids().into_iter().map(|node| (node, network.address(node))));
        update_names(&nodes, &self.shared.run.hosts())
    }

    fn tcp(&self) -> Option<&dyn TcpStacks> {
        Some(&self.shared.network)
    }
}

impl Clocks for RunningCluster {
    fn skew(
        &mut self,
        node: NodeId,
        clock: Clock,
        change: ClockChange,
    ) -> std::result::Result<(), ClusterError> {
        let change =
            if mutant::is("clock-does-nothing") { ClockChange::Step { offset_ns: 0 } } else { change };
        self.clock(node).skew(clock, change).map_err(|source| os("skew a clock of", node, source))
    }

    fn restore(&mut self, node: NodeId, clock: Clock) -> std::result::Result<(), ClusterError> {
        self.clock(node).restore(clock).map_err(|source| os("heal a clock of", node, source))
    }

    fn is_skewed(&self, node: NodeId, clock: Clock) -> bool {
        self.clock(node).is_skewed(clock)
    }

    fn probe(&self, node: NodeId) -> std::result::Result<ProbeProcess, ClusterError> {
        ProbeProcess::start(self.clock(node))
            .map_err(|source| os("start a probe of the clocks of", node, source))
    }

    fn unreached_timers(&self, node: NodeId) -> std::result::Result<Vec<String>, ClusterError> {
        Ok(self.clock(node).unreached_by_faults(&self.pids(node)?).into_iter().collect())
    }

    fn is_hooked(&self, node: NodeId) -> std::result::Result<bool, ClusterError> {
        let deadline = Instant::now() + HOOK_TIMEOUT;
        loop {
            let pids = self.pids(node)?;
            if pids.is_empty() {
                return Err(ClusterError::Down(node));
            }
            let mut unhooked = pids.into_iter().map(|pid| self.is_unhooked(node, pid));
            if !unhooked.try_fold(false, |any, one| one.map(|one| any || one))? {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            thread::sleep(HOOK_POLL);
        }
    }
}

impl RunningCluster {
    /// Whether this process runs without the hook that skews its clocks.
    fn is_unhooked(&self, node: NodeId, pid: Pid) -> std::result::Result<bool, ClusterError> {
        let is_alive = || proc::stat(pid).map(|stat| stat.is_some_and(Stat::is_alive));
        let is_unhooked = self.clock(node).is_mapped_by(pid).and_then(|mapped| Ok(!mapped && is_alive()?));
        is_unhooked.map_err(|source| os("examine the memory of", node, source))
    }

    /// Syncs all data that the nodes have written so far, if the plan contains disk faults. This would hide
    /// the bug of a node that never syncs its ID or a key, so it happens only if the description asks for it
    /// (`node.sync_after_boot`).
    pub(crate) fn sync_disks(&self) -> Result<()> {
        self.shared
            .disks
            .values()
            .try_for_each(|disk| disk.sync().map_err(|error| Error::io("sync", &disk.data(), &error)))
    }

    /// What the nodes have tried, but the sandbox does not provide.
    pub(crate) fn unsupported(&self) -> LeftOut {
        let (mut all, network) = (LeftOut::default(), self.network());
        for call in self.shared.disks.values().flat_map(|disk| disk.unsupported()) {
            all.add(
                Omitted::Feature,
                &call,
                "a node used it, but the harness's file system does not support it",
            );
        }
        for (node, _) in self.shared.disks.iter().filter(|(_, disk)| disk.refused_by_capacity() > 0) {
            let reason = format!(
                "it was full without a fault, at {} MiB; raise `node.disk_mib`",
                self.system_of(*node).node.disk_mib
            );
            all.add(Omitted::Feature, &format!("the disk of {node}"), reason);
        }
        for (what, reason) in network.unsupported() {
            all.add(Omitted::Feature, what, reason);
        }
        all
    }

    /// Copies the files and journals of all disks with fault injection into the run directory, because the
    /// disks are deleted when the cluster is dropped.
    pub(crate) fn copy_disks_to_run_dir(&self) -> Result<()> {
        for (&node, disk) in &self.shared.disks {
            let (data, journal) = (self.shared.run.data(node), self.shared.run.disk_journal(node));
            // There may be no earlier copy to remove.
            let _ = std::fs::remove_dir_all(&data).and_then(|()| std::fs::create_dir(&data));
            disk.dump_to(&data).map_err(|error| Error::io("copy a disk to", &data, &error))?;
            std::fs::write(&journal, disk.journal()).map_err(|error| Error::io("write", &journal, &error))?;
        }
        Ok(())
    }

    pub(super) fn clock(&self, node: NodeId) -> &NodeClock {
        self.shared.clocks.get(&node).expect("either all nodes have a clock or none")
    }
}

/// Creates one clock per node if the plan contains clock faults or is stepped. Otherwise returns an empty
/// map, so that the run has no overhead from the hooks that skew clocks.
pub(super) fn clocks(plan: &Plan, nodes: &[NodeId]) -> Result<BTreeMap<NodeId, NodeClock>> {
    let Some(mut level) = plan.schedule.clock_level().max(plan.stepped.then_some(ClockLevel::Waits)) else {
        return Ok(BTreeMap::new());
    };
    if !plan.stepped && plan.described.is_some() && sandbox::time::test(ClockLevel::Waits).is_ok() {
        // The command of a system description may be a script, which executes other programs. A newly
        // executed program gets the clock hook only if the harness traces its process, as it does with
        // `Level::Waits`.
        level = ClockLevel::Waits;
    }
    if !plan.stepped {
        sandbox::time::test(level).map_err(|reason| Error::harness(&reason).help(reason.help()))?;
    }
    let clock = |&node| NodeClock::new(level).map(|clock| (node, clock));
    nodes.iter().map(clock).collect::<std::io::Result<_>>().map_err(|error| {
        Error::harness(format!("failed to create the shared memory of the clock hook: {error}"))
    })
}

/// Mounts a disk with fault injection for each node if the plan contains disk faults. Otherwise, the nodes
/// keep their data in the run directory.
pub(super) fn disks(plan: &Plan, run: &RunDir) -> Result<BTreeMap<NodeId, Arc<Disk>>> {
    if !plan.has_faulty_disks() {
        return Ok(BTreeMap::new());
    }
    let mount = |node: NodeId| {
        let at = run.mount_point(node);
        std::fs::create_dir(&at).map_err(|error| Error::io("create", &at, &error))?;
        let at = at.canonicalize().map_err(|error| Error::io("find", &at, &error))?;
        let capacity_mib = plan.system().of_group(plan.topology().group_of(node)).node.disk_mib;
        let disk = Disk::mount(Path::new(disk::DEVICE), &at, u64::from(capacity_mib) << 20)
            .map_err(|error| Error::harness(&error).help(error.help()))?;
        // In a stepped run, a sync takes no time: it completes within the step that has started it.
        let mean_us = if plan.stepped {
            0
        } else {
            SYNC_US[plan.seed_of(RandomStream::Nodes) as usize % SYNC_US.len()]
        };
        disk.set_sync_time(
            Duration::from_micros(mean_us),
            nemesis::Rng::new(plan.seed_of(RandomStream::Nodes), node.0.into()),
        );
        Ok((node, Arc::new(disk)))
    };
    plan.node_ids().into_iter().map(mount).collect()
}

/// Mounts the container image for each node, and that of the other version too. The mount namespace of a node
/// has only what was mounted before it was created.
pub(super) fn containers(plan: &Plan, specs: &BTreeMap<NodeId, NodeSpec>) -> Result<Vec<Container>> {
    let mut containers = Vec::new();
    for spec in specs.values() {
        let other = plan.other_program.iter().filter(|_| spec.program == plan.program);
        for program in spec.program.iter().chain(other) {
            if let Some(at) = (NodeSpec { program: Some(program.clone()), ..spec.clone() }).container() {
                containers.push(Container::mount(&program.path, at)?);
            }
        }
    }
    Ok(containers)
}

/// Lets a faulty disk copy the log files on it to the standard error of its node. Returns the other log
/// files.
pub(super) fn log_files(system: &System, spec: &NodeSpec, disk: Option<&Arc<Disk>>) -> Result<LogFiles> {
    let mut elsewhere = Vec::new();
    for path in system.log_files(spec) {
        match disk.zip(path.strip_prefix(&spec.data_dir).ok()) {
            Some((disk, pattern)) => {
                let copy = crate::os::append_to(&spec.stderr())
                    .map_err(|error| Error::io("open", &spec.stderr(), &error))?;
                disk.add_logs(&pattern.to_string_lossy(), copy);
            }
            None => elsewhere.push(path),
        }
    }
    Ok(LogFiles::new(elsewhere, spec.stderr()))
}

pub(super) fn os(action: &'static str, node: NodeId, source: std::io::Error) -> ClusterError {
    ClusterError::Os { action, node, source }
}

/// Returns the temporary directories that the nodes do not share. An entry stays visible if the run, a
/// program, the cache or the description is in it, or if the description names it.
pub(super) fn private_directories(plan: &Plan, run: &RunDir) -> Vec<PrivateDirectory> {
    let file = plan.described.as_ref();
    let here = file.and_then(|file| file.path.parent());
    let programs = plan.program.iter().chain(&plan.other_program);
    let mut paths =
        Vec::from_iter(programs.flat_map(|program| program.others.keys().chain([&program.path])).cloned());
    // The scripts of bundled systems are in the cache.
    paths.extend(systems::fetch::cache().ok());
    paths.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    paths.extend(
        std::env::current_exe()
            .into_iter()
            .chain(std::path::absolute(run.path()))
            .chain(here.map(Into::into)),
    );
    paths.extend(Vec::from_iter(paths.iter().filter_map(|path| path.canonicalize().ok())));
    let text = file.map(|file| serde_json::json!(file).to_string()).unwrap_or_default();
    let is_shared = |path: &Path| {
        here == Some(path)
            || plan.system().of_each_group().flat_map(|group| &group.node.shares).any(|shared| shared == path)
    };
    let directory = |path: &Path| {
        let entries = std::fs::read_dir(path).ok()?.flatten().map(|entry| entry.path());
        let is_needed = |entry: &PathBuf| {
            paths.iter().any(|path| path.starts_with(entry)) || text.contains(&*entry.to_string_lossy())
        };
        let kept = entries.filter(is_needed).filter_map(|entry| Some(entry.file_name()?.into())).collect();
        Some(PrivateDirectory { path: path.to_owned(), kept })
    };
    TEMPORARY.into_iter().map(Path::new).filter(|path| !is_shared(path)).filter_map(directory).collect()
}
