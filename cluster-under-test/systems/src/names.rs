//! Finds items by name and suggests the most similar name after a typing error. Also checks whether a name
//! can be part of a directory name.

use crate::error::{Error, Result};

/// Our commands, options, workloads, scenarios and bugs, each with what Jepsen, Maelstrom or a new user calls
/// it.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("test", &["run", "fuzz", "search"]),
    ("suite", &["test-all"]),
    ("check", &["analyze", "verify"]),
    ("report", &["serve"]),
    ("replay", &["reproduce", "rerun"]),
    ("shrink", &["minimize"]),
    ("--binary", &["--bin"]),
    ("--concurrency", &["--clients", "--threads"]),
    ("--consistency", &["--consistency-models", "--expected-consistency-model"]),
    ("--faults", &["--nemesis", "--nemeses"]),
    ("--nodes", &["--node-count", "--replicas"]),
    ("--results", &["--store"]),
    ("--runs", &["--test-count", "--iterations"]),
    ("--system", &["--db", "--version"]),
    ("--time-limit", &["--duration", "--time"]),
    ("--workload", &["-w"]),
    ("register", &["lin-kv", "cas-register"]),
    ("txn", &["list-append", "txn-list-append"]),
    ("returning-leader", &["old-leader", "stale-leader", "zombie-leader"]),
    ("follower-returns", &["prevote", "pre-vote", "pre_vote", "disruptive-server"]),
    ("half-quorum", &["two-leaders", "split-brain"]),
    ("ack-before-commit", &["lost-write", "lost-writes", "data-loss"]),
];

/// Returns the one of these names that the user has probably meant, if any.
pub fn nearest<'a>(wanted: &str, names: &[&'a str]) -> Option<&'a str> {
    nemesis::faults::nearest(wanted, names, SYNONYMS)
}

/// Returns the item with the name `wanted`, or an error that suggests the most similar name.
///
/// `kind` is the type of the items, such as `bug` or `system`. The error refers to the command that lists all
/// items, such as `harness list bugs`.
pub fn find<'a, T: ?Sized>(
    kind: &str,
    wanted: &str,
    items: impl Iterator<Item = &'a T> + Clone,
    name: impl Fn(&T) -> &str,
) -> Result<&'a T> {
    if let Some(item) = items.clone().find(|item| name(item) == wanted) {
        return Ok(item);
    }
    let names = items.map(|item| name(item).to_owned()).collect::<Vec<_>>();
    Err(unknown(kind, wanted, names.iter().map(String::as_str), &format!("harness list {kind}s")))
}

/// Returns the error for an unknown name. `shown_by` is the command that lists all names.
pub fn unknown<'a>(kind: &str, wanted: &str, names: impl Iterator<Item = &'a str>, shown_by: &str) -> Error {
    let error = Error::usage(format!("there is no {kind} `{wanted}`"));
    match nearest(wanted, &names.into_iter().collect::<Vec<_>>()) {
        Some(name) => error.help(format!("did you mean `{name}`? `{shown_by}` shows all")),
        None => error.help(format!("`{shown_by}` shows all")),
    }
}

/// Returns whether the text can be part of a directory name. Such a text begins with a letter or a digit, and
/// contains only letters, digits, `-`, `_`, `.`, `@` and `+`.
pub fn is_plain_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@' | '+');
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.len() <= NAME_BYTES_MAX
        && text.chars().all(is_plain)
}

/// The maximum length, in bytes, of a name that becomes part of a directory name. The name of a run directory
/// contains the names of the system, its version, the workload and the bug, and must not exceed 255 bytes.
pub(crate) const NAME_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    const FRUIT: &[&str] = &["apple", "banana"];

    #[test]
    fn a_known_name_is_found() {
        let found =
            find("fruit", "banana", FRUIT.iter().copied(), |name| name).expect("banana is in the list");
        assert_eq!(found, "banana");
    }

    #[test]
    fn a_similar_name_is_suggested() {
        let error = find("fruit", "aple", FRUIT.iter().copied(), |name| name).expect_err("no such fruit");
        assert_eq!(error.message, "there is no fruit `aple`");
        assert!(error.help.expect("help").contains("did you mean `apple`?"));
    }

    #[test]
    fn no_unrelated_name_is_suggested() {
        let error = find("fruit", "zzzz", FRUIT.iter().copied(), |name| name).expect_err("no such fruit");
        assert_eq!(error.help.as_deref(), Some("`harness list fruits` shows all"));
    }
}
