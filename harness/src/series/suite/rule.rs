//! Resolves the names in the rule of a test: those of checkers, counters and situations.

use checkers::finding::ViolationKind;
use checkers::{BOUNDS, Target};
use evidence::timeline::COUNTERS;
use strum::VariantNames;
use systems::error::{Error, Result};
use systems::names;

use super::Situation;
use super::expect::parse_kind;
use crate::spec::test_file::Rule;

/// What checkers count among the things that they have examined, as far as a test can need it.
const EXAMINED: [&str; 7] = [
    "compared replicas",
    "grants after a lost leader",
    "grants to former leaders",
    "rejoined nodes",
    "returns",
    "rounds after a lost campaign",
    "torn writes",
];

impl Rule {
    pub(super) fn check(&self) -> Result<()> {
        if self.statement.is_empty() || (self.checks.is_empty() && self.measured_by.is_none()) {
            return Err(Error::usage("each test needs a `rule`, and `checks` or `measured-by`"));
        }
        if let Some(name) = &self.measured_by {
            names::find("counter", name, COUNTERS.iter(), |counter| counter.name)?;
        }
        for name in &self.needs {
            let stepped = Situation::VARIANTS.iter().copied();
            let known = COUNTERS.iter().map(|counter| counter.name).chain(EXAMINED).chain(stepped);
            names::find("counter", name, known, |known| known).map_err(|error| error.within("needs"))?;
        }
        self.checks.iter().try_for_each(|check| parse_kind(check).map(drop))
    }

    /// The `needs` of the rule that are situations, and no counters.
    pub(crate) fn situations(&self) -> impl Iterator<Item = Situation> {
        self.needs.iter().filter_map(|name| name.parse().ok())
    }

    /// The violations of which a run must have been able to show one.
    pub(crate) fn targets(&self) -> impl Iterator<Item = Target<'_>> {
        let kind = Some(ViolationKind::OutOfBounds);
        let assertion =
            self.measured_by.as_deref().map(|identity| Target { checker: Some(&BOUNDS), kind, identity });
        assertion.into_iter().chain(self.checks.iter().flat_map(|check| parse_kind(check)))
    }
}
