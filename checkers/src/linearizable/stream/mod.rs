//! Checks linearizability during a run. The stream checker checks each event when it occurs, and reports the first
//! event that makes a violation certain. The run can then stop at this event.
//!
//! The stream checker applies the conditions of [`super::zones`] to every prefix of the history. A violation in a
//! prefix is a violation of the whole history, because every prefix of a linearizable history is linearizable. An
//! operation that is open at the end of the prefix counts as never returned. A violation can appear only when an
//! operation returns, because an invocation only adds a value that may be observed.
//!
//! The memory usage of the stream checker depends on the number of open operations, not on the length of the run. A
//! *block* consists of all operations on a value and on the values that replaced it by compare-and-set. The time L is
//! the earliest invocation among the operations that are open and have not timed out. Every operation that returns
//! later was invoked at L or later. So a block whose first return is before L must come before every block that changes
//! from now on. Such a block is called *retired*.
//!
//! For comparisons with retired blocks, the stream checker keeps only two times: the latest invocations of operations
//! in two different retired blocks. One time would not be enough, because a retired block must not be compared with
//! itself.
//!
//! Suppose that an operation of retired block A returned before an operation of another retired block was invoked.
//! Every further operation on the values of A is then a violation, so the stream checker *forgets* these values. No
//! violation is missed, because an operation that observes an unknown value is also reported as a violation. If a write
//! timed out and its value was not observed, the stream checker keeps the value, because it may still be observed
//! ([`in_doubt`]).
//!
//! The stream checker checks a key as long as its values are unique. It stops checking the key after a value was
//! written twice or after an unsupported operation ([`Stream::is_unchecked`]). The complete history of the key is still
//! judged after the run.
//!
//! For a key that is not in use, the stream checker keeps only the last value; see [`keys`].

mod in_doubt;
mod keys;
mod slab;
mod violation;

use std::collections::{HashMap, VecDeque};

use crate::history::hash::BuildMix;
use crate::history::{Completion, Event, Op, ProcessId, Reply, Time};
use crate::model::{Held, Model, Register, RegisterView};
use in_doubt::InDoubt;
use slab::Slab;

pub use keys::StreamChecker;
pub use violation::{Problem, Violation};

const NONE: u32 = u32::MAX;

/// The stream checker for one key.
#[derive(Debug)]
pub(crate) struct Stream {
    key: String,
    state: State,
    /// The stage of each value that may still be observed. A *stage* consists of the operations on one value.
    stage_of: HashMap<Held, u32, BuildMix>,
    stages: Slab<Stage>,
    blocks: Slab<Block>,
    /// The blocks that are not retired, in the order of their first returns.
    live: VecDeque<Live>,
    /// The number of blocks that were in `live` and are now retired.
    retired_count: u64,
    /// The retired blocks whose values may still be observed.
    retired: Vec<u32>,
    /// The latest invocations of operations in two different retired blocks, each with its block. The later invocation
    /// comes first.
    farthest: [(Option<Time>, u32); 2],
    open: Slab<Open>,
    /// The open operation of each process.
    open_of: HashMap<ProcessId, u32, BuildMix>,
    /// The open operation that was invoked first. All open operations form a linked list in the order of their
    /// invocations.
    oldest: u32,
    newest: u32,
    in_doubt: InDoubt,
    /// A reusable buffer for the chain of compare-and-sets that `record_first_return` processes.
    chain: Vec<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Checking,
    Unchecked,
    Violated,
}

#[derive(Debug)]
struct Open {
    op: Op,
    invoked: Time,
    /// The stage of the value that the operation writes; [`NONE`] if the operation does not write.
    stage: u32,
    before: u32,
    after: u32,
}

#[derive(Debug)]
struct Stage {
    held: Held,
    /// The value that the writer of this stage replaced by compare-and-set; `None` if the writer is a plain write.
    from: Option<u64>,
    /// The block of the stage; [`NONE`] as long as no returned operation proves that the value was written.
    block: u32,
    /// The latest known invocation time of an operation that wrote or observed the value.
    last_invocation: Time,
    next: u32,
    /// The time at which a returned operation first proved that the value had been replaced. An operation that is
    /// invoked after this time must not observe the value.
    closed: Option<Time>,
}

#[derive(Debug)]
struct Block {
    /// The time of the first return of an operation in the block. `None` for the block of the initial value, which
    /// comes before all other blocks.
    first_return: Option<Time>,
    last_invocation: Option<Time>,
    /// The oldest stage of the block that is still in memory.
    first: u32,
    last: u32,
    place: Place,
}

/// A block that is not retired, with the data for comparisons with other blocks.
#[derive(Debug)]
struct Live {
    block: u32,
    first_return: Time,
    last_invocation: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// The block is not retired. The variant contains the number of blocks that were added to `live` before this block.
    Live(u64),
    Retired,
}

impl Stream {
    /// Creates the stream of a register that was never written.
    pub(crate) fn new(key: &str) -> Stream {
        Stream::with_value(key, None)
    }

    /// Creates the stream of a register that holds this value. The write of the value must have returned before all
    /// following events.
    fn with_value(key: &str, held: Held) -> Stream {
        let mut stream = Stream {
            key: key.to_owned(),
            state: State::Checking,
            stage_of: HashMap::default(),
            stages: Slab::default(),
            blocks: Slab::default(),
            live: VecDeque::new(),
            retired_count: 0,
            retired: Vec::new(),
            farthest: [(None, NONE); 2],
            open: Slab::default(),
            open_of: HashMap::default(),
            oldest: NONE,
            newest: NONE,
            in_doubt: InDoubt::default(),
            chain: Vec::new(),
        };
        let stage = stream.stages.insert(Stage {
            held,
            from: None,
            block: NONE,
            last_invocation: 0,
            next: NONE,
            closed: None,
        });
        let block = stream.blocks.insert(Block {
            first_return: None,
            last_invocation: None,
            first: stage,
            last: stage,
            place: Place::Retired,
        });
        stream.stages[stage].block = block;
        stream.stage_of.insert(held, stage);
        stream.retired.push(block);
        stream
    }

    /// Returns whether the key is no longer checked, because a value was written twice or an operation is not
    /// supported.
    pub(crate) fn is_unchecked(&self) -> bool {
        self.state == State::Unchecked
    }

    /// Processes the next event of the key. Events must come in the order of the history.
    pub(crate) fn on_event(&mut self, event: &Event) -> Option<Violation> {
        if self.state != State::Checking {
            return None;
        }
        match event {
            Event::Invoke { time, process, op, .. } => {
                self.invoke(*time, *process, op);
                None
            }
            Event::Complete { time, process, completion } => {
                let problem = self.complete(*time, *process, completion).err()?;
                self.state = State::Violated;
                Some(Violation { key: self.key.clone(), time: *time, process: *process, problem })
            }
            Event::Fault { .. }
            | Event::Death { .. }
            | Event::NodeError { .. }
            | Event::Overload { .. }
            | Event::Phase { .. } => None,
        }
    }

    fn invoke(&mut self, time: Time, process: ProcessId, op: &Op) {
        // Store the operation with an empty key, so that the stored operation needs no heap memory.
        let key = String::new();
        let (op, held, from) = match *op {
            Op::Write { value, .. } => (Op::Write { key, value }, Some(value), None),
            Op::Cas { from, to, .. } if from != to => (Op::Cas { key, from, to }, Some(to), Some(from)),
            Op::Read { .. } => (Op::Read { key }, None, None),
            _ => return self.stop_checking(),
        };
        let mut stage = NONE;
        if let Some(value) = held {
            let fresh = Stage { held, from, block: NONE, last_invocation: time, next: NONE, closed: None };
            stage = self.stages.insert(fresh);
            if self.stage_of.insert(held, stage).is_some() || self.in_doubt.holds(value) {
                return self.stop_checking();
            }
        }
        let open = Open { op, invoked: time, stage, before: self.newest, after: NONE };
        let id = self.open.insert(open);
        match self.newest {
            NONE => self.oldest = id,
            newest => self.open[newest].after = id,
        }
        self.newest = id;
        self.open_of.insert(process, id);
    }

    fn complete(&mut self, time: Time, process: ProcessId, completion: &Completion) -> Result<(), Problem> {
        let Some(id) = self.open_of.remove(&process) else { return Ok(()) };
        let Open { op, invoked, stage, .. } = self.take_open(id);
        match completion {
            // The operation timed out, but it may still take effect. Operations that are open now or start later may
            // still observe its value.
            Completion::Info { .. } => {
                if let Op::Write { value, .. } | Op::Cas { to: value, .. } = op {
                    self.in_doubt.add(value, invoked);
                }
                self.settle_in_doubt(self.least_open(time));
                Ok(())
            }
            Completion::Fail { .. } => self.discard_stage(stage),
            Completion::Ok(reply) => {
                if let (Op::Cas { from, .. }, Reply::NotSwapped { seen }) = (&op, reply)
                    && *seen == Some(*from)
                {
                    return Err(Problem::Refused(*seen));
                }
                if matches!(reply, Reply::NotSwapped { .. } | Reply::Mismatch) {
                    self.discard_stage(stage)?;
                }
                match Register::register_view(&op, Some(reply)) {
                    RegisterView::Read(held) => self.observe(held, Some(invoked), time),
                    RegisterView::Write(value) | RegisterView::Swap { to: value, .. } => {
                        self.observe(Some(value), None, time)
                    }
                    // A failed compare-and-set that did not return the current value is not checked, because the check
                    // would find few violations. Ignoring an operation that changes nothing is sound, because a valid
                    // order remains valid without the operation.
                    RegisterView::Differs(_) => Ok(()),
                    RegisterView::Clear | RegisterView::Opaque => {
                        self.stop_checking();
                        Ok(())
                    }
                }
            }
        }
    }

    /// Handles the return of an operation that observed or wrote a value.
    fn observe(&mut self, held: Held, read_from: Option<Time>, now: Time) -> Result<(), Problem> {
        let Some(stage) = self.find(held) else { return Err(Problem::Unwritten(held)) };
        if self.stages[stage].block == NONE {
            self.record_first_return(stage, now)?;
        }
        let seen = &mut self.stages[stage];
        if let Some(invoked) = read_from {
            if seen.closed.is_some_and(|closed| closed < invoked) {
                return Err(Problem::Stale(held));
            }
            seen.last_invocation = seen.last_invocation.max(invoked);
        }
        let (block, last_invocation) = (seen.block, seen.last_invocation);
        self.extend_block(block, last_invocation, held)?;
        let least_open = self.least_open(now);
        self.settle_in_doubt(least_open);
        self.retire(least_open);
        Ok(())
    }

    /// Returns the stage of a value; `None` if no operation may observe the value.
    fn find(&mut self, held: Held) -> Option<u32> {
        if let Some(&stage) = self.stage_of.get(&held) {
            return Some(stage);
        }
        let from = self.in_doubt.take(held?)?;
        let stage = Stage { held, from, block: NONE, last_invocation: 0, next: NONE, closed: None };
        let stage = self.stages.insert(stage);
        self.stage_of.insert(held, stage);
        Some(stage)
    }

    fn least_open(&self, now: Time) -> Time {
        match self.oldest {
            NONE => now,
            oldest => self.open[oldest].invoked,
        }
    }

    /// Removes data that is no longer needed about writes that timed out and whose values were not observed.
    fn settle_in_doubt(&mut self, least_open: Time) {
        while let Some(value) = self.in_doubt.pop_settled(least_open) {
            // Since the write timed out, an operation may have observed its value, and the stream checker may even have
            // forgotten the value.
            if let Some(&stage) = self.stage_of.get(&Some(value))
                && self.stages[stage].block == NONE
            {
                self.stage_of.remove(&Some(value));
                let Stage { from, .. } = self.stages.remove(stage);
                self.in_doubt.keep(value, from);
            }
        }
    }

    /// Handles the first return of an operation that wrote or observed the value of a stage. If a compare-and-set wrote
    /// the value, the value that it replaced was also written, directly before.
    fn record_first_return(&mut self, stage: u32, now: Time) -> Result<(), Problem> {
        let mut chain = std::mem::take(&mut self.chain);
        chain.clear();
        chain.push(stage);
        let block = loop {
            let current = *chain.last().expect("a chain begins with the stage");
            let Some(from) = self.stages[current].from else {
                break self.begin_block(current, now);
            };
            let Some(source) = self.find(Some(from)) else {
                return Err(Problem::Unwritten(Some(from)));
            };
            // This condition also detects a cycle of compare-and-sets. In a cycle, `source` is either the first stage
            // of the chain or a stage that already has a successor.
            if self.stages[source].next != NONE || source == stage {
                return Err(Problem::LostUpdate(Some(from)));
            }
            self.stages[source].next = current;
            match self.stages[source].block {
                NONE => chain.push(source),
                block => {
                    self.stages[source].closed = Some(now);
                    break block;
                }
            }
        };
        for &member in chain.iter().rev() {
            let joining = &mut self.stages[member];
            joining.block = block;
            // Close all stages of the chain except the newest stage, because their values have been replaced.
            joining.closed = if member == stage { None } else { Some(now) };
            let (last_invocation, held) = (joining.last_invocation, joining.held);
            self.blocks[block].last = member;
            self.extend_block(block, last_invocation, held)?;
        }
        self.chain = chain;
        Ok(())
    }

    fn begin_block(&mut self, root: u32, now: Time) -> u32 {
        let place = Place::Live(self.retired_count + self.live.len() as u64);
        let last_invocation = Some(self.stages[root].last_invocation);
        let block = self.blocks.insert(Block {
            first_return: Some(now),
            last_invocation,
            first: root,
            last: root,
            place,
        });
        // Another block must come after the new block only if one of its operations is invoked after `now`. No
        // operation has been invoked after `now` yet, so no existing block contradicts the new block.
        let last_invocation = self.stages[root].last_invocation;
        self.live.push_back(Live { block, first_return: now, last_invocation });
        block
    }

    /// Adds an operation to the block. `invoked` is the invocation time of the operation. If no other operation of the
    /// block was invoked later, compares the block with all other blocks. Otherwise, the previous comparison is still
    /// valid.
    fn extend_block(&mut self, block: u32, invoked: Time, held: Held) -> Result<(), Problem> {
        let touched = &mut self.blocks[block];
        if touched.last_invocation >= Some(invoked) {
            return Ok(());
        }
        touched.last_invocation = Some(invoked);
        match touched.place {
            Place::Retired => self.note_farthest(block),
            Place::Live(number) => {
                let index = usize::try_from(number - self.retired_count).expect("live blocks are in memory");
                self.live[index].last_invocation = invoked;
            }
        }
        self.compare(block, invoked, held)
    }

    /// Returns an error if another block must come both before and after this block.
    fn compare(&self, block: u32, last_invocation: Time, held: Held) -> Result<(), Problem> {
        let first_return = self.blocks[block].first_return;
        // `first_return` is `None` for the block of the initial value, which comes before all other blocks.
        let began_after = |last_invocation: Time| first_return.is_none_or(|first| first < last_invocation);
        let [(farthest, owner), (second, _)] = self.farthest;
        let other = if owner == block { second } else { farthest };
        if other.is_some_and(began_after) {
            return Err(Problem::Stale(held));
        }
        let before = self.live.iter().take_while(|other| other.first_return < last_invocation);
        if before.into_iter().any(|other| began_after(other.last_invocation) && other.block != block) {
            return Err(Problem::Stale(held));
        }
        Ok(())
    }

    /// Retires the blocks whose first return is before `least_open`, and forgets the values that can no longer be
    /// observed.
    fn retire(&mut self, least_open: Time) {
        let mut changed = false;
        while let Some(Live { block, .. }) = self.live.pop_front_if(|live| live.first_return < least_open) {
            self.retired_count += 1;
            self.blocks[block].place = Place::Retired;
            self.retired.push(block);
            self.note_farthest(block);
            changed = true;
        }
        if changed {
            self.forget_retired(least_open);
        }
    }

    fn forget_retired(&mut self, least_open: Time) {
        let mut retired = std::mem::take(&mut self.retired);
        retired.retain(|&block| !self.forget(block, least_open));
        self.retired = retired;
    }

    /// Returns the only value of the key that can still be observed. Returns `None` if several values can still be
    /// observed, if an operation is open, or if a write that timed out may still take effect. All later operations must
    /// be invoked at `now` or later.
    fn only_value(&mut self, now: Time) -> Option<Held> {
        if self.open.len() > 0 || self.in_doubt.len() > 0 {
            return None;
        }
        self.retire(now);
        self.forget_retired(now);
        let mut values = self.stage_of.keys();
        let value = *values.next()?;
        (values.next().is_none() && self.live.is_empty()).then_some(value)
    }

    /// Removes the stages of a retired block whose values can no longer be observed. Returns whether the whole block
    /// was removed.
    fn forget(&mut self, block: u32, least_open: Time) -> bool {
        let [(farthest, owner), (second, _)] = self.farthest;
        let other = if owner == block { second } else { farthest };
        let Block { first_return, mut first, last, .. } = self.blocks[block];
        let is_over = other.is_some_and(|other| first_return.is_none_or(|returned| returned < other));
        loop {
            let stage = &self.stages[first];
            let is_closed = stage.closed.is_some_and(|closed| closed < least_open);
            let is_forgotten = is_over || is_closed && first != last;
            if !is_forgotten {
                self.blocks[block].first = first;
                return false;
            }
            let Stage { held, next, .. } = self.stages.remove(first);
            self.stage_of.remove(&held);
            if first == last {
                break;
            }
            first = next;
        }
        self.blocks.remove(block);
        // Keep the last invocation time of the removed block, but not its number, because a new block may get the same
        // number.
        for (_, owner) in &mut self.farthest {
            if *owner == block {
                *owner = NONE;
            }
        }
        true
    }

    fn note_farthest(&mut self, block: u32) {
        let last_invocation = self.blocks[block].last_invocation;
        let [first, second] = &mut self.farthest;
        if first.1 == block {
            first.0 = first.0.max(last_invocation);
        } else if last_invocation > first.0 {
            *second = *first;
            *first = (last_invocation, block);
        } else if last_invocation > second.0 {
            *second = (last_invocation, block);
        }
    }

    /// Removes the stage of a write that had no effect. Returns an error if an operation observed the value of this
    /// write, because such an observation is a violation.
    fn discard_stage(&mut self, stage: u32) -> Result<(), Problem> {
        if stage == NONE {
            return Ok(());
        }
        let held = self.stages[stage].held;
        if self.stages[stage].block != NONE {
            return Err(Problem::Aborted(held));
        }
        self.stage_of.remove(&held);
        self.stages.remove(stage);
        Ok(())
    }

    fn take_open(&mut self, id: u32) -> Open {
        let open = self.open.remove(id);
        match open.before {
            NONE => self.oldest = open.after,
            before => self.open[before].after = open.after,
        }
        match open.after {
            NONE => self.newest = open.before,
            after => self.open[after].before = open.before,
        }
        open
    }

    /// Stops checking the key and frees the data about the key.
    fn stop_checking(&mut self) {
        let key = std::mem::take(&mut self.key);
        *self = Stream { state: State::Unchecked, ..Stream::new(&key) };
    }
}
