//! What the harness asks the nodes, as further evidence for the checkers and the reports.

pub(super) mod audit;
pub(super) mod goroutines;
pub(super) mod queries;
pub(super) mod stacks;
pub(super) mod states;
