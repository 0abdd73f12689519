//! Tests of the space and the queue. `tests/runs/search.rs` tests what real runs cover.

use std::collections::BTreeSet;

use nemesis::faults::FAULTS;
use serde_json::json;

use super::{Combination, Coverage, Queue, RunRequirements, Visit, select, space};
use crate::plan::CoverageGoal;
use crate::spec::scenario::{self, SCENARIOS};

fn all() -> Vec<Combination> {
    select("all", systems::find("raft-kv").expect("it is built in")).expect("it is built in")
}

/// A search in which each run has a few scripts, all of which cover their combination.
struct Search {
    queue: Queue,
    coverage: Coverage,
}

/// The runs at the start of a search that have the basics.
const BASIC_RUNS: usize = 4;

impl Search {
    fn new(earlier: &Coverage, shard: usize, shards: usize) -> Self {
        let queue = Queue::new(
            &all(),
            &all().into_iter().map(|combination| (combination, true)).collect::<Vec<_>>(),
            earlier,
            shard,
            shards,
            1,
        );
        Self { queue, coverage: Coverage::default() }
    }

    fn next(&self) -> Vec<Visit> {
        self.queue.next(1.0, &|_| Some(RunRequirements { setup: (), length: 0.125 })).visits
    }

    /// Performs runs, and returns their visits without the basics.
    fn run(&mut self, runs: usize) -> Vec<(String, u64)> {
        let mut visited = Vec::new();
        for _ in 0..runs {
            for Visit { combination, number, is_basic, .. } in self.next() {
                self.finish(&json!({ "combinations": { &combination.name: { "attempts": 1, "occurred": 1, "covered": 1, "cpu_ms": 0 } } }));
                if !is_basic {
                    visited.push((combination.name, number));
                }
            }
        }
        visited
    }

    fn finish(&mut self, shown: &serde_json::Value) {
        let shown = serde_json::from_value(shown.clone()).expect("it is a coverage");
        self.queue.finish(&[], &shown);
        self.coverage.add(&shown);
    }
}

#[test]
fn every_fault_is_in_the_space_and_every_script_can_be_generated() {
    let all = all();
    for (nth, combination) in all.iter().enumerate() {
        // Generating every visit of every combination would be slow, so vary the visit and the load level
        // across combinations.
        combination.scenario(Some(nth as u64), nth % space::load_levels());
    }
    for fault in FAULTS {
        assert!(
            all.iter().any(|combination| combination.fault() == Some(fault)),
            "add {} to a family in search.toml",
            fault.name
        );
    }
    assert_eq!(all.iter().map(|combination| &combination.name).collect::<BTreeSet<_>>().len(), all.len());
}

#[test]
fn there_are_few_built_in_scenarios_and_no_two_have_one_name() {
    assert!(SCENARIOS.len() <= 30, "generate it, or put it beside its bug");
    let names: Vec<_> = scenario::all().map(|scenario| &scenario.name).collect();
    assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
}

#[test]
fn a_search_begins_with_the_basics_and_soon_has_every_phase_and_every_common_fault() {
    let mut search = Search::new(&Coverage::default(), 0, 1);
    let first = search.next();
    assert!(first.len() == 8 && first.iter().all(|visit| visit.is_basic), "{first:?}");
    let visited = search.run(60);
    // raft-kv has no further group of nodes.
    for (phase, _) in space::phases().filter(|(phase, _)| *phase != "supporting") {
        assert!(visited.iter().any(|(name, _)| name.starts_with(phase)), "{phase}");
    }
    for fault in ["kill", "stop", "partition-deaf", "disk-hang", "disk-full", "pause-thread", "clock-rate"] {
        assert!(visited.iter().any(|(name, _)| name.ends_with(fault)), "{fault}");
    }
}

#[test]
fn the_tests_get_half_of_the_runs_and_in_the_end_each_combination() {
    let mut search = Search::new(&Coverage::default(), 0, 1);
    let mut unvisited: BTreeSet<_> =
        all().into_iter().filter(Combination::has_variants).map(|test| test.name).collect();
    let mut runs_of_tests = 0;
    for run in 1..=500 {
        let tests: Vec<_> = search.next().iter().map(|visit| visit.combination.has_variants()).collect();
        assert!(tests.iter().all(|&is_test| is_test == tests[0]), "run {run} mixes tests with others");
        runs_of_tests += usize::from(tests[0]);
        search.run(1).iter().for_each(|(name, _)| _ = unvisited.remove(name));
        search.queue.start(&[]);
    }
    assert_eq!((runs_of_tests, unvisited), (250, BTreeSet::new()));
}

#[test]
fn three_short_nights_visit_what_one_long_night_visits() {
    let mut earlier = Coverage::default();
    let mut nights = Vec::new();
    for _ in 0..3 {
        let mut night = Search::new(&earlier, 0, 1);
        assert!(night.next()[0].is_basic);
        nights.extend(night.run(BASIC_RUNS + 10));
        earlier.add(&night.coverage);
    }
    let is_compared = |(name, _): &(String, u64)| {
        all().iter().any(|combination| combination.name == *name && combination.basic_rank().is_none())
    };
    let long = Search::new(&Coverage::default(), 0, 1).run(BASIC_RUNS + 28);
    let missed: Vec<_> =
        long.into_iter().filter(|visit| !nights.contains(visit)).filter(is_compared).collect();
    assert_eq!(missed, []);
    assert_eq!(nights.iter().collect::<BTreeSet<_>>().len(), nights.len(), "a night has repeated a visit");
}

#[test]
fn shards_share_no_visit_and_the_part_of_a_lost_one_comes_first_in_the_next_night() {
    let mut shards = [0, 1, 2].map(|shard| Search::new(&Coverage::default(), shard, 3));
    let [first, second, lost] =
        shards.each_mut().map(|shard| shard.run(12).into_iter().collect::<BTreeSet<_>>());
    assert!(first.is_disjoint(&second) && first.is_disjoint(&lost) && second.is_disjoint(&lost));
    let mut earlier = shards[0].coverage.clone();
    earlier.add(&shards[1].coverage);
    for shard in 0..3 {
        let next = Search::new(&earlier, shard, 3).run(3);
        // The shards were at slightly different points of their round.
        assert!(4 * next.iter().filter(|visit| lost.contains(visit)).count() > 3 * next.len(), "{next:?}");
    }
}

#[test]
fn a_run_in_progress_keeps_its_visits_and_returns_those_that_did_not_begin() {
    let mut search = Search::new(&Coverage::default(), 0, 1);
    let names =
        |search: &Search| search.next().into_iter().map(|visit| visit.combination.name).collect::<Vec<_>>();
    let first = names(&search);
    let planned: Vec<_> = first
        .iter()
        .map(|name| CoverageGoal { combination: name.clone(), ..CoverageGoal::default() })
        .collect();
    search.queue.start(&planned);
    assert!(names(&search).iter().all(|name| !first.contains(name)));
    search.queue.finish(&planned, &Coverage::from_prevented(&planned[..2]));
    assert!(names(&search).starts_with(&first[2..]));
}

#[test]
fn a_phase_that_does_not_occur_gets_more_load_and_is_postponed_in_the_end() {
    let mut search = Search::new(&Coverage::default(), 0, 1);
    search.run(1);
    let load_level = |search: &Search| {
        let of_phase = |visit: &Visit| {
            (visit.combination.row == "installing").then_some(RunRequirements { setup: (), length: 1.0 })
        };
        search.queue.next(1.0, &of_phase).visits[0].load_level
    };
    for tried in 0..space::load_levels() {
        assert_eq!(load_level(&search), Some(tried));
        search.finish(&json!({ "by_load_level": { "installed_snapshots": { tried.to_string(): [1, 0] } } }));
    }
    assert_eq!(load_level(&search), None);
    assert!(search.run(20).iter().all(|(name, _)| !name.starts_with("installing")));
}

#[test]
fn one_of_two_successive_visits_waits_for_the_recovery() {
    let mut search = Search::new(&Coverage::default(), 0, 1);
    search.run(1);
    let only = |visit: &Visit| {
        (visit.combination.name == "following+partition")
            .then_some(RunRequirements { setup: (), length: 0.125 })
    };
    let visits = search.queue.next(100.0, &only).visits;
    assert!(visits.len() == 8 && visits.chunks(2).all(|pair| pair[0].is_patient != pair[1].is_patient));
}

#[test]
fn a_short_search_has_several_operator_actions() {
    let visited = Search::new(&Coverage::default(), 0, 1).run(1 + 11);
    let is_action = |name: &String| {
        ["+transfer-leadership", "+remove-member", "+replace-members"].iter().any(|end| name.ends_with(end))
    };
    let actions = visited.iter().filter(|(name, _)| is_action(name)).count();
    assert!(actions >= 3, "{actions} of {} visits", visited.len());
}
