//! What the nights so far show about each signature: whether it is new, known or gone.

use std::collections::BTreeMap;

use super::record::{Group, Night, Signature};

/// The state of a signature after the last night.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    /// Seen last night for the first time, or again after it was gone.
    New,
    /// Seen before. It may be absent last night, but in too few runs to conclude that it is gone.
    Known,
    /// Absent in so many runs that this would be a coincidence in at most 5 % of all cases; see [`needed_to_be_gone`].
    Gone,
}

/// A signature with its history.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub signature: Signature,
    pub state: State,
    pub first: String,
    pub last: String,
    /// Number of failures, and number of runs of the same entries until the last failure.
    pub failures: u64,
    pub runs: u64,
    /// Number of runs of the same entries since the last failure.
    pub clean: u64,
    /// The failures of the last night in which the signature was seen.
    pub group: Group,
}

/// The number of runs without a failure after which a signature is gone.
///
/// If `failures` occurred in the first `runs` runs, and the rate had not changed, the probability that all of them occur
/// before `clean` further runs is at most `(runs / (runs + clean)) ^ failures`. This is 5 % for the returned number.
pub(crate) fn needed_to_be_gone(failures: u64, runs: u64) -> u64 {
    (runs as f64 * (20_f64.powf(1.0 / failures.max(1) as f64) - 1.0)).ceil() as u64
}

/// The state of each signature after the last of these nights, which must be sorted by date. New ones come first.
pub(crate) fn rows(nights: &[Night]) -> Vec<Row> {
    let mut rows = BTreeMap::<Signature, Row>::new();
    for (nth, night) in nights.iter().enumerate() {
        for row in rows.values_mut() {
            let is_seen = night.failures.iter().any(|group| group.signature == row.signature);
            let runs = runs_of(night, &row.group);
            if !is_seen && runs > 0 {
                row.clean += runs;
                if row.clean >= needed_to_be_gone(row.failures, row.runs) {
                    row.state = State::Gone;
                }
            }
        }
        for group in &night.failures {
            let failures = group.entries.values().sum::<u64>();
            // The rate is measured from the first night on, not from the first failure.
            let runs_before = || nights[..nth].iter().map(|night| runs_of(night, group)).sum::<u64>();
            let row = rows.entry(group.signature.clone()).or_insert_with(|| Row {
                signature: group.signature.clone(),
                state: State::Gone,
                first: night.night.clone(),
                last: night.night.clone(),
                failures: 0,
                runs: runs_before(),
                clean: 0,
                group: group.clone(),
            });
            row.state = if row.state == State::Gone { State::New } else { State::Known };
            row.failures += failures;
            row.runs += row.clean + runs_of(night, group);
            row.clean = 0;
            row.last.clone_from(&night.night);
            row.group = group.clone();
        }
    }
    let mut rows = rows.into_values().collect::<Vec<_>>();
    rows.sort_by(|a, b| (a.state, &a.signature).cmp(&(b.state, &b.signature)));
    rows
}

/// Number of runs of the entries in which these failures occurred.
fn runs_of(night: &Night, group: &Group) -> u64 {
    group.entries.keys().filter_map(|entry| night.entries.get(entry)).map(|counts| counts.runs).sum()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use checkers::Verdict;

    use super::*;
    use crate::nightly::record::Counts;

    /// A night with 20 runs of one entry, of which some failed with the same signature.
    fn night(day: u32, failures: u64) -> Night {
        let mut night = Night::new(&format!("2026-12-{day:02}"), "1of1", "");
        night
            .entries
            .insert("crashes".to_owned(), Counts { runs: 20, invalid: failures, ..Counts::default() });
        let signature = Signature {
            system: "mykv".to_owned(),
            checker: "linearizable".to_owned(),
            title: "stale read".to_owned(),
            shape: "write → read".to_owned(),
        };
        if failures > 0 {
            night.failures.push(Group {
                signature,
                verdict: Verdict::Invalid,
                entries: BTreeMap::from([("crashes".to_owned(), failures)]),
                seeds: BTreeSet::new(),
                summary: String::new(),
                replayed: None,
                example: None,
                smallest: None,
            });
        }
        night
    }

    #[test]
    fn a_failure_is_new_then_known_then_gone_then_new_again() {
        let nights = [0, 0, 9, 8, 0, 0, 3].into_iter().zip(1..);
        let nights = nights.map(|(failures, day)| night(day, failures)).collect::<Vec<_>>();
        let state = |until: usize| rows(&nights[..until]).first().map(|row| row.state);
        let states = (1..=nights.len()).map(state).collect::<Vec<_>>();
        use State::{Gone, Known, New};
        assert_eq!(states, [None, None, Some(New), Some(Known), Some(Gone), Some(Gone), Some(New)]);
    }

    #[test]
    fn one_failure_needs_many_clean_runs() {
        assert_eq!(needed_to_be_gone(1, 20), 380);
        assert_eq!(needed_to_be_gone(10, 100), 35);
    }

    #[test]
    fn the_order_of_shards_does_not_matter() {
        let shards = [night(1, 2), night(1, 0), night(1, 5)];
        let merge = |order: [usize; 3]| {
            let mut merged = Night::new("2026-12-01", "all", "");
            order.into_iter().for_each(|nth| merged.merge(shards[nth].clone()));
            merged
        };
        assert_eq!(merge([0, 1, 2]), merge([2, 0, 1]));
        assert_eq!(merge([0, 1, 2]).entries["crashes"].runs, 60);
    }
}
