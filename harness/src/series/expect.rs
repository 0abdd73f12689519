//! The expected result of a case, and the known finds that a failure resembles.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use checkers::finding::AnomalyKind;
use checkers::history::{Event, FaultPhase, Outcome};
use checkers::{CHECKERS, Evidence, Finding, UnknownReason};
use raft_kv::bugs::Bug;
use serde::{Deserialize, Serialize};
use systems::names;

use super::suite::{Suite, SuiteEntry};
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::results::{run_dir::RunDir, signature::Problem};
use crate::spec::refuse_unused;

/// The entries of the suite `finds`.
pub(super) static FINDS: LazyLock<Vec<SuiteEntry>> =
    LazyLock::new(|| Suite::find("finds", false).expect("a test parses the built-in suites").entries);

/// What the runs of a case must show. By default, all must be valid. [`Problem::is_of_kind`] describes the kinds of violations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    rename_all = "kebab-case",
    expecting = "\"valid\", \"invalid\" or a table"
)]
pub(crate) struct Expect {
    /// At least one run must have a violation of one of these kinds, and meet the following three conditions.
    pub violations: Vec<String>,
    /// A fault was injected whose name begins with one of these, unless the list is empty.
    pub faults: Vec<String>,
    /// Whether a fault discarded data that a node had not synced.
    pub lost_unsynced: Option<bool>,
    /// The standard error of a node contains this text.
    pub log: Option<String>,
    /// Further kinds of violations that are no failure of the case.
    pub allowed: Vec<String>,
    /// The least value of these measures in each valid run.
    pub at_least: BTreeMap<String, u64>,
    /// A compared measure must be significantly higher than in the control. This can stand in for a violation.
    pub higher: bool,
    /// Whether the case passes even if no run shows the violation.
    pub optional: bool,
}

impl Expect {
    /// A planted bug counts as found only by a checker of the rule that it breaks.
    pub(super) fn of_bug(bug: &Bug) -> Self {
        let violations = bug.breaks.iter().map(ToString::to_string).collect();
        Self { violations, allowed: vec!["any".to_owned()], ..Self::default() }
    }

    pub(super) fn check(&self) -> Result<()> {
        let kinds = self.violations.iter().chain(&self.allowed).filter(|kind| *kind != "any");
        for kind in kinds {
            let mut parts = kind.split(": ");
            let name = parts.next().unwrap_or_default();
            parts.next().map(str::parse::<AnomalyKind>).transpose().map_err(Error::usage)?;
            names::find("checker", name, CHECKERS.iter().copied(), |checker| checker.name)?;
        }
        let has_conditions = !self.faults.is_empty() || self.lost_unsynced.is_some() || self.log.is_some();
        let unused = [("expect.faults, lost-unsynced or log", has_conditions && self.violations.is_empty())];
        refuse_unused("without expect.violations", &unused)?;
        refuse_unused("without a flaw to show", &[("expect.optional", self.optional && !self.is_flaw())])?;
        refuse_unused(
            "with a flaw to show",
            &[("expect.at-least", !self.at_least.is_empty() && self.is_flaw())],
        )
    }

    /// Whether the case must show a flaw.
    pub(super) fn is_flaw(&self) -> bool {
        !self.violations.is_empty() || self.higher
    }

    /// An expected kind is allowed only in a run that [`fits`](Self::fits): otherwise, it is another bug.
    pub(super) fn allows(&self, problem: &Problem, fits: bool) -> bool {
        (fits && problem.is_of_kind(&self.violations)) || problem.is_of_kind(&self.allowed)
    }

    /// Whether no violation is a failure, so that a run need not continue after its first one.
    pub(super) fn allows_all(&self) -> bool {
        self.violations.iter().chain(&self.allowed).any(|kind| kind == "any")
    }

    /// An unknown finding for the first of these measures that is below its minimum.
    pub(super) fn too_low(&self, values: &BTreeMap<String, f64>) -> Option<Finding> {
        self.at_least.iter().find_map(|(name, least)| {
            let value = match values.get(name) {
                Some(value) if *value >= *least as f64 => return None,
                Some(value) => format!("{value:.0}"),
                None => "not measured".to_owned(),
            };
            Some(
                Finding::unknown(UnknownReason::MissedAim, format!("{name} was {value}, less than {least}"))
                    .by("expect"),
            )
        })
    }

    /// Whether a run meets the conditions of the expected violation. Only a run with a directory has logs.
    pub(super) fn fits(&self, evidence: &Evidence, run: Option<&RunDir>) -> bool {
        let injections = evidence.history.incidents().iter().filter_map(|(_, event)| match event {
            Event::Fault { fault, phase: FaultPhase::Inject, receipt, effect, .. }
                if receipt.outcome != Outcome::Skipped =>
            {
                Some((fault, effect))
            }
            _ => None,
        });
        let has_logged = |text: &String| {
            let nodes = evidence.expectations.nodes.iter();
            let mut logs = nodes.filter_map(|&node| std::fs::read(run?.node(node).join("stderr.log")).ok());
            logs.any(|log| String::from_utf8_lossy(&log).contains(text))
        };
        let is_listed = |fault: &String| self.faults.iter().any(|start| fault.starts_with(start));
        (self.faults.is_empty() || injections.clone().any(|(fault, _)| is_listed(fault)))
            && self.lost_unsynced.is_none_or(|lost| {
                lost == injections.clone().any(|(_, effect)| !effect.lost_unsynced.is_empty())
            })
            && self.log.as_ref().is_none_or(has_logged)
    }
}

impl fmt::Display for Expect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let violations = self.violations.join(" or ");
        match (self.violations.is_empty(), self.allowed.is_empty()) {
            (false, _) => {
                write!(f, "{}invalid by {violations}", if self.optional { "perhaps " } else { "" })?;
            }
            (true, true) => f.write_str("valid")?,
            (true, false) => write!(f, "valid, or invalid by {}", self.allowed.join(" or "))?,
        }
        self.at_least.iter().try_for_each(|(measure, least)| write!(f, ", {measure} at least {least}"))?;
        f.write_str(if self.higher { ", or higher than the control" } else { "" })
    }
}

/// The first find whose symptoms a problem has, unless the plan has a fixed version or lacks the parameters of the find.
pub(super) fn known_find(
    plan: &Plan,
    problem: &Problem,
    evidence: &Evidence,
    run: &RunDir,
) -> Option<&'static str> {
    let (variation, set) = (format!("system={}", plan.system_label()), plan.settings.parameters.to_string());
    let is_affected = |affected: &String| {
        affected.split('@').next() == variation.split('@').next()
            && affected.split(",param.").skip(1).all(|needed| set.split(',').any(|one| one == needed))
    };
    let is_possible =
        |find: &&SuiteEntry| find.vary.iter().any(is_affected) && !find.controls.contains(&variation);
    let explains = |expect: &Expect| {
        let related = expect.allowed.iter().filter(|kind| *kind != "any").chain(&expect.violations);
        problem.is_of_kind(&related.cloned().collect::<Vec<_>>()) && expect.fits(evidence, Some(run))
    };
    let mut possible = FINDS.iter().filter(is_possible);
    possible.find(|find| find.expect.as_ref().is_some_and(explains)).map(|find| &*find.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_failures_resemble_only_their_finds() {
        let find_in = |name: &str, edit: &dyn Fn(&mut Plan)| {
            let run =
                RunDir::open(format!("{}/../results/saved/{name}", env!("CARGO_MANIFEST_DIR")).as_ref())
                    .expect(name);
            let (evidence, _) = crate::results::evidence::read_evidence(&run).expect(name);
            let mut plan = run.read_plan().expect(name);
            edit(&mut plan);
            let findings = crate::results::findings::read_findings(run.path()).expect(name).findings;
            crate::results::signature::problems(&findings)
                .iter()
                .find_map(|(problem, _)| known_find(&plan, problem, &evidence, &run))
        };
        let find = |name| find_in(name, &|_| ());
        for (parameters, expected) in [("unseal=repeat", Some("vault-stays-active")), ("unseal=once", None)] {
            let as_vault = |plan: &mut Plan| {
                plan.system = "vault".to_owned();
                plan.settings.parameters = parameters.parse().expect("it has a value");
            };
            assert_eq!(find_in("zookeeper-lost-write", &as_vault), expected);
        }
        assert_eq!(find("etcd-failed-fsync"), Some("etcd-failed-fsync"));
        assert_eq!(find("zookeeper-lost-write"), Some("zookeeper-lost-write"));
        assert_eq!(find("power-loss-without-fsync"), None);
    }
}
