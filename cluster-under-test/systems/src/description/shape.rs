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

/// The fields of some answers, by their JSON pointers. Each has its form, or `None` if that varies.
#[derive(Debug)]
pub(super) struct Shape(BTreeMap<String, Option<String>>);

impl Shape {
    /// Learns from answers for missing and for written keys. The fields of the key and the value then vary.
    pub(super) fn learn(answers: &[String]) -> Self {
        let all: Vec<_> = answers.iter().map(|answer| fields(answer)).collect();
        let mut shape = BTreeMap::new();
        for (pointer, form) in all.iter().flatten() {
            let is_constant = all.iter().all(|other| other.get(pointer) == Some(form));
            shape.insert(pointer.clone(), is_constant.then(|| form.clone()));
        }
        Self(shape)
    }

    /// Whether an answer has only known fields, and all the constant ones.
    pub(super) fn fits(&self, answer: &str) -> bool {
        let found = fields(answer);
        let is_kept = |(pointer, form): (&String, &Option<String>)| {
            form.is_none() || form.as_ref() == found.get(pointer)
        };
        found.keys().all(|pointer| self.0.contains_key(pointer)) && self.0.iter().all(is_kept)
    }
}

/// Returns the form of each leaf of an answer. A body that is not JSON has none, so only a pattern judges it.
fn fields(answer: &str) -> BTreeMap<String, String> {
    let mut leaves = BTreeMap::new();
    if let Some(json) = Subject::new(answer).json() {
        add_leaves(String::new(), json, &mut leaves);
    }
    leaves
}

fn add_leaves(pointer: String, value: &Json, leaves: &mut BTreeMap<String, String>) {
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
            let form = form_of(&pointer, &leaf.to_string());
            leaves.insert(pointer, form);
        }
    }
}

/// Terms, revisions and the names of nodes change during a run, although not during its boot. So a word with
/// a digit stands for any such word, unless it is 0 or the code of a result.
fn form_of(pointer: &str, text: &str) -> String {
    let name = pointer.to_lowercase();
    if ["code", "status", "errno"].iter().any(|suffix| name.ends_with(suffix)) {
        return text.to_owned();
    }
    let is_variable =
        |word: &str| word.trim_matches('"') != "0" && word.contains(|c: char| c.is_ascii_digit());
    text.split(' ').map(|word| if is_variable(word) { "#" } else { word }).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_may_change_but_not_the_result() {
        let answers = [
            r#"200 {"code":200,"msg":"ok","term":2,"by":"n1","data":null}"#,
            r#"200 {"code":200,"msg":"ok","term":2,"by":"n1","data":{"value":7}}"#,
        ];
        let shape = Shape::learn(&answers.map(str::to_owned));
        for (from, to, fits) in [
            ("2,\"by\":\"n1", "19,\"by\":\"n3", true),
            ("null", r#"{"value":0}"#, true),
            (":200", ":1003", false),
            ("\"ok\"", "\"please retry\"", false),
            ("\"term\":2", "\"term\":0", false),
            ("\"msg\":\"ok\",", "", false),
            ("null", "null,\"retry_after\":5", false),
        ] {
            assert_eq!(shape.fits(&answers[0].replace(from, to)), fits, "{to}");
        }
    }
}
