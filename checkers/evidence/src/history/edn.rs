//! The values that other tools record: EDN, the data notation of Clojure, which includes the values of JSON.

use std::fmt;
use std::sync::Arc;

use serde_json::Value as Json;

/// One EDN value, called a *form*.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Deserialize)]
#[serde(try_from = "Json")]
pub enum Edn {
    /// `nil`, or `null` in JSON.
    Nil,
    /// An integer of 128 bits, so that an error message can show a number that does not fit into 64 bits.
    Integer(i128),
    /// A string. It is shared, because the strings can be most of a file.
    Text(Arc<str>),
    /// A keyword, without its colon.
    Keyword(String),
    /// A symbol, a boolean, a character or a fraction, as text.
    Symbol(String),
    /// A vector, a list or a set. The elements of a set are sorted, so that equal sets are equal forms.
    Sequence(Vec<Edn>),
    /// A map, as pairs of key and value, sorted like the elements of a set.
    Map(Vec<(Edn, Edn)>),
}

impl Edn {
    /// Returns the value that a map contains for a name. The key can be a keyword, a string or a symbol,
    /// because JSON has only strings.
    pub fn get(&self, name: &str) -> Option<&Edn> {
        let Edn::Map(entries) = self else { return None };
        entries.iter().find(|(key, _)| key.word() == Some(name)).map(|(_, value)| value)
    }

    /// Returns the text of a keyword, a string or a symbol.
    pub fn word(&self) -> Option<&str> {
        match self {
            Edn::Text(text) => Some(text),
            Edn::Keyword(word) | Edn::Symbol(word) => Some(word),
            Edn::Nil | Edn::Integer(_) | Edn::Sequence(_) | Edn::Map(_) => None,
        }
    }

    /// Returns the text of a keyword, a string or a symbol, and any other value as in EDN.
    pub fn name(&self) -> String {
        self.word().map_or_else(|| self.to_string(), str::to_owned)
    }

    /// Returns the integer, if it is so small that the sum of all integers of a history cannot overflow.
    pub fn integer(&self) -> Option<i128> {
        let &Edn::Integer(number) = self else { return None };
        (number.unsigned_abs() <= 1 << 90).then_some(number)
    }

    /// Returns the elements of a vector, a list or a set.
    pub fn elements(&self) -> Option<&[Edn]> {
        if let Edn::Sequence(elements) = self { Some(elements) } else { None }
    }

    /// Returns both elements of a sequence with two elements.
    pub fn pair(&self) -> Option<(&Edn, &Edn)> {
        if let Some([first, second]) = self.elements() { Some((first, second)) } else { None }
    }

    /// Returns the value as text for a message, on one line and without the middle of a long value.
    pub fn shown(&self) -> String {
        const SHOWN_MAX: usize = 80;
        let text = self.to_string();
        let length = text.chars().count();
        if length <= SHOWN_MAX {
            return text;
        }
        let start: String = text.chars().take(SHOWN_MAX * 2 / 3).collect();
        let end: String = text.chars().skip(length - SHOWN_MAX / 4).collect();
        format!("{start} … {end}")
    }
}

impl fmt::Display for Edn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Edn::Nil => f.write_str("nil"),
            Edn::Integer(number) => write!(f, "{number}"),
            Edn::Text(text) => write_text(f, text),
            Edn::Keyword(name) => write!(f, ":{name}"),
            Edn::Symbol(name) => f.write_str(name),
            Edn::Sequence(forms) => {
                f.write_str("[")?;
                for (position, form) in forms.iter().enumerate() {
                    let space = if position == 0 { "" } else { " " };
                    write!(f, "{space}{form}")?;
                }
                f.write_str("]")
            }
            Edn::Map(entries) => {
                f.write_str("{")?;
                for (position, (key, value)) in entries.iter().enumerate() {
                    let comma = if position == 0 { "" } else { ", " };
                    write!(f, "{comma}{key} {value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

fn write_text(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str("\"")?;
    for character in text.chars() {
        match character {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\t' => f.write_str("\\t")?,
            '\r' => f.write_str("\\r")?,
            other => write!(f, "{other}")?,
        }
    }
    f.write_str("\"")
}

/// Booleans and fractions become symbols. Serializing the result gives the same JSON again.
impl TryFrom<Json> for Edn {
    type Error = serde_json::Error;

    /// Fails for a number beyond 64 bits. The parser has rounded it, so that two different IDs could look the
    /// same.
    fn try_from(json: Json) -> serde_json::Result<Edn> {
        Ok(match json {
            Json::Null => Edn::Nil,
            Json::Number(number) => match (
                number.as_i128().or(super::json::whole_number(&number).map(i128::from)),
                number.as_f64(),
            ) {
                (Some(integer), _) => Edn::Integer(integer),
                (_, Some(float)) if float.abs() < i64::MAX as f64 => Edn::Symbol(number.to_string()),
                _ => return Err(serde::de::Error::custom("write a number beyond 64 bits as a string")),
            },
            Json::Bool(truth) => Edn::Symbol(truth.to_string()),
            Json::String(text) => Edn::Text(text.into()),
            Json::Array(items) => {
                Edn::Sequence(items.into_iter().map(Edn::try_from).collect::<Result<_, _>>()?)
            }
            Json::Object(fields) => {
                let entry = |(name, value): (String, Json)| {
                    Edn::try_from(value).map(|value| (Edn::Text(name.into()), value))
                };
                let mut entries = fields.into_iter().map(entry).collect::<Result<Vec<_>, _>>()?;
                entries.sort();
                Edn::Map(entries)
            }
        })
    }
}

/// Serializes the nearest value of JSON.
impl serde::Serialize for Edn {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Edn::Nil => serializer.serialize_unit(),
            Edn::Integer(number) => match serde_json::Number::from_i128(*number) {
                Some(number) => number.serialize(serializer),
                None => serializer.collect_str(number),
            },
            Edn::Symbol(text) => match text.parse::<Json>() {
                Ok(json) => json.serialize(serializer),
                Err(_) => serializer.serialize_str(text),
            },
            Edn::Text(text) => serializer.serialize_str(text),
            Edn::Keyword(name) => serializer.serialize_str(name),
            Edn::Sequence(forms) => serializer.collect_seq(forms),
            Edn::Map(entries) => {
                serializer.collect_map(entries.iter().map(|(key, value)| (key.name(), value)))
            }
        }
    }
}
