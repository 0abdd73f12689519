//! Finds causes outside the system under test that can explain a violation. Rule out these causes before you report a
//! bug.
//!
//! An external cause does not change the verdict. The likely cause is added to the first anomaly of an invalid finding,
//! or to the summary if there is no anomaly.

use crate::evidence::Evidence;
use crate::evidence::disturbance::{Disturbance, disturbances};
use crate::explain::diagnosis::completed_at;
use crate::finding::{Finding, Verdict};
use crate::history::Time;
use crate::text::{names, seconds};

/// Adds a likely cause to each invalid finding if an earlier power loss with `mode=strict` removed directory entries
/// that common file systems keep.
pub(crate) fn add(evidence: &Evidence, findings: &mut [Finding]) {
    if findings.iter().all(|finding| finding.verdict != Verdict::Invalid) {
        return;
    }
    let mut strict = disturbances(evidence);
    strict.retain(|fault| !fault.effect.lost_by_strict_mode.is_empty());
    if strict.is_empty() {
        return;
    }
    for finding in findings.iter_mut().filter(|finding| finding.verdict == Verdict::Invalid) {
        let complete = finding.anomalies.first().and_then(|anomaly| completed_at(evidence, anomaly));
        let complete = complete.unwrap_or(Time::MAX);
        let Some(fault) = strict.iter().rfind(|fault| fault.began <= complete) else { continue };
        let line = strict_mode_cause(fault);
        match finding.anomalies.first_mut() {
            Some(anomaly) => anomaly.text.push(line),
            None => finding.summary = format!("{}; {line}", finding.summary),
        }
    }
}

fn strict_mode_cause(fault: &Disturbance) -> String {
    let nodes = fault.effect.lost_by_strict_mode.iter().copied().collect::<Vec<_>>();
    format!(
        "likely cause: {} with mode=strict at {} removed directory entries of synced files on {}. ext4, XFS and btrfs keep \
         them; repeat the run with mode=ext4",
        fault.fault,
        seconds(fault.began),
        names(&nodes),
    )
}
