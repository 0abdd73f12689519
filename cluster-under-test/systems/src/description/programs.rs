//! Finds the programs that a description names, and creates the commands that run them.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use evidence::text::log_lines::printable;

use super::checkout::seen_by_nodes;
use super::pattern::{Pattern, Subject};
use super::text::names;
use super::validate::Template;
use super::values::{Placeholders, absolute};
use super::{CommandArgument, DescriptionFile, Protocol, words};
use crate::error::{Error, Result};
use crate::image::enter::{self, Entry};
use crate::image::{self, Image};
use crate::node::program::{Program, publishable, sha256};

/// The directories with programs in downloaded packages.
const PROGRAM_DIRECTORIES: [&str; 4] = ["usr/bin", "usr/sbin", "bin", "sbin"];
/// In a stepped run, the length of `PATH` is a multiple of this.
const STEPPED_PATH_BYTES: usize = 2048;

impl DescriptionFile {
    /// Returns a program that is not downloaded, with its current SHA-256. If `given` is `None`, the
    /// description specifies the path of the program. Otherwise, `given` is this path.
    ///
    /// # Errors
    ///
    /// Fails if the program does not exist or cannot be read.
    pub(crate) fn program(&self, given: Option<&Path>) -> Result<Program> {
        let description = &self.description;
        let path = match given {
            Some(path) => std::path::absolute(path).map_err(|error| Error::file("find", path, &error))?,
            None => self.program_path()?,
        };
        let path = if description.node.image.is_some() { image::file_of(path) } else { path };
        // Do not resolve symbolic links: the behavior of some programs depends on the name under which they
        // are called.
        let hash = sha256(&path).map_err(|error| Error::usage(error.message))?;
        let mut program = Program { sha256: hash, path, ..Program::default() };

        if description.node.image.is_some() {
            program.image = Some(Image::unpack(&program.path)?.0.id);
        }

        let executed = self.executed_by_shell();
        self.check_scripts(&program.path)?;
        for path in self.further_files(&program).into_iter().chain(executed.clone()) {
            if path != program.path
                && let Ok(hash) = sha256(&path)
            {
                let digest = publishable(&path, &hash).to_owned();
                program.others.insert(path, digest);
            }
        }
        // A shell is not the program under test, but the program that replaces it is.
        let (tested, hash) = match executed.and_then(|path| program.others.get_key_value(&path)) {
            Some(executed) if description.program.is_none() => executed,
            _ => (&program.path, &program.sha256),
        };
        // The hash of an interpreter or of one script says nothing about the rest of the code.
        let is_identified =
            program.image.is_some() || self.is_self_contained(tested) || self.is_replaced_by(&program.path);
        let digits = if is_identified { hash.chars().take(8).collect() } else { String::new() };
        program.version = self.version_of(&program)?.or(description.version.clone()).unwrap_or(digits);
        Ok(program)
    }

    /// Refuses the scripts that cannot run as an editor or Git on Windows has saved them. The kernel and the
    /// shell would only report a missing file, or pass `\r` on as a part of an argument.
    fn check_scripts(&self, program: &Path) -> Result<()> {
        let own = if self.path.is_absolute() { self.own_files() } else { Vec::new() };
        for path in own.iter().map(PathBuf::as_path).chain([program]) {
            let mut start = Vec::new();
            // A file that cannot be read is reported when it is used.
            let _ = File::open(path).and_then(|file| file.take(256).read_to_end(&mut start));
            let first_line = start.split(|&byte| byte == b'\n').next().unwrap_or_default();
            let is_for_shell =
                path.extension().is_some_and(|extension| extension == "sh" || extension == "bash")
                    || (first_line.starts_with(b"#!") && first_line.trim_ascii_end().ends_with(b"sh"));
            // Other interpreters accept both, if the description starts them itself.
            if !is_for_shell && path != program && !self.starts_directly(path) {
                continue;
            }

            let (problem, help) = if first_line.starts_with(b"\xef\xbb\xbf#!") {
                ("begins with a byte order mark", "save it as UTF-8 without that mark")
            } else if first_line.ends_with(b"\r") && (is_for_shell || first_line.starts_with(b"#!")) {
                (
                    "has CRLF line ends",
                    "convert them to LF; in a Git checkout, add `* text=auto eol=lf` to .gitattributes",
                )
            } else {
                continue;
            };
            return Err(
                Error::usage(format!("the script {} {problem}, so it cannot run", path.display())).help(help)
            );
        }
        Ok(())
    }

    /// Whether this file is the program of any command in the description.
    fn starts_directly(&self, path: &Path) -> bool {
        let description = &self.description;
        let mut commands: Vec<&[CommandArgument]> = vec![&description.node.command];
        commands.extend(description.processes.values().map(|process| &process.command[..]));
        commands
            .extend(description.tools().chain(description.workload_commands()).map(|(_, command)| command));
        if let Protocol::Lines(lines) = &description.client {
            commands.push(&lines.command);
        }
        commands.retain(|command| matches!(command.first(), Some(CommandArgument::One(_))));
        commands.into_iter().any(|command| self.find("", command, None).is_ok_and(|found| found == path))
    }

    /// Returns the program of this machine that follows the last `exec` in `node.command`.
    fn executed_by_shell(&self) -> Option<PathBuf> {
        let node = &self.description.node;
        if node.image.is_some() {
            return None;
        }
        let script: Vec<_> = words(&node.command).flat_map(|text| text.split_whitespace()).collect();
        let name = script.windows(2).rfind(|pair| pair[0] == "exec")?[1];
        self.find("", &[CommandArgument::One(name.to_owned())], None).ok()
    }

    /// Returns the programs of the extra processes and groups, and the files that a user's description names.
    fn further_files(&self, program: &Program) -> Vec<PathBuf> {
        let mut files = Vec::new();
        if program.image.is_none() {
            for process in self.description.processes.values() {
                files.extend(self.find("", &process.command, Some(program)).ok());
            }
        }
        if self.path.is_absolute() {
            files.extend(self.own_files());
        }
        for (_, group) in self.groups() {
            let found = match group.description.node.image {
                Some(_) => group.program_path(),
                None => group.find("", &group.description.node.command, Some(program)),
            };
            files.extend(found.ok());
        }
        files
    }

    /// Finds the program that the description names, without starting it.
    ///
    /// # Errors
    ///
    /// Fails if the program does not exist.
    pub fn program_path(&self) -> Result<PathBuf> {
        let path = match (&self.description.node.image, &self.description.program) {
            (Some(name), _) => {
                let path =
                    self.directory()?.join(super::fill(name, &|placeholder| self.value(placeholder, None)));
                let missing = format!(
                    "{}: node.image: there is no archive or OCI layout {}",
                    self.path.display(),
                    path.display()
                );
                let help = format!("the harness pulls nothing; {}", image::HELP);
                Some(image::file_of(path))
                    .filter(|path| path.is_file())
                    .ok_or_else(|| Error::usage(missing).help(help))?
            }
            (None, Some(name)) => self.find("program", &[CommandArgument::One(name.clone())], None)?,
            (None, None) => self.find("node.command", &self.description.node.command, None)?,
        };
        std::path::absolute(&path).map_err(|error| Error::file("find", &path, &error))
    }

    /// Returns the first version number that `version_command` prints; `None` if there is no such command.
    pub(crate) fn version_of(&self, program: &Program) -> Result<Option<String>> {
        let Some(command) = &self.description.version_command else { return Ok(None) };
        let arguments =
            words(command).skip(1).map(|text| super::fill(text, &|name| self.value(name, Some(program))));
        let output =
            Command::new(self.find("version_command", command, Some(program))?).args(arguments).output();
        let output = output
            .map_err(|error| Error::usage(format!("cannot run {}: {error}", program.path.display())))?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success()
            && let Some(version) = Pattern::known(r"(\d+(?:\.\d+)+)").extract(&Subject::new(&text))
        {
            return Ok(Some(version));
        }
        let path = program.path.display();
        let name = &self.description.name;
        let text = printable(text.trim(), 200);
        Err(Error::usage(format!("{path} is not {name}: `version_command` prints `{text}`")))
    }

    /// Returns the program of the nodes as the description writes it.
    pub fn first_word(&self) -> PathBuf {
        self.description
            .program
            .iter()
            .chain(&self.description.node.image)
            .chain(words(&self.description.node.command))
            .next()
            .map(PathBuf::from)
            .unwrap_or_default()
    }

    /// Returns the files beside the description that it names, such as the scripts of nodes and clients, and
    /// those that the command of a node names by an absolute path.
    pub fn own_files(&self) -> Vec<PathBuf> {
        self.named_paths().into_iter().filter(|path| path.is_file()).collect()
    }

    /// Like [`own_files`](Self::own_files), but also the directories, such as those of a class path.
    pub(super) fn named_paths(&self) -> Vec<PathBuf> {
        let text = serde_json::to_string(&self.description).expect("a description has only string keys");
        let Ok(directory) = self.directory() else { return Vec::new() };
        let text = super::text::without_calculations(&text);
        let parts = text.split(|c: char| c.is_whitespace() || "\"'\\=;:".contains(c));
        let relative = parts.filter_map(|word| match word {
            "{here}" => Some(""),
            _ if word.starts_with("../") => Some(word),
            _ => word.strip_prefix("{here}/").or(word.strip_prefix("./")),
        });

        // A lone slash is an operator of a shell, or the prefix of keys or URLs, and not the whole machine.
        let command: Vec<_> = words(&self.description.node.command)
            .map(|text| super::text::without_calculations(text))
            .collect();
        let is_on_host = self.description.node.image.is_none();
        let is_absolute = |word: &&str| {
            word.starts_with('/') && !word.starts_with("/proc/") && !word.trim_matches(['/', '*']).is_empty()
        };
        let arguments = command.iter().flat_map(|text| text.split([' ', '=', ':']));
        let absolute = arguments.filter(|word| is_on_host && is_absolute(word));

        let paths = relative.chain(absolute).map(|name| directory.join(name.trim_end_matches('*')));
        paths.filter(|path| path.exists()).collect()
    }

    /// Returns the value of a placeholder that is the same for all nodes with this program.
    pub(crate) fn value(&self, name: &str, program: Option<&Program>) -> Option<String> {
        let seen = |path: &Path| Some(seen_by_nodes(path).display().to_string());
        match name {
            "here" => seen(&self.directory().ok()?),
            "program" => seen(&program?.path),
            "root" => seen(self.root(program?).or(program?.path.parent())?),
            "version" => Some(program?.version.clone()),
            _ => None,
        }
    }

    fn root<'a>(&self, program: &'a Program) -> Option<&'a Path> {
        // If both `bin/server` and `usr/bin/server` match, the longer path is the right one.
        self.description.download.iter().filter_map(|package| package.root_of(&program.path)).min()
    }

    /// Returns the `PATH` of a node: the downloaded programs, the `PATH` of the harness, and the directory of
    /// the harness program, so that a script can run `harness raft-kv`.
    pub(crate) fn search_path(&self, program: Option<&Program>) -> OsString {
        let mut directories: Vec<PathBuf> = Vec::new();
        if let Some(program) = program {
            // The tools of a system are beside its program.
            if !self.description.download.is_empty() {
                directories.extend(program.path.parent().map(Path::to_owned));
            }
            if let Some(root) = self.root(program) {
                directories.extend(PROGRAM_DIRECTORIES.map(|name| root.join(name)));
            }
        }
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        directories.extend(std::env::split_paths(&inherited));
        if let Ok(harness) = std::env::current_exe() {
            directories.extend(harness.parent().map(Path::to_owned));
        }
        let mut path = std::env::join_paths(directories).unwrap_or(inherited);
        // The size of the environment moves the stack and the heap of a program, so an exact replay needs the
        // same. The padding only adds the root directory.
        if sandbox::time::stepper::is_on() {
            path.push(":/");
            path.push("/".repeat(path.len().next_multiple_of(STEPPED_PATH_BYTES) - path.len()));
        }
        path
    }

    /// Finds the program of a command. A program name without a slash is searched for on the `PATH` of the
    /// nodes. A path with a slash is relative to the directory of the description file. `program` is the
    /// program of the nodes.
    ///
    /// # Errors
    ///
    /// Fails if the program does not exist.
    pub(crate) fn find(
        &self,
        field: &str,
        command: &[CommandArgument],
        program: Option<&Program>,
    ) -> Result<PathBuf> {
        let Some(CommandArgument::One(name)) = command.first() else {
            unreachable!("check() rejects a command without a program")
        };
        let name = super::fill(name, &|placeholder| self.value(placeholder, program));
        let missing = format!("{}: {field}: program `{name}` not found", self.path.display());

        if name.contains('/') {
            let path = if name.starts_with('/') { name.into() } else { self.directory()?.join(name) };
            if path.is_file() {
                return Ok(path);
            }
            return Err(Error::usage(format!("{missing}: there is no file {}", path.display())).help(
                "a relative path such as ./bin/server is relative to the directory of the description file",
            ));
        }

        let path = self.search_path(program);
        let found =
            std::env::split_paths(&path).map(|directory| directory.join(&name)).find(|path| path.is_file());
        found.ok_or_else(|| {
            Error::usage(format!("{missing} on PATH")).help(format!(
                "install it, or write its path; for a program next to the description file: ./{name}"
            ))
        })
    }
}

impl Placeholders<'_> {
    /// Finds the program of a command, whose name may contain any placeholder.
    pub(crate) fn program(&self, field: &str, command: &[CommandArgument]) -> Result<PathBuf> {
        let name = self.fill(&command[0].texts()[0]);
        self.file.find(field, &[CommandArgument::One(name)], self.node.program.as_ref())
    }

    /// The working directory of the node, of its commands and of its client programs.
    pub(crate) fn working_directory(&self) -> PathBuf {
        let table = &self.file.description.node;
        let has_relative_files = table.files.keys().any(|path| !self.fill(path).starts_with('/'));
        let directory = match table.directory.as_deref() {
            // With an image, `directory` is a path in it.
            Some(named) if table.image.is_none() => named,
            _ if has_relative_files => "{files}",
            _ => "{data}",
        };
        Path::new(&self.fill("{data}")).join(self.fill(directory))
    }

    /// Where the harness finds a file that the node has at this path.
    pub(crate) fn path_on_host(&self, text: &str) -> PathBuf {
        let path = self.working_directory().join(self.fill(text));
        let Some(container) = self.node.container() else { return path };
        let volume = self.file.description.node.volume.as_ref();
        if let Some(inner) = volume.and_then(|volume| path.strip_prefix(volume).ok()) {
            Path::new(&self.fill("{data}")).join(inner)
        } else if self.visible_in_image(&[]).iter().any(|visible| path.starts_with(visible)) {
            path
        } else {
            image::root_of(&container).join(path.strip_prefix("/").unwrap_or(&path))
        }
    }

    /// The directories of this machine that a command in the image can name by placeholders.
    fn visible_in_image(&self, arguments: &[CommandArgument]) -> Vec<PathBuf> {
        let mut visible = vec![absolute(self.node.run_directory()).into(), self.fill("{data}").into()];
        // It could hide a directory of the image, so it is there only if it is needed.
        let templates = self.file.description.node_templates();
        let mut names =
            templates.iter().flat_map(Template::names).chain(words(arguments).flat_map(|text| names(text)));
        if names.any(|name| name == "here") {
            visible.insert(0, self.fill("{here}").into());
        }
        visible
    }

    /// The working directory, or `{files}` while a fault has deleted it.
    pub(crate) fn existing_directory(&self) -> PathBuf {
        Some(self.working_directory())
            .filter(|directory| directory.is_dir())
            .unwrap_or_else(|| self.node.files())
    }

    /// Creates the command that starts the node.
    pub(crate) fn node_command(&self) -> io::Result<Command> {
        let description = &self.file.description;
        if description.node.image.is_some() {
            return self.image_command(description.node.entrypoint.clone(), &description.node.command);
        }
        let mut command = description.node.command.clone();
        if self.node.program.is_some()
            && description
                .program
                .as_ref()
                .map_or(description.download.is_empty(), |name| *name == command[0].texts()[0])
        {
            // The plan contains the path of the first element, which `--binary` may have replaced.
            command[0] = CommandArgument::One("{program}".to_owned());
        }
        self.command("node.command", &command)
    }

    /// Creates a command with the working directory and the environment of the node, and in its image if it
    /// has one.
    pub(crate) fn command(&self, field: &str, arguments: &[CommandArgument]) -> io::Result<Command> {
        if self.file.description.node.image.is_some() {
            // Like `docker exec`, it bypasses the entry point.
            self.image_command(Some(Vec::new()), arguments)
        } else {
            self.host_command(field, arguments)
        }
    }

    fn image_command(
        &self,
        entrypoint: Option<Vec<String>>,
        arguments: &[CommandArgument],
    ) -> io::Result<Command> {
        let table = &self.file.description.node;
        let entry = Entry {
            container: self.node.container().expect("the program of this description is an image"),
            visible: self.visible_in_image(arguments),
            data: self.fill("{data}").into(),
            volume: table.volume.clone(),
            entrypoint: entrypoint.map(|words| words.iter().map(|word| self.fill(word)).collect()),
            directory: table.directory.as_ref().map(|text| self.fill(text).into()),
            user: table.user.clone(),
            path: table.env.get("PATH").map(|text| self.fill(text)),
        };
        let mut command = self.with_environment(std::env::current_exe()?);
        command.arg(enter::ARGUMENT).arg(serde_json::to_string(&entry)?).args(self.arguments(arguments));
        Ok(command)
    }

    /// Like [`command`](Self::command), for a program of this machine.
    pub(super) fn host_command(&self, field: &str, arguments: &[CommandArgument]) -> io::Result<Command> {
        let path = self.program(field, arguments).map_err(|error| io::Error::other(error.message))?;
        let mut command = self.with_environment(seen_by_nodes(&path));
        // etcd logs its arguments, so the length of the cache's path would move its garbage collections. The
        // directory of a download comes first in `PATH`, so its program can be started by name, as by a
        // shell.
        let is_downloaded = self.node.program.as_ref().is_some_and(|program| {
            program.package.is_some() && seen_by_nodes(&program.path) == seen_by_nodes(&path)
        });
        if is_downloaded
            && sandbox::time::stepper::is_on()
            && let Some(name) = path.file_name()
        {
            command.arg0(name);
        }
        command.args(self.arguments(&arguments[1..]));
        Ok(command)
    }

    /// Gives a node or a client program an environment that is the same wherever the run is replayed. The
    /// variables of the description are added afterwards, and so take precedence.
    pub(crate) fn reset_environment(&self, command: &mut Command) {
        command.env_clear();
        command.env("PATH", self.file.search_path(self.node.program.as_ref()));
        // Without this, a program reads the machine's `/etc/localtime`, which can change a stepped run.
        command.env("TZ", "UTC");
    }

    fn with_environment(&self, path: PathBuf) -> Command {
        let mut command = Command::new(path);
        command.current_dir(self.existing_directory());
        self.reset_environment(&mut command);
        // The backtrace distinguishes the panics of a Rust program. Those of ordinary errors would only slow
        // it down.
        command.env("RUST_BACKTRACE", "1").env("RUST_LIB_BACKTRACE", "0");
        command.envs(self.file.description.node.env.iter().map(|(name, text)| (name, self.fill(text))));
        command
    }
}
