//! The file `findings.json`.

use std::collections::BTreeMap;

use evidence::{Evidence, Exception};
use serde::Serialize;

use super::counterexample::Counterexample;
use crate::finding::{Anomaly, Doubt, Finding, NotChecked, Verdict, not_checked, verdict};

/// The version of `findings.json`.
const FORMAT: u32 = 1;

/// Returns the text of `findings.json`. The file contains the findings. The field `core` of each anomaly contains the
/// counterexample.
pub fn to_json(findings: &[Finding], evidence: &Evidence) -> String {
    #[derive(Serialize)]
    struct File<'a> {
        format: u32,
        verdict: Verdict,
        findings: Vec<FindingWithCores<'a>>,
        not_checked: Vec<&'a NotChecked>,
        judged_events: BTreeMap<String, usize>,
    }
    #[derive(Serialize)]
    struct FindingWithCores<'a> {
        checker: &'a str,
        verdict: Verdict,
        summary: &'a str,
        opportunities: usize,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        doubts: &'a [Doubt],
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        exceptions: &'a BTreeMap<Exception, usize>,
        anomalies: Vec<AnomalyWithCore<'a>>,
        checked: &'a BTreeMap<String, u64>,
    }
    #[derive(Serialize)]
    struct AnomalyWithCore<'a> {
        #[serde(flatten)]
        anomaly: &'a Anomaly,
        core: Counterexample,
    }
    let mut entries = Vec::new();
    for finding in findings {
        let Finding { checker, summary, doubts, exceptions, anomalies, checked, .. } = finding;
        let with_core = |anomaly| AnomalyWithCore { anomaly, core: Counterexample::of(evidence, anomaly) };
        let anomalies = anomalies.iter().map(with_core).collect();
        entries.push(FindingWithCores {
            checker,
            verdict: finding.verdict(),
            summary,
            opportunities: finding.opportunities,
            doubts,
            exceptions,
            anomalies,
            checked,
        });
    }
    let file = File {
        format: FORMAT,
        verdict: verdict(findings),
        findings: entries,
        not_checked: not_checked(findings),
        judged_events: evidence.sizes(),
    };
    let mut text = serde_json::to_string_pretty(&file).expect("findings have string keys only");
    text.push('\n');
    text
}
