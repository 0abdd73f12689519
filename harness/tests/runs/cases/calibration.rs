//! What the calibration measures and reports, and what `doctor` says about patterns.

use test_runner::{Needs, require};

use super::own_systems::with_toy;

#[apply(case)]
fn clocks_become_fast_only_after_the_boot() {
    require(Needs::Clocks);
    // `times` shows the real time, and load can only make a sleep longer.
    let script = "began = os.times().elapsed\ntime.sleep(0.5)\nassert os.times().elapsed - began > 0.4
threading.Timer(30, lambda: open(sys.argv[1] + '/later', 'w')).start()";
    let checkout = with_toy("fast-after-boot", "", script);
    checkout.run(0, "test --system mine.toml --nodes 1 --faults none --speed 20 --time-limit 60 --rate 50");
    assert!(checkout.path("results/latest/nodes/shared/later").exists());
}

#[apply(case)]
#[ignore = "second tier"]
fn a_slow_first_start_is_calibrated_on_the_faulty_disk_and_outside_of_the_budget() {
    require(Needs::Clocks);
    require(Needs::Disks);
    let script = "import signal\nsignal.alarm(10)\nwhile time.process_time() < 1.5: pass\nsignal.alarm(0)\nprint(os.path.realpath('.'), flush=True)";
    let checkout = with_toy("slow-start", "settings.election_ms = 2000", script);
    let text = checkout.run(2, "test --system mine.toml --nodes 1 --mode real-time --budget 1s --jobs 1");
    assert!(text.contains("stopped") && text.contains("no failure in 0 runs"), "{text}");
    let find = ["-rl", "\"measures_disks\": true", "results"];
    assert!(
        std::process::Command::new("grep")
            .args(find)
            .current_dir(checkout.path(""))
            .status()
            .is_ok_and(|status| status.success())
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn a_boot_that_hangs_in_a_calibration_is_reported_and_not_stored() {
    require(Needs::Steps);
    let script = "if os.path.exists(sys.path[0] + '/hangs'): time.sleep(100000)";
    let checkout = with_toy("hung-boot", "node.boot_limit_s = 4", script);
    let search = "test --system mine.toml --nodes 1 --speed 1 --budget 1s --jobs 1";
    checkout.write("hangs", "");
    let text = crate::common::shown(&checkout.command(search).output().expect("it starts"));
    assert!(text.contains("the calibration run with stepped time: n1 did not serve"), "{text}");
    std::fs::remove_file(checkout.path("hangs")).expect("it is there");
    let text = crate::common::shown(
        &checkout.command(&format!("{search} --results again")).output().expect("it starts"),
    );
    assert!(text.contains("does it work with stepped time") && !text.contains("did not serve"), "{text}");
}

#[apply(case)]
#[ignore = "second tier"]
fn doctor_shows_the_line_that_a_preset_almost_matches_and_the_timer_that_cannot_be_stepped() {
    require(Needs::Steps);
    let script = "import signal\nsignal.setitimer(signal.ITIMER_REAL, 100000)\nprint('became leader at term 2', flush=True)";
    let checkout = with_toy("almost", "library = 'raft-rs'\nsettings.election_ms = 200", script);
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
