//! The scripts of a whole run.

use std::fmt;

use evidence::history::NodeId;
use sandbox::time::ClockLevel;
use serde::{Deserialize, Serialize};

use super::{Injection, Instruction, Script, StepCommand};
use crate::faults::{self, Needs};

/// The faults of a run: scripts that follow each other. Each begins on a cluster that serves, and ends with a
/// heal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Schedule(pub Vec<Script>);

impl Schedule {
    /// The instructions of all scripts.
    pub fn steps(&self) -> impl Iterator<Item = &Instruction> {
        self.0.iter().flat_map(Script::steps)
    }

    /// The instructions of all scripts, for the changes that [`Script::steps_mut`] allows.
    pub fn steps_mut(&mut self) -> impl Iterator<Item = &mut Instruction> {
        self.0.iter_mut().flat_map(Script::steps_mut)
    }

    /// All injections. Their positions are the numbers by which a history refers to them.
    pub fn injections(&self) -> impl Iterator<Item = &Injection> {
        self.0.iter().flat_map(Script::injections)
    }

    /// Whether any fault changes this part of the cluster.
    pub fn needs(&self, needs: Needs) -> bool {
        self.injections().any(|injection| injection.fault.needs == needs)
    }

    /// True for the schedule of a calibration run, whose plan can only guess the timers.
    pub fn measures_timers(&self) -> bool {
        self.steps().any(|step| matches!(step.unmarked(), Instruction::StepCommand(StepCommand::Measure(..))))
    }

    /// The level of clock control that the faults require; `None` without clock faults.
    pub fn clock_level(&self) -> Option<ClockLevel> {
        self.injections()
            .filter_map(|injection| faults::clock_level(injection.fault, &injection.params))
            .max()
    }

    /// The initial member that does not start with the others, because the first instruction is
    /// `kill:before=boot`.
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
