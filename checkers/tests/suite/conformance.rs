//! Rules that every checker and situation must follow, and rules for the crate as a library.

use std::collections::{BTreeSet, HashSet};
use std::path::Path;

use history_checker::{Budget, CHECKERS, Evidence, Expectations, History, SITUATIONS, Verdict};

use crate::{situations, stories};

fn manifest_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn every_checker_has_a_name_and_a_description() {
    let mut names = HashSet::new();
    for checker in CHECKERS {
        let name = checker.name;
        assert!(names.insert(name), "{name} is listed twice");
        assert!(name.chars().all(|c| c.is_ascii_lowercase() || c == '-'), "{name} is not in kebab case");
        assert!(!checker.about.is_empty() && !checker.about.ends_with('.'), "{name}: {}", checker.about);
    }
}

/// A checker is useful only if it accepts some histories and rejects others.
#[test]
fn every_checker_has_a_good_and_a_bad_story() {
    for checker in CHECKERS {
        let stories = manifest_dir().join("testdata").join(checker.name);
        let mut verdicts = HashSet::new();
        for story in std::fs::read_dir(&stories).unwrap_or_else(|e| panic!("{}: {e}", stories.display())) {
            let text = std::fs::read_to_string(story.expect("an entry").path()).expect("a story");
            let (_, finding) = text.split_once("----\n").expect("a story has a finding");
            verdicts.insert(finding.split(':').next().expect("a verdict").to_owned());
        }
        // The worst verdict of `coverage` is `unknown`, because this checker only reports what the run did not
        // exercise.
        let bad = if checker.name == "coverage" { "unknown" } else { "invalid" };
        for verdict in ["valid", bad] {
            assert!(verdicts.contains(verdict), "{} has no story that ends {verdict}", checker.name);
        }
    }
}

/// A story without a test is never checked.
#[test]
fn every_story_has_a_test() {
    let testdata = manifest_dir().join("testdata");
    let (mut found, mut folders) = (BTreeSet::new(), vec![testdata.clone()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).expect("a folder of stories") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let story = path.strip_prefix(&testdata).expect("it is below");
                found.insert(story.to_str().expect("an ASCII name").to_owned());
            }
        }
    }
    let declared: BTreeSet<_> = stories::declared().into_iter().chain(situations::declared()).collect();
    let missing: Vec<_> = found.difference(&declared).collect();
    assert!(missing.is_empty(), "declare these in stories.rs or situations.rs: {missing:#?}");
}

#[test]
fn every_situation_has_a_name_and_a_description() {
    let mut names = HashSet::new();
    for situation in SITUATIONS {
        let name = situation.name;
        assert!(names.insert(name), "{name} is listed twice");
        assert!(name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-'), "{name}");
        for text in [situation.about, situation.source].iter().chain(situation.steps) {
            assert!(!text.is_empty() && !text.ends_with('.'), "{name}: {text}");
        }
    }
}

/// A situation provides information only if some runs reach it and others do not.
#[test]
fn every_situation_has_a_story_that_reaches_it_and_one_that_does_not() {
    for situation in SITUATIONS {
        let stories = manifest_dir().join("testdata/situations").join(situation.name);
        for (story, begins) in [("reached.txt", "reached "), ("near_miss.txt", "missed: ")] {
            let path = stories.join(story);
            let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
            let (_, finding) = text.split_once("----\n").expect("a story has an end");
            assert!(finding.starts_with(begins), "{}/{story} ends with: {finding}", situation.name);
        }
    }
}

/// A run without events proves nothing, whatever the expectations are.
#[test]
fn nothing_is_valid_for_a_run_without_events() {
    let header = history_checker::history::Header {
        origin_ns: 0,
        system: "none".into(),
        workload: "register".into(),
        seed: 0,
    };
    let history = History::new(header, Vec::new()).expect("an empty history is well-formed");
    let expectations = Expectations { complete: true, ..Expectations::default() };
    let evidence = Evidence { history, traces: Vec::new(), expectations };
    for checker in CHECKERS.iter().filter(|checker| checker.name != "crashes") {
        let finding = checker.check(&evidence, Budget::default());
        assert_eq!(finding.verdict(), Verdict::Unknown, "{}: {}", checker.name, finding.summary);
    }
}

/// Other projects can use the crate only if it does not depend on other members of the workspace.
#[test]
fn no_dependency_is_a_member_of_the_workspace() {
    let manifest = std::fs::read_to_string(manifest_dir().join("Cargo.toml")).expect("the manifest");
    let dependencies = manifest.split("[dependencies]").nth(1).expect("dependencies");
    let dependencies = dependencies.split("\n[").next().expect("a section");
    for member in ["harness", "nemesis", "cluster-under-test"] {
        assert!(!dependencies.contains(member), "checkers depends on {member}");
    }
    assert!(!dependencies.contains("path"), "checkers depends on a path");
}

#[test]
fn a_checker_that_panics_is_unknown_and_the_others_still_report() {
    let mut broken = history_checker::linearizable::CHECKER;
    broken.name = "broken";
    broken.applies = |_| panic!("index {} is out of range", 7);
    let story = crate::story::Story::read(
        "a stale read",
        "0 invoke write x 1\n0 ok write x 1\n0 invoke read x\n0 ok read x nil",
    );
    let findings = history_checker::check(
        &[&broken, &history_checker::linearizable::CHECKER],
        &story.evidence,
        story.budget,
    );
    assert_eq!(
        findings.iter().map(history_checker::Finding::verdict).collect::<Vec<_>>(),
        [Verdict::Unknown, Verdict::Invalid]
    );
    assert!(findings[0].summary.contains("index 7 is out of range"), "{}", findings[0].summary);
}
