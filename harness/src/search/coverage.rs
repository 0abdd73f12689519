//! What the scripts of a search have really done, by the record of their run.
//!
//! A script can miss its aim in many ways: the crash point never comes, the system needs no snapshot, or a failure ends the run
//! first. So a combination is covered only if the receipt of its fault says *installed*, and the counter of its phase has risen
//! between the first fault of its script and that of the next one.

use std::collections::{BTreeMap, BTreeSet};

use checkers::Evidence;
use checkers::history::{Event, FaultPhase, Outcome, Phase, Receipt, Source, Time};
use checkers::log_lines::printable;
use checkers::timeline::Timeline;
use nemesis::faults::Needs;
use nemesis::script::{Injection, Schedule, Script, Step};
use serde::{Deserialize, Serialize};

use super::space::efforts;

/// An action that has failed this often on a healthy cluster, and never succeeded, is broken.
const FAILURES_MIN: u64 = 2;

/// What one script of a plan is meant to cover. The plan of a search has one for each script but its endings, in the same order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    /// The name of the combination.
    pub combination: String,
    /// The number of its earlier visits, which has decided the victim, the settings and the point.
    pub visit: u64,
    /// The position of its load, if the first of its counters decides about that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effort: Option<usize>,
    /// The fault of the combination; `None` for a named scenario.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<String>,
    /// The positions of the injections in the script that must be installed. At least one always must.
    pub injections: Vec<usize>,
    /// The counters that must rise.
    pub counters: Vec<String>,
    /// Whether the logs of the system can show the phase.
    pub is_provable: bool,
}

/// What some runs of a search have covered. It adds up in any order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// The combinations whose script has begun, by name.
    pub combinations: BTreeMap<String, Visits>,
    /// For each counter that depends on the load, and each effort: the scripts that have ended, and those in which it rose.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    efforts: BTreeMap<String, BTreeMap<usize, (u64, u64)>>,
    /// The requests of an operator to a healthy cluster, by fault.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    actions: BTreeMap<String, Requests>,
}

/// The scripts of one combination that have begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Visits {
    /// All of them.
    pub attempts: u64,
    /// Those in which its phase has occurred, and those in which its fault was installed too.
    pub occurred: u64,
    /// See `occurred`.
    pub covered: u64,
    /// Their part of the processor time of their runs, in milliseconds.
    pub cpu_ms: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Requests {
    succeeded: u64,
    failed: u64,
    /// Why one has failed.
    example: String,
}

/// The records of the nemesis for one script.
#[derive(Default)]
struct ScriptRecord<'a> {
    /// The start of its first fault, and the time of its last record. `None` if the script has not begun.
    period: Option<(Time, Time)>,
    /// The receipts of its injections, each with its position in the script, in the order of their times.
    receipts: Vec<(usize, &'a Receipt)>,
}

impl Coverage {
    /// Judges the `attempts` of a run with this schedule and workload, which has used `cpu_s` of a processor.
    pub fn of_run(
        attempts: &[Attempt],
        schedule: &Schedule,
        workload: &str,
        evidence: &Evidence,
        cpu_s: f64,
    ) -> Self {
        let mut coverage = Self::default();
        if attempts.is_empty() {
            return coverage;
        }
        let history = &evidence.history;
        let records = script_records(schedule, evidence);
        let recovery = history.phase_start(Phase::Recovery);
        let final_reads = history.phase_start(Phase::FinalReads).unwrap_or(history.last_time());

        // A script lasts until the first fault of the next one, because its victim may still be catching up after the heal.
        let mut windows = Vec::new();
        let mut previous_end = history.phase_start(Phase::Drive).unwrap_or(0);
        for (position, script) in schedule.0.iter().enumerate().take(attempts.len()) {
            let Some((first_fault, end)) = records[position].period else { break };
            let has_prelude = !matches!(script.steps.first(), Some(Step::Inject(_)));
            let next =
                records.get(position + 1).and_then(|next| next.period).map(|(first_fault, _)| first_fault);
            windows.push((if has_prelude { previous_end } else { first_fault }, next.unwrap_or(final_reads)));
            let visits = coverage.combinations.entry(attempts[position].combination.clone()).or_default();
            visits.cpu_ms += (cpu_s * 1000.0 * end.saturating_sub(previous_end) as f64
                / history.last_time().max(1) as f64) as u64;
            previous_end = end;
        }
        let counts = Timeline::counts_at(
            evidence,
            &BTreeSet::from_iter(windows.iter().flat_map(|&(from, until)| [from, until])),
        );

        for (position, (attempt, (from, until))) in attempts.iter().zip(&windows).enumerate() {
            let receipts = &records[position].receipts;
            let installed = BTreeSet::from_iter(
                receipts
                    .iter()
                    .filter(|(_, receipt)| receipt.outcome == Outcome::Installed)
                    .map(|(nth, _)| *nth),
            );
            let is_installed =
                !installed.is_empty() && attempt.injections.iter().all(|nth| installed.contains(nth));
            let has_risen = |counter: &String| {
                checkers::Counter::find(counter).is_some_and(|counter| {
                    counts[until].get(counter.name, None) > counts[from].get(counter.name, None)
                })
            };
            // Without a counter, only the faults show the phase.
            let has_occurred = attempt.is_provable
                && attempt.counters.iter().all(has_risen)
                && (is_installed || !attempt.counters.is_empty());
            let is_covered = has_occurred && is_installed;
            coverage.count(&attempt.combination, has_occurred, is_covered);

            // The same fault has also met the workload of the run, unless the script has sent the clients away.
            let has_clients =
                schedule.0[position].injections().all(|other| other.fault.name != "partition-clients");
            if let Some(fault) = attempt
                .fault
                .as_ref()
                .filter(|_| is_installed && has_clients && has_risen(&"answers".to_owned()))
            {
                let name = format!("{workload}+{fault}");
                if name != attempt.combination {
                    coverage.count(&name, true, true);
                }
            }
            // A script that the end of its run has cut short says nothing about the load or the action.
            if position + 1 == windows.len() && recovery.is_none() {
                continue;
            }
            if let (Some(effort), Some(counter)) = (attempt.effort, attempt.counters.first()) {
                let (ended, risen) =
                    coverage.efforts.entry(counter.clone()).or_default().entry(effort).or_default();
                *ended += 1;
                *risen += u64::from(has_occurred);
            }
            coverage.count_action(&schedule.0[position], receipts);
        }
        coverage
    }

    /// Counts attempts that could not begin, so that a search goes on to others.
    pub(crate) fn of_prevented(attempts: &[Attempt]) -> Self {
        let mut coverage = Self::default();
        for attempt in attempts {
            coverage.count(&attempt.combination, false, false);
        }
        coverage
    }

    fn count(&mut self, combination: &str, has_occurred: bool, is_covered: bool) {
        let visits = self.combinations.entry(combination.to_owned()).or_default();
        visits.attempts += 1;
        visits.occurred += u64::from(has_occurred);
        visits.covered += u64::from(is_covered);
    }

    /// Counts the requests of an operator in a script. A failure counts only if the cluster was healthy until the request had ended.
    fn count_action(&mut self, script: &Script, receipts: &[(usize, &Receipt)]) {
        let injections = Vec::from_iter(script.injections());
        // Compactions in the background disturb nobody.
        let first_disturbing =
            injections.iter().position(|injection| injection.fault.needs != Needs::Compaction);
        for (order, &(nth, receipt)) in receipts.iter().enumerate() {
            let Injection { fault, params, .. } = injections[nth];
            let is_request = matches!(
                fault.needs,
                Needs::Membership | Needs::Compaction | Needs::Defragmentation | Needs::Copies
            );
            let may_fail = params.optional_word("expect").is_some() || params.optional_word("ask").is_some();
            if !is_request || may_fail {
                continue;
            }
            let is_healthy = first_disturbing.is_none_or(|first| nth <= first)
                && receipts[..order].iter().all(|(earlier, _)| *earlier < nth);
            // A later fault that has no receipt yet may be in force too, unless the script waits for this one.
            let mut later = script.steps.iter().filter(|step| !matches!(step, Step::Wait(_)));
            let is_awaited = later
                .any(|step| matches!(step, Step::Inject(own) if std::ptr::eq(own, injections[nth])))
                && later.next().is_some_and(|step| matches!(step.unmarked(), Step::Until(..)));
            // If the script has stopped waiting for the first request, the action may only be slow.
            let has = |source| receipt.evidence.iter().any(|seen| seen.source == source);
            let has_ended = has(Source::Retry) || !has(Source::Waived);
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
    pub fn add(&mut self, other: &Self) {
        for (name, more) in &other.combinations {
            let visits = self.combinations.entry(name.clone()).or_default();
            visits.attempts += more.attempts;
            visits.occurred += more.occurred;
            visits.covered += more.covered;
            visits.cpu_ms += more.cpu_ms;
        }
        for (counter, efforts) in &other.efforts {
            for (effort, more) in efforts {
                let own = self.efforts.entry(counter.clone()).or_default().entry(*effort).or_default();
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
    pub fn is_covered(&self, combination: &str) -> bool {
        self.visits(combination).covered > 0
    }

    /// The least effort that has not been tried, or has made the counter rise in a third of its scripts. `None` if none has.
    pub(super) fn effort(&self, counter: &str) -> Option<usize> {
        let tried = |effort| self.efforts.get(counter)?.get(&effort).copied();
        (0..efforts()).find(|&effort| tried(effort).is_none_or(|(ended, risen)| 3 * risen >= ended))
    }

    /// Describes each action that a healthy cluster has always refused. Either the system or its description is broken.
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

/// Sorts the records of the nemesis by their scripts.
fn script_records<'a>(schedule: &Schedule, evidence: &'a Evidence) -> Vec<ScriptRecord<'a>> {
    let mut places = Vec::new();
    for (position, script) in schedule.0.iter().enumerate() {
        places.extend((0..script.injections().count()).map(|nth| (position, nth)));
    }
    let mut records = Vec::from_iter(schedule.0.iter().map(|_| ScriptRecord::default()));
    for (_, event) in evidence.history.incidents() {
        let Event::Fault { time, began, injection: Some(number), phase, receipt, .. } = event else {
            continue;
        };
        let Some(&(position, nth)) = places.get(*number) else { continue };
        let record = &mut records[position];
        // The injections of a script that never began have receipts too, but none has this mark.
        if receipt.evidence.iter().any(|seen| seen.source == Source::Trigger) {
            record.period = Some((*began, *time));
        }
        record.period = record.period.map(|(first, _)| (first.min(*began), *time));
        if *phase == FaultPhase::Inject {
            record.receipts.push((nth, receipt));
        }
    }
    records
}
