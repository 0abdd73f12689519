//! The parts of the user's request that a run leaves out, with the reasons.
//!
//! The code that leaves something out records it in the configuration or in the plan, and the plan is saved
//! with the run. So every report can name it, even a year later. All reports use the text of
//! `LeftOut::lines`.

use std::collections::{BTreeMap, BTreeSet};

use evidence::text::plain::one_line;
use serde::{Deserialize, Serialize};
use systems::error::Error;

/// The maximum number of scenarios that one line names.
const SCENARIOS_SHOWN: usize = 8;

/// Everything that was left out of a run, or of a series of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut(BTreeSet<Omission>);

/// What kind of thing was left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Omitted {
    /// An operation of the workload that the clients do not send.
    Operation,
    /// A fault that is not injected.
    Fault,
    /// A scenario or a phase that is not part of the schedule.
    Scenario,
    /// An option that a scenario or the search would have chosen.
    Preference,
    /// A bound on a counter that is not checked.
    Bound,
    /// Something that a node tried during the run, and that the sandbox does not provide.
    Feature,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Omission {
    kind: Omitted,
    name: String,
    reason: String,
}

impl LeftOut {
    /// Records that something was left out.
    pub(crate) fn add(&mut self, kind: Omitted, name: &str, reason: impl Into<String>) {
        self.0.insert(Omission { kind, name: name.to_owned(), reason: reason.into() });
    }

    /// Records that something was left out because of this error, with its advice.
    pub(crate) fn refuse(&mut self, kind: Omitted, name: &str, error: &Error) {
        let help = error.help.iter().map(|help| format!("; {help}"));
        let reason = match &error.bare_message {
            // The line begins with the name of the fault, so the reason need not repeat it.
            Some(bare) if kind == Omitted::Fault => bare,
            _ => &error.message,
        };
        self.add(kind, name, reason.clone() + &help.into_iter().collect::<String>());
    }

    /// Adds everything that `other` contains.
    pub(crate) fn extend(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }

    /// The names of the things of this kind, each with its reason.
    pub(crate) fn of_kind(&self, kind: Omitted) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter(move |item| item.kind == kind).map(|item| (&*item.name, &*item.reason))
    }

    /// Replaces the features that an earlier run of the same plan has missed.
    pub fn set_features(&mut self, features: &Self) {
        self.0.retain(|item| item.kind != Omitted::Feature);
        self.extend(features);
    }

    /// What both runs leave out, with the reasons of both. A fault that one of them contains is not missing
    /// from the series.
    #[must_use]
    pub(crate) fn common(self, other: Self) -> Self {
        let names =
            |of: &Self| of.0.iter().map(|item| (item.kind, item.name.clone())).collect::<BTreeSet<_>>();
        let both = &names(&self) & &names(&other);
        Self(
            self.0
                .into_iter()
                .chain(other.0)
                .filter(|item| {
                    item.kind == Omitted::Feature || both.contains(&(item.kind, item.name.clone()))
                })
                .collect(),
        )
    }

    /// Whether nothing was left out.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One line per reason, such as `compact, defragment: the reason`.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut names = BTreeMap::<_, Vec<&str>>::new();
        for item in &self.0 {
            names.entry((item.kind, &item.reason)).or_default().push(&item.name);
        }
        let lines = names.into_iter().map(|((kind, reason), names)| {
            // The plan has their names.
            let is_long = kind == Omitted::Scenario && names.len() > SCENARIOS_SHOWN;
            let names = if is_long { format!("{} scenarios", names.len()) } else { names.join(", ") };
            one_line(&format!("{names}: {reason}")).into_owned()
        });
        lines.collect()
    }

    /// The lines with their label, for the terminal.
    pub(crate) fn to_text(&self) -> String {
        self.lines().iter().map(|line| format!("  left out {line}\n")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(items: &[(&str, &str)]) -> LeftOut {
        let mut left_out = LeftOut::default();
        items.iter().for_each(|(name, reason)| left_out.add(Omitted::Fault, name, *reason));
        left_out
    }

    #[test]
    fn a_line_names_the_impossible_fault_once() {
        let error = Error::usage("no disks").help("mount one").within("disk-full cannot be injected");
        let mut left_out = LeftOut::default();
        left_out.refuse(Omitted::Fault, "disk-full", &error);
        left_out.refuse(Omitted::Scenario, "filling", &error);
        assert_eq!(
            left_out.lines(),
            ["disk-full: no disks; mount one", "filling: disk-full cannot be injected: no disks; mount one"]
        );
    }

    #[test]
    fn a_series_leaves_out_only_what_every_run_leaves_out() {
        let one = faults(&[("delay", "not drawn"), ("loss", "not drawn"), ("ring", "too few nodes")]);
        let other = faults(&[("loss", "not drawn"), ("ring", "not drawn")]);
        assert_eq!(one.common(other).lines(), ["loss, ring: not drawn", "ring: too few nodes"]);
    }
}
