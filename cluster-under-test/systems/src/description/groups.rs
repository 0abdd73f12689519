//! The tables `[groups.NAME]`: extra kinds of nodes. [`Topology`] defines members, voters and servers.
//!
//! A group has its own copy of the per-node fields of a description. So each group gets a [description of
//! its own](Description::of_group), and the code that starts and observes a node does not know about groups.

use std::collections::BTreeMap;

use evidence::history::NodeId;
use evidence::{MAIN_GROUP, NodeGroup, Topology};
use nemesis::targets::ANY_GROUP;
use serde::{Deserialize, Serialize};

use super::command_spec::CommandSpec;
use super::leader::LeaderTable;
use super::validate::{Checked, require};
use super::values::{NODE_LISTS, REPLACEMENT_LISTS};
use super::{Description, DescriptionFile, NodeTable, ProcessTable};

/// The sandbox has no addresses for more nodes.
pub const NODES_MAX: u16 = 99;

/// A group of nodes. That with the name `main` has only `votes`, `serves` and `spare`; the rest is at the top
/// of the description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table [groups.NAME]")]
pub struct GroupTable {
    count: u16,
    votes: Option<bool>,
    serves: Option<bool>,
    spare: Option<u16>,
    node: Option<NodeTable>,
    processes: BTreeMap<String, ProcessTable>,
    steps: Vec<CommandSpec>,
    /// As in a description.
    pub library: Option<String>,
    /// As in a description.
    pub leader: Option<LeaderTable>,
}

impl Description {
    /// The groups other than the main one, by name.
    pub fn further_groups(&self) -> impl Iterator<Item = (&String, &GroupTable)> {
        self.groups.iter().filter(|(name, _)| *name != MAIN_GROUP)
    }

    /// Whether the members are the voters, as in Raft. Otherwise another group decides which of them leads.
    pub(crate) fn members_vote(&self) -> bool {
        self.groups.get(MAIN_GROUP).is_none_or(|main| main.votes != Some(false))
    }

    fn is_member(&self, group: &GroupTable) -> bool {
        self.members_vote() && group.votes == Some(true)
    }

    /// Numbers the nodes of a cluster with this many members. The main group gets the members that no other
    /// group provides.
    pub fn topology(&self, members: u16) -> Topology {
        let mut further: Vec<_> = self.further_groups().collect();
        further.sort_by_key(|(_, table)| !self.is_member(table));
        let provided =
            further.iter().filter(|(_, table)| self.is_member(table)).map(|(_, table)| table.count).sum();
        let main = GroupTable {
            count: members.saturating_sub(provided),
            ..self.groups.get(MAIN_GROUP).cloned().unwrap_or_default()
        };

        let mut ids = (1..=u16::MAX).map(NodeId);
        let mut groups = Vec::new();
        for (name, table) in [(&MAIN_GROUP.to_owned(), &main)].into_iter().chain(further) {
            let votes = table.votes.unwrap_or(true);
            let serves = table.serves.unwrap_or(true);
            groups.push(NodeGroup {
                name: name.clone(),
                nodes: ids.by_ref().take(table.count.into()).collect(),
                is_member: name == MAIN_GROUP || self.is_member(table),
                votes,
                serves,
                // Nodes that neither vote nor serve are there because the others need them.
                spare: table.spare.or((!votes && !serves).then_some(0)),
            });
        }
        Topology(groups)
    }

    /// Returns the description of a system that consists of this group.
    pub(super) fn of_group(&self, group: &GroupTable) -> Self {
        let mut own = Self {
            node: group.node.clone().expect("the group has been checked"),
            processes: group.processes.clone(),
            steps: group.steps.clone(),
            // `--binary` replaces the first word of a command only in the main group.
            program: Some("{program}".to_owned()),
            version_command: None,
            ..self.clone()
        };
        if !self.is_member(group) || group.library.is_some() || group.leader.is_some() {
            own.library.clone_from(&group.library);
            own.leader.clone_from(&group.leader);
        }
        if !self.is_member(group) {
            own.actions.clear();
            own.elections.clear();
            own.log = None;
            own.failpoints = None;
        }
        own.groups.clear();
        own.saved_elsewhere = self.saved_names().cloned().collect();
        own
    }

    /// The names of the values that the startup commands of any group save.
    pub(super) fn saved_names(&self) -> impl Iterator<Item = &String> {
        let steps = self.steps.iter().chain(self.groups.values().flat_map(|group| &group.steps));
        steps.flat_map(|spec| spec.save.keys()).chain(&self.saved_elsewhere)
    }

    /// Checks the fields that only groups have.
    pub(super) fn check_groups(&self) -> Checked {
        for (name, group) in &self.groups {
            let field = &format!("groups.{name}");
            if name == MAIN_GROUP {
                let rest = GroupTable { votes: None, serves: None, spare: None, ..group.clone() };
                require(
                    rest == GroupTable::default(),
                    field,
                    "use only `votes`, `serves` and `spare`; --nodes and [node] specify the rest",
                )?;
                continue;
            }

            let is_word = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            require(is_word, field, "a name consists of letters, digits and `_`")?;
            require(
                name != ANY_GROUP && !NODE_LISTS.contains(&name.as_str()),
                field,
                "this name is reserved",
            )?;

            require(
                (1..NODES_MAX).contains(&group.count),
                field,
                "write the number of its nodes, as in `count = 3`",
            )?;
            require(
                group.votes.is_some(),
                field,
                "write `votes = true` if its nodes count towards the majority, or else `votes = false`",
            )?;
            require(
                group.serves.is_some(),
                field,
                "write `serves = true` if clients talk to its nodes, or else `serves = false`",
            )?;
            require(group.node.is_some(), field, "write `node.command` or `node.image`")?;

            let is_polled = group.leader.as_ref().is_some_and(|leader| leader.status.is_some());
            require(
                !is_polled,
                field,
                "only the main group can have `leader.status`; write patterns for the log",
            )?;
            let has_image = group.node.as_ref().is_some_and(|node| node.image.is_some());
            let shares_actions = self.is_member(group) && !self.actions.is_empty();
            require(
                !shares_actions || has_image == self.node.image.is_some(),
                field,
                "all members perform the same [actions], so either all of them or none must have an image",
            )?;
        }

        let total: usize = self.groups.values().map(|group| usize::from(group.count)).sum();
        require(total < NODES_MAX.into(), "groups", format!("a cluster has at most {NODES_MAX} nodes"))?;
        let topology = self.topology(NODES_MAX);
        require(!topology.voters().is_empty(), "groups", "some group needs `votes = true`")?;
        require(!topology.servers().is_empty(), "groups", "some group needs `serves = true`")?;

        for (name, value) in &self.values {
            for list in value.lists() {
                let help = format!(
                    "`of = \"{list}\"`: write the name of a group, or one of {}",
                    NODE_LISTS.join(", ")
                );
                require(
                    NODE_LISTS.contains(&list)
                        || REPLACEMENT_LISTS.contains(&list)
                        || topology.named(list).is_some(),
                    &format!("values.{name}"),
                    help,
                )?;
            }
        }
        Ok(())
    }
}

impl DescriptionFile {
    /// Returns the name and the description of each extra group.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&String, Self)> {
        let groups = self.description.further_groups();
        groups.map(|(name, group)| {
            (name, Self { path: self.path.clone(), description: self.description.of_group(group) })
        })
    }
}
