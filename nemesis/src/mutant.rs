//! Selects a *mutant*: a deliberate defect in the harness, with which a test shows that a run notices such a defect.
//!
//! Only builds with debug assertions contain mutants. The code that detects defects must not use this module.
//! `docs/self-test.md` lists the mutants.

/// Whether the environment variable `HARNESS_MUTANT` selects this mutant.
#[cfg(debug_assertions)]
pub fn is(name: &str) -> bool {
    use std::sync::LazyLock;

    static SELECTED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var("HARNESS_MUTANT").ok());
    SELECTED.as_deref() == Some(name)
}

/// Always `false`, so the compiler removes the mutants.
#[cfg(not(debug_assertions))]
#[inline]
pub const fn is(_name: &str) -> bool {
    false
}
