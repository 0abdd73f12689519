//! What the page and the causes of a run say, and on which evidence. `tests/browser/report.py` opens pages in
//! a browser.

use std::fs;

use nemesis::faults::Needs;
use serde_json::Value as Json;
use test_runner::require;

use crate::support::{Checkout, with_toy};

const ONE_NODE: &str = "--mode stepped --seed 1 --nodes 1 --faults none --time-limit 2 --rate 50";

#[apply(case)]
fn the_example_of_a_deadlock_opens_at_its_beginning_with_logs_and_stacks() {
    require(Needs::Steps);
    let script = "
import faulthandler, itertools, signal
faulthandler.register(signal.SIGUSR1)
requests = itertools.count()
def take_lock():
    if (number := next(requests)) > 30:
        os.write(2, b'[INFO] failed to lock for request %d\\n' % number)
        threading.Event().wait()
toy.refuses = take_lock";
    let checkout = with_toy("actions.stacks.command = ['sh', '-c', 'kill -USR1 {pid}']", script);
    let text = checkout.run(1, &format!("test --system mine.toml {ONE_NODE} --recovery-limit 6s --runs 1"));
    let name =
        text.lines().find_map(|line| line.trim().strip_prefix("replay   harness replay ")).expect(&text);
    let example = format!("results/latest/examples/{name}");
    let page = checkout.read(&format!("{example}/report.html"));
    for part in [
        "threads in <code>File",
        "in take_lock</code>",
        "like this one: <code>[INFO] failed to lock",
        "Log around",
        "href=\"nodes/n1/stacks.txt\"",
    ] {
        assert!(page.contains(part), "{part}");
    }
    assert!(!page.contains("Last error"));
    let data = page
        .split("application/json\">")
        .nth(1)
        .and_then(|rest| rest.split("</script>").next())
        .expect("the data");
    let data: Json = serde_json::from_str(data).expect("JSON");
    // The stall of the only node is also an outage of the cluster, which leads the failure.
    assert_eq!(data[0]["marks"][0]["title"], "the outage begins");
    let times = ["/0/focus/0", "/0/marks/0/from", "/0/focus/1"]
        .map(|pointer| data.pointer(pointer).and_then(Json::as_f64));
    assert!(times.is_sorted(), "{times:?}");
}

#[apply(case)]
fn a_missing_fsync_is_one_failure_of_which_each_symptom_can_be_shown() {
    let checkout = Checkout::new();
    checkout.write("power.toml", "[power]\nsteps = \"wait 2\\npower-loss all\\nheal\\nwait 3\"");
    checkout.simulate(1, "--system black-box --bug no-fsync --nodes 3 --rate 20 --workload fresh-register --scenario ./power.toml");
    let failures = checkout.symptoms("results/latest");
    assert!(failures.len() == 1 && failures[0].len() > 3, "{failures:?}");

    let number =
        1 + failures[0].iter().position(|symptom| symptom["checker"] == "lost-writes").expect("a lost write");
    let selected = checkout.run(1, &format!("explain results/latest --symptom {number}"));
    assert!(number > 1 && selected.contains("Evidence (lost-writes"), "{selected}");
    checkout.run(254, "explain results/latest --symptom 99");

    let symptom = r#"{"system":"black-box","checker":"lost-writes","kind":"lost-write","identity":""}"#;
    checkout.write("results/latest/symptom.json", symptom);
    assert_eq!(checkout.run(1, "explain results/latest"), selected);
    checkout.command("report results/latest").output().expect("the harness starts");
    let page = checkout.read("results/latest/report.html");
    assert!(page.contains("check: lost-writes)</title>"));
}

/// In the second run, each node has a process in Go beside its server, which would not survive a request for
/// its stacks.
#[apply(case)]
fn an_outage_that_a_heal_ends_has_stacks_and_no_exit() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    let test = "test --seed 1 --system no-failover.toml --mode stepped --nodes 3 --rate 20 --scenario ./kill-then-cut.toml";
    let stacks = || {
        checkout.run(1, test);
        assert_eq!(checkout.finding("recovery")["verdict"], "valid");
        assert_eq!(checkout.finding("crashes")["verdict"], "valid");
        checkout.read("results/latest/nodes/n1/stacks.txt")
    };
    checkout.edit("no-failover.toml", "leader = {", "actions.stacks.command = ['echo', 'asked']\nleader = {");
    assert!(stacks().contains("asked"));

    checkout.write("idle.go", "package main\nimport \"time\"\nfunc main() {\ntime.Sleep(time.Hour)\n}");
    let Ok(built) = checkout.program("go", "build").args(["-ldflags=-s -w", "idle.go"]).status() else {
        test_runner::ignore("this machine has no go")
    };
    assert!(built.success());
    checkout.edit(
        "no-failover.py",
        "toy.serve()",
        "import subprocess\nsubprocess.Popen(sys.path[0] + '/idle')\ntoy.serve()",
    );
    assert!(stacks().contains("idle.go:4\n"));
}

#[apply(case)]
fn a_system_without_terms_is_never_given_one() {
    require(Needs::Steps);
    let fields = "leader = { terms = 'none', leader = 'master', follower = 'replica' }";
    let checkout = with_toy(fields, "os.write(2, b'master\\n')\nsys.argv[1] = '.'");
    let mut text = checkout.run(
        1,
        "test --system mine.toml --seed 1 --nodes 2 --faults none --mode stepped --time-limit 9 --rate 10",
    );
    text += &checkout.run(1, "explain results/latest");
    text += &checkout.read("results/latest/report.html");
    assert!(text.contains("n1 considered itself leader since"), "{text}");
    assert!(!text.contains("term 1") && !text.contains("term 2") && !text.contains("elected by"), "{text}");
}

#[apply(case)]
fn the_index_lists_the_newest_runs_first() {
    let checkout = Checkout::new();
    checkout.copy_record("forget-vote", "results/raft-kv-register/20261201T080000-1");
    checkout.copy_record("stale-read-of-a-cut-off-leader", "results/raft-kv-register/20261202T080000-1");
    checkout.run(0, "report results");
    let page = checkout.read("results/index.html");
    let newest = page.find("2026-12-02 08:00").expect("the newest run is listed");
    let oldest = page.find("2026-12-01 08:00").expect("the oldest run is listed");
    assert!(newest < oldest);
    assert!(page.contains("stale read") && page.contains("vote lost at a restart"), "{page}");
}

#[apply(case)]
fn a_page_has_its_proof_once_and_no_path_of_its_machine() {
    let checkout = Checkout::new();
    checkout.copy_record("stale-read-of-a-cut-off-leader", "run");
    checkout.run(0, "report run");
    let page = checkout.read("run/report.html");
    let (_, below_timeline) = page.split_once("</script>").expect("the data of the timeline");
    assert_eq!(below_timeline.matches("473 directly follows 463").count(), 1);
    assert!(page.contains("<code>harness replay run</code>"));
}

/// Keys and log lines come from the tested system. They must appear as text in the report, the picture and
/// the terminal.
#[apply(case)]
fn hostile_text_is_never_markup() {
    let checkout = Checkout::new();
    checkout.copy_record("stale-read-of-a-cut-off-leader", "run");
    fs::remove_dir_all(checkout.path("run/nodes")).expect("the copy is ours");
    let key = format!("<script>alert('1')</script>\"&\u{202e}\n\u{1b}[31m{}", "x".repeat(1 << 15));
    let key = serde_json::to_string(&key).expect("a string is JSON");
    checkout.edit("run/history.jsonl", "\"r10\"", &key);
    checkout.write("run/nodes/n3/stderr.log", "</script><img src=x onerror=alert(2)>\n");

    for command in ["report", "explain", "check"] {
        let printed = checkout.output(&format!("{command} run"));
        assert!(!printed.contains(['\u{202e}', '\u{1b}']), "{command} prints control characters");
    }
    let report = checkout.read("run/report.html");
    let picture = checkout.read("run/counterexample.svg");
    assert!(report.len() <= 1_000_000, "{} bytes", report.len());
    assert!(!report.contains(&"x".repeat(1 << 14)), "the key is shortened");
    assert_eq!(report.matches("<script").count(), 2, "only the data and the script of the page");
    for page in [&report, &picture] {
        assert!(page.contains("alert("), "the key is shown as text");
        assert!(
            !page.contains("<script>alert") && !page.contains("<img src=x") && !page.contains('\u{202e}')
        );
    }
}
