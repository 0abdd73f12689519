//! What an operator does to a running cluster: the table `[actions]` of a description.
//!
//! An action is a sequence of [commands or requests](super::command_spec) for one node, which are tried once.
//! All functions block. Even after an error, the cluster may have made the change.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use evidence::history::{NodeId, Op};
use evidence::text::log_lines::printable;
use evidence::trace::{LogIndex, Progress};
use nemesis::cluster::{Compacted, Replacement, Suffrage};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, Deserializer};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::DescriptionFile;
use super::action_error::{ActionError, QUOTED_CHARS};
use super::command_spec::{CommandOutput, CommandSpec};
use super::pattern::{Pattern, Subject};
use super::values::{Placeholders, REPLACEMENT_LISTS, absolute, nodes_of, of_node};
use crate::node::NodeSpec;

/// The name of an action. The manual describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the manual describes each action")]
pub enum Action {
    Members,
    Add,
    Promote,
    Remove,
    Replace,
    Transfer,
    Compact,
    Compacted,
    Defragment,
    Backup,
    Status,
    Digest,
    Settings,
    Stacks,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "actions.{}", serde_json::json!(self).as_str().unwrap_or_default())
    }
}

impl Action {
    /// The placeholders that only this action has.
    pub(super) fn placeholders(self) -> &'static [&'static str] {
        match self {
            Self::Add => &["target_id", "target_replica_id", "target_node", "target_address"],
            Self::Promote | Self::Remove | Self::Transfer => {
                &["target_id", "target_replica_id", "target_node", "target_address", "target_member"]
            }
            Self::Replace => &["leaving", "arriving", "voters", "leaving_ids", "arriving_ids", "voter_ids"],
            Self::Backup => &["backup"],
            Self::Digest => &["index"],
            Self::Stacks => &["pid"],
            _ => &[],
        }
    }
}

/// The commands of an action, which a description writes as a request, a table, or a list of tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CommandSpecs(pub(crate) Vec<CommandSpec>);

// An untagged enum would hide the error in a table, such as an unknown field.
impl<'de> Deserialize<'de> for CommandSpecs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Forms;
        impl<'de> de::Visitor<'de> for Forms {
            type Value = Vec<CommandSpec>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a request such as \"POST /snapshot\", a table with `request` or `command`, or a list of tables")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Vec<CommandSpec>, E> {
                Ok(vec![CommandSpec {
                    request: Some(text.to_owned().try_into().map_err(E::custom)?),
                    ..CommandSpec::default()
                }])
            }

            fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<Vec<CommandSpec>, A::Error> {
                Ok(vec![CommandSpec::deserialize(MapAccessDeserializer::new(map))?])
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, specs: A) -> Result<Vec<CommandSpec>, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(specs))
            }
        }
        deserializer.deserialize_any(Forms).map(Self)
    }
}

/// The answer to `actions.members`.
#[derive(Debug)]
pub struct MemberList {
    /// Each member with its suffrage and its ID in the system.
    pub members: BTreeMap<NodeId, (Suffrage, String)>,
    /// Whether another node has answered instead of the one that was asked.
    pub is_redirected: bool,
}

impl CommandOutput {
    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, ActionError> {
        let Some((_, text)) = self.saved.iter().rfind(|(known, _)| known == name) else { return Ok(None) };
        text.parse()
            .map(Some)
            .map_err(|_| ActionError::Output(format!("`save.{name}` is `{text}`, not a number")))
    }
}

impl DescriptionFile {
    /// Whether the description has this action.
    pub fn has(&self, action: Action) -> bool {
        self.description.actions.contains_key(&action)
    }

    fn specs(&self, action: Action) -> &[CommandSpec] {
        self.description.actions.get(&action).map_or(&[], |specs| &specs.0)
    }

    /// Whether the action starts a program, which costs far more than a request.
    pub fn starts_program(&self, action: Action) -> bool {
        self.specs(action).iter().any(|spec| spec.command.is_some())
    }

    /// Whether a command of the action saves this value.
    pub fn saves(&self, action: Action, name: &str) -> bool {
        self.specs(action).iter().any(|spec| spec.save.contains_key(name))
    }

    /// Whether a command of the action has this placeholder.
    pub(super) fn takes(&self, action: Action, placeholder: &str) -> bool {
        self.specs(action)
            .iter()
            .flat_map(CommandSpec::texts)
            .flat_map(|text| super::text::names(text))
            .any(|name| name == placeholder)
    }

    /// Returns the output of the last command, and `own` with the values that all commands have saved. An
    /// action that the description lacks has no commands.
    pub(super) fn perform(
        &self,
        action: Action,
        node: &NodeSpec,
        own: Vec<(String, String)>,
    ) -> Result<CommandOutput, ActionError> {
        self.perform_with(action, Placeholders::new(self, node), own)
    }

    fn perform_with(
        &self,
        action: Action,
        values: Placeholders<'_>,
        own: Vec<(String, String)>,
    ) -> Result<CommandOutput, ActionError> {
        let mut all = CommandOutput { text: String::new(), saved: own, is_redirected: false };
        for spec in self.specs(action) {
            let values = Placeholders { own: &all.saved, ..values };
            if spec.r#if.as_ref().is_none_or(|condition| values.holds(condition)) {
                let limit_s = match action {
                    Action::Defragment | Action::Backup => 60,
                    _ if spec.command.is_some() => 10,
                    _ => 3,
                };
                let output = spec.perform(&action.to_string(), values, limit_s)?;
                all.saved.extend(output.saved);
                all = CommandOutput { saved: all.saved, ..output };
            }
        }
        Ok(all)
    }

    /// Asks a node for the members.
    pub fn members(&self, asked: &NodeSpec) -> Result<MemberList, ActionError> {
        let CommandOutput { text, is_redirected, .. } = self.perform(Action::Members, asked, Vec::new())?;
        let CommandSpec { list, id, learner, leaving, .. } =
            self.specs(Action::Members).last().cloned().unwrap_or_default();

        // Split the output into one item for each member.
        let subject = Subject::new(&text);
        let shown = |item: &Json| item.as_str().map_or_else(|| item.to_string(), str::to_owned);
        let items: Vec<String> =
            match subject.json().and_then(|json| json.pointer(list.as_deref().unwrap_or_default())) {
                Some(Json::Array(items)) => items.iter().map(shown).collect(),
                Some(Json::Object(items)) if list.is_some() => {
                    items.iter().map(|(key, item)| format!("{key} {item}")).collect()
                }
                _ if list.is_some() => Vec::new(),
                // Lines that name no node are headings.
                _ => text.lines().filter(|line| asked.member_in(line).is_some()).map(str::to_owned).collect(),
            };
        if items.is_empty() {
            return Err(ActionError::Output(format!(
                "no member is listed in {}",
                printable(&text, QUOTED_CHARS)
            )));
        }

        let mut members = BTreeMap::new();
        for item in &items {
            let subject = Subject::new(item);
            let own = id.as_ref().and_then(|pattern| pattern.extract(&subject));
            if id.is_some() && own.is_none() {
                return Err(ActionError::Output(format!("`id` does not match {item}")));
            }

            let Some((node, _)) = asked.member_in(item).or_else(|| asked.member_in(own.as_ref()?)) else {
                return Err(ActionError::Output(format!(
                    "the member {item} has neither the address nor the name of a node"
                )));
            };
            let matches =
                |pattern: &Option<Pattern>| pattern.as_ref().is_some_and(|it| it.is_match(&subject));
            let suffrage = if matches(&leaving) {
                Suffrage::Leaving
            } else if matches(&learner) {
                Suffrage::Learner
            } else {
                Suffrage::Voter
            };
            members.insert(node, (suffrage, own.unwrap_or(node.0.to_string())));
        }
        Ok(MemberList { members, is_redirected })
    }

    /// Whether `actions.members` has the pattern `leaving`.
    pub fn marks_leaving_members(&self) -> bool {
        self.specs(Action::Members).last().is_some_and(|spec| spec.leaving.is_some())
    }

    /// Whether a removed node returns as a new member, with an empty disk.
    pub fn rejoins_empty(&self) -> bool {
        self.description.node.rejoins_empty
            || !self.has(Action::Add)
            || self.takes(Action::Add, "target_replica_id")
    }

    /// Asks a node to add, promote or remove `target`, or to transfer its leadership to it.
    pub fn change(&self, action: Action, asked: &NodeSpec, target: &NodeSpec) -> Result<(), ActionError> {
        // The node gets its next ID only when it starts again, which follows its addition.
        let replica_id =
            target.replica_id(target.id, u64::from(action == Action::Add && self.rejoins_empty()));
        let mut own = of_node("target_", target.id, target.address, replica_id);
        if self.takes(action, "target_member") {
            let (_, id) = self
                .members(asked)?
                .members
                .remove(&target.id)
                .ok_or(ActionError::Output(format!("{} is not a member", target.id)))?;
            own.push(("target_member".to_owned(), id));
        }
        self.perform(action, asked, own).map(drop)
    }

    /// Asks a node to replace voters in one change.
    pub fn replace(&self, asked: &NodeSpec, replacement: &Replacement) -> Result<(), ActionError> {
        let members = self.members(asked)?.members;
        let mut own = Vec::new();
        for (list, ids) in REPLACEMENT_LISTS.into_iter().zip(["leaving_ids", "arriving_ids", "voter_ids"]) {
            // A repeated request may name a node that has left meanwhile.
            let nodes = nodes_of(replacement, list).iter();
            let listed: Vec<_> = nodes.filter_map(|node| Some(&*members.get(node)?.1)).collect();
            if listed.is_empty() {
                return Err(ActionError::Output(format!("none of {{{list}}} is a member")));
            }
            own.push((ids.to_owned(), listed.join(",")));
        }

        let values = Placeholders { replacement: Some(replacement), ..Placeholders::new(self, asked) };
        self.perform_with(Action::Replace, values, own).map(drop)
    }

    /// Asks the node to take a snapshot or to discard old revisions, and then verifies that it has.
    pub fn compact(&self, asked: &NodeSpec) -> Result<Compacted, ActionError> {
        let output = self.perform(Action::Compact, asked, Vec::new())?;
        let last = if self.has(Action::Compacted) {
            self.perform(Action::Compacted, asked, output.saved)
        } else {
            Ok(output)
        };
        Ok(match last {
            Ok(output) => Compacted::Confirmed(printable(output.text.trim(), QUOTED_CHARS)),
            Err(error) => Compacted::Contradicted(error.to_string()),
        })
    }

    /// Performs an action that has no result: a defragmentation, a backup to `file`, or what precedes a
    /// change of version.
    pub fn maintain(&self, action: Action, node: &NodeSpec, file: Option<&Path>) -> Result<(), ActionError> {
        self.perform(
            action,
            node,
            file.map(|file| ("backup".to_owned(), absolute(file))).into_iter().collect::<Vec<_>>(),
        )
        .map(drop)
    }

    /// Asks the node for the stacks of its threads, and returns the output. `pid` is its main process.
    pub fn stacks(&self, node: &NodeSpec, pid: i32) -> Result<String, ActionError> {
        Ok(self.perform(Action::Stacks, node, vec![("pid".to_owned(), pid.to_string())])?.text)
    }

    /// Performs an action that changes nothing, only to see whether the node answers it.
    pub fn query(&self, action: Action, node: &NodeSpec) -> Result<(), ActionError> {
        let index = (action == Action::Digest).then(|| ("index".to_owned(), "0".to_owned()));
        self.perform(action, node, index.into_iter().collect::<Vec<_>>()).map(drop)
    }

    /// Returns the indexes that the node reports.
    pub fn status(&self, node: &NodeSpec) -> Result<Progress, ActionError> {
        let output = self.perform(Action::Status, node, Vec::new())?;
        Ok(Progress {
            last: output.number("last")?,
            commit: output.number("commit")?,
            applied: output.number("applied")?,
        })
    }

    /// Returns the settings that must be equal on all nodes, whatever their versions.
    pub fn settings(&self, node: &NodeSpec) -> Result<BTreeMap<String, String>, ActionError> {
        Ok(self.perform(Action::Settings, node, Vec::new())?.saved.into_iter().collect())
    }

    /// Returns the committed operations in the system's own log on this node, with their positions.
    pub fn logged(&self, node: &NodeSpec) -> Result<Vec<(LogIndex, Op)>, ActionError> {
        #[derive(Deserialize)]
        struct LoggedOperation {
            index: LogIndex,
            op: Op,
        }
        let Some(spec) = &self.description.log else { return Ok(Vec::new()) };
        let text = spec.perform("log.command", Placeholders::new(self, node), 60)?.text;
        let entries = serde_json::Deserializer::from_str(&text).into_iter();
        entries
            .map(|entry| {
                entry
                    .map(|LoggedOperation { index, op }| (index, op))
                    .map_err(|error| ActionError::Output(error.to_string()))
            })
            .collect()
    }
}
