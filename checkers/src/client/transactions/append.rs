//! The checker for transactions over lists in runs of harness.

use super::level::Level;
use super::report::Report;
use super::{NOTHING_COMMITTED, live};
use crate::evidence::{Consistency, Evidence};
use crate::finding::{Budget, Checker, Finding, Verdict};
use crate::history::Op;
use crate::text::count;

/// The checker for transactions over lists.
pub struct Append;

impl Checker for Append {
    fn name(&self) -> &'static str {
        "append"
    }

    fn about(&self) -> &'static str {
        "transactions over append-only lists happen one at a time, in real-time order; likewise single appends and reads"
    }

    fn applies(&self, evidence: &Evidence) -> bool {
        let history = &evidence.history;
        history.operations().iter().any(|operation| matches!(operation.op, Op::Txn { .. }))
            || live::has_lists(history)
    }

    fn check(&self, evidence: &Evidence, budget: Budget) -> Finding {
        let transactions = live::transactions(&evidence.history);
        let committed = transactions.committed();
        if committed == 0 {
            return Finding::new(self, Verdict::Unknown, NOTHING_COMMITTED);
        }
        let level = match evidence.expectations.consistency {
            Consistency::Linearizable | Consistency::Exclusive => Level::STRICT_SERIALIZABLE,
            // Sequential consistency and bounded staleness do not require that the order of transactions respects real
            // time.
            Consistency::Sequential | Consistency::StaleWithinMs(_) | Consistency::AtLeastOnce => {
                Level::STRONG_SESSION_SERIALIZABLE
            }
        };
        let report = Report::of(&transactions, level, budget);
        report
            .finding(self.name(), format!("found a valid order for all {}", count(committed, "transaction")))
            .with_checked("transactions", committed)
            .with_checked("lists", transactions.keys.len())
    }
}
