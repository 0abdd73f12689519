//! Rules that every checker and counter must follow, and rules for the crate as a library.

use std::collections::HashSet;
use std::path::Path;

use history_checker::timeline::{COUNTERS, Counter};
use history_checker::{Budget, CHECKERS, Evidence, Expectations, History, Verdict};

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

#[test]
fn every_counter_has_a_name_and_a_description() {
    let mut names = HashSet::new();
    for Counter { name, about, .. } in COUNTERS {
        assert!(names.insert(name), "{name} is listed twice");
        assert!(name.chars().all(|c| c.is_ascii_lowercase() || c == '_'), "{name} is not in snake case");
        assert!(!about.is_empty() && !about.ends_with('.'), "{name}: {about}");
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
    let evidence = Evidence { history, traces: Vec::new(), expectations, checker_output: None };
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
