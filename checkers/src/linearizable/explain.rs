//! Explains in text why the operations of a core (a small set of operations that proves a violation) are not
//! linearizable.
//!
//! If each value of a register is written only once, valid orders have a simple structure. A successful
//! compare-and-set replaces one value by another. All operations on a value, and on the values that replaced
//! it by compare-and-set, form a *block*. In every valid order, no other operation comes between the
//! operations of a block. If an operation of block A returned before an operation of block B was invoked, all
//! operations of A come before all operations of B.
//!
//! For most violations, the text shows two blocks that must each come before the other. For all other
//! violations, the text shows the longest valid order and why that order cannot be continued.

use std::collections::{BTreeMap, BTreeSet};

use evidence::history::{History, Op, Operation, Reply, RunStage};

use super::decide::longest_order;
use crate::finding::{Violation, ViolationKind};
use crate::model::{Held, Model, ModelCall, Register, RegisterView, SequentialSpec};

/// The maximum number of operations that the text of a violation lists. With this limit, the text has at most
/// 15 lines, including the reasons.
const LISTED_MAX: usize = 8;

/// Builds the violation for one key. `core` contains the operations that prove the violation.
pub(super) fn explain(
    history: &History,
    key: &str,
    operations: &[&Operation],
    core: &[ModelCall<Register>],
) -> Violation {
    let explanation = Explanation { history, key, operations, core, initial: history.initial() };
    let CoreReasons { kind, headline, reasons } = explanation
        .unwritten_value()
        .or_else(|| explanation.lost_update())
        .or_else(|| explanation.contradicting_blocks())
        .unwrap_or_else(|| explanation.no_order());
    let mut text = vec![headline];
    text.extend(explanation.listing());
    text.extend(reasons);
    let proof: Vec<_> = core.iter().map(|call| operations[call.id]).collect();
    Violation::new(kind, text, history.places(&proof))
}

/// The reasons why the operations of a core have no valid order.
struct CoreReasons {
    /// The name of this kind of violation in the literature.
    kind: ViolationKind,
    /// A summary in one line, which can be understood without the other lines.
    headline: String,
    /// The steps of the proof, one for each line of the text.
    reasons: Vec<String>,
}

struct Explanation<'a> {
    history: &'a History,
    key: &'a str,
    /// All operations of the key. The ids of the calls in `core` are positions in this slice.
    operations: &'a [&'a Operation],
    core: &'a [ModelCall<Register>],
    /// The value of the register at the beginning.
    initial: Held,
}

fn view(call: &ModelCall<Register>) -> RegisterView {
    Register::register_view(&call.op, call.ret.as_ref())
}

impl Explanation<'_> {
    /// Finds an operation that observed a value although no write of this value had begun when the operation
    /// returned.
    fn unwritten_value(&self) -> Option<CoreReasons> {
        let (observer, value) = self.core.iter().find_map(|call| {
            let value = view(call).needs()?.filter(|value| Some(*value) != self.initial)?;
            let returned = call.returned?;
            let written = self.core.iter().any(|writer| {
                writer.id != call.id && view(writer).writes() == Some(value) && writer.invoked <= returned
            });
            (!written).then_some((call, value))
        })?;

        let saw = self.history.phrase(self.operations[observer.id]);
        let on = format!("{saw} on {}{}", self.key, self.through(observer));
        let writers: Vec<&Operation> =
            self.operations.iter().copied().filter(|operation| can_write(&operation.op, value)).collect();
        if let Some(argument) = self.overwritten(observer, value, &writers) {
            return Some(argument);
        }

        let (kind, why) = match writers.first() {
            None => (
                ViolationKind::ValueFromNowhere,
                format!("but no operation ever tried to write {}", self.history.values().show(value)),
            ),
            Some(writer) if writers.iter().all(|writer| had_no_effect(writer)) => (
                ViolationKind::AbortedRead,
                format!(
                    "but {}, its only writer, had no effect ({})",
                    self.history.phrase(writer),
                    self.history.lines(writer)
                ),
            ),
            Some(writer) => (
                ViolationKind::ReadFromTheFuture,
                format!(
                    "but {} began only {} ({})",
                    self.history.phrase(writer),
                    self.history.start(writer),
                    self.history.lines(writer)
                ),
            ),
        };

        // A failed write is not part of the core. But its error shows whether the client was right to call it
        // a failure.
        let failed = writers.iter().filter(|writer| kind == ViolationKind::AbortedRead && writer.failed());
        let reasons = failed.take(LISTED_MAX).map(|writer| self.history.row(writer)).collect();
        Some(CoreReasons { kind, headline: format!("{on}, {why}"), reasons })
    }

    /// Explains that an operation observed an overwritten value. All writes of the observed value had
    /// returned before a write of another value began. The write of the other value had returned before the
    /// observing operation began.
    fn overwritten(
        &self,
        observer: &ModelCall<Register>,
        value: u64,
        writers: &[&Operation],
    ) -> Option<CoreReasons> {
        let overwriter = self.core.iter().find(|call| {
            matches!(view(call), RegisterView::Write(_))
                && call.returned.is_some_and(|at| at < observer.invoked)
        })?;
        let earlier =
            |writer: &&&Operation| Some(writer.invoked_at) <= observer.returned && !had_no_effect(writer);
        let last = writers.iter().filter(earlier).max_by_key(|writer| writer.completed_at)?;

        let late = self.operations[observer.id];
        let write = self.operations[overwriter.id];
        let headline = format!(
            "{} on {}{} began after {} had returned",
            self.history.phrase(late),
            self.key,
            self.through(observer),
            self.history.phrase(write),
        );

        let all = writers.iter().filter(earlier).count();
        let value = self.history.values().show(value);
        let wrote = if all == 1 {
            format!("{value} was written once, by {}", self.history.phrase(last))
        } else {
            format!("{value} was written {all} times by then, the last time by {}", self.history.phrase(last))
        };
        let reasons = vec![
            format!("{wrote}, which returned {} ({})", self.history.end(last), self.history.lines(last)),
            format!(
                "{} overwrote it: it began only {}",
                self.history.phrase(write),
                self.history.start(write)
            ),
        ];

        let kind = self.read_kind(view(overwriter).writes(), observer);
        Some(CoreReasons { kind, headline, reasons })
    }

    /// Finds two compare-and-sets that both succeeded on a value that was written once.
    fn lost_update(&self) -> Option<CoreReasons> {
        let writers = self.writers()?;
        let mut swaps: BTreeMap<u64, &ModelCall<Register>> = BTreeMap::new();
        for call in self.core.iter().filter(|call| call.returned.is_some()) {
            let RegisterView::Swap { from, .. } = view(call) else { continue };
            let Some(first) = swaps.insert(from, call) else { continue };

            let first = self.operations[first.id];
            let second = self.operations[call.id];
            let writer = writers.get(&from);
            let from = self.history.values().show(from);
            let source = writer.map_or_else(
                || format!("{from} was never written"),
                |writer| {
                    format!("{from} was written once, by {}", self.history.phrase(self.operations[writer.id]))
                },
            );

            return Some(CoreReasons {
                kind: ViolationKind::LostUpdate,
                headline: format!(
                    "{} and {} on {} both succeeded, but {source}",
                    self.history.phrase(first),
                    self.history.phrase(second),
                    self.key,
                ),
                reasons: vec![format!("after the first of them, the value was no longer {from}")],
            });
        }
        None
    }

    /// Finds two blocks that must each come before the other, or a block in which real time contradicts the
    /// order of the values.
    fn contradicting_blocks(&self) -> Option<CoreReasons> {
        // The operations form blocks only if every value has one writer and no operation deletes the
        // register.
        let is_plain = |call: &ModelCall<Register>| {
            !matches!(view(call), RegisterView::Differs(_) | RegisterView::Clear | RegisterView::Opaque)
        };
        if !self.core.iter().all(is_plain) {
            return None;
        }

        let blocks = self.blocks()?;
        for (index, a) in blocks.iter().enumerate() {
            if let Some(argument) = self.broken_chain(a) {
                return Some(argument);
            }
            for b in &blocks[index + 1..] {
                // No operation writes the initial value, so the block of the initial value comes before every
                // other block.
                let a_first = a.is_initial || precedes(a.first_return, b.last_call);
                let b_first = precedes(b.first_return, a.last_call);
                if a_first && b_first {
                    return Some(self.contradiction(a, b));
                }
            }
        }
        None
    }

    fn contradiction(&self, a: &Block<'_>, b: &Block<'_>) -> CoreReasons {
        // The headline names the operation that is out of order: the operation of the two blocks that was
        // invoked last. If one of the two blocks contains the initial value, the headline names the last
        // operation of that block instead.
        let invoked = |block: &Block<'_>| block.last_call.map(|call| call.invoked);
        let (stale, fresh) = if a.is_initial || invoked(a) > invoked(b) { (a, b) } else { (b, a) };
        let late = stale.last_call.expect("a block that must come first has an operation that came last");
        let cause = fresh.first_return.expect("a block that comes before another has a return");
        let late_operation = self.operations[late.id];

        let kind = match (view(late), fresh.stages.as_slice()) {
            (RegisterView::Read(_), stages) => {
                let newest = stages.iter().rfind(|stage| self.is_observed_after(stage.value, late));
                self.read_kind(newest.or(stages.last()).and_then(|stage| stage.value), late)
            }
            (RegisterView::Swap { .. }, _) => ViolationKind::LostUpdate,
            (
                RegisterView::Write(_)
                | RegisterView::Differs(_)
                | RegisterView::Clear
                | RegisterView::Opaque,
                _,
            ) => ViolationKind::NotLinearizable,
        };

        let headline = format!(
            "{} on {}{} began after {} had returned",
            self.history.phrase(late_operation),
            self.key,
            self.through(late),
            self.history.phrase(self.operations[cause.id]),
        );

        let mut reasons: Vec<String> = self.links(a);
        reasons.extend(self.links(b));
        reasons.push(self.reason(a, b));
        reasons.push(self.reason(b, a));
        reasons.push(format!(
            "so {} and {} must each be older than the other, which is impossible",
            self.label(a),
            self.label(b)
        ));

        CoreReasons { kind, headline, reasons }
    }

    /// Explains why the block `before` must come before the block `after`.
    fn reason(&self, before: &Block<'_>, after: &Block<'_>) -> String {
        let labels = format!("the value {} must be older than {}", self.label(before), self.label(after));
        if before.is_initial {
            let initial = self.history.values().show(self.initial);
            return format!(
                "{labels}: the register starts as {initial}, and no write can have restored that value"
            );
        }
        let early = before.first_return.expect("a block that comes before another has a return");
        let late = after.last_call.expect("a block that comes after another has an invocation");
        self.real_time(&labels, early, late)
    }

    fn real_time(&self, labels: &str, early: &ModelCall<Register>, late: &ModelCall<Register>) -> String {
        let early = self.operations[early.id];
        let late = self.operations[late.id];
        let returned = self.history.end(early);
        let began = self.history.start(late);
        let early_is = self.history.phrase(early);
        let late_is = self.history.phrase(late);
        if returned == began {
            // Rounded to milliseconds, both times are equal, so the text also shows their difference.
            let gap_ns = late.invoked_at - early.completed_at.unwrap_or(late.invoked_at);
            let gap = if gap_ns < 1_000 { format!("{gap_ns} ns") } else { format!("{} µs", gap_ns / 1_000) };
            return format!("{labels}: {early_is} returned {returned}, {gap} before {late_is} began");
        }
        format!("{labels}: {early_is} returned {returned}, before {late_is} began {began}")
    }

    /// Finds a block in which real time contradicts the order of the values. The compare-and-sets determine
    /// this order, because each of them replaces one value by the next.
    fn broken_chain(&self, block: &Block<'_>) -> Option<CoreReasons> {
        for (index, earlier) in block.stages.iter().enumerate() {
            for later in &block.stages[index + 1..] {
                let first_return = first_return(later.calls.iter().copied());
                let last_call = last_call(earlier.calls.iter().copied());
                if !precedes(first_return, last_call) {
                    continue;
                }
                let early = first_return?;
                let late = last_call?;

                let mut reasons = self.links(block);
                let labels = format!(
                    "the value {} must be older than {}",
                    self.history.values().show(later.value),
                    self.history.values().show(earlier.value)
                );
                reasons.push(self.real_time(&labels, early, late));

                let kind = match view(late) {
                    RegisterView::Read(_) => self.read_kind(later.value, late),
                    RegisterView::Write(_)
                    | RegisterView::Swap { .. }
                    | RegisterView::Differs(_)
                    | RegisterView::Clear
                    | RegisterView::Opaque => ViolationKind::NotLinearizable,
                };

                let headline = format!(
                    "{} on {}{} began after {} had returned",
                    self.history.phrase(self.operations[late.id]),
                    self.key,
                    self.through(late),
                    self.history.phrase(self.operations[early.id]),
                );
                return Some(CoreReasons { kind, headline, reasons });
            }
        }
        None
    }

    /// Describes the compare-and-sets that connect the values of a block.
    fn links(&self, block: &Block<'_>) -> Vec<String> {
        let link = |pair: &[ValueStage<'_>]| {
            let (from, to) =
                (self.history.values().show(pair[0].value), self.history.values().show(pair[1].value));
            let swap =
                pair[1].writer.map_or_else(String::new, |call| self.history.phrase(self.operations[call.id]));
            format!("{to} directly follows {from}: {swap}")
        };
        block.stages.windows(2).map(link).take(2).collect()
    }

    /// Explains the violation by the longest valid order, and by the reasons why this order cannot be
    /// continued.
    fn no_order(&self) -> CoreReasons {
        let initial = Register { value: self.initial };
        let (longest, state) = longest_order(initial, self.core);
        let names: Vec<_> = longest
            .iter()
            .map(|&position| self.history.phrase(self.operations[self.core[position].id]))
            .collect();

        // If the core could not be reduced within the budget, the longest valid order can be long. The text
        // then shows only the last operations of this order.
        let not_applicable = names.len().saturating_sub(LISTED_MAX);
        let shown = if names.is_empty() { "none".to_owned() } else { names[not_applicable..].join("; ") };
        let mut reasons = vec![if not_applicable == 0 {
            format!("the longest valid order is: {shown}")
        } else {
            format!("the longest valid order has {} operations; the last ones are: {shown}", names.len())
        }];

        let stuck = (0..self.core.len())
            .filter(|position| !longest.contains(position))
            .map(|position| &self.core[position]);
        for call in stuck.take(3) {
            if let Some(ret) = &call.ret
                && !state.clone().is_valid_step(&call.op, ret)
            {
                reasons.push(format!(
                    "then {} is impossible: {}",
                    self.history.phrase(self.operations[call.id]),
                    state.explain(&call.op, ret, self.history.values())
                ));
            }
        }

        let headline =
            format!("no valid order exists for these {} operations on {}", self.core.len(), self.key);

        // A refused compare-and-set has read some other value than the expected one. If a single write
        // contradicts that, the node has missed this write.
        let has_missed_write = self.core.len() == 2
            && self.core.iter().any(|call| matches!(view(call), RegisterView::Differs(_)))
            && self.core.iter().any(|call| view(call).writes().is_some());
        let kind = if has_missed_write {
            ViolationKind::StaleReadOrLostWrite
        } else {
            ViolationKind::NotLinearizable
        };
        CoreReasons { kind, headline, reasons }
    }

    /// Returns the kind for a read that returned an overwritten value. `newer` is the value that the read
    /// should have returned.
    fn read_kind(&self, newer: Option<u64>, read: &ModelCall<Register>) -> ViolationKind {
        if self.is_observed_after(newer, read) {
            ViolationKind::StaleRead
        } else if newer.is_some_and(|value| self.is_lost(value)) {
            ViolationKind::LostWrite
        } else {
            ViolationKind::StaleReadOrLostWrite
        }
    }

    /// Returns whether an operation that began after `read` observed the value.
    fn is_observed_after(&self, value: Option<u64>, read: &ModelCall<Register>) -> bool {
        let observed = |operation: &&&Operation| needs(operation) == Some(value);
        value.is_some()
            && self.operations.iter().filter(observed).any(|other| other.invoked_at > read.invoked)
    }

    /// Returns whether a value that no later operation observed is lost: at the end of the run, clients read
    /// the key through a majority of the nodes, no read returned the value, and no other write can have
    /// replaced it.
    fn is_lost(&self, value: u64) -> bool {
        let Some(final_reads) = self.history.stage_start(RunStage::FinalReads) else { return false };
        let is_final =
            |operation: &&&Operation| operation.invoked_at >= final_reads && needs(operation).is_some();
        let last = self.operations.iter().filter(is_final);
        let nodes = |operations: &mut dyn Iterator<Item = &&Operation>| {
            operations.map(|operation| operation.node).collect::<BTreeSet<_>>().len()
        };
        let is_read_by_majority = 2 * nodes(&mut last.clone()) > nodes(&mut self.operations.iter());
        let writer = self.operations.iter().find(|operation| can_write(&operation.op, value));
        let replaced = |writer: &Operation| {
            self.operations.iter().any(|operation| {
                !matches!(operation.op, Op::Read { .. })
                    && !had_no_effect(operation)
                    && !can_write(&operation.op, value)
                    && operation.completed_at.is_none_or(|completed| completed >= writer.invoked_at)
            })
        };
        is_read_by_majority
            && last.clone().all(|operation| needs(operation) != Some(Some(value)))
            && writer.is_some_and(|writer| !replaced(writer))
    }

    /// Returns the writer of each value; `None` if a value has two writers.
    fn writers(&self) -> Option<BTreeMap<u64, &ModelCall<Register>>> {
        let mut writers = BTreeMap::new();
        for call in self.core {
            if let Some(value) = view(call).writes()
                && writers.insert(value, call).is_some()
            {
                return None;
            }
        }
        Some(writers)
    }

    /// Returns the blocks of the core, starting with the block of the initial value. Returns `None` if the
    /// operations do not form blocks.
    fn blocks(&self) -> Option<Vec<Block<'_>>> {
        let writers = self.writers()?;

        let mut successors: BTreeMap<u64, u64> = BTreeMap::new();
        for call in self.core {
            if let RegisterView::Swap { from, to } = view(call)
                && successors.insert(from, to).is_some()
            {
                return None;
            }
        }

        let roots = writers.iter().filter(|(_, call)| matches!(view(call), RegisterView::Write(_)));
        if self.initial.is_some_and(|value| writers.contains_key(&value)) {
            return None;
        }
        let roots = std::iter::once(self.initial).chain(roots.map(|(&value, _)| Some(value)));

        // Each block follows the chain of compare-and-sets that begins at its root value.
        let mut blocks = Vec::new();
        for root in roots {
            let mut stages = vec![self.stage(root, &writers)];
            let mut last = root;
            while let Some(next) = last.and_then(|value| successors.get(&value)) {
                last = Some(*next);
                if stages.len() > writers.len() {
                    return None;
                }
                stages.push(self.stage(last, &writers));
            }

            let calls = || stages.iter().flat_map(|stage| stage.calls.iter().copied());
            let first_return = first_return(calls());
            let last_call = last_call(calls());
            blocks.push(Block { is_initial: root == self.initial, first_return, last_call, stages });
        }
        Some(blocks)
    }

    fn stage<'s>(&'s self, value: Held, writers: &BTreeMap<u64, &'s ModelCall<Register>>) -> ValueStage<'s> {
        let writer = value.and_then(|value| writers.get(&value).copied());
        let belongs = |call: &&ModelCall<Register>| match view(call) {
            RegisterView::Read(held) => held == value,
            RegisterView::Write(written) | RegisterView::Swap { to: written, .. } => Some(written) == value,
            RegisterView::Differs(_) | RegisterView::Clear | RegisterView::Opaque => false,
        };
        ValueStage { value, writer, calls: self.core.iter().filter(belongs).collect() }
    }

    /// Formats the operations of the core as a table, in the order of their invocations.
    fn listing(&self) -> Vec<String> {
        let mut operations: Vec<&Operation> = self.core.iter().map(|call| self.operations[call.id]).collect();
        operations.sort_by_key(|operation| operation.invoke_event);
        let mut rows: Vec<String> =
            operations.iter().take(LISTED_MAX).map(|row| self.history.row(row)).collect();
        if operations.len() > LISTED_MAX {
            rows.push(format!("  … and {} more", operations.len() - LISTED_MAX));
        }
        rows
    }

    fn label(&self, block: &Block<'_>) -> String {
        let values = block.stages.iter().map(|stage| self.history.values().show(stage.value));
        values.collect::<Vec<_>>().join("→")
    }

    fn through(&self, call: &ModelCall<Register>) -> String {
        self.operations[call.id].node.map_or_else(String::new, |node| format!(" through {node}"))
    }
}

/// All operations on a value and on the values that replaced it by compare-and-set, in the order of the
/// values.
struct Block<'a> {
    is_initial: bool,
    stages: Vec<ValueStage<'a>>,
    /// The operation of the block that returned first.
    first_return: Option<&'a ModelCall<Register>>,
    /// The operation of the block that was invoked last.
    last_call: Option<&'a ModelCall<Register>>,
}

/// A value, its writer and all operations that observed it.
struct ValueStage<'a> {
    value: Held,
    writer: Option<&'a ModelCall<Register>>,
    calls: Vec<&'a ModelCall<Register>>,
}

fn first_return<'a>(calls: impl Iterator<Item = &'a ModelCall<Register>>) -> Option<&'a ModelCall<Register>> {
    calls.filter(|call| call.returned.is_some()).min_by_key(|call| call.returned)
}

fn last_call<'a>(calls: impl Iterator<Item = &'a ModelCall<Register>>) -> Option<&'a ModelCall<Register>> {
    calls.max_by_key(|call| call.invoked)
}

fn precedes(early: Option<&ModelCall<Register>>, late: Option<&ModelCall<Register>>) -> bool {
    match (early.and_then(|call| call.returned), late) {
        (Some(returned), Some(late)) => returned < late.invoked,
        _ => false,
    }
}

fn can_write(op: &Op, wanted: u64) -> bool {
    match *op {
        Op::Write { value, .. } | Op::Cas { to: value, .. } => value == wanted,
        _ => false,
    }
}

fn had_no_effect(operation: &Operation) -> bool {
    operation.failed() || matches!(operation.reply(), Some(Reply::NotSwapped { .. } | Reply::Mismatch))
}

fn needs(operation: &Operation) -> Option<Held> {
    let reply = operation.reply()?;
    Register::register_view(&operation.op, Some(reply)).needs()
}
