//! A second, much slower definition of each level, for tests.
//!
//! The checker looks for cycles of dependencies. This module instead tries every order in which the
//! transactions can have committed, and every choice of their outcomes. For each order, it computes which
//! transactions a transaction *sees* (Cerone, Bernardi and Gotsman 2015), or from which snapshot it can have
//! read.

use evidence::level::{Isolation, Level, Order};

use super::transaction::{CommitOutcome, Key, Transactions, TxnMicroOp, Value};

/// Returns whether the transactions satisfy a level. The elements of each list must be unique.
pub(super) fn satisfies(transactions: &Transactions, level: Level) -> bool {
    let of_outcome = |outcome| {
        let all = transactions.list.iter().enumerate();
        all.filter(move |(_, txn)| txn.outcome == outcome).map(|(index, _)| index).collect::<Vec<usize>>()
    };
    let committed = of_outcome(CommitOutcome::Committed);
    let unknown = of_outcome(CommitOutcome::Unknown);
    (0..1_u32 << unknown.len()).any(|chosen| {
        let took_effect =
            (0..unknown.len()).filter(|place| chosen >> place & 1 == 1).map(|place| unknown[place]);
        let mut order: Vec<usize> = committed.iter().copied().chain(took_effect).collect();
        any_permutation(&mut order, 0, &mut |order| CommitOrder::new(transactions, level, order).is_allowed())
    })
}

fn any_permutation(items: &mut [usize], fixed: usize, test: &mut dyn FnMut(&[usize]) -> bool) -> bool {
    if fixed == items.len() {
        return test(items);
    }
    (fixed..items.len()).any(|next| {
        items.swap(fixed, next);
        let found = any_permutation(items, fixed + 1, test);
        items.swap(fixed, next);
        found
    })
}

/// Transactions in the order in which they committed.
struct CommitOrder<'a> {
    transactions: &'a Transactions,
    level: Level,
    order: &'a [usize],
    /// For each key, the places of its writers in the order.
    writers: Vec<Vec<usize>>,
}

/// A read of a key after the first `versions` writers of this key.
#[derive(Clone, Copy, Debug)]
struct OrderedRead {
    /// The place of the reader in the order.
    reader: usize,
    key: Key,
    versions: usize,
}

impl<'a> CommitOrder<'a> {
    fn new(transactions: &'a Transactions, level: Level, order: &'a [usize]) -> CommitOrder<'a> {
        let writes = |place: &usize, key| {
            transactions.list[order[*place]].micro_ops.iter().any(|micro_op| writes(micro_op, key))
        };
        let writers = |key| (0..order.len()).filter(|place| writes(place, key)).collect();
        CommitOrder {
            transactions,
            level,
            order,
            writers: (0..transactions.keys.len()).map(writers).collect(),
        }
    }

    fn micro_ops(&self, place: usize) -> &'a [TxnMicroOp] {
        &self.transactions.list[self.order[place]].micro_ops
    }

    fn is_allowed(&self) -> bool {
        let places = || 0..self.order.len();
        // The commit order respects the order of the level.
        let is_ordered = |a: usize, b: usize| a < b || !self.must_precede(a, b);
        if !places().all(|a| places().all(|b| is_ordered(a, b))) {
            return false;
        }
        let committed = places()
            .filter(|&place| self.transactions.list[self.order[place]].outcome == CommitOutcome::Committed);
        let mut reads: Vec<Vec<OrderedRead>> = Vec::new();
        for place in committed {
            if self.level.isolation == Isolation::ReadUncommitted {
                if !self.is_dirty_but_possible(place) {
                    return false;
                }
            } else if !self.add_reads(place, &mut reads) {
                return false;
            }
        }
        any_choice(&reads, &mut Vec::new(), &mut |reads| self.agrees(reads))
    }

    fn precedes_in_session(&self, a: usize, b: usize) -> bool {
        let a = self.order[a];
        let b = self.order[b];
        self.transactions.list[a].process == self.transactions.list[b].process && a < b
    }

    fn must_precede(&self, a: usize, b: usize) -> bool {
        let first = &self.transactions.list[self.order[a]];
        let second = &self.transactions.list[self.order[b]];
        let in_real_time = first.returned().is_some_and(|returned| returned < second.invoked);
        match (self.level.isolation, self.level.order) {
            (Isolation::MonotonicReads | Isolation::WritesFollowReads, _) | (_, Order::None) => false,
            (Isolation::MonotonicWrites, _) => {
                self.precedes_in_session(a, b) && first.writes() && second.writes()
            }
            (_, Order::Session) => self.precedes_in_session(a, b),
            (_, Order::RealTime) => self.precedes_in_session(a, b) || in_real_time,
        }
    }

    /// Returns the elements that the first writers of a list appended.
    fn list(&self, key: Key, writers: usize) -> Vec<Value> {
        let micro_ops = self.writers[key][..writers].iter().flat_map(|&writer| self.micro_ops(writer));
        micro_ops.filter_map(|micro_op| written(micro_op, key)).collect()
    }

    /// Adds the reads of a transaction, each with all its possible versions. Returns false if a read has
    /// none.
    fn add_reads(&self, reader: usize, reads: &mut Vec<Vec<OrderedRead>>) -> bool {
        let micro_ops = self.micro_ops(reader);
        micro_ops.iter().enumerate().all(|(position, micro_op)| {
            let TxnMicroOp::ReadList { key, .. } = *micro_op else { return true };
            let own: Vec<Value> =
                micro_ops[..position].iter().filter_map(|micro_op| written(micro_op, key)).collect();
            let writers = &self.writers[key];
            let earlier = writers.iter().filter(|writer| **writer < reader).count();
            let possible: Vec<usize> = match micro_op {
                TxnMicroOp::ReadList { elements: Some(seen), .. } => {
                    let is_seen =
                        |versions: &usize| *seen == [self.list(key, *versions), own.clone()].concat();
                    // After its own append, a transaction reads its own version of the list.
                    let first = if own.is_empty() { 0 } else { earlier };
                    (first..=earlier).filter(is_seen).collect()
                }
                _ => unreachable!("the reads of committed transactions have results"),
            };
            reads.push(possible.iter().map(|&versions| OrderedRead { reader, key, versions }).collect());
            !possible.is_empty()
        })
    }

    /// Returns whether the reads of a transaction are possible if it can read uncommitted and intermediate
    /// states.
    fn is_dirty_but_possible(&self, reader: usize) -> bool {
        let micro_ops = self.micro_ops(reader);
        let all = &self.transactions.list;
        let writers_of = |key, value| {
            (0..all.len()).filter(move |&writer| {
                all[writer].micro_ops.iter().any(|micro_op| written(micro_op, key) == Some(value))
            })
        };

        micro_ops.iter().enumerate().all(|(position, micro_op)| {
            let TxnMicroOp::ReadList { key, .. } = *micro_op else { return true };
            let own: Vec<Value> =
                micro_ops[..position].iter().filter_map(|micro_op| written(micro_op, key)).collect();
            match micro_op {
                TxnMicroOp::ReadList { elements: Some(seen), .. } => {
                    let is_known = |value: &Value| writers_of(key, *value).next().is_some();
                    let took_effect =
                        |value: &&Value| writers_of(key, **value).any(|writer| self.order.contains(&writer));
                    let seen_committed: Vec<Value> = seen.iter().filter(took_effect).copied().collect();
                    let before = self.writers[key].iter().filter(|writer| **writer < reader).count();
                    let list = self.list(key, self.writers[key].len());
                    let own_version = [self.list(key, before), own.clone()].concat();
                    let own_later =
                        micro_ops[position..].iter().filter_map(|micro_op| written(micro_op, key));
                    seen.iter().all(is_known)
                        && own_later.into_iter().all(|value| !seen.contains(&value))
                        && if own.is_empty() {
                            list.starts_with(&seen_committed)
                        } else {
                            seen_committed == own_version
                        }
                }
                _ => unreachable!("the reads of committed transactions have results"),
            }
        })
    }

    /// Returns whether the versions that the reads returned satisfy the level.
    fn agrees(&self, reads: &[OrderedRead]) -> bool {
        let latest = |read: &OrderedRead, before: usize| {
            self.writers[read.key].iter().filter(|writer| **writer < before).count() == read.versions
        };

        match self.level.isolation {
            Isolation::ReadUncommitted | Isolation::ReadCommitted => true,
            Isolation::Serializable => reads.iter().all(|read| latest(read, read.reader)),
            Isolation::Snapshot | Isolation::Prefix => (0..self.order.len()).all(|reader| {
                // The first `start` transactions committed before the snapshot.
                (0..=reader).any(|start| {
                    let own = reads.iter().filter(|read| read.reader == reader);
                    let overlaps = |other: usize| self.conflict(other, reader);
                    own.clone().all(|read| latest(read, start))
                        && (start..reader).all(|other| !self.must_precede(other, reader))
                        && (self.level.isolation == Isolation::Prefix || !(start..reader).any(overlaps))
                })
            }),
            Isolation::MonotonicAtomicView => reads.iter().enumerate().all(|(position, read)| {
                let earlier = reads[..position].iter().filter(|earlier| earlier.reader == read.reader);
                earlier.flat_map(|earlier| self.read_from(earlier)).all(|writer| !self.misses(read, writer))
            }),
            _ => {
                let sees = self.sees(reads);
                let places = || 0..self.order.len();
                // A write is ordered after everything that its process saw before.
                let follows = |a: usize, b: usize| {
                    self.level.isolation == Isolation::WritesFollowReads
                        && self.transactions.list[self.order[b]].writes()
                        && places().any(|c| sees[a][c] && self.precedes_in_session(c, b))
                };
                places().all(|a| places().all(|b| a < b || !(sees[a][b] || follows(a, b))))
                    && reads.iter().all(|read| {
                        places().all(|writer| !sees[writer][read.reader] || !self.misses(read, writer))
                    })
            }
        }
    }

    /// Returns the writers whose writes a read returned. A list contains the elements of all earlier writers.
    fn read_from(&self, read: &OrderedRead) -> Vec<usize> {
        self.writers[read.key][..read.versions].to_vec()
    }

    /// Returns whether a writer installed a later version than the one that was read.
    fn misses(&self, read: &OrderedRead, writer: usize) -> bool {
        writer != read.reader && self.writers[read.key][read.versions..].contains(&writer)
    }

    fn conflict(&self, a: usize, b: usize) -> bool {
        self.writers.iter().any(|writers| writers.contains(&a) && writers.contains(&b))
    }

    /// Computes the smallest relation that has the properties of the level: `sees[a][b]` is true if b sees a.
    fn sees(&self, reads: &[OrderedRead]) -> Vec<Vec<bool>> {
        let count = self.order.len();
        let mut sees = vec![vec![false; count]; count];
        for read in reads {
            self.read_from(read).into_iter().for_each(|writer| sees[writer][read.reader] = true);
        }

        use Isolation as I;
        let isolation = self.level.isolation;
        let sees_own = !matches!(isolation, I::MonotonicReads | I::MonotonicWrites | I::WritesFollowReads);
        let keeps = matches!(isolation, I::MonotonicReads | I::Pram);
        let in_order = matches!(isolation, I::MonotonicWrites | I::Pram);
        let is_transitive = matches!(isolation, I::Causal | I::ParallelSnapshot);

        // Apply the rules until the relation stops growing.
        loop {
            let before = sees.clone();
            for (a, b) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))) {
                let session = |a: usize, b: usize| self.precedes_in_session(a, b);
                let between = |test: &dyn Fn(usize) -> bool| (0..count).any(test);
                let writes = |a: usize| self.transactions.list[self.order[a]].writes();
                sees[a][b] |= (sees_own && self.must_precede(a, b))
                    || (isolation == I::ParallelSnapshot && a < b && self.conflict(a, b))
                    || (is_transitive && between(&|c| before[a][c] && before[c][b]))
                    || (keeps && between(&|c| before[a][c] && session(c, b)))
                    || (in_order && writes(a) && between(&|c| session(a, c) && before[c][b]))
                    || (isolation == I::WritesFollowReads
                        && between(&|c| {
                            before[a][c] && between(&|d| (c == d || session(c, d)) && before[d][b])
                        }));
            }
            if sees == before {
                return sees;
            }
        }
    }
}

fn written(micro_op: &TxnMicroOp, key: Key) -> Option<Value> {
    match *micro_op {
        TxnMicroOp::Append { key: to, value } if to == key => Some(value),
        _ => None,
    }
}

fn writes(micro_op: &TxnMicroOp, key: Key) -> bool {
    written(micro_op, key).is_some()
}

/// Tries every combination of the possible versions of all reads.
fn any_choice(
    open: &[Vec<OrderedRead>],
    chosen: &mut Vec<OrderedRead>,
    test: &mut dyn FnMut(&[OrderedRead]) -> bool,
) -> bool {
    let Some((next, rest)) = open.split_first() else { return test(chosen) };
    next.iter().any(|&read| {
        chosen.push(read);
        let found = any_choice(rest, chosen, test);
        chosen.pop();
        found
    })
}
