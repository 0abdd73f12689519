//! Determines the boundary between the levels that a history satisfies and the levels that it refutes.

use std::fmt;

use super::level::Level;
use super::observed::Observed;
use super::rules::Rules;
use super::search::{Searched, search};
use super::transaction::Transactions;
use crate::finding::Budget;

/// The strongest levels that a history satisfies, and the weakest levels that it refutes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Boundary {
    /// The strongest levels that the history satisfies.
    pub satisfied: Vec<Level>,
    /// The weakest levels that the history refutes.
    pub refuted: Vec<Level>,
}

impl Boundary {
    pub(super) fn of(transactions: &Transactions, budget: Budget) -> Boundary {
        let (mut satisfied, mut refuted): (Vec<Level>, Vec<Level>) = Default::default();
        let mut open: Vec<Level> = Level::all().filter(|level| !level.is_guarantee()).collect();
        // Each answer also decides all weaker or all stronger levels. So ask first about a level in the middle.
        while let Some(&level) = open.iter().max_by_key(|level| {
            let weaker = open.iter().filter(|other| level.implies(**other)).count();
            let stronger = open.iter().filter(|other| other.implies(**level)).count();
            weaker.min(stronger)
        }) {
            match is_satisfied(transactions, level, budget) {
                Some(true) => {
                    open.retain(|other| !level.implies(*other));
                    satisfied.push(level);
                }
                Some(false) => {
                    open.retain(|other| !other.implies(level));
                    refuted.push(level);
                }
                None => open.retain(|other| *other != level),
            }
        }
        let strongest =
            |level: &Level| !satisfied.iter().any(|other| other != level && other.implies(*level));
        let weakest = |level: &Level| !refuted.iter().any(|other| other != level && level.implies(*other));
        Boundary {
            satisfied: satisfied.iter().copied().filter(strongest).collect(),
            refuted: refuted.iter().copied().filter(weakest).collect(),
        }
    }
}

/// Returns whether the transactions satisfy a level; `None` if this is not known.
fn is_satisfied(transactions: &Transactions, level: Level, budget: Budget) -> Option<bool> {
    if budget.is_stopped() {
        return None;
    }
    let observed = Observed::of(transactions, level.isolation);
    if !observed.anomalies.is_empty() {
        return Some(false);
    }
    match search(transactions, &observed, Rules::of(level), budget) {
        Searched::Allowed => observed.repeated.is_empty().then_some(true),
        Searched::Forbidden(_) => Some(false),
        Searched::OutOfBudget => None,
    }
}

impl fmt::Display for Boundary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |levels: &[Level]| {
            let names: Vec<String> = levels.iter().map(|level| level.name().replace('-', " ")).collect();
            names.join(" and ")
        };
        match (self.satisfied.as_slice(), self.refuted.as_slice()) {
            (satisfied, []) => write!(f, "satisfies {} and everything weaker", list(satisfied)),
            ([], refuted) => write!(f, "refutes {} and everything stronger", list(refuted)),
            (satisfied, refuted) => {
                let holds = if satisfied.len() == 1 { "holds" } else { "hold" };
                write!(
                    f,
                    "refutes {} and everything stronger; {} still {holds}",
                    list(refuted),
                    list(satisfied)
                )
            }
        }
    }
}
