//! The order in which a search runs its scenarios: each one once before any runs again.
//!
//! Scenarios that need the same options are packed into *batches*, and each seed runs the next batch. A *pass* through all of them
//! is followed by one with other choices, crash points, options and modes. So any range of seeds is broad, wherever it begins.

use std::sync::Arc;

use nemesis::faults::Needs;
use nemesis::script::Schedule;
use rand::seq::SliceRandom;

use super::stage::{ChosenBy, Stage};
use crate::error::Result;
use crate::spec::RunSpec;
use crate::spec::left_out::LeftOut;
use crate::spec::scenario::Scenario;

/// One in this number of the runs that could be stepped uses real time, which costs two to four times as much.
const REAL_TIME_PERIOD: u64 = 7;

/// A run has at most this number of repetitions of a scenario. The others wait until every scenario has had its turn.
const REPETITIONS_MAX: u64 = 3;

/// The batches of a pass. It is empty for anything but a search among scenarios.
#[derive(Default)]
pub(super) struct Agenda {
    batches: Vec<Batch>,
    /// The scenarios that the system, the machine or the options do not allow.
    pub left_out: LeftOut,
}

/// The scenarios of one run.
#[derive(Clone)]
pub(super) struct Batch {
    pub setup: Setup,
    pub scenarios: Vec<Arc<Scenario>>,
    pub length_ms: u64,
    /// A scenario with three turns per pass is in three batches, which have the ranks 0 to 2. Lower ranks run first.
    pub rank: u64,
}

/// What the scenarios of a batch have in common.
#[derive(Clone, PartialEq)]
pub(super) struct Setup {
    /// `None` if the seed draws the size.
    pub nodes: Option<u16>,
    /// The options that they prefer, as far as the system allows them.
    pub wanted: RunSpec,
    /// Whether the run must be stepped or must not; `None` if both modes are possible.
    pub is_stepped: Option<bool>,
    pub is_costly: bool,
}

/// What one seed runs.
#[derive(Clone, Copy)]
pub(super) struct Turn<'a> {
    pub batch: &'a Batch,
    pub pass: u64,
    pub is_stepped: bool,
}

impl Agenda {
    /// Packs batches of single scenarios into runs of at most this length. A longer scenario runs alone.
    pub(super) fn new(mut singles: Vec<Batch>, length_ms: u64, left_out: LeftOut) -> Self {
        singles.shuffle(&mut nemesis::Rng::new(0, 0));
        // A slow system may get only the first batches.
        singles.sort_by(|one, other| weight(&other.scenarios[0]).total_cmp(&weight(&one.scenarios[0])));
        let mut batches = Vec::<Batch>::new();
        for single in singles {
            for rank in single.rank..single.rank + turns_per_pass(&single.scenarios[0]) {
                let fits = |batch: &&mut Batch| {
                    batch.setup == single.setup
                        && batch.rank == rank
                        && batch.length_ms + single.length_ms <= length_ms
                };
                match batches.iter_mut().find(fits) {
                    Some(batch) => {
                        batch.scenarios.extend(single.scenarios.clone());
                        batch.length_ms += single.length_ms;
                    }
                    None => batches.push(Batch { rank, ..single.clone() }),
                }
            }
        }
        batches.sort_by_key(|batch| (batch.rank, batch.setup.is_costly));
        Self { batches, left_out }
    }

    pub(super) fn batches(&self) -> &[Batch] {
        &self.batches
    }

    /// Returns what a seed runs; `None` if the agenda is empty.
    pub(super) fn turn(&self, seed: u64) -> Option<Turn<'_>> {
        let number = seed.wrapping_sub(1);
        let pass = number.checked_div(self.batches.len() as u64)?;
        let position = number % self.batches.len() as u64;
        let batch = &self.batches[position as usize];
        // Each pass gives real time to other batches.
        let is_real_time_due = pass.wrapping_add(position + 1).is_multiple_of(REAL_TIME_PERIOD);
        Some(Turn { batch, pass, is_stepped: batch.setup.is_stepped.unwrap_or(!is_real_time_due) })
    }
}

fn turns_per_pass(scenario: &Scenario) -> u64 {
    (weight(scenario) as u64).max(1) * scenario.repetitions().div_ceil(REPETITIONS_MAX)
}

/// The repetitions of a scenario in each of its turns.
pub(super) fn repetitions_per_turn(scenario: &Scenario) -> u64 {
    scenario.repetitions().div_ceil(scenario.repetitions().div_ceil(REPETITIONS_MAX))
}

fn weight(scenario: &Scenario) -> f64 {
    scenario.weight.unwrap_or(1.0)
}

impl Stage<'_> {
    /// Draws the scripts of a turn, with their endings. They are repeated as often as they fit into `length_ms`.
    pub(super) fn take_turn(
        &mut self,
        Turn { batch, pass, .. }: Turn<'_>,
        length_ms: u64,
    ) -> Result<Schedule> {
        let rounds = (length_ms / batch.length_ms.max(1)).max(1);
        let mut all = Vec::new();
        for round in 0..rounds {
            for scenario in &batch.scenarios {
                let turn = pass.wrapping_mul(turns_per_pass(scenario)).wrapping_add(batch.rank);
                let rounds = if scenario.has_late_founder() { 1 } else { rounds };
                if round >= rounds {
                    continue;
                }
                self.turn = turn.wrapping_mul(rounds).wrapping_add(round);
                let mut drawn = self.scripts(scenario, ChosenBy::Seed, repetitions_per_turn(scenario))?;
                self.end_repetitions(&mut drawn.0);
                all.push(drawn);
            }
        }
        all.shuffle(&mut self.rng);
        // A first boot can only be at the beginning, and some rules cannot be checked after a change of members.
        all.sort_by_key(|drawn| (drawn.late_founder().is_none(), drawn.needs(Needs::Membership)));
        let mut scripts = Vec::from_iter(all.into_iter().flat_map(|drawn| drawn.0));
        scripts.extend(
            [self.each_node_leads(), self.final_crash()]
                .into_iter()
                .filter(|script| script.injections().next().is_some()),
        );
        Ok(Schedule(scripts))
    }
}
