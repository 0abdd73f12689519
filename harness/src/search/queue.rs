//! Chooses the visits of the next run: first the basics (see `search.toml`), then those that have waited
//! longest.
//!
//! The *basics* are a few cheap combinations that expose most bugs of new implementations.
//!
//! Some phases occur only under enough client requests. A *load level* says how many a
//! script waits for. The search raises it if the counter of the phase rises in too few scripts.
//!
//! The budget of a search is not known in advance. A short one should try every phase and every kind of fault
//! once, and a long one every variation. So the queue is a stride scheduler (Waldspurger and Weihl, 1995),
//! whose virtual time is measured in *rounds*. In one round, each row gets `turns` visits for each family of
//! similar faults, where `turns` is the product of the weights of the row and the family. The faults of the
//! family share these visits round-robin. Each visit is thus due at a fixed virtual time, and the one that is
//! due first runs next:
//!
//! ```text
//! due = (earlier visits × faults in the family + index in the family + position of the row and family)
//!       / turns
//! ```
//!
//! For example, a family of four faults with two turns visits each of them every second round. The position,
//! from 0 to 1, comes from the order of the rows and families in `search.toml`, and only orders the visits
//! within a round.
//!
//! Between the basics and the first round, each row that has had no visit yet gets one.
//!
//! The variants of the tests have rounds of their own, and get every other run after the basics.
//!
//! The queue stores no list of pending work: the due times follow from the number of visits whose script has
//! begun. So if a failure, the end of a budget or a lost shard prevents a visit, it stays due and runs first
//! next time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::coverage::Coverage;
use super::space::Combination;
use crate::plan::CoverageGoal;
use crate::results::disk_use::DiskUse;
use crate::spec::scenario::Scenario;

/// The rounds by which a visit is postponed if no load level has provoked its phase.
const GIVEN_UP_ROUNDS: f64 = 2.0;

/// After the basics, one of this many runs has variants of the tests.
const RUNS_PER_TEST_RUN: u64 = 2;

/// One script that the search wants to run.
#[derive(Clone, Debug)]
pub struct Visit {
    pub(crate) combination: Combination,
    /// The number of earlier visits of the combination.
    pub(crate) number: u64,
    /// The seed of its victim, its size and its alternatives. Without one, it is the *plain* visit, which has
    /// the first of each.
    pub(crate) seed: Option<u64>,
    /// The index of its load level; `None` in three cases: its phase needs no load, the logs cannot show the
    /// phase, or no level has provoked it. Only the last case postpones the visit.
    pub(crate) load_level: Option<usize>,
    /// Whether it is one of the basics, which precede all other visits and get runs of their own.
    pub(crate) is_basic: bool,
    /// Whether its script lets the cluster recover before the [ending](super::endings) disturbs it again.
    pub(crate) is_patient: bool,
}

impl Visit {
    pub(super) fn plain(combination: &Combination) -> Self {
        Self {
            combination: combination.clone(),
            number: 0,
            seed: None,
            load_level: None,
            is_basic: false,
            is_patient: false,
        }
    }

    /// Generates its scenario; `None` for random faults.
    pub(super) fn scenario(&self) -> Option<Arc<Scenario>> {
        self.combination.scenario(self.seed, self.load_level.unwrap_or(0))
    }
}

/// The visits of one run.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub(crate) visits: Vec<Visit>,
    /// Whether the run ends with a crash of all nodes, or else with each node leading.
    pub(crate) ends_with_crash: bool,
    /// What earlier runs have shown of the files of the store.
    pub(crate) disk_uses: Vec<DiskUse>,
}

/// What a visit needs of its run.
#[derive(Clone)]
pub(crate) struct RunRequirements<T> {
    /// The options of the run that the visit needs. Only visits with equal setups share a run.
    pub setup: T,
    /// The fraction of a run's length that its script takes; 1 if it needs a run of its own.
    pub length: f64,
}

/// The state of one search in one shard.
pub(crate) struct Queue {
    entries: Vec<Entry>,
    seed: u64,
    /// The number of runs that have started.
    runs: u64,
    /// What the finished runs of this series have covered. Earlier nights are not included, so each night
    /// begins at the lowest load level.
    coverage: Coverage,
    /// The number of visits in unfinished runs, by combination. They count as begun, so that parallel runs
    /// get different visits.
    running: BTreeMap<String, u64>,
}

/// The scheduling state of one combination.
struct Entry {
    combination: Combination,
    /// The seeds of its visits follow from this one. So a visit that must wait for another run keeps its
    /// draws. If it drew again, it would soon fit the usual options, and the rare ones would starve.
    seed: u64,
    /// Whether the logs can show its phase.
    is_provable: bool,
    /// The number of its visits in earlier nightly series.
    earlier: u64,
    /// Whether earlier nights have visited the row of the combination, in any shard.
    has_known_row: bool,
    /// The round in which its first visit is due.
    start: f64,
    /// The rounds between two of its visits.
    stride: f64,
}

impl Entry {
    /// The round in which the next visit is due after this many visits.
    fn due(&self, visits: u64) -> f64 {
        self.start + self.stride * visits as f64
    }
}

impl Queue {
    /// Begins a search, which continues the `earlier` nights. `all` has every selected combination.
    /// `possible` has those that this system and machine support, each with whether the logs can show its
    /// phase. `shard` counts from 0.
    pub(crate) fn new(
        all: &[Combination],
        possible: &[(Combination, bool)],
        earlier: &Coverage,
        shard: usize,
        shards: usize,
        seed: u64,
    ) -> Self {
        let mut seeds = Pcg64Mcg::seed_from_u64(seed);
        let visited = all.iter().filter(|combination| earlier.attempts(&combination.name) > 0);
        let known_rows: BTreeSet<_> = visited.map(|combination| &combination.row).collect();
        let mut entries = Vec::new();
        // `share` returns the key (row, family), and the `turns` of that group.
        let families = possible.chunk_by(|one, other| one.0.share().0 == other.0.share().0);
        let mut rows = BTreeSet::new();
        for family in families {
            rows.insert(&family[0].0.row);
            for (member, (combination, is_provable)) in family.iter().enumerate() {
                // Each row starts its rotation at another fault, so that the first round tries different
                // faults of a family in different rows, and all of them if there are enough rows.
                let place = (member + rows.len() - 1) % family.len();
                let (_, turns) = combination.share();
                entries.push(Entry {
                    combination: combination.clone(),
                    seed: seeds.random(),
                    is_provable: *is_provable,
                    earlier: earlier.attempts(&combination.name),
                    has_known_row: known_rows.contains(&combination.row),
                    start: (place as f64 + combination.position) / turns,
                    stride: family.len() as f64 / turns,
                });
            }
        }
        entries.sort_by_key(|entry| entry.combination.has_variants());
        entries
            .chunk_by_mut(|one, other| one.combination.has_variants() == other.combination.has_variants())
            .for_each(limit_backlog);

        // Divide the combinations among the shards round-robin. Shards do not communicate and their machines
        // may support different faults, so the division uses `all` and not `possible`. The combinations that
        // a lost shard has missed have fewer visits. Sorting by visits makes them adjacent, so the next night
        // deals them evenly to its shards.
        let mut names: Vec<_> = all.iter().map(|combination| &combination.name).collect();
        names.sort_by_key(|name| earlier.attempts(name));
        let own_part: BTreeSet<_> = names.into_iter().skip(shard).step_by(shards).collect();
        // A shard whose part has no possible combination keeps all of them instead of idling.
        if entries.iter().any(|entry| own_part.contains(&entry.combination.name)) {
            entries.retain(|entry| own_part.contains(&entry.combination.name));
        }

        tracing::debug!(shard, shards, possible = possible.len(), in_shard = entries.len(), "search begins");
        Self {
            entries,
            seed: derive(seeds.random(), shard as u64),
            runs: 0,
            coverage: Coverage::default(),
            running: BTreeMap::new(),
        }
    }

    /// Returns the batch for the next run: the visit that is due first, and further ones that can share its
    /// run and are due at most `rounds` later. `requirements` returns `None` for a visit that is not
    /// possible.
    ///
    /// The queue does not change until [`start`](Self::start), so the caller may discard the batch.
    pub(crate) fn next<T: PartialEq>(
        &self,
        rounds: f64,
        requirements: &dyn Fn(&Visit) -> Option<RunRequirements<T>>,
    ) -> Batch {
        let waiting: Vec<_> = self.entries.iter().map(|entry| self.visit(entry, 0)).collect();
        let (tests, others): (Vec<_>, Vec<_>) =
            waiting.into_iter().partition(|(_, entry, _)| entry.combination.has_variants());

        let mut usual = self.batch(self.first_visits(&others), 0.0, requirements);
        if usual.is_empty() {
            usual = self.batch(others, rounds, requirements);
        }
        let has_basics = usual.first().is_some_and(|visit| visit.is_basic);
        let are_tests_due =
            usual.is_empty() || (!has_basics && (self.runs + 1).is_multiple_of(RUNS_PER_TEST_RUN));
        let of_tests = if are_tests_due { self.batch(tests, rounds, requirements) } else { Vec::new() };

        let visits = if of_tests.is_empty() { usual } else { of_tests };
        let disk_uses = self.coverage.disk_uses.iter().cloned().collect();
        Batch { visits, ends_with_crash: is_drawn_in_pair(self.seed, self.runs), disk_uses }
    }

    /// Returns the most urgent visit of each row that has had none, unless basics are still waiting.
    fn first_visits<'a>(&self, waiting: &[(f64, &'a Entry, Visit)]) -> Vec<(f64, &'a Entry, Visit)> {
        if waiting.iter().any(|(.., visit)| visit.is_basic) {
            return Vec::new();
        }

        let mut firsts = Vec::new();
        for row in waiting.chunk_by(|(_, one, _), (_, other, _)| one.combination.row == other.combination.row)
        {
            let is_unvisited = row.iter().all(|(_, entry, visit)| self.awaits_first_visit(entry, visit));
            let most_urgent = row.iter().min_by(|(one, ..), (other, ..)| one.total_cmp(other));
            if is_unvisited && let Some((due, entry, visit)) = most_urgent {
                // A negative time puts these visits before the first round. This one also keeps their order.
                firsts.push((-1.0 / (1.0 + due.max(0.0)), *entry, visit.clone()));
            }
        }
        firsts
    }

    /// Whether neither an earlier night nor this one has visited an entry, and no other visit has shown that
    /// its phase is out of reach.
    fn awaits_first_visit(&self, entry: &Entry, visit: &Visit) -> bool {
        let is_given_up =
            entry.is_provable && entry.combination.load_counter().is_some() && visit.load_level.is_none();
        let name = &entry.combination.name;
        let tonight = self.coverage.attempts(name) + self.running.get(name).copied().unwrap_or(0);
        !entry.has_known_row && tonight == 0 && !is_given_up
    }

    /// Fills a run from the `waiting` visits.
    fn batch<'a, T: PartialEq>(
        &'a self,
        mut waiting: Vec<(f64, &'a Entry, Visit)>,
        rounds: f64,
        requirements: &dyn Fn(&Visit) -> Option<RunRequirements<T>>,
    ) -> Vec<Visit> {
        let mut batch = Vec::<Visit>::new();
        // The first visit of the batch fixes the setup of the run, and the round before which all others must
        // be due.
        let mut chosen: Option<(T, f64)> = None;
        let mut length = 0.0;

        // Each element is the due time, the entry and its next visit. They are sorted by descending due time,
        // so that `pop` returns the most urgent visit.
        waiting.sort_by(|one, other| other.0.total_cmp(&one.0));
        while let Some((due, entry, mut visit)) = waiting.pop() {
            let name = entry.combination.name.as_str();
            let is_late = chosen.as_ref().is_some_and(|(_, last)| due >= *last);
            // The basics get runs of their own. These are short, so an obvious bug is reported early.
            if is_late || batch.first().is_some_and(|first| first.is_basic != visit.is_basic) {
                tracing::debug!(next = name, due, is_late, "batch ends: no further visit is as urgent");
                break;
            }

            // A later visit may need a victim or a setting that the system does not support. If it were
            // skipped, the count of visits would never rise, and the combination would be stuck. So take the
            // plain visit, which is known to be possible.
            let own = requirements(&visit).or_else(|| {
                tracing::debug!(
                    combination = name,
                    visit = visit.number,
                    "impossible visit: using the plain one"
                );
                visit.seed = None;
                visit.load_level = None;
                requirements(&visit)
            });
            let Some(own) = own else { continue };

            // Some scripts must be the first of their run, such as those of the phase `booting`, so a batch
            // has at most one of them. A visit that is skipped here stays due, and soon begins its own batch.
            let has_rival =
                visit.combination.is_first() && batch.iter().any(|other| other.combination.is_first());
            if has_rival || chosen.as_ref().is_some_and(|(setup, _)| *setup != own.setup) {
                tracing::trace!(combination = name, due, has_rival, "visit skipped: it needs another run");
                continue;
            }
            if !batch.is_empty() && length + own.length > 1.0 {
                tracing::debug!(next = name, length, "batch ends: the run is full");
                break;
            }

            length += own.length;
            chosen.get_or_insert((own.setup, due.max(0.0) + rounds));
            tracing::debug!(
                combination = name,
                visit = visit.number,
                due,
                is_basic = visit.is_basic,
                load_level = ?visit.load_level,
                "visit added to the batch"
            );
            batch.push(visit);

            // The next visit of the same combination competes for this run too.
            let taken = batch.iter().filter(|other| other.combination.name == entry.combination.name).count();
            let again = self.visit(entry, taken as u64);
            waiting.insert(waiting.partition_point(|other| other.0 > again.0), again);
        }
        batch
    }

    /// Returns the next visit of an entry with the round in which it is due. `ahead` of its visits are
    /// already in the batch that is being built.
    fn visit<'a>(&self, entry: &'a Entry, ahead: u64) -> (f64, &'a Entry, Visit) {
        let Entry { combination, earlier, .. } = entry;
        let name = &combination.name;
        let busy = self.running.get(name).copied().unwrap_or(0) + ahead;
        // The number of its visits in this series, whether finished, running or in the batch.
        let tonight = self.coverage.attempts(name) + busy;

        // The counter whose rise shows that the phase has occurred, if the phase needs load.
        let counter = if entry.is_provable { combination.load_counter() } else { None };
        let load_level = counter.and_then(|counter| self.coverage.load_level(counter));
        let mut visit = Visit {
            combination: combination.clone(),
            number: earlier + tonight,
            seed: Some(derive(entry.seed, earlier + tonight)),
            load_level,
            is_basic: false,
            is_patient: is_drawn_in_pair(!entry.seed, earlier + tonight),
        };

        // Each series runs each basic once, whatever earlier nights did. If the lowest load has not provoked
        // its phase, so that the level has risen to 1, it gets a second attempt at once. Higher levels are
        // too expensive to precede all other visits.
        let attempts_max =
            if load_level == Some(1) && !self.coverage.is_covered(name) && busy == 0 { 2 } else { 1 };
        if tonight < attempts_max
            && let Some(rank) = combination.basic_rank()
        {
            visit.number = 0;
            visit.seed = None;
            visit.is_basic = true;
            // A negative due time precedes all other visits, and this one rises with the rank.
            return (-1.0 / (rank + 1) as f64, entry, visit);
        }

        let due = entry.due(visit.number);
        let delay = match (counter, load_level) {
            (Some(_), None) => GIVEN_UP_ROUNDS,
            // Each load level waits for many times more requests than the one before, so its visits should be
            // rarer. The formula is a heuristic: a delay of level² times the due time within this series
            // makes the stride 2 times as long at level 1, and 5 times at level 2. The 0.1 also delays a
            // visit that is due at time 0.
            (_, Some(load_level)) => (load_level * load_level) as f64 * (entry.due(tonight) + 0.1),
            (None, None) => 0.0,
        };
        (due + delay, entry, visit)
    }

    /// Records that a run with these goals starts.
    pub(crate) fn start(&mut self, planned: &[CoverageGoal]) {
        self.runs += 1;
        for goal in planned {
            tracing::debug!(combination = %goal.combination, visit = goal.visit, "visit starts");
            *self.running.entry(goal.combination.clone()).or_default() += 1;
        }
    }

    /// Records that a run has ended, and what it has covered. A planned visit that `shown` does not count
    /// becomes due again.
    pub(crate) fn finish(&mut self, planned: &[CoverageGoal], shown: &Coverage) {
        for goal in planned {
            self.running.entry(goal.combination.clone()).and_modify(|running| *running -= 1);
            let counts = shown.visits(&goal.combination);
            tracing::debug!(combination = %goal.combination, visit = goal.visit, ?counts, "run of the visit ends");
        }
        let loaded = planned.iter().filter(|goal| goal.load_level.is_some());
        let levels: BTreeMap<_, _> = loaded
            .filter_map(|goal| goal.counters.first())
            .map(|name| (name, self.coverage.load_level(name)))
            .collect();
        self.coverage.add(shown);
        for (counter, before) in levels {
            let after = self.coverage.load_level(counter);
            if after != before {
                tracing::debug!(%counter, ?before, ?after, "load level changes (None: no level provokes the phase)");
            }
        }
    }
}

/// Returns the `nth` of the independent seeds that follow from one.
fn derive(seed: u64, nth: u64) -> u64 {
    Pcg64Mcg::seed_from_u64(seed ^ nth).random()
}

/// Draws one element of each successive pair, so that even a short search has both outcomes of a choice.
fn is_drawn_in_pair(seed: u64, nth: u64) -> bool {
    derive(seed, nth / 2) % 2 == nth % 2
}

/// Moves the start of combinations that are far behind. A combination that is added after many nights would
/// be overdue by thousands of rounds, and would starve all others until it had caught up. Afterwards, none is
/// more than two rounds behind.
fn limit_backlog(entries: &mut [Entry]) {
    // The queue stores no current round. Estimate it as the median of the rounds in which the latest visits
    // were due.
    let mut served: Vec<_> = entries.iter().map(|entry| entry.due(entry.earlier) - entry.stride).collect();
    served.sort_by(f64::total_cmp);
    let present = served.get(served.len() / 2).copied().unwrap_or(0.0);
    for entry in entries {
        // Shifting by whole rounds keeps the order within a round. The entry stays behind by one round, plus
        // less than one from rounding down.
        entry.start += (present - 1.0 - entry.due(entry.earlier)).floor().max(0.0);
    }
}
