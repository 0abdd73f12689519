//! Splits strings into the parts that clients appended.
//!
//! Some stores append to strings instead of lists. The strings that clients put or append are called
//! *pieces*. If there is only one way to split the result of a read into pieces, the result is equivalent to
//! a list of pieces. Then the search compares short lists of numbers, and a counterexample can name the
//! missing piece.
//!
//! Each read repeats most of the previous one. The splits of a prefix do not depend on the rest of the
//! string, so only the new part of a read is searched.

use evidence::history::Value;
use rustc_hash::FxHashMap;

/// The ways to split a string.
pub(super) enum Split {
    /// The string contains something that no client wrote.
    Impossible,
    /// There is one way, whose pieces have these numbers.
    Unique(Vec<Value>),
    Ambiguous,
}

/// Splits the results of the reads of one key.
pub(super) struct Splitter<'a> {
    pieces: FxHashMap<&'a [u8], Value>,
    /// The lengths of the pieces, the shortest first.
    lengths: Vec<usize>,
    /// The string that was searched last.
    known: &'a [u8],
    /// The prefixes of `known` that consist of pieces, the shortest first.
    prefixes: Vec<Prefix>,
}

#[derive(Clone, Copy)]
struct Prefix {
    length: usize,
    /// The position of the prefix before the last piece, and this piece. `None` for the empty prefix.
    last: Option<(usize, Value)>,
    /// Whether there are several ways to split the prefix.
    is_ambiguous: bool,
}

impl<'a> Splitter<'a> {
    /// `pieces` has the strings that were put and appended to the key, with their numbers.
    pub(super) fn new(pieces: FxHashMap<&'a [u8], Value>) -> Splitter<'a> {
        let mut lengths: Vec<usize> = pieces.keys().map(|piece| piece.len()).collect();
        lengths.sort_unstable();
        lengths.dedup();

        let empty = Prefix { length: 0, last: None, is_ambiguous: false };
        Splitter { pieces, lengths, known: &[], prefixes: vec![empty] }
    }

    pub(super) fn split(&mut self, text: &'a [u8]) -> Split {
        // A read does not show an empty piece, so no result can be split.
        if self.lengths.first() == Some(&0) {
            return Split::Ambiguous;
        }

        if !self.known.starts_with(text) {
            self.search(text);
        }
        let Ok(mut position) = self.find(text.len()) else { return Split::Impossible };
        if self.prefixes[position].is_ambiguous {
            return Split::Ambiguous;
        }

        let mut pieces = Vec::with_capacity(position);
        while let Some((previous, piece)) = self.prefixes[position].last {
            pieces.push(piece);
            position = previous;
        }
        pieces.reverse();
        Split::Unique(pieces)
    }

    fn find(&self, length: usize) -> Result<usize, usize> {
        self.prefixes.binary_search_by_key(&length, |prefix| prefix.length)
    }

    /// Finds the prefixes of a new string.
    fn search(&mut self, text: &'a [u8]) {
        let common = if text.starts_with(self.known) {
            self.known.len()
        } else {
            text.iter().zip(self.known).take_while(|(new, old)| new == old).count()
        };
        self.known = text;
        self.prefixes.truncate(self.prefixes.partition_point(|prefix| prefix.length <= common));

        let longest = self.lengths.last().copied().unwrap_or(0);
        let mut position = self.prefixes.partition_point(|prefix| prefix.length + longest <= common);
        while let Some(&Prefix { length: start, is_ambiguous, .. }) = self.prefixes.get(position) {
            let ends = self.lengths.iter().map(|length| start + length);
            for end in ends.skip_while(|&end| end <= common).take_while(|&end| end <= text.len()) {
                let Some(&piece) = self.pieces.get(&text[start..end]) else { continue };
                let longer = Prefix { length: end, last: Some((position, piece)), is_ambiguous };
                match self.find(end) {
                    Ok(known) => self.prefixes[known].is_ambiguous = true,
                    Err(place) => self.prefixes.insert(place, longer),
                }
            }
            position += 1;
        }
    }
}
