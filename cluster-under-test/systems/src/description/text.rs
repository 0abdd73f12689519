//! Placeholders in the strings of a description file. For example, `{address}` is replaced by the node's address, and
//! `{{address}}` becomes the literal text `{address}`. Braces that contain anything other than a lowercase name are not
//! changed, because JSON contains many braces.

use std::sync::LazyLock;

use regex::{Captures, Regex};

static PLACEHOLDER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\{\{([a-z_]+)\}\}|\{([a-z_]+)\}").expect("the pattern is valid"));

/// Replaces every placeholder by its value. A placeholder without a value is not changed. Before a run, [`unknown`]
/// rejects placeholders without a value.
pub(crate) fn fill(text: &str, value: impl Fn(&str) -> Option<String>) -> String {
    let replace = |found: &Captures<'_>| match (found.get(1), found.get(2)) {
        (_, Some(name)) => value(name.as_str()).unwrap_or_else(|| found[0].to_owned()),
        (Some(literal), None) => format!("{{{}}}", literal.as_str()),
        (None, None) => unreachable!("every match has one of the two groups"),
    };
    PLACEHOLDER.replace_all(text, replace).into_owned()
}

/// Returns the names of the placeholders in a text.
pub(crate) fn names(text: &str) -> impl Iterator<Item = &str> {
    PLACEHOLDER.captures_iter(text).filter_map(|found| found.get(2)).map(|name| name.as_str())
}

/// Returns an error message for the first placeholder in the text that is not in `known`.
pub(crate) fn unknown(text: &str, known: &[&str]) -> Option<String> {
    let unknown = names(text).find(|name| !known.contains(name))?;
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
        assert_eq!(fill("--id={id}", value), "--id=3");
        assert_eq!(
            fill(r#"{"id": {id}, "a": {}, "b": ${{id}}}"#, value),
            r#"{"id": 3, "a": {}, "b": ${id}}"#
        );
        assert_eq!(names("{id} {{other}} {address}").collect::<Vec<_>>(), ["id", "address"]);
    }

    #[test]
    fn an_unknown_placeholder_is_reported_with_the_valid_ones() {
        assert_eq!(unknown("{id} { x }", &["id"]), None);
        let problem = unknown("{id} {adress}", &["id", "address"]).expect("the placeholder is misspelled");
        assert_eq!(
            problem,
            "unknown placeholder {adress}; valid here: {id}, {address}; for the literal text {adress}, write {{adress}}"
        );
    }
}
