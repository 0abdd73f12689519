//! The open choices of a search: which version a read returned if several transactions wrote the same value, and the order
//! of versions. Each choice is a variable of the solver. A forbidden cycle becomes a clause: not all of its dependencies
//! can exist.

use std::collections::HashMap;

use evidence::history::Time;

use super::candidate::Candidate;
use super::cycles::{Cycle, shortened};
use super::dependencies::Dependency;
use super::observed::{Observations, ReadId, VersionId};
use super::solver::{Literal, Solver, Variable};
use super::transaction::{Transaction, Transactions};
use crate::client::graph::CycleStep;

pub(super) struct Choices<'a> {
    transactions: &'a Transactions,
    observed: &'a Observations,
    pub(super) solver: Solver,
    /// For each read with several possible sources, the variable of the first source. The variables of the others follow.
    sources: HashMap<ReadId, Variable>,
    /// For pairs of versions of the same key, the variable that is true if the first version of the pair comes first.
    orders: HashMap<(VersionId, VersionId), Variable>,
}

impl<'a> Choices<'a> {
    pub(super) fn new(transactions: &'a Transactions, observed: &'a Observations) -> Choices<'a> {
        let mut choices = Choices {
            transactions,
            observed,
            solver: Solver::default(),
            sources: HashMap::new(),
            orders: HashMap::new(),
        };
        for (id, read) in observed.reads.iter().enumerate().filter(|(_, read)| read.sources.len() > 1) {
            // A read usually returned the value that was written last before it.
            let returned = ends(&transactions.list[read.reader]);
            let time = |source: &Option<VersionId>| {
                let writer = source.map(|version| &transactions.list[observed.versions[version].writer]);
                let time = writer.map_or(0, ends);
                (time <= returned, if time <= returned { time } else { Time::MAX - time })
            };
            let likely = (0..read.sources.len()).max_by_key(|&choice| time(&read.sources[choice]));
            let variables: Vec<Variable> = (0..read.sources.len())
                .map(|choice| choices.solver.add_variable(Some(choice) == likely, false))
                .collect();
            choices.solver.add(variables.iter().map(|&variable| Literal::new(variable, true)).collect());
            choices.sources.insert(id, variables[0]);
        }
        choices
    }

    /// Returns a solver with the same variables, but without the clauses of cycles.
    pub(super) fn without_cycles(&self) -> Solver {
        let mut solver = Solver::default();
        (0..self.solver.variable_count()).for_each(|variable| {
            solver.add_variable(self.solver.value(variable), false);
        });
        for (read, first) in &self.sources {
            let variables = *first..first + self.observed.reads[*read].sources.len();
            solver.add(variables.map(|variable| Literal::new(variable, true)).collect());
        }
        solver
    }

    /// Returns the candidate that the last solution describes.
    pub(super) fn candidate(&self) -> Candidate {
        let source = |(id, read): (ReadId, &super::observed::VersionRead)| match self.sources.get(&id) {
            Some(first) => {
                let chosen = (0..read.sources.len()).find(|choice| self.solver.value(first + choice));
                read.sources[chosen.unwrap_or_default()]
            }
            None => read.sources[0],
        };
        let sources = self.observed.reads.iter().enumerate().map(source).collect();
        let mut candidate = Candidate::new(self.observed, sources);
        for (&(a, b), &variable) in &self.orders {
            if candidate.places[a].is_some() && candidate.places[b].is_some() {
                candidate.decided.push(if self.solver.value(variable) { (a, b) } else { (b, a) });
            }
        }
        candidate.decided.sort_unstable();
        candidate
    }

    /// Returns the clause that excludes a cycle of a candidate. The clause is empty if every dependency of the cycle is
    /// certain.
    pub(super) fn clause(&mut self, candidate: &Candidate, cycle: &Cycle, one_point: bool) -> Vec<Literal> {
        // A clause about fewer versions excludes more candidates. But if the solution orders the versions of a key in a
        // circle, the short clause does not exclude this solution.
        let short = shortened(&cycle.steps, one_point);
        let is_circular = short.iter().any(|step| match step.reason {
            Dependency::ReadWrite { read, missed } => candidate.sources[read] == Some(missed),
            _ => false,
        });
        if !is_circular {
            let clause = self.clause_of(candidate, &short);
            if !clause.iter().any(|&literal| self.solver.holds(literal)) {
                return clause;
            }
        }
        self.clause_of(candidate, &cycle.steps)
    }

    fn clause_of(&mut self, candidate: &Candidate, steps: &[CycleStep<Dependency>]) -> Vec<Literal> {
        let mut clause = Vec::new();
        for step in steps {
            if let Some(read) = candidate.seen_by[step.from] {
                clause.extend(self.source(candidate, read));
            }
            match step.reason {
                Dependency::WriteWrite { earlier, later } => clause.extend(self.order(earlier, later)),
                Dependency::WriteRead { read, .. } => clause.extend(self.source(candidate, read)),
                Dependency::ReadWrite { read, missed } => {
                    clause.extend(self.source(candidate, read));
                    if let Some(source) = candidate.sources[read] {
                        clause.extend(self.order(source, missed));
                    }
                }
                Dependency::Process | Dependency::RealTime => {}
            }
        }
        clause.sort_unstable();
        clause.dedup();
        clause
    }

    /// Returns the literal that gives a read another source; `None` if there is no other.
    fn source(&self, candidate: &Candidate, read: ReadId) -> Option<Literal> {
        let first = self.sources.get(&read)?;
        let sources = &self.observed.reads[read].sources;
        let chosen = sources.iter().position(|source| *source == candidate.sources[read])?;
        Some(Literal::new(first + chosen, false))
    }

    /// Returns the literal that reverses the order of two versions; `None` if their order is certain.
    fn order(&mut self, earlier: VersionId, later: VersionId) -> Option<Literal> {
        let ordered = &self.observed.keys[self.observed.versions[earlier].key].ordered;
        // The versions of a list that reads returned are numbered consecutively.
        let is_ordered =
            |version| ordered.first().is_some_and(|&first| (first..first + ordered.len()).contains(&version));
        if is_ordered(earlier) || is_ordered(later) {
            return None;
        }
        let pair = (earlier.min(later), earlier.max(later));
        let is_first = pair.0 == earlier;
        let writer = |version: VersionId| &self.transactions.list[self.observed.versions[version].writer];
        let precedes = |a: VersionId, b: VersionId| {
            writer(a).returned().is_some_and(|returned| returned < writer(b).invoked)
        };
        let solver = &mut self.solver;
        let variable = *self.orders.entry(pair).or_insert_with(|| {
            // Most systems install versions in real-time order, even if their level does not require it.
            match (precedes(pair.0, pair.1), precedes(pair.1, pair.0)) {
                (false, false) => solver.add_variable(is_first, false),
                (in_order, _) => solver.add_variable(in_order, true),
            }
        });
        Some(Literal::new(variable, !is_first))
    }
}

/// Returns the time at which a transaction ended, or at which it began if its outcome is unknown.
fn ends(transaction: &Transaction) -> Time {
    transaction.returned().unwrap_or(transaction.invoked)
}
