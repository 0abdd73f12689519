//! Leases that are renewed for the whole run, like those of a service registry. A client obtains a new lease
//! only after its lease has ended. Renewals may not reach the log, so every fifth client obtains a new lease
//! each time. The checker `leases` verifies that no lease ends early.

use std::collections::HashMap;

use evidence::history::{Completion, Object, Op, OpKind, Reply};
use rand_pcg::Pcg64Mcg;

use super::{ClientSlot, DEFAULTS, Generator, Load, Workload};

pub(super) const LEASE: Workload = Workload {
    name: "lease",
    object: Object::Lease,
    about: "one lease per client, which it renews for the whole run: renew",
    operation_kinds: &[OpKind::Renew],
    load: Some(Load { concurrency: 10, rate: 50, time_limit_s: 30 }),
    generator: || Box::new(Leases(HashMap::new())),
    ..DEFAULTS
};

/// The number of leases of each slot that have ended or were abandoned.
struct Leases(HashMap<u32, u32>);

impl Generator for Leases {
    fn next(&mut self, slot: ClientSlot, _: &mut Pcg64Mcg) -> Op {
        Op::Renew { key: format!("lease{}-{}", slot.number, self.0.entry(slot.number).or_default()) }
    }

    fn completed(&mut self, slot: ClientSlot, _: &Op, completion: &Completion) {
        *self.0.entry(slot.number).or_default() +=
            u32::from(slot.number % 5 == 4 || *completion == Completion::Ok(Reply::Expired));
    }
}
