//! The edits with which the shrinker makes a scenario smaller.
//!
//! Nothing here starts a run. The invariant: an edit changes only the faults, the waits, the size of the
//! cluster and what a search draws, never what the system promises, so a violation in a smaller candidate is
//! still a bug.

use evidence::text::joined;
use nemesis::faults::{FAULTS, KILL, POWER_LOSS};
use nemesis::script::{Condition, Injection, Instruction, Schedule, Script, StepCommand};
use nemesis::targets::Target;
use serde::{Deserialize, Serialize};
use systems::System;

use crate::plan::is_small_limit;
use crate::reproduce::scenario::Candidate;

/// The minimum for a halved wait, and for the length of a scenario that waits for no event. A shorter run
/// would test too little after the fix.
const WAIT_MIN_MS: u64 = 1000;
/// A script ends with a heal. A wait of this length before it lets the last requests be answered under the
/// fault. No edit removes it, because that would save nothing, and make a failure in those requests rarer.
const LAST_WAIT_MS: u64 = 200;

/// A smaller candidate.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Edit {
    /// For example, `without kill`.
    pub about: String,
    /// The fault that it removes everywhere, if it tests a cause.
    pub removes: Option<String>,
    pub candidate: Candidate,
}

/// Returns all edits: first those that make later runs much cheaper, then those that find the cause, and
/// last those that only make the result easier to read.
pub(super) fn all(candidate: &Candidate, system: &System) -> Vec<Edit> {
    // An `assert` holds only for the exact lines of its scenario. After an edit, a correct system may
    // break it too.
    if !candidate.assertions.is_empty() {
        return Vec::new();
    }
    let limits: Vec<_> = candidate.options.iter().filter(|option| is_small_limit(option, system)).collect();
    // An edit applies to all repetitions of its script.
    let mut scripts = candidate.schedule.0.clone();
    scripts.dedup();

    let mut list = EditList { original: candidate, edits: Vec::new() };
    list.halve_schedule();
    list.keep_one_fault();
    list.remove_workloads();
    list.simplify_cluster(&limits);
    list.weaken_or_remove_faults();
    list.remove_limits(&limits);
    list.remove_lines(&scripts);
    list.simplify_lines(&scripts);
    list.edits
}

/// Lowers the time limit of each `until` to at most `limit_ms`.
pub(super) fn limit_waits(candidate: &mut Candidate, limit_ms: u64) {
    for step in candidate.schedule.steps_mut() {
        let limit_ms = limit_ms.max(WAIT_MIN_MS);
        if let Instruction::Until(condition, own_ms) = step.unmarked()
            && limit_ms < *own_ms
        {
            *step = Instruction::Until(condition.clone(), limit_ms).optional();
        }
    }
}

/// Whether the required step commands of a candidate still come in the situation for which the `original` has
/// them. After a change of the cluster or of an earlier line, such a command might succeed only because of
/// the bug, and no fix could pass the scenario. Only a kill may replace a power loss, as it does in a suite.
pub(super) fn keeps_staging_of(candidate: &Candidate, original: &Candidate) -> bool {
    let has_same_cluster = cluster_of(candidate) == cluster_of(original);
    let originals = steps_with_kills(original);
    for steps in steps_with_kills(candidate) {
        let Some(last) = steps.iter().rposition(|step| matches!(step, Instruction::StepCommand(_))) else {
            continue;
        };
        if !has_same_cluster || !originals.iter().any(|other| other.starts_with(&steps[..=last])) {
            return false;
        }
    }
    true
}

/// Replaces a script in all its repetitions.
fn replace(candidate: &mut Candidate, old: &Script, new: &Script) {
    for script in candidate.schedule.0.iter_mut().filter(|script| *script == old) {
        script.clone_from(new);
    }
}

/// The size and the options of a candidate's cluster.
fn cluster_of(candidate: &Candidate) -> (u16, Vec<&String>) {
    (candidate.nodes, candidate.options.iter().filter(|option| !option.starts_with("workload=")).collect())
}

/// The steps of each script, with a kill in place of each power loss.
fn steps_with_kills(candidate: &Candidate) -> Vec<Vec<Instruction>> {
    let mut schedule = candidate.schedule.clone();
    replace_fault(&mut schedule, POWER_LOSS.name, KILL.name);
    schedule.0.iter().map(Script::written).collect()
}

/// Collects the edits of one candidate, in the order in which they are tried.
struct EditList<'a> {
    original: &'a Candidate,
    edits: Vec<Edit>,
}

impl EditList<'_> {
    /// Adds an edit, unless it changes nothing or leaves too little to test.
    fn add(&mut self, about: String, removes: Option<&String>, change: &dyn Fn(&mut Candidate)) {
        let mut candidate = self.original.clone();
        change(&mut candidate);
        let before = &self.original.schedule;
        let after = &candidate.schedule;
        let is_too_short = !after.0.iter().any(waits_for_event)
            && after.length_ms(0) < WAIT_MIN_MS
            && (after.length_ms(0) < before.length_ms(0) || before.0.iter().any(waits_for_event));
        let tests_enough = !after.0.is_empty() && !is_too_short;
        if candidate != *self.original && tests_enough && keeps_staging_of(&candidate, self.original) {
            self.edits.push(Edit { about, removes: removes.cloned(), candidate });
        }
    }

    fn halve_schedule(&mut self) {
        let original = self.original;
        let scripts = &original.schedule.0;
        // Remove half of the scripts first (Zeller and Hildebrandt, "Simplifying and Isolating
        // Failure-Inducing Input", 2002). The last script stays, because it is the one that failed.
        for part in [0..scripts.len() / 2, scripts.len() / 2..scripts.len().saturating_sub(1)] {
            let about =
                format!("without the scenarios {} to {} of {}", part.start + 1, part.end, scripts.len());
            self.add(about, None, &|edited| drop(edited.schedule.0.drain(part.clone())));
        }
    }

    fn keep_one_fault(&mut self) {
        let original = self.original;
        if original.faults().len() <= 2 {
            return;
        }
        // Most failures need only one kind of fault, probably a late one. Duplicates are harmless, because
        // the shrinker identifies edits by `about` and does not retry a refused one.
        let injections: Vec<_> = original.schedule.injections().collect();
        for name in injections.iter().rev().map(|injection| injection.fault.name) {
            self.add(format!("with only {name}"), None, &|edited| {
                remove_faults(&mut edited.schedule, &|other| other != name);
            });
        }
    }

    fn remove_workloads(&mut self) {
        let original = self.original;
        for (position, option) in original.options.iter().enumerate() {
            let Some(list) = option.strip_prefix("workload=") else { continue };
            let workloads: Vec<_> = list.split('+').collect();
            let with = |names: &[&str]| format!("workload={}", names.join("+"));
            if let [main, _, _, ..] = workloads[..] {
                self.add(format!("with only the workload {main}"), None, &|edited| {
                    edited.options[position] = with(&[main]);
                });
            }
            for name in workloads.iter().skip(1) {
                let others: Vec<_> = workloads.iter().copied().filter(|other| other != name).collect();
                self.add(format!("without the workload {name}"), None, &|edited| {
                    edited.options[position] = with(&others);
                });
            }
        }
    }

    fn simplify_cluster(&mut self, limits: &[&String]) {
        let original = self.original;
        if limits.len() > 1 {
            self.add("with the default limits".to_owned(), None, &|edited| {
                edited.options.retain(|option| !limits.contains(&option));
            });
        }
        // A cluster of 4 nodes tolerates no more crashes than one of 3. Parameters, such as quorums, may be
        // meant for the size.
        if !original.options.iter().any(|option| option.starts_with("param") && !limits.contains(&option)) {
            self.add("on 3 nodes".to_owned(), None, &|edited| edited.nodes = edited.nodes.min(3));
        }
    }

    fn weaken_or_remove_faults(&mut self) {
        let original = self.original;
        for name in &original.faults() {
            if let Some(simpler) = simpler_fault(name) {
                self.add(format!("with {simpler} in place of {name}"), None, &|edited| {
                    replace_fault(&mut edited.schedule, name, simpler);
                });
            }
        }
        for name in &original.faults() {
            self.add(format!("without {name}"), Some(name), &|edited| {
                remove_faults(&mut edited.schedule, &|other| other == name);
            });
        }
    }

    fn remove_limits(&mut self, limits: &[&String]) {
        for &limit in limits {
            self.add(format!("without {limit}"), None, &|edited| {
                edited.options.retain(|option| option != limit);
            });
        }
    }

    /// Removes a whole script, then its halves, then single lines.
    fn remove_lines(&mut self, scripts: &[Script]) {
        for script in scripts {
            self.add(format!("without the scenario {}", script.name), None, &|edited| {
                edited.schedule.0.retain(|other| other != script);
            });
            let written = script.written();
            let has_last_wait = written.last() == Some(&Instruction::Wait(LAST_WAIT_MS));
            let length = written.len() - usize::from(has_last_wait);
            let halves = [0..length / 2, length / 2..length].into_iter().filter(|half| half.len() > 3);
            for part in halves.chain((0..length).map(|position| position..position + 1)) {
                let steps = &written[part.clone()];
                // Number equal lines, so that each edit has its own `about`.
                let nth = written[..part.end].windows(steps.len()).filter(|same| *same == steps).count();
                let nth = if nth > 1 { format!(" number {nth}") } else { String::new() };
                let about = format!("without `{}`{nth} of {}", joined(steps, "; "), script.name);
                let mut shorter = script.clone();
                shorter.remove(part);
                self.add(about, None, &|edited| replace(edited, script, &shorter));
            }
        }
    }

    fn simplify_lines(&mut self, scripts: &[Script]) {
        for script in scripts {
            for (position, step) in script.steps().enumerate() {
                let Some(simpler) = simpler(step) else { continue };
                let about = format!("with `{simpler}`");
                let mut changed = script.clone();
                *changed.steps_mut().nth(position).expect("the copy has the same steps") = simpler;
                self.add(about, None, &|edited| {
                    replace(edited, script, &changed);
                });
            }
        }
    }
}

fn simpler_fault(name: &str) -> Option<&'static str> {
    Some(nemesis::faults::find(name).ok()?.simpler?.name)
}

/// Whether `fault` is `other`, or a stronger variant that does all that `other` does.
pub(crate) fn includes(fault: &str, other: &str) -> bool {
    fault == other || simpler_fault(fault).is_some_and(|simpler| includes(simpler, other))
}

/// Replaces a fault everywhere by a simpler one that it includes, such as `power-loss` by `kill`.
fn replace_fault(schedule: &mut Schedule, old: &str, new: &str) {
    for step in schedule.steps_mut() {
        // Without `hold`, no command can choose the winner of an election. Cut off the leader and wait for
        // any successor instead.
        if old == "hold" && matches!(step.unmarked(), Instruction::StepCommand(StepCommand::Elect { .. })) {
            *step = "optional until successor within 6s".parse().expect("it is a step");
        }
        if let Instruction::Inject(injection) = step
            && injection.fault.name == old
        {
            if old == "hold" {
                injection.target = Target::Leader;
            }
            // The new fault must not lose more data than the old one.
            let params = std::mem::take(&mut injection.params);
            let new = if params.has_word("unsynced", "kept") { "kill" } else { new };
            injection.fault = FAULTS.iter().find(|fault| fault.name == new).expect("it is a fault");
            if let Some(mode) = params.optional_word("mode") {
                // This fails if the simpler fault has no such mode, and then it needs none.
                let _ = injection.params.set(injection.fault.params, "mode", mode);
            }
        }
    }
    remove_faults(schedule, &|name| name == old);
}

/// Removes the faults for whose names `is_meant` holds, with their heals, and with the step commands that
/// need them.
fn remove_faults(schedule: &mut Schedule, is_meant: &dyn Fn(&str) -> bool) {
    for script in &mut schedule.0 {
        script.retain(|step| !step.injection().is_some_and(|injection| is_meant(injection.fault.name)));
        if !script.has_hold() {
            script.retain(|step| step.command().is_none());
        }
    }
}

/// Returns the end of a script, from its last fault on. If that waits for an event, only a short fixed wait
/// is left.
pub(super) fn only_last_fault(script: &Script) -> Option<Script> {
    let last = script.steps().rposition(|step| step.injection().is_some())?;
    let mut end = script.clone();
    end.remove(..last);
    if waits_for_event(&end) {
        end.retain(|step| !matches!(step, Instruction::Wait(_)));
        end.push(Instruction::Wait(LAST_WAIT_MS));
    } else if end.length_ms(0) < WAIT_MIN_MS {
        end.push(Instruction::Wait(WAIT_MIN_MS));
    }
    Some(end)
}

/// Whether a script waits for something that the system does, such as an election.
fn waits_for_event(script: &Script) -> bool {
    script.steps().any(|step| matches!(step.unmarked(), Instruction::Until(Condition::Counted { .. }, _)))
}

/// Returns fewer writes, a shorter wait, or a fault on fewer nodes.
fn simpler(step: &Instruction) -> Option<Instruction> {
    let mut step = step.clone();
    match &mut step {
        Instruction::StepCommand(StepCommand::Write(times @ 2.., _)) => *times /= 2,
        Instruction::Wait(time_ms) if *time_ms >= 2 * WAIT_MIN_MS => *time_ms /= 2,
        Instruction::Inject(Injection {
            target: target @ (Target::LeaderAnd(_) | Target::Minority), ..
        }) => {
            *target = Target::Leader;
        }
        Instruction::Inject(Injection { target: target @ Target::SomeFollowers(2..), .. }) => {
            *target = Target::Follower;
        }
        _ => return None,
    }
    Some(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edits_of(steps: &[&str]) -> Vec<String> {
        let script = Script::new("a", steps.iter().map(|step| step.parse().expect(step)));
        let candidate = Candidate { nodes: 5, schedule: Schedule(vec![script]), ..Candidate::default() };
        let system = systems::find("raft-kv").expect("it is built in");
        all(&candidate, system).into_iter().map(|edit| edit.about).collect()
    }

    #[test]
    fn nothing_changes_before_a_required_command() {
        let has = |edits: &[String], about: &str| edits.iter().any(|edit| edit == about);
        let required = edits_of(&["hold all", "power-loss n1", "deliver all", "elect n2", "wait 5s"]);
        let optional = edits_of(&["hold all", "power-loss n1", "optional elect n2", "wait 5s"]);
        for about in ["without power-loss", "without `power-loss n1` of a", "on 3 nodes"] {
            assert!(!has(&required, about) && has(&optional, about), "{about}: {required:?} {optional:?}");
        }
        assert!(
            has(&required, "with kill in place of power-loss") && has(&required, "without `elect n2` of a")
        );
    }
}
