//! Changes the options of a recorded plan, so that a replay shows whether its failure depends on them.
//!
//! The seed and the schedule stay, with the times of the faults. The options pass the same checks as on the
//! command line of a test, and what the checkers expect is derived from them again.

use std::path::Path;

use systems::error::Result;

use super::expectations::recorded;
use super::options::{FaultSource, resolve};
use super::{Plan, validate};
use crate::spec::RunSpec;

/// The value of `--bug` that removes the planted bug of a plan.
const NO_BUG: &str = "none";

/// What a changed plan must still be able to show.
pub(crate) struct Kept {
    /// The counters whose `assert` has failed.
    pub assertions: Vec<String>,
    /// Whether the failure was an outage, which a weaker setting must then not excuse.
    pub outages: bool,
}

/// Returns the `options` that differ from those of the recorded plan.
pub(crate) fn differing(recorded: &Plan, options: &RunSpec) -> RunSpec {
    let mut own = recorded.options();
    own.cluster.bug = Some(recorded.settings.bug.as_deref().unwrap_or(NO_BUG).to_owned());
    own.cluster.unsafe_no_fsync = Some(recorded.settings.unsafe_no_fsync);
    let mut differing = RunSpec::default();
    for option in options.split() {
        if option.over(&own) != own {
            differing = option.over(&differing);
        }
    }
    differing
}

/// Returns the recorded plan with other options.
///
/// # Errors
///
/// Fails if the system or the schedule does not allow them.
pub(crate) fn apply(recorded: &Plan, changes: &RunSpec, kept: &Kept) -> Result<Plan> {
    let mut own = recorded.options();
    own.cluster.bug.clone_from(&recorded.settings.bug);
    // Each workload has its own promise.
    if changes.workload.is_some() {
        own.consistency = None;
    }
    let mut options = changes.over(&own);
    options.cluster.bug.take_if(|bug| bug == NO_BUG);
    let resolved = resolve(recorded, &options, &RunSpec::default(), &FaultSource::Named(Vec::new()))?;
    let plan = Plan {
        nodes: resolved.nodes,
        workload: resolved.workload.clone(),
        settings: resolved.settings.clone(),
        assumed_heartbeat_ms: resolved.assumed_heartbeat_ms,
        concurrency: resolved.concurrency,
        rate: resolved.rate,
        value_bytes: resolved.value_bytes,
        operation_timeout_ms: resolved.operation_timeout_ms,
        short_timeout_ms: resolved.short_timeout_ms,
        recovery_limit_ms: resolved.recovery_limit_ms,
        tcp: resolved.tcp.clone(),
        spec: recorded.spec.as_ref().map(|given| changes.over(given)),
        expectations: resolved.expectations,
        ..recorded.clone()
    };
    let plan = recorded::with_changed_options(plan, recorded, changes, kept);
    validate::check(&plan, Path::new("the plan with these options"))?;
    validate::check_system(&plan)?;
    Ok(plan)
}
