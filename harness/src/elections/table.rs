//! Formats the results of `harness elections` as a table, in plain text and in Markdown.

use std::fmt::Write;

use checkers::Verdict;
use checkers::finding::count;

use super::{Case, Done, Elections, RunResult};
use crate::statistics::Estimate;

const HEAD: [&str; 6] =
    ["system", "without leader", "leader changes", "two leaders", "packets/s", "violations"];

/// The result of a run in one line, for the progress output.
pub(super) fn run(case: &Case, run: &RunResult) -> String {
    format!("{} · {} · seed {} · {}", case.scenario, case.system, run.seed, measures(run))
}

/// The measures of a run, for the label of its timeline.
pub(super) fn measures(run: &RunResult) -> String {
    let duration = |ms: f64, what: &str| (ms > 0.0).then(|| format!("{what} {}", seconds(ms)));
    let measures = [
        duration(run.leaderless_ms, "no leader"),
        Some(count(run.leader_changes as usize, "leader change")),
        duration(run.two_leaders_ms, "two leaders"),
    ];
    measures.into_iter().flatten().collect::<Vec<_>>().join(" · ")
}

fn seconds(ms: f64) -> String {
    match ms {
        0.0 => "–".to_owned(),
        // If there are two leaders for less than 0.1 s, the old leader has usually not received the new term yet.
        short if short < 100.0 => "< 0.1 s".to_owned(),
        _ => format!("{:.1} s", ms / 1000.0),
    }
}

/// The median, with its confidence interval if the runs differ.
fn interval(estimate: Estimate, show: fn(f64) -> String) -> String {
    let [value, low, high] = [estimate.value, estimate.low, estimate.high].map(show);
    if low == high { value } else { format!("{value} ({low} to {high})") }
}

fn cells(done: &Done) -> [String; 6] {
    let whole = |number: f64| format!("{number:.0}");
    let mut broken = done.broken();
    // A run whose faults had no effect has fine measures too.
    let unknown = done.runs.iter().filter(|run| run.verdict == Verdict::Unknown).count();
    let remark = format!("{} UNKNOWN", count(unknown, "run"));
    broken.extend((unknown > 0).then_some(remark.as_str()));
    [
        done.case.system.clone(),
        interval(done.median(|run| run.leaderless_ms), seconds),
        interval(done.median(|run| run.leader_changes), whole),
        interval(done.median(|run| run.two_leaders_ms), seconds),
        interval(done.median(|run| run.packets), whole),
        if broken.is_empty() { "–".to_owned() } else { broken.join(", ") },
    ]
}

/// The table in plain text, with one block per scenario.
pub(super) fn text(elections: &Elections) -> String {
    let groups = elections.by_scenario();
    let lines = groups.iter().flat_map(|(_, cases)| cases.iter().map(|done| cells(done)));
    let lines = std::iter::once(HEAD.map(str::to_owned)).chain(lines).collect::<Vec<_>>();
    let widths = [0, 1, 2, 3, 4, 5]
        .map(|column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0));
    let show = |line: &[String; 6]| {
        let cells = line.iter().zip(widths).map(|(cell, width)| format!("  {cell:<width$}"));
        cells.collect::<String>().trim_end().to_owned()
    };
    let mut text = format!("  {}\n", show(&lines[0]));
    for (scenario, cases) in &groups {
        writeln!(text, "  {scenario}: {}", cases[0].case.about).expect("writing to a string cannot fail");
        for done in cases {
            writeln!(text, "  {}", show(&cells(done))).expect("writing to a string cannot fail");
        }
    }
    text.push_str(
        "\n  Values are medians. Brackets contain the 95 % confidence interval, or the range of all runs if there are few.\n",
    );
    text
}

/// The table in Markdown, with the scenario in the first column.
pub(super) fn markdown(elections: &Elections) -> String {
    let mut text = format!("| scenario | {} |\n|{}\n", HEAD.join(" | "), "---|".repeat(HEAD.len() + 1));
    for (scenario, cases) in elections.by_scenario() {
        for done in cases {
            let cells = cells(done).map(|cell| cell.replace('|', "\\|"));
            writeln!(text, "| `{scenario}` | {} |", cells.join(" | "))
                .expect("writing to a string cannot fail");
        }
    }
    text + &elections.left_out.to_markdown()
}
