//! Selects and quotes lines from the logs of nodes and clients.

use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::Value;

/// The maximum length of a line of a log.
pub const LINE_BYTES_MAX: usize = 8 << 20;
/// The maximum number of bytes that a log may grow by in a second, including those that the harness has not
/// read yet at its start.
pub const BYTES_PER_SECOND_MAX: u64 = 32 << 20;
/// The maximum number of lines with Raft events that a node may log in a second.
pub const EVENTS_PER_SECOND_MAX: usize = 10_000;

/// Removes the escape sequences with which loggers colour and link their lines, so that patterns match what a
/// reader sees.
pub fn without_colours(text: &str) -> String {
    if !text.contains('\x1b') {
        return text.to_owned();
    }
    // A sequence that is not terminated must not swallow the following lines.
    let lines = text.split('\n').map(|line| anstream::adapter::strip_str(line).to_string());
    lines.collect::<Vec<_>>().join("\n")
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
/// use evidence::text::log_lines::is_logged_error;
///
/// assert!(is_logged_error("[ERROR] no info about n2"));
/// assert!(is_logged_error("failed to load the cluster info"));
/// let json = r#"{"msg":"no error","level":"info"}"#;
/// for line in ["12:00 [INFO] failover done", json, "I1228 failover", "12:00 I | raft: failed"] {
///     assert!(!is_logged_error(line), "{line}");
/// }
/// ```
pub fn is_logged_error(line: &str) -> bool {
    const LOW: [&str; 9] = ["info", "inf", "debug", "debu", "dbg", "trace", "trc", "note", "notice"];
    if !is_error(line) {
        return false;
    }
    let of_glog = line.strip_prefix('I').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    let has_letter = of_glog || [" I | ", " D | "].iter().any(|level| line.contains(level));
    let text = readable(line).to_lowercase().replace("failover", "").replace("failpoint", "");
    is_error(&text) && !has_letter && !is_redis_notice(line) && !has_level(&text, &LOW)
}

/// Whether the level of the line is that of a warning.
pub fn is_warning(line: &str) -> bool {
    line.contains(" W | ") || has_level(&readable(line).to_lowercase(), &WARNING)
}

const WARNING: [&str; 3] = ["warn", "warning", "wrn"];

/// Whether a line in lowercase has one of these levels.
fn has_level(line: &str, levels: &[&str]) -> bool {
    // Unless it is a field, the level precedes the message.
    let from_level = line.split_once("level\":").or(line.split_once("level=")).map_or(line, |(_, rest)| rest);
    let mut words = from_level.split(|c: char| !c.is_ascii_alphabetic());
    let is_high = |word: &str| WARNING.contains(&word) || word == "err" || is_error(word);
    words.find(|word| levels.contains(word) || is_high(word)).is_some_and(|word| levels.contains(&word))
}

/// Redis writes `7:X 31 Dec 2026 12:00:00.000 * message`, where only `#` marks a problem.
fn is_redis_notice(line: &str) -> bool {
    let mut words = line.split(' ');
    let process = words.next().and_then(|word| word.split_once(':'));
    matches!(process, Some((_, "M" | "S" | "C" | "X"))) && matches!(words.nth(4), Some("." | "-" | "*"))
}

/// Turns a JSON line of zap, logrus, slog, hclog or MongoDB into `LEVEL message key=value…`, without its
/// time, its caller and its stack trace. The line may have been shortened by [`printable`]. Any other line is
/// returned as it is.
pub fn readable(line: &str) -> String {
    const TIMES: [&str; 5] = ["t", "ts", "time", "timestamp", "@timestamp"];
    const PLACES: [&str; 5] = ["caller", "@caller", "func", "stack", "stacktrace"];

    let mut fields = json_fields(line);
    let mut take = |names: &[&str]| {
        let position = fields.iter().position(|(name, _)| names.contains(&name.as_str()))?;
        Some(fields.remove(position).1)
    };

    let Some(Value::String(mut text)) = take(&["msg", "message", "@message"]) else { return line.to_owned() };
    if let Some(level) = take(&["level", "@level", "severity", "s"]) {
        text = format!("{} {text}", level_name(&level));
    }
    if let Some(Value::Object(attributes)) = take(&["attr"]) {
        fields.splice(..0, attributes);
    }

    for (name, value) in &fields {
        // slog calls the caller `source`, and logrus calls it `file`. Programs also use these names for their
        // data.
        let is_caller = (name == "source" && value.get("line").is_some())
            || (name == "file" && value.as_str().is_some_and(|file| file.contains(".go:")));
        if is_caller || TIMES.contains(&name.as_str()) || PLACES.contains(&name.as_str()) {
            continue;
        }
        text += &match value {
            Value::String(word) if !word.contains(' ') => format!(" {name}={word}"),
            _ => format!(" {name}={value}"),
        };
    }

    text.replace(char::is_control, " ")
}

/// The level in capitals, and the letters of MongoDB as words.
fn level_name(level: &Value) -> String {
    let name = match level.as_str() {
        Some("F") => "fatal",
        Some("E") => "error",
        Some("W") => "warn",
        Some("I") => "info",
        Some("D1" | "D2" | "D3" | "D4" | "D5") => "debug",
        Some(name) => name,
        None => return level.to_string(),
    };
    name.to_uppercase()
}

/// Returns the fields of a JSON object in their order, up to the place where it was shortened. Any other line
/// has none.
fn json_fields(line: &str) -> Vec<(String, Value)> {
    struct Fields<'a>(&'a mut Vec<(String, Value)>);

    impl<'de> Visitor<'de> for Fields<'_> {
        type Value = ();

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
            while let Some(field) = object.next_entry()? {
                self.0.push(field);
            }
            Ok(())
        }
    }

    let is_shortened = line.ends_with('…');
    // Most cuts are in a long string, which may be in the attributes of MongoDB.
    let closed = if is_shortened { &format!("{line}\"}}") } else { line };
    let mut fields = Vec::new();
    let mut parser = serde_json::Deserializer::from_str(closed);
    let parsed = parser.deserialize_map(Fields(&mut fields)).and_then(|()| parser.end());
    if parsed.is_ok() || is_shortened { fields } else { Vec::new() }
}

/// Shortens a text from a node or client and replaces its control characters. With control characters, the
/// text could imitate output of the harness.
pub fn printable(text: &str, chars_max: usize) -> String {
    let plain = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut short = plain.take(chars_max).collect::<String>();
    if text.chars().nth(chars_max).is_some() {
        short.push('…');
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_line_begins_with_its_level_and_its_message() {
        for line in [
            r#"{"level":"warn","ts":1.5,"caller":"a.go:1","msg":"no peer","to":"n2","stacktrace":"a\nb"}"#,
            r#"{"file":"a.go:1","func":"main","level":"warn","msg":"no peer","time":"12:00","to":"n2"}"#,
            r#"{"time":"12:00","level":"WARN","source":{"line":1},"msg":"no\npeer","to":"n2"}"#,
            r#"{"@level":"warn","@message":"no peer","@timestamp":"12:00","to":"n2"}"#,
            r#"{"t":{"$date":"12:00"},"s":"W","msg":"no peer","attr":{"to":"n2"}}"#,
            r#"{"level":"warn","msg":"no peer","to":"n2","stackt…"#,
        ] {
            assert_eq!(readable(line), "WARN no peer to=n2");
            assert!(is_warning(line), "{line}");
        }
        assert_eq!(readable(r#"{"msg":"a","file":"1.wal","error":"b c…"#), r#"a file=1.wal error="b c…""#);
    }

    #[test]
    fn other_lines_stay_as_they_are() {
        for line in ["", "panic: a…", "[1]", r#"{"term":1}"#, r#"{"msg":"a"} and more"#] {
            assert_eq!(readable(line), line);
        }
    }

    #[test]
    fn notices_and_failovers_are_no_errors() {
        let of_redis = |rest| is_logged_error(&format!("7:X 31 Dec 2026 12:00:00.000 {rest}"));
        assert!(!of_redis("* +failover-state-wait-promotion slave") && !of_redis("# +try-failover master"));
        assert!(!of_redis("* Unable to partial resync") && of_redis("# Error condition on socket"));
        assert!(!is_logged_error(r#"{"s":"D1","msg":"failed"}"#) && !is_warning("ERROR no warning"));
    }
}
