//! Runs the package clients, and accesses their directories.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use evidence::text::log_lines::printable;

use crate::error::{Error, Result};

/// The number of lines of a program's output that an error message quotes.
const QUOTED_LINES: usize = 4;

/// Runs a program until it exits, and returns its standard output.
pub(super) fn run(command: &mut Command) -> Result<String> {
    crate::file::spare_user_caches(command);
    let output = command.stdin(Stdio::null()).output().map_err(|error| cannot_run(command, &error))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failure(command, output.status, &String::from_utf8_lossy(&output.stderr))),
    }
}

pub(super) fn cannot_run(command: &Command, error: &std::io::Error) -> Error {
    let name = command.get_program().display();
    Error::harness(format!("cannot run {name}: {error}"))
        .help(format!("install {name}, and put it on the PATH"))
}

/// Quotes the end of the output, or Maven's first errors, which advice follows.
pub(super) fn failure(command: &Command, status: ExitStatus, output: &str) -> Error {
    let lines = output.trim().lines().collect::<Vec<_>>();
    let first = lines
        .iter()
        .position(|line| line.starts_with("[ERROR]"))
        .unwrap_or(lines.len().saturating_sub(QUOTED_LINES));
    let quoted = lines[first..].iter().take(QUOTED_LINES).map(|line| format!("\n{}", printable(line, 400)));
    Error::harness(format!(
        "{} failed with {status}{}",
        command.get_program().display(),
        quoted.collect::<String>()
    ))
}

/// Returns the value of an environment variable, unless it is empty.
pub(super) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Returns the paths in a directory, sorted.
pub(super) fn entries(directory: &Path) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<_> = paths.map_err(|error| Error::file("read", directory, &error))?;
    paths.sort();
    Ok(paths)
}

/// Returns the files and symbolic links at any depth in a directory.
pub(super) fn files(directory: &Path) -> Result<Vec<PathBuf>> {
    let inside =
        |path: PathBuf| if path.is_dir() && !path.is_symlink() { files(&path) } else { Ok(vec![path]) };
    Ok(entries(directory)?.into_iter().map(inside).collect::<Result<Vec<_>>>()?.concat())
}

pub(super) fn create_directory(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(|error| Error::file("create", path, &error))
}
