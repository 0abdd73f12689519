//! The lines of a scenario, and the steps that are drawn from them.

use std::collections::BTreeSet;
use std::fmt;

use evidence::Bound;
use evidence::timeline::Counter;
use rand::RngExt;

use crate::Rng;
use crate::faults::{Fault, Params};
use crate::target::Target;

/// One step of a script. Its times are in milliseconds on the clocks of the nodes.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Starts a fault. If its proof takes long, the script continues meanwhile.
    Inject(Injection),
    /// Heals the faults with these numbers, counted from 1; without numbers, all.
    Heal(BTreeSet<usize>),
    /// Waits for this time.
    Wait(u64),
    /// Waits until the condition holds, at most for this time.
    Until(Condition, u64),
}

/// A fault with its settings and its target.
#[derive(Clone, Debug, PartialEq)]
pub struct Injection {
    /// The fault.
    pub fault: &'static Fault,
    /// Its settings. The nemesis draws those that are missing.
    pub params: Params,
    /// The nodes or links.
    pub target: Target,
}

/// What a script can wait for.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// No injection is in progress.
    Injected,
    /// A counter has risen since the last step other than `wait`.
    Counted {
        /// The name of the counter.
        counter: &'static str,
        /// The least rise.
        times: u64,
        /// The nodes that must each have this rise. `None`: all nodes together.
        by: Option<Target>,
    },
}

/// One line of a scenario, without choices.
#[derive(Clone, Debug)]
pub enum Line {
    /// `FAULT:NAME=VALUE TARGET`, and the settings that are ranges or depend on the election timeout.
    Inject(Injection, Vec<(String, Amount)>),
    /// `any` or `any TARGET`: a random fault.
    Any(Option<Target>),
    /// `-`: no fault, in the place and with the number of one.
    Nothing,
    /// `heal` or `heal 1 3`.
    Heal(BTreeSet<usize>),
    /// `wait 1..2`.
    Wait(Amount),
    /// `until injected`, with its limit.
    Injected(Amount),
    /// `until 4 answers by TARGET within 2`: the rise, the counter, the nodes and the limit.
    Until(Amount, &'static Counter, Option<Target>, Amount),
    /// `expect …` or `assert …`.
    Expect(Expectation),
}

/// A bound that may apply only under some settings.
#[derive(Clone, Debug)]
pub struct Expectation {
    /// The bound.
    pub bound: Bound,
    /// The settings, each with whether it must be on.
    pub when: Vec<(Switch, bool)>,
}

/// A setting on which an expectation can depend.
#[derive(Clone, Copy, Debug)]
pub enum Switch {
    /// `--pre-vote`.
    PreVote,
    /// `--check-quorum`.
    CheckQuorum,
}

/// A number or a range, such as `2`, `0.5..1.5t` or `200ms`.
#[derive(Clone, Copy, Debug)]
pub struct Amount {
    pub(super) min: f64,
    pub(super) max: f64,
    /// The factor for both ends; `None` for the election timeout.
    pub(super) unit: Option<u64>,
}

impl Amount {
    fn draw(self, election_ms: u64, rng: &mut Rng) -> u64 {
        let unit = self.unit.unwrap_or(election_ms) as f64;
        rng.random_range((self.min * unit).round() as u64..=(self.max * unit).round() as u64)
    }
}

impl Line {
    /// Whether the line has a number among the faults of its scenario.
    pub fn is_fault(&self) -> bool {
        matches!(self, Self::Inject(..) | Self::Any(_) | Self::Nothing)
    }

    /// Draws the ranges, and converts the times. Returns `None` for a line that is no definite step.
    pub fn draw(&self, election_ms: u64, rng: &mut Rng) -> Option<Step> {
        let mut draw = |amount: &Amount| amount.draw(election_ms, rng);
        Some(match self {
            Self::Inject(injection, amounts) => {
                let mut injection = injection.clone();
                for (name, amount) in amounts {
                    injection.params.set_nearest(injection.fault.params, name, draw(amount));
                }
                Step::Inject(injection)
            }
            Self::Heal(numbers) => Step::Heal(numbers.clone()),
            Self::Wait(time) => Step::Wait(draw(time)),
            Self::Injected(limit) => Step::Until(Condition::Injected, draw(limit)),
            Self::Until(times, counter, by, limit) => Step::Until(
                Condition::Counted { counter: counter.name, times: draw(times), by: by.clone() },
                draw(limit),
            ),
            Self::Any(_) | Self::Nothing | Self::Expect(_) => return None,
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inject(Injection { fault, params, target }) if params.is_empty() => {
                write!(f, "{} {target}", fault.name)
            }
            Self::Inject(Injection { fault, params, target }) => {
                write!(f, "{}:{params} {target}", fault.name)
            }
            Self::Heal(numbers) => {
                f.write_str("heal")?;
                numbers.iter().try_for_each(|number| write!(f, " {number}"))
            }
            Self::Wait(time_ms) => write!(f, "wait {time_ms}ms"),
            Self::Until(condition, limit_ms) => write!(f, "until {condition} within {limit_ms}ms"),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Counted { counter, times, by } = self else { return f.write_str("injected") };
        match times {
            1 => f.write_str(counter.strip_suffix('s').unwrap_or(counter))?,
            _ => write!(f, "{times} {counter}")?,
        }
        by.iter().try_for_each(|target| write!(f, " by {target}"))
    }
}
