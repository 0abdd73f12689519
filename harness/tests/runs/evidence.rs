//! A checker may report that a promise has held only if it could have failed on the same kind of evidence.
//!
//! The tests reduce complete evidence to what a described system provides: its log, read by the real
//! patterns, or only the responses to its clients.

use std::collections::BTreeSet;

use checkers::{Budget, CHECKERS, Verdict};
use evidence::history::{History, NodeId};
use evidence::trace::{Role, Trace, TraceEvent, TraceLine};
use evidence::{Evidence, MajorityService};
use harness::plan::Plan;
use harness::plan::consent::Admitted;
use harness::spec::RunSpec;
use self_test::Simulator;
use serde_json::{Value as Json, json};
use systems::{NodeSpec, Observe};

use crate::story::Story;
use crate::support::{Checkout, repository};

const DESCRIPTION: &str = r#"
    name = "described"
    about = "a system that is never started"
    node.command = ["sh"]
    settings.election_ms = 1000
    client.etcd-v3.port = 2379
"#;

const PATTERNS: &str = r"
    leader.term = 'in term (\d+)'
    leader.leader = '^Leader'
    leader.candidate = '^Candidate'
    leader.follower = '^Follower'
";

/// A kind of evidence, with the plan of a system that provides it. Complete traces need no plan.
struct Kind(&'static str, Option<Plan>);

fn kinds(checkout: &Checkout) -> [Kind; 3] {
    let described = |name: &'static str, patterns: &str| {
        let file = checkout.root().join(format!("{name}.toml"));
        std::fs::write(&file, format!("{DESCRIPTION}{patterns}")).expect("our own file");
        let spec =
            RunSpec::from_words(&format!("--system {} --faults none", file.display())).expect("options");
        let planner = Admitted::spec(spec, true)
            .and_then(|spec| harness::search::single_run_planner(&spec))
            .expect("a valid description");
        Kind(name, Some(planner.plan(1).expect("a plan")))
    };
    [Kind("trace", None), described("log", PATTERNS), described("clients", "")]
}

impl Kind {
    fn reduce(&self, mut evidence: Evidence) -> Evidence {
        let Some(plan) = &self.1 else { return evidence };
        let expected = &mut evidence.expectations;
        expected.shown = plan.expectations.shown.clone();
        expected.tolerance = plan.expectations.tolerance;
        expected.raft = plan.expectations.raft;
        match (&mut expected.majority_service, &plan.expectations.majority_service) {
            (service, planned @ MajorityService::NotJudged(_)) => *service = planned.clone(),
            // A plan allows for split votes only if its logs can show them.
            (MajorityService::Required(times), MajorityService::Required(planned)) => {
                times.failed_elections_ms = planned.failed_elections_ms;
            }
            _ => {}
        }
        evidence.traces = evidence.traces.iter().map(|trace| logged(plan, trace)).collect();
        evidence
    }
}

/// Writes the roles of a trace as a log, and reads this log as a run of the plan does.
fn logged(plan: &Plan, trace: &Trace) -> Trace {
    let node = NodeSpec::new(trace.node(), Vec::new(), "n".as_ref());
    let mut observe =
        systems::resolve(&plan.system, plan.described.as_ref()).expect("a system").file.observe(&node);
    let mut lines = Vec::new();
    for TraceLine { at_ns, event } in trace.lines() {
        let events = match (event, &mut observe) {
            // The harness adds these events for any system.
            (TraceEvent::Logged { .. } | TraceEvent::SecondResponse(_), _)
            | (TraceEvent::Exit, Observe::Log { .. }) => vec![event.clone()],
            (TraceEvent::Boot { .. }, Observe::Log { translator, .. }) => translator.start(false),
            (TraceEvent::Role { role, term }, Observe::Log { translator, .. }) => {
                translator.read(&format!("{role:?} in term {term}")).events
            }
            _ => Vec::new(),
        };
        lines.extend(events.into_iter().map(|event| TraceLine { at_ns: *at_ns, event }));
    }
    Trace::new(&format!("nodes/{}/trace.jsonl", trace.node()), trace.node(), lines)
}

/// Returns the checkers whose promise has held, and those that have failed. `coverage` fails with the verdict
/// unknown.
fn held_and_failed(evidence: &Evidence, budget: Budget) -> (BTreeSet<String>, BTreeSet<String>) {
    let findings = checkers::check(CHECKERS, evidence, budget);
    let with = |wanted: &dyn Fn(&str) -> Verdict| {
        let matching = findings.iter().filter(|finding| finding.verdict() == wanted(&finding.checker));
        matching.map(|finding| finding.checker.clone()).collect()
    };
    let failure = |checker: &str| if checker == "coverage" { Verdict::Unknown } else { Verdict::Invalid };
    (with(&|_| Verdict::Valid), with(&failure))
}

#[apply(case)]
fn every_checker_that_can_hold_can_fail_on_the_same_kind_of_evidence() {
    let testdata = repository().join("checkers/testdata");
    let files = CHECKERS.iter().flat_map(|checker| testdata.join(checker.name).read_dir().expect("stories"));
    let read = |file: std::io::Result<std::fs::DirEntry>| {
        let text = std::fs::read_to_string(file.expect("an entry").path()).expect("a story");
        Story::read("a story", text.split_once("----\n").expect("a story has a finding").0)
    };
    let stories = files.map(read).collect::<Vec<_>>();
    for kind in kinds(&Checkout::new()) {
        let mut held = BTreeSet::new();
        let mut failed = BTreeSet::new();
        for story in &stories {
            let (holding, failing) = held_and_failed(&kind.reduce(story.evidence.clone()), story.budget);
            held.extend(holding);
            failed.extend(failing.into_iter().filter(|checker| *checker == story.subject));
        }
        println!("{}: {} checkers can hold: {held:?}", kind.0, held.len());
        assert_eq!(held, failed, "with the evidence `{}`", kind.0);
        assert_eq!(held.contains("monotone"), kind.0 != "clients");
        assert!(held.contains("availability") && (kind.0 != "trace" || held.len() == CHECKERS.len()));
    }
}

/// Plants a violation of the checker's promise in the events of a history or in the traces.
fn plant(checker: &str, events: &mut Vec<Json>, traces: &mut [Trace]) {
    let stage = |events: &[Json], name| events.iter().position(|event| event["stage"] == name).expect(name);
    let drive = stage(events, "drive");
    let recovery = stage(events, "recovery");
    let last = stage(events, "final-reads");
    let time_out = |events: &mut [Json]| {
        for event in events.iter_mut().filter(|event| event["type"] == "ok") {
            *event =
                json!({ "time": event["time"], "type": "fail", "process": event["process"], "reason": "no" });
        }
    };
    let mut log = |node: usize, role, term| {
        let mut lines = traces[node].lines().to_vec();
        let at_ns = lines.last().expect("the node has events").at_ns + 1;
        lines.insert(lines.len(), TraceLine { at_ns, event: TraceEvent::Role { role, term } });
        traces[node] = Trace::new("trace.jsonl", NodeId(node as u16 + 1), lines);
    };
    match checker {
        "monotone" => [999, 998].into_iter().for_each(|term| log(0, Role::Follower, term)),
        "election-safety" => [0, 1].into_iter().for_each(|node| log(node, Role::Leader, 999)),
        "linearizable" | "lost-writes" => {
            let reads = events[last..].iter_mut().filter(|event| event["reply"] == "read");
            reads.for_each(|read| read["value"] = Json::Null);
        }
        "crashes" => {
            let time = &events[last]["time"];
            let panic = json!({ "time": time, "type": "node-error", "node": "n1", "panic": true, "text": "panic: no" });
            events.insert(last, panic);
        }
        "availability" => time_out(&mut events[drive..recovery]),
        "recovery" => time_out(&mut events[recovery..]),
        "coverage" => events.retain(|event| event["stage"] != "end"),
        _ => panic!("{checker} holds for a described system, so plant a violation for it"),
    }
}

#[apply(case)]
fn every_promise_that_holds_in_a_run_of_a_described_system_fails_after_a_planted_violation() {
    let checkout = Checkout::new();
    let scenario = checkout.path("long.toml");
    // The leader is down for longer than the limit.
    let text = "[long]\nsteps = '''wait 1\nkill leader\nwait 14'''";
    std::fs::write(&scenario, text).expect("our own file");
    let simulator = Simulator::from_words(&format!("--nodes 3 --rate 20 --scenario {}", scenario.display()))
        .expect("options");
    let simulation = simulator.draw(1).expect("a plan");
    let complete = simulation.run().expect("a simulation").evidence;
    let saved = simulation.save_in(checkout.root()).expect("a run directory");
    let history = std::fs::read_to_string(saved.history()).expect("a history");
    for kind in &kinds(&checkout)[1..] {
        let (held, failed) = held_and_failed(&kind.reduce(complete.clone()), Budget::default());
        assert!(failed.is_empty() && held.contains("availability"), "{}: {held:?} {failed:?}", kind.0);
        for checker in held {
            let mut events = history.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
            let mut planted = complete.clone();
            plant(&checker, &mut events, &mut planted.traces);
            let text = events.iter().map(|event| format!("{event}\n")).collect::<String>();
            planted.history = History::parse(&text, "history.jsonl").expect("a history").0;
            let (_, failed) = held_and_failed(&kind.reduce(planted), Budget::default());
            assert!(failed.contains(&checker), "{checker} cannot fail on the evidence `{}`", kind.0);
        }
    }
}
