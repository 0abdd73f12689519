//! Checkouts with a small system, to which a test adds the behaviour that it is about.

use nemesis::faults::Needs;
use test_runner::require;

use super::{Checkout, copy, repository};

/// A stepped run of `steps.toml`, on raft-kv unless `--system` follows.
///
/// Such a run costs CPU time for each second on its clocks, and a scenario counts in election timeouts, so
/// these are short. Among few operations on registers, no compare-and-set may succeed, which would make the
/// run unknown. So it uses sets.
pub(crate) const QUICK: &str = "test --scenario ./steps.toml --mode stepped --seed 1 \
    --election-timeout 300ms --heartbeat 60ms --workload set --rate 20";

/// A short stepped run of `mine.toml` on one node, without faults.
pub(crate) const STEPPED_ALONE: &str =
    "test --system mine.toml --mode stepped --seed 1 --nodes 1 --faults none --time-limit 2 --rate 20";

/// `mine.toml` has these fields. Its nodes run the Python script, and then serve the registers of `toy.py` in
/// `{shared}`.
pub(crate) fn with_toy(fields: &str, script: &str) -> Checkout {
    let checkout = Checkout::with_python();
    let head = "import os, sys, threading, time, toy\nnode, nodes = map(int, sys.argv[2:])";
    checkout.write("mine.py", &format!("{head}\n{script}\ntoy.serve()"));
    let command = "node.command = ['python3', '-SB', '{here}/mine.py', '{shared}', '{id}', '{nodes}']";
    checkout.write(
        "mine.toml",
        &format!("name = 'mine'\nabout = ''\n{command}\nclient.http-kv.port = 8080\n{fields}"),
    );
    checkout
}

/// Like [`with_toy`], for a run with disk faults: each write also changes a file in `{data}`.
pub(crate) fn with_toy_on_disk(fields: &str, script: &str) -> Checkout {
    with_toy(fields, &format!("{script}\ntoy.notes_writes = True"))
}

/// `mine.toml` is a correct store with this Python script as a second process. The boot waits for the end of
/// the script.
pub(crate) fn with_script(script: &str) -> Checkout {
    let checkout = Checkout::with_python();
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

/// `store.toml` runs this line of Python at its start with this number, and is not restarted after an exit.
pub(crate) fn with_store(start: u32, line: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.edit("store.py", "if starts == 2:", &format!("if starts == {start}: {line}\nif starts == 2:"));
    checkout.edit("store.toml", "restart = true", "");
    checkout.write("flaws", "none");
    checkout
}

/// `steps.toml` injects these faults into a stepped run, after a second of writes. `nightly.toml` does that
/// with `journal.toml`.
pub(crate) fn with_journal(steps: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.write_steps(1, &format!("wait 1; {steps}"));
    checkout.append("steps.toml", "prefers = 'mode=stepped,workload=fresh-register,rate=20,concurrency=2'");
    checkout.write_suite("system = './journal.toml', scenario = './steps.toml'");
    checkout
}

/// `mine.toml` is a copy of the description of this bundled system, under the name `mine`.
pub(crate) fn with_bundled(system: &str) -> Checkout {
    let checkout = Checkout::new();
    copy(&repository().join("cluster-under-test/systems/bundled").join(system), checkout.root());
    let renamed =
        checkout.edited(&format!("{system}.toml"), &format!("name = \"{system}\""), "name = 'mine'");
    checkout.write("mine.toml", &renamed);
    checkout
}

/// `kv.toml` is the store of `examples/ordinary`, with this variant of `ordinary_bugs.py`. Its last table is
/// `[leader]`.
pub(crate) fn with_ordinary(variant: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    copy(&repository().join("examples/ordinary"), checkout.root());
    checkout.edit("kv.toml", "/kv.py\"", &format!("/ordinary_bugs.py\", '{variant}', '{{shared}}'"));
    checkout
}

/// `kv.toml` is a subclass of the store of `examples/ordinary`. `methods` is its body, without the
/// indentation. The last table is `[leader]`.
pub(crate) fn with_subclass(methods: &str) -> Checkout {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    copy(&repository().join("examples/ordinary"), checkout.root());
    let body = methods.replace('\n', "\n    ");
    let script =
        format!("from kv import *\nclass Mine(Node):\n    {body}\nasyncio.run(Mine(*sys.argv[1:]).run())");
    checkout.write("mine.py", &script);
    checkout.edit("kv.toml", "/kv.py", "/mine.py");
    checkout
}

/// Like [`with_ordinary`], with one of these forms of description: `status`, which has no log patterns,
/// `three-patterns`, `four-patterns`, `five-patterns`, or `full`, which adds transfers and a status.
pub(crate) fn with_described_ordinary(variant: &str, form: &str) -> Checkout {
    let checkout = with_ordinary(variant);
    let additions = [
        "candidate = 'became candidate'",
        "pre_candidate = 'became pre-candidate'",
        r"transfer = 'transferring leadership to (\S+)'",
        "[actions]\nstatus = { request = 'GET /status', save = { commit = '/commit' } }",
    ];
    match form {
        "status" => {
            let text = checkout.read("kv.toml");
            checkout.write("kv.toml", text.split_once("[leader]").expect("it has that table").0);
            checkout.append(
                "kv.toml",
                "[leader]\nstatus.request = 'GET /status'\nterm = '/term'\nleader.'/role' = 'leader'",
            );
        }
        "three-patterns" => {}
        "four-patterns" => checkout.append("kv.toml", additions[0]),
        "five-patterns" => checkout.append("kv.toml", &additions[..2].join("\n")),
        "full" => checkout.append("kv.toml", &additions.join("\n")),
        _ => panic!("there is no form {form}"),
    }
    checkout
}

/// Lets the options `--pre-vote` and `--check-quorum` reach the ordinary store.
pub(crate) fn add_switches(checkout: &Checkout) {
    let switches = "env = { PRE_VOTE = '{pre_vote}', CHECK_QUORUM = '{check_quorum}' }";
    checkout.edit("kv.toml", "[node]", &format!("[node]\n{switches}"));
}

/// Whether a bug of the ordinary store has done harm in the latest run.
pub(crate) fn has_done_harm(checkout: &Checkout) -> bool {
    checkout.path("results/latest/nodes/shared/harm").exists()
}
