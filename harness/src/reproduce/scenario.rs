//! Converts a plan to a scenario file, and such a file back to a plan.
//!
//! Shrinking, replays and regression tests all plan from the text, so a file is exactly what was tested. It
//! keeps the options, limits and exceptions of the original, so a correct system passes it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use evidence::history::History;
use evidence::{Bound, script};
use nemesis::faults::Needs;
use nemesis::script::{Instruction, Schedule, Script};
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::program::Program;

use crate::failures::{FaultNames, Reproduction};
use crate::os::output::{Syntax, write_beside};
use crate::plan::consent::Admitted;
use crate::plan::{FaultSource, Plan, Planner, SchedulePurpose, expectations, machine, options, outline};
use crate::spec::{Mode, RunSpec, SYSTEM, scenario};

/// The name of the file in an example, and in the directory of `shrink`.
pub(crate) const FILE: &str = crate::results::locate::SCENARIO;

/// Everything that a scenario file says about a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Candidate {
    /// The options that differ from their defaults, such as `pre-vote=off`. The promises of the system rest
    /// on them: without `sync=on`, a correct one loses writes too. So edits remove only small limits and
    /// extra workloads.
    pub options: Vec<String>,
    pub nodes: u16,
    pub schedule: Schedule,
    pub assertions: Vec<Bound>,
}

/// The required steps of a run that have failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct FailedSteps {
    /// The step commands and waits of these steps.
    commands: BTreeSet<String>,
}

impl FailedSteps {
    pub(super) fn new(history: &History) -> Self {
        let required = script::steps(history.script()).filter(|(_, step)| !step.is_optional);
        Self {
            commands: required.filter_map(|(_, step)| Some(step.failure()?.instruction.clone())).collect(),
        }
    }
}

impl Candidate {
    /// Returns the scenario of a plan. Its `assert` lines stay only if the failure `is_assertion`.
    pub(super) fn new(plan: &Plan, is_assertion: bool) -> Self {
        let mut schedule = plan.schedule.clone();
        schedule.0.iter_mut().for_each(Script::forget_origins);
        // Assertions do not count the ending, but a scenario file cannot say which script that is.
        if is_assertion {
            schedule.0.retain(|script| !script.is_ending);
        }
        if schedule.0.is_empty() {
            schedule.0.push(Script::new("no-faults", []));
        }

        // In the original run, the clients continued after the last script until the time limit.
        if let rest_ms @ 2.. = plan.time_limit_ms.saturating_sub(plan.schedule.length_ms(0))
            && let Some(last) = schedule.0.last_mut()
        {
            last.extend([Instruction::Heal([].into()), Instruction::Wait(rest_ms)]);
        }

        // A scenario is written so that a correct system completes its required steps, and a replay that has
        // not done so proves nothing. But after random faults, a fix may rightly remove the awaited event.
        for script in &mut schedule.0 {
            if !plan.expectations.every_step && !script.has_hold() {
                script.steps_mut().for_each(Instruction::make_optional);
            }
        }

        let mut assertions = plan.expectations.bounds.clone();
        assertions.retain(|bound| bound.is_asserted && is_assertion);
        Self { options: options::scenario_options(plan), nodes: plan.nodes, schedule, assertions }
    }

    /// Makes the steps optional that have failed in a run with the failure, which therefore does not need
    /// them.
    pub(super) fn waive(&mut self, failed: &FailedSteps) {
        for step in self.schedule.steps_mut() {
            let has_failed = match &*step {
                Instruction::StepCommand(command) => failed.commands.contains(&command.to_string()),
                Instruction::Until(condition, _) => failed.commands.contains(&format!("until {condition}")),
                _ => false,
            };
            if has_failed {
                step.make_optional();
            }
        }
    }

    pub(super) fn faults(&self) -> FaultNames {
        self.schedule.injections().map(|injection| injection.fault.name.to_owned()).collect()
    }

    /// Returns this scenario with the programs and the seed of a plan. The `required` faults must take effect
    /// in a replay.
    pub(super) fn reproduction(&self, plan: &Plan, required: &FaultNames) -> Reproduction {
        let mut programs = programs_of(plan);
        if !self.schedule.needs(Needs::Versions) {
            programs.other_version = None;
        }
        Reproduction {
            programs,
            seed: plan.seed,
            optional_faults: &self.faults() - required,
            excuses_disruption: expectations::excuses_disruption(plan),
            scenario: self.to_toml(),
            ..Reproduction::default()
        }
    }

    /// The text of a scenario file. Its first table has the options.
    fn to_toml(&self) -> String {
        let mut text = String::new();
        for (position, same) in self
            .schedule
            .0
            .chunk_by(PartialEq::eq)
            .flat_map(|same| same.chunks(scenario::REPEAT_MAX))
            .enumerate()
        {
            let Script { name, roles, .. } = &same[0];
            // The changes of a variant follow a comma, and shrinking may have removed them.
            let name = name
                .split(',')
                .next()
                .unwrap_or(name)
                .replace(|character: char| !character.is_ascii_alphanumeric(), "-");
            let mut lines: Vec<_> = same[0].written().iter().map(Instruction::to_string).collect();
            if lines.is_empty() {
                // The failure needs no fault, but a scenario must have at least one line.
                lines.push(Instruction::Wait(0).to_string());
            }

            text += &format!("[{name}-{}]\n", position + 1);
            if position == 0 {
                text += &field("nodes", &[self.nodes]);
                text += &field("prefers", &(!self.options.is_empty()).then(|| self.options.join(",")));
                for Bound { counter, is_upper, value, is_after_elect, .. } in &self.assertions {
                    let since = if *is_after_elect { " after elect" } else { "" };
                    lines.push(format!(
                        "assert {counter} {} {value}{since}",
                        if *is_upper { "<=" } else { ">=" }
                    ));
                }
            }

            let lines = lines.join("\n") + "\n";
            let mut roles = roles.clone();
            roles.retain(|name, _| lines.contains(&format!("@{name}")));
            text += &field("repeat", &(same.len() > 1).then_some(same.len()));
            text += &field("roles", &(!roles.is_empty()).then_some(roles));
            text += &field("steps", &lines);
        }

        text
    }
}

/// A line of TOML; nothing for `None`.
fn field(name: &str, value: &impl Serialize) -> String {
    toml::Value::try_from(value).map(|value| format!("{name} = {value}\n")).unwrap_or_default()
}

/// The options that select the programs of a plan and its planted bug. Paths in the current directory are
/// relative.
pub(crate) fn programs_of(plan: &Plan) -> RunSpec {
    let current = std::env::current_dir().unwrap_or_default();
    let short =
        |path: &Path| Path::new(".").join(path.strip_prefix(&current).unwrap_or(path)).display().to_string();
    let mut system = match description_here(plan, &current) {
        Some(path) => short(&path),
        None => plan.system.clone(),
    };
    let mut spec = RunSpec::default();
    match &plan.program {
        Some(program) if program.package.is_some() => system += &format!("@{}", program.version),
        Some(program) if outline::was_given(plan, program) => {
            spec.cluster.binary = Some(short(&program.path));
        }
        _ => {}
    }
    let name =
        |other: &Program| if other.package.is_some() { other.version.clone() } else { short(&other.path) };
    spec.other_version = plan.other_program.as_ref().map(name);
    spec.cluster.system = (system != SYSTEM).then_some(system);
    spec.cluster.bug.clone_from(&plan.settings.bug);
    spec
}

/// The path of a user's description, as seen from the `current` directory; `None` for a bundled system.
fn description_here(plan: &Plan, current: &Path) -> Option<PathBuf> {
    let recorded = plan.description_path().filter(|path| path.is_absolute())?;
    // A plan from another checkout has the path that its user typed, which may lead to the same file here.
    let typed = plan.spec.as_ref().and_then(|spec| spec.cluster.system.as_deref()).map(Path::new);
    match typed {
        Some(typed) if !recorded.starts_with(current) && typed.is_relative() && typed.is_file() => {
            Some(current.join(typed))
        }
        _ => Some(recorded.to_owned()),
    }
}

/// Whether a scenario asks for a stepped run.
pub(crate) fn is_stepped(reproduction: &Reproduction) -> bool {
    let scenarios = scenario::read(FILE, &reproduction.scenario).unwrap_or_default();
    scenarios.iter().any(|scenario| scenario.prefers.mode == Some(Mode::Stepped))
}

/// Plans a scenario with the programs of another plan. A stepped one falls back to real time where it must.
///
/// # Errors
///
/// Fails if the scenario has a mistake, or if these programs or this machine cannot run it with all its
/// other options.
pub(crate) fn plan(reproduction: &Reproduction, programs: &Admitted<Plan>) -> Result<Admitted<Plan>> {
    plan_with(reproduction, programs, true)
}

/// Like [`plan`], but the steps may fail, because an edit may remove the event for which a line waits.
pub(super) fn plan_for_shrinking(
    reproduction: &Reproduction,
    programs: &Admitted<Plan>,
) -> Result<Admitted<Plan>> {
    plan_with(reproduction, programs, false)
}

fn plan_with(
    reproduction: &Reproduction,
    programs: &Admitted<Plan>,
    requires_steps: bool,
) -> Result<Admitted<Plan>> {
    let source = FaultSource::Named(scenario::read(FILE, &reproduction.scenario)?);
    let mode = is_stepped(reproduction).then_some(Mode::Stepped);
    let given = RunSpec { other_version: None, mode, ..programs_of(programs) };
    // The planner would leave out what the machine lacks. Instead, the complete plan is checked below.
    let planner = Planner::for_programs(programs, &given, source, |_, _| Ok(()))?;

    // An ordinary scenario only prefers its options. Without one of them, this run would pass for the wrong
    // reason.
    if let Some(option) = planner.base.left_out.lines().first() {
        return Err(Error::usage(format!("the scenario cannot have its option {option}")));
    }

    let purpose = SchedulePurpose::Reproduction {
        optional_faults: reproduction.optional_faults.clone(),
        is_drawn: reproduction.excuses_disruption,
        requires_steps,
    };
    let mut plan = machine::adapt(planner.plan_for(&purpose, reproduction.seed)?)?;
    // A smaller form of a test is still that test, so the same acceptances apply to it.
    plan.test.clone_from(&programs.test);
    plan.case.clone_from(&programs.case);

    machine::check(&plan)?;
    programs.admit(plan)
}

/// Writes the scenario into a directory, beside one that the user has edited. Its first line is the command
/// that runs it. Returns the file, and the options of that command.
pub(crate) fn write(directory: &Path, reproduction: &Reproduction) -> Result<(PathBuf, String)> {
    let options = format!("{} --seed {}", reproduction.programs.to_options(), reproduction.seed);
    let options = evidence::text::plain::one_line(options.trim_start()).into_owned();
    let text = |name: &str| format!("# harness test --scenario {name} {options}\n{}", reproduction.scenario);
    Ok((write_beside(&directory.join(FILE), text, Syntax::Toml)?, options))
}
