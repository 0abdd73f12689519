//! The checks with which every run tests the harness itself, because a defective checker or recorder would make the
//! verdict meaningless. The faults are checked by their receipts, and not here.

use nemesis::capability::DEFECT_HELP;

use crate::error::Error;

mod ledger;
mod stories;

pub(crate) use ledger::Ledger;
pub(crate) use stories::test_checkers;

/// The error for a defect that the harness has detected in itself.
pub(crate) fn defect(message: String) -> Error {
    Error::harness(message).help(DEFECT_HELP)
}
