//! Formats a plan as text, as a scenario file, and as options of `harness test`.

use checkers::text::count;
use nemesis::faults::{self, Needs};
use nemesis::schedule::Step;
use nemesis::schedule::trigger::Condition;
use nemesis::target::Target;

use crate::plan::Plan;
use crate::reproduce::local::was_given;
use crate::spec::scenario::Scenario;
use crate::spec::{ClusterSpec, OnOff, RunSpec, SYSTEM, Span};

/// Describes the plan, with one line per fault.
pub(super) fn describe_plan(plan: &Plan) -> Vec<String> {
    let (schedule, seconds) = (&plan.schedule, plan.time_limit_ms as f64 / 1000.0);
    let (nodes, clients) = (count(plan.nodes.into(), "node"), count(plan.concurrency as usize, "client"));
    let faults = if schedule.steps.is_empty() { ", no faults" } else { "" };
    let mut lines = vec![format!("{nodes}, {clients}, {} operations/s, {seconds:.1} s{faults}", plan.rate)];
    // Repetitions of a tactic differ at most in their times, so the last one stands for all.
    let last = schedule.tactics().pop();
    lines.extend(last.as_ref().map(|_| plan.faults_in_words()));
    let schedule = last.as_ref().unwrap_or(schedule);
    lines.extend(
        schedule.roles.iter().map(|(name, target)| format!("@{name} is {}", describe_target(target))),
    );
    lines.extend(schedule.steps.iter().zip(1..).map(|(step, nth)| format!("{nth}. {}", describe_step(step))));
    let waits = schedule.waits.iter().filter(|wait| wait.tactic.is_none());
    lines.extend(waits.map(|wait| {
        format!("at {:.1} s, time stands still until {}", wait.at_ms as f64 / 1000.0, wait.when)
    }));
    lines
}

fn describe_step(step: &Step) -> String {
    let waits = match &step.trigger {
        None => String::new(),
        Some(trigger) if trigger.when == Condition::LeaderKnown => ", after a leader is elected".to_owned(),
        Some(trigger) => format!(", after {} (waits up to {} ms)", trigger.when, trigger.within_ms),
    };
    let until = match &step.until {
        None => String::new(),
        Some(until) => format!(", then until {} (up to {} ms)", until.when, until.within_ms),
    };
    let params = if step.params.is_empty() { String::new() } else { format!(" ({})", step.params) };
    let about = faults::find(&step.fault).map(|fault| format!(": {}", fault.about)).unwrap_or_default();
    format!(
        "at {:.1} s{waits}, {}{params} of {} for {:.1} s{until}{about}",
        step.at_ms as f64 / 1000.0,
        step.fault,
        describe_target(&step.target),
        step.duration_ms as f64 / 1000.0,
    )
}

fn describe_target(target: &Target) -> String {
    match target {
        Target::One => "any node".to_owned(),
        Target::Leader => "the leader".to_owned(),
        Target::Follower | Target::SomeFollowers(1) => "a follower".to_owned(),
        Target::Followers => "all followers".to_owned(),
        Target::LeaderAnd(1) => "the leader and another node".to_owned(),
        Target::LeaderAnd(number) => format!("the leader and {number} other nodes"),
        Target::SomeFollowers(number) => format!("{number} followers"),
        Target::Minority => "a minority".to_owned(),
        Target::Majority => "a majority".to_owned(),
        Target::All => "all nodes".to_owned(),
        Target::Rest => "the other nodes".to_owned(),
        Target::Nodes(_) | Target::Role(_) => target.to_string(),
        Target::Links(_) => format!("the links {target}"),
        Target::Step(number) => format!("the nodes of step {number}"),
        Target::Beside(number) => format!("a follower that is not a node of step {number}"),
    }
}

/// Converts the plan to a scenario. `rate` is a text with the number of failed runs and the checkers that found the
/// failures.
pub(crate) fn scenario(plan: &Plan, rate: &str) -> Scenario {
    let steps = plan.schedule.steps.iter();
    let faults =
        steps.map(|step| format!("{} of {}", step.fault, describe_target(&step.target))).collect::<Vec<_>>();
    let faults =
        if faults.is_empty() || plan.has_tactics() { plan.faults_in_words() } else { faults.join(", then ") };
    let bug = plan.settings.bug.as_ref().map(|bug| format!(", with the bug {bug}")).unwrap_or_default();
    Scenario {
        about: format!("{faults}: the smallest schedule found by `harness shrink`; it fails {rate}{bug}"),
        must: "Each fault is injected at least once.".to_owned(),
        may: "While a fault is active, operations wait, or their outcome is unknown.".to_owned(),
        must_not: "A checker finds a violation.".to_owned(),
        nodes: plan.nodes,
        time_limit_s: plan.time_limit_ms.div_ceil(1000).max(1),
        rate: Some(plan.rate),
        concurrency: Some(plan.concurrency),
        snapshot_entries: Some(plan.settings.snapshot_entries),
        operation_timeout_ms: Some(plan.operation_timeout_ms),
        tcp: plan.tcp.clone(),
        roles: plan.schedule.roles.clone(),
        steps: plan.schedule.steps.clone(),
        waits: plan.schedule.waits.clone(),
        ..Scenario::default()
    }
}

/// The options that `harness test --scenario FILE` needs in addition, so that the run has the settings of the plan.
pub(crate) fn options(plan: &Plan) -> String {
    let (settings, defaults) = (&plan.settings, plan.default_settings());
    let declared = systems::of(&plan.system, plan.described.as_ref()).map(|system| system.facts().parameters);
    let parameters = declared.map(|declared| settings.parameters.changed(declared)).unwrap_or_default();
    let system = match (&plan.described, &plan.program) {
        (Some(file), Some(program)) if program.package.is_some() => {
            format!("{}@{}", file.selector(), program.version)
        }
        (Some(file), _) => file.selector().to_string(),
        (None, _) => plan.system_label(),
    };
    let switch = |own: Option<bool>, default| own.filter(|_| own != default).map(OnOff::from);
    let time = |own_ms, default_ms| (own_ms != default_ms).then_some(Span(own_ms));
    let other = plan.other_program.as_ref().filter(|_| plan.schedule.needs(Needs::Versions));
    let spec = RunSpec {
        cluster: ClusterSpec {
            system: Some(system).filter(|system| system != SYSTEM),
            binary: plan
                .program
                .as_ref()
                .filter(|program| was_given(plan, program))
                .map(|program| program.path.display().to_string()),
            param: Some(parameters).filter(|changed| !changed.is_empty()),
            pre_vote: switch(settings.pre_vote, defaults.pre_vote),
            check_quorum: switch(settings.check_quorum, defaults.check_quorum),
            heartbeat: time(settings.heartbeat_ms, defaults.heartbeat_ms),
            election_timeout: time(settings.election_ms, defaults.election_ms),
            reads: Some(settings.reads).filter(|reads| *reads != defaults.reads),
            unsafe_no_fsync: settings.unsafe_no_fsync,
            bug: settings.bug.clone(),
            ..ClusterSpec::default()
        },
        workload: Some(plan.workload.clone()).filter(|name| name != "register"),
        value_bytes: plan.value_bytes,
        idle: plan.idle_ms.map(Span),
        speed: plan.expectations.speed,
        other_version: other.filter(|other| other.package.is_some()).map(|other| other.version.clone()),
        other_binary: other
            .filter(|other| other.package.is_none())
            .map(|other| other.path.display().to_string()),
        ..RunSpec::default()
    };
    format!("{} --seed {}", spec.to_options(), plan.seed).trim_start().to_owned()
}

#[cfg(test)]
mod tests {
    use nemesis::faults::selection;
    use systems::Settings;

    use super::*;
    use crate::plan::{RunConfig, plan};
    use crate::spec::scenario;

    #[test]
    fn a_plan_can_be_formatted_as_text_and_as_a_scenario_with_the_same_schedule() {
        let settings =
            Settings { bug: Some("stale-read".to_owned()), snapshot_entries: 50, ..Settings::default() };
        let mut config = RunConfig::idle("raft-kv", 3, settings);
        config.faults = selection::parse("kill:leader,pause:minority").expect("these exist");
        (config.time_limit_ms, config.rate, config.concurrency) = (20_000, 120, 6);
        let drawn = plan(&config, 1).expect("there is time");
        let text = describe_plan(&drawn).join("\n");
        assert!(text.contains("1. at ") && text.contains("of the leader for"), "{text}");
        assert!(text.contains("kill the target nodes with SIGKILL"), "{text}");
        assert_eq!(options(&drawn), "--bug stale-read --seed 1");
        let file = std::env::temp_dir().join(format!("harness-describe_plan-{}.toml", std::process::id()));
        std::fs::write(&file, scenario(&drawn, "in 9 of 10 runs").to_toml()).expect("a temporary file");
        let read = scenario::find(&file.display().to_string()).expect("it can be read");
        std::fs::remove_file(&file).expect("our own file");
        assert_eq!(read.snapshot_entries, Some(50));
        config.scenario = Some(read);
        assert_eq!(plan(&config, 1).expect("there is time").schedule, drawn.schedule);
    }
}
