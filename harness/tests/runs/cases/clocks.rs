//! Programs and timers follow `--speed` and clock faults, or the result says that they do not.

use test_runner::{Needs, require};

use super::Checkout;

/// Returns a checkout whose `mine.toml` is a store with this Python script beside it.
pub(super) fn with_script(name: &str, script: &str) -> Checkout {
    let checkout = Checkout::new(name);
    checkout.write(
        "beside.py",
        &format!("import os, select, signal, time\n{script}\nopen('done', 'w')\ntime.sleep(9999)"),
    );
    let tables = r#"
processes.beside.command = ["python3", "-uS", "{here}/beside.py"]
steps = [{ command = ["test", "-e", "done"] }]
"#;
    checkout.write("mine.toml", &(checkout.read("correct.toml") + tables));
    checkout
}

const FAST: &str = "--nodes 1 --faults none --speed 10 --time-limit 10 --rate 50";

#[apply(case)]
fn select_and_alarms_follow_the_speed() {
    require(Needs::Clocks);
    let script = "
if os.fork() == 0:
    while True: os.kill(os.getppid(), signal.SIGCHLD); time.sleep(0.2)
select.select([], [], [], 2)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
signal.alarm(1000)
assert 900 < signal.alarm(2) <= 1000
time.sleep(3)
print(signal.SIGALRM in signal.sigpending())";
    let checkout = with_script("select", script);
    checkout.run(0, &format!("test --system mine.toml {FAST}"));
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log"), "True\n");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_fault_that_misses_a_timer_is_not_installed() {
    require(Needs::Clocks);
    let checkout = Checkout::new("timers");
    let compiled = std::process::Command::new("cc")
        .args(["-o", "timers", "timers.c"])
        .current_dir(checkout.path(""))
        .status();
    assert!(compiled.expect("Rust needs a C compiler too").success());
    assert!(
        checkout
            .run(2, "test --system timers.toml --scenario fast-clock.toml --rate 50")
            .contains("`timers` uses timer_create")
    );
    assert_eq!(checkout.events("fault")[0]["receipt"]["outcome"], "indeterminate");
}

#[apply(case)]
fn a_speed_that_misses_a_program_is_unknown() {
    require(Needs::Clocks);
    // Without a free descriptor, the program cannot get the page that controls its clocks.
    let script = "
import resource
if os.fork() == 0:
    os.closerange(3, 4096)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
    os.execv('/bin/true', ['true'])
os.wait()";
    let checkout = with_script("real-time", script);
    let text = checkout.run(2, &format!("test --system mine.toml {FAST}"));
    assert!(text.contains("speed 10 did not reach n1"), "{text}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_program_of_another_user_has_fast_clocks() {
    require(Needs::Packets);
    require(Needs::Clocks);
    if !nix::unistd::geteuid().is_root() {
        test_runner::ignore("only root can change its user");
    }
    let checkout = Checkout::new("other-user");
    checkout.run(0, &format!("test --system other-user.toml {FAST}"));
    let log = checkout.read("results/latest/nodes/n1/stderr.log");
    let seconds: Vec<u64> = log.lines().filter_map(|line| line.parse().ok()).collect();
    assert!(seconds.len() > 1 && seconds.is_sorted_by(|one, next| one < next), "{seconds:?}");
}
