//! Selects a *mutant*: a deliberate defect in the harness, with which a test shows that a run notices such a
//! defect.
//!
//! Release builds contain no mutants. The code that detects defects must not use this module.
//! `harness/tests/runs/mutants.rs` runs each mutant, and has the result that it must cause.

use std::sync::LazyLock;

/// Whether this build contains the mutants.
pub const ARE_BUILT: bool = cfg!(dev_profile);

/// Whether the environment variable `HARNESS_MUTANT` selects this mutant.
#[inline]
pub fn is(name: &str) -> bool {
    static SELECTED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("HARNESS_MUTANT").ok());
    ARE_BUILT && SELECTED.as_deref() == Some(name)
}
