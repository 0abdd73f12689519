//! Splits strings into the parts that clients appended.
//!
//! Some stores append to strings instead of lists. The strings that clients put or append are called
//! *pieces*. If there is only one way to split the result of a read into pieces, the result is equivalent to
//! a list of pieces. Then the search compares short lists of numbers, and a counterexample can name the
//! missing piece.

use std::collections::{BTreeSet, HashSet};

/// The strings that were put and appended to one key.
#[derive(Default)]
pub(super) struct Pieces {
    texts: HashSet<String>,
    lengths: BTreeSet<usize>,
    /// Whether a client wrote an empty string. A read does not show an empty piece, so no result can be
    /// split.
    has_empty: bool,
}

/// The number of ways in which the end of a string can be split.
#[derive(Clone, Copy, PartialEq)]
enum Ways {
    None,
    /// There is one way, and its first piece has this length in bytes.
    One(usize),
    Several,
}

impl Pieces {
    pub(super) fn add(&mut self, piece: &str) {
        self.has_empty |= piece.is_empty();
        self.texts.insert(piece.to_owned());
        self.lengths.insert(piece.len());
    }

    /// Splits a string into pieces. A string that cannot be split contains something that no client wrote,
    /// and is returned as a whole, so that the read remains a violation. Returns `None` if there are several
    /// ways.
    pub(super) fn split<'t>(&self, text: &'t str) -> Option<Vec<&'t str>> {
        if self.has_empty {
            return None;
        }

        // Working backwards, find the ways to split the rest of the string from each position. A single way
        // is stored as the length of its first piece.
        let bytes = text.len();
        let mut ways = vec![Ways::None; bytes + 1];
        // There is one way to split the empty string: into no pieces.
        ways[bytes] = Ways::One(0);
        for start in (0..bytes).rev().filter(|&start| text.is_char_boundary(start)) {
            for &length in self.lengths.range(..=bytes - start) {
                let is_piece = text.get(start..start + length).is_some_and(|part| self.texts.contains(part));
                if is_piece && ways[start + length] != Ways::None {
                    ways[start] = match (ways[start], ways[start + length]) {
                        (Ways::None, Ways::One(_)) => Ways::One(length),
                        _ => Ways::Several,
                    };
                }
            }
        }
        if ways[0] == Ways::None {
            return Some(vec![text]);
        }

        let mut pieces = Vec::new();
        let mut start = 0;
        while start < bytes {
            let Ways::One(length) = ways[start] else { return None };
            pieces.push(&text[start..start + length]);
            start += length;
        }
        Some(pieces)
    }
}
