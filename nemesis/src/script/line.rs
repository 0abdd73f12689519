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
    /// Conducts a stepped run, while the fault `hold` is in force.
    Move(Move),
    /// An `until` or a move that may miss its aim, even in a named scenario.
    Optional(Box<Step>),
}

impl Step {
    /// Marks the step as optional, if it can miss its aim.
    #[must_use]
    pub fn optional(self) -> Self {
        match self {
            Self::Until(..) | Self::Move(Move::Elect { .. } | Move::Deliver { until_commit: true, .. }) => {
                Self::Optional(Box::new(self))
            }
            _ => self,
        }
    }

    /// The step without the mark `optional`.
    pub fn unmarked(&self) -> &Self {
        if let Self::Optional(step) = self { step } else { self }
    }
}

/// What a script does with the messages and clocks of a stepped run.
#[derive(Clone, Debug, PartialEq)]
pub enum Move {
    /// Makes a node the leader.
    Elect {
        /// The node.
        candidate: Target,
        /// The nodes that get its requests; by default, all.
        voters: Option<Target>,
    },
    /// Delivers what waits on some links.
    Deliver {
        /// The links, or the nodes between which they are.
        links: Target,
        /// The number of round trips; by default, until nothing waits.
        trips: Option<u64>,
        /// Whether it stops when the leader among these nodes commits.
        until_commit: bool,
    },
    /// Loses what waits on these links.
    Lose(Target),
    /// Sends this number of writes to each of these nodes.
    Write(u64, Target),
    /// Asks each of these nodes for the key of the last such write.
    Read(Target),
    /// Advances only the clocks of these nodes, by this time.
    Advance(u64, Target),
}

impl Move {
    /// Its targets, the main one first.
    pub fn targets(&self) -> Vec<&Target> {
        match self {
            Self::Elect { candidate, voters } => [candidate].into_iter().chain(voters).collect(),
            Self::Deliver { links: target, .. }
            | Self::Lose(target)
            | Self::Read(target)
            | Self::Write(_, target)
            | Self::Advance(_, target) => vec![target],
        }
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Elect { candidate, voters: None } => write!(f, "elect {candidate}"),
            Self::Elect { candidate, voters: Some(voters) } => write!(f, "elect {candidate} by {voters}"),
            Self::Deliver { links, trips, until_commit } => {
                let trips = trips.map(|trips| format!("{trips} ")).unwrap_or_default();
                write!(f, "deliver {trips}{links}{}", if *until_commit { " until commit" } else { "" })
            }
            Self::Lose(links) => write!(f, "lose {links}"),
            Self::Read(nodes) => write!(f, "read at {nodes}"),
            Self::Write(times, nodes) => write!(f, "write {times} at {nodes}"),
            Self::Advance(time_ms, nodes) => write!(f, "advance {time_ms}ms at {nodes}"),
        }
    }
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
    /// No heal is in progress.
    Healed,
    /// A new write has succeeded, or the faults spare no majority. It waits beyond the limit of the checker `availability`.
    Served,
    /// The status of each node shows the highest index that any node had at the last step other than `wait`.
    CaughtUp,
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

impl Condition {
    /// The conditions without arguments.
    pub(super) const NAMED: [(&str, Self); 4] = [
        ("injected", Self::Injected),
        ("healed", Self::Healed),
        ("served", Self::Served),
        ("caught-up", Self::CaughtUp),
    ];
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
    /// `until injected`, or another condition without arguments, with its limit.
    Await(Condition, Amount),
    /// `crash-point TARGET`: a crash before a disk operation. Each repetition takes the next one.
    CrashPoint(Target),
    /// `bare-majority`: the healthiest nodes are cut off, all other faults are healed, and the rest must serve.
    BareMajority,
    /// `until 4 answers by TARGET within 2`: the rise, the counter, the nodes and the limit.
    Until(Amount, &'static Counter, Option<Target>, Amount),
    /// `elect`, `deliver`, `lose`, `write`, `read` or `advance`, with the range of its number if it has one.
    Move(Move, Option<Amount>),
    /// `rounds 4..8`: this number of drawn elections, each with its writes, deliveries and crashes.
    Rounds(Amount),
    /// `optional` before an `until` or a move that may miss its aim, or before a fault that a run may have to leave out.
    Optional(Box<Line>),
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
    /// Draws a number, or a time in milliseconds.
    pub fn draw(self, election_ms: u64, rng: &mut Rng) -> u64 {
        let unit = self.unit.unwrap_or(election_ms) as f64;
        rng.random_range((self.min * unit).round() as u64..=(self.max * unit).round() as u64)
    }
}

impl Line {
    /// Whether the line has a number among the faults of its scenario.
    pub fn is_fault(&self) -> bool {
        match self {
            Self::Optional(line) => line.is_fault(),
            _ => matches!(self, Self::Inject(..) | Self::Any(_) | Self::CrashPoint(_) | Self::Nothing),
        }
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
            Self::Await(condition, limit) => Step::Until(condition.clone(), draw(limit)),
            Self::Until(times, counter, by, limit) => Step::Until(
                Condition::Counted { counter: counter.name, times: draw(times), by: by.clone() },
                draw(limit),
            ),
            Self::Move(step, amount) => {
                let mut step = step.clone();
                match (&mut step, amount.as_ref().map(draw)) {
                    (Move::Deliver { trips, .. }, drawn) => *trips = drawn,
                    (Move::Write(number, _) | Move::Advance(number, _), Some(drawn)) => *number = drawn,
                    _ => {}
                }
                Step::Move(step)
            }
            Self::Optional(line) if line.is_fault() => return line.draw(election_ms, rng),
            Self::Optional(line) => Step::Optional(Box::new(line.draw(election_ms, rng)?)),
            Self::Rounds(_)
            | Self::CrashPoint(_)
            | Self::BareMajority
            | Self::Any(_)
            | Self::Nothing
            | Self::Expect(_) => return None,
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
            Self::Move(step) => step.fmt(f),
            Self::Optional(step) => write!(f, "optional {step}"),
            Self::Wait(time_ms) => write!(f, "wait {time_ms}ms"),
            Self::Until(condition, limit_ms) => write!(f, "until {condition} within {limit_ms}ms"),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Counted { counter, times, by } = self else {
            let named = Self::NAMED.into_iter().find(|(_, condition)| condition == self);
            return f.write_str(named.expect("every other condition has a name").0);
        };
        match times {
            1 => f.write_str(counter.strip_suffix('s').unwrap_or(counter))?,
            _ => write!(f, "{times} {counter}")?,
        }
        by.iter().try_for_each(|target| write!(f, " by {target}"))
    }
}
