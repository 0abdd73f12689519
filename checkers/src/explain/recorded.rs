//! The violations that a lone history lists in its appendix, but cannot prove without the logs of its run.
//!
//! They are only claims, and do not change the verdict. But they are the reason why the file was sent.

use evidence::Evidence;
use evidence::history::RecordedSymptom;
use evidence::text::{names, seconds};

use super::diagnosis::Diagnosis;
use crate::finding::ViolationKind;

/// Returns the recorded violations whose checkers have no part in these `failures`.
pub(super) fn unconfirmed<'a>(
    evidence: &'a Evidence,
    failures: &[Vec<Diagnosis>],
) -> Vec<(ViolationKind, &'a RecordedSymptom)> {
    let mut all = Vec::new();
    if !evidence.expectations.lacks_logs {
        return all;
    }
    for recorded in evidence.history.appendix().iter().flat_map(|appendix| &appendix.symptoms) {
        if let Ok(kind) = recorded.kind.parse::<ViolationKind>()
            && kind.is_violation()
            && failures.iter().flatten().all(|found| found.checker != recorded.checker)
        {
            all.push((kind, recorded));
        }
    }
    all
}

/// Describes each [`unconfirmed`] violation in a line.
pub(super) fn headings(evidence: &Evidence, failures: &[Vec<Diagnosis>]) -> Vec<String> {
    let mut lines = Vec::new();
    for (kind, recorded) in unconfirmed(evidence, failures) {
        let mut text = kind.title();
        if !recorded.nodes.is_empty() {
            text += &format!(" on {}", names(&recorded.nodes));
        }
        if let Some((_, proven)) = recorded.period {
            text += &format!(" at {}", seconds(proven));
        }
        lines.push(format!("{text} (failed check: {})", recorded.checker));
    }
    lines
}
