//! Fast hash functions for keys that no attacker chooses: the values of a workload and internal numbers.
//!
//! The hash function of the standard library resists collision attacks, but is several times slower. A collision in
//! these hash functions costs time but does not change a verdict.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher};

/// A hash map that uses [`Mix`].
pub(crate) type FastMap<K, V> = HashMap<K, V, BuildMix>;

/// Builds [`Mix`] hashers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BuildMix;

/// A hash function that multiplies each word by an odd constant and combines the two halves of the product by XOR.
#[derive(Default)]
pub(crate) struct Mix(u64);

impl BuildHasher for BuildMix {
    type Hasher = Mix;

    fn build_hasher(&self) -> Mix {
        Mix(0)
    }
}

impl Hasher for Mix {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write_isize(&mut self, word: isize) {
        self.write_u64(word.cast_unsigned() as u64);
    }

    fn write_u128(&mut self, word: u128) {
        // All 128-bit keys are random numbers, so it is sufficient to combine their halves by XOR.
        self.write_u64((word >> 64) as u64 ^ word as u64);
    }

    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.0.rotate_left(23) ^ word ^ 0x9e37_79b9_7f4a_7c15)
            .wrapping_mul(0xd6e8_feb8_6659_fd93);
        self.0 = (product >> 64) as u64 ^ product as u64;
    }
}

/// Builds [`Near`] hashers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BuildNear;

/// A hash function for the values of a workload. Most workloads write consecutive numbers, and this function keeps such
/// numbers close to each other in the hash table. So if the table is larger than the processor caches, most memory
/// accesses are still sequential and not random.
///
/// Each group of 64 consecutive numbers gets a pseudo-random place in the hash table. Within a group, the numbers keep
/// their order.
#[derive(Default)]
pub(crate) struct Near(Mix);

impl BuildHasher for BuildNear {
    type Hasher = Near;

    fn build_hasher(&self) -> Near {
        Near::default()
    }
}

impl Hasher for Near {
    fn finish(&self) -> u64 {
        self.0.finish()
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    fn write_u64(&mut self, word: u64) {
        self.0.write_u64(word >> 6);
        let place = word & 63;
        // Rust's hash tables select the bucket by the low bits of the hash. They use the high bits to distinguish the
        // entries of neighboring buckets.
        self.0.0 = (self.0.0 & !63 | place) ^ place << 58;
    }
}

/// Returns a pseudo-random number that depends only on `number`. Each half of the result is computed by the last step
/// of SplitMix64.
pub(crate) fn scatter(number: u64) -> u128 {
    let mix = |seed: u64| {
        let mut mixed = seed;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    let step = number.wrapping_mul(2).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let next = step.wrapping_add(0x9e37_79b9_7f4a_7c15).wrapping_mul(0xd134_2543_de82_ef95);
    u128::from(mix(step)) << 64 | u128::from(mix(next))
}
