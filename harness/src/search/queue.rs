//! Chooses the visits of the next run: the basics, and then what has waited longest.
//!
//! A short search must be broad, and a long one deep. So the queue is a stride scheduler (Waldspurger and Weihl, 1995). Its time
//! is in *rounds*. In each round, every row meets every family of faults for a number of turns, and the faults of a family take
//! these turns one after the other. So each visit has a round in which it is due, and the earliest one runs next:
//!
//! ```text
//! due = (earlier visits × faults of the family + place in the family + position of the row and family) / turns
//! ```
//!
//! Only visits that have begun count. What a failure, the end of a budget or the loss of a shard has prevented is therefore
//! overdue, and runs first.

use std::collections::{BTreeMap, BTreeSet};

use super::coverage::{Attempt, Coverage};
use super::space::Combination;

/// The rounds by which a phase is postponed that has not occurred at any effort.
const GIVEN_UP_ROUNDS: f64 = 2.0;

/// One script that the search wants to run.
#[derive(Clone, Debug)]
pub struct Visit {
    pub(crate) combination: Combination,
    /// The number of its earlier visits.
    pub(crate) number: u64,
    /// The position of its load; `None` if more load cannot help it.
    pub(crate) effort: Option<usize>,
    pub(crate) is_basic: bool,
}

/// The visits of one run.
#[derive(Clone, Debug, Default)]
pub struct Batch(pub(crate) Vec<Visit>);

/// What a visit needs of its run.
#[derive(Clone)]
pub(crate) struct Demand<T> {
    /// Only visits with equal setups share a run.
    pub setup: T,
    /// The part of the run that it fills; 1 if it must be alone.
    pub length: f64,
}

/// The state of one search, in one shard.
pub(crate) struct Queue {
    entries: Vec<Entry>,
    /// What the runs of this series have shown.
    coverage: Coverage,
    /// The visits in progress, by combination.
    running: BTreeMap<String, u64>,
}

struct Entry {
    combination: Combination,
    /// Whether the logs can show its phase.
    is_provable: bool,
    /// The visits in earlier nights.
    earlier: u64,
    /// The round of its first visit, and the rounds between two visits.
    start: f64,
    stride: f64,
}

impl Entry {
    fn due(&self, visits: u64) -> f64 {
        self.start + self.stride * visits as f64
    }
}

impl Queue {
    /// Begins a search among the `possible` ones of `all` combinations, each with whether the logs can show its phase. It continues
    /// `earlier` nights, and takes the part `shard`, counted from 0, of `shards`.
    pub(crate) fn new(
        all: &[Combination],
        possible: &[(Combination, bool)],
        earlier: &Coverage,
        shard: usize,
        shards: usize,
    ) -> Self {
        let mut entries = Vec::new();
        let families = possible.chunk_by(|one, other| one.0.share().0 == other.0.share().0);
        let mut rows = BTreeSet::new();
        for family in families {
            rows.insert(&family[0].0.row);
            for (member, (combination, is_provable)) in family.iter().enumerate() {
                // Each row begins with another fault of the family, so that the first round has them all.
                let place = (member + rows.len() - 1) % family.len();
                let (_, turns) = combination.share();
                entries.push(Entry {
                    combination: combination.clone(),
                    is_provable: *is_provable,
                    earlier: earlier.attempts(&combination.name),
                    start: (place as f64 + combination.position) / turns,
                    stride: family.len() as f64 / turns,
                });
            }
        }
        limit_backlog(&mut entries);
        // The combinations are dealt like cards, by nothing that depends on a machine. Those with equally many visits lie together,
        // so each shard gets its part of what the last night has missed.
        let mut deck = Vec::from_iter(all.iter().map(|combination| &combination.name));
        deck.sort_by_key(|name| earlier.attempts(name));
        let hand = BTreeSet::from_iter(deck.into_iter().skip(shard).step_by(shards));
        if entries.iter().any(|entry| hand.contains(&entry.combination.name)) {
            entries.retain(|entry| hand.contains(&entry.combination.name));
        }
        Self { entries, coverage: Coverage::default(), running: BTreeMap::new() }
    }

    /// Returns the most urgent visit, and those that fit into its run and are due within `rounds` after it. `demand` returns `None`
    /// for a visit that is not possible.
    pub(crate) fn next<T: PartialEq>(
        &self,
        rounds: f64,
        demand: &dyn Fn(&Visit) -> Option<Demand<T>>,
    ) -> Batch {
        let mut waiting = Vec::from_iter(self.entries.iter().map(|entry| self.visit(entry, 0)));
        let mut batch = Vec::<Visit>::new();
        // The setup of the run, and the last round of its visits.
        let mut chosen: Option<(T, f64)> = None;
        let mut length = 0.0;
        // The most urgent visit is the last one.
        waiting.sort_by(|one, other| other.0.total_cmp(&one.0));
        while let Some((due, entry, mut visit)) = waiting.pop() {
            let is_late = chosen.as_ref().is_some_and(|(_, last)| due >= *last);
            // A run of basics stays short, so that their verdict comes soon.
            if is_late || batch.first().is_some_and(|first| first.is_basic != visit.is_basic) {
                break;
            }
            // The first visit is always possible. Without this fallback, a later one that is not would block all that follow.
            let own = demand(&visit).or_else(|| {
                (visit.number, visit.effort) = (0, None);
                demand(&visit)
            });
            let Some(own) = own else { continue };
            let has_rival =
                visit.combination.is_first() && batch.iter().any(|other| other.combination.is_first());
            if has_rival || chosen.as_ref().is_some_and(|(setup, _)| *setup != own.setup) {
                continue;
            }
            if !batch.is_empty() && length + own.length > 1.0 {
                break;
            }
            length += own.length;
            chosen.get_or_insert((own.setup, due.max(0.0) + rounds));
            batch.push(visit);
            let taken = batch.iter().filter(|other| other.combination.name == entry.combination.name).count();
            let again = self.visit(entry, taken as u64);
            waiting.insert(waiting.partition_point(|other| other.0 > again.0), again);
        }
        Batch(batch)
    }

    /// Returns the visit of an entry that follows `ahead` others which have not begun, with the round in which it is due.
    fn visit<'a>(&self, entry: &'a Entry, ahead: u64) -> (f64, &'a Entry, Visit) {
        let Entry { combination, earlier, .. } = entry;
        let name = &combination.name;
        let busy = self.running.get(name).copied().unwrap_or(0) + ahead;
        let tonight = self.coverage.attempts(name) + busy;
        let counter = combination.effort_counter().filter(|_| entry.is_provable);
        let effort = counter.and_then(|counter| self.coverage.effort(counter));
        let mut visit =
            Visit { combination: combination.clone(), number: earlier + tonight, effort, is_basic: false };
        // A basic whose phase did not occur gets a second attempt at once, with more load.
        let attempts_max =
            if effort == Some(1) && !self.coverage.is_covered(name) && busy == 0 { 2 } else { 1 };
        if let Some(rank) = combination.basic_rank().filter(|_| tonight < attempts_max) {
            visit.number = 0;
            visit.is_basic = true;
            return (-1.0 / (rank + 1) as f64, entry, visit);
        }
        let due = entry.due(visit.number);
        let delay = match (counter, effort) {
            (Some(_), None) => GIVEN_UP_ROUNDS,
            // Each effort costs about ten times as much as the one before, so such visits become rarer.
            (_, Some(effort)) => (effort * effort) as f64 * (entry.due(tonight) + 0.1),
            (None, None) => 0.0,
        };
        (due + delay, entry, visit)
    }

    /// Notes the visits of a run that starts.
    pub(crate) fn start(&mut self, planned: &[Attempt]) {
        for attempt in planned {
            *self.running.entry(attempt.combination.clone()).or_default() += 1;
        }
    }

    /// Notes that such a run has ended, and what it has shown.
    pub(crate) fn finish(&mut self, planned: &[Attempt], shown: &Coverage) {
        for attempt in planned {
            self.running.entry(attempt.combination.clone()).and_modify(|running| *running -= 1);
        }
        self.coverage.add(shown);
    }
}

/// After many nights, a new combination would be overdue by thousands of rounds, and would have the search to itself. So none
/// begins a night more than about two rounds behind the others.
fn limit_backlog(entries: &mut [Entry]) {
    let mut served = Vec::from_iter(entries.iter().map(|entry| entry.due(entry.earlier) - entry.stride));
    served.sort_by(f64::total_cmp);
    let present = served.get(served.len() / 2).copied().unwrap_or(0.0);
    for entry in entries {
        entry.start += (present - 1.0 - entry.due(entry.earlier)).floor().max(0.0);
    }
}
