//! A plan, a suite or a regression scenario may come from a stranger. It starts a program only after the user has allowed that.

use std::fs;

use serde_json::json;

use crate::support::{Checkout, assert_contains};

const FOREIGN: &str = "name = 'foreign'\nabout = ''\n[node]\ncommand = ['/bin/sh', '{here}/marker.sh']\n[client.http-kv]\nport = 47001\n";

/// Writes a system whose node only creates the file `ran`.
fn write_marker(checkout: &Checkout, comment: &str) {
    checkout.write_script("marker.sh", &format!("touch {} # {comment}", checkout.path("ran").display()));
    checkout.write("foreign.toml", FOREIGN);
}

#[apply(case)]
fn a_suite_starts_no_program_without_consent() {
    let checkout = Checkout::new().own_cache();
    write_marker(&checkout, "");
    let etcd = |option| format!("system = 'etcd@3.5.1', faults = 'change-version', {option} = './marker.sh'");
    let runs = [
        etcd("binary"),
        etcd("other-version"),
        "system = './foreign.toml', faults = 'none', nodes = 1".to_owned(),
    ];
    for run in runs {
        checkout.write_suite(&run);
        assert_contains(&checkout.run(254, "nightly --print-spec"), &["--allow-programs"]);
        assert_contains(&checkout.run(254, "nightly"), &["marker.sh"]);
    }
    checkout.write("varied.toml", "[[entries]]\nname = 'a'\ncontrols = ['system=./foreign.toml']");
    assert_contains(&checkout.run(254, "suite varied.toml"), &["--allow-programs"]);
    assert!(!checkout.path("ran").exists());

    // The consent is remembered, and covers a new version of the script. The journal does not.
    assert_contains(
        &checkout.run(2, "nightly --night 2026-12-05 --runs 1 --allow-programs"),
        &["ended while booting"],
    );
    assert!(checkout.path("ran").exists());
    write_marker(&checkout, "changed");
    assert_contains(&checkout.run(2, "nightly --night 2026-12-05 --runs 1"), &["the file marker.sh changed"]);
}

#[apply(case)]
fn the_file_of_a_failure_starts_no_other_program() {
    let checkout = Checkout::new().own_cache();
    write_marker(&checkout, "");
    let header = "system = 'foreign'\nviolations = ['lost-write']\nclosed = 2027-01-01\nreason = 'x'";
    checkout.write(
        "forged.toml",
        &format!("[regression]\n{header}\nprograms.system = './foreign.toml'\n[a]\nsteps = 'kill n1'"),
    );
    for command in ["shrink", "replay"] {
        assert_contains(&checkout.run(254, &format!("{command} forged.toml")), &["--allow-programs"]);
    }
    assert!(!checkout.path("ran").exists());
}

/// A plan from another source may start its own program only after the user has allowed this program. The harness
/// remembers the user's consent.
#[apply(case)]
fn programs_of_foreign_plans_need_consent() {
    let checkout = Checkout::new().own_cache().env("HARNESS_TUN", "/nonexistent/tun");
    checkout.simulate(0, "--faults none --time-limit 2 --rate 10");
    let mut plan = checkout.read_json("results/latest/plan.json");
    let program = checkout.path("server");
    fs::write(&program, "#!/bin/sh\necho ran > ran\n").expect("a scratch file");
    plan["system"] = json!("mine");
    plan["settings"]["parameters"] = json!({});
    plan["program"] = json!({ "version": "1", "path": program, "sha256": "" });
    plan["described"] = json!({ "path": checkout.path("mine.toml"), "description": {
        "name": "mine", "about": "", "node": { "command": ["./server", "--steal", "{id}"] }, "client": { "http-kv": { "port": 80 } } } });
    plan["expectations"]["shown"] = json!([]);
    (plan["settings"]["pre_vote"], plan["settings"]["check_quorum"]) = (json!(null), json!(null));
    fs::write(checkout.path("plan.json"), plan.to_string()).expect("a scratch file");
    let test = "test --plan plan.json";
    assert_contains(&checkout.run(254, test), &["server --steal", "--allow-programs"]);

    // A command that has the consent fails later, for lack of a network.
    let assert_allowed = |command: &str| assert_contains(&checkout.run(255, command), &["/nonexistent/tun"]);
    assert_allowed(&format!("{test} --allow-programs"));
    assert_allowed(test);
    checkout.write("server", "#!/bin/sh\necho rebuilt\n");
    assert_allowed(test);

    checkout.edit("plan.json", "--steal", "--steal-more");
    assert_contains(&checkout.run(254, test), &["--steal-more"]);
}
