//! Determines the boundary between the levels that a history satisfies and the levels that it refutes.

use std::fmt;

use evidence::level::Level;
use evidence::text::count;
use rustc_hash::FxHashMap;

use super::decision::{Decision, decide};
use super::observed::{Observations, ReadRules};
use super::rules::LevelRules;
use super::suspects::Suspects;
use super::transaction::Transactions;
use super::work;
use crate::finding::Budget;

/// The strongest levels that a history satisfies, and the weakest levels that it refutes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Boundary {
    /// The strongest levels that the history satisfies.
    pub satisfied: Vec<Level>,
    /// The weakest levels that the history refutes.
    pub refuted: Vec<Level>,
    /// The number of levels that could not be decided within their share of the budget.
    pub undecided: usize,
}

impl Boundary {
    /// Determines the boundary for transactions that violate the level `violated`. The verdict is already
    /// known, so this search gets only a small share of the work.
    pub(super) fn new(transactions: &Transactions, violated: Level, budget: Budget) -> Boundary {
        let mut levels = Levels { transactions, budget, suspects: FxHashMap::default() };
        let mut satisfied = Vec::new();
        let mut refuted = vec![violated];
        let mut undecided = Vec::new();
        let mut open: Vec<Level> =
            Level::all().filter(|level| !level.is_guarantee() && !level.implies(violated)).collect();
        let mut left = (budget.configurations / 2 + work(budget, transactions) / 16)
            .min(budget.configurations.saturating_mul(4));

        // Each answer also decides all weaker or all stronger levels. So ask first about a level in the
        // middle.
        while let Some(&level) = open.iter().max_by_key(|level| {
            let weaker = open.iter().filter(|other| level.implies(**other)).count();
            let stronger = open.iter().filter(|other| other.implies(**level)).count();
            weaker.min(stronger)
        }) {
            let mut share = left / 3;
            left -= share;
            let answer = levels.is_satisfied(level, &mut share);
            left += share;

            match answer {
                Some(true) => {
                    open.retain(|other| !level.implies(*other));
                    satisfied.push(level);
                }
                Some(false) => {
                    open.retain(|other| !other.implies(level));
                    refuted.push(level);
                }
                None => {
                    open.retain(|other| *other != level);
                    undecided.push(level);
                }
            }
        }

        // A later answer may have decided a level whose own search gave no answer.
        undecided.retain(|&level| !satisfied.iter().any(|other| other.implies(level)));
        undecided.retain(|level| !refuted.iter().any(|&other| level.implies(other)));

        let strongest =
            |level: &Level| !satisfied.iter().any(|other| other != level && other.implies(*level));
        let weakest = |level: &Level| !refuted.iter().any(|other| other != level && level.implies(*other));
        Boundary {
            satisfied: satisfied.iter().copied().filter(strongest).collect(),
            refuted: refuted.iter().copied().filter(weakest).collect(),
            undecided: undecided.len(),
        }
    }
}

/// Judges one history by several levels.
struct Levels<'a> {
    transactions: &'a Transactions,
    budget: Budget,
    /// The suspects under each of the rules for single reads so far. `None` if a read violates these rules.
    suspects: FxHashMap<ReadRules, Option<Suspects>>,
}

impl Levels<'_> {
    /// Returns whether the transactions satisfy a level; `None` if this is not known.
    fn is_satisfied(&mut self, level: Level, work: &mut u64) -> Option<bool> {
        // One graph has about ten nodes and edges for each transaction.
        if self.budget.is_stopped() || *work < 10 * self.transactions.list.len() as u64 {
            return None;
        }

        let suspects = self.suspects.entry(ReadRules::from_isolation(level.isolation)).or_insert_with(|| {
            let observed = Observations::new(self.transactions, level.isolation);
            observed.violations.is_empty().then(|| Suspects::new(self.transactions, &observed))
        });
        let Some(Suspects { transactions, observed, .. }) = suspects else { return Some(false) };
        match decide(transactions, observed, LevelRules::from_level(level), self.budget, work) {
            Decision::Allowed => observed.repeated.is_empty().then_some(true),
            Decision::Forbidden(_) => Some(false),
            Decision::Undecided => None,
        }
    }
}

impl fmt::Display for Boundary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |levels: &[Level]| {
            let names: Vec<String> = levels.iter().map(|level| level.name().replace('-', " ")).collect();
            names.join(" and ")
        };
        write!(f, "refutes {} and everything stronger", list(&self.refuted))?;
        match self.satisfied.as_slice() {
            [] => {}
            [_] => write!(f, "; {} still holds", list(&self.satisfied))?,
            satisfied => write!(f, "; {} still hold", list(satisfied))?,
        }
        if self.undecided > 0 {
            write!(f, "; {} undecided, check one with --consistency", count(self.undecided, "level"))?;
        }
        Ok(())
    }
}
