//! Tests that the search has no blind spot: for any two of its dimensions, every possible pair of
//! values occurs in some script.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::symlink;

use nemesis::script::Script;
use systems::program::Program;
use tempfile::TempDir;

use super::{Coverage, Search};
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner};
use crate::spec::RunSpec;

/// The runs of four hours on two cores, at the measured 12 CPU seconds for one of etcd.
const NIGHT_RUNS: u64 = 2400;
/// The draws are random, so one night can miss the rarest pairs by chance. A pair that this many runs miss is
/// a blind spot.
const RUNS_MAX: u64 = 4 * NIGHT_RUNS;

/// A dimension and its value, such as `size` and `5`.
type Value = (&'static str, String);

/// Returns a directory that stands in for a download. Nothing is started, but the planner checks that the
/// programs exist, and Kubernetes also needs its etcd.
fn fake_download() -> TempDir {
    let root = TempDir::new().expect("a temporary directory");
    for name in ["server", "etcd"] {
        symlink("/bin/true", root.path().join(name)).expect("it is writable");
    }
    root
}

/// A search on a machine that supports everything. Of all systems, etcd promises the most workloads.
fn search(system: &str, root: &TempDir) -> Search {
    let program = Program { version: "3.7.4".into(), path: root.path().join("server"), ..Program::default() };
    let described = systems::find(system).expect("it is bundled").recorded().cloned();
    let programs = Plan { system: system.into(), described, program: Some(program), ..Plan::default() };
    Planner::for_programs(
        &Admitted::for_test(programs),
        &RunSpec::default(),
        FaultSource::Supplied,
        |_, _| Ok(()),
    )
    .and_then(Search::new)
    .expect("a search")
}

/// The plans of one shard, with the seeds that a series gives it.
fn plans(search: &Search, shard: usize, shards: usize, runs: u64) -> impl Iterator<Item = Plan> {
    let mut queue = search.queue(&Coverage::default(), shard, shards, 1);
    (1..=runs).skip(shard).step_by(shards).map(move |seed| {
        let plan = search.plan_batch(&search.next_batch(&queue), seed).expect("a plan");
        queue.start(&plan.search);
        plan
    })
}

/// Reads the dimensions of the script of a phase from its plan; `None` for other scripts.
fn values(plan: &Plan, script: &Script) -> Option<Vec<Value>> {
    let mut values = vec![
        ("victim", script.roles.get("victim")?.to_string()),
        ("phase", script.name.split_once('+')?.0.to_owned()),
        ("size", plan.nodes.to_string()),
        ("pre-vote", plan.settings.has_pre_vote().to_string()),
        ("stepped", plan.stepped.to_string()),
        ("ends with a crash", (plan.schedule.0.last()?.name == "final-crash").to_string()),
    ];
    values.extend(plan.workloads().iter().map(|workload| ("workload", workload.name.to_owned())));
    Some(values)
}

fn pairs(values: &[Value]) -> Vec<[Value; 2]> {
    let mut pairs = Vec::new();
    for one in values {
        pairs.extend(values.iter().filter(|other| one.0 < other.0).map(|other| [one.clone(), other.clone()]));
    }
    pairs
}

/// Derives the possible pairs from `search.toml`, without the code that draws them.
fn possible_pairs() -> BTreeSet<[Value; 2]> {
    let space: toml::Table =
        toml::from_str(include_str!("../../suites/scenarios/search.toml")).expect("it is TOML");

    let mut possible = BTreeSet::new();
    for phase in space["phases"].as_array().expect("a list") {
        let list = |field| Some(phase.get(field)?.to_string().replace(['[', ']', '"', ','], ""));
        let has_line = |text| phase["steps"].as_str().expect("a text").contains(text);
        // This etcd has one version and one kind of node.
        if has_line("change-version") || phase.get("needs_groups").is_some() {
            continue;
        }

        let mut workloads = "register fresh-register set txn append counter unguarded-append unguarded-counter guarded-txn watch lock".to_owned();
        // `hold` needs steps, and advances single clocks, which leases do not tolerate.
        if !has_line("hold ") {
            workloads += " lease fenced-append";
        }
        let dimensions = BTreeMap::from([
            ("phase", list("name").expect("a name")),
            ("victim", list("victims").expect("a victim")),
            ("size", list("nodes").unwrap_or("3 4 5".to_owned())),
            // Without PreVote, a removed member can depose every leader.
            ("pre-vote", if has_line("remove-member") { "true" } else { "true false" }.to_owned()),
            ("stepped", if has_line("hold ") { "true" } else { "true false" }.to_owned()),
            ("ends with a crash", "true false".to_owned()),
            ("workload", workloads),
        ]);

        let mut values = Vec::new();
        for (dimension, words) in dimensions {
            values.extend(words.split(' ').map(|word| (dimension, word.to_owned())));
        }
        possible.extend(pairs(&values));
    }
    possible
}

#[test]
#[ignore = "too slow for the gate"]
fn a_search_has_all_possible_pairs_however_it_is_sharded() {
    let root = fake_download();
    let search = search("etcd", &root);
    for count in [1, 2, 7, 8] {
        let mut missing = possible_pairs();
        let possible = missing.len();
        let mut shards: Vec<_> = (0..count).map(|shard| plans(&search, shard, count, RUNS_MAX)).collect();
        let mut runs = 0;
        while !missing.is_empty()
            && let Some(plan) = shards[runs % count].next()
        {
            runs += 1;
            for values in plan.schedule.0.iter().filter_map(|script| values(&plan, script)) {
                for pair in pairs(&values) {
                    missing.remove(&pair);
                }
            }
        }
        println!("{count} shards: {} of {possible} pairs after {runs} runs", possible - missing.len());
        assert_eq!(missing, BTreeSet::new(), "with {count} shards");
    }
}

#[test]
fn each_shard_has_both_endings_and_both_modes() {
    let root = fake_download();
    let search = search("etcd", &root);
    for shards in [2, 7] {
        let night = || plans(&search, 1, shards, NIGHT_RUNS);
        let ending = |plan: Plan| plan.schedule.0.last().expect("a script").name.clone();
        let endings: BTreeSet<_> = night().take(2).map(ending).collect();
        assert_eq!(endings.len(), 2, "{endings:?}");
        assert!(night().any(|plan| plan.stepped) && night().any(|plan| !plan.stepped));
    }
}

#[test]
#[ignore = "too slow for the gate"]
fn what_is_computed_to_be_possible_can_be_planned() {
    let root = fake_download();
    for system in ["etcd", "zookeeper", "quorum", "kubernetes", "redis"] {
        assert_eq!(plans(&search(system, &root), 0, 1, 150).count(), 150);
    }
}
