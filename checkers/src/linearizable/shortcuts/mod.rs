//! Decides linearizability without the [search](super::search), whose work can grow exponentially.
//!
//! Each shortcut uses a property of one kind of object. Where a history lacks that property, the search
//! decides.
//!
//! | shortcut | applies to |
//! |---|---|
//! | [`zones`] | a register to which each value is written once |
//! | [`overwritten`] | any register, but it can only prove violations |
//! | [`lists`] | a list whose elements can be distinguished |
//! | [`set`] | a set that only grows |
//! | [`counter`] | a counter |
//! | [`queue`] | a queue |
//!
//! For hard counters and queues, a [`beam`] search looks for a valid order first.

mod beam;
pub(super) mod counter;
mod lists;
mod overwritten;
pub(crate) mod queue;
pub(crate) mod set;
pub(super) mod zones;
