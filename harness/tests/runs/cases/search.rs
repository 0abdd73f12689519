//! What a search on real processes covers, and what it says about the rest.

use serde_json::Value as Json;
use test_runner::{Needs, require};

use super::Checkout;
use super::own_systems::with_toy;
use crate::common::object;

/// Writes `search.toml`: a search among these combinations.
fn write_search(checkout: &Checkout, system: &str, combinations: &str) {
    require(Needs::Steps);
    let run = format!("{{ system = '{system}', scenario = '{combinations}', nodes = 3, mode = 'stepped' }}");
    checkout.write("search.toml", &format!("entries = [{{ name = 'a', search = 'guided', run = {run} }}]"));
}

fn night(checkout: &Checkout, day: u8, options: &str) -> Json {
    let command =
        format!("nightly search.toml --allow-programs --jobs 1 --json --night 2027-01-0{day} {options}");
    object(&checkout.command(&command).output().expect("the harness starts"))
}

#[apply(case)]
fn a_combination_is_covered_only_if_its_phase_and_its_fault_have_occurred() {
    require(Needs::Disks);
    let checkout = Checkout::new("search-honest");
    // The toy elects leaders, but has neither a log nor a disk.
    write_search(&checkout, "./election.toml", "voting+pause,voting+disk-crash,truncating+pause");
    let summary = night(&checkout, 1, "--runs 3");
    let case = &summary["cases"][0];
    let visits = |name: &str, field: &str| case["search"]["combinations"][name][field].as_u64().expect(name);
    assert!(visits("voting+pause", "covered") > 0, "{case}");
    for name in ["voting+disk-crash", "truncating+pause"] {
        assert!(visits(name, "attempts") > 0 && visits(name, "covered") == 0, "{case}");
    }
    for report in ["summary.md", "junit.xml", "index.html"] {
        let text = checkout.read(&format!("results/search/2027-01-01-1of1/{report}"));
        assert!(
            text.contains("1 of 3 combinations") && text.contains("to show 1 situation: truncating"),
            "{text}"
        );
    }
}

#[apply(case)]
fn a_night_continues_the_visits_of_the_one_before() {
    require(Needs::Disks);
    let checkout = Checkout::without_python("search-nights");
    write_search(&checkout, "black-box", "following+disk-crash");
    let mut visits = Vec::new();
    for day in 1..=2 {
        assert_eq!(night(&checkout, day, "--runs 1 --keep-files")["status"], 0);
        let plans = super::plans::plans(&checkout.path(&format!("results/search/2027-01-0{day}-1of1")));
        visits.extend(plans[0].search.iter().map(|goal| serde_json::json!(goal)["visit"].as_u64()));
    }
    assert!(
        visits.len() >= 2 && visits.iter().zip(0..).all(|(visit, nth)| *visit == Some(nth)),
        "{visits:?}"
    );
}

#[apply(case)]
fn a_phase_that_no_log_shows_does_not_raise_the_load() {
    let checkout = Checkout::without_python("search-invisible");
    let description = include_str!("../../../../cluster-under-test/systems/bundled/black-box/black-box.toml");
    checkout.write(
        "mine.toml",
        &description.replace("leader.snapshot_taken", "# ").replace(r#"["--bug={bug}"],"#, ""),
    );
    checkout.edit("mine.toml", "/proc/self/exe", "harness");
    checkout.edit("mine.toml", r#"name = "black-box""#, r#"name = "mine""#);
    write_search(&checkout, "./mine.toml", "snapshotting+kill");
    let summary = night(&checkout, 1, "--runs 1");
    assert_eq!(summary["cases"][0]["search"]["efforts"], Json::Null, "{summary}");
    assert!(checkout.read("results/search/2027-01-01-1of1/summary.md").contains("leader.snapshot_taken"));
}

#[apply(case)]
#[ignore = "second tier"]
fn shrinking_removes_the_limits_and_workloads_that_a_failure_does_not_need() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("search-shrink");
    let drawn =
        "--workload register+set+lock --param segment_bytes=500,pipeline_max=4,request_timeout_ms=4000";
    checkout.run(
        1,
        &format!("test --bug forget-vote --scenario leading+kill --mode stepped --nodes 3 --seed 1 {drawn}"),
    );
    checkout.run(0, "shrink results/latest");
    let scenario = checkout.read("results/latest/shrink/scenario.toml");
    assert!(
        !["segment_bytes", "pipeline_max", "workload"].iter().any(|word| scenario.contains(word)),
        "{scenario}"
    );
    assert!(scenario.contains("request_timeout_ms=4000"), "a search does not try this parameter: {scenario}");
}

#[apply(case)]
fn an_action_that_a_healthy_cluster_always_refuses_is_reported() {
    let checkout = with_toy(
        "search-action",
        "actions.defragment.command = ['sh', '-c', 'echo no such table >&2; exit 1']",
        "",
    );
    write_search(&checkout, "./mine.toml", "leading+defragment");
    let text = checkout.run(2, "nightly search.toml --allow-programs --runs 2");
    assert!(text.contains("defragment failed in all") && text.contains("no such table"), "{text}");
    checkout.edit("mine.toml", "exit 1", "exit 0");
    assert!(
        checkout.run(0, "nightly search.toml --allow-programs --runs 1 --verbose").contains("defragment ×2")
    );
}

#[apply(case)]
fn a_search_checks_the_assertions_of_a_description() {
    require(Needs::Steps);
    let scenarios =
        "defaults.scenarios = '''\n[quiet]\nsteps = \"pause n1\\nwait 1\\nassert answers <= 1\"\n'''";
    let checkout = with_toy("search-assertion", scenarios, "");
    let text = checkout.run(1, "test --system mine.toml --mode stepped --nodes 3 --runs 3 --jobs 1");
    assert!(text.contains("out of bounds"), "{text}");
}

/// The observations of the first injection of the latest run, which must be installed.
fn receipt(checkout: &Checkout) -> String {
    let receipt = &checkout.events("fault")[0]["receipt"];
    assert_eq!(receipt["outcome"], "installed", "{receipt}");
    receipt.to_string()
}

#[apply(case)]
fn a_thread_is_paused_in_a_function_and_a_correct_node_survives_it() {
    require(Needs::Steps);
    let checkout = Checkout::without_python("thread-function");
    let steps = "pause-thread:place=7:kill_after_ms=0 leader\\nuntil injected\\nwait 1\\nheal\\nuntil answer by all\\npause-thread:kill_after_ms=200 all\\nuntil injected\\nheal\\nwait 5";
    checkout.write("mine.toml", &format!("[mine]\nnodes = [3]\nsteps = \"{steps}\""));
    checkout.run(0, "test --system black-box --seed 1 --scenario mine.toml");
    // A release build has no symbols.
    assert!(receipt(&checkout).contains("a thread is paused at "));
    assert!(checkout.read("results/latest/report.html").contains("a thread is paused at "));
}

#[apply(case)]
fn a_paused_thread_exposes_what_another_one_does_with_its_half_done_work() {
    require(Needs::Steps);
    // One thread stores a number and then its copy, without ever sleeping in between. Another one aborts if they differ.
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
    let checkout = with_toy("thread-race", "", script);
    for (fault, status) in [("pause", 0), ("pause-thread:kill_after_ms=0", 1)] {
        checkout.write(
            "steps.toml",
            &format!("[mine]\nnodes = [3]\nrepeat = 5\nsteps = \"{fault} all\\nwait 1.5\\nheal\\nwait 1\""),
        );
        checkout.run(status, "test --system mine.toml --mode stepped --seed 1 --scenario ./steps.toml");
    }
    assert!(receipt(&checkout).contains("paused at the system call"));
}

#[apply(case)]
fn a_child_that_has_inherited_breakpoints_survives_them() {
    require(Needs::Steps);
    test_runner::require_program("cc");
    let checkout = with_toy("thread-fork", "processes.forks.command = ['{here}/forks']", "");
    // The child is forked during the first survey. It has the most threads in the second, and only then calls the other functions.
    let functions = String::from_iter((0..12).map(|nth| format!("void f{nth}(void) {{ usleep(1000); }}\n")));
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
    let built = std::process::Command::new("cc")
        .args(["-pthread", "forks.c", "-o", "forks"])
        .current_dir(checkout.path(""))
        .status();
    assert!(built.expect("it starts").success());
    let steps = "pause-thread:function=f9 n1\\nwait 1\\nheal\\nwait 1\\npause-thread:function=f1:kill_after_ms=0 n1\\nuntil injected\\nheal\\nwait 1";
    checkout.write("steps.toml", &format!("[mine]\nnodes = [1]\nsteps = \"{steps}\""));
    checkout.run(0, "test --system mine.toml --seed 1 --scenario ./steps.toml");
    assert!(checkout.read("results/latest/history.jsonl").contains("a thread is paused at f1"));
}
