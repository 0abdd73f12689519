//! The shape of a store's ordinary answers to reads, as the boot has seen them.
//!
//! Some stores wrap every answer in one envelope, whose payload is empty for a missing key, and also after an
//! error:
//!
//! ```text
//! 200 {"code":0,"msg":"","data":null}
//! 200 {"code":1003,"msg":"leader changed, please retry","data":null}
//! ```
//!
//! A pattern for the payload matches both. But the second differs in fields that were the same in all answers
//! of a healthy cluster, so it proves no absence.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::pattern::Subject;

/// The fields that say how a request has ended, by the ends of their names.
const RESULT_FIELDS: [&str; 7] = ["code", "status", "errno", "result", "reason", "msg", "message"];

/// What each field of the answer for a missing key must be, by its JSON pointer.
#[derive(Debug)]
pub(super) struct Shape(BTreeMap<String, Expected>);

#[derive(Debug)]
enum Expected {
    /// This text tells a missing key from a written one, so any other value may mean something else.
    Text(String),
    Form(String),
    Anything,
}

type Fields = BTreeMap<String, String>;

impl Shape {
    /// Learns from answers for missing keys, and from as many for written ones.
    pub(super) fn learn(missing: &[String], written: &[String]) -> Self {
        let [answers, others] =
            [missing, written].map(|all| all.iter().map(|answer| fields(answer)).collect::<Vec<_>>());
        let mut shape = BTreeMap::new();
        for (pointer, text) in answers.iter().flatten() {
            let form = form_of(pointer, text);
            let is_constant = |all: &[Fields]| all.iter().all(|one| one.get(pointer) == all[0].get(pointer));
            let has_form = |one: &Fields| one.get(pointer).is_some_and(|text| form_of(pointer, text) == form);

            let expected =
                if is_constant(&answers) && is_constant(&others) && others[0].get(pointer) != Some(text) {
                    Expected::Text(text.clone())
                } else if answers.iter().all(has_form) {
                    Expected::Form(form)
                } else {
                    Expected::Anything
                };
            shape.insert(pointer.clone(), expected);
        }
        Self(shape)
    }

    /// Whether an answer has only known fields, and each as expected.
    pub(super) fn fits(&self, answer: &str) -> bool {
        let found = fields(answer);
        let is_kept = |(pointer, expected): (&String, &Expected)| match expected {
            Expected::Text(text) => found.get(pointer) == Some(text),
            Expected::Form(form) => found.get(pointer).is_some_and(|text| form_of(pointer, text) == *form),
            Expected::Anything => true,
        };
        found.keys().all(|pointer| self.0.contains_key(pointer)) && self.0.iter().all(is_kept)
    }
}

/// Returns the text of each leaf of an answer. A body that is not JSON has none, so only a pattern judges it.
fn fields(answer: &str) -> Fields {
    let mut leaves = BTreeMap::new();
    if let Some(json) = Subject::new(answer).json() {
        add_leaves(String::new(), json, &mut leaves);
    }
    leaves
}

fn add_leaves(pointer: String, value: &Json, leaves: &mut Fields) {
    match value {
        Json::Object(fields) if !fields.is_empty() => {
            for (name, field) in fields {
                add_leaves(format!("{pointer}/{name}"), field, leaves);
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for item in items {
                add_leaves(format!("{pointer}/0"), item, leaves);
            }
        }
        leaf => {
            leaves.insert(pointer, leaf.to_string());
        }
    }
}

/// Terms, revisions and the names of nodes change during a run, although not during its boot. So a word with
/// a digit stands for any such word, and so does a name. That excludes 0, an empty text, and a result.
fn form_of(pointer: &str, text: &str) -> String {
    let is_result = RESULT_FIELDS.iter().any(|suffix| pointer.to_lowercase().ends_with(suffix));
    let is_one_word = !text.contains(' ');
    if is_one_word && is_result {
        return text.to_owned();
    }

    let is_variable = |word: &str| match word.trim_matches('"') {
        "0" | "" | "ok" | "OK" | "success" => false,
        bare => bare.contains(|c: char| c.is_ascii_digit()) || (is_one_word && bare != word),
    };
    text.split(' ').map(|word| if is_variable(word) { "#" } else { word }).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learn(missing: &str, written: &str) -> Shape {
        let answers = |text: &str| ["1", "2"].map(|request| text.replace("ID", request));
        Shape::learn(&answers(missing), &answers(written))
    }

    #[test]
    fn metadata_may_change_but_not_the_result() {
        let missing = r#"200 {"code":200,"msg":"ok","term":2,"by":"alpha","data":null}"#;
        let shape = learn(missing, &missing.replace("null", r#"{"value":7}"#));
        for (from, to, fits) in [
            ("2,\"by\":\"alpha", "19,\"by\":\"beta", true),
            (":200", ":1003", false),
            ("\"ok\"", "\"please retry\"", false),
            ("\"ok\"", "\"retry\"", false),
            ("\"term\":2", "\"term\":0", false),
            ("alpha", "", false),
            ("\"msg\":\"ok\",", "", false),
            ("null", "null,\"retry_after\":5", false),
        ] {
            assert_eq!(shape.fits(&missing.replace(from, to)), fits, "{to}");
        }
    }

    #[test]
    fn a_field_that_tells_a_missing_key_from_a_written_one_must_stay() {
        let shape = learn(r#"200 {"ret":1001,"id":ID,"data":null}"#, r#"200 {"ret":0,"id":ID0,"data":1}"#);
        assert!(shape.fits(r#"200 {"ret":1001,"id":77,"data":null}"#));
        assert!(!shape.fits(r#"200 {"ret":1003,"id":77,"data":null}"#));
    }
}
