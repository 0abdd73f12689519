//! Reads the histories that other tools record, and converts them to the
//! [`History`](evidence::history::History) that all checkers judge.
//!
//! This crate is internal to the program `harness`, and its interface may change in any release.
//!
//! ```
//! use checkers::Verdict;
//! use import::{CheckOptions, Recording, judge};
//!
//! let text = "{:process 0, :type :invoke, :f :write, :value 5}
//!             {:process 0, :type :ok, :f :write, :value 5}
//!             {:process 1, :type :invoke, :f :read}
//!             {:process 1, :type :ok, :f :read, :value nil}";
//! let outcome = judge(Recording::parse(text, "history.edn")?, &CheckOptions::default())?;
//! assert_eq!(outcome.verdict(), Verdict::Invalid);
//! println!("judged as {}: {}", outcome.judged_as, outcome.findings[0].summary);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `read` turns a file of any [`Format`] into a [`Recording`], `convert` chooses a model and makes a history,
//! and `check` runs the checker of the model. For a workload without a model, the verdict is unknown and
//! names another tool.

mod check;
mod consume;
mod convert;
mod export;
mod read;

pub use check::{CheckOptions, CheckOutcome, InitialValue, InvalidCheckOptions, judge};
pub use convert::model::{MODELS, ModelName};
pub use export::to_edn;
pub use read::{Format, Recording};
