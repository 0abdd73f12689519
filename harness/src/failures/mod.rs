//! Decides which failures make a night red. That depends only on what the runs have shown and on the
//! committed files.
//!
//! Runs of real processes cannot prove that two failures have the same cause, or that a bug is fixed. So
//! people decide both, in files that they commit, as with the suppressions of the sanitizers and the corpus
//! of Go's fuzzer.
//!
//! ```text
//! occurrences: what runs have shown ───────┐
//!                                          ├──▶ each violation is open, accepted or closed ──▶ status
//! saved: rules and regression scenarios ───┘
//! ```
//!
//! The invariant: each violation gets its [`State`] by itself, from [`Saved::state`]. Violations with the
//! same state and [`Signature`] form a [`Failure`], and keep its name from then on. Closing a failure affects
//! no violation that was listed under another name. No state is stored, and nothing here starts a run.

mod commit;
mod group;
mod occurrence;
mod rate;
mod regression;
mod rule;
mod saved;
mod signature;
mod status;
mod symptom;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use commit::{accept, close, remove_rules};
pub(crate) use group::{Failure, failures};
pub(crate) use occurrence::{FaultNames, Occurrence, SavedViolation, Shrunk, Source};
pub(crate) use rate::Rate;
pub(crate) use regression::{Regression, Reproduction};
pub(crate) use rule::{Acceptance, Mismatch};
pub(crate) use saved::{DIRECTORY, Saved, State, is_toml};
pub(crate) use signature::Signature;
pub(crate) use status::{Facts, SeriesVerdict, is_too_noisy, status};
pub(crate) use symptom::SavedSymptom;
