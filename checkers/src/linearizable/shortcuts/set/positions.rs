//! The elements that one read of a set returned.

use std::ops::Range;

/// A set of positions, kept as ranges. Elements get their positions in the order of their additions, so a
/// correct read has few ranges, however many elements it returned.
pub(crate) struct Positions {
    ranges: Vec<Range<usize>>,
    count: usize,
}

impl Positions {
    /// The positions must be in ascending order. They may repeat.
    pub(super) fn from_sorted(positions: &[usize]) -> Positions {
        let runs = positions.chunk_by(|a, b| b - a <= 1);
        let ranges: Vec<_> = runs.map(|run| run[0]..run[run.len() - 1] + 1).collect();
        Positions { count: ranges.iter().map(Range::len).sum(), ranges }
    }

    pub(crate) fn contains(&self, position: usize) -> bool {
        let before = self.ranges.partition_point(|range| range.end <= position);
        self.ranges.get(before).is_some_and(|range| range.start <= position)
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Returns the positions in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        self.ranges.iter().cloned().flatten()
    }

    /// Returns the positions that `other` lacks, in ascending order. The work depends only on the number of
    /// ranges and on the positions that the caller takes.
    pub(super) fn without(&self, other: &Positions) -> impl Iterator<Item = usize> {
        self.ranges.iter().flat_map(|range| {
            let first = other.ranges.partition_point(|cut| cut.end <= range.start);
            let cuts = other.ranges[first..].iter().take_while(|cut| cut.start < range.end);
            let starts = [range.start].into_iter().chain(cuts.clone().map(|cut| cut.end));
            let ends = cuts.map(|cut| cut.start).chain([range.end]);
            starts.zip(ends).flat_map(|(start, end)| start..end)
        })
    }
}
