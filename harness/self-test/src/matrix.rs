//! The kill matrix: mutation testing for the harness. Each planted bug must be found, and correct Raft must
//! cause no alarm.
//!
//! A [`Row`] says how one bug is sought in the simulation.

use checkers::{Finding, UnknownReason, Verdict};
use evidence::history::RunStage;
use harness::report::statistics;
use harness::spec::RunSpec;
use raft_kv::bugs::Bug;
use raft_kv::hash::Hasher;
use systems::error::Result;

use crate::simulation::SimulatedRun;
use crate::simulator::{BLACK_BOX, Simulator};

/// What is compared with the control runs for a bug that only disturbs the cluster.
const COMPARED: [&str; 3] = ["leader_changes", "term_rise", "packets_per_s"];

/// How much the search knows about a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Search {
    /// The faults are chosen for the bug, and the checkers get the trace. Every bug must be found
    Exposing,
    /// The default search of any described system, with only the log and the status. Any violation counts
    BlackBox,
}

/// The search for one bug.
#[derive(Clone, Copy)]
pub struct Row {
    /// The planted bug.
    pub bug: &'static Bug,
    /// How it is sought.
    pub search: Search,
}

/// The result of a simulated [`Row`].
#[derive(Debug, PartialEq)]
pub enum Outcome {
    /// The bug was found.
    Found {
        /// The number of runs until then.
        runs: u64,
        /// The seed of the last run.
        seed: u64,
        /// The checker that reported it, or the counter that was higher than in the control runs.
        by: String,
    },
    /// No run has shown the bug.
    Missed,
    /// A run without the bug has failed.
    FalseAlarm {
        /// The seed of that run.
        seed: u64,
        /// What a checker has reported.
        finding: Box<Finding>,
    },
}

/// Whether a finding would fail a search. Random faults may leave a run unexercised, but every other reason
/// for an unknown verdict counts.
pub fn is_alarm(finding: &Finding) -> bool {
    finding.verdict() == Verdict::Invalid
        || finding.doubts.iter().any(|doubt| doubt.reason != UnknownReason::NotExercised)
}

impl Row {
    /// The options of `harness test` for the runs with the bug.
    pub fn options(&self) -> RunSpec {
        let mut options = match self.search {
            Search::Exposing if self.bug.exposed_by.contains("--scenario") => spec(self.bug.exposed_by),
            // Short runs with little load, so that many fit on one machine. A scenario has its own values.
            Search::Exposing => spec(self.bug.exposed_by).over(&spec("--time-limit 10s --rate 100")),
            Search::BlackBox => spec(&format!("--system {BLACK_BOX}")),
        };
        options.cluster.bug = Some(self.bug.name.to_owned());
        options
    }

    /// The black box has the seeds of a user's first search. Otherwise each bug has its own, so that no
    /// control run repeats another.
    fn first_seed(&self) -> u64 {
        if self.search == Search::BlackBox {
            return 1;
        }
        Hasher::default().field(self.bug.name.as_bytes()).finish() % 1_000_000 * 10_000 + 1
    }

    /// Some bugs cause only elections or messages, each of which a fault could have caused too. Only many
    /// pairs of runs show them.
    fn is_compared(&self) -> bool {
        self.search != Search::BlackBox && self.bug.breaks.contains(&"stable-leader")
    }

    /// Whether a finding shows this bug. With a trace, only a checker of the broken rule counts.
    fn is_hit(&self, finding: &Finding) -> bool {
        finding.verdict() == Verdict::Invalid
            && (self.search == Search::BlackBox || self.bug.breaks.contains(&&*finding.checker))
    }

    /// Simulates successive seeds, each without and with the bug, until one decides.
    ///
    /// # Errors
    ///
    /// Fails if the options of the bug cannot be simulated.
    pub fn simulate(&self) -> Result<Outcome> {
        let simulator = Simulator::new(&self.options())?;
        let runs_max = if self.search == Search::BlackBox { 100 } else { 1000 };
        let mut differences = COMPARED.map(|_| Vec::new());
        for (runs, seed) in (1..=runs_max).zip(self.first_seed()..) {
            let mut simulation = simulator.draw(seed)?;
            let broken = simulation.run()?;
            let hit = broken.judge().into_iter().find(|finding| self.is_hit(finding));
            // All rows of the black box have the same control runs, so each needs only the one that confirms
            // its find.
            if self.search == Search::BlackBox && hit.is_none() {
                continue;
            }
            simulation.plan.settings.bug = None;
            let control = simulation.run()?;
            if let Some(finding) = control.judge().into_iter().find(is_alarm) {
                return Ok(Outcome::FalseAlarm { seed, finding: finding.into() });
            }
            if let Some(finding) = hit {
                return Ok(Outcome::Found { runs, seed, by: finding.checker });
            }
            if !self.is_compared() {
                continue;
            }
            for (counter, differences) in COMPARED.into_iter().zip(&mut differences) {
                differences.push(measure(&broken, counter) - measure(&control, counter));
                let pairs =
                    |sign: f64| differences.iter().filter(|difference| *difference * sign > 0.0).count();
                if pairs(1.0) > pairs(-1.0) && statistics::differs(differences, COMPARED.len()) {
                    return Ok(Outcome::Found { runs, seed, by: counter.to_owned() });
                }
            }
        }
        Ok(Outcome::Missed)
    }
}

/// The value of a counter. Simulated messages stand for packets.
fn measure(run: &SimulatedRun, counter: &str) -> f64 {
    if let Some(&value) = checkers::counters(&run.evidence).get(counter) {
        return value as f64;
    }
    let history = &run.evidence.history;
    let start = |stage| history.stage_start(stage).unwrap_or_else(|| history.last_time());
    run.messages as f64 * 1e9 / (start(RunStage::Recovery) - start(RunStage::Drive)).max(1) as f64
}

fn spec(words: &str) -> RunSpec {
    RunSpec::from_words(words).expect("a test parses the options of all bugs")
}
