//! The tactics of the guided search. Each draws the faults, the workload and the clients of one kind of run.

use nemesis::faults::selection::Choice;
use nemesis::faults::{self};
use nemesis::net::Tcp;
use nemesis::schedule::Step;
use nemesis::target::Target;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_pcg::Pcg64Mcg;

use super::GuidedPlanner;
use super::leader::{self, CUTS};
use crate::plan::{RunConfig, Variety};
use crate::series::expect::FINDS;
use crate::series::tally::{Covered, Dimension, pair};
use crate::spec::scenario::{self, Scenario};

/// The name of a tactic, and the function that draws its run. It returns `None` if it does not apply to the system.
type Tactic = (&'static str, fn(&GuidedPlanner, &Covered, &mut Pcg64Mcg) -> Option<RunConfig>);

const WAITING_CLIENTS: Tactic = ("waiting-clients", GuidedPlanner::waiting_clients);
const BUSY_CLIENTS: Tactic = ("busy-clients", GuidedPlanner::busy_clients);
const LATE_MESSAGES: Tactic = ("late-messages", GuidedPlanner::late_messages);
const FAULT_PAIR: Tactic = ("fault-pair", GuidedPlanner::fault_pair);
/// The tactics of successive runs.
pub(super) const ROTATION: &[Tactic] = &[
    WAITING_CLIENTS,
    LATE_MESSAGES,
    BUSY_CLIENTS,
    ("crash-of-all", GuidedPlanner::crash_of_all),
    FAULT_PAIR,
    WAITING_CLIENTS,
    LATE_MESSAGES,
    BUSY_CLIENTS,
    ("rare-situation", GuidedPlanner::rare_situation),
    FAULT_PAIR,
];

impl GuidedPlanner {
    /// Clients wait until a cut-off leader returns. So they see what it does with requests that it could not commit,
    /// and counters show whether it executes them twice.
    fn waiting_clients(&self, _: &Covered, rng: &mut Pcg64Mcg) -> Option<RunConfig> {
        let mut config = self.cut_off(&["unguarded-counter", "unguarded-append", "counter", "set"], rng)?;
        config.operation_timeout_ms = (10 * self.election_ms()).max(10_000);
        Some(config)
    }

    /// Many clients time out early, so that new requests reach the old leader while it is cut off and when it returns.
    fn busy_clients(&self, _: &Covered, rng: &mut Pcg64Mcg) -> Option<RunConfig> {
        self.cut_off(&["register", "set"], rng).map(|config| busy(config, rng))
    }

    /// Messages outlive their term. TCP must not mistake the delay for congestion.
    fn late_messages(&self, _: &Covered, rng: &mut Pcg64Mcg) -> Option<RunConfig> {
        let mut config =
            self.with_steps(self.config(&["register"], rng), leader::slow_down(self.election_ms(), rng))?;
        config.tcp = Tcp { initial_window: 400, ..Tcp::default() };
        Some(busy(config, rng))
    }

    /// All nodes crash at once, so that no replica can repair what another has lost.
    fn crash_of_all(&self, coverage: &Covered, rng: &mut Pcg64Mcg) -> Option<RunConfig> {
        let crashes = self
            .faults()
            .filter_map(|name| faults::find(name).ok())
            .filter(|fault| fault.takes_down && fault.targets.contains(&Target::All));
        let fault = least(
            crashes.collect(),
            |fault| (coverage.times(Dimension::Faults, fault.name), !fault.loses_unsynced),
            rng,
        )?;
        Some(self.with_faults(vec![Choice { target: Some(Target::All), ..Choice::any(fault) }], rng))
    }

    /// Only the two faults that have overlapped least often, so that they are likely to overlap now.
    fn fault_pair(&self, coverage: &Covered, rng: &mut Pcg64Mcg) -> Option<RunConfig> {
        let runs = |[one, other]: &[&str; 2]| {
            let [first, second] = [one, other].map(|name| coverage.times(Dimension::Faults, name) > 0);
            (coverage.times(Dimension::Pairs, &pair(one, other)), first && second)
        };
        let names = least(self.pairs(), runs, rng)?;
        let faults = self.base.faults.iter().filter(|choice| names.contains(&choice.fault.as_str()));
        Some(self.with_faults(faults.cloned().collect(), rng))
    }

    /// The steps of a built-in scenario for a situation that was rarely reached. Earlier attempts count too, so that an
    /// unreachable situation does not use up the budget.
    fn rare_situation(&self, coverage: &Covered, rng: &mut Pcg64Mcg) -> Option<RunConfig> {
        let of_finds = FINDS.iter().filter_map(|find| find.run.scenario.clone()).collect::<Vec<_>>();
        let candidates = scenario::all()
            .filter(|known| !of_finds.contains(&known.name) && self.allows(&known.steps))
            .filter_map(|known| {
                let aims = known.situations(&self.base.settings);
                let visible = aims.iter().filter(|aim| self.situations.contains(&aim.as_str()));
                let reached = visible.map(|aim| coverage.times(Dimension::Situations, aim)).min()?;
                Some((reached.saturating_add(coverage.times(Dimension::Scenarios, &known.name)), known))
            });
        let (_, scenario) = least(candidates.collect(), |(runs, _)| *runs, rng)?;
        let mut config = self.config(&[], rng);
        config.nodes = self.given.cluster.nodes.unwrap_or(scenario.nodes);
        config.time_limit_ms = scenario.time_limit_s * 1000;
        config.settings.snapshot_entries =
            scenario.snapshot_entries.unwrap_or(config.settings.snapshot_entries);
        // The bounds of a scenario assume a certain protocol and its timeouts.
        Some(RunConfig { scenario: Some(Scenario { bounds: Vec::new(), ..scenario }), ..config })
    }

    fn election_ms(&self) -> u64 {
        self.base.settings.election_ms
    }

    fn allows(&self, steps: &[Step]) -> bool {
        steps.iter().all(|step| self.faults().any(|name| name == step.fault))
    }

    /// A run of one of the preferred workloads, or of any workload if the system supports none of them.
    pub(super) fn config(&self, preferred: &[&str], rng: &mut Pcg64Mcg) -> RunConfig {
        let workload = least(self.workloads.clone(), |name| !preferred.contains(&name.as_str()), rng);
        super::with_workload(&self.base, &workload.expect("`new` has found a workload"))
    }

    fn cut_off(&self, workloads: &[&str], rng: &mut Pcg64Mcg) -> Option<RunConfig> {
        let cuts = self.faults().filter(|name| CUTS.contains(name)).collect::<Vec<_>>();
        let mut config = self.config(workloads, rng);
        // With frequent snapshots, the old leader needs one when it returns.
        config.settings.snapshot_entries = *[config.settings.snapshot_entries, 50].choose(rng)?;
        self.with_steps(config, leader::cut_off(&cuts, self.election_ms(), rng))
    }

    fn with_steps(&self, mut config: RunConfig, mut steps: Vec<Step>) -> Option<RunConfig> {
        let fits = |step: &&Step| {
            self.given
                .time_limit
                .is_none_or(|limit| step.end_ms() + leader::return_ms(self.election_ms()) <= limit.0)
        };
        steps.truncate(steps.iter().take_while(fits).count());
        let end_ms = steps.last().filter(|_| self.allows(&steps))?.end_ms();
        config.time_limit_ms = end_ms + leader::return_ms(self.election_ms());
        let scenario = Some(Scenario { steps, ..Scenario::default() });
        Some(RunConfig { scenario, draws_operation_timeout: false, ..config })
    }

    fn with_faults(&self, faults: Vec<Choice>, rng: &mut Pcg64Mcg) -> RunConfig {
        RunConfig { faults, variety: Variety::Every, ..self.config(&[], rng) }
    }
}

/// Gives a run many clients with a short timeout. Each client of a described system may be an OS process.
fn busy(mut config: RunConfig, rng: &mut Pcg64Mcg) -> RunConfig {
    let (per_node, operation_timeout_ms) =
        if config.is_dense() { (10, rng.random_range(1200..=2000)) } else { (4, 2000) };
    (config.concurrency, config.operation_timeout_ms) =
        (u32::from(config.nodes) * per_node, operation_timeout_ms);
    config
}

/// Returns a random one of the items with the lowest key.
fn least<T, K: Ord>(mut items: Vec<T>, key: impl Fn(&T) -> K, rng: &mut Pcg64Mcg) -> Option<T> {
    items.shuffle(rng);
    items.into_iter().min_by_key(key)
}
