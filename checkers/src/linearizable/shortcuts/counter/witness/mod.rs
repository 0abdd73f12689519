//! Looks for a valid order of a counter's calls, called a *witness*, in about linear time.
//!
//! With different amounts, the question contains the subset sum problem, and each timeout doubles the
//! configurations of the general search for the rest of the history. So this module runs a [`beam`] search.
//! Each layer orders one more *observation*, which is a call that returned the value, and the additions
//! before it ([`steps`]).
//!
//! A witness is replayed against the model. A failed search proves nothing.

mod prefix;
mod steps;

use super::sum::Sum;
use crate::finding::Budget;
use crate::linearizable::replay::replay;
use crate::linearizable::shortcuts::beam::{self, Layers, Level};
use crate::model::ModelCall;
use prefix::{Calls, Prefix};
use steps::Extension;

/// The work that the search may do for each place in a layer, in choices that it tries.
const WORK_PER_PLACE: u64 = 4_000;

/// Returns whether the search finds a valid order.
pub(super) fn exists(initial: &Sum, calls: &[ModelCall<Sum>], budget: Budget) -> bool {
    let prepared = Calls::new(initial, calls);
    let Some(prefix) = beam::search(&prepared, budget) else { return false };
    assert!(replay(initial, calls, &prepared.completed(&prefix)), "the witness of a counter can be replayed");
    true
}

impl Layers for Calls {
    type Prefix = Prefix;

    const LOWEST_LEVEL: Level = Level(0);

    fn call_count(&self) -> usize {
        self.list.len()
    }

    fn layer_count(&self) -> usize {
        self.observation_count()
    }

    fn empty_prefix(&self) -> Prefix {
        Prefix::empty(self)
    }

    /// Extends the prefixes by one observation, and returns the best results in the order of their timeouts.
    ///
    /// A timeout can take effect at any later time, so the best prefixes have used the fewest. Among these,
    /// half of the beam has ordered the calls that return soon, and left those that can wait. The other half
    /// has ordered the fewest calls. Each of these rules alone leads into many dead ends on some kind of
    /// history.
    fn next_layer(&self, beam: &[Prefix], layer: usize, level: Level, work: &mut u64) -> Vec<Prefix> {
        let allowed = (WORK_PER_PLACE * level.width() as u64).min(*work);
        let mut extension = Extension::new(self, layer, allowed);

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

        let now = self.time_of_layer(layer);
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
}
