//! Looks for a valid order of a queue's calls, called a *witness*, if elements repeat.
//!
//! The general search follows the time, so it must guess the order of concurrent enqueues long before the
//! dequeues show it. This [`beam`] search follows the elements instead. Each layer orders one more dequeue
//! that returned, together with the enqueue of its element, so a [`prefix`] never has elements in the queue.
//! The enqueues of a prefix can lag far behind its dequeues in time. They are interleaved only at the end.
//!
//! A witness is replayed against the model. A failed search proves nothing.

mod prefix;

use evidence::history::{Op, Reply, Time};

use crate::finding::Budget;
use crate::linearizable::replay::replay;
use crate::linearizable::shortcuts::beam::{self, Layers, Level, PREFIX_WORK};
use crate::model::{ModelCall, Queue};
use prefix::{Calls, Prefix};

/// Returns whether the search finds a valid order. The calls must be in the order of their invocations.
pub(super) fn exists(calls: &[ModelCall<Queue>], budget: Budget) -> bool {
    let prepared = Calls::new(calls);
    let Some(prefix) = beam::search(&prepared, budget) else { return false };

    let order = interleaved(calls, prefix.completed(&prepared));
    assert!(replay(&Queue::default(), calls, &order), "the witness of a queue can be replayed");
    true
}

impl Layers for Calls<'_> {
    type Prefix = Prefix;

    /// Among a few different elements, a wrong prefix can last longer than the search can go back. So the
    /// beam must be wide enough to keep a right one without the help of a dead end.
    const LOWEST_LEVEL: Level = Level(1);

    fn call_count(&self) -> usize {
        self.list.len()
    }

    fn layer_count(&self) -> usize {
        self.dequeues.len()
    }

    fn empty_prefix(&self) -> Prefix {
        Prefix::empty(self)
    }

    fn next_layer(&self, beam: &[Prefix], _layer: usize, level: Level, work: &mut u64) -> Vec<Prefix> {
        let mut best = Vec::new();
        let mut timeouts_max = usize::MAX;
        for prefix in beam {
            if prefix.timeouts > timeouts_max {
                break;
            }

            let before = best.len();
            extend(self, prefix.clone(), level, timeouts_max, &mut best);
            *work = work.saturating_sub(PREFIX_WORK * (1 + best.len() - before) as u64);

            // Once the layer is full, a prefix with more timeouts than its worst one has no chance.
            if best.len() >= 2 * level.width() {
                keep_best(&mut best, level);
                timeouts_max = best.get(level.width() - 1).map_or(usize::MAX, |worst| worst.timeouts);
            }
        }
        keep_best(&mut best, level);
        best
    }
}

/// Sorts the prefixes by their rank, and keeps those that fit into a layer.
fn keep_best(prefixes: &mut Vec<Prefix>, level: Level) {
    prefixes.sort_by(|a, b| a.rank().cmp(&b.rank()));
    prefixes.dedup_by(|a, b| a.rank() == b.rank());

    let mut variants = 0;
    prefixes.dedup_by(|prefix, better| {
        variants = if prefix.has_same_calls_left(better) { variants + 1 } else { 0 };
        variants >= level.variants()
    });
    prefixes.truncate(level.width());
}

/// Adds the ways to order one more dequeue after a prefix. Older elements may be in its way, and dequeues
/// that timed out must take these. Each such *discard* can wait until it makes another enqueue available.
fn extend(calls: &Calls<'_>, mut prefix: Prefix, level: Level, timeouts_max: usize, found: &mut Vec<Prefix>) {
    // Without a limit, a wrong prefix could skip to an equal element far ahead, and so hide its dead end.
    let discards_max = level.width() / 4;

    // The dequeues that a discard may still help, each with the source that was tried last.
    let mut waiting: Vec<_> =
        prefix.next_dequeues(calls).into_iter().map(|dequeue| (dequeue, None)).collect();
    for discards in 0.. {
        waiting.retain_mut(|(dequeue, tried)| {
            if prefix.can_find_empty(calls, *dequeue) {
                found.push(prefix.extended(calls, vec![*dequeue]));
                return false;
            }
            if let Some(enqueue) = prefix.source(calls, *dequeue)
                && tried.replace(enqueue) != Some(enqueue)
            {
                found.push(prefix.extended(calls, vec![enqueue, *dequeue]));
            }
            true
        });

        // The enqueues that open later return later, so none is a better source than the oldest one.
        let Some([oldest, timeout]) = prefix.discard(calls) else { return };
        waiting.retain(|&(_, tried)| tried != Some(oldest));
        if waiting.is_empty() || discards == discards_max || prefix.timeouts == timeouts_max {
            return;
        }
        prefix = prefix.extended(calls, vec![oldest, timeout]);
    }
}

/// Sorts calls that are in the order of their elements by the earliest time at which each can take effect.
fn interleaved(calls: &[ModelCall<Queue>], by_element: Vec<usize>) -> Vec<usize> {
    let mut enqueued: Time = 0;
    let mut latest: Time = 0;
    let mut moments = Vec::with_capacity(by_element.len());
    for position in by_element {
        let call = &calls[position];
        latest = latest.max(call.invoked);

        // An enqueue waits for a dequeue only if that has found the queue empty.
        let is_enqueue = matches!(call.op, Op::Enqueue { .. });
        if is_enqueue {
            enqueued = enqueued.max(call.invoked);
        } else if call.ret == Some(Reply::Dequeue { value: None }) {
            enqueued = latest;
        }
        moments.push((if is_enqueue { enqueued } else { latest }, position));
    }

    // At equal times, the calls must stay in the order of their elements.
    moments.sort_by_key(|&(time, _)| time);
    moments.into_iter().map(|(_, position)| position).collect()
}
