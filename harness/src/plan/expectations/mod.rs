//! Derives what the checkers require of a run from its options, its schedule and its purpose.
//!
//! A run in which no fault took effect would pass every safety checker without testing anything. So the plan
//! states a minimum of faults, successful operations and events, below which the verdict is unknown. The
//! minimum is strict for scenarios that the user has named, and lenient for those that the harness has
//! chosen. The plan also states how soon a majority must [serve](service).
//!
//! Only this module makes the [`Expectations`] of a plan, and no code edits them afterwards. A caller that
//! needs others names a [`SchedulePurpose`], or gets a new plan from [`recorded`].

pub(crate) mod recorded;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use evidence::history::OpKind;
use evidence::timeline::{ANSWERS, Counter};
use evidence::{Bound, Consistency, Expectations, ExpectedFault, Part, RaftSettings, Tolerance};
use nemesis::faults::{BASIC_FAULTS, CHANGE_VERSION};
use nemesis::script::{ConditionSetting, Expectation, Instruction, Line, Schedule, Script, StepCommand};
pub(crate) use service::excuses_disruption;
use systems::System;

use super::options::FaultSource;
use super::{Plan, timers};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::Scenario;

/// What a run is for, as far as that changes what is expected of it.
#[derive(Clone, Debug, Default)]
pub(crate) enum SchedulePurpose {
    /// The run does what its options say.
    #[default]
    Ordinary,
    /// The run performs a test of a suite.
    Test,
    /// The run is the control of such a test.
    Control,
    /// The run uses only the faults of its scenarios, because their limits on counters assume Raft.
    FaultsOnly,
    /// The scripts are variants of tests, in which any step may be without effect.
    Variants,
    /// A calibration run, which asks whether the system serves at all.
    Calibration,
    /// The run with which `doctor` shows a failover.
    Failover,
    /// The scenario reproduces a failure.
    Reproduction {
        /// The faults that came after the failure, and so need not take effect.
        optional_faults: BTreeSet<String>,
        /// Whether the harness had chosen the faults of the failed run. See [`excuses_disruption`].
        is_drawn: bool,
        /// False while shrinking, because an edit may remove the event for which a line waits.
        requires_steps: bool,
    },
}

/// The options that a plan keeps among its expectations. All others are derived from the complete plan.
pub(super) fn stated(
    system: &System,
    consistency: Consistency,
    unavailable_max_ms: Option<u64>,
) -> Expectations {
    Expectations { consistency, unavailable_max_ms, shown: system.shown.clone(), ..Expectations::default() }
}

/// What follows from the options alone, for clients that support these kinds of operations.
pub(super) fn of_options(plan: &Plan, operation_kinds: Vec<OpKind>) -> Expectations {
    let topology = plan.topology();
    Expectations {
        nodes: topology.members(),
        groups: if plan.system().groups.is_empty() { Vec::new() } else { topology.0 },
        operation_kinds,
        relies_on_clocks: timers::forbids_drift(plan) || timers::longest_lease(plan).is_some(),
        recovery_limit_ms: plan.recovery_limit_ms,
        consistency: plan.expectations.consistency,
        unavailable_max_ms: plan.expectations.unavailable_max_ms,
        shown: plan.expectations.shown.clone(),
        tolerance: if plan.stepped { Tolerance::Backoff } else { Tolerance::Load },
        raft: Some(RaftSettings {
            heartbeat_ms: plan.heartbeat_ms(),
            election_ms: plan.election_ms(),
            longest_election_ms: plan.measured().map(|measured| measured.timers.longest_ms),
            is_timeout_guessed: !plan.knows_election_timeout() || plan.schedule.measures_timers(),
            pre_vote: plan.settings.has_pre_vote(),
            check_quorum: plan.settings.has_check_quorum(),
            step_down_ms: plan.system().settings.step_down_ms,
        }),
        ..Expectations::default()
    }
}

/// The expectations of a plan that has its schedule. The `expect` lines that cannot apply go to `left_out`.
pub(super) fn of_run(
    plan: &Plan,
    source: &FaultSource,
    purpose: &SchedulePurpose,
    left_out: &mut LeftOut,
) -> Expectations {
    let is_drawn = !matches!(source, FaultSource::Named(_))
        || matches!(purpose, SchedulePurpose::Reproduction { is_drawn: true, .. });
    let cluster = of_cluster(plan, is_drawn);
    let usual = match source {
        FaultSource::Named(scenarios) => of_named(plan, scenarios, cluster, left_out),
        FaultSource::Tour => of_tour(plan, cluster),
        FaultSource::Random(_) => of_random_faults(plan, cluster),
        FaultSource::Supplied if plan.schedule.0.first().is_some_and(elects) => {
            of_elections(of_drawn_scripts(plan, cluster))
        }
        FaultSource::Supplied => of_drawn_scripts(plan, cluster),
    };
    for_purpose(plan, purpose, usual, left_out)
}

/// The expectations of a run that tests share. A step or a fault that fails must spoil only its own test, so
/// nothing is expected of the scripts.
pub(super) fn of_shared_run(plan: &Plan) -> Expectations {
    Expectations {
        about: "several tests follow each other in one cluster".to_owned(),
        faults: expected_faults(&plan.schedule, |_, _| 0),
        ok_operations_min: 0,
        last_scenario: None,
        ..of_scripts(plan, of_cluster(plan, false))
    }
}

fn for_purpose(
    plan: &Plan,
    purpose: &SchedulePurpose,
    usual: Expectations,
    left_out: &mut LeftOut,
) -> Expectations {
    match purpose {
        SchedulePurpose::Ordinary => usual,
        SchedulePurpose::Test => Expectations { bounds: visible_bounds(&usual), ..usual },
        SchedulePurpose::Control => Expectations {
            about: format!("a control, in which the harness plants a bug; {}", usual.about),
            bounds: visible_bounds(&usual),
            ..usual
        },
        SchedulePurpose::FaultsOnly => {
            for bound in &usual.bounds {
                left_out.add(
                    Omitted::Bound,
                    &bound.counter,
                    "the entry uses only the faults of its scenario",
                );
            }
            Expectations { bounds: Vec::new(), ..usual }
        }
        // In both, the cluster must still recover and be read.
        SchedulePurpose::Variants | SchedulePurpose::Calibration => Expectations {
            operation_kinds: Vec::new(),
            ok_operations_min: 1,
            faults: Vec::new(),
            bounds: Vec::new(),
            last_scenario: None,
            every_step: false,
            ..usual
        },
        SchedulePurpose::Failover => Expectations { successor: true, ..usual },
        SchedulePurpose::Reproduction { optional_faults, requires_steps, .. } => {
            let mut faults = usual.faults;
            faults.retain(|fault| !optional_faults.contains(&fault.name));
            // Of many scripts in a row, some find nothing to act on, as in the search that has drawn them.
            if plan.schedule.0.len() > 1 {
                for fault in &mut faults {
                    fault.times = fault.times.div_ceil(2);
                }
            }
            Expectations { faults, every_step: *requires_steps, ..usual }
        }
    }
}

/// The bounds whose counters the system shows. A counter that the logs lack skips a test. It need not also
/// make the run unknown, which is there to look for other violations.
fn visible_bounds(expected: &Expectations) -> Vec<Bound> {
    expected.bounds.iter().filter(|bound| missing_fields(bound, expected).is_none()).cloned().collect()
}

/// What a description would need to show the counter of a bound.
fn missing_fields(bound: &Bound, expected: &Expectations) -> Option<String> {
    Counter::find(&bound.counter)?.lacks(expected)
}

/// What every run expects, whatever its scripts are. `is_drawn` says that the harness has chosen the faults.
fn of_cluster(plan: &Plan, is_drawn: bool) -> Expectations {
    Expectations {
        complete: true,
        majority_service: service::required(plan),
        exceptions: service::exceptions(plan, is_drawn),
        ..of_options(plan, plan.expectations.operation_kinds.clone())
    }
}

/// Adds where the scripts begin and end.
fn of_scripts(plan: &Plan, cluster: Expectations) -> Expectations {
    let scripts = &plan.schedule.0;
    let first_injection = |script: usize| scripts[..script].iter().flat_map(Script::injections).count();
    let has_last_faults = scripts.last().is_some_and(|last| last.injections().next().is_some());
    Expectations {
        // A scenario may keep the cluster from serving for most of its time.
        ok_operations_min: plan.ok_operations_min() / 4,
        parts: parts(&plan.schedule),
        last_scenario: has_last_faults.then(|| first_injection(scripts.len() - 1)),
        ending: scripts.iter().position(|script| script.is_ending).map(first_injection),
        ..cluster
    }
}

fn of_named(
    plan: &Plan,
    scenarios: &[Arc<Scenario>],
    cluster: Expectations,
    left_out: &mut LeftOut,
) -> Expectations {
    let mut usual = Expectations { faults: named_faults(&plan.schedule), ..of_scripts(plan, cluster) };
    if scenarios.iter().flat_map(|scenario| &scenario.lines).any(|lines| matches!(lines[0], Line::Rounds(_)))
    {
        usual = of_elections(usual);
    }

    let bounds = bounds(plan, scenarios, &usual, left_out);
    // An assertion that holds says nothing if a fault was skipped.
    let has_assertion = bounds.iter().any(|bound| bound.is_asserted);
    // A scenario with its own `expect answers` replaces the default minimum of successful operations.
    let expects_answers = bounds.iter().any(|bound| bound.counter == ANSWERS && !bound.is_upper);
    Expectations {
        about: if let [only] = scenarios { only.about.clone() } else { String::new() },
        every_step: true,
        faults: if has_assertion { expected_faults(&plan.schedule, |_, times| times) } else { usual.faults },
        ok_operations_min: if expects_answers { 1 } else { usual.ok_operations_min },
        bounds,
        ..usual
    }
}

/// Every kill, pause and partition of a named scenario must take effect, and so must every change of version,
/// since each builds on the earlier ones. So must a fault that names files, or another of its kind would hide
/// a misspelt path. For other faults, once is enough.
fn named_faults(schedule: &Schedule) -> Vec<ExpectedFault> {
    let mut strict = BTreeSet::from_iter(BASIC_FAULTS);
    strict.insert(CHANGE_VERSION.name);
    for injection in schedule.injections() {
        if injection.params.optional_word("path").is_some_and(|path| path != "*") {
            strict.insert(injection.fault.name);
        }
    }
    expected_faults(schedule, |name, times| if strict.contains(name) { times } else { 1 })
}

fn of_tour(plan: &Plan, cluster: Expectations) -> Expectations {
    // A longer time limit repeats the tour.
    let names: BTreeSet<_> = plan.schedule.0.iter().map(|script| &script.name).collect();
    Expectations {
        faults: expected_faults(
            &plan.schedule,
            |name, times| if BASIC_FAULTS.contains(&name) { times } else { 1 },
        ),
        successor: plan.nodes >= 3,
        is_told_in_full: names.len() == plan.schedule.0.len(),
        ..of_scripts(plan, cluster)
    }
}

fn of_random_faults(plan: &Plan, cluster: Expectations) -> Expectations {
    Expectations {
        faults: expected_faults(&plan.schedule, |_, _| 1),
        successor: true,
        ok_operations_min: plan.ok_operations_min(),
        ..cluster
    }
}

/// Of the scripts that the harness has chosen, half of the kills, pauses and partitions must take effect. Any
/// other fault may find nothing to act on.
fn of_drawn_scripts(plan: &Plan, cluster: Expectations) -> Expectations {
    Expectations {
        faults: expected_faults(
            &plan.schedule,
            |name, times| if BASIC_FAULTS.contains(&name) { times / 2 } else { 0 },
        ),
        is_told_in_full: false,
        ..of_scripts(plan, cluster)
    }
}

/// Requires a change of leader instead of faults and operations. Between random step commands, faults often
/// have no effect.
fn of_elections(usual: Expectations) -> Expectations {
    let leader_changes = Bound {
        counter: "leader_changes".to_owned(),
        value: 1,
        is_upper: false,
        is_asserted: false,
        is_after_elect: false,
        because: "the scenario controls elections with step commands".to_owned(),
    };
    Expectations { faults: Vec::new(), operation_kinds: Vec::new(), bounds: vec![leader_changes], ..usual }
}

/// `required` receives the name of a fault and its planned injections, and returns how many of them must take
/// effect.
fn expected_faults(schedule: &Schedule, required: impl Fn(&str, u64) -> u64) -> Vec<ExpectedFault> {
    let mut planned = BTreeMap::new();
    for injection in schedule.injections() {
        *planned.entry(injection.fault.name).or_default() += 1;
    }
    let expected =
        |(name, times): (&str, u64)| ExpectedFault { name: name.to_owned(), times: required(name, times) };
    planned.into_iter().map(expected).collect()
}

/// Returns the bounds of `usual`, and the `expect` and `assert` lines of the scenarios whose `if` matches the
/// settings. An `expect` of a counter that the system does not report is left out. An `assert` never is, so
/// that the verdict becomes unknown.
fn bounds(
    plan: &Plan,
    scenarios: &[Arc<Scenario>],
    usual: &Expectations,
    left_out: &mut LeftOut,
) -> Vec<Bound> {
    let mut bounds = usual.bounds.clone();
    let mut unseen = Vec::new();
    for line @ Expectation { bound, .. } in scenarios.iter().flat_map(|scenario| &scenario.expectations) {
        if !applies(plan, line, left_out) {
            continue;
        }
        match missing_fields(bound, usual) {
            Some(fields) if !bound.is_asserted => unseen.push((bound.clone(), fields)),
            _ => bounds.push(bound.clone()),
        }
    }

    // If the system can show nothing that the scenario expects, the run can find a violation, but cannot be
    // valid.
    if bounds.is_empty() {
        return unseen.into_iter().map(|(bound, _)| bound).collect();
    }
    for (bound, fields) in unseen {
        left_out.add(Omitted::Bound, &bound.counter, format!("it needs {fields} in a description"));
    }
    bounds
}

/// Whether an `expect` or `assert` line applies to the settings and the workload of a plan.
fn applies(plan: &Plan, Expectation { bound, when }: &Expectation, left_out: &mut LeftOut) -> bool {
    for &(switch, wanted) in when {
        let (field, value) = match switch {
            ConditionSetting::PreVote => ("pre_vote", plan.settings.pre_vote),
            ConditionSetting::CheckQuorum => ("check_quorum", plan.settings.check_quorum),
        };
        if value.is_none() {
            let reason = format!("the description does not state `settings.{field}`");
            left_out.add(Omitted::Bound, &bound.counter, reason);
        }
        if value != Some(wanted) {
            return false;
        }
    }

    // An update that begins with a read never reaches the log of a leader that is cut off.
    if bound.counter == "truncations" && !bound.is_asserted && plan.main_workload().may_read_first() {
        let reason = format!("the updates of {} may begin with a read", plan.workload);
        left_out.add(Omitted::Bound, &bound.counter, reason);
        return false;
    }
    true
}

/// Returns the parts of a schedule, in which the repetitions of a scenario are one. A single part needs no
/// name.
fn parts(schedule: &Schedule) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut first_injection = 0;
    for script in &schedule.0 {
        parts.push(Part { name: script.name.clone(), first_injection });
        first_injection += script.injections().count();
    }
    parts.dedup_by(|later, earlier| later.name == earlier.name);
    if parts.len() > 1 { parts } else { Vec::new() }
}

fn elects(script: &Script) -> bool {
    script
        .steps()
        .filter_map(Instruction::command)
        .any(|command| matches!(command, StepCommand::Elect { .. }))
}
