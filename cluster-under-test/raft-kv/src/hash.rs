//! The hash function of this crate: 64-bit FNV-1a with a final mixing step.
//!
//! Digests of entries and states are compared between nodes, restarts and builds. The hash function must
//! therefore never change and must not use random state. The hash function detects accidental differences,
//! not deliberate collisions.
//!
//! FNV-1a alone mixes the upper bits of short inputs poorly. The digest of a state is a *sum* of key hashes,
//! in which poorly mixed hashes can cancel out. The finalizer (from MurmurHash3) spreads every input bit over
//! the whole word.

/// The state of a hash calculation.
#[derive(Clone, Copy, Debug)]
pub struct Hasher(u64);

impl Default for Hasher {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher {
    /// Adds bytes without their length. Use [`Hasher::field`] for adjacent fields of variable length.
    #[must_use]
    pub(crate) fn bytes(mut self, bytes: &[u8]) -> Self {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
        self
    }

    /// Adds a number, as eight little-endian bytes.
    #[must_use]
    pub(crate) fn number(self, number: u64) -> Self {
        self.bytes(&number.to_le_bytes())
    }

    /// Adds bytes, preceded by their length, so that `("ab", "c")` and `("a", "bc")` have different hashes.
    #[must_use]
    pub fn field(self, bytes: &[u8]) -> Self {
        self.number(bytes.len() as u64).bytes(bytes)
    }

    /// Returns the hash of everything that was added.
    #[must_use]
    pub fn finish(self) -> u64 {
        let mut hash = self.0;
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        hash ^ (hash >> 33)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_never_changes() {
        // Without the finalizer, the hash of "a" is the published FNV-1a value af63dc4c8601ec8c.
        assert_eq!(Hasher::default().bytes(b"a").0, 0xaf63_dc4c_8601_ec8c);
        assert_eq!(Hasher::default().bytes(b"a").finish(), 0x82a2_a958_a9be_ce5b);
        assert_eq!(Hasher::default().field(b"a").finish(), 0xdea1_3a43_1626_96b9);
        assert_ne!(
            Hasher::default().field(b"ab").field(b"c").finish(),
            Hasher::default().field(b"a").field(b"bc").finish()
        );
    }
}
