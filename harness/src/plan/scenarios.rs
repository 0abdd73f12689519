//! Draws scripts from scenarios: one alternative of each line, and a value from each range.
//!
//! A scenario is written for any system, so some of its alternatives may be impossible in a given run. These are skipped, and a
//! scenario fails to draw only if a required line has no possible alternative. Ranges are random, but alternatives rotate with
//! the *repetition*, the number of scripts drawn from the scenario before, so that a few repetitions try them all. A
//! search draws the repetition.

use std::sync::Arc;

use checkers::timeline::Counter;
use nemesis::faults::{FAULTS, Fault, Needs, Params};
use nemesis::script::{Condition, Injection, Instruction, Line, Schedule, Script, StepCommand};
use nemesis::target::{ANY_GROUP, Target};

use rand::seq::{IndexedRandom, SliceRandom};

use super::context::{ChosenBy, ScheduleContext};
use super::validate::check_script;
use crate::error::{Error, Result};
use crate::search::crash_points;
use crate::spec::left_out::Omitted;
use crate::spec::scenario::Scenario;

/// The fixed wait that replaces a wait for an event which the system does not report, in election timeouts. It covers the
/// longest randomized timeout and an election.
const FALLBACK_WAIT_TIMEOUTS: u64 = 3;

/// The limit of a burst of writes if the client is an external program, since each concurrent write then needs a process.
const PROGRAM_WRITES_MAX: u64 = 8;
/// The limit of a schedule: about a day of scripts that take a second each.
const SCRIPTS_MAX: usize = 100_000;

/// The count of passes wraps around at this number, so that its product with the repetitions cannot overflow.
const TURNS: u64 = 1 << 40;

impl ScheduleContext<'_> {
    /// Draws the scenarios in order, and repeats that pass while it fits into the time limit. The first pass need not fit.
    /// Scenarios with assertions are not repeated, since counters add up over the run.
    pub(super) fn in_order(&mut self, scenarios: &[Arc<Scenario>]) -> Result<Schedule> {
        let mut is_repeated = !scenarios.iter().any(|scenario| scenario.has_assertions());
        let mut schedule = Schedule::default();
        let mut length_ms = 0;
        loop {
            let mut round = Schedule::default();
            for scenario in scenarios {
                let drawn = self.scripts(scenario, ChosenBy::Name);
                round.0.extend(drawn.map_err(|error| error.within(format!("scenario {}", scenario.name)))?.0);
            }
            length_ms += round.length_ms(self.plan.settings.election_ms);
            let fits = is_repeated && length_ms <= self.plan.time_limit_ms && schedule.0.len() < SCRIPTS_MAX;
            if !fits && !schedule.0.is_empty() {
                return Ok(schedule);
            }
            is_repeated &= round.late_founder().is_none();
            schedule.0.extend(round.0);
            self.turn = self.turn.wrapping_add(1);
        }
    }

    /// Checks the changes of version and the restorations of one script, as if it were the whole schedule.
    pub(super) fn check_alone(&self, script: Script) -> Result<Script> {
        let mut schedule = Schedule(vec![script]);
        super::maintenance::check(self.plan, &schedule, self.plan.system())?;
        Ok(schedule.0.remove(0))
    }

    /// Draws the next repetitions of a scenario, or fails with the reason why it is not possible.
    fn scripts(&mut self, scenario: &Scenario, chosen: ChosenBy) -> Result<Schedule> {
        let first = self.turn % TURNS * scenario.repetitions();
        (first..first + scenario.repetitions())
            .map(|repetition| self.script(scenario, chosen, repetition))
            .collect::<Result<_>>()
            .map(Schedule)
    }

    /// Draws one repetition of a scenario, or fails with the reason why it is not possible.
    pub(super) fn script(
        &mut self,
        scenario: &Scenario,
        chosen: ChosenBy,
        repetition: u64,
    ) -> Result<Script> {
        let nodes = self.plan.nodes;
        let fits = scenario.nodes.contains(&nodes) || (scenario.nodes.is_empty() && nodes >= 3);
        if !fits && chosen == ChosenBy::Seed {
            return Err(Error::usage("it is written for another number of nodes"));
        }
        let mut script = Script { name: scenario.name.clone(), ..Script::default() };
        for (name, choice) in &scenario.roles {
            script.roles.insert(name.clone(), self.pick(&choice.0));
        }
        // Heals refer to faults by their number in the scenario. These are the numbers of the faults that were left out, for
        // which the heals must be renumbered.
        let mut missing = Vec::new();
        for (position, lines) in scenario.lines.iter().enumerate() {
            // These lines generate heals with the numbers of the script, so renumber the earlier heals first.
            if matches!(lines[0], Line::Rounds(_) | Line::BareMajority) {
                while let Some(number) = missing.pop() {
                    script.forget_fault(number);
                }
            }
            let mut lines = match &lines[0] {
                Line::Rounds(amount) => {
                    let rounds = amount.draw(1, &mut self.rng);
                    self.rounds(&mut script, rounds);
                    continue;
                }
                Line::BareMajority => {
                    self.leave_bare_majority(&mut script);
                    continue;
                }
                _ => lines.clone(),
            };
            rotate_alternatives(&mut lines, repetition, position);
            if let Line::Any(target) = &lines[0] {
                lines = self.any_faults(target.as_ref());
                rotate_alternatives(&mut lines, repetition, position);
            }
            let mut is_optional = false;
            let mut plain = Vec::new();
            for line in lines {
                match line {
                    Line::CrashPoint(target) => {
                        let point = if chosen == ChosenBy::Seed {
                            crash_points::draw(&mut self.rng)
                        } else {
                            repetition
                        };
                        plain.extend(crash_points::lines(point, &target));
                    }
                    Line::Optional(fault) if fault.is_fault() => {
                        is_optional = true;
                        plain.push(*fault);
                    }
                    line => plain.push(line),
                }
            }
            match (self.choose(&plain, chosen), plain.first()) {
                (Ok(Some(step)), _) => {
                    script.steps.push(step);
                    continue;
                }
                (Ok(None), _) => {}
                (Err(error), Some(Line::Inject(Injection { fault, .. }, _))) if is_optional => {
                    self.left_out.refuse(Omitted::Fault, fault.name, &error);
                }
                (Err(error), _) => return Err(error),
            }
            missing.push(script.injections().count() + missing.len() + 1);
        }
        for number in missing.into_iter().rev() {
            script.forget_fault(number);
        }
        if !self.shows_leader {
            self.adapt_to_unknown_leader(&mut script, chosen)?;
        }
        self.draw_group(&mut script);
        check_script(&script, &self.plan.topology())?;
        Ok(script)
    }

    /// Replaces the group `any` by one of the further groups, the same one in all lines.
    fn draw_group(&mut self, script: &mut Script) {
        let topology = self.plan.topology();
        let Some(drawn) = topology.0[1..].choose(&mut self.rng) else { return };
        for target in script.targets_mut() {
            if let Target::InGroup(_, name) = target
                && name == ANY_GROUP
            {
                name.clone_from(&drawn.name);
            }
        }
    }

    /// Draws the first of the alternatives of a line that the run allows. Returns `None` for `-`.
    fn choose(&mut self, lines: &[Line], mut chosen: ChosenBy) -> Result<Option<Instruction>> {
        let fault_of =
            |line: &Line| if let Line::Inject(injection, _) = line { Some(injection.fault) } else { None };
        // If the line offers different faults, the user has not asked for any one of them, so the stricter rules apply.
        if lines.iter().any(|line| fault_of(line) != fault_of(&lines[0])) {
            chosen = ChosenBy::Seed;
        }
        let mut refusal = Error::usage("no fault is possible");
        for line in lines {
            let mut step = line.draw(self.plan.settings.election_ms, &mut self.rng);
            if let Some(Instruction::StepCommand(StepCommand::Write(times, _))) = &mut step
                && self.plan.system().client.is_program()
            {
                *times = PROGRAM_WRITES_MAX.min(*times);
            }
            // Without `actions.status`, only an acknowledged write shows a commit. No client waits for an entry of an old term
            // any more, so its commit may go unnoticed.
            if let Some(Instruction::StepCommand(StepCommand::Deliver { until_commit: true, .. })) = step
                && !self.plan.system().file.has(systems::Action::Status)
            {
                self.left_out.add(
                    Omitted::Bound,
                    "until commit",
                    "it needs `actions.status` in a description",
                );
                step = step.map(Instruction::optional);
            }
            let Some(Instruction::Inject(Injection { fault, params, target })) = step else {
                return Ok(step);
            };
            match self.allows(fault, &params, chosen) {
                Ok(()) => return Ok(Some(self.inject(fault, &params, target))),
                Err(error) => refusal = error.within(format!("{} cannot be injected", fault.name)),
            }
        }
        Err(refusal)
    }

    /// Whether the harness may choose a fault for a script that was not written for it.
    pub(super) fn suits_any_script(&self, fault: &Fault) -> bool {
        // These faults need more preparation or more time than such a script gives them.
        let is_slow = matches!(
            fault.needs,
            Needs::Membership | Needs::Versions | Needs::Backups | Needs::Steps | Needs::Threads
        ) || fault.name == "new-address";
        !is_slow && self.allows(fault, &Params::default(), ChosenBy::Seed).is_ok()
    }

    /// Returns the alternatives for which `any` stands.
    fn any_faults(&mut self, target: Option<&Target>) -> Vec<Line> {
        let mut lines = Vec::new();
        for &fault in FAULTS {
            let targets = self.targets(fault);
            // Filter out impossible faults here. Otherwise each would fall back to its neighbour in the rotation, which would
            // then be chosen twice as often.
            let is_allowed = self.suits_any_script(fault);
            let fits = match target {
                Some(target) => {
                    targets.contains(&Target::One) && fault.parse_target(&target.to_string()).is_ok()
                }
                None => !targets.is_empty(),
            };
            if fits && is_allowed {
                let target = target.cloned().unwrap_or_else(|| self.pick(&targets));
                lines.push(Line::Inject(Injection { fault, params: Params::default(), target }, Vec::new()));
            }
        }
        lines
    }

    /// Adapts a script to a system that does not report its leader: targets such as `leader` become random nodes, and waits for
    /// Raft events become fixed waits. A scenario that the user has named is refused instead, if it targets the leader.
    fn adapt_to_unknown_leader(&self, script: &mut Script, chosen: ChosenBy) -> Result<()> {
        for target in script.targets_mut().into_iter().filter(|target| target.needs_leader()) {
            if chosen == ChosenBy::Name {
                return Err(Error::usage(format!(
                    "a line of the scenario targets the leader, which {} does not report",
                    self.plan.system
                ))
                .help("add `library` or a [leader] section to the description of the system"));
            }
            *target = match target.count(self.plan.nodes.into()) {
                1 => Target::One,
                _ if *target == Target::Followers => Target::Rest,
                _ => Target::Minority,
            };
        }
        for step in &mut script.steps {
            if let Instruction::Until(Condition::Counted { counter, .. }, _) = step.unmarked()
                && Counter::find(counter).is_some_and(|counter| !counter.needs.is_empty())
            {
                *step = Instruction::Wait(FALLBACK_WAIT_TIMEOUTS * self.plan.settings.election_ms);
            }
        }
        Ok(())
    }
}

/// Orders the alternatives of a line, so that in each block of `lines.len()` repetitions every alternative comes first once.
/// Each block and each `position` in the scenario has its own shuffle; otherwise two lines would always make the same pair of
/// choices.
fn rotate_alternatives(lines: &mut [Line], repetition: u64, position: usize) {
    let length = lines.len().max(1) as u64;
    lines.shuffle(&mut nemesis::Rng::new(repetition / length, position as u64));
    lines.rotate_left((repetition % length) as usize);
}
