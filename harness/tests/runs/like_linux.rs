//! A stepped machine gives a program what Linux gives it, and no more.

use std::time::UNIX_EPOCH;

use nemesis::faults::Needs;
use nix::sys::signal::Signal;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{
    Checkout, STEPPED_ALONE, assert_contains, require_exactness, run_command, send, with_ordinary,
    with_script,
};

const ORDINARY: &str = "test --system kv.toml --mode stepped --seed 1 --nodes 3 --rate 10";

fn with_disk_fault(variant: &str, fault: &str) -> Checkout {
    require(Needs::Disks);
    let checkout = with_ordinary(variant);
    checkout.write_steps(3, &format!("wait 1; {fault}; wait 3; heal; wait 2"));
    checkout
}

#[apply(case)]
fn probes_see_the_same_natively_and_stepped_on_any_date() {
    require(Needs::Steps);
    let checkout = with_script("print(int(time.time()))\nimport probes");
    let native = run_command(0, &mut checkout.program("python3", "probes.py"));
    assert!(native.contains("True") && !native.contains("False"), "{native}");

    let today = UNIX_EPOCH.elapsed().expect("it is later").as_secs();
    checkout.run(0, STEPPED_ALONE);
    let mut plan: Json = serde_json::from_str(&checkout.read("results/latest/plan.json")).expect("JSON");
    // A certificate that was issued just before the run is valid in it.
    assert!(plan["date"].as_u64() >= Some(today));
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log"), format!("{}\n{native}", plan["date"]));

    plan["date"] = 1_000_000_000.into();
    checkout.write("plan.json", &plan.to_string());
    checkout.run(0, "test --plan plan.json --allow-programs");
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log"), format!("1000000000\n{native}"));
}

#[apply(case)]
fn nodes_that_seed_their_timeouts_from_the_clock_elect_a_leader() {
    with_ordinary("clock-seed").run(0, &format!("{ORDINARY} --scenario leader-cut-off"));
}

#[apply(case)]
fn a_crash_with_a_dirty_shared_mapping_does_not_freeze_the_run() {
    let checkout = with_disk_fault("mapped", "disk-crash:operation=fsync:nth=1:unsynced=lost n1");
    let began = std::time::Instant::now();
    checkout.run(0, &format!("{ORDINARY} --scenario steps.toml"));
    // Only real time shows the freeze. It would last a minute, and the run takes about three seconds.
    assert!(began.elapsed().as_secs() < 60);
}

#[apply(case)]
fn only_a_description_can_have_an_unsynced_id_saved() {
    let checkout = with_disk_fault("unsynced-id", "power-loss all");
    let test = format!("{ORDINARY} --scenario steps.toml");
    checkout.run(1, &test);
    assert_eq!(checkout.events("unexpected-exit")[0]["cause"], "the file id is damaged");
    let [failure] = &checkout.symptoms("results/latest")[..] else {
        panic!("the outage follows from the exits")
    };
    assert!(failure[0]["circumstances"][0].to_string().contains("mentions: data/id"), "{failure:?}");
    // The first process has logged its roles into the same file.
    assert!(!checkout.events("unexpected-exit")[0]["log"].to_string().contains("became"));

    checkout.edit("kv.toml", "[node]", "[node]\nsync_after_boot = true");
    checkout.run(0, &test);
    assert!(checkout.events("fault")[0]["receipt"].to_string().contains("sync_after_boot"));
}

#[apply(case)]
fn what_the_harness_has_written_survives_a_power_loss() {
    let checkout = with_disk_fault("correct", "power-loss:mode=strict all");
    checkout.edit("kv.toml", "[node]", "[node]\ninitial_files.'a/b/c/key' = 'secret'");
    checkout.run(0, &format!("{ORDINARY} --scenario steps.toml"));
    assert_eq!(checkout.events("fault")[0]["effect"]["lost_unsynced"], Json::Null);
}

#[apply(case)]
fn computing_takes_no_time_and_random_bytes_come_from_the_seed() {
    require(Needs::Steps);
    let script = "
import socket
began = time.monotonic()
sum(range(1000000))
listener = socket.create_server(('127.0.0.1', 0))
ends = [socket.create_connection(listener.getsockname()), listener.accept()[0]]
for turn in range(50):
    for _ in 1, 2: ends[turn % 2].send(b'x')
    ends[1 - turn % 2].recv(2, socket.MSG_WAITALL)
select.select([], [], [], 0.25)
print(round(time.monotonic() - began, 2), os.urandom(8), open('/dev/urandom', 'rb').read(8))";
    let checkout = with_script(script);
    let outputs = [1, 2].map(|_| {
        let _ = std::fs::remove_file(checkout.path("done"));
        checkout.run(0, STEPPED_ALONE);
        checkout.read("results/latest/nodes/n1/stdout.log")
    });
    assert!(outputs[0].starts_with("0.25 "), "{outputs:?}");
    assert_eq!(outputs[0], outputs[1]);
}

#[apply(case)]
fn a_timer_in_real_time_ends_a_stepped_run_as_unknown() {
    require(Needs::Steps);
    let checkout = with_script("signal.alarm(1000)");
    assert!(checkout.run(2, STEPPED_ALONE).contains("uses alarm"));
    assert_eq!(checkout.finding("coverage")["doubts"][0]["reason"], "not-steppable");
}

const OUTPUT: &str = "results/latest/nodes/n1/stdout.log";

fn native_timer_probes(checkout: &Checkout) -> String {
    let native = run_command(0, &mut checkout.program("python3", "timer_probes.py"));
    assert!(native.contains("True") && !native.contains("False"), "{native}");
    native
}

#[apply(case)]
fn timers_behave_the_same_natively_and_stepped() {
    require(Needs::Steps);
    let checkout = with_script("import timer_probes");
    checkout.run(0, STEPPED_ALONE);
    assert_eq!(checkout.read(OUTPUT), native_timer_probes(&checkout));
}

#[apply(case)]
fn timers_behave_the_same_natively_and_skewed() {
    require(Needs::Packets);
    require(Needs::Clocks);
    // A timer from before the faults must count the step. The probes then run on the fast clock.
    let script = "
import ctypes, struct
libc, began = ctypes.CDLL(None), time.monotonic()
timer = libc.timerfd_create(1, 0)
libc.timerfd_settime(timer, 0, struct.pack('4q', 0, 10**8, 0, 10**8), None)
open('done', 'w')
while time.monotonic() < began + 60: time.sleep(0.1)
time.sleep(4)
assert abs(struct.unpack('Q', os.read(timer, 8))[0] / 10 - (time.monotonic() - began)) < 0.5
import timer_probes";
    let checkout = with_script(script);
    checkout.write_steps(
        1,
        "wait 1; clock-step:clock=monotonic:offset_ms=60000 n1; until injected; heal; until healed; \
        clock-rate:clock=both:rate_percent=300 n1; wait 5",
    );
    checkout.run(0, IN_REAL_TIME);
    assert_eq!(checkout.read(OUTPUT), native_timer_probes(&checkout));
}

/// Like [`with_script`], but the script gets `{data}` as its argument.
fn with_script_on_disk(script: &str) -> Checkout {
    let checkout = with_script(&format!("import sys\n{script}"));
    checkout.edit("mine.toml", "beside.py\"", "beside.py\", '{data}'");
    checkout
}

/// Lines of Python that give the socket `near` a timeout of 50 ms.
const SOCKET_WITH_TIMEOUT: &str = "
near, far = socket.socketpair()
near.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack('2q', 0, 50_000))";

/// A clock fault makes the harness trace the waits of the node.
const TRACING: &str = "clock-step:clock=realtime:offset_ms=1000 n1";
const IN_REAL_TIME: &str =
    "test --system mine.toml --scenario ./steps.toml --mode real-time --seed 1 --rate 20";

#[apply(case)]
fn the_timeout_of_a_socket_does_not_wait_for_a_hung_disk() {
    require(Needs::Clocks);
    require(Needs::Disks);
    let checkout = with_script_on_disk(&format!(
        "import socket, struct, threading{SOCKET_WITH_TIMEOUT}
timeouts = []
def receive():
    while True:
        try: near.recv(1)
        except BlockingIOError: timeouts.append(time.monotonic())
threading.Thread(target=receive).start()
open('done', 'w')
file = os.open(sys.argv[1] + '/file', os.O_CREAT | os.O_WRONLY)
began = ended = 0
while ended - began < 2.5:
    time.sleep(0.1)
    began = time.monotonic(); os.write(file, b'x'); os.fsync(file); ended = time.monotonic()
print(any(began + 0.5 < at < ended - 0.5 for at in timeouts))"
    ));
    checkout.write_steps(1, &format!("{TRACING}; wait 0.5s; disk-hang n1; wait 3s; heal; wait 1s"));
    checkout.output(IN_REAL_TIME);
    assert_eq!(checkout.read(OUTPUT), "True\n");
}

#[apply(case)]
fn the_timeout_of_a_passed_socket_expires_and_is_reported() {
    require(Needs::Steps);
    let checkout = with_script(&format!(
        "import socket, struct
here, there = socket.socketpair()
if os.fork() == 0:
    passed = socket.recv_fds(there, 1, 1)[1][0]
    while True:
        try: os.read(passed, 1)
        except BlockingIOError: print('expired'){SOCKET_WITH_TIMEOUT}
socket.send_fds(here, [b'x'], [near.fileno()])"
    ));
    checkout.write_steps(1, &format!("wait 1s; {TRACING}; wait 1s"));
    checkout.output(IN_REAL_TIME);
    assert_contains(&checkout.read(OUTPUT), &["expired"]);
    assert_contains(&checkout.run(2, STEPPED_ALONE), &["whose timeout another process has set"]);
}

#[apply(case)]
fn a_direct_write_that_must_not_wait_is_not_refused() {
    require(Needs::Steps);
    let checkout = with_script_on_disk(
        "import mmap
file = os.open(sys.argv[1] + '/file', os.O_CREAT | os.O_RDWR | os.O_DIRECT)
print(os.pwritev(file, [mmap.mmap(-1, 4096)], 0, 8))  # RWF_NOWAIT",
    );
    checkout.run(0, STEPPED_ALONE);
    assert_eq!(checkout.read(OUTPUT), "4096\n");
}

#[apply(case)]
fn a_sealed_vdso_can_be_stepped() {
    require(Needs::Steps);
    test_runner::require_program("cc");
    let checkout =
        with_script("began = time.monotonic()\ntime.sleep(3)\nprint(round(time.monotonic() - began))");
    run_command(0, &mut checkout.program("cc", "-shared -fPIC -o seal.so seal.c"));
    run_command(0, checkout.command(STEPPED_ALONE).env("LD_PRELOAD", checkout.path("seal.so")));
    assert_eq!(checkout.read(OUTPUT), "3\n");
}

#[apply(case)]
fn a_run_that_is_continued_before_its_stepper_has_attached_goes_on() {
    use std::os::unix::process::CommandExt;

    require(Needs::Steps);
    let checkout = with_script("");
    let mut run = checkout.command(STEPPED_ALONE).process_group(0).spawn().expect("it starts");
    let group = nix::unistd::Pid::from_raw(run.id().cast_signed());
    while !checkout.path("results/latest").exists() && run.try_wait().expect("it is our child").is_none() {
        nix::sys::signal::killpg(group, Signal::SIGCONT).expect("the group exists");
        std::thread::sleep(std::time::Duration::from_micros(50));
    }
    assert!(run.wait().expect("it is our child").success());
}

#[apply(case)]
fn a_timer_that_outlives_its_descriptor_cannot_be_stepped() {
    require(Needs::Steps);
    let script =
        "from timer_probes import set_timer, timer\nset_timer(0, 0.1)\nos.dup(timer)\nos.close(timer)";
    let text = with_script(script).run(2, STEPPED_ALONE);
    assert!(text.contains("has a timerfd that cannot be stepped"), "{text}");
}

#[apply(case)]
fn the_usual_limit_on_descriptors_does_not_limit_the_threads() {
    require(Needs::Steps);
    let checkout = with_script(
        "import threading\nfor _ in range(520): threading.Thread(target=threading.Event().wait).start()",
    );
    let test = |status, limit: u32| {
        run_command(
            status,
            checkout.program("sh", "-c").arg(format!("ulimit -n {limit} && harness {STEPPED_ALONE}")),
        )
    };
    test(0, 1024);
    let text = test(255, 150);
    assert!(text.contains("raise `ulimit -n`"), "{text}");
}

#[apply(case)]
fn a_suspended_run_has_no_real_time_thread() {
    use std::os::unix::process::CommandExt;

    require_exactness();
    // The node can leave its loop only as an ordinary thread.
    let checkout =
        with_script("print('looping')\nwhile os.sched_getscheduler(0) == os.SCHED_FIFO: time.sleep(0.01)");
    checkout.edit("mine.toml", "node.command", "node.boot_limit_s = 600\nnode.command");
    let mut run = checkout.command(STEPPED_ALONE).process_group(0).spawn().expect("it starts");
    checkout.wait_for_text(OUTPUT, "looping");
    send(Signal::SIGTSTP, &run);
    checkout.wait_for_text(&format!("/proc/{}/status", run.id()), "T (stopped)");
    send(Signal::SIGCONT, &run);
    assert!(run.wait().expect("it is our child").success());
    assert!(checkout.read("results/latest/history.jsonl").contains("the run was suspended"));
}
