//! A version of a system that can be downloaded. Adapters and the tables `[[download]]` of description files use the
//! same type.

use std::path::{Component, Path};

use serde::{Deserialize, Serialize};

use crate::names::is_plain_name;

/// A version of a system, and the packages that contain it. All packages are unpacked into one directory, the *root*.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table [[download]]")]
pub struct Package {
    /// The upstream version.
    pub version: String,
    /// The path of the program, relative to the root.
    pub program: String,
    /// The packages from Debian.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub debian: Option<Debian>,
    /// The packages from PyPI, each as `NAME==VERSION`. `{version}` stands for the version of the system.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pypi: Vec<String>,
    /// The packages from npm, each as `NAME@VERSION`. `{version}` stands for the version of the system.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub npm: Vec<String>,
}

/// Packages from one suite of Debian.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `suite` and `packages`")]
pub struct Debian {
    /// The code name of the suite, such as `trixie` or `sid`.
    pub suite: String,
    /// The names of the packages. The first package must have the version of the system.
    pub packages: Vec<String>,
    /// Whether the dependencies are downloaded too, including the C library of the suite.
    #[serde(default = "with_dependencies")]
    pub dependencies: bool,
    /// Absolute paths in the scripts of the packages that must refer to the root instead, such as `/usr/lib/erlang`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub script_paths: Vec<String>,
}

fn with_dependencies() -> bool {
    true
}

impl Package {
    /// Returns the root that contains this program, if the path ends with [`Self::program`].
    pub(crate) fn root_of<'a>(&self, program: &'a Path) -> Option<&'a Path> {
        let depth = Path::new(&self.program).components().count();
        program.ancestors().nth(depth).filter(|_| program.ends_with(&self.program))
    }

    /// Replaces `{version}` in the names of packages.
    pub(crate) fn pinned(&self, names: &[String]) -> Vec<String> {
        names.iter().map(|name| name.replace("{version}", &self.version)).collect()
    }

    /// Returns the archives and the packages, as text for the user.
    pub fn source(&self) -> String {
        let debian = self.debian.iter().map(|it| (format!("Debian {}", it.suite), it.packages.clone()));
        let others = [("PyPI", &self.pypi), ("npm", &self.npm)];
        let archives = debian.chain(others.map(|(archive, names)| (archive.to_owned(), self.pinned(names))));
        let used = archives.filter(|(_, names)| !names.is_empty());
        used.map(|(archive, names)| format!("{archive}: {}", names.join(", "))).collect::<Vec<_>>().join("; ")
    }

    /// Returns the names of the programs that download and unpack the packages.
    pub fn tools(&self) -> Vec<&'static str> {
        let tools = [
            ("apt-get", self.debian.is_some()),
            ("dpkg-deb", self.debian.is_some()),
            ("python3", !self.pypi.is_empty()),
            ("npm", !self.npm.is_empty()),
        ];
        tools.into_iter().filter_map(|(tool, is_needed)| is_needed.then_some(tool)).collect()
    }

    /// Checks the fields, which become paths and arguments of the package clients. An error message begins with the
    /// name of the invalid field.
    pub(crate) fn check(&self) -> Result<(), String> {
        let Self { version, program, debian, pypi, npm } = self;
        if !is_plain_name(version) {
            return Err(format!("version: `{version}` is not a version; write it like 2.15.1"));
        }
        let mut components = Path::new(program).components();
        if program.is_empty() || !components.all(|part| matches!(part, Component::Normal(_))) {
            return Err(format!(
                "program: `{program}` must be a path inside the packages, like usr/bin/server"
            ));
        }
        if self.tools().is_empty() || debian.as_ref().is_some_and(|debian| debian.packages.is_empty()) {
            return Err("debian: no package is named; name packages in `debian`, `pypi` or `npm`".to_owned());
        }
        let mut names = debian.iter().flat_map(|debian| debian.packages.iter().chain([&debian.suite]));
        if let Some(name) = names.find(|name| !is_plain_name(name)) {
            return Err(format!("debian: `{name}` is not the name of a suite or a package"));
        }
        if let Some(path) =
            debian.iter().flat_map(|debian| &debian.script_paths).find(|path| !path.starts_with('/'))
        {
            return Err(format!("debian.script_paths: `{path}` must be an absolute path"));
        }
        for (field, packages, separator) in [("pypi", pypi, "=="), ("npm", npm, "@")] {
            for package in self.pinned(packages) {
                let (name, version) = package.rsplit_once(separator).unwrap_or_default();
                // A package of npm can have a scope: `@scope/name`.
                let name = name.strip_prefix('@').map_or(name.to_owned(), |name| name.replacen('/', "-", 1));
                if !is_plain_name(&name) || !is_plain_name(version) {
                    return Err(format!("{field}: write `{package}` as NAME{separator}VERSION"));
                }
            }
        }
        Ok(())
    }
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
            package.check().err().and_then(|problem| Some(problem.split_once(':')?.0.to_owned()))
        };
        assert_eq!(invalid_field("program = 'a'\nnpm = ['@a/b@{version}']\npypi = ['a==2']"), None);
        for (field, text) in [
            ("program", "program = '../a'\npypi = ['a==1']"),
            ("debian", "program = 'a'"),
            ("debian", "program = 'a'\ndebian = { suite = 'sid', packages = ['-oX'] }"),
            ("pypi", "program = 'a'\npypi = ['a']"),
            ("npm", "program = 'a'\nnpm = ['user/repository@1']"),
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
