//! Scripts: what the nemesis does, step by step.
//!
//! ```text
//! partition @old
//! until successor within 24000ms
//! wait 700ms
//! heal 1
//! ```
//!
//! A scenario has [lines](Line) with choices and ranges. Drawing them gives a [`Script`], whose steps leave nothing open but
//! the nodes. Random faults and shrunk failures are scripts too. A plan stores each step as its line, so one parser reads
//! scenarios and plans. `docs/scenarios.md` describes the notation.

mod line;
mod parse;

use std::fmt;

use evidence::history::NodeId;
use evidence::text::ParseError;
use serde::{Deserialize, Serialize};

pub use line::{Condition, Expectation, Injection, Line, Move, Step, Switch};
pub use parse::{SyntaxError, alternatives};

use crate::Rng;
use crate::clock::ClockLevel;
use crate::faults::{self, Needs};
use crate::target::{Roles, Target, TargetError};

/// The faults of a run: scripts that follow each other. Each begins on a cluster that serves, and ends with a heal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Schedule(pub Vec<Script>);

/// One instance of a scenario.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Script {
    /// The scenario or the fault from which it was drawn.
    pub name: String,
    /// The names of nodes, which targets use as `@name`.
    #[serde(default, skip_serializing_if = "Roles::is_empty")]
    pub roles: Roles,
    /// The steps, in order.
    pub steps: Vec<Step>,
}

/// Why a step is not possible.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// A target is not possible.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// A heal has this number, but fewer faults precede it.
    #[error("no fault number {0} precedes this heal")]
    NoSuchFault(usize),
    /// The fault needs this number of nodes.
    #[error("it needs a cluster of at least {0} nodes")]
    TooFewNodes(u16),
}

impl Schedule {
    /// All injections. Their positions are the numbers by which a history refers to them.
    pub fn injections(&self) -> impl Iterator<Item = &Injection> {
        self.0.iter().flat_map(Script::injections)
    }

    /// Whether any fault changes this part of the cluster.
    pub fn needs(&self, needs: Needs) -> bool {
        self.injections().any(|injection| injection.fault.needs == needs)
    }

    /// The level of clock control that the faults require; `None` without clock faults.
    pub fn clock_level(&self) -> Option<ClockLevel> {
        self.injections()
            .filter_map(|injection| faults::clock_level(injection.fault, &injection.params))
            .max()
    }

    /// The node that the boot must not start, because the first step is `kill:before=boot`.
    pub fn late_founder(&self) -> Option<NodeId> {
        self.0.first()?.late_founder()
    }

    /// The position of the script that contains the injection with this number.
    pub fn script_of(&self, injection: usize) -> Option<usize> {
        let mut positions = self
            .0
            .iter()
            .enumerate()
            .flat_map(|(position, script)| script.injections().map(move |_| position));
        positions.nth(injection)
    }

    /// The sum of [`Script::length_ms`].
    pub fn length_ms(&self, election_ms: u64) -> u64 {
        self.0.iter().map(|script| script.length_ms(election_ms)).sum()
    }
}

/// Names the scripts: `kill, then 2 × all-crash`.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.injections().next().is_none() {
            return f.write_str("no faults");
        }
        let mut separator = "";
        for same in self.0.chunk_by(|one, next| one.name == next.name) {
            match same.len() {
                1 => write!(f, "{separator}{}", same[0].name)?,
                times => write!(f, "{separator}{times} × {}", same[0].name)?,
            }
            separator = ", then ";
        }
        Ok(())
    }
}

impl Script {
    /// The injections, which heals number from 1.
    pub fn injections(&self) -> impl Iterator<Item = &Injection> {
        self.steps.iter().filter_map(|step| match step {
            Step::Inject(injection) => Some(injection),
            _ => None,
        })
    }

    /// The expected length. The start and each `until` count as an election, which takes one and a half timeouts on average.
    /// So an election timeout of 0 gives the least length.
    pub fn length_ms(&self, election_ms: u64) -> u64 {
        let event_ms = election_ms * 3 / 2;
        let lengths = self.steps.iter().map(|step| match step.unmarked() {
            Step::Wait(time_ms) => *time_ms,
            Step::Until(..) | Step::Move(Move::Elect { .. }) => event_ms,
            Step::Inject(_) | Step::Heal(_) | Step::Move(_) | Step::Optional(_) => 0,
        });
        event_ms + lengths.sum::<u64>()
    }

    /// The targets that choose nodes: the definitions of the roles, and the ends of all other targets.
    pub fn targets_mut(&mut self) -> Vec<&mut Target> {
        let mut targets: Vec<_> = self.roles.values_mut().collect();
        for step in &mut self.steps {
            let step = if let Step::Optional(step) = step { &mut **step } else { step };
            if let Step::Inject(Injection { target, .. })
            | Step::Until(Condition::Counted { by: Some(target), .. }, _) = step
            {
                targets.extend(target.ends_mut());
            }
        }
        targets
    }

    /// Checks a step of this script that follows `faults` injections, for a cluster of `size` nodes.
    ///
    /// # Errors
    ///
    /// The step is not possible.
    pub fn check(&self, step: &Step, faults: usize, size: u16) -> Result<(), StepError> {
        match step {
            Step::Inject(Injection { fault, .. }) if size < fault.nodes_min => {
                Err(StepError::TooFewNodes(fault.nodes_min))
            }
            Step::Inject(Injection { target, .. })
            | Step::Until(Condition::Counted { by: Some(target), .. }, _) => {
                Ok(target.check_with(&self.roles, size.into())?)
            }
            Step::Heal(numbers) => match numbers.iter().find(|number| !(1..=faults).contains(number)) {
                Some(&number) => Err(StepError::NoSuchFault(number)),
                None => Ok(()),
            },
            Step::Wait(_) | Step::Until(..) => Ok(()),
            Step::Optional(step) => self.check(step, faults, size),
            Step::Move(step) => Ok(step
                .targets()
                .iter()
                .try_for_each(|target| target.check_with(&self.roles, size.into()))?),
        }
    }

    /// The node of its first step, if that is `kill:before=boot`.
    pub fn late_founder(&self) -> Option<NodeId> {
        match self.steps.first()? {
            Step::Inject(Injection { params, target: Target::Nodes(nodes), .. })
                if nodes.len() == 1 && params.optional_word(faults::BEFORE.name).is_some() =>
            {
                nodes.iter().next().copied()
            }
            _ => None,
        }
    }

    /// Whether it holds messages, and so needs a stepped run.
    pub fn conducts(&self) -> bool {
        self.injections().any(|injection| injection.fault.needs == Needs::Steps)
    }

    /// Returns a move during which no `hold` is in force. The checkers would not know that it has moved clocks and lost messages.
    pub fn move_without_hold(&self) -> Option<&Step> {
        let mut holds = Vec::new();
        let mut faults = 0;
        for step in &self.steps {
            match step.unmarked() {
                Step::Inject(injection) => {
                    faults += 1;
                    if injection.fault.needs == Needs::Steps {
                        holds.push(faults);
                    }
                }
                Step::Heal(numbers) => holds.retain(|hold| !numbers.is_empty() && !numbers.contains(hold)),
                Step::Move(_) if holds.is_empty() => return Some(step),
                _ => {}
            }
        }
        None
    }

    /// Adapts the heals after the fault with this number has been left out.
    pub fn forget_fault(&mut self, forgotten: usize) {
        self.steps.retain(|step| *step != Step::Heal([forgotten].into()));
        for step in &mut self.steps {
            if let Step::Heal(numbers) = step {
                numbers.remove(&forgotten);
                *numbers = numbers
                    .iter()
                    .map(|&number| if number > forgotten { number - 1 } else { number })
                    .collect();
            }
        }
    }
}

impl Serialize for Step {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Step {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl std::str::FromStr for Step {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let refuse = |reason: &dyn fmt::Display| ParseError(format!("`{text}`: {reason}"));
        let line = parse::line(text).map_err(|error| refuse(&error))?;
        let draw = |election_ms| line.draw(election_ms, &mut Rng::new(0, 0));
        match draw(1) {
            Some(step) if draw(1000).as_ref() == Some(&step) => Ok(step),
            _ => Err(refuse(
                &"a plan has only faults, heals and waits, and each time and `within` needs its unit",
            )),
        }
    }
}
