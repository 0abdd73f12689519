//! Runs every [`Story`] in `testdata`, and compares its result with the text after its line `----`.
//!
//! A new file needs no declaration. Its name states the fact that it shows.

use std::path::{Path, PathBuf};

use checkers::explain::narrative;
use checkers::{CHECKERS, Finding, Verdict};
use evidence::text::wording::Wording;

use crate::story::Story;

/// Returns the path, the story and the expected result of each file.
fn stories() -> Vec<(PathBuf, String, String)> {
    let entries = |folder: &Path| {
        std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path())
    };
    let mut stories = Vec::new();
    for path in
        entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata")).flat_map(|folder| entries(&folder))
    {
        let text = std::fs::read_to_string(&path).expect("a story");
        let (story, expected) = text.split_once("----\n").unwrap_or((&text, ""));
        stories.push((path, story.to_owned(), expected.to_owned()));
    }
    stories
}

#[test]
fn every_story_has_its_expected_result() {
    let mut differences = String::new();
    for (path, text, expected) in stories() {
        let story = Story::read(&path.to_string_lossy(), &text);
        let actual = match CHECKERS.iter().find(|checker| checker.name == story.subject) {
            Some(checker) if story.evidence.by_workload().len() > 1 => {
                render(&checkers::check(&[checker], &story.evidence, story.budget)[0])
            }
            Some(checker) => {
                render(&with_likely_causes(&story, checker.check(&story.evidence, story.budget)))
            }
            None if story.subject == "narrative" => narratives(&story),
            None if story.subject.contains(' ') => failures(&story),
            None => count(&story),
        };
        if std::env::var_os("UPDATE_STORIES").is_some() {
            std::fs::write(&path, format!("{text}----\n{actual}")).expect("a story can be written");
        } else if actual != expected {
            differences += &format!("\n{}\nexpected: {expected}actual: {actual}", story.name);
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

/// A checker is useful only if it accepts some runs and rejects others.
#[test]
fn every_checker_accepts_a_story_and_rejects_one() {
    let stories: Vec<_> =
        stories().iter().map(|(path, text, _)| Story::read(&path.to_string_lossy(), text)).collect();
    for checker in CHECKERS {
        let mut verdicts = Vec::new();
        for story in stories.iter().filter(|story| story.subject == checker.name) {
            verdicts.extend(
                checkers::check(&[checker], &story.evidence, story.budget).iter().map(Finding::verdict),
            );
        }
        // `coverage` only reports what a run did not exercise.
        let worst = if checker.name == "coverage" { Verdict::Unknown } else { Verdict::Invalid };
        for verdict in [Verdict::Valid, worst] {
            assert!(verdicts.contains(&verdict), "testdata/{} needs a story that is {verdict}", checker.name);
        }
    }
}

/// A replay relies on the table of the checkers that can report each kind of violation.
#[test]
fn every_violation_could_have_been_reported_by_its_checker() {
    for (path, text, _) in stories() {
        let story = Story::read(&path.to_string_lossy(), &text);
        let Some(checker) = CHECKERS.iter().find(|checker| checker.name == story.subject) else { continue };
        let findings = checkers::check(&[checker], &story.evidence, story.budget);
        for violation in findings.iter().flat_map(Finding::proven_violations) {
            let obstacle = checkers::why_unreportable(
                checkers::Target { checker: None, kind: Some(violation.kind), identity: &violation.identity },
                &story.evidence,
                &findings,
            );
            assert_eq!(obstacle, None, "{}", story.name);
        }
    }
}

fn failures(story: &Story) -> String {
    let mut checkers = CHECKERS.to_vec();
    checkers.retain(|checker| story.subject.split(' ').any(|name| name == checker.name));
    let findings = checkers::check(&checkers, &story.evidence, story.budget);
    let mut text = String::new();
    for failure in checkers::diagnose(&story.evidence, &findings) {
        text += &format!("{}\n", failure[0].heading());
        text.extend(failure[0].sentences().skip(1).map(|sentence| format!("  {sentence}\n")));
        text.extend(failure[1..].iter().map(|symptom| format!("  then {}\n", symptom.heading())));
    }
    text
}

/// The story as a report shows it, with any lost write as its failure.
fn narratives(story: &Story) -> String {
    let mut checkers = CHECKERS.to_vec();
    checkers.retain(|checker| checker.name == "lost-writes");
    let findings = checkers::check(&checkers, &story.evidence, story.budget);
    let failures = checkers::diagnose(&story.evidence, &findings);
    let lines = narrative::story(&story.evidence, wording, &failures, failures.iter().flatten().next());
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Stands in for the definitions of the faults, which this crate does not know.
fn wording(fault: &str) -> Wording {
    match fault {
        "delay" => Wording::new("PACKETS were delayed", "PACKETS were on time again"),
        "disk-full" => Wording::new("the disk of NODES was full", "the disk of NODES had space again"),
        "transfer-leadership" => Wording::TRANSFER,
        _ => Wording::OF_EFFECT,
    }
}

fn count(story: &Story) -> String {
    let value = checkers::counters(&story.evidence).remove(&story.subject);
    format!(
        "{}\n",
        value.unwrap_or_else(|| panic!("{}: no such checker, and no such counter with a value", story.name))
    )
}

/// Adds the likely causes, which no single checker knows.
fn with_likely_causes(story: &Story, mut finding: Finding) -> Finding {
    let completed = checkers::completed(&story.evidence, vec![finding.clone()]).remove(0);
    for (violation, explained) in finding.violations.iter_mut().zip(completed.violations) {
        violation.likely_cause = explained.likely_cause;
    }
    finding
}

fn render(finding: &Finding) -> String {
    let excused =
        finding.exceptions.iter().map(|(exception, times)| format!("excused: {exception} {times}\n"));
    let excused = excused.collect::<String>();
    if finding.is_skipped() {
        return format!("not checked: {}\n{excused}", finding.summary);
    }
    let mut text = format!("{}: {}\n{excused}", finding.verdict(), finding.summary);
    for part in &finding.not_checked {
        text.push_str(&format!("not checked: {} ({})\n", part.promise, part.missing));
    }
    for violation in &finding.violations {
        text.push_str(&format!("\n{}\n", violation.title));
        for line in violation.text.iter().chain(&violation.likely_cause) {
            text.push_str(&format!("  {line}\n"));
        }
        if !violation.events.is_empty() {
            let events: Vec<String> = violation.events.iter().map(ToString::to_string).collect();
            text.push_str(&format!("  see {}\n", events.join(", ")));
        }
    }
    text
}
