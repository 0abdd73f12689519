//! The sum of the results of some runs of one case: verdicts, symptoms, and what was exercised.
//!
//! A *symptom* is a violation, an unexpected exit of a node, or a reason for an unknown verdict. Runs are
//! [grouped](RunGroup) by their system and their symptoms.
//!
//! Each run yields one [`Tally`], and tallies can be added in any order. So the result of a series does not
//! depend on how its runs were divided among threads, shards and attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use checkers::explain::narrative::StoryLine;
use checkers::finding::ViolationKind;
use checkers::{CHECKERS, Verdict};
use serde::{Deserialize, Serialize};

use super::covered::{CoverageCounts, Dimension};
use super::test_result::{Attempt, ControlTally, TestResults, TestState};
use crate::failures::SymptomKey;
use crate::plan::{Timeout, TimerRemark};
use crate::results::findings::SavedFindings;
use crate::results::symptom::{GroupKey, Symptom, SymptomKind, symptoms};
use crate::search::Coverage;
use crate::series::suite::Case;
use crate::spec::left_out::LeftOut;

/// Maximum number of seeds that are listed for each symptom.
const SEEDS_MAX: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tally {
    /// The number of runs with a verdict, and of those that are invalid or unknown.
    pub runs: u64,
    pub invalid: u64,
    pub unknown: u64,
    /// The number of these runs that another case counts too, because their tests have shared a cluster.
    #[serde(default)]
    pub shared: u64,
    /// The number of runs that could not have shown every violation. They cover nothing, but their violations
    /// count.
    pub inconclusive: u64,
    /// The number of runs that have shown the expected violation.
    pub hits: u64,
    /// The elapsed time and the CPU time, in seconds.
    pub seconds: f64,
    pub cpu_s: f64,
    /// The part of `cpu_s` that the nodes have used.
    pub nodes_cpu_s: f64,
    pub leader_changes: u64,
    /// What the runs have exercised and shown: faults, counters, violations and so on.
    pub covered: CoverageCounts,
    /// The combinations of phase and fault that the scripts of a search have covered.
    #[serde(default, skip_serializing_if = "Coverage::is_empty")]
    pub search: Coverage,
    /// What each checker has checked, by its name.
    pub checkers: BTreeMap<String, CheckerTally>,
    /// The result of each rule of a test.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub test_results: TestResults,
    /// The runs that have not staged their test, in sorted order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attempts: Vec<Attempt>,
    /// The seed and the timeout of the first run that has passed a test with a control.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_pass: Option<(u64, Timeout)>,
    /// The runs of that control. They are not among `runs`, and add to nothing else.
    #[serde(default, skip_serializing_if = "ControlTally::is_empty")]
    pub control: ControlTally,
    /// What the calibration has changed about the description.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub timer_remarks: BTreeSet<TimerRemark>,
    /// What was requested but left out of every one of the runs. `None` if there is no run.
    pub left_out: Option<LeftOut>,
    /// The symptoms that count against the case, in sorted order.
    pub failures: Vec<RunGroup>,
    /// The symptoms that the case expects or allows, in sorted order.
    pub allowed: Vec<RunGroup>,
    /// What would have been a violation, had noise not excused it, by seed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excused: BTreeMap<u64, String>,
    /// The counters of each run, by seed, if the entry is measured.
    pub samples: BTreeMap<u64, Sample>,
    /// The number of runs that were stopped early without a failure. They are not among `runs`, and cover
    /// nothing.
    pub cut_short: u64,
    /// For a single run: whether the machine was short of disk space or of another resource. A series that
    /// resumes repeats such a run, and forgets its result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_met_shortage: bool,
    /// The errors of the runs in which the harness itself failed.
    pub errors: BTreeSet<String>,
}

/// What one checker has checked in these runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckerTally {
    /// The number of runs in which its finding was valid or invalid.
    pub runs: u64,
    /// For each promise that some run could not check: in how many of `runs` it was unchecked. If in all, it
    /// was never checked.
    pub lacking: BTreeMap<String, u64>,
    /// The sums of what it has checked in them, such as `campaigns`.
    pub checked: BTreeMap<String, u64>,
}

/// The counters of one run, for medians and comparisons.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    pub verdict: Verdict,
    /// The directory of the run. In the journal, it is relative to the directory of the series.
    pub run: Option<PathBuf>,
    pub values: BTreeMap<String, f64>,
    /// A digest of the planned faults.
    pub schedule: String,
    /// Whether the run may be used in a comparison: its verdict is not unknown, and it has exercised its
    /// scenario.
    pub is_usable: bool,
    /// What happened in the run. Only a comparison has it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub story: Vec<StoryLine>,
    /// Whether the campaign of another node has deposed a leader. Only a comparison knows that.
    #[serde(default)]
    pub has_deposal: bool,
}

/// The runs that have one symptom in common. That can also be an allowed violation or a doubt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunGroup {
    #[serde(rename = "symptom")]
    pub id: GroupKey,
    pub verdict: Verdict,
    /// The number of runs in each case.
    pub cases: BTreeMap<String, u64>,
    /// Some of the seeds, each with its case.
    pub seeds: BTreeSet<(String, u64)>,
    /// What happened in the first of them.
    pub summary: String,
}

impl RunGroup {
    pub(crate) fn symptom_key(&self) -> SymptomKey {
        SymptomKey::from_symptom(&self.id.symptom)
    }

    pub(crate) fn is_violation(&self) -> bool {
        self.verdict == Verdict::Invalid
    }
}

impl Tally {
    /// Returns the tally of one run, in which each symptom either counts against the case or is allowed.
    ///
    /// `fits` says whether the run meets the conditions of the expected violation.
    pub(crate) fn from_run(case: &Case, seed: u64, found: &SavedFindings, fits: bool, system: &str) -> Self {
        let verdict = checkers::verdict(&found.findings);
        let symptoms = symptoms(&found.findings);
        let mut tally = Self {
            runs: 1,
            invalid: (verdict == Verdict::Invalid).into(),
            unknown: (verdict == Verdict::Unknown).into(),
            ..Self::default()
        };

        for (symptom, summary) in symptoms {
            if symptom.is_noise()
                && let Some(text) = excused_violation(found, &symptom)
            {
                tally.excused.entry(seed).or_insert(text);
            }

            // A planted bug may also make nodes exit, which `any` does not match because it is not a
            // violation.
            let is_planted =
                case.spec.cluster.bug.is_some() && case.expect.allows_all() && symptom.is_of_system();
            // Where any violation is allowed, it does not matter that another checker of an invalid run could
            // not decide.
            let is_irrelevant =
                verdict == Verdict::Invalid && case.expect.allows_all() && !symptom.always_counts();
            let is_allowed = case.expect.allows(&symptom, fits)
                || is_planted
                || is_irrelevant
                || (symptom.is_not_exercised() && case.may_be_unexercised);
            // An exit hides no more of a run than a crash does.
            if !symptom.is_of_system() && !is_irrelevant {
                tally.inconclusive = 1;
            }

            let group = RunGroup {
                verdict: symptom.verdict(),
                id: GroupKey { system: system.to_owned(), symptom },
                cases: [(case.name.clone(), 1)].into(),
                seeds: [(case.name.clone(), seed)].into(),
                summary,
            };
            if group.is_violation() {
                tally.covered.add(Dimension::Violations, &group.id.to_string(), 1);
            }
            add_group(if is_allowed { &mut tally.allowed } else { &mut tally.failures }, group);
        }

        for finding in &found.findings {
            let own = tally.checkers.entry(finding.checker.clone()).or_default();
            if finding.verdict() != Verdict::Unknown {
                own.runs = 1;
                own.checked.clone_from(&finding.checked);
            } else if let Some(checker) = CHECKERS.iter().find(|checker| checker.name == finding.checker)
                // An unexpected exit only makes the verdict unknown, but the checker that reports it has done
                // its work.
                && !finding.violations.iter().any(|violation| violation.kind == ViolationKind::NodeExitedWithoutACrash)
            {
                // This run is not among `own.runs`, so the entry is 0. It only makes the promise appear in
                // `lacking`.
                own.lacking.insert(checker.promise().to_owned(), 0);
            }
        }
        for item in &found.not_checked {
            let own = tally.checkers.entry(item.checker.clone()).or_default();
            own.lacking.insert(item.promise.clone(), own.runs);
        }

        for (exception, times) in checkers::finding::exceptions(&found.findings) {
            tally.covered.add(Dimension::Exceptions, &exception.to_string(), times as u64);
        }

        tally
    }

    /// The noise that counts against the case. All other symptoms are reported as failures.
    pub(crate) fn doubts(&self) -> impl Iterator<Item = &RunGroup> {
        self.failures.iter().filter(|group| group.id.symptom.is_noise())
    }

    pub(crate) fn has_failed_test(&self) -> bool {
        self.test_results.values().any(|result| result.state == TestState::Failed)
    }

    /// Returns the promises that none of the runs has checked.
    pub(crate) fn not_checked(&self) -> Vec<String> {
        let mut promises = Vec::new();
        for checker in self.checkers.values() {
            let never = checker.lacking.iter().filter(|(_, runs)| **runs == checker.runs);
            promises.extend(never.map(|(promise, _)| promise.clone()));
        }
        promises
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.runs += other.runs;
        self.shared += other.shared;
        self.invalid += other.invalid;
        self.unknown += other.unknown;
        self.inconclusive += other.inconclusive;
        self.hits += other.hits;
        self.seconds += other.seconds;
        self.cpu_s += other.cpu_s;
        self.nodes_cpu_s += other.nodes_cpu_s;
        self.search.add(&other.search);
        self.leader_changes += other.leader_changes;
        self.attempts.extend(other.attempts);
        self.attempts.sort_unstable();
        self.first_pass = self.first_pass.into_iter().chain(other.first_pass).min();
        self.control.add(&other.control);
        self.timer_remarks.extend(other.timer_remarks);

        for (kind, items) in other.covered.0 {
            for (name, times) in &items {
                self.covered.add(kind, name, *times);
            }
        }
        self.left_out = self.left_out.take().into_iter().chain(other.left_out).reduce(LeftOut::common);

        for group in other.failures {
            add_group(&mut self.failures, group);
        }
        for group in other.allowed {
            add_group(&mut self.allowed, group);
        }

        for (rule, result) in other.test_results {
            if self.test_results.get(&rule).is_none_or(|known| *known < result) {
                self.test_results.insert(rule, result);
            }
        }
        self.excused.extend(other.excused);
        self.samples.extend(other.samples);
        self.cut_short += other.cut_short;

        for (name, other) in other.checkers {
            let own = self.checkers.entry(name).or_default();
            own.runs += other.runs;
            for (what, times) in other.checked {
                *own.checked.entry(what).or_default() += times;
            }
            for (promise, runs) in other.lacking {
                *own.lacking.entry(promise).or_default() += runs;
            }
        }
        self.errors.extend(other.errors);
    }
}

/// The runs of two cases that have the same seed, for the seeds below `end`, in their order. Empty unless
/// there are exactly two `tallies`.
pub(crate) fn pairs(tallies: &[Tally], end: u64) -> Vec<[&Sample; 2]> {
    let [a, b] = tallies else { return Vec::new() };
    a.samples.range(..end).filter_map(|(seed, a)| Some([a, b.samples.get(seed)?])).collect()
}

/// Whether both runs of a pair have a verdict other than unknown, and have exercised their scenario.
pub(crate) fn is_usable([a, b]: &[&Sample; 2]) -> bool {
    a.is_usable && b.is_usable
}

/// Returns the first pair that has a result.
pub(crate) fn first_pair(tallies: &[Tally]) -> Option<[&Sample; 2]> {
    pairs(tallies, u64::MAX).into_iter().find(is_usable)
}

/// Describes the violation for which this doubt stands in, if there is one.
fn excused_violation(found: &SavedFindings, symptom: &Symptom) -> Option<String> {
    let finding = found.findings.iter().find(|finding| finding.checker == symptom.checker)?;
    let mut excused = finding.doubts.iter().filter(|doubt| doubt.exception.is_some());
    excused.find(|doubt| symptom.kind == SymptomKind::Unknown(doubt.reason)).map(|doubt| doubt.text.clone())
}

/// Merges a group into the one with the same symptom, or inserts it in order.
pub(crate) fn add_group(groups: &mut Vec<RunGroup>, group: RunGroup) {
    let known = match groups.binary_search_by(|known| known.id.cmp(&group.id)) {
        Ok(position) => &mut groups[position],
        Err(position) => return groups.insert(position, group),
    };
    for (case, runs) in group.cases {
        *known.cases.entry(case).or_default() += runs;
    }

    // Keep the lowest seeds and the summary of the lowest one, so that the result is independent of the order
    // of additions.
    if group.seeds.first() < known.seeds.first() {
        known.summary = group.summary;
    }
    known.seeds = known.seeds.union(&group.seeds).take(SEEDS_MAX).cloned().collect();
}
