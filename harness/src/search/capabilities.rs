//! Computes what a search can do with one system on one machine.
//!
//! Scenarios prefer options, such as a short snapshot interval, and are written for certain cluster sizes.
//! There are few such preferences, so each is resolved once against the description, the user's options and
//! the calibration. A visit is possible if one of the resulting [`Cluster`]s allows its scenario. No script
//! is drawn for that.

use std::collections::BTreeSet;

use evidence::timeline::Counter;
use nemesis::script::{Line, StepCommand};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::error::{Error, Result};

use super::{Combination, Visit, combinations, options, variants};
use crate::plan::{ChosenBy, Plan, Planner, ScheduleContext, Trial, possible, random, trials};
use crate::spec::left_out::{LeftOut, Omitted};
use crate::spec::scenario::Scenario;
use crate::spec::{Mode, RunSpec};

/// The size of a cluster, unless the user, a scenario or the seed chooses another.
pub(super) const USUAL_NODES: u16 = 3;

/// Returns the calibration runs that a search needs to choose the options that the user has not set.
pub(crate) fn open_trials(planner: &Planner) -> Result<Vec<Trial>> {
    let all = combinations(planner)?;
    let is_open = |trial: &Trial| match trial.nodes() {
        Some(nodes) => {
            planner.given.cluster.nodes.is_none()
                && all
                    .iter()
                    .any(|combination| combination.has_variants() || combination.sizes().contains(&nodes))
        }
        None => *trial == Trial::Stepping && planner.given.mode.is_none(),
    };
    Ok(Trial::ALL.into_iter().filter(is_open).collect())
}

/// What the system, the machine and the user's options allow.
pub(super) struct Capabilities {
    pub planner: Planner,
    /// The selected combinations, whether they are possible or not.
    pub all: Vec<Combination>,
    /// The non-default options under which the system is still expected to be correct (`defaults.vary`).
    pub variations: Vec<RunSpec>,
    pub space: Space,
    clusters: Vec<Cluster>,
}

/// What becomes of one set of preferred options at one size.
struct Cluster {
    /// The preferred options, without the mode.
    prefers: RunSpec,
    nodes: u16,
    /// Those of them that are possible.
    wanted: RunSpec,
    /// Why one of the others is not.
    refusal: Option<String>,
    /// The resolved options in each mode, the stepped one first.
    modes: Vec<(Mode, Result<Plan>)>,
}

/// Where a visit can run.
pub(super) struct Placement<'a> {
    /// `None` if the seed draws the size.
    pub nodes: Option<u16>,
    /// The options that its scenario prefers, as far as the system allows them.
    pub wanted: &'a RunSpec,
    /// The resolved options in each mode that allows it, the stepped one first. There is at least one.
    pub plans: Vec<&'a Plan>,
}

impl Capabilities {
    /// Fails if no combination is possible.
    pub(super) fn from_planner(planner: Planner) -> Result<Self> {
        let parse = |text: &String| {
            RunSpec::from_settings(text).map_err(|error| error.within(format!("defaults.vary: {text}")))
        };
        let mut capabilities = Self {
            all: combinations(&planner)?,
            variations: planner.base.system().defaults.vary.iter().map(parse).collect::<Result<_>>()?,
            planner,
            space: Space::default(),
            clusters: Vec::new(),
        };
        capabilities.clusters = capabilities.resolve_all();
        capabilities.space = capabilities.find_space();
        if capabilities.space.possible.is_empty() {
            return Err(nothing_possible(capabilities.space.left_out.lines()));
        }
        Ok(capabilities)
    }

    /// Resolves every set of options that a visit may ask for.
    fn resolve_all(&self) -> Vec<Cluster> {
        let mut clusters = Vec::<Cluster>::new();
        for combination in &self.all {
            for prefers in combination.preferences().iter().flat_map(with_fallback) {
                for size in self.sizes(combination).into_iter().chain(self.other_sizes(combination)) {
                    let nodes = size.unwrap_or(USUAL_NODES);
                    if !clusters.iter().any(|known| known.nodes == nodes && known.prefers == prefers) {
                        clusters.push(self.resolve(prefers.clone(), nodes));
                    }
                }
            }
        }
        clusters
    }

    fn resolve(&self, prefers: RunSpec, nodes: u16) -> Cluster {
        let mut options = prefers.split();
        options.retain(|option| option.cluster.nodes.is_none() && self.is_promised(option));
        let size = RunSpec::with(|spec| spec.cluster.nodes = Some(nodes));
        let (mut wanted, left_out) = self.planner.allowed(size, &options, &|_| Ok(()));
        let mut modes = Vec::new();
        for mode in self.planner.given.mode.map_or(vec![Mode::Stepped, Mode::RealTime], |mode| vec![mode]) {
            modes.push((mode, self.planner.with_options(&RunSpec { mode: Some(mode), ..wanted.clone() })));
        }
        wanted.cluster.nodes = None;
        Cluster { prefers, nodes, wanted, refusal: left_out.lines().pop(), modes }
    }

    /// A combination is possible if its plain visit is.
    fn find_space(&self) -> Space {
        let mut space = Space::default();
        let mut refused = Vec::new();
        for combination in &self.all {
            if space.possible.iter().any(|(known, _)| known.name == combination.name) {
                continue;
            }
            let visit = Visit::plain(combination);
            match self.place(&visit, visit.scenario().as_deref(), &[]) {
                Ok(_) => space.possible.push((combination.clone(), self.lacks(combination))),
                Err(error) => {
                    tracing::trace!(combination = %combination.name, reason = %error.message, "left out of the search");
                    refused.push((combination, error));
                }
            }
        }

        // A workload that the clients do not support needs no mention. One that only lacks a declaration gets
        // a hint.
        for workload in options::workloads() {
            let option = RunSpec::with(|spec| spec.workload = Some(workload.name.to_owned()));
            if self.chooses_workloads()
                && !self.is_promised(&option)
                && self.planner.with_options(&option).is_ok()
            {
                let reason = "if the system supports such a workload, add `workload=NAME` to `defaults.vary` in its description";
                space.left_out.add(Omitted::Preference, workload.name, reason);
            }
        }

        space.leave_out(refused);
        space
    }

    /// Returns where a visit can run without the `omitted` faults, or why it cannot.
    pub(super) fn place(
        &self,
        visit: &Visit,
        scenario: Option<&Scenario>,
        omitted: &[&'static str],
    ) -> Result<Placement<'_>> {
        let preferred = scenario.map(|scenario| visit.combination.preference(scenario)).unwrap_or_default();
        let only_mode = self.planner.given.mode.or(preferred.mode);

        // The seed of the visit orders the sizes, and the first that suits the system is used.
        let mut sizes = self.sizes(&visit.combination);
        if let Some(seed) = visit.seed {
            let rng = &mut Pcg64Mcg::seed_from_u64(seed);
            sizes.shuffle(rng);
            let other = self.other_sizes(&visit.combination).choose(rng).copied();
            sizes.splice(0..0, other.filter(|_| rng.random_bool(variants::OTHER_SIZE)));
        }

        let check = |plan: &Plan| check_visit(&self.context(plan, omitted), visit, scenario);
        let mut refusal = Error::usage("no cluster size suits it");
        for nodes in sizes {
            if let Err(error) = self.check_size(nodes) {
                refusal = error;
                continue;
            }
            for prefers in with_fallback(&preferred) {
                let is_own = |cluster: &&Cluster| {
                    cluster.nodes == nodes.unwrap_or(USUAL_NODES) && cluster.prefers == prefers
                };
                let cluster = self.clusters.iter().find(is_own).expect("every preference has been resolved");
                match cluster.plans(only_mode, &check) {
                    Ok(plans) => return Ok(Placement { nodes, wanted: &cluster.wanted, plans }),
                    Err(error) => refusal = error,
                }
            }
        }
        Err(refusal)
    }

    /// The sizes from which the visits of a combination choose. `None` leaves the size to the run.
    fn sizes(&self, combination: &Combination) -> Vec<Option<u16>> {
        let given = self.planner.given.cluster.nodes;
        if given.is_some() || combination.sizes().is_empty() {
            return vec![given];
        }
        combination.sizes().iter().copied().map(Some).collect()
    }

    /// The sizes that only the variants of a test can have.
    fn other_sizes(&self, combination: &Combination) -> Vec<Option<u16>> {
        let is_open = combination.has_variants() && self.planner.given.cluster.nodes.is_none();
        if is_open { variants::SIZES.map(Some).into() } else { Vec::new() }
    }

    /// Fails if the harness may not choose so small a cluster.
    fn check_size(&self, nodes: Option<u16>) -> Result<()> {
        let (None, Some(nodes @ ..3)) = (self.planner.given.cluster.nodes, nodes) else { return Ok(()) };
        trials::check_small_cluster(&self.planner)?;
        self.planner
            .base
            .calibration
            .obstacle_to_size(nodes)
            .map_or(Ok(()), |reason| Err(Error::usage(reason)))
    }

    pub(super) fn context<'a>(&self, plan: &'a Plan, omitted: &'a [&'static str]) -> ScheduleContext<'a> {
        let mut context = self.planner.context(plan);
        context.omitted = omitted;
        context
    }

    /// Whether the system is expected to be correct under an option, so that the harness may choose it.
    /// Another kind of reads, a special workload, or any workload other than the description's default must
    /// be listed in `defaults.vary`: a system with its own workload may not offer the guarantees that others
    /// check, and a client protocol may have leases or watches that the server lacks.
    pub(super) fn is_promised(&self, option: &RunSpec) -> bool {
        let own = self.planner.base.system().defaults.workload.as_deref();
        let is_other = |name: &str| own.map_or(options::is_special(name), |chosen| chosen != name);
        let needs_promise =
            option.cluster.reads.is_some() || option.workload.as_deref().is_some_and(is_other);
        !needs_promise || self.variations.contains(option)
    }

    /// Whether the user has fixed neither the workload nor its consistency level.
    pub(super) fn chooses_workloads(&self) -> bool {
        self.planner.given.workload.is_none() && self.planner.given.consistency.is_none()
    }

    /// The fields that the description must add before a run can show the phase of a combination; `None` if
    /// nothing is missing.
    pub(super) fn lacks(&self, combination: &Combination) -> Option<String> {
        let mut counters = combination.counters();
        if combination.needs_leader() {
            counters.push("leader_changes".to_owned());
        }
        counters.iter().find_map(|name| Counter::find(name)?.lacks(&self.planner.base.expectations))
    }
}

impl Cluster {
    /// Returns its plans that pass the check, or the reason why none does.
    fn plans(&self, only_mode: Option<Mode>, check: &dyn Fn(&Plan) -> Result<()>) -> Result<Vec<&Plan>> {
        let mut refusal = self.refusal.as_ref().map(Error::usage);
        let mut plans = Vec::new();
        for (_, plan) in self.modes.iter().filter(|(mode, _)| only_mode.is_none_or(|only| only == *mode)) {
            match plan {
                // Most preferences may be dropped, but the row of large values tests nothing without its own.
                Ok(plan) if plan.value_bytes < self.prefers.value_bytes => {}
                Ok(plan) => match check(plan) {
                    Ok(()) => plans.push(plan),
                    Err(error) => refusal = Some(error),
                },
                Err(error) => refusal = refusal.or(Some(Error::usage(&error.message))),
            }
        }
        if plans.is_empty() {
            return Err(refusal.unwrap_or_else(|| Error::usage("the options do not allow it")));
        }
        Ok(plans)
    }
}

/// Fails with the reason why a run with the options of this context cannot have the visit.
pub(super) fn check_visit(
    context: &ScheduleContext<'_>,
    visit: &Visit,
    scenario: Option<&Scenario>,
) -> Result<()> {
    let Some(scenario) = scenario else {
        return random::tolerated(context, visit.combination.choices().unwrap_or_default()).map(drop);
    };

    if visit.combination.has_variants() {
        return variants::check(context, scenario);
    }

    let nodes = context.plan.nodes;
    let fits = scenario.nodes.contains(&nodes) || (scenario.nodes.is_empty() && nodes >= 3);
    if !fits {
        return Err(Error::usage("it is written for another number of nodes"));
    }

    possible::check_scenario(context, scenario, ChosenBy::Seed)?;
    // A scenario with assertions runs as if the user had named it, so its targets must be possible as
    // written.
    if scenario.has_assertions() {
        possible::check_scenario(context, scenario, ChosenBy::Name)?;
    }

    let is_burst = |line: &Line| matches!(line, Line::StepCommand(StepCommand::Write(..), _));
    let has_burst = scenario.lines.iter().any(|lines| lines.iter().all(is_burst));
    if has_burst && visit.combination.fault().is_some() && context.plan.system().client.is_program() {
        return Err(Error::usage("each write of a burst would need its own client program"));
    }
    Ok(())
}

/// Returns the preferred options without the mode, and then the same with the system's default Raft settings.
/// With PreVote or CheckQuorum off, or with lease reads, a correct system may not tolerate a fault.
fn with_fallback(prefers: &RunSpec) -> [RunSpec; 2] {
    let preferred = RunSpec { mode: None, ..prefers.clone() };
    let mut usual = preferred.clone();
    usual.cluster.pre_vote = None;
    usual.cluster.check_quorum = None;
    usual.cluster.reads = None;
    [preferred, usual]
}

/// The combinations that are possible with one planner.
#[derive(Default)]
pub(super) struct Space {
    /// Each comes with the fields that the description must add before the logs can show its phase, if any.
    pub possible: Vec<(Combination, Option<String>)>,
    /// The rows and the faults that are in no possible combination.
    pub left_out: LeftOut,
}

impl Space {
    fn has_fault_of(&self, combination: &Combination) -> bool {
        self.possible.iter().any(|(other, _)| other.fault() == combination.fault())
    }

    /// Hundreds of combinations may be impossible, so this reports a missing row or fault once, with its
    /// first reason.
    fn leave_out(&mut self, mut refused: Vec<(&Combination, Error)>) {
        // Faults that work in other rows come first: their error is about the row, and not about the fault.
        refused.sort_by_cached_key(|(combination, _)| !self.has_fault_of(combination));
        let mut named = BTreeSet::new();
        for (combination, error) in &refused {
            let has_row = self.possible.iter().any(|(other, _)| other.row == combination.row);
            let (kind, name) = match combination.fault() {
                _ if !has_row => (Omitted::Scenario, &*combination.row),
                Some(fault) if !self.has_fault_of(combination) => (Omitted::Fault, fault.name),
                // The faults that a part of a test's combinations lack are named for the phases.
                _ if combination.has_variants() => continue,
                _ => (Omitted::Scenario, &*combination.name),
            };
            if named.insert(name) {
                self.left_out.refuse(kind, name, error);
            }
        }
    }
}

fn nothing_possible(mut help: Vec<String>) -> Error {
    help.push(
        "choose other scenarios or --nodes; `defaults.tolerates` in a description allows an opt-in fault"
            .to_owned(),
    );
    Error::usage("--scenario: no scenario is possible").help(help.join("\n"))
}
