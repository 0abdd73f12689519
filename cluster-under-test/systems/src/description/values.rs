//! The values of the placeholders in a description file, for one node.

use std::path::Path;

use super::text::{fill, names};
use super::{CommandArgument, DescriptionFile};
use crate::NodeSpec;
use crate::node::settings::Settings;

/// The placeholders that are valid in `[node]`.
pub(crate) fn node_placeholders() -> Vec<&'static str> {
    let settings = ["heartbeat_ms", "election_ms", "snapshot_entries", "pre_vote", "check_quorum"];
    [CLIENT_PLACEHOLDERS, &["first", "data", "trace", "seed"], &settings].concat()
}
/// The placeholders that are valid in the command and the environment of a client program.
pub(crate) const CLIENT_PLACEHOLDERS: &[&str] = &[
    "id", "node", "address", "nodes", "members", "others", "earlier", "files", "here", "root", "program",
    "version",
];
/// The placeholders that are valid in `client.lines.examples`.
pub(crate) const EXAMPLE_PLACEHOLDERS: &[&str] = &["address", "port", "here", "root", "program", "version"];
/// The placeholders that are valid in `node.member`.
pub(crate) const MEMBER_PLACEHOLDERS: &[&str] = &["id", "node", "address"];

/// Returns the absolute form of a path. Nodes and client programs need absolute paths, because they run in a different
/// working directory than the harness.
fn absolute(path: &Path) -> String {
    std::path::absolute(path).expect("the path is not empty").display().to_string()
}

/// The data from which the value of every placeholder is derived.
#[derive(Clone, Copy)]
pub(crate) struct Placeholders<'a> {
    pub(crate) file: &'a DescriptionFile,
    pub(crate) node: &'a NodeSpec,
    /// The settings of the nodes. `None` for a client program, whose command cannot contain placeholders for settings.
    pub(crate) settings: Option<&'a Settings>,
}

impl Placeholders<'_> {
    /// Replaces every placeholder in the text.
    pub(crate) fn fill(&self, text: &str) -> String {
        fill(text, |name| self.get(name))
    }

    /// Replaces the placeholders in the arguments of a command. A group of arguments is omitted if one of its
    /// placeholders is empty.
    pub(crate) fn arguments(&self, command: &[CommandArgument]) -> Vec<String> {
        let mut filled = Vec::new();
        for argument in command {
            let is_empty = |name: &str| self.get(name).is_some_and(|value| value.is_empty());
            let is_omitted = match argument {
                CommandArgument::One(_) => false,
                CommandArgument::Group(texts) => texts.iter().flat_map(|text| names(text)).any(is_empty),
            };
            if !is_omitted {
                filled.extend(argument.texts().iter().map(|text| self.fill(text)));
            }
        }
        filled
    }

    fn get(&self, name: &str) -> Option<String> {
        let Self { file, node, settings } = *self;
        Some(match name {
            "id" => node.id.0.to_string(),
            "node" => node.id.to_string(),
            "address" => node.address.to_string(),
            "nodes" => node.members.len().to_string(),
            "members" => self.list(|_| true),
            "others" => self.list(|id| id != node.id.0),
            "earlier" => self.list(|id| id < node.id.0),
            "first" => self.list(|id| id == 1),
            "data" => absolute(&node.data_dir),
            "files" => absolute(&node.files()),
            "trace" => absolute(&node.trace),
            "seed" => node.seed.to_string(),
            "heartbeat_ms" => settings?.heartbeat_ms.to_string(),
            "election_ms" => settings?.election_ms.to_string(),
            "snapshot_entries" => settings?.snapshot_entries.to_string(),
            "pre_vote" => settings?.pre_vote?.to_string(),
            "check_quorum" => settings?.check_quorum?.to_string(),
            _ if file.description.parameters.contains_key(name) => {
                settings?.parameters.resolve(&file.description.parameters, name, node.members.len())?
            }
            _ => return file.value(name, node.program.as_ref()),
        })
    }

    /// Returns the list of nodes whose numbers satisfy the condition, in the format that the description file
    /// specifies.
    fn list(&self, includes: impl Fn(u16) -> bool) -> String {
        let entries = self.node.members.iter().filter(|(id, _)| includes(id.0)).map(|(id, address)| {
            fill(&self.file.description.node.member, |name| match name {
                "id" => Some(id.0.to_string()),
                "node" => Some(id.to_string()),
                "address" => Some(address.to_string()),
                _ => None,
            })
        });
        entries.collect::<Vec<_>>().join(&self.file.description.node.separator)
    }
}
