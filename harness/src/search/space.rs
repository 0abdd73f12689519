//! The combinations that a search can try, and the scenario of each visit.
//!
//! The [queue](super::queue) works in *rounds*, and *turns* are the visits that a family of faults gets in
//! one row per round.
//!
//! Fixed scenarios for every phase and fault would number about a thousand. Instead, `search.toml` has
//! one script template per phase, and [`Combination::scenario`] fills in the fault and its victim. The result
//! is an ordinary scenario, which is planned, executed and shrunk like any other.
//!
//! Nothing here depends on the system: the combination, the seed of the visit and the load level determine
//! the scenario. `capabilities.rs` decides which combinations a given system and machine support.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use nemesis::faults::selection::{self, Choice};
use nemesis::faults::{self, Fault};
use nemesis::targets::Target;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};
use systems::error::Result;
use systems::{System, names};

use super::variants;
use crate::spec::scenario::{self, RoleChoice, Scenario};
use crate::spec::{RunSpec, test_file};

/// The row of overlapping random faults, and its visits per round of the queue.
const OVERLAPPING: &str = "overlapping";
const OVERLAPPING_TURNS: f64 = 12.0;
/// A named scenario gets one visit per round of the queue for each of its repetitions, but at most this many.
const SCENARIO_TURNS_MAX: u64 = 3;

/// The visits per round of one of the `slow_tests`. Any other test has one.
const SLOW_TEST_TURNS: f64 = 0.2;
/// The name of the variants of all built-in tests.
const VARIANTS: &str = "variants";
/// What follows the name of a test that the user has named, in the name of its variants.
const VARIED: &str = "+varied";

static SPACE: LazyLock<SearchFile> = LazyLock::new(|| {
    toml::from_str(include_str!("../../suites/scenarios/search.toml")).expect("a test generates every script")
});

/// The steps of each built-in test, once for each combination of its alternatives.
static TESTS: LazyLock<BTreeMap<&str, Vec<Arc<Scenario>>>> = LazyLock::new(|| {
    let steps = |name| (name, scenario::select(name).expect("it is built in"));
    let tests = test_file::built_in_names().map(steps);
    // The others only name a scenario.
    tests.filter(|(name, scenarios)| scenarios[0].name.starts_with(name)).collect()
});

/// The content of `search.toml`, whose comments explain the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SearchFile {
    basics: Vec<String>,
    scenarios: Vec<String>,
    slow_tests: Vec<String>,
    load_levels: Vec<LoadLevel>,
    families: Vec<Family>,
    lines: BTreeMap<String, Vec<String>>,

    phases: Vec<Phase>,
}

/// How much client load a script applies to provoke a snapshot: an element of `load_levels` in `search.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoadLevel {
    load: String,
    #[serde(default, deserialize_with = "scenario::options")]
    prefers: RunSpec,
}

/// Faults with similar effects, which share their visits in each row.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Family {
    name: String,
    faults: Vec<String>,
    #[serde(default)]
    /// Whether its fault takes the place `EARLY` in a template, before the event of the phase, instead of
    /// `LATE`.
    is_early: bool,
    turns: Option<f64>,
    /// What replaces `WAIT` in a template, and so determines how long the fault lasts.
    wait: Option<String>,
}

/// Something that the cluster does, with the template of the script that provokes it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Phase {
    name: String,
    about: String,
    /// The targets of the fault. A visit draws one of these, one of `prefers` and one of `nodes`.
    victims: Vec<String>,
    #[serde(default)]
    prefers: Vec<Preference>,
    #[serde(default)]
    nodes: Vec<u16>,
    #[serde(default)]
    roles: BTreeMap<String, RoleChoice>,
    /// The families of faults that are injected in this phase; by default, all.
    families: Option<Vec<String>>,
    /// The counter whose rise shows that the phase has occurred.
    counter: Option<String>,
    /// Whether its script must be the first of its run.
    #[serde(default)]
    is_first: bool,
    /// Whether only a system with extra groups has this row.
    #[serde(default)]
    needs_groups: bool,
    /// Multiplies the visits per round of each family in this row.
    turns: Option<f64>,
    /// The template of the script. `Combination::scenario` replaces its placeholders, such as `FAULT`.
    steps: String,
}

#[derive(Debug, Deserialize)]
struct Preference(#[serde(deserialize_with = "scenario::options")] RunSpec);

/// The name of each phase, with what happens in it.
pub fn phases() -> impl Iterator<Item = (&'static str, &'static str)> {
    SPACE.phases.iter().map(|phase| (&*phase.name, &*phase.about))
}

/// The number of load levels with which a search tries to provoke a phase.
pub(super) fn load_levels() -> usize {
    SPACE.load_levels.len()
}

/// The names of the faults, in the order of their families.
pub(super) fn columns() -> impl Iterator<Item = &'static str> {
    SPACE.families.iter().flat_map(|family| &family.faults).map(String::as_str)
}

/// What a row of the grid stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RowKind {
    Phase,
    /// A row with a single cell.
    Scenario,
    /// A test with a cell for each combination of its alternatives.
    Alternatives,
}

/// One cell of the grid: a phase with a fault, a named scenario, or random faults.
#[derive(Clone, Debug)]
pub(crate) struct Combination {
    /// Such as `installing+power-loss` or `raft/own-term-commit`. `--scenario` accepts it.
    pub name: String,
    /// The name of its row, which is the part of `name` before the `+`.
    pub(crate) row: String,
    /// The mean of the relative positions of its row and its family in `search.toml`, from 0 to 1. It orders
    /// the visits within a round of the queue, so what is listed first runs first.
    pub(super) position: f64,
    source: Source,
}

#[derive(Clone, Debug)]
enum Source {
    Named(Arc<Scenario>),
    /// The variants of a test, with their visits per round.
    Variants {
        scenario: Arc<Scenario>,
        turns: f64,
    },
    /// These faults, one or two at a time.
    Random(Arc<[Choice]>),
    Generated {
        phase: &'static Phase,
        family: &'static Family,
        fault: &'static Fault,
    },
}

/// Returns what a value of `--scenario` names: `all`, `variants`, single combinations, or scenarios.
pub(crate) fn select(list: &str, system: &System) -> Result<Vec<Combination>> {
    let mut selected = Vec::<Combination>::new();
    for name in list.split(',').map(str::trim) {
        if name == "all" {
            let own = system.defaults.scenarios.iter().map(|text| scenario::read("defaults.scenarios", text));
            selected.extend(
                own.collect::<Result<Vec<_>>>()?.concat().into_iter().map(|scenario| named(scenario, 0.0)),
            );
            selected.extend(all(system.further_groups().next().is_some()));
        } else if name == VARIANTS {
            selected.extend(all(false).into_iter().filter(Combination::has_variants));
        } else if name == OVERLAPPING || (name.contains('+') && !name.contains(['.', '/'])) {
            let all = all(true);
            selected.push(names::find("scenario", name, all.iter(), |known| &known.name)?.clone());
        } else {
            selected.extend(scenario::select(name)?.into_iter().map(|scenario| named(scenario, 0.0)));
        }
    }
    Ok(selected)
}

fn named(scenario: Arc<Scenario>, position: f64) -> Combination {
    Combination {
        name: scenario.name.clone(),
        row: scenario.name.clone(),
        position,
        source: Source::Named(scenario),
    }
}

/// Returns the built-in combinations, row by row. The queue and the grid rely on the cells of a row, and
/// within it those of a family, being adjacent.
fn all(has_groups: bool) -> Vec<Combination> {
    let fraction = |nth: usize, of: usize| nth as f64 / of as f64;
    let mut all = Vec::new();
    let phases: Vec<_> = SPACE.phases.iter().filter(|phase| has_groups || !phase.needs_groups).collect();
    for (nth, phase) in phases.iter().enumerate() {
        all.extend(row(phase, fraction(nth, phases.len())));
    }
    all.push(Combination::overlapping(selection::parse("all").expect("it is a group")));
    for (nth, name) in SPACE.scenarios.iter().enumerate() {
        let scenario = scenario::select(name).expect("it is built in").remove(0);
        all.push(named(scenario, fraction(nth, SPACE.scenarios.len())));
    }
    for (nth, (test, scenarios)) in TESTS.iter().enumerate() {
        // A test with many combinations gets more visits, but not in proportion.
        let is_slow = SPACE.slow_tests.iter().any(|start| test.starts_with(start));
        let turns = if is_slow { SLOW_TEST_TURNS } else { 1.0 } / (scenarios.len() as f64).sqrt();
        for (own, scenario) in scenarios.iter().enumerate() {
            // Neighbouring tests and combinations are alike. Multiples of the golden ratio scatter them.
            let position = ((nth + own) as f64 * 0.618_034).fract();
            let source = Source::Variants { scenario: Arc::clone(scenario), turns };
            all.push(Combination { name: scenario.name.clone(), row: (*test).to_owned(), position, source });
        }
    }
    all
}

/// Returns the combinations of one phase. `position` is the relative position of the row, from 0 to 1.
fn row(phase: &'static Phase, position: f64) -> Vec<Combination> {
    let row = &phase.name;
    let mut combinations = Vec::new();
    for (nth, family) in SPACE.families.iter().enumerate() {
        if phase.families.as_ref().is_some_and(|names| !names.contains(&family.name)) {
            continue;
        }
        for name in &family.faults {
            let fault = faults::find(name).expect("a test generates every script");
            if victims(phase, fault).next().is_some() {
                combinations.push(Combination {
                    name: format!("{row}+{name}"),
                    row: row.clone(),
                    position: (position + nth as f64 / SPACE.families.len() as f64) / 2.0,
                    source: Source::Generated { phase, family, fault },
                });
            }
        }
    }
    combinations
}

/// The victims of a phase that the fault can hit. If a phase lists its families and has a single victim, that
/// overrides the usual targets of their faults.
fn victims(phase: &'static Phase, fault: &'static Fault) -> impl Iterator<Item = &'static str> {
    let is_only_victim = phase.victims.len() == 1 && phase.families.is_some();
    let fits = move |victim: &&str| match *victim {
        "all" => {
            is_only_victim
                || fault.targets.contains(&Target::All)
                || fault.targets.contains(&Target::Majority)
        }
        _ => fault.targets != [Target::All],
    };
    phase.victims.iter().map(String::as_str).filter(fits)
}

impl Combination {
    /// The row of random faults.
    fn overlapping(choices: Vec<Choice>) -> Self {
        Self {
            name: OVERLAPPING.to_owned(),
            row: OVERLAPPING.to_owned(),
            position: 0.9,
            source: Source::Random(choices.into()),
        }
    }

    /// The variants of a test that the user has named; `None` for anything else.
    pub(super) fn varied(&self) -> Option<Self> {
        let Source::Named(scenario) = &self.source else { return None };
        // Only the name of a test begins with a folder.
        self.name.contains('/').then(|| {
            let name = format!("{}{VARIED}", self.name);
            let source = Source::Variants { scenario: Arc::clone(scenario), turns: 1.0 };
            Self { row: name.clone(), name, position: self.position, source }
        })
    }

    /// The faults from which it draws, if it is that row.
    pub(crate) fn choices(&self) -> Option<&[Choice]> {
        if let Source::Random(choices) = &self.source { Some(choices) } else { None }
    }

    pub(crate) fn kind(&self) -> RowKind {
        match self.source {
            Source::Variants { .. } if self.name != self.row => RowKind::Alternatives,
            Source::Named(_) | Source::Variants { .. } | Source::Random(_) => RowKind::Scenario,
            Source::Generated { .. } => RowKind::Phase,
        }
    }

    pub(crate) fn fault(&self) -> Option<&'static Fault> {
        if let Source::Generated { fault, .. } = self.source { Some(fault) } else { None }
    }

    /// The scenario, unless it is generated.
    pub(crate) fn named(&self) -> Option<&Arc<Scenario>> {
        match &self.source {
            Source::Named(scenario) | Source::Variants { scenario, .. } => Some(scenario),
            Source::Random(_) | Source::Generated { .. } => None,
        }
    }

    /// Whether the scripts of the combination are variants of a test. Variants have runs of their own.
    pub(super) fn has_variants(&self) -> bool {
        matches!(self.source, Source::Variants { .. })
    }

    fn phase(&self) -> Option<&'static Phase> {
        if let Source::Generated { phase, .. } = self.source { Some(phase) } else { None }
    }

    /// Its index in `basics`, the few cheap combinations with which every search begins; `None` for all
    /// others.
    pub(crate) fn basic_rank(&self) -> Option<usize> {
        SPACE.basics.iter().position(|name| *name == self.name)
    }

    /// The sizes of clusters for which it is written; empty for any size from three on.
    pub(crate) fn sizes(&self) -> &[u16] {
        match &self.source {
            Source::Named(scenario) | Source::Variants { scenario, .. } => &scenario.nodes,
            Source::Random(_) => &[],
            Source::Generated { phase, fault, .. } if phase.nodes.is_empty() && fault.nodes_min > 3 => {
                std::slice::from_ref(&fault.nodes_min)
            }
            Source::Generated { phase, .. } => &phase.nodes,
        }
    }

    /// Whether its script must be the first of its run, for example because it keeps a node down from the
    /// boot on (a *late founder*).
    pub(crate) fn is_first(&self) -> bool {
        self.phase().is_some_and(|phase| phase.is_first)
            || self.named().is_some_and(|scenario| scenario.has_late_founder())
    }

    /// Whether all its victims are named by their Raft role, such as `leader`. The system must then report
    /// its leader.
    pub(crate) fn needs_leader(&self) -> bool {
        let is_by_role = |victim: &String| victim.parse().is_ok_and(|target: Target| target.needs_leader());
        self.phase().is_some_and(|phase| phase.victims.iter().all(is_by_role))
    }

    /// The counters that must rise during its script, as evidence that the phase occurred. For a named
    /// scenario, these come from its unconditional lower bounds, as far as their counters can be read in the
    /// middle of a run.
    pub(crate) fn counters(&self) -> Vec<String> {
        let Some(scenario) = self.named().filter(|_| !self.has_variants()) else {
            return self.phase().and_then(|phase| phase.counter.clone()).into_iter().collect();
        };
        let is_live = |name: &String| {
            evidence::timeline::Counter::find(name).is_some_and(evidence::timeline::Counter::is_live)
        };
        let expected = scenario
            .expectations
            .iter()
            .filter(|expected| expected.when.is_empty())
            .map(|expected| &expected.bound);
        expected
            .filter(|bound| !bound.is_upper && bound.value > 0)
            .map(|bound| bound.counter.clone())
            .filter(is_live)
            .collect()
    }

    /// The counter that shows whether the load was high enough; `None` unless the template of the phase has a
    /// `LOAD` line.
    pub(crate) fn load_counter(&self) -> Option<&'static str> {
        self.phase().filter(|phase| phase.steps.lines().any(|line| line == "LOAD"))?.counter.as_deref()
    }

    /// Returns the key (row, family) of the group with which it shares its visits, and the visits of that
    /// group per round.
    pub(super) fn share(&self) -> ((&str, &str), f64) {
        match &self.source {
            Source::Named(scenario) => {
                ((&self.row, ""), scenario.repetitions().min(SCENARIO_TURNS_MAX) as f64)
            }
            Source::Variants { turns, .. } => ((&self.name, ""), *turns),
            Source::Random(_) => ((&self.row, ""), OVERLAPPING_TURNS),
            Source::Generated { phase, family, .. } => {
                ((&self.row, &family.name), phase.turns.unwrap_or(1.0) * family.turns.unwrap_or(1.0))
            }
        }
    }

    /// Returns every set of options that the scenario of a visit may prefer.
    pub(super) fn preferences(&self) -> Vec<RunSpec> {
        let Some(phase) = self.phase() else {
            return vec![self.named().map(|scenario| self.preference(scenario)).unwrap_or_default()];
        };
        let mut all = Vec::new();
        for nth in 0..phase.prefers.len().max(1) {
            all.extend(SPACE.load_levels.iter().map(|level| self.with_load(phase.prefers.get(nth), level)));
        }
        all.dedup();
        all
    }

    /// The options that a visit with this scenario prefers.
    pub(super) fn preference(&self, scenario: &Scenario) -> RunSpec {
        if self.has_variants() { variants::preferences(scenario) } else { scenario.prefers.clone() }
    }

    /// Adds the options of a load level to a preference of its phase, if that takes a load.
    fn with_load(&self, preference: Option<&Preference>, level: &LoadLevel) -> RunSpec {
        let prefers = preference.map_or_else(RunSpec::default, |preference| preference.0.clone());
        if self.load_counter().is_some() && level.prefers != RunSpec::default() {
            return level.prefers.over(&prefers);
        }
        prefers
    }

    /// Returns the scenario of a visit; `None` for random faults. Without a seed, it has the first element of
    /// each list in `search.toml`. `load_level` is an index into `load_levels`, and matters only for a phase
    /// with a `LOAD` line.
    pub(crate) fn scenario(&self, seed: Option<u64>, load_level: usize) -> Option<Arc<Scenario>> {
        let Source::Generated { phase, family, fault } = self.source else { return self.named().cloned() };
        let rng = &mut seed.map(|seed| nemesis::Rng::new(seed, 0));
        let victims: Vec<_> = victims(phase, fault).collect();
        let victim = *draw(&victims, rng).expect("a combination has a victim");
        let load_level = &SPACE.load_levels[load_level];

        let usual = [format!("{} VICTIM", fault.name)];
        let lines = SPACE.lines.get(fault.name).map_or(&usual[..], Vec::as_slice);
        // `pause-thread` stops either in code that runs all the time (`usual`) or in code that first runs
        // later (`rare`). A template with `FAULT` provokes no event after the injection, so a breakpoint in
        // rare code would not be reached.
        let is_steady = phase.steps.lines().any(|line| line == "FAULT");
        let injection = format!("fault = {}", draw(lines, rng).expect("a fault has a line"))
            .replace("VICTIM", if victim == "all" { victim } else { "@victim" })
            .replace("CODE", if is_steady { "usual" } else { "{rare|usual}" });
        // A template has a place for the fault before its event (`EARLY`) and one after it (`LATE`); the
        // family uses one of them.
        let fill = |line| match line {
            "FAULT" => &injection,
            "EARLY" if family.is_early => &injection,
            "LATE" if !family.is_early => &injection,
            "EARLY" | "LATE" => "",
            // By default, the fault outlasts the longest randomized election timeout (twice the minimum) plus
            // an election.
            "WAIT" => family.wait.as_deref().unwrap_or("wait 3.5..4"),
            "LOAD" => &load_level.load,
            _ => line,
        };
        let mut steps = phase.steps.lines().map(fill).collect::<Vec<_>>().join("\n");
        steps.extend(phase.counter.iter().map(|counter| format!("\nexpect {counter}")));

        let mut roles = phase.roles.clone();
        roles.insert(
            "victim".to_owned(),
            RoleChoice(vec![victim.parse().expect("a test generates every script")]),
        );
        let prefers = self.with_load(draw(&phase.prefers, rng), load_level);
        let nodes = self.sizes().to_vec();
        let scenario = Scenario::generate(&self.name, roles, nodes, prefers, &steps);
        Some(Arc::new(scenario.expect("a test generates every script")))
    }
}

/// Returns a random element, or without a generator the first; `None` if there is none.
fn draw<'a, T>(choices: &'a [T], rng: &mut Option<nemesis::Rng>) -> Option<&'a T> {
    match rng {
        Some(rng) => choices.choose(rng),
        None => choices.first(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_family_that_a_phase_lists_yields_a_combination() {
        for phase in &SPACE.phases {
            for name in phase.families.iter().flatten() {
                let is_of_family = |combination: &Combination| combination.share().0 == (&phase.name, name);
                assert!(row(phase, 0.0).iter().any(is_of_family), "{}: {name}", phase.name);
            }
        }
    }
}
