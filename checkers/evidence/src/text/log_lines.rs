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

/// Like [`is_error`] for a line of a log, unless its level is below a warning.
///
/// ```
/// use history_evidence::text::log_lines::is_logged_error;
///
/// assert!(is_logged_error("[ERROR] no info about n2") && is_logged_error("failed to load the cluster info"));
/// for line in ["12:00 [INFO] failover done", r#"{"msg":"no error","level":"info"}"#, "I1228 failover", "12:00 I | raft: failed"] {
///     assert!(!is_logged_error(line), "{line}");
/// }
/// ```
pub fn is_logged_error(line: &str) -> bool {
    const LOW: [&str; 9] = ["info", "inf", "debug", "debu", "dbg", "trace", "trc", "note", "notice"];
    const HIGH: [&str; 7] = ["warn", "warning", "wrn", "error", "err", "fatal", "panic"];
    if !is_error(line) {
        return false;
    }
    let of_glog = line.strip_prefix('I').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    let has_letter = of_glog || [" I | ", " D | ", r#""s":"I""#].iter().any(|level| line.contains(level));
    let line = line.to_lowercase();
    // Unless it is a field, the level precedes the message.
    let from_level =
        line.split_once("level\":").or(line.split_once("level=")).map_or(&*line, |(_, rest)| rest);
    let mut words = from_level.split(|c: char| !c.is_ascii_alphabetic());
    let first = words.find(|word| LOW.contains(word) || HIGH.contains(word) || is_error(word));
    !has_letter && first.is_none_or(|word| !LOW.contains(&word))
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
