//! Formats a comparison as text: a table, and one sentence per measure.

use std::fmt::Write;

use checkers::Verdict;
use checkers::finding::count;
use checkers::measures::{MEASURES, find};

use super::{Comparison, DECISIVE, Pair, Row, RunResult};
use crate::statistics::Estimate;

pub(super) fn text(comparison: &Comparison) -> String {
    let [a, b] = &comparison.labels;
    let pairs = &comparison.pairs;
    let width = a.chars().count().max(b.chars().count());
    let verdicts_a = verdicts(pairs.iter().map(|pair| pair.a.verdict));
    let verdicts_b = verdicts(pairs.iter().map(|pair| pair.b.verdict));
    let mut text =
        format!("  {}\n\n  {}, {}\n", answer(comparison), comparison.about, count(pairs.len(), "pair"));
    text.push_str(&format!("  A  {a:<width$}  {verdicts_a}\n  B  {b:<width$}  {verdicts_b}\n\n"));
    let mut lines = vec![
        ["measure", "A", "B", "B − A, within pairs", "A higher", "B higher", "difference"].map(str::to_owned),
    ];
    lines.extend(comparison.rows.iter().map(|row| {
        [
            row.measure.to_owned(),
            interval(row.a),
            interval(row.b),
            interval(row.difference),
            format!("{}/{}", row.higher[0], row.pairs),
            format!("{}/{}", row.higher[1], row.pairs),
            row.differs
                .map_or("not tested", |differs| if differs { "significant" } else { "undecided" })
                .to_owned(),
        ]
    }));
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths = [0, 1, 2, 3, 4, 5, 6].map(width);
    for line in &lines {
        let mut formatted = String::new();
        for (cell, width) in line.iter().zip(widths) {
            write!(formatted, "  {cell:<width$}").expect("writing to a string cannot fail");
        }
        writeln!(text, "{}", formatted.trim_end()).expect("writing to a string cannot fail");
    }
    let brackets = if pairs.len() < PAIRS_MIN {
        "the smallest and largest value in brackets (a confidence interval needs 6 pairs)"
    } else {
        "their 95 % confidence intervals for a fixed number of pairs in brackets"
    };
    text.push_str(&format!("\n  Values are medians, with {brackets}.\n\n"));
    for row in &comparison.rows {
        let about = find(row.measure).expect("rows are made of measures").about;
        writeln!(text, "  {}: {about}", row.measure).expect("writing to a string cannot fail");
    }
    text.push('\n');
    for pair in &comparison.pairs {
        for (side, run) in [("A", &pair.a), ("B", &pair.b)] {
            for finding in run.found.iter().filter(|finding| finding.verdict == run.verdict) {
                let (checker, summary) = (&finding.checker, &finding.summary);
                writeln!(text, "  seed {} {side}: {checker}: {summary}", pair.seed)
                    .expect("writing to a string cannot fail");
            }
        }
    }
    text
}

/// The answer to the question which configuration is better, in one sentence.
fn answer(comparison: &Comparison) -> String {
    let [a, b] = &comparison.labels;
    let rows = DECISIVE
        .iter()
        .filter_map(|(name, what)| Some((comparison.rows.iter().find(|row| row.measure == *name)?, *what)));
    let rows = rows.collect::<Vec<_>>();
    // `higher` counts the pairs in which A or B had more of something.
    let avoided = |better: usize| {
        let rows = rows
            .iter()
            .filter(|(row, _)| row.differs == Some(true) && row.higher[1 - better] > row.higher[better]);
        rows.collect::<Vec<_>>()
    };
    let sentence = |better: usize| {
        let avoided = avoided(better);
        let pairs = avoided.iter().map(|(row, _)| row.higher[1 - better]).min()?;
        let all = avoided.iter().map(|(row, _)| row.pairs).max()?;
        let amounts = avoided.iter().map(|(row, what)| amount(row, what)).collect::<Vec<_>>();
        let label = &comparison.labels[better];
        Some(format!("{label} avoided {} in {pairs} of {all} pairs", listed(&amounts)))
    };
    match (sentence(0), sentence(1)) {
        (Some(a), Some(b)) => format!("{a}, but {b}"),
        (Some(one), None) | (None, Some(one)) => one,
        (None, None) => format!(
            "undecided after {}: too few to show a difference between {a} and {b}",
            count(comparison.pairs.len(), "pair")
        ),
    }
}

/// Formats `a, b and c`.
fn listed(items: &[String]) -> String {
    match items {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => items.concat(),
    }
}

fn amount(row: &Row, what: &str) -> String {
    let by = row.difference.value.abs();
    if row.measure.ends_with("_ms") {
        return format!("{:.1} s {what}", by / 1000.0);
    }
    format!("{} {what}{}", number(by), if by == 1.0 { "" } else { "s" })
}

/// Returns the number of runs with each verdict, for example `19 valid, 1 unknown`.
fn verdicts(all: impl Iterator<Item = Verdict>) -> String {
    let all = all.collect::<Vec<_>>();
    let counts = [Verdict::Valid, Verdict::Unknown, Verdict::Invalid].into_iter().filter_map(|verdict| {
        let runs = all.iter().filter(|other| **other == verdict).count();
        (runs > 0).then(|| format!("{runs} {verdict}"))
    });
    counts.collect::<Vec<_>>().join(", ")
}

/// Minimum number of pairs for a confidence interval of the median.
const PAIRS_MIN: usize = 6;

/// The result of a pair in one line, for the progress output.
pub(super) fn pair(pair: &Pair) -> String {
    format!("A {} · B {}", run(&pair.a), run(&pair.b))
}

pub(super) fn run(run: &RunResult) -> String {
    let value = |name: &str| {
        let nth = MEASURES.iter().position(|measure| measure.name == name).expect("it is in the list");
        run.values[nth].map_or_else(|| "?".to_owned(), number)
    };
    format!(
        "{}, term +{}, leader changes {}, no write for up to {} ms",
        run.verdict,
        value("term_rise"),
        value("leader_changes"),
        value("write_gap_ms")
    )
}

fn interval(estimate: Estimate) -> String {
    format!("{} [{}, {}]", number(estimate.value), number(estimate.low), number(estimate.high))
}

/// Formats a number with one decimal place. Integers and numbers of at least 100 get no decimal places.
fn number(value: f64) -> String {
    if value.fract() == 0.0 || value.abs() >= 100.0 { format!("{value:.0}") } else { format!("{value:.1}") }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::rows;
    use super::*;

    /// Formats the answer for pairs with these numbers of leader changes.
    fn answer_for(leader_changes: &[(f64, f64)]) -> String {
        let run = |value: f64| RunResult {
            verdict: Verdict::Valid,
            run: PathBuf::new(),
            values: MEASURES
                .iter()
                .map(|measure| (measure.name == "leader_changes").then_some(value))
                .collect(),
            found: Vec::new(),
        };
        let pairs =
            leader_changes.iter().map(|&(a, b)| Pair { seed: 1, a: run(a), b: run(b) }).collect::<Vec<_>>();
        answer(&Comparison {
            verdict: Verdict::Valid,
            about: String::new(),
            labels: ["pre-vote=off".to_owned(), "pre-vote=on".to_owned()],
            rows: rows(&pairs),
            pairs,
            left_out: crate::left_out::LeftOut::default(),
            picture: PathBuf::new(),
            figures: PathBuf::new(),
            error: None,
        })
    }

    #[test]
    fn the_answer_claims_only_significant_differences() {
        assert_eq!(answer_for(&[(2.0, 1.0); 9]), "pre-vote=on avoided 1 leader change in 9 of 9 pairs");
        assert_eq!(answer_for(&[(0.0, 3.0); 10]), "pre-vote=off avoided 3 leader changes in 10 of 10 pairs");
        assert!(answer_for(&[(10.0, 0.0); 3]).starts_with("undecided after 3 pairs"));
        assert!(answer_for(&[(1.0, 1.0); 20]).starts_with("undecided after 20 pairs"));
    }

    #[test]
    fn verdicts_are_counted() {
        let all = [Verdict::Valid, Verdict::Unknown, Verdict::Valid];
        assert_eq!(verdicts(all.into_iter()), "2 valid, 1 unknown");
    }
}
