//! Prepares the volume of a node as Docker prepares a new one: with the files, the mode and the owner of its
//! directory in the image.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::Path;

/// Gives the `volume` the owner of `original`, and its content if the volume is empty.
pub(super) fn prepare(original: &Path, volume: &Path) -> io::Result<()> {
    if fs::read_dir(volume)?.next().is_none() {
        return copy(original, volume);
    }
    // The harness may already have written `node.files` there. Any other owner is the node's own choice.
    let owner = original.metadata()?;
    if volume.metadata()?.uid() == 0 && owner.uid() != 0 {
        lchown(volume, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

/// Copies a file or a directory durably, because a node is not to blame if a power loss takes it.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let found = from.symlink_metadata()?;
    if found.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }

    let mut is_changed = true;
    if found.is_dir() {
        is_changed = !to.exists();
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name))?;
            is_changed = true;
        }
    } else {
        fs::copy(from, to)?;
    }

    fs::set_permissions(to, found.permissions())?;
    lchown(to, Some(found.uid()), Some(found.gid()))?;
    if is_changed { File::open(to)?.sync_all() } else { Ok(()) }
}
