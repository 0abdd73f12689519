//! Converts between the lines of a journal as they are stored, and as the rest of the program sees them.
//!
//! The stored form differs in two ways. An older version may have written it. And most of a run's line would
//! repeat that of the run before, so it has only what differs from an earlier line of its case.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};

use super::encode::digest;
use crate::formats::SERIES;
use crate::spec::test_file::{TestFile, Wanted};

/// The fields of a tally that are large, and similar in all runs of a case.
const SIMILAR_FIELDS: [&str; 2] = ["checkers", "covered"];
/// The field of a tally that has their differences from the baseline, as a JSON merge patch (RFC 7396).
const CHANGES: &str = "changes";

/// The similar fields of each case, from its last run that was stored whole.
#[derive(Default)]
pub(crate) struct Baselines(BTreeMap<u64, Json>);

impl Baselines {
    /// Returns the stored form of a line.
    pub(crate) fn shorten(&mut self, mut line: Json) -> Json {
        let Some((case, tally)) = run_of(&mut line) else { return line };
        let similar = similar_fields(tally);
        match self.0.get(&case) {
            Some(baseline) => {
                tally.retain(|name, _| !SIMILAR_FIELDS.contains(&&**name));
                tally.insert(CHANGES.to_owned(), difference(baseline, &similar));
            }
            // An error or a calibration run has nothing in common with later runs.
            None if tally["runs"] == 0 => {}
            None => drop(self.0.insert(case, similar)),
        }
        line
    }

    /// The reverse of [`shorten`](Self::shorten), for the lines of one journal in their order.
    pub(crate) fn expand(&mut self, mut line: Json) -> Json {
        let Some((case, tally)) = run_of(&mut line) else { return line };
        match tally.remove(CHANGES) {
            Some(changes) => {
                let mut similar = self.0.get(&case).cloned().unwrap_or_default();
                apply(&mut similar, changes);
                tally.extend(similar.as_object_mut().map(std::mem::take).unwrap_or_default());
            }
            None => drop(self.0.insert(case, similar_fields(tally))),
        }
        line
    }
}

/// The case and the tally of a line, if it is that of a run.
fn run_of(line: &mut Json) -> Option<(u64, &mut Map<String, Json>)> {
    let run = line.get_mut("run")?;
    Some((run.get("case")?.as_u64()?, run.get_mut("tally")?.as_object_mut()?))
}

fn similar_fields(tally: &Map<String, Json>) -> Json {
    SIMILAR_FIELDS.into_iter().map(|name| (name, tally.get(name).cloned().unwrap_or_default())).collect()
}

fn difference(old: &Json, new: &Json) -> Json {
    let (Json::Object(old), Json::Object(new)) = (old, new) else { return new.clone() };
    let mut changes = Map::new();
    for (name, value) in new.iter().filter(|(name, value)| old.get(*name) != Some(value)) {
        changes.insert(name.clone(), difference(old.get(name).unwrap_or(&Json::Null), value));
    }
    changes.extend(old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name.clone(), Json::Null)));
    changes.into()
}

fn apply(value: &mut Json, changes: Json) {
    match (value, changes) {
        (Json::Object(fields), Json::Object(changes)) => {
            for (name, change) in changes {
                if change.is_null() {
                    fields.remove(&name);
                } else {
                    apply(fields.entry(name).or_insert(Json::Null), change);
                }
            }
        }
        (value, new) => *value = new,
    }
}

/// Brings the header of an older journal into the present format.
pub(crate) fn migrate_header(header: &mut Map<String, Json>) {
    let found = header.insert("format".to_owned(), SERIES.number.into());
    if found.as_ref().and_then(Json::as_u64) < Some(8) {
        add_promises(header);
    }
    if found != Some(json!(5)) {
        return;
    }

    let entries = header.get_mut("entries").and_then(Json::as_array_mut);
    for entry in entries.into_iter().flatten().filter_map(Json::as_object_mut) {
        // These fields decided which runs took place, or were copied into their results. The journal has
        // both.
        entry.remove("budget");
        entry.remove("if-supported");
        let tests = entry.get_mut("tests").and_then(Json::as_array_mut);
        for test in tests.into_iter().flatten().filter_map(Json::as_object_mut) {
            test.remove("hint");
        }

        // A violation that may occur, but need not, is an allowed one.
        if let Some(Json::Object(expect)) = entry.get_mut("expect")
            && expect.remove("optional") == Some(json!(true))
        {
            let lists = ["violations", "allowed"].map(|name| expect.get(name).and_then(Json::as_array));
            let allowed: Json = lists.into_iter().flatten().flatten().cloned().collect();
            *expect = Map::from_iter([("allowed".to_owned(), allowed)]);
        }
    }
}

/// Gives each built-in test the promise to which it belongs now. Otherwise each would be a promise of its
/// own.
fn add_promises(header: &mut Map<String, Json>) {
    for entry in header.get_mut("entries").and_then(Json::as_array_mut).into_iter().flatten() {
        let name = entry["test"].as_str().filter(|_| entry["is-built-in"] == true);
        let file = name.and_then(|name| TestFile::built_in(name, Wanted::Sample)?.pop());
        let Some(promise) = file.and_then(|file| file.rules[0].promise) else { continue };
        for rule in entry["tests"].as_array_mut().into_iter().flatten().filter_map(Json::as_object_mut) {
            rule.insert("promise".to_owned(), json!(promise));
        }
    }
}

/// Gives a type to the skips in a line of an older journal. They say only that some feature is missing, and
/// skips with the same words lack the same one.
pub(crate) fn migrate_skips(line: &mut Json) {
    let Some(Json::Object(results)) = line.pointer_mut("/skipped/1") else { return };
    for result in results.values_mut().filter_map(Json::as_object_mut) {
        if result.remove("lacks_feature") == Some(json!(true)) {
            result.insert("lacks".to_owned(), json!({ "unnamed": digest(&result.get("reason")) }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::series::journal::JournalLine;

    #[test]
    fn the_skips_of_an_older_journal_lack_the_same_feature_if_they_have_the_same_words() {
        let lacks = |reason: &str, lacks_feature: bool| {
            let result = json!({ "state": "skipped", "reason": reason, "lacks_feature": lacks_feature });
            let mut line = json!({ "skipped": [0, { "a rule": result }] });
            migrate_skips(&mut line);
            let Ok(JournalLine::Skipped(_, results)) = serde_json::from_value(line) else {
                panic!("{reason}")
            };
            results["a rule"].lacks.clone()
        };
        assert!(lacks("no lease", true).is_some() && lacks("no disk", false).is_none());
        assert_eq!(lacks("no lease", true), lacks("no lease", true));
        assert_ne!(lacks("no lease", true), lacks("no PreVote", true));
    }

    #[test]
    fn shortened_runs_expand_to_the_original_lines_also_after_a_resumption() {
        let run = |case: u64, runs: u64, checkers: Json| json!({ "run": { "case": case, "tally": { "runs": runs, "checkers": checkers, "covered": {} } } });
        let lines = [
            run(0, 0, json!({})),
            run(0, 1, json!({ "a": { "runs": 1, "lacking": { "a promise": 1 } }, "b": { "runs": 1 } })),
            run(1, 1, json!({ "b": { "runs": 0 } })),
            json!({ "end": {} }),
            run(0, 1, json!({ "a": { "runs": 1, "lacking": {} }, "c": { "checked": { "terms": 3 } } })),
            run(0, 0, json!({})),
            run(0, 1, json!({ "a": { "runs": 0, "lacking": { "a promise": 1 } }, "b": { "runs": 1 } })),
        ];

        let mut reader = Baselines::default();
        for _attempt in 0..2 {
            let mut writer = Baselines::default();
            let stored = lines.clone().map(|line| writer.shorten(line));
            assert_eq!(stored[6]["run"]["tally"][CHANGES], json!({ "checkers": { "a": { "runs": 0 } } }));
            assert_eq!(stored.map(|line| reader.expand(line)), lines);
        }
    }
}
