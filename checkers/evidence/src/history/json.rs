//! Reads files of JSON lines. Errors name the file, the line and the field.
//!
//! If the process that wrote a file was killed, the last line can be incomplete. An incomplete last line
//! causes only a warning, and all earlier lines are used. Any other damaged line is an error, because the
//! lines after the damaged line may be incomplete too.
//!
//! A long history has tens of millions of lines. Nearly all lines contain only numbers and plain strings, and
//! this module parses these lines itself, without copying the strings. `serde_json` parses all other lines
//! and provides the error messages.

use std::borrow::Cow;
use std::iter::{Enumerate, Peekable};

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

/// A history or trace that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Malformed {
    /// The name of the file, as the caller gave it.
    pub file: String,
    /// The line, counted from 1.
    pub line: usize,
    /// The invalid field, if the error concerns one field.
    pub field: Option<String>,
    /// A description of the error.
    pub problem: String,
}

impl std::fmt::Display for Malformed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} line {}", self.file, self.line)?;
        if let Some(field) = &self.field {
            write!(f, ", field `{field}`")?;
        }
        write!(f, ": {}", self.problem)
    }
}

/// A problem that does not prevent a file from being checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The name of the file, as the caller gave it.
    pub file: String,
    /// The line, counted from 1.
    pub line: usize,
    /// A description of the problem.
    pub text: String,
    /// Whether the end of the file is missing.
    pub lacks_end: bool,
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} line {}: {}", self.file, self.line, self.text)
    }
}

impl Warning {
    /// Creates the warning that the last line of a file is incomplete.
    pub fn cut_short(file: &str, line: usize) -> Self {
        let text =
            "the last line is incomplete and was ignored; the process that wrote the file was interrupted";
        Self { file: file.to_owned(), line, text: text.to_owned(), lacks_end: true }
    }
}

/// An iterator that parses the lines of a text one by one, because all parsed lines of a long file would need
/// too much memory.
pub(crate) struct Lines<'a> {
    file: &'a str,
    texts: Peekable<Enumerate<std::str::Lines<'a>>>,
    ends_with_newline: bool,
    cut_short: Option<Warning>,
}

/// Returns an iterator over the lines of a text. An incomplete last line becomes a [warning](Lines::warning).
pub(crate) fn lines<'a>(text: &'a str, file: &'a str) -> Lines<'a> {
    let texts = text.lines().enumerate().peekable();
    Lines { file, texts, ends_with_newline: text.ends_with('\n'), cut_short: None }
}

/// Removes the empty lines at the end of a text, which editors, mail programs and `echo` add.
pub(crate) fn without_empty_end(text: &str) -> &str {
    match text.trim_end().len() {
        0 => "",
        end => text[end..].find('\n').map_or(text, |newline| &text[..=end + newline]),
    }
}

impl<'a> Iterator for Lines<'a> {
    type Item = Result<Line<'a>, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        let (index, line) = self.texts.next()?;
        let number = index + 1;
        let error = match fields(line) {
            Ok(fields) => return Some(Ok(Line { file: self.file, number, fields })),
            Err(error) => error,
        };
        // An incomplete object is an error, except in a last line without a newline. The last line can be
        // incomplete if the process that wrote the file was killed.
        if error.is_eof() && self.texts.peek().is_none() && !line.is_empty() && !self.ends_with_newline {
            self.cut_short = Some(Warning::cut_short(self.file, number));
            return None;
        }
        let problem = if line.trim().is_empty() {
            "the line is empty".to_owned()
        } else {
            // `serde_json` parses one line at a time, so the line number in its message is always 1 and is
            // removed.
            format!("not a JSON object: {}", error.to_string().replace(" at line 1 column", " at column"))
        };
        Some(Err(Malformed { file: self.file.to_owned(), line: number, field: None, problem }))
    }
}

impl Lines<'_> {
    /// Returns the warning about an incomplete last line, if there is one. Call this function after all lines
    /// have been read.
    pub(crate) fn warning(self) -> Option<Warning> {
        self.cut_short
    }
}

/// One line: a JSON object with access to its fields by name.
#[derive(Debug)]
pub(crate) struct Line<'a> {
    file: &'a str,
    number: usize,
    fields: Fields<'a>,
}

type Fields<'a> = Vec<(Cow<'a, str>, Field<'a>)>;

/// The value of a field.
#[derive(Debug)]
enum Field<'a> {
    Number(u64),
    /// A string without escapes.
    Text(&'a str),
    /// The text of an array, which can be long. It is converted without a tree once its type is known.
    Array(&'a str),
    Other(Value),
}

/// Parses the fields of a line. If a name occurs twice, the last field with this name counts.
fn fields(line: &str) -> Result<Fields<'_>, serde_json::Error> {
    if let Some(fields) = plain_fields(line) {
        return Ok(fields);
    }
    let fields: Map<String, Value> = serde_json::from_str(line)?;
    Ok(fields.into_iter().map(|(name, value)| (Cow::Owned(name), Field::Other(value))).collect())
}

/// The initial capacity for the fields of a line, which is enough for most events.
const FIELDS: usize = 8;

/// Parses an object in the form that the harness writes, without spaces between the fields. Returns `None`
/// for any other text.
fn plain_fields(line: &str) -> Option<Fields<'_>> {
    let mut rest = line.strip_prefix('{')?;
    let mut fields = Vec::with_capacity(FIELDS);
    loop {
        let (name, value) = plain_string(rest)?;
        let (value, after) = field(value.strip_prefix(':')?)?;
        fields.push((Cow::Borrowed(name), value));
        if after == "}" {
            return Some(fields);
        }
        rest = after.strip_prefix(',')?;
    }
}

/// Parses the value at the start of a text. Returns the value and the rest of the text.
fn field(text: &str) -> Option<(Field<'_>, &str)> {
    match text.as_bytes().first()? {
        b'"' => {
            if let Some((value, after)) = plain_string(text) {
                return Some((Field::Text(value), after));
            }
        }
        b'0'..=b'9' => {
            let end = text.bytes().position(|byte| !byte.is_ascii_digit())?;
            let is_whole =
                matches!(text.as_bytes()[end], b',' | b'}') && (end == 1 || !text.starts_with('0'));
            if is_whole && let Ok(number) = text[..end].parse() {
                return Some((Field::Number(number), &text[end..]));
            }
        }
        b'[' => {
            let mut arrays = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
            arrays.next()?.ok()?;
            let (array, after) = text.split_at(arrays.byte_offset());
            return Some((Field::Array(array), after));
        }
        _ => {}
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next()?.ok()?;
    let after = &text[values.byte_offset()..];
    Some((Field::Other(value), after))
}

/// Parses a string without escapes at the start of a text. Returns the string and the rest of the text.
fn plain_string(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix('"')?;
    let end = text.bytes().position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f))?;
    let after = text[end..].strip_prefix('"')?;
    Some((&text[..end], after))
}

/// Replaces `34.0` by `34`. They are the same number in JSON, and some tools write all numbers so.
fn with_integers(value: Value) -> Value {
    match value {
        Value::Number(ref number) => whole_number(number).map_or(value, Value::from),
        Value::Array(items) => items.into_iter().map(with_integers).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, with_integers(value))).collect()
        }
        other => other,
    }
}

/// Returns the integer that a number with a fraction or an exponent stands for, unless it may be rounded.
pub(super) fn whole_number(number: &serde_json::Number) -> Option<i64> {
    let float = number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() < 2_f64.powi(53))?;
    Some(float as i64)
}

impl Line<'_> {
    /// Creates an error about one field of this line.
    pub(crate) fn malformed(&self, field: &str, problem: impl Into<String>) -> Malformed {
        Malformed {
            file: self.file.to_owned(),
            line: self.number,
            field: Some(field.to_owned()),
            problem: problem.into(),
        }
    }

    fn find(&self, name: &str) -> Option<&Field<'_>> {
        self.fields.iter().rfind(|(known, _)| known == name).map(|(_, field)| field)
    }

    /// Returns the value of a required field. The value may be `null` if `T` allows `null`.
    pub(crate) fn field<T: DeserializeOwned>(&self, name: &str) -> Result<T, Malformed> {
        let value = match self.find(name).ok_or_else(|| self.malformed(name, "missing"))? {
            Field::Number(number) => T::deserialize(Value::from(*number)),
            Field::Text(text) => T::deserialize(Value::from(*text)),
            Field::Array(text) => serde_json::from_str(text)
                .or_else(|_| T::deserialize(with_integers(serde_json::from_str(text)?))),
            Field::Other(value) => {
                T::deserialize(value).or_else(|_| T::deserialize(with_integers(value.clone())))
            }
        };
        value.map_err(|error| self.malformed(name, error.to_string()))
    }

    /// Returns the value of a required string field.
    pub(crate) fn text(&self, name: &str) -> Result<Cow<'_, str>, Malformed> {
        match self.find(name) {
            Some(Field::Text(text)) => Ok(Cow::Borrowed(text)),
            _ => self.field(name).map(Cow::Owned),
        }
    }

    /// Returns the value of a field that may be absent or `null`.
    pub(crate) fn optional<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Malformed> {
        match self.find(name) {
            None => Ok(None),
            Some(_) => self.field(name),
        }
    }

    /// Returns an error if the line has a format version other than `known`.
    pub(crate) fn expect_format(&self, known: u32) -> Result<(), Malformed> {
        check_format(self.field("format")?, known)
            .map_err(|error| self.malformed("format", error.to_string()))
    }
}

/// A recorded file has a format that this version cannot read.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} version of harness wrote this file, in format {found}; this version writes format {known}",
    if found < known { "an older" } else { "a newer" }
)]
pub struct OtherFormat {
    found: u32,
    known: u32,
}

/// Compares the format of a recorded file with the one that this version writes.
///
/// # Errors
///
/// Fails if they differ.
pub fn check_format(found: u32, known: u32) -> Result<(), OtherFormat> {
    if found == known { Ok(()) } else { Err(OtherFormat { found, known }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The parser of this module must return the same values as `serde_json`, and it must not accept a line
    /// that `serde_json` rejects.
    #[test]
    fn a_plain_line_is_read_as_serde_json_reads_it() {
        let values = [
            "0",
            "7",
            "18446744073709551615",
            "18446744073709551616",
            "-1",
            "01",
            "1.5",
            "1e3",
            "1 ",
            "true",
            "tru",
            "null",
            r#""""#,
            r#""n1""#,
            r#""é→""#,
            r#""a\nb""#,
            r#""\u0041""#,
            "\"a\tb\"",
            r#""open"#,
            "[]",
            "[1,[2]]",
            "[1,",
            r#"{"a":1}"#,
            "}",
            "",
            r#""a"b"#,
            "1,",
            "1}",
        ];
        let names = ["a", "b", "a", r"\u0061"];
        for first in values {
            for second in values {
                for name in names {
                    let line = format!(r#"{{"a":{first},"{name}":{second}}}"#);
                    let expected: Option<Map<String, Value>> = serde_json::from_str(&line).ok();
                    let read = fields(&line).ok();
                    assert_eq!(read.is_some(), expected.is_some(), "{line}");
                    let (Some(fields), Some(expected)) = (read, expected) else { continue };
                    let line = Line { file: "f", number: 1, fields };
                    for (name, value) in &expected {
                        assert_eq!(line.field::<Value>(name).as_ref(), Ok(value), "{name} of {line:?}");
                    }
                    assert!(line.fields.iter().all(|(name, _)| expected.contains_key(&**name)), "{line:?}");
                }
            }
        }
    }
}
