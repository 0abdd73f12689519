//! Templates for the first steps of some dense schedules.
//!
//! Independent faults almost never hit a short-lived state, such as a snapshot transfer. A template creates such a state
//! on three nodes, and then hits it with a random fault. Unlike a scenario, it requires nothing, and varies with the seed.

use std::ops::RangeInclusive;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::dense::{Draft, after_event};
use super::planner::pick;
use crate::plan::RunConfig;

/// One in this number of seeds has a template.
const SEEDS_PER_TEMPLATE: u64 = 4;

pub(super) struct Template {
    /// Operations per second.
    rate: u32,
    concurrency: u32,
    snapshot_entries: u64,
    steps: &'static [TemplateStep],
}

/// The choices for one step. Times are in tenths of the election timeout.
struct TemplateStep {
    at: RangeInclusive<u64>,
    lasts: RangeInclusive<u64>,
    /// Names of faults, each with the parameters that are not drawn.
    faults: &'static [&'static str],
    targets: &'static [&'static str],
    /// The trace event for which the step waits.
    event: Option<&'static str>,
}

const fn step(
    at: RangeInclusive<u64>,
    lasts: RangeInclusive<u64>,
    faults: &'static [&'static str],
    targets: &'static [&'static str],
) -> TemplateStep {
    TemplateStep { at, lasts, faults, targets, event: None }
}

const OUTAGES: &[&str] = &["partition", "partition", "kill", "power-loss", "pause"];
const CRASHES: &[&str] = &[
    "crash-at point=after-snapshot-rename nth=1",
    "crash-at point=after-snapshot-rename nth=1",
    "crash-at nth=1",
    "disk-crash nth=1",
];
const TRANSFER: &[&str] = &["transfer-leadership"];

const TEMPLATES: &[Template] = &[
    // A voter fails while the third node is a learner.
    Template {
        rate: 8,
        concurrency: 18,
        snapshot_entries: 20,
        steps: &[
            step(1..=1, 80..=80, &["remove-member stay=learner"], &["follower"]),
            step(20..=30, 20..=45, OUTAGES, &["beside-step-1", "beside-step-1", "leader"]),
        ],
    },
    // A snapshot transfer is interrupted.
    Template {
        rate: 8,
        concurrency: 6,
        snapshot_entries: 3,
        steps: &[
            step(1..=1, 40..=40, &["kill"], &["follower"]),
            TemplateStep {
                event: Some("snapshot_chunk"),
                ..step(41..=41, 1..=25, OUTAGES, &["step-1", "step-1", "leader"])
            },
        ],
    },
    // An old leader crashes while its long tail is replaced, and later recovers once more.
    Template {
        rate: 20,
        concurrency: 48,
        snapshot_entries: 2,
        steps: &[
            step(1..=1, 25..=45, &["partition-clients"], &["followers"]),
            step(2..=2, 45..=45, &["partition"], &["leader"]),
            step(46..=46, 15..=15, CRASHES, &["step-2"]),
            step(62..=80, 1..=1, &["kill", "power-loss"], &["step-2"]),
        ],
    },
    // The leadership moves while a follower is slow or away.
    Template {
        rate: 8,
        concurrency: 9,
        snapshot_entries: 20,
        steps: &[
            step(5..=5, 20..=40, &["delay delay_ms=900 direction=both", "partition", "pause"], &["follower"]),
            step(5..=12, 3..=3, TRANSFER, &["leader"]),
            step(12..=16, 3..=3, TRANSFER, &["leader"]),
        ],
    },
    // A leader is lost while replies to it are on their way.
    Template {
        rate: 16,
        concurrency: 18,
        snapshot_entries: 20,
        steps: &[
            step(1..=1, 70..=70, &["delay delay_ms=200 direction=in", "slow-fsync"], &["leader"]),
            step(15..=15, 25..=45, &["pause", "pause", "kill", "power-loss"], &["step-1"]),
            step(16..=19, 20..=55, &["partition"], &["step-1"]),
        ],
    },
    // A change of the members cannot be committed.
    Template {
        rate: 5,
        concurrency: 6,
        snapshot_entries: 3,
        steps: &[
            step(10..=10, 25..=45, &["partition", "partition-deaf"], &["leader"]),
            step(10..=12, 5..=50, &["remove-member"], &["follower", "leader"]),
            step(15..=60, 1..=20, OUTAGES, &["step-1", "one"]),
        ],
    },
    // The leader of two voters removes itself while it is cut off.
    Template {
        rate: 2,
        concurrency: 3,
        snapshot_entries: 20,
        steps: &[
            step(1..=1, 70..=70, &["remove-member"], &["follower"]),
            step(15..=15, 5..=35, OUTAGES, &["beside-step-1"]),
            step(15..=18, 5..=40, &["remove-member"], &["leader"]),
        ],
    },
    // A follower restarts again and again while its log is far ahead of the commit index.
    Template {
        rate: 16,
        concurrency: 36,
        snapshot_entries: 4,
        steps: &[
            step(1..=1, 70..=70, &["slow-fsync delay_ms=600"], &["leader+1"]),
            step(10..=10, 60..=60, &["restart-storm"], &["beside-step-1"]),
        ],
    },
    // A node loses power soon after it has recovered from an error of its disk.
    Template {
        rate: 8,
        concurrency: 6,
        snapshot_entries: 1000,
        steps: &[
            step(10..=10, 10..=15, &["fsync-error", "disk-full", "crash-at nth=1"], &["one", "leader"]),
            step(26..=40, 1..=10, &["power-loss"], &["step-1", "all"]),
        ],
    },
    // A batch of several writes is torn.
    Template {
        rate: 12,
        concurrency: 24,
        snapshot_entries: 1000,
        steps: &[
            step(1..=1, 40..=40, &["slow-fsync delay_ms=400"], &["all"]),
            step(15..=25, 15..=15, &["torn-write nth=1"], &["majority"]),
        ],
    },
    // A member is replaced by an empty node with the same id. This is safe only while no other fault is in force.
    Template {
        rate: 3,
        concurrency: 3,
        snapshot_entries: 1000,
        steps: &[step(5..=20, 10..=20, &["wipe"], &["follower"])],
    },
];

impl Template {
    /// Returns the template of a seed, if it has one.
    pub(super) fn of(seed: u64) -> Option<&'static Self> {
        seed.is_multiple_of(SEEDS_PER_TEMPLATE)
            .then(|| &TEMPLATES[(seed / SEEDS_PER_TEMPLATE) as usize % TEMPLATES.len()])
    }

    /// Sets the cluster and the load that the template needs.
    pub(super) fn prepare(&self, config: &mut RunConfig) {
        (config.nodes, config.rate, config.concurrency) = (3, self.rate, self.concurrency);
        config.settings.snapshot_entries = self.snapshot_entries;
        config.settings.parameters.set("snapshot_chunk_bytes", 64);
        config.time_limit_ms = 14 * config.settings.election_ms;
    }

    /// Adds the steps to a schedule, up to the first fault that the settings do not tolerate.
    pub(super) fn add_steps(&self, draft: &mut Draft<'_>, rng: &mut Pcg64Mcg) {
        let election_ms = draft.plan.settings.election_ms;
        for TemplateStep { at, lasts, faults, targets, event } in self.steps {
            let [at_ms, duration_ms] =
                [at, lasts].map(|tenths| rng.random_range(tenths.clone()) * election_ms / 10);
            let mut words = pick(faults, rng).split(' ');
            let fault = super::dense::find(words.next().unwrap_or_default());
            if !draft.tolerates(fault) {
                return;
            }
            let target = pick(targets, rng).parse().expect("this file has only valid targets");
            let step = draft.add(fault, target, (at_ms, duration_ms), rng);
            step.trigger = event.map(|event| after_event(event, election_ms));
            for (name, value) in words.filter_map(|word| word.split_once('=')) {
                step.params.set(fault.params, name, value).expect("this file has only valid values");
            }
        }
    }
}
