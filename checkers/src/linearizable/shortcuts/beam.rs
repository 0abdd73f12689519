//! A beam search for a valid order of calls, called a *witness*.
//!
//! A correct object has very many valid orders, and one is enough. Each layer of the beam extends some
//! partial orders, the *prefixes*, by one step, and keeps only the most promising ones. At a dead end, the
//! search returns to an earlier layer, and passes the place with a wider beam. The caller defines the steps.
//!
//! A failed search proves nothing.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::finding::Budget;

/// How hard the search tries. Each dead end raises the level until the search has passed it.
#[derive(Clone, Copy)]
pub(super) struct Level(pub(super) u32);

impl Level {
    const MAX: u32 = 5;

    /// The number of prefixes in a layer.
    pub(super) fn width(self) -> usize {
        4 << (2 * self.0)
    }

    /// The number of layers by which the search goes back.
    fn distance(self) -> usize {
        8 << self.0
    }

    /// The number of prefixes in a layer that may differ only in the timeouts that they have used. Such
    /// differences last forever, so without a limit they would fill the beam.
    pub(super) fn variants(self) -> usize {
        1 << (self.0 / 2)
    }

    /// How many more timeouts a prefix may have used than the best one.
    pub(super) fn spare_timeouts(self) -> usize {
        self.0 as usize
    }
}

/// The number of layers between two checkpoints, and the number of checkpoints that are kept.
const CHECKPOINT_LAYERS: usize = 4;
const CHECKPOINTS_MAX: usize = 128;

/// The work that the search may do, in choices that it tries: for each configuration of the budget, and for
/// each call.
const WORK_PER_CONFIGURATION: u64 = 16;
const WORK_PER_CALL: u64 = 4_000;

/// The work for a new prefix, in choices.
pub(super) const PREFIX_WORK: u64 = 20;

/// The calls of an object, and the steps that order them.
pub(super) trait Layers {
    /// A valid order of some calls.
    type Prefix: Clone;

    /// The level at which the search runs between dead ends.
    const LOWEST_LEVEL: Level;

    fn call_count(&self) -> usize;

    fn layer_count(&self) -> usize;

    fn empty_prefix(&self) -> Self::Prefix;

    /// Extends the prefixes by one step, and returns the best results. Subtracts its choices from `work`.
    fn next_layer(
        &self,
        beam: &[Self::Prefix],
        layer: usize,
        level: Level,
        work: &mut u64,
    ) -> Vec<Self::Prefix>;
}

/// Returns a prefix of the last layer, if the search finds one.
pub(super) fn search<L: Layers>(calls: &L, budget: Budget) -> Option<L::Prefix> {
    let for_calls = WORK_PER_CALL * calls.call_count() as u64;
    let mut work = budget.configurations.saturating_mul(WORK_PER_CONFIGURATION).saturating_add(for_calls);

    let mut beam = vec![calls.empty_prefix()];
    let mut checkpoints = VecDeque::new();
    let mut layer = 0;
    let mut level = L::LOWEST_LEVEL;
    let mut dead_end = 0;
    while layer < calls.layer_count() {
        if work == 0 || budget.is_stopped() {
            return None;
        }
        if layer % CHECKPOINT_LAYERS == 0 {
            checkpoints.push_back((layer, beam.clone()));
            checkpoints.drain(..checkpoints.len().saturating_sub(CHECKPOINTS_MAX));
        }

        beam = calls.next_layer(&beam, layer, level, &mut work);
        if !beam.is_empty() {
            layer += 1;
            if layer > dead_end + CHECKPOINT_LAYERS {
                level = L::LOWEST_LEVEL;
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
    beam.into_iter().next()
}

/// The calls of one step, in order. Prefixes share their common steps.
pub(super) struct Step {
    pub(super) calls: Vec<usize>,
    pub(super) previous: Option<Rc<Step>>,
}

impl Step {
    /// Returns the calls of all steps up to the last one, in order.
    pub(super) fn calls_up_to(last: Option<&Step>) -> Vec<usize> {
        let steps = std::iter::successors(last, |step| step.previous.as_deref());
        let mut calls: Vec<usize> = steps.flat_map(|step| step.calls.iter().rev().copied()).collect();
        calls.reverse();
        calls
    }
}

impl Drop for Step {
    /// A recursion over the steps of a long history would overflow the stack.
    fn drop(&mut self) {
        while let Some(mut step) = self.previous.take().and_then(Rc::into_inner) {
            self.previous = step.previous.take();
        }
    }
}
