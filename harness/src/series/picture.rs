//! The picture of leaders over time in the report of a series.

use super::summary::{CaseResult, SeriesSummary};
use super::tally::Sample;
use crate::results::evidence::read_evidence;
use crate::results::run_dir::RunDir;
use checkers::picture::{self, Panel, Strip};
use checkers::text::count;
use std::collections::BTreeSet;

/// Draws the leaders over time in a typical run of each case that counts the time without a leader. The cases of a
/// comparison show the same seed.
pub(super) fn draw(summary: &SeriesSummary) -> Option<String> {
    const COUNTER: &str = "leaderless_ms";
    let value = |sample: &Sample, counter: &str| sample.values.get(counter).copied();
    // The typical run is the one with the median time without a leader.
    let typical = |case: &CaseResult| {
        let samples = case.tally.samples.iter().filter(|(_, sample)| sample.is_usable);
        let seeds = samples
            .filter_map(|(seed, sample)| Some((value(sample, COUNTER)? as u64, *seed)))
            .collect::<BTreeSet<_>>();
        seeds.iter().nth(seeds.len() / 2).map(|(_, seed)| *seed)
    };
    let mut entries = Vec::new();
    for (position, entry) in summary.header.entries.iter().enumerate() {
        let cases = summary.cases_of(position);
        let runs =
            cases.iter().filter(|_| entry.counters.iter().any(|name| name == COUNTER)).filter_map(|case| {
                let seed = typical(if entry.compare.is_empty() { case } else { cases[0] })?;
                let sample = case.tally.samples.get(&seed)?;
                let (evidence, _) = read_evidence(&RunDir::open(sample.run.as_ref()?).ok()?).ok()?;
                let changes = count(value(sample, "leader_changes")? as usize, "leader change");
                let counters = format!(
                    "no leader for {:.1} s · {changes} · seed {seed}",
                    value(sample, COUNTER)? / 1000.0
                );
                Some((case.label().trim_start_matches("system="), counters, evidence))
            });
        entries.extend(Some((entry, runs.collect::<Vec<_>>())).filter(|(_, runs)| !runs.is_empty()));
    }
    match &entries[..] {
        [] => None,
        [(entry, runs)] if !entry.compare.is_empty() => {
            let titles =
                runs.iter().map(|(label, counters, _)| format!("{label} · {counters}")).collect::<Vec<_>>();
            let panels = titles.iter().zip(runs).map(|(title, (.., evidence))| Panel { title, evidence });
            Some(picture::leadership("Leaders over time in a typical pair", &panels.collect::<Vec<_>>()))
        }
        entries => {
            let groups = entries.iter().map(|(entry, runs)| picture::Group {
                title: format!("{}: {}", entry.name, entry.about),
                strips: runs
                    .iter()
                    .map(|(label, counters, evidence)| Strip { label, measures: counters.clone(), evidence })
                    .collect(),
            });
            Some(picture::strips("Leaders over time, from the first fault on", &groups.collect::<Vec<_>>()))
        }
    }
}
