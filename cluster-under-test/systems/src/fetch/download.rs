//! One download in progress: its directories, its pinned checksums, and the clients that it runs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evidence::text::log_lines::printable;

use super::tool::{cannot_run, create_directory, entries, failure};
use crate::error::{Error, Result};
use crate::node::program::sha256;

/// The SHA-256 of files, by their names.
pub(super) type Checksums = BTreeMap<String, String>;

/// The file that completes a download.
pub(super) const RECORD: &str = "fetched.json";
/// The time between two lines of progress.
const PROGRESS: Duration = Duration::from_secs(5);

pub(super) struct Download<'a> {
    /// The directory of the downloaded files.
    pub packages: PathBuf,
    /// The directory of their contents.
    pub root: PathBuf,
    /// The working directory of the clients, which is removed afterwards.
    pub state: PathBuf,
    pub pins: &'a Checksums,
    /// A shell that waits until the download or the harness has ended, in whatever way. It then ends its
    /// process group, to which the clients belong, and removes the directory unless it is complete. It holds
    /// the lock until then.
    janitor: Child,
}

impl<'a> Download<'a> {
    pub(super) fn begin(directory: &Path, pins: &'a Checksums, lock: File) -> Result<Self> {
        let script =
            r#"trap '' TERM; read -r _; kill 0; [ -e "$0/$1" ] || rm -rf "$0" || { sleep 1; rm -rf "$0"; }"#;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", script]).arg(directory).arg(RECORD);
        shell.stdin(Stdio::piped()).stdout(lock).stderr(Stdio::null());
        let janitor = shell.process_group(0).spawn().map_err(|error| cannot_run(&shell, &error))?;
        let [packages, root, state] = ["packages", "root", "state"].map(|name| directory.join(name));
        let download = Self { packages, root, state, pins, janitor };
        create_directory(&download.packages).and(create_directory(&download.state)).map(|()| download)
    }

    /// Runs a client until it exits. Shows its last line of output from time to time.
    pub(super) fn run(&self, command: &mut Command) -> Result<()> {
        let path = self.state.join("output.log");
        let log = || File::create(&path).and_then(|log| Ok((log.try_clone()?, log)));
        let (stdout, stderr) = log().map_err(|error| Error::file("create", &path, &error))?;
        let output = || {
            fs::read(&path).map(|text| String::from_utf8_lossy(&text).replace('\r', "\n")).unwrap_or_default()
        };

        let directory = command.get_current_dir().unwrap_or(&self.state).to_owned();
        command.current_dir(directory).stdin(Stdio::null()).stdout(stdout).stderr(stderr);
        crate::file::spare_user_caches(command);
        let child = command.process_group(self.janitor.id().cast_signed()).spawn();
        let mut child = child.map_err(|error| cannot_run(command, &error))?;
        let began = Instant::now();
        let mut next = PROGRESS;
        loop {
            match child.try_wait().map_err(|error| cannot_run(command, &error))? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(failure(command, status, &output())),
                None if began.elapsed() < next => std::thread::sleep(Duration::from_millis(20)),
                None => {
                    let line = printable(output().trim().lines().last().unwrap_or(""), 100);
                    let tool = command.get_program().display();
                    crate::terminal::eprint(&format!("           {tool}, {} s: {line}\n", next.as_secs()));
                    next += PROGRESS;
                }
            }
        }
    }

    /// Returns the downloaded files whose names end like this.
    pub(super) fn ending_with(&self, end: &str) -> Result<Vec<PathBuf>> {
        let has_end = |file: &PathBuf| file.to_string_lossy().ends_with(end);
        Ok(entries(&self.packages)?.into_iter().filter(has_end).collect())
    }

    /// Returns the checksums of the files so far, if they agree with the pins.
    pub(super) fn verify(&self) -> Result<Checksums> {
        let hashed = |file: &PathBuf| {
            Ok((file.file_name().unwrap_or_default().to_string_lossy().into_owned(), sha256(file)?))
        };
        let found = entries(&self.packages)?.iter().map(hashed).collect::<Result<_>>()?;
        compare(&found, self.pins).map(|()| found)
    }
}

impl Drop for Download<'_> {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.state);
        // This closes the input of the shell first.
        let _ = self.janitor.wait();
    }
}

/// If any file has a pin, all need one. Debian replaces its files, so the signature of a suite suffices for
/// them.
pub(super) fn compare(found: &Checksums, pins: &Checksums) -> Result<()> {
    found.iter().try_for_each(|(name, hash)| {
        let message = match pins.get(name) {
            Some(pin) if !pin.eq_ignore_ascii_case(hash) => {
                format!("{name} has the SHA-256 {hash}, but {pin} is pinned")
            }
            None if !pins.is_empty() && !name.ends_with(".deb") => {
                format!("{name}, with the SHA-256 {hash}, is not pinned")
            }
            _ => return Ok(()),
        };
        Err(Error::harness(message)
            .help("if you trust this file, correct `archive.sha256`, or SHA256SUMS beside the description"))
    })
}
