//! The outcome of a run as text: a short summary, the story, the verdict, and the next commands.

use std::fmt::Write;

use checkers::{Diagnosis, Finding, NotChecked, Verdict};
use evidence::text::count;
use evidence::text::plain::one_line;
use evidence::timeline::COUNTERS;

use crate::os::wrap;
use crate::results::judgement::Judgement;
use crate::results::symptom::symptoms;
use crate::spec::left_out::LeftOut;

/// Width of the label at the beginning of a line, in columns.
const LABEL_COLUMNS: usize = 9;
/// The checkers with which a valid verdict begins, each with its promise and the unit of its opportunities.
const MAIN_PROMISES: [(&str, &str, &str); 7] = [
    ("election-safety", "one leader per term", "term"),
    ("linearizable", "linearizable", "successful operation"),
    ("transactions", "transactions keep their isolation level", "transaction"),
    ("lost-writes", "no lost write", "acknowledged write"),
    ("durable-commit", "commits are on a majority of disks", "commit"),
    ("returning-node", "PreVote: a returning node deposes no leader", "return"),
    ("recovery", "service resumes after the faults", "node"),
];
/// The verdict names this many promises that were not checked, and counts the others.
const NOT_CHECKED_SHOWN: usize = 2;
/// Beside its headline and its origin, a failure names this many symptoms.
const SYMPTOMS_SHOWN: usize = 1;

/// The data for the commands and files that the outcome suggests to the user after the verdict.
#[derive(Debug, Default)]
pub(crate) struct NextSteps {
    /// The program as the user started it, such as `harness` or `target/release/harness`.
    pub program: String,
    /// The run directory or the history as an argument for this program; empty if it is the default. `None`
    /// for a history without a plan.
    pub run: Option<String>,
    /// The path of the HTML report.
    pub report: Option<String>,
    /// The name of the bug that was planted in the nodes of the run.
    pub bug: Option<String>,
    /// What was requested, but is not part of the run.
    pub left_out: LeftOut,
    /// If the run was the tour of a user's Raft store: the option that names that store.
    pub toured_system: Option<String>,
    /// Whether a signal has ended the run.
    pub is_interrupted: bool,
}

/// Formats the outcome of a run as lines of text. With `verbose`, the text also lists every checker and every
/// counter.
pub(crate) fn outcome(judgement: &Judgement, next: &NextSteps, verbose: bool) -> String {
    let mut text = String::new();
    for warning in &judgement.warnings {
        line(&mut text, "warning", &warning.to_string());
    }
    for error in &judgement.unwritten {
        line(&mut text, "warning", &error.message);
    }

    if let Some((judged_as, options)) = &judgement.judged_as {
        let see = if options.is_empty() { String::new() } else { format!("; see {}", options.join(" and ")) };
        line(&mut text, "model", &format!("{judged_as}{see}"));
    }
    line(&mut text, "ran", &run_summary(judgement));
    if let injected @ [_, ..] = &injected(judgement, next.is_interrupted)[..] {
        line(&mut text, "injected", &injected.join(" · "));
    }

    if judgement.lacks_logs {
        line(&mut text, "logs", super::WITHOUT_LOGS);
    }
    text.push_str(&next.left_out.to_text());
    if let Some(excused) = excused(&judgement.findings) {
        line(&mut text, "ignored", &excused);
    }
    if let Some(reported) = &judgement.reported {
        line(&mut text, "Jepsen", &format!("{reported} (results.edn)"));
    }

    if verbose {
        details(&mut text, judgement);
    }
    text.push('\n');

    // The end of the output is what stays on the screen, so the verdict follows the story.
    for (position, event) in judgement.narrative.iter().enumerate() {
        line(&mut text, if position == 0 { "story" } else { "" }, &event.to_string());
    }
    if !judgement.narrative.is_empty() {
        text.push('\n');
    }

    verdict(&mut text, judgement, next);
    let mut text = wrap::for_stream(&text, std::io::stdout());
    commands(&mut text, judgement, next);
    text
}

fn verdict(text: &mut String, judgement: &Judgement, next: &NextSteps) {
    // The first failure must stay on a screen of 24 lines, so the others are short.
    for (position, symptoms) in judgement.failures.iter().enumerate() {
        headline(text, symptoms);
        if position == 0 {
            failure(text, symptoms, next);
        } else {
            line(text, "", &checkers::headline(symptoms)[0].observed);
        }
    }

    match judgement.verdict {
        _ if !judgement.failures.is_empty() => {
            for (symptom, first) in
                symptoms(&judgement.findings).iter().filter(|(symptom, _)| !symptom.is_of_system())
            {
                line(text, "also", &format!("{}: {first}", symptom.checker));
            }
        }
        Verdict::Unknown if judgement.shortage().is_some() || next.is_interrupted => {
            line(text, "UNKNOWN", judgement.shortage().unwrap_or("interrupted; no violation so far"));
            // That explains most other doubts.
            for (symptom, first) in
                symptoms(&judgement.findings).iter().filter(|(symptom, _)| symptom.always_counts())
            {
                line(text, "also", &format!("{first} ({})", symptom.checker));
            }
        }
        Verdict::Invalid | Verdict::Unknown => {
            let unknown = judgement.findings.iter().filter(|finding| finding.verdict() == Verdict::Unknown);
            let mut reasons = unknown.map(|finding| format!("{}: {}", finding.checker, finding.summary));
            line(
                text,
                "UNKNOWN",
                &reasons.next().unwrap_or_else(|| "no checker had anything to check".to_owned()),
            );
            reasons.for_each(|reason| line(text, "", &reason));
        }
        Verdict::Valid => {
            held(text, &judgement.findings);
            if let Some(bug) = next.bug.as_deref().and_then(raft_kv::bugs::find) {
                let shown_by = format!(
                    "this command searches for it: {} test --bug {} {} --runs 5",
                    next.program, bug.name, bug.exposed_by
                );
                line(
                    text,
                    "but",
                    &format!("the planted bug {} did not show in this run; {shown_by}", bug.name),
                );
            }
        }
    }

    if let Some(levels) = &judgement.levels {
        line(text, "levels", &levels.to_string());
    }
}

/// Appends what the user can open or copy. These lines are never wrapped.
fn commands(text: &mut String, judgement: &Judgement, next: &NextSteps) {
    if let Some(report) = &next.report {
        line(text, "report", report);
    }
    let commands: &[&str] = match judgement.verdict {
        Verdict::Unknown if judgement.failures.is_empty() && judgement.lacks_logs => &["replay"],
        Verdict::Unknown if judgement.failures.is_empty() => &["check"],
        Verdict::Invalid | Verdict::Unknown => &["explain", "replay", "shrink"],
        Verdict::Valid => &[],
    };
    for command in commands {
        if let Some(run) = &next.run {
            line(text, command, format!("{} {command} {run}", next.program).trim_end());
        }
    }
    if let (Verdict::Valid, Some(system)) = (judgement.verdict, &next.toured_system) {
        line(text, "next", &format!("{} suite raft {system}", next.program));
    }
}

/// Counts the exceptions that the checkers made, if they made any.
pub(super) fn excused(findings: &[Finding]) -> Option<String> {
    let counts = checkers::finding::exceptions(findings)
        .into_iter()
        .map(|(exception, times)| format!("{} ×{times}", exception.phrase()));
    counts.reduce(|all, next| format!("{all} · {next}"))
}

/// Says what has held in a valid run, with its evidence.
pub(super) fn promises_held(findings: &[Finding]) -> Vec<String> {
    let checked: Vec<_> = findings.iter().filter(|finding| finding.opportunities > 0).collect();
    let with_evidence = |(checker, promise, unit)| {
        checked
            .iter()
            .find(|finding| finding.checker == checker)
            .map(|finding| format!("{promise} ({})", count(finding.opportunities, unit)))
    };
    let mut lines = match findings {
        [only] => vec![only.summary.clone()],
        _ => MAIN_PROMISES.into_iter().filter_map(with_evidence).collect(),
    };
    if let Some(own) = checked.iter().find(|finding| finding.checker == checkers::WORKLOAD.name) {
        lines.insert(0, format!("your own checker ({})", own.summary));
    }
    if checked.len() > lines.len() {
        let noun = if lines.is_empty() { "checker" } else { "more checker" };
        lines.push(format!("{} found no violation", count(checked.len() - lines.len(), noun)));
    }
    lines
}

/// Appends a valid verdict: what held, and what was not checked.
fn held(text: &mut String, findings: &[Finding]) {
    let mut lines = promises_held(findings);
    let mut lacks = checkers::finding::not_checked(findings);
    // What this run has tried and missed comes before what no run of its system can show.
    lacks.sort_by_key(|lack| lack.checker != checkers::COVERAGE.name);
    let mut promises: Vec<_> = lacks.iter().map(|lack| format!("\"{}\"", lack.promise)).collect();
    let more = promises.split_off(promises.len().min(NOT_CHECKED_SHOWN)).len();
    if more > 0 {
        promises.push(format!("and {more} more"));
    }
    if !promises.is_empty() {
        let promises = promises.join(", ");
        lines.push(format!("Not checked: {promises}, which this run could not test; --verbose says why"));
    }
    for (at, rest) in lines.iter().enumerate() {
        line(text, if at == 0 { "VALID" } else { "" }, rest);
    }
}

/// Appends the line that names a failure.
fn headline(text: &mut String, symptoms: &[Diagnosis]) {
    let headline = checkers::headline(symptoms);
    let label = if headline[0].violation().kind.is_violation() { "INVALID" } else { "UNKNOWN" };
    line(text, label, &headline.iter().map(|symptom| symptom.heading()).collect::<Vec<_>>().join(", and "));
}

/// Appends the rest of a failure: its worst harm in full, then the first broken rule, and the name of another
/// symptom.
fn failure(text: &mut String, symptoms: &[Diagnosis], next: &NextSteps) {
    let headline = checkers::headline(symptoms);
    let worst = headline[0];
    for symptom in &headline {
        line(text, "", &symptom.observed);
    }

    // No further command is suggested for a history without a plan, so show its proof here. Its first line is
    // the observation.
    if next.run.is_none() {
        for sentence in worst.violation().text.iter().skip(1) {
            line(text, "", sentence);
        }
    }

    let origin = &symptoms[0];
    if !headline.contains(&origin) {
        line(text, "origin", &format!("probably: {}", origin.heading()));
        line(text, "", &origin.observed);
    }
    for sentence in &origin.circumstances {
        line(text, "", sentence);
    }

    let mut others: Vec<_> = symptoms[1..].iter().filter(|symptom| !headline.contains(symptom)).collect();
    others.sort_by_key(|symptom| symptom.violation().kind.harm());
    let more = others.split_off(others.len().min(SYMPTOMS_SHOWN)).len();
    let mut names: Vec<_> = others.iter().map(|symptom| symptom.heading()).collect();
    if more > 0 {
        names.push(format!("{more} more, which `explain` lists"));
    }
    if !names.is_empty() {
        line(text, "also", &names.join(" · "));
    }
}

/// Appends all counters, the names of all checkers, and what they did not check.
fn details(text: &mut String, judgement: &Judgement) {
    let mut counters = Vec::new();
    for counter in COUNTERS {
        counters
            .extend(judgement.counters.get(counter.name).map(|value| format!("{} {value}", counter.name)));
    }
    if !counters.is_empty() {
        line(text, "counters", &counters.join(" · "));
    }
    line(text, "checked", &judgement.findings.iter().map(mark).collect::<Vec<_>>().join(" · "));
    for NotChecked { checker, promise, missing } in checkers::finding::not_checked(&judgement.findings) {
        line(text, "", &format!("{checker} could not check: {promise} ({missing})"));
    }
    for finding in judgement.findings.iter().filter(|finding| finding.verdict() != Verdict::Valid) {
        line(text, &finding.verdict().to_string(), &format!("{}: {}", finding.checker, finding.summary));
    }
}

/// Appends a line. Line breaks in quoted text are escaped, because a quoted line could look like a verdict.
fn line(text: &mut String, label: &str, rest: &str) {
    *text += &format!("  {label:<LABEL_COLUMNS$}{}\n", one_line(rest));
}

fn run_summary(judgement: &Judgement) -> String {
    let summary = &judgement.summary;
    let operations = &summary.operations;
    let mut text = format!(
        "{} ({} ok, {} failed, {} unknown)",
        count((operations.ok + operations.fail + operations.info) as usize, "operation"),
        operations.ok,
        operations.fail,
        operations.info,
    );

    // If the traces contain no term, they do not show the leaders either, so "0 leader changes" would be
    // wrong.
    if summary.terms > 0 {
        write!(
            text,
            " · {} · highest term {}",
            count(summary.leader_changes as usize, "leader change"),
            summary.terms
        )
        .expect("writing to a string does not fail");
    }
    if summary.terms == 0 && summary.leader_changes > 0 {
        text += &format!(" · {}", count(summary.leader_changes as usize, "leader change"));
    }

    text
}

/// Says for each fault how often it took effect, and how often it did not.
fn injected(judgement: &Judgement, is_interrupted: bool) -> Vec<String> {
    // A violation or a signal ends the run, so the faults that were planned for later do not matter.
    let has_ended_early = is_interrupted || judgement.verdict == Verdict::Invalid;
    let mut items = Vec::new();
    for fault in judgement.summary.faults.iter().filter(|fault| !has_ended_early || fault.installed > 0) {
        let mut text = format!("{} ×{}", fault.name, fault.installed);
        let others = [
            (if has_ended_early { 0 } else { fault.skipped }, "skipped"),
            (fault.indeterminate, "unconfirmed"),
            (fault.idle, "met no I/O"),
        ];
        let others = others.into_iter().filter(|(count, _)| *count > 0);
        let others = others.map(|(count, what)| format!("{count} {what}")).collect::<Vec<_>>().join(", ");
        if !others.is_empty() {
            text += &format!(" ({others})");
        }
        items.push(text);
    }
    items
}

fn mark(finding: &Finding) -> String {
    let mark = match finding.verdict() {
        Verdict::Valid if !finding.not_checked.is_empty() => "✓ in part",
        Verdict::Valid => "✓",
        Verdict::Unknown => "?",
        Verdict::Invalid => "✗",
    };
    format!("{} {mark}", finding.checker)
}
