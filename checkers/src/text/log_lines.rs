//! Selects and quotes lines from the logs of nodes and clients.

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
