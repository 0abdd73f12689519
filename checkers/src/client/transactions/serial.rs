//! Searches for a serial order of the transactions that respects real time and the order of each process. Such an order
//! satisfies every level. It is found in nearly linear time if each read can have returned only one version.
//!
//! A transaction can come next if it reads the current versions, and overwrites no version that a remaining transaction
//! reads. With this rule, the future of a search depends only on the set of placed transactions (Biswas and Enea, OOPSLA
//! 2019, section 4.1), so no set is tried twice. The search can miss an order, and [`super::search`] then decides.

use evidence::history::Time;
use rustc_hash::{FxHashMap, FxHashSet};

use super::observed::{Effect, Observations, VersionId};
use super::transaction::{Key, Transaction, TransactionId, Transactions, TxnStep};
use crate::finding::Budget;
use crate::linearizable::scatter;

/// The result of the search.
pub(super) enum Serial {
    Found,
    /// No order was found for the transactions before this position.
    StuckAt(TransactionId),
}

/// The number of transactions that the search examines without getting further before it gives up.
const PATIENCE: usize = 2_000_000;

/// The number of transactions before and after the position of a violation that an excerpt contains.
const EXCERPT: usize = 500;

/// The versions of all keys after the placed transactions. The initial version of a key has the number of all versions
/// plus the key.
struct SerialState<'a> {
    observed: &'a Observations,
    /// The reads of transaction `t` are those from `reads[t]` to `reads[t + 1]`.
    reads: Vec<usize>,
    /// The versions that each transaction installs, with their positions if their order is certain.
    installs: Vec<Vec<(VersionId, Option<u32>)>>,
    /// The versions of each key so far, the current one last.
    versions: Vec<Vec<VersionId>>,
    /// The number of remaining reads of each version.
    readers: Vec<u32>,
}

impl SerialState<'_> {
    fn reads(&self, transaction: TransactionId) -> impl Iterator<Item = (Key, VersionId)> + Clone {
        let reads = self.observed.reads[self.reads[transaction]..self.reads[transaction + 1]].iter();
        reads.map(|read| (read.key, read.sources[0].unwrap_or(self.observed.versions.len() + read.key)))
    }

    fn current(&self, key: Key) -> VersionId {
        self.versions[key].last().copied().unwrap_or(self.observed.versions.len() + key)
    }

    /// Returns whether placing the transaction as early as possible excludes no order.
    fn is_harmless(&self, transaction: TransactionId) -> bool {
        self.installs[transaction]
            .iter()
            .all(|&(version, place)| place.is_some() || self.readers[version] == 0)
    }

    /// Executes the transaction if it can come next.
    fn place(&mut self, transaction: TransactionId) -> bool {
        if self.reads(transaction).any(|(key, version)| self.current(key) != version) {
            return false;
        }
        self.count_reads(transaction, -1);
        for (done, &(version, place)) in self.installs[transaction].iter().enumerate() {
            let key = self.observed.versions[version].key;
            let before = self.versions[key].len();
            let is_next = place
                .map_or(before >= self.observed.keys[key].ordered.len(), |place| place as usize == before);
            if !is_next || self.readers[self.current(key)] > 0 {
                self.undo(transaction, done);
                return false;
            }
            self.versions[key].push(version);
        }
        true
    }

    /// Takes back the reads of a transaction, and the first of its versions.
    fn undo(&mut self, transaction: TransactionId, versions: usize) {
        for &(version, _) in self.installs[transaction].iter().take(versions) {
            self.versions[self.observed.versions[version].key].pop();
        }
        self.count_reads(transaction, 1);
    }

    fn count_reads(&mut self, transaction: TransactionId, change: i32) {
        let mut readers = std::mem::take(&mut self.readers);
        self.reads(transaction)
            .for_each(|(_, version)| readers[version] = readers[version].wrapping_add_signed(change));
        self.readers = readers;
    }
}

pub(super) fn find(transactions: &Transactions, observed: &Observations, budget: Budget) -> Serial {
    let list = &transactions.list;
    if observed.reads.iter().any(|read| read.sources.len() != 1) {
        return Serial::StuckAt(0);
    }
    let mut store = SerialState {
        observed,
        reads: (0..=list.len())
            .map(|reader| observed.reads.partition_point(|read| read.reader < reader))
            .collect(),
        installs: vec![Vec::new(); list.len()],
        versions: vec![Vec::new(); observed.keys.len()],
        readers: vec![0; observed.versions.len() + observed.keys.len()],
    };
    for versions in &observed.keys {
        let ordered = versions.ordered.iter().zip(0..).map(|(&version, place)| (version, Some(place)));
        for (version, place) in ordered.chain(versions.unordered.iter().map(|&version| (version, None))) {
            store.installs[observed.versions[version].writer].push((version, place));
        }
    }
    (0..list.len()).for_each(|transaction| store.count_reads(transaction, 1));
    let included: Vec<TransactionId> =
        (0..list.len()).filter(|&id| observed.effects[id] == Effect::Yes).collect();
    let mut last_of_process = FxHashMap::default();
    let previous: Vec<_> =
        (0..included.len()).map(|at| last_of_process.insert(list[included[at]].process, at)).collect();
    let returned = |at: usize| list[included[at]].returned().unwrap_or(Time::MAX);
    // The order in which the enabled transactions are tried. It ends with the position in `included`.
    let priorities: Vec<_> =
        (0..included.len()).map(|at| (!store.is_harmless(included[at]), returned(at), at)).collect();

    // The enabled transactions are those before `next` that are not placed. `first` is the first one to try.
    let (mut enabled, mut next, mut first) = (Vec::new(), 0, 0);
    let (mut placed, mut is_placed): (Vec<(usize, usize)>, _) = (Vec::new(), vec![false; included.len()]);
    let (mut set, mut dead_ends) = (0, FxHashSet::default());
    let (mut furthest, mut patience) = (0, PATIENCE);
    while placed.len() < included.len() {
        let mut deadline = enabled.iter().map(|&(_, returned, _)| returned).min().unwrap_or(Time::MAX);
        while included.get(next).is_some_and(|&id| list[id].invoked <= deadline) {
            enabled.insert(enabled.partition_point(|other| *other < priorities[next]), priorities[next]);
            deadline = deadline.min(returned(next));
            next += 1;
        }
        if next > furthest {
            (furthest, patience) = (next, PATIENCE);
        }
        patience = patience.saturating_sub(enabled.len());
        let choice = (first..enabled.len()).find(|&choice| {
            let (_, _, at) = enabled[choice];
            previous[at].is_none_or(|previous| is_placed[previous])
                && !dead_ends.contains(&(set ^ scatter(at as u64)))
                && store.place(included[at])
        });
        if let Some(choice) = choice {
            let (_, _, at) = enabled.remove(choice);
            placed.push((at, next));
            (is_placed[at], set, first) = (true, set ^ scatter(at as u64), 0);
            continue;
        }
        dead_ends.insert(set);
        let Some((at, before)) = placed.pop().filter(|_| patience > 0 && !budget.is_stopped()) else {
            return Serial::StuckAt(included[furthest - 1]);
        };
        store.undo(included[at], usize::MAX);
        (is_placed[at], set, next) = (false, set ^ scatter(at as u64), before);
        enabled.retain(|&(_, _, other)| other < next);
        let choice = enabled.partition_point(|other| *other < priorities[at]);
        enabled.insert(choice, priorities[at]);
        first = if priorities[at].0 { choice + 1 } else { enabled.len() };
    }
    Serial::Found
}

/// Returns the transactions around a position, with the later readers of older versions, and with the writes that all these
/// read. Leaving out transactions and reads only removes dependencies, so a violation in the excerpt is one of the whole
/// history. Returns `None` if the excerpt would not be much shorter, or if `observed` lacks reads. The caller must
/// exclude dirty reads, which it lacks too.
pub(super) fn excerpt(
    transactions: &Transactions,
    observed: &Observations,
    position: TransactionId,
) -> Option<Transactions> {
    if !observed.repeated.is_empty() {
        return None;
    }
    let near = position.saturating_sub(EXCERPT)..position + EXCERPT;
    let writer = |version: &VersionId| observed.versions[*version].writer;
    let mut is_whole: Vec<bool> = (0..transactions.list.len()).map(|id| near.contains(&id)).collect();
    for read in observed.reads.iter().filter(|read| read.reader >= near.end) {
        is_whole[read.reader] |=
            read.sources.iter().any(|source| source.as_ref().map_or(0, writer) <= position);
    }
    let mut is_kept = is_whole.clone();
    for read in observed.reads.iter().filter(|read| is_whole[read.reader]) {
        for source in read.sources.iter().flatten() {
            let earlier = observed.keys[read.key].ordered.iter().take_while(|version| *version < source);
            earlier.chain([source]).for_each(|version| is_kept[writer(version)] = true);
        }
    }
    let keep = |id: TransactionId| {
        let mut transaction: Transaction = transactions.list[id].clone();
        transaction
            .steps
            .retain(|step| is_whole[id] || matches!(step, TxnStep::Append { .. } | TxnStep::Write { .. }));
        transaction
    };
    let kept: Vec<TransactionId> = (0..is_kept.len()).filter(|&id| is_kept[id]).collect();
    let (keys, initial) = (transactions.keys.clone(), transactions.initial);
    (2 * kept.len() < is_kept.len()).then(|| Transactions {
        list: kept.into_iter().map(keep).collect(),
        keys,
        initial,
    })
}
