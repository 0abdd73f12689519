//! The timers and the lease that a run counts on: those that the calibration has measured, or else those of
//! the description.
//!
//! `settings.election_ms` stays the value that the nodes get, or that the description states. All times of a
//! run count in [`Plan::timers`] instead.

use std::fmt;
use std::time::Duration;

use evidence::history::History;
use evidence::{Consistency, LEASE_RATE_PERCENT, Observable, script};
use nemesis::Timers;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::{Reads, TIMEOUT_MAX_MS};

use super::{Plan, Trial};

/// The limits of a boot and of a recovery are at least this number of election timeouts.
const SERVICE_TIMEOUTS: u64 = 20;

/// What a calibration run has measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Measured {
    /// The `settings.election_ms` of that run. The times hold only for this one.
    pub election_ms: u64,
    pub timers: Timers,
    /// The latest time at which a leader that heard nothing has answered a read; `None` if it answered none.
    pub lease_ms: Option<u64>,
    /// For how long at least a follower has ignored candidates after a heartbeat, if that was measured.
    pub promise_ms: Option<u64>,
    /// Whether a follower has redirected or refused writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub redirects_writes: bool,
}

impl Measured {
    /// Reads the results from the history of a calibration run; `None` if it has not measured the timeouts.
    pub(crate) fn from_run(plan: &Plan, history: &History) -> Option<Self> {
        let results = script::measurements(history);
        let shortest_ms = results.shortest_ms?;
        let timers = Timers {
            shortest_ms,
            longest_ms: results.longest_ms?,
            start_ms: results.start_ms.unwrap_or(shortest_ms),
        };
        let measured = Self {
            election_ms: plan.settings.election_ms,
            timers,
            lease_ms: results.lease_ms,
            promise_ms: results.promise_ms,
            redirects_writes: results.forwards_writes == Some(false),
        };
        measured.check().ok().map(|()| measured)
    }

    /// Checks the values, which a user may have edited.
    pub(super) fn check(&self) -> Result<()> {
        let Timers { shortest_ms, longest_ms, start_ms } = self.timers;
        let mut times_ms =
            [shortest_ms, longest_ms, start_ms].into_iter().chain(self.lease_ms).chain(self.promise_ms);
        if shortest_ms > 0 && times_ms.all(|time_ms| time_ms <= TIMEOUT_MAX_MS) {
            return Ok(());
        }
        Err(Error::usage(format!("calibration.measured: each time must be 1 to {TIMEOUT_MAX_MS} ms")))
    }

    fn lease(&self) -> Lease {
        match self.lease_ms {
            None => Lease::Absent,
            Some(lease_ms)
                if 100 * lease_ms > LEASE_RATE_PERCENT.unsigned_abs() * self.timers.shortest_ms =>
            {
                Lease::TooLong
            }
            Some(_) => Lease::Short,
        }
    }
}

/// One line, as `doctor` shows it.
impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Timers { shortest_ms, longest_ms, start_ms } = self.timers;
        write!(f, "election timeouts of {shortest_ms} to {longest_ms} ms; ")?;
        write!(f, "a node answers candidates within {start_ms} ms of its start; ")?;
        match self.lease_ms {
            Some(lease_ms) => write!(f, "a leader that is cut off answers reads for at least {lease_ms} ms"),
            None => f.write_str("a leader that is cut off answers no read"),
        }
    }
}

/// For how long a leader answers reads without hearing from its followers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lease {
    Absent,
    /// It ends before any follower can time out, even with the tolerated drift.
    Short,
    TooLong,
}

/// What a report must say about the timers on which its verdict rests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum TimerRemark {
    /// The measurement contradicts the description.
    OtherTimeout {
        stated_ms: u64,
        measured_ms: u64,
    },
    /// The description declares a lease, but none was measured.
    NoLease,
    Lease,
    LongLease,
    /// The stepped calibration run has ended without a result.
    Unmeasured,
}

impl fmt::Display for TimerRemark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherTimeout { stated_ms, measured_ms } => write!(
                f,
                "the shortest election timeout is about {measured_ms} ms, and not the {stated_ms} ms of `election_ms`; the measurement counts"
            ),
            Self::NoLease => {
                f.write_str("no lease was seen, but the tests assume one because of `settings.lease_reads`")
            }
            Self::Lease => write!(
                f,
                "reads rely on a lease, so they are tested only with clocks that drift by at most {} %",
                100 - LEASE_RATE_PERCENT
            ),
            Self::LongLease => f.write_str(
                "a leader that is cut off answers reads until its followers can time out, which excuses no stale read",
            ),
            Self::Unmeasured => f.write_str(
                "the calibration run could not measure the timers, so those of the description are used; check its `election_ms`",
            ),
        }
    }
}

/// Returns the heartbeat interval of nodes without `{heartbeat_ms}`, if it differs from the settings.
///
/// Step commands advance a leader by this time at once, so with CheckQuorum, one that is too long deposes
/// it. One that is too short only costs steps.
pub(super) fn assume_heartbeat_ms(plan: &Plan) -> Option<u64> {
    let system = plan.system();
    let assumed_ms = match system.settings.heartbeat_ms {
        _ if system.passes("heartbeat_ms") => return None,
        Some(stated_ms) => {
            let scaled_ms =
                stated_ms.saturating_mul(plan.election_ms()) / system.default_settings.election_ms.max(1);
            // Nodes that get `{election_ms}` are likely to derive their heartbeat from it.
            if system.passes("election_ms") { scaled_ms } else { scaled_ms.min(stated_ms) }
        }
        None => systems::Settings::usual_heartbeat_ms(plan.election_ms()),
    };
    Some(assumed_ms.clamp(1, TIMEOUT_MAX_MS)).filter(|&assumed_ms| assumed_ms != plan.settings.heartbeat_ms)
}

/// Returns a default limit of a boot or a recovery, or more if elections take long.
pub(super) fn service_limit_ms(plan: &Plan, default_ms: u64) -> u64 {
    default_ms.max(plan.timers().limit_ms(SERVICE_TIMEOUTS))
}

/// The time within which all nodes must serve after their first start.
pub(crate) fn boot_limit(plan: &Plan) -> Duration {
    let stated_s = plan.system().of_each_group().map(|group| group.node.boot_limit_s).max().unwrap_or(0);
    if stated_s < systems::BOOT_LIMIT_S {
        // The user has asked for a tight limit.
        return Duration::from_secs(stated_s);
    }
    Duration::from_millis(service_limit_ms(plan, stated_s.saturating_mul(1000)))
}

/// The lease that the calibration has found, unless the options choose the kind of reads.
fn measured_lease(plan: &Plan) -> Option<Lease> {
    let is_chosen = plan.system().passes("lease_reads") || plan.settings.reads == Reads::Serializable;
    if is_chosen || plan.expectations.consistency != Consistency::Linearizable {
        return None;
    }
    // At another timeout, a lease has another length. But like a declared one, it must still be short.
    let lease = plan.calibration.measured?.lease();
    (lease == Lease::Short || plan.measured().is_some()).then_some(lease)
}

fn lease(plan: &Plan) -> Lease {
    let declared = if plan.settings.reads == Reads::Lease { Lease::Short } else { Lease::Absent };
    // A lease may exist only in situations that the measurement has not met.
    measured_lease(plan).filter(|&lease| lease != Lease::Absent).unwrap_or(declared)
}

/// Whether a leader answers reads without its followers, so that the tests of leases apply.
pub(crate) fn has_lease(plan: &Plan) -> bool {
    lease(plan) != Lease::Absent
}

/// The longest time for which a leader may answer reads by itself; `None` if no lease excuses that.
pub(crate) fn longest_lease(plan: &Plan) -> Option<Duration> {
    let is_valid = lease(plan) == Lease::Short || (has_lease(plan) && forbids_drift(plan));
    is_valid.then(|| Duration::from_millis(plan.election_ms()))
}

/// Whether the stepped calibration run can measure the timers of such a cluster.
pub(super) fn is_measurable(plan: &Plan) -> bool {
    let has_status = plan.system().file.description.leader.as_ref().is_some_and(|it| it.status.is_some());
    let shown = &plan.expectations.shown;
    plan.nodes >= 3
        && (shown.contains(Observable::Role) || (has_status && shown.contains(Observable::Term)))
        && !plan.has_members_without_clients()
}

fn has_failed_measurement(plan: &Plan) -> bool {
    let was_stepped = plan.calibration.obstacles.get(&Trial::Stepping) == Some(&None);
    was_stepped && is_measurable(plan) && plan.calibration.measured.is_none()
}

/// What the measurement has changed about the description.
pub(crate) fn remarks(plan: &Plan) -> Vec<TimerRemark> {
    let mut remarks = Vec::new();
    let stated_ms = plan.settings.election_ms;
    if plan.election_ms() != stated_ms && plan.system().knows_election_timeout() {
        remarks.push(TimerRemark::OtherTimeout { stated_ms, measured_ms: plan.election_ms() });
    }
    if has_failed_measurement(plan) {
        remarks.push(TimerRemark::Unmeasured);
    }
    remarks.extend(match measured_lease(plan) {
        Some(Lease::Absent) if plan.settings.reads == Reads::Lease => Some(TimerRemark::NoLease),
        Some(Lease::Absent) | None => None,
        Some(_) if longest_lease(plan).is_some() => Some(TimerRemark::Lease),
        Some(_) => Some(TimerRemark::LongLease),
    });
    remarks
}

/// Whether the description rules out a clock fault, so that even step commands must keep the clocks
/// together.
pub(crate) fn forbids_drift(plan: &Plan) -> bool {
    let mut restricted = plan.system().excluded_faults.keys().chain(plan.system().opt_in_faults.keys());
    restricted.any(|fault| fault.starts_with("clock-"))
}
