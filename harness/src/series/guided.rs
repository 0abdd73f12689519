//! The guided search, which is the default for an entry that names no faults.
//!
//! The tactics take turns to lead a run. The leading tactic chooses the size of the cluster and some settings, and the other
//! tactics fill the run: first those that have run least, and those that aim at what the search has not yet exercised. A
//! plan depends only on its seed and on the coverage so far. The search uses only what a correct system must tolerate.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::System;

use checkers::sort::OrderBy;

use super::tally::{Covered, Dimension};
use crate::error::Result;
use crate::plan::consent::Admitted;
use crate::plan::{Environment, Plan, RunConfig, plan};
use crate::spec::tactics::Tactic;
use crate::spec::{RunSpec, Span};

/// The options that each run draws if the system accepts them, each with its probability. Later ones replace earlier ones.
/// Queues are missing: with as many unknown outcomes as tactics cause, their check takes longer than ten runs.
const VARIED: &[(&str, f64)] = &[
    ("nodes=5", 0.15),
    ("snapshot-entries=50", 0.5),
    ("workload=set", 0.06),
    ("workload=txn", 0.04),
    ("workload=append", 0.04),
    ("workload=counter", 0.04),
    ("workload=unguarded-counter", 0.1),
    ("workload=unguarded-append", 0.1),
];
/// The probability of each option that the description lists in `defaults.vary`.
const DESCRIBED: f64 = 0.35;
/// The length of a run in election timeouts. Short runs have more combinations of settings, and shrink sooner.
pub(super) const TIMEOUTS_PER_RUN: u64 = 45;
/// The factor by which a tactic is preferred if its aim is missing, and avoided if the run lacks its settings.
const PREFERENCE: f64 = 4.0;

/// Draws the plans for one system.
pub(super) struct GuidedPlanner {
    /// The run that has only the options of the user. It admits the plans.
    pub admitted: Admitted<RunConfig>,
    given: RunSpec,
    system: &'static dyn System,
    /// `None` in the simulation.
    tun: Option<PathBuf>,
    /// The tactics that are possible, in the order in which they lead. Each prefers only what the system allows.
    leading: Vec<Tactic>,
}

impl GuidedPlanner {
    /// Checks the options.
    pub(super) fn new(given: &Admitted<RunSpec>, tun: &Path) -> Result<Self> {
        let (system, tun) = (given.cluster.system()?.0, (!given.simulated).then(|| tun.to_owned()));
        let given = given.over(&RunSpec::from_settings("tactics=all")?);
        // The default names no program.
        let admitted = Admitted::spec(given.clone(), true)?.resolve(tun.as_deref())?;
        for option in &system.facts().defaults().vary {
            let complete =
                |spec: RunSpec| spec.complete(system, admitted.program.clone(), None, tun.as_deref());
            RunSpec::from_settings(option)
                .and_then(complete)
                .map_err(|error| error.within(format!("defaults.vary: {option}")))?;
        }
        let mut planner = Self { admitted, given, system, tun, leading: Vec::new() };
        let (rng, covered) = (&mut Pcg64Mcg::seed_from_u64(0), Covered::default());
        let mut is_short = BTreeMap::new();
        for mut tactic in planner.admitted.tactics.clone() {
            let (config, options) = planner.config(&tactic, &covered, rng)?;
            if !options.contains(&tactic.prefers) {
                tactic.prefers.clear();
            }
            let Ok(drawn) = config.draw_tactic(&tactic, system, rng) else { continue };
            let length_ms = drawn.end_ms() * tactic.repeat.unwrap_or(1) as u64;
            is_short
                .insert(tactic.name.clone(), 2 * length_ms < TIMEOUTS_PER_RUN * config.settings.election_ms);
            planner.leading.push(tactic);
        }
        // A long tactic seldom fits into the run of another one, so these lead first.
        planner.leading.shuffle(rng);
        planner.leading.order_by(|tactic| is_short[&tactic.name]);
        // This explains why no tactic is possible.
        if planner.leading.is_empty() { plan(&planner.admitted, 0).map(|_| planner) } else { Ok(planner) }
    }

    /// Returns the plan of a seed.
    pub(super) fn plan(&self, seed: u64, covered: &Covered) -> Result<Plan> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let leading = &self.leading[(seed.wrapping_sub(1) % self.leading.len() as u64) as usize];
        let (mut config, options) = self.config(leading, covered, rng)?;
        let nodes = config.nodes;
        // With a long retransmission timeout, a lost packet stalls a connection for longer than other tactics allow.
        if config.tcp.rto_min_ms > self.admitted.tcp.rto_min_ms {
            config.tactics.retain(|tactic| tactic.name == leading.name);
        }
        for tactic in &mut config.tactics {
            let is_missing =
                tactic.aims.iter().any(|aim| covered.never(Dimension::Exercised).any(|never| never == aim));
            let has_settings = options.contains(&tactic.prefers)
                || tactic.nodes.iter().any(|&size| size == nodes && size > 3);
            let runs = covered.times(Dimension::Tactics, &tactic.name) as f64;
            let factor = if tactic.name == leading.name {
                1e12
            } else if has_settings {
                PREFERENCE * PREFERENCE
            } else if is_missing {
                PREFERENCE
            } else if self.leading.iter().any(|other| other.name == tactic.name && !other.prefers.is_empty())
            {
                1.0 / PREFERENCE
            } else {
                1.0
            };
            tactic.weight = Some(tactic.weight.unwrap_or(1.0) * factor / (1.0 + runs));
        }
        Ok(plan(&config, seed)?.in_environment(self.given.simulated.then(Environment::default)))
    }

    /// Draws the options that the user has not set. Returns them too.
    fn config(
        &self,
        leading: &Tactic,
        covered: &Covered,
        rng: &mut Pcg64Mcg,
    ) -> Result<(RunConfig, Vec<String>)> {
        let (base, defaults) = (&self.admitted, self.system.facts().defaults());
        let complete = |spec: &RunSpec| {
            let (program, other) = (base.program.clone(), base.other_program.clone());
            let mut spec = self.given.over(spec);
            // As in a single run, a time limit without a speed is real time.
            if let (Some(limit), None) = (self.given.time_limit, self.given.speed) {
                spec.time_limit = Some(Span(limit.0.saturating_mul(spec.speed.unwrap_or(1).into())));
            }
            spec.complete(self.system, program, other, self.tun.as_deref())
        };
        let mut spec = RunSpec {
            speed: self.tun.as_ref().map(|_| sustained(base.speed(), covered)),
            ..RunSpec::default()
        };
        spec.time_limit = Some(Span(TIMEOUTS_PER_RUN * base.settings.election_ms));
        spec.cluster.nodes = Some(3);
        // A description with its own workload may not keep the promises that other workloads check.
        let is_promised = |option: &&str| match option.split('=').next() {
            Some("workload") if defaults.workload.is_none() => true,
            Some("workload" | "reads") => defaults.vary.iter().any(|listed| listed == option),
            _ => true,
        };
        let varied = VARIED.iter().copied().chain(defaults.vary.iter().map(|option| (&**option, DESCRIBED)));
        let mut options =
            Vec::from_iter(varied.filter(|(_, share)| rng.random_bool(*share)).map(|(option, _)| option));
        // Most tactics need the default of any setting that they do not name, such as reads without a lease.
        options.retain(|option| {
            self.leading.iter().all(|other| other.prefers != *option) || option.starts_with("workload")
        });
        let nodes = leading.nodes.choose(rng).map(|nodes| format!("nodes={nodes}"));
        let mut accepted = Vec::new();
        let is_possible = |config: RunConfig| {
            config.is_supported(self.given.simulated)
                && config.draw_tactic(leading, self.system, &mut rng.clone()).is_ok()
        };
        for option in
            nodes.as_deref().into_iter().chain(options).chain([&*leading.prefers]).filter(is_promised)
        {
            let changed = RunSpec::from_settings(option)?.over(&spec);
            if complete(&changed).is_ok_and(is_possible) {
                spec = changed;
                accepted.extend((!option.is_empty()).then(|| option.to_owned()));
            }
        }
        complete(&spec).map(|mut config| {
            config.spec = None;
            (config, accepted)
        })
    }
}

/// Returns the highest speed up to `top` at which at most a third of the runs have strained the machine.
fn sustained(top: u32, covered: &Covered) -> u32 {
    let speeds = std::iter::successors(Some(top), |speed| (*speed > 1).then_some(speed * 2 / 3));
    let times = |kind, speed: &u32| covered.times(kind, &speed.to_string());
    speeds
        .into_iter()
        .find(|speed| 3 * times(Dimension::Strained, speed) <= times(Dimension::Speeds, speed) + 3)
        .unwrap_or(1)
}
