//! Systems as they are: followers that refuse, log files, other users, large files, and roles that only a status shows.

use test_runner::{Needs, require};

use super::Checkout;

const SHORT: &str = "test --system mine.toml --seed 1 --rate 50 --faults none --time-limit 2";
const POWER_LOSS: &str = "test --system mine.toml --seed 1 --rate 50 --scenario ./power.toml";

/// Returns a checkout whose `mine.toml` has these fields. Its nodes run the script, and then serve the registers of `toy.py` in `{shared}`.
pub(super) fn with_toy(name: &str, fields: &str, script: &str) -> Checkout {
    let checkout = Checkout::new(name);
    let head = "import os, sys, threading, time, toy\nnode, nodes = map(int, sys.argv[2:])";
    checkout.write("mine.py", &format!("{head}\n{script}\ntoy.serve()"));
    let command = "node.command = ['python3', '-SB', '{here}/mine.py', '{shared}', '{id}', '{nodes}']";
    checkout.write(
        "mine.toml",
        &format!("name = 'mine'\nabout = ''\n{command}\nclient.http-kv.port = 8080\n{fields}"),
    );
    checkout.write(
        "power.toml",
        "[power]\nnodes = [1]\nsteps = \"until 30 answers\\npower-loss all\\nuntil injected\"",
    );
    checkout
}

#[apply(case)]
#[ignore = "second tier"]
fn clients_find_a_leader_that_no_follower_names_and_still_ask_an_old_one() {
    let checkout = with_toy("leader-only", "node.boot_limit_s = 8", "toy.refuses = lambda: node != 3");
    let test = format!("{SHORT} --nodes 3");
    assert!(checkout.run(255, &test).contains("`not_leader`"));

    checkout.edit("mine.toml", "node.boot_limit_s = 8", "client.http-kv.not_leader = '^421 '");
    checkout.run(0, &test);
    assert!(
        checkout.events("fail").is_empty()
            && checkout.events("invoke").iter().any(|event| event["node"] == "n1")
    );

    let old_leader = "node == 2\nsys.argv[1] += '/..' * (node == 1)";
    checkout.edit("mine.py", "node != 3", old_leader);
    assert!(checkout.run(1, &test).contains("(failed check: linearizable)"));
}

#[apply(case)]
fn the_lines_of_rotated_and_truncated_log_files_are_read_once_on_any_disk() {
    require(Needs::Disks);
    let script = "
def log(mode, term):
    with open('raft.log', mode) as file: print('leads term', term, file=file)
    while f'term {term}' not in open(f'{sys.argv[1]}/../n1/stderr.log').read(): time.sleep(0.01)
if not os.path.exists('state'):
    with open('state', 'w') as file: file.write('x')
    log('a', 1)
    os.rename('raft.log', 'raft.log.1')
    log('a', 2)
    log('w', 3)
else: log('a', 4)";
    let fields = r"node.logs = 'raft.log'
node.sync_after_boot = true
leader = { term = 'term (\d+)', leader = 'leads', follower = 'follows' }";
    let checkout = with_toy("log-files", fields, script);
    for (test, terms) in [(&*format!("{SHORT} --nodes 1"), 3), (POWER_LOSS, 4)] {
        checkout.run(0, test);
        assert_eq!(checkout.finding("election-safety")["checked"]["terms"], terms);
        assert_eq!(checkout.read("results/latest/nodes/n1/stderr.log").lines().count(), terms);
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn zeros_cost_nothing_and_a_full_disk_names_its_limit() {
    require(Needs::Disks);
    let checkout = with_toy(
        "disk-size",
        "node.disk_mib = 2",
        "open('journal', 'wb', 0).writelines([bytes([0]) * 65536] * 100)",
    );
    checkout.run(0, POWER_LOSS);
    checkout.edit("mine.py", "[0]", "[1]");
    assert!(checkout.run(255, POWER_LOSS).contains("at 2 MiB; raise `node.disk_mib`"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_node_of_another_user_owns_its_disk_and_has_fast_clocks() {
    require(Needs::Disks);
    require(Needs::Clocks);
    let script = "open('state', 'wb', 0).write(b'x')\nassert 0 != os.getuid() == os.stat('state').st_uid";
    with_toy("user", "node.user = 'nobody'", script).run(0, &format!("{POWER_LOSS} --speed 2"));
}

#[apply(case)]
fn a_status_shows_two_leaders_in_a_term() {
    let fields = "leader = { status = 'GET /status{id}', term = '/term', leader = '/leads' }";
    let script = r#"open(f'{sys.argv[1]}/status{node}', 'wb', 0).write(b'{"term":%d,"leads":true}' % node)"#;
    let checkout = with_toy("status", fields, script);
    checkout.run(0, &format!("{SHORT} --nodes 2"));
    assert_eq!(checkout.finding("election-safety")["checked"]["terms"], 2);
    checkout.edit("mine.py", "% node", "% 7");
    assert!(checkout.run(1, &format!("{SHORT} --nodes 2")).contains("n1 and n2 each led term 7"));
}

#[apply(case)]
#[ignore = "second tier"]
fn a_search_skips_a_size_that_a_system_refuses_but_not_one_at_which_it_crashes() {
    let fields = r"leader = { log = 'stdout', term = 'term (\d+)', leader = 'leads', follower = 'follows' }";
    let script = "if nodes == 1: sys.exit('give at least one peer')\nprint('follows' if node > 1 else 'leads', 'term 1', flush=True)";
    let checkout = with_toy("small-cluster", fields, script);
    checkout.write("alone.toml", "[alone]\nnodes = [1, 3]\nsteps = 'wait 1'");
    let run = "{ system = './mine.toml', scenario = './alone.toml', mode = 'real-time' }";
    checkout.write(
        "suite.toml",
        &format!("entries = [{{ name = 'a', seed = 1, runs = 2, search = 'guided', run = {run} }}]"),
    );
    let search = || {
        crate::common::shown(
            &checkout.command("suite suite.toml --allow-programs --verbose").output().expect("it starts"),
        )
    };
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
#[ignore = "second tier"]
fn the_end_of_a_search_abandons_a_slow_boot() {
    let checkout = with_toy("slow-boot", "node.boot_limit_s = 3600", "time.sleep(100000)");
    let text = checkout.run(2, "test --system mine.toml --budget 5s --jobs 1 --speed 1 --mode real-time");
    assert!(text.contains("the budget ended too early"), "{text}");
}
