//! Finds the error that a response reports, and decides whether a pattern names it.
//!
//! Many stores report an error with the status of a success, and proto3 and Go then fill the other fields
//! with defaults:
//!
//! ```text
//! OK {"error":"timeout","found":false,"swapped":false,"value":0}
//! ```
//!
//! These fields prove no missing key, no mismatch and no value. Some errors do prove one, such as
//! `"error":"no such key"`, but only the description can say which. A pattern names an error if it no longer
//! matches once the response is left with nothing but defaults.

use std::sync::LazyLock;

use evidence::text::log_lines::is_error;
use regex::{Captures, Regex};
use serde_json::Value as Json;

use super::pattern::{Pattern, Subject};

/// The statuses that mean a missing key or a conflict, whatever the body adds.
const CONCLUSIVE: [&str; 4] = ["404", "NOT_FOUND", "409", "412"];

/// An error in plain text shows within this many bytes. A large value need not be searched.
const MESSAGE_BYTES: usize = 1024;

/// How a response reports an error.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Report {
    /// Only by a field such as `"success":false`.
    NoSuccess,
    /// By its status, a message or a code.
    Error,
}

/// Whether the body or the status of a response reports an error.
pub(super) fn reports_error(response: &str) -> bool {
    report_in(response).is_some()
}

/// Whether the response reports an error that this pattern, which matches it, does not name. `value` is
/// the text that the pattern has captured as the value of a key, if any.
pub(super) fn overlooks_error(pattern: &Pattern, response: &str, value: &str) -> bool {
    let Some(report) = report_in(response) else { return false };
    let (status, body) = response.split_once(' ').unwrap_or_default();
    if CONCLUSIVE.contains(&status) {
        return false;
    }

    let body =
        if Subject::new(response).json().is_some() { &with_defaults(body, value, report) } else { value };
    let is_http = status.parse::<u16>().is_ok();
    let success = match status {
        _ if status.starts_with('2') => status,
        _ if is_http => "200",
        _ => "OK",
    };
    !pattern.tells_apart(&Subject::new(response), &Subject::new(&format!("{success} {body}")))
}

fn report_in(response: &str) -> Option<Report> {
    static NO_ERROR: LazyLock<Regex> =
        LazyLock::new(|| regex(r#"(?i)error[=:] ?(<?nil>?|null|none|ok|false|0|""|$)|error= |no error"#));

    if response.starts_with(['4', '5']) {
        return Some(Report::Error);
    }
    match Subject::new(response).json() {
        Some(json) => report_in_field("", json),
        None => {
            let start = &response[..response.floor_char_boundary(MESSAGE_BYTES)];
            is_error(&NO_ERROR.replace_all(start, "")).then_some(Report::Error)
        }
    }
}

fn report_in_field(name: &str, value: &Json) -> Option<Report> {
    static STATUS_FIELD: LazyLock<Regex> =
        LazyLock::new(|| regex("(code|detail|message|msg|outcome|reason|result|status)$"));
    static FAILURE: LazyLock<Regex> = LazyLock::new(|| {
        regex(
            "^err|error|exception|fail|timeout|timedout|deadline|unavailable|(no|not|notthe|wrong)leader|noquorum",
        )
    });

    let name = letters_and_digits(name);
    let is_reported = match value {
        Json::Null => false,
        Json::Bool(false) => return is_success_field(&name).then_some(Report::NoSuccess),
        Json::Bool(true) => is_error_field(&name) || FAILURE.is_match(&name),
        Json::Number(_) | Json::String(_) => {
            let text = || letters_and_digits(&value.to_string());
            let is_failure = STATUS_FIELD.is_match(&name) && FAILURE.is_match(&text());
            let is_http_error = (name.ends_with("code") || name.ends_with("status"))
                && matches!(text().parse(), Ok(500..=599));
            (is_error_field(&name) || is_failure || is_http_error) && !is_unset(&value.to_string())
        }
        Json::Array(items) => return items.iter().map(|item| report_in_field(&name, item)).max()?,
        Json::Object(_) if is_grpc_error(value) => true,
        // Go writes an ordinary error as `{}`, because its fields are private.
        Json::Object(fields) if fields.is_empty() => is_error_field(&name),
        // Each field of an error belongs to it, whatever its name.
        Json::Object(fields) if is_error_field(&name) => {
            return fields.values().map(|value| report_in_field(&name, value)).max()?;
        }
        Json::Object(fields) => {
            return fields.iter().map(|(name, value)| report_in_field(name, value)).max()?;
        }
    };
    is_reported.then_some(Report::Error)
}

/// Replaces the values in a JSON text by their defaults, except for `kept`. The layout stays, because a
/// regular expression may depend on it.
fn with_defaults(json: &str, kept: &str, report: Report) -> String {
    static VALUE: LazyLock<Regex> = LazyLock::new(|| {
        let text = r#""(?:[^"\\]|\\.)*""#;
        regex(&format!(r"(?:(?<name>{text})\s*:\s*)?(?<value>{text}|-?\d[\d.]*|true|false|null|[\[{{])"))
    });

    let replace = |found: &Captures<'_>| {
        let value = &found["value"];
        let name = found.name("name").map_or("", |name| name.as_str());
        let default = match value {
            "false" if report == Report::NoSuccess && is_success_field(&letters_and_digits(name)) => "true",
            "true" => "false",
            "false" | "null" | "[" | "{" => value,
            _ if value.trim_matches('"') == kept => value,
            _ if value.starts_with('"') => "\"\"",
            _ => "0",
        };
        format!("{}{default}", &found[0][..found[0].len() - value.len()])
    };
    VALUE.replace_all(json, replace).into_owned()
}

pub(super) fn is_error_field(name: &str) -> bool {
    static ERROR_FIELD: LazyLock<Regex> = LazyLock::new(|| {
        let part = "code|description|detail|kind|message|msg|no|reason|str|string|text|type";
        regex(&format!("(?i)(err|errors?|exception|failure)({part})?$"))
    });
    ERROR_FIELD.is_match(name)
}

/// Whether an object is a `google.rpc.Status` with an error. The code 1 is left out, because other APIs use
/// it for a success.
fn is_grpc_error(object: &Json) -> bool {
    matches!(object["code"].as_u64(), Some(2..=16))
        && object["message"].as_str().is_some_and(|message| !is_unset(message))
}

fn is_success_field(name: &str) -> bool {
    matches!(name, "ok" | "success" | "succeeded")
}

/// Whether the value of an error field says that there is no error. An enum of Protobuf has a name for that,
/// such as `ERROR_CODE_NONE`. A sentence that merely ends with such a word is an error.
fn is_unset(value: &str) -> bool {
    static UNSET: LazyLock<Regex> =
        LazyLock::new(|| regex("^(0|false|nil|null)?$|(noerror|none|ok|success|unspecified)$"));

    let text = letters_and_digits(value);
    let is_sentence = value.contains(' ') && text != "noerror";
    UNSET.is_match(&text) && !is_sentence && !text.ends_with("notok")
}

/// Makes `errorCode`, `error_code` and `ERROR-CODE` the same.
fn letters_and_digits(text: &str) -> String {
    text.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

fn regex(expression: &str) -> Regex {
    Regex::new(expression).expect("the expression is valid")
}
