//! Searches for a serial order of the transactions that respects real time and the order of each process.
//! Such an order satisfies every level. It is found in nearly linear time, and needs less memory than a graph
//! of dependencies.
//!
//! A transaction can come next if it reads the current versions, and overwrites no version that a remaining
//! transaction reads. The reads fix the order of each list, so placing such a transaction excludes no order,
//! and is never taken back.

use evidence::history::Time;
use rustc_hash::FxHashMap;

use super::observed::{Observations, VersionId};
use super::transaction::{Key, TransactionId, Transactions};
use crate::finding::Budget;

/// The result of the search.
pub(super) enum Serial {
    Found,
    /// No order was found for the transactions before this position.
    StuckAt(TransactionId),
}

/// The number of transactions before and after the position of a violation that an excerpt contains.
const EXCERPT: usize = 500;

/// The versions of all keys after the placed transactions. The initial version of a key has the number of all
/// versions plus the key.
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
        reads.map(|read| (read.key, read.source.unwrap_or(self.observed.versions.len() + read.key)))
    }

    fn current(&self, key: Key) -> VersionId {
        self.versions[key].last().copied().unwrap_or(self.observed.versions.len() + key)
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
    let included: Vec<TransactionId> = (0..list.len()).filter(|&id| observed.took_effect[id]).collect();
    let mut last_of_process = FxHashMap::default();
    let previous: Vec<_> =
        (0..included.len()).map(|at| last_of_process.insert(list[included[at]].process, at)).collect();
    let returned = |at: usize| list[included[at]].returned().unwrap_or(Time::MAX);

    // The transactions before `next` that are not placed, by the time of their return and their position in
    // `included`.
    let mut enabled: Vec<(Time, usize)> = Vec::new();
    let mut next = 0;
    let mut is_placed = vec![false; included.len()];
    for _ in 0..included.len() {
        while let Some(&id) = included.get(next)
            && enabled.first().is_none_or(|&(deadline, _)| list[id].invoked <= deadline)
        {
            let entry = (returned(next), next);
            enabled.insert(enabled.partition_point(|other| *other < entry), entry);
            next += 1;
        }
        let choice = enabled.iter().position(|&(_, at)| {
            previous[at].is_none_or(|previous| is_placed[previous]) && store.place(included[at])
        });
        match choice {
            Some(choice) if !budget.is_stopped() => is_placed[enabled.remove(choice).1] = true,
            _ => return Serial::StuckAt(included[next - 1]),
        }
    }
    Serial::Found
}

/// Returns the transactions around a position, with the later readers of older versions, and with the writes
/// that all these read. Leaving out transactions and reads only removes dependencies, so a violation in the
/// excerpt is one of the whole history. Returns `None` if the excerpt would not be much shorter, or if
/// `observed` lacks reads. The caller must exclude dirty reads, which it lacks too.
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
        is_whole[read.reader] |= read.source.as_ref().map_or(0, writer) <= position;
    }

    // The writers of the versions that these transactions read are kept too, but only with their appends.
    let mut is_kept = is_whole.clone();
    for read in observed.reads.iter().filter(|read| is_whole[read.reader]) {
        if let Some(source) = &read.source {
            let earlier = observed.keys[read.key].ordered.iter().take_while(|version| *version < source);
            earlier.chain([source]).for_each(|version| is_kept[writer(version)] = true);
        }
    }

    let keep = |id: TransactionId| {
        let transaction = &transactions.list[id];
        if is_whole[id] { transaction.clone() } else { transaction.without_reads() }
    };
    let kept: Vec<TransactionId> = (0..is_kept.len()).filter(|&id| is_kept[id]).collect();
    (2 * kept.len() < is_kept.len())
        .then(|| Transactions { list: kept.into_iter().map(keep).collect(), keys: transactions.keys.clone() })
}
