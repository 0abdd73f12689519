//! Discards the old revisions of all keys, again and again.
//!
//! Each compaction keeps only the current revision, so it overtakes every watch that is behind. Such a watch must report
//! the compaction, and must not skip events. The evidence is that the node refuses a read at a discarded revision.

use std::time::Duration;

use checkers::history::Receipt;

use super::proof::Proof;
use super::wait::answered;
use super::{Fault, FaultError, InjectionParams, Needs, maintenance};
use crate::Rng;
use crate::cluster::{ActiveFault, Cluster};
use crate::faults::{Param, Params, Range};
use crate::target::Target;

/// Requests compactions through one node, until the heal.
pub(super) struct Compact;

const PERIOD: Param = Param {
    name: "period_ms",
    about: "the time between two compactions",
    range: Range::Number { min: 50, max: 600_000, usual: &[200, 500, 1000] },
};

/// The time between a refused request and the request to the next node.
const RETRY_DELAY: Duration = Duration::from_millis(20);

impl Fault for Compact {
    fn name(&self) -> &'static str {
        "compact"
    }

    fn about(&self) -> &'static str {
        "repeatedly discard all revisions before the current one, by requests to the target node"
    }

    fn needs(&self) -> Needs {
        Needs::Compaction
    }

    fn targets(&self) -> &'static [Target] {
        &[Target::One, Target::Leader]
    }

    fn is_simulated(&self) -> bool {
        false
    }

    fn params(&self) -> &'static [Param] {
        &[PERIOD]
    }

    fn max_affected_nodes(&self, _size: usize, _targets: usize) -> usize {
        0
    }

    fn period(&self, params: &Params) -> Option<Duration> {
        params.unsigned(PERIOD.name).map(Duration::from_millis)
    }

    fn inject(
        &self,
        cluster: &mut dyn Cluster,
        injection: &InjectionParams<'_>,
        _rng: &mut Rng,
        active: &mut ActiveFault,
    ) -> Result<Receipt, FaultError> {
        let mut proof = Proof::default();
        // A compaction affects the whole cluster, so any node can replace a target that another fault has taken down.
        let others = cluster.nodes().into_iter().filter(|node| !injection.targets.contains(node));
        for node in injection.targets.iter().copied().chain(others) {
            let request = maintenance(cluster)?.compact(node);
            let discarded = match answered(cluster, active, request) {
                Ok(revision) => revision.saturating_sub(1),
                Err(reason) => {
                    proof.note("answer", Some(node), reason);
                    if cluster.wait(RETRY_DELAY, active) {
                        continue;
                    }
                    break;
                }
            };
            active.compacting.insert(node);
            let read = maintenance(cluster)?.is_compacted(node, discarded);
            let is_refused = answered(cluster, active, read);
            let seen = match &is_refused {
                Ok(true) => "refused, because the revision is compacted",
                Ok(false) => "still possible",
                Err(reason) => reason,
            };
            proof.require(is_refused == Ok(true), format!("read at revision {discarded}"), Some(node), seen);
            return Ok(proof.receipt());
        }
        Ok(proof.skipped())
    }

    fn pulse(&self, cluster: &mut dyn Cluster, active: &mut ActiveFault) -> Result<(), FaultError> {
        for &node in &active.compacting {
            // The answer is ignored: other faults may prevent a compaction, and the first one is already proven.
            drop(maintenance(cluster)?.compact(node));
        }
        Ok(())
    }

    fn heal(
        &self,
        _: &mut dyn Cluster,
        active: &mut ActiveFault,
        _: &ActiveFault,
    ) -> Result<Receipt, FaultError> {
        active.compacting.clear();
        let mut proof = Proof::default();
        proof.note("nemesis", None, "no more compactions are requested");
        Ok(proof.receipt())
    }
}
