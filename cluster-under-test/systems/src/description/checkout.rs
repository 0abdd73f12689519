//! The files around a description: where the nodes of a stepped run see them, and whether any has changed.
//!
//! The *checkout* of a description is the Git work tree that contains it. Without Git, it is the lowest
//! directory that contains the description and all relative paths that this names.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use super::{DescriptionFile, bundled};
use crate::node::program::{Program, sha256_of};

/// Where the nodes of a stepped run see the checkout. Its two ancestors stand for those of the real one.
pub const FIXED_PATH: &str = "/run/harness-host/parent/checkout";
const FIXED_ANCESTORS: usize = 2;
/// Directories that change although no code does.
const DERIVED: [&str; 2] = [".git", "__pycache__"];
/// With more files than this, the harness gives up, and assumes that one has changed.
const FILES_MAX: usize = 300_000;

/// The checkout that is mounted at [`FIXED_PATH`]. A process performs only one run.
static MOUNTED: OnceLock<PathBuf> = OnceLock::new();

/// Notes that this checkout is now at [`FIXED_PATH`] too. From now on, nodes get that path.
pub fn note_mounted(checkout: PathBuf) {
    let _ = MOUNTED.set(checkout);
}

/// Returns the path under which the nodes get a file.
pub(super) fn seen_by_nodes(path: &Path) -> PathBuf {
    match MOUNTED.get().and_then(|checkout| path.strip_prefix(checkout).ok()) {
        Some(inner) => Path::new(FIXED_PATH).components().chain(inner.components()).collect(),
        None => path.to_owned(),
    }
}

/// Replaces the fixed path in a node's message by the real one.
pub fn with_real_paths(text: &str) -> String {
    match MOUNTED.get() {
        Some(checkout) => text.replace(FIXED_PATH, &checkout.to_string_lossy()),
        None => text.to_owned(),
    }
}

/// The state of some files. If two such values are equal, none was changed, added, moved or deleted in
/// between.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodeVersion {
    /// The SHA-256 of their paths and ctimes.
    digest: String,
    /// The one that has changed last, with its ctime.
    newest: (ChangeTime, PathBuf),
}

/// A ctime in seconds and nanoseconds. Unlike the time of modification, no program can set it.
type ChangeTime = (i64, i64);

/// The files from which a system may load code, each with its ctime.
pub type CodeFiles = BTreeMap<PathBuf, ChangeTime>;

impl CodeVersion {
    /// Sums up some files; `None` if there are none.
    pub fn new(files: &CodeFiles) -> Option<Self> {
        let newest = files.iter().map(|(path, time)| (*time, path.clone())).max()?;
        Some(Self { digest: sha256_of(format!("{files:?}").as_bytes()), newest })
    }

    /// A file that was written since the `earlier` version; `None` if files were only moved or deleted.
    pub fn written_since(&self, earlier: &Self) -> Option<&Path> {
        let (time, file) = &self.newest;
        (*time > earlier.newest.0).then_some(file)
    }
}

impl DescriptionFile {
    /// Returns the checkout; `None` if its directory does not exist on this machine.
    pub fn checkout(&self) -> Option<PathBuf> {
        let directory = self.directory().ok().filter(|directory| directory.is_dir())?;
        if self.path.is_relative() {
            return bundled::directory().ok();
        }
        work_tree(&directory).or(self.highest_named(&directory)).map(Path::to_owned)
    }

    /// Whether the nodes would find all paths that it names if they saw the checkout at [`FIXED_PATH`].
    pub fn fits_fixed_path(&self) -> bool {
        let (Ok(directory), Some(checkout)) = (self.directory(), self.checkout()) else { return true };
        let visible = checkout.ancestors().take(1 + FIXED_ANCESTORS).last().unwrap_or(&checkout);
        self.highest_named(&directory).is_some_and(|highest| highest.starts_with(visible))
    }

    /// The highest ancestor of its `directory` to which one of its relative paths leads with `..`.
    fn highest_named<'a>(&self, directory: &'a Path) -> Option<&'a Path> {
        let levels_up = |path: &PathBuf| {
            let parts = path.strip_prefix(directory).into_iter().flat_map(Path::components);
            parts.take_while(|part| *part == Component::ParentDir).count()
        };
        directory.ancestors().nth(self.named_paths().iter().map(levels_up).max().unwrap_or(0))
    }

    /// Whether a program is all the code that it runs, as far as the harness can tell: it is compiled, and it
    /// is in the checkout. One elsewhere may be an interpreter.
    pub(super) fn is_self_contained(&self, program: &Path) -> bool {
        let checkout = self.checkout().and_then(|checkout| checkout.canonicalize().ok());
        let real = program.canonicalize().ok();
        is_compiled(program) && checkout.zip(real).is_some_and(|(checkout, real)| real.starts_with(checkout))
    }

    /// Whether the user has chosen this program in place of the one that the description names.
    pub(super) fn is_replaced_by(&self, program: &Path) -> bool {
        !self.program_path().is_ok_and(|described| described == program)
    }

    /// Returns the files from which the system may load code. If the hashes of its programs cover all its
    /// code, that is only the description, of which no whole digest may be published.
    ///
    /// Nobody knows which modules a script imports, or which classes are on a class path. So every file
    /// counts that is in the checkout, or beside or below a path that the description names, except in the
    /// `ignored` places. Libraries that are installed elsewhere are not covered.
    pub fn code_files(&self, program: &Program, ignored: &[&Path]) -> CodeFiles {
        let mut named = self.named_paths();
        named.retain(|path| *path != program.path);
        let is_known = program.package.is_some()
            || program.image.is_some()
            || self.is_self_contained(&program.path)
            || (self.is_replaced_by(&program.path) && is_compiled(&program.path));
        if self.path.is_relative() {
            return CodeFiles::new();
        }
        if is_known && named.is_empty() {
            let status = self.path.metadata().ok();
            return status.iter().map(|it| (self.path.clone(), (it.ctime(), it.ctime_nsec()))).collect();
        }
        let mut roots: Vec<_> = self.checkout().into_iter().collect();
        for path in named.iter().filter_map(|path| path.canonicalize().ok()) {
            let directory = if path.is_dir() { &path } else { path.parent().unwrap_or(&path) };
            let root = work_tree(directory).unwrap_or(directory);
            if !roots.iter().any(|known| root.starts_with(known)) {
                roots.push(root.to_owned());
            }
        }
        let ignored: Vec<_> = ignored.iter().filter_map(|path| path.canonicalize().ok()).collect();
        files_in(roots.iter().filter_map(|root| root.canonicalize().ok()).collect(), &ignored)
    }
}

fn is_compiled(program: &Path) -> bool {
    let mut magic = [0; 4];
    File::open(program).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"\x7fELF"
}

fn work_tree(directory: &Path) -> Option<&Path> {
    directory.ancestors().find(|ancestor| ancestor.join(".git").exists())
}

/// Follows no symbolic link to a directory. A link counts as changed if it or the file behind it has.
fn files_in(mut directories: Vec<PathBuf>, ignored: &[PathBuf]) -> CodeFiles {
    let mut files = CodeFiles::new();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten().flatten() {
            let file = entry.path();
            if DERIVED.iter().any(|name| file.ends_with(name)) || ignored.contains(&file) {
                continue;
            }
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push(file);
                continue;
            }
            let link = entry.metadata().ok().filter(Metadata::is_symlink);
            let content = file.metadata().ok().filter(Metadata::is_file);
            let times = link.iter().chain(&content).map(|status| (status.ctime(), status.ctime_nsec()));
            files.extend(times.max().map(|time| (file, time)));
        }
        if files.len() > FILES_MAX {
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            return CodeFiles::from([(directory, (now.as_secs().cast_signed(), now.subsec_nanos().into()))]);
        }
    }
    files
}
