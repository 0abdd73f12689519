//! Decides which programs may start.
//!
//! Plans, suites and the state of a search name programs, and users exchange these files. So every function
//! that starts a program takes an [`Admitted`] value, which only this module creates. Three kinds of programs
//! are admitted without asking again:
//!
//! - Programs that the user has specified on a command line before, even if they were rebuilt since then.
//! - Programs that the harness has downloaded itself for a bundled description, in a version that it lists.
//! - Programs that the user has allowed before.
//!
//! All other programs require `--allow-programs`. The option is also required to read a description that is
//! named only in a plan, a suite or the state of a search. The file `allowed-programs`, next to the
//! downloaded systems, contains the SHA-256 of each allowed command and description.

use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::ops::Deref;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde_json::json;
use systems::error::{Error, Result};
use systems::program::{Program, sha256_of};
use systems::{DescriptionFile, System, fetch};

use crate::plan::Plan;
use crate::spec::RunSpec;

/// Maximum size of the file `allowed-programs`. A larger file is truncated, and the user must then allow the
/// programs again.
const RECORD_BYTES_MAX: u64 = 1 << 20;

/// [`fetch::program`] or [`fetch::placeholder`].
type Obtain = fn(&System, Option<&str>) -> Result<Option<Program>>;

/// A specification or plan whose programs may start. It cannot be changed.
#[derive(Clone, Debug)]
pub struct Admitted<T>(T);

impl<T> Deref for Admitted<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl Admitted<RunSpec> {
    /// Admits a specification. `is_allowed` if it comes from the command line, or with `--allow-programs`.
    ///
    /// # Errors
    ///
    /// Fails if the system does not exist, or if the programs need consent. The error then shows them.
    pub fn spec(spec: RunSpec, is_allowed: bool) -> Result<Self> {
        let (system, version) = spec.cluster.system()?;
        let described = system.recorded().filter(|file| !file.is_bundled());
        let binaries = [spec.cluster.binary.as_ref(), spec.other_binary()]
            .map(|path| path.map(|path| std::path::absolute(path).unwrap_or_default().display().to_string()));

        let mut unlisted = Vec::new();
        let mut downloaded = Vec::new();
        if spec.cluster.binary.is_none() {
            downloaded.extend(version);
        }
        if spec.other_binary().is_none() {
            downloaded.extend(spec.other_version.as_deref());
        }
        for version in downloaded {
            // A version that cannot be downloaded gets a better error later.
            if !is_listed(system, version) && fetch::placeholder(system, Some(version)).is_ok() {
                unlisted.push(format!("harness downloads {} {version}", system.name));
            }
        }

        // Consent is needed for a description that is not bundled, a binary, or a version that is not listed.
        if described.is_some() || binaries.iter().any(Option::is_some) || !unlisted.is_empty() {
            let own =
                binaries.iter().flatten().map(|path| format!("nodes run {}", systems::shell::quoted(path)));
            let program = |file: &DescriptionFile| match &binaries[0] {
                Some(path) => path.into(),
                None if system.download.is_empty() => file.first_word(),
                None => "the download".into(),
            };
            let commands = described.into_iter().flat_map(|file| file.commands(&program(file))).chain(own);
            let command = json!([system.name, described, binaries, unlisted]);
            require(&sha256_of(command.to_string().as_bytes()), is_allowed, commands.chain(unlisted))?;
            remember_description(described);
        }

        Ok(Self(spec))
    }

    /// Returns a plan that has only the system, its programs and the date. Downloads the programs, or starts
    /// them to learn their versions. Call this function before the process enters the sandbox, which has no
    /// access to the internet.
    pub(super) fn programs(&self, obtain: Obtain) -> Result<Admitted<Plan>> {
        let (system, version) = self.cluster.system()?;
        let plan = Plan {
            system: system.name.clone(),
            described: system.recorded().cloned(),
            program: match &self.cluster.binary {
                Some(path) => Some(fetch::from_file(system, version, "--binary", Path::new(path))?),
                None => obtain(system, version)?,
            },
            date: std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs()),
            other_program: self.other_program(system, obtain)?,
            ..Plan::default()
        };
        if plan.program.as_ref().is_some_and(|program| !program.is_placeholder()) {
            remember(&fingerprint(&plan));
        }
        Ok(Admitted(plan))
    }

    /// The program of the other version, if the specification has one.
    fn other_program(&self, system: &System, obtain: Obtain) -> Result<Option<Program>> {
        const HELP: &str =
            "`harness list versions` shows all; for your own program, write its path, such as ./server";
        let Some(version) = &self.other_version else { return Ok(None) };
        if self.other_binary().is_some() {
            return Ok(Some(fetch::from_file(system, None, "--other-version", Path::new(version))?));
        }
        if system.download.is_empty() {
            return Err(Error::usage(format!(
                "--other-version: {} has no versions to download",
                system.name
            ))
            .help(HELP));
        }
        obtain(system, Some(version)).map_err(|error| error.help(HELP))
    }
}

impl Admitted<Plan> {
    /// Admits a plan from a file. If the harness can download its program, the admitted plan uses the
    /// download.
    ///
    /// # Errors
    ///
    /// Fails if the programs need consent. The error shows them.
    pub fn plan(mut plan: Plan, is_allowed: bool) -> Result<Self> {
        let is_ours = plan.described.as_ref().is_none_or(DescriptionFile::is_bundled);
        let are_listed = plan
            .program
            .iter()
            .chain(&plan.other_program)
            .all(|program| is_listed(plan.system(), &program.version));
        if plan.program.is_none() || is_ours && are_listed && use_download(&mut plan)? {
            return Ok(Self(plan));
        }
        Self::commands(plan, is_allowed)
    }

    /// Like [`plan`](Self::plan), for a user who has not asked for a run. Even a download then needs consent.
    pub(crate) fn commands(mut plan: Plan, is_allowed: bool) -> Result<Self> {
        require(&fingerprint(&plan), is_allowed, plan.commands().into_iter())?;
        remember_description(plan.described.as_ref());
        // The packages of a foreign description are downloaded only after the consent. This changes the path
        // of the program.
        use_download(&mut plan)?;
        remember(&fingerprint(&plan));
        Ok(Self(plan))
    }

    /// Admits an edit of this plan. Fails if the edit has other programs.
    pub fn admit(&self, edited: Plan) -> Result<Self> {
        if fingerprint(&edited) == fingerprint(self) {
            return Ok(Self(edited));
        }
        let help = format!("{}\n--allow-programs does not cover them", edited.commands().join("\n"));
        Err(Error::usage("this plan starts different programs from the run to which it belongs").help(help))
    }
}

/// Whether the description of a system is part of the harness, or has been admitted before with any program.
pub(crate) fn is_known(system: &System) -> bool {
    system
        .recorded()
        .is_none_or(|file| file.is_bundled() || is_allowed_before(&description_fingerprint(file)))
}

/// Fails if a record names an existing file as its description, which the user has never used as one.
/// `commands` are those of the record.
pub(crate) fn require_reading(path: &Path, is_allowed: bool, commands: &[String]) -> Result<()> {
    let Ok(real) = path.canonicalize() else { return Ok(()) };
    if is_allowed || is_allowed_before(&path_fingerprint(&real)) {
        return Ok(());
    }
    let advice = "if you trust the record, repeat the command with --allow-programs".to_owned();
    Err(Error::usage(format!(
        "the record names the description {}, which you have not used before",
        path.display()
    ))
    .help([commands, &[advice]].concat().join("\n")))
}

/// Whether a description lists this version, and so has its checksum.
fn is_listed(system: &System, version: &str) -> bool {
    system.download.iter().any(|package| package.version == version)
}

fn remember_description(described: Option<&DescriptionFile>) {
    if let Some(file) = described.filter(|file| !file.is_bundled()) {
        remember(&description_fingerprint(file));
        remember(&path_fingerprint(&file.path));
    }
}

fn description_fingerprint(file: &DescriptionFile) -> String {
    sha256_of(json!(file).to_string().as_bytes())
}

fn path_fingerprint(path: &Path) -> String {
    sha256_of(format!("description {}", path.display()).as_bytes())
}

/// Fails unless the user allows these commands now or has allowed them before.
fn require(fingerprint: &str, is_allowed: bool, commands: impl Iterator<Item = String>) -> Result<()> {
    if !is_allowed && !is_allowed_before(fingerprint) {
        let commands = commands.collect::<Vec<_>>().join("\n");
        return Err(Error::usage("this starts programs that you have not run before")
            .help(format!("{commands}\nif you trust them, repeat the command with --allow-programs")));
    }
    remember(fingerprint);
    Ok(())
}

/// Replaces the programs of a plan by this machine's downloads. Returns `false` if one of them was not
/// downloaded.
fn use_download(plan: &mut Plan) -> Result<bool> {
    let system = plan.system();
    let mut are_downloads = true;
    for program in plan.program.iter_mut().chain(&mut plan.other_program) {
        are_downloads &= replace_by_download(system, program)?;
    }
    Ok(are_downloads)
}

fn replace_by_download(system: &System, program: &mut Program) -> Result<bool> {
    let Some(fetched) = fetch::equivalent(system, program)? else { return Ok(false) };
    if let (Some(wanted), Some(found)) = (&program.package, &fetched.package)
        && wanted != found
    {
        let warning = format!("warning: the plan was made with {wanted}, but this run uses {found}");
        let _ = writeln!(std::io::stderr(), "{}", evidence::text::plain::one_line(&warning));
    }
    *program = fetched;
    Ok(true)
}

/// Stores a consent. If that fails, the next command requires it again.
fn remember(fingerprint: &str) {
    let Some(path) = record_path() else { return };
    if is_allowed_before(fingerprint) {
        return;
    }
    let is_full = fs::metadata(&path).is_ok_and(|found| found.len() > RECORD_BYTES_MAX);
    let mut options = OpenOptions::new();
    options.create(true).mode(0o600).custom_flags(libc::O_NOFOLLOW);
    let options = if is_full { options.write(true).truncate(true) } else { options.append(true) };
    let directory = path.parent().expect("the file is in the cache directory");
    let _ = fs::create_dir_all(directory)
        .and_then(|()| options.open(&path))
        .and_then(|mut file| file.write_all(format!("{fingerprint}\n").as_bytes()));
}

fn is_allowed_before(fingerprint: &str) -> bool {
    let file = record_path().and_then(|path| fs::File::open(path).ok());
    let mut text = String::new();
    file.is_some_and(|file| {
        file.take(2 * RECORD_BYTES_MAX).read_to_string(&mut text).is_ok()
            && text.lines().any(|line| line == fingerprint)
    })
}

fn record_path() -> Option<PathBuf> {
    Some(fetch::cache().ok()?.join("allowed-programs"))
}

/// The SHA-256 of everything that determines the executed command. The content of the program is not
/// included, so that a new build needs no new consent. The version of a package is, because it selects the
/// download.
fn fingerprint(config: &Plan) -> String {
    let programs = [&config.program, &config.other_program].map(|program| {
        program.as_ref().map(|known| (&known.path, known.package.as_ref().map(|_| &known.version)))
    });
    let command = json!({ "system": config.system, "programs": programs, "described": config.described });
    sha256_of(command.to_string().as_bytes())
}

#[cfg(test)]
impl Admitted<Plan> {
    /// Admits a plan that is never run.
    pub(crate) fn for_test(plan: Plan) -> Self {
        Self(plan)
    }
}
