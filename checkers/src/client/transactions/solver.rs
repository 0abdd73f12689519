//! A small solver for propositional formulas in conjunctive normal form: conflict-driven clause learning with two watched
//! literals (Marques-Silva and Sakallah 1999; Moskewicz et al. 2001).
//!
//! The search for an order of versions adds clauses between calls of [`Solver::solve`]. Each call prefers the values of
//! the previous solution, so that most decisions stay the same.

use std::collections::BinaryHeap;

/// A variable, counted from 0.
pub(super) type Variable = usize;

/// A variable or its negation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Literal(u32);

impl Literal {
    /// Returns the literal that is true if the variable has this value.
    pub(super) fn new(variable: Variable, value: bool) -> Literal {
        Literal(u32::try_from(variable).expect("there are fewer than 2³¹ variables") << 1 | u32::from(!value))
    }

    pub(super) fn negated(self) -> Literal {
        Literal(self.0 ^ 1)
    }

    fn variable(self) -> Variable {
        (self.0 >> 1) as usize
    }

    fn value(self) -> bool {
        self.0 & 1 == 0
    }

    fn index(self) -> usize {
        self.0 as usize
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Solver {
    clauses: Vec<Vec<Literal>>,
    /// For each literal, the clauses that watch it.
    watches: Vec<Vec<usize>>,
    variables: Vec<SolverState>,
    /// The assigned literals, in the order of their assignment.
    trail: Vec<Literal>,
    /// The length of the trail before each decision.
    decisions: Vec<usize>,
    /// The number of literals in the trail whose clauses were already examined.
    propagated: usize,
    /// Unassigned variables: first the likely ones, then the most recently used ones. Can contain outdated entries.
    queue: BinaryHeap<(bool, u64, Variable)>,
    /// The number of conflicts so far.
    time: u64,
    is_unsatisfiable: bool,
}

#[derive(Clone, Debug)]
struct SolverState {
    value: Option<bool>,
    /// The value that the solver tries first.
    preferred: bool,
    /// The number of decisions before the assignment.
    level: usize,
    /// The clause that forced the value. `None` for a decision.
    reason: Option<usize>,
    /// Whether the preferred value is probably right. Such variables are decided first, so that conflicts change the
    /// values of others.
    is_likely: bool,
    /// The last conflict in which the variable occurred.
    used: u64,
}

impl Solver {
    pub(super) fn add_variable(&mut self, preferred: bool, is_likely: bool) -> Variable {
        let variable = self.variables.len();
        self.variables.push(SolverState {
            value: None,
            preferred,
            level: 0,
            reason: None,
            is_likely,
            used: self.time,
        });
        self.watches.extend([Vec::new(), Vec::new()]);
        self.queue.push((is_likely, self.time, variable));
        variable
    }

    pub(super) fn variable_count(&self) -> usize {
        self.variables.len()
    }

    /// Returns the value of a variable in the last solution.
    pub(super) fn value(&self, variable: Variable) -> bool {
        let state = &self.variables[variable];
        state.value.unwrap_or(state.preferred)
    }

    /// Returns whether a literal is true in the last solution.
    pub(super) fn holds(&self, literal: Literal) -> bool {
        self.value(literal.variable()) == literal.value()
    }

    /// Adds a clause: at least one of the literals must be true.
    pub(super) fn add(&mut self, mut clause: Vec<Literal>) {
        self.undo(0);
        clause.sort_unstable();
        clause.dedup();
        let is_tautology = clause.windows(2).any(|pair| pair[0].negated() == pair[1]);
        if is_tautology || clause.iter().any(|&literal| self.is_true(literal)) {
            return;
        }
        clause.retain(|&literal| !self.is_true(literal.negated()));
        match clause[..] {
            [] => self.is_unsatisfiable = true,
            [only] => {
                self.assign(only, None);
                let mut work = u64::MAX;
                self.is_unsatisfiable |= self.propagate(&mut work).is_some();
            }
            _ => {
                self.watch(clause);
            }
        }
    }

    /// Searches for values that satisfy all clauses. Returns `None` if `work` is used up.
    pub(super) fn solve(&mut self, work: &mut u64) -> Option<bool> {
        loop {
            if self.is_unsatisfiable {
                return Some(false);
            }
            if let Some(conflict) = self.propagate(work) {
                if self.decisions.is_empty() {
                    self.is_unsatisfiable = true;
                    continue;
                }
                self.learn(conflict);
                continue;
            }
            *work = work.checked_sub(1)?;
            let unassigned = loop {
                match self.queue.pop() {
                    Some((_, _, variable)) if self.variables[variable].value.is_some() => {}
                    Some((_, _, variable)) => break Some(variable),
                    None => break None,
                }
            };
            let Some(variable) = unassigned else { return Some(true) };
            self.decisions.push(self.trail.len());
            self.assign(Literal::new(variable, self.variables[variable].preferred), None);
        }
    }

    fn is_true(&self, literal: Literal) -> bool {
        self.variables[literal.variable()].value == Some(literal.value())
    }

    fn assign(&mut self, literal: Literal, reason: Option<usize>) {
        let level = self.decisions.len();
        let state = &mut self.variables[literal.variable()];
        (state.value, state.level, state.reason) = (Some(literal.value()), level, reason);
        state.preferred = literal.value();
        self.trail.push(literal);
    }

    fn watch(&mut self, clause: Vec<Literal>) -> usize {
        let id = self.clauses.len();
        clause[..2].iter().for_each(|literal| self.watches[literal.index()].push(id));
        self.clauses.push(clause);
        id
    }

    /// Assigns all values that follow from the assigned ones. Returns a clause whose literals are all false, if there is
    /// one. Stops early if `work` is used up; the caller then stops, too.
    fn propagate(&mut self, work: &mut u64) -> Option<usize> {
        while let Some(&literal) = self.trail.get(self.propagated) {
            self.propagated += 1;
            let false_literal = literal.negated();
            let mut watching = std::mem::take(&mut self.watches[false_literal.index()]);
            *work = work.saturating_sub(watching.len() as u64);
            let mut kept = 0;
            let mut conflict = None;
            for position in 0..watching.len() {
                let id = watching[position];
                watching[kept] = id;
                kept += 1;
                if conflict.is_some() {
                    continue;
                }
                // The watched literals are the first two of the clause.
                if self.clauses[id][0] == false_literal {
                    self.clauses[id].swap(0, 1);
                }
                let first = self.clauses[id][0];
                if self.is_true(first) {
                    continue;
                }
                let clause = &self.clauses[id];
                let other = (2..clause.len()).find(|&other| !self.is_true(clause[other].negated()));
                if let Some(other) = other {
                    self.clauses[id].swap(1, other);
                    let watched = self.clauses[id][1];
                    self.watches[watched.index()].push(id);
                    kept -= 1;
                } else if self.is_true(first.negated()) {
                    conflict = Some(id);
                } else {
                    self.assign(first, Some(id));
                }
            }
            watching.truncate(kept);
            self.watches[false_literal.index()] = watching;
            if conflict.is_some() {
                return conflict;
            }
        }
        None
    }

    /// Learns a clause that excludes the cause of a conflict, and undoes the decisions that led to it. The clause has
    /// exactly one literal of the last decision (the first unique implication point).
    fn learn(&mut self, conflict: usize) {
        self.time += 1;
        let level = self.decisions.len();
        let mut clause = vec![Literal(0)];
        let mut seen = std::collections::HashSet::new();
        let (mut open, mut position, mut reason) = (0, self.trail.len(), conflict);
        let asserting = loop {
            for &literal in &self.clauses[reason] {
                let state = &mut self.variables[literal.variable()];
                // The literal that the clause forced is true; all others are false.
                let is_forced = state.value == Some(literal.value());
                if is_forced || state.level == 0 || !seen.insert(literal.variable()) {
                    continue;
                }
                state.used = self.time;
                if state.level == level {
                    open += 1;
                } else {
                    clause.push(literal);
                }
            }
            let literal = loop {
                position -= 1;
                if seen.contains(&self.trail[position].variable()) {
                    break self.trail[position];
                }
            };
            open -= 1;
            match self.variables[literal.variable()].reason {
                Some(next) if open > 0 => reason = next,
                _ => break literal.negated(),
            }
        };
        clause[0] = asserting;
        // The second watched literal must be the one that was assigned last.
        let last = (1..clause.len()).max_by_key(|&other| self.variables[clause[other].variable()].level);
        let back = last.map_or(0, |last| self.variables[clause[last].variable()].level);
        self.undo(back);
        let reason = last.map(|last| {
            clause.swap(1, last);
            self.watch(clause)
        });
        self.assign(asserting, reason);
    }

    /// Undoes all decisions after the first `kept` ones.
    fn undo(&mut self, kept: usize) {
        let Some(&length) = self.decisions.get(kept) else { return };
        for literal in self.trail.drain(length..) {
            let state = &mut self.variables[literal.variable()];
            state.value = None;
            self.queue.push((state.is_likely, state.used, literal.variable()));
        }
        self.decisions.truncate(kept);
        self.propagated = length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the solver with all assignments, for random formulas with clauses of one to three literals.
    #[test]
    fn random_formulas_agree_with_brute_force() {
        let mut state = 1_u64;
        let mut below = |limit: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % limit
        };
        let mut satisfiable = 0;
        for _ in 0..3_000 {
            let count = 3 + below(6) as usize;
            let mut solver = Solver::default();
            (0..count).for_each(|_| {
                solver.add_variable(false, false);
            });
            let mut possible: Vec<u32> = (0..1 << count).collect();
            for _ in 0..count * 5 {
                let clause: Vec<(usize, bool)> =
                    (0..=below(3)).map(|_| (below(count as u64) as usize, below(2) == 0)).collect();
                possible.retain(|values| {
                    clause.iter().any(|&(variable, value)| (values >> variable & 1 == 1) == value)
                });
                solver.add(clause.iter().map(|&(variable, value)| Literal::new(variable, value)).collect());
                assert_eq!(solver.solve(&mut u64::MAX.clone()), Some(!possible.is_empty()));
                if possible.is_empty() {
                    break;
                }
                let values = (0..count).map(|variable| u32::from(solver.value(variable)) << variable).sum();
                assert!(possible.contains(&values));
                satisfiable += 1;
            }
        }
        assert!(satisfiable > 1_000);
    }

    #[test]
    fn the_search_stops_when_work_is_used_up() {
        let mut solver = Solver::default();
        (0..100).for_each(|_| {
            solver.add_variable(true, false);
        });
        assert_eq!(solver.solve(&mut 10), None);
        assert_eq!(solver.solve(&mut 1_000), Some(true));
    }
}
