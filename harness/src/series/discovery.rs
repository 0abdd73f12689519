//! How long the runs of a case took to find each violation, which measures how effective a search is.
//!
//! The [parent module](super) defines the terms. A *case* is one variation of a test in a suite. Reports and `summary.json`
//! have these times in the field `discovery_times`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::covered::Dimension;
use super::journal::Record;

/// The times of the runs of one case, in seconds since the start of the series.
#[derive(Debug, Default, Serialize)]
pub(super) struct DiscoveryTimes {
    /// The start of the first run, and the end of the last one.
    began_s: Option<f64>,
    ended_s: f64,
    /// The end of the first run with each violation. The key is the name of the known bug that the violation resembles, or else
    /// its signature.
    first_s: BTreeMap<String, f64>,
}

impl DiscoveryTimes {
    /// Adds the journal line of one finished run. Its `tally` has its duration and its violations.
    pub(super) fn add(&mut self, Record { unit, ended_s, tally, .. }: &Record) {
        // Calibration runs and interrupted runs have no number, and their lines may have no time.
        if unit.is_some() {
            self.began_s = Some(self.began_s.unwrap_or(f64::MAX).min(ended_s - tally.seconds));
        }
        self.ended_s = self.ended_s.max(*ended_s);
        for violation in tally.covered.0.get(&Dimension::Violations).into_iter().flat_map(BTreeMap::keys) {
            let first_s = self.first_s.entry(violation.clone()).or_insert(*ended_s);
            *first_s = first_s.min(*ended_s);
        }
    }

    /// The time from the start of the first run to the end of the last one.
    pub(super) fn length_s(&self) -> f64 {
        self.ended_s - self.began_s.unwrap_or(0.0)
    }

    /// The time from the start of the first run to the end of the first one that showed a known bug of a released system.
    /// `find` is the name of that bug in the suite `finds`.
    pub(super) fn found_after_s(&self, find: &str) -> Option<f64> {
        Some((self.first_s.get(find)? - self.began_s.unwrap_or(0.0)).max(0.0))
    }
}
