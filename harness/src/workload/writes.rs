//! Writes without any read, for a system that commits requests but has nothing to read back. The consistency
//! checkers then have nothing to judge, but leaders, crashes, availability and recovery are still checked.

use evidence::history::{Op, OpKind};
use rand_pcg::Pcg64Mcg;

use super::{ClientSlot, DEFAULTS, Generator, Workload};

/// The last resort, if the clients support no other workload.
pub(crate) const WRITES: Workload = Workload {
    name: "writes",
    about: "only writes, for a system that has nothing to read; consistency is not checked",
    operation_kinds: &[OpKind::Write],
    generator: || Box::new(Writes(0)),
    ..DEFAULTS
};

/// The last value.
struct Writes(u64);

impl Generator for Writes {
    fn next(&mut self, slot: ClientSlot, _: &mut Pcg64Mcg) -> Op {
        self.0 += 1;
        Op::Write { key: format!("w{}", slot.number), value: self.0 }
    }
}
