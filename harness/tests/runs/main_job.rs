//! Tests the main job of the harness on real processes: a night with partitions, kills and clock skew, the old leader that
//! returns, the effect of PreVote, and the replay of a failure. The assertions read the recorded histories and traces,
//! because a run that has injected nothing is valid too.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Stdio};

use checkers::history::{Event, FaultPhase, NodeId, Outcome, Time};
use checkers::trace::{Role, Term, TraceEvent};
use checkers::{Evidence, Verdict};
use harness::results::evidence::read_evidence;
use harness::results::run_dir::RunDir;
use harness::workload::has_written;
use serde_json::{Value as Json, json};
use test_runner::{Needs, require};

use crate::common::{Scratch, harness, object, shown};

/// The files of a run.
struct Record(Evidence);

/// An installed fault.
struct Injection {
    fault: String,
    nodes: Vec<NodeId>,
    began: Time,
    /// From the evidence of the injection until the beginning of the heal.
    period: Range<Time>,
}

impl Record {
    fn read(run: &Path) -> Self {
        Self(read_evidence(&RunDir::open(run).expect("a run directory")).expect("its files are intact").0)
    }

    fn injections(&self) -> Vec<Injection> {
        let mut injections = BTreeMap::new();
        for (_, event) in self.0.history.incidents() {
            let Event::Fault { time, began, fault, phase, nodes, receipt, injection, .. } = event else {
                continue;
            };
            if *phase == FaultPhase::Inject && receipt.outcome == Outcome::Installed {
                let (fault, nodes) = (fault.clone(), nodes.clone());
                injections
                    .insert(injection, Injection { fault, nodes, began: *began, period: *time..Time::MAX });
            } else if let Some(healed) = injections.get_mut(injection) {
                healed.period.end = *began;
            }
        }
        injections.into_values().collect()
    }

    /// The events of all traces, in the order of their times in the history.
    fn events(&self) -> Vec<(Time, NodeId, &TraceEvent)> {
        let origin_ns = self.0.history.header().origin_ns;
        let events = self.0.traces.iter().flat_map(|trace| {
            trace
                .lines()
                .iter()
                .map(move |line| (line.at_ns.saturating_sub(origin_ns), trace.node(), &line.event))
        });
        let mut events = events.collect::<Vec<_>>();
        events.sort_by_key(|(time, ..)| *time);
        events
    }

    /// The elections that were won in a period.
    fn leaders(&self, period: Range<Time>) -> Vec<(NodeId, Term)> {
        let won = self.events().into_iter().filter_map(|(time, node, event)| match event {
            TraceEvent::Role { role: Role::Leader, term } if period.contains(&time) => Some((node, *term)),
            _ => None,
        });
        won.collect()
    }

    /// The terms that a node entered in a period.
    fn terms(&self, of: NodeId, period: Range<Time>) -> Vec<Term> {
        let terms = self.events().into_iter().filter_map(|(time, node, event)| match event {
            TraceEvent::Term { term } if node == of && period.contains(&time) => Some(*term),
            _ => None,
        });
        terms.collect()
    }

    /// The nodes that acknowledged a write in a period.
    fn writers(&self, period: &Range<Time>, invoked_from: Time) -> Vec<NodeId> {
        let writes = self.0.history.operations().iter().filter(|operation| {
            operation.completion.as_ref().is_some_and(|ended| has_written(&operation.op, ended))
                && operation.invoked_at >= invoked_from
                && operation.completed_at.is_some_and(|time| period.contains(&time))
        });
        writes.filter_map(|operation| operation.node).collect()
    }
}

fn start(results: &Path, args: &[&str]) -> Child {
    let mut command = harness(results, args);
    command.arg("--json").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the harness starts")
}

/// Waits for a command, which must end with this status.
fn result(command: Child, status: i32) -> Json {
    let output = command.wait_with_output().expect("it is our child");
    assert_eq!(output.status.code(), Some(status), "{}", shown(&output));
    object(&output)
}

fn run_of(result: &Json) -> &Path {
    Path::new(result["run"].as_str().expect("a path"))
}

const NIGHT: &str = r#"
[[entries]]
name = "main"
run = { faults = "partition,kill,clock-rate", nodes = 3, time-limit = 12, rate = 40 }

[[entries]]
name = "all"
run = { faults = "all", time-limit = 15, rate = 40 }
"#;

#[apply(case)]
fn a_night_installs_partitions_kills_and_clock_skew_and_reports_them() {
    require(Needs::Clocks);
    let scratch = Scratch::new("real-night");
    let file = scratch.path().join("nightly.toml");
    fs::write(&file, NIGHT).expect("the directory is ours");
    let args = ["nightly", "--night", "2026-12-05", "--runs", "1", "--jobs", "2", "--keep-files"];
    let output = harness(scratch.path(), &args).arg(file).output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(0), "{}", shown(&output));

    let directory = scratch.path().join("nightly/2026-12-05-1of1");
    let read = |name: &str| fs::read_to_string(directory.join(name)).expect(name);
    let night: Json = serde_json::from_str(&read("summary.json")).expect("it is JSON");
    let lines = read("journal.jsonl")
        .lines()
        .map(|line| serde_json::from_str(line).expect("it is JSON"))
        .collect::<Vec<Json>>();
    let run_of_case = |case: usize| {
        directory.join(run_of(
            &lines.iter().find(|line| line["work"]["case"] == case).expect("it has run")["work"],
        ))
    };
    let reports = ["summary.md", "index.html", "junit.xml"].map(read);
    for (entry, required) in [(0, ["partition", "kill", "clock-rate"]), (1, ["partition", "kill", "pause"])] {
        let record = Record::read(&run_of_case(entry));
        let mut installed = BTreeMap::<_, u64>::new();
        record
            .injections()
            .into_iter()
            .for_each(|injection| *installed.entry(injection.fault).or_default() += 1);
        assert!(required.iter().all(|fault| installed.contains_key(*fault)), "{entry}: {installed:?}");
        let changes = record.leaders(0..Time::MAX).len() - 1;
        let tested = &night["cases"][entry];
        assert_eq!(
            (&tested["covered"]["faults"], &tested["leader_changes"]),
            (&json!(installed), &json!(changes))
        );

        let installed =
            installed.iter().map(|(fault, times)| format!("{fault} ×{times}")).collect::<Vec<_>>();
        for line in [
            format!("faults that took effect: {}", installed.join(" · ")),
            format!("leader_changes ×{changes}"),
        ] {
            assert!(reports.iter().all(|report| report.contains(&line)), "{line}: {}", reports[0]);
        }
    }

    // Every report names a fault that `all` leaves out: those of the night, and those of its run.
    let run = &run_of_case(1);
    let plan = RunDir::open(run).and_then(|run| run.read_plan()).expect("it was kept");
    let mut single = harness(&scratch.path().join("single"), &["test", "--seed", &plan.seed.to_string()]);
    let mut single = single
        .args("--faults all --time-limit 15 --rate 40".split(' '))
        .stderr(Stdio::null())
        .spawn()
        .expect("the harness starts");
    let of_single = scratch.path().join("single/latest/plan.json");
    crate::common::wait_for("the plan of a single run", || of_single.exists());
    single.kill().and_then(|()| single.wait()).expect("it is our child");
    // At its end, a run adds what its sandbox has lacked.
    let mut drawn = plan.clone();
    drawn.left_out.set_features(&Default::default());
    assert_eq!(
        harness::plan::Plan { date: plan.date, ..harness::plan::Plan::read(&of_single).expect("a plan") },
        drawn,
        "a seed has the same plan in a night"
    );
    let print = |args: &[&str]| {
        let command = std::process::Command::new(env!("CARGO_BIN_EXE_harness")).args(args).arg(run).output();
        shown(&command.expect("the harness starts"))
    };
    print(&["report"]);
    let of_run = [
        print(&["check"]),
        print(&["check", "--json"]),
        fs::read_to_string(run.join("report.html")).expect("written"),
    ];
    for report in reports.iter().chain(&of_run).chain([&read("summary.json")]) {
        assert!(
            report.contains("it needs --other-version") || report.contains("has only one version"),
            "{report}"
        );
    }
}

/// Runs a scenario whose first `fault` affects the leader, and follows the old leader and its successor through the record.
fn old_leader_returns(scenario: &str, fault: &str) -> Record {
    let scratch = Scratch::new(scenario);
    // An isolated leader blocks each client at its next request, and gets an uncommitted entry only if one of these is a write.
    // So it has 20 clients that may write. Each sends one request per second, and so is idle even on a slow machine.
    let args = ["test", "--scenario", scenario, "--seed", "3", "--concurrency", "200", "--rate", "200"];
    let result = result(start(scratch.path(), &args), 0);
    let record = Record::read(run_of(&result));
    let injections = record.injections();
    let Injection { nodes, period, .. } = injections.iter().find(|known| known.fault == fault).expect(fault);
    let &(old, old_term) = record.leaders(0..injections[0].began).last().expect("there was a leader");
    assert!(nodes.contains(&old), "{fault} affected {nodes:?}, but {old} was the leader");

    let &(successor, term) =
        record.leaders(injections[0].began..period.end).first().expect("a successor was elected");
    assert!(successor != old && term > old_term, "{successor} in term {term} after {old} in term {old_term}");
    // A node may keep a write until there is a new leader, so the only write in the period can be an old request.
    assert!(record.writers(period, 0).iter().any(|node| *node != old), "the others acknowledged a write");
    assert!(!record.writers(period, period.start).contains(&old), "{old} acknowledged no new write");

    let returned = period.end..Time::MAX;
    assert!(
        record.terms(old, returned.clone()).iter().any(|entered| *entered >= term),
        "{old} learned the new term"
    );
    assert!(record.writers(&returned, 0).contains(&old), "{old} served again");
    record
}

fn has_truncated(record: &Record) -> bool {
    record.events().iter().any(|(.., event)| matches!(event, TraceEvent::Truncate { .. }))
}

#[apply(case)]
fn the_old_leader_returns_after_a_partition() {
    let record = old_leader_returns("returning-leader", "partition");
    assert!(has_truncated(&record), "its uncommitted entries were removed");
}

#[apply(case)]
fn the_old_leader_returns_after_a_kill() {
    assert!(
        has_truncated(&old_leader_returns("killed-leader-returns", "kill")),
        "its uncommitted entries were removed"
    );
}

#[apply(case)]
fn the_old_leader_returns_after_a_pause() {
    old_leader_returns("paused-leader-returns", "pause");
}

#[apply(case)]
fn only_without_pre_vote_an_isolated_node_raises_its_term_and_deposes_the_leader() {
    let scratch = Scratch::new("pre-vote");
    let runs = ["off", "on"].map(|pre_vote| {
        let args = [
            "test",
            "--scenario",
            "highest-node-flaps",
            "--rate",
            "30",
            "--seed",
            "1",
            "--pre-vote",
            pre_vote,
        ];
        start(&scratch.path().join(pre_vote), &args)
    });
    let [off, on] = runs.map(|run| Record::read(run_of(&result(run, 0))));
    // For each partition of n5: the highest term that it entered alone, and the terms of the leaders after its return.
    let flaps = |record: &Record| {
        let partitions = record.injections();
        assert_eq!(partitions.len(), 3);
        let flap = |Injection { period, .. }: Injection| {
            let raised = record.terms(NodeId(5), period.clone()).into_iter().max()?;
            Some((
                raised,
                record.leaders(period.end..Time::MAX).into_iter().map(|(_, term)| term).collect::<Vec<_>>(),
            ))
        };
        partitions.into_iter().filter_map(flap).collect::<Vec<_>>()
    };
    assert_eq!(flaps(&on), []);
    let flaps = flaps(&off);
    assert!(flaps.iter().any(|(raised, leaders)| leaders.iter().any(|term| term > raised)), "{flaps:?}");
}

/// The restarted leader has forgotten its vote for itself, so the failure needs the kill.
const KILL: &str = r#"
[kill]
about = "the leader is killed and restarts"
nodes = [3]
prefers = "rate=30"
steps = """
wait 0.3s
kill leader
wait 0.3s
heal
wait 2.4s
"""
"#;

#[apply(case)]
fn the_replay_of_a_failure_injects_its_fault_again_and_finds_the_same_violation() {
    let scratch = Scratch::new("replay");
    let file = scratch.path().join("kill.toml");
    fs::write(&file, KILL).expect("the directory is ours");
    let args = ["test", "--bug", "forget-vote", "--scenario", file.to_str().expect("a path of ours")];
    let failed = result(start(scratch.path(), &args), 1);
    let replayed =
        result(start(scratch.path(), &["replay", "--jobs=1", failed["run"].as_str().expect("a path")]), 1);
    assert_eq!(replayed["reproduced"], 1, "{replayed}");
    assert_ne!(run_of(&failed), run_of(&replayed["runs"][0]));
    for run in [run_of(&failed), run_of(&replayed["runs"][0])] {
        let record = Record::read(run);
        let [kill] = &record.injections()[..] else { panic!("{} has not exactly one fault", run.display()) };
        let &(leader, term) = record.leaders(0..kill.began).last().expect("there was a leader");
        assert_eq!((kill.fault.as_str(), &kill.nodes[..]), ("kill", &[leader][..]));
        let has_forgotten = |(_, node, event): &(Time, NodeId, &TraceEvent)| {
            *node == leader
                && matches!(event, TraceEvent::Boot { term: booted, vote: None, .. } if *booted == term)
        };
        assert!(record.events().iter().any(has_forgotten), "{leader} restarted without its vote");
        let found = harness::results::findings::read_findings(run).expect("it was judged");
        assert!(
            found.verdict == Verdict::Invalid
                && found.failed_checkers().contains(&"durable-votes".to_owned())
        );
    }
}
