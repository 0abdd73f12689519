//! Leader election among clients, as in ZooKeeper's recipe. Candidates form a queue, and the first candidate
//! is the leader until it resigns or its session expires.
//!
//! The checkers verify two rules: the service has at most one leader at a time, and each leader has a higher
//! token than all earlier leaders. A leader whose session has expired still believes that it is the leader
//! until its next request. This wrong belief of a client is a violation only with `--consistency exclusive`.
//! Some leaders send nothing for longer than the session timeout, so that their sessions expire.
//!
//! There is no read operation for elections, so clients of type [`Part::Reader`](super::Part) campaign like
//! all other clients.

use std::collections::HashMap;
use std::time::Duration;

use evidence::history::{Completion, Object, Op, OpKind};
use rand_pcg::Pcg64Mcg;

use super::keys::Keys;
use super::{ClientSlot, DEFAULTS, Generator, Load, Workload};

/// Number of elections in use at the same time. The number is small, so that each election has several
/// candidates.
const KEYS_IN_USE: usize = 4;
/// Number of campaigns in an election before a new election replaces it.
const OPERATIONS_PER_KEY: u32 = 60;
/// One out of 40 leaders becomes silent: the 10th, the 50th, the 90th and so on.
const SILENT_LEADERS: u32 = 40;
const FIRST_SILENT: u32 = 10;
/// Duration for which a silent leader sends nothing. The silence is longer than the session timeout, so that
/// another client can be elected.
const SILENCE: Duration = Duration::from_secs(4);

pub(super) const ELECTION: Workload = Workload {
    name: "election",
    object: Object::Election,
    about: "leader election among clients, with sessions that expire: campaign, resign",
    operation_kinds: &[OpKind::Campaign, OpKind::Resign],
    // Most clients wait in the queue of an election most of the time, so the default rate of operations is
    // low.
    load: Some(Load { concurrency: 12, rate: 60, time_limit_s: 30 }),
    generator: || {
        let keys = Keys::new("e", KEYS_IN_USE, OPERATIONS_PER_KEY);
        Box::new(Candidates { keys, slots: HashMap::new(), leaders: 0 })
    },
    ..DEFAULTS
};

struct Candidates {
    keys: Keys<()>,
    /// For each client slot, the election in which its client is a candidate. If the client is the leader,
    /// also its number in the order of all leaders of the run.
    slots: HashMap<u32, (String, Option<u32>)>,
    leaders: u32,
}

impl Generator for Candidates {
    fn next(&mut self, slot: ClientSlot, rng: &mut Pcg64Mcg) -> Op {
        match self.slots.get(&slot.number).cloned() {
            Some((key, Some(_))) => Op::Resign { key },
            // After a failed campaign, the client must campaign again, because it keeps its place in the
            // queue and the candidates behind it wait.
            Some((key, None)) => Op::Campaign { key },
            None => {
                let key = self.keys.draw(rng).name.clone();
                self.slots.insert(slot.number, (key.clone(), None));
                Op::Campaign { key }
            }
        }
    }

    fn completed(&mut self, slot: ClientSlot, op: &Op, completion: &Completion) {
        match (op, completion) {
            (_, Completion::Fail { .. }) => {}
            (Op::Campaign { key }, Completion::Ok(_)) => {
                self.leaders += 1;
                let leader = (key.clone(), Some(self.leaders));
                self.slots.insert(slot.number, leader);
            }
            _ => {
                self.slots.remove(&slot.number);
            }
        }
    }

    fn silence(&self, slot: ClientSlot) -> Duration {
        let is_silent = |leader: u32| leader % SILENT_LEADERS == FIRST_SILENT;
        let leader = self.slots.get(&slot.number).and_then(|(_, leader)| *leader);
        if leader.is_some_and(is_silent) { SILENCE } else { Duration::ZERO }
    }
}
