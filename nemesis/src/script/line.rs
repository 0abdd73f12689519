//! The two forms of a line: a [`Line`] as it is written in a scenario, with ranges and with times in election
//! timeouts, and the [`Instruction`] that [`Line::draw`] turns it into, with fixed numbers and times in
//! milliseconds.

use std::collections::BTreeSet;
use std::fmt;

use evidence::Bound;
use evidence::timeline::Counter;
use rand::RngExt;

use crate::faults::{Fault, Needs, Params};
use crate::targets::Target;
use crate::{Rng, Timers};

/// One line of a script. Its times are in milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub enum Instruction {
    /// Starts a fault. The script continues while the injection waits for evidence that it took effect.
    Inject(Injection),
    /// Heals these faults, or all if there are none.
    Heal(BTreeSet<FaultId>),
    /// Waits for this time.
    Wait(u64),
    /// Waits until the condition holds, at most for this time.
    Until(Condition, u64),
    /// Controls the steps of a stepped run, while the fault `hold` is in force.
    StepCommand(StepCommand),
    /// An `until` or a step command that may time out or fail without making the run of a named scenario
    /// unknown.
    Optional(Box<Instruction>),
}

impl Instruction {
    /// Wraps the instruction in [`Optional`](Self::Optional), if it is an `until` or a step command.
    #[must_use]
    pub fn optional(self) -> Self {
        match self {
            Self::Until(..) | Self::StepCommand(_) => Self::Optional(Box::new(self)),
            _ => self,
        }
    }

    /// Like [`optional`](Self::optional), in place.
    pub fn make_optional(&mut self) {
        *self = self.clone().optional();
    }

    /// False for a wait or a step command that a run must complete.
    pub fn may_fail(&self) -> bool {
        !matches!(self, Self::Until(..) | Self::StepCommand(_))
    }

    /// The instruction without its prefix `optional`.
    pub fn unmarked(&self) -> &Self {
        if let Self::Optional(instruction) = self { instruction } else { self }
    }

    /// The fault that the instruction starts.
    pub fn injection(&self) -> Option<&Injection> {
        if let Self::Inject(injection) = self { Some(injection) } else { None }
    }

    /// True if the instruction injects a fault that needs this capability.
    pub fn needs(&self, needs: Needs) -> bool {
        self.injection().is_some_and(|injection| injection.fault.needs == needs)
    }

    /// True for an `until` with this condition, optional or not.
    pub fn awaits(&self, condition: &Condition) -> bool {
        matches!(self.unmarked(), Self::Until(own, _) if own == condition)
    }

    /// The step command, optional or not.
    pub fn command(&self) -> Option<&StepCommand> {
        if let Self::StepCommand(command) = self.unmarked() { Some(command) } else { None }
    }
}

/// Identifies a fault within its [script](super::Script), wherever edits move it. In a script that was read
/// from text, the identities are the numbers that its heals have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultId(pub(super) usize);

/// What a script does with the messages and clocks of a stepped run.
#[derive(Clone, Debug, PartialEq)]
pub enum StepCommand {
    /// Makes a node the leader.
    Elect {
        /// The node.
        candidate: Target,
        /// The nodes that get its requests; by default, all.
        voters: Option<Target>,
    },
    /// Makes a node begin a term that is newer than those of its voters. Its vote requests then wait.
    Campaign {
        /// The node.
        candidate: Target,
        /// The nodes that it may ask for PreVotes; by default, all.
        voters: Option<Target>,
    },
    /// Changes nothing, but fails unless these nodes are all in the newest term.
    SameTerm(Target),
    /// Delivers the messages that wait on some links.
    Deliver {
        /// The links, or a group of nodes that stands for all links among them.
        links: Target,
        /// The number of round trips; by default, until nothing waits.
        trips: Option<u64>,
        /// The event at which it stops.
        until: Option<DeliveryGoal>,
    },
    /// Drops the messages that wait on these links, by resetting their connections.
    Lose(Target),
    /// Sends this number of writes to each of these nodes.
    Write(u64, Target),
    /// Sends each of these nodes another write to the key of the last `write`.
    WriteAgain(Target),
    /// Sends each of these nodes a read of the key of the last `write`.
    Read(Target),
    /// Advances only the clocks of these nodes, by this time.
    Advance(u64, Target),
    /// Makes all that these nodes have written so far durable, as the kernel does after some time.
    Sync(Target),
    /// Measures the timers of these nodes, for the calibration.
    Measure(Measurement, Target),
}

/// What `measure` finds out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measurement {
    /// The range of the election timeouts, and the lease.
    Timeouts,
    /// For how long a node that has just started ignores candidates.
    Start,
}

/// An event at which `deliver` stops, before the other nodes hear of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryGoal {
    /// The leader among the nodes commits.
    Commit,
    /// One of the nodes wins an election.
    Leader,
    /// One of the nodes installs a snapshot.
    Snapshot,
}

impl StepCommand {
    /// Its targets, the main one first.
    pub fn targets(&self) -> Vec<&Target> {
        match self {
            Self::Elect { candidate, voters } | Self::Campaign { candidate, voters } => {
                [candidate].into_iter().chain(voters).collect()
            }
            Self::Deliver { links: target, .. }
            | Self::SameTerm(target)
            | Self::Lose(target)
            | Self::WriteAgain(target)
            | Self::Read(target)
            | Self::Sync(target)
            | Self::Measure(_, target)
            | Self::Write(_, target)
            | Self::Advance(_, target) => vec![target],
        }
    }
}

impl fmt::Display for StepCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Elect { candidate, voters: None } => write!(f, "elect {candidate}"),
            Self::Elect { candidate, voters: Some(voters) } => write!(f, "elect {candidate} by {voters}"),
            Self::Campaign { candidate, voters: None } => write!(f, "campaign {candidate}"),
            Self::Campaign { candidate, voters: Some(voters) } => {
                write!(f, "campaign {candidate} by {voters}")
            }
            Self::Deliver { links, trips, until } => {
                let trips = trips.map(|trips| format!("{trips} ")).unwrap_or_default();
                let until = match until {
                    None => "",
                    Some(DeliveryGoal::Commit) => " until commit",
                    Some(DeliveryGoal::Leader) => " until leader",
                    Some(DeliveryGoal::Snapshot) => " until snapshot",
                };
                write!(f, "deliver {trips}{links}{until}")
            }
            Self::SameTerm(nodes) => write!(f, "same-term {nodes}"),
            Self::Sync(nodes) => write!(f, "sync at {nodes}"),
            Self::Measure(Measurement::Timeouts, nodes) => write!(f, "measure timeouts at {nodes}"),
            Self::Measure(Measurement::Start, nodes) => write!(f, "measure start at {nodes}"),
            Self::Lose(links) => write!(f, "lose {links}"),
            Self::WriteAgain(nodes) => write!(f, "write again at {nodes}"),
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
    /// No injection is in progress, and the last one has taken effect.
    Injected,
    /// No heal is in progress. In a stepped run, restarted nodes also get time for their startup commands.
    Healed,
    /// A change of members is still open, and a node reports a joint configuration.
    Joint,
    /// A new write has succeeded. The wait sends one to the leader. If `availability` is checked, it outlasts
    /// the limit of that checker, and fails at once if the faults leave no connected majority.
    Served,
    /// Each node reports at least the highest index that any node had at the last injection, heal or `until`.
    CaughtUp,
    /// The cluster has recovered from its healed faults: a new write has succeeded, and every node serves and
    /// has caught up. The limit is that for a recovery. If it expires, no further fault is injected.
    Recovered,
    /// Like `Recovered`, and each member has been part of a bare majority that has committed a write.
    Rejoined,
    /// A leader that a fault has cut off from the majority has stepped down. The wait outlasts the limit of
    /// the checker `check-quorum`.
    SteppedDown,
    /// Clients have read every key through the leader. The wait starts these clients.
    ReadBack,
    /// A counter has increased since the last injection, heal or `until`.
    Counted {
        /// The name of the counter.
        counter: &'static str,
        /// The minimum increase.
        times: u64,
        /// The nodes that must each have this increase. `None`: the whole cluster.
        by: Option<Target>,
    },
}

impl Condition {
    /// The conditions without arguments.
    pub(super) const NAMED: [(&str, Self); 9] = [
        ("injected", Self::Injected),
        ("healed", Self::Healed),
        ("joint", Self::Joint),
        ("served", Self::Served),
        ("caught-up", Self::CaughtUp),
        ("recovered", Self::Recovered),
        ("rejoined", Self::Rejoined),
        ("stepped-down", Self::SteppedDown),
        ("read-back", Self::ReadBack),
    ];
}

/// One line of a scenario, without choices.
#[derive(Clone, Debug)]
pub enum Line {
    /// `FAULT:NAME=VALUE TARGET`, and the settings that are ranges or depend on the election timeout.
    Inject(Injection, Vec<(String, Amount)>),
    /// `any` or `any TARGET`: a random fault.
    Any(Option<Target>),
    /// `-`: a placeholder for a fault, as in a choice. It injects nothing, but counts when `heal` numbers the
    /// faults.
    Nothing,
    /// `heal` or `heal 1 3`.
    Heal(BTreeSet<usize>),
    /// `wait 1..2`.
    Wait(Amount),
    /// `until injected`, or another condition without arguments, with its limit.
    Await(Condition, Amount),
    /// `crash-point TARGET`: a crash before a disk operation. Each repetition takes the next one.
    CrashPoint(Target),
    /// `bare-majority`: cuts off the nodes that faults have affected least recently, and heals all other
    /// faults. The remaining nodes are just a majority, so each of them is needed to serve.
    BareMajority,
    /// `until 4 answers by TARGET within 2`: the increase, the counter, the nodes and the limit.
    Until(Amount, &'static Counter, Option<Target>, Amount),
    /// `elect`, `deliver`, `lose`, `write`, `read` or `advance`, with the range of its number if it has one.
    StepCommand(StepCommand, Option<Amount>),
    /// `rounds 4..8`: this number of drawn elections, each with its writes, deliveries and crashes.
    Rounds(Amount),
    /// `optional` before an `until` or a step command that may fail, or before a fault that a run may have to
    /// leave out.
    Optional(Box<Line>),
    /// `expect …` or `assert …`.
    Expect(Expectation),
}

/// An `expect` or `assert` line: a bound on a counter, which may apply only under some settings.
#[derive(Clone, Debug)]
pub struct Expectation {
    /// The bound.
    pub bound: Bound,
    /// The settings, each with whether it must be on.
    pub when: Vec<(ConditionSetting, bool)>,
}

/// A setting that can follow `if` in an expectation.
#[derive(Clone, Copy, Debug)]
pub enum ConditionSetting {
    /// `--pre-vote`.
    PreVote,
    /// `--check-quorum`.
    CheckQuorum,
}

impl Condition {
    /// The counter that it waits for, if any.
    pub(crate) fn counter(&self) -> Option<&'static Counter> {
        let Self::Counted { counter, .. } = self else { return None };
        Counter::find(counter)
    }
}

/// A number or a range, such as `2`, `0.5..1.5t`, `200ms` or `1tmax+0.1`.
#[derive(Clone, Copy, Debug)]
pub struct Amount {
    pub(super) min: f64,
    pub(super) max: f64,
    pub(super) unit: Unit,
    /// What is added, in shortest election timeouts. It may be negative.
    pub(super) offset: f64,
}

/// The factor of an [`Amount`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    /// 1 for a count or `ms`, and 1000 for `s`.
    Fixed(u64),
    /// `t`: the shortest election timeout.
    Shortest,
    /// `tmax`: the longest one.
    Longest,
    /// `tstart`: the time for which a node ignores candidates after its start.
    Start,
}

impl Amount {
    pub(super) fn exactly(number: f64, unit: Unit) -> Self {
        Self { min: number, max: number, unit, offset: 0.0 }
    }

    /// Draws a number, or a time in milliseconds.
    pub fn draw(self, timers: Timers, rng: &mut Rng) -> u64 {
        let unit = match self.unit {
            Unit::Fixed(factor) => factor,
            Unit::Shortest => timers.shortest_ms,
            Unit::Longest => timers.longest_ms,
            Unit::Start => timers.start_ms,
        };
        let value = |number: f64| (number * unit as f64 + self.offset * timers.shortest_ms as f64).round();
        rng.random_range(value(self.min) as u64..=value(self.max) as u64)
    }

    /// Draws the limit of a wait. One that is long enough for an election grows with the longest timeout.
    fn draw_limit(self, timers: Timers, rng: &mut Rng) -> u64 {
        let holds_elections = self.unit == Unit::Shortest && self.min >= 2.0;
        self.draw(if holds_elections { Timers::usual(timers.limit_ms(1)) } else { timers }, rng)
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

    /// Whether the line is a step command, optional or not.
    pub fn is_step_command(&self) -> bool {
        match self {
            Self::Optional(line) => line.is_step_command(),
            _ => matches!(self, Self::StepCommand(..)),
        }
    }

    /// Draws the ranges, and converts times to milliseconds. Returns `None` for an expectation, a
    /// placeholder, or a line that the planner must expand, such as `any`.
    pub fn draw(&self, timers: Timers, rng: &mut Rng) -> Option<Instruction> {
        let mut draw = |amount: &Amount| amount.draw(timers, rng);
        Some(match self {
            Self::Inject(injection, amounts) => {
                let mut injection = injection.clone();
                for (name, amount) in amounts {
                    injection.params.set_nearest(injection.fault.params, name, draw(amount));
                }
                Instruction::Inject(injection)
            }
            Self::Heal(numbers) => Instruction::Heal(numbers.iter().copied().map(FaultId).collect()),
            Self::Wait(time) => Instruction::Wait(draw(time)),
            Self::Await(condition, limit) => {
                Instruction::Until(condition.clone(), limit.draw_limit(timers, rng))
            }
            Self::Until(times, counter, by, limit) => Instruction::Until(
                Condition::Counted { counter: counter.name, times: draw(times), by: by.clone() },
                limit.draw_limit(timers, rng),
            ),
            Self::StepCommand(command, amount) => {
                let mut command = command.clone();
                match (&mut command, amount.as_ref().map(draw)) {
                    (StepCommand::Deliver { trips, .. }, drawn) => *trips = drawn,
                    (StepCommand::Write(number, _) | StepCommand::Advance(number, _), Some(drawn)) => {
                        *number = drawn;
                    }
                    _ => {}
                }
                Instruction::StepCommand(command)
            }
            // On a fault, `optional` matters only to the planner.
            Self::Optional(line) if line.is_fault() => return line.draw(timers, rng),
            Self::Optional(line) => Instruction::Optional(Box::new(line.draw(timers, rng)?)),
            Self::Rounds(_)
            | Self::CrashPoint(_)
            | Self::BareMajority
            | Self::Any(_)
            | Self::Nothing
            | Self::Expect(_) => return None,
        })
    }
}

impl fmt::Display for Instruction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inject(Injection { fault, params, target }) if params.is_empty() => {
                write!(f, "{} {target}", fault.name)
            }
            Self::Inject(Injection { fault, params, target }) => {
                write!(f, "{}:{params} {target}", fault.name)
            }
            Self::Heal(faults) => {
                f.write_str("heal")?;
                faults.iter().try_for_each(|FaultId(number)| write!(f, " {number}"))
            }
            Self::StepCommand(command) => command.fmt(f),
            Self::Optional(instruction) => write!(f, "optional {instruction}"),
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
