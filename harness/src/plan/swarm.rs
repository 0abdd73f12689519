//! Swarm testing: draws random settings of the cluster and the clients for each run.
//!
//! Some bugs occur only with unusual settings: snapshots every few entries, heartbeats that are almost too slow, or a
//! cluster of four nodes. Runs that all have the usual settings never find these bugs. About half of the settings keep
//! the requested value, so that a finding does not depend on many unusual values at once. The plan records the drawn
//! values like any other setting.

use nemesis::draw::mix_size_max;
use nemesis::schedule::BASIC_FAULTS;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::RunConfig;
use super::validate::RATE_MAX;

/// Pairs of a heartbeat interval and a minimum election timeout, in milliseconds. With shorter timeouts, the leader
/// would change often, because the run itself keeps the machine busy.
const HEARTBEAT_AND_ELECTION_MS: &[(u64, u64)] = &[(50, 500), (100, 1000), (150, 1000), (200, 2000)];
const NODES: &[u16] = &[3, 4, 5];
const SNAPSHOT_ENTRIES: &[u64] = &[20, 100, 500, 5000];
const CONCURRENCY: &[u32] = &[3, 10, 25];
/// Sizes of large values. A request with two of the largest ones stays below the limits of etcd and ZooKeeper.
const VALUE_BYTES: &[Option<u32>] = &[None, Some(5_000), Some(70_000), Some(700_000)];
/// Request rates, in percent of the rate that the user requested.
const RATE_PERCENT: &[u32] = &[25, 50, 150];

/// Returns the configuration with random values for some settings.
pub(crate) fn draw(config: &RunConfig, seed: u64) -> RunConfig {
    let mut rng = Pcg64Mcg::seed_from_u64(seed);
    let base = &config.settings;
    let requested = (base.heartbeat_ms, base.election_ms);
    // A longer election timeout makes each fault longer. It must leave time for the basic faults and one more.
    let leaves_time = |&(_, election_ms): &(u64, u64)| {
        election_ms <= base.election_ms
            || mix_size_max(config.time_limit_ms, election_ms) > BASIC_FAULTS.len()
    };
    let drawn = draw_or_keep(requested, HEARTBEAT_AND_ELECTION_MS, &mut rng);
    let timeouts = if leaves_time(&drawn) { drawn } else { requested };
    let mut drawn = config.clone();
    let settings = &mut drawn.settings;
    (settings.heartbeat_ms, settings.election_ms) = timeouts;
    settings.snapshot_entries = draw_or_keep(base.snapshot_entries, SNAPSHOT_ENTRIES, &mut rng);
    // PreVote and CheckQuorum are optional in Raft. Without these mechanisms, terms increase and leaders are
    // deposed more often, but safety must still hold.
    for is_on in [&mut settings.pre_vote, &mut settings.check_quorum].into_iter().flatten() {
        *is_on = *is_on && draw_or_keep(true, &[true, false], &mut rng);
    }
    let percent = draw_or_keep(100, RATE_PERCENT, &mut rng);
    drawn.rate = (config.rate.saturating_mul(percent) / 100).clamp(1, RATE_MAX);
    drawn.nodes = draw_or_keep(config.nodes, NODES, &mut rng);
    drawn.concurrency = draw_or_keep(config.concurrency, CONCURRENCY, &mut rng);
    let bytes = draw_or_keep(None, VALUE_BYTES, &mut rng).filter(|_| config.takes_large_values());
    drawn.value_bytes = config.value_bytes.or(bytes);
    // Within two election timeouts, all logs become equal, and a follower that was cut off campaigns.
    let idle_ms = draw_or_keep(None, &[None, Some(2 * timeouts.1)], &mut rng);
    drawn.idle_ms = config.idle_ms.or(idle_ms.filter(|idle_ms| 4 * idle_ms <= config.time_limit_ms));
    drawn
}

/// Draws the timeout of the clients. With a short timeout, new requests reach a node while old ones are pending. With a
/// long timeout, a client sees what a node answers after its own retries.
pub(crate) fn operation_timeout_ms(config: &RunConfig, seed: u64) -> u64 {
    /// A shorter run has no time for long timeouts.
    const RUN_MIN_MS: u64 = 15_000;
    let usual_ms = config.operation_timeout_ms;
    if !config.draws_operation_timeout || config.time_limit_ms < RUN_MIN_MS {
        return usual_ms;
    }
    let drawn_ms = draw_or_keep(usual_ms, &[1000, 5000, 10_000], &mut Pcg64Mcg::seed_from_u64(seed));
    // A correct node may need an election timeout for a response. The speed of a described system is not known, and each
    // timeout may restart its client program.
    let shortest_ms = if config.is_dense() { config.settings.election_ms.min(usual_ms) } else { usual_ms };
    // Clients must not wait for most of the run.
    drawn_ms.max(shortest_ms).min(config.time_limit_ms / 3)
}

/// Returns `base` with a probability of 50 %, otherwise a random element of `others`.
fn draw_or_keep<T: Copy>(base: T, others: &[T], rng: &mut Pcg64Mcg) -> T {
    // Always draw both random values, so that the random choices for one setting do not affect the choices for another.
    let (keep, other) = (rng.random_bool(0.5), others.choose(rng).expect("the list is not empty"));
    if keep { base } else { *other }
}

#[cfg(test)]
mod tests {
    use checkers::MajorityService;
    use systems::Settings;

    use super::*;
    use crate::plan::{Variety, plan};

    /// Without CheckQuorum, an old leader can prevent a majority from electing a new leader. An unavailable majority
    /// counts as a violation if the user has disabled CheckQuorum, but not if swarm testing has disabled it.
    #[test]
    fn majority_service_is_not_judged_if_the_swarm_disabled_check_quorum() {
        let base =
            RunConfig { variety: Variety::Swarm, ..RunConfig::idle("raft-kv", 5, Settings::default()) };
        let plans = (0..50).map(|seed| plan(&base, seed).expect("it can run")).collect::<Vec<_>>();
        for plan in &plans {
            let is_judged = matches!(plan.expectations.majority_service, MajorityService::Required(_));
            assert_eq!(is_judged, plan.settings.has_check_quorum(), "seed {}", plan.seed);
        }
        assert!(
            plans.iter().any(|plan| !plan.settings.has_check_quorum()),
            "the swarm disables it in some runs"
        );
        let mut base = base;
        base.settings.check_quorum = Some(false);
        let asked = plan(&base, 1).expect("it can run");
        assert!(matches!(asked.expectations.majority_service, MajorityService::Required(_)));
    }

    #[test]
    fn kill_pause_and_partition_always_stay_if_they_were_requested() {
        let cases = [("all", 3), ("kill:one,kill:leader,kill,pause,partition", 3), ("pause,delay,loss", 1)];
        for (requested, basic) in cases {
            for (variety, time_limit_ms) in [
                (Variety::Mix, 11_000),
                (Variety::Mix, 30_000),
                (Variety::Swarm, 11_000),
                (Variety::Swarm, 30_000),
            ] {
                let mut faults = nemesis::faults::selection::parse(requested).expect("they exist");
                // raft-kv does not support these faults.
                faults.retain(|choice| {
                    !["compact", "change-version", "lose-majority"].contains(&&*choice.fault)
                });
                let idle = RunConfig::idle("raft-kv", 5, Settings::default());
                let mut config = RunConfig { faults, variety, max_concurrent_faults: 2, ..idle };
                config.time_limit_ms = time_limit_ms;
                for seed in 0..100 {
                    let steps = plan(&config, seed).expect("it can run").schedule.steps;
                    let is_filled = steps.iter().any(|step| step.end_ms() > time_limit_ms * 2 / 3);
                    assert!(is_filled, "{requested}, seed {seed}: the faults end long before the time limit");
                    let planned =
                        BASIC_FAULTS.iter().filter(|name| steps.iter().any(|step| step.fault == **name));
                    assert_eq!(
                        planned.count(),
                        basic,
                        "{requested}, {variety:?}, {time_limit_ms} ms, seed {seed}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_operation_timeout_is_drawn_unless_it_is_given() {
        let timeouts = |draws_operation_timeout| {
            let idle = RunConfig::idle("raft-kv", 3, Settings::default());
            let mut config = RunConfig { draws_operation_timeout, ..idle };
            config.time_limit_ms = 30_000;
            (0..50)
                .map(|seed| plan(&config, seed).expect("it can run").operation_timeout_ms)
                .collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(timeouts(true), [1000, 2000, 5000, 10_000].into());
        assert_eq!(timeouts(false), [2000].into());
    }

    #[test]
    fn drawn_configs_are_valid_and_vary() {
        let base = RunConfig::idle("raft-kv", 5, Settings::default());
        let drawn = (0..200).map(|seed| draw(&base, seed)).collect::<Vec<_>>();
        for config in &drawn {
            config.check().expect("drawn values are within the limits");
        }
        let off = drawn.iter().filter(|config| !config.settings.has_pre_vote()).count();
        assert!((20..90).contains(&off), "PreVote is off in {off} of 200, expected about 50");
        let as_asked = drawn.iter().filter(|config| config.nodes == 5).count();
        assert!((100..170).contains(&as_asked), "{as_asked} of 200 have five nodes, expected about 133");
        assert_eq!(draw(&base, 1).settings, draw(&base, 1).settings);
    }
}
