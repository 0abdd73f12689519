//! Downloads from each source with its ordinary client, and with the machine's configuration of that client.
//!
//! Each source puts its files into `packages`, has them verified, and only then unpacks them into `root`.

use std::fs;
use std::path::Path;
use std::process::Command;

use regex::Regex;

use super::download::{Checksums, Download, compare};
use super::tool::{create_directory, entries, files, run};
use crate::error::{Error, Result};
use crate::node::package::{Archive, conda};

impl Download<'_> {
    /// Creates `root` as an environment of conda. With pins, it has exactly the pinned packages.
    pub(super) fn conda(&self, named: &[String]) -> Result<()> {
        let exact = |file: &String| {
            let (rest, build) =
                file.strip_suffix(".conda").or(file.strip_suffix(".tar.bz2"))?.rsplit_once('-')?;
            rest.rsplit_once('-').map(|(name, version)| format!("{name}=={version}={build}"))
        };
        let create = |option: &str| {
            let mut command = Command::new(conda());
            command.args(["create", "--yes", "--override-channels", "-c", "conda-forge", option, "-p"]);
            command.arg(&self.root).args(named).args(self.pins.keys().filter_map(exact));
            self.run(command.env("CONDA_PKGS_DIRS", &self.state).env("CONDA_REGISTER_ENVS", "false"))
        };

        // Download without installing, so that the packages can be verified first.
        create("--download-only")?;
        // The directories with `info` are the contents of the packages.
        let is_unpacked = |file: &Path| {
            file.ancestors()
                .take_while(|path| *path != self.state)
                .any(|path| path.join("info/index.json").exists())
        };
        for file in files(&self.state)? {
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if exact(&name).is_some() && !is_unpacked(&file) {
                fs::hard_link(&file, self.packages.join(name))
                    .map_err(|error| Error::file("link", &file, &error))?;
            }
        }
        if entries(&self.packages)?.is_empty() {
            return Err(Error::harness("CONDA_PKGS_DIRS was ignored, so the files cannot be verified"));
        }

        self.verify()?;
        create("--offline")
    }

    /// Copies the jars and their dependencies to `root/lib`.
    pub(super) fn maven(&self, artifacts: &[String]) -> Result<()> {
        let dependency = |artifact: &String| {
            let fields = ["groupId", "artifactId", "version"].into_iter().zip(artifact.split(':'));
            let fields = fields.map(|(tag, text)| format!("<{tag}>{text}</{tag}>")).collect::<String>();
            format!("<dependency>{fields}</dependency>")
        };
        let all = artifacts.iter().map(dependency).collect::<String>();
        let pom = self.state.join("pom.xml");
        let project = "<modelVersion>4.0.0</modelVersion><groupId>a</groupId><artifactId>a</artifactId><version>1</version>";
        fs::write(&pom, format!("<project>{project}<dependencies>{all}</dependencies></project>"))
            .map_err(|error| Error::file("write", &pom, &error))?;
        let goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";
        let options = ["--batch-mode", "--strict-checksums", "-DoutputDirectory=../packages"];
        self.run(Command::new("mvn").args(options).arg(goal))?;
        self.verify()?;
        create_directory(&self.root.join("lib"))?;
        self.run(Command::new("cp").arg("-l").args(self.ending_with(".jar")?).arg(self.root.join("lib")))
    }

    /// Builds a package as `root/bin/NAME`, in a module that depends on it; `go install` refuses modules with
    /// `replace`. A build runs no downloaded code. Its result depends on the compiler, so the pinned file is
    /// the list of its modules and their hashes.
    pub(super) fn go(&self, name: &str, package: &str) -> Result<()> {
        let module = self.state.join(name);
        let program = self.root.join("bin").join(name);
        let go = || {
            let mut command = Command::new("go");
            command.arg("-C").arg(&module).env("CGO_ENABLED", "0").env("GOWORK", "off");
            command
        };
        create_directory(&module)?;
        self.run(go().args(["mod", "init", "harness"]))?;
        self.run(go().args(["get", package]))?;
        // Without `-trimpath`, the program would contain the home directory, and not repeat the stepped runs
        // of another user.
        self.run(
            go().args(["build", "-v", "-buildvcs=false", "-trimpath", "-o"])
                .arg(&program)
                .args(package.split('@').take(1)),
        )?;
        let built = run(go().args(["version", "-m"]).arg(&program))?;
        let modules = built.split_inclusive('\n').filter(|line| line.contains("\th1:")).collect::<String>();
        let list = self.packages.join(format!("{name}.modules"));
        fs::write(&list, modules).map_err(|error| Error::file("write", &list, &error))
    }

    /// Installs packages of Python in `root`. With pins, their dependencies have the pinned versions.
    pub(super) fn pypi(&self, packages: &[String]) -> Result<()> {
        // Compiled packages fit one version of Python, so they can be pinned only if the download brings its
        // own.
        let python =
            Some(self.root.join("bin/python3")).filter(|python| python.exists()).unwrap_or("python3".into());

        let release = Regex::new(r"^(.+?)-(\d[^-]*)(?:-.*\.whl|\.tar\.gz)$").expect("the pattern is valid");
        let pinned = self.pins.keys().filter_map(|file| release.captures(file));
        let constraints = self.state.join("constraints.txt");
        fs::write(
            &constraints,
            pinned.map(|found| format!("{}=={}\n", &found[1], &found[2])).collect::<String>(),
        )
        .map_err(|error| Error::file("write", &constraints, &error))?;

        let pip = |action: &str| {
            let mut command = Command::new(&python);
            command.args(["-m", "pip", action, "--no-input", "--disable-pip-version-check"]);
            command
        };
        let before = entries(&self.packages)?;
        self.run(
            pip("download")
                .args(packages)
                .arg("--constraint")
                .arg(&constraints)
                .arg("--dest")
                .arg(&self.packages),
        )?;

        self.verify()?;
        let added = entries(&self.packages)?.into_iter().filter(|file| !before.contains(file));
        self.run(pip("install").args(["--no-deps", "--target"]).arg(&self.root).args(added))
    }

    /// Unpacks a tar or zip file into `root`, and copies any other file there.
    pub(super) fn archive(&self, archive: &Archive) -> Result<()> {
        let name = archive.name();
        let file = self.packages.join(archive.name());
        self.run(Command::new("curl").args(["--fail", "--globoff", "-Lo"]).arg(&file).arg(&archive.url))?;
        let found = Checksums::from([(name.to_owned(), self.verify()?[name].clone())]);
        compare(&found, &[(name.to_owned(), archive.sha256.clone())].into())?;
        let (tool, before, between): (_, &[_], _) = match name
            .rsplit('.')
            .take(2)
            .find(|end| ["zip", "tar", "tgz", "txz", "tbz", "tbz2", "tzst"].contains(end))
        {
            Some("zip") => ("unzip", &["-o"], "-d"),
            Some(_) => ("tar", &["--no-same-owner", "-xf"], "-C"),
            None => ("cp", &[], "-t"),
        };
        self.run(Command::new(tool).args(before).arg(file).arg(between).arg(&self.root))
    }
}
