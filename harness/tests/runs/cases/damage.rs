//! Damage that a run must show before something repairs it, and crashes during a first boot.

use test_runner::{Needs, require};

use super::Checkout;
use super::own_systems::with_toy;

const TEST: &str = "test --system mine.toml --seed 1 --rate 30 --scenario ./steps.toml";
const MEMBERS: &str = r"actions.members.command = ['printf', 'n1\nn2\nn3\n']";

fn write_steps(checkout: &Checkout, steps: &str) {
    checkout.write("steps.toml", &format!("[mine]\nnodes = [3]\nsteps = {:?}", steps.replace("; ", "\n")));
}

/// Returns nodes whose index and digest are the Python expression `answer`. In it, `t` is the number of seconds since the
/// first request for a digest, and `odd` holds on n2 until its restart.
fn with_digests(name: &str, saves_index: bool, answer: &str) -> Checkout {
    let script = format!(
        "
marker = f'{{sys.argv[1]}}/started-{{node}}'
odd, asked, get = node == 2 and not os.path.exists(marker), 0, toy.Handler.do_GET
open(marker, 'w')
def do_GET(self):
    global asked
    if self.path != '/digest': return get(self)
    asked = asked or time.time()
    t = int(time.time() - asked)
    self.wfile.write(b'HTTP/1.1 200 -\\r\\ncontent-length: 7\\r\\n\\r\\n%3d %3d' % ({answer}))
toy.Handler.do_GET = do_GET"
    );
    let index = if saves_index { r"index = '(\d+) +\d+$'," } else { "" };
    let save = format!(r"{{ {index} digest = '(\d+)$' }}");
    with_toy(name, &format!("actions.digest = {{ request = 'GET /digest', save = {save} }}"), &script)
}

#[apply(case)]
#[ignore = "second tier"]
fn a_different_state_counts_although_a_restart_repairs_it_unless_the_digest_only_lags() {
    require(Needs::Steps);
    let calm = "[first]\nnodes = [3]\nsteps = 'wait 1'";
    let restart = &*format!("{calm}\n[second]\nsteps = 'kill n2'");
    for (scenarios, saves_index, answer, status) in [
        (restart, true, "7, odd", 1),
        (restart, true, "7, odd and t < 8", 0),
        (calm, true, "7, odd and t < 8", 0),
        // Without an index, n2 may only be behind.
        (restart, false, "7, odd", 0),
        // Entries of the system itself must neither hide a difference, nor make one of a lag.
        (calm, true, "7 if odd else 7 + t, odd", 1),
        (calm, true, "7 + t, 7 + t - odd", 2),
        // n2 never reports a digest.
        (calm, true, "7, 1 // (not odd)", 2),
        // The request fails from the third second on.
        (restart, true, "7, odd and 1 // (t < 3)", 2),
    ] {
        let checkout = with_digests("states", saves_index, answer);
        checkout.write("steps.toml", scenarios);
        let text = checkout.run(status, &format!("{TEST} --mode stepped"));
        assert_eq!(text.contains("state of n2 at position 7"), status == 1, "{text}");
        assert_eq!(
            checkout.finding("same-states")["verdict"],
            ["valid", "invalid", "unknown"][status as usize]
        );
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn digests_without_an_index_are_compared_only_if_all_nodes_have_recovered() {
    require(Needs::Steps);
    let checkout = with_digests("behind", false, "7, node == 2");
    write_steps(&checkout, "kill n2");
    let test = format!("{TEST} --mode stepped --recovery-limit 3");
    checkout.run(1, &test);
    assert_eq!(checkout.finding("same-states")["verdict"], "invalid");
    let refusing = "toy.refuses = lambda: node == 2 and not odd\ntoy.serve()";
    checkout.edit("mine.py", "toy.serve()", refusing);
    checkout.run(1, &test);
    assert_eq!(checkout.finding("recovery")["verdict"], "invalid");
    assert_ne!(checkout.finding("same-states")["verdict"], "invalid");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_founder_that_crashes_in_its_first_boot_must_start_again() {
    require(Needs::Disks);
    require(Needs::Steps);
    for (written, status) in [("id.new", 0), ("id", 1)] {
        let script = format!(
            "
if not os.path.exists('id'):
    with open('{written}', 'w') as file: file.write('mine')
    os.rename('{written}', 'id')
assert open('id').read() == 'mine'"
        );
        let checkout = with_toy("first-boot", MEMBERS, &script);
        write_steps(
            &checkout,
            "kill:before=boot n3; disk-crash:operation=write:nth=1:unsynced=kept n3; heal 1; until injected within 20; heal; wait 1",
        );
        let text = checkout.run(status, &format!("{TEST} --mode stepped --recovery-limit 10"));
        assert!(text.contains("2/3 nodes serve"), "{text}");
        assert_eq!(text.contains("AssertionError"), status == 1, "{text}");
        let crash = checkout.events("fault").into_iter().find(|event| event["fault"] == "disk-crash");
        assert!(crash.is_some_and(|event| event.to_string().contains("stopped before write of")), "{text}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_disk_fault_can_wait_for_a_founder_that_has_written_nothing_yet() {
    require(Needs::Disks);
    require(Needs::Steps);
    for (directory, status) in [(".", 0), ("{sys.argv[1]}", 2)] {
        let checkout = with_toy(
            "new-disk",
            MEMBERS,
            &format!("with open(f'{directory}/id', 'w') as file: file.write('mine')"),
        );
        write_steps(&checkout, "kill:before=boot n3; slow-fsync n3; until injected; heal 1; wait 1");
        let text = checkout.run(status, &format!("{TEST} --mode stepped"));
        assert_eq!(text.contains("n3 stores nothing"), status == 2, "{text}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_crash_at_a_restart_hits_the_node_and_not_the_files_of_its_description() {
    require(Needs::Disks);
    require(Needs::Steps);
    // The node changes its file, so the harness must write it again.
    let script = "
assert open('given').read() == 'text'
for name in 'own', 'given':
    with open(name, 'w') as file: file.write('mine'); file.flush(); os.fsync(file.fileno())";
    let checkout = with_toy("given-files", "node.files.'{data}/given' = 'text'", script);
    write_steps(
        &checkout,
        "power-loss n3; until injected; disk-crash:operation=any:nth=1 n3; heal 1; until injected; heal; wait 1",
    );
    checkout.run(0, &format!("{TEST} --mode stepped"));
    let crash = checkout.events("fault").into_iter().find(|event| event["fault"] == "disk-crash");
    assert!(crash.as_ref().is_some_and(|event| event.to_string().contains(" of own")), "{crash:?}");
}

#[apply(case)]
fn a_flipped_bit_hits_the_records_of_a_log_and_neither_its_last_ones_nor_the_zeros_after_them() {
    require(Needs::Disks);
    require(Needs::Steps);
    let script = "
if not os.path.exists('log'):
    with open('log', 'wb') as file: file.seek(1 << 23); file.write(b'x' * 501 + bytes(1 << 20))";
    let checkout = with_toy("flipped", "", script);
    write_steps(
        &checkout,
        "bit-flip:spared_bytes=500 n3; until injected; heal; bit-flip:spared_bytes=501 n2; wait 1",
    );
    checkout.run(0, &format!("{TEST} --mode stepped"));
    let flips = checkout.events("fault");
    assert!(flips[0].to_string().contains("data/log: byte 8388608 0x78"), "{flips:?}");
    let skipped = flips.iter().find(|event| event["nodes"][0] == "n2").expect("it is recorded");
    assert!(
        skipped["receipt"]["outcome"] == "skipped" && !skipped.to_string().contains("SIGKILL"),
        "{skipped}"
    );
}

#[apply(case)]
fn only_the_first_step_can_keep_a_founder_from_booting() {
    require(Needs::Disks);
    let checkout = with_toy("late-founder", "", "");
    write_steps(&checkout, "kill:before=boot n3");
    assert!(checkout.run(254, TEST).contains("`actions.members`"));
    let prepared = with_toy("prepared-founder", &format!("{MEMBERS}\nnode.initial_files.id = '1'"), "");
    write_steps(&prepared, "kill:before=boot n3");
    assert!(prepared.run(254, TEST).contains("preparation of its data"));
    write_steps(&checkout, "wait 1; kill:before=boot n3");
    assert!(checkout.run(254, "test --scenario ./steps.toml").contains("must be the first line"));
    let text = checkout.run(254, "test --system black-box --scenario leader-cut-off,founding+disk-crash");
    assert!(text.contains("name it first"), "{text}");
}

#[apply(case)]
fn overlapping_faults_on_one_disk_are_healed_without_a_doubt() {
    require(Needs::Disks);
    require(Needs::Steps);
    let checkout = super::Checkout::without_python("overlapping-heals");
    // n2 is down, so `disk-crash` keeps n1 frozen while it waits. Later, n3 meets its error as soon as it resumes.
    let steps = "slow-fsync:delay_ms=5 n1; wait 0.3; kill n2; disk-crash:operation=fsync:nth=1 n1+n2; wait 2; heal; wait 4; \
        pause n3; disk-eio:operation=write:nth=1:percent=100 n3; wait 1; heal";
    checkout.write("heals.toml", &format!("[heals]\nsteps = '''{}'''", steps.replace("; ", "\n")));
    checkout.run(0, "test --scenario ./heals.toml --mode stepped --nodes 5 --seed 1");
    assert!(checkout.events("death").iter().all(|death| death["node"] != "n1"));
}
