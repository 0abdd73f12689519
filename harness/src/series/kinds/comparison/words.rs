//! Puts the result of a comparison into sentences and tables.

use evidence::text::{count, listed};

use super::pairs::CounterRow;
use crate::report::series::Table;
use crate::series::journal::tally::Sample;
use crate::series::kinds::medians::{MEDIANS, interval, number};

/// The counters that `harness compare` tests, each with its phrase in the answer. The tested counters share
/// the error probability of 5 %, so each later one would make a comparison need more pairs.
pub(crate) const DECISIVE: [(&str, &str); 5] = [
    ("lost_writes", "lost write"),
    ("term_rise", "new term"),
    ("leader_changes", "leader change"),
    ("leaderless_ms", "without a leader"),
    ("write_gap_ms", "without writes"),
];

/// Says in one sentence how the sides differ significantly, or that they do not.
pub(super) fn answer(labels: [&str; 2], rows: &[CounterRow]) -> String {
    let mut sentences = Vec::new();
    for side in [0, 1] {
        let lower = rows.iter().filter(|row| row.is_higher(1 - side));
        // Only for the decisive counters do we know that less is better. If most pairs are tied, the
        // median difference is zero, and no amount was avoided per run.
        let (known, others): (Vec<_>, Vec<_>) =
            lower.partition(|row| phrase(&row.counter).is_some() && row.difference.value != 0.0);

        if let Some(pairs) = known.iter().map(|row| row.higher[1 - side]).min() {
            let all = known.iter().map(|row| row.pairs).max().unwrap_or(pairs);
            let avoided = known.iter().filter_map(|row| amount(&row.counter, row.difference.value.abs()));
            sentences.push(format!(
                "{} was better in {pairs} of {all} pairs of runs; per run, it avoided {}",
                labels[side],
                listed(&avoided.into_iter().collect::<Vec<_>>())
            ));
        }

        for row in others {
            let difference = row.difference.value.abs();
            let by =
                if difference > 0.0 { format!(", by {} per run", number(difference)) } else { String::new() };
            sentences.push(format!(
                "`{}` was higher with {} in {} of {} pairs of runs{by}",
                row.counter,
                labels[1 - side],
                row.higher[1 - side],
                row.pairs,
            ));
        }
    }

    if !sentences.is_empty() {
        return sentences.join("; ");
    }
    let pairs = count(rows.iter().map(|row| row.pairs).max().unwrap_or(0), "pair");
    format!("undecided after {pairs}: too few to show a difference between {} and {}", labels[0], labels[1])
}

/// Says what each run of a single pair did to the cluster:
/// `PreVote off: 8 new terms, leader deposed. On: none`. `None` if the logs do not show that, or if neither
/// run had any such event.
pub(super) fn one_pair(labels: [&str; 2], samples: [&Sample; 2]) -> Option<String> {
    let events = |sample: &Sample| {
        sample.values.get("leader_changes")?;
        let changes = (!sample.has_deposal).then_some("leader_changes");
        let mut events = Vec::new();
        for name in ["lost_writes", "term_rise"].into_iter().chain(changes) {
            events.extend(
                sample.values.get(name).filter(|value| **value > 0.0).and_then(|&value| amount(name, value)),
            );
        }
        if sample.has_deposal {
            events.push("leader deposed".to_owned());
        }
        Some(events)
    };

    let sides = [events(samples[0])?, events(samples[1])?];
    if sides.iter().all(Vec::is_empty) {
        return None;
    }

    let [a, b] = sides.map(|events| if events.is_empty() { "none".to_owned() } else { events.join(", ") });
    let [first, second] = match labels {
        ["pre-vote=off", "pre-vote=on"] => ["PreVote off", "On"],
        ["pre-vote=on", "pre-vote=off"] => ["PreVote on", "Off"],
        labels => labels,
    };
    Some(format!("{first}: {a}. {second}: {b}"))
}

fn phrase(counter: &str) -> Option<&'static str> {
    DECISIVE.iter().find(|(name, _)| *name == counter).map(|(_, phrase)| *phrase)
}

/// Puts the value of a decisive counter into words, such as `3 new terms`.
fn amount(counter: &str, value: f64) -> Option<String> {
    let what = phrase(counter)?;
    Some(if counter.ends_with("_ms") {
        format!("{} {what}", duration(value))
    } else {
        format!("{} {what}{}", number(value), if value == 1.0 { "" } else { "s" })
    })
}

/// Formats a time in seconds, unless that would round it to nearly nothing.
fn duration(ms: f64) -> String {
    if ms > 0.0 && ms < 100.0 { format!("{} ms", number(ms)) } else { format!("{:.1} s", ms / 1000.0) }
}

/// The medians of the tested counters, with one row per side.
pub(super) fn medians(labels: [&str; 2], rows: &[CounterRow]) -> Option<Table> {
    let mut head = vec!["median per run".to_owned()];
    let mut sides = labels.map(|label| (None, vec![label.to_owned()]));
    for row in rows.iter().filter(|row| row.differs.is_some()) {
        let is_time = row.counter.ends_with("_ms");
        head.push(match phrase(&row.counter) {
            Some(phrase) => format!("{phrase}{}", if is_time { "" } else { "s" }),
            None => row.counter.clone(),
        });
        for ((_, cells), value) in sides.iter_mut().zip([row.a.value, row.b.value]) {
            cells.push(if is_time { duration(value) } else { number(value) });
        }
    }
    let note = Some("Times omit outages that the faults force, as by cutting off all clients.");
    (head.len() > 1).then(|| Table { head, rows: sides.into(), note })
}

/// All statistics, with one row per counter.
pub(super) fn all_counters([a, b]: [&str; 2], rows: &[CounterRow]) -> Option<Table> {
    let row = |row: &CounterRow| {
        let mut cells = vec![row.counter.clone(), interval(row.a), interval(row.b), interval(row.difference)];
        cells.extend(row.higher.map(|pairs| format!("{pairs}/{}", row.pairs)));
        cells.push(
            row.differs.map_or("", |differs| if differs { "significant" } else { "undecided" }).to_owned(),
        );
        (None, cells)
    };
    let head =
        ["counter", a, b, "second − first, within pairs", "first higher", "second higher", "sign test"];
    Some(Table { note: Some(MEDIANS), ..Table::new(&head, rows.iter().map(row).collect())? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::series::journal::tally::Tally;
    use crate::series::kinds::comparison::pairs::rows;
    use crate::series::suite::Comparison;

    #[test]
    fn the_answer_claims_only_significant_differences() {
        let answer_for = |counter: &str, values: [f64; 2], pairs: u64| {
            let entry = Comparison { tested: vec![counter.to_owned()], ..Comparison::default() };
            let sample = |value| Sample {
                verdict: checkers::Verdict::Valid,
                run: None,
                is_usable: true,
                story: Vec::new(),
                has_deposal: false,
                schedule: String::new(),
                values: [(counter.to_owned(), value)].into(),
            };
            let tallies = values.map(|value| Tally {
                samples: (0..pairs).map(|seed| (seed, sample(value))).collect(),
                ..Tally::default()
            });
            answer(["off", "on"], &rows(&entry, &tallies))
        };
        assert_eq!(
            answer_for("answers", [20.0, 58.0], 9),
            "`answers` was higher with on in 9 of 9 pairs of runs, by 38 per run"
        );
        let answer = |values, pairs| answer_for("leader_changes", values, pairs);
        assert_eq!(
            answer([2.0, 1.0], 9),
            "on was better in 9 of 9 pairs of runs; per run, it avoided 1 leader change"
        );
        assert_eq!(
            answer([0.0, 3.0], 10),
            "off was better in 10 of 10 pairs of runs; per run, it avoided 3 leader changes"
        );
        assert!(answer([10.0, 0.0], 3).starts_with("undecided after 3 pairs"));
        assert!(answer([1.0, 1.0], 20).starts_with("undecided after 20 pairs"));
    }
}
