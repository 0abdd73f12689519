//! Derives what the checkers require of a run from its options and its schedule.
//!
//! A run in which no fault took effect would pass every safety checker without testing anything. So the plan
//! states a minimum of faults, successful operations and events, below which the verdict is unknown. The
//! minimum is strict for scenarios that the user has named, and lenient for those that the harness has
//! chosen. The plan also states how soon a majority must serve.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use evidence::timeline::{ANSWERS, Counter};
use evidence::{Bound, ExpectedFault, MajorityService, Observable, Part, Quirk, ServiceTimes, TimeLimit};
use nemesis::faults::BASIC_FAULTS;
use nemesis::script::{ConditionSetting, Expectation, Instruction, Line, Schedule, Script, StepCommand};

use super::Plan;
use super::options::FaultSource;
use crate::spec::left_out::Omitted;
use crate::spec::scenario::Scenario;

impl Plan {
    /// Stores the schedule in a plan whose options are resolved, and derives the expectations.
    pub(super) fn set_schedule(&mut self, schedule: Schedule, source: &FaultSource) {
        self.schedule = schedule;
        self.expect_cluster();
        self.expectations.complete = true;
        self.expectations.every_step = matches!(source, FaultSource::Named(_));
        match source {
            FaultSource::Named(scenarios) => {
                self.time_limit_ms = self.time_limit_ms.max(self.schedule.length_ms(0));
                // Every kill, pause and partition must take effect, and so must every change of version,
                // since each builds on the earlier ones. So must a fault that names files, or another of its
                // kind would hide a misspelt path. For other faults, once is enough.
                let mut strict = BTreeSet::from_iter(BASIC_FAULTS);
                strict.insert(nemesis::faults::CHANGE_VERSION.name);
                for injection in self.schedule.injections() {
                    if injection.params.optional_word("path").is_some_and(|path| path != "*") {
                        strict.insert(injection.fault.name);
                    }
                }
                self.expect_scripts(|name, times| if strict.contains(name) { times } else { 1 });

                if scenarios
                    .iter()
                    .any(|scenario| scenario.lines.iter().any(|lines| matches!(lines[0], Line::Rounds(_))))
                {
                    self.expect_elections();
                }
                if let [only] = &scenarios[..] {
                    self.expectations.about.clone_from(&only.about);
                }
                self.expect_bounds(scenarios);
                // An assertion that holds says nothing if a fault was skipped.
                if self.expectations.bounds.iter().any(|bound| bound.is_asserted) {
                    self.expect_faults(|_, times| times);
                }
                // A scenario with its own `expect answers` replaces the default minimum of successful
                // operations.
                if self.expectations.bounds.iter().any(|bound| bound.counter == ANSWERS && !bound.is_upper) {
                    self.expectations.ok_operations_min = 1;
                }
            }
            FaultSource::Tour => {
                self.time_limit_ms = self.time_limit_ms.max(self.schedule.length_ms(0));
                self.expect_scripts(|name, times| if BASIC_FAULTS.contains(&name) { times } else { 1 });
                self.expectations.successor = self.nodes >= 3;
                // A longer time limit repeats the tour.
                let names: BTreeSet<_> = self.schedule.0.iter().map(|script| &script.name).collect();
                self.expectations.is_told_in_full = names.len() == self.schedule.0.len();
            }
            FaultSource::Random(_) => {
                self.deadline_ms = Some(2 * self.time_limit_ms);
                self.expect_faults(|_, _| 1);
                self.expectations.successor = true;
                self.expectations.ok_operations_min = self.ok_operations_min();
            }
            FaultSource::Supplied if self.schedule.0.first().is_some_and(elects) => {
                self.expect_drawn_scripts();
                self.expect_elections();
            }
            FaultSource::Supplied => self.expect_drawn_scripts(),
        }
        self.expect_service(!matches!(source, FaultSource::Named(_)));
    }

    /// Derives the expectations that depend on the options alone.
    pub(super) fn expect_cluster(&mut self) {
        let topology = self.topology();
        self.expectations.nodes = topology.members();
        if !self.system().groups.is_empty() {
            self.expectations.groups = topology.0;
        }
        self.expectations.recovery_limit_ms = self.recovery_limit_ms;
        self.expectations.relies_on_clocks = self.forbids_drift() || self.longest_lease().is_some();
    }

    /// Whether the description rules out a clock fault, so that even step commands must keep the clocks
    /// together.
    pub(crate) fn forbids_drift(&self) -> bool {
        let mut restricted = self.system().excluded_faults.keys().chain(self.system().opt_in_faults.keys());
        restricted.any(|fault| fault.starts_with("clock-"))
    }

    /// Sets the expectations for scripts that the harness has chosen: half of their kills, pauses and
    /// partitions must take effect. Any other fault may find nothing to act on.
    pub(crate) fn expect_drawn_scripts(&mut self) {
        self.time_limit_ms = self.schedule.length_ms(0).max(1);
        self.deadline_ms = None;
        self.expectations.is_told_in_full = false;
        self.expect_scripts(|name, times| if BASIC_FAULTS.contains(&name) { times / 2 } else { 0 });
    }

    /// Requires a change of leader instead of faults and operations. Between random step commands, faults
    /// often have no effect.
    fn expect_elections(&mut self) {
        self.expectations.faults.clear();
        self.expectations.operation_kinds.clear();
        self.expectations.bounds.push(Bound {
            counter: "leader_changes".to_owned(),
            value: 1,
            is_upper: false,
            is_asserted: false,
            is_after_elect: false,
            because: "the scenario controls elections with step commands".to_owned(),
        });
    }

    pub(super) fn expect_scripts(&mut self, required: impl Fn(&str, u64) -> u64) {
        self.expect_faults(required);
        // A scenario may keep the cluster from serving for most of its time.
        self.expectations.ok_operations_min = self.ok_operations_min() / 4;
        self.expectations.parts = parts(&self.schedule);
        let of_last = self.schedule.0.last().map_or(0, |script| script.injections().count());
        self.expectations.last_scenario = (of_last > 0).then(|| self.schedule.injections().count() - of_last);
        let before_ending = self.schedule.0.iter().take_while(|script| !script.is_ending);
        let injections = before_ending.flat_map(Script::injections).count();
        self.expectations.ending =
            self.schedule.0.iter().any(|script| script.is_ending).then_some(injections);
    }

    /// `required` receives the name of a fault and its planned injections, and returns how many of them must
    /// take effect.
    fn expect_faults(&mut self, required: impl Fn(&str, u64) -> u64) {
        let mut planned = BTreeMap::new();
        for injection in self.schedule.injections() {
            *planned.entry(injection.fault.name).or_default() += 1;
        }
        let faults = planned
            .into_iter()
            .map(|(name, times)| ExpectedFault { name: name.to_owned(), times: required(name, times) });
        self.expectations.faults = faults.collect();
    }

    /// Adds the `expect` and `assert` lines of the scenarios whose `if` matches the settings. An `expect` of
    /// a counter that the system does not report is left out. An `assert` never is, so that the verdict
    /// becomes unknown.
    fn expect_bounds(&mut self, scenarios: &[Arc<Scenario>]) {
        let mut unseen = Vec::new();
        'expectations: for Expectation { bound, when } in
            scenarios.iter().flat_map(|scenario| &scenario.expectations)
        {
            for &(switch, wanted) in when {
                let (field, value) = match switch {
                    ConditionSetting::PreVote => ("pre_vote", self.settings.pre_vote),
                    ConditionSetting::CheckQuorum => ("check_quorum", self.settings.check_quorum),
                };
                if value.is_none() {
                    self.left_out.add(
                        Omitted::Bound,
                        &bound.counter,
                        format!("the description does not state `settings.{field}`"),
                    );
                }
                if value != Some(wanted) {
                    continue 'expectations;
                }
            }

            // An update that begins with a read never reaches the log of a leader that is cut off.
            if bound.counter == "truncations" && !bound.is_asserted && self.main_workload().may_read_first() {
                let reason = format!("the updates of {} may begin with a read", self.workload);
                self.left_out.add(Omitted::Bound, &bound.counter, reason);
                continue;
            }

            match Counter::find(&bound.counter).and_then(|counter| counter.lacks(&self.expectations)) {
                Some(fields) if !bound.is_asserted => unseen.push((bound.clone(), fields)),
                _ => self.expectations.bounds.push(bound.clone()),
            }
        }

        // If the system can show nothing that the scenario expects, the run can find a violation, but cannot
        // be valid.
        let shows_nothing = self.expectations.bounds.is_empty();
        for (bound, fields) in unseen {
            if shows_nothing {
                self.expectations.bounds.push(bound);
            } else {
                self.left_out.add(
                    Omitted::Bound,
                    &bound.counter,
                    format!("it needs {fields} in a description"),
                );
            }
        }
    }

    /// Whether it requires less service than a named scenario with the same options would.
    pub(crate) fn excuses_disruption(&self) -> bool {
        if let Some(outline) = &self.outline {
            return outline.excuses_disruption;
        }
        let mut named = self.clone();
        named.expectations.exceptions.clear();
        named.expect_service(false);
        named.expectations != self.expectations
    }

    /// Sets whether and how soon a connected majority must serve, and the exceptions to that. `is_drawn` says
    /// that the harness has chosen the faults.
    pub(crate) fn expect_service(&mut self, is_drawn: bool) {
        let system = self.system();
        let has_leases = self.client_options().lease.is_some();
        let write_timeout_ms = self.write_timeout_ms();
        let answer_ms = self.election_ms();
        // The calibration does not know yet how long a failover takes.
        let failover_ms = self.failover_ms().filter(|_| !self.schedule.measures_timers());
        let Self { settings, expectations: expected, .. } = self;
        expected.exceptions.extend(system.quirks());

        // Without PreVote or CheckQuorum, even correct Raft can be unavailable in a partial partition. A
        // named scenario is meant to demonstrate that, so it gets no exception. Faults that the harness has
        // chosen would only meet it by chance.
        let is_weakened = [settings.pre_vote, settings.check_quorum].contains(&Some(false)) && is_drawn;
        if is_weakened {
            let weakness = "without PreVote or CheckQuorum, a partial partition may prevent every election";
            expected.exceptions.entry(Quirk::PartialPartition).or_insert(weakness.to_owned());
        }

        let planned = failover_ms.map(|ms| TimeLimit::planned(ms, write_timeout_ms));
        // Without PreVote, a candidate that cannot win may delay the one that can. That delay has no bound
        // where each higher term resets the election timer, as in etcd. If only one of three nodes can win,
        // about 70 % of the rounds fail. The usual limit holds ten rounds, which would all fail in 3 % of
        // such elections. With thirty rounds, it is one in 40,000.
        // With PreVote, votes still split if the timeouts are close, which the terms then show.
        let may_fail = settings.pre_vote == Some(false) || expected.shown.contains(Observable::Term);
        let mut failed_elections_ms = 0;
        if may_fail && expected.unavailable_max_ms.is_none() {
            failed_elections_ms = failover_ms.unwrap_or(0).saturating_mul(2);
        }

        let reason = match expected.unavailable_max_ms.map(TimeLimit::stated).or(planned) {
            _ if has_leases => {
                format!("updates of {} fail without a lease, also in a healthy cluster", self.workload)
            }
            None if system.settings.failover_timeouts.is_none() => {
                "the description does not state `settings.election_ms`".to_owned()
            }
            None => format!("{} has no documented limit for a failover; see --unavailable-max", system.name),
            Some(limit) => {
                let times = ServiceTimes {
                    plain_limit: None,
                    limit,
                    failed_elections_ms,
                    answer_ms,
                    operation_timeout_ms: self.operation_timeout_ms,
                };
                expected.majority_service = MajorityService::Required(times);
                return;
            }
        };
        expected.majority_service = MajorityService::NotJudged(reason);
    }
}

/// Returns the parts of a schedule, in which the repetitions of a scenario are one. A single part needs no
/// name.
fn parts(schedule: &Schedule) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut first_injection = 0;
    for script in &schedule.0 {
        parts.push(Part { name: script.name.clone(), first_injection });
        first_injection += script.injections().count();
    }
    parts.dedup_by(|later, earlier| later.name == earlier.name);
    if parts.len() > 1 { parts } else { Vec::new() }
}

fn elects(script: &Script) -> bool {
    script
        .steps
        .iter()
        .any(|step| matches!(step.unmarked(), Instruction::StepCommand(StepCommand::Elect { .. })))
}
