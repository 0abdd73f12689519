//! Guesses an order in which the transactions can have committed.
//!
//! The order respects all given dependencies. It follows the times of the transactions, but it delays a write to a
//! register while transactions that have not started yet still need to read the current value. The order of a correct
//! system is usually found at once. A wrong guess costs only time, because the search checks each order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use evidence::history::Time;

use super::candidate::Candidate;
use super::dependencies::Dependencies;
use super::observed::{Observations, ReadId, VersionId};
use super::transaction::{Key, TransactionId, Transactions};

/// The number of nodes that can pass a delayed write. After that, the write no longer waits.
const PATIENCE: usize = 500;

/// Returns the rank of the commit of each transaction. `dependencies` must not have cycles.
pub(super) fn ranks(
    transactions: &Transactions,
    observed: &Observations,
    candidate: &Candidate,
    dependencies: &Dependencies,
) -> Vec<usize> {
    let mut schedule = TxnSchedule::new(transactions, observed, candidate, dependencies);
    while let Some(node) = schedule.next() {
        schedule.place(node);
    }
    schedule.ranks
}

struct TxnSchedule<'a> {
    observed: &'a Observations,
    candidate: &'a Candidate,
    dependencies: &'a Dependencies,
    /// For each node, the number of predecessors that are not placed yet.
    waiting_for: Vec<usize>,
    /// The nodes without such predecessors. The node with the earliest time comes first.
    ready: BinaryHeap<Reverse<(Time, usize)>>,
    /// The ready nodes that wait for readers, with the number of placed nodes at the beginning of the delay.
    delayed: BinaryHeap<Reverse<(Time, usize, usize)>>,
    is_placed: Vec<bool>,
    placed: usize,
    times: Vec<Time>,
    /// The versions of registers that each transaction installs.
    written: Vec<Vec<VersionId>>,
    /// The reads of registers of each transaction.
    reads: Vec<Vec<ReadId>>,
    current: Vec<Option<VersionId>>,
    /// The reads of each version, and of the initial version of each key, that are not placed yet.
    readers: Vec<Vec<ReadId>>,
    initial_readers: Vec<Vec<ReadId>>,
    /// The delayed writes to each key.
    delayed_by: Vec<Vec<usize>>,
    ranks: Vec<usize>,
}

/// Estimates when each transaction took effect: after its invocation and the invocations of the transactions that it read
/// from, and before the first reader of its writes returned.
fn likely_times(transactions: &Transactions, observed: &Observations, candidate: &Candidate) -> Vec<Time> {
    let list = &transactions.list;
    let mut earliest: Vec<Time> = list.iter().map(|transaction| transaction.invoked).collect();
    let mut latest: Vec<Time> =
        list.iter().map(|transaction| transaction.returned().unwrap_or(Time::MAX)).collect();
    for (read, source) in observed.reads.iter().zip(&candidate.sources) {
        if let Some(writer) = source.map(|version| observed.versions[version].writer) {
            earliest[read.reader] = earliest[read.reader].max(list[writer].invoked);
            latest[writer] = latest[writer].min(latest[read.reader]);
        }
    }
    // An unbounded interval belongs to a transaction that never returned and whose writes were not read.
    earliest.iter().zip(latest).map(|(&earliest, latest)| earliest.midpoint(latest.max(earliest))).collect()
}

impl<'a> TxnSchedule<'a> {
    fn new(
        transactions: &Transactions,
        observed: &'a Observations,
        candidate: &'a Candidate,
        dependencies: &'a Dependencies,
    ) -> TxnSchedule<'a> {
        let (nodes, count) = (dependencies.graph.len(), transactions.list.len());
        let likely = likely_times(transactions, observed, candidate);
        let time = |node: usize| {
            // A transaction without writes disturbs no other transaction, so it comes as early as possible.
            let owner = dependencies.owners[node].filter(|&owner| transactions.list[owner].writes());
            owner.map_or(0, |transaction| likely[transaction])
        };
        let mut schedule = TxnSchedule {
            observed,
            candidate,
            dependencies,
            waiting_for: vec![0; nodes],
            ready: BinaryHeap::new(),
            delayed: BinaryHeap::new(),
            is_placed: vec![false; nodes],
            placed: 0,
            times: (0..nodes).map(time).collect(),
            written: vec![Vec::new(); count],
            reads: vec![Vec::new(); count],
            current: vec![None; observed.keys.len()],
            readers: vec![Vec::new(); observed.versions.len()],
            initial_readers: vec![Vec::new(); observed.keys.len()],
            delayed_by: vec![Vec::new(); observed.keys.len()],
            ranks: vec![usize::MAX; count],
        };
        for sequence in candidate.keys.iter().filter(|sequence| sequence.ordered == 0) {
            for &version in &sequence.versions {
                schedule.written[observed.versions[version].writer].push(version);
            }
        }
        for (id, read) in observed.reads.iter().enumerate() {
            if candidate.keys[read.key].ordered == 0 {
                schedule.reads[read.reader].push(id);
                schedule.readers_of(read.key, candidate.sources[id]).push(id);
            }
        }
        for node in 0..nodes {
            dependencies.graph.edges(node).iter().for_each(|&(to, _)| schedule.waiting_for[to] += 1);
        }
        for node in (0..nodes).filter(|&node| schedule.waiting_for[node] == 0) {
            schedule.ready.push(Reverse((schedule.times[node], node)));
        }
        schedule
    }

    fn readers_of(&mut self, key: Key, version: Option<VersionId>) -> &mut Vec<ReadId> {
        match version {
            Some(version) => &mut self.readers[version],
            None => &mut self.initial_readers[key],
        }
    }

    /// Returns the next node to place.
    fn next(&mut self) -> Option<usize> {
        loop {
            while self.delayed.peek().is_some_and(|&Reverse((_, _, node))| self.is_placed[node]) {
                self.delayed.pop();
            }
            if let Some(&Reverse((_, since, node))) = self.delayed.peek()
                && (self.ready.is_empty() || self.placed > since + PATIENCE)
            {
                return Some(node);
            }
            let Reverse((time, node)) = self.ready.pop()?;
            if self.is_placed[node] {
                continue;
            }
            let Some(key) = self.key_with_readers(node) else { return Some(node) };
            self.delayed.push(Reverse((time, self.placed, node)));
            self.delayed_by[key].push(node);
            // The delayed write waits for these readers, so they come before all later transactions.
            let current = self.current[key];
            for read in self.readers_of(key, current).clone() {
                let reader = self.observed.reads[read].reader;
                for node in [self.dependencies.start(reader), self.dependencies.commit(reader)] {
                    if self.times[node] > time {
                        self.times[node] = time;
                        if self.waiting_for[node] == 0 && !self.is_placed[node] {
                            self.ready.push(Reverse((time, node)));
                        }
                    }
                }
            }
        }
    }

    /// Returns a key that the transaction writes and whose current version other transactions still need to read.
    fn key_with_readers(&mut self, node: usize) -> Option<usize> {
        let transaction = self.committed(node)?;
        (0..self.written[transaction].len()).find_map(|position| {
            let key = self.observed.versions[self.written[transaction][position]].key;
            let (reads, current) = (&self.observed.reads, self.current[key]);
            let is_other = |read: &ReadId| reads[*read].reader != transaction;
            self.readers_of(key, current).iter().any(is_other).then_some(key)
        })
    }

    /// Returns the transaction whose commit this node is.
    fn committed(&self, node: usize) -> Option<TransactionId> {
        self.dependencies.owners[node].filter(|&transaction| self.dependencies.commit(transaction) == node)
    }

    fn place(&mut self, node: usize) {
        self.is_placed[node] = true;
        self.placed += 1;
        if let Some(transaction) = self.dependencies.owners[node] {
            let commits = self.committed(node).is_some();
            for read in self.reads[transaction].clone() {
                // If a transaction also writes the key that it read, no other transaction may write it in between.
                let key = self.observed.reads[read].key;
                let mut written = self.written[transaction].iter();
                if commits || !written.any(|&version| self.observed.versions[version].key == key) {
                    self.release(read);
                }
            }
            if commits {
                self.ranks[transaction] = self.placed;
                for version in std::mem::take(&mut self.written[transaction]) {
                    self.current[self.observed.versions[version].key] = Some(version);
                }
            }
        }
        for &(to, _) in self.dependencies.graph.edges(node) {
            self.waiting_for[to] -= 1;
            if self.waiting_for[to] == 0 {
                self.ready.push(Reverse((self.times[to], to)));
            }
        }
    }

    /// Removes a read from the readers of its version. After the last one, the delayed writes are ready again.
    fn release(&mut self, read: ReadId) {
        let (key, source) = (self.observed.reads[read].key, self.candidate.sources[read]);
        let readers = self.readers_of(key, source);
        readers.retain(|other| *other != read);
        if readers.is_empty() && self.current[key] == source {
            for node in std::mem::take(&mut self.delayed_by[key]) {
                if !self.is_placed[node] {
                    self.ready.push(Reverse((self.times[node], node)));
                }
            }
        }
    }
}
