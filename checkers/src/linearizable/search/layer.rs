//! A set of configurations of the linearizability search. The set drops a configuration if another
//! configuration makes it unnecessary (*subsumes* it).
//!
//! Each configuration is stored as a row of 64-bit words. The first word of a row contains the state of the
//! object and the *trail*, which refers to the order of the calls. The other words of a row contain one bit
//! for each open call. The bit is set if the call is already in the order. All rows of a set are in one
//! vector. A small set is searched row by row, and a larger set has a hash index.

use std::hash::Hasher;

use rustc_hash::FxHasher;

/// Bit masks that determine how two rows are compared.
#[derive(Clone, Debug, Default)]
pub(super) struct Masks {
    /// The bits that form the *key* of a row, together with its state. Only rows with equal keys are
    /// compared.
    pub(super) key: Vec<u64>,
    /// The bits of pure calls (calls that do not change the state). Row A subsumes row B only if A contains
    /// all pure calls of B.
    pub(super) pure: Vec<u64>,
    /// The bits of calls that never returned. Row A subsumes row B only if B contains every call that never
    /// returned and that A contains. Every such call that can still be added to B can then also be added to
    /// A.
    pub(super) unreturned: Vec<u64>,
    /// Whether comparisons of rows ignore the pure calls, which is unsound. Only tests set this flag, to
    /// check that they detect an unsound reduction.
    pub(super) ignore_pure: bool,
}

const NONE: u32 = u32::MAX;
/// Replaces the state of a row after another row has subsumed it.
const DEAD: u32 = u32::MAX;
/// The maximum number of rows in a set without a hash index.
const SCANNED_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Layer {
    words: usize,
    rows: Vec<u64>,
    /// For each row, the next older row with the same key.
    next: Vec<u32>,
    /// A hash table with open addressing that contains the newest row of each key. The table is empty for
    /// small sets.
    index: Vec<u32>,
    alive: usize,
}

pub(super) fn head(state: u32, trail: u32) -> u64 {
    u64::from(state) | u64::from(trail) << 32
}

pub(super) fn state_of(row: &[u64]) -> u32 {
    row[0] as u32
}

pub(super) fn trail_of(row: &[u64]) -> u32 {
    (row[0] >> 32) as u32
}

impl Layer {
    /// Removes all rows. `words` is the number of words that each new row has for the bits of calls.
    pub(super) fn clear(&mut self, words: usize) {
        self.words = words;
        self.rows.clear();
        self.next.clear();
        self.alive = 0;
        // Do not reuse the hash index, because it may be much larger than the next set. Clearing a large
        // index for each small set would take longer than the work on the rows.
        self.index = Vec::new();
    }

    pub(super) fn alive(&self) -> usize {
        self.alive
    }

    pub(super) fn bytes(&self) -> u64 {
        (self.rows.capacity() * 8 + self.next.capacity() * 4 + self.index.capacity() * 4) as u64
    }

    pub(super) fn row(&self, index: u32) -> &[u64] {
        let stride = self.words + 1;
        &self.rows[index as usize * stride..][..stride]
    }

    pub(super) fn is_dead(&self, index: u32) -> bool {
        state_of(self.row(index)) == DEAD
    }

    /// Returns all rows that no other row subsumes.
    pub(super) fn iter(&self) -> impl Iterator<Item = &[u64]> {
        self.rows.chunks_exact(self.words + 1).filter(|row| state_of(row) != DEAD)
    }

    /// Returns the rows for modification. The caller may change the bits that are not compared. The caller
    /// may change other bits only if it changes them in all rows in the same way.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut [u64]> {
        self.rows.chunks_exact_mut(self.words + 1).filter(|row| state_of(row) != DEAD)
    }

    /// Extends each row to `words` words for the bits of calls.
    pub(super) fn widen(&mut self, words: usize) {
        let mut rows = Vec::with_capacity(self.rows.len() / (self.words + 1) * (words + 1));
        for row in self.rows.chunks_exact(self.words + 1) {
            rows.extend_from_slice(row);
            rows.extend(std::iter::repeat_n(0, words - self.words));
        }
        self.rows = rows;
        self.words = words;
    }

    pub(super) fn set_trail(&mut self, index: u32, trail: u32) {
        let stride = self.words + 1;
        let first = &mut self.rows[index as usize * stride];
        *first = head(*first as u32, trail);
    }

    /// Adds a row unless another row subsumes it. Removes the rows that the new row subsumes.
    ///
    /// Row A subsumes row B if all these conditions hold:
    ///
    /// - both rows have the same state and contain the same completed updates,
    /// - row A contains all pure calls of row B,
    /// - row B contains all calls of row A that never returned.
    ///
    /// It is sound to drop a subsumed row B. Every order that continues from B can also continue from A,
    /// without the pure calls that A already contains.
    pub(super) fn insert(&mut self, row: &[u64], masks: &Masks) -> Option<u32> {
        let fresh = u32::try_from(self.next.len()).expect("the budget ends a search before 2³² rows");

        let mut slot = None;
        let mut newest = NONE;
        if self.index.is_empty() {
            for other in 0..fresh {
                if self.has_key_of(other, row, masks) && self.compare(other, row, masks) {
                    return None;
                }
            }
        } else {
            let found = self.find(row, masks);
            newest = self.index[found];
            slot = Some(found);
            let mut other = newest;
            while other != NONE {
                if self.compare(other, row, masks) {
                    return None;
                }
                other = self.next[other as usize];
            }
        }

        self.rows.extend_from_slice(row);
        self.next.push(newest);
        self.alive += 1;
        if let Some(slot) = slot {
            self.index[slot] = fresh;
        }

        let count = self.next.len();
        if count > SCANNED_MAX && 2 * count > self.index.len() {
            self.reindex(masks);
        }
        Some(fresh)
    }

    /// Compares a new row with an old row of the same key. Returns whether the old row subsumes the new row.
    /// Removes the old row if the new row subsumes it.
    fn compare(&mut self, other: u32, row: &[u64], masks: &Masks) -> bool {
        let old = self.row(other);
        if state_of(old) == DEAD {
            return false;
        }

        let mut old_subsumes = true;
        let mut new_subsumes = true;
        for word in 0..self.words {
            let old = old[word + 1];
            let new = row[word + 1];
            if !masks.ignore_pure {
                let pure = masks.pure[word];
                old_subsumes &= new & !old & pure == 0;
                new_subsumes &= old & !new & pure == 0;
            }
            let unreturned = masks.unreturned[word];
            old_subsumes &= old & !new & unreturned == 0;
            new_subsumes &= new & !old & unreturned == 0;
        }

        if !old_subsumes && new_subsumes {
            let stride = self.words + 1;
            self.rows[other as usize * stride] = head(DEAD, 0);
            self.alive -= 1;
        }
        old_subsumes
    }

    fn has_key_of(&self, other: u32, row: &[u64], masks: &Masks) -> bool {
        let old = self.row(other);
        state_of(old) == state_of(row)
            && old[1..].iter().zip(&row[1..]).zip(&masks.key).all(|((old, new), key)| (old ^ new) & key == 0)
    }

    /// Returns the position of the newest row with this key in the hash index, or a free position if no row
    /// has this key. The newest row of a key is never subsumed, because only a newer row with the same key
    /// could subsume it.
    fn find(&self, row: &[u64], masks: &Masks) -> usize {
        let mut hasher = FxHasher::default();
        hasher.write_u32(state_of(row));
        for (word, key) in row[1..].iter().zip(&masks.key) {
            hasher.write_u64(word & key);
        }
        let wrap = self.index.len() - 1;
        let mut position = hasher.finish() as usize & wrap;
        loop {
            let other = self.index[position];
            if other == NONE || self.has_key_of(other, row, masks) {
                return position;
            }
            position = (position + 1) & wrap;
        }
    }

    fn reindex(&mut self, masks: &Masks) {
        self.index = vec![NONE; (4 * self.next.len()).next_power_of_two()];
        self.next.fill(NONE);
        for row in 0..u32::try_from(self.next.len()).expect("the budget ends a search before 2³² rows") {
            if self.is_dead(row) {
                continue;
            }
            let bits = self.row(row).to_vec();
            let position = self.find(&bits, masks);
            self.next[row as usize] = self.index[position];
            self.index[position] = row;
        }
    }
}
