//! Depth-first search for a valid order of the calls (Wing and Gong). The search remembers the configurations
//! that it has tried (Lowe). Like Porcupine, it uses a doubly linked list of invocations and returns.
//! Depth-first search is fast if a valid order exists.
//!
//! The search keeps its own stack instead of using recursion. So long histories cannot overflow the thread's
//! stack, and the search can be interrupted and resumed.
//!
//! A *call* is an operation in the search. A *configuration* consists of a state and the set of calls that
//! are already in the order. A call is *enabled* if every call that returned before its invocation is already
//! in the order. The linked list contains only the calls that are not in the order yet. So the enabled calls
//! are the calls whose invocations come before the first return in the linked list.

use std::collections::{HashMap, HashSet};

use super::dense::{Dense, INITIAL, RegisterEffect};
use super::reductions::{Reduction, Reductions};
use crate::finding::Budget;
use crate::linearizable::hash::scatter;
use crate::model::Model;
use rustc_hash::FxBuildHasher;

/// The result of a search engine at the end of its turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TurnResult {
    /// The engine has no result yet.
    Searching,
    /// The engine found this valid order of calls.
    Found(Vec<u32>),
    /// The engine proved that no valid order exists.
    Refuted,
    /// The budget is used up.
    OutOfBudget,
}

/// Marks the end of the list or a missing value.
const NONE: u32 = u32::MAX;

pub(super) struct DepthFirst<'d, 'a, M: Model> {
    dense: &'d Dense<'a, M>,
    budget: Budget,
    reductions: Reductions,
    /// The next entry for each entry of the linked list of invocations and returns. Entry `2 * i` is the
    /// invocation of call `i`, and entry `2 * i + 1` is the return of call `i`. The last entry is the head of
    /// the list.
    next: Vec<u32>,
    prev: Vec<u32>,
    memo: Memo,
    pending_reads: Option<PendingReads>,
    identical_calls: IdenticalCalls,
    /// The calls in the current order.
    stack: Vec<Ordered>,
    longest: Vec<u32>,
    state: u32,
    /// The number of calls that returned and are not in the order yet.
    unordered: usize,
    /// The list entry that the search processes next.
    entry: u32,
}

/// A call in the order, with the data that the search needs to remove the call again.
#[derive(Clone, Copy)]
struct Ordered {
    call: u32,
    state_before: u32,
    /// Whether the search skips all alternatives to this call.
    eager: bool,
}

impl<'d, 'a, M: Model> DepthFirst<'d, 'a, M> {
    pub(super) fn new(dense: &'d Dense<'a, M>, budget: Budget, reductions: Reductions) -> Self {
        let (next, prev) = link(dense);
        let mut search = DepthFirst {
            dense,
            budget,
            reductions,
            next,
            prev,
            memo: Memo::new(dense.calls.len(), reductions),
            pending_reads: reductions
                .has(Reduction::LastWriter)
                .then(|| PendingReads::new(dense, reductions))
                .flatten(),
            identical_calls: IdenticalCalls::new(dense, reductions),
            stack: Vec::new(),
            longest: Vec::new(),
            state: INITIAL,
            unordered: dense.calls.iter().filter(|call| !call.never_returned()).count(),
            entry: NONE,
        };
        search.order_pure_calls();
        search.entry = search.first();
        search
    }

    /// Continues the search. Processes at most `entries` entries of the linked list.
    pub(super) fn run(&mut self, entries: u64) -> TurnResult {
        if self.budget.is_stopped() {
            self.remember_longest();
            return TurnResult::OutOfBudget;
        }

        for _ in 0..entries {
            if self.unordered == 0 {
                return TurnResult::Found(self.order());
            }

            if self.entry != NONE && self.entry.is_multiple_of(2) {
                if self.try_call(self.entry / 2) {
                    if self.memo.len() >= self.budget.configurations || self.bytes() > self.budget.bytes {
                        self.remember_longest();
                        return TurnResult::OutOfBudget;
                    }
                    self.order_pure_calls();
                    self.entry = self.first();
                } else {
                    self.entry = self.next[self.entry as usize];
                }
            } else {
                // The entry is the return of a call that is not in the order yet. Every call that was invoked
                // after this return must come after the returned call. The search has already tried all calls
                // that were invoked before this return. So no call can come next, and the last choice of the
                // search was wrong.
                self.remember_longest();
                match self.backtrack() {
                    Some(tried) => self.entry = self.next[2 * tried as usize],
                    None => return TurnResult::Refuted,
                }
            }
        }
        TurnResult::Searching
    }

    /// Returns the number of configurations that the search has tried.
    pub(super) fn configurations(&self) -> u64 {
        self.memo.len()
    }

    /// Returns the longest valid order that the search has found for a part of the calls.
    pub(super) fn longest(&self) -> &[u32] {
        &self.longest
    }

    fn order(&self) -> Vec<u32> {
        self.stack.iter().map(|ordered| ordered.call).collect()
    }

    fn first(&self) -> u32 {
        self.next[2 * self.dense.calls.len()]
    }

    fn bytes(&self) -> u64 {
        self.memo.bytes() + self.dense.state_bytes()
    }

    /// Appends a call to the order if the model allows the call and the resulting configuration is new.
    /// Returns whether the call was appended.
    fn try_call(&mut self, call: u32) -> bool {
        let index = call as usize;
        let dense = self.dense;
        let eager = self.reductions.has(Reduction::EagerPure);
        if eager && dense.calls[index].is_pure || !self.identical_calls.is_oldest(index) {
            // If the model allowed this pure call here, the call would already be in the order. Of several
            // identical calls that never returned, the search tries only the oldest call.
            return false;
        }

        let Some(state) = dense.after(self.state, index) else { return false };
        // Skip a call that never returned if it does not change the current state. The search can still
        // append the call later.
        if dense.calls[index].never_returned() && state == self.state {
            return false;
        }
        if let Some(pending_reads) = &self.pending_reads
            && state != self.state
            && pending_reads.loses_needed_value(self.state, index)
        {
            return false;
        }

        if !self.memo.insert(call, state) {
            return false;
        }
        self.push(call, state, false);
        true
    }

    /// Appends to the order every enabled pure call that the model allows in the current state. A *pure* call
    /// does not change the state, so the search does not try alternatives to it.
    ///
    /// Appending pure calls early is sound, because in every valid order, such a call can be moved forward to
    /// this position. The model allows the call here, and the call does not change the state. No remaining
    /// call has to come before an enabled call.
    fn order_pure_calls(&mut self) {
        if !self.reductions.has(Reduction::EagerPure) {
            return;
        }
        let mut entry = self.first();
        while entry != NONE && entry.is_multiple_of(2) {
            let call = entry / 2;
            let mut following = self.next[entry as usize];
            let index = call as usize;
            let broken = self.reductions.breaks(Reduction::EagerPure);
            if (self.dense.calls[index].is_pure || broken && !self.dense.calls[index].never_returned())
                && let Some(state) = self.dense.after(self.state, index)
            {
                if following == entry + 1 {
                    following = self.next[following as usize];
                }
                self.push(call, state, true);
            }
            entry = following;
        }
    }

    fn push(&mut self, call: u32, state: u32, eager: bool) {
        for entry in [2 * call, 2 * call + 1] {
            let before = self.prev[entry as usize];
            let after = self.next[entry as usize];
            self.next[before as usize] = after;
            if after != NONE {
                self.prev[after as usize] = before;
            }
        }
        self.memo.flip(call);
        let index = call as usize;
        self.unordered -= usize::from(!self.dense.calls[index].never_returned());
        self.identical_calls.mark_used(index);
        if let Some(pending_reads) = &mut self.pending_reads {
            pending_reads.mark_ordered(index);
        }
        self.stack.push(Ordered { call, state_before: self.state, eager });
        self.state = state;
    }

    /// Undoes the last choice of the search: removes the chosen call and all pure calls after it from the
    /// order. Returns the chosen call; `None` if the search has no choice left to undo.
    fn backtrack(&mut self) -> Option<u32> {
        while let Some(Ordered { call, state_before, eager }) = self.stack.pop() {
            // Insert the two list entries of the call in the reverse order of their removal. Then both
            // neighbors of an entry are in the linked list when the entry is inserted.
            for entry in [2 * call + 1, 2 * call] {
                let before = self.prev[entry as usize];
                let after = self.next[entry as usize];
                self.next[before as usize] = entry;
                if after != NONE {
                    self.prev[after as usize] = entry;
                }
            }

            self.memo.flip(call);
            let index = call as usize;
            self.unordered += usize::from(!self.dense.calls[index].never_returned());
            self.identical_calls.mark_unused(index);
            if let Some(pending_reads) = &mut self.pending_reads {
                pending_reads.mark_unordered(index);
            }
            self.state = state_before;

            if !eager {
                return Some(call);
            }
        }
        None
    }

    fn remember_longest(&mut self) {
        if self.stack.len() > self.longest.len() {
            self.longest = self.order();
        }
    }
}

/// Creates the linked list of all invocations and returns, in time order. The return of a call that never
/// returned is at the end of the list.
fn link<M: Model>(dense: &Dense<'_, M>) -> (Vec<u32>, Vec<u32>) {
    let head = u32::try_from(2 * dense.calls.len()).expect("the number of entries fits in 32 bits");
    let mut next = vec![NONE; head as usize + 1];
    let mut prev = vec![NONE; head as usize + 1];
    let never = (0_u32..).zip(&dense.calls).filter(|(_, call)| call.never_returned());
    let mut last = head;
    for entry in dense.events.iter().copied().chain(never.map(|(index, _)| 2 * index + 1)) {
        next[last as usize] = entry;
        prev[entry as usize] = last;
        last = entry;
    }
    (next, prev)
}

/// The configurations that the search has tried.
///
/// The short form of a configuration is a 128-bit hash. The hash is the XOR of one pseudo-random number for
/// each call in the order and one for the state. Among k configurations, the probability that two
/// configurations have the same hash is below k²/2¹²⁹. At the default budget, this probability is about
/// 10⁻²⁵. After a hash collision, the search wrongly skips a configuration. A collision can turn a valid
/// verdict into an invalid verdict, but never the reverse. For every invalid verdict of the search, `judge`
/// checks the core again with an exact search.
enum Memo {
    Short { set: u128, tried: HashSet<u128, FxBuildHasher>, ignore_state: bool },
    Exact { set: Vec<u64>, tried: HashSet<(Box<[u64]>, u32)> },
}

/// The maximum number of configurations for which memory is reserved at the beginning.
const TRIED_MIN: usize = 1_024;

impl Memo {
    fn new(calls: usize, reductions: Reductions) -> Memo {
        if reductions.has(Reduction::ShortKeys) {
            let ignore_state = reductions.breaks(Reduction::ShortKeys);
            let tried = HashSet::with_capacity_and_hasher(calls.min(TRIED_MIN), FxBuildHasher);
            Memo::Short { set: 0, tried, ignore_state }
        } else {
            Memo::Exact { set: vec![0; calls.div_ceil(64)], tried: HashSet::new() }
        }
    }

    fn flip(&mut self, call: u32) {
        match self {
            Memo::Short { set, .. } => *set ^= scatter(u64::from(call) << 32),
            Memo::Exact { set, .. } => set[call as usize / 64] ^= 1 << (call % 64),
        }
    }

    /// Stores the configuration that results from appending `call`, with the new state `state`. Returns
    /// whether the configuration is new.
    fn insert(&mut self, call: u32, state: u32) -> bool {
        match self {
            Memo::Short { set, tried, ignore_state } => {
                let state = if *ignore_state { 0 } else { scatter(u64::from(state) << 32 | 1) };
                tried.insert(*set ^ scatter(u64::from(call) << 32) ^ state)
            }
            Memo::Exact { set, tried } => {
                let mut with = set.clone().into_boxed_slice();
                with[call as usize / 64] ^= 1 << (call % 64);
                tried.insert((with, state))
            }
        }
    }

    fn len(&self) -> u64 {
        match self {
            Memo::Short { tried, .. } => tried.len() as u64,
            Memo::Exact { tried, .. } => tried.len() as u64,
        }
    }

    fn bytes(&self) -> u64 {
        match self {
            Memo::Short { tried, .. } => tried.capacity() as u64 * 20,
            Memo::Exact { set, tried } => tried.len() as u64 * (set.len() as u64 * 8 + 64),
        }
    }
}

/// Groups of calls that never returned. The calls of a group have the same effect and differ only in their
/// invocation times.
///
/// Of the calls in a group that are not in the order yet, the search tries only the oldest call. Skipping the
/// younger calls is sound: if a valid order contains a younger call here, that call and the oldest call can
/// be exchanged. No other call has to come after a call that never returned. So only the number of calls of a
/// group in the order matters. For a group of k calls, the search tries k + 1 cases instead of all 2ᵏ
/// subsets.
struct IdenticalCalls {
    /// For each call that never returned, its group and its position in the group.
    positions: Vec<(u32, u32)>,
    used: Vec<u32>,
}

impl IdenticalCalls {
    fn new<M: Model>(dense: &Dense<'_, M>, reductions: Reductions) -> IdenticalCalls {
        if dense.values == 0 || !reductions.has(Reduction::Identical) {
            return IdenticalCalls { positions: Vec::new(), used: Vec::new() };
        }

        let mut groups: HashMap<_, u32, FxBuildHasher> = HashMap::default();
        let mut used = Vec::new();
        let mut counts: Vec<u32> = Vec::new();
        let positions = dense.calls.iter().map(|call| {
            if !call.never_returned() {
                return (NONE, 0);
            }
            let Some(written) = call.effect.writes() else { return (NONE, 0) };
            let from = match call.effect {
                RegisterEffect::Swap { from, .. } => Some(from),
                _ => None,
            };

            let fresh = u32::try_from(counts.len()).expect("the number of groups fits in 32 bits");
            let group = *groups.entry((from, written)).or_insert(fresh);
            if group == fresh {
                counts.push(0);
                used.push(0);
            }

            let position = counts[group as usize];
            counts[group as usize] += 1;
            (group, position)
        });

        IdenticalCalls { positions: positions.collect(), used }
    }

    fn is_oldest(&self, call: usize) -> bool {
        self.position(call).is_none_or(|(group, position)| self.used[group] == position)
    }

    fn mark_used(&mut self, call: usize) {
        if let Some((group, _)) = self.position(call) {
            self.used[group] += 1;
        }
    }

    fn mark_unused(&mut self, call: usize) {
        if let Some((group, _)) = self.position(call) {
            self.used[group] -= 1;
        }
    }

    fn position(&self, call: usize) -> Option<(usize, u32)> {
        let &(group, position) = self.positions.get(call)?;
        (group != NONE).then_some((group as usize, position))
    }
}

/// For each value of a register, the number of remaining calls that need the value and the number of
/// remaining calls that can write the value. A call is *remaining* if it is not in the order yet.
struct PendingReads {
    needed: Vec<u32>,
    writers: Vec<u32>,
    /// For each call, the value that the call needs (only if the call returned) and the value that it can
    /// write.
    effects: Vec<(u32, u32)>,
}

impl PendingReads {
    fn new<M: Model>(dense: &Dense<'_, M>, reductions: Reductions) -> Option<PendingReads> {
        if dense.values == 0 {
            return None;
        }
        let broken = reductions.breaks(Reduction::LastWriter);
        let effects = dense.calls.iter().map(|call| {
            let need = if call.never_returned() { None } else { call.effect.needs() };
            let write = if broken && call.never_returned() { None } else { call.effect.writes() };
            (need.unwrap_or(NONE), write.unwrap_or(NONE))
        });
        let mut pending_reads = PendingReads {
            needed: vec![0; dense.values],
            writers: vec![0; dense.values],
            effects: effects.collect(),
        };
        for call in 0..dense.calls.len() {
            pending_reads.mark_unordered(call);
        }
        Some(pending_reads)
    }

    /// Returns whether the call would overwrite a value that another call still needs and that no remaining
    /// call can write.
    ///
    /// It is sound to skip a call that would overwrite such a value. The remaining calls include all calls
    /// that are invoked later and all calls that never returned, so no call could restore the value. The call
    /// that needs the value could then never be appended to the order.
    fn loses_needed_value(&self, current: u32, call: usize) -> bool {
        let own = u32::from(self.effects[call].0 == current);
        self.needed[current as usize] > own && self.writers[current as usize] == 0
    }

    fn mark_ordered(&mut self, call: usize) {
        let (need, write) = self.effects[call];
        if let Some(needed) = self.needed.get_mut(need as usize) {
            *needed -= 1;
        }
        if let Some(writers) = self.writers.get_mut(write as usize) {
            *writers -= 1;
        }
    }

    fn mark_unordered(&mut self, call: usize) {
        let (need, write) = self.effects[call];
        if let Some(needed) = self.needed.get_mut(need as usize) {
            *needed += 1;
        }
        if let Some(writers) = self.writers.get_mut(write as usize) {
            *writers += 1;
        }
    }
}
