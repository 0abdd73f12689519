//! The file `findings.json`.

use std::collections::BTreeMap;

use evidence::{Evidence, Exception};
use serde::Serialize;

use super::counterexample::Counterexample;
use crate::finding::{Doubt, Finding, NotChecked, Verdict, Violation, not_checked, verdict};

/// The version of `findings.json`.
const FORMAT: u32 = 1;

/// Returns the text of `findings.json`. The file contains the findings. The field `core` of each violation contains the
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
        #[serde(rename = "anomalies")]
        violations: Vec<ViolationWithCore<'a>>,
        checked: &'a BTreeMap<String, u64>,
    }
    #[derive(Serialize)]
    struct ViolationWithCore<'a> {
        #[serde(flatten)]
        violation: &'a Violation,
        core: Counterexample,
    }
    let mut entries = Vec::new();
    for finding in findings {
        let Finding { checker, summary, doubts, exceptions, violations, checked, .. } = finding;
        let with_core =
            |violation| ViolationWithCore { violation, core: Counterexample::of(evidence, violation) };
        let violations = violations.iter().map(with_core).collect();
        entries.push(FindingWithCores {
            checker,
            verdict: finding.verdict(),
            summary,
            opportunities: finding.opportunities,
            doubts,
            exceptions,
            violations,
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
