//! Checks transactions over lists and registers for every common consistency level, as Elle does (Kingsbury and Alvaro,
//! VLDB 2020).
//!
//! The module [`level`] defines the levels. The check has these steps:
//!
//! 1. [`live`] and [`recorded`] read the transactions of a history.
//! 2. [`observed`] determines which version each read returned, and what the reads show about the order of the versions.
//! 3. [`dependencies`] builds the graph in which a cycle violates the level, by the [`rules`] of the level.
//! 4. If the order of some versions is unknown, [`search`] tries all orders, guided by a solver.
//! 5. [`explain`] describes the anomalies.

mod append;
mod boundary;
mod candidate;
mod choices;
mod cycles;
mod dependencies;
#[cfg(test)]
mod examples;
mod explain;
#[cfg(test)]
mod fuzz;
mod hidden;
mod level;
mod live;
mod names;
mod observed;
#[cfg(test)]
mod oracle;
mod recorded;
mod report;
mod rules;
mod schedule;
mod search;
mod solver;
mod transaction;

use crate::finding::{Budget, Finding, Verdict};
use crate::history::Recording;
use crate::judge::InitialValue;
use crate::text::count;

pub use append::Append;
pub use boundary::Boundary;
pub use level::Level;
use report::Report;
use transaction::Transactions;

/// The name of the findings about recorded transactions.
const NAME: &str = "transactions";

/// Checks whether the transactions of a recording satisfy a consistency level. `initial` is the value of every register
/// at the beginning; `None` for nil.
pub fn check(recording: &Recording, level: Level, initial: Option<&InitialValue>, budget: Budget) -> Finding {
    let transactions = match recorded::transactions(recording, initial) {
        Ok(transactions) => transactions,
        Err(problem) => return Finding::named(NAME, Verdict::Unknown, problem),
    };
    let committed = transactions.committed();
    if committed == 0 {
        return Finding::named(NAME, Verdict::Unknown, NOTHING_COMMITTED);
    }
    let report = Report::of(&transactions, level, budget);
    report
        .finding(NAME, format!("{} satisfy {level}", count(committed, "transaction")))
        .with_checked("transactions", committed)
}

const NOTHING_COMMITTED: &str = "no transaction succeeded, so there is nothing to check";

/// Determines which levels the transactions of a recording satisfy. Returns `None` if the recording contains other
/// operations.
pub fn boundary(recording: &Recording, initial: Option<&InitialValue>, budget: Budget) -> Option<Boundary> {
    recorded::transactions(recording, initial).ok().map(|transactions| Boundary::of(&transactions, budget))
}

/// Returns the number of edges that a search may examine. A search examines the whole history for each order of the writes
/// that it tries, so long histories get a larger limit.
fn work(budget: Budget, transactions: &Transactions) -> u64 {
    let steps: usize = transactions.list.iter().map(|transaction| transaction.steps.len()).sum();
    budget.configurations.saturating_mul(30_000 + 2 * steps as u64) / 10_000
}

impl Transactions {
    fn committed(&self) -> usize {
        self.list.iter().filter(|transaction| transaction.has_committed()).count()
    }
}
