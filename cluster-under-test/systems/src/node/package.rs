//! A version of a system that can be downloaded: a table `[[download]]` of a description.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::names::is_plain_name;

/// A version of a system, and the packages that contain it. All packages are unpacked into one directory, the
/// *root*. In `program` and in the names of packages, `{version}` stands for the version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [[download]]")]
pub struct Package {
    /// The upstream version.
    pub version: String,
    /// The path of the program, relative to the root.
    pub(crate) program: String,
    /// The packages from Debian.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) debian: Option<Debian>,
    /// The packages from conda-forge, each as `NAME==VERSION`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) conda: Vec<String>,
    /// The artifacts from Maven Central, each as `GROUP:NAME:VERSION`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) maven: Vec<String>,
    /// The programs to build with Go, by their names, each as `PACKAGE@VERSION`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) go: BTreeMap<String, String>,
    /// The packages from PyPI, each as `NAME==VERSION` or `NAME[EXTRA]==VERSION`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pypi: Vec<String>,
    /// A file from any server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) archive: Option<Archive>,
}

/// A tar or zip file, or the program itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `url` and `sha256`")]
pub(crate) struct Archive {
    /// The URL, whose path ends with the name of the file.
    pub url: String,
    /// The SHA-256 of the file, in hexadecimal.
    pub sha256: String,
}

impl Archive {
    pub(crate) fn name(&self) -> &str {
        self.url.split(['?', '#']).next().and_then(|path| path.rsplit('/').next()).unwrap_or_default()
    }
}

/// Packages from one suite of Debian.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `suite` and `packages`")]
pub(crate) struct Debian {
    /// The code name of the suite, such as `trixie` or `sid`.
    pub suite: String,
    /// The names of the packages, whose dependencies are downloaded too. The first package must have the
    /// version of the system.
    pub packages: Vec<String>,
}

impl Package {
    /// Returns the root that contains this program, if the path ends with [`Self::program`].
    pub(crate) fn root_of<'a>(&self, program: &'a Path) -> Option<&'a Path> {
        let inside = self.fill(&self.program);
        if !program.ends_with(&inside) {
            return None;
        }
        program.ancestors().nth(Path::new(&inside).components().count())
    }

    pub(crate) fn fill(&self, text: &str) -> String {
        text.replace("{version}", &self.version)
    }

    pub(crate) fn filled<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> Vec<String> {
        names.into_iter().map(|name| self.fill(name)).collect()
    }

    /// Each source that is used: its field, its client, and its packages.
    fn sources(&self) -> impl Iterator<Item = (&'static str, &'static str, Vec<String>)> {
        let sources = [
            (
                "debian",
                "apt-get",
                self.debian
                    .iter()
                    .flat_map(|debian| debian.packages.iter().map(|name| format!("{name}/{}", debian.suite)))
                    .collect(),
            ),
            ("conda", conda(), self.filled(&self.conda)),
            ("maven", "mvn", self.filled(&self.maven)),
            ("go", "go", self.filled(self.go.values())),
            ("pypi", "python3", self.filled(&self.pypi)),
            ("archive", "curl", self.archive.iter().map(|archive| archive.url.clone()).collect()),
        ];
        sources.into_iter().filter(|(.., names)| !names.is_empty())
    }

    /// Returns the sources and the packages, as text for the user.
    pub fn source(&self) -> String {
        self.sources()
            .map(|(field, _, names)| format!("{field}: {}", names.join(", ")))
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// Returns the names of the programs that download the packages.
    pub fn tools(&self) -> impl Iterator<Item = &'static str> {
        self.sources().map(|(_, tool, _)| tool)
    }

    /// Checks the fields, which become paths and arguments of the package clients. An error message begins
    /// with the name of the invalid field.
    pub(crate) fn check(&self) -> Result<()> {
        let Self { version, program, debian, archive, .. } = self;
        if !is_plain_name(version) {
            return Err(Error::usage(format!("version: `{version}` is not a version; write it like 2.15.1")));
        }
        let mut components = Path::new(program).components();
        if program.is_empty() || !components.all(|part| matches!(part, Component::Normal(_))) {
            return Err(Error::usage(format!(
                "program: `{program}` must be a path inside the packages, like usr/bin/server"
            )));
        }

        if self.sources().next().is_none() || debian.as_ref().is_some_and(|debian| debian.packages.is_empty())
        {
            return Err(Error::usage(
                "debian: no package is named; use `conda`, `maven`, `go`, `pypi`, `archive` or `debian`",
            ));
        }
        if archive.as_ref().is_some_and(|archive| {
            archive.sha256.len() != 64 || !archive.sha256.bytes().all(|byte| byte.is_ascii_hexdigit())
        }) {
            return Err(Error::usage("archive.sha256: write the 64 digits that `sha256sum` prints"));
        }

        if let Some(name) = self.go.keys().find(|name| !is_plain_name(name)) {
            return Err(Error::usage(format!("go: `{name}` is not the name of a program")));
        }
        let mut names = debian.iter().flat_map(|debian| debian.packages.iter().chain([&debian.suite]));
        if let Some(name) = names.find(|name| !is_plain_name(name)) {
            return Err(Error::usage(format!("debian: `{name}` is not the name of a suite or a package")));
        }

        for (field, _, names) in self.sources() {
            // Compiling a pattern takes longer than reading the rest of a description.
            if names.is_empty() {
                continue;
            }

            let (form, pattern) = match field {
                "conda" => ("NAME==VERSION", "N==N"),
                "pypi" => ("NAME==VERSION or NAME[EXTRA]==VERSION", r"N(\[N(,N)*\])?==N"),
                "maven" => ("GROUP:NAME:VERSION", "N:N:N"),
                "go" => ("PACKAGE@vVERSION", "N(/N)+@vN"),
                "archive" => ("https://HOST/FILE", r"(https?|file)://[^\s?#{]*/\w[\w.+%-]*([?#]\S*)?"),
                _ => continue,
            };
            let pattern = regex::Regex::new(&format!("^{}$", pattern.replace('N', r"\w[\w.+-]*")))
                .expect("it is valid");
            if let Some(name) = names.iter().find(|name| !pattern.is_match(name)) {
                return Err(Error::usage(format!("{field}: write `{name}` as {form}")));
            }
        }

        Ok(())
    }
}

/// The client for conda-forge.
pub(crate) fn conda() -> &'static str {
    if is_installed("conda") && !is_installed("micromamba") { "conda" } else { "micromamba" }
}

/// Whether a program is on the `PATH`.
pub fn is_installed(tool: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .any(|directory| directory.join(tool).is_file())
}

/// Returns the numbers of a version such as `3.5.30`, by which versions are ordered.
pub(crate) fn numbers(version: &str) -> Option<Vec<u64>> {
    version.split('.').map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_paths_are_not_accepted_as_packages() {
        let invalid_field = |text: &str| {
            let package: Package = toml::from_str(&format!("version = '1.0'\n{text}")).expect("valid TOML");
            package.check().err().and_then(|error| Some(error.message.split_once(':')?.0.to_owned()))
        };
        assert_eq!(invalid_field("program = 'a'\npypi = ['a[b,c]=={version}']"), None);
        for (field, text) in [
            ("program", "program = '../a'\npypi = ['a==1']"),
            ("debian", "program = 'a'"),
            ("debian", "program = 'a'\ndebian = { suite = 'sid', packages = ['-oX'] }"),
            ("pypi", "program = 'a'\npypi = ['a']"),
            ("conda", "program = 'a'\nconda = ['other::a==1']"),
            ("maven", "program = 'a'\nmaven = ['a:<b>:1']"),
            ("go", "program = 'a'\ngo.a = 'a.org/b@latest'"),
            ("go", "program = 'a'\ngo.'../a' = 'a.org/b@v1'"),
            ("archive.sha256", "program = 'a'\narchive = { url = 'http://a/b', sha256 = '' }"),
        ] {
            assert_eq!(invalid_field(text).as_deref(), Some(field), "{text}");
        }
    }

    #[test]
    fn the_root_follows_from_the_path_of_the_program() {
        let package = Package { program: "usr/bin/a".to_owned(), ..Package::default() };
        assert_eq!(package.root_of(Path::new("/opt/usr/bin/a")), Some(Path::new("/opt")));
        assert_eq!(package.root_of(Path::new("/home/me/build/a")), None);
    }
}
