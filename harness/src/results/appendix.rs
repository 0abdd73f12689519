//! Writes the [appendix](Appendix) of a history, and compares its claims with what the history alone proves.
//!
//! The verdict of a history is always computed from its events. If they do not confirm a recorded symptom,
//! the verdict is unknown, and `replay` and `shrink` look for that symptom.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use checkers::finding::{Doubt, Extent, Violation, ViolationKind};
use checkers::{CHECKERS, Finding, UnknownReason, Verdict};
use evidence::Evidence;
use evidence::history::{Appendix, History, RecordedSymptom};
use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde::de::value::{Error as NameError, StrDeserializer};
use systems::error::{Error, Result};

use super::run_dir::RunDir;
use super::symptom::{Symptom, SymptomKind, consequence_groups, symptoms};

/// Completes the history of a run that has just ended and has been judged.
///
/// # Errors
///
/// Fails if the file cannot be written. It then stays as it was.
pub fn append(run: &RunDir, evidence: &Evidence, findings: &[Finding]) -> Result<()> {
    let path = run.history();
    let write = || -> io::Result<()> {
        let mut file = File::options().read(true).append(true).open(&path)?;
        let length = file.metadata()?.len();
        let mut last = [0];
        file.read_exact_at(&mut last, length.saturating_sub(1))?;
        // A full disk can leave half a line, which readers accept only at the end of the file.
        if last != *b"\n" {
            return Ok(());
        }
        file.write_all(text(evidence, findings).as_bytes())
            .or_else(|error| file.set_len(length).and(Err(error)))
    };
    write().map_err(|error| Error::io("complete", &path, &error))
}

/// Returns the appendix for a run with this evidence and these findings.
pub(crate) fn text(evidence: &Evidence, findings: &[Finding]) -> String {
    let observed = consequence_groups(findings).concat();
    let mut recorded = Vec::new();
    for (symptom, _) in symptoms(findings) {
        let first = observed.iter().find(|observed| observed.symptom == symptom);
        recorded.push(RecordedSymptom {
            kind: match symptom.kind {
                SymptomKind::Unknown(reason) => reason.to_string(),
                SymptomKind::Violation(kind) => kind.to_string(),
            },
            identity: symptom.identity,
            checker: symptom.checker,
            nodes: first.map(|first| first.nodes.clone()).unwrap_or_default(),
            period: first.and_then(|first| first.period),
        });
    }
    Appendix::text(&evidence.history, &evidence.traces, &checkers::verdict(findings).to_string(), &recorded)
}

/// Returns an unknown finding if the run of a lone history had symptoms that its `findings` do not confirm.
pub(super) fn doubt(history: &History, findings: &[Finding]) -> Option<Finding> {
    let mut names = Vec::new();
    for (symptom, _) in unconfirmed(history, findings) {
        names.push(format!("{} ({})", symptom.phrase(), symptom.checker));
    }
    if names.is_empty() {
        return None;
    }
    let text = format!("its run reported {}, which the history alone cannot confirm", names.join(", "));
    Some(Finding::unknown(UnknownReason::MissingEvidence, text).by("record").escaped())
}

/// Turns the findings for a lone history into those of its run, as far as they are known.
pub(super) fn findings_of_run(history: &History, mut findings: Vec<Finding>) -> Vec<Finding> {
    // Any other doubt may be due to the missing files, and no replay would have it. The appendix has those of
    // the run.
    for finding in &mut findings {
        finding.doubts.retain(|doubt| {
            matches!(doubt.reason, UnknownReason::UnexpectedExit | UnknownReason::Incomplete)
        });
    }

    for (Symptom { checker, kind, identity }, recorded) in unconfirmed(history, &findings) {
        let text = "the history records it, but lacks the events that prove it".to_owned();
        let mut finding = Finding::default().by(&checker);
        match kind {
            SymptomKind::Unknown(reason) => {
                finding.doubts.push(Doubt { reason, identity, text, exception: None });
            }
            SymptomKind::Violation(kind) => {
                let extent = recorded.period.map(|(onset, proven)| Extent {
                    nodes: recorded.nodes.clone(),
                    onset_ns: onset.min(history.last_time()),
                    proven_ns: proven.min(history.last_time()),
                });
                let mut violation = Violation::new(kind, vec![text], Vec::new());
                violation.identity = identity;
                violation.extent = extent;
                finding.violations.push(violation);
            }
        }
        findings.push(finding);
    }

    // Failures are grouped by the causal order of their findings.
    findings.sort_by_key(|finding| CHECKERS.iter().position(|checker| checker.name == finding.checker));
    findings
}

/// Returns the recorded symptoms that the findings lack. With fewer events, a checker may give a violation
/// another name.
fn unconfirmed<'h>(history: &'h History, findings: &[Finding]) -> Vec<(Symptom, &'h RecordedSymptom)> {
    let found = symptoms(findings);
    let mut all = Vec::new();
    for recorded in history.appendix().iter().flat_map(|appendix| &appendix.symptoms) {
        let symptom = symptom_of(recorded);
        let confirms = |(judged, _): &(Symptom, String)| {
            let are_violations =
                judged.verdict() == Verdict::Invalid && symptom.verdict() == Verdict::Invalid;
            judged.checker == symptom.checker && (are_violations || judged.kind == symptom.kind)
        };
        if !found.iter().any(confirms) {
            all.push((symptom, recorded));
        }
    }
    all
}

/// A kind that this version does not know counts as missing evidence, with its name as the identity.
fn symptom_of(RecordedSymptom { checker, kind, identity, .. }: &RecordedSymptom) -> Symptom {
    let name: StrDeserializer<'_, NameError> = kind.as_str().into_deserializer();
    let violation = kind.parse().ok().filter(|kind| ViolationKind::is_violation(*kind));
    let (kind, identity) = match (UnknownReason::deserialize(name), violation) {
        (Ok(reason), _) => (SymptomKind::Unknown(reason), identity),
        (_, Some(violation)) => (SymptomKind::Violation(violation), identity),
        (_, None) => (SymptomKind::Unknown(UnknownReason::MissingEvidence), kind),
    };
    Symptom { checker: checker.clone(), kind, identity: identity.clone() }
}
