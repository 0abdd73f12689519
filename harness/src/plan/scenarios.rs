//! Draws scripts from scenarios: one alternative of each line, and a value from each range.
//!
//! A scenario is written for any system, so some of its alternatives may be impossible in a given run. These
//! are skipped, and a scenario fails to draw only if a required line has no possible alternative. Ranges are
//! random, but alternatives rotate with the *repetition*, the number of scripts drawn from the scenario
//! before, so that a few repetitions try them all. A search draws the repetition.

use std::sync::{Arc, LazyLock};

use evidence::history::OpKind;
use evidence::timeline::Counter;
use nemesis::faults::{FAULTS, Fault, NEW_ADDRESS, Needs, PAUSE_WRITES, Params};
use nemesis::script::{Condition, Injection, Instruction, Line, Schedule, Script, StepCommand};
use nemesis::targets::Target;
use rand::seq::{IndexedRandom, SliceRandom};
use systems::error::{Error, Result};

use super::context::{ChosenBy, ScheduleContext};
use super::crash_points;
use super::possible::set_group;
use super::validate::check_script;
use crate::spec::left_out::Omitted;
use crate::spec::scenario::{self, Scenario};

/// The fixed wait that replaces a wait for an event which the system does not report, in election timeouts.
/// It covers the longest randomized timeout and an election.
const FALLBACK_WAIT_TIMEOUTS: u64 = 3;

/// The limit of a burst of writes if the client is an external program, since each concurrent write then
/// needs a process.
const PROGRAM_WRITES_MAX: u64 = 8;
/// The limit of a schedule: about a day of scripts that take a second each.
const SCRIPTS_MAX: usize = 100_000;

/// The count of passes wraps around at this number, so that its product with the repetitions cannot overflow.
const TURNS: u64 = 1 << 40;

pub(super) static TOUR: LazyLock<Vec<Arc<Scenario>>> = LazyLock::new(|| {
    scenario::read("tour.toml", include_str!("../../suites/scenarios/tour.toml"))
        .expect("a test plans the tour")
});

impl ScheduleContext<'_> {
    /// Draws the parts of the tour that are possible, and records why the others are not.
    pub(super) fn tour(&mut self) -> Result<Schedule> {
        // Fewer than three nodes cannot replace their leader, so there is no failover to wait for.
        self.shows_leader &= self.plan.nodes >= 3;
        let mut parts = Vec::new();
        for part in TOUR.iter() {
            match self.check_scenario(part, ChosenBy::Seed) {
                Ok(()) => parts.push(Arc::clone(part)),
                Err(error) => self.left_out.add(Omitted::Scenario, &part.name, error.message),
            }
        }
        if parts.is_empty() {
            return Err(Error::usage("no fault of the tour is possible; choose others with --faults")
                .help(self.left_out.lines().join("\n")));
        }
        self.in_order(&parts, ChosenBy::Seed)
    }

    /// Draws the scenarios in order, and repeats that pass while it fits into the time limit. The first pass
    /// need not fit. Scenarios with assertions are not repeated, since counters add up over the run.
    pub(super) fn in_order(&mut self, scenarios: &[Arc<Scenario>], chosen: ChosenBy) -> Result<Schedule> {
        let mut is_repeated = !scenarios.iter().any(|scenario| scenario.has_assertions());
        let mut schedule = Schedule::default();
        let mut length_ms = 0;
        loop {
            let mut round = Schedule::default();
            for scenario in scenarios {
                let drawn = self.scripts(scenario, chosen);
                round.0.extend(drawn.map_err(|error| error.within(format!("scenario {}", scenario.name)))?.0);
            }
            length_ms += round.length_ms(self.plan.election_ms());
            let fits = is_repeated && length_ms <= self.plan.time_limit_ms && schedule.0.len() < SCRIPTS_MAX;
            if !fits && !schedule.0.is_empty() {
                if scenarios.iter().any(|scenario| scenario.each_node_leads)
                    && self.plan.needs_reads_of_replicas()
                {
                    schedule.0.extend(self.each_node_leads());
                }
                return Ok(schedule);
            }
            is_repeated &= round.late_founder().is_none();
            schedule.0.extend(round.0);
            self.turn = self.turn.wrapping_add(1);
        }
    }

    /// Cuts off the healthiest minority, then heals all earlier faults, and waits for a write of the
    /// remaining bare majority.
    pub(crate) fn leave_bare_majority(&mut self, script: &mut Script) {
        let faults = script.injections().count();
        script.steps.extend(self.step("partition healthiest"));
        if faults > 0 {
            script.steps.push(Instruction::Heal((1..=faults).collect()));
        }
        // The wait is optional because the checker `availability` judges a missing write. Unlike the script,
        // it knows when an unfinished membership change explains one.
        script.steps.push(self.until(Condition::Served).optional());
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
    pub(crate) fn script(
        &mut self,
        scenario: &Scenario,
        chosen: ChosenBy,
        repetition: u64,
    ) -> Result<Script> {
        let mut script = Script { name: scenario.name.clone(), ..Script::default() };
        for (name, choice) in &scenario.roles {
            script.roles.insert(name.clone(), self.pick(&choice.0));
        }

        // Heals refer to faults by their number in the scenario. These are the numbers of the faults that
        // were left out, for which the heals must be renumbered.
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
                    let rounds = amount.draw(self.plan.timers(), &mut self.rng);
                    self.rounds(&mut script, rounds);
                    continue;
                }
                Line::BareMajority => {
                    self.leave_bare_majority(&mut script);
                    continue;
                }
                _ => lines.clone(),
            };

            rotate_alternatives(&mut lines, repetition, scenario.chooses_like[position]);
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

            match (self.choose(scenario, &plain, chosen), plain.first()) {
                (Ok(Some(step)), _) => {
                    script.push_from(step, scenario.origins[position].clone());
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

        // `choose` has refused the required waits whose events cannot occur.
        script.retain(|step| self.why_wait_cannot_succeed(step.unmarked()).is_none());
        if !self.shows_leader {
            self.adapt_to_unknown_leader(&mut script, chosen)?;
        }
        if let Some(group) = self.plan.topology().0[1..].choose(&mut self.rng) {
            set_group(&mut script, &group.name);
        }

        check_script(&script, &self.plan.topology())?;
        Ok(script)
    }

    /// Draws the first of the alternatives of a line that the run allows. Returns `None` for `-`.
    fn choose(
        &mut self,
        scenario: &Scenario,
        lines: &[Line],
        chosen: ChosenBy,
    ) -> Result<Option<Instruction>> {
        let chosen = chosen.among(lines);
        let mut refusal = Error::usage("no fault is possible");
        for line in lines {
            let mut step = line.draw(self.plan.timers(), &mut self.rng);

            // Adapt the step to what the clients can do.
            if let Some(Instruction::StepCommand(StepCommand::Write(times, _))) = &mut step
                && self.plan.system().client.is_program()
            {
                *times = PROGRAM_WRITES_MAX.min(*times);
            }
            if let Some(Instruction::Until(Condition::Counted { counter: counter @ "successors", .. }, _)) =
                &mut step
                && self.plan.main_workload().operation_kinds == [OpKind::Write]
            {
                // No client can ask the old leader for the key that its successor has written.
                *counter = "successor_writes";
            }

            let Some(step) = step else { return Ok(None) };
            match (self.check_step(scenario, &step, chosen), step) {
                (Ok(()), Instruction::Inject(Injection { fault, params, target })) => {
                    return Ok(Some(self.inject(fault, &params, target, chosen)));
                }
                (Ok(()), step) => return Ok(Some(step)),
                (Err(error), _) => refusal = error,
            }
        }
        Err(refusal)
    }

    /// Whether the harness may choose a fault for a script that was not written for it.
    pub(super) fn suits_any_script(&self, fault: &Fault) -> bool {
        // These faults need more preparation or more time than such a script gives them.
        let is_slow =
            matches!(fault.needs, Needs::Membership | Needs::Versions | Needs::Steps | Needs::Threads)
                || [&NEW_ADDRESS, &PAUSE_WRITES].contains(&fault);
        !is_slow && self.allows(fault, &Params::default(), ChosenBy::Seed).is_ok()
    }

    /// Returns the alternatives for which `any` stands.
    fn any_faults(&mut self, target: Option<&Target>) -> Vec<Line> {
        let mut lines = Vec::new();
        for &fault in FAULTS {
            // Filter out impossible faults here. Otherwise each would fall back to its neighbour in the
            // rotation, which would then be chosen twice as often.
            if self.can_be_any(fault, target) {
                let target = target.cloned().unwrap_or_else(|| self.pick(&self.targets(fault)));
                lines.push(Line::Inject(Injection { fault, params: Params::default(), target }, Vec::new()));
            }
        }
        lines
    }

    /// Adapts a script to a system that does not report its leader: targets such as `leader` become random
    /// nodes, and waits for Raft events become fixed waits. A scenario that the user has named is refused
    /// instead, if it targets the leader, and keeps the waits that it requires.
    pub(super) fn adapt_to_unknown_leader(&self, script: &mut Script, chosen: ChosenBy) -> Result<()> {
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
                && (chosen != ChosenBy::Name || matches!(step, Instruction::Optional(_)))
            {
                *step = Instruction::Wait(FALLBACK_WAIT_TIMEOUTS * self.plan.election_ms());
            }
        }
        Ok(())
    }
}

/// Orders the alternatives of a line, so that in each block of `lines.len()` repetitions every alternative
/// comes first once. Each block and each `position` in the scenario has its own shuffle; otherwise two lines
/// would always make the same pair of choices.
fn rotate_alternatives(lines: &mut [Line], repetition: u64, position: usize) {
    let length = lines.len().max(1) as u64;
    lines.shuffle(&mut nemesis::Rng::new(repetition / length, position as u64));
    lines.rotate_left((repetition % length) as usize);
}
