//! Tests the main job of the harness on real processes: a night with partitions, kills and clock skew, the
//! old leader that returns, the effect of PreVote, and the replay of a failure. The assertions read the
//! recorded histories and traces, because a run that has injected nothing is valid too.
//!
//! None of these tests needs privileges. Their scenarios wait for events, so they also work in real time on a
//! busy machine.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use evidence::Evidence;
use evidence::history::{Event, FaultAction, NodeId, Outcome, Time};
use evidence::trace::{Role, Term, TraceEvent};
use harness::plan::Plan;
use harness::results::evidence::read_evidence;
use harness::results::run_dir::RunDir;
use harness::workload::has_written;
use nemesis::faults::Needs;
use serde_json::{Value as Json, json};
use test_runner::{has, require};

use crate::support::{Checkout, QUICK, assert_contains, wait_for};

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
            let Event::Fault { time, began, fault, action, nodes, receipt, injection, .. } = event else {
                continue;
            };
            if *action == FaultAction::Inject && receipt.outcome == Outcome::Installed {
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

/// The directory of the run that a report or a journal names.
fn run_of(result: &Json) -> &str {
    result["run"].as_str().expect("a path")
}

#[apply(case)]
fn a_night_installs_partitions_kills_and_clock_skew_and_reports_them() {
    require(Needs::Clocks);
    let checkout = Checkout::new();
    checkout.write_suite("faults = 'partition,kill,clock-rate', nodes = 3, time-limit = 12, rate = 20");
    let run = night_with(&checkout, &["partition", "kill", "clock-rate"]);

    let findings = checkout.read(&format!("{run}/findings.json"));
    checkout.run(0, &format!("check {run}"));
    assert_eq!(checkout.read(&format!("{run}/findings.json")), findings, "`check` finds the same again");
}

#[apply(case)]
#[ignore = "long runs"]
fn a_night_with_all_faults_names_those_left_out_and_has_the_plan_of_a_single_run() {
    let checkout = Checkout::new();
    checkout.write_suite("faults = 'all', time-limit = 15, rate = 20");
    let run = night_with(&checkout, &["partition", "kill", "pause"]);

    checkout.run(0, &format!("report {run}"));
    let mut reports = vec![
        checkout.run(0, &format!("check {run}")),
        checkout.run(0, &format!("check {run} --json")),
        checkout.read(&format!("{run}/report.html")),
        checkout.read(&format!("{NIGHT}/summary.json")),
    ];
    reports.extend(reports_of_night(&checkout));
    for report in reports {
        assert!(
            report.contains("it needs --other-version") || report.contains("has only one version"),
            "{report}"
        );
    }

    let mut plan = checkout.plans(&run).remove(0);
    let mut single = checkout
        .start(&format!("test --faults all --time-limit 15 --rate 20 --results single --seed {}", plan.seed));
    wait_for("the plan of a single run", || checkout.path("single/latest/plan.json").exists());
    single.kill().and_then(|()| single.wait()).expect("it is our child");
    // At its end, a run adds what its sandbox has lacked.
    plan.left_out.set_features(&Default::default());
    assert_eq!(Plan { date: plan.date, ..checkout.plans("single").remove(0) }, plan);
}

const NIGHT: &str = "results/nightly/2026-12-05-1of1";

fn reports_of_night(checkout: &Checkout) -> [String; 3] {
    ["summary.md", "index.html", "junit.xml"].map(|name| checkout.read(&format!("{NIGHT}/{name}")))
}

/// Runs a night of one run, which must install these faults. Its reports must agree with its record, whose
/// directory is returned.
fn night_with(checkout: &Checkout, faults: &[&str]) -> String {
    let summary = checkout.json(0, "nightly --night 2026-12-05 --runs 1 --jobs 1 --keep-files");
    let run = format!("{NIGHT}/{}", run_of(&checkout.finished_runs()[0]));
    let record = Record::read(&checkout.path(&run));
    let mut installed = BTreeMap::<_, u64>::new();
    for injection in record.injections() {
        *installed.entry(injection.fault).or_default() += 1;
    }
    assert!(faults.iter().all(|fault| installed.contains_key(*fault)), "{installed:?}");
    let changes = record.leaders(0..Time::MAX).len() - 1;
    assert_eq!(summary["cases"][0]["covered"]["faults"], json!(installed));
    assert_eq!(summary["cases"][0]["leader_changes"], changes);

    let counts = Vec::from_iter(installed.iter().map(|(fault, times)| format!("{fault} ×{times}")));
    for report in reports_of_night(checkout) {
        assert_contains(
            &report,
            &[
                &format!("faults that took effect: {}", counts.join(" · ")),
                &format!("leader_changes ×{changes}"),
            ],
        );
    }
    run
}

/// Runs a scenario on three nodes, and requires a valid run. It is stepped if the machine allows that.
fn play(steps: &str, options: &str) -> Record {
    let checkout = Checkout::new();
    checkout.write_steps(3, steps);
    checkout.append("steps.toml", "roles = { old = 'leader', away = 'follower' }");
    let in_real_time = "test --scenario ./steps.toml --mode real-time --seed 1 --workload set --rate 20";
    let command = if has(Needs::Steps) { QUICK } else { in_real_time };
    checkout.run(0, &format!("{command} {options}"));
    Record::read(&checkout.path("results/latest"))
}

/// Cuts off the leader, and gives it entries that no other node has.
fn uncommitted_entries() -> &'static str {
    if has(Needs::Steps) {
        "partition @old; held = hold all; write 3 at @old; heal held"
    } else {
        // Only a stepped run can send writes of its own, so wait for those of the clients. An append before
        // the election could be a late log line about an entry that the others have.
        "partition @old; until leader within 60; until 2 appends by @old within 60"
    }
}

/// Runs steps whose first `fault` affects the leader, and follows the old leader and its successor through
/// the record.
fn old_leader_returns(steps: &str, fault: &str) -> Record {
    let steps =
        format!("wait 1; {steps}; until 20 answers within 60; heal; until 15 answers by @old within 60");
    // With CheckQuorum, the old leader could step down before a client has written to it.
    let record = play(&steps, if has(Needs::Steps) { "" } else { "--check-quorum off" });
    let injections = record.injections();
    let Injection { nodes, period, .. } = injections.iter().find(|known| known.fault == fault).expect(fault);
    let &(old, old_term) = record.leaders(0..injections[0].began).last().expect("there was a leader");
    assert!(nodes.contains(&old), "{fault} affected {nodes:?}, but {old} was the leader");

    let &(successor, term) =
        record.leaders(injections[0].began..period.end).first().expect("a successor was elected");
    assert!(successor != old && term > old_term, "{successor} in term {term} after {old} in term {old_term}");
    // A node may keep a write until there is a new leader, so the only write in the period can be an old
    // request.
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
    let record = old_leader_returns(uncommitted_entries(), "partition");
    assert!(has_truncated(&record), "its uncommitted entries were removed");
}

#[apply(case)]
fn the_old_leader_returns_after_a_kill() {
    assert!(
        has_truncated(&old_leader_returns(
            &format!("{}; wait 0.1; kill @old", uncommitted_entries()),
            "kill"
        )),
        "its uncommitted entries were removed"
    );
}

#[apply(case)]
fn the_old_leader_returns_after_a_pause() {
    old_leader_returns("pause @old", "pause");
}

/// Cuts off a follower until it has sought election twice.
const ISOLATION: &str = "partition @away; until 2 timeouts by @away within 60; heal";

#[apply(case)]
fn without_pre_vote_an_isolated_node_raises_its_term_and_deposes_the_leader() {
    let record = play(&format!("{ISOLATION}; until leader within 60"), "--pre-vote off");
    let Injection { nodes, period, .. } = record.injections().remove(0);
    let raised = record.terms(nodes[0], period.clone()).pop();
    let elected = record.leaders(period.end..Time::MAX).pop().map(|(_, term)| term);
    assert!(raised.is_some() && elected > raised, "{raised:?}, {elected:?}");
}

#[apply(case)]
fn with_pre_vote_an_isolated_node_keeps_its_term_and_the_leader_stays() {
    let record = play(&format!("{ISOLATION}; until answer by @away within 60; wait 3"), "--pre-vote on");
    let Injection { nodes, period, .. } = record.injections().remove(0);
    assert_eq!(record.terms(nodes[0], period.clone()).pop(), None);
    // A leader that gets no CPU for an election timeout is rightly replaced.
    let was_overloaded =
        record.0.history.incidents().iter().any(|(_, event)| matches!(event, Event::Overload { .. }));
    let elected = record.leaders(period.end..Time::MAX);
    assert!(elected.is_empty() || was_overloaded, "{elected:?}");
}

#[apply(case)]
fn the_replay_of_a_failure_injects_its_fault_again_and_finds_the_same_violation() {
    let checkout = Checkout::new();
    // The restarted leader has forgotten its vote for itself, so the failure needs the kill.
    checkout.write_steps(3, "wait 0.3; kill leader; wait 0.3; heal; wait 1");
    let failed = checkout.json(1, "test --bug forget-vote --rate 30 --scenario ./steps.toml");
    let replayed = checkout.json(1, "replay --jobs 1");
    assert_eq!(replayed["reproduced"], 1, "{replayed}");
    assert_ne!(run_of(&failed), run_of(&replayed["runs"][0]));
    for run in [run_of(&failed), run_of(&replayed["runs"][0])] {
        let record = Record::read(&checkout.path(run));
        let [kill] = &record.injections()[..] else { panic!("{run} has not exactly one fault") };
        let &(leader, term) = record.leaders(0..kill.began).last().expect("there was a leader");
        assert_eq!((kill.fault.as_str(), &kill.nodes[..]), ("kill", &[leader][..]));
        let has_forgotten = |(_, node, event): &(Time, NodeId, &TraceEvent)| {
            *node == leader
                && matches!(event, TraceEvent::Boot { term: booted, vote: None, .. } if *booted == term)
        };
        assert!(record.events().iter().any(has_forgotten), "{leader} restarted without its vote");
        assert!(checkout.symptoms(run).iter().flatten().any(|symptom| symptom["checker"] == "durable-votes"));
    }
}
