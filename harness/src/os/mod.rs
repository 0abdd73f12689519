//! Clocks, signals, threads, files and sockets. These modules know nothing about plans or runs.

pub(crate) mod clock;
pub(crate) mod forward;
pub(crate) mod logs;
pub mod output;
pub(crate) mod output_files;
pub(crate) mod periodic;
pub mod pool;
pub(crate) mod sparse;
pub mod stop;
pub(crate) mod untrusted;
pub(crate) mod wrap;

use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use sandbox::os::resources;
use sandbox::time::stepper;
use systems::error::{Error, Result};

/// The runtime for clients and signals. A run must call this inside the sandbox, because a process with
/// several threads cannot enter a sandbox.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(if stepper::is_on() { 1 } else { 2 })
        .enable_all()
        .build()
        .map_err(|error| Error::harness(format!("failed to start the runtime: {error}")))
}

/// Raises the limit on open files, as far as the user may. The relay needs two for each connection.
pub(crate) fn allow_more_files() {
    /// Nodes inherit the limit, and some programs allocate memory in proportion to it.
    const ENOUGH: u64 = 16_384;
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // If this is forbidden, the old limit stays, which is enough for most runs.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, ENOUGH.clamp(soft, hard), hard);
    }
}

/// Keeps new files from being writable by everyone, also under `umask 0`. The harness runs the programs in
/// its cache, and refuses a cache that others can change.
pub(crate) fn protect_new_files() {
    let inherited = umask(Mode::S_IWOTH);
    umask(inherited | Mode::S_IWOTH);
}

/// Replaces a file atomically, and without following a link. Creates its directory if necessary.
pub fn write(path: &Path, text: &str) -> Result<()> {
    let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    let written = created.and_then(|()| systems::file::replace(path, text.as_bytes()));
    written.map_err(|error| Error::io("write", path, &error))
}

/// Opens a file for appending, and creates it if necessary.
pub(crate) fn append_to(path: &Path) -> std::io::Result<std::fs::File> {
    std::fs::File::options().append(true).create(true).open(path)
}

/// Whether the file system of a path has less than a mebibyte, or no inode, left.
pub(crate) fn is_disk_full(path: &Path) -> bool {
    resources::free_disk_space(path) < 1 << 20 || resources::free_inodes(path) == 0
}

/// Returns the path relative to the working directory if the path is inside this directory. Otherwise,
/// returns the path unchanged.
pub(crate) fn short_path(path: &Path) -> String {
    let relative =
        std::env::current_dir().ok().and_then(|dir| path.strip_prefix(dir).ok().map(ToOwned::to_owned));
    let path = relative.as_deref().unwrap_or(path);
    if path.as_os_str().is_empty() { ".".to_owned() } else { path.display().to_string() }
}

/// The command line of this process with `sudo`; `None` for root.
pub(crate) fn sudo_command() -> Option<String> {
    if nix::unistd::geteuid().is_root() {
        return None;
    }
    let words: Vec<_> = std::env::args_os().map(systems::shell::quoted).collect();
    Some(format!("{SUDO} {}", words.join(" ")))
}

/// Plain `sudo` would reset `PATH`, in which the programs of a description are looked up, and the variables
/// that lead to the user's downloads. Its implementation sudo-rs ignores `-E`.
pub(crate) const SUDO: &str = "sudo --preserve-env=HOME,HARNESS_CACHE,XDG_CACHE_HOME env \"PATH=$PATH\"";
