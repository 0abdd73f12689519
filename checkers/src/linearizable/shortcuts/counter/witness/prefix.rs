//! The calls of a counter, and valid orders of some of them.
//!
//! A call is *open* if it is not ordered yet, although a call that was invoked later is. A *timeout* is an
//! addition without a reply. Timeouts with the same amount can replace each other once they are open, so it
//! is enough to count how many of them an order has used.

use std::collections::BTreeMap;
use std::rc::Rc;

use evidence::history::Time;

use super::super::sum::{Sum, SumReply};
use crate::linearizable::shortcuts::beam::Step;
use crate::model::ModelCall;

/// The position of a call in [`Calls::list`].
pub(super) type CallId = usize;

pub(super) struct Call {
    /// The position of the call in the input.
    position: usize,
    pub(super) invoked: Time,
    /// `Time::MAX` for a timeout.
    pub(super) returned: Time,
    /// 0 for a read.
    pub(super) amount: i128,
    /// The value that the counter must have before an observation.
    pub(super) needs: Option<i128>,
}

/// The timeouts with one amount, in the order of their invocations.
pub(super) struct Timeouts {
    pub(super) amount: i128,
    pub(super) calls: Vec<CallId>,
}

/// The calls of a counter, prepared for the search.
pub(super) struct Calls {
    initial: i128,
    /// All calls, in the order of their invocations.
    pub(super) list: Vec<Call>,
    /// The groups of timeouts, the lowest amount first.
    pub(super) timeouts: Vec<Timeouts>,
    /// The times at which the observations returned, the earliest first.
    returns: Vec<Time>,
    /// The order of the observations, if their values show it because the counter only increases.
    pub(super) order: Option<Vec<CallId>>,
}

/// A valid order of some calls. No other call returned before one of them was invoked.
#[derive(Clone)]
pub(super) struct Prefix {
    pub(super) value: i128,
    /// The first call that was invoked after all ordered calls.
    pub(super) next: CallId,
    /// The open calls except the timeouts, in the order of their returns.
    pub(super) open: Vec<CallId>,
    /// The number of ordered timeouts in each group, and in all.
    pub(super) used: Rc<[usize]>,
    pub(super) timeouts: usize,
    /// The number of the other ordered calls, and the sum of the times at which they returned.
    pub(super) returns: (i128, i128),
    pub(super) last: Option<Rc<Step>>,
}

impl Prefix {
    pub(super) fn empty(calls: &Calls) -> Prefix {
        let used = vec![0; calls.timeouts.len()].into();
        Prefix {
            value: calls.initial,
            next: 0,
            open: Vec::new(),
            used,
            timeouts: 0,
            returns: (0, 0),
            last: None,
        }
    }

    /// Returns a key that is lower for more promising prefixes, and equal only for equivalent ones.
    pub(super) fn rank(&self, now: Time) -> impl Ord {
        let (count, sum) = self.returns;
        let time_to_spare = sum - count * i128::from(now);
        (self.timeouts, time_to_spare, self.next, &self.open, &self.used)
    }

    /// Returns whether two prefixes differ at most in the timeouts that they have used.
    pub(super) fn has_same_calls_left(&self, other: &Prefix) -> bool {
        (self.value, self.next, &self.open) == (other.value, other.next, &other.open)
    }
}

impl Calls {
    pub(super) fn new(initial: &Sum, calls: &[ModelCall<Sum>]) -> Calls {
        // A counter that only decreases is mirrored, so that it only increases.
        let decreases = |call: &ModelCall<Sum>| call.op.amount() <= 0;
        let sign = if calls.iter().all(decreases) { -1 } else { 1 };

        let mut list = Vec::with_capacity(calls.len());
        for (position, call) in calls.iter().enumerate() {
            let amount = sign * call.op.amount();
            let needs = match call.ret {
                Some(SumReply::Value(after)) => Some(sign * after - amount),
                Some(SumReply::Added) | None => None,
            };
            let returned = call.returned.unwrap_or(Time::MAX);
            list.push(Call { position, invoked: call.invoked, returned, amount, needs });
        }
        list.sort_by_key(|call| call.invoked);

        let mut timeouts: BTreeMap<i128, Vec<CallId>> = BTreeMap::new();
        for (id, call) in list.iter().enumerate().filter(|(_, call)| call.returned == Time::MAX) {
            timeouts.entry(call.amount).or_default().push(id);
        }
        let timeouts = timeouts.into_iter().map(|(amount, calls)| Timeouts { amount, calls }).collect();

        let mut observations: Vec<CallId> = (0..list.len()).filter(|&id| list[id].needs.is_some()).collect();
        let mut returns: Vec<Time> = observations.iter().map(|&id| list[id].returned).collect();
        returns.sort_unstable();

        let order = list.iter().all(|call| call.amount >= 0).then(|| {
            observations.sort_by_key(|&id| (list[id].needs, list[id].amount));
            observations
        });
        Calls { initial: sign * initial.0, list, timeouts, returns, order }
    }

    pub(super) fn observation_count(&self) -> usize {
        self.returns.len()
    }

    /// Returns the time by which one more observation than this number must have taken effect.
    pub(super) fn time_of_layer(&self, observations: usize) -> Time {
        self.returns[observations]
    }

    /// Returns the order of a prefix that has all observations, followed by the remaining additions that
    /// returned. The result has positions in the input.
    pub(super) fn completed(&self, prefix: &Prefix) -> Vec<usize> {
        let mut order = Step::calls_up_to(prefix.last.as_deref());

        let mut open = prefix.open.clone();
        open.sort_unstable();
        order.extend(open);
        order.extend((prefix.next..self.list.len()).filter(|&id| self.list[id].returned != Time::MAX));
        order.into_iter().map(|id| self.list[id].position).collect()
    }
}
