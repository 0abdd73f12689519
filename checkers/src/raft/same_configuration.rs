//! Same configuration: at the end of a run, all nodes report the same members and settings.
//!
//! Versions of a system may store their configuration differently. So after an upgrade, a node can use an
//! outdated configuration, and no client notices it until a quorum is counted wrongly. The harness records
//! the reports only when they agree or the recovery limit has passed, so a difference is not just a delay.

use std::collections::{BTreeMap, BTreeSet};

use evidence::Observable;
use evidence::history::trace::{Members, Place, ReportedSettings, TraceEvent};
use evidence::history::{Event, FINAL_HEAL, NodeId, Source};
use evidence::text::{count, names};
use evidence::{Evidence, receipts};

use crate::finding::{Budget, Checker, Finding, Violation, ViolationForm, ViolationKind};
use crate::finding::{Opportunities, UnknownReason};

type NodeReport<'a> = (Place<'a>, &'a ReportedSettings);

pub(crate) const CHECKER: Checker = Checker {
    name: "same-configuration",
    about: "at the end of a run, all nodes are voters and report the same members and settings",
    promise: Some("nodes agree on the members"),
    applies: |evidence| !evidence.is_traced() || reports(evidence).next().is_some(),
    violation_form: ViolationForm::DifferenceAtTheEnd,
    needs: &[Observable::Members],
    ..Checker::new(check)
};

/// Only the final heal counts, because other faults may keep an earlier one from finishing the change.
fn still_joint(evidence: &Evidence) -> Option<Violation> {
    evidence.history.incidents().iter().find_map(|(index, event)| {
        let Event::Fault { fault, receipt, .. } = event else { return None };
        let node = receipt.nodes_of(Source::StillJoint).next().filter(|_| fault == FINAL_HEAL)?;
        let text = format!(
            "all faults had ended, and the request was repeated, but the leader and a majority still reported that {node} was leaving"
        );
        let events = vec![evidence.history.locate(*index)];
        Some(Violation::new(ViolationKind::JointConfigurationNeverLeft, vec![text], events))
    })
}

fn check(evidence: &Evidence, _budget: Budget) -> Finding {
    if let Some(violation) = still_joint(evidence) {
        return Finding::new(Opportunities::new(1, ""), vec![violation], String::new());
    }

    let reports = reports(evidence).collect::<Vec<_>>();
    let Some(&(_, first)) = reports.first() else {
        return Finding::skipped("no node reported its configuration");
    };
    // If a fault is still in force, a node may be cut off or removed.
    let mut incidents = evidence.history.incidents().iter();
    if let Some((heal, doubt)) = incidents.find_map(|(_, event)| Some((event, receipts::heal(event)?))) {
        return Finding::unknown(UnknownReason::for_heal(heal), format!("not checked, because {doubt}"));
    }

    // The nodes must agree on the members, and all expected nodes must be voters.
    let expected = Members { voters: evidence.expectations.nodes.clone(), learners: Vec::new() };
    let mut violations = Vec::new();
    let members = difference(&reports, |reported| shown(&reported.members));
    violations
        .extend(members.map(|each| (ViolationKind::DifferentMembers, format!("the members differ: {each}"))));
    if violations.is_empty() && first.members != expected {
        let text = format!("the nodes report {} instead of {}", shown(&first.members), shown(&expected));
        violations.push((ViolationKind::WrongMembers, text));
    }

    let settings = reports.iter().flat_map(|(_, reported)| reported.settings.keys()).collect::<BTreeSet<_>>();
    for &name in &settings {
        let value = |reported: &ReportedSettings| {
            reported.settings.get(name).map_or("no value", String::as_str).to_owned()
        };
        let text = difference(&reports, value).map(|each| format!("the setting `{name}` differs: {each}"));
        violations.extend(text.map(|text| (ViolationKind::DifferentSettings, text)));
    }

    // Agreement proves too little if a node has reported nothing.
    let mut silent = expected.voters;
    silent.retain(|node| reports.iter().all(|(place, _)| place.node() != *node));
    if violations.is_empty() && !silent.is_empty() {
        let summary = format!("not checked: no configuration reported by {}", names(&silent));
        return Finding::unknown(UnknownReason::MissingEvidence, summary);
    }

    let violations = violations.into_iter().map(|(kind, text)| {
        Violation::new(kind, vec![text], reports.iter().map(|(place, _)| place.locate()).collect())
    });
    let valid = format!("all nodes agree on the members and on {}", count(settings.len(), "setting"));
    Finding::new(
        Opportunities::new(reports.len(), "no node reported its configuration"),
        violations.collect(),
        valid,
    )
    .with_checked("settings", settings.len())
}

fn reports(evidence: &Evidence) -> impl Iterator<Item = NodeReport<'_>> {
    evidence.events().filter_map(|(place, event)| match event {
        TraceEvent::Configuration(reported) => Some((place, &**reported)),
        _ => None,
    })
}

/// Describes which nodes report which value. Returns `None` if all nodes report the same value.
fn difference(reports: &[NodeReport<'_>], value: impl Fn(&ReportedSettings) -> String) -> Option<String> {
    let mut groups: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
    for (place, reported) in reports {
        groups.entry(value(reported)).or_default().push(place.node());
    }
    let each = groups.iter().map(|(value, nodes)| format!("{} reported {value}", names(nodes)));
    (groups.len() > 1).then(|| each.collect::<Vec<_>>().join("; "))
}

fn shown(Members { voters, learners }: &Members) -> String {
    match learners.is_empty() {
        true => format!("voters {}", names(voters)),
        false => format!("voters {} and learners {}", names(voters), names(learners)),
    }
}
