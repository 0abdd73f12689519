//! Programs and timers follow clock faults, or the result says that they do not.

use nemesis::faults::Needs;
use test_runner::{require, require_program};

use crate::support::{Checkout, run_command, with_script};

const FAST: &str = "--scenario fast-clock.toml --rate 50";

#[apply(case)]
fn select_and_alarms_work_under_the_tracer() {
    require(Needs::Clocks);
    let script = "
if os.fork() == 0:
    while True: os.kill(os.getppid(), signal.SIGCHLD); time.sleep(0.2)
select.select([], [], [], 0.5)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
signal.alarm(1000)
assert 900 < signal.alarm(1) <= 1000
time.sleep(1.1)
print(signal.SIGALRM in signal.sigpending())";
    let checkout = with_script(script);
    assert!(checkout.run(2, &format!("test --system mine.toml {FAST}")).contains("` uses "));
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log"), "True\n");
}

#[apply(case)]
fn a_fault_that_misses_a_timer_is_not_installed() {
    require(Needs::Clocks);
    let checkout = Checkout::with_python();
    require_program("cc");
    run_command(0, &mut checkout.program("cc", "-o timers timers.c"));
    assert!(
        checkout
            .run(2, "test --system timers.toml --scenario fast-clock.toml --rate 50")
            .contains("`timers` uses timer_create")
    );
    assert_eq!(checkout.events("fault")[0]["receipt"]["outcome"], "indeterminate");
}

#[apply(case)]
fn a_fault_that_misses_a_program_is_unknown() {
    require(Needs::Clocks);
    // Without a free descriptor, the program cannot get the page that controls its clocks.
    let script = "
import resource
if os.fork() == 0:
    os.closerange(3, 4096)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
    os.execv('/bin/true', ['true'])
os.wait()";
    let checkout = with_script(script);
    let text = checkout.run(2, &format!("test --system mine.toml {FAST}"));
    assert!(text.contains("`true`"), "{text}");
}

#[apply(case)]
fn a_program_of_another_user_has_fast_clocks() {
    require(Needs::Packets);
    require(Needs::Clocks);
    if !nix::unistd::geteuid().is_root() {
        test_runner::ignore("only root can change its user");
    }
    let checkout = Checkout::with_python();
    checkout.run(0, &format!("test --system other-user.toml {FAST}"));
    assert_eq!(checkout.proven_effects().len(), 1);
}
