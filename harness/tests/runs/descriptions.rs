//! Description files: the least that one needs, its steps and processes, and the commands that help to write
//! it.

use nemesis::faults::Needs;
use test_runner::require;

use crate::support::{
    Checkout, STEPPED_ALONE, assert_contains, harness_path, repository, run_command, with_ordinary, with_toy,
};

#[apply(case)]
fn a_system_without_traces_is_judged_by_the_responses_to_its_clients() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    checkout.write("mine.toml", &checkout.edited("node.toml", "library = \"etcd-raft\"", ""));
    for (options, error) in [
        ("--faults kill:leader", "cannot observe"),
        ("--pre-vote off", "does not pass this setting"),
        ("--scenario returning-leader", "does not report"),
    ] {
        assert_contains(&checkout.run(254, &format!("test --system mine.toml {options}")), &[error]);
    }
    let report = checkout
        .json(0, "test --system mine.toml --mode stepped --seed 1 --rate 20 --scenario one-kill.toml");
    checkout.assert_verdicts("valid", &["linearizable"]);
    assert_contains(&report["not_checked"].to_string(), &["election-safety", "log-matching"]);

    // The plan contains the description.
    checkout.remove("mine.toml");
    checkout.run(0, "check");
    checkout.run(0, "replay");
}

#[apply(case)]
fn the_example_with_log_patterns_and_a_client_program_works() {
    require(Needs::Steps);
    let checkout = Checkout::with_python();
    checkout.write_steps(3, "wait 1; kill leader; until successor; expect leader_change");
    let mut test =
        checkout.command("test --mode stepped --seed 1 --rate 20 --concurrency 3 --scenario ./steps.toml");
    test.args(["--binary", &harness_path(), "--system"]).arg(repository().join("examples/lines.toml"));
    run_command(0, &mut test);
    checkout.assert_verdicts("valid", &["election-safety"]);
    assert!(checkout.finding("log-matching").is_null());
}

#[apply(case)]
fn steps_and_named_processes_follow_the_life_cycle() {
    require(Needs::Steps);
    let fields = r#"
node.directory = "{files}"
processes.agent.command = ["sh", "-c", "echo $$ >> agents; sleep 600 & wait"]
steps = [
  { command = ["sh", "-c", "echo $$ | tee {shared}/token"], save.token = '(\d+)' },
  { each_start = true, command = ["sh", "-c", "echo {token} >> starts; cat agents"], expect = '\d' },
]"#;
    let checkout = with_toy(fields, "");
    // The client works only if it gets the value that the first step has saved.
    let client = r#"client.lines.operations = ["write"]
client.lines.command = ["sh", "-c", '''
[ {token} = "$(cat {shared}/token)" ] && echo '{"type":"ready"}' || exit
while read line; do echo '{"type":"ok","reply":"write"}'; done''']"#;
    checkout.edit("mine.toml", "client.http-kv.port = 8080", client);
    checkout.write_steps(2, "wait 1; kill:process=agent n2; heal; wait 1");
    checkout.run(0, "test --system mine.toml --mode stepped --seed 1 --rate 20 --scenario ./steps.toml");
    let kill = checkout.events_of("kill")[0].to_string();
    assert!(kill.contains("agent has ended") && !kill.contains("SIGKILL"), "{kill}");
    let read = |path: &str| checkout.read(&format!("results/latest/nodes/{path}"));
    assert_eq!([1, 2].map(|id| read(&format!("n{id}/files/agents")).lines().count()), [1, 2]);
    assert!(read("n2/files/starts").lines().all(|token| token == read("shared/token").trim()));
    assert!(read("n1/steps.log").contains("step 1: sh -c") && !read("n2/steps.log").contains("step 1"));

    assert_contains(
        &checkout.run(254, "test --system mine.toml --faults pause:process=agnet"),
        &["main, agent"],
    );
}

#[apply(case)]
fn negative_numbers_compare_and_a_pid_is_not_json() {
    require(Needs::Steps);
    let checkout = Checkout::new();
    let tables = r#"
[requires]
"nodes - 5 < 0" = "-4 is not below 0"
[[steps]]
command = ["echo", 'kv[123]: {"term":7}']
expect = "/term"
"#;
    checkout.write("mine.toml", &(checkout.read("node.toml") + tables));
    checkout.run(0, STEPPED_ALONE);
}

#[apply(case)]
fn init_writes_a_description_and_a_suite_and_overwrites_nothing() {
    let checkout = Checkout::new();
    assert_contains(&checkout.run(0, "init"), &["harness doctor --system mykv.toml"]);
    assert_contains(&checkout.run(254, "doctor --system mykv.toml"), &["program `./mykv` not found"]);
    assert_contains(&checkout.run(0, "nightly --list"), &["--system mykv.toml", "--bug forget-vote"]);
    assert_contains(&checkout.run(254, "init"), &["nightly.toml"]);
}

#[apply(case)]
fn doctor_names_what_a_description_lacks() {
    let checkout = Checkout::new();
    checkout.edit("node.toml", "library = \"etcd-raft\"", "");
    let report = checkout
        .output("doctor --system node.toml --verbose")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    assert_contains(
        &report,
        &[
            "etcd-raft is recognized",
            "accepted-etcd.toml` has acceptances",
            "replication: needs `actions.status`",
            "NO transfer-leadership: add `actions.transfer`",
        ],
    );
}

#[apply(case)]
fn doctor_notices_pre_votes_that_the_description_denies() {
    let checkout = with_ordinary("correct");
    checkout.edit("kv.toml", "pre_vote = true", "pre_vote = false");
    checkout.edit("kv.toml", "[leader]\n", "[leader]\npre_candidate = 'pre-candidate'\n");
    assert_contains(&checkout.run(2, "doctor --system kv.toml"), &["`settings.pre_vote` is false"]);
}

#[apply(case)]
fn doctor_lists_all_missing_fields_in_one_run() {
    let text = with_ordinary("correct").run(0, "doctor --system kv.toml");
    let missing = text.split_once("  missing ").expect(&text).1;

    let fields = ["`cas`", "`delete`", "{snapshot_entries}", "`actions.status`", "`actions.transfer`"];
    let positions = fields.map(|field| missing.find(field).expect(&text));
    assert!(positions.is_sorted() && !missing.contains("pre_vote"), "{text}");
}

#[apply(case)]
fn the_summary_quotes_a_refusal_after_which_the_write_took_effect() {
    let checkout = with_ordinary("correct");
    let refusal = "return (400, 'too late') if int(entry.value) % 5 == 0 else (200, '')";
    checkout.edit("kv.py", "return 200, \"\"", refusal);
    checkout.edit("kv.toml", "not_leader", "refused = '^400 '\nnot_leader");

    let options = "--nodes 3 --faults none --mode stepped --rate 20 --time-limit 3 --seed 1";
    let text = checkout.run(1, &format!("test --system kv.toml {options}"));
    assert_contains(&text, &["writes were lost", "Likely cause", "`400 too late`"]);
}
