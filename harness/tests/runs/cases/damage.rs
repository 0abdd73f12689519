//! Damage that a run must show before something repairs it, and crashes during a first boot.

use test_runner::{Needs, require};

use super::Checkout;
use super::own_systems::with_toy;

const TEST: &str = "test --system mine.toml --seed 1 --rate 30 --scenario ./steps.toml";
const MEMBERS: &str = r"actions.members.command = ['printf', 'n1\nn2\nn3\n']";

fn write_steps(checkout: &Checkout, steps: &str) {
    checkout.write("steps.toml", &format!("[mine]\nnodes = [3]\nsteps = {:?}", steps.replace("; ", "\n")));
}

#[apply(case)]
fn a_different_state_counts_although_a_restart_repairs_it_unless_it_shows_only_once() {
    // Until its restart, n2 gives this number of wrong digests.
    let script = |wrong: u32| {
        format!(
            "
marker = f'{{sys.argv[1]}}/started-{{node}}'
wrong, asked, get = 0 if os.path.exists(marker) or node != 2 else {wrong}, 0, toy.Handler.do_GET
open(marker, 'w')
def do_GET(self):
    global asked
    if self.path != '/digest': return get(self)
    asked += 1
    self.wfile.write(b'HTTP/1.1 200 -\\r\\ncontent-length: 3\\r\\n\\r\\n7 ' + (b'x' if asked <= wrong else b'o'))
toy.Handler.do_GET = do_GET"
        )
    };
    require(Needs::Steps);
    // Without an index, n2 may only be behind.
    let with_index = r"index = '(7) \w$',";
    for (index, wrong, status) in [(with_index, 1, 0), (with_index, 1000, 1), ("", 1000, 0)] {
        let digest =
            format!(r"actions.digest = {{ request = 'GET /digest', save = {{ {index} digest = '(\w)$' }} }}");
        let checkout = with_toy("states", &digest, &script(wrong));
        write_steps(&checkout, "wait 2; kill n2; heal; wait 1");
        let text = checkout.run(status, &format!("{TEST} --mode stepped"));
        assert_eq!(text.contains("state of n2 at position 7"), status == 1, "{text}");
        assert_eq!(checkout.finding("same-states")["verdict"] == "valid", status == 0);
    }
}

#[apply(case)]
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
fn a_crash_at_a_restart_hits_the_node_and_not_the_files_of_its_description() {
    require(Needs::Disks);
    require(Needs::Steps);
    let script = "assert open('given').read() == 'text'\nwith open('own', 'w') as file: file.write('mine')";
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
    with open('log', 'wb') as file: file.write(b'x' * 501 + bytes(1 << 20))";
    let checkout = with_toy("flipped", "", script);
    write_steps(
        &checkout,
        "bit-flip:spared_bytes=500 n3; until injected; heal; bit-flip:spared_bytes=501 n2; wait 1",
    );
    checkout.run(0, &format!("{TEST} --mode stepped"));
    let flips = checkout.events("fault");
    assert!(flips[0].to_string().contains("data/log: byte 0 0x78"), "{flips:?}");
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
    assert!(checkout.run(254, "test --scenario ./steps.toml").contains("must be the first step"));
    let text = checkout.run(254, "test --system black-box --scenario leader-cut-off,crash-while-founding");
    assert!(text.contains("name it first"), "{text}");
}
