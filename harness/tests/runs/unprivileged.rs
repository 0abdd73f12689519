//! Stepped runs in a container: behind the relay, without faulty disks, and without `pidfd_getfd`.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::container::{CONTAINER, refuse, require_relay};
use crate::support::{Checkout, STEPPED_ALONE, assert_contains, with_journal, with_ordinary, with_toy};

const SUITE: &str = "suite raft --system kv.toml --election-timeout 500ms --jobs 1 --shrink-budget 0";

/// Arms a periodic timerfd, as many event loops do.
const TIMERFD: &str = "import ctypes, struct\nlibc = ctypes.CDLL(None)\n\
    libc.timerfd_settime(libc.timerfd_create(1, 0), 0, struct.pack('4q', 1, 0, 1, 0), None)";

fn ordinary_in_container() -> Checkout {
    let checkout = with_ordinary("correct");
    require_relay();
    checkout
}

#[apply(case)]
fn messages_are_held_lost_and_overtaken_behind_the_relay() {
    let checkout = ordinary_in_container();
    let test = format!("{SUITE} repeated-append --mode stepped");
    assert_contains(&checkout.run(0, &format!("{test} --keep-files")), &["1 test passed"]);
    let history = checkout.find("results/raft", "history.jsonl").remove(0);
    let stepping = checkout.read_json_lines(&history).into_iter().find(|line| line["type"] == "stepped");
    assert!(stepping.expect("the run was stepped")["stepping"]["inexact"].is_string());

    checkout.edit("kv.py", "if not self.has_entry(index, Entry(*entry)):", "if True:");
    assert_contains(&checkout.run(1, &test), &["1 test failed"]);
}

#[apply(case)]
fn a_kill_finds_a_vote_that_is_never_written_and_claims_nothing_about_syncs() {
    let checkout = ordinary_in_container();
    let tests = format!("{SUITE} durable-vote pending-vote --mode stepped");
    // No kill can show this bug.
    checkout.edit("kv.py", "os.fsync(parent)", "pass");
    let text = checkout.run(0, &format!("{tests} --verbose"));
    assert_contains(&text, &["1 test passed, 1 skipped; syncs were not tested", "survives a restart"]);
    assert!(!text.contains("is on disk"), "{text}");

    checkout.edit("kv.py", "self.storage.save_term(self.term, peer)", "self.storage.vote = peer");
    assert_contains(&checkout.run(1, &tests), &["1 test failed", "two leaders"]);
}

/// The JSON gateway of etcd does that.
#[apply(case)]
#[each(["{address}", "127.0.0.1"])]
fn what_a_node_sends_to_itself_takes_no_time(address: &str) {
    require(Needs::Steps);
    require_relay();
    let echo = "import socket\n\
        server = socket.create_server((os.environ['ADDRESS'], 0))\n\
        client = socket.create_connection(server.getsockname())\n\
        accepted, _ = server.accept()\n\
        began = time.monotonic()\n\
        for _ in range(50): client.send(b'a'); client.send(b'b'); accepted.recv(2, socket.MSG_WAITALL)\n\
        assert time.monotonic() - began < 0.01";
    with_toy(&format!("node.env.ADDRESS = '{address}'"), echo).run(0, STEPPED_ALONE);
}

#[apply(case)]
fn a_store_with_a_timerfd_gets_that_reason() {
    let checkout = ordinary_in_container();
    checkout.write("kv.py", &format!("{TIMERFD}\n{}", checkout.read("kv.py")));
    let text = checkout.run(2, &format!("{SUITE} one-vote"));
    assert_contains(&text, &["1 test skipped", "timerfd_create", "pidfd_getfd"]);
}

#[apply(case)]
fn a_run_that_ends_before_the_first_look_at_the_timers_is_not_valid() {
    require(Needs::Steps);
    let timer = "import signal\nsignal.signal(signal.SIGALRM, lambda *_: None)\nsignal.alarm(100)";
    let short = STEPPED_ALONE.replace("--time-limit 2", "--time-limit 500ms");
    assert_contains(&with_toy("", timer).run(2, &short), &["cannot be stepped"]);
}

#[apply(case)]
fn the_stepped_failure_of_a_store_with_a_timerfd_recurs_in_real_time() {
    require(Needs::Packets);
    let checkout = with_journal("kill n1; wait 0.2; heal; wait 1");
    checkout.write("journal.py", &format!("{TIMERFD}\n{}", checkout.read("journal.py")));
    checkout.write("build", "loss-at-restart");
    checkout.run(1, "test --system journal.toml --scenario ./steps.toml --seed 1");
    require_relay();
    let text = checkout.run(1, "replay --jobs 1");
    assert_contains(&text, &["is replayed in real time", "timerfd_create", "the failure has recurred"]);
}

#[apply(case)]
fn a_regression_scenario_requires_the_steps_that_its_test_required() {
    require(Needs::Steps);
    refuse(&CONTAINER);
    let checkout = Checkout::new();
    let steps = "hold all; deliver all; elect n1; deliver all; optional deliver n2->n3; \
        kill n1; until injected; heal; until 5 answers by n1";
    checkout.write_steps(3, steps);
    checkout.run(1, &format!("{} --bug forget-vote", crate::support::QUICK));
    checkout.run(0, "close results/latest fixed --saved saved");
    let file = std::fs::read_dir(checkout.path("saved")).expect("it was created").flatten().next();
    let file = format!("saved/{}", file.expect("one file").file_name().display());
    assert_contains(&checkout.read(&file), &["\nelect n1\n", "\noptional deliver n2->n3\n"]);

    // This stands for the fix.
    checkout.edit(&file, "bug = \"forget-vote\"", "");
    checkout.edit(&file, " with forget-vote", "");
    let replay = format!("replay {file} --runs 1");
    checkout.run(0, &replay);
    checkout.edit(&file, "optional deliver", "deliver");
    assert_contains(&checkout.run(125, &replay), &["the step `deliver n2->n3`", "failed"]);
}

#[apply(case)]
fn a_series_with_kills_does_not_continue_one_with_power_losses() {
    require(Needs::Disks);
    let checkout = with_ordinary("correct");
    let test = format!("{SUITE} durable-term --mode stepped");
    let digests = || {
        checkout.run(0, &test);
        checkout.read_json_lines("results/latest/journal.jsonl")[0]["header"]["programs"].clone()
    };
    let with_disks = digests();
    require_relay();
    assert_ne!(digests(), with_disks);
}
