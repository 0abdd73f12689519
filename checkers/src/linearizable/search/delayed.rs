//! The search engine that delays the writes of a register. It finds valid orders of long histories in which
//! many clients write few different values. It cannot prove that no valid order exists.
//!
//! Like the engine in [`super::breadth_first`], this engine processes invocations and returns in time
//! order, and keeps a set of configurations. There are two differences:
//!
//! - The set is small. If it has too many configurations, the engine drops the configurations in which the
//!   most work remains. If no configuration is left, the engine returns to an earlier event and continues
//!   with a larger set.
//! - An open call can be inserted into the *past* of a configuration: directly before the last plain write in
//!   the order. A plain write that returns can nearly always be inserted there, because the last plain write
//!   overwrites its value. The register then keeps its current value. The calls that need the inserted value
//!   and were open at that time are inserted after the insertion, without any cost.
//!
//! The caller replays the order, so a mistake in this engine cannot cause a wrong verdict.

use std::collections::HashSet;
use std::hash::Hasher;

use rustc_hash::{FxBuildHasher, FxHasher};

use super::breadth_first::OrderTree;
use super::dense::{Dense, DenseCall, INITIAL, RegisterEffect};
use super::future::FutureNeeds;
use super::porcupine::TurnResult;
use crate::finding::Budget;
use crate::model::Model;

const NONE: u32 = u32::MAX;

/// The maximum numbers of configurations in the set. After each failure, the engine uses the next number.
const WIDTHS: [usize; 6] = [2, 8, 32, 128, 512, 2_048];

/// The number of events between two stored moments of the search, and the maximum number of stored moments.
const MOMENT_EVENTS: usize = 128;
const MOMENTS_MAX: usize = 34;

/// The maximum number of open calls that never returned and write the same value, and of all open
/// compare-and-sets. The engine ignores extra calls that never returned.
const UNRETURNED_MAX: usize = 32;

/// The maximum number of different values. Every stored moment contains lists for all values.
const VALUES_MAX: usize = 256;

/// Marks a call in a trail that was inserted before the last plain write.
const PAST: u32 = 1 << 31;

/// A state and the open calls that are already in the order.
#[derive(Clone)]
struct DelayedConfiguration {
    state: u32,
    trail: u32,
    /// For each 64 slots, two words with one bit for each slot. The bit in the first word is set if the call
    /// is in the order. The bit in the second word is set if the call was invoked after the last plain write
    /// in the order.
    bits: Vec<u64>,
}

impl DelayedConfiguration {
    fn has(&self, slot: u32) -> bool {
        self.bits[slot as usize / 64 * 2] >> (slot % 64) & 1 == 1
    }

    fn is_recent(&self, slot: u32) -> bool {
        self.bits[slot as usize / 64 * 2 + 1] >> (slot % 64) & 1 == 1
    }

    fn set(&mut self, slot: u32, is_ordered: bool, is_recent: bool) {
        let (word, bit) = (slot as usize / 64 * 2, 1 << (slot % 64));
        for (word, value) in [(word, is_ordered), (word + 1, is_recent)] {
            self.bits[word] = if value { self.bits[word] | bit } else { self.bits[word] & !bit };
        }
    }
}

pub(super) struct Delayed<'d, 'a, M: Model> {
    dense: &'d Dense<'a, M>,
    budget: Budget,
    configurations: u64,
    slot_of: Vec<u32>,
    trails: OrderTree,
    now: Frontier,
    /// Earlier moments, the oldest first.
    earlier: Vec<Frontier>,
    /// The index in [`WIDTHS`] of the current maximum number of configurations.
    width: usize,
    /// The position of the latest event at which no configuration was left.
    failed_at: usize,
}

/// The state of the search between two events.
#[derive(Clone)]
struct Frontier {
    /// The position of the next event.
    event: usize,
    current: Vec<DelayedConfiguration>,
    /// The open call in each slot.
    slots: Vec<u32>,
    free: Vec<u32>,
    /// The slots of the open plain writes of each value. The call that returns first comes first.
    writes: Vec<Vec<u32>>,
    /// The slots of the open compare-and-sets. The call that returns first comes first.
    swaps: Vec<u32>,
    /// The slots of the open reads of each value.
    reads: Vec<Vec<u32>>,
    /// The slots of the open calls that require any value except one.
    differs: Vec<u32>,
    /// For each 64 slots, a mask of the calls that must be added to the order, and a mask of the writes whose
    /// values may still be useful.
    masks: Vec<(u64, u64)>,
    future: FutureNeeds,
}

impl<'d, 'a, M: Model> Delayed<'d, 'a, M> {
    /// Returns `None` if the object is not a register or has too many values.
    pub(super) fn new(dense: &'d Dense<'a, M>, budget: Budget) -> Option<Self> {
        if dense.values == 0 || dense.values > VALUES_MAX {
            return None;
        }

        let now = Frontier {
            event: 0,
            current: vec![DelayedConfiguration { state: INITIAL, trail: NONE, bits: Vec::new() }],
            slots: Vec::new(),
            free: Vec::new(),
            writes: vec![Vec::new(); dense.values],
            swaps: Vec::new(),
            reads: vec![Vec::new(); dense.values],
            differs: Vec::new(),
            masks: Vec::new(),
            future: FutureNeeds::new(dense),
        };

        Some(Delayed {
            dense,
            budget,
            configurations: 0,
            slot_of: vec![NONE; dense.calls.len()],
            trails: OrderTree::default(),
            now,
            earlier: Vec::new(),
            width: 0,
            failed_at: 0,
        })
    }

    /// Continues the search until it has tried about `work` more configurations.
    pub(super) fn run(&mut self, work: u64) -> TurnResult {
        let end = self.configurations + work;
        while self.configurations < end {
            if self.width == WIDTHS.len()
                || self.configurations > self.budget.configurations
                || self.trails.bytes() > self.budget.bytes
                || self.budget.is_stopped()
            {
                return TurnResult::OutOfBudget;
            }

            let Some(&event) = self.dense.events.get(self.now.event) else {
                return TurnResult::Found(self.order(self.now.current[0].trail));
            };

            // Store a moment at regular intervals, so that the search can go back after a failure.
            if self.now.event.is_multiple_of(MOMENT_EVENTS)
                && self.earlier.last().is_none_or(|last| last.event < self.now.event)
            {
                if self.earlier.len() == MOMENTS_MAX {
                    self.earlier.remove(0);
                }
                self.earlier.push(self.now.clone());
            }

            self.now.event += 1;
            if event.is_multiple_of(2) {
                self.invoke(event / 2);
            } else {
                self.complete(self.slot_of[event as usize / 2]);
            }

            if self.now.current.is_empty() && !self.go_back() {
                return TurnResult::OutOfBudget;
            }
            if self.now.event > self.failed_at + MOMENT_EVENTS {
                self.width = 0;
            }
        }
        TurnResult::Searching
    }

    /// Returns to an earlier moment and increases the maximum number of configurations. Returns false if the
    /// maximum cannot be increased.
    fn go_back(&mut self) -> bool {
        self.failed_at = self.failed_at.max(self.now.event);
        self.width += 1;
        let target = self.failed_at.saturating_sub(MOMENT_EVENTS << (self.width - 1));
        while self.earlier.len() > 1 && self.earlier.last().is_some_and(|last| last.event > target) {
            self.earlier.pop();
        }
        self.now = self.earlier.last().expect("the first moment was stored").clone();
        self.width < WIDTHS.len()
    }

    /// Returns the number of configurations that the search has tried.
    pub(super) fn configurations(&self) -> u64 {
        self.configurations
    }

    fn order(&self, trail: u32) -> Vec<u32> {
        let mut order = Vec::new();
        // The last plain write and all calls after it.
        let mut last = Vec::new();
        for call in self.trails.order(trail) {
            if call & PAST != 0 {
                order.push(call & !PAST);
                continue;
            }
            if matches!(self.dense.calls[call as usize].effect, RegisterEffect::Write(_)) {
                order.append(&mut last);
            }
            last.push(call);
        }
        order.append(&mut last);
        order
    }

    fn effect(&self, slot: u32) -> RegisterEffect {
        self.dense.calls[self.now.slots[slot as usize] as usize].effect
    }

    /// Returns the list of open calls to which a call belongs.
    fn list(&mut self, effect: RegisterEffect) -> &mut Vec<u32> {
        match effect {
            RegisterEffect::Write(value) => &mut self.now.writes[value as usize],
            RegisterEffect::Swap { .. } => &mut self.now.swaps,
            RegisterEffect::Read(value) => &mut self.now.reads[value as usize],
            RegisterEffect::Differs(_) | RegisterEffect::Opaque => &mut self.now.differs,
        }
    }

    fn invoke(&mut self, call: u32) {
        self.now.future.invoke(self.dense, call as usize);
        let dense = self.dense;
        let DenseCall { effect, returned, is_pure, .. } = dense.calls[call as usize];
        let is_optional = dense.calls[call as usize].never_returned();

        if is_optional && self.list(effect).len() > UNRETURNED_MAX {
            self.forget_used(effect);
            if self.list(effect).len() > UNRETURNED_MAX {
                return;
            }
        }

        let slot = self.now.free.pop().unwrap_or_else(|| {
            self.now.slots.push(NONE);
            u32::try_from(self.now.slots.len() - 1).expect("the number of calls fits in 32 bits")
        });
        self.now.slots[slot as usize] = call;
        self.slot_of[call as usize] = slot;
        if self.now.masks.len() * 64 <= slot as usize {
            self.now.masks.push((0, 0));
            self.now.current.iter_mut().for_each(|configuration| configuration.bits.extend([0, 0]));
        }

        let (word, bit) = (slot as usize / 64, 1 << (slot % 64));
        if !is_optional && !matches!(effect, RegisterEffect::Write(_)) {
            self.now.masks[word].0 |= bit;
        }
        if matches!(effect, RegisterEffect::Write(_)) || is_optional {
            self.now.masks[word].1 |= bit;
        }

        // Keep the list sorted by the times at which its calls return.
        let mut list = std::mem::take(self.list(effect));
        let returns = |slot: u32| dense.calls[self.now.slots[slot as usize] as usize].returned;
        list.insert(list.partition_point(|&other| returns(other) <= returned), slot);
        *self.list(effect) = list;

        for configuration in &mut self.now.current {
            let state = configuration.state;
            let is_possible = is_pure && dense.after(state, call as usize).is_some();
            configuration.set(slot, is_possible, true);
            if is_possible {
                configuration.trail = self.trails.push(configuration.trail, call);
            }
        }
    }

    /// Frees the slots of the calls with the same effect that never returned and that all configurations
    /// contain.
    fn forget_used(&mut self, effect: RegisterEffect) {
        let mut list = std::mem::take(self.list(effect));
        let is_used = |slot: u32| {
            self.dense.calls[self.now.slots[slot as usize] as usize].never_returned()
                && self.now.current.iter().all(|configuration| configuration.has(slot))
        };
        let used: Vec<u32> = list.extract_if(.., |slot| is_used(*slot)).collect();
        *self.list(effect) = list;
        used.into_iter().for_each(|slot| self.free_slot(slot));
    }

    fn free_slot(&mut self, slot: u32) {
        let (word, bit) = (slot as usize / 64, 1 << (slot % 64));
        self.now.masks[word].0 &= !bit;
        self.now.masks[word].1 &= !bit;
        self.now.free.push(slot);
    }

    /// Processes the return of a call: adds the call to the order of each configuration.
    fn complete(&mut self, slot: u32) {
        let mut next = Vec::with_capacity(self.now.current.len());
        for configuration in std::mem::take(&mut self.now.current) {
            if configuration.has(slot) {
                next.push(configuration);
            } else {
                self.extend(&configuration, slot, &mut next);
            }
        }

        let effect = self.effect(slot);
        self.list(effect).retain(|&other| other != slot);
        self.free_slot(slot);
        next.iter_mut().for_each(|configuration| configuration.set(slot, false, false));

        // Keep only a few distinct configurations: those in which the least work remains.
        let width = WIDTHS[self.width];
        if next.len() > 1 {
            next.sort_by_cached_key(|configuration| self.remaining(configuration));
            let mut seen: HashSet<u64, FxBuildHasher> = HashSet::default();
            next.retain(|configuration| {
                let mut hasher = FxHasher::default();
                hasher.write_u32(configuration.state);
                configuration.bits.iter().for_each(|&word| hasher.write_u64(word));
                seen.len() < width && seen.insert(hasher.finish())
            });
        }
        self.now.current = next;

        // Free the trails that no configuration uses, either now or at a stored moment.
        if !self.trails.is_full() {
            return;
        }
        let moments = self.earlier.iter_mut().chain([&mut self.now]);
        let configurations: Vec<&mut DelayedConfiguration> =
            moments.flat_map(|moment| &mut moment.current).collect();
        let mut trails: Vec<u32> = configurations.iter().map(|configuration| configuration.trail).collect();
        self.trails.collect(&mut trails);
        for (configuration, trail) in configurations.into_iter().zip(trails) {
            configuration.trail = trail;
        }
    }

    /// Estimates the remaining work of a configuration: the number of open calls that must be added to the
    /// order, and the number of open writes that can no longer be used.
    fn remaining(&self, configuration: &DelayedConfiguration) -> u32 {
        let words = configuration.bits.as_chunks::<2>().0.iter().zip(&self.now.masks);
        words.map(|(bits, masks)| (masks.0 & !bits[0]).count_ones() + (masks.1 & bits[0]).count_ones()).sum()
    }

    /// Adds the configurations that result from adding the call in `slot` and a few other calls to the order.
    fn extend(&mut self, from: &DelayedConfiguration, slot: u32, next: &mut Vec<DelayedConfiguration>) {
        for past in [true, false] {
            if past && from.is_recent(slot) {
                continue;
            }
            let paths = match self.effect(slot) {
                RegisterEffect::Write(_) => {
                    let mut paths = vec![vec![slot]];
                    // After the write, restore the current value.
                    if !past
                        && let Some(other) = self.unused_write(from, from.state, past)
                        && other != slot
                    {
                        paths.push(vec![slot, other]);
                    }
                    paths
                }
                RegisterEffect::Read(value) => self.paths(from, value, past),
                RegisterEffect::Swap { from: needed, .. } => {
                    let mut paths = self.paths(from, needed, past);
                    if !past && from.state == needed {
                        paths.push(Vec::new());
                    }
                    paths.iter_mut().for_each(|path| path.push(slot));
                    paths
                }
                RegisterEffect::Differs(value) => {
                    let others = (0..self.dense.values as u32).filter(|&other| other != value);
                    let writes = others.filter_map(|other| self.unused_write(from, other, past));
                    writes.take(8).map(|write| vec![write]).collect()
                }
                RegisterEffect::Opaque => Vec::new(),
            };
            for path in paths {
                next.extend(self.follow(from, &path, past).filter(|reached| reached.has(slot)));
            }
        }
    }

    fn is_usable(&self, from: &DelayedConfiguration, slot: u32, past: bool) -> bool {
        !(from.has(slot) || past && from.is_recent(slot))
    }

    /// Returns the plain write of a value that returns first among the writes that can be added to the order.
    fn unused_write(&self, from: &DelayedConfiguration, value: u32, past: bool) -> Option<u32> {
        self.now.writes[value as usize].iter().copied().find(|&slot| self.is_usable(from, slot, past))
    }

    /// Returns short sequences of calls after which the register holds the given value.
    fn paths(&self, from: &DelayedConfiguration, value: u32, past: bool) -> Vec<Vec<u32>> {
        let mut paths: Vec<Vec<u32>> =
            self.unused_write(from, value, past).map(|write| vec![write]).into_iter().collect();
        for &swap in self.now.swaps.iter().filter(|&&swap| self.is_usable(from, swap, past)) {
            let RegisterEffect::Swap { from: needed, to } = self.effect(swap) else { continue };
            if to != value {
                continue;
            }
            if !past && from.state == needed {
                paths.push(vec![swap]);
            } else if let Some(write) = self.unused_write(from, needed, past) {
                paths.push(vec![write, swap]);
            }
        }
        paths
    }

    /// Adds a sequence of calls to the order, and all other calls that then cost nothing. Returns `None` if a
    /// call is not possible or would overwrite a value that a future call needs.
    fn follow(
        &mut self,
        from: &DelayedConfiguration,
        path: &[u32],
        past: bool,
    ) -> Option<DelayedConfiguration> {
        self.configurations += 1;
        let mut next = from.clone();
        let mut state = from.state;
        for (index, &slot) in path.iter().enumerate() {
            if matches!(self.effect(slot), RegisterEffect::Write(_)) {
                // The write overwrites the current value, so compare-and-sets may change this value first.
                if !past || index > 0 {
                    self.add_swaps(&mut next, state, past);
                }
                if !past {
                    next.bits.iter_mut().skip(1).step_by(2).for_each(|word| *word = 0);
                }
            }
            if !next.has(slot) {
                state = self.add(&mut next, state, slot, past)?;
            }
        }

        if past {
            self.add_swaps(&mut next, state, past);
            return Some(next);
        }

        next.state = state;
        let is_lost = state != from.state
            && self.now.future.is_due_before_next_write(from.state)
            && self.unused_write(&next, from.state, past).is_none();
        (!is_lost).then_some(next)
    }

    /// Adds compare-and-sets that will return to the order, as long as one of them is possible.
    fn add_swaps(&mut self, next: &mut DelayedConfiguration, mut state: u32, past: bool) {
        let is_possible = |search: &Self, next: &DelayedConfiguration, state, slot| {
            search.effect(slot).needs() == Some(state)
                && search.is_usable(next, slot, past)
                && !search.dense.calls[search.now.slots[slot as usize] as usize].never_returned()
        };
        while let Some(&slot) = self.now.swaps.iter().find(|&&slot| is_possible(self, next, state, slot)) {
            state = self.add(next, state, slot, past).expect("the register holds the expected value");
        }
    }

    /// Adds a call to the order, and all pure calls that then become possible. Returns the new state; `None`
    /// if the call is not possible.
    fn add(&mut self, next: &mut DelayedConfiguration, state: u32, slot: u32, past: bool) -> Option<u32> {
        let flag = if past { PAST } else { 0 };
        let call = self.now.slots[slot as usize];
        let state = self.dense.after(state, call as usize)?;
        next.bits[slot as usize / 64 * 2] |= 1 << (slot % 64);
        next.trail = self.trails.push(next.trail, call | flag);
        for &pure in self.now.reads[state as usize].iter().chain(&self.now.differs) {
            let call = self.now.slots[pure as usize];
            if self.is_usable(next, pure, past) && self.dense.after(state, call as usize).is_some() {
                next.bits[pure as usize / 64 * 2] |= 1 << (pure % 64);
                next.trail = self.trails.push(next.trail, call | flag);
            }
        }
        Some(state)
    }
}
