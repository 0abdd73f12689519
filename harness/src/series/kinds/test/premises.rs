//! Checks what a test presumes of the options, the system and the machine. All of it follows from the fields
//! of its file, so nothing here knows a particular test.

use evidence::timeline::Counter;
use evidence::{Expectations, Observable};
use nemesis::faults::Needs;

use crate::plan::consent::Admitted;
use crate::plan::{Plan, Trial, timers};
use crate::search;
use crate::series::kinds::skip::{self, Skip};
use crate::series::suite::{Case, Test};
use crate::spec::faults::machine;
use crate::spec::test_file::{Rule, StoreFeature};
use crate::spec::{RunSpec, Searching};

/// Whether the planner accepts a test on the default system and a machine with all faults. If so, a refusal
/// elsewhere is due to the system, an option or the machine, and is no mistake in its file.
pub(super) fn suits_raft_kv(test: &Test) -> bool {
    let plan = || {
        let spec = Admitted::spec(test.requires.clone(), false)?;
        search::planner(&spec, &spec.kind(Searching::Never)?, |_, _| Ok(()))?.plan(1)
    };
    plan().is_ok()
}

/// Fails if an option overrides a setting or the size for which the test is written.
pub(super) fn check_options(test: &Test, case: &Case) -> Result<(), Skip> {
    let given = &case.spec.cluster;
    let mut premises = test.requires.clone();
    for scenario in skip::scenarios(case) {
        premises = premises.over(&scenario.prefers);
        if !given.nodes.is_some_and(|nodes| scenario.nodes.contains(&nodes)) {
            premises.cluster.nodes = premises.cluster.nodes.or(scenario.nodes.first().copied());
        }
    }

    // The user may still choose the system, its parameters and its timers.
    let premises = RunSpec::with(|spec| {
        spec.cluster.nodes = premises.cluster.nodes;
        spec.cluster.pre_vote = premises.cluster.pre_vote;
        spec.cluster.check_quorum = premises.cluster.check_quorum;
        spec.cluster.snapshot_entries = premises.cluster.snapshot_entries;
        spec.cluster.reads = premises.cluster.reads;
    });
    let actual = case.spec.over(&premises).to_settings();
    let overridden = premises.to_settings().into_iter().find(|setting| !actual.contains(setting));
    overridden.map_or(Ok(()), |setting| Err(Skip::Contradicted(setting)))
}

/// Fails if the description shows that the store lacks a feature.
pub(super) fn check_description(test: &Test, case: &Case) -> Result<(), Skip> {
    let Ok((system, _)) = case.spec.cluster.system() else { return Ok(()) };
    // A user who writes a test with an opt-in fault has opted in, unless the test presumes a lease.
    if test.is_built_in || test.needs_lease() {
        skip::check_opt_in(case, system)?;
    }
    // Without the pattern, the test cannot pass, but it runs: a store that never sends a snapshot has no
    // such line either.
    if test.features.contains(&StoreFeature::Snapshots) && !system.passes("snapshot_entries") {
        return Err(Skip::NoSnapshots);
    }
    Ok(())
}

/// Fails if the test gets no run, given what the calibration of this plan has found.
pub(super) fn check_calibration(test: &Test, base: &Plan) -> Result<(), Skip> {
    if let Some(obstacle) = base.calibration.obstacle_to_size(base.nodes) {
        return Err(Skip::TooFewNodes(obstacle.to_owned()));
    }
    if test.needs_lease() && !timers::has_lease(base) {
        return Err(Skip::NoLease { is_measured: base.measured().is_some() });
    }
    if test.features.contains(&StoreFeature::Forwarding) && base.redirects_writes() {
        return Err(Skip::RedirectsWrites);
    }
    // The faults of a scenario last for a number of election timeouts. With a guess, no timer may fire.
    if base.knows_election_timeout() { Ok(()) } else { Err(Skip::UnknownTimeout) }
}

/// Fails if a night gives the test no run on the system of this plan.
///
/// `harness suite` still runs what it can there, for a person who reads the reasons. But the built-in
/// tests assume Raft and its timers, so a night would spend its time on them only to risk a false alarm.
pub(super) fn check_night(test: &Test, base: &Plan) -> Result<(), Skip> {
    if !test.is_built_in {
        return Ok(());
    }
    if let Some(fields) = base.expectations.shown.lacks(&[Observable::Role]) {
        return Err(Skip::NotRaft(fields));
    }
    let obstacle = base.calibration.obstacle(Trial::Stepping).unwrap_or("an option selects real time");
    if base.stepped { Ok(()) } else { Err(Skip::NotStepped(obstacle.to_owned())) }
}

/// Fails if the test needs a faulty disk, and the machine has none. The planner would name only the
/// deeper cause, such as a missing device.
pub(super) fn check_disk(test: &Test, case: &Case) -> Result<(), Skip> {
    let lacks_disks = machine().is_ok_and(|machine| machine.missing(Needs::Disks).is_some());
    let needs_disks = || skip::scenarios(case).iter().any(|scenario| scenario.needs(Needs::Disks));
    if lacks_disks && !test.allows_kills() && needs_disks() { Err(Skip::NoFaultyDisk) } else { Ok(()) }
}

/// Fails if no run of this plan can pass a rule. The test still runs once, because it can fail.
pub(super) fn check_evidence(test: &Test, rule: &Rule, plan: &Plan) -> Result<(), Skip> {
    if test.features.contains(&StoreFeature::ReadsWithoutLease) && timers::longest_lease(plan).is_some() {
        return Err(Skip::HasLease);
    }
    check_events(rule, &plan.expectations)?;
    check_checkers(rule, &plan.expectations)
}

fn check_events(rule: &Rule, expected: &Expectations) -> Result<(), Skip> {
    let counters = rule.needs.iter().chain(expected.bounds.iter().map(|bound| &bound.counter));
    let mut needed = rule.shows.clone();
    needed.extend(
        counters.filter_map(|name| Counter::find(name)).flat_map(|counter| counter.needs_in(expected)),
    );
    // A trace shows all that a status would.
    needed.retain(|&kind| kind != Observable::Status || !expected.shown.contains(Observable::Entry));
    needed.retain(|&kind| !expected.shown.contains(kind));
    needed.sort();
    needed.dedup();

    match expected.shown.lacks(&needed) {
        Some(fields) => Err(ask_for(fields, expected)),
        None => Ok(()),
    }
}

/// Fails with what the first check of a rule lacks, if none of them can run.
fn check_checkers(rule: &Rule, expected: &Expectations) -> Result<(), Skip> {
    let mut first = None;
    for checker in rule.targets().filter_map(|target| target.checker) {
        first.get_or_insert(match checker.lacks(expected) {
            Some(fields) => ask_for(fields, expected),
            None if checker.may_apply(expected) => return Ok(()),
            None => Skip::NoPromise(checker.name),
        });
    }
    first.map_or(Ok(()), Err)
}

fn ask_for(fields: String, expected: &Expectations) -> Skip {
    // No further pattern helps as long as the roles come from a status.
    let has_status = expected.shown.contains(Observable::Leader);
    let of_roles = expected.shown.lacks(&[Observable::StepDown]).filter(|_| has_status);
    Skip::NoEvidence(of_roles.unwrap_or(fields))
}
