//! The log of a hunt: one record per run, their totals, and the summary.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use checkers::Verdict;
use checkers::finding::count;
use checkers::plain::one_line;
use serde::{Deserialize, Serialize};

use super::Planner;
use super::coverage::{Coverage, Kind};
use crate::nightly::record::{Group, Signature, add_group};

/// A finished run: one line of `runs.jsonl`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    pub seed: u64,
    /// The time since the start of the hunt, without interruptions.
    pub ended_s: u32,
    pub tactic: String,
    /// The summary of the plan.
    pub plan: String,
    pub covered: Coverage,
    pub failure: Option<Group>,
    /// The known find that the failure resembles.
    pub find: Option<String>,
    /// Why the run has no verdict.
    pub trouble: Option<String>,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} · seed {} · ", self.tactic, self.seed)?;
        match (&self.failure, &self.trouble) {
            (Some(group), _) => write!(f, "{}: {}", group.verdict, group.signature),
            (None, Some(trouble)) => f.write_str(trouble.lines().next().unwrap_or_default()),
            (None, None) => f.write_str("valid"),
        }
    }
}

/// The totals of all records.
#[derive(Default)]
pub(super) struct Log {
    pub seeds: BTreeSet<u64>,
    pub elapsed_s: u32,
    pub coverage: Coverage,
    /// The known finds that were seen, each with the time of its first run, in seconds.
    pub finds: BTreeMap<String, u32>,
    /// The signatures of which a run directory is kept.
    pub examples: BTreeSet<Signature>,
    groups: Vec<Group>,
    /// The verdict of each run; `None` if it has none.
    verdicts: Vec<Option<Verdict>>,
}

impl Log {
    pub(super) fn add(&mut self, record: Record) {
        self.seeds.insert(record.seed);
        self.elapsed_s = self.elapsed_s.max(record.ended_s);
        self.coverage.add(record.covered);
        let verdict = record.failure.as_ref().map(|group| group.verdict);
        self.verdicts.push(verdict.or(record.trouble.is_none().then_some(Verdict::Valid)));
        if let Some(find) = record.find {
            self.finds.entry(find).or_insert(record.ended_s);
        }
        if let Some(group) = record.failure {
            self.examples.insert(group.signature.clone());
            add_group(&mut self.groups, group);
        }
    }

    fn runs(&self, verdict: Option<Verdict>) -> usize {
        self.verdicts.iter().filter(|known| **known == verdict).count()
    }

    /// 1 after a violation. Some runs of a hunt always miss their aim, so the status is 2 only if most runs are not valid.
    pub(super) fn exit_status(&self) -> u8 {
        match self.runs(Some(Verdict::Invalid)) {
            0 if 2 * self.runs(Some(Verdict::Valid)) > self.verdicts.len() => 0,
            0 => 2,
            _ => 1,
        }
    }

    /// The numbers of runs by verdict, as one line.
    pub(super) fn counts(&self) -> String {
        let [invalid, unknown, troubles] =
            [Some(Verdict::Invalid), Some(Verdict::Unknown), None].map(|verdict| self.runs(verdict));
        let runs = count(self.verdicts.len(), "run");
        format!(
            "{runs} in {} s: {invalid} invalid, {unknown} unknown, {troubles} without a verdict",
            self.elapsed_s
        )
    }

    /// The failures and the coverage, in Markdown.
    pub(super) fn summary(&self, planner: &Planner) -> String {
        let mut lines = vec![format!("# Hunt in {}", planner.system_label()), String::new(), self.counts()];
        let mut section = |title: &str, items: Vec<String>| {
            if !items.is_empty() {
                lines.push(format!("\n## {title}\n"));
                lines.extend(items.iter().map(|item| format!("- {}", one_line(item))));
            }
        };
        let groups =
            |verdict| self.groups.iter().filter(|group| group.verdict == verdict).map(describe).collect();
        section("Violations", groups(Verdict::Invalid));
        section(
            "Known finds",
            self.finds.iter().map(|(find, at_s)| format!("{find}: first seen after {at_s} s")).collect(),
        );
        section("Unknown results", groups(Verdict::Unknown));
        let covered = self.coverage.0.iter().map(|(kind, items)| {
            if *kind == Kind::Pairs {
                return format!("Pairs of overlapping faults: {} of {}", items.len(), planner.pairs().len());
            }
            let items = items.iter().map(|(name, runs)| format!("{name} {runs}"));
            format!("{kind:?}: {}", items.collect::<Vec<_>>().join(", "))
        });
        section("Covered, with the number of runs", covered.collect());
        let possible =
            [(Kind::Faults, planner.faults().collect()), (Kind::Situations, planner.situations.clone())];
        let missing = possible.into_iter().filter_map(|(kind, mut names)| {
            names.retain(|name| self.coverage.runs(kind, name) == 0);
            (!names.is_empty()).then(|| format!("{kind:?}: {}", names.join(", ")))
        });
        section("Not covered", missing.collect());
        lines.join("\n") + "\n" + &planner.base.left_out.to_markdown()
    }
}

fn describe(group: &Group) -> String {
    let runs = group.entries.values().sum::<u64>();
    let parts = [
        Some(format!("{}: {}", group.signature, count(runs as usize, "run"))),
        group.example.as_ref().map(|run| format!("example: {}", run.display())),
        group.replayed.map(|(hits, times)| format!("recurred in {hits} of {times} replays")),
        group.smallest.as_ref().map(|plan| format!("smallest.json: {plan}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hunt_passes_only_if_most_runs_are_valid_and_none_is_invalid() {
        let status = |verdicts: &[_]| Log { verdicts: verdicts.to_vec(), ..Log::default() }.exit_status();
        let [valid, unknown, invalid] = [Verdict::Valid, Verdict::Unknown, Verdict::Invalid].map(Some);
        assert_eq!(status(&[valid, valid, unknown]), 0);
        assert_eq!(status(&[valid, valid, invalid]), 1);
        assert_eq!((status(&[valid, unknown, None]), status(&[])), (2, 2));
    }
}
