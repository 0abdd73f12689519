//! Searches for a sequentially consistent order of all operations. Such an order respects the program order
//! of each process, and the model of each key allows each operation.
//!
//! The search is depth-first. A *configuration* consists of the state of each key and, for each process, the
//! number of its operations that are already in the order. The search stores complete configurations and not
//! only hashes, so a hash collision cannot change the verdict. The search keeps its own stack, so long
//! histories cannot overflow the thread's stack. An operation that never returned is the last operation of
//! its process, and a valid order may leave this operation out.

use std::collections::{BTreeMap, HashMap, HashSet};

use evidence::history::{Operation, ProcessId};

use crate::finding::Budget;
use crate::model::{Held, Model, ObjectModel, RegisterView};

/// The result of the search.
pub(super) enum Searched {
    /// The operations have this valid order, given as positions in the list of operations.
    Ordered(Vec<usize>),
    /// No valid order exists.
    Impossible { configurations: u64 },
    /// The budget was used up before the search had a result.
    OutOfBudget { configurations: u64 },
}

/// Searches for a valid order of the operations.
pub(super) fn search<M: ObjectModel>(operations: &[&Operation], budget: Budget) -> Searched {
    Search::<M>::new(operations).run(budget)
}

/// Returns whether `order` is a valid order. The order must contain every operation that returned and no
/// operation twice. It must respect the program order of each process, and the models must allow each
/// operation. This function shares no code with the search except the models, so it checks the search
/// independently.
pub(super) fn replay<M: ObjectModel>(operations: &[&Operation], order: &[usize]) -> bool {
    let mut states: HashMap<&str, M> = HashMap::new();
    let mut last: HashMap<ProcessId, usize> = HashMap::new();
    let mut returned = 0;
    for &id in order {
        let operation = operations[id];
        // The operations are numbered in the order of their invocations. So in a valid order, the operations
        // of one process have increasing numbers.
        if last.insert(operation.process, id).is_some_and(|before| before >= id) {
            return false;
        }
        let state = states.entry(operation.op.key().unwrap_or_default()).or_default();
        match operation.reply() {
            Some(reply) if !state.is_valid_step(&M::op(operation), reply) => return false,
            Some(_) => returned += 1,
            None => state.apply_unknown(&M::op(operation)),
        }
    }
    returned == operations.iter().filter(|operation| operation.reply().is_some()).count()
}

/// Reduces operations that have no valid order to a smaller set that has no valid order either. Drops only
/// whole keys and operations that change nothing, because a valid order remains valid without them.
pub(super) fn shrink<'a, M: ObjectModel>(operations: &[&'a Operation], budget: Budget) -> Vec<&'a Operation> {
    let mut core = operations.to_vec();
    let mut left = budget.configurations;
    let mut still_impossible = |candidate: &[&Operation]| {
        let searched = search::<M>(candidate, Budget { configurations: left, ..budget });
        let (Searched::Impossible { configurations } | Searched::OutOfBudget { configurations }) = searched
        else {
            return false;
        };
        left = left.saturating_sub(configurations.max(candidate.len() as u64));
        matches!(searched, Searched::Impossible { .. })
    };

    let keys: std::collections::BTreeSet<&str> =
        core.iter().filter_map(|operation| operation.op.key()).collect();
    for key in keys {
        let rest: Vec<_> = core.iter().copied().filter(|operation| operation.op.key() != Some(key)).collect();
        if still_impossible(&rest) {
            core = rest;
        }
    }

    // Drop the operations that change nothing, in chunks that halve in size.
    let is_pure = |operation: &Operation| M::is_pure(&M::op(operation), operation.reply());
    let mut chunk = core.len().div_ceil(2).max(1);
    loop {
        let mut position = 0;
        while position < core.len() {
            let end = (position + chunk).min(core.len());
            let rest: Vec<_> = core
                .iter()
                .enumerate()
                .filter(|(id, operation)| !(position..end).contains(id) || !is_pure(operation))
                .map(|(_, operation)| *operation)
                .collect();
            if rest.len() < core.len() && still_impossible(&rest) {
                core = rest;
            } else {
                position = end;
            }
        }

        if chunk == 1 {
            return core;
        }
        chunk = chunk.div_ceil(2);
    }
}

struct Item<'a, M: Model> {
    id: usize,
    operation: &'a Operation,
    op: M::Op,
    key: usize,
    is_pure: bool,
    /// The value that the operation requires, if the key is a register and the operation returned.
    needs: Option<Held>,
    /// The value that the operation can write, if the key is a register.
    writes: Option<Held>,
}

struct Search<'a, M: Model> {
    /// The operations of each process, in program order.
    processes: Vec<Vec<Item<'a, M>>>,
    position: Vec<usize>,
    /// For each key, the number that identifies its current state.
    state: Vec<u32>,
    ids: HashMap<M, u32>,
    states: Vec<M>,
    /// For each key and value, the number of remaining operations that need the value and the number of
    /// remaining operations that can write the value. An operation is *remaining* if it is not in the order
    /// yet. `None` if the key has operations with an unknown effect.
    pending_reads: Vec<Option<HashMap<Held, (u32, u32)>>>,
    memo: HashSet<Box<[u32]>>,
    stack: Vec<SequentialCall>,
    /// The number of operations that returned and are not in the order yet.
    left: usize,
}

struct SequentialCall {
    process: usize,
    state_before: u32,
    /// The index of the process among the processes that could come next; `None` if the search does not try
    /// alternatives to this call.
    rank: Option<usize>,
}

impl<'a, M: ObjectModel> Search<'a, M> {
    fn new(operations: &[&'a Operation]) -> Self {
        let mut keys: BTreeMap<&str, usize> = BTreeMap::new();
        let mut processes: BTreeMap<ProcessId, Vec<Item<'a, M>>> = BTreeMap::new();
        let mut pending_reads: Vec<Option<HashMap<Held, (u32, u32)>>> = Vec::new();
        for (id, &operation) in operations.iter().enumerate() {
            let fresh = keys.len();
            let key = *keys.entry(operation.op.key().unwrap_or_default()).or_insert(fresh);
            if key == fresh {
                pending_reads.push(M::default().register_value().map(|_| HashMap::new()));
            }

            let op = M::op(operation);
            let view = M::register_view(&op, operation.reply());
            let is_pure = M::is_pure(&op, operation.reply());
            if operation.reply().is_none() && is_pure {
                continue;
            }

            let needs = operation.reply().and(view.needs());
            let writes = match view {
                RegisterView::Clear => Some(None),
                _ => view.writes().map(Some),
            };
            if view == RegisterView::Opaque {
                pending_reads[key] = None;
            }
            if let Some(pending_reads) = &mut pending_reads[key] {
                needs.iter().for_each(|held| pending_reads.entry(*held).or_default().0 += 1);
                writes.iter().for_each(|held| pending_reads.entry(*held).or_default().1 += 1);
            }

            let item = Item { id, operation, op, key, is_pure, needs, writes };
            processes.entry(operation.process).or_default().push(item);
        }

        let processes: Vec<_> = processes.into_values().collect();
        Search {
            position: vec![0; processes.len()],
            processes,
            state: vec![0; keys.len()],
            ids: HashMap::from([(M::default(), 0)]),
            states: vec![M::default()],
            pending_reads,
            memo: HashSet::new(),
            stack: Vec::new(),
            left: operations.iter().filter(|operation| operation.reply().is_some()).count(),
        }
    }

    fn run(mut self, budget: Budget) -> Searched {
        self.order_pure_operations();
        let mut rank = 0;
        while self.left > 0 {
            let configurations = self.memo.len() as u64;
            let entry_bytes = 4 * (self.position.len() + self.state.len()) + 48;
            let bytes = configurations * entry_bytes as u64 + (self.states.len() * 2 * size_of::<M>()) as u64;
            if configurations >= budget.configurations || bytes > budget.bytes {
                return Searched::OutOfBudget { configurations };
            }

            let choices = self.choices();
            if let Some(taken) = (rank..choices.len()).find(|&rank| self.try_call(choices[rank], rank)) {
                assert!(taken >= rank);
                self.order_pure_operations();
                rank = 0;
            } else {
                match self.backtrack() {
                    Some(tried) => rank = tried + 1,
                    None => return Searched::Impossible { configurations },
                }
            }
        }

        // The stack records the process of each call, so replay the stack to find the operations.
        let mut position = vec![0; self.processes.len()];
        let order = self.stack.iter().map(|call| {
            position[call.process] += 1;
            self.processes[call.process][position[call.process] - 1].id
        });
        Searched::Ordered(order.collect())
    }

    /// Returns the processes that have operations left, sorted by the invocation of their next operation. The
    /// search tries the processes in this order, because the real-time order of operations is often valid.
    fn choices(&self) -> Vec<usize> {
        let head = |process: usize| self.processes[process].get(self.position[process]);
        let mut choices: Vec<usize> = (0..self.processes.len()).filter(|&p| head(p).is_some()).collect();
        choices.sort_by_key(|&process| head(process).map(|item| item.id));
        choices
    }

    fn step(&mut self, process: usize) -> Option<u32> {
        let item = &self.processes[process][self.position[process]];
        let mut after = self.states[self.state[item.key] as usize].clone();
        match item.operation.reply() {
            Some(reply) if !after.is_valid_step(&item.op, reply) => return None,
            Some(_) => {}
            None => after.apply_unknown(&item.op),
        }
        if let Some(&id) = self.ids.get(&after) {
            return Some(id);
        }
        let id = u32::try_from(self.states.len()).expect("the budget ends a search before 2³² states");
        self.states.push(after.clone());
        self.ids.insert(after, id);
        Some(id)
    }

    /// Appends the next operation of a process to the order if the model allows the operation and the
    /// resulting configuration is new. Returns whether the operation was appended.
    fn try_call(&mut self, process: usize, rank: usize) -> bool {
        let Some(state) = self.step(process) else { return false };
        let item = &self.processes[process][self.position[process]];
        let before = self.state[item.key];
        // Skip an operation that never returned if it does not change the current state. The search can still
        // append the operation later.
        if item.operation.reply().is_none() && state == before {
            return false;
        }
        if state != before && self.loses_needed_value(item) {
            return false;
        }
        let key = item.key;
        self.state[key] = state;
        self.position[process] += 1;
        let positions = self.position.iter().map(|&p| u32::try_from(p).expect("a history fits in memory"));
        let configuration: Box<[u32]> = positions.chain(self.state.iter().copied()).collect();
        self.state[key] = before;
        self.position[process] -= 1;
        if !self.memo.insert(configuration) {
            return false;
        }
        self.push(process, state, Some(rank));
        true
    }

    /// Returns whether the operation would overwrite a value that another operation still needs and that no
    /// remaining operation can write again. It is sound to skip an operation that would overwrite such a
    /// value. Otherwise, the operation that needs the value could never be appended to the order.
    fn loses_needed_value(&self, item: &Item<'_, M>) -> bool {
        let (Some(pending_reads), Some(held)) =
            (&self.pending_reads[item.key], self.states[self.state[item.key] as usize].register_value())
        else {
            return false;
        };
        let (needed, writers) = pending_reads.get(&held).copied().unwrap_or_default();
        needed > u32::from(item.needs == Some(held)) && writers == 0
    }

    /// Appends the next operations of each process to the order, as long as these operations change nothing
    /// and the model allows them. Appending these operations early is sound, because in every valid order,
    /// such an operation can be moved forward to this position. The model allows the operation here, the
    /// operation changes nothing, and it is the next operation of its process.
    fn order_pure_operations(&mut self) {
        let mut process = 0;
        while process < self.processes.len() {
            let is_pure =
                self.processes[process].get(self.position[process]).is_some_and(|item| item.is_pure);
            match if is_pure { self.step(process) } else { None } {
                Some(state) => self.push(process, state, None),
                None => process += 1,
            }
        }
    }

    fn push(&mut self, process: usize, state: u32, rank: Option<usize>) {
        let item = &self.processes[process][self.position[process]];
        let state_before = std::mem::replace(&mut self.state[item.key], state);
        self.left -= usize::from(item.operation.reply().is_some());
        if let Some(pending_reads) = &mut self.pending_reads[item.key] {
            item.needs.iter().for_each(|held| pending_reads.entry(*held).or_default().0 -= 1);
            item.writes.iter().for_each(|held| pending_reads.entry(*held).or_default().1 -= 1);
        }
        self.position[process] += 1;
        self.stack.push(SequentialCall { process, state_before, rank });
    }

    /// Undoes the last choice of the search: removes the chosen call and all calls after it from the order.
    /// Returns the `rank` of the chosen call; `None` if the search has no choice left to undo.
    fn backtrack(&mut self) -> Option<usize> {
        while let Some(SequentialCall { process, state_before, rank }) = self.stack.pop() {
            self.position[process] -= 1;
            let item = &self.processes[process][self.position[process]];
            self.state[item.key] = state_before;
            self.left += usize::from(item.operation.reply().is_some());
            if let Some(pending_reads) = &mut self.pending_reads[item.key] {
                item.needs.iter().for_each(|held| pending_reads.entry(*held).or_default().0 += 1);
                item.writes.iter().for_each(|held| pending_reads.entry(*held).or_default().1 += 1);
            }
            if rank.is_some() {
                return rank;
            }
        }
        None
    }
}
