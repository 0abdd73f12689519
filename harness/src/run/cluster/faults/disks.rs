//! The disks on which the nemesis injects faults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use evidence::history::NodeId;
use nemesis::cluster::Disks;
use nemesis::faults::Needs;
use sandbox::disk::{self, Disk, FaultyDisk};
use systems::error::{Error, Result};
use systems::{NodeSpec, System};

use crate::plan::{Plan, RandomStream};
use crate::results::disk_use::DiskUse;
use crate::results::run_dir::RunDir;
use crate::run::observer::LogFiles;

/// The mean times of a sync from which the seed draws, in microseconds: from a local SSD to a volume in a
/// cloud.
const SYNC_US: [u64; 4] = [500, 1000, 2000, 4000];

/// One disk per node if the plan contains disk faults. Otherwise there are none, and the nodes keep their
/// data in the run directory. The disks are unmounted when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct NodeDisks {
    disks: BTreeMap<NodeId, Arc<Disk>>,
    /// A calibration has the disks, but no faults.
    has_faults: bool,
    run: RunDir,
}

impl NodeDisks {
    pub(crate) fn mount(plan: &Plan, run: &RunDir) -> Result<Self> {
        let mut disks = BTreeMap::new();
        if plan.has_faulty_disks() {
            for node in plan.node_ids() {
                disks.insert(node, Arc::new(mount_disk(plan, run, node)?));
            }
        }
        Ok(Self { disks, has_faults: plan.schedule.needs(Needs::Disks), run: run.clone() })
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&Arc<Disk>> {
        self.disks.get(&node)
    }

    pub(crate) fn all(&self) -> &BTreeMap<NodeId, Arc<Disk>> {
        &self.disks
    }

    /// What the nodes have done with their files.
    pub(crate) fn uses(&self) -> BTreeSet<DiskUse> {
        let all = self.all().values().flat_map(|disk| disk.uses());
        all.map(|(path, operation)| DiskUse::new(&path, operation)).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.disks.is_empty()
    }

    /// Syncs all data that the nodes have written so far, if the plan contains disk faults. This would hide
    /// the bug of a node that never syncs its ID or a key, so it happens only if the description asks for it
    /// (`node.sync_after_boot`).
    pub(crate) fn sync(&self) -> Result<()> {
        self.disks
            .values()
            .try_for_each(|disk| disk.sync().map_err(|error| Error::io("sync", &disk.data(), &error)))
    }

    /// Notes that a node serves, so that its further writes are no part of its boot.
    pub(crate) fn end_boot(&self, node: NodeId) {
        if let Some(disk) = self.get(node) {
            disk.set_booting(false);
        }
    }

    /// Copies the files and journals of all disks with fault injection into the run directory, because the
    /// disks are deleted when the cluster is dropped.
    pub(crate) fn copy_to_run_dir(&self) -> Result<()> {
        for (&node, disk) in &self.disks {
            let data = self.run.data(node);
            let journal = self.run.disk_journal(node);
            // There may be no earlier copy to remove.
            let _ = std::fs::remove_dir_all(&data).and_then(|()| std::fs::create_dir(&data));
            disk.dump_to(&data).map_err(|error| Error::io("copy a disk to", &data, &error))?;
            std::fs::write(&journal, disk.journal()).map_err(|error| Error::io("write", &journal, &error))?;
        }
        Ok(())
    }

    /// Lets a faulty disk copy the log files on it to the standard error of its node. Returns the other log
    /// files.
    pub(crate) fn log_files(&self, system: &System, spec: &NodeSpec) -> Result<LogFiles> {
        let mut elsewhere = Vec::new();
        for path in system.log_files(spec) {
            match self.get(spec.id).zip(path.strip_prefix(&spec.data_dir).ok()) {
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
}

impl Disks for NodeDisks {
    fn disk(&self, node: NodeId) -> Arc<dyn FaultyDisk> {
        Arc::clone(&self.disks[&node]) as Arc<dyn FaultyDisk>
    }

    fn are_faults_in_vain(&self) -> bool {
        self.has_faults && !self.disks.values().any(|disk| disk.has_changed_after_boot())
    }
}

fn mount_disk(plan: &Plan, run: &RunDir, node: NodeId) -> Result<Disk> {
    let at = run.mount_point(node);
    std::fs::create_dir(&at).map_err(|error| Error::io("create", &at, &error))?;
    let at = at.canonicalize().map_err(|error| Error::io("find", &at, &error))?;
    let capacity_mib = plan.system().of_group(plan.topology().group_of(node)).node.disk_mib;
    let disk = Disk::mount(Path::new(disk::DEVICE), &at, u64::from(capacity_mib) << 20)
        .map_err(|error| Error::harness(&error).help(error.help()))?;
    // In a stepped run, a sync takes no time: it completes within the step that has started it.
    let mean_us =
        if plan.stepped { 0 } else { SYNC_US[plan.seed_of(RandomStream::Nodes) as usize % SYNC_US.len()] };
    disk.set_sync_time(
        Duration::from_micros(mean_us),
        nemesis::Rng::new(plan.seed_of(RandomStream::Nodes), node.0.into()),
    );
    Ok(disk)
}
