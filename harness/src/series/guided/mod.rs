//! The guided search, which is the default for an entry that names no faults. Successive seeds use the tactics of
//! [`ROTATION`] in turn.
//!
//! A plan depends only on its seed and on the coverage so far. The search uses only the faults of `--faults all`, which a
//! correct system must tolerate, and never the scenario of a known find.

mod leader;
mod tactics;

use std::path::Path;

use checkers::SITUATIONS;
use nemesis::faults;
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

use self::tactics::ROTATION;
use super::tally::Covered;
use crate::error::Result;
use crate::plan::consent::Admitted;
use crate::plan::{Plan, RunConfig, plan};
use crate::spec::RunSpec;
use crate::spec::left_out::Omitted;

/// The workloads of the search. Those with leases are left out, because correct systems can fail some of them.
const WORKLOADS: &[&str] =
    &["register", "set", "counter", "append", "unguarded-counter", "unguarded-append", "txn", "queue"];

/// The search keeps the machine busy for hours, so nodes get more time to recover than in a single run.
const RECOVERY_LIMIT_MS: u64 = 60_000;

/// Draws the plans for one system.
pub(super) struct GuidedPlanner {
    /// The configuration that admits the plans.
    pub admitted: Admitted<RunConfig>,
    /// The options that the user has set. No tactic changes them.
    given: RunSpec,
    /// A run with all faults that the system and the machine support.
    base: RunConfig,
    /// The workloads that the system supports.
    workloads: Vec<String>,
    /// The situations that the traces of the system can show.
    situations: Vec<&'static str>,
}

impl GuidedPlanner {
    /// Checks the options.
    pub(super) fn new(given: &Admitted<RunSpec>, tun: &Path) -> Result<Self> {
        // The defaults name no program.
        let admitted =
            Admitted::spec(given.over(&RunSpec::from_settings("nodes=3,rate=100,faults=all")?), true)?
                .resolve(Some(tun))?;
        let mut base = RunConfig::clone(&admitted);
        base.spec = None;
        if given.recovery_limit.is_none() {
            base.recovery_limit_ms = base.recovery_limit_ms.max(RECOVERY_LIMIT_MS);
        }
        // If a description sets a default workload, the system may not support the guarantees that other workloads check.
        let is_fixed = given.workload.is_some() || base.workload != WORKLOADS[0];
        let mut workloads = if is_fixed {
            vec![base.workload.clone()]
        } else {
            WORKLOADS.iter().map(ToString::to_string).collect()
        };
        let try_plan = |workload: &String| plan(&with_workload(&base, workload), 0);
        let first = try_plan(&workloads[0]);
        workloads.retain(|workload| try_plan(workload).is_ok());
        let traced = workloads.first().map_or(first, try_plan)?.expectations;
        let situations =
            SITUATIONS.iter().filter(|known| known.lacks(&traced).is_none()).map(|known| known.name);
        Ok(Self { admitted, given: RunSpec::clone(given), base, workloads, situations: situations.collect() })
    }

    /// The names of the faults that the search can use.
    fn faults(&self) -> impl Iterator<Item = &str> {
        let names = self.base.faults.iter().map(|choice| choice.fault.as_str());
        names.filter(|name| faults::find(name).is_ok_and(|fault| fault.nodes_min <= self.base.nodes))
    }

    fn pairs(&self) -> Vec<[&str; 2]> {
        let pairs = self.faults().flat_map(|one| self.faults().map(move |other| [one, other]));
        pairs.filter(|[one, other]| one < other).collect()
    }

    /// Returns the plan of a seed with the name of its tactic. If the tactic is not possible, for example because the
    /// system does not report its leader, the run is drawn from all faults.
    pub(super) fn plan(&self, seed: u64, coverage: &Covered) -> Result<(&'static str, Plan)> {
        let (tactic, mut plan) = self.draw(seed, coverage)?;
        for name in self.faults().filter(|name| plan.schedule.steps.iter().all(|step| step.fault != *name)) {
            plan.left_out.add(Omitted::Fault, name, "not drawn; other seeds draw other faults");
        }
        Ok((tactic, plan))
    }

    fn draw(&self, seed: u64, coverage: &Covered) -> Result<(&'static str, Plan)> {
        let rng = &mut Pcg64Mcg::seed_from_u64(seed);
        let (name, tactic) = ROTATION[(seed % ROTATION.len() as u64) as usize];
        let fits =
            |config: &RunConfig| self.given.time_limit.is_none_or(|limit| config.time_limit_ms <= limit.0);
        if let Some(mut config) = tactic(self, coverage, rng).filter(fits) {
            config.concurrency = self.given.concurrency.unwrap_or(config.concurrency);
            config.operation_timeout_ms =
                self.given.operation_timeout.map_or(config.operation_timeout_ms, |time| time.0);
            config.settings.snapshot_entries =
                self.given.cluster.snapshot_entries.unwrap_or(config.settings.snapshot_entries);
            let base = &mut config.base;
            systems::of(&base.system, base.described.as_ref())?.adapt(
                base.nodes,
                base.program.as_ref(),
                &mut base.settings,
            );
            config.tcp = self.given.tcp.over(config.tcp.clone());
            if let Some(drawn) = config.scenario.as_mut().filter(|drawn| drawn.name.is_empty()) {
                name.clone_into(&mut drawn.name);
            }
            if let Ok(plan) = plan(&config, seed) {
                return Ok((name, plan));
            }
        }
        Ok(("uniform", plan(&self.config(&[], rng), seed)?))
    }
}

fn with_workload(base: &RunConfig, workload: &str) -> RunConfig {
    let mut config = base.clone();
    workload.clone_into(&mut config.workload);
    config
}

#[cfg(test)]
mod tests {
    use nemesis::faults::selection;
    use systems::Settings;

    use super::super::tally::{Dimension, pair};
    use super::*;
    use crate::plan::{Environment, Variety};
    use crate::simulation::simulate;

    fn planner(given: &str) -> GuidedPlanner {
        let mut faults = selection::parse("all").expect("a group");
        faults.retain(|choice| faults::find(&choice.fault).is_ok_and(faults::Fault::is_simulated));
        let mut idle = RunConfig::idle("raft-kv", 3, Settings::default());
        (idle.time_limit_ms, idle.recovery_limit_ms, idle.rate, idle.concurrency) = (30_000, 20_000, 20, 6);
        GuidedPlanner {
            given: RunSpec::from_settings(given).expect("these are options"),
            base: RunConfig { faults, variety: Variety::Mix, ..idle },
            workloads: vec!["register".to_owned()],
            situations: vec!["two-leaders"],
            admitted: Admitted::spec(RunSpec::default(), false)
                .and_then(|spec| spec.resolve(None))
                .expect("the defaults"),
        }
    }

    #[test]
    fn every_tactic_keeps_given_options_and_causes_no_alarm_in_a_correct_system() {
        let planner = planner("concurrency=7");
        for (seed, (name, _)) in (0..).zip(ROTATION) {
            let (tactic, plan) = planner.plan(seed, &Covered::default()).expect(name);
            assert_eq!((tactic, plan.concurrency), (*name, 7));
            let plan = Plan { tcp: nemesis::net::Tcp::default(), ..plan };
            let recording = simulate(&plan.clone().in_environment(Some(Environment::default()))).expect(name);
            assert_ne!(checkers::verdict(&recording.judge()), checkers::Verdict::Invalid, "{name}");
            let has_pairs =
                !Covered::of(&plan, &recording.evidence, &checkers::Summary::of(&recording.evidence)).0
                    [&Dimension::Pairs]
                    .is_empty();
            assert!(*name == "rare-situation" || has_pairs == (*name == "late-messages"), "{name}");
        }
    }

    #[test]
    fn the_pair_that_is_not_covered_runs_next() {
        let planner = planner("");
        let others = planner.pairs().into_iter().filter(|names| *names != ["kill", "loss"]);
        let coverage =
            Covered([(Dimension::Pairs, others.map(|[one, other]| (pair(one, other), 1)).collect())].into());
        let (_, plan) = planner.plan(4, &coverage).expect("it can run");
        assert_eq!(
            plan.expectations.faults.iter().map(|fault| &fault.name).collect::<Vec<_>>(),
            ["kill", "loss"]
        );
    }
}
