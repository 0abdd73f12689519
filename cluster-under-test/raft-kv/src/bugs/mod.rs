//! Planted bugs: mistakes that real Raft systems made. Each planted bug can be activated by its name.
//!
//! Each bug is one entry in the list of its topic, and changes one or two decisions of [`Rules`]. A node with
//! a planted bug continues when an invariant is violated, so that the checkers can find the effects of the
//! bug. Each bug lists the checkers that are expected to find it, and the kill matrix checks this list.

use std::sync::LazyLock;

use crate::raft::rules::{PAPER, Rules};

mod elections;
mod membership;
mod pre_vote;
mod reads;
mod replication;
mod requests;
mod snapshots;
mod storage;

/// A planted bug: a deviation from the Raft paper.
pub struct Bug {
    /// The name of the bug on the command line.
    pub name: &'static str,
    /// What the node does wrong, in one clause, with the section of the Raft paper or thesis that the bug
    /// violates.
    pub about: &'static str,
    /// A bug report about this mistake, or the publication that warns of it.
    pub source: &'static str,
    /// The checkers whose findings name the broken rule. A finding of another checker does not count as
    /// finding the bug.
    pub breaks: &'static [&'static str],
    /// The options of `harness test` that expose the bug. The correct system must be valid with these
    /// options.
    pub exposed_by: &'static str,
    /// The rules that contain the bug.
    pub rules: Rules,
}

/// Every planted bug, in the order shown by `harness list`.
pub static BUGS: LazyLock<Vec<&'static Bug>> = LazyLock::new(|| {
    let topics = [
        elections::BUGS,
        pre_vote::BUGS,
        replication::BUGS,
        reads::BUGS,
        snapshots::BUGS,
        storage::BUGS,
        membership::BUGS,
        requests::BUGS,
    ];
    topics.into_iter().flatten().collect()
});

/// The scenarios that [`Bug::exposed_by`] names and the harness does not have itself, as the text of a
/// scenario file.
pub const SCENARIOS: &str = include_str!("scenarios.toml");

/// The rules from which each bug deviates.
const BASE: Rules = Rules { enforces_invariants: false, ..PAPER };

/// Returns the bug with this name.
pub fn find(name: &str) -> Option<&'static Bug> {
    BUGS.iter().copied().find(|bug| bug.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_bug_is_described() {
        let names: BTreeSet<_> = BUGS.iter().map(|bug| bug.name).collect();
        assert_eq!(names.len(), BUGS.len(), "names are unique");
        for bug in &*BUGS {
            let fine = |c: char| c.is_ascii_lowercase() || c == '-';
            assert!(bug.name.chars().all(fine), "{} is not kebab-case", bug.name);
            assert!(!bug.about.is_empty() && !bug.breaks.is_empty(), "{}", bug.name);
            assert!(
                !bug.rules.enforces_invariants,
                "{} stops the node before the checkers can see the damage",
                bug.name
            );
            assert!(find(bug.name).is_some());
        }
    }
}
