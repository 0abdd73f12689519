//! Which failures make a night red. The answer follows from what has happened and what is committed, and from nothing else.
//!
//! Whether two failed runs have the same bug, or whether a bug is fixed, cannot be inferred soundly from runs of real
//! processes. So people decide both, in files that they commit, as with the suppressions of the sanitizers and the corpus of
//! Go's fuzzer.
//!
//! ```text
//! occurrences: what runs have shown ───────┐
//!                                          ├──▶ each violation is open, accepted or closed ──▶ status
//! saved: rules and regression scenarios ───┘
//! ```
//!
//! The invariant: each violation gets its [`State`] by itself, from [`Saved::state`]. No state is stored, and the grouping into
//! [`Failure`]s only arranges the report. Nothing here starts a run, and only `saved` touches files.

mod group;
mod occurrence;
mod rate;
mod regression;
mod rule;
mod saved;
mod status;
mod symptom;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use group::{Failure, failures};
pub(crate) use occurrence::{FaultNames, Occurrence, SavedViolation, Shrunk, Source};
pub(crate) use rate::Rate;
pub(crate) use regression::{Regression, Reproduction};
pub(crate) use rule::{Acceptance, Mismatch};
pub(crate) use saved::{DIRECTORY, Saved, State, accept, close, is_toml};
pub(crate) use status::{Facts, SeriesVerdict, is_too_noisy, status};
pub(crate) use symptom::SavedSymptom;
