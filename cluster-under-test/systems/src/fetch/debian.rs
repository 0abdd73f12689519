//! Downloads packages from one suite of Debian, without root privileges.
//!
//! `apt-get` runs with its own sources, lists and preferences, and with an empty list of installed packages.
//! So the result depends only on the suite. It keeps the machine's settings for downloads, such as a proxy.
//! `apt-get` verifies the signature of the suite and the checksum of each package.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Debian;
use super::download::Download;
use super::relocate::relocate;
use super::tool::{create_directory, run, variable};
use crate::error::{Error, Result};

const MIRROR_VARIABLE: &str = "HARNESS_DEBIAN_MIRROR";
const KEYRING_VARIABLE: &str = "HARNESS_DEBIAN_KEYRING";
const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Dependencies whose names begin like this are not downloaded. They work only when they are installed, and
/// would hide the machine's own programs on the `PATH` of a node.
const FROM_HOST: &[&str] = &[
    "systemd",
    "libsystemd-shared",
    "debconf",
    "passwd",
    "adduser",
    "perl",
    "libperl",
    "python3-minimal",
    "python3.",
    "openjdk-",
];

/// Downloads and unpacks the packages. Returns the name and the full version of the first one.
pub(super) fn unpack(wanted: &Debian, version: &str, download: &Download<'_>) -> Result<String> {
    let Debian { suite, packages } = wanted;
    let apt = Apt::update(suite, &download.state)?;
    let root = &download.root;
    let first = &packages[0];
    let full = apt.version(first)?;
    if upstream(&full) != version {
        return Err(Error::harness(format!(
            "the mirror no longer has this version, or does not have it yet: Debian {suite} has {first} {}",
            upstream(&full)
        )));
    }
    let names = apt.closure(packages)?;
    download.run(apt.command("apt-get").arg("download").args(names).current_dir(&download.packages))?;
    download.verify()?;
    for archive in download.ending_with(".deb")? {
        run(Command::new("dpkg-deb").arg("--extract").arg(archive).arg(root))?;
    }
    relocate(root)?;
    Ok(format!("{first} {full}"))
}

/// The private configuration of apt, with the current list of the packages in one suite.
struct Apt {
    configuration: PathBuf,
}

impl Apt {
    fn update(suite: &str, state: &Path) -> Result<Self> {
        let keyring = variable(KEYRING_VARIABLE).map_or(KEYRING.into(), PathBuf::from);
        let keyring = keyring.canonicalize().map_err(|error| {
            Error::harness(format!("cannot read Debian's signing keys in {}: {error}", keyring.display())).help(
                format!("install the package debian-archive-keyring, or set {KEYRING_VARIABLE} to a file with the keys"),
            )
        })?;

        for directory in ["lists/partial", "archives/partial", "empty"] {
            create_directory(&state.join(directory))?;
        }
        let write = |path: &Path, text: &str| {
            fs::write(path, text).map_err(|error| Error::file("write", path, &error))
        };
        let apt = Self { configuration: state.join("apt.conf") };
        write(&apt.configuration, &configuration(state))?;

        // Try the mirrors in order. If all of them fail, report the first error.
        let mut first_error = None;
        for mirror in mirrors()? {
            let source =
                format!("deb [signed-by={} target=Packages] {mirror} {suite} main\n", keyring.display());
            write(&state.join("sources.list"), &source)?;
            match run(apt.command("apt-get").args(["update", "--error-on=any"])) {
                Ok(_) => return Ok(apt),
                Err(error) => first_error = first_error.or(Some(error.message)),
            }
        }

        let message = first_error.unwrap_or_else(|| "apt knows no Debian mirror on this machine".to_owned());
        Err(Error::harness(message)
            .help(format!("set {MIRROR_VARIABLE} to the URL of a Debian mirror that has {suite}\nthe keys that sign {suite} must be in {}, or in {KEYRING_VARIABLE}", keyring.display())))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("LC_ALL", "C").arg("--config-file").arg(&self.configuration);
        command
    }

    fn version(&self, name: &str) -> Result<String> {
        let policy = run(self.command("apt-cache").args(["policy", name]))?;
        let candidate = policy.lines().find_map(|line| line.trim().strip_prefix("Candidate: "));
        let candidate = candidate.filter(|&version| version != "(none)").map(str::to_owned);
        candidate.ok_or_else(|| {
            Error::harness(format!("the package {name} is no longer on the mirror, or never existed"))
        })
    }

    /// Returns these packages, `patchelf` for [`relocate`], and their dependencies.
    fn closure(&self, names: &[String]) -> Result<Vec<String>> {
        let options =
            ["install", "--simulate", "--no-install-recommends", "--no-install-suggests", "patchelf"];
        let steps = run(self.command("apt-get").args(options).args(names))?;
        let all = steps.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
        let is_needed =
            |name: &String| names.contains(name) || !FROM_HOST.iter().any(|host| name.starts_with(host));
        Ok(all.map(str::to_owned).filter(is_needed).collect())
    }
}

/// Returns the settings that override those of the machine. `#clear APT::Update` removes the machine's hooks.
/// The user `_apt`, as which root would download, cannot enter the cache directory.
fn configuration(state: &Path) -> String {
    let state = state.display();
    format!(
        r#"#clear APT::Update;
#clear APT::Default-Release;
#clear APT::Architectures;
Dir::State "{state}";
Dir::State::lists "lists";
Dir::State::status "/dev/null";
Dir::Log "{state}";
Dir::Cache "{state}";
Dir::Cache::archives "archives";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Etc::sourcelist "{state}/sources.list";
Dir::Etc::sourceparts "{state}/empty";
Dir::Etc::preferences "{state}/preferences";
Dir::Etc::preferencesparts "{state}/empty";
Acquire::AllowInsecureRepositories "false";
Acquire::GzipIndexes "false";
APT::Get::AllowUnauthenticated "false";
APT::Sandbox::User "root";
"#
    )
}

/// Returns the URLs to try. Of the machine's sources, only a mirror of Debian passes the check of the
/// signature.
fn mirrors() -> Result<Vec<String>> {
    if let Some(mirror) = variable(MIRROR_VARIABLE) {
        return Ok(vec![mirror.to_string_lossy().into_owned()]);
    }
    let query = ["indextargets", "--no-release-info", "--format", "$(REPO_URI)", "Component: main"];
    let sources = run(Command::new("apt-get").args(query))?;
    let is_candidate = |url: &&str| url.contains("debian") && !url.contains("security");
    let mut mirrors = sources.lines().filter(is_candidate).map(str::to_owned).collect::<Vec<_>>();
    mirrors.dedup();
    Ok(mirrors)
}

/// Returns the version of a Debian package without its epoch, its revision and suffixes such as `+dfsg`.
fn upstream(full: &str) -> &str {
    let version = full.split_once(':').map_or(full, |(_, rest)| rest);
    // Only the last hyphen begins the revision: see deb-version(7).
    let version = version.rsplit_once('-').map_or(version, |(rest, _)| rest);
    ["+", "~dfsg", ".dfsg", "~ds"]
        .iter()
        .fold(version, |version, suffix| version.split(suffix).next().unwrap_or(version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_upstream_version_omits_what_debian_adds() {
        let full =
            ["3.5.30-2", "5:8.0.2-3+deb13u3", "8.1.1+dfsg1-3", "4.0.0~rc1-1", "2.1-beta-3", "1.9~ds1-2"];
        assert_eq!(full.map(upstream), ["3.5.30", "8.0.2", "8.1.1", "4.0.0~rc1", "2.1-beta", "1.9"]);
    }
}
