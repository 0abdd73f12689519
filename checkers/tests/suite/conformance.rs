//! Rules that every checker and counter must follow, and rules for the crate as a library.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use checkers::{Budget, CHECKERS, Verdict};
use evidence::history::History;
use evidence::timeline::{COUNTERS, Counter};
use evidence::{Evidence, Expectations};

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
    let header = evidence::history::Header {
        origin_ns: 0,
        system: "none".into(),
        workload: "register".into(),
        seed: 0,
    };
    let history = History::new(header, Vec::new()).expect("an empty history is well-formed");
    let expectations = Expectations { complete: true, ..Expectations::default() };
    let evidence = Evidence { history, traces: Vec::new(), expectations, checker_output: None };
    for checker in CHECKERS {
        let finding = checker.check(&evidence, Budget::default());
        assert_eq!(finding.verdict(), Verdict::Unknown, "{}: {}", checker.name, finding.summary);
    }
}

/// Other projects can use the checkers without the harness, and so without Linux.
#[test]
fn the_checkers_depend_on_no_crate_of_the_harness() {
    // The lock file has the real name of each package, however a manifest refers to it.
    let lock = std::fs::read_to_string(manifest_dir().join("../Cargo.lock")).expect("the lock file");
    let mut members = BTreeMap::new();
    for package in lock.split("[[package]]").skip(1).filter(|package| !package.contains("\nsource = ")) {
        let mut quoted = package.split('"').skip(1).step_by(2);
        members.insert(quoted.next().expect("a name"), quoted.collect::<Vec<_>>());
    }
    for (name, allowed) in [
        ("history-evidence", &[][..]),
        ("history-checker", &["history-evidence"]),
        ("history-import", &["history-checker", "history-evidence"]),
    ] {
        let mut dependencies = members[name].clone();
        dependencies.retain(|dependency| members.contains_key(dependency));
        assert_eq!(dependencies, allowed, "{name}");
    }
}

#[test]
fn a_checker_that_panics_is_unknown_and_the_others_still_report() {
    let mut broken = checkers::linearizable::CHECKER;
    broken.name = "broken";
    broken.applies = |_| panic!("index {} is out of range", 7);
    let story = crate::story::Story::read(
        "a stale read",
        "0 invoke write x 1\n0 ok write x 1\n0 invoke read x\n0 ok read x nil",
    );
    let findings =
        checkers::check(&[&broken, &checkers::linearizable::CHECKER], &story.evidence, story.budget);
    assert_eq!(
        findings.iter().map(checkers::Finding::verdict).collect::<Vec<_>>(),
        [Verdict::Unknown, Verdict::Invalid]
    );
    assert!(findings[0].summary.contains("index 7 is out of range"), "{}", findings[0].summary);
}
