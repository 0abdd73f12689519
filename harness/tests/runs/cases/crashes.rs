//! Nodes that panic, die or stop on purpose.

use serde_json::json;
use test_runner::{Needs, require};

use super::Checkout;

const STORE: &str = "test --seed 1 --rate 100 --system store.toml";

#[apply(case)]
fn a_panic_without_a_newline_is_found() {
    let checkout = Checkout::new("no-newline");
    checkout.run(1, &format!("{STORE} --scenario one-kill.toml --param flaw=no-newline"));
    assert_eq!(checkout.finding("crashes")["anomalies"][0]["identity"], "index out of range at src/log.rs:N");
}

#[apply(case)]
#[ignore = "second tier"]
fn retries_are_counted_and_limited() {
    let checkout = Checkout::new("retry");
    // One exit may precede the receipt of the heal, from which the retries are counted.
    checkout.edit("store.py", "starts <= 12", "starts <= 13");
    // The final heal, which begins a new count, must precede the retries.
    checkout.edit("one-kill.toml", "wait 1.8s", "");
    let text =
        checkout.run(2, &format!("{STORE} --scenario one-kill.toml --param flaw=retry --recovery-limit 60"));
    assert!(
        text.contains("expected exit of a node ×1") && text.contains("after the limit of 10 retries"),
        "{text}"
    );
    assert_eq!(checkout.events("death").len(), 12);
}

#[apply(case)]
#[ignore = "second tier"]
fn a_stop_on_clock_skew_is_excused_only_with_its_declared_message() {
    require(Needs::Clocks);
    let checkout = Checkout::new("clock-guard");
    let store = checkout.edited("store.toml", "restart = true", "");
    for (message, status, exceptions) in
        [("the clock is off", 0, json!({ "expected-exit": 1 })), ("another message", 1, json!(null))]
    {
        let declared =
            format!("[exceptions]\nstop-on-clock-skew = {{ reason = 'leases need it', log = '{message}' }}");
        checkout.write("store.toml", &format!("{store}\n{declared}"));
        let limit = if status == 0 { 20 } else { 1 };
        checkout.run(
            status,
            &format!(
                "{STORE} --scenario one-clock-step.toml --param flaw=clock-guard --recovery-limit {limit}"
            ),
        );
        assert_eq!(checkout.finding("crashes")["exceptions"], exceptions);
    }
}

#[apply(case)]
fn a_race_and_a_signal_below_a_script_count_although_the_node_keeps_running() {
    let checkout = Checkout::new("below");
    checkout.write("race", "WARNING: DATA RACE\nRead at 0x1 by goroutine 8:\n  main.apply()\n    /kv.go:9\n\nPrevious write at 0x1 by main goroutine:\n  main.step()\n    /kv.go:10\n");
    checkout.write("script.sh", "cat $1/race >&2; sh -c 'kill -SEGV $$'; exec sleep 600");
    checkout.write(
        "mine.toml",
        &(checkout.read("correct.toml") + "processes.other.command = ['sh', '{here}/script.sh', '{here}']"),
    );
    let text = checkout.run(1, "test --system mine.toml --nodes 1 --faults none --time-limit 1 --rate 50");
    assert!(
        text.contains("DATA RACE at main.apply and main.step") && text.contains("Segmentation fault"),
        "{text}"
    );
    assert!(checkout.events("death").is_empty());
}

#[apply(case)]
#[ignore = "second tier"]
fn a_run_continues_past_an_allowed_violation_and_prints_every_kind() {
    let checkout = Checkout::new("two-flaws");
    let text = checkout.run(1, "suite two-flaws-suite.toml --allow-programs");
    assert!(text.contains("node crashed (panic: the second flaw)"), "{text}");
    let example = text.lines().find_map(|line| line.trim().strip_prefix("example: ")).expect("an example");
    let failures = checkout.symptoms(example);
    for checker in ["linearizable", "crashes"] {
        assert!(failures.iter().flatten().any(|symptom| symptom["checker"] == checker), "{failures:?}");
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn a_scenario_with_skipped_steps_has_missed_its_aim() {
    let checkout = Checkout::new("skipped");
    checkout.run(2, "test --seed 1 --rate 100 --scenario skipped-steps.toml");
    let doubt = &checkout.finding("coverage")["doubts"][0];
    assert!(doubt["reason"] == "not-exercised" && doubt.to_string().contains("needed 10"), "{doubt}");
}
