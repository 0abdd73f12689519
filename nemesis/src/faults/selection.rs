//! Parses the faults that the user selects on the command line: `kill,partition:minority`, `loss:leader:percent=20`,
//! `clock,disk`, `all` or `none`.
//!
//! If a fault is selected by name, every run injects it. If a group is selected, every run injects at least one fault
//! of this group, drawn at random. `all` selects a random mix of all faults.

use std::fmt;

use super::{FAULTS, Fault, Unknown, find};
use crate::faults::Params;
use crate::target::Target;

/// The groups of faults and their descriptions, in the order in which `harness list` shows them.
///
/// No group contains opt-in faults, because even a correct system may fail under an opt-in fault.
pub const GROUPS: &[(&str, &str)] = &[
    ("all", "a random selection of all faults, drawn from the seed"),
    ("process", "nodes are killed, paused, restarted, slowed, or crash at a chosen point"),
    ("partitions", "links are cut, in all topologies that are possible with this number of nodes"),
    (
        "packets",
        "packets are delayed, lost, duplicated, reordered or corrupted; links flap or have a limited bandwidth",
    ),
    ("clock", "clocks are stepped, stopped, or run fast or slow"),
    ("disk", "unsynced data is lost; disk operations fail or are slow"),
    ("members", "members are removed and added again; leadership is transferred"),
    ("maintenance", "old revisions are compacted; nodes restart as another version"),
    ("none", "no fault"),
];

/// A selected fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The name of the fault.
    pub fault: String,
    /// The target, if the user specified one.
    pub target: Option<Target>,
    /// The settings that the user specified.
    pub params: Params,
    /// The group through which the fault was selected; `None` if it was selected by name or through `all`. Each
    /// injection draws one fault of the group.
    pub group: Option<&'static str>,
}

impl Choice {
    /// Selects a fault without specifying a target or settings.
    pub fn any(fault: &Fault) -> Self {
        Self { fault: fault.name.to_owned(), target: None, params: Params::default(), group: None }
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.fault)?;
        if let Some(target) = &self.target {
            write!(f, ":{target}")?;
        }
        if !self.params.is_empty() {
            write!(f, ":{}", self.params)?;
        }
        Ok(())
    }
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
    let mut choice = Choice::any(fault);
    match targets[..] {
        [] => (),
        [target] => choice.target = Some(read_target(fault, target)?),
        [_, second, ..] => {
            let reason = format!(
                "only one target is possible, so `{second}` is invalid; write several nodes as n1+n2"
            );
            return Err(SelectionError::Target(fault.name, reason));
        }
    }
    for setting in settings {
        let (parameter, text) = setting.split_once('=').expect("parts with `=` are settings");
        let refused = |reason| SelectionError::Param(fault.name, reason);
        choice.params.set(fault.params, parameter, text).map_err(refused)?;
    }
    Ok(vec![choice])
}

fn read_target(fault: &Fault, text: &str) -> Result<Target, SelectionError> {
    let refused = |reason| SelectionError::Target(fault.name, reason);
    let target: Target = text.parse().map_err(refused)?;
    fault.check_target(&target).map_err(refused)?;
    if target.ends().iter().any(|end| matches!(end, Target::Role(_))) {
        return Err(refused("roles exist only in plans and scenarios".to_owned()));
    }
    if target.ends().iter().any(|end| matches!(end, Target::Step(_) | Target::Beside(_))) {
        return Err(refused("a target can refer to a step only in plans and scenarios".to_owned()));
    }
    if fault.targets == [Target::All] && target != Target::All {
        return Err(refused("it always affects the whole cluster; remove the target".to_owned()));
    }
    // Partitions cut links between the target nodes and the other nodes.
    if target == Target::All && fault.group == "partitions" && !fault.targets.contains(&target) {
        return Err(refused("`all` leaves no other node; use leader, one or minority".to_owned()));
    }
    Ok(target)
}

fn members(group: &'static str) -> Vec<Choice> {
    let is_all = group == "all";
    let in_groups = FAULTS.iter().filter(|fault| fault.opt_in_reason.is_none());
    let members = in_groups.filter(|fault| is_all || fault.group == group);
    members.map(|fault| Choice { group: (!is_all).then_some(group), ..Choice::any(fault) }).collect()
}

/// Why a selection of faults is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectionError {
    /// The fault does not exist.
    #[error(transparent)]
    Unknown(#[from] Unknown),
    /// The target does not exist, or the fault does not support it.
    #[error("target of {0}: {1}")]
    Target(&'static str, String),
    /// The setting is invalid.
    #[error("{0}: {1}")]
    Param(&'static str, String),
    /// A target or a setting was specified for a group. Targets and settings can be specified only for single faults.
    #[error(
        "`{0}` is a group of faults and cannot have a target or setting; select single faults, as in `kill:leader`"
    )]
    GroupWithTarget(&'static str),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &str) {
        let shown = match parse(text) {
            Ok(choices) => choices.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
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
        let partitions = "partition partition-one-way partition-deaf partition-ring partition-bridge \
                          partition-chain partition-hub partition-star partition-halves partition-island \
                          partition-clients constrained-election partition-refuse";
        check("partitions", partitions);
        check("packets", "reset-connections delay loss duplicate reorder corrupt bandwidth flap");
        check("clock", "clock-step clock-rate clock-freeze clock-strobe");
        check("process", "kill stop pause restart-storm slow crash-at");
        check("maintenance", "compact change-version");
        check("members", "remove-member transfer-leadership");
        for choice in parse("clock,disk").expect("groups") {
            assert_eq!(find(&choice.fault).expect("it exists").group, choice.group.expect("of a group"));
        }
        let all = parse("all").expect("a group");
        assert!(all.iter().all(|choice| choice.group.is_none()));
        assert_eq!(all.len(), FAULTS.iter().filter(|fault| fault.opt_in_reason.is_none()).count());
        assert!(!all.iter().any(|choice| choice.fault == "corrupt-data"), "an opt-in fault is in no group");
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
        assert_eq!(choices.iter().filter(|choice| choice.fault == "partition").count(), 2);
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
            "target of partition-ring: it always affects the whole cluster; remove the target",
        );
        check("kill:percent=3", "kill: it has no parameter `percent`; its parameters are process");
        check(
            "kill:n1:n2",
            "target of kill: only one target is possible, so `n2` is invalid; write several nodes as n1+n2",
        );
        assert!(parse("kill:unknown").is_err());
        check("kill:step-1", "target of kill: a target can refer to a step only in plans and scenarios");
    }
}
