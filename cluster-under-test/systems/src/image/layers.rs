//! Applies the layers of an image to a directory.
//!
//! A layer is a tar file of what has changed. An entry `.wh.NAME` deletes `NAME` of the lower layers, and
//! `.wh..wh..opq` all of its directory. Layers are untrusted, so no entry may escape the directory, either
//! through `..` or through a link that an earlier entry has created.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use tar::{Archive, Entry, EntryType};

use super::manifest::{Layer, Result};
use crate::compression::decompressed;
use crate::node::program::Sha256Writer;

const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..wh..opq";
/// The number of links in one path that Linux follows: see path_resolution(7).
const LINKS_MAX: usize = 40;

/// The variable that replaces [`LIMIT_MIB`].
const LIMIT_VARIABLE: &str = "HARNESS_IMAGE_LIMIT_MIB";
/// The default limit on the decompressed layers of an image. Images of databases have a tenth of this.
const LIMIT_MIB: u64 = 10 * 1024;

/// Limits the size of decompressed files, because a few compressed megabytes can fill a disk.
pub(super) struct SizeLimit {
    mib: u64,
    left_bytes: u64,
}

impl SizeLimit {
    pub(super) fn new() -> Result<Self> {
        let mib = match std::env::var(LIMIT_VARIABLE) {
            Ok(text) => {
                text.parse().map_err(|_| format!("{LIMIT_VARIABLE} must be a number, not `{text}`"))?
            }
            Err(_) => LIMIT_MIB,
        };
        Ok(Self { mib, left_bytes: mib.saturating_mul(1 << 20) })
    }

    /// Decompresses a file into `output`, and fails as soon as all files together exceed the limit.
    fn count(&mut self, path: &Path, output: &mut dyn Write) -> io::Result<()> {
        let bytes = io::copy(&mut decompress(path)?.take(self.left_bytes.saturating_add(1)), output)
            .map_err(|error| io::Error::other(format!("it is damaged: {error}")))?;
        if bytes > self.left_bytes {
            return Err(io::Error::other(format!(
                "the image unpacks to more than {} MiB; if you expect that, raise {LIMIT_VARIABLE}",
                self.mib
            )));
        }
        self.left_bytes -= bytes;
        Ok(())
    }
}

/// Extracts the archive of an image.
pub(super) fn extract(archive: &Path, directory: &Path) -> Result<()> {
    SizeLimit::new()?.count(archive, &mut io::sink()).map_err(|error| error.to_string())?;
    for_each_entry(archive, &mut |entry, name| unpack(entry, name, directory))
        .map_err(|error| format!("it is damaged, or is not an image archive: {error}"))
}

/// Applies a layer to `root`, and notes the files that do not belong to root in `owners`.
pub(super) fn apply(
    layer: &Layer,
    root: &Path,
    owners: &mut BTreeMap<PathBuf, (u32, u32)>,
    limit: &mut SizeLimit,
) -> Result<()> {
    let mut apply = || {
        let mut hasher = Sha256Writer::default();
        limit.count(&layer.path, &mut hasher)?;
        if format!("sha256:{}", hasher.finish()) != layer.diff_id {
            return Err(io::Error::other("it is damaged: its content has another digest"));
        }

        // A whiteout concerns only lower layers, wherever it stands in its own. So all of them come first.
        // It must not reach through a link that this layer replaces by a directory.
        let mut whiteouts = Vec::new();
        for_each_entry(&layer.path, &mut |entry, name| {
            if whiteout_of(name).is_some() {
                whiteouts.push(name.to_owned());
            } else if entry.header().entry_type().is_dir() && inside(root, name)?.is_symlink() {
                remove(&inside(root, name)?)?;
            }
            Ok(())
        })?;
        for name in whiteouts {
            white_out(&name, root)
                .map_err(|error| io::Error::other(format!("{}: {error}", name.display())))?;
        }

        for_each_entry(&layer.path, &mut |entry, name| {
            if whiteout_of(name).is_some() {
                return Ok(());
            }

            let header = entry.header();
            let id = |id: io::Result<u64>| id.ok().and_then(|id| id.try_into().ok()).unwrap_or(0);
            let owner = (id(header.uid()), id(header.gid()));
            let path = Path::new("/").join(inside(root, name)?.strip_prefix(root).map_err(|_| outside())?);
            owners.remove(&path);
            if owner != (0, 0) {
                owners.insert(path, owner);
            }

            unpack(entry, name, root)
        })
    };

    apply().map_err(|error| format!("the layer {:.19}: {error}", layer.diff_id))
}

type Stream = Box<dyn Read>;

fn decompress(path: &Path) -> io::Result<Stream> {
    decompressed(File::open(path)?)
}

/// Calls `visit` with each entry and its relative path.
fn for_each_entry(
    path: &Path,
    visit: &mut dyn FnMut(&mut Entry<'_, Stream>, &Path) -> io::Result<()>,
) -> io::Result<()> {
    for entry in Archive::new(decompress(path)?).entries()? {
        let mut entry = entry?;
        let written = entry.path()?.into_owned();
        let name: PathBuf =
            written.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let result = if written.components().any(|part| part == Component::ParentDir) {
            Err(outside())
        } else if name.as_os_str().is_empty() {
            Ok(())
        } else {
            visit(&mut entry, &name)
        };
        result.map_err(|error| io::Error::other(format!("{}: {error}", written.display())))?;
    }
    Ok(())
}

fn outside() -> io::Error {
    io::Error::other("this entry leads outside the image")
}

fn whiteout_of(name: &Path) -> Option<&str> {
    name.file_name()?.to_str()?.strip_prefix(WHITEOUT)
}

fn white_out(name: &Path, root: &Path) -> io::Result<()> {
    let Some(hidden) = whiteout_of(name) else { return Ok(()) };
    if ["", ".", ".."].contains(&hidden) {
        return Err(outside());
    }
    let path = inside(root, name)?;
    if !name.ends_with(OPAQUE) {
        return remove(&path.with_file_name(hidden));
    }
    let Ok(mut entries) = fs::read_dir(path.with_file_name("")) else { return Ok(()) };
    entries.try_for_each(|entry| remove(&entry?.path()))
}

fn unpack(entry: &mut Entry<'_, Stream>, name: &Path, root: &Path) -> io::Result<()> {
    let kind = entry.header().entry_type();
    // A node gets the devices of its machine.
    if matches!(kind, EntryType::Char | EntryType::Block | EntryType::Fifo | EntryType::XGlobalHeader) {
        return Ok(());
    }
    let path = inside(root, name)?;
    // Only two directories are merged. Anything else is replaced, so nothing is ever written through a link.
    if !(kind.is_dir() && path.symlink_metadata().is_ok_and(|old| old.is_dir())) {
        remove(&path)?;
    }
    fs::create_dir_all(path.with_file_name(""))?;
    if kind.is_hard_link() {
        return fs::hard_link(inside(root, &entry.link_name()?.unwrap_or_default())?, path);
    }
    entry.unpack(&path)?;
    if kind.is_dir() || kind.is_file() {
        // An ordinary user must be able to apply the next layer, and to delete the cache.
        let own = if kind.is_dir() { 0o700 } else { 0o400 };
        fs::set_permissions(&path, Permissions::from_mode(entry.header().mode()? & 0o1777 | own))?;
    }
    Ok(())
}

/// Returns the place of an entry, which may be a link itself.
fn inside(root: &Path, name: &Path) -> io::Result<PathBuf> {
    Ok(resolve(root, name.parent().ok_or_else(outside)?)?.join(name.file_name().ok_or_else(outside)?))
}

/// Returns the place of a path of the image, without any link. Links are followed as a process in the image
/// would follow them, so an absolute one begins at `root`, and `..` does not lead above it.
pub(super) fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    let mut links = 0;
    // The parts that are still to be resolved, with the next one last.
    let reversed = |path: &Path| path.iter().rev().map(PathBuf::from).collect::<Vec<_>>();
    let mut pending = reversed(path);
    while let Some(part) = pending.pop() {
        match part.components().next() {
            Some(Component::RootDir) => resolved.clear(),
            Some(Component::ParentDir) => _ = resolved.pop(),
            Some(Component::Normal(_)) => match fs::read_link(root.join(&resolved).join(&part)) {
                Ok(_) if links == LINKS_MAX => return Err(nix::Error::ELOOP.into()),
                Ok(target) => {
                    links += 1;
                    pending.extend(reversed(&target));
                }
                Err(_) => resolved.push(part),
            },
            _ => {}
        }
    }
    Ok(root.join(resolved))
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::program::sha256_of;

    /// Applies layers to `root/` in a new directory, beside the file `secret`. An entry is `FILE`,
    /// `DIRECTORY/`, `LINK->TARGET`, or `HARD=>TARGET`.
    fn apply_all(layers: &[&[&str]]) -> (tempfile::TempDir, Result<()>) {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let root = scratch.path().join("root");
        let path = scratch.path().join("layer");
        fs::create_dir(&root)
            .and_then(|()| fs::write(scratch.path().join("secret"), "kept"))
            .expect("it is ours");
        let result = layers.iter().try_for_each(|entries| {
            let mut builder = tar::Builder::new(Vec::new());
            for entry in *entries {
                let (name, target, kind) = match (entry.split_once("->"), entry.split_once("=>")) {
                    (Some((name, target)), _) => (name, target, EntryType::Symlink),
                    (_, Some((name, target))) => (name, target, EntryType::Link),
                    _ => (
                        *entry,
                        "",
                        if entry.ends_with('/') { EntryType::Directory } else { EntryType::Regular },
                    ),
                };
                // The setters of the library refuse `..`.
                let mut header = tar::Header::new_gnu();
                header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
                header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
                header.set_entry_type(kind);
                header.set_mode(0o4555);
                header.set_size(0);
                header.set_cksum();
                builder.append(&header, io::empty()).expect("it is in memory");
            }
            let bytes = builder.into_inner().expect("it is in memory");
            fs::write(&path, &bytes).expect("it is ours");
            let layer = Layer { path: path.clone(), diff_id: format!("sha256:{}", sha256_of(&bytes)) };
            apply(&layer, &root, &mut BTreeMap::new(), &mut SizeLimit::new()?)
        });
        (scratch, result)
    }

    #[test]
    fn a_layer_deletes_and_replaces_only_what_lower_ones_have() {
        let lower = ["a/", "a/old", "b/", "b/gone", "b/kept", "c/", "c/inner", "d->b"];
        let upper = ["a/new", "a/.wh..wh..opq", "b/.wh.gone", "c", "d/"];
        let (scratch, result) = apply_all(&[&lower, &upper]);
        assert_eq!(result, Ok(()));
        let root = scratch.path().join("root");
        let exists = |name| root.join(name).exists();
        assert_eq!(
            ["a/new", "b/kept", "a/old", "b/gone", "d/kept"].map(exists),
            [true, true, false, false, false]
        );
        assert_eq!(root.join("c").metadata().expect("it exists").permissions().mode(), 0o100_555);
    }

    #[test]
    fn a_directory_that_replaces_a_link_hides_nothing_of_its_target() {
        for upper in [["conf/", "conf/.wh..wh..opq"], ["conf/.wh.kept", "conf/"]] {
            let (scratch, result) = apply_all(&[&["etc/", "etc/kept", "conf->etc"], &upper]);
            assert_eq!(result, Ok(()));
            assert_eq!(
                ["root/etc/kept", "root/conf/kept"].map(|name| scratch.path().join(name).exists()),
                [true, false]
            );
        }
    }

    #[test]
    fn an_absolute_link_leads_into_the_image() {
        let lower = ["run/", "run/gone", "var/run->/run", "loop->/loop"];
        let (scratch, result) =
            apply_all(&[&lower, &["var/run/new", "var/run/.wh.gone", "hard=>/var/run/new"]]);
        assert_eq!(result, Ok(()));
        let exists = |name| scratch.path().join("root").join(name).exists();
        assert_eq!(["run/new", "hard", "run/gone"].map(exists), [true, true, false]);
        assert!(apply_all(&[&lower, &["loop/file"]]).1.is_err());
    }

    #[test]
    fn no_entry_reaches_a_file_outside() {
        let attacks: [&[&str]; 7] = [
            &["../secret"],
            &["up/secret"],
            &["up/new/file"],
            &["up/.wh.secret"],
            &["up/.wh..wh..opq"],
            &[".wh..."],
            &["hard=>up/secret"],
        ];
        for attack in attacks {
            let (scratch, result) = apply_all(&[&["up->.."], attack]);
            // A link above the root leads to the root, which has no such file to link to.
            assert_eq!(result.is_ok(), attack[0].starts_with("up/"), "{attack:?}");
            assert_eq!(fs::read_to_string(scratch.path().join("secret")).expect("it exists"), "kept");
            assert_eq!(fs::read_dir(scratch.path()).expect("it exists").count(), 3, "{attack:?}");
        }
    }
}
