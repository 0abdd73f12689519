//! Placeholders in the strings of a description file. For example, `{address}` is replaced by the node's
//! address, `{= nodes / 2 + 1}` by the result of the [calculation](super::calculation), and `{{address}}` by
//! the literal text `{address}`. Other braces are not changed, because JSON contains many braces.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use serde::{Deserialize, Serialize};

use super::calculation;

static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\{\{([a-z_]+)\}\}|\{([a-z_]+)\}|\{= ([^{}]*)\}").expect("the pattern is valid")
});

/// One text, or a list of texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a text, or a list of texts")]
pub(crate) enum Texts {
    One(String),
    All(Vec<String>),
}

impl Texts {
    pub(crate) fn all(&self) -> &[String] {
        match self {
            Self::One(text) => std::slice::from_ref(text),
            Self::All(texts) => texts,
        }
    }
}

/// Replaces every placeholder by its value. A placeholder without a value is not changed.
pub(crate) fn fill(text: &str, value: &dyn Fn(&str) -> Option<String>) -> String {
    let replace = |found: &Captures<'_>| {
        let filled = match (found.get(1), found.get(2)) {
            (Some(literal), _) => Some(format!("{{{}}}", literal.as_str())),
            (_, Some(name)) => value(name.as_str()),
            _ => calculation::calculate(&found[3], value),
        };
        filled.unwrap_or_else(|| found[0].to_owned())
    };
    PLACEHOLDER.replace_all(text, replace).into_owned()
}

/// Replaces each calculation by `{}`. Its operators could be taken for parts of a path.
pub(crate) fn without_calculations(text: &str) -> String {
    let replace = |found: &Captures<'_>| if found.get(3).is_some() { "{}" } else { &found[0] }.to_owned();
    PLACEHOLDER.replace_all(text, replace).into_owned()
}

/// Returns the names of the placeholders in a text.
pub(crate) fn names(text: &str) -> impl Iterator<Item = &str> {
    let inner = PLACEHOLDER.captures_iter(text).filter_map(|found| found.get(2).or(found.get(3)));
    inner.flat_map(|inner| calculation::names(inner.as_str()))
}

/// Returns an error message for the first placeholder in the text that is not in `known`, or for an invalid
/// calculation.
pub(crate) fn unknown(text: &str, known: &[&str]) -> Option<String> {
    let Some(unknown) = names(text).find(|name| !known.contains(name)) else {
        let mut calculations = PLACEHOLDER.captures_iter(text).filter_map(|found| found.get(3));
        let invalid = calculations.find(|text| !calculation::is_valid(text.as_str()))?.as_str();
        if calculation::is_too_long(invalid) {
            return Some(format!("this is not a calculation: {}", calculation::too_long()));
        }
        return Some(format!(
            "`{invalid}` is not a calculation; use numbers, placeholders, + - * / % and parentheses"
        ));
    };
    let known = known.iter().map(|name| format!("{{{name}}}")).collect::<Vec<_>>().join(", ");
    Some(format!(
        "unknown placeholder {{{unknown}}}; valid here: {known}; for the literal text {{{unknown}}}, \
         write {{{{{unknown}}}}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_that_are_not_placeholders_are_kept() {
        let value = |name: &str| (name == "id").then(|| "3".to_owned());
        assert_eq!(fill("--id={id}", &value), "--id=3");
        assert_eq!(
            fill(r#"{"id": {id}, "a": {}, "b": ${{id}}}"#, &value),
            r#"{"id": 3, "a": {}, "b": ${id}}"#
        );
        assert_eq!(names("{id} {{other}} {address}").collect::<Vec<_>>(), ["id", "address"]);
    }

    #[test]
    fn an_unknown_placeholder_is_reported_with_the_valid_ones() {
        assert_eq!(unknown("{id} { x }", &["id"]), None);
        let error = unknown("{id} {adress}", &["id", "address"]).expect("the placeholder is misspelled");
        assert_eq!(
            error,
            "unknown placeholder {adress}; valid here: {id}, {address}; for the literal text {adress}, write {{adress}}"
        );
    }
}
