//! Patterns for the lines of a log and for responses. A pattern is written in one of these forms:
//!
//! ```toml
//! value = '^200 (\d+)'                                  # a regular expression
//! value = "/data/value"                                 # a JSON pointer (RFC 6901)
//! leader = { "/msg" = "^won", "/term" = '(?<term>\d+)' }  # patterns for fields, which must all match
//! absent = ["^404 ", { "/value" = "^null$" }]           # alternatives
//! ```

use std::cell::OnceCell;
use std::collections::BTreeMap;

use evidence::text::ParseError;
use regex::Regex;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::calculation::{self, Condition};
use super::numbers;
use super::text::Texts;

/// A compiled pattern.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "WrittenPattern", into = "WrittenPattern")]
pub struct Pattern {
    written: WrittenPattern,
    alternatives: Vec<Alternative>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "a pattern must be a regular expression, a JSON pointer, a table of both, or a list of these"
)]
enum WrittenPattern {
    Text(String),
    Fields(BTreeMap<String, Texts>),
    Any(Vec<WrittenPattern>),
}

#[derive(Clone, Debug, Default)]
struct Alternative {
    /// The condition `if`, on the settings of the run.
    condition: Option<Condition>,
    /// The condition `where`, on the named groups and on `own_id`.
    filter: Option<Condition>,
    /// A pointer whose field must have a value other than `null`, `false` and `""`, if the text contains
    /// JSON.
    pointer: Option<String>,
    /// Expressions that must all match, each with the pointer to its field; `None` for the whole text.
    parts: Vec<(Option<String>, Regex)>,
}

/// A line or a response. Its JSON, which may follow a prefix such as a status, is parsed only if a pattern
/// needs it.
pub(crate) struct Subject<'a> {
    pub(crate) text: &'a str,
    /// The ID of the node that has logged the line, if it is known.
    pub(crate) own_id: Option<String>,
    json: OnceCell<Option<Json>>,
}

/// The groups that have matched, in order.
#[derive(Debug, Default, Hash)]
pub(crate) struct Groups(pub(super) Vec<Group>);

#[derive(Debug, Hash)]
pub(super) struct Group {
    /// Empty if the group has no name.
    pub(super) name: String,
    pub(super) text: String,
    /// Whether the text is only a part of a number.
    pub(super) is_part_of_number: bool,
}

impl<'a> Subject<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text, own_id: None, json: OnceCell::new() }
    }

    pub(crate) fn json(&self) -> Option<&Json> {
        self.json.get_or_init(|| first_json(self.text)).as_ref()
    }

    fn field(&self, pointer: &str) -> Option<String> {
        let value = self.json()?.pointer(pointer)?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

/// Returns the first object or array in a text. A prefix may contain brackets, and even JSON, as in
/// `kv[123]:`.
fn first_json(text: &str) -> Option<Json> {
    /// Limits the time for a long text with damaged JSON.
    const ATTEMPTS_MAX: usize = 16;
    let mut rest = text;
    for _ in 0..ATTEMPTS_MAX {
        let Some(start) = rest.find(['{', '[']) else { break };
        let mut values = serde_json::Deserializer::from_str(&rest[start..]).into_iter::<Json>();
        let Some(Ok(value)) = values.next() else {
            rest = &rest[start + 1..];
            continue;
        };
        rest = &rest[start + values.byte_offset()..];
        // Before further brackets, a single number is a pid or a time, and an empty value is a context of the
        // logger.
        let is_one_number = value.as_array().is_some_and(|items| matches!(items[..], [Json::Number(_)]));
        let is_empty = value.as_array().is_some_and(Vec::is_empty)
            || value.as_object().is_some_and(serde_json::Map::is_empty);
        let is_prefix = (is_one_number || is_empty) && rest.contains(['{', '[']);
        if !is_prefix {
            return Some(value);
        }
    }
    None
}

impl Groups {
    pub(crate) fn named(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|group| group.name == name).map(|group| group.text.as_str())
    }

    /// The group with this name, or else the first one without a name.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.named(name).or(self.named(""))
    }

    /// Whether the [first](Self::first) group has only a part of a number.
    pub(crate) fn has_part_of_number(&self) -> bool {
        let first = self.0.iter().find(|group| group.name == "value").or(self.0.first());
        first.is_some_and(|group| group.is_part_of_number)
    }

    /// The group with the name `value`, or else the first one.
    pub(crate) fn first(&self) -> Option<&str> {
        self.named("value").or(self.0.first().map(|group| group.text.as_str()))
    }
}

impl Pattern {
    /// Compiles an expression that is part of the harness.
    pub(crate) fn known(text: &str) -> Self {
        WrittenPattern::Text(text.to_owned()).try_into().expect("the expression is valid")
    }

    /// Returns the groups of the first alternative that matches.
    pub(crate) fn find(&self, subject: &Subject<'_>) -> Option<Groups> {
        self.alternatives.iter().find_map(|alternative| alternative.find(subject))
    }

    pub(crate) fn is_match(&self, subject: &Subject<'_>) -> bool {
        self.find(subject).is_some()
    }

    /// Whether an alternative with more than one part matches.
    pub(crate) fn matches_several_fields(&self, subject: &Subject<'_>) -> bool {
        self.alternatives.iter().any(|it| it.parts.len() > 1 && it.find(subject).is_some())
    }

    /// Whether one of the alternatives matches `subject`, but not `other`.
    pub(crate) fn tells_apart(&self, subject: &Subject<'_>, other: &Subject<'_>) -> bool {
        self.alternatives.iter().any(|it| it.find(subject).is_some() && it.find(other).is_none())
    }

    /// Returns the first group; an empty text if the pattern matches without one.
    pub(crate) fn extract(&self, subject: &Subject<'_>) -> Option<String> {
        Some(self.find(subject)?.first().unwrap_or_default().to_owned())
    }

    /// Returns the line that comes closest to a match, and an expression that it lacks. A line is close if it
    /// has most of the words of the first expression of an alternative, in any order and case.
    pub(crate) fn nearest<'a>(&self, log: &'a str) -> Option<(&'a str, String)> {
        let syntax = Regex::new(r"\\\w|\?<\w+>|\[[^\]]*\]|[^A-Za-z]").expect("the expression is valid");
        let mut nearest = None;
        let mut most = 0;
        for alternative in &self.alternatives {
            let words: Vec<_> = syntax
                .split(alternative.parts[0].1.as_str())
                .filter(|word| word.len() > 2)
                .map(str::to_lowercase)
                .collect();
            for line in log.lines() {
                let lowercase = line.to_lowercase();
                let found = words.iter().filter(|word| lowercase.contains(*word)).count();
                if found > most && 2 * found > words.len() {
                    most = found;
                    nearest = Some((line, alternative));
                }
            }
        }
        let (line, alternative) = nearest?;
        let missing = alternative.parts.iter().find(|(_, regex)| !regex.is_match(line));
        Some((line, missing.map_or_else(|| self.to_string(), |(_, regex)| format!("'{regex}'"))))
    }

    /// Returns how often the first expression matches in a text.
    pub(crate) fn count(&self, text: &str) -> usize {
        self.alternatives.first().map_or(0, |first| first.parts[0].1.find_iter(text).count())
    }

    /// Whether an expression for the whole text captures different things at two places in it.
    pub(crate) fn is_ambiguous(&self, text: &str) -> bool {
        let parts = self.alternatives.iter().flat_map(|alternative| &alternative.parts);
        parts.filter(|(pointer, _)| pointer.is_none()).any(|(_, regex)| {
            let mut captured = regex.captures_iter(text).filter_map(|found| Some(found.get(1)?.as_str()));
            let first = captured.next();
            captured.any(|other| Some(other) != first)
        })
    }

    /// Whether each alternative has a group.
    pub(crate) fn captures(&self) -> bool {
        let has_group = |(_, regex): &(_, Regex)| regex.captures_len() > 1;
        self.alternatives.iter().all(|one| one.pointer.is_some() || one.parts.iter().any(has_group))
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.alternatives.iter().any(|alternative| alternative.has_group(name))
    }

    /// The JSON pointers of all alternatives.
    pub(crate) fn pointers(&self) -> impl Iterator<Item = &String> {
        self.alternatives
            .iter()
            .flat_map(|one| one.parts.iter().flat_map(|(pointer, _)| pointer).chain(&one.pointer))
    }

    pub(crate) fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.alternatives.iter().filter_map(|alternative| alternative.condition.as_ref())
    }

    /// Removes the alternatives whose condition does not hold.
    pub(crate) fn retain(&mut self, holds: &dyn Fn(&Condition) -> bool) {
        self.alternatives.retain(|alternative| alternative.condition.as_ref().is_none_or(holds));
    }
}

impl Alternative {
    fn has_group(&self, name: &str) -> bool {
        self.parts.iter().any(|(_, regex)| regex.capture_names().any(|known| known == Some(name)))
    }

    fn find(&self, subject: &Subject<'_>) -> Option<Groups> {
        if let Some(pointer) = &self.pointer
            && subject.json().is_some()
        {
            let value = subject.field(pointer).filter(|value| !["null", "false", ""].contains(&&**value))?;
            return Some(Groups(vec![Group { name: String::new(), text: value, is_part_of_number: false }]));
        }

        // All parts must match, and each part contributes its groups.
        let mut groups = Groups::default();
        for (pointer, regex) in &self.parts {
            let field = match pointer {
                Some(pointer) => Some(subject.field(pointer)?),
                None => None,
            };
            let text = field.as_deref().unwrap_or(subject.text);
            // Most lines do not match, and a search without groups is much faster.
            let found = regex.is_match(text).then(|| regex.captures(text))??;
            let all = regex.capture_names().zip(found.iter()).skip(1);
            for (name, group) in all {
                let Some(group) = group else { continue };
                groups.0.push(Group {
                    name: name.unwrap_or_default().to_owned(),
                    text: group.as_str().to_owned(),
                    is_part_of_number: numbers::is_part(
                        regex,
                        text,
                        group.range(),
                        found.get_match().range(),
                    ),
                });
            }
        }

        let value = |name: &str| match groups.named(name) {
            Some(text) => Some(text.to_owned()),
            None if name == "own_id" => subject.own_id.clone(),
            None => None,
        };
        self.filter.as_ref().is_none_or(|filter| filter.holds(&value)).then_some(groups)
    }
}

fn alternatives(written: &WrittenPattern) -> Result<Vec<Alternative>, ParseError> {
    let compile = |text: &str| Regex::new(text).map_err(|error| ParseError(error.to_string()));
    let mut alternative = Alternative::default();
    match written {
        WrittenPattern::Any(all) if all.is_empty() => {
            return Err(ParseError("the list of patterns is empty".to_owned()));
        }
        WrittenPattern::Any(all) => {
            return Ok(all.iter().map(alternatives).collect::<Result<Vec<_>, _>>()?.concat());
        }
        WrittenPattern::Text(text) => {
            let is_pointer =
                text.starts_with('/') && text.chars().all(|c| c.is_alphanumeric() || "/_-~@.".contains(c));
            alternative.pointer = is_pointer.then(|| text.clone());
            alternative.parts.push((None, compile(text)?));
        }
        WrittenPattern::Fields(fields) => {
            let texts =
                fields.iter().flat_map(|(key, texts)| texts.all().iter().map(move |text| (key, text)));
            for (key, text) in texts {
                match key.as_str() {
                    "if" => alternative.condition = Some(text.clone().try_into()?),
                    "where" => alternative.filter = Some(text.clone().try_into()?),
                    "text" => alternative.parts.push((None, compile(text)?)),
                    _ if key.starts_with('/') => alternative.parts.push((Some(key.clone()), compile(text)?)),
                    _ => {
                        return Err(ParseError(format!(
                            "`{key}` is not `text`, `if`, `where`, or a JSON pointer such as \"/{key}\""
                        )));
                    }
                }
            }
        }
    }

    let is_group = |name: &&str| *name == "own_id" || alternative.has_group(name);
    if let Some(name) = alternative
        .filter
        .iter()
        .flat_map(|filter| calculation::names(&filter.0))
        .find(|name| !is_group(name))
    {
        return Err(ParseError(format!(
            "where: `{name}` is neither `own_id` nor a group such as (?<{name}>…)"
        )));
    }
    if alternative.parts.is_empty() {
        return Err(ParseError("the table needs `text`, or a JSON pointer such as \"/msg\"".to_owned()));
    }

    Ok(vec![alternative])
}

impl TryFrom<WrittenPattern> for Pattern {
    type Error = ParseError;

    fn try_from(written: WrittenPattern) -> Result<Self, ParseError> {
        Ok(Self { alternatives: alternatives(&written)?, written })
    }
}

impl From<Pattern> for WrittenPattern {
    fn from(pattern: Pattern) -> Self {
        pattern.written
    }
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        toml::Value::try_from(&self.written).expect("a pattern consists of texts").fmt(f)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.written == other.written
    }
}

impl Eq for Pattern {}

#[cfg(test)]
mod tests {
    use super::*;

    fn extract(pattern: &str, text: &str) -> Option<String> {
        let table: BTreeMap<String, Pattern> = toml::from_str(&format!("p = {pattern}")).expect(pattern);
        table["p"].extract(&Subject::new(text))
    }

    #[test]
    fn every_form_finds_its_value() {
        let response = r#"200 {"data": {"value": 7, "old": null}, "msg": "done"}"#;
        let forms = [
            r#"'"value": (\d+)'"#,
            "'/data/value'",
            r"{ '/msg' = 'done', '/data/value' = '(.*)' }",
            "['/no', '/data/value']",
        ];
        assert!(forms.iter().all(|form| extract(form, response).as_deref() == Some("7")));
        assert!(
            ["'/data/old'", "'/none'", "{ '/msg' = 'done', text = '^404' }"]
                .iter()
                .all(|form| extract(form, response).is_none())
        );
        for prefix in ["[INFO] raft", "kv[123]:", "[12.5] [a] [b] [c] [] {}"] {
            assert_eq!(
                extract("'/term'", &format!(r#"{prefix} {{"term": 3}}"#)).as_deref(),
                Some("3"),
                "{prefix}"
            );
        }
        assert_eq!(extract("'/0'", "200 [3]").as_deref(), Some("3"));
        assert_eq!(
            extract("'/raft.go'", "src/raft.go: elected").as_deref(),
            Some(""),
            "without JSON, it is an expression"
        );
    }
}
