//! Determines from the record of a run what its scripts have covered.
//!
//! A *script* provokes the phase and injects the fault; a run executes several scripts in turn. A *receipt*
//! is the recorded outcome of an injection, with its evidence.
//!
//! A script can fail to exercise its combination in many ways: the crash point is never reached, the system
//! needs no snapshot, or a failure ends the run first. Counting planned scripts would overstate what was
//! tested. So a combination is covered only if the receipt of its fault proves that it took effect
//! ([`Outcome::Installed`]), and the counter of its phase rose while its script was the current one. That
//! does not prove that the fault hit the very instant of the event; further visits try other instants.
//!
//! A script that holds messages builds its situation step by step, and goes on if a step fails. So it covers
//! its combination only if every step that is not optional has succeeded, as a test requires.
//!
//! The same pass collects two kinds of feedback: which load level provokes a snapshot, and which operator
//! actions always fail.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use evidence::history::script::{ScriptEntry, StepKind};
use evidence::history::{Event, FaultAction, Outcome, Receipt, RunStage, Source, Time};
use evidence::text::log_lines::printable;
use evidence::timeline::Timeline;
use evidence::{Evidence, script};
use nemesis::faults::Needs;
use nemesis::script::{Injection, Instruction, Schedule, Script};
use serde::{Deserialize, Serialize};

use super::space::load_levels;
use crate::plan::CoverageGoal;
use crate::results::disk_use::DiskUse;
use crate::spec::scenario::present_name;

/// An operator action, such as a backup, is reported as broken if it has failed this often on a healthy
/// cluster and never succeeded.
const FAILURES_MIN: u64 = 2;
const DISK_USES_MAX: usize = 200;

/// Whether the receipts of a goal's script show that the required injections have taken effect.
fn is_installed(goal: &CoverageGoal, receipts: &[Injected<'_>]) -> bool {
    let mut installed = BTreeSet::new();
    for &Injected { nth, receipt, .. } in receipts {
        if receipt.outcome == Outcome::Installed && !receipt.is_idle() {
            installed.insert(nth);
        }
    }
    !installed.is_empty() && goal.injections.iter().all(|nth| installed.contains(nth))
}

/// What some runs of a search have covered. `add` is commutative, so runs and shards can be merged in any
/// order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// The combinations whose script has begun, by name.
    pub combinations: BTreeMap<String, Visits>,
    /// By counter and load level: the number of scripts that ran to their end, and the number in which the
    /// phase occurred.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    by_load_level: BTreeMap<String, BTreeMap<usize, (u64, u64)>>,
    /// The outcomes of operator actions, by the name of their fault.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    actions: BTreeMap<String, Requests>,
    /// What the nodes have done on faulty disks.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) disk_uses: BTreeSet<DiskUse>,
}

/// Counts of the scripts of one combination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Visits {
    /// The scripts that have begun.
    pub(crate) attempts: u64,
    /// Those in which the phase occurred.
    pub(crate) occurred: u64,
    /// Those in which the phase occurred and the fault took effect.
    pub covered: u64,
    /// Their share of the CPU time of their runs, in milliseconds.
    pub(crate) cpu_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
/// How often one operator action has succeeded, and how often it has failed on a healthy cluster.
struct Requests {
    succeeded: u64,
    failed: u64,
    /// The error of one failed request.
    example: String,
}

/// The records of the nemesis for one script.
#[derive(Default)]
struct ScriptRecord<'a> {
    /// The start of its first fault, and the time of its last record. `None` if the script has not begun.
    period: Option<(Time, Time)>,
    /// The script's injections, in the order of their records.
    receipts: Vec<Injected<'a>>,
    /// Whether a required step has failed, or messages have passed a hold.
    has_left_script: bool,
}

struct Injected<'a> {
    /// The index of the injection in its script.
    nth: usize,
    receipt: &'a Receipt,
    /// Whether an optional wait has timed out while it was in progress.
    is_overdue: bool,
}

impl Coverage {
    /// Gives the scenarios of an earlier night their present names.
    pub(crate) fn with_present_names(mut self) -> Self {
        let renamed = |(name, visits): (String, _)| (present_name(&name).to_owned(), visits);
        self.combinations = self.combinations.into_iter().map(renamed).collect();
        self
    }

    /// Compares the `goals` of a run with its `evidence`. `cpu_s` is the CPU time of the whole run.
    pub fn from_run(goals: &[CoverageGoal], schedule: &Schedule, evidence: &Evidence, cpu_s: f64) -> Self {
        let mut coverage = Self::default();
        if goals.is_empty() {
            return coverage;
        }
        let history = &evidence.history;
        let records = script_records(schedule, evidence);
        let recovery = history.stage_start(RunStage::Recovery);
        let final_reads = history.stage_start(RunStage::FinalReads).unwrap_or(history.last_time());

        // First, give each script that has begun a window of time. It extends to the first fault of the next
        // script, because the victim may still be catching up after the heal. It opens at the script's own
        // first fault, or, if waits or load precede that fault, at the end of the previous script.
        let mut windows = Vec::new();
        let mut previous_end = history.stage_start(RunStage::Drive).unwrap_or(0);
        for (position, script) in schedule.0.iter().enumerate().take(goals.len()) {
            let Some((first_fault, end)) = records[position].period else { break };
            let has_prelude = !matches!(script.get(0), Some(Instruction::Inject(_)));
            let next =
                records.get(position + 1).and_then(|next| next.period).map(|(first_fault, _)| first_fault);
            windows.push((if has_prelude { previous_end } else { first_fault }, next.unwrap_or(final_reads)));
            let visits = coverage.combinations.entry(goals[position].combination.clone()).or_default();
            // CPU time is measured only per run, so each script gets a share in proportion to its duration.
            visits.cpu_ms += (cpu_s * 1000.0 * end.saturating_sub(previous_end) as f64
                / history.last_time().max(1) as f64) as u64;
            previous_end = end;
        }
        let counts = Timeline::counts_at(
            evidence,
            &windows.iter().flat_map(|&(from, until)| [from, until]).collect::<BTreeSet<_>>(),
        );

        // Then compare each goal with the receipts of its script, and with the counters at both ends of its
        // window.
        for (position, (goal, (from, until))) in goals.iter().zip(&windows).enumerate() {
            let receipts = &records[position].receipts;
            let is_installed = is_installed(goal, receipts);
            let has_risen = |counter: &String| {
                evidence::timeline::Counter::find(counter).is_some_and(|counter| {
                    counts[until].get(counter.name, None) > counts[from].get(counter.name, None)
                })
            };
            // A phase without a counter consists of faults, such as the removal of a member, so their
            // receipts are its evidence.
            let is_staged = !(schedule.0[position].has_hold() && records[position].has_left_script);
            let has_occurred = goal.is_provable
                && is_staged
                && goal.counters.iter().all(has_risen)
                && (is_installed || !goal.counters.is_empty());
            let is_covered = has_occurred && is_installed;
            coverage.count(&goal.combination, has_occurred, is_covered);

            // If the run ended before its recovery stage, its last script was interrupted. It might still
            // have provoked the phase or completed the action, so it must not raise the load or count as a
            // failed action.
            if position + 1 == windows.len() && recovery.is_none() {
                continue;
            }
            if let (Some(level), Some(counter)) = (goal.load_level, goal.counters.first()) {
                let (ended, risen) =
                    coverage.by_load_level.entry(counter.clone()).or_default().entry(level).or_default();
                *ended += 1;
                *risen += u64::from(has_occurred);
            }
            coverage.count_action(&schedule.0[position], receipts);
        }
        coverage
    }

    /// Counts the goals of a run that failed before its first script as attempted. Otherwise they would stay
    /// due, and the search would repeat the same failing run.
    pub(crate) fn from_prevented(goals: &[CoverageGoal]) -> Self {
        let mut coverage = Self::default();
        for goal in goals {
            coverage.count(&goal.combination, false, false);
        }
        coverage
    }

    /// Keeps only the attempts of an inconclusive run, which could not have shown every violation.
    pub(crate) fn discount(&mut self) {
        for visits in self.combinations.values_mut() {
            visits.covered = 0;
        }
    }

    /// Counts one attempt of a combination.
    fn count(&mut self, combination: &str, has_occurred: bool, is_covered: bool) {
        let visits = self.combinations.entry(combination.to_owned()).or_default();
        visits.attempts += 1;
        visits.occurred += u64::from(has_occurred);
        visits.covered += u64::from(is_covered);
    }

    /// Counts the operator actions of a script: membership changes, compactions, defragmentations and
    /// backups.
    ///
    /// A correct system may refuse an action during a fault. So a failure counts only if no other fault of
    /// the script can have been in force before the request ended.
    fn count_action(&mut self, script: &Script, receipts: &[Injected<'_>]) {
        let injections: Vec<_> = script.injections().collect();
        // A background compaction leaves the cluster healthy.
        let first_disturbing =
            injections.iter().position(|injection| injection.fault.needs != Needs::Compaction);

        for (order, &Injected { nth, receipt, is_overdue }) in receipts.iter().enumerate() {
            let Injection { fault, params, .. } = injections[nth];
            let is_request = matches!(
                fault.needs,
                Needs::Membership | Needs::Compaction | Needs::Defragmentation | Needs::Backups
            );
            // With `expect=abandoned` or `ask=…`, the script deliberately makes a request that need not
            // succeed.
            let may_fail = params.optional_word("expect").is_some() || params.optional_word("ask").is_some();
            if !is_request || may_fail {
                continue;
            }

            // No disturbing fault precedes this one in the script, and no later one got its receipt first.
            let is_healthy = first_disturbing.is_none_or(|first| nth <= first)
                && receipts[..order].iter().all(|earlier| earlier.nth < nth);
            // A later fault may be in force before it has a receipt. That is excluded only if the script
            // waits for this action before it injects anything else.
            let mut later = script.steps().filter(|step| !matches!(step, Instruction::Wait(_)));
            let is_awaited = later
                .any(|step| matches!(step, Instruction::Inject(own) if std::ptr::eq(own, injections[nth])))
                && later.next().is_some_and(|step| matches!(step.unmarked(), Instruction::Until(..)));
            // If the script has stopped waiting before the system has refused any request, the action may
            // only be slow.
            let has_ended = receipt.has(Source::Retry) || !is_overdue;

            let requests = self.actions.entry(fault.name.to_owned()).or_default();
            if receipt.outcome == Outcome::Installed {
                requests.succeeded += 1;
            } else if is_healthy && is_awaited && has_ended {
                requests.failed += 1;
                let seen = receipt.evidence.iter().rev().find(|seen| seen.source == Source::Response);
                requests.example =
                    printable(seen.or(receipt.evidence.last()).map_or("", |seen| &seen.seen), 200);
            }
        }
    }

    /// Adds the coverage of other runs.
    pub(crate) fn add(&mut self, other: &Self) {
        self.disk_uses.extend(other.disk_uses.iter().cloned());
        // A store that invents a new name for each file must not fill the history of the nights.
        while self.disk_uses.len() > DISK_USES_MAX {
            self.disk_uses.pop_last();
        }
        for (name, more) in &other.combinations {
            let visits = self.combinations.entry(name.clone()).or_default();
            visits.attempts += more.attempts;
            visits.occurred += more.occurred;
            visits.covered += more.covered;
            visits.cpu_ms += more.cpu_ms;
        }
        for (counter, levels) in &other.by_load_level {
            for (level, more) in levels {
                let own = self.by_load_level.entry(counter.clone()).or_default().entry(*level).or_default();
                *own = (own.0 + more.0, own.1 + more.1);
            }
        }
        for (fault, more) in &other.actions {
            let requests = self.actions.entry(fault.clone()).or_default();
            requests.succeeded += more.succeeded;
            requests.failed += more.failed;
            requests.example = requests.example.clone().max(more.example.clone());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.combinations.is_empty()
    }

    pub(crate) fn visits(&self, combination: &str) -> Visits {
        self.combinations.get(combination).copied().unwrap_or_default()
    }

    pub(super) fn attempts(&self, combination: &str) -> u64 {
        self.visits(combination).attempts
    }

    /// Whether a run has shown this combination.
    pub(crate) fn is_covered(&self, combination: &str) -> bool {
        self.visits(combination).covered > 0
    }

    /// The load level for the next script that must raise `counter`: the lowest that is untried, or has
    /// worked in at least a third of its scripts. `None` if all levels have failed.
    pub(super) fn load_level(&self, counter: &str) -> Option<usize> {
        let tried = |level| self.by_load_level.get(counter)?.get(&level).copied();
        (0..load_levels()).find(|&level| tried(level).is_none_or(|(ended, risen)| 3 * risen >= ended))
    }

    /// Describes each action that a healthy cluster has always refused. Either the system or its description
    /// is broken.
    pub(crate) fn broken_actions(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (fault, Requests { succeeded, failed, example }) in &self.actions {
            if *succeeded == 0 && *failed >= FAILURES_MIN {
                lines
                    .push(format!("{fault} failed in all {failed} attempts on a healthy cluster: {example}"));
            }
        }
        lines
    }
}

/// Groups the fault events of the history by script.
fn script_records<'a>(schedule: &Schedule, evidence: &'a Evidence) -> Vec<ScriptRecord<'a>> {
    // The history numbers injections across the whole schedule. Map each number to its script and its index
    // in that script.
    let mut places = Vec::new();
    for (position, script) in schedule.0.iter().enumerate() {
        places.extend((0..script.injections().count()).map(|nth| (position, nth)));
    }

    let begun: Vec<_> = script::by_script(&evidence.history).collect();
    let mut records: Vec<_> = schedule.0.iter().map(|_| ScriptRecord::default()).collect();
    for (record, entries) in records.iter_mut().zip(&begun) {
        record.has_left_script = script::steps(entries).any(|(_, step)| step.has_left_script());
    }

    for (_, event) in evidence.history.incidents() {
        let Event::Fault { time, began, injection: Some(number), action, receipt, .. } = event else {
            continue;
        };
        let Some(&(position, nth)) = places.get(*number) else { continue };
        // The injections of a script that never began have receipts too.
        let Some(entries) = begun.get(position) else { continue };

        let record = &mut records[position];
        record.period = Some((record.period.map_or(*began, |(first, _)| first.min(*began)), *time));
        if *action == FaultAction::Inject {
            record.receipts.push(Injected {
                nth,
                receipt,
                is_overdue: has_given_up(entries, *began..=*time),
            });
        }
    }
    records
}

/// Whether an optional wait has timed out in this period.
fn has_given_up(entries: &[ScriptEntry], period: RangeInclusive<Time>) -> bool {
    script::steps(entries).any(|(entry, step)| {
        step.kind == StepKind::Until
            && step.is_optional
            && step.failure().is_some()
            && period.contains(&entry.time)
    })
}
