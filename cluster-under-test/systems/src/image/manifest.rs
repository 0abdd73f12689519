//! Finds the configuration and the layers of an image in a directory, and verifies their digests.
//!
//! `docker save` and `podman save` list them in `manifest.json`. An OCI layout has `index.json`, which leads
//! to a manifest, perhaps through extra indexes with one entry per platform.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{Config, INDEX};
use crate::node::program::sha256;

/// What is wrong with an image, for the user.
pub(super) type Result<T> = std::result::Result<T, String>;

pub(super) struct Manifest {
    pub id: String,
    pub config: Config,
    /// Beginning with the lowest.
    pub layers: Vec<Layer>,
}

pub(super) struct Layer {
    pub path: PathBuf,
    /// The digest that it must have once it is decompressed.
    pub diff_id: String,
}

/// An index, which has `manifests`, or a manifest, which has the other fields.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    #[serde(default)]
    layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    /// Set for a signature or another attachment, which is no image.
    #[serde(rename = "artifactType")]
    artifact_type: Option<String>,
    digest: String,
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    layers: Vec<String>,
}

#[derive(Deserialize)]
struct Configuration {
    #[serde(flatten)]
    platform: Platform,
    config: Option<Config>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Vec<String>,
}

impl Platform {
    fn is_ours(&self) -> bool {
        let ours = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        self.os == "linux" && self.architecture == ours
    }
}

pub(super) fn read(directory: &Path) -> Result<Manifest> {
    // Recent versions of Docker write both, but their index may list platforms that the archive lacks.
    let (config, layers) = if directory.join("manifest.json").exists() {
        let DockerManifest { config, layers } = only(parse(&file(directory, "manifest.json")?)?)?;
        (
            file(directory, &config)?,
            layers.iter().map(|name| file(directory, name)).collect::<Result<Vec<_>>>()?,
        )
    } else {
        let blob = |descriptor: &Descriptor| match descriptor.digest.strip_prefix("sha256:") {
            Some(hash) if is_hash(hash) => file(directory, &format!("blobs/sha256/{hash}")),
            _ => Err(format!("`{}` is not a SHA-256 digest", descriptor.digest)),
        };

        // Follow the indexes down to the manifest for this platform.
        let mut document: Document = parse(&file(directory, INDEX)?)?;
        // A file cannot contain its own digest, so this ends.
        while let Some(mut manifests) = document.manifests {
            manifests.retain(|manifest| manifest.platform.as_ref().is_none_or(Platform::is_ours));
            manifests.retain(|manifest| manifest.artifact_type.is_none());
            manifests.dedup_by(|one, other| one.digest == other.digest);
            // Of several variants for one platform, the specification takes the first. Entries without a
            // variant of their own may be different images, between which only the user can choose.
            let variants: BTreeSet<_> =
                manifests.iter().filter_map(|manifest| Some(&manifest.platform.as_ref()?.variant)).collect();
            if variants.len() == manifests.len() {
                manifests.truncate(1);
            }
            document = parse(&blob(&only(manifests)?)?)?;
        }
        let config = document.config.ok_or("its manifest has no configuration")?;
        (blob(&config)?, document.layers.iter().map(blob).collect::<Result<_>>()?)
    };

    let Configuration { platform, config: settings, rootfs } = parse(&config)?;
    if !platform.is_ours() {
        return Err(format!("it is for {}/{}, not for this machine", platform.os, platform.architecture));
    }
    if rootfs.diff_ids.len() != layers.len() {
        return Err(format!("it is damaged: it has {} of {} layers", layers.len(), rootfs.diff_ids.len()));
    }

    Ok(Manifest {
        id: format!("sha256:{}", sha256(&config).map_err(|error| error.message)?),
        config: settings.unwrap_or_default(),
        layers: layers
            .into_iter()
            .zip(rootfs.diff_ids)
            .map(|(path, diff_id)| Layer { path, diff_id })
            .collect(),
    })
}

fn only<T>(mut images: Vec<T>) -> Result<T> {
    let count = images.len();
    if count != 1 {
        return Err(format!("it has {count} images for this machine, but must have exactly one"));
    }
    Ok(images.remove(0))
}

/// Returns a file that the image names. It must be inside the directory, and if its name is a digest, it must
/// have this digest.
fn file(directory: &Path, name: &str) -> Result<PathBuf> {
    let is_inside = |path: &PathBuf| directory.canonicalize().is_ok_and(|real| path.starts_with(real));
    let path = directory.join(name).canonicalize().ok().filter(is_inside).filter(|path| path.is_file());
    let path = path.ok_or_else(|| format!("it is not a complete image: it has no file {name}"))?;
    let stem = Path::new(name).file_stem().unwrap_or_default().to_string_lossy();
    if is_hash(&stem) && sha256(&path).map_err(|error| error.message)? != stem {
        return Err(format!("it is damaged: {name} has another digest"));
    }
    Ok(path)
}

fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn parse<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let name = path.file_name().unwrap_or_default().display();
    let bytes = std::fs::read(path).map_err(|error| format!("{name}: {error}"))?;
    serde_json::from_slice(&bytes).map_err(|error| format!("it is damaged: {name}: {error}"))
}
