//! Looks for a valid order of a counter's calls, called a *witness*, in about linear time.
//!
//! With different amounts, the question contains the subset sum problem, and each timeout doubles the
//! configurations of the general search for the rest of the history. But a correct counter has very many
//! valid orders, and one is enough. So this module runs a beam search. Each layer of the beam orders one more
//! *observation*, which is a call that returned the value, and the additions before it ([`steps`]). Only the
//! most promising partial orders are kept. At a dead end, the search returns to an earlier layer, and passes
//! the place with a wider beam.
//!
//! A witness is replayed against the model. A failed search proves nothing.

mod prefix;
mod steps;

use std::collections::VecDeque;

use super::sum::Sum;
use crate::finding::Budget;
use crate::linearizable::replay::replay;
use crate::model::ModelCall;
use prefix::{Calls, Prefix};
use steps::Extension;

/// How hard the search tries. Each dead end raises the level until the search has passed it.
#[derive(Clone, Copy)]
struct Level(u32);

impl Level {
    const MAX: u32 = 5;

    /// The number of prefixes in a layer.
    fn width(self) -> usize {
        4 << (2 * self.0)
    }

    /// The number of layers by which the search goes back.
    fn distance(self) -> usize {
        8 << self.0
    }

    /// The number of prefixes in a layer that may differ only in the timeouts that they have used. Such
    /// differences last forever, so without a limit they would fill the beam.
    fn variants(self) -> usize {
        1 << (self.0 / 2)
    }

    /// How many more timeouts a prefix may have used than the best one.
    fn spare_timeouts(self) -> usize {
        self.0 as usize
    }
}

/// The number of layers between two checkpoints, and the number of checkpoints that are kept.
const CHECKPOINT_LAYERS: usize = 4;
const CHECKPOINTS_MAX: usize = 128;

/// The work that the search may do, in choices that it tries: for each configuration of the budget, for each
/// call, and for each place in a layer.
const WORK_PER_CONFIGURATION: u64 = 16;
const WORK_PER_CALL: u64 = 4_000;
const WORK_PER_PLACE: u64 = 4_000;

/// Returns whether the search finds a valid order.
pub(super) fn exists(initial: &Sum, calls: &[ModelCall<Sum>], budget: Budget) -> bool {
    let Some(order) = search(&Calls::new(initial, calls), budget) else { return false };
    assert!(replay(initial, calls, &order), "the witness of a counter can be replayed");
    true
}

fn search(calls: &Calls, budget: Budget) -> Option<Vec<usize>> {
    let for_calls = WORK_PER_CALL * calls.len() as u64;
    let mut work = budget.configurations.saturating_mul(WORK_PER_CONFIGURATION).saturating_add(for_calls);

    let mut beam = vec![calls.empty_prefix()];
    let mut checkpoints = VecDeque::new();
    let mut layer = 0;
    let mut level = Level(0);
    let mut dead_end = 0;
    while layer < calls.observation_count() {
        if work == 0 || budget.is_stopped() {
            return None;
        }
        if layer % CHECKPOINT_LAYERS == 0 {
            checkpoints.push_back((layer, beam.clone()));
            checkpoints.drain(..checkpoints.len().saturating_sub(CHECKPOINTS_MAX));
        }

        beam = next_layer(calls, &beam, layer, level, &mut work);
        if !beam.is_empty() {
            layer += 1;
            if layer > dead_end + CHECKPOINT_LAYERS {
                level = Level(0);
            }
            continue;
        }

        if level.0 == Level::MAX {
            return None;
        }
        level.0 += 1;
        dead_end = dead_end.max(layer);
        let kept = checkpoints.partition_point(|(earlier, _)| earlier + level.distance() <= dead_end);
        checkpoints.truncate(kept.max(1));
        (layer, beam) = checkpoints.pop_back().expect("the first layer has a checkpoint");
    }
    Some(calls.completed(&beam[0]))
}

/// Extends the prefixes by one observation, and returns the best results in the order of their timeouts.
///
/// A timeout can take effect at any later time, so the best prefixes have used the fewest. Among these, half
/// of the beam has ordered the calls that return soon, and left those that can wait. The other half has
/// ordered the fewest calls. Each of these rules alone leads into many dead ends on some kind of history.
fn next_layer(calls: &Calls, beam: &[Prefix], layer: usize, level: Level, work: &mut u64) -> Vec<Prefix> {
    let allowed = (WORK_PER_PLACE * level.width() as u64).min(*work);
    let mut extension = Extension::new(calls, layer, allowed);

    let mut timeouts = beam[0].timeouts;
    let mut timeouts_max = usize::MAX;
    while timeouts <= timeouts_max && extension.work > 0 && extension.found.len() < level.width() {
        extension.wants_timeouts = false;
        for prefix in beam.iter().take_while(|prefix| prefix.timeouts <= timeouts) {
            extension.extend(prefix, timeouts - prefix.timeouts, 4 * level.width());
        }
        if !extension.wants_timeouts && beam.iter().all(|prefix| prefix.timeouts <= timeouts) {
            break;
        }
        if !extension.found.is_empty() {
            timeouts_max = timeouts_max.min(timeouts + level.spare_timeouts());
        }
        timeouts += 1;
    }
    *work -= allowed - extension.work;

    let now = calls.time_of_layer(layer);
    let mut found = extension.found;
    found.sort_unstable_by(|a, b| a.rank(now).cmp(&b.rank(now)));
    found.dedup_by(|a, b| a.rank(now) == b.rank(now));

    let mut variants = 0;
    found.dedup_by(|prefix, better| {
        variants = if prefix.has_same_calls_left(better) { variants + 1 } else { 0 };
        variants >= level.variants()
    });

    if let Some(others) = found.get_mut(level.width() / 2..) {
        others.sort_by_key(|prefix| (prefix.timeouts, prefix.returns.0));
    }
    found.truncate(level.width());
    found
}
