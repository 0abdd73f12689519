//! The fields of a description file. The user manual for description files is `docs/own-system.md`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checkers::KnownLimit;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::names::{NAME_BYTES_MAX, is_plain_name};
use crate::node::package::Package;
use crate::node::parameters::{Parameter, Parameters};
use crate::node::settings::{Settings, TIMEOUT_MAX_MS};
use crate::protocol::redis::RedisOptions;
use crate::shell;
use http_kv::HttpKvOptions;
use leader::{LeaderTable, pattern};
use lines::LinesOptions;
use log::LogTable;
use prepare::Prepare;
use values::{CLIENT_PLACEHOLDERS, EXAMPLE_PLACEHOLDERS, MEMBER_PLACEHOLDERS, node_placeholders};

pub(crate) mod bundled;
pub(crate) mod http_kv;
pub(crate) mod leader;
pub(crate) mod lines;
mod log;
mod prepare;
mod programs;
mod status;
mod text;
pub(crate) mod values;

pub(crate) use text::{fill, unknown};

/// The path and the contents of a description file. The plan of a run contains the description, so that the run can be
/// checked and replayed without the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DescriptionFile {
    /// The absolute path of the description file. Relative paths in the description are relative to the directory of
    /// this file. The path of a bundled description is relative to `examples/`.
    pub path: PathBuf,
    /// The contents of the file.
    pub description: Description,
}

/// The description of a system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Description {
    /// The name of the system in reports and run directories.
    pub name: String,
    /// A description of the system in one line.
    pub about: String,
    /// The version of the system in reports. The default version consists of the first digits of the program's SHA-256.
    pub version: Option<String>,
    /// The versions that can be downloaded, beginning with the default version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub download: Vec<Package>,
    /// The defaults of options of a run.
    pub defaults: Option<RunDefaults>,
    /// The settings that the user sets with `--param`. The name of each parameter is a placeholder in `[node]`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: Parameters,
    /// How a node is started.
    pub node: NodeTable,
    /// The default settings of the nodes, which command-line options override.
    #[serde(default)]
    pub settings: NodeSettings,
    /// Where the leader can be observed. Without the table `[leader]`, faults cannot target the leader, and the
    /// checkers that need data about leaders are skipped.
    pub leader: Option<LeaderTable>,
    /// How the operations in the system's own log are listed.
    pub log: Option<LogTable>,
    /// The faults that the harness never injects, because the system cannot recover from them without an operator. Each
    /// key is the name of a fault, and its value is the reason for the exclusion.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded_faults: BTreeMap<String, String>,
    /// The conditions under which the system is known not to serve clients, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub known_limits: BTreeMap<KnownLimit, String>,
    /// How clients send operations to a node.
    pub client: Protocol,
}

/// How a node is started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [node]")]
pub struct NodeTable {
    /// The program and its arguments.
    pub command: Vec<CommandArgument>,
    /// The environment variables of the node, in addition to `PATH`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Files that the harness writes before each start of the node. Each key is the path of a file, and its value is
    /// the contents of the file.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, String>,
    /// Commands that create the data of the node before it starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prepare: Vec<Prepare>,
    /// The format of one node in a list of nodes.
    #[serde(default = "default_member")]
    pub member: String,
    /// The separator between two nodes in a list.
    #[serde(default = "default_separator")]
    pub separator: String,
    /// Whether the harness, like a service manager, restarts a node that exits by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
    /// A pattern for the line that the node logs when one of its threads panics. The default recognizes the panics of Rust
    /// and Go, and uncaught exceptions in threads of Java and Python.
    pub panic: Option<String>,
    /// The time limit for the boot, in seconds. The boot fails if a node does not serve clients within this time.
    #[serde(default = "default_boot_limit_s")]
    pub boot_limit_s: u64,
}

/// The defaults of options of a run, which the command line and scenarios override.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [defaults]")]
pub struct RunDefaults {
    /// The default of `--workload`.
    pub workload: Option<String>,
    /// The default of `--time-limit`.
    pub time_limit_s: Option<u64>,
    /// The default of `--recovery-limit`.
    pub recovery_limit_s: Option<u64>,
}

/// An argument of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "an argument must be a string, or a list of strings such as [\"--join\", \"{earlier}\"]"
)]
pub enum CommandArgument {
    /// A single argument.
    One(String),
    /// Several arguments, which are all omitted if one of their placeholders is empty. For example,
    /// `["--join", "{earlier}"]` is omitted for the first node.
    Group(Vec<String>),
}

/// The default settings of the nodes. The command line can change a setting only if `[node]` contains the placeholder
/// of this setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "the table [settings]")]
pub struct NodeSettings {
    /// The default of `--heartbeat`.
    pub heartbeat_ms: Option<u64>,
    /// The default of `--election-timeout`. The durations of faults are multiples of the election timeout.
    pub election_ms: Option<u64>,
    /// The time within which a connected majority serves clients again after a fault begins, in milliseconds. The default
    /// is 12 election timeouts.
    pub failover_ms: Option<u64>,
    /// The default of `--snapshot-entries`.
    pub snapshot_entries: Option<u64>,
    /// The default of `--pre-vote`.
    pub pre_vote: Option<bool>,
    /// The default of `--check-quorum`.
    pub check_quorum: Option<bool>,
}

/// The protocol of the clients. To add a protocol, add a variant to `Protocol`. The compiler then reports each `match`
/// that needs a new arm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Protocol {
    /// The JSON gateway of etcd's v3 API.
    EtcdV3 {
        /// The client port of each node.
        port: u16,
    },
    /// ZooKeeper's client protocol.
    #[serde(rename = "zookeeper")]
    ZooKeeper {
        /// The client port of each node.
        port: u16,
    },
    /// One HTTP request for each read and each write of a key.
    HttpKv(HttpKvOptions),
    /// Redis's protocol. Clients connect to the nodes directly, without Sentinel.
    Redis(RedisOptions),
    /// A client program that the user provides. For each operation, the client program reads one line of JSON and
    /// writes one line of JSON.
    Lines(LinesOptions),
}

fn default_member() -> String {
    "{address}".to_owned()
}

fn default_separator() -> String {
    ",".to_owned()
}

fn default_boot_limit_s() -> u64 {
    30
}

/// The maximum of `boot_limit_s`: one hour.
const BOOT_LIMIT_MAX_S: u64 = 3600;

impl DescriptionFile {
    /// Returns whether the description passes this setting to the nodes.
    pub fn passes(&self, setting: &str) -> bool {
        self.description.uses_placeholder(setting)
    }

    /// Reads a description file.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or its contents are invalid. The error message names the file and the invalid
    /// field.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        let file = Self::parse(path, &crate::file::read(path)?)?;
        // The path of the description file must be absolute, because nodes are started in other directories.
        Ok(Self { path: path.canonicalize().map_err(|error| Error::io("find", path, &error))?, ..file })
    }

    /// Parses and checks the text of the description file at `path`.
    pub(crate) fn parse(path: &Path, text: &str) -> Result<Self> {
        let shown = path.display();
        let manual = "docs/own-system.md describes every field and has a complete example";
        let description: Description = toml::from_str(text).map_err(|error| {
            Error::usage(format!("{shown}: {}", error.to_string().trim_end())).help(manual)
        })?;
        description.check().map_err(|problem| Error::usage(format!("{shown}: {problem}")).help(manual))?;
        Ok(Self { path: path.to_owned(), description })
    }

    /// Returns whether this description is identical to one that is bundled with this build of the harness.
    pub fn is_bundled(&self) -> bool {
        bundled::DESCRIPTIONS.contains(self)
    }

    /// Returns the value of `--system` that selects this description.
    pub fn selector(&self) -> String {
        if self.path.is_relative() { self.description.name.clone() } else { shell::quoted(&self.path) }
    }

    /// Returns the directory of the description file. Relative paths in the description are relative to this directory.
    pub(crate) fn directory(&self) -> Result<PathBuf> {
        let parent = self.path.parent().unwrap_or(&self.path);
        Ok(if parent.is_relative() { bundled::directory()?.join(parent) } else { parent.to_owned() })
    }

    /// Lists the programs that a run executes and the files that the run writes, as text for the user. `program` is the
    /// program of the nodes.
    pub fn commands(&self, program: &Path) -> Vec<String> {
        let NodeTable { command, env, files, .. } = &self.description.node;
        let arguments = |command: &[CommandArgument]| {
            let texts = words(command).map(shell::quoted);
            texts.skip(1).map(|text| format!(" {text}")).collect::<String>()
        };
        let variable =
            |(name, text)| format!("  with the environment variable {name}={}", shell::quoted(text));
        let downloads = self.description.download.iter();
        let mut commands: Vec<_> =
            downloads.map(|package| format!("harness may download from {}", package.source())).collect();
        let mut first = shell::quoted(program);
        if !self.description.download.is_empty() {
            commands.push(format!("{{program}} is {first}"));
            first = words(command).next().map(shell::quoted).unwrap_or_default();
        }
        commands.push(format!("each node runs {first}{}", arguments(command)));
        commands.extend(env.iter().map(variable));
        commands.extend(files.keys().map(|path| format!("  after writing the file {}", shell::quoted(path))));
        if let Protocol::Lines(LinesOptions { command, env, .. }) = &self.description.client {
            let program = words(command).next().map(shell::quoted).unwrap_or_default();
            commands.push(format!("clients run {program}{}", arguments(command)));
            commands.extend(env.iter().map(variable));
        }
        commands.extend(self.description.tools().map(|(field, command)| {
            format!("{field} runs {}", words(command).map(shell::quoted).collect::<Vec<_>>().join(" "))
        }));
        commands
    }
}

impl Description {
    /// Checks the description. An error message begins with the name of the invalid field.
    pub(crate) fn check(&self) -> Result<(), String> {
        check_directory_name("name", &self.name)?;

        if let Some(version) = &self.version {
            check_directory_name("version", version)?;
            if !self.download.is_empty() {
                return Err(
                    "version: remove this field, because each table [[download]] has a version".to_owned()
                );
            }
        }
        self.download.iter().try_for_each(Package::check).map_err(|problem| format!("download.{problem}"))?;
        let boot_limit_s = self.node.boot_limit_s;
        if !(1..=BOOT_LIMIT_MAX_S).contains(&boot_limit_s) {
            return Err(format!(
                "node.boot_limit_s: {boot_limit_s} is out of range; use 1 to {BOOT_LIMIT_MAX_S} seconds"
            ));
        }
        let NodeTable { command, env, files, member, .. } = &self.node;
        self.check_parameters()?;
        let parameters = self.parameters.keys().map(String::as_str);
        let placeholders = node_placeholders().into_iter().chain(parameters).collect::<Vec<_>>();
        check_command("node.command", command, &placeholders)?;
        let texts = env.iter().map(|(name, text)| (format!("node.env.{name}"), text));
        let contents = files.iter().map(|(path, text)| (format!("node.files.{path:?}"), text));
        let paths = files.keys().map(|path| ("node.files".to_owned(), path));
        for (field, text) in texts.chain(contents).chain(paths) {
            check_placeholders(&field, text, &placeholders)?;
        }
        for Prepare { command, creates, .. } in &self.node.prepare {
            check_command("node.prepare.command", command, &placeholders)?;
            check_placeholders("node.prepare.creates", creates, &placeholders)?;
        }
        if let Some(LogTable { command }) = &self.log {
            check_command("log.command", command, &[CLIENT_PLACEHOLDERS, &["data"]].concat())?;
        }
        check_placeholders("node.member", member, MEMBER_PLACEHOLDERS)?;
        if let Some(leader) = &self.leader {
            leader.compile()?;
            if self.uses_placeholder("trace") {
                return Err(
                    "leader: remove this table, or remove {trace} from [node]: the trace file already reports the leader"
                        .to_owned(),
                );
            }
        }
        for (fault, reason) in &self.excluded_faults {
            nemesis::faults::find(fault).map_err(|error| format!("excluded_faults: {error}"))?;
            if reason.trim().is_empty() {
                return Err(format!(
                    "excluded_faults.{fault}: the reason is empty; write why the system cannot recover from this fault"
                ));
            }
        }
        if self.known_limits.values().any(|reason| reason.trim().is_empty()) {
            return Err(
                "known_limits: a reason is empty; write why the system does not serve clients".to_owned()
            );
        }
        if self.settings.failover_ms.is_some_and(|time_ms| !(1..=TIMEOUT_MAX_MS).contains(&time_ms)) {
            return Err(format!("settings.failover_ms: use 1 to {TIMEOUT_MAX_MS} milliseconds"));
        }
        self.node.panic.iter().try_for_each(|text| pattern("node.panic", text).map(drop))?;
        match &self.client {
            Protocol::EtcdV3 { .. } | Protocol::ZooKeeper { .. } | Protocol::Redis(_) => Ok(()),
            Protocol::HttpKv(options) => options.compile().map(|_| ()),
            Protocol::Lines(options) => {
                for (name, text) in &options.env {
                    check_placeholders(&format!("client.lines.env.{name}"), text, CLIENT_PLACEHOLDERS)?;
                }
                for text in &options.examples {
                    check_placeholders("client.lines.examples", text, EXAMPLE_PLACEHOLDERS)?;
                }
                check_command("client.lines.command", &options.command, CLIENT_PLACEHOLDERS)
            }
        }
    }

    fn check_parameters(&self) -> Result<(), String> {
        for (name, Parameter { values, default, .. }) in &self.parameters {
            if node_placeholders().contains(&name.as_str()) {
                return Err(format!(
                    "parameters.{name}: {{{name}}} is a built-in placeholder; choose another name"
                ));
            }
            if !self.uses_placeholder(name) {
                return Err(format!(
                    "parameters.{name}: the nodes do not get this parameter; name it with lowercase letters and `_`, \
                     and add its placeholder to node.command, node.env or node.files"
                ));
            }
            if values.resolve(default, usize::MAX).is_none() {
                return Err(format!("parameters.{name}.default: choose {values}"));
            }
        }
        Ok(())
    }

    /// Returns the commands that prepare the data of a node or read its log, with the names of their fields.
    pub(crate) fn tools(&self) -> impl Iterator<Item = (&'static str, &[CommandArgument])> {
        let prepare = self.node.prepare.iter().map(|prepare| ("node.prepare.command", &prepare.command[..]));
        prepare.chain(self.log.iter().map(|log| ("log.command", &log.command[..])))
    }

    /// Returns whether the commands, the environment or the files of a node contain this placeholder.
    pub(crate) fn uses_placeholder(&self, name: &str) -> bool {
        let prepare = self.node.prepare.iter().flat_map(|prepare| &prepare.command);
        let arguments = self.node.command.iter().chain(prepare).flat_map(CommandArgument::texts);
        let others = self.node.env.values().chain(self.node.files.values());
        arguments.chain(others).any(|text| text::names(text).any(|used| used == name))
    }

    /// Returns the default settings of the nodes, which command-line options override. PreVote and CheckQuorum are
    /// unknown unless the description states them or passes them to the nodes.
    pub(crate) fn default_settings(&self) -> Settings {
        let defaults = Settings::default();
        let set = &self.settings;
        Settings {
            heartbeat_ms: set.heartbeat_ms.unwrap_or(defaults.heartbeat_ms),
            election_ms: set.election_ms.unwrap_or(defaults.election_ms),
            snapshot_entries: set.snapshot_entries.unwrap_or(defaults.snapshot_entries),
            pre_vote: set.pre_vote.or(defaults.pre_vote.filter(|_| self.uses_placeholder("pre_vote"))),
            check_quorum: set
                .check_quorum
                .or(defaults.check_quorum.filter(|_| self.uses_placeholder("check_quorum"))),
            ..defaults
        }
    }
}

impl CommandArgument {
    pub(crate) fn texts(&self) -> &[String] {
        match self {
            Self::One(text) => std::slice::from_ref(text),
            Self::Group(texts) => texts,
        }
    }
}

fn words(command: &[CommandArgument]) -> impl Iterator<Item = &String> {
    command.iter().flat_map(CommandArgument::texts)
}

fn check_directory_name(field: &str, name: &str) -> Result<(), String> {
    if is_plain_name(name) {
        return Ok(());
    }
    Err(format!(
        "{field}: `{name}` cannot be part of a directory name; use at most {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`, \
         and begin with a letter or a digit"
    ))
}

fn check_command(field: &str, command: &[CommandArgument], placeholders: &[&str]) -> Result<(), String> {
    if !matches!(command, [CommandArgument::One(program), ..] if !program.is_empty()) {
        return Err(format!(
            "{field}: the first element must be the program, as a string: [\"./server\", \"--id\", \"{{id}}\"]"
        ));
    }
    words(command).try_for_each(|text| check_placeholders(field, text, placeholders))
}

fn check_placeholders(field: &str, text: &str, placeholders: &[&str]) -> Result<(), String> {
    text::unknown(text, placeholders).map_or(Ok(()), |problem| Err(format!("{field}: {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        name = "mine"
        about = "my store"

        [node]
        command = ["sh", "--id", "{id}", ["--join", "{earlier}"]]

        [client.http-kv]
        port = 8080
    "#;

    fn read(text: &str) -> Result<DescriptionFile> {
        static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let number = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let path = std::env::temp_dir().join(format!("description-{}-{number}.toml", std::process::id()));
        std::fs::write(&path, text).expect("a temporary file");
        let read = DescriptionFile::read(&path);
        std::fs::remove_file(path).expect("the test created it");
        read
    }

    #[test]
    fn a_description_is_the_same_after_it_was_saved_in_a_plan() {
        let file = read(GOOD).expect("the description is valid");
        let plan = serde_json::to_string(&file).expect("a description has string keys only");
        assert_eq!(
            serde_json::from_str::<DescriptionFile>(&plan).expect("a saved description can be read"),
            file
        );
        let program = file.program(None).expect("a shell is on PATH");
        assert!(program.path.ends_with("sh") && program.sha256.starts_with(&program.version), "{program:?}");
        assert!(
            file.description.uses_placeholder("earlier") && !file.description.uses_placeholder("pre_vote")
        );
    }

    #[test]
    fn the_manual_contains_the_example_file() {
        let manual = include_str!("../../../../docs/own-system.md");
        let example = include_str!("../../../../examples/dqlite/dqlite.toml");
        assert!(manual.contains(example));
        let description: Description = toml::from_str(example).expect("the example can be parsed");
        description.check().expect("the example is valid");
    }

    #[test]
    fn errors_name_the_file_and_the_field() {
        let check = |from: &str, to: &str, expected: &[&str]| {
            assert!(GOOD.contains(from), "{from}");
            let error = read(&GOOD.replace(from, to)).expect_err(to);
            for text in expected.iter().chain(&["description-"]) {
                assert!(error.message.contains(text), "missing `{text}` in {error}");
            }
            assert!(error.help.is_some_and(|help| help.contains("docs/own-system.md")));
        };
        check("about =", "abuot =", &["abuot", "about"]);
        check("port = 8080", "prt = 8080", &["prt"]);
        check("port = 8080", "port = 8080\nabsnt = 'x'", &["absnt"]);
        check("port = 8080", "port = '8080'", &["port = '8080'", "u16"]);
        let declare =
            |name| format!("[parameters.{name}]\nabout = ''\nvalues = 'nodes'\ndefault = 0\n[node]");
        check("[node]", &declare("id"), &["parameters.id", "built-in placeholder"]);
        check("[node]", &declare("w"), &["parameters.w", "do not get"]);
        check("[node]", &(declare("w") + "\nenv.W = '{w}'"), &["parameters.w.default", "majority"]);
        check("http-kv", "http-k", &["http-k", "etcd-v3", "lines"]);
        check("{id}", "{idd}", &["node.command", "{idd}", "{id}"]);
        check(r#"["sh", "#, r#"[["sh"], "#, &["node.command", "first element must be the program"]);
        check("\"mine\"", "\"../mine\"", &["name", "directory name"]);
        check("\"--id\"", "5", &["an argument must be a string"]);
        check("port = 8080", "port = 8080\nabsent = '('", &["client.http-kv.absent"]);
        check("[node]", "[log]\ncommand = []\n[node]", &["log.command", "first element"]);
        check(
            "[client",
            "[[node.prepare]]\ncommand = ['a']\ncreates = '{dta}'\n[client",
            &["node.prepare.creates"],
        );
        check("[node]", "[excluded_faults]\nwip = 'x'\n[node]", &["excluded_faults", "wip", "wipe"]);
        check("[node]", "[excluded_faults]\nwipe = ''\n[node]", &["excluded_faults.wipe", "reason"]);
    }

    #[test]
    fn a_leader_table_and_a_trace_file_exclude_each_other() {
        let leader = "[leader]\nterm = '(1)'\nleader = 'a'\nfollower = 'b'\n";
        assert!(read(&format!("{GOOD}\n{leader}")).is_ok());
        let both = GOOD.replace("{id}", "{trace}") + leader;
        assert!(read(&both).expect_err("both report the leader").message.contains("remove {trace}"));
    }

    #[test]
    fn an_error_names_a_program_that_does_not_exist() {
        let file = read(&GOOD.replace("\"sh\"", "\"./nowhere/server\"")).expect("the description is valid");
        let error = file.program(None).expect_err("the program does not exist");
        assert!(error.message.contains("program `./nowhere/server` not found"), "{error}");
    }
}
