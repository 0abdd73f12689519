//! Commands that create the data of a node before the node starts.
//!
//! A shell runs these commands and then replaces itself by the program of the node. So they are processes of
//! the node: they use its network and its logs, faults affect them, and if one of them fails, the node has
//! exited.

use std::io;
use std::process::Command;

use serde::{Deserialize, Serialize};

use super::CommandArgument;
use super::values::Placeholders;
use crate::node::NodeSpec;

/// A command that runs before a start of a node, if its result does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [[node.prepare]]")]
pub(crate) struct Prepare {
    /// The program and its arguments.
    pub command: Vec<CommandArgument>,
    /// A file or directory that the command creates.
    pub creates: String,
    /// The nodes that run the command.
    #[serde(default)]
    pub nodes: Nodes,
}

/// A selection of nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Nodes {
    /// Every node.
    #[default]
    All,
    /// Only the first node of the group.
    First,
    /// Every other node.
    Others,
}

impl Nodes {
    pub(super) fn contain(self, node: &NodeSpec) -> bool {
        let is_first = node.topology.group_of(node.id).is_some_and(|group| group.nodes[0] == node.id);
        self == Self::All || (self == Self::First) == is_first
    }
}

impl Placeholders<'_> {
    /// Returns a command that runs the necessary preparations, and then `start`.
    pub(crate) fn prepared(&self, start: Command) -> io::Result<Command> {
        let mut script = Vec::new();
        for Prepare { command, creates, nodes } in &self.file.description.node.prepare {
            // After an error of a faulty disk, the data may still exist, and must not be replaced.
            if nodes.contain(self.node) && matches!(self.path_on_host(creates).try_exists(), Ok(false)) {
                script.push(words(&self.command("node.prepare.command", command)?));
            }
        }
        if script.is_empty() {
            return Ok(start);
        }
        std::fs::create_dir_all(&self.node.data_dir)?;
        script.push(format!("exec {}", words(&start)));
        let mut shell = self.host_command("node.prepare", &[CommandArgument::One("/bin/sh".to_owned())])?;
        shell.arg("-c").arg(script.join(" && "));
        Ok(shell)
    }
}

fn words(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    // `shell::quoted` writes line breaks in a notation that not every `sh` supports.
    words
        .map(|word| format!("'{}'", word.to_string_lossy().replace('\'', r"'\''")))
        .collect::<Vec<_>>()
        .join(" ")
}
