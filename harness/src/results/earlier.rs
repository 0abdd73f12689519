//! Keeps the earlier findings when a run is judged again.
//!
//! A copy of a run may lack a trace or the end of a file. The checkers then find less, or report what only a
//! missing event explains. So the violations of such a copy are those in its `findings.json`.

use std::collections::BTreeMap;

use checkers::{Budget, CHECKERS, Finding, UnknownReason, Verdict};
use evidence::Evidence;
use evidence::history::json::Warning;
use serde::Deserialize;

use super::judgement::{Judgement, judgement};
use super::run_dir::RunDir;
use crate::os::untrusted;

/// The content of an existing `findings.json`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct EarlierJudgement {
    findings: Vec<Finding>,
    judged_events: BTreeMap<String, usize>,
    /// The text of the file; empty if there is none.
    #[serde(skip)]
    pub(crate) text: String,
}

impl EarlierJudgement {
    pub(crate) fn read(run: &RunDir) -> Self {
        let text = untrusted::read_text(run.path(), &run.findings()).unwrap_or_default();
        let parsed = serde_json::from_str(&text).unwrap_or_default();
        Self { text, ..parsed }
    }

    /// Returns the judgement of evidence that lacks events which were judged earlier; `None` if it has all of
    /// them.
    pub(crate) fn judge_incomplete(
        &self,
        evidence: &Evidence,
        budget: Budget,
        warnings: &[Warning],
    ) -> Option<Judgement> {
        let sizes = evidence.sizes();
        let mut all = Vec::new();
        let mut warnings = warnings.to_vec();
        for (file, &judged) in &self.judged_events {
            let present = sizes.get(file).copied().unwrap_or(0);
            if present < judged {
                let file = evidence::text::plain::one_line(file).into_owned();
                let text = format!(
                    "this copy has {present} of {judged} events, so the violations are those in findings.json, which was not changed"
                );
                all.push(
                    Finding::unknown(
                        UnknownReason::Incomplete,
                        format!("{file} is incomplete: it has {present} of {judged} events"),
                    )
                    .by("record"),
                );
                warnings.push(Warning { file, line: present + 1, text, lacks_end: false });
            }
        }
        if all.is_empty() {
            return None;
        }

        // The violations come from the earlier judgement. A new check adds only the other results, of
        // checkers that have no finding yet.
        for finding in self.findings.iter().filter(|finding| finding.verdict() == Verdict::Invalid) {
            all.push(finding.clone().escaped());
        }
        for finding in checkers::check(CHECKERS, evidence, budget) {
            if finding.verdict() != Verdict::Invalid && all.iter().all(|kept| kept.checker != finding.checker)
            {
                all.push(finding);
            }
        }

        Some(judgement(evidence, all, budget, warnings))
    }

    /// Whether the file has a kind of violation that these findings lack, as after a change of the checkers.
    pub(crate) fn has_more_than(&self, findings: &[Finding]) -> bool {
        let kinds: Vec<_> =
            findings.iter().flat_map(Finding::proven_violations).map(|violation| violation.kind).collect();
        self.findings
            .iter()
            .flat_map(Finding::proven_violations)
            .any(|violation| !kinds.contains(&violation.kind))
    }
}
