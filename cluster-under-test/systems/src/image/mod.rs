//! Runs a node from a container image, without a daemon.
//!
//! An image is a stack of tar files with a configuration ([OCI Image
//! Format](https://github.com/opencontainers/image-spec), 1.1). A container runtime also isolates the
//! network, the processes and the clocks, but the harness does that itself, and must stay the parent of every
//! process to inject its faults. So only the file system is left to do:
//!
//! ```text
//! archive or layout ──manifest, layers──▶ cache ──Container::mount──▶ an overlay per node ──enter──▶ program
//!                      once per image             once per run                              for each command
//! ```
//!
//! The cache is never written after it is complete. All its files belong to the user of the harness, and none
//! is setuid.

pub mod enter;
mod layers;
mod manifest;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::file;
use crate::node::program::{Program, sha256};

/// The file of an OCI layout on which all others depend by their digests. It stands for the directory in a
/// plan.
const INDEX: &str = "index.json";
/// The [`Image`], beside the directory [`ROOT`] with its files. A container has both too.
const RECORD: &str = "unpacked.json";
const ROOT: &str = "root";

pub(crate) const HELP: &str = "save the image with `podman save -o FILE NAME`, `docker save -o FILE NAME`, or `skopeo copy docker://NAME oci:DIRECTORY`";

/// What is known about an unpacked image.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Image {
    /// The digest of its configuration, which `docker images` shows as its ID: `sha256:…`.
    pub(crate) id: String,
    config: Config,
    /// The user and the group of each file that does not belong to root, by absolute path.
    owners: BTreeMap<PathBuf, (u32, u32)>,
}

/// How an image wants to be run. Builders write `null` for what is not set.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    user: Option<String>,
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    working_dir: Option<String>,
    volumes: Option<BTreeMap<PathBuf, serde_json::Value>>,
}

/// Returns the directory in which the harness sees `/` of the container at this path.
pub(crate) fn root_of(container: &Path) -> PathBuf {
    container.join(ROOT)
}

/// Returns the file that stands for the archive or the layout at this path.
pub(crate) fn file_of(path: PathBuf) -> PathBuf {
    if path.is_dir() { path.join(INDEX) } else { path }
}

/// Like `Program::renew`, but also updates the ID if the program is an image.
///
/// # Errors
///
/// Fails if a file cannot be read, or if the new image is damaged.
pub fn renew(program: &mut Program) -> Result<bool> {
    let mut has_changed = program.renew()?;
    if let Some(known) = &mut program.image {
        // A layout can change although its index does not.
        let id = Image::unpack(&program.path)?.0.id;
        has_changed |= id != *known;
        *known = id;
    }
    Ok(has_changed)
}

impl Image {
    /// Unpacks the image of this [file](file_of), unless the cache has it. Returns it with its directory in
    /// the cache.
    ///
    /// # Errors
    ///
    /// Fails if it is not an image for this machine, if it is damaged or too large, or if a layer tries to
    /// write outside its directory.
    pub(crate) fn unpack(path: &Path) -> Result<(Self, PathBuf)> {
        let refuse = |reason| Error::usage(format!("node.image: {}: {reason}", path.display())).help(HELP);
        let layout = if path.ends_with(INDEX) { path.parent() } else { None };
        // The key must determine the content. The ID does, by the digests of the layers. The hash of an index
        // does not, because a `manifest.json` beside it takes precedence.
        let key = match layout {
            Some(layout) => manifest::read(layout).map_err(refuse)?.id.replace(':', "-"),
            None => sha256(path)?,
        };
        let images = file::cache()?.join("images");
        let directory = images.join(key);
        let failed = |error| Error::file("create", &directory, &error);
        fs::create_dir_all(&images).map_err(failed)?;
        let lock = File::create(directory.with_extension("lock")).map_err(failed)?;
        lock.lock().map_err(failed)?;
        if let Some(image) = Self::read(&directory) {
            return Ok((image, directory));
        }

        let _ = writeln!(std::io::stderr(), "  unpack   {}", layout.unwrap_or(path).display());
        // Only an interrupted attempt leaves a directory without its record.
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(directory.join(ROOT)).map_err(failed)?;
        let extracted = tempfile::tempdir_in(&directory).map_err(failed)?;
        let unpack = || {
            if layout.is_none() {
                layers::extract(path, extracted.path())?;
            }
            let manifest = manifest::read(layout.unwrap_or(extracted.path()))?;
            let mut owners = BTreeMap::new();
            let mut limit = layers::SizeLimit::new()?;
            for layer in &manifest.layers {
                layers::apply(layer, &directory.join(ROOT), &mut owners, &mut limit)?;
            }
            Ok(Self { id: manifest.id, config: manifest.config, owners })
        };
        let image = unpack().map_err(refuse).inspect_err(|_| drop(fs::remove_dir_all(&directory)))?;
        let text = serde_json::to_vec(&image).map_err(Error::harness)?;
        file::replace(&directory.join(RECORD), &text).map_err(failed)?;
        Ok((image, directory))
    }

    fn read(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(RECORD)).ok()?).ok()
    }

    fn volumes(&self) -> BTreeSet<&PathBuf> {
        self.config.volumes.iter().flat_map(BTreeMap::keys).collect()
    }
}

/// The files of an image as one node sees them. What it writes outside its volume stays in memory until the
/// end of the run, and no fault touches it, not even a power loss.
#[derive(Debug)]
pub struct Container(PathBuf);

impl Container {
    /// Mounts the image of this file at `at`. The process must have a mount namespace of its own.
    ///
    /// # Errors
    ///
    /// Fails if the image cannot be unpacked, or if the kernel refuses the mount.
    pub fn mount(path: &Path, at: PathBuf) -> Result<Self> {
        let (_, cached) = Image::unpack(path)?;
        fs::create_dir_all(&at).map_err(|error| Error::file("create", &at, &error))?;
        let container = Self(at);
        container.overlay(&cached).map_err(|error| {
            Error::harness(format!(
                "node.image: cannot mount an overlay at {}: {error}",
                container.0.display()
            ))
            .help("it needs the `overlay` file system, which an ordinary user can mount since Linux 5.11")
        })?;
        Ok(container)
    }

    fn overlay(&self, cached: &Path) -> std::io::Result<()> {
        let at = &self.0;
        // The run directory may itself be on an overlay, which cannot be an upper layer.
        mount(Some("tmpfs"), at, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
        for name in ["upper", "work", ROOT] {
            fs::create_dir(at.join(name))?;
        }
        fs::copy(cached.join(RECORD), at.join(RECORD))?;
        // The options of a mount have no quotes, so they name the directories by descriptors.
        let open = [cached.join(ROOT), at.join("upper"), at.join("work")].map(File::open);
        let open = open.into_iter().collect::<std::io::Result<Vec<_>>>()?;
        let name = |nth: usize| format!("/proc/self/fd/{}", open[nth].as_raw_fd());
        let options = format!("lowerdir={},upperdir={},workdir={}", name(0), name(1), name(2));
        let mount = |more: &str| {
            mount(
                Some("overlay"),
                &at.join(ROOT),
                Some("overlay"),
                MsFlags::empty(),
                Some(&*format!("{options}{more}")),
            )
        };
        if !enter::has_other_users() {
            return Ok(mount(",userxattr")?);
        }
        // Without `metacopy`, which only the machine's root may use, a file that gets its owner is copied
        // into memory.
        Ok(mount(",metacopy=on").or_else(|_| mount(""))?)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // This fails if the container was never mounted.
        let _ = umount2(&self.0, MntFlags::MNT_DETACH);
        let _ = fs::remove_dir(&self.0);
    }
}
