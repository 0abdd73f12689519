//! Scenarios: fixed sequences of faults that bring a Raft cluster into a known situation.
//!
//! A scenario is a TOML file that defines the events at which faults begin and end, and the situations that the run
//! must reach. The file also describes what else may happen, and what must not happen. Steps wait for events, such as
//! the election of a new leader, and not for a fixed time. A step of a scenario has the same fields as a step of a
//! plan. Run your own file with `--scenario PATH.toml`; `harness shrink` also writes a scenario file.
//!
//! To add a scenario, add a file to this directory and its name to the list in `scenarios!`. Its field `fails` must name
//! a bug or a setting with which the scenario is invalid; a test runs it.

use std::path::Path;
use std::time::Duration;

use checkers::{Bound, CHECKERS, SITUATIONS};
use nemesis::faults;
use nemesis::net::Tcp;
use nemesis::schedule::{Schedule, Step, Wait};
use nemesis::target::Roles;
use serde::{Deserialize, Serialize};
use systems::{Settings, file, names};

use crate::error::{Error, Result};
use crate::spec::left_out::{LeftOut, Omitted};

/// Declares the built-in scenarios by the names of their files.
macro_rules! scenarios {
    ($($name:literal,)*) => {
        /// The name and the text of every scenario, in the order shown by `harness list`.
        pub const SCENARIOS: &[(&str, &str)] = &[$(($name, include_str!(concat!($name, ".toml"))),)*];
    };
}

scenarios! {
    "tour", "returning-leader", "killed-leader-returns", "paused-leader-returns", "all-lose-power",
    "first-node-killed", "first-node-cut-off", "leader-is-cut-off", "lagging-node-survives",
    "isolated-follower-returns", "highest-node-flaps", "impatient-follower", "slow-leader-is-cut-off",
    "removed-server-campaigns", "chain-of-three", "connected-quorum-behind-old-leader",
    "slow-clock-keeps-old-leader", "constrained-election", "half-split", "snapshot-to-laggard",
    "rolling-restart", "leader-disk-hangs", "rolling-upgrade", "rolling-downgrade",
    "upgrade-after-member-change", "crash-while-voting", "long-tail-campaigns", "learner-during-elections",
    "minority-keeps-asking", "old-term-meets-new-term", "pre-votes-one-by-one", "elections-on-slow-links",
    "votes-arrive-late", "paused-leader-is-cut-off", "replies-outlive-leader", "late-responses-to-old-leader",
    "snapshot-arrives-twice", "failed-sync-then-power-loss", "changes-during-election",
    "deposed-leader-restarts", "transfers-on-slow-links", "leader-leads-again", "change-at-isolated-leader",
    "deaf-leader-returns", "leader-disk-is-full", "old-leader-receives-requests", "snapshot-to-old-leader",
    "restart-after-failed-sync", "crash-while-catching-up", "leader-cannot-store-term",
    "leader-restarts-at-once", "damaged-first-segment", "old-replies-confirm-read",
    "second-leader-is-cut-off", "leader-resumes-after-deadline", "cut-off-while-connecting", "slow-rejoin",
}

/// A scenario.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Name of the scenario. The default is the name of the file without `.toml`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Description in one line, for `harness list`.
    pub about: String,
    /// Description of what must happen. The run is checked against `situations` and the lower ends of `bounds`. If a
    /// situation is not reached, the verdict is unknown. If a measure is below the lower end of its bound, the verdict
    /// is also unknown, or invalid if the bound is marked as `required`.
    pub must: String,
    /// Description of what may happen in a correct system.
    pub may: String,
    /// Description of what must not happen. The checkers and the upper ends of `bounds` detect a run that violates this
    /// description.
    pub must_not: String,
    /// A change of the system with which the scenario fails. Every built-in scenario has one.
    pub fails: Option<ProofOfFailure>,
    /// Default number of nodes (`--nodes`).
    pub nodes: u16,
    /// Default duration of the drive phase, in which clients send requests and the nemesis injects faults
    /// (`--time-limit`).
    pub time_limit_s: u64,
    /// Default number of operations per second (`--rate`).
    pub rate: Option<u32>,
    /// Default number of clients (`--concurrency`).
    pub concurrency: Option<u32>,
    /// Default number of applied entries between two snapshots (`--snapshot-entries`).
    pub snapshot_entries: Option<u64>,
    /// Default interval between heartbeats (`--heartbeat`).
    pub heartbeat_ms: Option<u64>,
    /// Default minimum election timeout (`--election-timeout`).
    pub election_ms: Option<u64>,
    /// Default timeout of the clients (`--operation-timeout`).
    pub operation_timeout_ms: Option<u64>,
    /// Default TCP parameters (`--tcp-congestion` and others).
    #[serde(default, skip_serializing_if = "Tcp::is_default")]
    pub tcp: Tcp,
    /// Names for nodes, which targets use as `@name`.
    #[serde(default, skip_serializing_if = "Roles::is_empty")]
    pub roles: Roles,
    /// The situations that the run must reach. If the run does not reach one of these situations, the verdict is
    /// unknown.
    #[serde(default)]
    pub situations: Vec<RequiredSituation>,
    /// Lower and upper bounds for measures of the run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bounds: Vec<ScenarioBound>,
    /// The waits between the steps, in a scenario that `harness shrink` has made from tactics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<Wait>,
    /// The faults, in the order in which they begin.
    pub steps: Vec<Step>,
}

/// The proof that a scenario can fail: a planted bug, a setting or a released system that breaks its `must_not`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProofOfFailure {
    /// The options of `harness test` that make the run invalid, such as `--bug stale-read`.
    pub with: String,
    /// Further options that the failure needs. A run with only these options is not invalid.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub given: String,
    /// The checker that reports the violation.
    pub checker: String,
}

/// A situation that the run must reach, written as `"two-leaders"` or
/// `{ reach = "two-leaders", when = ["check-quorum"] }`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub enum RequiredSituation {
    /// The run must reach the situation, whatever the settings are.
    Always(String),
    /// The run must reach the situation only with some settings.
    Under {
        /// The name of the situation.
        reach: String,
        /// The conditions on the settings, which must all hold.
        when: Vec<When>,
    },
}

/// A bound for a measure of the run, which may apply only to some settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioBound {
    /// The conditions on the settings, which must all hold. Without conditions, the bound always applies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<When>,
    /// The bound for the measure.
    #[serde(flatten)]
    pub bound: Bound,
}

/// A condition on the settings, under which a bound or a situation applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum When {
    /// PreVote is enabled.
    PreVote,
    /// PreVote is disabled.
    NoPreVote,
    /// CheckQuorum is enabled. A leader that receives no responses from a majority steps down. Nodes that receive
    /// heartbeats from a leader ignore the vote requests of other nodes.
    CheckQuorum,
    /// CheckQuorum is disabled.
    NoCheckQuorum,
}

impl When {
    /// The name and the value of the setting to which this condition refers.
    fn setting(self, settings: &Settings) -> (&'static str, Option<bool>) {
        match self {
            Self::PreVote | Self::NoPreVote => ("pre_vote", settings.pre_vote),
            Self::CheckQuorum | Self::NoCheckQuorum => ("check_quorum", settings.check_quorum),
        }
    }

    fn holds(self, settings: &Settings) -> bool {
        self.setting(settings).1 == Some(matches!(self, Self::PreVote | Self::CheckQuorum))
    }
}

/// All built-in scenarios.
pub fn all() -> impl Iterator<Item = Scenario> {
    SCENARIOS.iter().map(|(name, text)| read(text, name, name).expect("a test parses all scenarios"))
}

/// Finds a built-in scenario by its name, or reads a scenario from a file whose name ends with `.toml`.
///
/// # Errors
///
/// Fails if the scenario does not exist, or if the file is not a valid scenario.
pub fn find(name: &str) -> Result<Scenario> {
    if let Some((_, text)) = SCENARIOS.iter().find(|(known, _)| *known == name) {
        return read(text, name, name);
    }
    let path = Path::new(name);
    if path.extension().is_some_and(|extension| extension == "toml") {
        let text = file::read(path)?;
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        return read(&text, &stem, name);
    }
    let known = SCENARIOS.iter().map(|(name, _)| *name);
    Err(names::unknown("scenario", name, known, "harness list scenarios").into())
}

/// Parses a scenario. Error messages contain `file_name`.
fn read(text: &str, name: &str, file_name: &str) -> Result<Scenario> {
    let mut scenario: Scenario = toml::from_str(text)
        .map_err(|error| Error::usage(format!("{file_name}: not a scenario: {error}")))?;
    if scenario.name.is_empty() {
        name.clone_into(&mut scenario.name);
    }
    for step in &scenario.steps {
        faults::find(&step.fault).map_err(|error| Error::usage(format!("{file_name}: {error}")))?;
    }
    for goal in &scenario.situations {
        let (RequiredSituation::Always(name) | RequiredSituation::Under { reach: name, .. }) = goal;
        names::find("situation", name, SITUATIONS.iter().copied(), |situation| situation.name)
            .map_err(|error| Error::usage(format!("{file_name}: {}", error.message)))?;
    }
    for ScenarioBound { bound: Bound { measure, at_most, at_least, required, .. }, .. } in &scenario.bounds {
        let problem = match (at_most, at_least) {
            _ if checkers::measures::find(measure).is_none() => format!("there is no measure `{measure}`"),
            (_, None) if *required => format!("the bound on {measure} is required, but has no at_least"),
            (None, None) => format!("the bound on {measure} has neither at_most nor at_least"),
            _ => continue,
        };
        return Err(Error::usage(format!("{file_name}: {problem}")));
    }
    if let Some(ProofOfFailure { checker, .. }) = &scenario.fails {
        names::find("checker", checker, CHECKERS.iter().copied(), |checker| checker.name)
            .map_err(|error| Error::usage(format!("{file_name}: {}", error.message)))?;
    }
    Ok(scenario)
}

impl Scenario {
    /// The names of the faults of this scenario, in the format of `--faults`.
    pub fn faults(&self) -> String {
        self.steps.iter().map(|step| step.fault.as_str()).collect::<Vec<_>>().join(",")
    }

    /// The fault schedule for a cluster of `nodes` nodes and a run with this time limit.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has too few nodes for one of the steps, or if the time limit is too short.
    pub fn schedule(&self, nodes: u16, time_limit: Duration) -> Result<Schedule> {
        let refused = |reason| {
            let error = Error::usage(format!("scenario {} on {nodes} nodes: {reason}", self.name));
            if nodes < self.nodes {
                error.help(format!("the scenario requires {} nodes", self.nodes))
            } else {
                error
            }
        };
        let schedule =
            Schedule { roles: self.roles.clone(), steps: self.steps.clone(), waits: self.waits.clone() };
        schedule.check(usize::from(nodes)).map_err(|error| refused(error.to_string()))?;
        for fault in self.steps.iter().filter_map(|step| faults::find(&step.fault).ok()) {
            if nodes < fault.nodes_min {
                return Err(refused(format!("{} needs at least {} nodes", fault.name, fault.nodes_min)));
            }
        }
        schedule.check_fits(time_limit).map_err(|error| {
            Error::usage(format!("scenario {}: {error}", self.name))
                .help("set it with `--time-limit`, or with time_limit_s in the scenario")
        })?;
        Ok(schedule)
    }

    /// The situations that a run with these settings must reach.
    pub fn situations(&self, settings: &Settings) -> Vec<String> {
        let mut reach: Vec<String> = Vec::new();
        for goal in &self.situations {
            let (name, when) = match goal {
                RequiredSituation::Always(name) => (name, &[][..]),
                RequiredSituation::Under { reach, when } => (reach, &when[..]),
            };
            if when.iter().all(|when| when.holds(settings)) && !reach.contains(name) {
                reach.push(name.clone());
            }
        }
        reach
    }

    /// The bounds that apply to a run with these settings.
    pub fn bounds(&self, settings: &Settings) -> Vec<Bound> {
        let holds = |bound: &&ScenarioBound| bound.when.iter().all(|when| when.holds(settings));
        self.bounds.iter().filter(holds).map(|bound| bound.bound.clone()).collect()
    }

    /// Records the situations and bounds that depend on a setting which the description of the system does not state.
    pub(crate) fn leave_out_unstated(&self, settings: &Settings, left_out: &mut LeftOut) {
        let situations = self.situations.iter().filter_map(|goal| match goal {
            RequiredSituation::Always(_) => None,
            RequiredSituation::Under { reach, when } => Some((Omitted::Situation, reach, when)),
        });
        let bounds = self.bounds.iter().map(|bound| (Omitted::Bound, &bound.bound.measure, &bound.when));
        for (kind, name, when) in situations.chain(bounds) {
            for (field, _) in
                when.iter().map(|when| when.setting(settings)).filter(|(_, value)| value.is_none())
            {
                left_out.add(kind, name, format!("the description does not state `settings.{field}`"));
            }
        }
    }

    /// The scenario in the format of a scenario file.
    pub fn to_toml(&self) -> String {
        toml::to_string_pretty(self).expect("a scenario has only string keys, and no values before tables")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_can_be_read_and_written() {
        for &(name, _) in SCENARIOS {
            let scenario = find(name).expect(name);
            assert_eq!(scenario.name, name);
            assert!(!scenario.steps.is_empty() && !scenario.about.is_empty(), "{}", name);
            let again = read(&scenario.to_toml(), "again", "again").expect("what is written can be read");
            assert_eq!(again, scenario);
        }
    }

    #[test]
    fn every_scenario_fits_its_default_cluster_and_time_limit() {
        for &(name, _) in SCENARIOS {
            let scenario = find(name).expect(name);
            let schedule = scenario.schedule(scenario.nodes, Duration::from_secs(scenario.time_limit_s));
            assert!(schedule.is_ok(), "{schedule:?}");
            assert!(scenario.steps.iter().any(|step| step.trigger.is_some()), "{}", name);
            for pre_vote in [Some(true), Some(false)] {
                for check_quorum in [Some(true), Some(false)] {
                    let settings = Settings { pre_vote, check_quorum, ..Settings::default() };
                    let checks = scenario.situations(&settings).len() + scenario.bounds(&settings).len();
                    assert!(checks > 0, "{name} checks nothing with {settings:?}");
                }
            }
        }
    }

    #[test]
    fn too_few_nodes_and_too_short_time_limits_are_refused() {
        let mut hub = find("chain-of-three").expect("a built-in scenario");
        "partition-hub".clone_into(&mut hub.steps[0].fault);
        let error = hub.schedule(3, Duration::from_secs(60)).expect_err("five are needed");
        assert!(error.message.contains("needs at least 5 nodes"), "{error}");
        let error = hub.schedule(5, Duration::from_secs(2)).expect_err("it takes longer");
        assert!(
            error.message.contains("after the time limit of 2 s; shorten it or raise the limit"),
            "{error}"
        );
    }

    #[test]
    fn situations_and_bounds_depend_on_the_settings() {
        let chain = find("chain-of-three").expect("a built-in scenario");
        let with = Settings::default();
        let without = Settings { pre_vote: Some(false), ..Settings::default() };
        assert_eq!(chain.situations(&with), ["campaign-against-working-leader", "pre-vote-refused"]);
        assert_eq!(chain.situations(&without), ["campaign-against-working-leader"]);
        let measures = |settings| chain.bounds(settings).into_iter().map(|bound| bound.measure);
        assert_eq!(measures(&with).collect::<Vec<_>>(), ["term_rise", "leader_changes"]);
        assert_eq!(measures(&without).collect::<Vec<_>>(), ["term_rise"]);
    }

    #[test]
    fn a_required_bound_needs_a_lower_end() {
        let hub = find("connected-quorum-behind-old-leader").expect("a built-in scenario");
        assert!(hub.bounds(&Settings::default()).iter().any(|bound| bound.required));
        let text = hub.to_toml().replace("at_least = 1", "at_most = 1");
        let error = read(&text, "x", "x.toml").expect_err("nothing is required");
        assert!(error.message.contains("leader_changes") && error.message.contains("at_least"), "{error}");
    }

    #[test]
    fn errors_name_the_file_and_the_field() {
        let error = read("about = 1", "x", "x.toml").expect_err("no text");
        assert!(error.message.contains("x.toml") && error.message.contains("about"), "{}", error.message);
        let mistyped = find("returning-leadr").expect_err("mistyped");
        assert!(mistyped.help.is_some_and(|help| help.contains("`returning-leader`")));
    }
}
