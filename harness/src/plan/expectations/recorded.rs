//! Changes one aspect of a plan that was drawn earlier, perhaps by another version.
//!
//! Such a plan no longer has its scenarios, and a replay must keep the limits under which its failure was
//! found. So each function derives only the expectations that depend on its change, and keeps the others.

use evidence::{Expectations, Observables};
use systems::System;

use super::{of_cluster, of_drawn_scripts, of_options};
use crate::plan::{Kept, Plan, outline};
use crate::spec::left_out::Omitted;
use crate::spec::{Mode, RunSpec};

/// The same plan in another mode, which may not [allow](crate::plan::validate::check_system) its faults.
pub(crate) fn in_mode(plan: Plan, mode: Mode) -> Plan {
    let plan = Plan { stepped: mode == Mode::Stepped, ..plan };
    // A published plan cannot run yet, and each run derives these expectations again.
    if plan.outline.is_some() { plan } else { with_current_timers(plan) }
}

/// Tells the checkers of timers about the settings and the mode, which a user may have edited.
pub(crate) fn with_current_timers(plan: Plan) -> Plan {
    let Expectations { raft, tolerance, .. } = of_options(&plan, Vec::new());
    Plan { expectations: Expectations { raft, tolerance, ..plan.expectations }, ..plan }
}

pub(in crate::plan) fn with_recovery_limit(plan: Plan, recovery_limit_ms: u64) -> Plan {
    Plan { recovery_limit_ms, expectations: Expectations { recovery_limit_ms, ..plan.expectations }, ..plan }
}

/// The same plan, for logs that are read again with patterns that show these events.
pub(crate) fn with_shown(plan: Plan, shown: Observables) -> Plan {
    Plan { expectations: Expectations { shown, ..plan.expectations }, ..plan }
}

/// The same plan, with the reason why its cluster boots only in real time.
pub(crate) fn with_boot_obstacle(plan: Plan, obstacle: String) -> Plan {
    Plan { expectations: Expectations { boot_obstacle: Some(obstacle), ..plan.expectations }, ..plan }
}

/// Returns the plan with another description, and with the evidence and the quirks that this one declares.
pub(crate) fn with_system(recorded: &Plan, system: &System) -> Plan {
    let plan = Plan {
        harness: env!("CARGO_PKG_VERSION").to_owned(),
        system: system.name.clone(),
        described: system.recorded().cloned(),
        outline: None,
        ..recorded.clone()
    };
    // The digests of an outline can miss a change.
    if recorded.outline.is_none() && outline::changed_fields(&plan, recorded).is_empty() {
        return plan;
    }

    let former = outline::quirks(recorded);
    let mut exceptions = recorded.expectations.exceptions.clone();
    exceptions.retain(|quirk, _| !former.contains(quirk));
    exceptions.extend(system.recorded().iter().flat_map(|new| new.description.quirks()));
    Plan {
        expectations: Expectations { shown: system.shown.clone(), exceptions, ..plan.expectations },
        ..plan
    }
}

/// Completes a plan in which the scripts that the harness has chosen were repeated or dropped.
pub(crate) fn with_changed_scripts(plan: Plan) -> Plan {
    let plan = Plan { time_limit_ms: plan.schedule.length_ms(0).max(1), deadline_ms: None, ..plan };
    Plan { expectations: of_drawn_scripts(&plan, plan.expectations.clone()), ..plan }
}

/// Completes a `plan` that has the schedule of `recorded`, but the options and their expectations after these
/// `changes`.
pub(in crate::plan) fn with_changed_options(
    mut plan: Plan,
    recorded: &Plan,
    changes: &RunSpec,
    kept: &Kept,
) -> Plan {
    let old = recorded.expectations.clone();

    // A line `expect` or `assert` can depend on these switches, and a plan has only the lines for its own.
    let mut bounds = old.bounds;
    if changes.cluster.pre_vote.is_some() || changes.cluster.check_quorum.is_some() {
        for bound in
            bounds.extract_if(.., |bound| !bound.is_asserted || !kept.assertions.contains(&bound.counter))
        {
            plan.left_out.add(Omitted::Bound, &bound.counter, "it may hold only with the recorded settings");
        }
    }

    // The user has not chosen these faults to demonstrate the outages that Raft has without PreVote or
    // CheckQuorum.
    let new = of_cluster(&plan, super::excuses_disruption(recorded) || !kept.outages);
    let expectations = Expectations {
        operation_kinds: if old.operation_kinds.is_empty() { Vec::new() } else { new.operation_kinds },
        ok_operations_min: old
            .ok_operations_min
            .saturating_mul(plan.rate.into())
            .div_ceil(recorded.rate.into()),
        bounds,
        faults: old.faults,
        about: old.about,
        parts: old.parts,
        is_told_in_full: old.is_told_in_full,
        last_scenario: old.last_scenario,
        ending: old.ending,
        every_step: old.every_step,
        successor: old.successor,
        boot_obstacle: old.boot_obstacle,
        ..new
    };
    Plan { expectations, ..plan }
}
