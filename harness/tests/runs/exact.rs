//! A stepped run repeats exactly, and a replay that differs says so.

use std::process::Stdio;

use nemesis::faults::Needs;
use nix::sys::signal::Signal;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{
    Checkout, QUICK, STEPPED_ALONE, assert_contains, container, finish, harness_path, require_exactness,
    run_command, send, with_journal, with_toy,
};

/// `mine.toml` is a correct store with this shell script as a second process.
fn with_shell(script: &str) -> Checkout {
    let checkout = Checkout::with_python();
    checkout.write("beside.sh", script);
    let process = "\nprocesses.beside.command = ['sh', '{here}/beside.sh']\n";
    checkout.write("mine.toml", &(checkout.read("correct.toml") + process));
    checkout
}

fn stepping(checkout: &Checkout) -> Json {
    checkout.events("stepped")[0]["stepping"].clone()
}

#[apply(case)]
fn a_plan_gives_the_same_files_in_other_circumstances() {
    require_exactness();
    require(Needs::Disks);
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 1; power-loss leader; until successor; heal; clock-rate follower; wait 2");
    checkout.run(0, &format!("{QUICK} --keep-files"));
    assert_eq!(stepping(&checkout)["inexact"], Json::Null);

    // The history alone, with another directory, environment and set of descriptors.
    checkout.write("a/much/longer/path/mailed.jsonl", &checkout.read("results/latest/history.jsonl"));
    let script = "cd a/much/longer/path; export PATH=$PATH:/more TZ=Asia/Tokyo; umask 077
        exec \"$1\" replay mailed.jsonl --allow-programs 5< mailed.jsonl 6< /dev/null";
    checkout.write("elsewhere.sh", script);
    let text = run_command(0, checkout.program("sh", "elsewhere.sh").arg(harness_path()));
    assert_contains(&text, &["the same run as the record"]);

    let replay = checkout.find("a", "steps.jsonl").remove(0);
    let replay = replay.strip_suffix("/steps.jsonl").expect("it was found by that name");
    for file in ["history.jsonl", "steps.jsonl", "nodes/n1/stderr.log", "nodes/n2/trace.jsonl"] {
        let [one, other] = ["results/latest", replay].map(|run| checkout.read(&format!("{run}/{file}")));
        // The event `stepped` records the other `PATH`.
        let differs = |(one, other): &(&str, &str)| one != other && !one.contains(r#""type":"stepped""#);
        assert_eq!(one.lines().zip(other.lines()).skip(1).find(differs), None, "{file}");
        assert_eq!(one.lines().count(), other.lines().count(), "{file}");
    }
}

#[apply(case)]
fn a_later_hold_changes_no_earlier_request() {
    require_exactness();
    let checkout = Checkout::new();
    let requests_until_the_heal = |ending: &str| {
        checkout
            .write_steps(3, &format!("wait 1; partition leader; until successor; heal; wait 1; {ending}"));
        checkout.run(0, QUICK);
        let healed_at = checkout.events_of("partition")[1]["time"].as_u64();
        let mut requests = checkout.events("invoke");
        requests.retain(|request| request["time"].as_u64() < healed_at);
        requests
    };
    let without_hold = requests_until_the_heal("wait 1");
    assert!(without_hold.len() > 10, "{without_hold:?}");
    assert_eq!(requests_until_the_heal("hold all; elect n1; heal"), without_hold);
}

#[apply(case)]
fn other_logs_leave_it_the_same_run_and_are_quoted() {
    require_exactness();
    let checkout = with_shell("echo $TZ; seq 30; cat /proc/sys/kernel/random/uuid; sleep 0.73; sleep 9999");
    checkout.run(0, STEPPED_ALONE);
    assert_contains(&checkout.read("results/latest/nodes/n1/stdout.log"), &["UTC\n"]);

    // The added line comes from a timer that has no other effect.
    checkout.edit("beside.sh", "sleep 9999", "echo added; sleep 9999");
    let exact = &checkout.json(0, "replay")["exact"];
    assert_contains(&checkout.read("results/replay/latest/steps.jsonl"), &["added"]);
    assert!(exact["divergence"].is_null(), "{exact}");
    assert_eq!(exact["logs"]["different"]["line"]["number"], 32, "{exact}");
}

#[apply(case)]
fn a_changed_timeout_gives_another_run() {
    require_exactness();
    let checkout = with_toy("", "time.sleep(0.1)");
    checkout.run(0, STEPPED_ALONE);
    checkout.edit("mine.py", "sleep(0.1)", "sleep(0.4)");
    assert_contains(
        &checkout.run(0, "replay"),
        &["a different run from the record", "the program has changed"],
    );
}

#[apply(case)]
fn each_part_of_a_record_is_compared() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_steps(1, "wait 1; kill leader; heal; wait 1");
    checkout.run(1, &format!("{QUICK} --bug forget-vote"));
    for (file, from, to, words) in [
        ("steps", r#""cause":"start""#, r#""cause":"crash""#, "step 1: n1 ends"),
        ("history", r#""key":""#, r#""key":"other-"#, "on key other-"),
        ("history", r#""fault":"kill","action""#, r#""fault":"stop","action""#, "stop is injected at n1"),
        ("history", r#""event":"term","term":1"#, r#""event":"term","term":77"#, "n1 enters term 77"),
        ("history", r#""nodes":["n1"],"period""#, r#""period""#, "violation: "),
    ] {
        let file = format!("results/latest/{file}.jsonl");
        let original = checkout.read(&file);
        checkout.edit(&file, from, to);
        assert_contains(&checkout.run(1, "replay"), &["a different run from the record", words]);
        checkout.write(&file, &original);
    }
}

#[apply(case)]
fn ports_file_times_and_random_bytes_repeat() {
    require_exactness();
    let checkout = with_shell(
        r#"exec python3 -uS -c '
import os, socket, time
listener = socket.create_server(("127.0.0.1", 0))
print(socket.create_connection(listener.getsockname()).getsockname(), os.getpid(), os.urandom(4), len(os.environ["PATH"]))
for name in "abcde":
    open(name, "w").close()
    time.sleep(0.001)
print([os.stat(name).st_mtime_ns for name in "abcde" if os.uname().release >= "6.13"])
time.sleep(9999)'"#,
    );
    checkout.run(0, STEPPED_ALONE);
    assert!(checkout.read("results/latest/steps.jsonl").contains("127.0.0.1"));
    assert_contains(&checkout.run(0, "replay"), &["the same run as the record", "identical stdout"]);
}

#[apply(case)]
fn reading_the_cycle_counter_keeps_a_blocked_handler() {
    if !cfg!(target_arch = "x86_64") {
        test_runner::ignore("needs the cycle counter of x86-64");
    }
    require_exactness();
    let checkout = with_shell(
        r#"exec python3 -uS -c '
import ctypes, mmap, signal, time
code = mmap.mmap(-1, 4096, prot=7)
code.write(bytes([0x0F, 0x31, 0xC3]))  # rdtsc; ret
rdtsc = ctypes.CFUNCTYPE(ctypes.c_uint32)(ctypes.addressof(ctypes.c_char.from_buffer(code)))
signal.signal(signal.SIGSEGV, lambda *_: print("handled"))
signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
print(rdtsc(), signal.SIGSEGV in signal.pthread_sigmask(signal.SIG_SETMASK, []))
signal.raise_signal(signal.SIGSEGV)
time.sleep(9999)'"#,
    );
    checkout.run(0, STEPPED_ALONE);
    assert_contains(&checkout.read("results/latest/nodes/n1/stdout.log"), &["True", "handled"]);
    assert_contains(&checkout.run(0, "replay"), &["the same run as the record", "identical stdout"]);
}

#[apply(case)]
fn the_seed_draws_the_order_of_threads() {
    require_exactness();
    let checkout = with_shell("for name in a b c d e f; do (sleep 0.1; echo $name) & done; sleep 9999");
    let order = |seed: &str| {
        checkout.run(0, &STEPPED_ALONE.replace("--seed 1", seed));
        let log = checkout.read("results/latest/nodes/n1/stdout.log");
        log.lines().filter(|line| line.len() == 1).collect::<String>()
    };
    let orders = ["--seed 1", "--seed 2"].map(order);
    assert_eq!(orders[0].len(), 6);
    assert_ne!(orders[0], orders[1]);
}

#[apply(case)]
fn without_the_fixed_order_a_run_is_still_stepped_and_says_so() {
    require_exactness();
    let checkout = Checkout::new();
    checkout.write_steps(3, "wait 1; kill leader; until successor");
    checkout.run(0, QUICK);
    container::refuse(&[libc::SYS_sched_setscheduler]);
    let text = checkout.run(2, "replay --budget 0");
    assert!(text.find("cannot be exact").expect(&text) < text.find("replay   1 run").expect(&text), "{text}");

    checkout.run(0, QUICK);
    assert_eq!(stepping(&checkout)["inexact"], "the machine refuses the scheduling policy SCHED_FIFO");
    // No privilege would repeat that record.
    assert!(!checkout.run(2, "replay --budget 0").contains("cannot be exact"));
}

#[apply(case)]
fn a_spinning_node_loses_its_priority_and_lets_the_run_be_interrupted() {
    require_exactness();
    let checkout = with_shell("sleep 0.5; echo spinning; while :; do :; done");
    let mut command = checkout.command(&STEPPED_ALONE.replace("--time-limit 2", "--time-limit 600"));
    let run = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the harness starts");
    checkout.wait_for_text("results/latest/nodes/n1/stdout.log", "spinning");
    send(Signal::SIGINT, &run);
    finish(2, run);
    assert_eq!(stepping(&checkout)["inexact"], "a program computed for too long without waiting");
}

#[apply(case)]
fn a_night_says_whether_a_new_failure_repeats_exactly() {
    require(Needs::Disks);
    require_exactness();
    let checkout = with_journal("power-loss n1");
    checkout.write("build", "");
    let text = checkout.run(1, "nightly --runs 1 --jobs 1 --shrink-budget 0 --allow-programs");
    assert_contains(&text, &["its replay is the same run as the record", "seen in 1 of 1 run"]);
}

#[apply(case)]
fn a_shrunk_scenario_fails_reliably_although_one_restart_rarely_does() {
    require_exactness();
    let script = "marker = sys.argv[1] + '/started'
if os.path.exists(marker) and os.urandom(1)[0] < 48: os.abort()
open(marker, 'w')";
    let checkout = with_toy("", script);
    checkout.write_steps(1, &"wait 0.2; kill n1; heal; until answer; ".repeat(16));
    let options = "--mode stepped --seed 1 --rate 20 --recovery-limit 2";
    checkout.run(1, &format!("test --system mine.toml --scenario steps.toml {options}"));
    checkout.run(0, "shrink --jobs 1");

    let file = checkout.find("results/shrink", "failure.toml").remove(0);
    let rate = &checkout.json(1, &format!("replay {file} --runs 11"))["rate"];
    assert!(rate["hits"].as_u64() >= Some(4), "{rate}");
}
