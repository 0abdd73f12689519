//! Reads the numbers that a pattern has captured, such as the term in a log line.
//!
//! `(\d+)` also matches the beginning of `1,000`, `0x1f` and `1.2e+06`. Such a term would seem to decrease,
//! or to have two leaders.

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

/// What locales and languages put between groups of three digits. A plain space is too common between two
/// numbers.
const SEPARATORS: [char; 7] = [',', '.', '_', '\'', '’', '\u{a0}', '\u{202f}'];

/// Parses a whole number, which may have separators of thousands, or be written as `7.0`.
pub(super) fn parse(text: &str) -> Option<u64> {
    let text = text.strip_suffix(".0").unwrap_or(text).trim_end_matches(SEPARATORS);
    let mut groups = text.split(SEPARATORS).skip(1);
    if groups.any(|group| group.len() != 3) {
        return None;
    }
    text.replace(SEPARATORS, "").parse().ok()
}

/// Whether the `group` of a match in this text is only a part of a number, by mistake. If the `whole` match
/// includes the following character, the author of the pattern knows about it, as in `(5,120)` or in
/// `0x(\d+)\d{8}`.
pub(super) fn is_part(regex: &Regex, text: &str, group: Range<usize>, whole: Range<usize>) -> bool {
    static REST: LazyLock<Regex> = LazyLock::new(|| {
        let separators = String::from_iter(SEPARATORS);
        let expression =
            format!(r"^(?:[{separators}][0-9]{{3}}|(?:\.[0-9]+)?[eE]\+?[0-9]+|x?[0-9a-fA-F]+)(?-u:\b|_)");
        Regex::new(&expression).expect("the expression is valid")
    });

    let is_digit = |character: char| character.is_ascii_digit();
    let digits = &text[group.clone()];
    let before = &text[..group.start];
    let after = &text[group.end..];
    if digits.is_empty() || !digits.chars().all(is_digit) {
        return false;
    }

    let follows_separator = before.strip_suffix(SEPARATORS).is_some_and(|rest| rest.ends_with(is_digit));
    let lacks_start = if before.ends_with(is_digit) {
        !demands_digit_before(regex, text, group.start, &whole)
    } else {
        group.start == whole.start && follows_separator && digits.len() == 3
    };
    let lacks_end = group.end == whole.end && (after.starts_with(is_digit) || REST.is_match(after));
    lacks_start || lacks_end
}

/// Whether the pattern asks for the digit before this position. A greedy `.*` only happens to take it, and
/// would take a letter too.
fn demands_digit_before(regex: &Regex, text: &str, position: usize, whole: &Range<usize>) -> bool {
    let mut changed = text.to_owned();
    changed.replace_range(position - 1..position, "z");
    regex.find(&changed).is_none_or(|found| found.range() != *whole)
}
