//! Runs on the faulty disk: what survives a crash, what does not, and when a disk fault proves nothing.

use std::fs;

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, QUICK, assert_contains, with_subclass, with_toy, with_toy_on_disk};

const TEST: &str = "test --system mine.toml --mode stepped --seed 1 --rate 20 --scenario ./steps.toml";
const POWER_LOSS: &str = "until 30 answers; power-loss all; until injected";

fn require_stepped_disks() {
    require(Needs::Disks);
    require(Needs::Steps);
}

#[apply(case)]
fn correct_raft_survives_all_disk_faults() {
    require(Needs::Disks);
    let checkout = Checkout::new();
    let all = "power-loss,torn-write,disk-crash,disk-eio,fsync-error,disk-full,slow-fsync";
    checkout.run(0, &format!("test --seed 3 --rate 50 --time-limit 30 --faults {all}"));
}

#[apply(case)]
fn a_missing_fsync_survives_kills_but_not_a_power_loss() {
    require_stepped_disks();
    let checkout = Checkout::new();
    let test = format!("{QUICK} --bug no-fsync");
    checkout.write_steps(3, "wait 1; kill all");
    checkout.run(0, &test);

    checkout.write_steps(3, "wait 1; power-loss:mode=ext4 all");
    checkout.run(1, &test);
    // The power loss also discards the votes of the last seconds.
    checkout.assert_verdicts("invalid", &["monotone"]);
    let node = checkout.path("results/latest/nodes/n1");
    assert!(fs::read_dir(node.join("data")).expect("the disks of a failed run are kept").count() > 0);
    assert!(node.join("disk.log").is_file());
}

#[apply(case)]
fn a_disk_hangs_until_the_heal_under_large_values() {
    require_stepped_disks();
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 0.5; disk-hang n1; wait 1; heal");
    checkout.run(0, "test --scenario ./steps.toml --mode stepped --seed 1 --workload fresh-register --rate 10 --value-bytes 20000");
    let history = checkout.read("results/latest/history.jsonl");
    assert_eq!(history.matches("has not returned from its fsync").count(), 2);
    let node = checkout.path("results/latest/nodes/n1");
    assert!(
        !node.join("disk").exists() && !node.join("data").exists(),
        "the disks of a valid run are deleted"
    );
}

#[apply(case)]
fn overlapping_faults_on_one_disk_are_healed_without_a_doubt() {
    require_stepped_disks();
    let checkout = Checkout::new();
    // n2 is down, so `disk-crash` keeps n1 frozen while it waits. Later, n3 meets its error as soon as it
    // resumes.
    let steps = "slow-fsync:delay_ms=10 n1; wait 0.3; kill n2; disk-crash:operation=fsync:nth=1 n1+n2; wait 2; heal; wait 4; \
        pause n3; disk-eio:operation=write:nth=1:percent=100 n3; wait 1; heal";
    checkout.write_steps(5, steps);
    checkout.run(0, QUICK);
    assert!(checkout.events("unexpected-exit").iter().all(|exit| exit["node"] != "n1"));
}

#[apply(case)]
fn a_crash_at_a_restart_hits_the_node_and_not_the_files_of_its_description() {
    require_stepped_disks();
    // The node changes its file, so the harness must write it again.
    let script = "
assert open('given').read() == 'text'
for name in 'own', 'given':
    with open(name, 'w') as file: file.write('mine'); file.flush(); os.fsync(file.fileno())";
    let checkout = with_toy_on_disk("node.files.'{data}/given' = 'text'", script);
    checkout.write_steps(3,
        "power-loss n3; until injected; disk-crash:operation=any:nth=1 n3; heal 1; until injected; heal; wait 1",
    );
    checkout.run(0, TEST);
    let crash = checkout.events("fault").into_iter().find(|event| event["fault"] == "disk-crash");
    assert!(crash.as_ref().is_some_and(|event| event.to_string().contains(" of own")), "{crash:?}");
}

#[apply(case)]
fn a_flipped_bit_hits_the_records_of_a_log_and_neither_its_last_ones_nor_the_zeros_after_them() {
    require_stepped_disks();
    let script = "
if not os.path.exists('log'):
    with open('log', 'wb') as file: file.seek(1 << 23); file.write(b'x' * 501 + bytes(1 << 20))";
    let checkout = with_toy_on_disk("", script);
    checkout.write_steps(
        3,
        "bit-flip:spared_bytes=500 n3; until injected; heal; bit-flip:spared_bytes=501 n2; wait 1",
    );
    checkout.run(0, TEST);
    let flips = checkout.events("fault");
    assert!(flips[0].to_string().contains("data/log: byte 8388608 0x78"), "{flips:?}");
    let skipped = flips.iter().find(|event| event["nodes"][0] == "n2").expect("it is recorded");
    assert!(
        skipped["receipt"]["outcome"] == "skipped" && !skipped.to_string().contains("SIGKILL"),
        "{skipped}"
    );
}

#[apply(case)]
fn a_disk_fault_counts_only_if_the_data_is_on_that_disk() {
    require_stepped_disks();
    // The store never syncs, and keeps its data below its working directory.
    let checkout = with_toy("", "os.makedirs('store', exist_ok=True)\nsys.argv[1] = 'store'");
    checkout.write_steps(1, POWER_LOSS);
    checkout.run(1, TEST);
    checkout.proven_effects();

    checkout.append("mine.toml", "node.directory = '{files}'");
    assert_contains(&checkout.run(2, TEST), &["n1 stores nothing in {data}"]);
    assert_eq!(checkout.events_of("power-loss")[0]["receipt"]["outcome"], "indeterminate");
}

#[apply(case)]
#[each(["pid-file", "mapped", "unsynced"])]
fn disk_faults_count_only_if_the_data_changes_after_the_boot(store: &str) {
    require_stepped_disks();
    let save = match store {
        "mapped" => "self.map[self.term % 4096] = len(self.log) % 256",
        "unsynced" => "print(self.term, file=file, flush=True)",
        _ => "pass",
    };
    let checkout = with_subclass(&format!(
        "def __init__(self, address, members, data, election_ms):
    import mmap
    file = open(f'{{data}}/state', 'w+')
    print(' ' * 4096, file=file, flush=True)
    self.map = mmap.mmap(file.fileno(), 4096)
    os.makedirs(journal := os.environ['STORE'] + address, exist_ok=True)
    super().__init__(address, members, journal, election_ms)
    def save(*change, save=self.storage.save):
        save(*change)
        {save}
    self.storage.save = save"
    ));
    checkout.edit("kv.toml", "\ncommand = ", "\nenv.STORE = '{shared}/'\ncommand = ");
    checkout.write_steps(3, "wait 1; restart follower; until served; fsync-error leader; wait 1; heal");

    let test =
        "test --system kv.toml --scenario ./steps.toml --mode stepped --election-timeout 300ms --rate 10";
    if store == "pid-file" {
        assert_contains(&checkout.run(2, test), &["no file in {data} has changed after a boot"]);
    } else {
        assert_contains(&checkout.run(0, test), &["fsync-error ×0 (1 met no I/O)"]);
    }
}

#[apply(case)]
#[each(["disk-eio:operation=write:nth=1:percent=100", "disk-hang"])]
fn a_disk_fault_counts_only_if_its_path_is_used(fault: &str) {
    require_stepped_disks();
    let checkout = Checkout::new();
    let round = |path| format!("wait 1; {fault}:path={path} follower; wait 1; heal");
    checkout.write_steps(3, &round("wal-*"));
    checkout.run(0, QUICK);

    checkout.write_steps(3, &format!("{}; {}", round("wal-*"), round("wall-*")));
    assert_contains(&checkout.run(2, QUICK), &["×1 (1 unconfirmed)", "`wall-*`"]);
    checkout.run(2, "check results/latest/history.jsonl");
}

#[apply(case)]
fn zeros_cost_nothing_and_a_full_disk_names_its_limit() {
    require_stepped_disks();
    let checkout = with_toy_on_disk(
        "node.disk_mib = 2",
        "open('journal', 'wb', 0).writelines([bytes([0]) * 65536] * 50)",
    );
    checkout.write_steps(1, POWER_LOSS);
    checkout.run(0, TEST);
    checkout.edit("mine.py", "[0]", "[1]");
    assert_contains(&checkout.run(255, TEST), &["at 2 MiB; raise `node.disk_mib`"]);
}

#[apply(case)]
fn a_node_of_another_user_owns_its_disk_and_has_fast_clocks() {
    require(Needs::Disks);
    require(Needs::Clocks);
    let script = "open('state', 'wb', 0).write(b'x')\nassert 0 != os.getuid() == os.stat('state').st_uid";
    let checkout = with_toy_on_disk("node.user = 'nobody'", script);
    checkout.write_steps(1, POWER_LOSS);
    checkout.run(0, "test --system mine.toml --seed 1 --rate 50 --scenario ./steps.toml");
}

/// Cuts the power of a node in real time. It runs the shell command `first` at its first start, and `again`
/// at its second. Returns the checkout and the report.
fn around_a_power_loss(first: &str, again: &str) -> (Checkout, Json) {
    require(Needs::Disks);
    let script = "assert os.system(f'sh -e {sys.path[0]}/start.sh {sys.argv[1]}/started') == 0";
    let checkout = with_toy_on_disk("", script);
    checkout.write("start.sh", &format!("if [ -e $1 ]; then {again}; else touch $1; {first}; fi"));
    checkout.write_steps(1, POWER_LOSS);
    let report = checkout.json(0, "test --system mine.toml --seed 1 --rate 50 --scenario ./steps.toml");
    (checkout, report)
}

#[apply(case)]
fn links_and_special_files_survive_a_power_loss_but_temporary_files_do_not() {
    let first = "echo a > file; ln file hard; ln -s file soft; mkfifo fifo; mknod device c 0 0 2>&- || true; \
                 [ ! -e /tmp/mine ]; touch /tmp/mine /dev/shm/mine; sync; uname -n; getent hosts n1 | tr -s ' '";
    let again = "cat hard soft; stat -c '%h %F' file fifo; ls /tmp/mine /dev/shm/mine 2>&- || echo gone";
    let (checkout, report) = around_a_power_loss(first, again);
    let output = checkout.read("results/latest/nodes/n1/stdout.log");
    assert_eq!(output, "n1\n10.77.0.1 n1\na\na\n2 regular file\n1 fifo\ngone\n");
    assert_contains(
        &checkout.events("fault")[0].to_string(),
        &["connections that ended without a packet to the peer"],
    );
    assert_contains(&report["left_out"].to_string(), &["mknod of a device"]);
}

#[apply(case)]
fn syncfs_saves_only_what_was_written_before() {
    let (checkout, _) = around_a_power_loss("echo kept > file; sync -f .; echo lost >> file", "cat file");
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log"), "kept\n");
}
