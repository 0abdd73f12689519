//! Depth-first search for a valid order of the calls (Wing and Gong). The search remembers the configurations that it
//! has tried (Lowe). Like Porcupine, it uses a doubly linked list of invocations and returns. Depth-first search is
//! fast if a valid order exists.
//!
//! The search keeps its own stack instead of using recursion. So long histories cannot overflow the thread's stack, and
//! the search can be interrupted and resumed.
//!
//! A *step* is an operation in the search. A *configuration* consists of a state and the set of steps that are already
//! in the order. A step is *enabled* if every step that returned before its invocation is already in the order. The
//! linked list contains only the steps that are not in the order yet. So the enabled steps are the steps whose
//! invocations come before the first return in the linked list.

use std::collections::{HashMap, HashSet};

use super::dense::{Act, Dense, INITIAL};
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
    /// The engine found this valid order of steps.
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
    /// The next entry for each entry of the linked list of invocations and returns. Entry `2 * i` is the invocation of
    /// step `i`, and entry `2 * i + 1` is the return of step `i`. The last entry is the head of the list.
    next: Vec<u32>,
    prev: Vec<u32>,
    memo: Memo,
    pending_reads: Option<PendingReads>,
    identical_steps: IdenticalSteps,
    /// The steps in the current order.
    stack: Vec<Ordered>,
    longest: Vec<u32>,
    state: u32,
    /// The number of steps that returned and are not in the order yet.
    unordered: usize,
    /// The list entry that the search processes next.
    entry: u32,
}

/// A step in the order, with the data that the search needs to remove the step again.
#[derive(Clone, Copy)]
struct Ordered {
    step: u32,
    state_before: u32,
    /// Whether the search skips all alternatives to this step.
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
            memo: Memo::new(dense.steps.len(), reductions),
            pending_reads: reductions
                .has(Reduction::LastWriter)
                .then(|| PendingReads::of(dense, reductions))
                .flatten(),
            identical_steps: IdenticalSteps::of(dense, reductions),
            stack: Vec::new(),
            longest: Vec::new(),
            state: INITIAL,
            unordered: dense.steps.iter().filter(|step| !step.never_returned()).count(),
            entry: NONE,
        };
        search.order_pure_steps();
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
                if self.try_step(self.entry / 2) {
                    if self.memo.len() >= self.budget.configurations || self.bytes() > self.budget.bytes {
                        self.remember_longest();
                        return TurnResult::OutOfBudget;
                    }
                    self.order_pure_steps();
                    self.entry = self.first();
                } else {
                    self.entry = self.next[self.entry as usize];
                }
            } else {
                // The entry is the return of a step that is not in the order yet. Every step that was invoked after
                // this return must come after the returned step. The search has already tried all steps that were
                // invoked before this return. So no step can come next, and the last choice of the search was wrong.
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

    /// Returns the longest valid order that the search has found for a part of the steps.
    pub(super) fn longest(&self) -> &[u32] {
        &self.longest
    }

    fn order(&self) -> Vec<u32> {
        self.stack.iter().map(|ordered| ordered.step).collect()
    }

    fn first(&self) -> u32 {
        self.next[2 * self.dense.steps.len()]
    }

    fn bytes(&self) -> u64 {
        self.memo.bytes() + self.dense.state_bytes()
    }

    /// Appends a step to the order if the model allows the step and the resulting configuration is new. Returns whether
    /// the step was appended.
    fn try_step(&mut self, step: u32) -> bool {
        let index = step as usize;
        let dense = self.dense;
        let eager = self.reductions.has(Reduction::EagerPure);
        if eager && dense.steps[index].is_pure || !self.identical_steps.is_oldest(index) {
            // If the model allowed this pure step here, the step would already be in the order. Of several identical
            // steps that never returned, the search tries only the oldest step.
            return false;
        }
        let Some(state) = dense.after(self.state, index) else { return false };
        // Skip a step that never returned if it does not change the current state. The search can still append the step
        // later.
        if dense.steps[index].never_returned() && state == self.state {
            return false;
        }
        if let Some(pending_reads) = &self.pending_reads
            && state != self.state
            && pending_reads.loses_needed_value(self.state, index)
        {
            return false;
        }
        if !self.memo.insert(step, state) {
            return false;
        }
        self.push(step, state, false);
        true
    }

    /// Appends to the order every enabled pure step that the model allows in the current state. A *pure* step does not
    /// change the state, so the search does not try alternatives to it.
    ///
    /// Appending pure steps early is sound, because in every valid order, such a step can be moved forward to this
    /// position. The model allows the step here, and the step does not change the state. No remaining step has to come
    /// before an enabled step.
    fn order_pure_steps(&mut self) {
        if !self.reductions.has(Reduction::EagerPure) {
            return;
        }
        let mut entry = self.first();
        while entry != NONE && entry.is_multiple_of(2) {
            let step = entry / 2;
            let mut following = self.next[entry as usize];
            let index = step as usize;
            let broken = self.reductions.breaks(Reduction::EagerPure);
            if (self.dense.steps[index].is_pure || broken && !self.dense.steps[index].never_returned())
                && let Some(state) = self.dense.after(self.state, index)
            {
                if following == entry + 1 {
                    following = self.next[following as usize];
                }
                self.push(step, state, true);
            }
            entry = following;
        }
    }

    fn push(&mut self, step: u32, state: u32, eager: bool) {
        for entry in [2 * step, 2 * step + 1] {
            let (before, after) = (self.prev[entry as usize], self.next[entry as usize]);
            self.next[before as usize] = after;
            if after != NONE {
                self.prev[after as usize] = before;
            }
        }
        self.memo.flip(step);
        let index = step as usize;
        self.unordered -= usize::from(!self.dense.steps[index].never_returned());
        self.identical_steps.mark_used(index);
        if let Some(pending_reads) = &mut self.pending_reads {
            pending_reads.mark_ordered(index);
        }
        self.stack.push(Ordered { step, state_before: self.state, eager });
        self.state = state;
    }

    /// Undoes the last choice of the search: removes the chosen step and all pure steps after it from the order.
    /// Returns the chosen step; `None` if the search has no choice left to undo.
    fn backtrack(&mut self) -> Option<u32> {
        while let Some(Ordered { step, state_before, eager }) = self.stack.pop() {
            // Insert the two list entries of the step in the reverse order of their removal. Then both neighbors of an
            // entry are in the linked list when the entry is inserted.
            for entry in [2 * step + 1, 2 * step] {
                let (before, after) = (self.prev[entry as usize], self.next[entry as usize]);
                self.next[before as usize] = entry;
                if after != NONE {
                    self.prev[after as usize] = entry;
                }
            }
            self.memo.flip(step);
            let index = step as usize;
            self.unordered += usize::from(!self.dense.steps[index].never_returned());
            self.identical_steps.mark_unused(index);
            if let Some(pending_reads) = &mut self.pending_reads {
                pending_reads.mark_unordered(index);
            }
            self.state = state_before;
            if !eager {
                return Some(step);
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

/// Creates the linked list of all invocations and returns, in time order. The return of a step that never returned is
/// at the end of the list.
fn link<M: Model>(dense: &Dense<'_, M>) -> (Vec<u32>, Vec<u32>) {
    let head = u32::try_from(2 * dense.steps.len()).expect("the number of entries fits in 32 bits");
    let mut next = vec![NONE; head as usize + 1];
    let mut prev = vec![NONE; head as usize + 1];
    let never = (0_u32..).zip(&dense.steps).filter(|(_, step)| step.never_returned());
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
/// The short form of a configuration is a 128-bit hash. The hash is the XOR of one pseudo-random number for each step
/// in the order and one for the state. Among k configurations, the probability that two configurations have the same
/// hash is below k²/2¹²⁹. At the default budget, this probability is about 10⁻²⁵. After a hash collision, the search
/// wrongly skips a configuration. A collision can turn a valid verdict into an invalid verdict, but never the reverse.
/// For every invalid verdict of the search, `judge` checks the core again with an exact search.
enum Memo {
    Short { set: u128, tried: HashSet<u128, FxBuildHasher>, ignore_state: bool },
    Exact { set: Vec<u64>, tried: HashSet<(Box<[u64]>, u32)> },
}

/// The maximum number of configurations for which memory is reserved at the beginning.
const TRIED_MIN: usize = 1_024;

impl Memo {
    fn new(steps: usize, reductions: Reductions) -> Memo {
        if reductions.has(Reduction::ShortKeys) {
            let ignore_state = reductions.breaks(Reduction::ShortKeys);
            let tried = HashSet::with_capacity_and_hasher(steps.min(TRIED_MIN), FxBuildHasher);
            Memo::Short { set: 0, tried, ignore_state }
        } else {
            Memo::Exact { set: vec![0; steps.div_ceil(64)], tried: HashSet::new() }
        }
    }

    fn flip(&mut self, step: u32) {
        match self {
            Memo::Short { set, .. } => *set ^= scatter(u64::from(step) << 32),
            Memo::Exact { set, .. } => set[step as usize / 64] ^= 1 << (step % 64),
        }
    }

    /// Stores the configuration that results from appending `step`, with the new state `state`. Returns whether the
    /// configuration is new.
    fn insert(&mut self, step: u32, state: u32) -> bool {
        match self {
            Memo::Short { set, tried, ignore_state } => {
                let state = if *ignore_state { 0 } else { scatter(u64::from(state) << 32 | 1) };
                tried.insert(*set ^ scatter(u64::from(step) << 32) ^ state)
            }
            Memo::Exact { set, tried } => {
                let mut with = set.clone().into_boxed_slice();
                with[step as usize / 64] ^= 1 << (step % 64);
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

/// Groups of steps that never returned. The steps of a group have the same effect and differ only in their invocation
/// times.
///
/// Of the steps in a group that are not in the order yet, the search tries only the oldest step. Skipping the younger
/// steps is sound: if a valid order contains a younger step here, that step and the oldest step can be exchanged. No
/// other step has to come after a step that never returned. So only the number of steps of a group in the order
/// matters. For a group of k steps, the search tries k + 1 cases instead of all 2ᵏ subsets.
struct IdenticalSteps {
    /// For each step that never returned, its group and its position in the group.
    positions: Vec<(u32, u32)>,
    used: Vec<u32>,
}

impl IdenticalSteps {
    fn of<M: Model>(dense: &Dense<'_, M>, reductions: Reductions) -> IdenticalSteps {
        if dense.values == 0 || !reductions.has(Reduction::Identical) {
            return IdenticalSteps { positions: Vec::new(), used: Vec::new() };
        }
        let mut groups: HashMap<_, u32, FxBuildHasher> = HashMap::default();
        let mut used = Vec::new();
        let mut counts: Vec<u32> = Vec::new();
        let positions = dense.steps.iter().map(|step| {
            let written = step.act.writes().filter(|_| step.never_returned());
            let Some(written) = written else { return (NONE, 0) };
            let from = match step.act {
                Act::Swap { from, .. } => Some(from),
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
        IdenticalSteps { positions: positions.collect(), used }
    }

    fn is_oldest(&self, step: usize) -> bool {
        self.position(step).is_none_or(|(group, position)| self.used[group] == position)
    }

    fn mark_used(&mut self, step: usize) {
        if let Some((group, _)) = self.position(step) {
            self.used[group] += 1;
        }
    }

    fn mark_unused(&mut self, step: usize) {
        if let Some((group, _)) = self.position(step) {
            self.used[group] -= 1;
        }
    }

    fn position(&self, step: usize) -> Option<(usize, u32)> {
        let &(group, position) = self.positions.get(step)?;
        (group != NONE).then_some((group as usize, position))
    }
}

/// For each value of a register, the number of remaining steps that need the value and the number of remaining steps
/// that can write the value. A step is *remaining* if it is not in the order yet.
struct PendingReads {
    needed: Vec<u32>,
    writers: Vec<u32>,
    /// For each step, the value that the step needs (only if the step returned) and the value that it can write.
    acts: Vec<(u32, u32)>,
}

impl PendingReads {
    fn of<M: Model>(dense: &Dense<'_, M>, reductions: Reductions) -> Option<PendingReads> {
        if dense.values == 0 {
            return None;
        }
        let broken = reductions.breaks(Reduction::LastWriter);
        let acts = dense.steps.iter().map(|step| {
            let need = step.act.needs().filter(|_| !step.never_returned());
            let write = step.act.writes().filter(|_| !(broken && step.never_returned()));
            (need.unwrap_or(NONE), write.unwrap_or(NONE))
        });
        let mut pending_reads = PendingReads {
            needed: vec![0; dense.values],
            writers: vec![0; dense.values],
            acts: acts.collect(),
        };
        for step in 0..dense.steps.len() {
            pending_reads.mark_unordered(step);
        }
        Some(pending_reads)
    }

    /// Returns whether the step would overwrite a value that another step still needs and that no remaining step can
    /// write.
    ///
    /// It is sound to skip a step that would overwrite such a value. The remaining steps include all steps that are
    /// invoked later and all steps that never returned, so no step could restore the value. The step that needs the
    /// value could then never be appended to the order.
    fn loses_needed_value(&self, current: u32, step: usize) -> bool {
        let own = u32::from(self.acts[step].0 == current);
        self.needed[current as usize] > own && self.writers[current as usize] == 0
    }

    fn mark_ordered(&mut self, step: usize) {
        let (need, write) = self.acts[step];
        if let Some(needed) = self.needed.get_mut(need as usize) {
            *needed -= 1;
        }
        if let Some(writers) = self.writers.get_mut(write as usize) {
            *writers -= 1;
        }
    }

    fn mark_unordered(&mut self, step: usize) {
        let (need, write) = self.acts[step];
        if let Some(needed) = self.needed.get_mut(need as usize) {
            *needed += 1;
        }
        if let Some(writers) = self.writers.get_mut(write as usize) {
            *writers += 1;
        }
    }
}
