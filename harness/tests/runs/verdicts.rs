//! Tests verdicts and causes for described systems on real processes. The nodes are shell scripts that log what a Raft node
//! would log, and all clients share one directory as their store.

use serde_json::Value as Json;
use test_runner::{Needs, require};

use crate::common::{Scratch, harness, object, shown};

/// `FIRST` runs at the first start of a node, and `AGAIN` after a restart. A node refuses writes while its file `broken` exists.
const DESCRIPTION: &str = r#"
    name = "scripted"
    about = "nodes that only log"
    settings = { heartbeat_ms = 400, election_ms = 1000 }
    node.command = ["sh", "-c", """
        exec >&2
        if [ -e started ]; then AGAIN; else touch started; FIRST; fi
        exec sleep 600"""]
    node.retry = "not a member yet"
    leader = { term = 'term (\d+)', leader = 'leader in', follower = 'follower in', reset = 'reset' }
    client.lines.operations = ["read", "write"]
    client.lines.command = ["sh", "-c", '''
        echo '{"type":"ready"}'
        while read -r op; do
            key=${op#*'"key":"'}; key=../../store-${key%%'"'*}
            case $op in
                *'"read"'*) value=null; [ -e $key ] && value=$(cat $key)
                    echo '{"type":"ok","reply":"read","value":'$value'}';;
                *) [ -e broken ] && { echo '{"type":"fail","reason":"not the leader"}'; continue; }
                    value=${op##*:}; echo ${value%?} > new$$; mv new$$ $key
                    echo '{"type":"ok","reply":"write"}';;
            esac
        done''']"#;

/// n1 restarts after it has acknowledged writes.
const SCENARIO: &str = r#"
[kill]
about = "n1 restarts"
nodes = [2]
prefers = "rate=20,concurrency=2"
steps = """
wait 1.5s
until 20 answers
kill n1
wait 0.1s
heal
wait 2.4s
"""
"#;

/// Returns the JSON report and the text of `harness check` for a run in which n1 leads term 4 and restarts.
fn run(name: &str, again: &str) -> (Json, String) {
    // In real time, a busy machine would make a missed recovery unknown.
    require(Needs::Steps);
    let scratch = Scratch::new(&format!("verdict-{name}"));
    let [system, scenario] = ["system.toml", "scenario.toml"].map(|name| scratch.path().join(name));
    let first = "[ {id} = 1 ] && echo leader in term 4 || echo follower in term 4";
    std::fs::write(&system, DESCRIPTION.replace("FIRST", first).replace("AGAIN", again))
        .expect("our own file");
    std::fs::write(&scenario, SCENARIO).expect("our own file");
    let mut test =
        harness(scratch.path(), &["test", "--json", "--seed=1", "--mode=stepped", "--recovery-limit=3"]);
    let output =
        test.arg("--system").arg(system).arg("--scenario").arg(scenario).output().expect("it starts");
    assert!(output.status.code() < Some(254), "{}", shown(&output));
    let mut check = std::process::Command::new(env!("CARGO_BIN_EXE_harness"));
    let text = check
        .args(["check", "--verbose"])
        .arg(scratch.path().join("latest"))
        .output()
        .expect("it starts")
        .stdout;
    (object(&output), String::from_utf8_lossy(&text).split_whitespace().collect::<Vec<_>>().join(" "))
}

#[apply(case)]
#[ignore = "second tier"]
fn the_log_and_the_clients_of_a_restarted_node_decide_the_verdict() {
    let panic = "echo leader in term 5; echo \\\"thread 'raft' panicked at node.rs:1:1: no entry\\\"";
    let cases: [(&str, &str, Option<&str>, &[&str]); 5] = [
        ("forgets", "echo leader in term 1", Some("monotone"), &["had been in term 4", "the leader n1 was"]),
        (
            "resumes",
            "echo leader in term 4",
            None,
            &["Not checked:", "logs match", "a connected majority serves"],
        ),
        ("resets", "echo reset; echo leader in term 1", None, &[]),
        ("panics", panic, Some("crashes"), &["no entry at node.rs:1:1"]),
        (
            "reads",
            "touch broken; echo follower in term 4; echo error: no quorum",
            Some("recovery"),
            &["n1 served 0 of", "the leader n1 was", "error: no quorum", "not the leader"],
        ),
    ];
    for (name, again, checker, phrases) in cases {
        let (report, text) = run(name, again);
        assert_eq!(report["verdict"], if checker.is_some() { "invalid" } else { "valid" }, "{name}: {text}");
        assert_eq!(report["failures"][0][0]["checker"].as_str(), checker, "{name}: {text}");
        phrases.iter().for_each(|phrase| assert!(text.contains(phrase), "{name}: {phrase}: {text}"));
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn only_an_exit_that_asks_for_a_retry_is_no_death() {
    let again = |line| {
        format!("[ -e failed ] || {{ touch failed; echo error: {line}; exit 1; }}; echo leader in term 5")
    };
    let (report, text) = run("retries", &again("not a member yet"));
    assert_eq!(report["verdict"], "valid", "{text}");
    let (report, text) = run("exits", &again("damaged log"));
    assert!(report["verdict"] != "valid" && text.contains("n1 died at"), "{text}");
}
