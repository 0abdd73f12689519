//! Makes unpacked Debian packages run in their directory, with the C library of their suite.
//!
//! A C library works only with its own dynamic loader, whose path is stored in each program.
//! `LD_LIBRARY_PATH` cannot change this path, and would break the machine's programs that a node starts, such
//! as `sh`. A command that starts the loader explicitly does not cover the programs that the node starts. So
//! `patchelf` writes the paths of the loader and of the libraries into each program. It does not change the
//! code.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use super::tool::{files, run};
use crate::error::{Error, Result};

/// Makes all programs, libraries and symbolic links in `root` refer to the files in `root`, which contains
/// `patchelf`.
pub(super) fn relocate(root: &Path) -> Result<()> {
    let (links, files): (Vec<_>, Vec<_>) = files(root)?.into_iter().partition(|path| path.is_symlink());
    for link in &links {
        relink(root, link).map_err(|error| Error::file("change the link", link, &error))?;
    }

    // Run `patchelf` with the loader and the libraries in `root`, instead of those of this machine.
    let loader = files.iter().find(|path| name(path).starts_with("ld-linux"));
    let loader = loader.ok_or_else(|| Error::harness("the packages do not contain a dynamic loader"))?;
    let architecture = name(loader.parent().expect("the loader is inside the root"));
    let libraries = format!("{0}/usr/lib/{architecture}:{0}/lib/{architecture}:{0}/usr/lib", root.display());
    let tool = root.join("usr/bin/patchelf");
    let patchelf = |options: &[&str], file: &Path| {
        run(Command::new(loader).args(["--library-path", &libraries]).arg(&tool).args(options).arg(file))
    };

    for file in files.iter().filter(|&file| *file != tool && begins_with(file, *b"\x7fELF")) {
        // The query fails for a statically linked program, which needs no change.
        let Ok(old) = patchelf(&["--print-rpath"], file) else { continue };
        let is_program = !name(file).contains(".so") && patchelf(&["--print-interpreter"], file).is_ok();
        // Unlike `DT_RUNPATH`, the `DT_RPATH` of a program also applies to the libraries that have no path of
        // their own.
        if is_program || !old.trim().is_empty() {
            patchelf(&["--force-rpath", "--set-rpath", &search_path(root, old.trim(), &libraries)], file)?;
        }
        if is_program {
            patchelf(&["--set-interpreter", &loader.to_string_lossy()], file)?;
        }
    }
    Ok(())
}

/// Moves the absolute directories of the search path `old` into `root`, and appends `libraries`.
fn search_path(root: &Path, old: &str, libraries: &str) -> String {
    let moved = old.split_terminator(':').map(|directory| match directory.starts_with('/') {
        true => format!("{}{directory}:", root.display()),
        false => format!("{directory}:"),
    });
    moved.collect::<String>() + libraries
}

/// Moves the absolute target of a link into `root`, if `root` contains this target.
fn relink(root: &Path, link: &Path) -> std::io::Result<()> {
    if let Ok(target) = fs::read_link(link)?.strip_prefix("/")
        && root.join(target).symlink_metadata().is_ok()
    {
        fs::remove_file(link)?;
        symlink(root.join(target), link)?;
    }
    Ok(())
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn begins_with<const N: usize>(path: &Path, magic: [u8; N]) -> bool {
    let mut found = [0; N];
    File::open(path).and_then(|mut file| file.read_exact(&mut found)).is_ok() && found == magic
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_absolute_directories_are_moved_into_the_root() {
        let moved = |old| search_path(Path::new("/r"), old, "/r/lib");
        assert_eq!(moved(""), "/r/lib");
        assert_eq!(moved("$ORIGIN:/usr/lib/a"), "$ORIGIN:/r/usr/lib/a:/r/lib");
    }
}
