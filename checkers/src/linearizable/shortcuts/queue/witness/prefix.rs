//! The calls of a queue, and valid orders of some of them.
//!
//! A prefix lists its calls in the order of their elements: each enqueue is followed by the dequeue of its
//! element. Such a list requires that
//!
//! - an enqueue takes effect before all later calls,
//! - a dequeue takes effect before all later dequeues, and
//! - a dequeue that found the queue empty takes effect after all earlier calls, and before all later ones.
//!
//! So a call can come next only if it was invoked before any call returned that must follow it.
//!
//! A *timeout* is a call without a reply. Equal timeouts can replace each other once they were invoked, so it
//! is enough to count how many of them a prefix has used. Calls are named by their positions in the input.

use std::rc::Rc;

use evidence::history::{Op, Reply, Time, Value};
use rustc_hash::FxHashMap;

use crate::linearizable::shortcuts::beam::Step;
use crate::model::{ModelCall, Queue};

/// The calls of a queue, prepared for the search. All lists are in the order of the invocations.
pub(super) struct Calls<'a> {
    pub(super) list: &'a [ModelCall<Queue>],
    /// The calls that returned.
    enqueues: Vec<usize>,
    pub(super) dequeues: Vec<usize>,
    /// The enqueues that timed out, grouped by element, and the position of each element's group.
    enqueue_timeouts: Vec<Vec<usize>>,
    groups: FxHashMap<Value, usize>,
    dequeue_timeouts: Vec<usize>,
}

impl<'a> Calls<'a> {
    pub(super) fn new(list: &'a [ModelCall<Queue>]) -> Calls<'a> {
        let mut enqueues = Vec::new();
        let mut dequeues = Vec::new();
        let mut enqueue_timeouts = Vec::new();
        let mut groups = FxHashMap::default();
        let mut dequeue_timeouts = Vec::new();
        for (position, call) in list.iter().enumerate() {
            match (&call.op, call.returned) {
                (Op::Enqueue { .. }, Some(_)) => enqueues.push(position),
                (&Op::Enqueue { value, .. }, None) => {
                    let group = *groups.entry(value).or_insert(enqueue_timeouts.len());
                    enqueue_timeouts.resize(groups.len(), Vec::new());
                    enqueue_timeouts[group].push(position);
                }
                (_, Some(_)) => dequeues.push(position),
                (_, None) => dequeue_timeouts.push(position),
            }
        }
        Calls { list, enqueues, dequeues, enqueue_timeouts, groups, dequeue_timeouts }
    }

    /// Returns the element that a call has enqueued or returned.
    fn element(&self, position: usize) -> Option<Value> {
        match self.list[position] {
            ModelCall { op: Op::Enqueue { value, .. }, .. } => Some(value),
            ModelCall { ret: Some(Reply::Dequeue { value }), .. } => value,
            _ => None,
        }
    }

    fn invoked(&self, position: usize) -> Time {
        self.list[position].invoked
    }

    fn returned(&self, position: usize) -> Time {
        self.list[position].returned.unwrap_or(Time::MAX)
    }
}

/// The enqueues or the dequeues that returned and are not ordered yet.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Remaining {
    /// The calls that were invoked before any of them returned, with their returns, the earliest first.
    open: Vec<(Time, usize)>,
    /// The number of calls that are ordered or open.
    next: usize,
}

impl Remaining {
    /// Returns the time at which the first of the calls returned.
    fn deadline(&self) -> Time {
        self.open.first().map_or(Time::MAX, |&(returned, _)| returned)
    }

    /// Opens the calls that can now come next. `all` has the enqueues or the dequeues.
    fn refill(&mut self, calls: &Calls<'_>, all: &[usize]) {
        while let Some(&position) = all.get(self.next)
            && calls.invoked(position) <= self.deadline()
        {
            let call = (calls.returned(position), position);
            self.open.insert(self.open.partition_point(|&other| other < call), call);
            self.next += 1;
        }
    }

    fn remove(&mut self, calls: &Calls<'_>, all: &[usize], position: usize) {
        self.open.retain(|&(_, other)| other != position);
        self.refill(calls, all);
    }
}

/// A valid order of some calls, after which the queue is empty.
#[derive(Clone)]
pub(super) struct Prefix {
    enqueues: Remaining,
    dequeues: Remaining,
    /// The latest invocation of an ordered call.
    latest: Time,
    /// The sum of the times at which the ordered calls returned, except for the timeouts.
    returns: u128,

    /// The number of ordered timeouts: of each group of enqueues, of the dequeues, and in all.
    used: Rc<[u32]>,
    discarded: usize,
    pub(super) timeouts: usize,

    last: Option<Rc<Step>>,
}

impl Prefix {
    pub(super) fn empty(calls: &Calls<'_>) -> Prefix {
        let mut enqueues = Remaining::default();
        let mut dequeues = Remaining::default();
        enqueues.refill(calls, &calls.enqueues);
        dequeues.refill(calls, &calls.dequeues);

        let used = vec![0; calls.enqueue_timeouts.len()].into();
        Prefix { enqueues, dequeues, latest: 0, returns: 0, used, discarded: 0, timeouts: 0, last: None }
    }

    /// Returns a key that is lower for more promising prefixes. A timeout can take effect at any later time,
    /// so the best prefixes have used the fewest. They have ordered the calls that return soon.
    pub(super) fn rank(&self) -> impl Ord {
        (self.timeouts, self.returns, &self.enqueues, &self.dequeues, self.discarded, &self.used)
    }

    /// Returns whether two prefixes differ at most in the timeouts that they have used.
    pub(super) fn has_same_calls_left(&self, other: &Prefix) -> bool {
        self.enqueues == other.enqueues && self.dequeues == other.dequeues
    }

    /// Returns the dequeues that can come next. Of those with the same result, it returns the one that
    /// returned first, because the others can replace it later.
    pub(super) fn next_dequeues(&self, calls: &Calls<'_>) -> Vec<usize> {
        let mut next: Vec<usize> = self.dequeues.open.iter().map(|&(_, dequeue)| dequeue).collect();
        next.sort_by_key(|&dequeue| calls.element(dequeue));
        next.dedup_by_key(|dequeue| calls.element(*dequeue));
        next
    }

    /// Returns whether a dequeue has found the queue empty, and can do so now.
    pub(super) fn can_find_empty(&self, calls: &Calls<'_>, dequeue: usize) -> bool {
        calls.element(dequeue).is_none()
            && self.latest.max(calls.invoked(dequeue)) <= self.enqueues.deadline()
    }

    /// Returns an enqueue of a dequeue's element that can come next. It is the one that returned first,
    /// because the others can replace it later.
    pub(super) fn source(&self, calls: &Calls<'_>, dequeue: usize) -> Option<usize> {
        let element = calls.element(dequeue)?;
        for &(_, enqueue) in &self.enqueues.open {
            if calls.element(enqueue) == Some(element) && self.can_enqueue(calls, enqueue) {
                return Some(enqueue);
            }
        }

        let group = *calls.groups.get(&element)?;
        let timeout = *calls.enqueue_timeouts[group].get(self.used[group] as usize)?;
        self.can_enqueue(calls, timeout).then_some(timeout)
    }

    /// Returns the enqueue that returned first, and a dequeue that timed out and can take its element now.
    pub(super) fn discard(&self, calls: &Calls<'_>) -> Option<[usize; 2]> {
        let &(_, enqueue) = self.enqueues.open.first()?;
        let &dequeue = calls.dequeue_timeouts.get(self.discarded)?;
        let is_possible =
            self.can_enqueue(calls, enqueue) && calls.invoked(dequeue) <= self.dequeues.deadline();
        is_possible.then_some([enqueue, dequeue])
    }

    fn can_enqueue(&self, calls: &Calls<'_>, enqueue: usize) -> bool {
        calls.invoked(enqueue) <= self.enqueues.deadline().min(self.dequeues.deadline())
    }

    /// Returns this prefix followed by calls that can come next.
    pub(super) fn extended(&self, calls: &Calls<'_>, step: Vec<usize>) -> Prefix {
        let mut next = self.clone();
        for &position in &step {
            let call = &calls.list[position];
            next.latest = next.latest.max(call.invoked);
            next.returns += u128::from(call.returned.unwrap_or(0));
            next.timeouts += usize::from(call.returned.is_none());

            match (&call.op, call.returned) {
                (Op::Enqueue { value, .. }, None) => Rc::make_mut(&mut next.used)[calls.groups[value]] += 1,
                (_, None) => next.discarded += 1,
                (Op::Enqueue { .. }, Some(_)) => next.enqueues.remove(calls, &calls.enqueues, position),
                (_, Some(_)) => next.dequeues.remove(calls, &calls.dequeues, position),
            }
        }
        next.last = Some(Rc::new(Step { calls: step, previous: next.last.take() }));
        next
    }

    /// Returns the calls of a prefix that has all dequeues, followed by the enqueues whose elements stay in
    /// the queue.
    pub(super) fn completed(&self, calls: &Calls<'_>) -> Vec<usize> {
        let mut order = Step::calls_up_to(self.last.as_deref());
        order.extend(self.enqueues.open.iter().map(|&(_, enqueue)| enqueue));
        order.extend(&calls.enqueues[self.enqueues.next..]);
        order
    }
}
