//! Tests systems with a description file on real processes. In these tests, raft-kv takes the place of an external
//! system.

use std::path::Path;
use std::process::Command;

use serde_json::Value as Json;

use crate::common::{Scratch, harness, object, shown};

const HARNESS: &str = env!("CARGO_BIN_EXE_harness");

/// The part of the description that starts the nodes. Each test adds its own section for the client.
const NODE: &str = r#"
    about = "raft-kv with a description file"

    [node]
    command = [
        "harness", "raft-kv", "--id", "{id}", "--peers", "{members}", "--listen-client", "{address}:2379",
        "--data-dir", "{data}", "--election-ms", "{election_ms}", "--seed", "{seed}",
    ]
    member = "{id}={address}:2380"
"#;

/// Runs a short test with three nodes of the system that `file` describes. Returns the exit status and the JSON object.
fn run(scratch: &Scratch, file: &Path, args: &[&str]) -> (Option<i32>, Json) {
    let base =
        ["test", "--binary", HARNESS, "--nodes", "3", "--rate", "50", "--seed", "1", "--json", "--system"];
    let base = [&base[..], &[file.to_str().expect("a path of ours"), "--time-limit", "8"]].concat();
    let output = harness(scratch.path(), &[&base, args].concat()).output().expect("the harness starts");
    assert!(output.status.code().is_some_and(|status| status < 254), "{}", shown(&output));
    (output.status.code(), object(&output))
}

fn names<'a>(list: &'a Json, field: Option<&str>) -> Vec<&'a str> {
    let items = list.as_array().expect("a list").iter();
    items.map(|item| field.map_or(item, |field| &item[field]).as_str().expect("a name")).collect()
}

#[test]
fn a_system_without_traces_is_judged_by_the_responses_to_its_clients() {
    let scratch = Scratch::new("described");
    let file = scratch.path().join("mine.toml");
    let client = "[client.etcd-v3]\nport = 2379\n";
    std::fs::write(&file, format!("name = \"mine\"\n{NODE}\n{client}")).expect("our own file");
    let (status, object) = run(&scratch, &file, &["--faults", "kill"]);
    assert_eq!(status, Some(0), "{object}");
    assert!(names(&object["findings"], Some("checker")).contains(&"linearizable"), "{object}");
    for name in ["election-safety", "log-matching"] {
        assert!(names(&object["not_checked"], Some("checker")).contains(&name), "{object}");
    }
    // The plan contains the description, so `check` and `replay` do not need the file.
    std::fs::remove_file(&file).expect("our own file");
    let latest = scratch.path().join("latest");
    let checked_again = Command::new(HARNESS).arg("check").arg(&latest).output().expect("it starts");
    assert_eq!(checked_again.status.code(), Some(0), "{}", shown(&checked_again));
    let replay = ["replay", latest.to_str().expect("a path of ours")];
    let replay = harness(scratch.path(), &replay).output().expect("it starts");
    assert_eq!(replay.status.code(), Some(0), "{}", shown(&replay));

    let rejection = |args: &[&str]| {
        std::fs::write(&file, format!("name = \"mine\"\n{NODE}\n{client}")).expect("our own file");
        let system = ["test", "--binary", HARNESS, "--system", file.to_str().expect("a path of ours")];
        let output = harness(scratch.path(), &[&system, args].concat()).output().expect("it starts");
        assert_eq!(output.status.code(), Some(254), "{}", shown(&output));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(rejection(&["--faults", "kill:leader"]).contains("cannot observe"));
    assert!(rejection(&["--pre-vote", "off"]).contains("does not pass this setting"));
    assert!(rejection(&["--scenario", "returning-leader"]).contains("does not report"));
}

/// The nodes only sleep. The client acknowledges each write, reports a second response, and logs the write twice.
#[test]
fn prepared_data_second_responses_and_the_log_reach_the_checkers() {
    let description = r#"
        name = "twice"
        about = "a store that does everything twice"
        node.command = ["sleep", "600"]
        node.prepare = [{ command = ["sh", "-c", "echo 'a b' >> prepared"], creates = "prepared" }]
        log.command = ["cat", "log"]
        client.lines.operations = ["read", "write"]
        client.lines.command = ["sh", "-c", '''
            [ "$(cat prepared)" = 'a b' ] && echo '{"type":"ready"}' || exit
            ok='{"type":"ok","reply":"write"}'
            while read -r op; do
                case $op in *read*) echo '{"type":"ok","reply":"read","value":null}'; continue; esac
                printf '{"index":%s,"op":%s}\n' 1 "$op" 2 "$op" >> log
                echo '{"type":"second-response","op":'"$op"',"first":'$ok',"second":{"type":"fail","reason":"no"}}'
                echo $ok
            done''']"#;
    let scratch = Scratch::new("twice");
    let file = scratch.path().join("twice.toml");
    std::fs::write(&file, description).expect("our own file");
    let args = ["test", "--nodes", "3", "--faults", "none", "--time-limit", "1", "--json", "--system"];
    let output = harness(scratch.path(), &[&args[..], &[file.to_str().expect("a path of ours")]].concat())
        .output()
        .expect("the harness starts");
    assert_eq!(output.status.code(), Some(1), "{}", shown(&output));
    let failed = harness::results::findings::read_findings(&scratch.path().join("latest"))
        .expect("the run was judged")
        .failed_checkers();
    assert_eq!(failed[..2], ["logged-once", "one-response"]);
}

/// Tests the example `lines.toml`. This system description finds leaders with patterns for log lines, and its client is
/// a Python program.
#[test]
fn a_system_with_log_patterns_and_its_own_client_program_is_tested() {
    if Command::new("python3").arg("--version").output().is_err() {
        eprintln!("skipped: this machine has no python3");
        return;
    }
    let scratch = Scratch::new("described-lines");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/lines.toml");
    let (status, object) = run(&scratch, &file, &["--faults", "kill:leader"]);
    assert_eq!(status, Some(0), "{object}");
    assert!(names(&object["findings"], Some("checker")).contains(&"election-safety"), "{object}");
    assert!(names(&object["not_checked"], Some("checker")).contains(&"log-matching"), "{object}");
    assert!(object["leader_changes"].as_u64() >= Some(1), "{object}");
}

/// A client that supports only queues. This client does not support `read`, so the harness must use another operation
/// at boot to check whether the nodes serve clients.
const QUEUES: &str = r#"
import base64, http.client, json, sys
connection = http.client.HTTPConnection(sys.argv[1])
def post(path, body):
    connection.request("POST", path, json.dumps(body))
    answer = connection.getresponse()
    text = answer.read()
    if answer.status != 200: raise RuntimeError(text.decode())
    return json.loads(text)
def b64(text): return base64.b64encode(text.encode()).decode()
def perform(op):
    if op["f"] not in ("enqueue", "dequeue"): return {"type": "fail", "reason": "unknown operation"}
    key = b64(op["key"])
    try: held = post("/v3/kv/range", {"key": key}).get("kvs")
    except Exception as error:
        connection.close()
        return {"type": "fail", "reason": repr(error)}
    queue = json.loads(base64.b64decode(held[0]["value"])) if held else []
    reply = {"type": "ok", "reply": op["f"]}
    if op["f"] == "enqueue": queue.append(op["value"])
    else:
        reply["value"] = queue.pop(0) if queue else None
        if reply["value"] is None: return reply
    revision = held[0]["mod_revision"] if held else "0"
    guard = {"key": key, "target": "MOD", "result": "EQUAL", "mod_revision": revision}
    put = {"request_put": {"key": key, "value": b64(json.dumps(queue))}}
    done = post("/v3/kv/txn", {"compare": [guard], "success": [put]}).get("succeeded")
    return reply if done else {"type": "fail", "reason": "another client was faster"}
print('{"type":"ready"}', flush=True)
for line in sys.stdin:
    try: end = perform(json.loads(line))
    except Exception as error: end = {"type": "info", "reason": repr(error)}
    print(json.dumps(end), flush=True)
"#;

#[test]
fn a_system_whose_clients_support_only_queues_is_tested() {
    if Command::new("python3").arg("--version").output().is_err() {
        eprintln!("skipped: this machine has no python3");
        return;
    }
    let scratch = Scratch::new("described-queues");
    let (file, client) = (scratch.path().join("queues.toml"), scratch.path().join("client.py"));
    std::fs::write(client, QUEUES).expect("our own file");
    let lines = "[client.lines]\ncommand = ['python3', '{here}/client.py', '{address}:2379']\n\
                 operations = ['enqueue', 'dequeue']\n";
    std::fs::write(&file, format!("name = \"queues\"\n{NODE}\n{lines}")).expect("our own file");
    let (status, object) = run(&scratch, &file, &["--workload", "queue", "--faults", "none"]);
    assert_eq!(status, Some(0), "{object}");

    // The default workload needs `read`. The error suggests a workload that the client supports.
    let system = ["test", "--binary", HARNESS, "--system", file.to_str().expect("a path of ours")];
    let output = harness(scratch.path(), &system).output().expect("it starts");
    assert_eq!(output.status.code(), Some(254), "{}", shown(&output));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("do not support read") && error.contains("choose --workload queue"), "{error}");
}
