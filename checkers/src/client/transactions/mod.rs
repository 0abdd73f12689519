//! Checks transactions over lists of unique elements for every common consistency level, as Elle does
//! (Kingsbury and Alvaro, VLDB 2020).
//!
//! Transactions over registers are out of scope, because their reads do not show the order of the writes.
//!
//! [`Level`] defines the levels. The check has these stages:
//!
//! 1. `transaction` reads the transactions of a history.
//! 2. `observed` determines which version each read returned, and what the reads show about the order of the
//!    versions.
//! 3. `serial` tries to find an order that satisfies all levels, which most correct systems have.
//! 4. `dependencies` builds the graph in which a cycle violates the level, by the `rules` of the level.
//! 5. `decision` looks for such a cycle, and orders the appends that no read returned.
//! 6. `explain` describes the violations.
//!
//! After a violation, many other levels are judged too. Their graphs contain only the `suspects`.

mod boundary;
mod cycles;
mod decision;
mod dependencies;
mod explain;
#[cfg(test)]
mod fuzz;
mod hidden;
mod names;
mod observed;
#[cfg(test)]
mod oracle;
mod report;
mod rules;
mod serial;
mod suspects;
mod transaction;

use evidence::history::{History, Object, Op};
use evidence::text::count;
use evidence::{Consistency, Evidence};
use rustc_hash::FxHashSet;

use crate::finding::{Budget, Checker, Finding, Opportunities, UnknownReason, Verdict, Workloads};

pub use boundary::Boundary;
use evidence::level::Level;
use transaction::Transactions;

/// The checker of transactions. It treats a single operation on a list as a transaction.
pub const CHECKER: Checker = Checker {
    name: "transactions",
    about: "transactions satisfy their isolation level, by default strict serializability; likewise single appends and reads",
    applies: |evidence| {
        matches!(evidence.expectations.consistency, Consistency::Isolation(_))
            || evidence.history.operations().iter().any(|operation| matches!(operation.op, Op::Txn { .. }))
            || has_unique_appends(&evidence.history)
    },
    needs_plan: false,
    needs_reads: true,
    workloads: Workloads::Each,
    ..Checker::new(check)
};

fn check(evidence: &Evidence, budget: Budget) -> Finding {
    let transactions = match Transactions::from_history(&evidence.history) {
        Ok(transactions) => transactions,
        Err(problem) => return Finding::unknown(UnknownReason::CheckerFailed, problem),
    };
    let committed = transactions.list.iter().filter(|transaction| transaction.has_committed()).count();
    if committed == 0 {
        return Finding::unknown(
            UnknownReason::NotExercised,
            "no transaction succeeded, so there is nothing to check",
        );
    }
    let level = level(evidence);
    let finding = match report::find_violations(&evidence.history, &transactions, level, budget) {
        Ok((violations, total)) => {
            let valid = format!("{} satisfy {level}", count(committed, "transaction"));
            Finding::new(Opportunities::new(committed, "no transaction succeeded"), violations, valid)
                .of_total(total)
        }
        Err(reason) => Finding::unknown(UnknownReason::Undecided, reason),
    };
    finding.with_checked("transactions", committed).with_checked("keys", transactions.keys.len())
}

fn level(evidence: &Evidence) -> Level {
    match evidence.expectations.consistency {
        Consistency::Isolation(level) => level,
        Consistency::Linearizable | Consistency::Exclusive => Level::STRICT_SERIALIZABLE,
        // These guarantees do not require that the order of transactions respects real time.
        Consistency::Sequential
        | Consistency::Stale
        | Consistency::StaleWithinMs(_)
        | Consistency::AtLeastOnce => Level::STRONG_SESSION_SERIALIZABLE,
    }
}

/// Returns whether the history contains only single reads and appends, and no element is appended to a list
/// twice. The reads then show the order of each list.
fn has_unique_appends(history: &History) -> bool {
    let mut elements = FxHashSet::default();
    let mut operations = history.operations().iter();
    history.object() == Object::List
        && Object::List.first_unsupported(history).is_none()
        && operations.all(|operation| match &operation.op {
            Op::Append { key, value } => elements.insert((key.as_str(), *value)),
            op => matches!(op, Op::Read { .. }),
        })
        && !elements.is_empty()
}

/// Determines which levels the transactions satisfy, if the findings show that they violate their own level.
pub fn boundary(evidence: &Evidence, findings: &[Finding], budget: Budget) -> Option<Boundary> {
    findings
        .iter()
        .find(|finding| finding.checker == CHECKER.name && finding.verdict() == Verdict::Invalid)?;
    let workloads = evidence.by_workload();
    let is_violated = |workload: &&Evidence| {
        workloads.len() == 1
            || ((CHECKER.applies)(workload) && check(workload, budget).verdict() == Verdict::Invalid)
    };
    let violated = workloads.iter().find(is_violated)?;
    Some(Boundary::new(&Transactions::from_history(&violated.history).ok()?, level(evidence), budget))
}

/// Returns the number of edges that a search may examine. A search examines the whole history for each order
/// of the appends that it tries, so long histories get a larger limit.
fn work(budget: Budget, transactions: &Transactions) -> u64 {
    let micro_ops: usize = transactions.list.iter().map(|transaction| transaction.micro_ops.len()).sum();
    budget.configurations.saturating_mul(30_000 + 2 * micro_ops as u64) / 10_000
}
