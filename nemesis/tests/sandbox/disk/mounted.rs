//! Tests of the faulty disk as programs see it: separate processes access the disk through the kernel.
//!
//! Each test of a rule fails if the rule does nothing, affects more than it should, or stays active after it
//! is disarmed.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use nemesis::Rng;
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use sandbox::disk::{DiskAction, DiskOperation, DiskRule, FaultyDisk, Mode, Pattern, Unsynced};
use sandbox::net::Sandbox;
use test_runner::{again, tests};

use super::program::{HOUR, KILLED_HARNESS, Mounted, rule};
use crate::common::eventually;

tests!(
    Disks, InSandbox:
    files_behave_as_on_any_disk,
    mappings_locks_and_preallocation_work,
    a_full_disk_does_not_lose_mapped_pages,
    a_power_loss_discards_unsynced_data,
    names_need_a_directory_sync_in_strict_mode,
    a_rule_affects_only_its_operation_and_path,
    data_of_a_lying_sync_is_lost_at_the_next_power_loss,
    a_sync_after_a_failed_sync_does_not_save_its_pages,
    a_slow_sync_takes_the_requested_time_and_blocks_no_other_operation,
    a_process_that_waits_for_a_slow_sync_can_be_killed,
    a_slow_sync_shows_the_names_that_the_stepper_assumes,
    a_disk_notices_that_its_server_has_ended,
    a_freeze_stops_its_operation_and_all_later_ones,
    a_flipped_bit_is_read_and_survives_a_power_loss,
    a_write_beyond_the_capacity_fails_and_is_counted,
    a_dump_contains_the_files_that_programs_see,
    a_dropped_disk_leaves_no_mount,
    a_killed_harness_leaves_no_process_and_no_mount,
    a_directory_can_be_listed_while_files_are_removed,
);

fn lose(mounted: &Mounted, mode: Mode) -> String {
    mounted.disk.lose_power(mode, Unsynced::Lost, &mut Rng::new(1, 1)).to_string()
}

fn files_behave_as_on_any_disk(_: &Sandbox) {
    let mounted = Mounted::new();
    let output = mounted
        .run("write log 0 hello; append log _world; cat log; cut log 3; cat log; write log 5 x; cat log");
    assert_eq!(output, "hello_world\nhel\nhel\0\0x");
    let output = mounted.run("mkdir d; write d/a 0 1; mv d/a b; ls; cat b; rm b; ls; cat b; rm d; mkdir d");
    assert_eq!(output, "b d log\n1\nd log\ncat b: ENOENT\nrm d: EISDIR\nmkdir d: EEXIST");
    // 3 MB are more than the kernel writes in one request.
    assert_eq!(mounted.run("fill big 3000000 z; cat big").len(), 3_000_000);
}

fn mappings_locks_and_preallocation_work(_: &Sandbox) {
    let mounted = Mounted::new();
    assert_eq!(
        mounted.run("allocate log 4096; map log mapped; write log 6 !; cat log").trim_end_matches('\0'),
        "mapped!"
    );
    assert_eq!(lose(&mounted, Mode::Ext4), "data/log: 1 unsynced page lost, size unchanged");
    assert_eq!(
        mounted.run("cat log").trim_end_matches('\0'),
        "mapped",
        "msync is a sync, the write after it is not"
    );
    let mut holder = mounted.spawn("lock LOCK; print held; sleep");
    wait_for(&mut holder, "held");
    assert_eq!(mounted.run("lock LOCK"), "lock LOCK: EAGAIN");
    holder.kill().expect("it sleeps");
    holder.wait().expect("it is our child");
    assert_eq!(mounted.run("lock LOCK"), "");
}

fn a_full_disk_does_not_lose_mapped_pages(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.run("allocate log 4096");
    mounted.disk.arm(rule(DiskOperation::Write, "*", DiskAction::Fail(Errno::ENOSPC)));
    assert_eq!(mounted.run("map log mapped; append log x"), "append log x: ENOSPC");
    assert_eq!(mounted.run("cat log").trim_end_matches('\0'), "mapped");
    mounted.disk.arm(rule(DiskOperation::Write, "*", DiskAction::Fail(Errno::EIO)));
    assert_eq!(mounted.run("map log again"), "map log again: EIO");
}

fn a_power_loss_discards_unsynced_data(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.run("write log 0 synced; sync log; append log _and_not; write other 0 x; print done");
    let paths = ["data/log".to_owned(), "data/other".to_owned()];
    let before = mounted.disk.look(&paths).expect("files are read");
    let lost = lose(&mounted, Mode::Ext4);
    assert_eq!(
        lost,
        "data/log: 1 unsynced page lost, 14 → 6 bytes; data/other: 1 unsynced page lost, 1 → 0 bytes; \
         data/other: unsynced creation undone"
    );
    let after = mounted.disk.look(&paths).expect("files are read");
    assert_eq!(
        before.iter().map(|seen| seen.map(|seen| seen.bytes)).collect::<Vec<_>>(),
        [Some(14), Some(1)]
    );
    assert_eq!(after.iter().map(|seen| seen.map(|seen| seen.bytes)).collect::<Vec<_>>(), [Some(6), None]);
    assert_eq!(mounted.run("cat log; ls"), "synced\nlog");
}

fn names_need_a_directory_sync_in_strict_mode(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.run("write a 0 1; sync a; sync .; write b 0 2; sync b");
    assert_eq!(lose(&mounted, Mode::Strict), "data/b: unsynced creation undone");
    assert_eq!(mounted.run("ls; cat a"), "a\n1");
    mounted.run("write b 0 2; sync b");
    assert_eq!(lose(&mounted, Mode::Ext4), "no unsynced data");
    assert_eq!(mounted.run("ls; cat b"), "a b\n2");
}

fn a_rule_affects_only_its_operation_and_path(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.run("write a.wal 0 1; write b 0 2");
    let probe =
        |pattern: &str| mounted.disk.probe(&Pattern::new(pattern), Duration::ZERO).expect("it answers");
    let id = mounted
        .disk
        .arm(DiskRule { skip: 1, ..rule(DiskOperation::Write, "*.wal", DiskAction::Fail(Errno::ENOSPC)) });
    assert_eq!(probe("*.wal").write, Err(Errno::ENOSPC));
    assert_eq!((probe("*.wal").sync, probe("*.wal").create, probe("other").write), (Ok(()), Ok(()), Ok(())));
    let output = mounted.run("write b 0 3; write a.wal 0 4; write a.wal 0 5; sync a.wal; cat a.wal");
    assert_eq!(
        output, "write a.wal 0 5: ENOSPC\n4",
        "the first write is skipped, and probes are not counted"
    );
    assert_eq!(mounted.disk.hits(id), 1);
    assert_eq!(mounted.disk.disarm(id), 1);
    assert_eq!(probe("*.wal").write, Ok(()));
    assert_eq!(mounted.run("write a.wal 0 6; cat a.wal"), "6");
    mounted.disk.arm(rule(DiskOperation::Read, "*", DiskAction::Fail(Errno::EIO)));
    assert_eq!(mounted.run("cat b"), "cat b: EIO");
    assert_eq!(probe("*").read, Err(Errno::EIO));
    assert_eq!(mounted.disk.disarm_all(), 1);
    assert_eq!(mounted.run("cat b"), "3");
}

fn data_of_a_lying_sync_is_lost_at_the_next_power_loss(_: &Sandbox) {
    let mounted = Mounted::new();
    let id =
        mounted.disk.arm(DiskRule { times: Some(1), ..rule(DiskOperation::Fsync, "*", DiskAction::Lie) });
    assert_eq!(mounted.run("write log 0 one; sync log; cat log"), "one");
    assert_eq!(mounted.disk.counts().dropped_pages, 1);
    assert_eq!(mounted.disk.disarm(id), 1);
    assert_eq!(mounted.run("write other 0 two; sync other"), "");
    lose(&mounted, Mode::Ext4);
    assert_eq!(mounted.run("cat other; cat log; print end"), "two\n\nend");
}

fn a_sync_after_a_failed_sync_does_not_save_its_pages(_: &Sandbox) {
    for (action, left) in
        [(DiskAction::FailAndForget(Errno::EIO), "\0\0\0"), (DiskAction::Fail(Errno::EIO), "one")]
    {
        let mounted = Mounted::new();
        mounted.disk.arm(DiskRule { times: Some(1), ..rule(DiskOperation::Fsync, "*", action) });
        assert_eq!(mounted.run("write log 0 one; sync log; sync log; cat log"), "sync log: EIO\none");
        lose(&mounted, Mode::Ext4);
        assert_eq!(mounted.run("cat log"), left, "{action:?}");
    }
}

fn a_slow_sync_takes_the_requested_time_and_blocks_no_other_operation(_: &Sandbox) {
    let mounted = Mounted::new();
    let delay = Duration::from_millis(100);
    let id = mounted.disk.arm(rule(DiskOperation::Fsync, "*", DiskAction::Delay(delay)));
    let slow = mounted.disk.probe(&Pattern::new("*"), delay).expect("it answers");
    assert!(slow.sync_time >= delay, "{:?}", slow.sync_time);
    mounted.disk.disarm(id);

    let id = mounted.disk.arm(rule(DiskOperation::Fsync, "*", DiskAction::Delay(HOUR)));
    let mut child = mounted.spawn("write log 0 x; print wrote; sync log; print synced");
    let mut output = wait_for(&mut child, "wrote");
    eventually("the sync", || mounted.disk.hits(id) > 0);
    assert_eq!(mounted.run("write other 0 y; cat other"), "y");
    assert!(mounted.disk.unsynced(Mode::Ext4).to_string().contains("data/log"));
    // Disarming the rule ends the delay.
    mounted.disk.disarm(id);
    std::io::Read::read_to_string(&mut output, &mut String::new()).expect("text");
    child.wait().expect("it is our child");
    assert!(!mounted.disk.unsynced(Mode::Ext4).files.iter().any(|file| file.path == "data/log"));
    assert_eq!(mounted.disk.probe(&Pattern::new("*"), Duration::ZERO).expect("it answers").sync, Ok(()));
}

fn a_process_that_waits_for_a_slow_sync_can_be_killed(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.disk.arm(rule(DiskOperation::Fsync, "*", DiskAction::Delay(HOUR)));
    let mut child = mounted.spawn("write log 0 x; print wrote; sync log");
    wait_for(&mut child, "wrote");
    child.kill().expect("it is our child");
    eventually("its end", || {
        mounted.disk.abandon();
        child.try_wait().expect("it is our child").is_some()
    });
    assert_eq!(mounted.disk.unsynced(Mode::Ext4).files.len(), 1, "an abandoned sync saves nothing");
}

/// `nemesis/sandbox/src/time/skew/assumptions.rs` explains what depends on these names of kernel functions
/// and threads.
fn a_slow_sync_shows_the_names_that_the_stepper_assumes(_: &Sandbox) {
    let mounted = Mounted::new();
    let id = mounted.disk.arm(rule(DiskOperation::Fsync, "*", DiskAction::Delay(HOUR)));
    let mut child = mounted.spawn("write log 0 x; sync log");
    eventually("the sync", || mounted.disk.hits(id) > 0);
    // No pid is used, because `/proc` may belong to an outer pid namespace.
    let shows = |directory: &str, file: &str, name: &str| {
        let mut tasks = fs::read_dir(directory).expect("/proc is mounted").flatten();
        tasks.any(|task| fs::read_to_string(task.path().join(file)).is_ok_and(|text| text.contains(name)))
    };
    eventually("the wait for the reply", || shows("/proc", "wchan", "request_wait_answer"));
    eventually("the wait for a request", || shows("/proc/self/task", "wchan", "fuse_dev"));
    for name in ["fuser-0", "disk-delay"] {
        eventually(name, || shows("/proc/self/task", "comm", name));
    }
    mounted.disk.disarm(id);
    child.wait().expect("it is our child");
}

fn a_disk_notices_that_its_server_has_ended(_: &Sandbox) {
    let mounted = Mounted::new();
    assert!(mounted.disk.is_served());

    let data = mounted.disk.data();
    umount2(data.parent().expect("the mount point"), MntFlags::MNT_FORCE).expect("it is our mount");
    eventually("the end of the server", || !mounted.disk.is_served());
}

fn a_freeze_stops_its_operation_and_all_later_ones(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.run("write log 0 old; sync log; sync .");
    mounted.disk.arm(DiskRule {
        skip: 1,
        times: Some(1),
        ..rule(DiskOperation::Rename, "*.tmp", DiskAction::Freeze)
    });
    assert_eq!(mounted.disk.wait_until_frozen(Duration::from_millis(20)), None);
    let mut child =
        mounted.spawn("write a.tmp 0 1; mv a.tmp a; write b.tmp 0 2; sync b.tmp; mv b.tmp b; write c 0 3");
    let frozen = mounted.disk.wait_until_frozen(Duration::from_secs(10));
    assert_eq!(frozen, Some((DiskOperation::Rename, "b.tmp".to_owned())));
    // Until the rename ends, no other process can access the directory, because the kernel keeps the
    // directory locked.
    child.kill().expect("it is our child");
    eventually("its end", || {
        mounted.disk.abandon();
        child.try_wait().expect("it is our child").is_some()
    });
    lose(&mounted, Mode::Ext4);
    mounted.disk.thaw();
    assert_eq!(mounted.run("ls; cat b.tmp; write c 0 3; cat c"), "a b.tmp log\n2\n3");
}

fn a_flipped_bit_is_read_and_survives_a_power_loss(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.run("write log 0 abc; sync log");
    assert_eq!(mounted.disk.byte("data/log", 1).expect("it is read"), b'b');
    assert_eq!(mounted.disk.flip("data/log", 1, 0), Some(b'c'));
    assert_eq!(mounted.disk.flip("data/log", 3, 0), None, "there are three bytes");
    assert_eq!(mounted.disk.byte("data/log", 1).expect("it is read"), b'c');
    assert_eq!(mounted.run("cat log"), "acc");
    lose(&mounted, Mode::Strict);
    lose(&mounted, Mode::Ext4);
    let mounted = Mounted::new();
    mounted.run("write log 0 abc; sync log; sync .; write log 2 d");
    mounted.disk.flip("data/log", 0, 1);
    mounted.disk.flip("data/log", 2, 0);
    lose(&mounted, Mode::Strict);
    assert_eq!(
        mounted.run("cat log"),
        "cbc",
        "the byte that was not durable is lost, and its flipped bit too"
    );
}

fn a_write_beyond_the_capacity_fails_and_is_counted(_: &Sandbox) {
    let mounted = Mounted::with_capacity(64 << 10);
    let output = mounted.run("fill log 100000 z");
    assert_eq!(output, "fill log 100000 z: ENOSPC");
    assert!(mounted.disk.refused_by_capacity() >= 1);
    assert_eq!(mounted.run("rm log; sync .; write log 0 x; cat log"), "x", "deleting a file frees its space");
}

fn a_dump_contains_the_files_that_programs_see(_: &Sandbox) {
    let mounted = Mounted::new();
    mounted.run("mkdir d; write d/a 0 1; write b 0 2; sync b");
    let to = tempfile::tempdir().expect("a temporary directory");
    mounted.disk.dump_to(to.path()).expect("it can be written");
    assert_eq!(fs::read_to_string(to.path().join("d/a")).expect("it is there"), "1");
    assert_eq!(fs::read_to_string(to.path().join("b")).expect("it is there"), "2");
    assert!(
        mounted.disk.journal().contains("data/b: writes 1, written bytes 1, syncs 1,"),
        "{}",
        mounted.disk.journal()
    );
}

fn a_dropped_disk_leaves_no_mount(_: &Sandbox) {
    let mounts = || fs::read_to_string("/proc/self/mountinfo").expect("it is readable");
    let mounted = Mounted::new();
    let at = mounted.at.path().display().to_string();
    assert!(mounts().contains(&at));
    // The mount is removed even if a process still has a file open on the disk. The kernel keeps the detached
    // file system for this process.
    let mut holder = mounted.spawn("lock LOCK; print held; sleep");
    wait_for(&mut holder, "held");
    drop(mounted);
    assert!(!mounts().contains(&at));
    holder.kill().expect("it sleeps");
    holder.wait().expect("it is our child");
}

fn a_directory_can_be_listed_while_files_are_removed(_: &Sandbox) {
    let mounted = Mounted::new();
    let writes =
        (0..300).map(|number| format!("write some-longer-name-to-need-several-calls-{number:04} 0 x"));
    mounted.run(&writes.collect::<Vec<_>>().join(";"));
    // `rm` lists some of the files and removes them before it lists the next files.
    let removed = Command::new("rm").arg("-r").arg(mounted.disk.data()).status().expect("`rm` is installed");
    assert!(!mounted.disk.data().exists() && removed.success());
}

/// In this test, a program waits for a reply from its disk. Only the killed harness could send this reply.
fn a_killed_harness_leaves_no_process_and_no_mount(_: &Sandbox) {
    for end in ["outside", "killed"] {
        let mut child =
            again(KILLED_HARNESS).arg(end).stdout(Stdio::piped()).spawn().expect("its own binary");
        let mut output = std::io::BufReader::new(child.stdout.take().expect("it is piped"));
        let mut line = || {
            let mut line = String::new();
            std::io::BufRead::read_line(&mut output, &mut line).expect("text");
            line.trim().to_owned()
        };
        let at = line();
        assert_eq!(line(), "ready");
        if end == "outside" {
            child.kill().expect("it is our child");
        }
        child.wait().expect("it is our child");
        // The pipe is closed when every process that has the pipe open has exited. One of these processes is
        // the program that waits for its disk.
        let (sender, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            std::io::Read::read_to_string(&mut output, &mut String::new()).expect("text");
            sender.send(())
        });
        ended.recv_timeout(Duration::from_secs(10)).expect("every process has ended");
        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("it is readable");
        assert!(!mounts.contains(&at));
        fs::remove_dir(&at).expect("nothing is mounted on it, and nothing is in it");
    }
}

/// Waits for the first line of a program's output, which must be `line`. Returns the rest of the output.
#[track_caller]
fn wait_for(child: &mut std::process::Child, line: &str) -> impl std::io::Read + use<> {
    let mut output = std::io::BufReader::new(child.stdout.take().expect("it is piped"));
    let mut first = String::new();
    std::io::BufRead::read_line(&mut output, &mut first).expect("text");
    assert_eq!(first.trim(), line);
    output
}
