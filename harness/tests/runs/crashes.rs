//! Nodes that panic, die or stop on purpose.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, assert_contains, with_store};

const RESTART: &str = "test --system store.toml --scenario one-kill.toml --seed 1 --rate 20";

#[apply(case)]
fn a_panic_without_a_newline_is_found() {
    let checkout = with_store(2, r#"log("thread 'raft' panicked at src/log.rs:7:1: index out of range")"#);
    checkout.run(1, &format!("{RESTART} --mode stepped"));
    assert_eq!(
        checkout.finding("crashes")["violations"][0]["identity"],
        "index out of range at src/log.rs:N"
    );
}

#[apply(case)]
fn a_child_that_dies_of_sigsegv_is_a_crash_but_one_that_is_terminated_is_not() {
    let checkout = with_store(1, "os.fork() or ctypes.string_at(0); os.fork() or os.kill(os.getpid(), 15)");
    // In real time, only a run with clock faults traces its nodes.
    checkout.edit("one-kill.toml", "wait 1.8s", "clock-rate:clock=both:rate_percent=200 n1\nwait 0.5s");
    for mode in ["--mode stepped", "--mode real-time"] {
        checkout.run(1, &format!("{RESTART} {mode}"));
        assert_eq!(checkout.violations("crashes"), ["node-crashed"]);
        assert_eq!(checkout.events("child-crash").len(), 1);
    }
}

#[apply(case)]
fn nothing_waits_for_a_node_that_has_exited() {
    let checkout = with_store(2, "open(data + '/starts', 'w').write('x'); os.abort()");
    checkout.run(1, &format!("{RESTART} --mode stepped --recovery-limit 60"));
    let end = checkout.events("stage").pop().expect("a stage");
    assert!(end["stage"] == "end" && end["time"].as_u64().expect("a time") < 10_000_000_000, "{end}");
    assert!(checkout.events("child-crash").is_empty());
}

#[apply(case)]
fn only_an_exit_that_asks_for_a_retry_is_no_exit() {
    let test = format!("{RESTART} --mode stepped");
    with_store(2, "sys.exit('cannot join yet')").run(0, &test);
    assert_contains(&with_store(2, "sys.exit('damaged log')").run(2, &test), &["n1 died at"]);
}

#[apply(case)]
fn retries_are_counted_and_limited() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    // One exit may precede the receipt of the heal, from which the retries are counted.
    checkout.edit("store.py", "starts <= 12", "starts <= 13");
    // The final heal, which begins a new count, must precede the retries.
    checkout.edit("one-kill.toml", "wait 1.8s", "");
    let text = checkout.run(2, &format!("{RESTART} --mode stepped --param flaw=retry --recovery-limit 60"));
    assert!(
        text.contains("expected exit of a node ×1") && text.contains("after the limit of 10 retries"),
        "{text}"
    );
    assert_eq!(checkout.events("unexpected-exit").len(), 12);
}

#[apply(case)]
fn a_race_and_a_signal_below_a_script_count_although_the_node_keeps_running() {
    let checkout = Checkout::with_python();
    checkout.write("race", "WARNING: DATA RACE\nRead at 0x1 by goroutine 8:\n  main.apply()\n    /kv.go:9\n\nPrevious write at 0x1 by main goroutine:\n  main.step()\n    /kv.go:10\n");
    checkout.write("script.sh", "cat $1/race >&2; sh -c 'kill -SEGV $$'; exec sleep 600");
    checkout.write(
        "mine.toml",
        &(checkout.read("correct.toml") + "processes.other.command = ['sh', '{here}/script.sh', '{here}']"),
    );
    let text = checkout.run(1, "test --system mine.toml --nodes 1 --faults none --time-limit 1 --rate 50");
    assert!(
        text.contains("DATA RACE at main.apply (kv.go:9) and main.step")
            && text.contains("Segmentation fault"),
        "{text}"
    );
    assert!(checkout.events("unexpected-exit").is_empty());
}

#[apply(case)]
fn a_panic_and_its_slow_exit_are_one_crash() {
    let panic =
        r#"log("thread 'main' panicked at src/log.rs:7:1: no entry\n"); time.sleep(7); os._exit(101)"#;
    let checkout = with_store(2, panic);
    checkout.run(1, &format!("{RESTART} --mode stepped"));
    assert_eq!(checkout.violations("crashes"), ["node-crashed"]);
}

#[apply(case)]
fn a_logged_panic_has_one_key_whether_the_node_is_then_killed_or_crashes() {
    let logged = r#"log('{"level":"panic","msg":"no entry"}\n')"#;
    let test = format!("{RESTART} --mode stepped");
    let killed = with_store(1, logged);
    killed.run(1, &test);
    assert_eq!(killed.violations("crashes"), ["node-panicked"]);
    let crashed = with_store(2, &format!(r"{logged}; log('panic: no entry\n'); sys.exit(2)"));
    crashed.run(1, &test);
    assert_eq!(crashed.violations("crashes"), ["node-crashed"]);
    for checkout in [killed, crashed] {
        assert_eq!(checkout.finding("crashes")["violations"][0]["identity"], "no entry");
    }
}
