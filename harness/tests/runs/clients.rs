//! The clients of described systems: how they find the leader, client programs, and what their responses
//! mean.

use evidence::history::NodeId;
use nemesis::faults::Needs;
use test_runner::require;

use crate::support::recorded_run::RecordedRun;
use crate::support::{Checkout, STEPPED_ALONE, assert_contains, with_toy};

/// Requires that clients have asked other nodes too, but that the history credits only this one with answers.
fn assert_only_answers(checkout: &Checkout, leader: NodeId) {
    let record = RecordedRun::read(&checkout.path("results/latest"));
    let mut answered = record.0.history.operations().to_vec();
    answered.retain(|operation| operation.reply().is_some());
    assert!(answered.iter().any(|operation| operation.first_node != Some(leader)));
    assert_eq!(answered.iter().find(|operation| operation.node != Some(leader)), None);
}

#[apply(case)]
fn clients_find_a_leader_that_no_follower_names_and_still_ask_an_old_one() {
    require(Needs::Steps);
    let checkout = with_toy("node.boot_limit_s = 2", "toy.refuses = lambda: node != 3");
    let test =
        "test --system mine.toml --mode stepped --seed 1 --nodes 3 --rate 30 --faults none --time-limit 2";
    assert_contains(&checkout.run(255, test), &["`not_leader`"]);

    checkout.append("mine.toml", "client.http-kv.not_leader = '^421 '");
    checkout.run(0, test);
    assert!(checkout.events("fail").is_empty());
    assert_only_answers(&checkout, NodeId(3));
    assert_contains(&checkout.read("results/latest/findings.json"), &["1 node served", "followers recover"]);

    // n1 now serves too, from other files.
    checkout.edit("mine.py", "node != 3", "node == 2\nsys.argv[1] += '/..' * (node == 1)");
    checkout.run(1, test);
    checkout.assert_verdicts("invalid", &["linearizable"]);
}

#[apply(case)]
fn redis_clients_follow_moved() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.run(
        0,
        "test --system moved.toml --mode stepped --nodes 3 --faults none --time-limit 2 --rate 30 --seed 1",
    );
    assert!(checkout.events("invoke").iter().any(|event| event["node"] == "n3" && event["f"] == "write"));
    assert_only_answers(&checkout, NodeId(1));
    assert!(checkout.events("fail").is_empty());
}

#[apply(case)]
fn repeated_errors_of_a_healthy_cluster_must_be_declared() {
    require(Needs::Steps);
    let script = "import itertools\ncalls = itertools.count(1)\ntoy.refuses = lambda: next(calls) % 5 == 0";
    for (fields, status) in [("", 2), ("expected_errors = '^421 '", 0)] {
        let checkout = with_toy(fields, script);
        let text = checkout.run(status, "test --system mine.toml --mode stepped --seed 1 --nodes 1 --faults none --time-limit 2 --rate 30");
        assert_eq!(text.contains("expected_errors"), status == 2, "{text}");
    }
}

#[apply(case)]
fn a_violation_shows_the_response_that_counted_as_a_refusal() {
    require(Needs::Steps);
    let checkout = with_toy("client.http-kv.refused = '^503 '", "");
    let lie = "if 'boot' not in self.path: status, text = 503, b'try again'\n            with open";
    checkout.edit("toy.py", "with open", lie);
    checkout.run(1, &format!("{STEPPED_ALONE} --recovery-limit 2"));
    assert_contains(&checkout.run(1, "explain"), &["because of the response `503 ", "try again`"]);
}

#[apply(case)]
fn a_run_begins_when_its_clients_are_ready() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout
        .run(0, "test --seed 1 --system slow-client.toml --mode stepped --nodes 1 --faults none --time-limit 2 --rate 20");
    // The program needs 3 s to start.
    let first = |kind| checkout.events(kind)[0]["time"].as_u64().expect("a time");
    assert!(first("ok") - first("stage") < 3_000_000_000);
}

/// The nodes only sleep. The client acknowledges each write, reports a second response, and logs the write
/// twice.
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
    let checkout = Checkout::new();
    checkout.write("twice.toml", description);
    checkout.run(1, "test --system twice.toml --nodes 1 --faults none --time-limit 1 --rate 50");
    checkout.assert_verdicts("invalid", &["logged-once", "one-response"]);
}

/// A client that supports only queues. This client does not support `read`, so the harness must use another
/// operation at boot to check whether the nodes serve clients.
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
fn a_system_whose_clients_support_only_queues_is_tested() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.write("client.py", QUEUES);
    let client = "client.lines.command = ['python3', '-S', '{here}/client.py', '{address}:2379']\n\
                  client.lines.operations = ['enqueue', 'dequeue']";
    checkout.write("mine.toml", &checkout.edited("node.toml", "client.etcd-v3.port = 2379", client));
    // By default, the harness chooses a workload that the client supports.
    checkout.run(0, &format!("{STEPPED_ALONE} --concurrency 2"));
    let error = checkout.run(254, "test --system mine.toml --workload register");
    assert_contains(&error, &["do not support read", "choose --workload queue"]);
}
