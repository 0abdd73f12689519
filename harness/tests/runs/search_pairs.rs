//! The search has no blind spot: for any two of its dimensions, every possible pair of values occurs in some
//! script. This only plans runs.

use std::collections::{BTreeMap, BTreeSet};

use harness::plan::Plan;
use harness::plan::consent::Admitted;
use harness::search::{self, Search};
use harness::spec::{RunKind, RunSpec};
use nemesis::script::Script;

use crate::support::Checkout;

/// The runs of four hours on two cores, at the measured 12 CPU seconds for one of etcd.
const NIGHT_RUNS: u64 = 2400;
/// The draws are random, so one night can miss the rarest pairs by chance. A pair that this many runs miss is
/// a blind spot.
const RUNS_MAX: u64 = 4 * NIGHT_RUNS;

/// A dimension and its value, such as `size` and `5`.
type Value = (&'static str, String);

/// A search on a machine that supports everything. Of all systems, etcd promises the most workloads. Planning
/// asks it only for its version.
fn search_on_etcd(checkout: &Checkout) -> Search {
    checkout.write_script("etcd", "echo 'etcd Version: 3.7.4'");
    let options = format!("--system etcd --binary {}", checkout.path("etcd").display());
    let given = RunSpec::from_words(&options).and_then(|spec| Admitted::spec(spec, true)).expect("options");
    search::planner(&given, &RunKind::Search, |_, _| Ok(())).and_then(Search::new).expect("a search")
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

#[apply(case)]
#[each(["1", "2", "7", "8"])]
fn a_search_has_all_possible_pairs_however_it_is_sharded(count: &str) {
    let count: usize = count.parse().expect("a number of shards");
    let checkout = Checkout::new();
    let search = search_on_etcd(&checkout);
    let mut shards: Vec<_> = (0..count).map(|shard| search.first_plans(shard, count, RUNS_MAX)).collect();

    let mut missing = possible_pairs();
    let mut runs = 0;
    while !missing.is_empty()
        && let Some(plan) = shards[runs % count].next()
    {
        let plan = plan.expect("a plan");
        runs += 1;
        for values in plan.schedule.0.iter().filter_map(|script| values(&plan, script)) {
            for pair in pairs(&values) {
                missing.remove(&pair);
            }
        }
    }
    assert_eq!(missing, BTreeSet::new());
}
