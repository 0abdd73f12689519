//! Selects and quotes lines from the logs of nodes and clients.

/// Removes the escape sequences with which loggers colour their lines, so that patterns match what a reader sees.
pub fn without_colours(text: &str) -> String {
    let mut parts = text.split('\x1b');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        // ECMA-48, §5.4: parameters, and one final character. `tput sgr0` also selects a character set with `ESC ( B`.
        let parameters = part.strip_prefix(['[', '(']).unwrap_or(part);
        let last = parameters.trim_start_matches(|c| (' '..='?').contains(&c));
        plain.push_str(last.strip_prefix(|c| ('@'..='~').contains(&c)).unwrap_or(last));
    }
    plain
}

/// Whether the line contains a word that usually reports an error.
pub fn is_error(line: &str) -> bool {
    const WORDS: [&str; 9] =
        ["error", "fatal", "panic", "fail", "exception", "cannot", "can't", "unable", "not found"];
    let line = line.to_lowercase();
    WORDS.iter().any(|word| line.contains(word))
}

/// Shortens a text from a node or client and replaces its control characters. With control characters, the text could
/// imitate output of the harness.
pub fn printable(text: &str, chars_max: usize) -> String {
    let plain = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut short = plain.take(chars_max).collect::<String>();
    if text.chars().nth(chars_max).is_some() {
        short.push('…');
    }
    short
}
