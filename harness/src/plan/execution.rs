//! What the nemesis needs to know of a plan: the schedule, and how long to wait for the cluster.
//!
//! A wait that ended before the limit of a checker would hide a violation, so these limits follow from the
//! expectations.

use std::time::Duration;

use evidence::history::{MILLISECOND, Object};
use evidence::timeline::{Counter, SETTLING};
use evidence::{MajorityService, ServiceTimes};
use nemesis::actor::{Execution, Failover};

use super::{Plan, RandomStream};

/// The inputs of the nemesis. `boot` is how long the cluster took to boot.
pub fn of(plan: &Plan, boot: Duration) -> Execution<'_> {
    Execution {
        schedule: &plan.schedule,
        seed: plan.seed_of(RandomStream::Targets),
        heartbeat_ms: plan.heartbeat_ms(),
        timers: plan.timers(),
        recovery_ms: plan.recovery_limit_ms,
        deadline_ms: plan.deadline_ms,
        clients: plan.concurrency as usize,
        shows_leader: plan.system().shows_leader,
        shows_timeouts: Counter::find("timeouts")
            .is_some_and(|counter| counter.lacks(&plan.expectations).is_none()),
        failover: failover(plan, boot),
        step_down_ms: step_down_wait_ms(plan),
    }
}

/// How long a script keeps a leader cut off while it waits for the step-down. That is longer than the
/// limit of the checker `check-quorum`, which begins to count when earlier faults have settled.
fn step_down_wait_ms(plan: &Plan) -> Option<u64> {
    let raft = plan.expectations.raft.filter(|raft| raft.check_quorum)?;
    let slack = plan.expectations.slack(raft.timeout_limit_ms() / 2 * MILLISECOND);
    Some(raft.step_down_limit_ms() + raft.election_ms + (slack + SETTLING) / MILLISECOND)
}

/// How long the nemesis keeps a fault on the leader in force while it waits for a new leader to serve;
/// `None` if it does not wait.
fn failover(plan: &Plan, boot: Duration) -> Option<Failover> {
    let MajorityService::Required(times) = &plan.expectations.majority_service else { return None };
    // A client of the old leader may hold the lock that all others need.
    if matches!(plan.client_options().object, Object::Lock | Object::Election) {
        return None;
    }
    // The wait must outlast the limit of the checker `availability`, or the heal would hide an outage.
    // The checker extends that limit for delays and for a booting node, and the last request proves
    // nothing until it has timed out.
    let (limit, extension) = outage_limit(plan, times);
    Some(Failover {
        election: Duration::from_millis(times.answer_ms),
        limit: 2 * limit + boot + Duration::from_millis(plan.write_timeout_ms()),
        extension: 2 * extension,
    })
}

/// Returns the time after which an outage is a violation, and what a rising term can add to it. Without
/// PreVote, the term always rises, even if no log shows it.
pub(crate) fn outage_limit(plan: &Plan, times: &ServiceTimes) -> (Duration, Duration) {
    if plan.settings.pre_vote == Some(false) {
        return (Duration::from_nanos(times.limit_with_failed_elections()), Duration::ZERO);
    }
    (Duration::from_nanos(times.limit.total()), Duration::from_millis(times.failed_elections_ms))
}
