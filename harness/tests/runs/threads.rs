//! The fault `pause-thread`, which stops one thread of a node at a function or at a system call.

use nemesis::faults::Needs;
use test_runner::{require, require_program};

use crate::support::{Checkout, QUICK, assert_contains, run_command, with_toy};

/// The observations of the first injection of the latest run, which must be installed.
fn receipt(checkout: &Checkout) -> String {
    let receipt = &checkout.events("fault")[0]["receipt"];
    assert_eq!(receipt["outcome"], "installed", "{receipt}");
    receipt.to_string()
}

#[apply(case)]
fn a_thread_is_paused_in_a_function_and_a_correct_node_survives_it() {
    require(Needs::Threads);
    let checkout = Checkout::new();
    let steps = "pause-thread:place=7:kill_after_ms=0 leader; until injected; wait 1; heal; until answer by all; \
        pause-thread:kill_after_ms=200 all; until injected; heal; wait 5";
    checkout.write_steps(3, steps);
    checkout.run(0, &format!("{QUICK} --system black-box"));
    let receipt = receipt(&checkout);
    assert_contains(&receipt, &["a thread is paused at "]);
    assert!(!receipt.contains("paused at the system call"), "{receipt}");
    assert!(checkout.read("results/latest/report.html").contains("a thread is paused at "));
}

#[apply(case)]
fn a_pause_can_end_while_a_thread_stays_paused() {
    require(Needs::Threads);
    let checkout = Checkout::new();
    let steps =
        "pause-thread:place=7:kill_after_ms=0 n1; until injected; pause n1; wait 1; heal 2; wait 1; heal";
    checkout.write_steps(3, steps);
    checkout.run(0, &format!("{QUICK} --system black-box"));
    assert_contains(&checkout.read("results/latest/history.jsonl"), &["\"1 of ", "in state T after SIGCONT"]);
}

#[apply(case)]
fn a_paused_thread_exposes_what_another_one_does_with_its_half_done_work() {
    require(Needs::Threads);
    // One thread stores a number and then its copy, without ever sleeping in between. Another one aborts if
    // they differ.
    let script = "
import threading
files = [os.open(f'{sys.argv[1]}/{name}{node}', os.O_CREAT | os.O_RDWR | os.O_TRUNC) for name in 'ab']
def store():
    for number in range(10**9):
        for _ in range(20):
            for file in files: os.pwrite(file, b'%9d' % (20 * number + _), 0)
        time.sleep(0.1)
def compare():
    while True:
        seen = []
        for _ in range(3): time.sleep(0.07); seen.append([os.pread(file, 9, 0) for file in files])
        if all(a != b for a, b in seen): os.abort()
for work in (store, compare): threading.Thread(target=work, daemon=True).start()";
    let checkout = with_toy("", script);
    for (fault, status) in [("pause", 0), ("pause-thread:kill_after_ms=0", 1)] {
        checkout.write(
            "steps.toml",
            &format!("[mine]\nnodes = [3]\nrepeat = 5\nsteps = \"{fault} all\\nwait 1.5\\nheal\\nwait 1\""),
        );
        checkout
            .run(status, "test --system mine.toml --mode stepped --seed 1 --rate 10 --scenario ./steps.toml");
    }
    assert!(receipt(&checkout).contains("paused at the system call"));
}

#[apply(case)]
fn a_child_that_has_inherited_breakpoints_survives_them() {
    require(Needs::Threads);
    require_program("cc");
    let checkout = with_toy("processes.forks.command = ['{here}/forks']", "");
    // The child is forked during the first survey. It has the most threads in the second, and only then calls
    // the other functions.
    let functions: String = (0..12).map(|nth| format!("void f{nth}(void) {{ usleep(1000); }}\n")).collect();
    let main = "void *idle(void *_) { for (;;) usleep(100000); }
        void threads(int count) { pthread_t thread; while (count--) pthread_create(&thread, 0, idle, 0); }
        int main(void) {
            threads(40);
            while (*(volatile unsigned char *)f0 != 0xcc) usleep(20000);
            if (fork()) idle(0);
            threads(80); sleep(4);
            for (;;) { f0(); f1(); f2(); usleep(50000); }
        }";
    checkout.write("forks.c", &format!("#include <pthread.h>\n#include <unistd.h>\n{functions}{main}"));
    run_command(0, &mut checkout.program("cc", "-pthread forks.c -o forks"));
    let steps = "pause-thread:function=f9 n1\\nwait 1\\nheal\\nwait 1\\npause-thread:function=f1:kill_after_ms=0 n1\\nuntil injected\\nheal\\nwait 1";
    checkout.write("steps.toml", &format!("[mine]\nnodes = [1]\nsteps = \"{steps}\""));
    checkout.run(0, "test --system mine.toml --seed 1 --rate 10 --scenario ./steps.toml");
    assert!(checkout.read("results/latest/history.jsonl").contains("a thread is paused at f1"));
}
