//! Tests of description files as a whole.

use std::time::Duration;

use evidence::history::Object;
use evidence::history::{Completion, NodeId, Op, Reply};
use evidence::trace::{Role, TraceEvent};
use http_body_util::{BodyExt, Full};
use hyper::header::HeaderValue;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::*;
use crate::{ClientOptions, Guard, NodeSpec, Observe, Reads, Translator};

const GOOD: &str = r#"
        name = "mine"
        about = "my store"

        [node]
        command = ["sh", "--id", "{id}", ["--join", "{earlier}"]]

        [client.http-kv]
        port = 8080
    "#;

fn read(text: &str) -> Result<DescriptionFile> {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let path = scratch.path().join("description.toml");
    std::fs::write(&path, text).expect("a temporary file");
    DescriptionFile::read(&path)
}

#[test]
fn a_description_is_the_same_after_it_was_saved_in_a_plan() {
    for file in bundled::all() {
        assert_eq!(
            serde_json::from_value::<DescriptionFile>(serde_json::json!(file)).ok().as_ref(),
            Some(file)
        );
    }
    let file = read(GOOD).expect("the description is valid");
    let plan = serde_json::to_string(&file).expect("a description has string keys only");
    assert_eq!(
        serde_json::from_str::<DescriptionFile>(&plan).expect("a saved description can be read"),
        file
    );
    let program = file.program(None).expect("a shell is on PATH");
    assert!(program.path.ends_with("sh") && program.sha256.starts_with(&program.version), "{program:?}");
    assert!(file.description.uses_placeholder("earlier") && !file.description.uses_placeholder("pre_vote"));
}

#[test]
fn the_digest_of_a_data_file_confirms_no_guess() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let named = GOOD.replace(r#""--id""#, r#""{here}/start.sh", "{here}/pin.txt", "--id""#);
    for (name, text) in [("kv.toml", &*named), ("start.sh", "exit"), ("pin.txt", "1234")] {
        std::fs::write(scratch.path().join(name), text).expect("a temporary file");
    }

    let file = DescriptionFile::read(&scratch.path().join("kv.toml")).expect("it is valid");
    let mut program = file.program(None).expect("a shell is on PATH");
    assert_eq!(program.others.values().map(String::len).collect::<Vec<_>>(), [2, 64]);
    assert!(!program.renew().expect("the files exist"));
}

#[test]
fn the_description_in_the_readme_is_complete() {
    let readme = include_str!("../../../../README.md");
    let example = readme.split("```").find_map(|block| block.strip_prefix("toml")).expect("a description");
    let description: Description = toml::from_str(example).expect("the example can be parsed");
    description.check().expect("the example is valid");
}

#[test]
fn errors_name_the_file_and_the_field() {
    let check = |from: &str, to: &str, expected: &[&str]| {
        assert!(GOOD.contains(from), "{from}");
        let error = read(&GOOD.replace(from, to)).expect_err(to);
        for text in expected.iter().chain(&["description.toml"]) {
            assert!(error.message.contains(text), "missing `{text}` in {error}");
        }
        assert!(error.help.is_some_and(|help| help.contains("list docs description.md")));
    };
    check("about =", "abuot =", &["abuot", "about"]);
    check("port = 8080", "prt = 8080", &["prt"]);
    check("port = 8080", "port = 8080\nabsnt = 'x'", &["absnt"]);
    check("port = 8080", "port = '8080'", &["port = '8080'", "u16"]);
    let declare = |name| format!("[parameters.{name}]\nabout = ''\nvalues = 'nodes'\ndefault = 0\n[node]");
    check("[node]", &declare("id"), &["parameters.id", "built-in placeholder"]);
    check("[node]", &declare("w"), &["parameters.w", "do not get"]);
    check("[node]", &(declare("w") + "\nenv.W = '{w}'"), &["parameters.w.default", "majority"]);
    check("http-kv", "http-k", &["http-k", "etcd-v3", "lines"]);
    check("{id}", "{idd}", &["line 6: node.command", "{idd}", "{id}"]);
    check(r#"["sh", "#, r#"[["sh"], "#, &["node.command", "first element must be the program"]);
    check("\"mine\"", "\"../mine\"", &["name", "directory name"]);
    check("\"--id\"", "5", &["an argument must be a string"]);
    check("port = 8080", "port = 8080\nabsent = '('", &["line 10", "absent = '('", "unclosed group"]);
    check("[node]", "[log]\ncommand = []\n[node]", &["log.command", "first element"]);
    check(
        "[client",
        "[[node.prepare]]\ncommand = ['a']\ncreates = '{dta}'\n[client",
        &["node.prepare.creates"],
    );
    let table = |text: &str, expected: &[&str]| check("[node]", &format!("{text}\n[node]"), expected);
    table("library = 'raft'", &["line 5: library", "hashicorp-raft"]);
    table("program = 'server'", &["program", "{program}"]);
    table(
        "[[steps]]\nrequest = 'GET /'\n[[steps]]\nbody = 'x'",
        &["line 7: steps.2", "`command` or `request`"],
    );
    table("[actions]\nadd = 'POST /{target_id}'", &["line 6: actions.add", "actions.remove"]);
    table("[actions]\nreplace = 'POST /{voter_ids}'", &["actions.replace", "actions.promote"]);
    table("[actions]\ncompact = 'POST /{target_id}'", &["actions.compact", "unknown placeholder"]);
    table("[actions]\nsnapshot = 'POST /'", &["line 6", "`compact`"]);
    table("[actions]\ncompact = { reqest = 'POST /' }", &["reqest", "`request`"]);
    table(
        "actions.status = { request = 'GET /', save = { commit = '/c', aplied = '/a' } }",
        &["`save.aplied`"],
    );
    check("port = 8080", "port = 8080\nbody = '7'", &["client.http-kv.write", "{value}"]);
    table("[actions]\nstatus = 'GET /'", &["actions.status", "save `commit`"]);
    table("[values]\na = '{b}'\nb = '{a}'", &["values.a", "depends on itself"]);
    table("[values]\na = { if = 'jions', then = '{a}' }", &["values.a", "{jions}"]);
    table(
        "[leader]\nterm = 'term'\nleader = 'a'\nfollower = 'b'",
        &["leader.term", "put the term in parentheses"],
    );
    table("[leader]\nleader = 'a'\nfollower = 'b'", &["terms = \"none\""]);
    check("port = 8080", "port = 8080\ncas = 'PUT /{key}'", &["client.http-kv.cas", "{from}"]);
    check("port = 8080", "port = 8080\nread = '/{key}'", &["not an HTTP method and a path"]);
    check("[node]", "[excluded_faults]\nwip = 'x'\n[node]", &["excluded_faults", "wip", "wipe"]);
    check("[node]", "[excluded_faults]\nwipe = ''\n[node]", &["excluded_faults.wipe", "reason"]);
}

#[test]
fn a_leader_table_and_a_trace_file_exclude_each_other() {
    let leader = "[leader]\nterm = '(1)'\nleader = 'a'\nfollower = 'b'\n";
    assert!(read(&format!("{GOOD}\n{leader}")).is_ok());
    let both = GOOD.replace("{id}", "{trace}") + leader;
    assert!(read(&both).expect_err("both report the leader").message.contains("remove {trace}"));
}

#[test]
fn a_slash_by_itself_names_no_path() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let path = scratch.path().join("description.toml");
    let arguments = r#""--half={= election_ms / 2}", "--prefix=/", "/tmp", "--id""#;
    std::fs::write(&path, GOOD.replace("\"--id\"", arguments)).expect("a temporary file");
    let file = DescriptionFile::read(&path).expect("the description is valid");
    assert_eq!(file.named_paths(), [Path::new("/tmp")]);
}

#[test]
fn an_error_names_a_program_that_does_not_exist() {
    let file = read(&GOOD.replace("\"sh\"", "\"./nowhere/server\"")).expect("the description is valid");
    let error = file.program(None).expect_err("the program does not exist");
    assert!(error.message.contains("program `./nowhere/server` not found"), "{error}");
}

#[test]
fn every_example_is_valid() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples");
    for name in ["hashicorp-raft", "etcd-raft", "openraft"] {
        DescriptionFile::read(&examples.join(name).join("kv.toml")).expect("it is valid");
    }
}

#[test]
fn neither_a_shell_nor_an_interpreter_gives_a_store_its_version() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let server = scratch.path().join("server");
    std::fs::write(&server, b"\x7fELF").expect("a temporary file");
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&server, executable).expect("it is ours");
    let version = |command: &str| {
        let path = scratch.path().join("kv.toml");
        std::fs::write(&path, GOOD.replace(r#""sh", "--id""#, command)).expect("a temporary file");
        DescriptionFile::read(&path).and_then(|file| file.program(None)).expect("the programs exist").version
    };
    assert_eq!(version(r#""./server""#).len(), 8);
    assert_eq!(version(r#""sh", "-c", "umask 077; exec ./server""#), version(r#""./server""#));
    assert_eq!(version(r#""sh", "-c", "exec sleep 1""#), "");
    assert_eq!(version(r#""sleep""#), "");
}

/// Three nodes of one run, at these addresses.
fn nodes(network: [u8; 3]) -> [NodeSpec; 3] {
    let members: Vec<_> =
        (1..=3).map(|id| (NodeId(id.into()), [network[0], network[1], network[2], id].into())).collect();
    let first = NodeSpec::new(NodeId(1), members.clone(), Path::new("n1"));
    [1, 2, 3].map(|id| NodeSpec {
        run: first.run.clone(),
        ..NodeSpec::new(NodeId(id), members.clone(), Path::new("n"))
    })
}

/// Translates lines that begin with the name of their node. The line `start` starts the node.
fn events(patterns: &str, log: &str) -> Vec<(NodeId, TraceEvent)> {
    let file = read(&GOOD.replace("[node]", &format!("{patterns}\n[node]"))).expect("the patterns are valid");
    events_of(&file, [127, 0, 31], log)
}

fn events_of(file: &DescriptionFile, network: [u8; 3], log: &str) -> Vec<(NodeId, TraceEvent)> {
    let mut readers = nodes(network).map(|node| match file.observe(&node) {
        Observe::Log { translator, .. } => translator,
        Observe::Trace(_) => panic!("there are no patterns"),
    });
    let mut translate = |line: &str| {
        let node = NodeId(line[1..2].parse().expect("a node"));
        let text = &line[3..];
        let reader: &mut dyn Translator = &mut *readers[usize::from(node.0) - 1];
        let events = if text == "start" { reader.start(false) } else { reader.read(text).events };
        events.into_iter().map(move |event| (node, event))
    };
    log.lines().flat_map(&mut translate).collect()
}

const PATTERNS: &str = r"[leader]
    term = 'T(\d+)'
    leader = 'I lead'
    follower = 'I follow'
    candidate = 'vote for me'
    pre_candidate = 'may I'
    reset = 'state deleted'";

/// The roles in a log, as text.
fn roles(patterns: &str, log: &str) -> String {
    let shown = |(node, event)| match event {
        TraceEvent::Role { role: Role::Follower, term: 0 } => None,
        TraceEvent::Role { role, term } => Some(format!("{node} {role:?} {term}")),
        TraceEvent::GroupRole { group, role, term } => Some(format!("{node} {group}: {role:?} {term}")),
        TraceEvent::LeaderWithoutTerm | TraceEvent::OlderTerm { .. } => {
            Some(format!("{node} {}", event.name()))
        }
        _ => None,
    };
    events(patterns, &log.replace("; ", "\n")).into_iter().filter_map(shown).collect::<Vec<_>>().join(", ")
}

#[test]
fn a_role_belongs_to_the_last_term_that_a_role_confirms() {
    for (log, expected) in [
        (
            "n1 I lead; n1 vote for me T2; n1 I lead; n1 I lead T2",
            "n1 leader_without_term, n1 Candidate 2, n1 Leader 2",
        ),
        ("n1 I lead T0", "n1 Leader 0"),
        ("n1 I lead T4; n1 I follow T2", "n1 Leader 4, n1 Follower 2"),
        ("n1 I lead T4; n1 start; n1 T1; n1 I lead", "n1 Leader 4, n1 older_term, n1 Leader 1"),
        ("n1 I lead T4; n1 start; n1 T1; n1 may I", "n1 Leader 4, n1 older_term, n1 PreCandidate 1"),
        ("n1 I lead T4; n1 old message T1; n1 I follow", "n1 Leader 4, n1 older_term, n1 Follower 4"),
        ("n1 I lead T3; n1 state deleted; n1 T1; n1 I lead T2", "n1 Leader 3, n1 Leader 2"),
    ] {
        assert_eq!(roles(PATTERNS, log), expected);
    }
}

#[test]
fn a_preset_shows_a_restart_in_term_0() {
    for (library, line) in [
        ("etcd-raft", "9e8b became follower at term 0"),
        ("raft-rs", "became follower at term 0, raft_id: 1, term: 0"),
        ("openraft", "get_initial_state: vote: <T0-N1:->, last_purged_log_id: None"),
    ] {
        let events = events(&format!("library = '{library}'"), &format!("n1 start\nn1 {line}"));
        assert!(events.contains(&(NodeId(1), TraceEvent::Term { term: 0 })), "{library}: {events:?}");
    }
}

#[test]
fn a_pre_vote_has_a_term_only_if_its_line_shows_it() {
    let patterns = format!("{PATTERNS}\npre_vote_granted = 'yes to (?<node>n\\d)(?: for (?<term>\\d+))?'");
    let mut terms = Vec::new();
    for (_, event) in events(&patterns, "n1 I follow T4\nn1 may I\nn1 yes to n2\nn1 yes to n2 for 3") {
        if let TraceEvent::PreVote { term } | TraceEvent::PreVoteAnswer { term, .. } = event {
            terms.push(term);
        }
    }
    assert_eq!(terms, [0, 0, 3]);
}

#[test]
fn terms_of_different_groups_are_independent() {
    let log = "n1 [a] T1 I lead; n1 [b] T1 I lead; n1 T7 I lead; n2 [b] T2 I lead; n2 [a] T3 I lead";
    let expected = "n1 Leader 1, n1 b: Leader 1, n2 b: Leader 2, n2 Leader 3";
    assert_eq!(roles(&format!("{PATTERNS}\ngroup = '\\[(\\w+)\\]'"), log), expected);
}

#[test]
fn leaders_without_terms_are_numbered_and_a_restart_is_no_election() {
    let patterns = "[leader]\nterms = 'none'\nleader = 'master'\nfollower = 'replica'\n\
                    [elections.sentinels]\nnext_term = 'epoch (\\d+)'\ncandidate = 'try'\nleader = 'elected'";
    let log = "n1 master; n3 epoch 5; n3 try; n3 epoch 6; n3 elected; n2 master; n1 start; n1 master; n1 replica; n1 master";
    let expected = "n1 Leader 1, n3 sentinels: Candidate 5, n3 sentinels: Leader 5, n2 Leader 2, n1 Leader 1, n1 Follower 1, n1 Leader 3";
    assert_eq!(roles(patterns, log), expected);
}

/// The logs were recorded from three nodes, with elections, partitions, snapshots, changes of members and a
/// transfer.
#[test]
fn each_preset_recognizes_its_library_and_reads_its_log() {
    let all = "term role pre_vote vote vote_received vote_refused pre_vote_answer truncate snapshot transfer voters";
    for (library, log) in [
        ("etcd-raft", include_str!("../../testdata/etcd-raft.log")),
        ("hashicorp-raft", include_str!("../../testdata/hashicorp-raft.log")),
        ("raft-rs", include_str!("../../testdata/raft-rs.log")),
        ("raft-rs", include_str!("../../testdata/raft-rs-term.log")),
        ("openraft", include_str!("../../testdata/openraft.log")),
    ] {
        let of_node =
            |name| log.lines().filter_map(|line| line.strip_prefix(name)).collect::<Vec<_>>().join("\n");
        assert_eq!(crate::recognize_library(&["n1 ", "n2 ", "n3 "].map(of_node)), Some(library));
        let events = events(&format!("library = '{library}'"), log);
        for name in all.split(' ') {
            assert!(events.iter().any(|(_, event)| event.name() == name), "{library} shows no {name}");
        }
        let mut leaders = BTreeMap::new();
        for (node, event) in &events {
            assert!(
                !matches!(event, TraceEvent::LeaderWithoutTerm | TraceEvent::SharedTerms),
                "{library}: {event:?}"
            );
            let &TraceEvent::Role { role: Role::Leader, term } = event else { continue };
            assert_eq!(leaders.insert(term, node), None, "{library}: term {term}");
            let is_vote = |(to, event): &(NodeId, TraceEvent)| {
                to == node
                    && matches!(event, TraceEvent::VoteReceived { term: of, own: false, .. } if *of == term)
            };
            assert!(events.iter().any(is_vote), "{library}: {node} leads term {term} without a vote");
        }
        assert!(leaders.len() >= 3, "{library}: {leaders:?}");
    }
}

/// Each log has the lines with events from a run of three nodes, in which the leader was killed.
#[test]
fn each_bundled_description_reads_its_recorded_log() {
    for file in bundled::all() {
        let name = &file.description.name;
        let Observe::Log { mut translator, .. } = file.observe(&nodes([10, 77, 0])[0]) else { continue };
        let path = format!("{}/testdata/bundled/{name}.log", env!("CARGO_MANIFEST_DIR"));
        let log = std::fs::read_to_string(&path).expect(&path);

        for line in log.lines().filter(|line| !line.ends_with(" start")) {
            let meaning = translator.inspect(&line[3..]);
            assert_eq!(meaning.and_then(|meaning| meaning.flaw), None, "{name}: {line}");
        }

        let mut leaders = BTreeSet::new();
        for (node, event) in events_of(file, [10, 77, 0], &log) {
            assert_ne!(event, TraceEvent::LeaderWithoutTerm, "{name}");
            leaders.extend(matches!(event, TraceEvent::Role { role: Role::Leader, .. }).then_some(node));
        }
        assert!(leaders.len() >= 2, "{name} shows no failover, only {leaders:?}");
    }
}

/// The recorded logs have the IDs 1 to 3, and a logger that repeats its fields on each line.
#[test]
fn presets_read_other_ids_and_the_default_logger() {
    let compact = "n1 raft_id: 1; n1  Jan 08 14:02:11.120 INFO became follower at term 0, term: 0; \
                   n1  Jan 08 14:02:12.310 INFO became candidate at term 1, term: 1; \
                   n1  Jan 08 14:02:12.320 INFO became leader at term 1, term: 1";
    assert_eq!(crate::recognize_library(&[compact.replace("; ", "\n").replace("n1 ", "")]), Some("raft-rs"));
    assert_eq!(roles("library = 'raft-rs'", compact), "n1 Candidate 1, n1 Leader 1");

    let named = "n1 startup done, id=db-1.local:7000, target_state: Follower; \
                 n1 vote is changing from <T1-Ndb-1.local:7000:-> to <T1-Ndb-1.local:7000:Q>; \
                 n1 vote is changing from <T1-Ndb-1.local:7000:Q> to <T2-Ndb-2.local:7000:Q>";
    assert_eq!(roles("library = 'openraft'", named), "n1 Leader 1, n1 Follower 2");

    let changed = "n1 step of change_membership: Ok({voters:[{db-1:Node { host: \"a\", port: 1 },db-2.local:7000:()}], learners:[]})";
    let counted = events("library = 'openraft'", changed);
    assert!(matches!(counted[..], [(_, TraceEvent::Voters { count: 2, .. })]), "{counted:?}");

    let hexadecimal = "n1 8e9e05c52164694d switched to configuration voters=(b 8e9e05c52164694d 1f)";
    let events = events("library = 'etcd-raft'", hexadecimal);
    assert!(matches!(events[..], [(_, TraceEvent::Voters { count: 3, .. })]), "{events:?}");
}

#[test]
fn the_preset_plain_reads_the_lines_that_the_book_lists() {
    let book = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/own-system.md"))
        .expect("the book");
    let lines: Vec<_> = book.lines().filter(|line| line.starts_with("raft: ")).collect();
    assert_eq!(crate::recognize_library(&[lines.join("\n")]), Some("plain"));
    let table = super::leader::LeaderTable::preset("plain").expect("it is built in");
    for (field, pattern) in table.patterns() {
        assert!(lines.iter().any(|line| pattern.is_match(&super::pattern::Subject::new(line))), "{field}");
    }
    for line in lines {
        assert!(!events("library = 'plain'", &format!("n1 {line}")).is_empty(), "{line}");
    }
}

/// These logs show fewer kinds of events. Those of dragonboat have a second shard, whose leaders do not
/// count.
#[test]
fn presets_with_groups_find_the_leaders_of_the_first_group() {
    for (library, log, leaders, shown) in [
        (
            "dragonboat",
            include_str!("../../testdata/dragonboat-v3.log"),
            "n3 Leader 2, n2 Leader 3, n2 Leader 8, n1 Leader 9, n2 Leader 10",
            "logs_compared progress snapshot snapshot_sent vote_received vote_refused",
        ),
        (
            "dragonboat",
            include_str!("../../testdata/dragonboat-v4.log"),
            "n2 Leader 2, n1 Leader 3, n2 Leader 4, n3 Leader 5",
            "logs_compared pre_vote pre_vote_answer pre_vote_received progress snapshot snapshot_sent vote_received vote_refused",
        ),
        (
            "ratis",
            include_str!("../../testdata/ratis.log"),
            "n1 Leader 1, n2 Leader 2, n1 Leader 3, n2 Leader 4",
            "pre_vote pre_vote_answer snapshot vote_shown voters",
        ),
        (
            "ratis",
            include_str!("../../testdata/ratis-no-pre-vote.log"),
            "n1 Leader 2, n2 Leader 3, n1 Leader 5, n2 Leader 6, n3 Leader 7",
            "truncate vote_refused vote_shown voters",
        ),
    ] {
        let of_node =
            |name| log.lines().filter_map(|line| line.strip_prefix(name)).collect::<Vec<_>>().join("\n");
        assert_eq!(crate::recognize_library(&["n1 ", "n2 ", "n3 "].map(of_node)), Some(library));
        let events = events(&format!("library = '{library}'"), log);
        for name in shown.split(' ').chain(["term", "vote", "transfer"]) {
            assert!(events.iter().any(|(_, event)| event.name() == name), "{library} shows no {name}");
        }
        let found = events.iter().filter_map(|(node, event)| match event {
            TraceEvent::Role { role: Role::Leader, term } => Some(format!("{node} Leader {term}")),
            TraceEvent::LeaderWithoutTerm | TraceEvent::OlderTerm { .. } => panic!("{library}: {event:?}"),
            _ => None,
        });
        assert_eq!(found.collect::<Vec<_>>().join(", "), leaders);
    }
}

/// The status, the header `location` and the body with which a node answers a request such as `n1 PUT /k 7`.
type Answers = fn(&str) -> (u16, &'static str, &'static str);

/// Performs operations through n1. Returns their completions, and the requests that the nodes have received.
async fn perform(client: &str, answers: Answers, ops: &[Op]) -> (String, String) {
    let nodes = nodes([127, 0, 0]);
    let requests = std::sync::Arc::new(parking_lot::Mutex::new(Vec::new()));
    let first = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = first.local_addr().expect("its address").port();
    let seen = requests.clone();
    let respond = move |head: hyper::http::request::Parts, body: String| {
        let node = head.headers["host"].to_str().expect("an address")[8..9].to_owned();
        let request = format!("n{node} {} {} {body}", head.method, head.uri).trim().to_owned();
        let (status, location, body) = answers(&request);
        seen.lock().push(request);
        hyper::Response::builder().status(status).header("location", location).body(body.to_owned())
    };
    let mut listeners = vec![first];
    for node in &nodes[1..] {
        listeners.push(
            tokio::net::TcpListener::bind((node.address, port)).await.expect("the port is free there too"),
        );
    }
    for listener in listeners {
        tokio::spawn(crate::protocol::http_stub::serve(listener, respond.clone()));
    }
    let text = GOOD.replace("port = 8080", &format!("port = {port}\n{client}"));
    let file = read(&format!("expected_errors = 'leadership lost'\n{text}")).expect("the client is valid");
    let completions = complete(&file, ops).await;
    let requests = requests.lock().join(", ");
    (completions, requests)
}

async fn complete(file: &DescriptionFile, ops: &[Op]) -> String {
    let options = ClientOptions {
        timeout: Duration::from_secs(60),
        reads: Reads::ReadIndex,
        object: Object::Register,
        guard: Guard::Revision,
        lease: None,
        padding: crate::Padding::default(),
    };
    let mut client =
        crate::resolve("", Some(file)).expect("it is valid").client(&nodes([127, 0, 0])[0], options);
    let mut completions = Vec::new();
    for op in ops {
        completions.push(match client.invoke(op).await {
            Completion::Ok(Reply::Read { value }) => format!("{value:?}"),
            Completion::Ok(reply) => format!("{reply:?}"),
            Completion::Fail { reason } => {
                if reason.invalid_response { "invalid" } else { "fail" }.to_owned()
            }
            Completion::Info { .. } => "info".to_owned(),
        });
    }
    completions.join(", ")
}

fn write() -> Op {
    Op::Write { key: "k".to_owned(), value: 7 }
}

fn cas(from: u64) -> Op {
    Op::Cas { key: "k".to_owned(), from, to: 8 }
}

#[tokio::test]
async fn patterns_decide_the_completion() {
    let own = "written = '^200 done'\nabsent = 'no rows'\nrefused = 'not leader'";
    let cases: [(&str, Answers, &str); 15] = [
        ("", |_| (202, "", ""), "info, invalid"),
        ("", |_| (200, "", r#"{"status": "TIMEOUT"}"#), "info, fail"),
        (r"value = '^200 (\d+)'", |_| (200, "", "0x1f"), "info, invalid"),
        ("", |_| (200, "", r#"{"ok": true, "error": ""}"#), "Write, invalid"),
        ("written = '^200'", |_| (200, "", "7\n"), "Write, Some(7)"),
        ("", |_| (404, "", ""), "info, None"),
        ("", |_| (200, "", "-17"), "info, invalid"),
        ("", |_| (503, "", "no leader"), "info, fail"),
        (own, |_| (200, "", "Error: no rows"), "info, None"),
        (own, |_| (200, "", "not leader"), "fail, fail"),
        ("absent = '404'", |_| (200, "", "1404"), "info, invalid"),
        ("absent = 'false'\nvalue = '/v'", |_| (200, "", r#"{"found": false, "v": 0}"#), "info, None"),
        (r"value = '(\d+)$'", |_| (404, "", "no key r3"), "info, None"),
        ("value = '/v'", |_| (200, "", r#"{"v": 12}"#), "info, Some(12)"),
        ("value = '/0/v'", |_| (200, "", r#"[{"v": "MTI="}]"#), "info, Some(12)"),
    ];
    for (client, answers, expected) in cases {
        assert_eq!(
            perform(client, answers, &[write(), Op::Read { key: "k".to_owned() }]).await.0,
            expected,
            "{client}"
        );
    }
}

/// The completions are those of a read and of a compare-and-set.
#[tokio::test]
async fn an_error_proves_nothing_unless_its_pattern_names_it() {
    let loose =
        "value = '/value'\nabsent.'/found' = 'false'\nconflict = '\"swapped\": false'\nwritten = '^200'";
    let exact = "absent.'/code' = '^5$'\nconflict.'/error' = 'differs'\nrefused = 'busy'";
    let either = "absent = [{ '/found' = 'false' }, { '/error' = 'no such key' }]";
    let cases: [(&str, Answers, &str); 23] = [
        (
            loose,
            |_| (200, "", r#"{"found": false, "code": 14, "message": "leader changed"}"#),
            "fail, Swapped",
        ),
        (either, |_| (200, "", r#"{"found": false, "error": "no such key"}"#), "None, info"),
        ("", |_| (200, "", r#"{"error": {}}"#), "fail, info"),
        (loose, |_| (429, "", r#"{"found": false, "swapped": false}"#), "fail, info"),
        (loose, |_| (200, "", r#"{"found": false, "swapped": false, "error": {}}"#), "fail, info"),
        (loose, |_| (200, "", r#"{"found": false, "swapped": false, "code": 503}"#), "fail, info"),
        (
            loose,
            |_| (200, "", r#"{"found": false, "swapped": false, "error": "index not ok"}"#),
            "fail, info",
        ),
        (
            loose,
            |_| (200, "", r#"{"found": false, "swapped": false, "error_description": "x"}"#),
            "fail, info",
        ),
        (
            loose,
            |_| (200, "", r#"{"found": false, "swapped": false, "value": 0, "error": ""}"#),
            "None, Mismatch",
        ),
        (loose, |_| (200, "", r#"{"found": false, "swapped": false, "error": "slow"}"#), "fail, info"),
        (loose, |_| (200, "", r#"{"found": false, "swapped": false, "status": "TIMEOUT"}"#), "fail, info"),
        (
            loose,
            |_| (200, "", r#"{"value": 0, "swapped": false, "head": {"error": {"id": 3}}}"#),
            "fail, info",
        ),
        (loose, |_| (200, "", r#"{"value": 0, "swapped": false, "note": "leadership lost"}"#), "fail, info"),
        (loose, |_| (200, "", r#"{"value": 0, "swapped": false, "Err": "ErrWrongLeader"}"#), "fail, info"),
        (
            loose,
            |_| (200, "", r#"{"value": 7, "swapped": false, "Err": "OK", "error": "NO_ERROR"}"#),
            "Some(7), Mismatch",
        ),
        (loose, |_| (503, "", r#"{"found": false, "swapped": false}"#), "fail, info"),
        (loose, |_| (200, "", r#"{"note": "leadership lost"}"#), "fail, Swapped"),
        (exact, |_| (200, "", r#"{"code": 5, "error": "the value differs"}"#), "None, Mismatch"),
        (exact, |_| (200, "", r#"{"code": 5, "error": "differs, or busy"}"#), "fail, fail"),
        ("conflict.'/ok' = 'false'", |_| (200, "", r#"{"ok": false}"#), "fail, Mismatch"),
        ("conflict.'/ok' = 'false'", |_| (200, "", r#"{"ok": false, "error": "slow"}"#), "fail, info"),
        ("", |_| (404, "", r#"{"error": "leadership lost"}"#), "None, info"),
        ("", |_| (409, "", r#"{"error": "failed"}"#), "fail, Mismatch"),
    ];
    for (nth, (client, answers, expected)) in cases.into_iter().enumerate() {
        let client = format!("{client}\ncas = 'PUT /{{key}}?old={{from}}'");
        assert_eq!(
            perform(&client, answers, &[Op::Read { key: "k".to_owned() }, cas(7)]).await.0,
            expected,
            "case {nth}"
        );
    }
}

#[tokio::test]
async fn an_update_is_not_sent_again_after_an_expected_error() {
    let (completions, requests) =
        perform("not_leader = '^503'", |_| (503, "", "leadership lost"), &[write()]).await;
    assert_eq!((&*completions, &*requests), ("info", "n1 PUT /k 7"));
}

#[tokio::test]
async fn a_location_may_be_relative() {
    let answers: Answers = |request| match request {
        "n1 GET /k" => (307, "/a/b/k", ""),
        "n1 GET /a/b/k" => (307, "../k?again", ""),
        "n1 GET /a/k?again" => (307, "//127.0.0.2/k", ""),
        _ => (200, "", "7"),
    };
    let (completions, requests) = perform("", answers, &[Op::Read { key: "k".to_owned() }]).await;
    assert_eq!((&*completions, requests.ends_with("n2 GET /k")), ("Some(7)", true));
}

#[test]
fn a_part_of_a_number_is_no_term() {
    use evidence::trace::LogFlaw::{Joined, NotANumber, PartOfNumber};

    for (pattern, line, expected) in [
        (r"T(\d+)", "I lead T7, with 1,000 entries", Ok(7)),
        (r"T(\d+)", "I lead T7.0", Ok(7)),
        (r"T(\d+),", "I lead T7,120", Ok(7)),
        (r"T([\d,]+)", "I lead T1,000, at last", Ok(1000)),
        (r"T0x(?<hex>[0-9a-f]+)[0-9a-f]{8}\b", "I lead T0x700000002", Ok(7)),
        (r"T(\d+)\d{3}", "I lead T7012", Ok(7)),
        (r"T\d{3}(\d+)", "I lead T1007", Ok(7)),
        (r"T(\d)", "I lead T12", Err(PartOfNumber)),
        (r"T(\d+)", "I lead T1,000", Err(PartOfNumber)),
        (r"T(\d+)", "I lead T1.000", Err(PartOfNumber)),
        (r"T(\d+)", "I lead T0x1f", Err(PartOfNumber)),
        (r"T(\d+)", "I lead T1a", Err(PartOfNumber)),
        (r"T(\d+)", "I lead T1.2e+06", Err(PartOfNumber)),
        (r"lead.*(\d+)", "I lead T12", Err(PartOfNumber)),
        (r"(\d+)T", "I lead 1,000T", Err(PartOfNumber)),
        (r"T(\d+)", "I lead T9007199254740992", Err(NotANumber)),
        (r"T(\S+)", "I lead T1.5k", Err(NotANumber)),
        (r"T(\d+)", "I follow T1I lead T2", Err(Joined)),
    ] {
        let table = PATTERNS.replace(r"T(\d+)", pattern);
        let file = read(&GOOD.replace("[node]", &format!("{table}\n[node]"))).expect(pattern);
        let Observe::Log { mut translator, .. } = file.observe(&nodes([127, 0, 31])[0]) else {
            panic!("no patterns")
        };
        let meaning = translator.inspect(line).expect(line);
        assert_eq!(meaning.flaw.map_or(Ok(meaning.term), Err), expected.map(Some), "{line}");
    }
}

#[tokio::test]
async fn an_update_follows_a_redirect_only_if_it_was_refused() {
    let answers: Answers =
        |request| if request.starts_with("n1") { (307, "http://127.0.0.2/k", "") } else { (200, "", "7") };
    let (completions, requests) = perform("written = '^200'\nrefused = '^307'", answers, &[write()]).await;
    assert_eq!((&*completions, &*requests), ("Write", "n1 PUT /k 7, n2 PUT /k 7"));
    let (completions, requests) = perform("written = '^200'", answers, &[write(), write()]).await;
    assert_eq!(
        (&*completions, &*requests),
        ("info, Write", "n1 PUT /k 7, n1 GET /k, n2 GET /k, n2 PUT /k 7")
    );

    let answers: Answers =
        |request| if request.starts_with("n3") { (200, "", "") } else { (500, "", r#"{"leader": 3}"#) };
    let client = "write = 'POST /w'\nbody = '{key}={value}'\nredirect = '/leader'\nrefused = '/leader'";
    assert_eq!(perform(client, answers, &[write()]).await.1, "n1 POST /w k=7, n3 POST /w k=7");
    let (completions, requests) =
        perform("written = '^200'\nredirect = '/leader'", |_| (200, "", r#"{"leader": 3}"#), &[write()])
            .await;
    assert_eq!((&*completions, &*requests), ("Write", "n1 PUT /k 7"), "a success is not a redirect");
}

#[tokio::test]
async fn a_compare_and_set_compares_values_or_revisions() {
    let answers: Answers = |request| if request.contains("old=7") { (200, "", "") } else { (409, "", "") };
    assert_eq!(
        perform("cas = 'PUT /{key}?old={from}'", answers, &[cas(7), cas(6)]).await.0,
        "Swapped, Mismatch"
    );

    let client = "read = 'POST /r'\nread_body = '{key}'\nvalue = '/v'\nrevision = '/rev'\ncas = 'PUT /{key}?rev={revision}'";
    let answers: Answers =
        |request| if request.contains("POST") { (200, "", r#"{"v": 7, "rev": 41}"#) } else { (409, "", "") };
    let (completions, requests) = perform(client, answers, &[cas(7), cas(6)]).await;
    assert_eq!(completions, "fail, NotSwapped { seen: Some(7) }");
    assert_eq!(requests, "n1 POST /r k, n1 PUT /k?rev=41 8, n1 POST /r k");
}

const GRPC: &str = r#"name = "kv"
about = ""
node.command = ["sh"]
actions.status = { request = "shop.v1.KV/Get", save.commit = "/labels/commit" }
[client.grpc]
port = 9000
proto = "kv.proto"
read = "KV/Get"
read_body = '{"key": "{key}"}'
value = "/pairs/0/value"
absent = ["^NOT_FOUND", { "/pairs" = '^\[\]$' }]
write = "KV/Put"
body = '{"key": "{key}", "value": {value}}'
not_leader = ["/leader_hint", "^UNAVAILABLE not the leader"]
"#;

fn grpc(from: &str, to: &str) -> DescriptionFile {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/kv.toml");
    DescriptionFile::parse(Path::new(path), &GRPC.replace(from, to)).expect(to)
}

#[test]
fn a_wrong_name_in_a_call_is_an_error_with_the_names_that_exist() {
    assert!(grpc("", "").check_calls().is_ok());
    for (from, to, expected) in [
        (
            "KV/Put",
            "KV/Watch",
            "write: there is no unary method `KV/Watch`; choose one of shop.v1.KV/Get, shop.v1.KV/Put",
        ),
        ("\"value\":", "\"val\":", "body: Pair has no field `val`; it has key, value"),
        ("/pairs/0/value", "/pairs/value", "write /pairs/0"),
        (
            "/leader_hint",
            "/leaderHint",
            "not_leader: Answer has no field `leaderHint`; it has success, pairs, leader_hint",
        ),
        ("/labels/commit", "/commit", "actions.status: Answer has no field `commit`"),
        (
            "not_leader =",
            "redirect = '/leader_hint' #",
            "redirect: a response with the status OK is not a redirect",
        ),
        ("kv.proto", "edition.proto", "editions are not supported"),
        ("kv.proto", "other.proto", "proto: cannot read"),
    ] {
        let error = grpc(from, to).check_calls().expect_err(to).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_wrapper_has_its_field_like_any_other_message() {
    let call = grpc("", "")
        .call(&super::request::RequestLine("KV/Echo".to_owned()))
        .expect("it exists")
        .expect("it is gRPC");
    let sent = call.encode(r#"{"value": "7"}"#).expect("the field exists");
    assert_eq!(sent[5..], *b"\x0a\x017");
    let (head, ()) =
        hyper::Response::builder().header("grpc-status", "0").body(()).expect("a valid header").into_parts();
    assert_eq!(call.decode(&head, &sent), Ok((true, r#"OK {"value":"7"}"#.to_owned())));
    assert!(call.check_pointer("/value").is_ok() && call.check_pointer("/other").is_err());
}

#[test]
fn a_response_may_be_compressed() {
    let call = grpc("", "")
        .call(&super::request::RequestLine("KV/Echo".to_owned()))
        .expect("it exists")
        .expect("it is gRPC");
    let mut body = vec![1, 0, 0, 0, 0];
    let mut encoder = flate2::read::GzEncoder::new(&b"\x0a\x017"[..], flate2::Compression::fast());
    std::io::copy(&mut encoder, &mut body).expect("it is in memory");
    let head = hyper::Response::builder().header("grpc-status", "0").header("grpc-encoding", "gzip");
    let (head, ()) = head.body(()).expect("valid headers").into_parts();
    assert_eq!(call.decode(&head, &body), Ok((true, r#"OK {"value":"7"}"#.to_owned())));
    assert!(call.decode(&head, &body[..20]).is_err());
}

/// Answers each call with this message and these trailers. Returns the port.
async fn serve_grpc(message: &'static [u8], status: &'static str, text: &'static str) -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("its address").port();
    let respond =
        hyper::service::service_fn(move |request: hyper::Request<hyper::body::Incoming>| async move {
            let expected: &[u8] = if request.uri().path() == "/shop.v1.KV/Put" {
                b"\x05\x0a\x01k\x10\x07"
            } else {
                b"\x03\x0a\x01k"
            };
            assert_eq!(request.collect().await?.to_bytes()[4..], *expected);
            let mut trailers = hyper::HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static(status));
            trailers.insert("grpc-message", HeaderValue::from_static(text));
            let body =
                Full::<hyper::body::Bytes>::from([&[0, 0, 0, 0, message.len() as u8], message].concat());
            hyper::Result::Ok(hyper::Response::new(body.with_trailers(async { Some(Ok(trailers)) })))
        });
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("a client");
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), respond)
            .await
    });
    port
}

#[tokio::test]
async fn the_status_and_the_message_of_a_call_decide_the_completion() {
    for (message, status, text, expected) in [
        (&b"\x08\x01\x12\x02\x10\x07"[..], "0", "", "info, Some(7)"),
        (b"\x08\x01", "0", "", "Write, None"),
        // Without `success`, the status `OK` proves nothing.
        (b"", "0", "", "info, fail"),
        (b"\x1a\x02n9", "0", "", "fail, fail"),
        (b"", "14", "not%20the%20leader", "fail, fail"),
        (b"", "14", "leadership%20lost", "info, fail"),
        (b"", "5", "", "info, None"),
        (b"\xff", "0", "", "info, invalid"),
    ] {
        let file = grpc("9000", &serve_grpc(message, status, text).await.to_string());
        assert_eq!(
            complete(&file, &[write(), Op::Read { key: "k".to_owned() }]).await,
            expected,
            "{message:?} {status}"
        );
    }
}
