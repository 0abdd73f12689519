//! Reads text, and formats numbers, times and untrusted text for display. No verdict depends on a formatted
//! text.

mod identity;
pub mod input;
pub mod log_lines;
pub mod plain;
pub mod wording;

pub use identity::identity;

/// A text from an option or a file is not a valid value. The message says what to write instead, and the
/// caller adds the place.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(pub String);

/// Formats nanoseconds as seconds.
pub fn seconds(time: u64) -> String {
    format!("{}.{:03} s", time / 1_000_000_000, time / 1_000_000 % 1_000)
}

/// Formats a number with its noun: `1 leader`, `2 leaders`, `3 entries`.
pub fn count(number: usize, noun: &str) -> String {
    match (number, noun.strip_suffix('y')) {
        (1, _) => format!("1 {noun}"),
        (_, Some(stem)) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{number} {stem}ies"),
        _ => format!("{number} {noun}s"),
    }
}

/// Formats nodes for a report: `n1 n2`.
pub fn names(nodes: &[impl ToString]) -> String {
    joined(nodes, " ")
}

/// Formats items for a sentence: `a, b and c`.
pub fn listed(items: &[String]) -> String {
    match items {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => items.concat(),
    }
}

/// Formats items with a separator between them.
pub fn joined(items: &[impl ToString], separator: &str) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
}
