//! Reads the failures of one run from its record: their violations, the faults before each, and a plan that
//! tries to provoke them again.

use std::collections::BTreeMap;
use std::time::SystemTime;

use checkers::explain::narrative::StoryLine;
use checkers::finding::ViolationKind;
use checkers::{Finding, LINEARIZABLE, UnknownReason, Verdict};
use evidence::history::{
    Event, ExitIntent, FaultAction, History, NodeId, Outcome, RunStage, Time, write_line,
};
use evidence::timeline::leadership_intervals;
use evidence::{Evidence, Topology};
use nemesis::faults::Fault;
use nemesis::script::{Injection, Instruction, Schedule};
use nemesis::targets::Target;
use systems::error::{Error, Result};
use systems::program::sha256_of;

use super::scenario::{Candidate, FailedSteps};
use crate::failures::{FaultNames, Occurrence, SavedViolation, SymptomKey};
use crate::plan::{Plan, SHARED_TEST, Sharer, settings, shared};
use crate::results::argument::Record;
use crate::results::findings::read_findings;
use crate::results::run_dir::{RunDir, date};
use crate::results::symptom::{
    Background, Sighting, Symptom, SymptomKind, backgrounds, consequence_groups, system_of,
};

/// How many times a replay in real time repeats the script that failed. One execution hits a narrow timing
/// window only occasionally.
const REPETITIONS: usize = 8;

/// An occurrence, with what shrinking needs to know about its run.
#[derive(Clone, Debug)]
pub(crate) struct RunOccurrence {
    pub occurrence: Occurrence,
    /// Its first violation, as the checker has reported it.
    pub symptom: Symptom,
    /// The recorded plan, adjusted to make this failure more likely.
    pub plan: Plan,
    /// The index of the last injection that began before the failure was proven.
    pub injection: Option<usize>,
    /// When its first violation was proven.
    pub proven: Option<Time>,
    /// Whether its run stopped early at a violation of linearizability. The runs that shrink it then do so
    /// too, which saves time.
    pub ends_early: bool,
}

impl RunOccurrence {
    /// Returns the failures of a run, one for each group of related symptoms. It omits noise, and the
    /// symptoms for which `counts` does not hold.
    pub(crate) fn all(
        run: &RunDir,
        findings: &[Finding],
        counts: &dyn Fn(&Symptom) -> bool,
    ) -> Result<Vec<Self>> {
        if !consequence_groups(findings).iter().flatten().any(|observed| counts(&observed.symptom)) {
            return Ok(Vec::new());
        }
        Self::in_record(&Record::from_run(run)?, findings, counts)
    }

    /// Returns the failure of a run that consists of the violation or unexpected exit with a symptom like
    /// `sought`.
    pub(crate) fn find(run: &RunDir, sought: &SymptomKey) -> Result<Option<Self>> {
        let counts = |symptom: &Symptom| {
            symptom.is_of_system() && sought.is_same_damage(&SymptomKey::from_symptom(symptom))
        };
        Ok(Self::all(run, &read_findings(run.path())?.findings, &counts)?.into_iter().next())
    }

    /// Like [`all`](Self::all), for any record that has a plan.
    pub(crate) fn in_record(
        record: &Record,
        findings: &[Finding],
        counts: &dyn Fn(&Symptom) -> bool,
    ) -> Result<Vec<Self>> {
        let recorded = record.plan_to_run()?;
        let evidence = &record.evidence;
        let backgrounds = backgrounds(evidence, findings);
        let mut doubts = findings.iter().flat_map(|finding| &finding.doubts);
        let is_incomplete = doubts.any(|doubt| doubt.reason == UnknownReason::Incomplete);
        let source = RunIdentity::from_record(record);
        let mut all = Vec::new();
        for mut symptoms in consequence_groups(findings) {
            symptoms.retain(|observed| counts(&observed.symptom));
            let Some(Sighting { symptom, period, .. }) = symptoms.first().cloned() else { continue };
            let mut violations = violations(symptoms.clone(), evidence, &backgrounds);
            for violation in &mut violations {
                let sharers = suspects(&violation.symptom, &symptoms, recorded, evidence);
                violation.suspects = sharers.iter().map(|sharer| sharer.case.clone()).collect();
            }
            let sharer = suspects(&violations[0].symptom, &symptoms, recorded, evidence).last();

            // A symptom begins at `onset`, and the history proves it at `proof`, which may be much later, as
            // for a lost write. Any fault before `proof` may be a cause. The likely ones are those from the
            // script that ran at `onset` onward.
            let (onset, proof) = period.unwrap_or((0, Time::MAX));
            let script_of = |number: &usize| recorded.schedule.script_of(*number);
            let first_script = injections(evidence, onset).keys().last().and_then(script_of);
            let mut recent = injections(evidence, proof);
            let injection = recent.keys().last().copied();
            recent.retain(|number, _| script_of(number) >= first_script);
            let goals = recent.keys().filter_map(|number| recorded.search.get(script_of(number)?));
            let combinations = goals.map(|goal| goal.combination.clone()).collect();
            let mut faults = &recent.into_values().collect::<FaultNames>() & &violations[0].faults;
            if faults.is_empty() {
                faults.clone_from(&violations[0].faults);
            }

            let mut plan = targeted(recorded, evidence, injection);
            if let Some(sharer) = sharer {
                plan.test = Some(format!("{SHARED_TEST}{}", sharer.test));
                plan.sharers.clear();
            }
            let mut candidate = Candidate::new(&plan, symptom.is_assertion());
            // A search goes on if a step fails, and with its settings, that step may never succeed.
            if !plan.expectations.every_step {
                candidate.waive(&FailedSteps::new(&evidence.history));
            }
            all.push(Self {
                occurrence: Occurrence {
                    combinations,
                    case: sharer.map(|sharer| sharer.case.clone()).unwrap_or_default(),
                    is_shared: plan.is_shared(),
                    awaits: violations.iter().flat_map(|violation| violation.suspects.clone()).collect(),
                    ..occurrence(&plan, &source, violations, faults, &candidate)
                },
                injection,
                proven: period.map(|(_, proven)| proven),
                ends_early: is_incomplete && symptom.checker == LINEARIZABLE.name,
                plan,
                symptom,
            });
        }
        Ok(all)
    }
}

/// Returns the test of a shared run during which this damage has first shown. The final reads prove a lost
/// write only after the last test, but the reads after each test notice it. A doubt without a time may come
/// from any test.
fn suspects<'a>(
    symptom: &SymptomKey,
    sightings: &[Sighting],
    plan: &'a Plan,
    evidence: &Evidence,
) -> &'a [Sharer] {
    let mut proofs = Vec::new();
    for sighting in sightings {
        if let Some((_, proven)) = sighting.period
            && symptom.is_same_damage(&SymptomKey::from_symptom(&sighting.symptom))
        {
            proofs.push(proven);
        }
    }

    let Some(first_proof) = proofs.into_iter().min() else {
        return shared::begun_until(plan, &evidence.history, Time::MAX);
    };
    let begun = shared::begun_until(plan, &evidence.history, first_proof);
    &begun[begun.len().saturating_sub(1)..]
}

/// Returns the occurrences of a run that has ended with an error, and so has no verdict. `plan` serves if it
/// left no record.
pub(crate) fn of_error(error: &Error, plan: &Plan) -> Vec<Occurrence> {
    let record = error.run.as_ref().and_then(|run| Record::from_run(&RunDir::open(run).ok()?).ok());
    let mut all = Vec::new();
    let mut has_booted = true;
    if let Some(record) = &record {
        has_booted = record.evidence.history.stage_start(RunStage::Drive).is_some();
        let findings = read_findings(&record.path).map(|found| found.findings).unwrap_or_default();
        let exits = RunOccurrence::in_record(record, &findings, &Symptom::is_of_system);
        all.extend(exits.into_iter().flatten().map(|failure| failure.occurrence));
    }

    // If a node has exited, its message says why the boot has failed.
    if has_booted || all.is_empty() {
        let symptom = SymptomKey::from_error(has_booted);
        let violation =
            SavedViolation { title: symptom.title(), symptom, is_doubt: true, ..SavedViolation::default() };
        let plan = record.as_ref().and_then(|record| record.plan.as_ref()).unwrap_or(plan);
        let source = record.as_ref().map_or_else(RunIdentity::without_record, RunIdentity::from_record);
        all.push(occurrence(plan, &source, vec![violation], FaultNames::new(), &Candidate::new(plan, false)));
    }

    // The last occurrence carries the message and the help of the error.
    let last = &mut all.last_mut().expect("the error or an exit was added").violations[0];
    let exit = std::mem::replace(&mut last.summary, error.message.clone());
    let note = if exit.is_empty() { "the report has the details of this error".to_owned() } else { exit };
    last.story = vec![StoryLine::Note(note)];
    last.circumstances.extend(error.help.iter().flat_map(|help| help.lines()).map(str::to_owned));
    all
}

/// Returns a digest of the header and the events of a history. It leaves out the plan, which has the paths
/// of one machine, and the appendix, which a run that was killed gets only later.
pub(crate) fn history_digest(history: &History) -> String {
    let mut text = history.header().to_lasting_line();
    text.extend(history.to_events().iter().map(write_line));
    sha256_of(text.as_bytes())[..16].to_owned()
}

/// What tells one run from another.
struct RunIdentity {
    /// The same for all copies of its history, and so also for a stepped run that repeats it exactly.
    history: String,
    /// Differs for each of them, so that a series counts each run.
    place: String,
}

impl RunIdentity {
    fn from_record(record: &Record) -> Self {
        // `results/latest` and `bug.jsonl` stand for another run every day.
        let path = record.path.canonicalize().unwrap_or_else(|_| record.path.clone());
        Self { history: history_digest(&record.evidence.history), place: path.display().to_string() }
    }

    fn without_record() -> Self {
        let now = format!("{:?}", SystemTime::now());
        Self { history: now.clone(), place: now }
    }
}

fn occurrence(
    plan: &Plan,
    RunIdentity { history, place }: &RunIdentity,
    violations: Vec<SavedViolation>,
    faults: FaultNames,
    candidate: &Candidate,
) -> Occurrence {
    Occurrence {
        id: sha256_of(format!("{place} {history} {}", violations[0].symptom).as_bytes())[..16].to_owned(),
        history: history.clone(),
        system: system_of(plan),
        night: date(SystemTime::now()),
        seed: plan.seed,
        settings: settings::all(plan),
        fixed: settings::own_fixed(plan),
        reproduction: candidate.reproduction(plan, &faults),
        faults,
        violations,
        ..Occurrence::default()
    }
}

/// Returns one violation for each distinct kind and message.
fn violations(
    symptoms: Vec<Sighting>,
    evidence: &Evidence,
    backgrounds: &BTreeMap<Symptom, Background>,
) -> Vec<SavedViolation> {
    let mut violations = Vec::<SavedViolation>::new();
    for Sighting { symptom, title, text, nodes, period } in symptoms {
        let saved = SymptomKey::from_symptom(&symptom);
        let faults = faults_before(evidence, period.map_or(Time::MAX, |(_, proof)| proof));

        // Two checkers can report one kind. A rule must match the earlier report too.
        if let Some(known) = violations.iter_mut().find(|known| known.symptom == saved) {
            known.faults = &known.faults & &faults;
            continue;
        }

        let Background { story, circumstances, hint, is_in_ending } =
            backgrounds.get(&symptom).cloned().unwrap_or_default();
        violations.push(SavedViolation {
            symptom: saved,
            is_doubt: symptom.verdict() == Verdict::Unknown,
            is_named_by_message: is_named_by_message(&symptom, evidence),
            faults,
            is_panic: symptom.kind == SymptomKind::Violation(ViolationKind::NodePanicked),
            title,
            summary: text,
            story,
            circumstances,
            hint,
            is_in_ending,
            nodes,
            ..SavedViolation::default()
        });
    }

    violations
}

/// Whether it is a doubt, a crash with a message, or the outage after an exit, which is reported by itself. A
/// node that dies silently has only its exit status in the symptom, and any segmentation fault has the same.
fn is_named_by_message(symptom: &Symptom, evidence: &Evidence) -> bool {
    let SymptomKind::Violation(kind) = symptom.kind else { return true };
    let is_silent = evidence.history.incidents().iter().any(|(_, event)| {
        matches!(event, Event::UnexpectedExit { status: end, .. } | Event::ChildCrash { text: end, .. } if *end == symptom.identity)
    });
    (symptom.checker == checkers::CRASHES.name || kind.is_lack_of_progress())
        && !symptom.identity.is_empty()
        && !is_silent
}

/// Returns the faults whose receipts prove that they took effect by this time.
///
/// A bug in restarts shows under every fault that ends a process, and shrinks to `kill`. So a fault also
/// counts as `kill`, `power-loss` or `partition` if its recorded effect includes theirs.
pub(crate) fn faults_before(evidence: &Evidence, until: Time) -> FaultNames {
    let mut names = Vec::new();
    for (_, event) in evidence.history.incidents() {
        match event {
            Event::Fault { began, time, fault, action: FaultAction::Inject, receipt, effect, .. }
                if receipt.outcome == Outcome::Installed =>
            {
                let has_killed = !effect.down.is_empty();
                // A crash point is only armed when its fault begins. The receipt comes with the crash.
                let is_crash_point = has_killed && nemesis::faults::find(fault).is_ok_and(has_ordinal);
                if until < if is_crash_point { *time } else { *began } {
                    continue;
                }

                names.push(fault.as_str());
                if has_killed {
                    names.push("kill");
                }
                if has_killed && !effect.lost_unsynced.is_empty() {
                    names.push("power-loss");
                }
                if !effect.cut.is_empty() {
                    names.push("partition");
                }
            }
            // A disk error ends a process by making it exit.
            Event::UnexpectedExit { time, intent: Some(ExitIntent::DiskError), .. } if *time <= until => {
                names.push("kill");
            }
            _ => {}
        }
    }

    names.into_iter().map(str::to_owned).collect()
}

/// Whether a fault waits for the nth operation of a node.
pub(super) fn has_ordinal(fault: &Fault) -> bool {
    fault.params.iter().any(|param| param.name == "nth")
}

/// Returns the faults that began by this time and were not skipped, by their index in the schedule.
fn injections(evidence: &Evidence, until: Time) -> BTreeMap<usize, String> {
    let mut all = BTreeMap::new();
    for (_, event) in evidence.history.incidents() {
        if let Event::Fault {
            began,
            fault,
            action: FaultAction::Inject,
            receipt,
            injection: Some(number),
            ..
        } = event
            && receipt.outcome != Outcome::Skipped
            && *began <= until
        {
            all.insert(*number, fault.clone());
        }
    }
    all
}

/// Adjusts the plan of a run so that it is more likely to reproduce a failure that came after this injection.
/// The scripts before the failure stay, the one that failed is repeated, and the later ones are dropped.
fn targeted(recorded: &Plan, evidence: &Evidence, injection: Option<usize>) -> Plan {
    let mut plan = Plan { schedule: with_recorded_roles(recorded, evidence), ..recorded.clone() };
    // Only a sequence of drawn scripts is changed. A named scenario has expectations about its whole run.
    // Random faults begin at any time, so their whole schedule offers as many chances as a repetition would.
    let is_drawn = plan.scenario.is_none() && plan.deadline_ms.is_none() && plan.schedule.0.len() > 1;
    if is_drawn && let Some(failed) = plan.schedule.script_of(injection.unwrap_or(0)) {
        let script = plan.schedule.0[failed].clone();
        let times = if plan.stepped || script.late_founder().is_some() { 1 } else { REPETITIONS };
        plan.schedule.0.splice(failed.., vec![script; times]);
        return crate::plan::recorded::with_changed_scripts(plan);
    }
    plan
}

/// Returns the schedule of a run with its random targets narrowed: each hits the same group as in that run,
/// and includes the leader if and only if it did then. Node names would not do, because the next run may
/// elect other leaders.
fn with_recorded_roles(plan: &Plan, evidence: &Evidence) -> Schedule {
    // First, classify each recorded injection by the nodes that it hit.
    let topology = plan.topology();
    let leaders = leadership_intervals(evidence);
    let mut recorded = BTreeMap::new();
    for (_, event) in evidence.history.incidents() {
        let Event::Fault { began, action: FaultAction::Inject, injection: Some(number), nodes, .. } = event
        else {
            continue;
        };
        let leader = leaders.iter().rfind(|leader| leader.touches(*began, *began)).map(|leader| leader.node);
        recorded.extend(target_of(nodes, leader, &topology).map(|target| (*number, target)));
    }

    // Then rewrite the random targets. The history numbers injections in the order of the schedule.
    let mut schedule = plan.schedule.clone();
    let mut numbers = 0..;
    for script in &mut schedule.0 {
        let mut roles = std::mem::take(&mut script.roles);
        for step in script.steps_mut() {
            let Instruction::Inject(Injection { target, .. }) = step else { continue };
            let target = match target {
                Target::Role(name) => roles.get_mut(name).expect("the plan has been checked"),
                other => other,
            };
            if let Some(known) = numbers.next().and_then(|number| recorded.remove(&number))
                && matches!(target, Target::One | Target::Minority | Target::Majority)
            {
                *target = known;
            }
        }
        script.roles = roles;
    }

    schedule
}

/// Returns the target that chooses nodes like these, if there is one.
fn target_of(nodes: &[NodeId], leader: Option<NodeId>, topology: &Topology) -> Option<Target> {
    let group = topology.group_of(*nodes.first()?)?;
    let has_leader = leader.is_some_and(|leader| nodes.contains(&leader));
    // `followers` would choose among the members of all groups, and never a node that is not a member.
    let is_further = topology.0.first() != Some(group);
    if is_further && !has_leader && nodes.iter().all(|node| group.nodes.contains(node)) {
        let parts = [Target::One, Target::Minority, Target::Majority, Target::All];
        let part = parts.into_iter().find(|part| part.count(group.nodes.len()) == nodes.len())?;
        return Some(Target::InGroup(part.into(), group.name.clone()));
    }
    let members = topology.members();
    if leader.is_none() || !nodes.iter().all(|node| members.contains(node)) {
        return None;
    }
    Some(match (has_leader, nodes.len()) {
        (true, 1) => Target::Leader,
        (true, size) => Target::LeaderAnd(size - 1),
        (false, size) => Target::SomeFollowers(size),
    })
}

#[cfg(test)]
mod tests {
    use evidence::NodeGroup;

    use super::*;

    #[test]
    fn a_random_target_is_narrowed_to_the_group_and_the_role_that_it_hit() {
        let nodes = |numbers: &[u16]| numbers.iter().copied().map(NodeId).collect::<Vec<_>>();
        let group = |name: &str, numbers: &[u16], is_member| NodeGroup {
            name: name.to_owned(),
            nodes: nodes(numbers),
            is_member,
            votes: true,
            serves: true,
            spare: None,
        };
        let topology = Topology(vec![
            group("main", &[1, 2], true),
            group("witness", &[3], true),
            group("etcd", &[4, 5, 6], false),
        ]);
        for (hit, leader, expected) in [
            (&[1][..], Some(1), Some("leader")),
            (&[2], Some(1), Some("followers-1")),
            (&[1, 3], Some(1), Some("leader+1")),
            (&[3], Some(1), Some("one-of-witness")),
            (&[3], Some(3), Some("leader")),
            (&[4], Some(1), Some("one-of-etcd")),
            (&[4, 6], None, Some("majority-of-etcd")),
            (&[1, 4], Some(1), None),
            (&[2], None, None),
        ] {
            let target = target_of(&nodes(hit), leader.map(NodeId), &topology);
            assert_eq!(target.map(|target| target.to_string()).as_deref(), expected, "{hit:?}");
        }
    }
}
