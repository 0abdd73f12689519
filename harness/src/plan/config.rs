//! The configuration of a run: the resolved and checked specification, before a plan is drawn from it with a seed.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use checkers::{Consistency, Expectations};
use nemesis::faults::Needs;
use nemesis::faults::selection::Choice;
use systems::program::Program;
use systems::{Settings, System};

use super::Plan;
use crate::error::{Error, Result};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::{self, Scenario};
use crate::spec::tactics::{self, Tactic};
use crate::spec::{ClusterSpec, OnOff, RunSpec, SYSTEM, Span, faults, refuse_unused};
use crate::workload::{self, Load, Workload};

const WORKLOAD: &str = "register";
/// The scenario of plain `harness test`.
const TOUR: &str = "tour";
const FAULTS: &str = "kill,pause,partition";
const MAX_CONCURRENT_FAULTS: usize = 2;
const RATE: u32 = 300;
const TIME_LIMIT_S: u64 = 30;
/// The default time limit is at least this number of election timeouts, which is enough for about eight faults.
const TIME_LIMIT_ELECTIONS: u64 = 30;
pub(crate) const OPERATION_TIMEOUT_MS: u64 = 2000;
const RECOVERY_LIMIT_S: u64 = 20;
/// Minimum of the default number of clients. In a cluster of more than 5 nodes, the default number of clients is
/// higher: 2 clients per node.
const CONCURRENCY_MIN: u32 = 10;

/// The real length of an election timeout at the default speed of tactics.
const FAST_ELECTION_MS: u64 = 200;
const DEFAULT_SPEED_MAX: u64 = 10;
/// The requests per election timeout of tactics.
const RATE_PER_ELECTION: u64 = 35;

/// The complete configuration of a run, without random choices.
#[derive(Clone, Debug, Default)]
pub struct RunConfig {
    /// The values that every plan of this configuration starts with: the system, its settings, the clients and the limits.
    /// The configuration dereferences to them.
    pub base: Plan,
    /// The selected faults, each with its target and parameters.
    pub faults: Vec<Choice>,
    /// Which choices depend on the seed.
    pub variety: Variety,
    /// Maximum number of faults that are active at the same time.
    pub max_concurrent_faults: usize,
    /// Whether concurrent faults may affect so many nodes that no majority is left.
    pub allow_quorum_loss: bool,
    /// The situations that the run must reach.
    pub required_situations: Vec<String>,
    /// Whether the seed may replace `operation_timeout_ms`, because the user has not set it.
    pub draws_operation_timeout: bool,
    /// The scenario whose faults are injected instead of random faults.
    pub scenario: Option<Scenario>,
    /// The tactics from which the schedule is drawn instead, if there are any.
    pub tactics: Vec<Tactic>,
}

/// Which choices depend on the seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Variety {
    /// Every run injects each selected fault at least once.
    #[default]
    Every,
    /// The seed selects some of the faults.
    Mix,
    /// The seed selects some of the faults, and changes the settings of cluster and clients.
    Swarm,
}

impl RunConfig {
    /// The configuration of a cluster without faults and with almost no client requests.
    pub fn idle(system: &str, nodes: u16, settings: Settings) -> Self {
        let (system, workload) = (system.to_owned(), WORKLOAD.to_owned());
        let mut base = Plan { system, nodes, settings, workload, ..Plan::default() };
        (base.time_limit_ms, base.recovery_limit_ms, base.rate, base.concurrency) = (1, 1, 1, 1);
        base.operation_timeout_ms = OPERATION_TIMEOUT_MS;
        Self { base, max_concurrent_faults: 1, ..Self::default() }
    }

    /// Whether the system, or its simulation, supports the settings and the workload.
    pub(crate) fn is_supported(&self, is_simulated: bool) -> bool {
        self.supported_operations().is_ok()
            && self.check_consistency().is_ok()
            && (!is_simulated || self.tcp.is_default())
    }
}

impl Deref for RunConfig {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        &self.base
    }
}

impl DerefMut for RunConfig {
    fn deref_mut(&mut self) -> &mut Plan {
        &mut self.base
    }
}

impl RunSpec {
    /// Selects the scenario `tour` for a run of raft-kv, unless an option shapes its faults, its clients or its timing.
    pub(crate) fn or_tour(mut self) -> Self {
        let mut rest = self.clone();
        (rest.cluster.bug, rest.cluster.pre_vote, rest.cluster.check_quorum) = (None, None, None);
        rest.cluster.system.take_if(|system| system == SYSTEM);
        rest.cluster.nodes.take_if(|nodes| (3..=9).contains(nodes));
        if rest.to_options().is_empty() {
            self.scenario = Some(TOUR.to_owned());
        }
        self
    }

    /// Sets all missing fields and checks the result.
    pub(crate) fn complete(
        &self,
        system: &dyn System,
        program: Option<Program>,
        other_program: Option<Program>,
        tun: Option<&Path>,
    ) -> Result<RunConfig> {
        self.refuse_unused_fault_options()?;
        let facts = system.facts();
        if self.scenario.is_some() && (self.faults.is_some() || self.swarm) {
            return Err(Error::usage("--scenario cannot be used with --faults or --swarm"));
        }
        let mut scenario = self.scenario.as_deref().map(scenario::find).transpose()?;
        let mut unsupported = LeftOut::default();
        // The first command must work everywhere. The clock fault is its last step, so no other step refers to it.
        if let Some(tun) = tun.filter(|_| self.scenario.as_deref() == Some(TOUR))
            && let Some(missing) = faults::machine(tun)?.missing(Needs::Clocks)
            && let Some(step) = scenario.as_mut().and_then(|tour| tour.steps.pop())
        {
            unsupported.add(Omitted::Fault, &step.fault, format!("{missing}; {}", missing.help));
        }
        let defaults = facts.defaults();
        let workload = self.workload_on(system)?;
        let mut spec = self.clone();
        let is_random = self.faults.is_some() || self.scenario.is_some() || self.swarm;
        if is_random && self.tactics.is_some() {
            return Err(Error::usage("--tactics cannot be used with --faults, --scenario or --swarm"));
        }
        if facts.described.is_some() && self.allows_tactics(system) {
            spec.tactics.get_or_insert_with(|| "all".to_owned());
        }
        let described_limit = defaults.time_limit_s.map(seconds);
        let tactics = spec.tactics.as_deref().map(tactics::select).transpose()?.unwrap_or_default();
        if !tactics.is_empty() {
            spec.time_limit = spec.time_limit.or(described_limit);
            spec.prepare_tactics(system, tun)?;
        }
        if let Some(reason) = self.needs_real_time(system).filter(|_| spec.speed > Some(1)) {
            return Err(Error::usage(format!("--speed: {reason}")).help("remove --speed"));
        }
        if let Some(scenario) = &scenario {
            let cluster = &mut spec.cluster;
            cluster.nodes.get_or_insert(scenario.nodes);
            cluster.snapshot_entries = cluster.snapshot_entries.or(scenario.snapshot_entries);
            cluster.heartbeat = cluster.heartbeat.or(scenario.heartbeat_ms.map(Span));
            cluster.election_timeout = cluster.election_timeout.or(scenario.election_ms.map(Span));
            spec.time_limit.get_or_insert(seconds(scenario.time_limit_s));
            spec.rate = spec.rate.or(scenario.rate);
            spec.concurrency = spec.concurrency.or(scenario.concurrency);
            spec.operation_timeout
                .get_or_insert(Span(scenario.operation_timeout_ms.unwrap_or(OPERATION_TIMEOUT_MS)));
        }
        spec.time_limit = spec.time_limit.or(described_limit);
        spec.recovery_limit = spec.recovery_limit.or(defaults.recovery_limit_s.map(seconds));
        if let Some(Load { concurrency, rate, time_limit_s }) = workload.load {
            spec.time_limit = spec.time_limit.or(Some(seconds(time_limit_s)));
            (spec.rate, spec.concurrency) =
                (spec.rate.or(Some(rate)), spec.concurrency.or(Some(concurrency)));
        }
        let nodes = spec.cluster.nodes();
        let settings = spec.cluster.settings(system);
        spec.cluster = explicit(spec.cluster, &settings);

        let faults = match &scenario {
            Some(scenario) => scenario.faults(),
            None if !tactics.is_empty() => {
                // A fault that the system tolerates is not requested, so a machine without it only leaves it out.
                let machine = tun.map(faults::machine).transpose()?;
                let is_missing = |name: &str| {
                    machine
                        .zip(nemesis::faults::find(name).ok())
                        .is_some_and(|(machine, fault)| machine.missing(fault.needs).is_some())
                };
                let tolerated =
                    defaults.tolerates.iter().map(String::as_str).filter(|name| !is_missing(name));
                Vec::from_iter(["all"].into_iter().chain(tolerated)).join(",")
            }
            None => spec.faults.get_or_insert_with(|| FAULTS.to_owned()).clone(),
        };
        let mut chosen = faults::choose(&faults, system, tun)?;
        chosen.match_versions(&faults, other_program.is_some())?;
        chosen.faults.retain(|choice| {
            tactics.is_empty()
                || !spec.simulated
                || nemesis::faults::find(&choice.fault).is_ok_and(nemesis::faults::Fault::is_simulated)
        });
        let variety = match (spec.swarm, chosen.is_all) {
            (true, _) => Variety::Swarm,
            (false, true) => Variety::Mix,
            (false, false) => Variety::Every,
        };
        let (mut left_out, mut required_situations) = (chosen.left_out, Vec::new());
        left_out.extend(&unsupported);
        for name in scenario.iter().flat_map(|known| known.situations(&settings)) {
            match checkers::situations::find(&name).and_then(|known| known.lacks(&facts.evidence())) {
                None => required_situations.push(name),
                Some(fields) => {
                    left_out.add(Omitted::Situation, &name, format!("it needs {fields} in a description"));
                }
            }
        }
        scenario.iter().for_each(|scenario| scenario.leave_out_unstated(&settings, &mut left_out));
        let requested = spec.require_situation.iter().flat_map(|names| names.split(','));
        required_situations.extend(requested.map(|name| name.trim().to_owned()));

        let consistency = match &spec.consistency {
            Some(text) => text
                .parse::<Consistency>()
                .map_err(|reason| Error::usage(format!("--consistency {text}: {reason}")))?,
            None => workload.consistency,
        };
        let time_limit_s = TIME_LIMIT_S.max(settings.election_ms.saturating_mul(TIME_LIMIT_ELECTIONS) / 1000);
        let unavailable_max_ms = spec.unavailable_max.map(|time| time.0);
        let max_concurrent_faults = *spec.max_concurrent_faults.get_or_insert(MAX_CONCURRENT_FAULTS);
        // Some clients stay with a node that is stuck, and others leave it.
        let has_short_timeouts = (facts.described.is_some() || !tactics.is_empty())
            && scenario.is_none()
            && workload.is_plain()
            && self.operation_timeout.is_none();
        let speed = spec.speed.filter(|speed| *speed != 1);
        let short_timeout_ms = match facts.starts_client_programs {
            true => (2 * settings.election_ms).max(1000 * u64::from(speed.unwrap_or(1))),
            false => (settings.election_ms * 7 / 10).max(100 * u64::from(speed.unwrap_or(1))),
        };
        let per_node = if has_short_timeouts { 3 } else { 2 };
        let base = Plan {
            short_timeout_ms: has_short_timeouts.then_some(short_timeout_ms),
            system: system.name().to_owned(),
            described: facts.described.cloned(),
            program,
            other_program,
            nodes,
            workload: spec.workload.get_or_insert_with(|| workload.name.to_owned()).clone(),
            time_limit_ms: spec.time_limit.get_or_insert(seconds(time_limit_s)).0,
            rate: *spec.rate.get_or_insert(RATE),
            // At each node, one client sends all kinds of requests, and another client only reads.
            concurrency: *spec
                .concurrency
                .get_or_insert_with(|| (u32::from(nodes) * per_node).max(CONCURRENCY_MIN)),
            operation_timeout_ms: spec.operation_timeout.map_or(OPERATION_TIMEOUT_MS, |time| time.0),
            value_bytes: spec.value_bytes,
            idle_ms: spec.idle.map(|time| time.0),
            tcp: spec.tcp.over(scenario.as_ref().map(|scenario| scenario.tcp.clone()).unwrap_or_default()),
            recovery_limit_ms: spec.recovery_limit.get_or_insert(seconds(RECOVERY_LIMIT_S)).0,
            expectations: Expectations { consistency, unavailable_max_ms, speed, ..Expectations::default() },
            settings,
            left_out,
            spec: Some(spec.clone()),
            ..Plan::default()
        };
        let config = RunConfig {
            base,
            faults: chosen.faults,
            variety,
            max_concurrent_faults,
            allow_quorum_loss: spec.allow_quorum_loss,
            required_situations,
            draws_operation_timeout: spec.operation_timeout.is_none(),
            scenario,
            tactics,
        };
        config.check()?;
        Ok(config)
    }

    fn workload_on(&self, system: &dyn System) -> Result<&'static Workload> {
        workload::find(
            self.workload.as_deref().or(system.facts().defaults().workload.as_deref()).unwrap_or(WORKLOAD),
        )
    }

    /// Whether the options leave the faults to tactics.
    pub(crate) fn allows_tactics(&self, system: &dyn System) -> bool {
        let is_chosen = self.faults.is_some() || self.scenario.is_some() || self.swarm;
        let shapes_faults = self.allow_quorum_loss || self.max_concurrent_faults.is_some();
        let has_versions = self.other_version.is_some() || self.other_binary.is_some();
        !(is_chosen || shapes_faults || has_versions)
            && self.cluster.nodes() >= 3
            && self.workload_on(system).is_ok_and(Workload::is_plain)
    }

    /// The reason why fast clocks would make a check more lenient than the user has asked for, or wrong.
    fn needs_real_time(&self, system: &dyn System) -> Option<&'static str> {
        let reasons = [
            (
                self.workload_on(system).is_ok_and(|workload| workload.lease.is_some()),
                "the clients of this workload renew leases in real time",
            ),
            (
                matches!(
                    self.consistency.as_deref().map(str::parse),
                    Some(Ok(Consistency::StaleWithinMs(_)))
                ),
                "the age of a read is measured in real time",
            ),
            (self.unavailable_max.is_some(), "--unavailable-max is a limit in real time"),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }

    /// Sets the speed, the length and the clients that suit tactics, unless the user has set them.
    fn prepare_tactics(&mut self, system: &dyn System, tun: Option<&Path>) -> Result<()> {
        let (facts, election_ms) = (system.facts(), self.cluster.settings(system).election_ms.max(1));
        let has_clocks = tun
            .map(faults::machine)
            .transpose()?
            .is_some_and(|machine| machine.missing(Needs::Clocks).is_none());
        if self.speed.is_none()
            && has_clocks
            && self.recovery_limit.is_none()
            && self.needs_real_time(system).is_none()
        {
            let speed = facts
                .defaults()
                .speed
                .unwrap_or((election_ms / FAST_ELECTION_MS).clamp(1, DEFAULT_SPEED_MAX) as u32);
            // Who names no speed expects the run to take as long as its time limit.
            self.time_limit = self.time_limit.map(|limit| Span(limit.0.saturating_mul(speed.into())));
            self.speed = Some(speed);
        }
        let speed = u64::from(self.speed.unwrap_or(1).max(1));
        self.time_limit
            .get_or_insert(Span((TIME_LIMIT_S * 1000 * speed).max(election_ms * TIME_LIMIT_ELECTIONS)));
        let (per_node, rate_max) = if facts.starts_client_programs { (3, 100) } else { (5, RATE) };
        self.concurrency.get_or_insert(u32::from(self.cluster.nodes()) * per_node);
        self.rate.get_or_insert((RATE_PER_ELECTION * speed * 1000 / election_ms).clamp(35, rate_max.into()) as u32);
        // The patient clients see what a node answers after its own timeout.
        self.operation_timeout.get_or_insert(Span((8 * election_ms).min(systems::TIMEOUT_MAX_MS)));
        Ok(())
    }

    /// Refuses the options that shape a schedule of faults, if the schedule of this run does not depend on them.
    fn refuse_unused_fault_options(&self) -> Result<()> {
        refuse_unused("in the simulation", &[("--speed", self.simulated && self.speed.is_some())])?;
        let is_dense =
            self.simulated && self.faults.is_none() && self.scenario.is_none() && self.tactics.is_none();
        if self.skewed_clocks && !is_dense {
            return Err(Error::usage(
                "--skewed-clocks has no effect without --simulated, or with --faults or --scenario",
            ));
        }
        let has_limit = self.max_concurrent_faults.is_some_and(|limit| limit != MAX_CONCURRENT_FAULTS);
        let options = [
            ("--max-concurrent-faults", has_limit),
            ("--allow-quorum-loss", self.allow_quorum_loss),
            ("--swarm", self.swarm),
        ];
        match &self.scenario {
            Some(_) => refuse_unused("with a scenario, which has its own schedule", &options),
            None if self.tactics.is_some() => {
                refuse_unused("with tactics, which have their own schedule", &options)
            }
            None if is_dense => {
                refuse_unused("in a simulation without --faults, which draws its own schedule", &options)
            }
            None => Ok(()),
        }
    }
}

/// The specification of a cluster with all its defaults written out.
fn explicit(cluster: ClusterSpec, settings: &Settings) -> ClusterSpec {
    ClusterSpec {
        nodes: Some(cluster.nodes()),
        system: cluster.system.or(Some(SYSTEM.to_owned())),
        param: Some(settings.parameters.clone()).filter(|values| !values.is_empty()),
        pre_vote: settings.pre_vote.map(OnOff::from),
        check_quorum: settings.check_quorum.map(OnOff::from),
        heartbeat: Some(Span(settings.heartbeat_ms)),
        election_timeout: Some(Span(settings.election_ms)),
        snapshot_entries: Some(settings.snapshot_entries),
        reads: Some(settings.reads),
        ..cluster
    }
}

fn seconds(seconds: u64) -> Span {
    Span(seconds.saturating_mul(1000))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn consistency_levels_are_parsed() {
        assert_eq!("sequential".parse::<Consistency>(), Ok(Consistency::Sequential));
        assert_eq!("stale-ms=250".parse::<Consistency>(), Ok(Consistency::StaleWithinMs(250)));
        assert!(matches!("snapshot-isolation".parse(), Ok(Consistency::Isolation(_))));
        assert!("stale-ms=fast".parse::<Consistency>().expect_err("not a number").contains("fast"));
        for unknown in ["strict", "stale-ms", "sequential=1"] {
            assert!(unknown.parse::<Consistency>().expect_err("not a level").contains("stale-ms=N"));
        }
    }

    #[test]
    fn errors_name_the_option_whose_number_is_out_of_range() {
        let error = |change: fn(&mut RunConfig)| {
            let mut config = RunConfig::idle("raft-kv", 5, Settings::default());
            assert!(config.check().is_ok());
            change(&mut config);
            config.check().expect_err("out of range").message
        };
        assert_eq!(error(|config| config.time_limit_ms = u64::MAX), "--time-limit must be 1ms to 24h");
        assert!(error(|config| config.rate = 0).starts_with("--rate"));
        assert!(error(|config| config.concurrency = u32::MAX).starts_with("--concurrency"));
        assert!(error(|config| config.recovery_limit_ms = u64::MAX).starts_with("--recovery-limit"));
        assert!(error(|config| config.operation_timeout_ms = u64::MAX).starts_with("--operation-timeout"));
        assert!(error(|config| config.settings.heartbeat_ms = u64::MAX).starts_with("--heartbeat"));
        let lease = error(|config| {
            config.settings.reads = systems::Reads::Lease;
            config.settings.check_quorum = Some(false);
        });
        assert!(lease.starts_with("--reads lease"));
    }
}
