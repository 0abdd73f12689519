//! What all script generators share: the base plans, the random numbers, and the rules for which faults are
//! allowed.
//!
//! A fault that a system never claimed to tolerate would produce a false alarm. So every generator asks
//! [`ScheduleContext::allows`] before it uses a fault, and the answer depends on whether the user has asked
//! for it ([`ChosenBy`]).

use evidence::{LEASE_RATE_PERCENT, Observable};
use nemesis::faults::{CLOCK_RATE, Fault, NEW_ADDRESS, Needs, PAUSE, PAUSE_WRITES, Params};
use nemesis::script::{Condition, Injection, Instruction, Line, Script, alternatives};
use nemesis::targets::Target;
use rand::RngExt;
use rand::seq::IndexedRandom;
use systems::System;
use systems::error::{Error, Result};

use super::{Plan, RandomStream, timers, validate};
use crate::spec::faults::{check_support, opt_in_reason};
use crate::spec::left_out::LeftOut;

/// Why a run lacks the [omitted](ScheduleContext::omitted) faults.
pub(crate) const OMITTED: &str = "an accepted failure needs it, so half of the runs omit it";

/// The limit of a wait, in election timeouts. `until served` uses the system's limit for a failover instead,
/// if it has one.
const WAIT_TIMEOUTS: u64 = 12;

/// Fails with the reason why the machine that will execute a plan cannot inject a fault with these settings.
pub type FaultSupport = fn(&Fault, &Params) -> Result<()>;

/// The state for drawing one schedule. It serves the plan of a single run, or the plans of all sides of a
/// comparison, which must get the same faults.
pub(crate) struct ScheduleContext<'a> {
    /// The first plan gives the number of nodes and the times.
    pub(crate) plan: &'a Plan,
    sides: Vec<(&'a Plan, &'static System)>,
    support: FaultSupport,
    /// The names of faults that this schedule must do without.
    pub(crate) omitted: &'a [&'static str],
    /// Whether scripts can aim at the leader, which the systems of all sides must report.
    pub(crate) shows_leader: bool,
    /// The random numbers of the schedule.
    pub(crate) rng: nemesis::Rng,
    /// How many passes over the named scenarios count as done. It begins at the seed minus 1, so that runs
    /// with successive seeds continue the rotation through alternatives and crash points instead of repeating
    /// its start.
    pub(crate) turn: u64,
    /// What the user has asked for, but the schedule does not contain.
    pub(crate) left_out: LeftOut,
}

/// Who has chosen a fault. The less specific the user's request, the more certain it must be that a correct
/// system tolerates it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum ChosenBy {
    /// The user has named the fault, or a scenario that contains it.
    Name,
    /// The user has named a group, such as `disk`.
    Group,
    /// The harness has chosen the fault, for the tour or in a search.
    Seed,
}

impl ChosenBy {
    /// If a line offers different faults, the user has not asked for any one of them, so the stricter rules
    /// apply.
    pub(super) fn among(self, lines: &[Line]) -> Self {
        let fault_of =
            |line: &Line| if let Line::Inject(injection, _) = line { Some(injection.fault) } else { None };
        if lines.iter().all(|line| fault_of(line) == fault_of(&lines[0])) { self } else { Self::Seed }
    }
}

impl<'a> ScheduleContext<'a> {
    /// Begins to draw a schedule for these plans, of which there must be at least one.
    pub(crate) fn new(plans: &'a [Plan], support: FaultSupport) -> Self {
        let sides: Vec<_> = plans.iter().map(|plan| (plan, plan.system())).collect();
        Self {
            plan: &plans[0],
            shows_leader: sides.iter().all(|(_, system)| system.shows_leader),
            sides,
            support,
            omitted: &[],
            rng: nemesis::Rng::new(plans[0].seed_of(RandomStream::Faults), 0),
            left_out: LeftOut::default(),
            turn: plans[0].seed.wrapping_sub(1),
        }
    }

    /// Fails with the reason why some side does not allow the fault.
    pub(crate) fn allows(&self, fault: &Fault, params: &Params, chosen: ChosenBy) -> Result<()> {
        if self.omitted.contains(&fault.name) {
            return Err(Error::usage(OMITTED));
        }

        for &(plan, system) in &self.sides {
            check_support(fault, system)?;
            (self.support)(fault, params)?;
            validate::check_injection(plan, fault, params)?;
            if plan.nodes < fault.nodes_min {
                let message = format!(
                    "it needs a cluster of at least {} nodes; this one has {}",
                    fault.nodes_min, plan.nodes
                );
                return Err(Error::usage(message).help("raise --nodes, or choose other --faults"));
            }

            if let Some(reason) = risk(plan, system, fault, params, chosen) {
                let error = Error::usage(reason);
                let is_opt_in = opt_in_reason(fault, system) == Some(reason);
                return Err(if is_opt_in {
                    error.help("to inject it anyway, name it with --faults")
                } else {
                    error
                });
            }
        }

        Ok(())
    }

    /// Whether the harness may choose a fault for a script that was not written for it.
    pub(super) fn suits_any_script(&self, fault: &Fault) -> bool {
        // These faults need more preparation or more time than such a script gives them.
        let is_slow =
            matches!(fault.needs, Needs::Membership | Needs::Versions | Needs::Steps | Needs::Threads)
                || [&NEW_ADDRESS, &PAUSE_WRITES].contains(&fault);
        !is_slow && self.allows(fault, &Params::default(), ChosenBy::Seed).is_ok()
    }

    /// Returns why this step waits for an event that cannot occur in the run, or that nothing would show.
    pub(crate) fn why_wait_cannot_succeed(&self, step: &Instruction) -> Option<&'static str> {
        let Instruction::Until(condition, _) = step else { return None };
        let expected = &self.plan.expectations;
        match condition {
            Condition::CaughtUp if !expected.shown.contains(Observable::Status) => {
                Some("it needs `actions.status` in a description")
            }
            Condition::SteppedDown if !expected.raft.is_some_and(|raft| raft.check_quorum) => {
                Some("it needs CheckQuorum")
            }
            Condition::ReadBack if !self.plan.main_workload().can_be_read_back() => {
                Some("the workload has no keys that an extra client can read")
            }
            Condition::Rejoined if !self.shows_leader || !self.serves_with_any_majority() => {
                Some("it needs a known leader, and a system in which any majority must serve")
            }
            Condition::Rejoined if !self.plan.main_workload().is_plain() => {
                Some("the workload has no writes that an extra client can send")
            }
            Condition::Rejoined if self.allows(&PAUSE, &Params::default(), ChosenBy::Seed).is_err() => {
                Some("it needs the fault `pause`")
            }
            _ => None,
        }
    }

    /// Removes the waits for events that cannot occur in the run, optional or not.
    pub(crate) fn remove_hopeless_waits(&self, script: &mut Script) {
        script.retain(|step| self.why_wait_cannot_succeed(step.unmarked()).is_none());
    }

    /// Whether the system promises that any majority of its members serves.
    pub(super) fn serves_with_any_majority(&self) -> bool {
        let topology = self.plan.topology();
        topology.members() == topology.voters() && self.plan.failover_ms().is_some()
    }

    /// Returns the useful targets of a fault that are possible, beginning with the one that exposes the most
    /// bugs.
    pub(crate) fn targets(&self, fault: &Fault) -> Vec<Target> {
        let is_possible = |target: &&Target| {
            target.check_in(&self.plan.topology()).is_ok() && (self.shows_leader || !target.needs_leader())
        };
        fault.targets.iter().filter(is_possible).cloned().collect()
    }

    /// Returns the instruction that injects a fault, with random values for the settings that `params` lacks.
    ///
    /// If reads use a lease, a rate that the harness has chosen becomes the slowest that a lease must
    /// tolerate. No clock runs fast, so no two clocks differ by more, however such faults overlap.
    pub(crate) fn inject(
        &mut self,
        fault: &'static Fault,
        params: &Params,
        target: Target,
        chosen: ChosenBy,
    ) -> Instruction {
        let mut params = params.complete(fault.params, &mut self.rng);

        let has_lease = self.sides.iter().any(|(plan, _)| timers::longest_lease(plan).is_some());
        let is_drift = fault.name == CLOCK_RATE.name && skews_timers(fault, &params);
        if has_lease && is_drift && chosen == ChosenBy::Seed {
            let rate = LEASE_RATE_PERCENT.to_string();
            params.set(fault.params, "rate_percent", &rate).expect("the rate is within its range");
        }

        Instruction::Inject(Injection { fault, params, target })
    }

    /// Draws from a scenario line that the planner has generated. Returns `None` for a fault that the harness
    /// may not choose for these plans.
    pub(crate) fn step(&mut self, line: &str) -> Option<Instruction> {
        let line = self.pick(&alternatives(line).expect("the planner writes only valid lines"));
        match line.draw(self.plan.timers(), &mut self.rng)? {
            Instruction::Inject(Injection { fault, params, target }) => {
                self.allows(fault, &params, ChosenBy::Seed).ok()?;
                if !matches!(target, Target::Role(_)) {
                    target.check_in(&self.plan.topology()).ok()?;
                }
                Some(self.inject(fault, &params, target, ChosenBy::Seed))
            }
            step => Some(step),
        }
    }

    /// Returns a wait with the usual limit.
    pub(crate) fn until(&self, condition: Condition) -> Instruction {
        Instruction::Until(condition, self.plan.timers().limit_ms(WAIT_TIMEOUTS))
    }

    /// Draws one of the values, of which there must be at least one.
    pub(crate) fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values.choose(&mut self.rng).expect("the list is not empty").clone()
    }

    /// Draws a time between two numbers of election timeouts, in milliseconds.
    pub(crate) fn timeouts(&mut self, min: f64, max: f64) -> u64 {
        (self.rng.random_range(min..=max) * self.plan.election_ms() as f64) as u64
    }
}

/// Whether a fault may change the monotonic clock, by which leases are measured.
fn skews_timers(fault: &Fault, params: &Params) -> bool {
    fault.needs == Needs::Clocks && !params.has_word("clock", "realtime")
}

/// Returns why a fault that the user has not named must be left out.
fn risk(
    plan: &Plan,
    system: &'static System,
    fault: &Fault,
    params: &Params,
    chosen: ChosenBy,
) -> Option<&'static str> {
    if chosen == ChosenBy::Name {
        return None;
    }
    if (fault.needs == Needs::Steps || *fault == PAUSE_WRITES) && chosen == ChosenBy::Group {
        return Some("it is meant for scenarios");
    }
    if fault.needs == Needs::Versions && plan.other_program.is_none() {
        return Some("it needs --other-version");
    }

    if chosen == ChosenBy::Seed {
        if fault.needs == Needs::Steps && !plan.expectations.shown.contains(Observable::Role) {
            return Some("its step commands assume Raft elections");
        }
        if fault.needs == Needs::Steps && plan.has_members_without_clients() {
            return Some("its step commands assume that each member serves clients without other groups");
        }

        let own = &plan.settings;
        let usual = &system.default_settings;
        // `inject` keeps a rate within the bound.
        if timers::longest_lease(plan).is_some()
            && skews_timers(fault, params)
            && fault.name != CLOCK_RATE.name
        {
            return Some("a lease relies on a bound on clock drift");
        }
        if fault.removes_members()
            && (own.pre_vote != usual.pre_vote || own.check_quorum != usual.check_quorum)
        {
            return Some(
                "without PreVote and CheckQuorum, a removed node can depose every leader (Raft thesis, 4.2.3)",
            );
        }

        if system.defaults.tolerates.iter().any(|name| name == fault.name) {
            return None;
        }
    }

    // A `disk-crash` that keeps unsynced data is only a kill at a chosen moment, so it needs no more
    // tolerance than `kill`.
    let is_kill = chosen == ChosenBy::Seed && params.has_word("unsynced", "kept");
    opt_in_reason(if is_kill { nemesis::faults::find("kill").expect("it is a fault") } else { fault }, system)
}
