//! The expected result of a case, and the test of whether a run shows it.
//!
//! A *planted* bug is a deliberate one, selected with `--bug`; a *known* bug is one of a released system.
//!
//! Most cases expect valid runs. A case for a planted or known bug expects a violation instead. Because
//! different bugs have the same symptoms, it can add conditions, such as a preceding fault, without which the
//! violation counts as another bug.

use checkers::finding::ViolationKind;
use checkers::{CHECKERS, Finding, Target};
use evidence::Evidence;
use evidence::history::{Event, FaultAction, Outcome, Time};
use raft_kv::bugs::Bug;
use serde::{Deserialize, Serialize};
use systems::error::{Error, Result};
use systems::names;

use crate::os::untrusted;
use crate::results::run_dir::RunDir;
use crate::results::symptom::Symptom;
use crate::spec::refuse_unused;

/// What the runs of a case must show. By default, all must be valid.
///
/// A *kind* of violation is written as `any`, `CHECKER`, `CHECKER: KIND` or `CHECKER: KIND: TEXT`; see
/// [`Symptom::is_of_kind`]. A suite may also write `"valid"` for the default, and `"invalid"` for
/// `violations = ["any"]`. `Entry::from_tables` expands these two into tables before they are deserialized.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    rename_all = "kebab-case",
    expecting = "\"valid\", \"invalid\" or a table"
)]
pub(crate) struct Expect {
    /// At least one run must have a violation of one of these kinds, and meet the conditions in the next four
    /// fields.
    pub violations: Vec<String>,
    /// A fault was injected whose name begins with one of these, unless the list is empty.
    pub faults: Vec<String>,
    /// Whether a fault discarded data that a node had not synced.
    pub lost_unsynced: Option<bool>,
    /// The standard error of a node contains this text.
    pub log: Option<String>,
    /// The cluster must have this number of nodes.
    pub nodes: Option<usize>,
    /// Other kinds of violations that do not fail the case.
    pub allowed: Vec<String>,

    /// One of the counters in the entry's `compare` must be significantly higher than in the *control*, the
    /// other case of the entry, which its `controls` names. This can stand in for a violation.
    pub higher: bool,
}

impl Expect {
    /// Orders expectations from the one that allows no violation to the one that allows all.
    pub(crate) fn leniency(&self) -> (bool, usize) {
        (self.allows_all(), self.allowed.len() + self.violations.len())
    }

    /// Says what makes a case pass.
    pub(crate) fn to_text(&self) -> String {
        let mut signs = self.violations.clone();
        if self.higher {
            signs.push("higher counters than its control".to_owned());
        }
        match (signs.is_empty(), self.allowed.is_empty()) {
            (false, _) => format!("must show {}", signs.join(" or ")),
            (true, true) => "must be valid".to_owned(),
            (true, false) => format!("may violate {}", self.allowed.join(" or ")),
        }
    }

    /// The expectation for a planted bug. It counts as found only by a violation of a kind that the bug lists
    /// in `breaks`. Other violations are allowed, but do not count as finding it.
    pub(crate) fn from_bug(bug: &Bug) -> Self {
        let violations = bug.breaks.iter().map(ToString::to_string).collect();
        Self { violations, allowed: vec!["any".to_owned()], ..Self::default() }
    }

    pub(crate) fn check(&self) -> Result<()> {
        check_kinds(&self.violations)?;
        check_kinds(&self.allowed)?;
        let has_conditions = !self.faults.is_empty()
            || self.lost_unsynced.is_some()
            || self.log.is_some()
            || self.nodes.is_some();
        let unused =
            [("expect.faults, lost-unsynced, nodes or log", has_conditions && self.violations.is_empty())];
        refuse_unused("without expect.violations", &unused)
    }

    /// Also allows the violations of another known bug.
    ///
    /// # Errors
    ///
    /// Fails if one of them could be the expected violation. It would then count as a find, and controls
    /// would pass with it.
    pub(crate) fn allow_unrelated(&mut self, unrelated: &[String]) -> Result<()> {
        check_kinds(unrelated)?;
        for kind in unrelated {
            let overlaps = |expected: &&String| {
                [kind, *expected].iter().any(|name| *name == "any")
                    || kind.split(": ").zip(expected.split(": ")).all(|(one, other)| one == other)
            };
            if let Some(expected) = self.violations.iter().find(overlaps) {
                return Err(Error::usage(format!("unrelated: `{kind}` overlaps the expected `{expected}`"))
                    .help("name the kind or the crash message of each, so that the two bugs differ"));
            }
        }
        self.allowed.extend_from_slice(unrelated);
        Ok(())
    }

    /// Whether the case is meant to show a violation, or a counter that is higher than in its control.
    pub(crate) fn is_violation_expected(&self) -> bool {
        !self.violations.is_empty() || self.higher
    }

    /// Whether a symptom does not count against the case. An expected kind of violation is allowed only in a
    /// run that [`fits`](Self::fits) the conditions; otherwise, it is another bug.
    pub(crate) fn allows(&self, symptom: &Symptom, fits: bool) -> bool {
        (fits && symptom.is_of_kind(&self.violations)) || symptom.is_of_kind(&self.allowed)
    }

    /// Whether every violation is allowed, so that a run may stop at its first one.
    pub(crate) fn allows_all(&self) -> bool {
        self.violations.iter().chain(&self.allowed).any(|kind| kind == "any")
    }

    /// Whether a run meets the conditions of the expected violation. `findings` has the result of each
    /// checker, and `evidence` is what the run has recorded.
    pub(crate) fn fits(&self, findings: &[Finding], evidence: &Evidence, run: &RunDir) -> bool {
        // A fault after the violation has not caused it. For example, a run of a search may end with a crash
        // of all nodes.
        let mut shown_at = Time::MAX;
        for finding in findings {
            for violation in finding.proven_violations() {
                if Symptom::new(finding, violation).is_of_kind(&self.violations)
                    && let Some(time) = checkers::completed_at(evidence, violation)
                {
                    shown_at = shown_at.min(time);
                }
            }
        }

        let mut has_listed_fault = false;
        let mut has_lost_unsynced = false;
        for (_, event) in evidence.history.incidents() {
            if let Event::Fault { began, fault, action: FaultAction::Inject, receipt, effect, .. } = event
                && receipt.outcome != Outcome::Skipped
                && *began <= shown_at
            {
                has_listed_fault |= self.faults.iter().any(|start| fault.starts_with(start));
                has_lost_unsynced |= !effect.lost_unsynced.is_empty();
            }
        }

        (self.faults.is_empty() || has_listed_fault)
            && self.lost_unsynced.is_none_or(|lost| lost == has_lost_unsynced)
            && self.nodes.is_none_or(|nodes| nodes == evidence.expectations.nodes.len())
            && self.log.as_ref().is_none_or(|text| has_logged(evidence, run, text))
    }
}

/// Fails if one of these kinds of violations names a checker or a kind that does not exist.
fn check_kinds(kinds: &[String]) -> Result<()> {
    kinds.iter().filter(|kind| *kind != "any").try_for_each(|kind| parse_kind(kind).map(drop))
}

/// Parses `CHECKER`, `CHECKER: KIND` or `CHECKER: KIND: TEXT`.
pub(crate) fn parse_kind(text: &str) -> Result<Target<'_>> {
    let mut parts = text.splitn(3, ": ");
    let name = parts.next().unwrap_or_default();
    let kind = parts.next().map(str::parse::<ViolationKind>).transpose().map_err(Error::usage)?;
    let checker = names::find("checker", name, CHECKERS.iter().copied(), |checker| checker.name)?;
    Ok(Target { checker: Some(checker), kind, identity: parts.next().unwrap_or_default() })
}

/// Whether a node has written this text to one of its logs.
fn has_logged(evidence: &Evidence, run: &RunDir, text: &str) -> bool {
    for path in evidence.expectations.nodes.iter().flat_map(|&node| run.logs(node)) {
        if let Ok(log) = untrusted::read(run.path(), &path)
            && String::from_utf8_lossy(&log).contains(text)
        {
            return true;
        }
    }
    false
}
