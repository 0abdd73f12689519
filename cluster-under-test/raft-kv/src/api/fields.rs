//! Parses JSON requests in the same way as etcd's gateway, and reports which field is invalid.
//!
//! Field names can be in `snake_case` or `camelCase`, and 64-bit numbers can be JSON numbers or strings. Byte
//! strings are base64 in the standard alphabet with padding. A field with the value `null` counts as missing.
//! An unknown field is an error: if a misspelled `serializable` were ignored, the client would get a
//! different kind of read than it requested.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value};

/// An error message for an invalid request. If a field is invalid, the message begins with the path of this
/// field.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Invalid(pub(super) String);

/// The fields of a JSON object that have not been parsed yet.
#[derive(Debug)]
pub(super) struct Fields {
    /// The path of the object in the request, with a dot at the end. The path of the request itself is empty.
    path: String,
    map: Map<String, Value>,
}

impl Fields {
    /// Returns the fields of the body of a request.
    pub(super) fn from_body(body: Value) -> Result<Self, Invalid> {
        Self::object_at(String::new(), body)
    }

    fn object_at(path: String, value: Value) -> Result<Self, Invalid> {
        match value {
            Value::Object(map) => Ok(Self { path, map }),
            other => {
                let place = if path.is_empty() { "the request" } else { path.trim_end_matches('.') };
                Err(Invalid(format!("{place}: expected an object, found {other}")))
            }
        }
    }

    pub(super) fn bytes(&mut self, name: &str) -> Result<Vec<u8>, Invalid> {
        match self.take(name) {
            None => Ok(Vec::new()),
            Some(Value::String(text)) => {
                BASE64.decode(&text).map_err(|error| self.wrong(name, format_args!("not base64: {error}")))
            }
            Some(other) => Err(self.wrong(name, format_args!("expected a base64 string, found {other}"))),
        }
    }

    pub(super) fn number(&mut self, name: &str) -> Result<i64, Invalid> {
        let Some(value) = self.take(name) else { return Ok(0) };
        let number = match &value {
            Value::Number(number) => number.as_i64(),
            Value::String(text) => text.parse().ok(),
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
        };
        number.ok_or_else(|| self.wrong(name, format_args!("expected a 64-bit number, found {value}")))
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<bool, Invalid> {
        match self.take(name) {
            None => Ok(false),
            Some(Value::Bool(flag)) => Ok(flag),
            Some(other) => Err(self.wrong(name, format_args!("expected true or false, found {other}"))),
        }
    }

    /// Parses a value that the client can specify by name or by number. Returns the first choice if the field
    /// is missing.
    pub(super) fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Result<T, Invalid> {
        let Some(value) = self.take(name) else { return Ok(choices[0].1) };
        let found = match &value {
            Value::String(text) => choices.iter().find(|(name, _)| name == text),
            Value::Number(number) => {
                number.as_u64().and_then(|number| choices.get(usize::try_from(number).ok()?))
            }
            Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
        };
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            self.wrong(name, format_args!("expected one of {}, found {value}", names.join(", ")))
        })
    }

    pub(super) fn strings(&mut self, name: &str) -> Result<Vec<String>, Invalid> {
        let Some(value) = self.take(name) else { return Ok(Vec::new()) };
        let wrong = self.wrong(name, format_args!("expected a list of strings, found {value}"));
        serde_json::from_value(value).map_err(|_| wrong)
    }

    pub(super) fn object(&mut self, name: &str) -> Result<Option<Self>, Invalid> {
        self.take(name).map(|value| Self::object_at(format!("{}{name}.", self.path), value)).transpose()
    }

    pub(super) fn objects(&mut self, name: &str) -> Result<Vec<Self>, Invalid> {
        match self.take(name) {
            None => Ok(Vec::new()),
            Some(Value::Array(values)) => values
                .into_iter()
                .enumerate()
                .map(|(i, value)| Self::object_at(format!("{}{name}[{i}].", self.path), value))
                .collect(),
            Some(other) => Err(self.wrong(name, format_args!("expected a list, found {other}"))),
        }
    }

    /// Rejects fields that etcd supports but raft-kv does not, unless they have their default values.
    pub(super) fn unsupported(&mut self, names: &[&str]) -> Result<(), Invalid> {
        for name in names {
            let Some(value) = self.take(name) else { continue };
            let default = match &value {
                Value::Bool(flag) => !flag,
                Value::Number(number) => number.as_i64() == Some(0),
                Value::String(text) => matches!(text.as_str(), "" | "0" | "NONE" | "KEY"),
                Value::Null | Value::Array(_) | Value::Object(_) => false,
            };
            if !default {
                return Err(self.wrong(name, format_args!("raft-kv does not support this field")));
            }
        }
        Ok(())
    }

    /// Whether the JSON object contains a field with this name that has not been parsed yet.
    pub(super) fn has(&self, name: &str) -> bool {
        self.map.contains_key(name) || self.map.contains_key(&camel_case(name))
    }

    /// Returns an error if the JSON object contains an unknown field, that is, a field that has not been
    /// parsed.
    pub(super) fn finish(self) -> Result<(), Invalid> {
        match self.map.keys().next() {
            None => Ok(()),
            Some(name) => Err(self.wrong(name, format_args!("unknown field"))),
        }
    }

    fn take(&mut self, name: &str) -> Option<Value> {
        let value = self.map.remove(name).or_else(|| {
            // Most requests contain no name in `camelCase`, so the conversion is rarely necessary.
            let has_camel_case = self.map.keys().any(|key| key.bytes().any(|byte| byte.is_ascii_uppercase()));
            has_camel_case.then(|| self.map.remove(&camel_case(name)))?
        });
        value.filter(|value| !value.is_null())
    }

    pub(super) fn wrong(&self, name: &str, what: std::fmt::Arguments<'_>) -> Invalid {
        Invalid(format!("{}{name}: {what}", self.path))
    }
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut camel = words.next().unwrap_or_default().to_owned();
    for word in words {
        camel.push_str(&word[..1].to_uppercase());
        camel.push_str(&word[1..]);
    }
    camel
}
