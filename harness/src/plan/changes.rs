//! Changes the options of a recorded plan, so that a replay shows whether its failure depends on them.
//!
//! The seed and the schedule stay, with the times of the faults. The options pass the same checks as on the
//! command line of a test, and what the checkers expect is derived from them again.

use std::path::Path;

use systems::error::Result;

use super::Plan;
use super::options::{FaultSource, resolve};
use crate::spec::RunSpec;
use crate::spec::left_out::Omitted;

/// The value of `--bug` that removes the planted bug of a plan.
const NO_BUG: &str = "none";

/// What a changed plan must still be able to show.
pub(crate) struct Kept {
    /// The counters whose `assert` has failed.
    pub assertions: Vec<String>,
    /// Whether it was an outage, which a weaker setting must then not excuse.
    pub outages: bool,
}

impl Plan {
    /// Returns those of the options that differ from the options of this plan.
    pub(crate) fn differing(&self, options: &RunSpec) -> RunSpec {
        let mut own = self.options();
        own.cluster.bug = Some(self.settings.bug.as_deref().unwrap_or(NO_BUG).to_owned());
        own.cluster.unsafe_no_fsync = Some(self.settings.unsafe_no_fsync);
        let mut differing = RunSpec::default();
        for option in options.split() {
            if option.over(&own) != own {
                differing = option.over(&differing);
            }
        }
        differing
    }

    /// Returns this plan with other options.
    ///
    /// # Errors
    ///
    /// Fails if the system or the schedule does not allow them.
    pub(crate) fn with_changes(&self, changes: &RunSpec, kept: &Kept) -> Result<Self> {
        let mut own = self.options();
        own.cluster.bug.clone_from(&self.settings.bug);
        // Each workload has its own promise.
        if changes.workload.is_some() {
            own.consistency = None;
        }
        let mut options = changes.over(&own);
        options.cluster.bug.take_if(|bug| bug == NO_BUG);
        let resolved = resolve(self, &options, &RunSpec::default(), &FaultSource::Named(Vec::new()))?;
        let mut plan = Self {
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
            spec: self.spec.as_ref().map(|given| changes.over(given)),
            ..self.clone()
        }
        .with_raft_settings();

        plan.expect_cluster();
        let expected = &mut plan.expectations;
        expected.consistency = resolved.expectations.consistency;
        expected.unavailable_max_ms = resolved.expectations.unavailable_max_ms;
        if !expected.operation_kinds.is_empty() {
            expected.operation_kinds = resolved.expectations.operation_kinds;
        }
        expected.ok_operations_min =
            expected.ok_operations_min.saturating_mul(plan.rate.into()).div_ceil(self.rate.into());
        expected.exceptions.clear();
        // The user has not chosen these faults to demonstrate the outages that Raft has without PreVote or
        // CheckQuorum.
        plan.expect_service(self.excuses_disruption() || !kept.outages);

        // A line `expect` or `assert` can depend on these switches, and a plan has only the lines for its
        // own.
        if changes.cluster.pre_vote.is_some() || changes.cluster.check_quorum.is_some() {
            let bounds = &mut plan.expectations.bounds;
            for bound in
                bounds.extract_if(.., |bound| !bound.is_asserted || !kept.assertions.contains(&bound.counter))
            {
                plan.left_out.add(
                    Omitted::Bound,
                    &bound.counter,
                    "it may hold only with the recorded settings",
                );
            }
        }
        plan.check(Path::new("the plan with these options"))?;
        plan.check_system()?;
        Ok(plan)
    }
}
