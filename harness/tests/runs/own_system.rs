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

#[apply(case)]
#[ignore = "second tier"]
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
#[apply(case)]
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
#[apply(case)]
#[ignore = "second tier"]
fn a_system_with_log_patterns_and_its_own_client_program_is_tested() {
    test_runner::require_program("python3");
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

#[apply(case)]
#[ignore = "second tier"]
fn a_system_whose_clients_support_only_queues_is_tested() {
    test_runner::require_program("python3");
    let scratch = Scratch::new("described-queues");
    let (file, client) = (scratch.path().join("queues.toml"), scratch.path().join("client.py"));
    std::fs::write(client, QUEUES).expect("our own file");
    let lines = "[client.lines]\ncommand = ['python3', '{here}/client.py', '{address}:2379']\n\
                 operations = ['enqueue', 'dequeue']\n";
    std::fs::write(&file, format!("name = \"queues\"\n{NODE}\n{lines}")).expect("our own file");
    // By default, the harness chooses a workload that the client supports.
    let (status, object) = run(&scratch, &file, &["--faults", "none"]);
    assert_eq!(status, Some(0), "{object}");

    // The workload `register` needs `read`. The error suggests the one that works.
    let file = file.to_str().expect("a path of ours");
    let system = ["test", "--binary", HARNESS, "--system", file, "--workload", "register"];
    let output = harness(scratch.path(), &system).output().expect("it starts");
    assert_eq!(output.status.code(), Some(254), "{}", shown(&output));
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("do not support read") && error.contains("choose --workload queue"), "{error}");
}

/// Returns the output of `harness test` with three nodes of this description.
fn test(scratch: &Scratch, description: &str, args: &str) -> std::process::Output {
    let file = scratch.path().join("mine.toml");
    std::fs::write(&file, description).expect("our own file");
    let mut command = harness(scratch.path(), &["test", "--seed", "1", "--json"]);
    command.args(args.split(' ')).arg("--system").arg(file).output().expect("the harness starts")
}

/// The installed injections and heals of the latest run, with their evidence.
fn receipts(scratch: &Scratch) -> Vec<String> {
    let history =
        std::fs::read_to_string(scratch.path().join("latest/history.jsonl")).expect("the run exists");
    history.lines().filter(|line| line.contains(r#""outcome":"installed""#)).map(str::to_owned).collect()
}

/// A store without nodes: a client keeps each key in a file, and answers only if it has the token.
const FILES: &str = r#"
    client.lines.operations = ["read", "write"]
    client.lines.command = ["sh", "-c", '''
        [ "$0" = "$(cat {shared}/token)" ] && echo '{"type":"ready"}' || exit
        while IFS='":,}' read -r _ _ _ _ _ _ _ _ _ _ f _ _ _ _ _ key _ _ _ _ value _; do
            file={shared}/$key
            case $f in
            read) echo '{"type":"ok","reply":"read","value":'"$(cat "$file" 2>/dev/null || echo null)}" ;;
            write) echo "$value" > "$file.$$"; mv "$file.$$" "$file"; echo "$1" ;;
            esac
        done''', "{token}", "{written}"]
    values.written = [{ if = "honest == 1", then = '{"type":"ok","reply":"write"}' }, '{"type":"fail","reason":"503 try again"}']
    parameters.honest = { about = "", values.range = [0, 1], default = 1 }"#;

#[apply(case)]
fn steps_and_named_processes_follow_the_life_cycle() {
    let description = format!(
        r#"name = "parts"
        about = "two processes per node"
        node.directory = "{{files}}"
        node.command = ["sleep", "600"]
        processes.agent.command = ["sh", "-c", "echo $$ >> agents; sleep 600 & wait"]
        steps = [
            {{ command = ["sh", "-c", "echo $$ | tee {{shared}}/token"], save.token = '(\d+)' }},
            {{ each_start = true, command = ["sh", "-c", "echo {{token}} >> starts; cat agents"], expect = '\d' }},
        ]
        {FILES}"#
    );
    let scratch = Scratch::new("parts");
    let output =
        test(&scratch, &description, "--nodes 3 --rate 20 --time-limit 8 --faults kill:n2:process=agent");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let read =
        |path: &str| std::fs::read_to_string(scratch.path().join("latest/nodes").join(path)).expect(path);
    let kills = receipts(&scratch).iter().filter(|line| line.contains("agent has ended")).count();
    assert!(kills > 0 && !receipts(&scratch).concat().contains("SIGKILL"), "only the agent was killed");
    assert_eq!([1, 2].map(|id| read(&format!("n{id}/files/agents")).lines().count()), [1, 1 + kills]);
    assert!(read("n2/files/starts").lines().all(|token| token == read("shared/token").trim()));
    assert!(read("n1/steps.log").contains("step 1: sh -c") && !read("n2/steps.log").contains("step 1"));

    let output = test(&scratch, &description, "--faults pause:process=agnet");
    assert!(
        output.status.code() == Some(254) && shown(&output).contains("main, agent"),
        "{}",
        shown(&output)
    );
}

#[apply(case)]
#[ignore = "second tier"]
fn a_crash_loop_or_a_failing_step_ends_the_boot_with_its_error() {
    let scratch = Scratch::new("no-boot");
    let base = "name = 'broken'\nabout = ''\nclient.http-kv.port = 47001\n";
    let node = "node = { command = ['sh', '-c', 'echo bad licence >&2; exit 3'], restart = true, boot_limit_s = 3600 }";
    let output = shown(&test(&scratch, &format!("{base}{node}"), "--nodes 3 --faults none"));
    assert!(
        output.contains("times while booting: exit status 3") && output.contains("bad licence"),
        "{output}"
    );
    let node =
        "node = { command = ['sleep', '600'], boot_limit_s = 5 }\nsteps = [{ command = ['ls', 'nothing'] }]";
    let output = shown(&test(&scratch, &format!("{base}{node}"), "--nodes 1 --faults none"));
    assert!(output.contains("step 1") && output.contains("steps.log"), "{output}");
}

#[apply(case)]
#[ignore = "second tier"]
fn a_voter_that_forwards_requests_but_never_catches_up_is_invalid() {
    let description = format!(
        r#"name = "stuck"
        about = "n3 stays at index 1"
        node.command = ["sleep", "600"]
        steps = [{{ command = ["sh", "-c", "echo $$ | tee {{shared}}/token"], save.token = '(\d+)' }}]
        actions.status = {{ command = ["echo", "{{= 100 - id / 3 * 99}}"], save.applied = '(\d+)' }}
        {FILES}"#
    );
    let scratch = Scratch::new("stuck");
    let output =
        test(&scratch, &description, "--nodes 3 --rate 20 --time-limit 3 --faults none --recovery-limit 12");
    assert_eq!(output.status.code(), Some(1), "{}", shown(&output));
    assert!(
        object(&output)["findings"].to_string().contains("n3 was still at index 1"),
        "{}",
        shown(&output)
    );
}

#[apply(case)]
fn a_violation_shows_the_response_that_counted_as_a_refusal() {
    let lying =
        FILES.replace(r#"echo "$1" ;;"#, r#"case $key in boot*) echo "$2" ;; *) echo "$1" ;; esac ;;"#);
    let lying = lying.replace(r#""{written}"]"#, r#""{written}", '{"type":"ok","reply":"write"}']"#);
    let description = format!(
        "name = 'lying'\nabout = ''\nnode.command = ['sleep', '600']\n\
         steps = [{{ command = ['sh', '-c', 'echo $$ | tee {{shared}}/token'], save.token = '(\\d+)' }}]\n{lying}"
    );
    let scratch = Scratch::new("lying");
    let output = test(&scratch, &description, "--nodes 1 --rate 50 --faults none --param honest=0");
    assert_eq!(output.status.code(), Some(1), "{}", shown(&output));
    let output =
        Command::new(HARNESS).arg("explain").arg(scratch.path().join("latest")).output().expect("it starts");
    let text = shown(&output).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains("because of the response `503 try again`"), "{text}");
}

#[apply(case)]
fn the_actions_of_a_description_work_under_other_faults() {
    let actions = include_str!("../../../cluster-under-test/systems/bundled/raft-kv/raft-kv.toml");
    let actions = &actions[actions.find("[actions]").expect("it has actions")..];
    let node = NODE.replace(r#""--seed","#, r#""--trace", "{trace}", "--seed","#);
    let steps = r#"[actions]
        prefers = "rate=20"
        roles.away = "follower"
        steps = """
        partition @away
        remove-member:stay=learner follower
        until injected
        wait 1s
        heal 2
        until 4 member_changes within 10s
        wait 1s
        transfer-leadership:expect=abandoned leader->@away
        wait 1s
        heal 3
        wait 4s
        """"#;
    let scratch = Scratch::new("actions");
    let scenario = scratch.path().join("scenario.toml");
    std::fs::write(&scenario, steps).expect("our own file");
    let description = format!("name = 'mine'\nclient.etcd-v3.port = 2379\n{node}\n{actions}");
    let output =
        test(&scratch, &description, &format!("--election-timeout 2s --scenario {}", scenario.display()));
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));
    let receipts = receipts(&scratch);
    let position = |fault: &str, phase: &str| {
        let wanted = format!(r#""fault":"{fault}","phase":"{phase}""#);
        receipts
            .iter()
            .position(|line| line.contains(&wanted))
            .unwrap_or_else(|| panic!("{wanted}: {receipts:?}"))
    };
    let promoted = position("remove-member", "heal");
    assert!(
        promoted < position("partition", "heal") && receipts[promoted].contains("n1 n2 n3 n4 n5"),
        "{receipts:?}"
    );
    assert!(receipts[position("transfer-leadership", "inject")].contains("expect=abandoned"));
}

#[apply(case)]
#[ignore = "second tier"]
fn init_writes_a_description_and_a_suite_and_doctor_names_what_is_missing() {
    let scratch = Scratch::new("init");
    let run = |args: &str| {
        shown(
            &Command::new(HARNESS)
                .args(args.split(' '))
                .current_dir(scratch.path())
                .output()
                .expect("it starts"),
        )
    };
    assert!(run("init").contains("harness doctor --system mykv.toml"));
    assert!(run("doctor --system mykv.toml").contains("program `./mykv` not found"));
    std::fs::write(
        scratch.path().join("mykv.toml"),
        format!("name = 'mine'\n{NODE}\n[client.etcd-v3]\nport = 2379"),
    )
    .expect("ours");
    let suite = run("nightly --list");
    assert!(suite.contains("--system mykv.toml") && suite.contains("--bug forget-vote"), "{suite}");
    let report = run("doctor --system mykv.toml").split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in [
        "etcd-raft is recognized",
        "replication: needs `actions.status`",
        "NO transfer-leadership: add `actions.transfer`",
    ] {
        assert!(report.contains(expected), "{expected}: {report}");
    }
}
