//! Makes text from outside (keys, log lines, file names, replies) safe to print.
//!
//! Without escaping, a terminal would interpret control characters in the text, and a line break in a key
//! could start a line that looks like a verdict. This module escapes unsafe characters as JSON does, for
//! example as `\u001b`. So a JSON text has the same value after escaping.

use std::borrow::Cow;
use std::fmt::Write;

/// Escapes line breaks, control characters except tabs, and characters that reorder or hide text.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escape(text, |character| is_unsafe(character) || character == '\n')
}

/// Escapes the same characters as [`one_line`], except line breaks.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, is_unsafe)
}

/// Keeps a CI server from taking a part of the output for a command. GitHub obeys `::name::` at the start of
/// a line and `##[name]` anywhere, Azure `##vso[name]`, and TeamCity `##teamcity[name]`. Call this last,
/// because wrapping moves words to the start of a line.
pub fn without_ci_commands(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        match line.trim_start().strip_prefix("::") {
            Some(rest) => plain.extend([&line[..line.len() - rest.len() - 1], "\\u003a", rest]),
            None => plain.push_str(line),
        }
    }
    ["##", "##vso", "##teamcity"]
        .iter()
        .fold(plain, |text, prefix| text.replace(&format!("{prefix}["), &format!("{prefix}\\u005b")))
}

/// Maximum length of a word in a message, in characters.
const WORD_MAX: usize = 120;

/// Escapes a message like [`one_line`], and shortens long words: a key can have a megabyte.
pub fn message(text: &str) -> String {
    let text = one_line(text);
    if text.len() <= WORD_MAX || text.split(' ').all(|word| word.len() <= WORD_MAX) {
        return text.into_owned();
    }
    let shorten = |word: &str| match word.char_indices().nth(WORD_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &word[..end], word.len()),
        None => word.to_owned(),
    };
    text.split(' ').map(shorten).collect::<Vec<_>>().join(" ")
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        match character {
            '\n' if is_escaped('\n') => escaped.push_str("\\n"),
            _ if is_escaped(character) => {
                write!(escaped, "\\u{:04x}", u32::from(character)).expect("writing to a string cannot fail");
            }
            _ => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

/// Returns whether a character must always be escaped. All characters that must be escaped are below U+10000,
/// so an escape needs only four hexadecimal digits.
fn is_unsafe(character: char) -> bool {
    let is_layout = matches!(character, '\n' | '\t');
    // Line and paragraph separators, characters that change the text direction, and characters without width.
    let is_deceptive = matches!(
        character,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
    );
    // XML does not allow these two.
    let is_noncharacter = matches!(character, '\u{fffe}' | '\u{ffff}');
    (character.is_control() && !is_layout) || is_deceptive || is_noncharacter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_other_text_stays() {
        assert_eq!(one_line("x\u{1b}[2J\r\u{9b}1m"), "x\\u001b[2J\\u000d\\u009b1m");
        assert_eq!(one_line("x\n  VALID    (20 checkers)"), "x\\n  VALID    (20 checkers)");
        assert_eq!(lines("a\n\tb\u{202e}c"), "a\n\tb\\u202ec");
        assert_eq!(one_line("\u{fffe}\u{ffff}"), "\\ufffe\\uffff");
        assert!(matches!(one_line("n1 führt · ✓ 日本"), Cow::Borrowed(_)));
    }

    #[test]
    fn no_line_is_a_command_of_a_ci_server() {
        let text = "  ::error::a\nb ##[warning]c ##vso[task.complete]\nstd::io ## [d]";
        let expected = "  :\\u003aerror::a\nb ##\\u005bwarning]c ##vso\\u005btask.complete]\nstd::io ## [d]";
        assert_eq!(without_ci_commands(text), expected);
    }

    #[test]
    fn only_long_words_of_a_message_are_shortened() {
        assert_eq!(message("  p1   n1\n"), "  p1   n1\\n");
        let long = format!("read of {} through n1", "x".repeat(5000));
        assert_eq!(message(&long), format!("read of {}… (5000 bytes) through n1", "x".repeat(WORD_MAX)));
    }

    #[test]
    fn an_escaped_json_text_has_the_same_value() {
        let value = serde_json::json!({ "key": "a\u{9b}\u{202e}\n\u{7f}" });
        let text = format!("{value:#}");
        assert!(text.contains('\u{9b}'), "serde escapes fewer characters");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&lines(&text)).expect("it is JSON"), value);
    }
}
