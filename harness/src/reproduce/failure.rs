//! A failure as a self-contained value: its symptoms, its faults, and the plans that reproduce it. It outlives its run
//! directory.
//!
//! Symptoms alone do not identify a bug: one bug has many, and many bugs lose writes. So a failure also names its faults: at
//! first those that were active, and after shrinking those that it needs.
//!
//! Whether two failures come from one bug can only be estimated. Callers choose among these tests by what a mistake would cost:
//!
//! - [`Failure::is_repeated_by`]: each has the first symptom of the other.
//! - [`Failure::occurs_in`]: the other has its first symptom, perhaps after another one. The shrinker uses it.
//! - [`Failure::resembles`]: their symptoms overlap.
//! - [`Failure::may_explain`]: they resemble each other, and the other run had the faults that this failure needs.
//! - [`Failure::may_share_damage`]: the symptoms differ, but the same corrupted state can cause both.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use checkers::finding::AnomalyKind;
use checkers::history::{Event, FaultPhase, NodeId, Outcome, Source, Time};
use checkers::text::{identity, joined};
use checkers::timeline::leadership_intervals;
use checkers::{Evidence, Finding, LINEARIZABLE, UnknownReason};
use nemesis::script::{Injection, Instruction, Schedule, Script};
use nemesis::target::Target;
use serde::{Deserialize, Serialize};

use super::local::{build_of, selector_of};
use super::rate::Rate;
use crate::error::Result;
use crate::plan::Plan;
use crate::results::record::Record;
use crate::results::run_dir::RunDir;
use crate::results::signature::{Problem, ProblemKind, Signature, failures, story};

/// How many times a replay in real time repeats the script that failed. One execution hits a narrow timing window only
/// occasionally.
const REPETITIONS: usize = 8;

/// The names of some faults, such as `kill`.
pub(crate) type FaultNames = BTreeSet<String>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Failure {
    /// A name for files, which no other failure has.
    pub name: String,
    /// Its system and its first symptom. `summary` describes that symptom in one line, and `nodes` are those that it affects.
    pub signature: Signature,
    pub summary: String,
    pub nodes: Vec<NodeId>,
    /// A few sentences on what had happened to an affected node before.
    pub story: Vec<String>,
    /// The further symptoms.
    pub followed: BTreeSet<Problem>,
    /// The faults of the scripts during which it happened; once it is shrunk, those of the smallest scenario.
    pub faults: FaultNames,
    /// All faults of its run before it; once it is shrunk, the same as `faults`.
    pub preceding: FaultNames,
    /// The files of the affected nodes that had lost unsynced data, without the numbers in their names.
    pub damaged_files: BTreeSet<String>,
    pub shrunk: Option<Shrunk>,
    /// How often `plan` has reproduced it with new randomness.
    pub rate: Rate,
    /// A digest of the programs and the description with which it has last occurred.
    pub build: String,
    /// The values of `--system` and `--binary` that selected these programs.
    pub selector: Vec<String>,
    /// The seed of its run.
    pub seed: u64,
    /// The index of the last injection in `plan` that began before the failure was proven.
    pub injection: Option<usize>,
    /// How long its run had lasted when it was proven, on the clocks of the nodes.
    pub shown_ms: Option<u64>,
    /// Whether its run stopped early at a violation of linearizability. The runs that shrink it then do so too, which saves
    /// time.
    pub ends_early: bool,
    /// The plan that is most likely to reproduce it: the recorded one targeted at this failure, or the shrunk one.
    pub plan: StoredPlan,
    /// The unchanged plan of its run. The saved file of a shrunk failure omits it.
    pub recorded: Option<StoredPlan>,
}

/// The result of shrinking.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Shrunk {
    /// The text of a scenario file, whose first line is the command that runs it.
    pub scenario: String,
    /// The faults of the scenario that are not shown to be necessary, usually because the time ran out.
    pub untested: FaultNames,
}

/// A plan as one line of JSON. It is checked when it is used, so a plan that has become invalid does not hide its failure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StoredPlan(String);

impl StoredPlan {
    pub(crate) fn of(plan: &Plan) -> Self {
        Self(serde_json::to_string(plan).expect("a plan has only string keys"))
    }

    pub(crate) fn read(&self) -> Result<Plan> {
        Plan::parse(&self.0, Path::new("the plan of the failure"))
    }
}

impl Failure {
    /// Returns the failures of a run, one for each group of related symptoms. The first symptom of a failure is the first in
    /// its group for which `counts` holds; a group without one is omitted.
    pub(crate) fn all(
        run: &RunDir,
        findings: &[Finding],
        counts: &dyn Fn(&Problem) -> bool,
    ) -> Result<Vec<Self>> {
        if !failures(findings).iter().flatten().any(|symptom| counts(&symptom.problem)) {
            return Ok(Vec::new());
        }
        Self::in_record(&Record::of_run(run)?, findings, counts)
    }

    /// Like [`all`](Self::all), for any record that has a plan.
    pub(crate) fn in_record(
        record: &Record,
        findings: &[Finding],
        counts: &dyn Fn(&Problem) -> bool,
    ) -> Result<Vec<Self>> {
        let (plan, evidence, groups) = (record.plan_to_run()?, &record.evidence, failures(findings));
        let injected = injected(evidence);
        let mut doubts = findings.iter().flat_map(|finding| &finding.doubts);
        let is_incomplete = doubts.any(|doubt| doubt.reason == UnknownReason::Incomplete);
        let mut all = Vec::new();
        for mut symptoms in groups {
            let Some(position) = symptoms.iter().position(|symptom| counts(&symptom.problem)) else {
                continue;
            };
            let first = symptoms.remove(position);
            // A symptom begins at `onset`, and the history proves it at `proof`, which may be much later, as for a lost write.
            // Any fault before `proof` may be a cause. The likely ones are those from the script that ran at `onset` onward.
            let (onset, proof) = first.period.unwrap_or((0, Time::MAX));
            let before = |time| injected.iter().filter(move |fault| fault.began <= time);
            let last_before = |time| before(time).map(|fault| fault.number).max();
            let first_script = last_before(onset).and_then(|number| plan.schedule.script_of(number));
            let recent = before(proof).filter(|fault| plan.schedule.script_of(fault.number) >= first_script);
            let signature = Signature::of(plan, first.problem);
            all.push(Self {
                name: signature.name_in(&record.path.to_string_lossy()),
                summary: first.text,
                damaged_files: damaged_files(evidence, &first.nodes, proof),
                nodes: first.nodes,
                story: story(evidence, findings, &signature.problem),
                followed: symptoms.into_iter().map(|symptom| symptom.problem).collect(),
                faults: recent.map(|fault| fault.name.clone()).collect(),
                preceding: before(proof).map(|fault| fault.name.clone()).collect(),
                shrunk: None,
                rate: Rate::default(),
                build: build_of(plan),
                selector: selector_of(plan),
                seed: plan.seed,
                injection: last_before(proof),
                shown_ms: first.period.map(|_| proof.div_ceil(1_000_000) * u64::from(plan.speed())),
                ends_early: is_incomplete && signature.problem.checker == LINEARIZABLE.name,
                plan: StoredPlan::of(&targeted(plan, evidence, last_before(proof))),
                recorded: Some(StoredPlan::of(plan)),
                signature,
            });
        }
        Ok(all)
    }

    /// The first symptom, after which the failure is named.
    pub(crate) fn first_symptom(&self) -> &Problem {
        &self.signature.problem
    }

    pub(crate) fn symptoms(&self) -> impl Iterator<Item = &Problem> {
        std::iter::once(self.first_symptom()).chain(&self.followed)
    }

    pub(crate) fn add_symptoms(&mut self, other: &Self) {
        self.followed.extend(other.symptoms().filter(|symptom| **symptom != self.signature.problem).cloned());
    }

    /// Whether it has this symptom, or another form in which a checker may report the same damage.
    fn has(&self, symptom: &Problem) -> bool {
        (self.first_symptom().is_lost_hard_state() && symptom.is_lost_hard_state())
            || symptom.forms().contains(self.first_symptom())
            || self.symptoms().any(|own| own.forms().contains(symptom))
    }

    /// Whether another run has this very failure: each of the two has the first symptom of the other. That excludes a run in
    /// which the symptom is only the consequence of something else.
    pub(crate) fn is_repeated_by(&self, other: &Self) -> bool {
        self.has(other.first_symptom()) && other.has(self.first_symptom())
    }

    /// Whether another failure has the first symptom of this one, at any place. Which symptom of a bug shows first depends on
    /// the run, and on its mode: some checkers apply only to stepped runs.
    pub(crate) fn occurs_in(&self, other: &Self) -> bool {
        let forms = self.first_symptom().forms();
        other.has(self.first_symptom()) || other.symptoms().any(|symptom| forms.contains(symptom))
    }

    /// Whether the symptoms of two failures can come from one bug. Which of them shows first differs between runs. But two
    /// crashes with different messages are not alike just because the same outage follows both.
    pub(crate) fn resembles(&self, other: &Self) -> bool {
        let is_telling =
            |symptom: &Problem| symptom.kind != ProblemKind::Violation(AnomalyKind::StaleReadOrLostWrite);
        let are_anonymous =
            self.first_symptom().identity.is_empty() && other.first_symptom().identity.is_empty();
        // Depending on the concurrent operations, the checker may be unable to classify a lost write, and report a more general
        // anomaly.
        let is_unnamed_loss = |loss: &Self, other: &Self| {
            loss.symptoms().any(|own| own.kind == ProblemKind::Violation(AnomalyKind::LostWrite))
                && matches!(
                    other.first_symptom().kind,
                    ProblemKind::Violation(AnomalyKind::NotLinearizable | AnomalyKind::LostUpdate)
                )
        };
        self.has(other.first_symptom())
            || other.has(self.first_symptom())
            || is_unnamed_loss(self, other)
            || is_unnamed_loss(other, self)
            || (are_anonymous && self.followed.intersection(&other.followed).any(is_telling))
    }

    /// Whether another failure resembles this one, and came after all faults that this one needs.
    pub(crate) fn may_explain(&self, other: &Self) -> bool {
        // The step commands under `hold` only force an order of events, which any other fault can bring about by chance.
        let mut needed = self.needed();
        needed.remove("hold");
        self.resembles(other) && has_all(&other.preceding, &needed)
    }

    /// Whether two failures may be different effects of the same corrupted state, after the tested cause of this one.
    ///
    /// - Which wrong answer corrupted data gives depends on the operations that touch it. For example, a compare-and-set that
    ///   only one replica refuses appears as an aborted read.
    /// - The message with which a node dies after a missing sync depends on the pages that its file has lost.
    ///
    /// This is much weaker than resemblance, so the cause of this failure must be fully tested. Otherwise it would adopt the
    /// plan of the other one, and be declared fixed together with it.
    pub(crate) fn may_share_damage(&self, other: &Self) -> bool {
        let may_cause = |damage: &Self, answer: &Self| {
            damage.symptoms().any(Problem::is_damaged_data)
                && answer.first_symptom().checker == LINEARIZABLE.name
        };
        let may_lack_same_sync = self.needed().iter().any(|fault| includes(fault, "power-loss"))
            && !self.damaged_files.is_disjoint(&other.damaged_files)
            && (self.first_symptom().ends_node() || other.first_symptom().ends_node());
        let verdict = |failure: &Self| failure.symptoms().map(Problem::verdict).max();
        self.untested_fault_count() == 0
            && verdict(self) >= verdict(other)
            && has_all(&other.preceding, &self.needed())
            && (may_cause(self, other) || may_cause(other, self) || may_lack_same_sync)
    }

    /// The faults that it is shown to need: shrinking removed each, and the failure vanished. Empty if it is not shrunk.
    pub(crate) fn needed(&self) -> FaultNames {
        self.shrunk.as_ref().map(|shrunk| &self.faults - &shrunk.untested).unwrap_or_default()
    }

    /// How little is known about its cause: the number of untested faults, or the maximum if it is not shrunk. 0 means fully
    /// tested.
    pub(crate) fn untested_fault_count(&self) -> usize {
        self.shrunk.as_ref().map_or(usize::MAX, |shrunk| shrunk.untested.len())
    }

    /// Says what is known about its faults. Only one without which the failure has vanished is called its cause.
    pub(crate) fn cause(&self) -> String {
        let needed = joined(&Vec::from_iter(self.needed()), " and ");
        let untested = joined(&Vec::from_iter(&self.faults - &self.needed()), ", ");
        match (needed.is_empty(), untested.is_empty()) {
            (true, true) => "needs no fault".to_owned(),
            (false, true) => format!("needs {needed}"),
            (false, false) => format!("needs {needed}; also active: {untested}"),
            (true, false) => format!("cause not tested; active faults: {untested}"),
        }
    }
}

/// Returns the simpler fault that this one includes, as a power loss includes a kill. A bug in restarts shows under every fault
/// that ends a process, and it counts as one failure because all of those shrink to `kill`.
pub(super) fn simpler_fault(name: &str) -> Option<&'static str> {
    match name {
        "disk-crash" | "torn-write" => Some("power-loss"),
        "power-loss" | "stop" | "restart-storm" | "crash-at" | "pause-thread" | "disk-eio"
        | "fsync-error" | "disk-full" => Some("kill"),
        "flap" | "constrained-election" | "hold" => Some("partition"),
        _ => name.starts_with("partition-").then_some("partition"),
    }
}

/// Whether `fault` is `other`, or a stronger variant that does all that `other` does.
pub(crate) fn includes(fault: &str, other: &str) -> bool {
    fault == other || simpler_fault(fault).is_some_and(|simpler| includes(simpler, other))
}

/// Whether some faults include each of the `wanted` ones.
pub(crate) fn has_all(faults: &FaultNames, wanted: &FaultNames) -> bool {
    wanted.iter().all(|wanted| faults.iter().any(|fault| includes(fault, wanted)))
}

/// A fault of a run that was not skipped.
pub(crate) struct Injected {
    pub name: String,
    /// Whether there is evidence that it took effect.
    pub is_installed: bool,
    began: Time,
    /// Its position among the injections of the schedule.
    number: usize,
}

pub(crate) fn injected(evidence: &Evidence) -> Vec<Injected> {
    let mut all = Vec::new();
    for (_, event) in evidence.history.incidents() {
        if let Event::Fault {
            began, fault, phase: FaultPhase::Inject, receipt, injection: Some(number), ..
        } = event
            && receipt.outcome != Outcome::Skipped
        {
            let is_installed = receipt.outcome == Outcome::Installed;
            all.push(Injected { name: fault.clone(), is_installed, began: *began, number: *number });
        }
    }
    all
}

/// Returns the files in which these nodes lost unsynced data before `until`, without the numbers in their names.
fn damaged_files(evidence: &Evidence, nodes: &[NodeId], until: Time) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    for (_, event) in evidence.history.incidents() {
        if let Event::Fault { began, receipt, .. } = event
            && *began <= until
        {
            let losses = receipt.evidence.iter().filter(|seen| seen.source == Source::DiskLoss);
            let own = losses.filter(|loss| loss.node.is_some_and(|node| nodes.contains(&node)));
            files.extend(own.map(|loss| identity(&loss.subject)));
        }
    }
    files
}

/// Adjusts the plan of a run so that it is more likely to reproduce a failure that came after this injection. The scripts
/// before the failure stay, the one that failed is repeated, and the later ones are dropped.
fn targeted(recorded: &Plan, evidence: &Evidence, injection: Option<usize>) -> Plan {
    let mut plan = Plan { schedule: with_recorded_roles(recorded, evidence), ..recorded.clone() };
    // Only a sequence of drawn scripts is changed. A named scenario has expectations about its whole run. Random faults begin
    // at any time, so their whole schedule offers as many chances as a repetition would.
    let is_drawn = plan.scenario.is_none() && plan.deadline_ms.is_none() && plan.schedule.0.len() > 1;
    if is_drawn && let Some(failed) = plan.schedule.script_of(injection.unwrap_or(0)) {
        let script = plan.schedule.0[failed].clone();
        let times = if plan.stepped || script.late_founder().is_some() { 1 } else { REPETITIONS };
        plan.schedule.0.splice(failed.., vec![script; times]);
        plan.expect_drawn_scripts();
    }
    plan
}

/// Returns the schedule of a run with its random targets narrowed: each includes the leader if and only if it did in that run.
/// Node names would not do, because the next run may elect other leaders.
fn with_recorded_roles(plan: &Plan, evidence: &Evidence) -> Schedule {
    // First, classify each recorded injection by whether it hit the node that led at the time.
    let leaders = leadership_intervals(evidence);
    let mut recorded = BTreeMap::new();
    for (_, event) in evidence.history.incidents() {
        let Event::Fault { began, phase: FaultPhase::Inject, injection: Some(number), nodes, .. } = event
        else {
            continue;
        };
        let Some(leader) = leaders.iter().rfind(|leader| leader.touches(*began, *began)) else { continue };
        let target = match (nodes.contains(&leader.node), nodes.len()) {
            (_, 0) => continue,
            (true, 1) => Target::Leader,
            (true, size) => Target::LeaderAnd(size - 1),
            (false, size) => Target::SomeFollowers(size),
        };
        recorded.insert(*number, target);
    }
    // Then rewrite the random targets. The history numbers injections in the order of the schedule.
    let mut schedule = plan.schedule.clone();
    let mut numbers = 0..;
    for Script { roles, steps, .. } in &mut schedule.0 {
        for step in steps {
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
    }
    schedule
}
