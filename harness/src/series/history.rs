//! What the nights so far show about each signature: whether it is new, known or gone.
//!
//! Each night leaves one small file with its numbers of runs and its failures. A rare bug is absent in most nights, so its
//! absence counts only after as many clean runs as its earlier rate requires.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::tally::FailureGroup;
use crate::error::{Error, Result};
use crate::os::record;
use crate::results::signature::Signature;

/// A file of the history.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Night {
    /// The date, for example `2026-12-22`.
    pub night: String,
    /// The number of runs of each case, without those that show nothing about the system.
    pub runs: BTreeMap<String, u64>,
    pub failures: Vec<FailureGroup>,
}

impl Night {
    /// Writes the file. What an earlier series of the same date has found stays in it.
    pub(super) fn write(&self, history: &Path) -> Result<()> {
        let path = history.join(format!("{}.json", self.night));
        let mut night = record::read_text(history, &path)
            .ok()
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or(self.clone());
        night
            .failures
            .retain(|earlier| self.failures.iter().all(|group| group.signature != earlier.signature));
        night.failures.extend(self.failures.iter().cloned());
        for (case, runs) in &self.runs {
            night.runs.entry(case.clone()).and_modify(|most| *most = *runs.max(most)).or_insert(*runs);
        }
        crate::os::write(&path, &super::encode::json(&night))
    }
}

/// Reads the nights before a date, oldest first.
pub(super) fn read(history: &Path, before: &str) -> Result<Vec<Night>> {
    let mut nights = Vec::<Night>::new();
    let paths = fs::read_dir(history).into_iter().flatten().flatten().map(|file| file.path());
    for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "json")) {
        let damaged =
            |error| Error::usage(format!("{}: {error}", path.display())).help("restore or remove the file");
        nights.push(serde_json::from_str(&record::read_text(history, &path)?).map_err(damaged)?);
    }
    nights.retain(|night| *night.night < *before);
    nights.sort_by(|one, other| one.night.cmp(&other.night));
    Ok(nights)
}

/// The state of a signature after the last night.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Recurrence {
    /// Seen last night for the first time in one of its cases, or again after it was gone.
    New,
    /// Seen before. It may be absent last night, but in too few runs to conclude that it is gone.
    Known,
    /// Absent in so many runs that this would be a coincidence in at most 5 % of all cases; see [`needed_to_be_gone`].
    Gone,
}

/// A signature with its history.
#[derive(Clone, Debug, Serialize)]
pub(super) struct TrackedFailure {
    pub state: Recurrence,
    /// Whether the signature was seen in the last night, or has become `gone` in it.
    pub is_news: bool,
    pub first: String,
    pub last: String,
    /// Number of failures, and number of runs of the same cases until the last failure.
    pub failures: u64,
    pub runs: u64,
    /// Number of runs of the same cases since the last failure.
    pub clean: u64,
    /// The failures of the last night in which the signature was seen.
    pub group: FailureGroup,
}

/// The number of runs without a failure after which a signature is gone.
///
/// If `failures` occurred in the first `runs` runs, and the rate had not changed, the probability that all of them occur
/// before `clean` further runs is at most `(runs / (runs + clean)) ^ failures`. This is 5 % for the returned number.
pub(super) fn needed_to_be_gone(failures: u64, runs: u64) -> u64 {
    (runs as f64 * (20_f64.powf(1.0 / failures.max(1) as f64) - 1.0)).ceil() as u64
}

/// The state of each signature after the last of these nights, which must be sorted by date. New ones come first.
pub(super) fn rows(nights: &[Night]) -> Vec<TrackedFailure> {
    let mut rows = BTreeMap::<Signature, TrackedFailure>::new();
    for (nth, night) in nights.iter().enumerate() {
        for row in rows.values_mut() {
            let is_seen = night.failures.iter().any(|group| group.signature == row.group.signature);
            row.is_news = is_seen;
            let runs = runs_of(night, &row.group);
            if !is_seen && runs > 0 {
                row.clean += runs;
                if row.clean >= needed_to_be_gone(row.failures, row.runs) {
                    row.is_news = row.state != Recurrence::Gone;
                    row.state = Recurrence::Gone;
                }
            }
        }
        for group in &night.failures {
            let failures = group.cases.values().sum::<u64>();
            // The rate is measured from the first night on, not from the first failure.
            let runs_before = || nights[..nth].iter().map(|night| runs_of(night, group)).sum::<u64>();
            // A known failure does not become new when a run happens to have the faults of a find too.
            let plain = Signature { like: None, ..group.signature.clone() };
            let was_present = [&group.signature, &plain]
                .into_iter()
                .any(|signature| rows.get(signature).is_some_and(|row| row.state != Recurrence::Gone));
            let row = rows.entry(group.signature.clone()).or_insert_with(|| TrackedFailure {
                state: Recurrence::Gone,
                is_news: true,
                first: night.night.clone(),
                last: night.night.clone(),
                failures: 0,
                runs: runs_before(),
                clean: 0,
                group: group.clone(),
            });
            let earlier = || nights[..nth].iter().flat_map(|night| &night.failures);
            let had = |case| {
                earlier().any(|known| {
                    [&group.signature, &plain].contains(&&known.signature) && known.cases.contains_key(case)
                })
            };
            // If runs could not be judged, that says nothing about the system, however often it has happened.
            let problem = &group.signature.problem;
            let can_be_known = problem.is_of_system() || problem.is_missed_aim();
            let is_known = can_be_known && was_present && group.cases.keys().all(had);
            row.state = if is_known { Recurrence::Known } else { Recurrence::New };
            row.failures += failures;
            row.runs += row.clean + runs_of(night, group);
            row.clean = 0;
            row.last.clone_from(&night.night);
            row.group = group.clone();
        }
    }
    let mut rows = rows.into_values().collect::<Vec<_>>();
    rows.sort_by(|a, b| (a.state, &a.group.signature).cmp(&(b.state, &b.group.signature)));
    rows
}

/// Number of runs of the cases in which these failures occurred.
fn runs_of(night: &Night, group: &FailureGroup) -> u64 {
    group.cases.keys().filter_map(|case| night.runs.get(case)).sum()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use checkers::Verdict;
    use checkers::finding::AnomalyKind;

    use super::*;
    use crate::results::signature::{Problem, ProblemKind};

    /// A night with 20 runs of one entry, of which some failed with the same signature.
    fn night(day: u32, failures: u64) -> Night {
        let mut night = Night {
            night: format!("2026-12-{day:02}"),
            runs: [("crashes".to_owned(), 20)].into(),
            failures: Vec::new(),
        };
        let signature = Signature {
            system: "mykv".to_owned(),
            problem: Problem {
                checker: "linearizable".to_owned(),
                kind: ProblemKind::Violation(AnomalyKind::StaleRead),
                identity: String::new(),
            },
            like: None,
        };
        if failures > 0 {
            night.failures.push(FailureGroup {
                signature,
                verdict: Verdict::Invalid,
                cases: BTreeMap::from([("crashes".to_owned(), failures)]),
                seeds: BTreeSet::new(),
                summary: String::new(),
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
        use Recurrence::{Gone, Known, New};
        assert_eq!(states, [None, None, Some(New), Some(Known), Some(Gone), Some(Gone), Some(New)]);
    }

    #[test]
    fn one_failure_needs_many_clean_runs() {
        assert_eq!(needed_to_be_gone(1, 20), 380);
        assert_eq!(needed_to_be_gone(10, 100), 35);
    }
}
