//! The values of the placeholders in a description file, for one node.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;

use evidence::history::NodeId;
use nemesis::cluster::Replacement;
use sandbox::net::current_address;
use serde::{Deserialize, Serialize};

use super::action_error::ActionError;
use super::calculation::Condition;
use super::text::{fill, names};
use super::{CommandArgument, DescriptionFile};
use crate::node::NodeSpec;
use crate::node::settings::Reads;

/// The placeholders that a parameter or a value cannot replace.
pub(super) const RESERVED: &[&str] = &[
    "id",
    "node",
    "address",
    "nodes",
    "members",
    "others",
    "earlier",
    "files",
    "here",
    "root",
    "program",
    "version",
    "first",
    "data",
    "trace",
    "seed",
    "heartbeat_ms",
    "election_ms",
    "snapshot_entries",
    "pre_vote",
    "check_quorum",
];
/// The other placeholders that are valid everywhere.
pub(super) const FURTHER: &[&str] = &[
    "shared",
    "joins",
    "replica_id",
    "unsafe_no_fsync",
    "lease_reads",
    "local_reads",
    "bug",
    "failpoints",
    "listen_address",
];
/// The placeholders that are valid in the examples of a client.
pub(super) const OF_EXAMPLES: &[&str] = &["address", "port", "here", "root", "program", "version"];

/// A placeholder that the description defines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a value must be a text, { if = \"…\", then = \"…\" }, { each = \"…\", of = \"members|others|earlier|first|GROUP\", separator = \"…\" }, or a list of these"
)]
pub(crate) enum Defined {
    /// A text with placeholders.
    Text(String),
    /// A text if the condition holds, and otherwise nothing.
    If { r#if: Condition, then: String },
    /// A text for each node of a list, with the placeholders of that node.
    Each { each: String, of: Option<String>, separator: Option<String> },
    /// The first of these values that is not empty.
    First(Vec<Defined>),
}

/// The lists of its [peers](evidence::Topology::peers) that a node can get. The name of a group is a list
/// too.
pub(super) const NODE_LISTS: [&str; 4] = ["members", "others", "earlier", "first"];

/// The lists that have nodes only in `actions.replace`.
pub(super) const REPLACEMENT_LISTS: [&str; 3] = ["leaving", "arriving", "voters"];

/// Returns the nodes of one of those lists.
pub(super) fn nodes_of<'a>(replacement: &'a Replacement, list: &str) -> &'a BTreeSet<NodeId> {
    match list {
        "leaving" => &replacement.leaving,
        "arriving" => &replacement.arriving,
        _ => &replacement.voters,
    }
}

impl Defined {
    /// The lists that `of` names.
    pub(super) fn lists(&self) -> Vec<&str> {
        match self {
            Self::Each { of, .. } => of.as_deref().into_iter().collect::<Vec<_>>(),
            Self::First(all) => all.iter().flat_map(Self::lists).collect(),
            Self::Text(_) | Self::If { .. } => Vec::new(),
        }
    }

    /// The texts with placeholders, and the conditions.
    pub(super) fn parts(&self) -> (Vec<&str>, Vec<&Condition>) {
        match self {
            Self::Text(text) => (vec![text], Vec::new()),
            Self::Each { each, of, .. } => {
                (vec![each, if of.as_deref() == Some("earlier") { "{earlier}" } else { "" }], Vec::new())
            }
            Self::If { r#if, then } => (vec![then], vec![r#if]),
            Self::First(all) => {
                let (texts, conditions): (Vec<_>, Vec<_>) = all.iter().map(Self::parts).unzip();
                (texts.concat(), conditions.concat())
            }
        }
    }
}

/// Returns the absolute form of a path. Nodes and client programs run in a different working directory than
/// the harness.
pub(super) fn absolute(path: &Path) -> String {
    std::path::absolute(path).expect("the path is not empty").display().to_string()
}

/// The data from which the value of every placeholder is derived.
#[derive(Clone, Copy)]
pub(crate) struct Placeholders<'a> {
    pub(crate) file: &'a DescriptionFile,
    pub(crate) node: &'a NodeSpec,
    /// The values that only one request or command has, such as `key`.
    pub(crate) own: &'a [(String, String)],
    /// The change that `actions.replace` asks for.
    pub(crate) replacement: Option<&'a Replacement>,
}

impl<'a> Placeholders<'a> {
    pub(crate) fn new(file: &'a DescriptionFile, node: &'a NodeSpec) -> Self {
        Self { file, node, own: &[], replacement: None }
    }

    /// Replaces every placeholder in the text. One without a value becomes empty.
    pub(crate) fn fill(&self, text: &str) -> String {
        fill(text, &|name| Some(self.get(name).unwrap_or_default()))
    }

    pub(crate) fn holds(&self, condition: &Condition) -> bool {
        condition.holds(&|name| self.get(name))
    }

    /// Fails if the text contains a value that no startup command has saved yet.
    pub(crate) fn require(&self, text: &str) -> Result<(), ActionError> {
        let missing = names(text).find(|name| self.get(name).is_none() && self.file.description.saves(name));
        missing.map_or(Ok(()), |name| Err(ActionError::NotSaved(name.to_owned())))
    }

    /// Replaces the placeholders in the arguments of a command. A group of arguments is omitted if one of its
    /// placeholders is empty.
    pub(crate) fn arguments(&self, command: &[CommandArgument]) -> Vec<String> {
        let mut filled = Vec::new();
        for argument in command {
            if let CommandArgument::Group(texts) = argument
                && texts.iter().any(|text| self.has_empty_placeholder(text))
            {
                continue;
            }
            for text in argument.texts() {
                filled.push(self.fill(text));
            }
        }
        filled
    }

    fn has_empty_placeholder(&self, text: &str) -> bool {
        names(text).any(|name| self.get(name).unwrap_or_default().is_empty())
    }

    fn get(&self, name: &str) -> Option<String> {
        let Self { file, node, own, replacement } = *self;
        let description = &file.description;
        let settings = &node.settings;

        if let Some((_, value)) = own.iter().rfind(|(known, _)| known == name) {
            return Some(value.clone());
        }
        if description.parameters.contains_key(name) {
            return settings.parameters.resolve(&description.parameters, name, node.size());
        }
        if let Some(defined) = description.values.get(name) {
            return Some(self.define(defined));
        }

        Some(match name {
            _ if description.saves(name) => node.run.lock().saved.get(name)?.clone(),
            "id" => node.id.0.to_string(),
            "replica_id" => node.replica_id(node.id, 0).to_string(),
            "node" => node.id.to_string(),
            "address" => current_address(node.address).to_string(),
            "nodes" => node.size().to_string(),
            _ if NODE_LISTS.contains(&name)
                || (replacement.is_some() && REPLACEMENT_LISTS.contains(&name)) =>
            {
                self.list(name, &description.node.member, &description.node.separator)
            }
            "data" => absolute(&node.data_dir),
            "files" => absolute(&node.files()),
            "shared" => absolute(&node.shared()),
            "trace" => absolute(&node.trace),
            "failpoints" => absolute(node.failpoints.as_ref()?),
            "listen_address" => current_address(node.listen_address).to_string(),
            "seed" => node.seed.to_string(),
            "joins" => node.joins.to_string(),
            "bug" => settings.bug.clone().unwrap_or_default(),
            "heartbeat_ms" => settings.heartbeat_ms.to_string(),
            "election_ms" => settings.election_ms.to_string(),
            "snapshot_entries" => settings.snapshot_entries.to_string(),
            "pre_vote" => settings.pre_vote?.to_string(),
            "check_quorum" => settings.check_quorum?.to_string(),
            "unsafe_no_fsync" => settings.unsafe_no_fsync.to_string(),
            "local_reads" => (settings.reads == Reads::Serializable).to_string(),
            "lease_reads" => (settings.reads == Reads::Lease).to_string(),
            _ => return file.value(name, node.program.as_ref()),
        })
    }

    fn define(&self, defined: &Defined) -> String {
        match defined {
            Defined::Text(text) => self.fill(text),
            Defined::If { r#if, then } if self.holds(r#if) => self.fill(then),
            Defined::If { .. } => String::new(),
            Defined::Each { each, of, separator } => {
                self.list(of.as_deref().unwrap_or("members"), each, separator.as_deref().unwrap_or(","))
            }
            Defined::First(all) => {
                all.iter().map(|one| self.define(one)).find(|text| !text.is_empty()).unwrap_or_default()
            }
        }
    }

    /// Fills `each` for the nodes of a list, and joins the texts that are not empty.
    fn list(&self, list: &str, each: &str, separator: &str) -> String {
        let topology = &self.node.topology;
        let mut listed =
            topology.named(list).map_or_else(|| topology.peers(self.node.id), |group| group.nodes.clone());
        match list {
            "others" => listed.retain(|id| *id != self.node.id),
            "earlier" => listed.retain(|id| *id < self.node.id),
            "first" => listed.truncate(1),
            _ if REPLACEMENT_LISTS.contains(&list) && topology.named(list).is_none() => {
                listed = self.replacement.into_iter().flat_map(|it| nodes_of(it, list)).copied().collect();
            }
            _ => {}
        }
        let mut texts = Vec::new();
        for &(id, address) in &self.node.members {
            if !listed.contains(&id) {
                continue;
            }
            let own = [self.own, &of_node("", id, address, self.node.replica_id(id, 0))].concat();
            let text = Placeholders { own: &own, ..*self }.fill(each);
            if !text.is_empty() {
                texts.push(text);
            }
        }
        texts.join(separator)
    }
}

/// The placeholders that name a node, each with this prefix.
pub(super) fn of_node(prefix: &str, id: NodeId, address: Ipv4Addr, replica_id: u64) -> Vec<(String, String)> {
    let values = [
        ("replica_id", replica_id.to_string()),
        ("id", id.0.to_string()),
        ("node", id.to_string()),
        ("address", current_address(address).to_string()),
    ];
    values.map(|(name, value)| (format!("{prefix}{name}"), value)).into()
}
