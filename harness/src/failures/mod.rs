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
//! saved: acceptances and regressions ──────┘
//! ```
//!
//! # The types
//!
//! | type | what it is | example |
//! |---|---|---|
//! | [`SymptomKey`] | what went wrong, without times, nodes and values | `lost-write` |
//! | [`SavedViolation`] | a symptom in one run, with the faults before it | a lost write after a kill |
//! | [`Occurrence`] | a run's *lead* violation, and possible consequences | a lost vote, then a lost write |
//! | [`Failure`] | the occurrences that a report lists under one name | `lost-write-3fa2c1`, in 4 runs |
//! | [`Signature`] | a failure's symptoms and its *conditions* | `lost-write` on mykv, needs `kill` |
//! | [`Acceptance`] | a committed `[[accept]]` table | accept `lost-write` after `power-loss` |
//! | [`Regression`] | a committed scenario, which closes one failure | `closed-lost-write-3fa2c1.toml` |
//! | [`Saved`] | all committed acceptances and scenarios | `results/saved` |
//! | [`State`] | what they make of one violation | open |
//!
//! The checkers say which violations of one run can be consequences of one another, and
//! [`RunOccurrence`](crate::reproduce::failure::RunOccurrence) turns each such group into an occurrence.
//!
//! [`failures`] then puts the occurrences of many runs together. Its module has the principles, and an
//! example.
//!
//! The invariant: each violation gets its [`State`] by itself, from [`Saved::state`], before any grouping.
//! Closing a failure affects no violation that was listed under another name. No state is stored, and nothing
//! here starts a run.

mod acceptance;
mod commit;
mod failure;
mod group;
mod occurrence;
mod rate;
mod regression;
mod reproduction;
mod saved;
pub(crate) mod shared;
mod signature;
mod status;
mod symptom;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use acceptance::{Acceptance, Mismatch};
pub(crate) use commit::{Closed, accept, close, remove_acceptances};
pub(crate) use failure::Failure;
pub(crate) use group::failures;
pub(crate) use occurrence::{FaultNames, Occurrence, Repetition, RunPurpose, SavedViolation, Shrunk};
pub(crate) use rate::Rate;
pub(crate) use regression::Regression;
pub(crate) use reproduction::Reproduction;
pub(crate) use saved::{DIRECTORY, Saved, State, is_toml};
pub(crate) use signature::Signature;
pub(crate) use status::{Facts, SeriesVerdict, is_too_noisy, status};
pub(crate) use symptom::SymptomKey;
