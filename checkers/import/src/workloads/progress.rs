//! Finds reads that contradict each other about the progress of several keys.
//!
//! The values of each key only move forward, from one level to the next. If a read saw a lower level of a key than another
//! read, it must come before the other read. The reads have a common order if and only if these relations have no cycle:
//!
//! ```text
//! read 1   x = 1, y = nil       x must have changed before y
//! read 2   x = nil, y = 1       y must have changed before x
//! ```
//!
//! To keep the graph small, each level of a key is a node between the reads of this level and the reads of the next one.

use checkers::client::graph::Graph;

/// The number of cycles that [`KeyReads::contradictions`] returns at most.
const CYCLES_MAX: usize = 10;

/// The reads of several keys.
#[derive(Default)]
pub(super) struct KeyReads {
    /// The level of each key that the read saw, as positions in `levels`.
    seen: Vec<Vec<usize>>,
    /// The levels of all keys. The levels of a key follow each other.
    levels: Vec<KeyLevel>,
    /// The read that must come after each read for another reason, for example the next one of the same process.
    next: Vec<Option<usize>>,
}

#[derive(Default)]
struct KeyLevel {
    key: usize,
    reads: Vec<usize>,
}

/// A step of a contradiction: the read must come before the read of the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Precedence {
    pub(super) read: usize,
    /// The key of which the next read saw a higher level; `None` if both reads belong to one process.
    pub(super) key: Option<usize>,
}

impl KeyReads {
    /// Adds the number of levels of the next key. Returns the position of its first level.
    pub(super) fn add_key(&mut self, levels: usize) -> usize {
        let first = self.levels.len();
        let key = self.levels.last().map_or(0, |level| level.key + 1);
        self.levels.extend((0..levels).map(|_| KeyLevel { key, reads: Vec::new() }));
        first
    }

    /// Adds a read with the positions of the levels that it saw. `previous` is a read that must come before this one.
    pub(super) fn add_read(&mut self, seen: Vec<usize>, previous: Option<usize>) {
        let read = self.seen.len();
        for &level in &seen {
            self.levels[level].reads.push(read);
        }
        self.seen.push(seen);
        self.next.push(None);
        if let Some(previous) = previous {
            self.next[previous] = Some(read);
        }
    }

    /// Returns contradictions that have no read in common. Each is a short cycle that begins with its first read.
    pub(super) fn contradictions(&self) -> Vec<Vec<Precedence>> {
        // The nodes are the reads and, after them, the levels.
        let reads = self.seen.len();
        let mut graph = Graph::new(reads + self.levels.len());
        for (read, seen) in self.seen.iter().enumerate() {
            seen.iter().for_each(|&level| graph.add(read, reads + level, Some(self.levels[level].key)));
            self.next[read].into_iter().for_each(|next| graph.add(read, next, None));
        }
        for (node, pair) in
            (reads..).zip(self.levels.windows(2)).filter(|(_, pair)| pair[0].key == pair[1].key)
        {
            pair[1].reads.iter().copied().chain([node + 1]).for_each(|next| graph.add(node, next, None));
        }
        let cycle = |component: &Vec<usize>| {
            let first_reads = graph
                .cycle(component, |_| true, &mut { u64::MAX })?
                .into_iter()
                .filter(|step| step.from < reads);
            let mut steps: Vec<_> =
                first_reads.map(|step| Precedence { read: step.from, key: step.reason }).collect();
            let first = (0..steps.len()).min_by_key(|&position| steps[position].read)?;
            steps.rotate_left(first);
            Some(steps)
        };
        graph.components(|_| true).iter().take(CYCLES_MAX).filter_map(cycle).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the contradictions of reads of keys with four levels.
    fn contradictions(reads: &[[usize; 3]]) -> Vec<Vec<Precedence>> {
        let mut graph = KeyReads::default();
        let first: Vec<usize> = (0..3).map(|_| graph.add_key(4)).collect();
        for read in reads {
            graph.add_read(read.iter().zip(&first).map(|(level, first)| first + level).collect(), None);
        }
        graph.contradictions()
    }

    #[test]
    fn a_contradiction_is_a_short_cycle() {
        assert!(contradictions(&[[0, 0, 0], [3, 0, 1], [3, 2, 1], [3, 3, 3]]).is_empty());
        let found = contradictions(&[[0, 0, 0], [1, 0, 0], [0, 1, 0], [1, 1, 1]]);
        assert_eq!(found, [[Precedence { read: 1, key: Some(1) }, Precedence { read: 2, key: Some(0) }]]);
    }

    #[test]
    fn reads_have_an_order_unless_two_contradict_each_other() {
        // All reads see all keys here. Then a cycle always contains two reads that contradict each other.
        for number in 0..20_000_usize {
            let digit = |position: u32| number.wrapping_mul(2_654_435_761) >> (2 * position + 4) & 3;
            let reads: Vec<[usize; 3]> =
                (0..3).map(|read| [0, 1, 2].map(|key| digit(3 * read + key))).collect();
            let exceeds = |a: &[usize; 3], b: &[usize; 3]| a.iter().zip(b).any(|(a, b)| a > b);
            let contradict = reads.iter().any(|a| reads.iter().any(|b| exceeds(a, b) && exceeds(b, a)));
            assert_eq!(!contradictions(&reads).is_empty(), contradict, "{reads:?}");
        }
    }
}
