//! A plan, a suite or a regression scenario may come from a stranger. It starts a program only after the user
//! has allowed that.

use std::fs;

use serde_json::{Value as Json, json};

use crate::support::{Checkout, assert_contains};

const FOREIGN: &str = "name = 'foreign'\nabout = ''\n[node]\ncommand = ['/bin/sh', '{here}/marker.sh']\n[client.http-kv]\nport = 47001\n";

/// Writes a system whose node only creates the file `ran`.
fn write_marker(checkout: &Checkout, comment: &str) {
    checkout.write_script("marker.sh", &format!("touch {} # {comment}", checkout.path("ran").display()));
    checkout.write("foreign.toml", FOREIGN);
}

#[apply(case)]
fn a_suite_starts_no_program_without_consent() {
    let checkout = Checkout::new();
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
    let checkout = Checkout::new();
    write_marker(&checkout, "");
    let header =
        "system = 'foreign'\nviolations = ['lost-write']\nfailure = 'lost-write-3fa2c1'\nreason = 'x'";
    checkout.write(
        "forged.toml",
        &format!("[regression]\n{header}\nprograms.system = './foreign.toml'\n[a]\nsteps = 'kill n1'"),
    );
    for command in ["shrink", "replay"] {
        assert_contains(&checkout.run(254, &format!("{command} forged.toml")), &["--allow-programs"]);
    }
    assert!(!checkout.path("ran").exists());
}

/// A plan from another source may start its own program only after the user has allowed this program. The
/// harness remembers the user's consent.
#[apply(case)]
fn programs_of_foreign_plans_need_consent() {
    let checkout = Checkout::new().env("HARNESS_TUN", "missing/tun");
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
    let assert_allowed = |command: &str| assert_contains(&checkout.run(255, command), &["missing/tun"]);
    assert_allowed(&format!("{test} --allow-programs"));
    assert_allowed(test);
    checkout.write("server", "#!/bin/sh\necho rebuilt\n");
    assert_allowed(test);

    checkout.edit("plan.json", "--steal", "--steal-more");
    assert_contains(&checkout.run(254, test), &["--steal-more"]);
}

/// Writes the history `sent.jsonl`, which has no events, after this change of its plan.
fn forge(checkout: &Checkout, change: impl FnOnce(&mut Json)) {
    let mut header = checkout.read_json_lines("results/latest/history.jsonl").remove(0);
    let plan = &mut header["plan"];
    plan["system"] = json!("mine");
    plan["program"] = json!({ "version": "1", "path": "/bin/sh", "sha256": "" });
    plan["settings"]["parameters"] = json!({});
    (plan["settings"]["pre_vote"], plan["settings"]["check_quorum"]) = (json!(null), json!(null));
    change(plan);
    let plan = plan.clone();
    header["workload"] = plan["workload"].clone();
    header["system"] = json!(format!("{}@{}", plan["system"], plan["program"]["version"]).replace('"', ""));
    checkout.write("sent.jsonl", &format!("{header}\n"));
}

#[apply(case)]
fn a_record_makes_the_harness_read_no_file_and_download_nothing() {
    let checkout = Checkout::new();
    checkout.simulate(0, "--faults none --time-limit 2 --rate 10");
    checkout.write("private.toml", "password = 'DUMMY'");
    let require_consent = |command: &str| {
        let text = checkout.run(254, command);
        assert!(text.contains("--allow-programs") && !text.contains("DUMMY"), "{command}: {text}");
    };
    forge(&checkout, |plan| {
        plan["workload"] = json!("custom");
        plan["described"] = json!({ "path": checkout.path("private.toml"), "description": {
            "name": "mine", "about": "", "node": { "command": ["sh"] }, "client": { "lines": { "command": ["sh"] } },
            "workload": { "generate": ["sh"], "check": ["sh"] } } });
    });
    require_consent("check sent.jsonl");
    require_consent("replay sent.jsonl");

    for workload in ["custom", "register"] {
        forge(&checkout, |plan| {
            (plan["system"], plan["workload"]) = (json!("etcd"), json!(workload));
            plan["program"] = json!({ "version": "3.99.0", "path": "/etcd", "sha256": "", "package": "x" });
            plan["settings"]["parameters"] =
                json!({ "backend_batch": "1", "backend_interval_ms": "100", "compaction_batch": "2" });
        });
        checkout.run(2, "check sent.jsonl");
        require_consent("replay sent.jsonl");
    }

    for system in ["./private.toml", "etcd@3.99.0"] {
        let header =
            "system = 'etcd'\nviolations = ['lost-write']\nfailure = 'lost-write-3fa2c1'\nreason = 'x'";
        checkout.write(
            "forged.toml",
            &format!("[regression]\n{header}\nprograms.system = '{system}'\n[a]\nsteps = 'kill n1'"),
        );
        require_consent("replay forged.toml");
    }
}

#[apply(case)]
fn naming_a_binary_is_consent_for_it_but_not_for_an_unknown_description() {
    let checkout = Checkout::new().env("HARNESS_TUN", "missing/tun");
    checkout.simulate(0, "--faults none --time-limit 2 --rate 10");
    write_marker(&checkout, "");
    checkout.write_script("fixed", "");
    let description: Json = toml::from_str(FOREIGN).expect("a description");
    forge(&checkout, |plan| {
        plan["system"] = json!("foreign");
        plan["described"] = json!({ "path": checkout.path("foreign.toml"), "description": description });
    });
    let header =
        "system = 'foreign'\nviolations = ['lost-write']\nfailure = 'lost-write-3fa2c1'\nreason = 'x'";
    checkout.write(
        "sent.toml",
        &format!("[regression]\n{header}\nprograms.system = './foreign.toml'\n[a]\nsteps = 'wait 1s'"),
    );
    let replays =
        ["replay sent.jsonl --binary ./fixed --runs 1", "replay sent.toml --binary ./fixed --runs 1"];
    for command in replays {
        assert_contains(&checkout.run(254, command), &["--allow-programs"]);
    }
    // A command that has the consent fails later, for lack of a network.
    checkout.run(255, "test --system ./foreign.toml --faults none");
    for command in replays {
        assert_contains(&checkout.output(command), &["missing/tun"]);
    }
}
