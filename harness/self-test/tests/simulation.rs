//! Tests the simulation and the kill matrix. Runs of correct Raft must be valid, and planted bugs must be
//! found.
//!
//! `.ci/nightly/simulation` runs the whole matrix and thousands of seeds, which need a release build.

#[macro_use]
extern crate test_runner;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::process::Command;

use checkers::explain::narrative::{self, StoryLine, Topic};
use checkers::{Finding, Verdict};
use evidence::Evidence;
use evidence::disturbance::until_healed;
use evidence::history::{NodeId, RunStage};
use evidence::timeline::{COUNTERS, Counter, leadership_intervals};
use harness::os::pool::sweep;
use harness::plan::Plan;
use harness::report::files::judge_run;
use harness::results::evidence::read_evidence;
use harness::search::Coverage;
use nemesis::faults::{FAULTS, Needs};
use nemesis::script::Instruction;
use raft_kv::bugs::{self, BUGS, Bug};
use self_test::matrix::{self, Row, Search, is_alarm};
use self_test::{Environment, Simulation, Simulator};

fn main() -> std::process::ExitCode {
    test_runner::main(|role, _| panic!("there is no role {role}"))
}

fn draw(options: &str, seed: u64) -> Simulation {
    Simulator::from_words(options).and_then(|simulator| simulator.draw(seed)).expect(options)
}

/// Runs the program of this crate, requires this exit status, and returns its output.
#[track_caller]
fn command(status: i32, words: &str) -> String {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_self-test"));
    let output = command.args(words.split(' ')).current_dir(&directory).output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{words}: {text}");
    text
}

/// Returns the findings that are not valid.
fn findings(simulation: &Simulation) -> Vec<Finding> {
    let findings = simulation.run().expect("the plan is valid").judge();
    findings.into_iter().filter(|finding| finding.verdict() != Verdict::Valid).collect()
}

/// Requires that these runs of a search cause no alarm, and returns the counters of each.
fn search_without_alarm(seeds: Range<u64>) -> BTreeMap<u64, BTreeMap<String, u64>> {
    sweep(seeds, |seed| {
        let recording = draw("", seed).run().expect("the plan is valid");
        let finding = recording.judge().into_iter().find(self_test::matrix::is_alarm);
        assert_eq!(finding, None, "seed {seed}");
        checkers::counters(&recording.evidence)
    })
}

#[apply(case)]
fn correct_raft_is_valid_in_a_search() {
    search_without_alarm(1..6);
}

/// Valid runs are meaningful only if they reach difficult states.
#[apply(case)]
fn a_longer_search_is_valid_and_reaches_every_counter_of_events() {
    let reached = search_without_alarm(1..41);
    // The first two serve only `until`. A jump of the term is a gap in a log, and traces have none.
    let uncounted = ["syncs", "packets", "term_jumps"];
    for counter in COUNTERS.iter().filter(|counter| counter.is_live() && !uncounted.contains(&counter.name)) {
        assert!(
            reached.values().any(|counters| counters[counter.name] > 0),
            "{} was never covered",
            counter.name
        );
    }
}

/// The checker `coverage` fails if the fault was not installed or not healed.
#[apply(case)]
fn every_fault_can_be_simulated() {
    // `hold` makes sense only with step commands, which have their own test.
    for fault in FAULTS.iter().filter(|fault| fault.is_simulated() && fault.needs != Needs::Steps) {
        let findings = findings(&draw(&format!("--faults {} --time-limit 12 --rate 40", fault.name), 1));
        let is_expected =
            |finding: &Finding| fault.opt_in_reason.is_some() && !finding.summary.contains("took effect");
        assert!(findings.iter().all(is_expected), "{}: {findings:?}", fault.name);
    }
}

#[apply(case)]
fn ramps_and_single_links_are_simulated() {
    let elections = |ramp_ms| {
        let delay = format!("delay:followers->leader:delay_ms=2500:jitter_ms=0:ramp_ms={ramp_ms}");
        let mut simulation = draw(&format!("--faults {delay} --nodes 3 --time-limit 12 --rate 10"), 1);
        simulation.plan.schedule.0.truncate(1);
        simulation.plan.schedule.0[0].push(Instruction::Wait(5000));
        let files = simulation.run_with_files().expect("a valid plan").files;
        files.iter().map(|(_, text)| text.matches(r#""role":"leader""#).count()).sum::<usize>()
    };
    assert!(elections(0) > elections(3000), "only a sudden delay makes the leader step down");
}

#[apply(case)]
fn what_cannot_be_simulated_is_refused() {
    for options in ["--faults new-address", "--tcp congestion=reno", "--system etcd"] {
        assert!(command(254, &format!("simulate {options}")).contains("cannot be simulated"), "{options}");
    }
}

#[apply(case)]
fn step_commands_stage_figure_8() {
    assert_eq!(findings(&draw("--scenario raft/own-term-commit", 1)), []);
    assert_ne!(findings(&draw("--scenario raft/own-term-commit --bug commit-old-term", 1)), []);
}

/// A follower used to start again with each new snapshot of its leader.
#[apply(case)]
fn a_follower_catches_up_although_snapshots_are_faster_than_their_transfer() {
    let options = "--faults kill:follower --workload set --rate 50 --time-limit 10 --snapshot-entries 2 --param snapshot_chunk_bytes=8";
    let environment = Environment { latency_us: 3000, ..Environment::default() };
    assert_eq!(findings(&Simulation { environment, ..draw(options, 1) }), []);
}

#[apply(case)]
fn packets_that_arrive_long_after_the_heal_of_a_delay_cause_no_alarm() {
    for seed in 1..=3 {
        let simulation = draw("--faults delay:leader:delay_ms=5000,kill --rate 30", seed);
        assert_eq!(findings(&simulation).into_iter().find(is_alarm), None, "seed {seed}");
    }
}

/// Lease reads are correct only if clock drift is bounded. Reads that contact a majority (ReadIndex) are
/// correct with any clock drift.
#[apply(case)]
fn only_lease_reads_are_stale_with_skewed_clocks() {
    let checkers = |reads: &str| {
        let options = format!("--reads {reads} --scenario slow-leader-is-cut-off --rate 50");
        let findings = sweep(0..10, |seed| findings(&draw(&options, seed)));
        findings.into_values().flatten().map(|finding| finding.checker).collect::<BTreeSet<_>>()
    };
    assert_eq!(checkers("lease"), ["linearizable".to_owned()].into());
    assert_eq!(checkers("read-index"), [].into());
}

#[apply(case)]
fn events_and_files_give_the_same_findings_and_a_seed_always_gives_the_same_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (seed, bug) in (0..).zip(BUGS.iter().step_by(20)) {
        let simulation = |seed| draw(&format!("--time-limit 10 --rate 50 --bug {}", bug.name), seed);
        let recording = simulation(seed).run_with_files().expect("valid");
        let run = simulation(seed).save_in(directory.path()).expect("writable");
        assert!(
            read_evidence(&run).expect("well-formed").0.traces == recording.evidence.traces,
            "{}",
            bug.name
        );
        assert_eq!(judge_run(&run).expect("well-formed").findings, recording.judge(), "{}", bug.name);
        for (name, text) in &recording.files {
            let saved = std::fs::read_to_string(run.path().join(name)).expect(name);
            // The saved history also has its appendix.
            let is_same =
                if name.ends_with("history.jsonl") { saved.starts_with(text) } else { saved == *text };
            assert!(is_same, "{}: {name}", bug.name);
        }
    }
}

#[apply(case)]
fn the_command_saves_one_example_of_a_failure() {
    let words = "simulate --faults kill:all --nodes 3 --time-limit 5 --rate 30 --runs 3";
    assert!(command(0, words).contains("3 runs: 3 valid"));
    let text = command(1, &format!("{words} --bug forget-vote"));
    assert!(text.contains("durable-votes") && text.matches("saved in").count() == 1, "{text}");
}

#[apply(case)]
fn the_matrix_finds_the_named_bugs() {
    assert!(command(0, "matrix forget-vote stale-read").contains("2 of 2 bugs found"));
    assert!(command(254, "matrix stale-red").contains("stale-read"));
}

#[apply(case)]
fn the_matrix_distinguishes_misses_and_false_alarms() {
    let under = |exposed_by| {
        let bug = Box::leak(Box::new(Bug { exposed_by, ..*bugs::find("forget-vote").expect("it exists") }));
        Row { bug, search: Search::Exposing }.simulate().expect(exposed_by)
    };
    assert_eq!(under("--faults none --nodes 1 --time-limit 1 --rate 10"), matrix::Outcome::Missed);
    let unsafe_reads = under("--reads lease --scenario slow-leader-is-cut-off --rate 20");
    assert!(matches!(unsafe_reads, matrix::Outcome::FalseAlarm { .. }), "{unsafe_reads:?}");
}

#[apply(case)]
fn the_exposing_options_of_every_bug_give_a_plan() {
    for &bug in &*BUGS {
        Simulator::new(&Row { bug, search: Search::Exposing }.options())
            .and_then(|simulator| simulator.draw(1))
            .expect(bug.name);
    }
}

#[apply(case)]
fn the_search_finds_bugs_in_voting_from_the_log_alone() {
    // `no-leader-stickiness` is a known miss; see docs/measurements.md.
    let bugs = "forget-vote unchecked-vote-term double-count-votes pre-vote-despite-leader stale-read";
    command(0, &format!("matrix --search black-box {bugs}"));
}

#[apply(case)]
fn the_search_causes_no_alarm_and_covers_every_phase_and_aim() {
    let simulator = Simulator::from_words("--system black-box").expect("it is bundled");
    let reached = sweep(1..101, |seed| {
        let simulation = simulator.draw(seed).expect("a plan");
        let run = simulation.run().expect("the plan is valid");
        assert_eq!(run.judge().into_iter().find(is_alarm), None, "seed {seed}");
        let mut reached = checkers::counters(&run.evidence);
        let Plan { search, schedule, .. } = &simulation.plan;
        for (name, visits) in Coverage::from_run(search, schedule, &run.evidence, 0.0).combinations {
            *reached.entry(name.split('+').next().expect("a name").to_owned()).or_default() += visits.covered;
        }
        reached
    });
    // A row is there as soon as one of its scripts has begun.
    let rows = reached.values().flat_map(|times| times.keys()).filter(|name| Counter::find(name).is_none());
    let aims = COUNTERS.iter().filter(|counter| counter.phrase.is_some()).map(|counter| counter.name);
    let mut unreached: BTreeSet<_> = rows.map(String::as_str).chain(aims).collect();
    unreached.retain(|&name| reached.values().all(|times| times.get(name).is_none_or(|&times| times == 0)));

    // The simulation cannot stage all tests of `suite raft`, such as those that wait for a sync.
    // The gate runs that suite on real processes.
    unreached.retain(|name| !name.starts_with("raft/"));
    assert!(unreached.is_empty(), "{unreached:?} were never reached");
}

/// Compares the lines about a run with its record.
fn check_story(evidence: &Evidence, findings: &[Finding]) {
    let failures = checkers::diagnose(evidence, findings);
    let shown = failures.iter().flatten().next();
    let all = narrative::all(evidence, nemesis::faults::wording, &failures, shown);
    let text = all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
    // Between two notes about omitted lines, a story has no hole.
    let whole: Vec<_> = all.iter().map(StoryLine::from).collect();
    for piece in narrative::story(evidence, nemesis::faults::wording, &failures, shown)
        .split(|line| matches!(line, StoryLine::Note(_)))
    {
        assert!(
            piece.is_empty() || whole.windows(piece.len()).any(|window| window == piece),
            "{piece:?}\n{text}"
        );
    }
    assert!(all.is_sorted_by_key(|line| line.at), "{text}");

    // Each heal that the history records has its line.
    let mut faults = until_healed(evidence);
    faults.retain(|fault| !fault.is_unexpected_exit());
    let count = |wanted: fn(Topic) -> bool| all.iter().filter(|line| wanted(line.topic)).count();
    let lasting = faults.iter().filter(|fault| fault.ended.is_some() && !fault.effect.is_empty());
    // A removal that stays pending has a second line.
    let told =
        all.iter().filter_map(|line| if let Topic::Fault(number) = line.topic { Some(number) } else { None });
    assert_eq!(told.collect::<BTreeSet<_>>().len(), faults.len(), "{text}");
    assert_eq!(count(|topic| matches!(topic, Topic::Heal(_))), lasting.count(), "{text}");

    // A reader who follows the lines never sees a node act while it is down.
    let mut down = BTreeSet::new();
    let start = evidence.history.stage_start(RunStage::Drive).unwrap_or(0);
    for line in &all {
        let nodes = || line.text.split([' ', ',']).filter(|word| word.parse::<NodeId>().is_ok());
        match line.topic {
            Topic::Fault(_) if line.text.contains("not confirmed") => {}
            Topic::Fault(_) if line.text.contains(" killed") && !line.text.contains("repeatedly") => {
                down.extend(nodes());
            }
            Topic::Heal(_) if line.text.starts_with("all nodes were restarted") => down.clear(),
            Topic::Heal(_) if line.text.contains("restarted") => {
                down.retain(|stopped| nodes().all(|node| node != *stopped));
            }
            Topic::Election | Topic::Detail => {
                assert!(!down.contains(nodes().next().expect("a subject")), "{line}\n{text}");
            }
            _ => {}
        }
    }
    // Each election in the traces has one line, with its time, its winner and its term.
    for leader in leadership_intervals(evidence).iter().filter(|leader| leader.from >= start) {
        let won = format!("{} won term {}", leader.node, leader.term);
        let is_in_story = all.iter().any(|line| line.at == leader.from && line.text.starts_with(&won));
        assert!(is_in_story || leader.from > evidence.history.last_time(), "{won}\n{text}");
    }
}

#[apply(case)]
fn the_lines_about_a_run_agree_with_its_record() {
    let seeds = if std::env::var_os("THOROUGH").is_some() { 100 } else { 3 };
    for options in ["--rate 10 --faults all", "--rate 10 --faults kill,partition --nodes 3 --bug stale-read"]
    {
        sweep(1..seeds, |seed| {
            let recording = draw(options, seed).run().expect("the plan is valid");
            check_story(&recording.evidence, &recording.judge());
        });
    }
}
