//! The file `findings.json`.

use std::collections::BTreeMap;

use evidence::{Evidence, Exception};
use serde::Serialize;

use super::counterexample::Counterexample;
use crate::finding::{Doubt, Finding, NotChecked, Verdict, Violation, not_checked, verdict};

/// The version of `findings.json`.
pub const FINDINGS_FORMAT: u32 = 2;

/// Returns the text of `findings.json`: the findings, with a counterexample for each violation.
pub fn to_json(findings: &[Finding], evidence: &Evidence) -> String {
    #[derive(Serialize)]
    struct File<'a> {
        format: u32,
        verdict: Verdict,
        findings: Vec<WrittenFinding<'a>>,
        not_checked: Vec<&'a NotChecked>,
        judged_events: BTreeMap<String, usize>,
    }

    #[derive(Serialize)]
    struct WrittenFinding<'a> {
        checker: &'a str,
        verdict: Verdict,
        summary: &'a str,
        opportunities: usize,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        doubts: &'a [Doubt],
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        exceptions: &'a BTreeMap<Exception, usize>,
        violations: Vec<WrittenViolation<'a>>,
        checked: &'a BTreeMap<String, u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        limit_ns: Option<u64>,
    }

    #[derive(Serialize)]
    struct WrittenViolation<'a> {
        #[serde(flatten)]
        violation: &'a Violation,
        counterexample: Counterexample,
    }

    let mut entries = Vec::new();
    for finding in findings {
        let Finding { checker, summary, doubts, exceptions, violations, checked, .. } = finding;
        let written = |violation| WrittenViolation {
            violation,
            counterexample: Counterexample::new(evidence, violation),
        };
        let violations = violations.iter().map(written).collect();
        entries.push(WrittenFinding {
            checker,
            verdict: finding.verdict(),
            summary,
            opportunities: finding.opportunities,
            doubts,
            exceptions,
            violations,
            checked,
            limit_ns: finding.limit_ns,
        });
    }

    let file = File {
        format: FINDINGS_FORMAT,
        verdict: verdict(findings),
        findings: entries,
        not_checked: not_checked(findings),
        judged_events: evidence.sizes(),
    };
    let mut text = serde_json::to_string_pretty(&file).expect("findings have string keys only");
    text.push('\n');
    text
}
