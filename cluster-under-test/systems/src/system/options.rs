//! Checks that a system supports the options of a run.

use crate::description::values::Placeholders;
use crate::description::{Protocol, bundled};
use crate::error::{Error, Result};
use crate::node::program::Program;
use crate::node::settings::{Reads, Settings};
use crate::parameters::{Assignments, Parameter};
use crate::system::System;
use crate::{NodeSpec, names};
use evidence::history::NodeId;
use std::path::Path;

impl System {
    /// Rejects an option whose value would not reach the nodes or the clients.
    fn check_settings(&self, requested: &Settings) -> Result<()> {
        let defaults = &self.default_settings;
        let client = &self.client;
        let options = [
            ("--heartbeat", "heartbeat_ms", requested.heartbeat_ms != defaults.heartbeat_ms),
            ("--election-timeout", "election_ms", requested.election_ms != defaults.election_ms),
            (
                "--snapshot-entries",
                "snapshot_entries",
                requested.snapshot_entries != defaults.snapshot_entries,
            ),
            ("--pre-vote", "pre_vote", requested.pre_vote != defaults.pre_vote),
            ("--check-quorum", "check_quorum", requested.check_quorum != defaults.check_quorum),
            ("--unsafe-no-fsync", "unsafe_no_fsync", requested.unsafe_no_fsync),
            ("--reads", "lease_reads", ![defaults.reads, Reads::Serializable].contains(&requested.reads)),
        ];

        let system = &self.name;
        let file = self.file.path.display();
        if let Some((option, name, _)) =
            options.into_iter().find(|(_, name, is_set)| *is_set && !self.passes(name))
        {
            return Err(Error::usage(format!("{option}: {file} does not pass this setting to the nodes"))
                .help(format!(
                    "if {system} has the setting, add {{{name}}} to node.command, node.env or node.files; \
                 otherwise omit the option, and state a fixed value under [settings]"
                )));
        }

        let has_local_reads = match client {
            Protocol::HttpKv(store) | Protocol::Grpc(store) => store.local_read.is_some(),
            Protocol::Lines(_) => self.passes("local_reads"),
            _ => true,
        };
        if requested.reads == Reads::Serializable && !has_local_reads {
            return Err(Error::usage(format!("--reads serializable: {system} has only one kind of read"))
                .help(
                    "add `local_read` to the client's table, or pass {local_reads} to the client program",
                ));
        }

        if requested.bug.is_some() && !self.passes("bug") {
            return Err(Error::usage(format!("--bug: {system} has no planted bugs; only raft-kv has them")));
        }
        Ok(())
    }

    /// Returns the message of the first requirement that a cluster with these settings does not meet.
    fn unmet(&self, nodes: u16, program: Option<&Program>, settings: &Settings) -> Option<&String> {
        let members = (1..=nodes).map(|id| (NodeId(id), [0; 4].into())).collect();
        let node = NodeSpec {
            program: program.cloned(),
            settings: settings.clone(),
            ..NodeSpec::new(NodeId(1), members, Path::new("."))
        };
        let mut requirements = self.requires.iter();
        requirements
            .find(|(condition, _)| !Placeholders::new(&self.file, &node).holds(condition))
            .map(|(_, message)| message)
    }

    /// Rejects settings that the system does not support, and a description whose programs are missing.
    ///
    /// # Errors
    ///
    /// Returns a usage error that names the option or the field.
    pub fn check(&self, nodes: u16, program: Option<&Program>, settings: &Settings) -> Result<()> {
        self.check_settings(settings)?;
        if let Some(message) = self.unmet(nodes, program, settings) {
            return Err(Error::usage(format!("{}: {message}", self.name)));
        }
        if self.is_built_in || program.is_some_and(Program::is_placeholder) {
            return Ok(());
        }
        if self.file.path.is_relative() {
            bundled::write()?;
        }
        for (name, group) in &self.further {
            let within = |error: Error| error.within(format!("the group {name}"));
            if group.node.image.is_some() {
                group.file.program_path().map_err(within)?;
            }
            group.check_programs(program, settings).map_err(within)?;
        }
        self.check_programs(program, settings)
    }

    fn check_programs(&self, program: Option<&Program>, settings: &Settings) -> Result<()> {
        let description = &self.file.description;
        let is_replaced = description.node.image.is_some()
            || (description.download.is_empty() && description.program.is_none());

        let mut commands = Vec::new();
        if !is_replaced {
            commands.push(("node.command".to_owned(), &description.node.command[..]));
        }
        if let Protocol::Lines(options) = &description.client {
            commands.push(("client.lines.command".to_owned(), &options.command[..]));
        }
        if description.node.image.is_none() {
            commands.extend(description.tools());
        }
        commands.extend(description.workload_commands());

        for (field, command) in commands {
            let node = NodeSpec {
                program: program.cloned(),
                settings: settings.clone(),
                ..NodeSpec::new(NodeId(1), Vec::new(), Path::new("."))
            };
            let found = Placeholders::new(&self.file, &node).program(&field, command);

            // Not every version of a downloaded system has all tools. An action that lacks one fails when it
            // is needed.
            if description.download.is_empty() || !description.is_action(command) {
                found?;
            }
        }

        Ok(())
    }
}

impl Assignments {
    /// Checks the values for a cluster of this system and size.
    ///
    /// # Errors
    ///
    /// Returns a usage error if the system lacks a parameter or does not accept its value.
    pub fn check(&self, system: &System, nodes: u16) -> Result<()> {
        for (name, value) in &self.over(&Self::defaults(&system.parameters)).0 {
            let option = format!("--param {name}={}", value.0);
            let Some(Parameter { values, .. }) = system.parameters.get(name) else {
                let known = system.parameters.keys().map(String::as_str);
                let selector = system.file.selector();
                let list = format!("harness list parameters --system {selector}");
                let message = format!("{option}: {} has no parameter `{name}`", system.name);
                return Err(Error { message, ..names::unknown("parameter", name, known, &list) });
            };
            if values.resolve(value, nodes.into()).is_none() {
                return Err(Error::usage(format!("{option}: choose {values}")));
            }
        }
        Ok(())
    }
}
