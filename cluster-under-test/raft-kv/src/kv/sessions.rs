//! The session table: which requests the state machine has executed (thesis §6.3).
//!
//! A node that proposes a write again can cause two log entries for one request. The state machine executes
//! only the first entry. A session consists of the requests that one node receives between two restarts. The
//! table has a sliding window for each session, like the replay protection of IPsec (RFC 4303, section
//! 3.4.3). A request that is older than the window is not executed, and its client gets a timeout.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::hash::Hasher;
use crate::raft::{NodeId, RequestId};

/// The window of each session, by node and incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sessions {
    windows: BTreeMap<(NodeId, u64), SessionWindow>,
    /// The wrapping sum of the hashes of all executed requests.
    sum: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SessionWindow {
    /// The highest executed sequence number.
    highest: u64,
    /// Bit `n` is set if the request `highest - n` was executed.
    executed: u128,
}

impl Sessions {
    /// Records a request. Returns false if the request may have been executed before.
    pub(super) fn admit(&mut self, request: RequestId) -> bool {
        let shifted = |bits: u128, by: u64| bits.unbounded_shl(u32::try_from(by).unwrap_or(u32::MAX));
        let window = self.windows.entry((request.node, request.incarnation)).or_default();
        window.executed = shifted(window.executed, request.sequence.saturating_sub(window.highest));
        window.highest = window.highest.max(request.sequence);
        let bit = shifted(1, window.highest - request.sequence);
        if window.executed & bit == bit {
            return false;
        }
        window.executed |= bit;
        self.sum = self.sum.wrapping_add(Hasher::default().number(request.sequence).finish());
        true
    }

    pub(super) fn is_empty(&self) -> bool {
        self.windows.is_empty()
    }

    /// Returns the share of this table in the digest of the state, which is 0 for an empty table.
    pub(super) fn sum(&self) -> u64 {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_admitted_once_and_only_within_the_window() {
        let mut sessions = Sessions::default();
        let mut admit = |incarnation, sequence| sessions.admit(RequestId { node: 1, incarnation, sequence });
        assert_eq!(
            [5, 5, 3, 3, 6, 3].map(|sequence| admit(1, sequence)),
            [true, false, true, false, true, false]
        );
        assert_eq!([1000, 873, 872].map(|sequence| admit(1, sequence)), [true, true, false]);
        assert!(admit(2, 5), "a restarted node has a new session");
    }
}
