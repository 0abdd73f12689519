//! The shortcut for registers. If each value is written only once, this check decides in O(n log n) whether
//! a history is linearizable. If values repeat, the check reports only the violations that
//! [`overwritten`](super::overwritten) finds. The slower search then judges the histories for which the fast
//! check has no verdict.
//!
//! The writer and the readers of a value form a *stage*. A compare-and-set that replaces value v by value w
//! puts the stage of w directly after the stage of v. Stages that are connected by compare-and-sets form a
//! *block*. In every valid order, no other operation comes between the operations of a block.
//!
//! For a block A, f(A) is the time of the first return of its operations, and g(A) is the time of their last
//! invocation. If f(A) < g(B), an operation of block A returned before an operation of block B was invoked.
//! All operations of A must then come before all operations of B. The history is linearizable if and only if
//!
//! 1. every value that was read was also written, and its writer was invoked before the read returned,
//! 2. no two compare-and-sets replaced the same value, and every chain of compare-and-sets starts at a plain
//!    write or at the initial value,
//! 3. within a block, no stage has a return before an invocation of an earlier stage,
//! 4. no two blocks A and B have both f(A) < g(B) and f(B) < g(A).
//!
//! These are the conditions of Gibbons and Korach (1997), applied to blocks instead of stages. Each condition
//! is clearly necessary. The four conditions are also sufficient, because they exclude every cycle of blocks
//! in which each block must come before the next. Condition 4 excludes cycles of two blocks. In a longer
//! cycle, let M be the block with the greatest g(M), N the next block, and P the block after N. Then f(N) <
//! g(P) ≤ g(M), so N must also come before M, which contradicts condition 4.
//!
//! If an operation never returned but its value was observed, the operation took effect. All writes and
//! compare-and-sets that this operation depends on also took effect. If an operation never returned and its
//! value was not observed, the check leaves the operation out, because no other operation depends on it.
//!
//! A compare-and-set can fail without returning the current value ([`RegisterView::Differs`]). If the
//! register certainly held the expected value during the whole operation, the failure is a violation.
//! Otherwise, the check inserts the failed compare-and-set into the order at a position where the register
//! holds another value. If the order has no such position, the check gives no verdict, because another order
//! might have one.

use std::collections::HashMap;

use super::overwritten::overwritten;
use crate::linearizable::hash::BuildSequentialHasher;
use crate::linearizable::replay::replay;
use crate::model::{Held, Model, ModelCall, RegisterView};

/// The result of the shortcut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Zones {
    /// The history is linearizable. The variant contains a valid order, given as positions in the list of
    /// calls. This order was replayed against the model.
    Linearizable(Vec<usize>),
    /// No valid order exists. The calls at these positions are sufficient to prove the violation.
    NotLinearizable(Vec<usize>),
    /// No valid order exists, because a call needs a value that had been overwritten or had not been written
    /// yet. The variant contains the position of the overwriting call, if any, and the position of the call
    /// that needs the value. These one or two calls are a core that cannot be reduced further. The core does
    /// not contain the writers of the needed value.
    Overwritten(Vec<usize>),
    /// The shortcut has no verdict, because values repeat, the object is not a register, or failed
    /// compare-and-sets did not return the current value.
    NotApplicable,
}

/// Judges the calls of a register whose values are unique. If values repeat, reports only the violations that
/// [`overwritten`] finds.
pub(crate) fn zones<M: Model>(initial: &M, calls: &[ModelCall<M>]) -> Zones {
    let Some(held) = initial.register_value() else { return Zones::NotApplicable };
    let mut blocks = ZoneBlocks::new(held, calls);
    if blocks.read(u64::MAX).is_none() {
        return overwritten(held, calls).map_or(Zones::NotApplicable, Zones::Overwritten);
    }
    match blocks.judge() {
        Ok(zones) => {
            let order = blocks.order(&zones);
            if replay(initial, calls, &order) {
                Zones::Linearizable(order)
            } else {
                // The replay failed, because the positions that were chosen for the failed compare-and-sets
                // contradict each other.
                Zones::NotApplicable
            }
        }
        Err(core) => Zones::NotLinearizable(earliest(&mut blocks, core)),
    }
}

/// The maximum number of times that a core is replaced by an earlier core. After each replacement, the
/// history that remains to be searched is usually much shorter, so few replacements are needed. This limit
/// ensures that the shortcut takes O(n log n) even in the worst case.
const EARLIER_MAX: usize = 24;

/// Searches for a core that ends as early as possible in the history, because later contradictions often
/// follow from the first one.
fn earliest<M: Model>(blocks: &mut ZoneBlocks<'_, M>, mut core: Vec<usize>) -> Vec<usize> {
    for _ in 0..EARLIER_MAX {
        let last = core.iter().filter_map(|&position| blocks.calls[position].returned).max();
        let Some(end) = last.and_then(|last| last.checked_sub(1)) else { break };
        if blocks.read(end).is_none() {
            break;
        }
        match blocks.judge() {
            Err(earlier) => core = earlier,
            Ok(_) => break,
        }
    }
    core
}

const NONE: u32 = u32::MAX;
/// The stage of the initial value.
const INITIAL: u32 = 0;
/// A time before every invocation.
const BEGINNING: u64 = 0;
/// A time after every return.
const NEVER: u64 = u64::MAX;

struct ZoneStage {
    /// The position of the call that wrote the value. [`NONE`] for the initial value, and as long as only
    /// readers of the value are known.
    writer: u32,
    returned_first: u32,
    invoked_last: u32,
    /// The stage of the value that replaced the value of this stage by compare-and-set.
    next: u32,
    prev: u32,
    /// The stage of the value that the writer replaced by compare-and-set; [`NONE`] if the writer is a plain
    /// write.
    from: u32,
    writer_invoked: u64,
    first_return: u64,
    last_invocation: u64,
}

impl ZoneStage {
    const EMPTY: ZoneStage = ZoneStage {
        writer: NONE,
        returned_first: NONE,
        invoked_last: NONE,
        next: NONE,
        prev: NONE,
        from: NONE,
        writer_invoked: BEGINNING,
        first_return: NEVER,
        last_invocation: BEGINNING,
    };

    /// Returns whether the writer of the stage certainly took effect. The writer took effect if an operation
    /// of this stage returned or a later stage depends on this stage.
    fn took_effect(&self) -> bool {
        self.first_return != NEVER || self.next != NONE
    }

    fn returned(&mut self, at: u64, position: u32) {
        if at < self.first_return {
            self.first_return = at;
            self.returned_first = position;
        }
    }

    fn invoked(&mut self, at: u64, position: u32) {
        if at > self.last_invocation {
            self.last_invocation = at;
            self.invoked_last = position;
        }
    }
}

struct ZoneBlocks<'a, M: Model> {
    held: Held,
    calls: &'a [ModelCall<M>],
    stages: Vec<ZoneStage>,
    stage_of: HashMap<u64, u32, BuildSequentialHasher>,
    /// Reads, and failed compare-and-sets that returned the current value. Each entry is a pair of the stage
    /// and the position of the call.
    reads: Vec<(u32, u32)>,
    /// Failed compare-and-sets that did not return the current value.
    failed_swaps: Vec<(Held, u32)>,
    /// Reads that found no value although the register has an initial value.
    nil_reads: Vec<u32>,
}

struct Zone {
    first_return: u64,
    last_invocation: u64,
    root: u32,
}

impl Zone {
    fn start(&self) -> (u64, bool) {
        (self.first_return.min(self.last_invocation), self.is_forward())
    }

    fn is_forward(&self) -> bool {
        self.first_return < self.last_invocation
    }
}

/// Adds one to a time, so that [`BEGINNING`] is earlier than every time in the history.
fn at(time: u64) -> u64 {
    time.saturating_add(1).min(NEVER - 1)
}

impl<'a, M: Model> ZoneBlocks<'a, M> {
    /// Allocates memory for the data about the calls, but does not read the calls yet.
    fn new(held: Held, calls: &'a [ModelCall<M>]) -> Self {
        // Usually, about half of the calls are writes. Reserve slightly more memory than for half of the
        // calls, because a table doubles its size when it is full.
        let half = calls.len() / 2 + calls.len() / 16 + 1;
        ZoneBlocks {
            held,
            calls,
            stages: Vec::with_capacity(half),
            stage_of: HashMap::with_capacity_and_hasher(half, BuildSequentialHasher),
            reads: Vec::with_capacity(half),
            failed_swaps: Vec::new(),
            nil_reads: Vec::new(),
        }
    }

    /// Reads the calls up to the time `end` and groups them into stages. Returns `None` if a value has two
    /// writers or a call is not supported.
    ///
    /// Calls that had not returned by the time `end` count as never returned. A violation in such a prefix is
    /// also a violation of the history, because every prefix of a linearizable history is linearizable.
    fn read(&mut self, end: u64) -> Option<()> {
        self.stages.clear();
        self.stage_of.clear();
        self.reads.clear();
        self.failed_swaps.clear();
        self.nil_reads.clear();

        self.stages.push(ZoneStage { first_return: BEGINNING, ..ZoneStage::EMPTY });
        if let Some(value) = self.held {
            self.stage_of.insert(value, INITIAL);
        }

        for (position, call) in self.calls.iter().enumerate() {
            if call.invoked > end {
                continue;
            }
            let returned = call.returned.filter(|&returned| returned <= end);
            let ret = if returned.is_some() { call.ret.as_ref() } else { None };
            if returned.is_none() && M::is_pure(&call.op, None) {
                continue;
            }

            let position = u32::try_from(position).ok().filter(|&position| position < NONE)?;
            let (value, from) = match M::register_view(&call.op, ret) {
                RegisterView::Read(held) => {
                    let stage = match held {
                        Some(value) => self.find_or_add_stage(value)?,
                        None if self.held.is_none() => INITIAL,
                        None => {
                            self.nil_reads.push(position);
                            continue;
                        }
                    };
                    self.reads.push((stage, position));
                    let stage = &mut self.stages[stage as usize];
                    stage.returned(at(returned.expect("a read that never returned was left out")), position);
                    stage.invoked(at(call.invoked), position);
                    continue;
                }
                RegisterView::Differs(value) => {
                    self.failed_swaps.push((value, position));
                    continue;
                }
                RegisterView::Write(value) => (value, NONE),
                RegisterView::Swap { from, to } if from != to => (to, self.find_or_add_stage(from)?),
                RegisterView::Swap { .. } | RegisterView::Clear | RegisterView::Opaque => return None,
            };

            // The call writes `value`, and must be the only writer of this value.
            let stage = self.find_or_add_stage(value)?;
            let is_initial = stage == INITIAL;
            let stage = &mut self.stages[stage as usize];
            if is_initial || stage.writer != NONE {
                return None;
            }

            stage.writer = position;
            stage.from = from;
            stage.writer_invoked = at(call.invoked);
            stage.invoked(at(call.invoked), position);
            if let Some(returned) = returned {
                stage.returned(at(returned), position);
            }
        }
        Some(())
    }

    /// Returns the stage of a value. Creates the stage if it does not exist yet, because readers may come
    /// before the writer in `calls`.
    fn find_or_add_stage(&mut self, value: u64) -> Option<u32> {
        let fresh = u32::try_from(self.stages.len()).ok()?;
        let stage = *self.stage_of.entry(value).or_insert(fresh);
        if stage == fresh {
            self.stages.push(ZoneStage::EMPTY);
        }
        Some(stage)
    }

    fn stage_of(&self, held: Held) -> Option<u32> {
        match held {
            Some(value) => self.stage_of.get(&value).copied(),
            None => self.held.is_none().then_some(INITIAL),
        }
    }

    /// Returns the zones of all blocks, sorted by their starts. The *zone* of a block is the interval between
    /// its first return and its last invocation. The error contains the positions of the calls that prove a
    /// violation.
    fn judge(&mut self) -> Result<Vec<Zone>, Vec<usize>> {
        if let Some(&position) = self.nil_reads.first() {
            return Err(vec![position as usize]);
        }
        for stage in &self.stages[1..] {
            if stage.writer == NONE && stage.returned_first != NONE {
                return Err(vec![stage.returned_first as usize]);
            }
            if stage.first_return < stage.writer_invoked {
                return Err(self.core(&[stage.returned_first, stage.writer], &[]));
            }
        }
        self.link_swaps()?;
        let mut zones = self.zones()?;
        zones.sort_unstable_by_key(Zone::start);
        self.compare(&zones)?;
        self.refute_failed_swaps()?;
        Ok(zones)
    }

    /// Links each stage that was written by a compare-and-set to the stage of the replaced value. Only stages
    /// that took effect are linked. If a stage took effect, the stage of the replaced value took effect too.
    fn link_swaps(&mut self) -> Result<(), Vec<usize>> {
        for first in 1..self.stages.len() {
            let mut current = u32::try_from(first).expect("the number of stages fits in 32 bits");
            loop {
                let stage = &self.stages[current as usize];
                let source = stage.from;
                if source == NONE || stage.prev != NONE || !stage.took_effect() {
                    break;
                }
                let before = &mut self.stages[source as usize];
                if before.writer == NONE && source != INITIAL {
                    return Err(self.core(&[], &[current]));
                }
                if before.next != NONE {
                    let rival = before.next;
                    return Err(self.core(&[], &[rival, current]));
                }
                before.next = current;
                self.stages[current as usize].prev = source;
                current = source;
            }
        }
        Ok(())
    }

    /// Returns the zone of each block. Returns an error if real time contradicts the order of the stages in a
    /// block.
    fn zones(&self) -> Result<Vec<Zone>, Vec<usize>> {
        let mut zones = Vec::with_capacity(self.stages.len());
        let mut reached = 0;
        let is_root = |stage: &ZoneStage| stage.took_effect() && stage.from == NONE;
        for (root, _) in self.stages.iter().enumerate().filter(|(_, stage)| is_root(stage)) {
            let root = u32::try_from(root).expect("the number of stages fits in 32 bits");
            let mut zone = Zone { first_return: NEVER, last_invocation: BEGINNING, root };
            let mut latest = root;
            let mut current = root;
            while current != NONE {
                let stage = &self.stages[current as usize];
                reached += 1;
                if stage.first_return < zone.last_invocation {
                    let invoked_last = self.stages[latest as usize].invoked_last;
                    return Err(self.core(&[stage.returned_first, invoked_last], &[current]));
                }

                zone.first_return = zone.first_return.min(stage.first_return);
                if stage.last_invocation > zone.last_invocation {
                    zone.last_invocation = stage.last_invocation;
                    latest = current;
                }
                current = stage.next;
            }
            zones.push(zone);
        }

        // A stage that took effect but was reached from no root lies on a cycle of compare-and-sets.
        let took_effect = self.stages.iter().filter(|stage| stage.took_effect()).count();
        if reached == took_effect { Ok(zones) } else { Err(self.cycle()) }
    }

    /// Returns the core for a cycle of compare-and-sets. In such a cycle, each value replaced another value
    /// of the cycle, so no plain write can have come first.
    fn cycle(&self) -> Vec<usize> {
        let mut in_chain = vec![false; self.stages.len()];
        for (root, stage) in self.stages.iter().enumerate() {
            let mut current = if stage.took_effect() && stage.from == NONE { root } else { NONE as usize };
            while current < self.stages.len() {
                in_chain[current] = true;
                current = self.stages[current].next as usize;
            }
        }
        let unreached =
            self.stages.iter().zip(in_chain).position(|(stage, in_chain)| stage.took_effect() && !in_chain);
        let unreached = unreached.expect("fewer stages were reached than took effect");
        self.core(&[], &[u32::try_from(unreached).expect("the number of stages fits in 32 bits")])
    }

    /// Searches for the zones of two blocks that must each come before the other. `zones` must be sorted by
    /// the starts of the zones.
    ///
    /// A zone is *forward* if the first return of its block comes before the last invocation, and otherwise
    /// *backward*. Two forward zones contradict each other if they overlap. A backward zone contradicts a
    /// forward zone that contains it. So it is sufficient to compare each zone with one earlier zone: the
    /// forward zone with the latest end. All other earlier forward zones ended before that forward zone
    /// began, because the function returns at the first contradiction.
    fn compare(&self, zones: &[Zone]) -> Result<(), Vec<usize>> {
        let mut forward: Option<&Zone> = None;
        for zone in zones {
            if let Some(before) = forward
                && before.first_return < zone.last_invocation
                && zone.first_return < before.last_invocation
            {
                return Err(self.contradiction(before, zone));
            }
            if zone.is_forward() && forward.is_none_or(|f| f.last_invocation < zone.last_invocation) {
                forward = Some(zone);
            }
        }
        Ok(())
    }

    fn contradiction(&self, a: &Zone, b: &Zone) -> Vec<usize> {
        let mut ends = Vec::new();
        for zone in [a, b] {
            let mut current = zone.root;
            let mut found_first = false;
            let mut found_last = false;
            while current != NONE {
                let stage = &self.stages[current as usize];
                if !found_first && stage.first_return == zone.first_return {
                    found_first = true;
                    ends.push(stage.returned_first);
                }
                if !found_last && stage.last_invocation == zone.last_invocation {
                    found_last = true;
                    ends.push(stage.invoked_last);
                }
                current = stage.next;
            }
        }
        self.core(&ends, &[])
    }

    /// Returns the core that contains `calls`, the writers of `stages`, and all operations that these
    /// operations depend on. An operation depends on the writer of the value that it needs. A compare-and-set
    /// also depends on all earlier compare-and-sets of its chain. If a writer never returned, the core also
    /// contains an operation that observed the value of this writer.
    fn core(&self, calls: &[u32], stages: &[u32]) -> Vec<usize> {
        let mut core: Vec<u32> = calls.iter().copied().filter(|&call| call != NONE).collect();
        let mut needed: Vec<u32> = stages.to_vec();
        for &call in &core {
            needed.extend(self.stage_of_call(call));
        }

        let mut done = vec![false; self.stages.len()];
        for stage in needed {
            // Find an operation that observed the value, directly or through later compare-and-sets.
            let mut witness = stage;
            while witness != NONE && self.stages[witness as usize].returned_first == NONE {
                witness = self.stages[witness as usize].next;
            }

            let mut current = if witness == NONE { stage } else { witness };
            if witness != NONE && self.stages[stage as usize].first_return == NEVER {
                core.push(self.stages[witness as usize].returned_first);
            }
            let writer_returned = |stage: &ZoneStage| stage.writer == stage.returned_first;
            if !writer_returned(&self.stages[current as usize]) {
                core.push(self.stages[current as usize].returned_first);
            }

            // Add the writers of the chain, back to its root or to a stage that is already in the core.
            while !std::mem::replace(&mut done[current as usize], true) {
                let ZoneStage { writer, from, .. } = self.stages[current as usize];
                core.push(writer);
                if from == NONE {
                    break;
                }
                current = from;
            }
        }

        core.retain(|&call| call != NONE);
        core.sort_unstable();
        core.dedup();
        core.into_iter().map(|position| position as usize).collect()
    }

    fn stage_of_call(&self, position: u32) -> Option<u32> {
        let call = &self.calls[position as usize];
        let view = M::register_view(&call.op, call.ret.as_ref());
        let held = match view {
            RegisterView::Read(held) | RegisterView::Differs(held) => held,
            _ => view.writes(),
        };
        self.stage_of(held)
    }

    /// Returns an error if a compare-and-set failed although the register certainly held the expected value.
    /// The failure is certainly wrong if one operation on the expected value returned before the
    /// compare-and-set began, and another began after the compare-and-set had returned.
    fn refute_failed_swaps(&self) -> Result<(), Vec<usize>> {
        for &(held, position) in &self.failed_swaps {
            let Some(stage) = self.stage_of(held) else { continue };
            let stage = &self.stages[stage as usize];
            let call = &self.calls[position as usize];
            let returned = call.returned.map_or(NEVER, at);
            if stage.took_effect()
                && stage.first_return < at(call.invoked)
                && returned < stage.last_invocation
            {
                return Err(self.core(&[position, stage.returned_first, stage.invoked_last], &[]));
            }
        }
        Ok(())
    }

    /// Returns a valid order of the calls. The blocks are sorted by the starts of their zones. The start of
    /// the zone of a block A is the earlier of the times f(A) and g(A). Within a block, the stages are in the
    /// order in which their values replaced each other. In each stage, the writer comes first, followed by
    /// the reads in the order of their invocations.
    ///
    /// The returned order respects real time. If block A must come before block B, then f(A) < g(B) and g(A)
    /// ≤ f(B). The zone of A then sorts before the zone of B. If the zone of B starts at g(B), the zone of A
    /// starts at f(A) or earlier, which is before g(B). If the zone of B starts at f(B), the zone of A starts
    /// at g(A) or earlier, which is not after f(B). If both zones start at the same time, A is the backward
    /// zone, which sorts first.
    fn order(&self, zones: &[Zone]) -> Vec<usize> {
        let mut reads = self.reads.clone();
        reads.sort_unstable_by_key(|&(stage, position)| {
            (stage, self.calls[position as usize].invoked, position)
        });

        // The sorted reads of a stage lie between `starts[stage]` and `starts[stage + 1]`.
        let mut starts = vec![0_u32; self.stages.len() + 1];
        for &(stage, _) in &reads {
            starts[stage as usize + 1] += 1;
        }
        for stage in 0..self.stages.len() {
            starts[stage + 1] += starts[stage];
        }

        let mut order = Vec::with_capacity(self.calls.len());
        // For each stage, the range of positions in the order at which the register holds the value of the
        // stage. The range begins after the writer of the stage and ends before the writer of the next stage.
        let mut ranges = vec![(0, 0); if self.failed_swaps.is_empty() { 0 } else { self.stages.len() }];
        for zone in zones {
            let mut current = zone.root;
            while current != NONE {
                let stage = &self.stages[current as usize];
                if stage.writer != NONE {
                    order.push(stage.writer as usize);
                }
                let start = if stage.writer == NONE { 0 } else { order.len() };
                let (from, to) = (starts[current as usize] as usize, starts[current as usize + 1] as usize);
                order.extend(reads[from..to].iter().map(|&(_, position)| position as usize));
                if let Some(range) = ranges.get_mut(current as usize) {
                    *range = (start, order.len());
                }
                current = stage.next;
            }
        }

        if self.failed_swaps.is_empty() { order } else { self.insert_failed_swaps(&order, &ranges) }
    }

    /// Inserts each failed compare-and-set at the first position at which real time allows the operation and
    /// the register does not hold the expected value. The replay of the order checks whether the chosen
    /// positions are compatible.
    fn insert_failed_swaps(&self, order: &[usize], ranges: &[(usize, usize)]) -> Vec<usize> {
        // `first_returns[i]` is the earliest return time of all calls at position `i` or later in the order.
        // An inserted call must come after all calls that returned before its invocation.
        let mut first_returns = vec![NEVER; order.len() + 1];
        for (position_in_order, &position) in order.iter().enumerate().rev() {
            let returned = self.calls[position].returned.unwrap_or(NEVER);
            first_returns[position_in_order] = first_returns[position_in_order + 1].min(returned);
        }

        let mut inserted: Vec<(usize, u64, usize)> = Vec::with_capacity(self.failed_swaps.len());
        for &(held, position) in &self.failed_swaps {
            let call = &self.calls[position as usize];
            let earliest = first_returns.partition_point(|&returned| returned < call.invoked);
            let position_in_order = match self.stage_of(held) {
                Some(stage) if self.stages[stage as usize].took_effect() => {
                    let (start, end) = ranges[stage as usize];
                    if (start..=end).contains(&earliest) { end + 1 } else { earliest }
                }
                _ => earliest,
            };
            inserted.push((position_in_order.min(order.len()), call.invoked, position as usize));
        }
        inserted.sort_unstable();

        // Merge the failed compare-and-sets into the order.
        let mut upcoming = inserted.into_iter().peekable();
        let mut all = Vec::with_capacity(order.len() + self.failed_swaps.len());
        for position_in_order in 0..=order.len() {
            while let Some((_, _, position)) = upcoming.next_if(|&(at, _, _)| at == position_in_order) {
                all.push(position);
            }
            all.extend(order.get(position_in_order));
        }
        all
    }
}
