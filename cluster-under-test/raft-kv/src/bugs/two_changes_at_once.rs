//! A leader changes the membership before the previous change is committed.
//!
//! Majorities of two configurations always overlap if the configurations differ by one voter. After two changes, a
//! majority of the old members and a majority of the new members need not overlap, so two leaders can be elected.

use super::Bug;
use crate::rules::Rules;

pub(super) const BUG: Bug = Bug {
    name: "two-changes-at-once",
    id: None,
    about: "a leader starts a membership change before the previous one is committed (Raft thesis §4.1)",
    source: "Raft thesis §4.1",
    breaks: &["membership"],
    exposed_by: "--scenario changes-during-election",
    rules: &TwoChangesAtOnce,
};

struct TwoChangesAtOnce;

impl Rules for TwoChangesAtOnce {
    fn changes_one_at_a_time(&self) -> bool {
        false
    }
}
