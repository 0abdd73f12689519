//! A run is judged whatever ends it: a failed boot, a spin, or a system that cannot be stepped.

use test_runner::{Needs, require};

use super::Checkout;
use super::clocks::with_script;
use super::stepped::ALONE;

const RESTART: &str =
    "test --system store.toml --scenario one-kill.toml --seed 1 --rate 20 --param flaw=none";
const PANIC: &str = r#"log("thread 'raft' panicked at src/log.rs:7:1:\ncommit index out of range\n")"#;

/// Returns a checkout whose store runs this line of Python at its start with this number.
fn at_start(name: &str, start: u32, line: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::new(name);
    let added = format!("def spin():\n    while True: pass\nif starts == {start}: {line}\nif starts == 2:");
    checkout.edit("store.py", "if starts == 2:", &added);
    checkout.edit("store.toml", "restart = true", "");
    checkout
}

/// The kinds of anomalies that the checker `crashes` has found.
fn crashes(checkout: &Checkout) -> Vec<serde_json::Value> {
    let finding = checkout.finding("crashes");
    finding["anomalies"].as_array().into_iter().flatten().map(|anomaly| anomaly["kind"].clone()).collect()
}

#[apply(case)]
fn a_panic_during_the_boot_is_a_violation() {
    let checkout = at_start("boot-panic", 1, &format!("{PANIC}; os._exit(101)"));
    checkout.run(1, &format!("{RESTART} --mode stepped"));
    assert_eq!(crashes(&checkout), ["node-crashed"]);
    assert!(checkout.read("results/latest/nodes/n1/stderr.log").contains("commit index"));
}

#[apply(case)]
fn a_refusal_to_boot_is_an_error_with_the_log_and_the_date() {
    let checkout = at_start("boot-refusal", 1, "sys.exit('FATAL: the certificate has expired')");
    let text = checkout.run(255, &format!("{RESTART} --mode stepped"));
    assert!(text.contains("has expired") && text.contains("its clocks began at 20"), "{text}");
    assert_eq!(crashes(&checkout), ["node-exited-without-a-crash"]);
}

#[apply(case)]
fn a_child_that_dies_of_sigsegv_is_a_crash_but_one_that_is_terminated_is_not() {
    let checkout =
        at_start("child", 1, "os.fork() or ctypes.string_at(0); os.fork() or os.kill(os.getpid(), 15)");
    for mode in ["--mode stepped", "--speed 5"] {
        checkout.run(1, &format!("{RESTART} {mode}"));
        assert_eq!(crashes(&checkout), ["node-crashed"]);
        assert_eq!(checkout.events("child-crash").len(), 1);
    }
}

#[apply(case)]
fn nothing_waits_for_a_node_that_has_exited() {
    let checkout = at_start("exited", 2, "open(data + '/starts', 'w').write('x'); os.abort()");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 60"));
    let end = checkout.events("phase").pop().expect("a phase");
    assert!(end["phase"] == "end" && end["time"].as_u64() < Some(10_000_000_000), "{end}");
    assert!(checkout.events("child-crash").is_empty());
}

#[apply(case)]
#[ignore = "second tier"]
fn a_spin_hides_no_earlier_panic() {
    let checkout = at_start("panic-and-spin", 2, &format!("{PANIC}; spin()"));
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 2"));
    assert_eq!(crashes(&checkout), ["node-panicked", "node-spins"]);
    assert!(checkout.read("results/latest/nodes/n1/stacks.txt").contains("state R"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_thread_that_spins_beside_the_service_hides_no_lost_write() {
    let checkout = at_start("loss-and-spin", 2, "flaws = ['lose-data']; threading.Timer(1, spin).start()");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 2 --keep-going"));
    assert_eq!(crashes(&checkout), ["node-spins"]);
    assert_eq!(checkout.finding("linearizable")["verdict"], "invalid");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_spin_in_real_time_is_not_blamed_on_the_machine() {
    let checkout = at_start("livelock", 2, "[os.fork() for _ in range(3)]; spin()");
    checkout.run(1, &format!("{RESTART} --speed 5 --recovery-limit 10"));
    assert_eq!(crashes(&checkout), ["node-spins"]);
}

#[apply(case)]
#[ignore = "second tier"]
fn a_spin_that_the_budget_cuts_short_is_not_green_and_keeps_its_record() {
    let checkout = at_start("cut-spin", 2, "spin()");
    let text =
        checkout.run(2, &format!("{RESTART} --mode stepped --recovery-limit 600 --runs 1 --budget 60s"));
    assert!(text.contains("possible spin") && text.contains("examples/possible-spin"), "{text}");
}

/// Like [`at_start`] for the second start, which these scenario lines and a second kill follow.
fn killed_again(name: &str, line: &str, steps: &str) -> Checkout {
    let checkout = at_start(name, 2, line);
    checkout.edit("one-kill.toml", "heal\n", &format!("heal\n{steps}\nkill n1\nheal\n"));
    checkout
}

#[apply(case)]
fn a_kill_waits_for_the_end_of_a_long_computation() {
    let line = "any(iter(lambda: time.process_time() > 3, None)); log('computed')";
    // A millisecond passes for each half of a CPU second.
    let checkout = killed_again("computation-and-kill", line, "wait 2ms");
    checkout.run(0, &format!("{RESTART} --mode stepped"));
    assert!(checkout.read("results/latest/nodes/n1/stderr.log").contains("computed"));
    assert!(
        checkout.read("results/latest/nodes/n1/stdout.log").contains("term 6"),
        "it has started three times"
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn a_kill_hides_no_spin() {
    for (line, steps, options) in [
        ("spin()", "wait 0.5s", "--mode stepped --recovery-limit 2"),
        ("threading.Timer(0.2, spin).start()", "wait 0.5s", "--mode stepped --recovery-limit 2"),
        // While another fault is in force, the limit of a spin does not run.
        ("spin()", "clock-rate n1\nwait 15s", "--speed 1 --recovery-limit 5"),
    ] {
        let checkout = killed_again("spin-and-kill", line, steps);
        checkout.run(1, &format!("{RESTART} {options}"));
        assert_eq!(crashes(&checkout), ["node-spins"], "{line} with {options}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_long_computation_is_no_spin() {
    let checkout = at_start("computation", 2, "any(iter(lambda: time.process_time() > 12, None))");
    checkout.run(0, &format!("{RESTART} --mode stepped"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_server_that_polls_is_valid_in_real_time_and_cannot_be_stepped() {
    let checkout = at_start("polling", 1, "os.fork() or spin()");
    let test = "test --system store.toml --param flaw=none --nodes 1 --faults none --time-limit 2 --rate 20";
    checkout.run(0, test);
    checkout.run(2, &format!("{test} --mode stepped"));
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "not-steppable");
}

#[apply(case)]
fn a_timer_in_real_time_ends_a_stepped_run_as_unknown() {
    require(Needs::Steps);
    let checkout = with_script("alarm", "signal.alarm(1000)");
    assert!(checkout.run(2, ALONE).contains("uses alarm"));
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "not-steppable");
}

#[apply(case)]
#[ignore = "second tier"]
fn the_replay_of_a_stepped_outage_tries_real_time_too() {
    let checkout = at_start("outage", 2, "time.sleep(9999)");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 2"));
    let text = checkout.run(1, "replay results/latest --allow-programs");
    assert!(text.contains("once more, in real time") && text.contains("speed 1  in real time"), "{text}");
}
