//! Prints progress, warnings and errors.

use std::io::{Write, stderr};

use evidence::text::plain::without_ci_commands;

/// Prints on standard error, which may be the log of a CI job. Errors such as a closed pipe are ignored,
/// because they must neither end a run nor change its exit status.
pub fn eprint(text: &str) {
    let _ = stderr().write_all(without_ci_commands(text).as_bytes());
}
