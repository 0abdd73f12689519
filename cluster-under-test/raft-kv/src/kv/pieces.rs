//! The keys of a store, divided into pieces. Clones of the store share these pieces.
//!
//! A snapshot is encoded from a clone of the store, while the store continues to change. Cloning a million
//! keys would take as long as encoding them, and would block the loop that sends heartbeats. A clone of the
//! store therefore contains only references to the pieces. A piece is copied when one of its keys changes
//! while a clone still uses it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

use super::KeyValue;

/// The maximum number of keys in a piece. With this limit, copying a piece takes a few microseconds, and a
/// million keys need a few thousand pieces.
const PIECE_KEYS_MAX: usize = 512;

type Piece = BTreeMap<Vec<u8>, KeyValue>;

/// The keys with their values, revisions and versions (as in etcd), in order.
#[derive(Clone, Debug, Default)]
pub(super) struct SharedPieces {
    /// The pieces, by the start of their key range. The range of a piece ends where the range of the next
    /// piece starts.
    pieces: BTreeMap<Vec<u8>, Arc<Piece>>,
}

impl SharedPieces {
    pub(super) fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.pieces.range::<[u8], _>(up_to(key)).next_back()?.1.get(key)
    }

    pub(super) fn insert(&mut self, key: Vec<u8>, entry: KeyValue) -> Option<KeyValue> {
        if self.pieces.is_empty() {
            self.pieces.insert(Vec::new(), Arc::default());
        }
        let found = self.pieces.range_mut::<[u8], _>(up_to(&key)).next_back();
        let (_, piece) = found.expect("the first piece begins before every key");
        let piece = Arc::make_mut(piece);
        let before = piece.insert(key, entry);
        if piece.len() > PIECE_KEYS_MAX {
            let middle = piece.keys().nth(PIECE_KEYS_MAX / 2).expect("it has more").clone();
            let upper = piece.split_off(&middle);
            self.pieces.insert(middle, Arc::new(upper));
        }
        before
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<KeyValue> {
        let (from, piece) = self.pieces.range_mut::<[u8], _>(up_to(key)).next_back()?;
        let removed = Arc::make_mut(piece).remove(key);
        if piece.is_empty() && !from.is_empty() {
            let from = from.clone();
            self.pieces.remove(&from);
        }
        removed
    }

    /// Returns the keys from `first` to `upper`. `upper` must not be before `first`.
    pub(super) fn range<'k, 'b>(
        &'k self,
        first: &'b [u8],
        upper: Bound<&'b [u8]>,
    ) -> impl Iterator<Item = (&'k Vec<u8>, &'k KeyValue)> + use<'k, 'b> {
        let begins = self.pieces.range::<[u8], _>(up_to(first)).next_back();
        let from = begins.map_or(Bound::Unbounded, |(from, _)| Bound::Included(from.as_slice()));
        let pieces = self.pieces.range::<[u8], _>((from, upper));
        pieces.flat_map(move |(_, piece)| piece.range::<[u8], _>((Bound::Included(first), upper)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Vec<u8>, &KeyValue)> {
        self.pieces.values().flat_map(|piece| piece.iter())
    }
}

/// Returns the bounds of all pieces that start at or before `key`. If the store contains `key`, the last of
/// these pieces contains it.
fn up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

impl PartialEq for SharedPieces {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for SharedPieces {}

/// The pieces are serialized as one map, so that the encoding does not depend on the division into pieces.
impl Serialize for SharedPieces {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let keys = self.pieces.values().map(|piece| piece.len()).sum();
        let mut map = serializer.serialize_map(Some(keys))?;
        self.iter().try_for_each(|(key, entry)| map.serialize_entry(key, entry))?;
        map.end()
    }
}

impl FromIterator<(Vec<u8>, KeyValue)> for SharedPieces {
    fn from_iter<I: IntoIterator<Item = (Vec<u8>, KeyValue)>>(entries: I) -> Self {
        let mut pieces = SharedPieces::default();
        entries.into_iter().for_each(|(key, entry)| drop(pieces.insert(key, entry)));
        pieces
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(number: u16) -> Vec<u8> {
        format!("{number:05}").into_bytes()
    }

    fn entry(version: i64) -> KeyValue {
        KeyValue { version, ..KeyValue::default() }
    }

    #[test]
    fn a_change_copies_one_piece_and_leaves_the_copy_as_it_was() {
        let mut keys: SharedPieces = (0..50_000).map(|number| (key(number), entry(1))).collect();
        let copy = keys.clone();
        let before = copy.iter().map(|(_, entry)| entry.version).sum::<i64>();
        keys.insert(key(7), entry(2));
        keys.remove(&key(8));
        let shared = keys.pieces.iter().filter(|(from, piece)| Arc::ptr_eq(piece, &copy.pieces[*from]));
        assert_eq!((keys.pieces.len() - shared.count(), keys.pieces.len() > 100), (1, true));
        assert_eq!((copy.get(&key(7)), copy.get(&key(8))), (Some(&entry(1)), Some(&entry(1))));
        assert_eq!(copy.iter().map(|(_, entry)| entry.version).sum::<i64>(), before);
    }

    proptest! {
        /// This test uses few keys, so that pieces become empty, and many changes, so that pieces are split.
        #[test]
        fn pieces_are_one_map(
            changes in prop::collection::vec((0..3_000_u16, any::<bool>()), 0..4_000),
            first in 0..3_000_u16,
            length in 0..3_000_u16,
        ) {
            let mut pieces = SharedPieces::default();
            let mut map = BTreeMap::new();
            for (version, (number, puts)) in (0..).zip(changes) {
                let key = key(number);
                if puts {
                    prop_assert_eq!(pieces.insert(key.clone(), entry(version)), map.insert(key, entry(version)));
                } else {
                    prop_assert_eq!(pieces.remove(&key), map.remove(&key));
                }
            }
            prop_assert!(pieces.iter().eq(map.iter()));
            prop_assert_eq!(postcard::to_vec(&pieces), postcard::to_vec(&map));
            let (first, last) = (key(first), key(first + length));
            for upper in [Bound::Unbounded, Bound::Included(&last[..]), Bound::Excluded(&last[..])] {
                let expected = map.range::<[u8], _>((Bound::Included(&first[..]), upper));
                prop_assert!(pieces.range(&first, upper).eq(expected));
            }
            prop_assert_eq!(pieces.get(&first), map.get(&first));
        }
    }
}
