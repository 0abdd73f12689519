//! A stable sort that is compiled only once.
//!
//! The standard library compiles its whole algorithm again for every call of `sort_by_key`. These copies were about a tenth
//! of the code of the checkers. Only inner loops need their speed.

use std::cmp::Ordering;

/// Sorts slices outside of inner loops.
pub trait OrderBy<T> {
    /// Has the same result as [`slice::sort_by_key`].
    fn order_by<K: Ord>(&mut self, key: impl Fn(&T) -> K);
}

impl<T> OrderBy<T> for [T] {
    fn order_by<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        let sources = sorted_positions(self.len(), &|a, b| key(&self[a]).cmp(&key(&self[b])));
        permute(sources, &mut |a, b| self.swap(a, b));
    }
}

fn sorted_positions(length: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..length).collect();
    positions.sort_by(|&a, &b| compare(a, b));
    positions
}

/// Moves the element at `sources[i]` to `i`, by following each cycle of the permutation.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swap(position, source);
            position = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OrderBy;

    proptest::proptest! {
        #[test]
        fn agrees_with_the_standard_library(mut ours: Vec<u8>) {
            let mut theirs = ours.clone();
            ours.order_by(|number| number % 16);
            theirs.sort_by_key(|number| number % 16);
            assert_eq!(ours, theirs);
        }
    }
}
