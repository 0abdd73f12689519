//! The time within which a connected majority must serve again, as a sum of named terms.
//!
//! The plan has the terms that are known before the run. The nemesis keeps faults in force for longer than
//! their sum, and the checker `availability` adds the terms that depend on the period. A violation lists all
//! of them.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::disturbance::Disturbance;
use crate::connectivity::StablePeriod;
use crate::history::{MILLISECOND, NodeId, Time};
use crate::text::seconds;

/// With a longer timeout, waiting clients send so few requests that two short outages can look like one long
/// outage.
const PROMPT_TIMEOUT_MAX_MS: u64 = 5000;

/// The steps between the loss of a leader and the next commit. The old leader steps down. Then a follower
/// times out, requests PreVotes, requests votes, and sends its first entry. Each needs a timer or a round
/// trip.
const FAILOVER_STEPS: u64 = 5;

/// A time limit: the purpose of each term, and its length in nanoseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeLimit(Vec<(String, Time)>);

impl TimeLimit {
    /// The limit that a system or a user states for a failover.
    pub fn stated(failover_ms: u64) -> Self {
        Self(vec![("a failover".to_owned(), failover_ms.saturating_mul(MILLISECOND))])
    }

    /// The limit of a plan.
    pub fn planned(failover_ms: u64, operation_timeout_ms: u64) -> Self {
        let mut limit = Self::stated(failover_ms);
        if operation_timeout_ms > PROMPT_TIMEOUT_MAX_MS {
            limit.add("the timeout of the clients", operation_timeout_ms.saturating_mul(MILLISECOND));
        }
        limit
    }

    /// The limit for the `majority` of one period. `boot` is the time that the boot of the cluster took.
    #[must_use]
    pub fn in_period(
        &self,
        period: &StablePeriod,
        majority: Option<&BTreeSet<NodeId>>,
        faults: &[Disturbance],
        boot: Time,
    ) -> Self {
        let mut booting = 0;
        let mut in_flight = 0;
        for fault in faults {
            let Some(since) = fault.ended.and_then(|ended| period.from.checked_sub(ended)) else { continue };
            if majority.is_some_and(|nodes| !nodes.is_disjoint(&fault.effect.down)) {
                booting = booting.max(boot.saturating_sub(since));
            }

            // Delayed packets arrive after their heal, and TCP keeps its long timeouts for a while.
            let delay = fault.effect.packet_delay_ms.unwrap_or(0).saturating_mul(MILLISECOND);
            if since < self.total().saturating_add(delay) {
                in_flight = in_flight.max(delay);
            }
        }

        let mut limit = self.clone();
        limit.add("the boot of a restarted node", booting);
        limit.add("packets that a healed delay still holds", in_flight);
        limit.add("slight delays", period.slight_delay.saturating_mul(2 * FAILOVER_STEPS));
        limit
    }

    /// The sum of the terms, in nanoseconds.
    pub fn total(&self) -> Time {
        self.0.iter().map(|(_, time)| *time).fold(0, Time::saturating_add)
    }

    /// Adds a term of `time` nanoseconds, unless that is zero.
    pub fn add(&mut self, purpose: &str, time: Time) {
        if time > 0 {
            self.0.push((purpose.to_owned(), time));
        }
    }
}

/// Lists the terms: `6.000 s for a failover + 0.020 s for slight delays`.
impl fmt::Display for TimeLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let terms: Vec<_> =
            self.0.iter().map(|(purpose, time)| format!("{} for {purpose}", seconds(*time))).collect();
        f.write_str(&terms.join(" + "))
    }
}
