//! Decides in linear time whether a single register with unique values is sequentially consistent.
//!
//! The writer and the readers of a value form a *stage*. A compare-and-set that replaces value v by value w
//! puts the stage of w directly after the stage of v. Stages that are connected by compare-and-sets form a
//! *block*. In every valid order, no other operation comes between the operations of a block, so it is enough
//! to order the blocks. If a process invoked an operation of block A and later an operation of block B, block
//! A must come before block B.
//!
//! The register is sequentially consistent if and only if these conditions hold:
//!
//! - the relation "block A must come before block B" has no cycle,
//! - the block of the initial value can come first,
//! - each process invoked its operations within a block in the order of the stages.
//!
//! Every order of the blocks that respects the relation is then valid. In each stage, the writer comes first,
//! followed by the readers in the order of their invocations.
//!
//! A write that never returned and whose value no operation needs is left out, because nothing depends on it.

use std::collections::{BTreeMap, HashMap, HashSet};

use evidence::history::{Operation, ProcessId, Values};

use super::super::graph::{CycleEdge, Graph};
use crate::finding::ViolationKind;
use crate::model::{Held, Model, Register, RegisterView};

/// The judgement of one register.
pub(super) enum Blocks {
    /// The operations have this valid order, given as positions in the list of operations.
    Ordered(Vec<usize>),
    /// No valid order exists.
    Impossible(BlockReason),
    /// Not decided, because a value was written more than once or an operation does not belong to any block.
    NotUnique,
}

/// The reason why no valid order exists. Operations are given as positions in the list of operations.
pub(super) enum BlockReason {
    /// An operation read or expected a value that no operation wrote.
    FromNowhere { reader: usize, value: u64 },
    /// Two compare-and-sets both replaced the same value.
    TwoSuccessors { first: usize, second: usize, value: u64 },
    /// A process invoked `earlier` before `later`, but their values require the opposite order.
    BackInBlock { earlier: usize, later: usize, earlier_value: Held, later_value: Held },
    /// A cycle of blocks: each block must come before the next block, and the last block before the first.
    /// `values` contains the first value of each block of the register.
    Cycle { edges: Vec<CycleEdge<BlockOrder>>, values: Vec<Held> },
}

/// The reason why one block must come before another block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockOrder {
    /// A process invoked `earlier`, an operation of the first block, before `later`, an operation of the
    /// second block.
    Process { earlier: usize, later: usize },
    /// The first block contains the initial value and therefore comes before all other blocks.
    Initial,
}

/// The position of an operation in a valid order: its block, its stage in the block, and whether the
/// operation is a reader.
type Position = (usize, usize, bool);

/// Judges the operations of one key. `operations` must be in the order of invocation and must not contain
/// failed operations.
pub(super) fn judge(operations: &[&Operation]) -> Blocks {
    let Some(register) = Stages::from_operations(operations) else { return Blocks::NotUnique };
    match register.order(operations) {
        Ok(order) => Blocks::Ordered(order),
        Err(argument) => Blocks::Impossible(argument),
    }
}

struct Stages {
    /// For each operation, its effect on the register; `None` if the operation was left out.
    views: Vec<Option<RegisterView>>,
    writers: BTreeMap<u64, usize>,
}

impl Stages {
    fn from_operations(operations: &[&Operation]) -> Option<Stages> {
        let mut views = Vec::with_capacity(operations.len());
        for operation in operations {
            let reply = operation.reply();
            let view = Register::register_view(&operation.op, reply);
            match view {
                RegisterView::Read(_) | RegisterView::Write(_) | RegisterView::Swap { .. } => {
                    views.push(Some(view));
                }
                // A read without a reply is left out.
                _ if reply.is_none() && Register::is_pure(&operation.op, None) => views.push(None),
                _ => return None,
            }
        }
        drop_unneeded(operations, &mut views);
        let mut writers = BTreeMap::new();
        for (id, view) in views.iter().enumerate() {
            if let Some(value) = view.and_then(RegisterView::writes)
                && writers.insert(value, id).is_some()
            {
                return None;
            }
        }
        Some(Stages { views, writers })
    }

    fn order(&self, operations: &[&Operation]) -> Result<Vec<usize>, BlockReason> {
        let (positions, values) = self.positions()?;

        // The operations of each process order the blocks, and must not go backwards within a block.
        let mut graph = Graph::new(values.len());
        let mut last: HashMap<ProcessId, (usize, Position)> = HashMap::new();
        for (later, position) in positions.iter().enumerate() {
            let Some(position) = *position else { continue };
            if let Some((earlier, before)) = last.insert(operations[later].process, (later, position)) {
                if before.0 != position.0 {
                    graph.add(before.0, position.0, BlockOrder::Process { earlier, later });
                } else if before > position {
                    let value = |id: usize| self.views[id].and_then(value_of).flatten();
                    return Err(BlockReason::BackInBlock {
                        earlier,
                        later,
                        earlier_value: value(earlier),
                        later_value: value(later),
                    });
                }
            }
        }

        (1..values.len()).for_each(|block| graph.add(0, block, BlockOrder::Initial));
        let Some(order) = graph.order() else {
            let component = &graph.components()[0];
            let mut work = 4_000_000;
            let edges = graph.cycle(component, &mut work).or_else(|| {
                let inside = |node: usize, _| component.binary_search(&node).is_ok();
                graph.path(component[0], component[0], inside, &mut { u64::MAX })
            });
            let edges = edges.expect("every node of a component lies on a cycle");
            return Err(BlockReason::Cycle { edges, values });
        };

        // Sort by block, and then by stage. Within a stage, the write precedes the reads.
        let mut rank = vec![0; order.len()];
        order.iter().enumerate().for_each(|(position, &block)| rank[block] = position);
        let mut ordered: Vec<(usize, usize, bool, usize)> = positions
            .iter()
            .enumerate()
            .filter_map(|(id, position)| {
                position.map(|(block, stage, reads)| (rank[block], stage, reads, id))
            })
            .collect();
        ordered.sort_unstable();
        Ok(ordered.into_iter().map(|(.., id)| id).collect())
    }

    /// Returns the position of each operation, and the first value of each block. Block 0 is the block of the
    /// initial value.
    fn positions(&self) -> Result<(Vec<Option<Position>>, Vec<Held>), BlockReason> {
        let mut successors: BTreeMap<u64, (u64, usize)> = BTreeMap::new();
        for (id, view) in self.views.iter().enumerate() {
            if let Some(RegisterView::Swap { from, to }) = *view
                && let Some((_, first)) = successors.insert(from, (to, id))
            {
                return Err(BlockReason::TwoSuccessors { first, second: id, value: from });
            }
        }

        // Each plain write begins a block, and each compare-and-set in its chain adds a stage.
        let mut stages: BTreeMap<Held, (usize, usize)> = BTreeMap::from([(None, (0, 0))]);
        let mut values = vec![None];
        for (&root, &writer) in &self.writers {
            if !matches!(self.views[writer], Some(RegisterView::Write(_))) {
                continue;
            }

            let block = values.len();
            values.push(Some(root));
            let mut value = root;
            let mut stage = 0;
            stages.insert(Some(value), (block, stage));
            // Each value has one writer, so a chain of compare-and-sets that starts at a plain write cannot
            // form a cycle.
            while let Some(&(next, _)) = successors.get(&value) {
                value = next;
                stage += 1;
                stages.insert(Some(value), (block, stage));
            }
        }

        let position_of =
            |(id, view): (usize, &Option<RegisterView>)| -> Result<Option<Position>, BlockReason> {
                let Some(view) = *view else { return Ok(None) };
                let Some(held) = value_of(view) else { return Ok(None) };
                match stages.get(&held) {
                    Some(&(block, stage)) => Ok(Some((block, stage, matches!(view, RegisterView::Read(_))))),
                    // No operation wrote the value, or its chain of compare-and-sets does not start at a
                    // plain write.
                    None => {
                        let value = view.needs().flatten().or(held).unwrap_or_default();
                        Err(BlockReason::FromNowhere { reader: id, value })
                    }
                }
            };
        let positions = self.views.iter().enumerate().map(position_of).collect::<Result<_, _>>()?;
        Ok((positions, values))
    }
}

/// Leaves out operations that never returned and write a value that is not needed. A value is *needed* if a
/// completed operation read or replaced it, or if a compare-and-set replaced it by a needed value.
fn drop_unneeded(operations: &[&Operation], views: &mut [Option<RegisterView>]) {
    let returned = |id: usize| operations[id].reply().is_some();
    let mut open: HashMap<u64, Vec<RegisterView>> = HashMap::new();
    let mut unexplored = Vec::new();
    for (id, view) in views.iter().enumerate() {
        let Some(view) = view else { continue };
        if returned(id) {
            unexplored.extend(view.needs().flatten());
        } else if let Some(value) = view.writes() {
            open.entry(value).or_default().push(*view);
        }
    }

    let mut needed = HashSet::new();
    while let Some(value) = unexplored.pop() {
        if needed.insert(value) {
            let writers = open.get(&value).into_iter().flatten();
            unexplored.extend(writers.filter_map(|view| view.needs().flatten()));
        }
    }

    for (id, view) in views.iter_mut().enumerate() {
        if !returned(id) && view.and_then(RegisterView::writes).is_some_and(|value| !needed.contains(&value))
        {
            *view = None;
        }
    }
}

/// Returns the value of the stage that the operation belongs to.
fn value_of(view: RegisterView) -> Option<Held> {
    match view {
        RegisterView::Read(held) => Some(held),
        _ => view.writes().map(Some),
    }
}

impl BlockReason {
    pub(super) fn kind(&self) -> ViolationKind {
        match self {
            BlockReason::FromNowhere { .. } => ViolationKind::ValueFromNowhere,
            BlockReason::TwoSuccessors { .. } => ViolationKind::LostUpdate,
            BlockReason::BackInBlock { .. } | BlockReason::Cycle { .. } => ViolationKind::NotSequential,
        }
    }

    pub(super) fn headline(&self, phrase: impl Fn(usize) -> String) -> String {
        match self {
            BlockReason::FromNowhere { reader, value } => {
                format!("{} needs {value}, which no operation wrote,", phrase(*reader))
            }
            BlockReason::TwoSuccessors { first, second, value } => {
                format!(
                    "{} and {} both replaced {value}, which was written once,",
                    phrase(*first),
                    phrase(*second)
                )
            }
            BlockReason::BackInBlock { earlier, later, .. } => {
                format!("{} came before {} in one process", phrase(*earlier), phrase(*later))
            }
            BlockReason::Cycle { edges, values } => {
                let names: Vec<String> =
                    edges.iter().take(6).map(|edge| Values::default().show(values[edge.from])).collect();
                format!("the values {} must each come before the next, in a cycle,", names.join(", "))
            }
        }
    }

    pub(super) fn operations(&self) -> Vec<usize> {
        match self {
            BlockReason::FromNowhere { reader, .. } => vec![*reader],
            BlockReason::TwoSuccessors { first, second, .. } => vec![*first, *second],
            BlockReason::BackInBlock { earlier, later, .. } => vec![*earlier, *later],
            BlockReason::Cycle { edges, .. } => edges
                .iter()
                .flat_map(|edge| match edge.reason {
                    BlockOrder::Process { earlier, later } => vec![earlier, later],
                    BlockOrder::Initial => Vec::new(),
                })
                .collect(),
        }
    }

    pub(super) fn reasons(&self, phrase: impl Fn(usize) -> String) -> Vec<String> {
        match self {
            BlockReason::FromNowhere { .. } => Vec::new(),
            BlockReason::TwoSuccessors { value, .. } => {
                vec![format!(
                    "after the first of them the value was no longer {value}, and no operation wrote {value} again"
                )]
            }
            BlockReason::BackInBlock { earlier_value, later_value, .. } if earlier_value == later_value => {
                vec![format!(
                    "but {} must be written before it is read",
                    Values::default().show(*later_value)
                )]
            }
            BlockReason::BackInBlock { earlier_value, later_value, .. } => {
                let earlier = Values::default().show(*earlier_value);
                let later = Values::default().show(*later_value);
                vec![format!(
                    "but {earlier} replaced {later} by compare-and-set, and no operation wrote {later} again"
                )]
            }
            BlockReason::Cycle { edges, values } => {
                let reason = |edge: &CycleEdge<BlockOrder>| {
                    let (from, to) =
                        (Values::default().show(values[edge.from]), Values::default().show(values[edge.to]));
                    let order = format!("the value {from} must be older than {to}");
                    match edge.reason {
                        BlockOrder::Process { earlier, later } => {
                            format!("{order}: {} came before {}", phrase(earlier), phrase(later))
                        }
                        BlockOrder::Initial => format!("{order}: the register starts as nil"),
                    }
                };
                edges.iter().map(reason).collect()
            }
        }
    }
}
