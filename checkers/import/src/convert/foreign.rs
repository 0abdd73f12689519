//! Recognizes the workloads that only other tools can judge.
//!
//! A part of such a history can fit one of our models: the reads of a bank look like those of a register. A
//! verdict on that part would say nothing about the workload, so no model judges it, not even one that the
//! user has named.

use std::fmt;

use super::stats::{OperationStats, Shape};

/// A workload without a model.
#[derive(Clone, Copy)]
pub(crate) struct ForeignWorkload {
    /// The names that other tools use.
    names: &'static [&'static str],
    about: &'static str,
    tool: &'static str,
}

const BANK: ForeignWorkload =
    ForeignWorkload { names: &["bank"], about: "bank accounts", tool: "Jepsen's checker or elle-cli" };
const LOG: ForeignWorkload = ForeignWorkload {
    names: &["log", "kafka"],
    about: "logs with offsets",
    tool: "Jepsen's checker for Kafka, or Maelstrom",
};
const UNIQUE_IDS: ForeignWorkload =
    ForeignWorkload { names: &["unique-ids"], about: "unique ids", tool: "Jepsen's checker or Maelstrom" };
const MONOTONIC: ForeignWorkload = ForeignWorkload {
    names: &["monotonic"],
    about: "monotonic values",
    tool: "the checker of the Jepsen test",
};
const EVENTUAL_COUNTER: ForeignWorkload = ForeignWorkload {
    names: &["pn-counter", "g-counter"],
    about: "eventually consistent counters",
    tool: "Maelstrom",
};
pub(crate) const REGISTER_TRANSACTIONS: ForeignWorkload = ForeignWorkload {
    names: &["rw-register", "multi-register", "long-fork"],
    about: "transactions or isolation levels on registers",
    tool: "Elle (elle-cli)",
};

impl ForeignWorkload {
    /// Returns the workload that the operations show, including those that failed.
    pub(crate) fn from_stats(stats: &OperationStats<'_>) -> Option<ForeignWorkload> {
        let has_micro_op = |names: &[&str]| names.iter().any(|name| stats.micro_ops.contains(*name));
        let has_lists =
            stats.has_micro_op_with_collection || has_micro_op(&["append"]) || stats.has(&["append"]);
        let returns_maps = stats.replies.contains(&Shape::Map);
        let returns_collections = returns_maps || stats.replies.contains(&Shape::Collection);
        let counts = stats.has(&["inc", "increment", "dec", "decrement", "subtract"]);

        if stats.has(&["transfer"]) || stats.has_only_reads() && returns_maps {
            Some(BANK)
        } else if stats.has(&["generate"]) {
            Some(UNIQUE_IDS)
        } else if stats.has(&["send", "poll", "assign", "subscribe"]) || has_micro_op(&["send", "poll"]) {
            Some(LOG)
        } else if has_micro_op(&["w", "write"]) || !stats.micro_ops.is_empty() && !has_lists {
            Some(REGISTER_TRANSACTIONS)
        } else if stats.has(&["read-at"]) || stats.has_timestamped_rows || counts && returns_collections {
            Some(MONOTONIC)
        } else if stats.has_final
            && (counts || stats.has(&["add"]) && stats.has_read_results)
            && !returns_collections
        {
            // Maelstrom marks the final reads if only these must be complete.
            Some(EVENTUAL_COUNTER)
        } else {
            None
        }
    }

    pub(super) fn named(name: &str) -> Option<ForeignWorkload> {
        let all = [BANK, LOG, UNIQUE_IDS, MONOTONIC, EVENTUAL_COUNTER, REGISTER_TRANSACTIONS];
        all.into_iter().find(|workload| workload.names.contains(&name))
    }
}

impl fmt::Display for ForeignWorkload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "harness does not judge {}; use {}", self.about, self.tool)
    }
}
