//! What the calibration measures and reports, and what `doctor` says about patterns.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{Checkout, STEPPED_ALONE, assert_contains, run_command, with_toy, with_toy_on_disk};

#[apply(case)]
fn a_calibration_on_the_faulty_disk_ends_with_the_budget() {
    require(Needs::Disks);
    let checkout = with_toy_on_disk("node.boot_limit_s = 3600", "time.sleep(100000)");
    let text = checkout.run(2, "test --system mine.toml --nodes 1 --mode real-time --budget 3s");
    assert_contains(&text, &["during the calibration; raise --budget", "no failure in 0 runs"]);
    run_command(0, checkout.program("grep", "-rq").args(["\"measures_disks\": true", "results"]));
}

#[apply(case)]
fn a_boot_that_hangs_in_a_calibration_is_reported_and_not_stored() {
    require(Needs::Steps);
    let script = "if os.path.exists(sys.path[0] + '/hangs'): time.sleep(100000)";
    let checkout = with_toy("node.boot_limit_s = 4", script);
    let search = "test --system mine.toml --nodes 1 --runs 1 --jobs 1";
    checkout.write("hangs", "");
    let text = checkout.output(search);
    assert!(text.contains("the calibration run with stepped time: n1 did not serve"), "{text}");
    checkout.remove("hangs");
    let text = checkout.output(&format!("{search} --results again"));
    assert!(text.contains("does it work with stepped time") && !text.contains("did not serve"), "{text}");
}

#[apply(case)]
fn doctor_shows_the_line_that_a_preset_almost_matches_and_the_timer_that_cannot_be_stepped() {
    require(Needs::Steps);
    let script = "import signal\nsignal.setitimer(signal.ITIMER_REAL, 100000)\nprint('became leader at term 2', flush=True)";
    let checkout = with_toy("library = 'raft-rs'\nsettings.election_ms = 200", script);
    let text = checkout.run(2, "doctor --system mine.toml");
    assert!(
        text.contains("leader.leader needs 'raft_id', which this line lacks: became leader at term 2"),
        "{text}"
    );
    assert!(
        text.lines().any(|line| line.contains("stepped time: NO") && line.contains("setitimer")),
        "{text}"
    );
}

#[apply(case)]
fn a_crash_in_a_trial_is_reported_and_not_stored() {
    let checkout = Checkout::new();
    let node = "node.command = ['sh', '-c', 'kill -SEGV $$']";
    checkout
        .write("mine.toml", &format!("name = 'mine'\nabout = 'crashes'\nclient.http-kv.port = 8000\n{node}"));
    for _ in 0..2 {
        let text = checkout.run(1, "test --system mine.toml --faults none --runs 2 --budget 0");
        assert!(text.contains("calibrating") && text.contains("in a calibration run"), "{text}");
    }
}

#[apply(case)]
fn a_search_skips_a_size_that_a_system_refuses_but_not_one_at_which_it_crashes() {
    let fields = r"leader = { term = 'term (\d+)', leader = 'leads', follower = 'follows' }";
    let script = "if nodes == 1: sys.exit('give at least one peer')\nprint('follows' if node > 1 else 'leads', 'term 1', flush=True)";
    let checkout = with_toy(fields, script);
    checkout.write("alone.toml", "[alone]\nnodes = [1, 3]\nsteps = 'wait 1'");
    let run = "{ system = './mine.toml', scenario = './alone.toml', mode = 'real-time' }";
    checkout.write(
        "suite.toml",
        &format!("entries = [{{ name = 'a', seed = 1, runs = 2, search = true, run = {run} }}]"),
    );
    let search = || checkout.output("suite suite.toml --allow-programs --verbose");
    for is_first in [true, false] {
        let text = search();
        assert!(text.contains("left out 1 node") && text.contains("runs by number of nodes: 3 ×2"), "{text}");
        assert_eq!(text.contains("does it work with 1 node"), is_first, "{text}");
    }
    checkout.edit("mine.py", "sys.exit('give at least one peer')", "os.abort()");
    let text = search();
    assert!(text.contains("INVALID") && text.contains("in a calibration run"), "{text}");
}

#[apply(case)]
fn a_search_that_cannot_step_says_so_before_its_first_run() {
    require(Needs::Steps);
    let checkout = with_toy("defaults.not_stepped = 'it polls'", "");
    let text = checkout.run(2, "test --system mine.toml --nodes 3 --budget 0 --jobs 1");
    assert!(text.contains("real time only") && text.contains("cannot be stepped: it polls"), "{text}");
}

#[apply(case)]
fn a_crash_in_stepped_boots_alone_is_no_violation() {
    require(Needs::Steps);
    // Only in real time does a sleep last as long as the machine's uptime shows.
    let script = "
def uptime(): return float(open('/proc/uptime').read().split()[0])
began = uptime()
time.sleep(4)
if uptime() - began < 3.9: print('panic: no entropy', file=sys.stderr); os.abort()";
    let checkout = with_toy("", script);
    let text = checkout.run(2, STEPPED_ALONE);
    assert!(text.contains("it boots only in real time") && text.contains("no entropy"), "{text}");
    checkout.run(2, &format!("{STEPPED_ALONE} --json"));
    for record in ["results/latest", "results/latest/history.jsonl"] {
        assert_contains(&checkout.run(2, &format!("check {record}")), &["it boots only in real time"]);
    }

    let text = checkout.output("test --system mine.toml --nodes 1 --runs 1 --jobs 1");
    assert!(text.contains("it boots only in real time") && !text.contains("INVALID"), "{text}");
}

#[apply(case)]
fn a_crash_in_every_boot_is_a_violation() {
    require(Needs::Steps);
    let text = with_toy("", "os.abort()").run(1, STEPPED_ALONE);
    assert!(text.contains("INVALID  node crashed"), "{text}");
}
