//! Tests that compare the engines and the shortcuts: `fuzz` their verdicts, and `effort` their work.

mod effort;
pub(super) mod fuzz;
