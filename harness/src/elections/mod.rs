//! Compares the leader elections of several systems. The scenarios crash the leader, isolate the leader, or let a
//! follower with a faulty link depose the leader.
//!
//! Every system gets the same scenarios and the same client requests. The measures are: time without a leader, number
//! of leader changes, time with two leaders, and packets between nodes. The situations and bounds of a scenario are not
//! checked, because they apply only to Raft. The checkers still judge the history, because the history shows the
//! consequences of two leaders.

mod table;

use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::path::PathBuf;

use checkers::history::Phase;
use checkers::measures::measure;
use checkers::picture::{Group, Strip, strips};
use checkers::{Evidence, Verdict};
use serde::Serialize;
use serde_json::{Value as Json, json};
use systems::error::{Error, Result};

use crate::child::{Runner, print_progress, warn_not_written};
use crate::judge::read_evidence;
use crate::left_out::LeftOut;
use crate::plan::Plan;
use crate::queue;
use crate::run_dir::{RunDir, fresh_directory};
use crate::statistics::{Estimate, median};

/// The version of the format of `elections.json`.
const FORMAT: u32 = 1;

/// The default scenarios, which mainly test elections.
pub(crate) const DEFAULT_SCENARIOS: &[&str] =
    &["killed-leader-returns", "returning-leader", "highest-node-flaps", "isolated-follower-returns"];

/// The default systems, in the format of the command line. The default systems differ in their election algorithms or
/// settings.
pub(crate) const DEFAULT_SYSTEMS: &[&str] = &[
    "raft-kv,pre-vote=off",
    "raft-kv,pre-vote=on",
    "etcd@3.4.23,pre-vote=off",
    "etcd@3.4.23,pre-vote=on",
    "zookeeper@3.8.0",
    "redis@7.0.15",
    "bully",
];

/// One system that is tested with one scenario.
#[derive(Debug)]
pub(crate) struct Case {
    /// Name of the scenario.
    pub scenario: String,
    /// Description of the scenario.
    pub about: String,
    /// The system and its options, as the user wrote them.
    pub system: String,
    /// One plan per seed.
    pub plans: Vec<Plan>,
}

/// The measures of one run.
#[derive(Clone, Debug, Serialize)]
struct RunResult {
    seed: u64,
    verdict: Verdict,
    run: PathBuf,
    /// Time without a leader.
    leaderless_ms: f64,
    leader_changes: f64,
    /// Time with at least two leaders.
    two_leaders_ms: f64,
    /// Packets per second between nodes.
    packets: f64,
    /// The checkers that found a violation.
    broken: Vec<String>,
}

/// The results of one system with one scenario.
struct Done {
    case: Case,
    runs: Vec<RunResult>,
}

/// The results of all systems with all scenarios.
pub(crate) struct Elections {
    cases: Vec<Done>,
    /// What was requested, but is not part of the runs.
    pub left_out: LeftOut,
    /// Path of the picture, with one timeline per scenario and system.
    pub picture: PathBuf,
    /// Path of the JSON file with all values.
    pub figures: PathBuf,
    /// Path of the table in Markdown.
    pub markdown: PathBuf,
    /// The error that ended the comparison before all plans were run.
    pub error: Option<Error>,
}

/// Runs the plans of all cases, with up to `jobs` runs at the same time.
///
/// # Errors
///
/// Fails if no run ends with a verdict.
pub(crate) fn elections(
    cases: Vec<Case>,
    left_out: LeftOut,
    jobs: NonZeroUsize,
    runner: Runner,
) -> Result<Elections> {
    let directory = fresh_directory(&runner.results.join("elections"), "elections")?;
    let runner = Runner { results: directory.clone(), ..runner };
    let mut cases = cases.into_iter().map(|case| Done { case, runs: Vec::new() }).collect::<Vec<_>>();
    // Run all systems with one seed before the next seed, so that changes in the load of the machine affect all systems
    // equally.
    let seeds = cases.iter().map(|done| done.case.plans.len()).max().unwrap_or(0);
    let of_seed =
        |nth: usize| cases.iter().enumerate().map(move |(case, done)| (case, done.case.plans[nth].clone()));
    let plans = (0..seeds).flat_map(of_seed).collect::<Vec<_>>();
    let (count, mut ended, mut first_error) = (plans.len(), 0, None);
    let run = |_, (case, plan): (usize, Plan)| run_plan(&runner, &plan).map(|run| (case, run));
    queue::work_on(plans, jobs, run, |_, result| match result {
        Ok((case, run)) => {
            ended += 1;
            print_progress(&format!("run {ended}/{count} · {}", table::run(&cases[case].case, &run)));
            cases[case].runs.push(run);
            cases[case].runs.sort_by_key(|run| run.seed);
            ControlFlow::Continue(())
        }
        Err(error) => {
            first_error.get_or_insert(error);
            ControlFlow::Break(())
        }
    });
    cases.retain(|done| !done.runs.is_empty());
    if let Some(error) = first_error.take_if(|_| cases.is_empty()) {
        return Err(error);
    }
    let file = |name: &str| directory.join(name);
    let (picture, figures, markdown) = (file("elections.svg"), file("elections.json"), file("elections.md"));
    let elections = Elections { cases, left_out, picture, figures, markdown, error: first_error };
    warn_not_written(&elections.picture, &elections.draw()?);
    warn_not_written(&elections.figures, &format!("{:#}\n", elections.to_json()));
    warn_not_written(&elections.markdown, &table::markdown(&elections));
    Ok(elections)
}

fn run_plan(runner: &Runner, plan: &Plan) -> Result<RunResult> {
    let ran = runner.run(plan)?;
    let (evidence, _) = read_evidence(&ran.run)?;
    let measured = measure(&evidence);
    let of = |name: &str| {
        let value =
            measured.iter().find(|measured| measured.measure == name).and_then(|measured| measured.value);
        value.ok_or_else(|| Error::usage(format!("{} does not report its leader", plan.system)))
    };
    let history = &evidence.history;
    let phase = |phase| history.phase_start(phase).unwrap_or_else(|| history.last_time());
    let driven_ns = phase(Phase::Recovery).saturating_sub(phase(Phase::Drive)).max(1);
    let broken = ran.found.iter().filter(|finding| finding.verdict == Verdict::Invalid);
    Ok(RunResult {
        seed: plan.seed,
        verdict: ran.verdict,
        run: ran.run.path().to_owned(),
        leaderless_ms: of("leaderless_ms")?,
        leader_changes: of("leader_changes")?,
        two_leaders_ms: of("two_leaders_ms")?,
        packets: ran.run.read_traffic().unwrap_or(0) as f64 * 1e9 / driven_ns as f64,
        broken: broken.map(|finding| finding.checker.clone()).collect(),
    })
}

impl Done {
    /// The median of a measure over all runs.
    fn median(&self, of: fn(&RunResult) -> f64) -> Estimate {
        median(&self.runs.iter().map(of).collect::<Vec<_>>()).expect("every case has a run")
    }

    /// The run that the picture shows: the run with the median time without a leader.
    fn typical(&self) -> &RunResult {
        let mut sorted = self.runs.iter().collect::<Vec<_>>();
        sorted.sort_by(|one, other| one.leaderless_ms.total_cmp(&other.leaderless_ms));
        sorted[sorted.len() / 2]
    }

    /// The checkers that found a violation in any run.
    fn broken(&self) -> Vec<&str> {
        let mut broken = self.runs.iter().flat_map(|run| &run.broken).map(String::as_str).collect::<Vec<_>>();
        broken.sort_unstable();
        broken.dedup();
        broken
    }
}

impl Elections {
    /// The results as a table in plain text.
    pub(crate) fn to_text(&self) -> String {
        table::text(self)
    }

    pub(crate) fn to_json(&self) -> Json {
        let cases = self.cases.iter().map(|done| {
            json!({
                "scenario": done.case.scenario,
                "system": done.case.system,
                "leaderless_ms": done.median(|run| run.leaderless_ms),
                "leader_changes": done.median(|run| run.leader_changes),
                "two_leaders_ms": done.median(|run| run.two_leaders_ms),
                "packets_per_s": done.median(|run| run.packets),
                "broken": done.broken(),
                "runs": done.runs,
            })
        });
        json!({ "format": FORMAT, "cases": cases.collect::<Vec<_>>(), "picture": self.picture, "left_out": self.left_out })
    }

    /// The cases grouped by scenario, in the order of the command line.
    fn by_scenario(&self) -> Vec<(&str, Vec<&Done>)> {
        let mut groups: Vec<(&str, Vec<&Done>)> = Vec::new();
        for done in &self.cases {
            match groups.iter_mut().find(|(scenario, _)| *scenario == done.case.scenario) {
                Some((_, cases)) => cases.push(done),
                None => groups.push((&done.case.scenario, vec![done])),
            }
        }
        groups
    }

    fn draw(&self) -> Result<String> {
        let evidence =
            |done: &Done| -> Result<Evidence> { Ok(read_evidence(&RunDir::open(&done.typical().run)?)?.0) };
        let groups = self.by_scenario();
        let evidence = groups
            .iter()
            .map(|(_, cases)| cases.iter().map(|done| evidence(done)).collect::<Result<Vec<_>>>())
            .collect::<Result<Vec<_>>>()?;
        let drawn = groups.iter().zip(&evidence).map(|((scenario, cases), evidence)| {
            let strips = cases.iter().zip(evidence).map(|(done, evidence)| Strip {
                label: &done.case.system,
                measures: table::measures(done.typical()),
                evidence,
            });
            Group { title: format!("{scenario}: {}", cases[0].case.about), strips: strips.collect() }
        });
        Ok(strips("Leaders over time, from the first fault on", &drawn.collect::<Vec<_>>()))
    }
}
