//! In real time, load can explain any single timeout. So the rules about timers report only repeated
//! violations. In stepped or simulated time, one violation in a healthy period is enough.

use crate::finding::ViolationKind;
use crate::raft::Violations;
use evidence::Exception;
use evidence::history::trace::Place;
use evidence::text::count;
use std::collections::BTreeMap;

/// The least number of violations of a rule about timers that are reported. One stall of the machine can
/// cause two, at its start and at its end.
const REPETITIONS: usize = 3;

/// The violations of a rule, one per occasion, and the number of events that speak for the system or for a
/// busy machine.
pub(super) struct RepeatedViolations<'a, K> {
    pub(super) wrong: BTreeMap<K, (Place<'a>, String)>,
    pub(super) right: usize,
    /// Whether one of the violations has no other explanation.
    pub(super) is_proven: bool,
}

impl<K> Default for RepeatedViolations<'_, K> {
    fn default() -> Self {
        Self { wrong: BTreeMap::new(), right: 0, is_proven: false }
    }
}

impl<K> RepeatedViolations<'_, K> {
    /// The number of violations from which they are reported. Load delays correct events too, so they must be
    /// two thirds of all events.
    pub(super) fn threshold(&self) -> usize {
        if self.is_proven { 1 } else { REPETITIONS.max(2 * self.right + 1) }
    }

    /// Adds one violation with the first violations, if they far outnumber the other events. Otherwise,
    /// counts them as `excuse`.
    pub(super) fn report(self, kind: ViolationKind, excuse: Exception, violations: &mut Violations<'_>) {
        let threshold = self.threshold();
        let mut wrong: Vec<_> = self.wrong.into_values().collect();
        wrong.sort_by_key(|(place, _)| place.at_ns());
        if wrong.len() >= threshold {
            let shown = wrong.len().min(REPETITIONS);
            let (last, what) = &wrong[shown - 1];
            let what = format!("{what}; this happened {}", count(wrong.len(), "time"));
            violations.add(kind, *last, &what, &wrong[..shown - 1]);
        } else {
            violations.excuse(excuse, wrong.len());
        }
    }
}
