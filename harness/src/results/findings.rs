//! The findings of a run that was judged earlier, as they are in its `findings.json`.

use std::path::Path;

use checkers::finding::ViolationKind;
use checkers::{Finding, NotChecked, Verdict};
use serde::Deserialize;
use systems::error::Result;

use super::symptom::{Symptom, symptoms};
use crate::formats;
use crate::os::untrusted;

/// The findings that were saved with a failure.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct SavedFindings {
    /// The verdict of the saved run.
    pub verdict: Verdict,
    /// One finding per checker.
    pub findings: Vec<Finding>,
    /// The promises that the verdict does not cover.
    #[serde(default)]
    pub(crate) not_checked: Vec<NotChecked>,
}

/// Reads the saved findings of a failure.
///
/// # Errors
///
/// Fails if `findings.json` does not exist or has an invalid format.
pub fn read_findings(place: &Path) -> Result<SavedFindings> {
    let path = place.join("findings.json");
    formats::FINDINGS.parse(&untrusted::read_text(place, &path)?, &path)
}

/// The file in which the example of a series names the failure that it stands for.
pub(crate) const EXAMPLE_OF: &str = "symptom.json";

/// Returns the symptom that a run stands for, if it is the example of a series.
pub(crate) fn example_of(run: &Path) -> Option<Symptom> {
    read_example_of(run).ok()
}

fn read_example_of(run: &Path) -> Result<Symptom> {
    let path = run.join(EXAMPLE_OF);
    formats::SYMPTOM.parse(&untrusted::read_text(run, &path)?, &path)
}

/// Fails if a newer version has judged a run. A command that judges it again can do without these files, and
/// would replace them.
pub(super) fn refuse_newer(run: &Path) -> Result<()> {
    formats::unless_damaged(read_findings(run))?;
    formats::unless_damaged(read_example_of(run)).map(drop)
}

impl From<Vec<Finding>> for SavedFindings {
    fn from(findings: Vec<Finding>) -> Self {
        let not_checked = checkers::finding::not_checked(&findings).into_iter().cloned().collect();
        Self { verdict: checkers::verdict(&findings), findings, not_checked }
    }
}

impl SavedFindings {
    /// Whether something went wrong that neither an early end nor an unexercised scenario explains. Such a
    /// record is never pruned.
    pub(crate) fn has_failure(&self) -> bool {
        symptoms(&self.findings).iter().any(|(symptom, _)| symptom.is_of_system() || symptom.always_counts())
    }

    /// Whether a failure could have shown: nothing but an unexercised scenario has kept the run from being
    /// judged.
    pub(crate) fn is_judged(&self) -> bool {
        symptoms(&self.findings)
            .iter()
            .all(|(symptom, _)| symptom.is_of_system() || symptom.is_not_exercised())
    }

    /// Whether the run has a violation of one of these kinds; see [`super::symptom::Symptom::is_of_kind`].
    pub(crate) fn shows(&self, kinds: &[String]) -> bool {
        symptoms(&self.findings).iter().any(|(symptom, _)| symptom.is_of_kind(kinds))
    }

    /// The first finding that has the verdict of the run. `None` for a valid run.
    pub(crate) fn deciding(&self) -> Option<&Finding> {
        self.findings
            .iter()
            .find(|finding| finding.verdict() == self.verdict && self.verdict != Verdict::Valid)
    }

    /// The checkers that found a violation.
    pub fn failed_checkers(&self) -> Vec<String> {
        let invalid = self.findings.iter().filter(|finding| finding.verdict() == Verdict::Invalid);
        invalid.map(|finding| finding.checker.clone()).collect()
    }

    /// The part of the findings that must not change between builds: the checkers that found a violation, and
    /// the kinds of their violations. The explanations may change, and new checkers may be added.
    pub fn violations(&self) -> Vec<(&str, ViolationKind)> {
        let invalid = self.findings.iter().filter(|finding| finding.verdict() == Verdict::Invalid);
        let kinds = invalid.flat_map(|finding| {
            finding.violations.iter().map(|violation| (finding.checker.as_str(), violation.kind))
        });
        let mut kinds = kinds.collect::<Vec<_>>();
        kinds.sort_unstable();
        kinds
    }
}
