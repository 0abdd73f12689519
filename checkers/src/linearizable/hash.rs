//! Hash functions for the values of a workload and for configurations. No attacker chooses these keys.

use std::hash::{BuildHasher, Hasher};

use rustc_hash::FxBuildHasher;

/// Builds [`SequentialHasher`] hashers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BuildSequentialHasher;

/// A hash function for the values of a workload. Most workloads write consecutive numbers, and this function
/// keeps such numbers close to each other in the hash table. So if the table is larger than the CPU caches,
/// most memory accesses are still sequential and not random.
///
/// Each group of 64 consecutive numbers gets a pseudo-random place in the hash table. Within a group, the
/// numbers keep their order.
#[derive(Default)]
pub(crate) struct SequentialHasher(u64);

impl BuildHasher for BuildSequentialHasher {
    type Hasher = SequentialHasher;

    fn build_hasher(&self) -> SequentialHasher {
        SequentialHasher::default()
    }
}

impl Hasher for SequentialHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&byte| self.write_u64(byte.into()));
    }

    fn write_u64(&mut self, word: u64) {
        let group = FxBuildHasher.hash_one(self.0 ^ word >> 6);
        let place = word & 63;
        // Rust's hash tables select the bucket by the low bits of the hash. They use the high bits to
        // distinguish the entries of neighboring buckets.
        self.0 = (group & !63 | place) ^ place << 58;
    }
}

/// Returns a pseudo-random number that depends only on `number`. Each half of the result is computed by the
/// last step of SplitMix64.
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
