//! Compares the result of a [`Story`] with the expected result, which follows the line `----` in its file.

use std::path::Path;

use history_checker::situations::{self, Observed};
use history_checker::{CHECKERS, Finding};

use crate::story::Story;

/// Compares the finding for a story with the expected finding.
pub(crate) fn check(name: &str) {
    compare(name, |story| render(&judge(story)));
}

/// Compares the observations of a situation in a story with the expected observations.
pub(crate) fn look(name: &str) {
    compare(name, |story| render_observed(&observe(story)));
}

fn compare(name: &str, render: impl FnOnce(&Story) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(name);
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let (story, expected) = text.split_once("----\n").unwrap_or_else(|| panic!("{name} has no line ----"));
    let actual = render(&Story::read(name, story));
    if std::env::var_os("UPDATE_STORIES").is_some() {
        std::fs::write(&path, format!("{story}----\n{actual}")).expect("a story can be written");
    } else {
        assert_eq!(actual, expected, "{name} has a different finding");
    }
}

fn render_observed(observed: &Observed) -> String {
    if let Some(missing) = observed.missing() {
        return format!("missed: {missing}\n");
    }
    let mut text = format!("reached {}\n", observed.times);
    for sighting in &observed.sightings {
        let events: Vec<String> = sighting.events.iter().map(ToString::to_string).collect();
        let seconds = sighting.time as f64 / 1e9;
        text.push_str(&format!("\n{seconds:.3} s: {}\n  see {}\n", sighting.text, events.join(", ")));
    }
    text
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
    for anomaly in &finding.anomalies {
        text.push_str(&format!("\n{}\n", anomaly.title));
        for line in &anomaly.text {
            text.push_str(&format!("  {line}\n"));
        }
        if !anomaly.events.is_empty() {
            let events: Vec<String> = anomaly.events.iter().map(ToString::to_string).collect();
            text.push_str(&format!("  see {}\n", events.join(", ")));
        }
    }
    text
}

fn judge(story: &Story) -> Finding {
    let checker = CHECKERS.iter().find(|checker| checker.name == story.subject);
    let checker = checker.unwrap_or_else(|| panic!("{}: unknown checker", story.name));
    checker.check(&story.evidence, story.budget)
}

fn observe(story: &Story) -> Observed {
    let mut all = situations::observe(&story.evidence).into_iter();
    let observed = all.find(|observed| observed.name == story.subject);
    observed.unwrap_or_else(|| panic!("{}: unknown situation", story.name))
}
