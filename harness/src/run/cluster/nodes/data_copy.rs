//! Keeps a copy of a node's data as an archive beside its directory, for the fault `rollback`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use systems::program::sha256;
use walkdir::WalkDir;

/// Archives the directory, and returns the size of the archive.
pub(super) fn save(data: &Path) -> io::Result<u64> {
    archive(data, &data.with_extension("tar"))
}

/// Replaces the content of the directory by the archive, and deletes that. Returns whether they differed.
pub(super) fn restore(data: &Path) -> io::Result<bool> {
    let [earlier, present] = ["tar", "now.tar"].map(|extension| data.with_extension(extension));
    archive(data, &present)?;
    let has_changed = sha256(&earlier).ok() != sha256(&present).ok();

    fs::remove_dir_all(data)?;
    let mut archive = tar::Archive::new(File::open(&earlier)?);
    archive.set_preserve_permissions(true);
    archive.unpack(data)?;
    fs::remove_file(earlier).and(fs::remove_file(present)).map(|()| has_changed)
}

fn archive(data: &Path, path: &Path) -> io::Result<u64> {
    let mut builder = tar::Builder::new(File::create(path)?);
    builder.follow_symlinks(false);
    for entry in WalkDir::new(data).sort_by_file_name() {
        let entry = entry?;
        // An archive cannot hold a socket, and its node binds it again at each start.
        if !entry.file_type().is_socket() {
            let name = Path::new(".").join(entry.path().strip_prefix(data).map_err(io::Error::other)?);
            builder.append_path_with_name(entry.path(), name)?;
        }
    }
    Ok(builder.into_inner()?.metadata()?.len())
}
