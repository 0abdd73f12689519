//! The configuration of a run: the resolved and checked specification, before a plan is drawn from it with a seed.

use checkers::Consistency;
use nemesis::faults::selection::Choice;
use nemesis::net::Tcp;
use systems::names::is_plain_name;
use systems::program::Program;
use systems::{DescriptionFile, Settings, TIMEOUT_MAX_MS};

use super::{RunSpec, Span};
use crate::error::{Error, Result};
use crate::spec::left_out::LeftOut;
use crate::spec::scenario::Scenario;

/// Parses `linearizable`, `sequential`, `stale-ms=N`, `exclusive` or `at-least-once`.
///
/// # Errors
///
/// Fails if the text is not a consistency level. The error lists the possible values.
pub fn parse_consistency(text: &str) -> std::result::Result<Consistency, String> {
    match text.split_once('=') {
        None if text == "linearizable" => Ok(Consistency::Linearizable),
        None if text == "sequential" => Ok(Consistency::Sequential),
        None if text == "exclusive" => Ok(Consistency::Exclusive),
        None if text == "at-least-once" => Ok(Consistency::AtLeastOnce),
        Some(("stale-ms", bound)) => bound
            .parse()
            .map(Consistency::StaleWithinMs)
            .map_err(|_| format!("`{bound}` is not a whole number of milliseconds")),
        None | Some(_) => {
            Err("choose linearizable, sequential, stale-ms=N, exclusive or at-least-once".to_owned())
        }
    }
}

/// The complete configuration of a run, without random choices.
#[derive(Clone, Debug)]
pub struct RunConfig {
    /// Name of the system.
    pub system: String,
    /// The description file of the system, if a user has described the system.
    pub described: Option<DescriptionFile>,
    /// The program that the nodes run, if the system is not built into harness.
    pub program: Option<Program>,
    /// The program to which the fault `change-version` changes a node.
    pub other_program: Option<Program>,
    /// Number of nodes.
    pub nodes: u16,
    /// Name of the workload.
    pub workload: String,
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
    /// Duration of the drive phase, in which clients send requests and the nemesis injects faults.
    pub time_limit_ms: u64,
    /// Operations per second, of all clients together.
    pub rate: u32,
    /// Number of clients.
    pub concurrency: u32,
    /// Time after which a client stops waiting for a response.
    pub operation_timeout_ms: u64,
    /// Whether the seed may replace `operation_timeout_ms`, because the user has not set it.
    pub draws_operation_timeout: bool,
    /// The TCP parameters of nodes and clients.
    pub tcp: Tcp,
    /// Maximum time from the end of the last fault until every node serves requests again.
    pub recovery_limit_ms: u64,
    /// Maximum time for which a node may fail to serve a kind of operation while a majority is up and connected.
    pub unavailable_max_ms: Option<u64>,
    /// The scenario whose faults are injected instead of random faults.
    pub scenario: Option<Scenario>,
    /// The consistency that the system promises. The checkers judge the history by this consistency level.
    pub consistency: Consistency,
    /// The settings of the nodes.
    pub settings: Settings,
    /// What was requested, but is not part of this configuration.
    pub left_out: LeftOut,
    /// The complete specification, if the configuration was resolved from a specification.
    pub spec: Option<Box<RunSpec>>,
}

/// Which choices depend on the seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variety {
    /// Every run injects each selected fault at least once.
    Every,
    /// The seed selects some of the faults.
    Mix,
    /// The seed selects some of the faults, and changes the settings of cluster and clients.
    Swarm,
}

/// Maximum number of faults that are active at the same time. The effects of more concurrent faults could not be
/// distinguished.
const CONCURRENT_FAULTS_MAX: u64 = 10;
/// Maximum number of nodes. The sandbox has no IP addresses for more nodes.
const NODES_MAX: u16 = 99;
/// Maximum number of clients. Each client needs its own ports at the IP address of harness.
const PROCESSES_MAX: u32 = 10_000;
/// Maximum rate of operations per second. No cluster can serve a higher rate.
pub(crate) const RATE_MAX: u32 = 1_000_000;
/// Maximum duration of a phase of the run: one day.
const PHASE_MAX_S: u64 = 86_400;
/// Limits of the TCP parameters. The kernel limits each retransmission timeout to 120 s and each name to 15 bytes.
const TCP_RTO_MIN_MAX_MS: u64 = 60_000;
const TCP_WINDOW_MAX: u64 = 5000;
const TCP_NAME_BYTES_MAX: usize = 15;

impl RunConfig {
    /// The configuration of a cluster without faults and with almost no client requests.
    pub fn idle(system: &str, nodes: u16, settings: Settings) -> Self {
        Self {
            system: system.to_owned(),
            described: None,
            program: None,
            other_program: None,
            nodes,
            workload: "register".to_owned(),
            faults: Vec::new(),
            variety: Variety::Every,
            max_concurrent_faults: 1,
            allow_quorum_loss: false,
            required_situations: Vec::new(),
            time_limit_ms: 1,
            rate: 1,
            concurrency: 1,
            operation_timeout_ms: 2000,
            draws_operation_timeout: false,
            tcp: Tcp::default(),
            recovery_limit_ms: 1,
            unavailable_max_ms: None,
            scenario: None,
            consistency: Consistency::default(),
            settings,
            left_out: LeftOut::default(),
            spec: None,
        }
    }

    /// Checks that all values are in range.
    pub fn check(&self) -> Result<()> {
        self.settings.check()?;
        if self.described.is_none() {
            self.settings.check_timing()?;
        }
        // The version is used as the name of a directory, so it must not contain path separators.
        if let Some(program) =
            self.program.iter().chain(&self.other_program).find(|program| !is_plain_name(&program.version))
        {
            return Err(Error::usage(format!("`{}` is not a version of {}", program.version, self.system)));
        }
        if !(1..=NODES_MAX).contains(&self.nodes) {
            return Err(Error::usage(format!("--nodes {}: choose 1 to {NODES_MAX} nodes", self.nodes)));
        }
        let within = |option: &str, value: u64, max: u64| {
            if (1..=max).contains(&value) {
                return Ok(());
            }
            Err(Error::usage(format!("{option} must be 1 to {max}")))
        };
        let time_within = |option: &str, ms: u64, max_ms: u64| {
            let too_long = |_| Error::usage(format!("{option} must be 1ms to {}", Span::<false>(max_ms)));
            within(option, ms, max_ms).map_err(too_long)
        };
        within("--max-concurrent-faults", self.max_concurrent_faults as u64, CONCURRENT_FAULTS_MAX)?;
        within("--concurrency", self.concurrency.into(), PROCESSES_MAX.into())?;
        within("--rate", self.rate.into(), RATE_MAX.into())?;
        time_within("--operation-timeout", self.operation_timeout_ms, TIMEOUT_MAX_MS)?;
        time_within("--tcp-rto-min", self.tcp.rto_min_ms.into(), TCP_RTO_MIN_MAX_MS)?;
        within("--tcp-initial-window", self.tcp.initial_window.into(), TCP_WINDOW_MAX)?;
        if !is_plain_name(&self.tcp.congestion) || self.tcp.congestion.len() > TCP_NAME_BYTES_MAX {
            return Err(Error::usage(
                "--tcp-congestion must be the name of an algorithm, such as cubic or reno",
            ));
        }
        time_within("--time-limit", self.time_limit_ms, PHASE_MAX_S * 1000)?;
        time_within("--recovery-limit", self.recovery_limit_ms, PHASE_MAX_S * 1000)?;
        time_within("--unavailable-max", self.unavailable_max_ms.unwrap_or(1), PHASE_MAX_S * 1000)?;
        if let Consistency::StaleWithinMs(bound_ms) = self.consistency
            && bound_ms > PHASE_MAX_S * 1000
        {
            let message =
                format!("--consistency stale-ms={bound_ms}: the maximum is {} ms", PHASE_MAX_S * 1000);
            return Err(Error::usage(message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn default_config() -> RunConfig {
        RunConfig {
            system: "raft-kv".to_owned(),
            described: None,
            program: None,
            other_program: None,
            nodes: 5,
            workload: "register".to_owned(),
            faults: Vec::new(),
            variety: Variety::Every,
            max_concurrent_faults: 2,
            allow_quorum_loss: false,
            required_situations: Vec::new(),
            time_limit_ms: 30_000,
            rate: 300,
            concurrency: 10,
            operation_timeout_ms: 2000,
            draws_operation_timeout: false,
            tcp: Tcp::default(),
            recovery_limit_ms: 20_000,
            unavailable_max_ms: None,
            scenario: None,
            consistency: Consistency::default(),
            settings: Settings::default(),
            left_out: LeftOut::default(),
            spec: None,
        }
    }

    #[test]
    fn consistency_levels_are_parsed() {
        assert_eq!(parse_consistency("sequential"), Ok(Consistency::Sequential));
        assert_eq!(parse_consistency("stale-ms=250"), Ok(Consistency::StaleWithinMs(250)));
        assert!(parse_consistency("stale-ms=fast").expect_err("not a number").contains("fast"));
        for unknown in ["strict", "stale-ms", "sequential=1"] {
            assert!(parse_consistency(unknown).expect_err("not a level").contains("stale-ms=N"));
        }
    }

    #[test]
    fn errors_name_the_option_whose_number_is_out_of_range() {
        assert!(default_config().check().is_ok());
        let error = |config: RunConfig| config.check().expect_err("out of range").message;
        let max = u64::MAX;
        let limit = error(RunConfig { time_limit_ms: max, ..default_config() });
        assert_eq!(limit, "--time-limit must be 1ms to 24h");
        assert!(error(RunConfig { rate: 0, ..default_config() }).starts_with("--rate"));
        assert!(error(RunConfig { concurrency: u32::MAX, ..default_config() }).starts_with("--concurrency"));
        assert!(
            error(RunConfig { recovery_limit_ms: max, ..default_config() }).starts_with("--recovery-limit")
        );
        let timeout = RunConfig { operation_timeout_ms: max, ..default_config() };
        assert!(error(timeout).starts_with("--operation-timeout"));
        let settings = Settings { heartbeat_ms: max, ..Settings::default() };
        assert!(error(RunConfig { settings, ..default_config() }).starts_with("--heartbeat"));
        let settings =
            Settings { reads: systems::Reads::Lease, check_quorum: Some(false), ..Settings::default() };
        assert!(error(RunConfig { settings, ..default_config() }).starts_with("--reads lease"));
    }
}
