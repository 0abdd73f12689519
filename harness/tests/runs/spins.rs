//! Nodes that keep a CPU busy: a spin is a violation, a long computation is not, and neither hides another
//! failure.

use crate::support::{Checkout, assert_contains, require_exactness, with_store, with_subclass};

const RESTART: &str = "test --system store.toml --scenario one-kill.toml --seed 1 --rate 20";

#[apply(case)]
fn a_spin_hides_no_earlier_panic() {
    let checkout = with_store(2, "panic(); spin()");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 2"));
    assert_eq!(checkout.violations("crashes"), ["node-panicked", "node-spins"]);
    assert!(checkout.read("results/latest/nodes/n1/stacks.txt").contains("state R"));
}

#[apply(case)]
fn a_thread_that_spins_beside_the_service_hides_no_lost_write() {
    let checkout = with_store(2, "flaws = ['lose-data']; threading.Timer(1, spin).start()");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 2 --keep-going"));
    assert_eq!(checkout.violations("crashes"), ["node-spins"]);
    assert_eq!(checkout.finding("linearizable")["verdict"], "invalid");
}

#[apply(case)]
fn a_spin_in_real_time_is_not_blamed_on_the_machine() {
    let checkout = with_store(2, "[os.fork() for _ in range(3)]; spin()");
    checkout.run(1, &format!("{RESTART} --recovery-limit 5"));
    assert_eq!(checkout.violations("crashes"), ["node-spins"]);
}

#[apply(case)]
fn a_spin_that_the_budget_cuts_short_is_not_green_and_keeps_its_record() {
    let checkout = with_store(2, "spin()");
    let text =
        checkout.run(2, &format!("{RESTART} --mode stepped --recovery-limit 600 --runs 1 --budget 60s"));
    assert!(text.contains("possible spin"), "{text}");
    let stacks = checkout.find("results", "stacks.txt");
    assert!(stacks.iter().any(|path| path.contains("examples/possible-spin")), "{stacks:?}");
}

/// Like [`with_store`] for the second start, which these scenario lines and a second kill follow.
fn killed_again(line: &str, steps: &str) -> Checkout {
    let checkout = with_store(2, line);
    checkout.edit("one-kill.toml", "heal\n", &format!("heal\n{steps}\nkill n1\nheal\n"));
    checkout
}

#[apply(case)]
fn a_kill_waits_for_the_end_of_a_long_computation() {
    let line = "any(iter(lambda: time.process_time() > 3, None)); log('computed')";
    // A millisecond passes for each half of a CPU second.
    let checkout = killed_again(line, "wait 2ms");
    checkout.run(0, &format!("{RESTART} --mode stepped"));
    assert!(checkout.read("results/latest/nodes/n1/stderr.log").contains("computed"));
    assert!(
        checkout.read("results/latest/nodes/n1/stdout.log").contains("term 6"),
        "it has started three times"
    );
}

#[apply(case)]
fn a_kill_hides_no_spin() {
    for (line, steps, options) in [
        ("spin()", "wait 0.5s", "--mode stepped --recovery-limit 2"),
        ("threading.Timer(0.2, spin).start()", "wait 0.5s", "--mode stepped --recovery-limit 2"),
        // While another fault is in force, the limit of a spin does not run.
        ("spin()", "clock-rate n1\nwait 15s", "--recovery-limit 5"),
    ] {
        let checkout = killed_again(line, steps);
        checkout.run(1, &format!("{RESTART} {options}"));
        assert_eq!(checkout.violations("crashes"), ["node-spins"], "{line} with {options}");
    }
}

#[apply(case)]
fn a_long_computation_is_no_spin() {
    let checkout = with_store(2, "any(iter(lambda: time.process_time() > 12, None))");
    checkout.run(0, &format!("{RESTART} --mode stepped"));
}

#[apply(case)]
fn a_server_that_polls_is_valid_in_real_time_and_cannot_be_stepped() {
    let checkout = with_store(1, "os.fork() or spin()");
    let test = "test --system store.toml --nodes 1 --faults none --time-limit 2 --rate 20";
    checkout.run(0, test);
    checkout.run(2, &format!("{test} --mode stepped"));
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "not-steppable");
}

#[apply(case)]
fn a_boot_may_compute_for_long() {
    let checkout = with_store(1, "any(iter(lambda: time.process_time() > 12, None))");
    checkout
        .run(0, "test --system store.toml --nodes 1 --faults none --time-limit 2 --rate 20 --mode stepped");
}

#[apply(case)]
fn a_thread_that_polls_its_clock_for_ever_spins() {
    let checkout = with_store(2, "any(iter(lambda: time.monotonic() < 0, None))");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 5"));
    assert_eq!(checkout.violations("crashes"), ["node-spins"]);
}

#[apply(case)]
fn a_thread_that_polls_its_clock_beside_the_service_spins() {
    let checkout =
        with_store(2, "threading.Timer(1, any, [iter(lambda: time.monotonic() < 0, None)]).start()");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 2"));
    assert_eq!(checkout.violations("crashes"), ["node-spins"]);
}

#[apply(case)]
fn a_short_computation_that_reads_the_clock_often_stays_short() {
    let scan = "began = time.monotonic(); [time.monotonic() for _ in range(100_000)]";
    let checkout = with_store(2, &format!("{scan}; log(f'short {{time.monotonic() - began < 0.03}}')"));
    checkout.run(0, &format!("{RESTART} --mode stepped"));
    assert_contains(&checkout.read("results/latest/nodes/n1/stderr.log"), &["short True"]);
}

/// The store of `examples/ordinary`, whose voters wait for 20 ms in a loop with a system call.
fn with_polling_voters(further_methods: &str) -> Checkout {
    with_subclass(&format!(
        "def on_request_vote(self, *arguments):
    end = monotonic() + 0.02
    while monotonic() < end: os.stat('.')
    super().on_request_vote(*arguments)
{further_methods}"
    ))
}

const ONE_VOTE: &str = "suite raft one-vote --system kv.toml --shrink-budget 0";

#[apply(case)]
fn a_store_that_polls_its_clock_is_tested_while_messages_are_held() {
    assert_contains(&with_polling_voters("").run(0, ONE_VOTE), &["1 test passed"]);
}

#[apply(case)]
fn polling_hides_no_bug_and_repeats_exactly() {
    require_exactness();
    let checkout = with_polling_voters(
        "def receive(self, *message):
    self.storage.vote = None
    super().receive(*message)",
    );
    assert_contains(&checkout.run(1, ONE_VOTE), &["two leaders in one term"]);
    assert_contains(&checkout.run(1, "replay"), &["the same run as the record"]);
}
