//! Parses the faults that the user selects on the command line: `kill,partition:minority`,
//! `loss:leader:percent=20`, `clock,disk`, `all` or `none`.
//!
//! If a fault is selected by name, every run injects it. If a group is selected, every run injects at least
//! one fault of this group, drawn at random. `all` selects a random mix of all faults.

use super::{FAULTS, Fault, ParamError, Unknown, find};
use crate::faults::Params;
use crate::targets::{Target, TargetError};

/// The groups of faults and their descriptions, in the order in which `harness list` shows them.
///
/// A run leaves out the opt-in faults of a group, because even a correct system may fail under an opt-in
/// fault.
pub const GROUPS: &[(&str, &str)] = &[
    ("all", "a random selection of all faults, which depends on the seed"),
    ("process", "nodes are killed, paused, restarted, slowed, or crash at a chosen point"),
    ("partitions", "links are cut, in all topologies that are possible with this number of nodes"),
    (
        "packets",
        "packets are delayed, lost, duplicated, reordered or corrupted; links flap or have a limited bandwidth",
    ),
    ("clock", "clocks are stepped, stopped, or run fast or slow"),
    ("disk", "unsynced data is lost; disk operations fail or are slow"),
    ("members", "members are removed and added again; leadership is transferred"),
    ("maintenance", "data is compacted, defragmented and backed up; nodes restart as another version"),
    ("none", "no fault"),
];

/// A selected fault.
#[derive(Clone, Debug, PartialEq)]
pub struct Choice {
    /// The fault.
    pub fault: &'static Fault,
    /// The target, if the user specified one.
    pub target: Option<Target>,
    /// The settings that the user specified.
    pub params: Params,
    /// The group through which the fault was selected; `None` if it was selected by name . Each
    /// injection draws one fault of the group.
    pub group: Option<&'static str>,
}

/// Parses a list of faults and groups, separated by commas. Duplicates are removed.
///
/// # Errors
///
/// A fault, target or setting does not exist, or the fault does not support the target.
pub fn parse(text: &str) -> Result<Vec<Choice>, SelectionError> {
    let mut choices = Vec::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        for choice in parse_item(item)? {
            if !choices.contains(&choice) {
                choices.push(choice);
            }
        }
    }
    Ok(choices)
}

fn parse_item(item: &str) -> Result<Vec<Choice>, SelectionError> {
    let mut parts = item.split(':');
    let name = parts.next().expect("splitting gives at least one part");
    let (settings, targets): (Vec<_>, Vec<_>) = parts.partition(|part| part.contains('='));
    if let Some(&(group, _)) = GROUPS.iter().find(|(group, _)| *group == name) {
        if settings.is_empty() && targets.is_empty() {
            return Ok(members(group));
        }
        return Err(SelectionError::GroupWithTarget(group));
    }
    let fault = find(name)?;
    let mut choice = Choice { fault, target: None, params: Params::default(), group: None };
    for text in targets {
        let target = fault.parse_target(text).map_err(|error| SelectionError::Target(fault.name, error))?;
        if choice.target.replace(target).is_some() {
            return Err(SelectionError::SecondTarget(fault.name));
        }
    }
    for setting in settings {
        let (parameter, text) = setting.split_once('=').expect("parts with `=` are settings");
        let refused = |reason| SelectionError::Param(fault.name, reason);
        choice.params.set(fault.params, parameter, text).map_err(refused)?;
    }
    Ok(vec![choice])
}

fn members(group: &'static str) -> Vec<Choice> {
    let members = FAULTS.iter().filter(|fault| group == "all" || fault.group == group);
    members
        .map(|fault| Choice { fault, target: None, params: Params::default(), group: Some(group) })
        .collect()
}

/// Why a selection of faults is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectionError {
    /// The fault does not exist.
    #[error(transparent)]
    Unknown(#[from] Unknown),
    /// The target does not exist, or the fault does not support it.
    #[error("target of {0}: {1}")]
    Target(&'static str, TargetError),
    /// A fault has several targets.
    #[error("target of {0}: only one target is possible; write several nodes as n1+n2")]
    SecondTarget(&'static str),
    /// The setting is invalid.
    #[error("{0}: {1}")]
    Param(&'static str, ParamError),
    /// A target or a setting was specified for a group. Targets and settings can be specified only for single
    /// faults.
    #[error(
        "`{0}` is a group of faults and cannot have a target or setting; select single faults, as in `kill:leader`"
    )]
    GroupWithTarget(&'static str),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &str) {
        let show = |Choice { fault, target, .. }: &Choice| {
            target.as_ref().map_or(fault.name.to_owned(), |target| format!("{}:{target}", fault.name))
        };
        let shown = match parse(text) {
            Ok(choices) => choices.iter().map(show).collect::<Vec<_>>().join(" "),
            Err(error) => error.to_string(),
        };
        assert_eq!(shown, expected, "{text}");
    }

    #[test]
    fn faults_are_selected_by_name_with_or_without_a_target() {
        check("kill, pause:leader,partition:n1+n2", "kill pause:leader partition:n1+n2");
        check("kill,kill,kill:all", "kill kill:all");
        check("none", "");
    }

    #[test]
    fn a_group_selects_all_its_faults() {
        check("clock", "clock-step clock-rate clock-freeze clock-strobe");
        check(
            "process",
            "kill stop pause pause-thread pause-clients pause-writes restart-storm slow crash-at new-address rollback",
        );
        for choice in parse("clock,disk").expect("groups") {
            assert_eq!(choice.fault.group, choice.group.expect("of a group"));
        }
        let all = parse("all").expect("a group");
        assert_eq!(all.len(), FAULTS.len());
    }

    #[test]
    fn every_fault_has_an_existing_group() {
        for fault in FAULTS {
            assert!(GROUPS.iter().any(|(group, _)| *group == fault.group), "{}", fault.name);
        }
    }

    #[test]
    fn a_fault_can_be_selected_by_name_and_through_its_group() {
        let choices = parse("partition,partitions,partition").expect("they exist");
        let named = choices.iter().filter(|choice| choice.group.is_none()).collect::<Vec<_>>();
        assert_eq!(named.len(), 1);
        assert_eq!(choices.iter().filter(|choice| choice.fault.name == "partition").count(), 2);
    }

    #[test]
    fn errors_suggest_a_correction() {
        check("kil", "there is no fault `kil`, did you mean `kill`? (`harness list faults` shows all)");
        check(
            "partitons",
            "there is no fault `partitons`, did you mean `partitions`? (`harness list faults` shows all)",
        );
        check(
            "all:leader",
            "`all` is a group of faults and cannot have a target or setting; select single faults, as in `kill:leader`",
        );
        check(
            "partition-ring:leader",
            "target of partition-ring: it always affects the whole cluster, so its only target is `all`",
        );
        check("kill:percent=3", "kill: it has no parameter `percent`; its parameters are process, before");
        check("kill:n1:n2", "target of kill: only one target is possible; write several nodes as n1+n2");
        assert!(parse("kill:unknown").is_err());
    }
}
