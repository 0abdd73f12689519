//! The search engine that keeps sets of configurations (just-in-time linearization). A *call* is an operation
//! in the search. A *configuration* consists of a state and the set of calls that are already in the order.
//! The engine processes invocations and returns in time order, and keeps every configuration that is
//! consistent with all returns so far.
//!
//! This engine proves quickly that no valid order exists, because it does not backtrack. It stops at the
//! first return after which no configuration is left. The number of configurations in memory depends on the
//! number of operations that are open at the same time, not on the length of the history.
//!
//! A call is *open* between its invocation and its return. When a call returns, the engine appends open calls
//! to every configuration until the configuration contains the returned call. The engine drops a
//! configuration if this is impossible. The engine compares complete configurations, not only their hashes.
//! So a hash collision cannot hide a valid order.

use super::dense::{Dense, INITIAL, RegisterEffect};
use super::future::FutureNeeds;
use super::layer::{Layer, Masks, head, state_of, trail_of};
use super::porcupine::TurnResult;
use super::reductions::{Reduction, Reductions};
use crate::finding::Budget;
use crate::model::Model;

const NONE: u32 = u32::MAX;

/// The number of configurations that the engine adds to its budget for each [`LONG_CALLS`] calls of the
/// history. Without these additional configurations, the engine might use up its budget on an easy history
/// only because the history is long.
const FREE_CONFIGURATIONS: u64 = 2_048;
const LONG_CALLS: u64 = 64;

/// The work of extending one configuration, as a multiple of the work of processing one event.
const EXPANSION_COST: u64 = 8;

pub(super) struct Sets<'d, 'a, M: Model> {
    dense: &'d Dense<'a, M>,
    budget: Budget,
    reductions: Reductions,
    /// The position of the next event.
    event: usize,
    /// The open call in each slot; [`NONE`] if the slot is free. A *slot* is the position of the bit that
    /// represents an open call in a configuration.
    slots: Vec<u32>,
    free: Vec<u32>,
    slot_of: Vec<u32>,
    masks: Masks,
    /// A bit mask of the slots of all open calls that will return and can change the state.
    updates: Vec<u64>,
    /// A bit mask of the slots of all open pure calls (calls that do not change the state).
    pure: Vec<u64>,
    /// The slots of the calls that never returned, grouped by the effect of the calls. The oldest call of a
    /// group comes first.
    unreturned: Vec<(RegisterEffect, Vec<u32>)>,
    future: FutureNeeds,
    configurations: u64,
    current: Layer,
    /// Configurations that do not contain the returned call yet.
    visited: Layer,
    /// Configurations that contain the returned call.
    complete: Layer,
    /// The configurations in `visited` that are not extended yet, as row numbers.
    stack: Vec<u32>,
    /// The slot of the returned call while the engine extends configurations; otherwise `None`.
    closing: Option<u32>,
    trails: OrderTree,
    longest: Vec<u32>,
    scratch: Buffers,
}

#[derive(Default)]
struct Buffers {
    row: Vec<u64>,
    next: Vec<u64>,
    candidates: Vec<u32>,
    dead_stores: Vec<u32>,
    added: Vec<u32>,
}

fn has(row: &[u64], slot: u32) -> bool {
    row[slot as usize / 64 + 1] >> (slot % 64) & 1 == 1
}

fn add(row: &mut [u64], slot: u32) {
    row[slot as usize / 64 + 1] |= 1 << (slot % 64);
}

/// Returns the slots whose bits are set in the mask but not in the row.
fn missing<'r>(mask: &'r [u64], row: &'r [u64]) -> impl Iterator<Item = u32> + 'r {
    (0_u32..).zip(mask.iter().zip(&row[1..])).flat_map(|(word, (mask, row))| {
        let mut left = mask & !row;
        std::iter::from_fn(move || {
            let bit = (left != 0).then(|| left.trailing_zeros())?;
            left &= left - 1;
            Some(64 * word + bit)
        })
    })
}

impl<'d, 'a, M: Model> Sets<'d, 'a, M> {
    pub(super) fn new(dense: &'d Dense<'a, M>, budget: Budget, reductions: Reductions) -> Self {
        let mut current = Layer::default();
        current.clear(0);
        let masks = Masks { ignore_pure: reductions.breaks(Reduction::Antichain), ..Masks::default() };
        current.insert(&[head(INITIAL, NONE)], &masks);

        Sets {
            dense,
            budget,
            reductions,
            event: 0,
            slots: Vec::new(),
            free: Vec::new(),
            slot_of: vec![NONE; dense.calls.len()],
            masks,
            updates: Vec::new(),
            pure: Vec::new(),
            unreturned: Vec::new(),
            future: FutureNeeds::new(dense),
            configurations: 0,
            current,
            visited: Layer::default(),
            complete: Layer::default(),
            stack: Vec::new(),
            closing: None,
            trails: OrderTree::default(),
            longest: Vec::new(),
            scratch: Buffers::default(),
        }
    }

    /// Continues the search. `work` is the maximum amount of work: processing one event costs 1, and
    /// extending one configuration costs [`EXPANSION_COST`].
    pub(super) fn run(&mut self, mut work: u64) -> TurnResult {
        if self.budget.is_stopped() {
            self.remember_longest();
            return TurnResult::OutOfBudget;
        }
        if self.event == 0
            && self.reductions.has(Reduction::LastWriter)
            && self.future.has_value_due_before_any_write()
        {
            return TurnResult::Refuted;
        }

        let allowance = self.dense.calls.len() as u64 / LONG_CALLS * FREE_CONFIGURATIONS;
        while work > 0 {
            if self.configurations > self.budget.configurations.saturating_add(allowance)
                || self.bytes() > self.budget.bytes
            {
                self.remember_longest();
                return TurnResult::OutOfBudget;
            }

            // While a return is being processed, the configurations on the stack are extended before the next
            // event is read.
            if let Some(slot) = self.closing {
                work = work.saturating_sub(EXPANSION_COST);
                if let Some(row) = self.stack.pop() {
                    if !self.visited.is_dead(row) {
                        self.extend_row(row, slot);
                    }
                } else if self.complete.alive() == 0 {
                    self.remember_longest();
                    return TurnResult::Refuted;
                } else {
                    self.closing = None;
                    std::mem::swap(&mut self.current, &mut self.complete);
                    self.end_return(slot);
                }
                continue;
            }

            work -= 1;
            let Some(&event) = self.dense.events.get(self.event) else {
                let row = self.current.iter().next().expect("a set without configurations ends the search");
                return TurnResult::Found(self.trails.order(trail_of(row)));
            };
            self.event += 1;
            if event.is_multiple_of(2) {
                self.invoke(event / 2);
            } else {
                self.begin_return(self.slot_of[event as usize / 2]);
            }
        }
        TurnResult::Searching
    }

    /// Returns the number of configurations that the search has tried.
    pub(super) fn configurations(&self) -> u64 {
        self.configurations
    }

    /// Returns a long valid order of some of the calls, which is used to explain the result.
    pub(super) fn longest(&self) -> &[u32] {
        &self.longest
    }

    /// Returns the call whose return the engine processed last.
    pub(super) fn last_return(&self) -> Option<u32> {
        self.dense.events[..self.event].iter().rev().find(|event| *event % 2 == 1).map(|event| event / 2)
    }

    fn bytes(&self) -> u64 {
        self.current.bytes()
            + self.visited.bytes()
            + self.complete.bytes()
            + self.trails.bytes()
            + self.dense.state_bytes()
            + (self.slot_of.len() * 4 + self.stack.capacity() * 4) as u64
    }

    fn remember_longest(&mut self) {
        let visited = self.visited.iter().last();
        let current = self.current.iter().last();
        if let Some(row) = visited.or(current) {
            self.longest = self.trails.order(trail_of(row));
        }
    }

    fn is_eager(&self, call: usize) -> bool {
        self.reductions.has(Reduction::EagerPure) && self.dense.calls[call].is_pure
    }

    fn invoke(&mut self, call: u32) {
        let index = call as usize;
        self.future.invoke(self.dense, index);
        let slot = self.take_slot(call);
        let (word, bit) = (slot as usize / 64, 1 << (slot % 64));

        let antichain = self.reductions.has(Reduction::Antichain);
        if self.dense.calls[index].never_returned() {
            self.add_unreturned(index, slot);
            if antichain {
                self.masks.unreturned[word] |= bit;
            }
        } else if self.is_eager(index) {
            self.pure[word] |= bit;
            if antichain {
                self.masks.pure[word] |= bit;
            }

            // Add the pure call to every configuration in which the model allows the call. Adding a pure call
            // early is sound, because in every valid order, the call can be moved forward to this position.
            // The pure call does not change the state, and no remaining call has to come before it.
            let dense = self.dense;
            let trails = &mut self.trails;
            for row in self.current.iter_mut() {
                if dense.after(state_of(row), index).is_some() {
                    add(row, slot);
                    row[0] = head(state_of(row), trails.push(trail_of(row), call));
                }
            }
        } else {
            self.updates[word] |= bit;
        }

        self.masks.key[word] |= bit & !(self.masks.pure[word] | self.masks.unreturned[word]);
    }

    fn take_slot(&mut self, call: u32) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            let slot = u32::try_from(self.slots.len()).expect("the number of calls fits in 32 bits");
            self.slots.push(NONE);
            slot
        });
        let words = self.slots.len().div_ceil(64);
        if words > self.updates.len() {
            let masks = &mut self.masks;
            for mask in
                [&mut self.updates, &mut self.pure, &mut masks.key, &mut masks.pure, &mut masks.unreturned]
            {
                mask.resize(words, 0);
            }
            self.current.widen(words);
        }
        self.slots[slot as usize] = call;
        self.slot_of[call as usize] = slot;
        slot
    }

    fn free_slot(&mut self, slot: u32) {
        let (word, bit) = (slot as usize / 64, 1 << (slot % 64));
        let masks = &mut self.masks;
        for mask in
            [&mut self.updates, &mut self.pure, &mut masks.key, &mut masks.pure, &mut masks.unreturned]
        {
            mask[word] &= !bit;
        }
        self.slot_of[self.slots[slot as usize] as usize] = NONE;
        self.slots[slot as usize] = NONE;
        self.free.push(slot);
    }

    fn add_unreturned(&mut self, call: usize, slot: u32) {
        let effect = self.dense.calls[call].effect;
        let merge_identical = self.reductions.has(Reduction::Identical) && effect != RegisterEffect::Opaque;
        match self.unreturned.iter_mut().find(|(other, _)| merge_identical && *other == effect) {
            Some((_, slots)) => slots.push(slot),
            None => self.unreturned.push((effect, vec![slot])),
        }
    }

    fn begin_return(&mut self, slot: u32) {
        if self.current.iter().all(|row| has(row, slot)) {
            self.end_return(slot);
            return;
        }
        let words = self.updates.len();
        self.visited.clear(words);
        self.complete.clear(words);
        self.closing = Some(slot);
        for row in self.current.iter() {
            if has(row, slot) {
                self.complete.insert(row, &self.masks);
            } else if let Some(index) = self.visited.insert(row, &self.masks) {
                self.stack.push(index);
            }
        }
    }

    /// Frees the slot of the returned call, because all configurations now contain this call. Also frees the
    /// slot of each call that never returned, if all configurations contain the call.
    fn end_return(&mut self, slot: u32) {
        self.clear_slot(slot);
        if !self.unreturned.is_empty() {
            let mut used_by_all = vec![u64::MAX; self.updates.len()];
            for row in self.current.iter() {
                for (all, word) in used_by_all.iter_mut().zip(&row[1..]) {
                    *all &= word;
                }
            }
            let mut used_up = Vec::new();
            for (_, slots) in &mut self.unreturned {
                let is_used = |slot: u32| used_by_all[slot as usize / 64] >> (slot % 64) & 1 == 1;
                used_up.extend(slots.extract_if(.., |slot| is_used(*slot)));
            }
            self.unreturned.retain(|(_, slots)| !slots.is_empty());
            for slot in used_up {
                self.clear_slot(slot);
            }
        }
        self.collect_trails();
    }

    fn collect_trails(&mut self) {
        if !self.trails.is_full() {
            return;
        }
        let mut trails: Vec<u32> = self.current.iter().map(trail_of).collect();
        self.trails.collect(&mut trails);
        for (row, trail) in self.current.iter_mut().zip(trails) {
            row[0] = head(state_of(row), trail);
        }
    }

    fn clear_slot(&mut self, slot: u32) {
        for row in self.current.iter_mut() {
            row[slot as usize / 64 + 1] &= !(1 << (slot % 64));
        }
        self.free_slot(slot);
    }

    /// Extends the configuration in `row`: for each open call that may come next, creates a new configuration
    /// that also contains this call. `target` is the slot of the returned call.
    fn extend_row(&mut self, row: u32, target: u32) {
        let mut scratch = std::mem::take(&mut self.scratch);
        scratch.row.clear();
        scratch.row.extend_from_slice(self.visited.row(row));
        let state = state_of(&scratch.row);

        scratch.candidates.clear();
        scratch.candidates.extend(missing(&self.updates, &scratch.row));
        scratch.dead_stores.clear();
        if self.is_dead_end(state, &scratch) {
            scratch.candidates.retain(|&slot| self.dense.calls[self.slots[slot as usize] as usize].is_pure);
        } else {
            self.split_off_dead_stores(&mut scratch);
            self.drop_identical(&mut scratch);
            if scratch.dead_stores.contains(&target) {
                let last = scratch.dead_stores.len() - 1;
                let dead_stores = std::mem::take(&mut scratch.dead_stores);
                self.try_row(&mut scratch, &dead_stores[..last], dead_stores[last], target);
                scratch.dead_stores = dead_stores;
            }
            self.add_unreturned_candidates(state, &mut scratch);
        }

        let candidates = std::mem::take(&mut scratch.candidates);
        let dead_stores = std::mem::take(&mut scratch.dead_stores);
        for &slot in &candidates {
            // Only a plain write may follow dead stores (writes whose values no call needs), because a plain
            // write does not depend on the current value.
            let first: &[u32] =
                if matches!(self.effect(slot), RegisterEffect::Write(_)) { &dead_stores } else { &[] };
            self.try_row(&mut scratch, first, slot, target);
        }

        scratch.candidates = candidates;
        scratch.dead_stores = dead_stores;
        self.scratch = scratch;
    }

    /// Extends the configuration in `scratch.row` by the calls in the slots `first`, and then by the call in
    /// `slot`.
    fn try_row(&mut self, scratch: &mut Buffers, first: &[u32], slot: u32, target: u32) {
        let call = |slot: u32| self.slots[slot as usize];
        let state = state_of(&scratch.row);
        let Some(after) = self.dense.after(state, call(slot) as usize) else { return };

        scratch.next.clone_from(&scratch.row);
        scratch.added.clear();
        for &slot in first.iter().chain([&slot]) {
            add(&mut scratch.next, slot);
            scratch.added.push(call(slot));
        }

        if after != state || !first.is_empty() {
            // Copy the missing bits of a word before the inner loop, because this loop changes the row.
            for word in 0..self.pure.len() {
                let mut left = self.pure[word] & !scratch.next[word + 1];
                while left != 0 {
                    let slot = 64 * u32::try_from(word).expect("the number of slots fits in 32 bits")
                        + left.trailing_zeros();
                    left &= left - 1;
                    if self.dense.after(after, call(slot) as usize).is_some() {
                        add(&mut scratch.next, slot);
                        scratch.added.push(call(slot));
                    }
                }
            }
        }

        // A configuration that contains the returned call is complete. Any other new configuration must be
        // extended further.
        scratch.next[0] = head(after, 0);
        let is_complete = has(&scratch.next, target);
        let layer = if is_complete { &mut self.complete } else { &mut self.visited };
        if let Some(index) = layer.insert(&scratch.next, &self.masks) {
            let before = trail_of(&scratch.row);
            let trail = scratch.added.iter().fold(before, |trail, &call| self.trails.push(trail, call));
            layer.set_trail(index, trail);
            self.configurations += 1;
            if !is_complete {
                self.stack.push(index);
            }
        }
    }

    fn effect(&self, slot: u32) -> RegisterEffect {
        self.dense.calls[self.slots[slot as usize] as usize].effect
    }

    /// Returns whether the next call must not overwrite the current value. This is the case if a future call
    /// needs the value and no call can write the value again before the future call returns. Only pure calls
    /// can then come next.
    ///
    /// Excluding all other calls is sound, because after an overwrite, no call could restore the value in
    /// time.
    fn is_dead_end(&self, state: u32, scratch: &Buffers) -> bool {
        if self.dense.values == 0
            || !self.reductions.has(Reduction::LastWriter)
            || !self.future.is_due_before_next_write(state)
        {
            return false;
        }
        let writes = |slot: u32| self.effect(slot).writes() == Some(state);
        let unreturned = self.unreturned.iter().flat_map(|(_, slots)| slots);
        let broken = self.reductions.breaks(Reduction::LastWriter);
        !scratch.candidates.iter().any(|&slot| writes(slot))
            && (broken || !unreturned.into_iter().any(|&slot| !has(&scratch.row, slot) && writes(slot)))
    }

    /// Moves dead stores out of the candidates for the next call. A *dead store* is a plain write that
    /// returns and whose value no open or future call needs, not even a compare-and-set that never returned.
    /// The engine appends all open dead stores at once, directly before the next plain write. If the returned
    /// call is a dead store, the engine appends all open dead stores immediately.
    ///
    /// Delaying dead stores is sound, because in every valid order, a dead store can be moved to the place
    /// directly before the next plain write. No call in between needs the value of the dead store, and the
    /// plain write overwrites this value.
    ///
    /// If any failed compare-and-set did not return the current value, no write counts as a dead store. The
    /// value of a dead store might be the reason why the compare-and-set failed.
    fn split_off_dead_stores(&self, scratch: &mut Buffers) {
        if self.dense.values == 0 || self.dense.has_differs || !self.reductions.has(Reduction::DeadStores) {
            return;
        }
        let Buffers { row, candidates, dead_stores, .. } = scratch;
        let broken = self.reductions.breaks(Reduction::DeadStores);
        let is_value_needed = |value: u32| {
            let needs_value = |slot: u32| self.effect(slot).needs() == Some(value);
            self.future.is_needed(value)
                || missing(&self.pure, row).any(needs_value)
                || missing(&self.updates, row).any(needs_value)
                || !broken && self.unreturned.iter().any(|(effect, _)| effect.needs() == Some(value))
        };
        let is_dead_store =
            |slot: u32| matches!(self.effect(slot), RegisterEffect::Write(value) if !is_value_needed(value));
        dead_stores.extend(candidates.iter().copied().filter(|&slot| is_dead_store(slot)));
        if !dead_stores.is_empty() {
            candidates.retain(|slot| !dead_stores.contains(slot));
        }
    }

    /// Keeps only one of several candidates for the next call that have the same effect: the candidate that
    /// returns first.
    ///
    /// Dropping the other candidates is sound. Suppose that call A returns no later than call B, but that a
    /// valid order contains B here and A later. Calls A and B can be exchanged, because they have the same
    /// effect. Real time allows the exchange, because every call that must come after B must also come after
    /// A.
    fn drop_identical(&self, scratch: &mut Buffers) {
        if self.dense.values == 0 || !self.reductions.has(Reduction::Identical) {
            return;
        }
        let returned = |slot: u32| self.dense.calls[self.slots[slot as usize] as usize].returned;
        let broken = self.reductions.breaks(Reduction::Identical);
        let candidates = &mut scratch.candidates;
        let mut kept = 0;
        for index in 0..candidates.len() {
            let slot = candidates[index];
            match (0..kept).find(|&other| self.effect(candidates[other]) == self.effect(slot)) {
                Some(other) if (returned(slot) < returned(candidates[other])) != broken => {
                    candidates[other] = slot;
                }
                Some(_) => {}
                None => {
                    candidates[kept] = slot;
                    kept += 1;
                }
            }
        }
        candidates.truncate(kept);
    }

    /// Adds calls that never returned to the candidates for the next call. From each group of calls with the
    /// same effect, adds the oldest unused call if this call changes the current state. If a candidate that
    /// returns has the same effect, adds no call of the group. The reason is the same as in
    /// [`Self::drop_identical`], because a call that never returned counts as returning after all other
    /// calls.
    fn add_unreturned_candidates(&self, state: u32, scratch: &mut Buffers) {
        let merge_identical = self.reductions.has(Reduction::Identical) && self.dense.values > 0;
        let completed = scratch.candidates.len();
        for (effect, slots) in &self.unreturned {
            let changes_nothing = match *effect {
                RegisterEffect::Swap { from, to } => from != state || to == state,
                // A write of the current value changes nothing, unless dead stores come directly before the
                // write.
                RegisterEffect::Write(value) => value == state && scratch.dead_stores.is_empty(),
                RegisterEffect::Read(_) | RegisterEffect::Differs(_) | RegisterEffect::Opaque => false,
            };
            if changes_nothing
                || merge_identical
                    && scratch.candidates[..completed].iter().any(|&slot| self.effect(slot) == *effect)
            {
                continue;
            }
            scratch.candidates.extend(slots.iter().find(|&&slot| !has(&scratch.row, slot)));
        }
    }
}

/// The orders of the calls in all configurations, stored as a tree. Each node of the tree contains a call and
/// refers to the node of the previous call. The orders share nearly all of their nodes, so the tree is not
/// much larger than the history.
#[derive(Default)]
pub(super) struct OrderTree {
    nodes: Vec<(u32, u32)>,
    /// The number of nodes that triggers the next garbage collection.
    collect_at: usize,
}

/// The minimum number of nodes for a garbage collection.
const TRAILS_MIN: usize = 1 << 16;

impl OrderTree {
    pub(super) fn push(&mut self, before: u32, call: u32) -> u32 {
        let node = u32::try_from(self.nodes.len()).expect("the budget ends a search before 2³² nodes");
        self.nodes.push((call, before));
        node
    }

    pub(super) fn order(&self, mut trail: u32) -> Vec<u32> {
        let mut order = Vec::new();
        while trail != NONE {
            let (call, before) = self.nodes[trail as usize];
            order.push(call);
            trail = before;
        }
        order.reverse();
        order
    }

    pub(super) fn bytes(&self) -> u64 {
        self.nodes.capacity() as u64 * 8
    }

    /// Returns whether a garbage collection would free much memory.
    pub(super) fn is_full(&self) -> bool {
        self.nodes.len() >= self.collect_at.max(TRAILS_MIN)
    }

    /// Removes the nodes that are not part of any of the given orders. Updates the references to the orders.
    pub(super) fn collect(&mut self, trails: &mut [u32]) {
        // Mark the nodes that the orders reach.
        let mut moved = vec![NONE; self.nodes.len()];
        for &trail in &*trails {
            let mut trail = trail;
            while trail != NONE && moved[trail as usize] == NONE {
                moved[trail as usize] = 0;
                trail = self.nodes[trail as usize].1;
            }
        }

        // Move the marked nodes to the front, and record their new positions.
        let mut kept: u32 = 0;
        for node in 0..self.nodes.len() {
            if moved[node] == NONE {
                continue;
            }
            moved[node] = kept;
            let (call, before) = self.nodes[node];
            let before = if before == NONE { NONE } else { moved[before as usize] };
            self.nodes[kept as usize] = (call, before);
            kept += 1;
        }
        self.nodes.truncate(kept as usize);

        for trail in trails.iter_mut().filter(|trail| **trail != NONE) {
            *trail = moved[*trail as usize];
        }
        self.collect_at = 2 * self.nodes.len();
    }
}
