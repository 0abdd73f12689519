//! A boot that fails, and crashes during the first boot of a node.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{STEPPED_ALONE, assert_contains, with_store, with_toy, with_toy_on_disk};

const STORE: &str = "test --system store.toml --scenario one-kill.toml --seed 1 --rate 20";

const TEST: &str = "test --system mine.toml --seed 1 --rate 30 --scenario ./steps.toml";

const MEMBERS: &str = r"actions.members.command = ['printf', 'n1\nn2\nn3\n']";

#[apply(case)]
fn a_panic_during_the_boot_is_a_violation() {
    let checkout = with_store(1, "panic(); os._exit(101)");
    checkout.run(1, &format!("{STORE} --mode stepped"));
    assert_eq!(checkout.violations("crashes"), ["node-crashed"]);
    assert!(checkout.read("results/latest/nodes/n1/stderr.log").contains("commit index"));
}

#[apply(case)]
fn a_refusal_to_boot_is_an_error_with_the_log_and_the_date() {
    let checkout = with_store(1, "sys.exit('FATAL: the certificate has expired')");
    let text = checkout.run(255, &format!("{STORE} --mode stepped"));
    assert!(text.contains("has expired") && text.contains("its clocks began at 20"), "{text}");
    assert_eq!(checkout.violations("crashes"), ["node-exited-without-a-crash"]);
}

#[apply(case)]
fn a_crash_loop_or_a_failing_step_ends_the_boot_with_its_error() {
    require(Needs::Steps);
    let looping = with_toy("node.restart = true\nnode.boot_limit_s = 3600", "sys.exit('bad licence')");
    assert_contains(&looping.run(255, STEPPED_ALONE), &["times while booting: exit status 1", "bad licence"]);
    let failing = with_toy("node.boot_limit_s = 2\nsteps = [{ command = ['ls', 'nothing'] }]", "");
    assert_contains(&failing.run(255, STEPPED_ALONE), &["step 1", "steps.log"]);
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
        let checkout = with_toy_on_disk(MEMBERS, &script);
        checkout.write_steps(3,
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
        let script = format!("os.chdir(f'{directory}')\nwith open('id', 'w') as file: file.write('mine')");
        let checkout = with_toy_on_disk(MEMBERS, &script);
        checkout.write_steps(3, "kill:before=boot n3; slow-fsync n3; until injected; heal 1; wait 1");
        let text = checkout.run(status, &format!("{TEST} --mode stepped"));
        assert_eq!(text.contains("n3 stores nothing"), status == 2, "{text}");
    }
}

#[apply(case)]
fn only_the_first_step_can_keep_a_founder_from_booting() {
    require(Needs::Disks);
    let checkout = with_toy("", "");
    checkout.write_steps(3, "kill:before=boot n3");
    assert!(checkout.run(254, TEST).contains("`actions.members`"));
    let prepared = with_toy(&format!("{MEMBERS}\nnode.initial_files.id = '1'"), "");
    prepared.write_steps(3, "kill:before=boot n3");
    assert!(prepared.run(254, TEST).contains("preparation of its data"));
    checkout.write_steps(3, "wait 1; kill:before=boot n3");
    assert!(checkout.run(254, "test --scenario ./steps.toml").contains("must be the first line"));
    let text = checkout.run(254, "test --system black-box --scenario leader-cut-off,founding+disk-crash");
    assert!(text.contains("name it first"), "{text}");
}

#[apply(case)]
fn the_second_node_starts_when_the_first_accepts_writes_and_must_then_show_one() {
    require(Needs::Steps);
    // n1 answers reads at once, but is elected only after a second. n2 joins only if n1 leads by then.
    let script = "
leads = time.time() + 1
def do_PUT(self):
    toy.refuses = lambda: is_alone or node == 1 and time.time() < leads
    if not toy.refuses(): open(sys.argv[1] + '/leads', 'w')
    self.do_GET()
    toy.refuses = lambda: False
toy.Handler.do_PUT = do_PUT
is_alone = node == 2 and not os.path.exists(sys.argv[1] + '/leads')
if is_alone: sys.argv[1] = '.'";
    let checkout = with_toy("node.env.JOIN = '{earlier}'\nnode.boot_limit_s = 3", script);
    let test = STEPPED_ALONE.replace("--nodes 1", "--nodes 2");
    checkout.run(0, &test);
    checkout.edit("mine.py", "node == 2 and not", "node == 2 and");
    assert_contains(&checkout.run(255, &test), &["n2 did not serve", "may not have joined"]);
}
