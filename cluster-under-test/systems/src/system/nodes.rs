//! Starts the nodes and the clients of a system.

use crate::description::expected_errors::{ExpectingErrors, is_expected};
use crate::description::http_kv::HttpKv;
use crate::description::lines::{LinesClient, LinesOptions};
use crate::description::values::Placeholders;
use crate::description::{CommandArgument, MAIN_PROCESS, Protocol, fill};
use crate::error::{Error, Result};
use crate::node::program::Program;
use crate::node::write_file;
use crate::protocol::etcd::{self as gateway, EtcdGateway};
use crate::protocol::operations::is_listed;
use crate::protocol::redis::{self as redis, RedisClient};
use crate::{Client, ClientOptions, NodeSpec, System};
use evidence::history::{Object, OpKind};
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

impl System {
    /// Returns the program of a node, if `main` is that of the main group. Another group has its own image,
    /// or none.
    ///
    /// # Errors
    ///
    /// Fails if that image cannot be unpacked.
    pub fn program_of(&self, node: &NodeSpec, main: Option<&Program>) -> Result<Option<Program>> {
        let own = self.of_node(node);
        match &own.node.image {
            image if *image == self.node.image => Ok(main.cloned()),
            Some(_) => own.file.program(None).map(Some),
            None => Ok(main.map(|main| Program { image: None, ..main.clone() })),
        }
    }

    /// Writes the files that the node reads when it starts, and returns the name and the command of each of
    /// its processes, beginning with the main process. The caller sets up the network, and redirects the
    /// output of the processes.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written. The error names this file.
    pub fn launch(&self, node: &NodeSpec) -> io::Result<Vec<(String, Command)>> {
        let values = Placeholders::new(&self.file, node);
        let directory = values.working_directory();
        let table = &self.node;
        std::fs::create_dir_all(node.files())?;
        crate::node::create_directory(&directory)?;
        // A wipe has removed this directory, but a node expects it as at its first start.
        crate::node::create_directory(&node.data_dir)?;
        if self.passes("shared") {
            std::fs::create_dir_all(node.shared())?;
        }
        // `join` does not change an absolute path, such as a path that begins with `{data}`.
        let files = table.files.iter().map(|(name, text)| (node.files().join(values.fill(name)), text));
        let initial =
            table.initial_files.iter().map(|(name, text)| (directory.join(values.fill(name)), text));
        for (path, text) in files.chain(initial.filter(|(path, _)| !path.exists())) {
            write_file(&path, &values.fill(text))?;
        }
        let mut commands = vec![(MAIN_PROCESS.to_owned(), values.prepared(values.node_command()?)?)];
        for (name, process) in &self.processes {
            let mut command = values.command(&format!("processes.{name}.command"), &process.command)?;
            command.envs(process.env.iter().map(|(name, text)| (name, values.fill(text))));
            commands.push((name.clone(), command));
        }

        Ok(commands)
    }

    /// Returns the command of this node with its placeholders filled in, as a person would type it.
    pub fn command_line(&self, node: &NodeSpec) -> Option<String> {
        // For an image, the real command only enters the container.
        if self.node.image.is_some() {
            return None;
        }

        let command = Placeholders::new(&self.file, node).node_command().ok()?;
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        Some(words.map(crate::shell::quoted).collect::<Vec<_>>().join(" "))
    }

    /// Returns the absolute paths of the files to which this node logs. Their names may contain `*`.
    pub fn log_files(&self, node: &NodeSpec) -> Vec<PathBuf> {
        let values = Placeholders::new(&self.file, node);
        let paths = self.node.logs.as_ref().map_or(&[][..], |paths| paths.all());
        paths.iter().map(|path| values.path_on_host(path).components().collect()).collect()
    }

    /// Creates the client of one logical process for this node. The client must not retry operations.
    pub fn client(&'static self, node: &NodeSpec, options: ClientOptions) -> Box<dyn Client> {
        let client: Box<dyn Client> = match &self.client {
            Protocol::EtcdV3 { port, .. } => {
                Box::new(EtcdGateway::new((node.address, *port).into(), options))
            }
            Protocol::HttpKv(store) | Protocol::Grpc(store) => {
                Box::new(HttpKv::new(&self.file, node, store, options))
            }
            Protocol::Redis(server) => {
                let replicas = server
                    .wait_replicas
                    .as_ref()
                    .and_then(|text| Placeholders::new(&self.file, node).fill(text).parse().ok());
                let mut client = RedisClient::new(node.clone(), server, replicas.unwrap_or(0), options);
                if let Some(pattern) = &self.expected_errors {
                    client.is_expected_error = Box::new(|error| is_expected(pattern, error));
                }
                Box::new(client)
            }
            Protocol::Lines(lines) => {
                let node = node.clone();
                Box::new(LinesClient::new(
                    node.address,
                    Box::new(move || client_command(Placeholders::new(&self.file, &node), lines)),
                    options,
                ))
            }
        };

        match &self.expected_errors {
            Some(pattern) => Box::new(ExpectingErrors(client, pattern)),
            None => client,
        }
    }

    /// Returns whether the clients of this system support this kind of operation on this object.
    pub fn supports(&self, object: Object, kind: OpKind) -> bool {
        match &self.client {
            Protocol::EtcdV3 { keys_only, .. } => {
                (!keys_only && matches!(kind, OpKind::Watch | OpKind::Renew)) || gateway::supports(kind)
            }
            Protocol::HttpKv(store) | Protocol::Grpc(store) => store.supports(object, kind),
            Protocol::Redis(server) => server.supports(object, kind),
            Protocol::Lines(_) if kind == OpKind::Other => self.workload.is_some(),
            Protocol::Lines(LinesOptions { operations: Some(all), .. }) => is_listed(all, object, kind),
            // Few client programs have deletes, watches or leases, and one with its own workload may not even
            // have registers.
            Protocol::Lines(_) => {
                self.workload.is_none() && !matches!(kind, OpKind::Delete | OpKind::Watch | OpKind::Renew)
            }
        }
    }

    /// Returns shell commands with which a user can try out the node at this address. `program` is the
    /// program of the nodes, because client tools may be installed in the same directory.
    pub fn examples(&self, address: SocketAddr, program: Option<&Program>) -> Vec<String> {
        let value = |name: &str| match name {
            "address" => Some(address.ip().to_string()),
            "port" => Some(address.port().to_string()),
            _ => self.file.value(name, program),
        };
        match &self.client {
            Protocol::EtcdV3 { .. } => gateway::examples(address),
            Protocol::HttpKv(store) | Protocol::Grpc(store) => store.examples(address),
            Protocol::Redis(options) if options.examples.is_empty() => redis::examples(address),
            client => client.examples().iter().map(|text| fill(text, &value)).collect(),
        }
    }
}

/// The command of a client program. Unlike a node, it has the environment of the harness.
fn client_command(
    values: Placeholders<'_>,
    LinesOptions { command, env, .. }: &LinesOptions,
) -> Result<Command> {
    command
        .iter()
        .flat_map(CommandArgument::texts)
        .chain(env.values())
        .try_for_each(|text| values.require(text))
        .map_err(Error::harness)?;
    let mut client = Command::new(values.program("client.lines.command", command)?);
    let log = File::options().append(true).create(true).open(values.node.client_log());
    values.reset_environment(&mut client);
    client
        .args(values.arguments(&command[1..]))
        .envs(env.iter().map(|(name, text)| (name, values.fill(text))));
    client
        .current_dir(values.existing_directory())
        .stderr(log.map_err(|error| Error::file("open", &values.node.client_log(), &error))?);
    Ok(client)
}

#[cfg(test)]
mod tests {
    use crate::description::bundled;
    use crate::resolve;

    #[test]
    fn a_description_cannot_have_the_name_of_a_built_in_system() {
        let mut file = bundled::all().next().expect("an example").clone();
        file.description.name = "raft-kv".to_owned();
        file.path = "/mine.toml".into();
        assert!(
            resolve("raft-kv", Some(&file)).is_err_and(|error| error.message.contains("built-in system"))
        );
    }
}
