//! Tests of the disk faults on real processes that write to mounted disks.
//!
//! Each fault is injected and healed on a correct disk, and on a disk that ignores a request. A fault without
//! effect and an incomplete heal must not be reported as installed.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use evidence::history::{NodeId, Outcome};
use nemesis::Rng;
use nemesis::cluster::{ActiveFault, Cluster, ClusterError, Disks, Links, Processes};
use nemesis::faults::{FAULTS, FaultError, Needs, heal};
use nix::unistd::Pid;
use sandbox::disk::{
    Counts, DiskAction, DiskOperation, DiskRule, FaultyDisk, FileId, FileState, Losses, Mode, Pattern,
    ProbeResults, RuleId, Unsynced,
};
use sandbox::net::Sandbox;
use sandbox::os::proc;
use test_runner::tests;

use super::program::{HOUR, Mounted, program, rule};
use crate::common::{assert_outcome, eventually, healed, healed_with_others, inject, injected};

tests!(
    Disks, InSandbox:
    a_power_loss_discards_data_that_was_never_synced,
    a_power_loss_without_unsynced_data_is_recorded_as_a_kill,
    a_power_loss_that_keeps_everything_is_indeterminate,
    a_power_loss_that_discards_too_much_is_indeterminate,
    a_power_loss_affects_a_node_that_is_down,
    a_torn_write_stops_the_node_during_a_sync,
    a_crash_stops_the_node_before_the_selected_operation,
    a_crash_is_skipped_if_its_operation_does_not_occur,
    a_node_that_stops_on_an_error_is_started_by_the_heal,
    every_rule_is_verified_after_injection_and_heal,
    a_rule_that_is_not_armed_is_indeterminate,
    a_rule_that_stays_is_indeterminate_and_removed_by_the_final_heal,
    a_disk_stays_faulty_for_the_other_fault,
    a_node_in_a_slow_sync_is_killed_at_once,
    lost_writes_are_missing_after_the_power_loss,
    a_flipped_bit_is_restored,
    a_flipped_bit_is_restored_in_its_file_after_a_rename,
    a_bit_that_is_not_flipped_is_indeterminate,
    disk_faults_need_disks,
);

/// The operation that a disk reports as successful but does not perform correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    /// A power loss discards nothing.
    PowerLossIgnored,
    /// A power loss discards more than it reports.
    PowerLossDiscardsMore,
    ArmIgnored,
    DisarmIgnored,
    FlipIgnored,
}

struct FlawedDisk {
    mounted: Mounted,
    flaw: Flaw,
}

impl FaultyDisk for FlawedDisk {
    fn is_used(&self) -> bool {
        self.mounted.disk.is_used()
    }

    fn arm(&self, rule: DiskRule) -> RuleId {
        let id = self.mounted.disk.arm(rule);
        if self.flaw == Flaw::ArmIgnored {
            self.mounted.disk.disarm(id);
        }
        id
    }
    fn disarm(&self, id: RuleId) -> u64 {
        if self.flaw == Flaw::DisarmIgnored { self.hits(id) } else { self.mounted.disk.disarm(id) }
    }
    fn disarm_all(&self) -> usize {
        self.mounted.disk.disarm_all()
    }
    fn hits(&self, id: RuleId) -> u64 {
        self.mounted.disk.hits(id)
    }
    fn counts(&self) -> Counts {
        self.mounted.disk.counts()
    }
    fn unsynced(&self, mode: Mode) -> Losses {
        self.mounted.disk.unsynced(mode)
    }
    fn lose_power(&self, mode: Mode, unsynced: Unsynced, rng: &mut Rng) -> Losses {
        match self.flaw {
            Flaw::PowerLossIgnored => self.unsynced(mode),
            Flaw::PowerLossDiscardsMore => {
                let losses = self.unsynced(Mode::Ext4);
                self.mounted.disk.lose_power(Mode::Strict, unsynced, rng);
                losses
            }
            _ => self.mounted.disk.lose_power(mode, unsynced, rng),
        }
    }
    fn file(&self, path: &str) -> Option<FileId> {
        self.mounted.disk.file(path)
    }
    fn path(&self, file: FileId) -> Option<String> {
        self.mounted.disk.path(file)
    }
    fn flip(&self, path: &str, offset: u64, bit: u8) -> Option<u8> {
        if self.flaw == Flaw::FlipIgnored {
            return self.byte(path, offset).ok();
        }
        self.mounted.disk.flip(path, offset, bit)
    }
    fn filled_ranges(&self, path: &str) -> Vec<std::ops::Range<u64>> {
        self.mounted.disk.filled_ranges(path)
    }
    fn files(&self) -> BTreeMap<String, u64> {
        self.mounted.disk.files()
    }
    fn look(&self, paths: &[String]) -> io::Result<Vec<Option<FileState>>> {
        self.mounted.disk.look(paths)
    }
    fn byte(&self, path: &str, offset: u64) -> io::Result<u8> {
        self.mounted.disk.byte(path, offset)
    }
    fn probe(&self, pattern: &Pattern, delay: Duration) -> io::Result<ProbeResults> {
        self.mounted.disk.probe(pattern, delay)
    }
    fn wait_until_frozen(&self, limit: Duration) -> Option<(DiskOperation, String)> {
        self.mounted.disk.wait_until_frozen(limit)
    }
    fn thaw(&self) {
        self.mounted.disk.thaw();
    }
    fn abandon(&self) {
        self.mounted.disk.abandon();
    }
}

/// A cluster whose nodes append to a log. Each node has its own disk.
struct TestCluster {
    script: &'static str,
    disks: BTreeMap<NodeId, Arc<FlawedDisk>>,
    children: BTreeMap<NodeId, Child>,
    has_disks: bool,
}

const SYNCS: &str = "sync .; serve log";
const NEVER_SYNCS: &str = "sync .; serve log unsynced";

impl TestCluster {
    fn new(size: u16, script: &'static str, flaw: Flaw) -> Self {
        let disks =
            (1..=size).map(|node| (NodeId(node), Arc::new(FlawedDisk { mounted: Mounted::new(), flaw })));
        let mut cluster = Self { script, disks: disks.collect(), children: BTreeMap::new(), has_disks: true };
        for node in cluster.nodes() {
            cluster.start(node).expect("a test can start its own binary");
        }
        cluster.wait_for_writes();
        cluster
    }

    /// Waits until every node has written something after this call.
    fn wait_for_writes(&self) {
        for (&node, disk) in &self.disks {
            let before = disk.counts().writes;
            eventually(&format!("a write of {node}"), || disk.counts().writes > before + 1);
        }
    }

    fn log_bytes(&self, node: u16) -> u64 {
        self.disks[&NodeId(node)].files().get("data/log").copied().unwrap_or(0)
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        for node in self.nodes() {
            let _ = self.kill(node);
        }
    }
}

impl Cluster for TestCluster {
    fn nodes(&self) -> Vec<NodeId> {
        self.disks.keys().copied().collect()
    }
    fn leader(&self) -> Option<NodeId> {
        None
    }
    fn processes(&mut self) -> &mut dyn Processes {
        self
    }
    fn links(&mut self) -> Option<&mut dyn Links> {
        None
    }
    fn disks(&mut self) -> Option<&mut dyn Disks> {
        self.has_disks.then_some(self as &mut dyn Disks)
    }
}

impl Disks for TestCluster {
    fn disk(&self, node: NodeId) -> Arc<dyn FaultyDisk> {
        Arc::clone(&self.disks[&node]) as Arc<dyn FaultyDisk>
    }
}

impl Processes for TestCluster {
    fn pid(&self, node: NodeId) -> Option<Pid> {
        self.children.get(&node).map(|child| Pid::from_raw(child.id().try_into().expect("pids fit")))
    }
    fn kill(&mut self, node: NodeId) -> Result<String, ClusterError> {
        let mut child = self.children.remove(&node).ok_or(ClusterError::Down(node))?;
        child.kill().expect("a child that was not reaped can be signalled");
        loop {
            self.disks[&node].abandon();
            if let Some(status) = child.try_wait().expect("it is our child") {
                if status.signal() != Some(9) {
                    return Err(ClusterError::Down(node));
                }
                return Ok("signal 9 (SIGKILL)".to_owned());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    fn start(&mut self, node: NodeId) -> Result<Pid, ClusterError> {
        if let Some(child) = self.children.get_mut(&node)
            && child.try_wait().expect("it is our child").is_none()
        {
            return Err(ClusterError::Up(node));
        }
        let mut command = program(&self.disks[&node].mounted.disk.data(), self.script);
        let child = command.stdout(Stdio::null()).spawn().expect("a test can start its own binary");
        self.children.insert(node, child);
        Ok(self.pid(node).expect("it was just started"))
    }
    fn pause(&mut self, _: NodeId) -> Result<(), ClusterError> {
        unreachable!("disk faults pause no node")
    }
    fn resume(&mut self, node: NodeId) -> Result<(), ClusterError> {
        nix::sys::signal::kill(self.pid(node).expect("it is up"), nix::sys::signal::Signal::SIGCONT)
            .expect("the signal is sent");
        Ok(())
    }
}

fn a_power_loss_discards_data_that_was_never_synced(_: &Sandbox) {
    let mut cluster = TestCluster::new(3, NEVER_SYNCS, Flaw::None);
    let before = cluster.pid(NodeId(2)).expect("n2 is up");
    let (receipt, mut active) = injected(&mut cluster, "power-loss:mode=ext4", &[1, 2]);
    assert_outcome(&receipt, Outcome::Installed, "n1 files through the mount: data/log: ");
    assert_outcome(&receipt, Outcome::Installed, " bytes → absent");
    assert_outcome(&receipt, Outcome::Installed, "n2 disk journal data/log: ");
    assert_outcome(&receipt, Outcome::Installed, &format!("n2 /proc/{before}/stat: ended"));
    assert_eq!((cluster.log_bytes(1), cluster.log_bytes(2)), (0, 0));
    assert!(cluster.log_bytes(3) > 0, "n3 was no target");
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, &format!("a new process; before: pid {before}"));
    assert!(active.is_empty());
    cluster.wait_for_writes();
}

fn a_power_loss_without_unsynced_data_is_recorded_as_a_kill(_: &Sandbox) {
    // The node syncs after each write, so it has no unsynced data between a sync and the next write.
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
    let disk = Arc::clone(&cluster.disks[&NodeId(1)]);
    // Stop the node before its next write. At that time, the node has synced its previous write.
    disk.arm(DiskRule { times: Some(1), ..rule(DiskOperation::Write, "*", DiskAction::Freeze) });
    assert!(disk.wait_until_frozen(Duration::from_secs(10)).is_some());
    let (receipt, _) = injected(&mut cluster, "power-loss:mode=ext4", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "n1 disk journal: no unsynced data");
    assert_outcome(&receipt, Outcome::Installed, "the power loss had the same effect as a kill");
    assert_outcome(&receipt, Outcome::Installed, "none changed");
}

fn a_power_loss_that_keeps_everything_is_indeterminate(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, NEVER_SYNCS, Flaw::PowerLossIgnored);
    let (receipt, _) = injected(&mut cluster, "power-loss:mode=ext4", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "n1 files through the mount: 1 files, none changed");
}

fn a_power_loss_that_discards_too_much_is_indeterminate(_: &Sandbox) {
    // In ext4 mode, the sync of the log also makes the name of the file durable. In strict mode, only a sync
    // of the directory makes the name durable.
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::PowerLossDiscardsMore);
    let (receipt, _) = injected(&mut cluster, "power-loss:mode=ext4", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "bytes → absent");
}

fn a_power_loss_affects_a_node_that_is_down(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, NEVER_SYNCS, Flaw::None);
    cluster.kill(NodeId(1)).expect("it is up");
    assert!(cluster.log_bytes(1) > 0, "a kill loses nothing");
    let (receipt, active) = injected(&mut cluster, "power-loss", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "n1 processes: already down");
    assert_eq!(cluster.log_bytes(1), 0);
    assert!(active.is_empty(), "the fault that killed the node starts it");
}

fn a_torn_write_stops_the_node_during_a_sync(_: &Sandbox) {
    for (survive_percent, outcome) in [(0, "0 → 0"), (100, "same")] {
        let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
        let text = format!("torn-write:mode=ext4:nth=1:survive_percent={survive_percent}:unit=sector");
        let (receipt, mut active) = injected(&mut cluster, &text, &[1]);
        assert_outcome(&receipt, Outcome::Installed, "n1 disk journal: stopped before fsync of log");
        assert_outcome(&receipt, Outcome::Installed, "n1 disk journal data/log: 1 unsynced page");
        let bytes = cluster.log_bytes(1);
        assert_eq!(bytes % 16, 0, "records are complete, because sectors contain complete ones: {outcome}");
        healed(&mut cluster, &mut active);
        cluster.wait_for_writes();
    }
}

fn a_crash_stops_the_node_before_the_selected_operation(_: &Sandbox) {
    let mut cluster = TestCluster::new(2, SYNCS, Flaw::None);
    let text = "disk-crash:operation=write:path=lo?:nth=3:unsynced=lost:mode=ext4";
    let (receipt, mut active) = injected(&mut cluster, text, &[1]);
    assert_outcome(&receipt, Outcome::Installed, "n1 disk journal: stopped before write of log");
    assert_outcome(&receipt, Outcome::Installed, "n1 waitid: signal 9 (SIGKILL)");
    let bytes = cluster.log_bytes(1);
    healed(&mut cluster, &mut active);
    assert!(active.is_empty());
    cluster.wait_for_writes();
    assert!(cluster.log_bytes(1) > bytes, "the node continues to write");
}

fn a_crash_is_skipped_if_its_operation_does_not_occur(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
    let (receipt, active) = injected(&mut cluster, "disk-crash:operation=rename:path=*:nth=1", &[1]);
    assert_outcome(&receipt, Outcome::Skipped, "the node made no rename call within 3s");
    assert!(active.is_empty());
    cluster.wait_for_writes();
}

fn a_node_that_stops_on_an_error_is_started_by_the_heal(_: &Sandbox) {
    for text in [
        "disk-eio:operation=write:nth=1:times=1:percent=100:path=log",
        "fsync-error:nth=2:times=1:pages=clean:path=*",
        "disk-full:path=*",
    ] {
        let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
        let (receipt, mut active) = injected(&mut cluster, text, &[1]);
        assert_outcome(&receipt, Outcome::Installed, "n1 probe on the disk: create ");
        let pid = cluster.pid(NodeId(1)).expect("it is not reaped");
        eventually("its end", || {
            !proc::stat(pid).expect("/proc is readable").is_some_and(proc::Stat::is_alive)
        });
        let receipt = healed(&mut cluster, &mut active);
        assert_outcome(&receipt, Outcome::Installed, "n1 disk journal: affected operations of the node: 1");
        assert_outcome(&receipt, Outcome::Installed, "n1 processes: had stopped by itself");
        assert_outcome(&receipt, Outcome::Installed, "n1 probe on the disk: create ok, write ok, fsync ok");
        assert!(active.is_empty());
        cluster.wait_for_writes();
    }
}

/// Faults for paths that the node does not use, so the node keeps running. The second text of each pair is
/// the expected evidence.
const RULES: [(&str, &str); 6] = [
    ("disk-eio:operation=read:path=x*:nth=9", "read EIO"),
    ("disk-eio:operation=write:path=x*:nth=1", "write EIO"),
    ("disk-eio:operation=fsync:path=x*:nth=1", "fsync EIO"),
    ("fsync-error:path=x*", "fsync EIO"),
    ("disk-full:path=x*", "write ENOSPC"),
    ("slow-fsync:path=x*:delay_ms=100", "fsync ok in 1"),
];

fn every_rule_is_verified_after_injection_and_heal(_: &Sandbox) {
    let mut cluster = TestCluster::new(2, SYNCS, Flaw::None);
    for (text, seen) in RULES {
        let (receipt, mut active) = injected(&mut cluster, text, &[2]);
        assert_outcome(&receipt, Outcome::Installed, seen);
        assert!(receipt.evidence.iter().all(|evidence| evidence.node == Some(NodeId(2))));
        let receipt = healed(&mut cluster, &mut active);
        assert_outcome(&receipt, Outcome::Installed, "of the node: 0, so the fault had no effect");
        assert_outcome(&receipt, Outcome::Installed, "n2 probe on the disk: create ok, write ok, fsync ok");
        assert_outcome(&receipt, Outcome::Installed, "n2 processes: kept running");
        assert!(active.is_empty());
    }
}

fn a_rule_that_is_not_armed_is_indeterminate(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::ArmIgnored);
    for (text, _) in RULES {
        let (receipt, _) = injected(&mut cluster, text, &[1]);
        assert_outcome(&receipt, Outcome::Indeterminate, "create ok, write ok, fsync ok");
    }
}

fn a_rule_that_stays_is_indeterminate_and_removed_by_the_final_heal(_: &Sandbox) {
    for (text, seen) in RULES {
        let mut cluster = TestCluster::new(1, SYNCS, Flaw::DisarmIgnored);
        let (_, mut active) = injected(&mut cluster, text, &[1]);
        let receipt = healed(&mut cluster, &mut active);
        assert_outcome(&receipt, Outcome::Indeterminate, seen);
        let receipt = heal::everything(&mut cluster, &[].into()).expect("the cluster does not refuse");
        assert_outcome(&receipt, Outcome::Installed, "remaining disk faults that were removed: 1");
        let probe = cluster.disks[&NodeId(1)].probe(&Pattern::new("x*"), Duration::ZERO).expect("it answers");
        assert_eq!((probe.create, probe.write, probe.sync, probe.read), (Ok(()), Ok(()), Ok(()), Ok(())));
    }
}

fn a_disk_stays_faulty_for_the_other_fault(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
    let (_, mut first) = injected(&mut cluster, "fsync-error:path=x*", &[1]);
    let (_, mut second) = injected(&mut cluster, "disk-full:path=x*", &[1]);
    let receipt = healed_with_others(&mut cluster, &mut first, &second);
    assert_outcome(&receipt, Outcome::Installed, "n1 nemesis: the disk is still affected by another fault");
    let probe = cluster.disks[&NodeId(1)].probe(&Pattern::new("x*"), Duration::ZERO).expect("it answers");
    assert_eq!(probe.create, Err(nix::errno::Errno::ENOSPC));
    healed(&mut cluster, &mut second);
}

fn a_node_in_a_slow_sync_is_killed_at_once(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
    let disk = Arc::clone(&cluster.disks[&NodeId(1)]);
    // Arm the rule of `slow-fsync` directly, with a delay of an hour. The injection of `slow-fsync` would
    // itself wait for a slow sync.
    let id = disk.arm(rule(DiskOperation::Fsync, "log", DiskAction::Delay(HOUR)));
    let mut active = ActiveFault::default();
    active.disk_rules.insert((NodeId(1), id), Pattern::new("log"));
    eventually("a slow sync", || disk.hits(id) > 0);
    let (receipt, mut killed) = injected(&mut cluster, "kill", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "n1 waitid: signal 9 (SIGKILL)");
    healed(&mut cluster, &mut killed);
    eventually("a slow sync", || disk.hits(id) > 1);
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, "n1 processes: kept running");
    cluster.wait_for_writes();
}

fn lost_writes_are_missing_after_the_power_loss(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
    let (receipt, mut active) = injected(&mut cluster, "lost-write:syncs=10:path=*:mode=ext4", &[1]);
    assert_outcome(&receipt, Outcome::Installed, " syncs of the node wrote nothing");
    assert_outcome(&receipt, Outcome::Installed, "n1 files through the mount: data/log: ");
    healed(&mut cluster, &mut active);
    assert!(active.is_empty());
    cluster.wait_for_writes();

    let mut cluster = TestCluster::new(1, SYNCS, Flaw::PowerLossIgnored);
    let (receipt, _) = injected(&mut cluster, "lost-write:syncs=10:path=*:mode=ext4", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "none changed");
}

fn a_flipped_bit_is_restored(_: &Sandbox) {
    let mut cluster = TestCluster::new(2, SYNCS, Flaw::None);
    let before = cluster.pid(NodeId(1)).expect("n1 is up");
    let (receipt, mut active) = injected(&mut cluster, "bit-flip:path=log", &[1]);
    assert_outcome(&receipt, Outcome::Installed, "n1 files through the mount: data/log: byte ");
    assert_outcome(&receipt, Outcome::Installed, "n1 files through the mount: 1 changed");
    let flip = active.flips.first().expect("a bit is turned").clone();
    let disk = Arc::clone(&cluster.disks[&NodeId(1)]);
    assert_eq!(disk.byte("data/log", flip.offset).expect("it is read"), flip.turned);
    assert_ne!(cluster.pid(NodeId(1)), Some(before), "it was restarted, so that it reads the changed file");
    let receipt = healed(&mut cluster, &mut active);
    assert_outcome(&receipt, Outcome::Installed, &format!("byte {} {:#04x} → ", flip.offset, flip.turned));
    let expected = b"0123456789abcdef"[(flip.offset % 16) as usize];
    assert_eq!(disk.byte("data/log", flip.offset).expect("it is read"), expected);
    assert!(active.is_empty());
    cluster.wait_for_writes();
}

/// Nodes replace a snapshot by renaming a new file to the path of the old snapshot. In this test, the new
/// file is a copy of the old file. So a heal that searched for the old file by its path would change the
/// wrong file.
fn a_flipped_bit_is_restored_in_its_file_after_a_rename(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
    let (_, mut active) = injected(&mut cluster, "bit-flip:path=log", &[1]);
    let flip = active.flips.first().expect("a bit is turned").clone();
    let disk = Arc::clone(&cluster.disks[&NodeId(1)]);
    disk.mounted.run("cp log new; mv log old; mv new log");
    healed(&mut cluster, &mut active);
    let byte = |path| disk.byte(path, flip.offset).expect("it is read");
    assert_eq!((byte("data/old"), byte("data/log")), (flip.turned ^ (1 << flip.bit), flip.turned));
}

fn a_bit_that_is_not_flipped_is_indeterminate(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::FlipIgnored);
    let (receipt, _) = injected(&mut cluster, "bit-flip:path=log", &[1]);
    assert_outcome(&receipt, Outcome::Indeterminate, "n1 files through the mount: 0 changed");
    let (receipt, _) = injected(&mut cluster, "bit-flip:path=nothing", &[1]);
    assert_outcome(&receipt, Outcome::Skipped, "n1 nemesis: no file that matches `nothing` has any content");
}

fn disk_faults_need_disks(_: &Sandbox) {
    let mut cluster = TestCluster::new(1, SYNCS, Flaw::None);
    cluster.has_disks = false;
    let on_disks = FAULTS.iter().filter(|fault| fault.needs == Needs::Disks).collect::<Vec<_>>();
    assert_eq!(on_disks.len(), 10);
    for fault in on_disks {
        let (result, _) = inject(&mut cluster, fault.name, &[1]);
        assert!(matches!(result, Err(FaultError::Unsupported(Needs::Disks))), "{}", fault.name);
    }
}
